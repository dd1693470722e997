/* Implements `Table`, a mapping for large state, on top of hash_table.h. __init__.py adds the methods whose speed
 * does not matter.
 *
 * A dict of ten million items needs an object for each key and each value, and pauses whenever it grows. A Table
 * keeps its keys inside its records, so they must be ints, strs or bytes. A record's value is one word: a small
 * integer, a reference to an object, or the mark of a row (rows.h). A Table in the state reports each change to
 * transaction/tracked_table.c before it makes it.
 *
 * Invariant: releasing a reference may run any code, which may change the table and move its records. So that is
 * always the last step, and no record is used after it.
 *
 * A value's word has its lowest bit set if it is an integer, which the other 63 bits then hold. The word 0 marks a
 * *hole*, which a removed record has left. A *row* holds the fields of a value inside the table, in place of an
 * object.
 *
 * A Table has a *shape*, which is its declared type, while it is in the state. `objects` counts its values that are
 * references or rows. A variable whose name begins with `new_` holds a reference that has to be released or returned.
 */
#include "table.h"

#include "rows.h"
#include "used_items.h"

/* How many keys ahead `table_extend` prefetches. */
enum { EXTEND_AHEAD = 32 };
/* What an iterator yields. */
enum { KEYS, VALUES, ITEMS, POSITIONS };

/* Keys and values */

/* Convert an object to a key. Returns 1 if it is one, 0 if no Table can have it as a key, and -1 with an exception.
 * For an integer beyond 64 bits, `*new_text` receives the string that holds the key's bytes, which the caller
 * releases. */
static inline int key_of(PyObject *object, struct key *key, PyObject **new_text)
{
    const void *bytes;
    Py_ssize_t length;
    unsigned int kind = KEY_STR;
    if (PyUnicode_CheckExact(object) || PyUnicode_Check(object)) {
        bytes = PyUnicode_AsUTF8AndSize(object, &length);
        if (!bytes && PyErr_ExceptionMatches(PyExc_UnicodeError)) {
            PyErr_Clear();
            return 0;
        }
    } else if (PyBytes_Check(object)) {
        kind = KEY_BYTES;
        bytes = bytes_of(object, &length);
    } else if (PyLong_Check(object)) {
        int overflow;
        int64_t number = PyLong_AsLongLongAndOverflow(object, &overflow);
        if (!overflow) {
            make_key(key, KEY_INT, &number, sizeof number);
            return 1;
        }
        kind = KEY_LARGE_INT;
        *new_text = PyNumber_ToBase(object, 16);
        bytes = *new_text ? PyUnicode_AsUTF8AndSize(*new_text, &length) : NULL;
        length = bytes ? length + 1 : 0; /* the key includes the final zero, which `key_object` needs for parsing */
    } else {
        return 0;
    }
    if (!bytes)
        return -1;
    if (length > UINT32_MAX)
        return 0;
    make_key(key, kind, bytes, (uint32_t)length);
    return 1;
}

PyObject *key_object(const union stored_key *key)
{
    size_t length;
    const char *bytes = (const char *)key_bytes(key, &length);
    switch (key->head >> KEY_KIND_SHIFT) {
    case KEY_STR:
        return PyUnicode_DecodeUTF8(bytes, (Py_ssize_t)length, NULL);
    case KEY_BYTES:
        return PyBytes_FromStringAndSize(bytes, (Py_ssize_t)length);
    case KEY_INT:
        return PyLong_FromLongLong((int64_t)key->words[0]);
    default: /* KEY_LARGE_INT */
        return PyLong_FromString(bytes, NULL, 16);
    }
}

/* Return the word that a record holds for a value. That is the value itself for an integer of 63 bits, and otherwise
 * a new reference. */
static uint64_t keep_value(PyObject *self, PyObject *object)
{
    if (PyLong_CheckExact(object)) {
        int overflow;
        int64_t number = PyLong_AsLongLongAndOverflow(object, &overflow);
        if (!overflow && number >= INT64_MIN / 2 && number <= INT64_MAX / 2)
            return (uint64_t)number << 1 | 1;
    }
    ((struct table *)self)->objects++;
    return (uintptr_t)Py_NewRef(object);
}

