/* The C side of `Table` (__init__.py), for the parts of the machine that look into one. */
#pragma once
#include "objects.h"
#include "hash_table.h"

/* An integer key is its 8 bytes; a larger one is its hexadecimal string. */
enum { KEY_STR, KEY_BYTES, KEY_INT, KEY_LARGE_INT };

struct table {
    PyObject_HEAD
    struct hash_table items;
    size_t objects;    /* how many values are references or rows */
    struct rows *rows; /* rows.h; NULL: there are none */
    struct shape *shape; /* a reference to its declared type while it is in the state (declared/shape.h), or NULL */
};

/* The last bits of a value say what it is. 1: an integer of 63 bits. 10: the record's row holds it. 00: a reference. */
enum { VALUE_TAG = 3, VALUE_IS_ROW = 2 };

static inline int is_row(uint64_t value) { return (value & VALUE_TAG) == VALUE_IS_ROW; }
/* Return the object that a record's value refers to, or NULL if it is an integer, a row or a hole. */
static inline PyObject *object_in(uint64_t value) { return value & VALUE_TAG ? NULL : (PyObject *)(uintptr_t)value; }

static inline struct hash_table *items_of(PyObject *table) { return &((struct table *)table)->items; }

/* The object stored under this bytes key; NULL, without an exception, if there is none. */
static inline PyObject *table_object(PyObject *table, const uint8_t *bytes, uint32_t length)
{
    struct key key;
    make_key(&key, KEY_BYTES, bytes, length);
    const struct record *record = hash_table_find(items_of(table), &key);
    return record ? object_in(record->value) : NULL;
}

/* Return a new reference to the value under a key. Returns NULL if there is none, or with an exception. */
PyObject *table_value(PyObject *table, PyObject *key);
/* Like `table_value`, but borrowed. It also returns NULL for a value that is kept without an object. */
PyObject *table_reference(PyObject *table, PyObject *key);
PyObject *key_object(const union stored_key *key);
PyObject *table_copy(PyObject *table, PyObject *unused);
/* A new reference to the value of a record. */
PyObject *record_value(PyObject *table, struct record *record);
/* For rollbacks: put a removed key back at its position; exchange the items of two tables. */
int table_restore(PyObject *table, PyObject *key, PyObject *value, uint32_t position);
void table_swap(PyObject *table, PyObject *other);

/* transaction/tracked_table.c. The log_ functions are for tables with a shape, while a log is active. */

void set_table_shape(PyObject *table, struct shape *shape);
int log_table_write(PyObject *table, PyObject *key, unsigned int key_kind, struct record *record, PyObject *value);
int log_table_removal(PyObject *table, PyObject *key, struct record *record);
/* It leaves the table empty. */
int log_table_clear(PyObject *table);

/* encoding.c */
PyObject *table_encode(PyObject *table, PyObject *arguments);
PyObject *table_key_runs(PyObject *table, PyObject *arguments);

extern PyTypeObject *table_type, *table_iterator_type;
extern PyType_Spec table_spec, table_iterator_spec;
