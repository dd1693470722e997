/* Encodes values of the state by their layout (layouts.py), with the bytes that msgspec gives them.
 *
 * It only borrows what it reads. No reference count changes, so a forked child keeps sharing the pages with its parent.
 * The exceptions are the items of a set, a deque or a nested Table, which have to be listed first.
 *
 * It declines a value unless each part has exactly its declared class, and each mutable part is in only one place. So
 * what it has written comes back from a snapshot with the same types.
 */
#pragma once
#include "conversions.h"

struct in_place {
    uint8_t **at; /* as in msgpack_writer.h; NULL: the walk only checks the value */
    const uint8_t *end;
    Py_ssize_t items_max; /* a longer container is declined */
    int depth;
    int is_shared; /* an immutable object around the current value has several references */
};

/* Write a value by the layout of its location. `holders` is the reference count that the value has if it is not
 * shared. Returns 0 to decline it, or with an exception. */
int write_in_place(struct in_place *walk, PyObject *place, PyObject *value, Py_ssize_t holders);
int add_in_place(PyObject *module);
