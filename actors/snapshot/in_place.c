/* Encodes values of the state for a snapshot without writing to their memory. in_place.h states the guarantees.
 *
 * A forked child writes the snapshot, and shares its pages with the replica until one of them writes. msgspec
 * changes the reference count of each object that it encodes, which would make the child copy most of the state.
 * This walk only borrows.
 *
 * It follows *layouts*, which layouts.py makes of tuples. Each field, item and key has a layout (the class `Place`
 * there), which has the kinds of scalar that it may hold, and maps each other class to a *form*. A form says how a value
 * of that class is written, and its *details* include the layouts of the value's parts.
 *
 * Each `write_` function returns 0 to decline a value, or with an exception. If the walk has no buffer, it only
 * checks that the value could be written.
 *
 * A mutable value is declined if it may be shared, since a snapshot would turn it into two. `holders` is the
 * reference count that a value has if it is not shared: 1 for its container, or 2 while a temporary copy of that
 * container exists.
 */
#include "in_place.h"

#include "local_times.h"
#include "msgpack_writer.h"
#include "shape.h"

#include <stdio.h>

/* Deeper values are left to Python, so that a cycle or a long chain cannot exhaust the stack. */
enum { IN_PLACE_DEPTH_MAX = 100 };

/* The kinds of form, as in `Kind` of layouts.py. */
enum {
    AS_LEAF,       /* An enum or another scalar. The details are the function that encodes it. */
    AS_MOMENT,     /* A datetime, which has to be in UTC. The details are the function that encodes it. */
    AS_DECIMAL,    /* It has no details. */
    AS_UUID,       /* The details are the offset of the slot with its number. */
    AS_ARRAY,      /* A collection of any length. The details are one layout for all items. */
    AS_TUPLE,      /* A tuple of fixed length. The details have a layout for each item. */
    AS_MAP,        /* A dict or a Table. The details are the layouts of the keys and of the values. */
    AS_TYPED_DICT, /* The details are a dict of layouts, by key. */
    AS_RECORD,     /* An instance with fields. The details are a tuple with the positions RECORD_ below. */
};

/* The positions in the tuples of layouts.py. */
enum { PLACE_PLAIN_KINDS, PLACE_FORMS };
enum { FORM_KIND, FORM_DETAILS, FORM_IS_MUTABLE, FORM_CONVERT };
enum { RECORD_TAG, RECORD_FIELDS, RECORD_HAS_DICT };
enum { FIELD_NAME, FIELD_OFFSET, FIELD_PLACE };

static Py_ssize_t number_at(PyObject *tuple, Py_ssize_t position) { return PyLong_AsSsize_t(PyTuple_GetItem(tuple, position)); }

static PyObject *slot_value(PyObject *object, Py_ssize_t offset) { return *(PyObject **)((char *)object + offset); }

static int write_encoded(struct in_place *walk, PyObject *bytes)
{
    return !walk->at || write_run(walk->at, walk->end, (const uint8_t *)PyBytes_AsString(bytes), (size_t)Py_SIZE(bytes));
}

/* Scalars */

/* Write a string through a temporary copy. `write_value` would cache the UTF-8 inside a string that is not ASCII,
 * which is a write. */
static int write_text(struct in_place *walk, PyObject *text)
{
    PyObject *new_utf8 = PyUnicode_AsUTF8String(text);
    if (!new_utf8)
        PyErr_Clear(); /* msgspec raises this error again */
    int done = new_utf8 && write_str(walk->at, walk->end, PyBytes_AsString(new_utf8), (size_t)Py_SIZE(new_utf8));
    Py_XDECREF(new_utf8);
    return done;
}

/* Whether `write_value` would accept a value of this kind. */
static int is_writable(PyObject *value, unsigned int kind)
{
    int overflows = 0;
    if (kind == HOLDS_INT)
        PyLong_AsLongLongAndOverflow(value, &overflows);
    if (kind == HOLDS_STR && !PyUnicode_AsUTF8AndSize(value, NULL)) {
        PyErr_Clear(); /* msgspec raises this error again */
        return 0;
    }
    return !overflows;
}

static int write_plain(struct in_place *walk, PyObject *value, unsigned int kind)
{
    if (!walk->at)
        return is_writable(value, kind);
    return kind == HOLDS_STR ? write_text(walk, value) : write_of_kind(walk->at, walk->end, value, kind);
}

static int write_leaf(struct in_place *walk, PyObject *encode, PyObject *value)
{
    PyObject *new_bytes = PyObject_Vectorcall(encode, &value, 1, NULL);
    if (!new_bytes)
        ignore_wrong_value(); /* clears the exception if the value has caused it, and so declines the value */
    int done = new_bytes && write_encoded(walk, new_bytes);
    Py_XDECREF(new_bytes);
    return done;
}

