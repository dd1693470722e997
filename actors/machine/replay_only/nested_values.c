/* Checks the types of a sample of the values inside an actor, after its method has run. Only the replay of old logs
 * needs this, since a commit now checks every written value (declared/).
 *
 * The sample has at most VALUES_MAX values for each field. A short container is checked in full. Of a long list,
 * only the last item is checked, and of a long dict, only the values whose keys are in the message. nested_values.py
 * describes the shapes.
 *
 * The sample depends only on the actor's values and the message, not on their memory layout, so a replica that
 * started from a snapshot checks the same ones. Changing the sample requires a new rule (rules.py).
 *
 * Each check returns 0 with an exception on failure.
 *
 * A *description* is made of Python containers, and `shape_of` copies it into a `struct shape`. Two kinds of level
 * alternate in it. `check` reads a dict from each class that a value may have to that class's contents.
 * `check_inside` reads those contents, whose container says what they mean:
 * - a dict has the shapes of an object's fields, by name;
 * - a list has the shape of each item of a fixed-length tuple;
 * - a tuple is (item,) for a sequence, or (key, value) for a mapping.
 *
 * So a field of the type `list[int] | None` is described as {list: ({int: None},), NoneType: None}.
 *
 * None, which becomes NULL, means that there is nothing to check.
 */
#include "message_codec.h"

#include <structmember.h>

enum {
    VALUES_MAX = 32,  /* of one field of the actor */
    SHORT_MAX = 8,    /* the items of a container that is checked in full */
    SPARSE_MIN = 256, /* the slots of a short dict that is rebuilt */
};

/* One dict, list or tuple of a description, in a form that is read without calling Python. NULL stands for None. */
struct shape {
    PyTypeObject *container; /* which of the three it was */
    PyObject *owner;         /* the class of the values that contain it */
    Py_ssize_t count;
    struct item {
        PyObject *key; /* of a dict: a class, or the name of a field */
        size_t offset; /* of that field in the owner; 0: not a slot of that exact class */
        const struct shape *shape;
    } items[];
};

/* The check of one field of the actor. `left` is the number of values that it may still look at. */
struct walk {
    PyObject *field, *message;
    int left;
};

static int check_inside(struct walk *walk, const struct shape *contents, PyObject *value);

static const struct item *item_for(const struct shape *shape, PyTypeObject *class)
{
    for (Py_ssize_t at = 0; at < shape->count; at++)
        if (shape->items[at].key == (PyObject *)class)
            return &shape->items[at];
    return NULL;
}

/* Return a new reference to the value of a field, or NULL with an exception set. */
static PyObject *field_of(PyObject *part, const struct shape *fields, Py_ssize_t at)
{
    size_t offset = (PyObject *)Py_TYPE(part) == fields->owner ? fields->items[at].offset : 0;
    PyObject *value = offset ? *(PyObject **)((char *)part + offset) : NULL;
    return value ? Py_NewRef(value) : PyObject_GetAttr(part, fields->items[at].key);
}

static int refuse_value(const struct walk *walk, PyObject *value, const char *reason)
{
    PyObject *new_name = PyType_GetName(Py_TYPE(value));
    if (new_name)
        PyErr_Format(PyExc_TypeError, "%U holds a value of type %U %s", walk->field, new_name, reason);
    Py_XDECREF(new_name);
    return 0;
}

/* Check a value's class and its parts. This steals the value, which is NULL if getting it has failed. */
static int check(struct walk *walk, const struct shape *shape, PyObject *new_value)
{
    int done = new_value != NULL;
    if (done && walk->left-- > 0 && shape) {
        const struct item *item = item_for(shape, Py_TYPE(new_value));
        if (!item)
            done = refuse_value(walk, new_value, "where another type is declared: convert it");
        else if (item->shape)
            done = check_inside(walk, item->shape, new_value);
    }
    Py_XDECREF(new_value);
    return done;
}