static void release_value(PyObject *self, uint64_t value)
{
    int is_integer = value & 1;
    if (!is_integer)
        ((struct table *)self)->objects--;
    Py_XDECREF(object_in(value));
}

/* Return the word of a record that is about to lose its value, for `release_value`. A row's fields are released at
 * once. */
static uint64_t take_value(PyObject *self, const struct record *record)
{
    if (is_row(record->value))
        rows_release((struct table *)self, record);
    return record->value;
}

/* Return a new reference to a record's value. */
static inline PyObject *value_object(PyObject *self, struct record *record)
{
    struct table *table = (struct table *)self;
    if (record->value & 1)
        return PyLong_FromLongLong((int64_t)record->value >> 1);
    return table->rows ? rows_read(table, record) : Py_NewRef(object_in(record->value));
}

PyObject *record_value(PyObject *table, struct record *record) { return value_object(table, record); }

/* Return whether changes to this Table go into an undo log now. */
static inline int is_logged(PyObject *self) { return ((struct table *)self)->shape && active_log; }

/* The mapping */

/* Return the record with this key. Returns NULL if there is none, or with an exception. */
static struct record *find(PyObject *self, PyObject *object)
{
    struct key key;
    PyObject *new_text = NULL;
    struct record *record = key_of(object, &key, &new_text) > 0 ? hash_table_find(items_of(self), &key) : NULL;
    Py_XDECREF(new_text);
    return record;
}

/* Raise KeyError, unless the lookup has raised already. The key is wrapped, so that a tuple is not taken for the
 * exception's arguments. */
static PyObject *raise_missing(PyObject *key)
{
    PyObject *new_arguments = PyErr_Occurred() ? NULL : PyTuple_Pack(1, key);
    if (new_arguments)
        PyErr_SetObject(PyExc_KeyError, new_arguments);
    Py_XDECREF(new_arguments);
    return NULL;
}

PyObject *table_value(PyObject *table, PyObject *key)
{
    struct record *record = find(table, key);
    return record ? value_object(table, record) : NULL;
}

PyObject *table_reference(PyObject *table, PyObject *key)
{
    const struct record *record = find(table, key);
    return record ? object_in(record->value) : NULL;
}

/* `note_lookup` records by which key a command has reached a value, so that the value can be found again without a
 * search of the whole Table (used_items.h). */
static PyObject *table_subscript(PyObject *self, PyObject *key)
{
    PyObject *new_value = table_value(self, key);
    note_lookup(self, key, 0, new_value);
    return new_value ? new_value : raise_missing(key);
}

static int table_contains(PyObject *self, PyObject *key)
{
    if (find(self, key))
        return 1;
    return PyErr_Occurred() ? -1 : 0;
}

static PyObject *table_get(PyObject *self, PyObject *const *arguments, Py_ssize_t count)
{
    if (count < 1 || count > 2)
        return PyErr_Format(PyExc_TypeError, "get takes a key, and may take a default");
    PyObject *new_value = table_value(self, arguments[0]);
    note_lookup(self, arguments[0], 0, new_value);
    if (new_value || PyErr_Occurred())
        return new_value;
    return Py_NewRef(count == 2 ? arguments[1] : Py_None);
}

static int remove_record(PyObject *self, PyObject *key, struct record *record)
{
    if (is_logged(self) && !log_table_removal(self, key, record))
        return 0;
    uint64_t value = take_value(self, record);
    hash_table_remove(items_of(self), record);
    release_value(self, value);
    return 1;
}

static int remove_key(PyObject *self, PyObject *key)
{
    struct record *record = find(self, key);
    if (!record) {
        raise_missing(key);
        return 0;
    }
    return remove_record(self, key, record);
}

