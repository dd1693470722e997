/* How a plan's reader reads an index of index.c. */
#pragma once
#include "plain.h"

/* These repeat sortable.py. */
enum { PRESENT = 0x01, END = 0xff };

struct index;

/* The entries from `start` to before `end`. Both are bytes. */
struct span {
    PyObject *start, *end;
};

/* The bytes of a value of the field at this position. NULL, without an exception: it needs `IndexedField.encode`. */
PyObject *new_encoding(const struct index *self, Py_ssize_t field, PyObject *value);
/* `prefix_end` in sortable.py. */
PyObject *new_prefix_end(PyObject *prefix);
/* A list of the first keys. If it has all `count`, and `new_last` is not NULL, that gets the bytes of the last entry. */
PyObject *new_keys_in(struct index *self, struct span span, int is_backward, Py_ssize_t count, PyObject **new_last);
/* The number of entries, up to `enough`; -1: an exception is set. */
Py_ssize_t count_in(struct index *self, struct span span, Py_ssize_t enough);