static int write_decimal(struct in_place *walk, PyObject *decimal)
{
    if (!walk->at)
        return 1;
    PyObject *new_text = PyObject_Str(decimal);
    int done = write_value(walk->at, walk->end, new_text);
    Py_XDECREF(new_text);
    return done;
}

/* Write a UUID as text, given its number. msgspec would take a reference to that number. */
static int write_uuid(struct in_place *walk, PyObject *number)
{
    if (!number || !PyLong_CheckExact(number))
        return 0;
    if (!walk->at)
        return 1;
    PyObject *new_shift = PyLong_FromLong(64);
    PyObject *new_high = new_shift ? PyNumber_Rshift(number, new_shift) : NULL;
    Py_XDECREF(new_shift);
    if (!new_high)
        return 0;
    unsigned long long high = PyLong_AsUnsignedLongLongMask(new_high);
    unsigned long long low = PyLong_AsUnsignedLongLongMask(number);
    Py_DECREF(new_high);
    char text[37];
    snprintf(text, sizeof text, "%08llx-%04llx-%04llx-%04llx-%012llx", high >> 32, high >> 16 & 0xffff, high & 0xffff, low >> 48,
             low & 0xffffffffffff);
    return write_str(walk->at, walk->end, text, sizeof text - 1);
}

/* Containers */

static int write_head(struct in_place *walk, Py_ssize_t kind, Py_ssize_t count)
{
    if (!walk->at)
        return 1;
    if (kind == AS_MAP)
        return write_map_head(walk->at, walk->end, (size_t)count);
    return write_array_head(walk->at, walk->end, (size_t)count);
}

static int write_array(struct in_place *walk, Py_ssize_t kind, PyObject *details, PyObject *items, Py_ssize_t holders)
{
    int is_list = PyList_Check(items);
    if (kind == AS_TUPLE && Py_SIZE(items) != Py_SIZE(details))
        return 0;
    int done = write_head(walk, kind, Py_SIZE(items));
    for (Py_ssize_t at = 0; done && at < Py_SIZE(items); at++) {
        PyObject *layout = kind == AS_TUPLE ? PyTuple_GetItem(details, at) : details;
        PyObject *item = is_list ? PyList_GetItem(items, at) : PyTuple_GetItem(items, at);
        done = write_in_place(walk, layout, item, holders);
    }
    return done;
}

static int write_map(struct in_place *walk, PyObject *layouts, PyObject *dict, Py_ssize_t holders)
{
    PyObject *key_layout = PyTuple_GetItem(layouts, 0);
    PyObject *value_layout = PyTuple_GetItem(layouts, 1);
    PyObject *key, *value;
    int done = write_head(walk, AS_MAP, PyDict_Size(dict));
    for (Py_ssize_t at = 0; done && PyDict_Next(dict, &at, &key, &value);)
        done = write_in_place(walk, key_layout, key, holders) && write_in_place(walk, value_layout, value, holders);
    return done;
}

static int write_typed_dict(struct in_place *walk, PyObject *layouts, PyObject *dict)
{
    PyObject *key, *value;
    int done = write_head(walk, AS_MAP, PyDict_Size(dict));
    for (Py_ssize_t at = 0; done && PyDict_Next(dict, &at, &key, &value);) {
        PyObject *layout = PyUnicode_CheckExact(key) ? PyDict_GetItem(layouts, key) : NULL;
        done = layout && write_plain(walk, key, HOLDS_STR) && write_in_place(walk, layout, value, 1);
    }
    return done;
}

static int write_container(struct in_place *walk, PyObject *form, PyObject *container)
{
    Py_ssize_t kind = number_at(form, FORM_KIND);
    PyObject *details = PyTuple_GetItem(form, FORM_DETAILS);
    PyObject *convert = PyTuple_GetItem(form, FORM_CONVERT);
    Py_ssize_t count = PyTuple_Check(container) ? Py_SIZE(container) : PyObject_Size(container);
    if (count < 0 || count > walk->items_max)
        return 0;
    if (convert == Py_None)
        return kind == AS_MAP ? write_map(walk, details, container, 1) : write_array(walk, kind, details, container, 1);
    if (!count)
        return write_head(walk, kind, 0);

    /* A set, a deque or a Table is listed first. That copy has a second reference to each item. */
    PyObject *new_copy = PyObject_Vectorcall(convert, &container, 1, NULL);
    int done = 0;
    if (new_copy && new_copy != Py_None)
        done = kind == AS_MAP ? write_map(walk, details, new_copy, 2) : write_array(walk, kind, details, new_copy, 2);
    Py_XDECREF(new_copy);
    return done;
}

/* Records */

/* Return a record's __dict__, if possible without changing its reference count. */
static PyObject *borrow_dict(PyObject *record)
{
    PyObject **dict = _PyObject_GetDictPtr(record);
    if (dict && *dict)
        return *dict;
    PyObject *new_dict = PyObject_GenericGetDict(record, NULL);
    Py_XDECREF(new_dict); /* the record keeps it */
    return new_dict;
}