static PyObject *table_pop(PyObject *self, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    if (names || count < 1 || count > 2) { /* leave keyword arguments and wrong calls to Python */
        PyObject *new_method = PyObject_GetAttrString(self, "_pop_by_names");
        PyObject *new_value = new_method ? PyObject_Vectorcall(new_method, arguments, (size_t)count, names) : NULL;
        Py_XDECREF(new_method);
        return new_value;
    }
    struct record *record = find(self, arguments[0]);
    if (!record)
        return count == 2 && !PyErr_Occurred() ? Py_NewRef(arguments[1]) : raise_missing(arguments[0]);
    PyObject *new_value = value_object(self, record);
    if (new_value && !remove_record(self, arguments[0], record))
        Py_CLEAR(new_value);
    return new_value;
}

/* Log the write, and then replace the value of the key's record, or append a record. A table with rows is told of
 * the written record. A table without rows gets the chance to begin using them. */
static int set_value(PyObject *self, PyObject *key_object, const struct key *key, PyObject *object)
{
    struct table *table = (struct table *)self;
    struct record *record = hash_table_find(&table->items, key);
    if (is_logged(self) && !log_table_write(self, key_object, key->stored.head >> KEY_KIND_SHIFT, record, object))
        return 0;
    uint64_t value = keep_value(self, object);
    if (record) {
        uint64_t old_value = take_value(self, record);
        record->value = value;
        if (table->rows)
            rows_written(table, record);
        release_value(self, old_value);
    } else if (!hash_table_append(&table->items, key, value)) {
        release_value(self, value);
        PyErr_NoMemory();
        return 0;
    } else if (table->rows) {
        rows_written(table, &table->items.records[table->items.end - 1]);
    } else {
        rows_consider(table, object);
    }
    return 1;
}

static int table_assign(PyObject *self, PyObject *key_object, PyObject *value)
{
    if (!value)
        return remove_key(self, key_object) ? 0 : -1;
    struct key key;
    PyObject *new_text = NULL;
    int is_key = key_of(key_object, &key, &new_text);
    if (!is_key)
        PyErr_SetString(PyExc_TypeError, "the key of a Table is an int, bytes, or a str that UTF-8 can hold");
    int done = is_key > 0 && set_value(self, key_object, &key, value);
    Py_XDECREF(new_text);
    return done ? 0 : -1;
}

int table_restore(PyObject *self, PyObject *key_object, PyObject *value, uint32_t position)
{
    struct key key;
    PyObject *new_text = NULL;
    uint64_t word = key_of(key_object, &key, &new_text) > 0 ? keep_value(self, value) : 0;
    int done = word && hash_table_restore(items_of(self), &key, word, position);
    Py_XDECREF(new_text);
    if (word && !done)
        release_value(self, word);
    if (!done)
        PyErr_NoMemory();
    return done;
}

void table_swap(PyObject *self, PyObject *other)
{
    struct table *left = (struct table *)self, *right = (struct table *)other, before = *left;
    left->items = right->items;
    left->objects = right->objects;
    left->rows = right->rows;
    right->items = before.items;
    right->objects = before.objects;
    right->rows = before.rows;
    left->items.changes = before.items.changes + 1; /* for its iterators */
}

static Py_ssize_t table_length(PyObject *self) { return items_of(self)->count; }

/* Add a tuple of keys with a tuple of values, as when a snapshot is read. It prefetches the cells of later keys. */
static PyObject *table_extend(PyObject *self, PyObject *arguments)
{
    PyObject *keys, *values;
    if (!PyArg_ParseTuple(arguments, "O!O!", &PyTuple_Type, &keys, &PyTuple_Type, &values))
        return NULL;
    const struct hash_table *items = items_of(self);
    Py_ssize_t count = PyTuple_Size(keys);
    if (count != PyTuple_Size(values))
        return PyErr_Format(PyExc_ValueError, "there are not as many keys as values");
    /* The values of the previous batch could not become rows while the caller still held them, so try again now. */
    if (((struct table *)self)->rows)
        rows_pack((struct table *)self, 2 * (size_t)count);
    for (Py_ssize_t at = 0; at < count; at++) {
        if (is_large(items) && at + EXTEND_AHEAD < count) {
            struct key ahead;
            PyObject *new_text = NULL;
            int is_key = key_of(PyTuple_GetItem(keys, at + EXTEND_AHEAD), &ahead, &new_text);
            Py_XDECREF(new_text);
            if (is_key < 0)
                return NULL;
            if (is_key)
                __builtin_prefetch(&items->cells[ahead.hash & items->mask]);
        }
        if (table_assign(self, PyTuple_GetItem(keys, at), PyTuple_GetItem(values, at)) < 0)
            return NULL;
    }
    Py_RETURN_NONE;
}

