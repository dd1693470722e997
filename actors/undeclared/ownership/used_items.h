/* The items of containers that the running command has looked up or written.
 *
 * A container does not know its actor, nor an object its container. But a handler reaches an item in the middle of a large
 * container by a key or an index, so the search for an object's places (shared_objects.c) need only retrace those steps.
 * They are hints: the search reads what is there now, and one that is missing or out of date only costs time.
 */
#pragma once
#include "message_codec.h"
#include "undo_log.h"

struct used_item {
    const PyObject *container; /* only compared, since it may have been freed */
    PyObject *key;             /* a reference; NULL in a list */
    Py_ssize_t at;             /* in a list */
};

void add_used_item(struct used_items *used, PyObject *container, PyObject *key, Py_ssize_t at);

/* `value` is what the lookup has found, or NULL. */
static inline void note_lookup(PyObject *container, PyObject *key, Py_ssize_t at, PyObject *value)
{
    if (value && !kind_of(value) && active_log && active_log->used.are_noted)
        add_used_item(&active_log->used, container, key, at);
}

/* Add the items that the log has written, and prepare for `first_use`. */
void sort_used_items(struct undo_log *log);
/* The position of a container's first item, which its others follow. If it has none, another's is there, or the end. */
size_t first_use(const struct used_items *used, const PyObject *container);
/* What the container has in this place now, borrowed; NULL, without an exception, if nothing. */
PyObject *used_value(PyObject *container, const struct used_item *item);
void forget_used_items(struct used_items *used);