/* Check a sequence from its end, where the newest item is. */
static int check_sequence(struct walk *walk, const struct shape *contents, PyObject *items)
{
    Py_ssize_t count = Py_SIZE(items);
    Py_ssize_t first = count > SHORT_MAX ? count - 1 : 0;
    int is_fixed = contents->container == &PyList_Type;
    if (is_fixed && count != contents->count)
        return refuse_value(walk, items, "of another length than declared");
    for (Py_ssize_t at = count - 1; at >= first && walk->left > 0; at--) {
        const struct shape *shape = contents->items[is_fixed ? at : 0].shape;
        if (!check(walk, shape, PySequence_GetItem(items, at)))
            return 0;
    }
    return 1;
}

/* Check all keys and values of a short dict. */
static int check_short_dict(struct walk *walk, const struct shape *keys, const struct shape *values, PyObject *dict)
{
    PyObject *key, *value;
    Py_ssize_t at = 0;
    for (Py_ssize_t left = PyDict_Size(dict); left && walk->left > 0 && PyDict_Next(dict, &at, &key, &value); left--) {
        Py_INCREF(value);
        int done = check(walk, keys, Py_NewRef(key)) && check(walk, values, Py_NewRef(value));
        Py_DECREF(value);
        if (!done)
            return 0;
    }
    if (at < SPARSE_MIN)
        return 1;
    /* `at` is the slot that the iteration has reached. So the dict was large once, and each walk would pass all the slots
     * of its deleted items. Refilling it from a copy makes it compact. */
    PyObject *new_copy = PyDict_Copy(dict);
    if (!new_copy)
        return 0;
    PyDict_Clear(dict);
    int done = PyDict_Update(dict, new_copy) == 0;
    Py_DECREF(new_copy);
    return done;
}

/* Check those values of a long mapping whose keys are the values of the message's fields, since the method has most
 * likely written those. */
static int check_values_named_by_message(struct walk *walk, const struct shape *keys, const struct shape *values, PyObject *mapping)
{
    const PyMemberDef *member = keys ? PyType_GetSlot(Py_TYPE(walk->message), Py_tp_members) : NULL;
    for (; member && member->name && walk->left > 0; member++) {
        PyObject *key = member->type == T_OBJECT_EX ? *(PyObject **)((char *)walk->message + member->offset) : NULL;
        const struct item *item = key ? item_for(keys, Py_TYPE(key)) : NULL;
        /* Only a scalar of one of the declared classes of keys is looked up. */
        if (!item || item->shape)
            continue;
        PyObject *new_value =
            PyDict_CheckExact(mapping) ? Py_XNewRef(PyDict_GetItemWithError(mapping, key)) : table_value(mapping, key);
        if (new_value) {
            if (!check(walk, values, new_value))
                return 0;
        } else if (PyErr_ExceptionMatches(PyExc_MemoryError)) {
            return 0;
        } else {
            PyErr_Clear(); /* it is not a key, or cannot be one */
        }
    }
    return 1;
}

static int check_inside(struct walk *walk, const struct shape *contents, PyObject *value)
{
    if (contents->container == &PyDict_Type) {
        for (Py_ssize_t at = 0; walk->left > 0 && at < contents->count; at++)
            if (!check(walk, contents->items[at].shape, field_of(value, contents, at)))
                return 0;
        return 1;
    }
    if (PyList_CheckExact(value) || PyTuple_CheckExact(value))
        return check_sequence(walk, contents, value);
    /* The value is a dict or a Table. A Table that holds only ints needs no check if ints are allowed. */
    const struct shape *keys = contents->items[0].shape, *values = contents->items[1].shape;
    if (!PyDict_CheckExact(value)) {
        int has_only_integers = !((struct table *)value)->objects;
        if (!values || (has_only_integers && item_for(values, &PyLong_Type)))
            return 1;
    } else if (PyDict_Size(value) <= SHORT_MAX) {
        return check_short_dict(walk, keys, values, value);
    }
    return check_values_named_by_message(walk, keys, values, value);
}

/* A method with its check */

struct checked {
    PyObject *method;
    const struct shape *fields;
};

/* Call a method, and then check each field of its actor. `self` is the tuple that `with_check` has made. Its first item
 * is a `struct checked` as bytes, and the other items keep alive what that struct points to. */