PyObject *table_copy(PyObject *self, PyObject *unused)
{
    (void)unused;
    struct table *copy = new_instance(Py_TYPE(self));
    if (!copy)
        return NULL;
    /* Both Tables must hold the very same objects, as two dicts would, so rows become objects first. */
    struct table *table = (struct table *)self;
    if ((table->rows && !rows_unpack(table)) || !hash_table_copy(&copy->items, &table->items)) {
        Py_DECREF((PyObject *)copy);
        return PyErr_NoMemory();
    }
    copy->objects = table->objects;
    for (uint32_t at = copy->items.first; copy->objects && at < copy->items.end; at++)
        Py_XINCREF(object_in(copy->items.records[at].value));
    return (PyObject *)copy;
}

static int table_traverse(PyObject *self, visitproc visit, void *arg)
{
    const struct table *table = (struct table *)self;
    Py_VISIT(Py_TYPE(self));
    Py_VISIT((PyObject *)table->shape);
    if (table->rows)
        Py_VISIT((PyObject *)table->rows->codec);
    for (uint32_t at = table->items.first; table->objects && at < table->items.end; at++)
        Py_VISIT(object_in(table->items.records[at].value));
    return 0;
}

/* Empty the Table without logging it. The records are detached before their values are released, since a release may
 * run code that uses the Table. */
static int table_clear(PyObject *self)
{
    struct table *table = (struct table *)self;
    struct hash_table detached = table->items;
    for (uint32_t at = detached.first; table->rows && at < detached.end; at++)
        take_value(self, &detached.records[at]);
    PyObject *codec = table->rows ? (PyObject *)table->rows->codec : NULL;
    free(table->rows);
    table->rows = NULL;
    table->items = (struct hash_table){.changes = detached.changes + (detached.count != 0)};
    table->objects = 0;
    for (uint32_t at = detached.first; at < detached.end; at++)
        Py_XDECREF(object_in(detached.records[at].value));
    hash_table_clear(&detached);
    Py_XDECREF(codec);
    return 0;
}

static PyObject *table_clear_method(PyObject *self, PyObject *unused)
{
    (void)unused;
    if (!is_logged(self))
        table_clear(self);
    else if (items_of(self)->count && !log_table_clear(self)) /* which also empties the Table */
        return NULL;
    Py_RETURN_NONE;
}

static void table_dealloc(PyObject *self)
{
    PyObject_GC_UnTrack(self);
    table_clear(self);
    Py_XDECREF((PyObject *)((struct table *)self)->shape);
    end_instance(self);
}

/* Iteration */

/* An iterator over a Table. `changes` is the table's count of added and removed keys when the loop began. `step` is
 * 1, or -1 to go backward, and `yields` is KEYS, VALUES, ITEMS or POSITIONS. */
struct iterator {
    PyObject_HEAD
    PyObject *table; /* NULL: it has ended */
    uint64_t changes;
    int64_t at; /* the position of the next record */
    int step, yields;
};

static PyObject *iterator_over(PyObject *table, int yields, int backwards, uint32_t position)
{
    struct iterator *iterator = new_instance(table_iterator_type);
    if (iterator) {
        const struct hash_table *items = items_of(table);
        iterator->table = Py_NewRef(table);
        iterator->changes = items->changes;
        if (backwards)
            iterator->at = (int64_t)items->end - 1;
        else
            iterator->at = position > items->first ? position : items->first;
        iterator->step = backwards ? -1 : 1;
        iterator->yields = yields;
    }
    return (PyObject *)iterator;
}

static PyObject *table_iter(PyObject *self) { return iterator_over(self, KEYS, 0, 0); }

static PyObject *table_walk(PyObject *self, PyObject *arguments)
{
    int yields, backwards;
    unsigned int position = 0;
    if (!PyArg_ParseTuple(arguments, "ip|I", &yields, &backwards, &position))
        return NULL;
    return iterator_over(self, yields, backwards, position);
}

