/* Records the items of containers that the running command has looked up or written.
 *
 *     order = self.orders[id]  # One of a million.
 *     self.latest = order
 *
 * shared_objects.c now has to find the order's other location, and an object does not know its container. But a
 * handler can only reach an item in the middle of a large container by a key or an index. So the search need only
 * retrace the lookups that the command has made.
 *
 * The items are only hints. The search reads what is there now, and an item that is missing or out of date only
 * costs time.
 */
#pragma once
#include "message_codec.h"
#include "undo_log.h"

/* One lookup or write. */
struct used_item {
    const PyObject *container; /* only compared, since it may have been freed */
    PyObject *key;             /* a reference to the key; NULL for a list */
    Py_ssize_t at;             /* the index, for a list */
};

void add_used_item(struct used_items *used, PyObject *container, PyObject *key, Py_ssize_t at);

/* Record a lookup that has found `value`, unless that is NULL or a scalar. */
static inline void note_lookup(PyObject *container, PyObject *key, Py_ssize_t at, PyObject *value)
{
    if (value && !kind_of(value) && active_log && active_log->used.are_noted)
        add_used_item(&active_log->used, container, key, at);
}

/* Add the items that the log has written, and sort all by container for `first_use`. */
void sort_used_items(struct undo_log *log);
/* Return the index of a container's first item, which its other items follow. If it has none, the index is that of
 * another container's item, or the end. */
size_t first_use(const struct used_items *used, const PyObject *container);
/* Return what the container holds under this item's key or index now, borrowed. Returns NULL without an exception if
 * it holds nothing there. */
PyObject *used_value(PyObject *container, const struct used_item *item);
void forget_used_items(struct used_items *used);