static PyObject *call_and_check(PyObject *self, PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 3)
        return PyErr_Format(PyExc_TypeError, "it takes an actor, a message and a context");
    struct checked checked;
    memcpy(&checked, PyBytes_AsString(PyTuple_GetItem(self, 0)), sizeof checked);
    PyObject *actor = arguments[0], *message = arguments[1];
    PyObject *new_result = PyObject_Vectorcall(checked.method, arguments, 3, NULL);
    for (Py_ssize_t at = 0; new_result && at < checked.fields->count; at++) {
        struct walk walk = {checked.fields->items[at].key, message, VALUES_MAX};
        if (!check(&walk, checked.fields->items[at].shape, field_of(actor, checked.fields, at)))
            Py_CLEAR(new_result);
    }
    return new_result;
}

/* Copy a description into a shape. `owner` is the class whose contents it describes, if any. Returns NULL for None. The
 * caller has to check for an exception, whatever the result.
 *
 * The memory of each shape is a bytearray in the dict `built`, by the address of its description. A shape is entered
 * there before it is filled in, so that the recursion ends for a class that holds itself. */
static const struct shape *shape_of(PyObject *description, PyObject *owner, PyObject *built)
{
    Py_ssize_t count = description == Py_None ? -1 : PyObject_Size(description);
    PyObject *new_address = count < 0 ? NULL : PyLong_FromVoidPtr(description);
    if (!new_address)
        return NULL;
    PyObject *known = PyDict_GetItem(built, new_address);
    size_t bytes = sizeof(struct shape) + (size_t)count * sizeof(struct item);
    PyObject *new_memory = known ? Py_NewRef(known) : PyByteArray_FromStringAndSize(NULL, (Py_ssize_t)bytes);
    int is_kept = new_memory && PyDict_SetItem(built, new_address, new_memory) == 0;
    struct shape *shape = is_kept ? (struct shape *)PyByteArray_AsString(new_memory) : NULL;
    Py_XDECREF(new_memory);
    Py_DECREF(new_address);
    if (known || !shape)
        return shape;
    *shape = (struct shape){.container = Py_TYPE(description), .owner = owner, .count = count};
    for (Py_ssize_t at = 0, position = 0; at < count && !PyErr_Occurred(); at++) {
        /* PyDict_Next returns 0 for a list or a tuple, whose items have no key. */
        PyObject *key = NULL, *inner;
        if (!PyDict_Next(description, &position, &key, &inner))
            inner = PyList_Check(description) ? PyList_GetItem(description, at) : PyTuple_GetItem(description, at);
        const char *name = key && PyUnicode_Check(key) ? PyUnicode_AsUTF8AndSize(key, NULL) : NULL;
        size_t offset = name ? slot_offset((PyTypeObject *)owner, name) : 0;
        if (name && !offset) /* the field has no slot, so `field_of` gets it by name */
            PyErr_Clear();
        shape->items[at] = (struct item){key, offset, inner ? shape_of(inner, key, built) : NULL};
    }
    return shape;
}

static PyObject *with_check(PyObject *module, PyObject *arguments)
{
    (void)module;
    static PyMethodDef definition = {"checked", (PyCFunction)(void (*)(void))call_and_check, METH_FASTCALL, NULL};
    struct checked checked;
    PyObject *class, *fields, *new_built;
    if (!PyArg_ParseTuple(arguments, "OO!O!", &checked.method, &PyType_Type, &class, &PyDict_Type, &fields) ||
        !(new_built = PyDict_New()))
        return NULL;
    checked.fields = shape_of(fields, class, new_built);
    PyObject *new_self =
        PyErr_Occurred() ? NULL : Py_BuildValue("y#OO", &checked, (Py_ssize_t)sizeof checked, arguments, new_built);
    PyObject *new_function = new_self ? PyCFunction_New(&definition, new_self) : NULL;
    Py_XDECREF(new_self);
    Py_DECREF(new_built);
    return new_function;
}

static PyMethodDef methods[] = {
    {"with_check", with_check, METH_VARARGS,
     "(method, actor's class, shapes by field, which must not change): the method, failing if it leaves a wrong value."},
    {NULL, NULL, 0, NULL},
};

int add_nested_values(PyObject *module) { return PyModule_AddFunctions(module, methods) == 0; }