static PyObject *iterator_next(PyObject *self)
{
    struct iterator *iterator = (struct iterator *)self;
    if (!iterator->table)
        return NULL;
    const struct hash_table *items = items_of(iterator->table);
    /* Fail even if the size is unchanged: the next item would depend on the holes, which differ between replicas. */
    if (items->changes != iterator->changes)
        return PyErr_Format(PyExc_RuntimeError, "keys of a Table were added or removed during iteration");
    while (iterator->at >= items->first && iterator->at < items->end) {
        struct record *record = &items->records[iterator->at];
        iterator->at += iterator->step;
        if (!record->value)
            continue;
        if (iterator->yields == VALUES)
            return value_object(iterator->table, record);
        if (iterator->yields == POSITIONS)
            return PyLong_FromSsize_t(record - items->records);
        PyObject *new_key = key_object(&record->key);
        if (!new_key || iterator->yields == KEYS)
            return new_key;
        PyObject *new_value = value_object(iterator->table, record);
        PyObject *new_item = new_value ? PyTuple_Pack(2, new_key, new_value) : NULL;
        Py_DECREF(new_key);
        Py_XDECREF(new_value);
        return new_item;
    }
    Py_CLEAR(iterator->table);
    return NULL;
}

static int iterator_traverse(PyObject *self, visitproc visit, void *arg)
{
    Py_VISIT(Py_TYPE(self));
    Py_VISIT(((struct iterator *)self)->table);
    return 0;
}

static void iterator_dealloc(PyObject *self)
{
    PyObject_GC_UnTrack(self);
    Py_XDECREF(((struct iterator *)self)->table);
    end_instance(self);
}

/* The classes */

static PyMethodDef methods[] = {
    {"get", (PyCFunction)(void (*)(void))table_get, METH_FASTCALL, "The value of a key, or the default."},
    {"pop", (PyCFunction)(void (*)(void))table_pop, METH_FASTCALL | METH_KEYWORDS, "Remove a key; its value, or the default."},
    {"copy", table_copy, METH_NOARGS, "A table with the same keys and the same values."},
    {"clear", table_clear_method, METH_NOARGS, "Remove all keys."},
    {"_extend", table_extend, METH_VARARGS, "(keys, values): set them all."},
    {"_walk", table_walk, METH_VARARGS,
     "(0 for keys, 1 for values, 2 for items, 3 for positions; backwards[, first position])."},
    {"_key_runs", table_key_runs, METH_VARARGS, "(keys in a run): the keys of a table of actors, packed (key_runs.h)."},
    {"_encode", table_encode, METH_VARARGS, "(first position, count, max bytes, keys, values, codec, place, max items): see encoding.c."},
    {NULL, NULL, 0, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "The base of leftfold.Table."},
    {Py_tp_new, PyType_GenericNew},
    {Py_tp_dealloc, table_dealloc},
    {Py_tp_traverse, table_traverse},
    {Py_tp_clear, table_clear},
    {Py_tp_iter, table_iter},
    {Py_tp_methods, methods},
    {Py_mp_subscript, table_subscript},
    {Py_mp_ass_subscript, table_assign},
    {Py_mp_length, table_length},
    {Py_sq_contains, table_contains},
    {0, NULL},
};

PyTypeObject *table_type;
PyType_Spec table_spec = {
    .name = "leftfold.actors._native.Table",
    .basicsize = sizeof(struct table),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_GC | Py_TPFLAGS_BASETYPE | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = parts,
};

static PyType_Slot iterator_parts[] = {
    {Py_tp_dealloc, iterator_dealloc},
    {Py_tp_traverse, iterator_traverse},
    {Py_tp_iter, PyObject_SelfIter},
    {Py_tp_iternext, iterator_next},
    {0, NULL},
};

PyTypeObject *table_iterator_type;
PyType_Spec table_iterator_spec = {
    .name = "leftfold.actors._native.TableIterator",
    .basicsize = sizeof(struct iterator),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_GC | Py_TPFLAGS_DISALLOW_INSTANTIATION | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = iterator_parts,
};