static int write_record(struct in_place *walk, PyObject *details, PyObject *record)
{
    PyObject *tag = PyTuple_GetItem(details, RECORD_TAG);
    PyObject *fields = PyTuple_GetItem(details, RECORD_FIELDS);
    PyObject *dict = NULL;
    if (PyTuple_GetItem(details, RECORD_HAS_DICT) == Py_True) {
        dict = borrow_dict(record);
        if (!dict)
            return 0;
    }
    Py_ssize_t unwritten = dict ? PyDict_Size(dict) : 0; /* the attributes in the __dict__ that no field has taken yet */
    /* A member of a union names its class in an extra entry. `tag` has that entry's encoded key and value, or is empty. */
    Py_ssize_t entries = Py_SIZE(tag) > 0 ? Py_SIZE(fields) + 1 : Py_SIZE(fields);
    int done = write_head(walk, AS_MAP, entries) && write_encoded(walk, tag);
    for (Py_ssize_t at = 0; done && at < Py_SIZE(fields); at++) {
        PyObject *field = PyList_GetItem(fields, at);
        PyObject *name = PyTuple_GetItem(field, FIELD_NAME);
        Py_ssize_t offset = number_at(field, FIELD_OFFSET);
        PyObject *value = NULL;
        if (offset) {
            value = slot_value(record, offset);
        } else if (dict) {
            value = PyDict_GetItemWithError(dict, name);
            unwritten--;
        }
        done = !walk->at || write_value(walk->at, walk->end, name);
        done = done && write_in_place(walk, PyTuple_GetItem(field, FIELD_PLACE), value, 1);
    }
    return done && !unwritten; /* a snapshot would lose an attribute that is not a field */
}

/* Any value */

static int write_form(struct in_place *walk, PyObject *form, PyObject *value)
{
    PyObject *details = PyTuple_GetItem(form, FORM_DETAILS);
    switch (number_at(form, FORM_KIND)) {
    case AS_LEAF:
        return write_leaf(walk, details, value);
    case AS_MOMENT:
        return is_in_utc(value) && write_leaf(walk, details, value);
    case AS_DECIMAL:
        return write_decimal(walk, value);
    case AS_UUID:
        return write_uuid(walk, slot_value(value, PyLong_AsSsize_t(details)));
    case AS_TYPED_DICT:
        return write_typed_dict(walk, details, value);
    case AS_RECORD:
        return write_record(walk, details, value);
    default:
        return write_container(walk, form, value);
    }
}

int write_in_place(struct in_place *walk, PyObject *layout, PyObject *value, Py_ssize_t holders)
{
    if (!value || walk->depth == IN_PLACE_DEPTH_MAX)
        return 0;
    unsigned int plain_kind = kind_of(value);
    if (plain_kind && plain_kind & (unsigned int)number_at(layout, PLACE_PLAIN_KINDS))
        return write_plain(walk, value, plain_kind);

    /* A list, dict or set in the state is *tracked*: it has a subclass that logs its writes. Its *shape* describes its
     * declared type, and knows the plain class (shape.h). */
    PyTypeObject *class = is_tracked(value) ? shape_of(value)->type : Py_TYPE(value);
    PyObject *form = PyDict_GetItemWithError(PyTuple_GetItem(layout, PLACE_FORMS), (PyObject *)class);
    struct in_place inside = *walk;
    inside.depth++;
    /* If a value is shared, so is all that it contains, such as a list in a shared tuple. */
    inside.is_shared |= Py_REFCNT(value) > holders;
    if (!form || (inside.is_shared && PyTuple_GetItem(form, FORM_IS_MUTABLE) == Py_True))
        return 0;
    return write_form(&inside, form, value);
}

static PyObject *fits_in_place(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *layout, *value;
    if (!PyArg_ParseTuple(arguments, "O!O", &PyTuple_Type, &layout, &value))
        return NULL;
    struct in_place walk = {.items_max = PY_SSIZE_T_MAX};
    int fits = write_in_place(&walk, layout, value, Py_REFCNT(value));
    return PyErr_Occurred() ? NULL : PyBool_FromLong(fits);
}

static PyObject *slot_offset_from_python(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyTypeObject *class;
    const char *name;
    size_t offset = PyArg_ParseTuple(arguments, "O!s", &PyType_Type, &class, &name) ? slot_offset(class, name) : 0;
    return offset ? PyLong_FromSize_t(offset) : NULL;
}

int add_in_place(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"fits_in_place", fits_in_place, METH_VARARGS, "(place, value): whether in_place.h would write it."},
        {"slot_offset", slot_offset_from_python, METH_VARARGS, "(class, name): where an instance keeps that slot's value."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
