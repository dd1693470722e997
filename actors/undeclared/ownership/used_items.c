/* Keeps the list of used items that used_items.h describes. The items are only hints, so nothing here fails: an item
 * for which there is no room is left out.
 */
#include "used_items.h"

#include "shape.h"
#include "table.h"

enum { CAPACITY_FIRST = 64, CAPACITY_MAX = 1 << 18 };

static int grow(struct used_items *used)
{
    size_t capacity = used->capacity ? 2 * used->capacity : CAPACITY_FIRST;
    struct used_item *all = capacity <= CAPACITY_MAX ? realloc(used->all, capacity * sizeof *all) : NULL;
    if (!all)
        return 0;
    used->all = all;
    used->capacity = capacity;
    return 1;
}

void add_used_item(struct used_items *used, PyObject *container, PyObject *key, Py_ssize_t at)
{
    if (used->count < used->capacity || grow(used))
        used->all[used->count++] = (struct used_item){container, Py_XNewRef(key), at};
}

/* Add the items of a list, a dict or a Table that one change has written. */
static void add_written_items(struct used_items *used, const struct change *change)
{
    if (PyList_Check(change->owner)) {
        for (Py_ssize_t at = change->at; at < change->at + change->added; at++)
            add_used_item(used, change->owner, NULL, at);
    } else if (PyDict_Check(change->owner) || PyObject_TypeCheck(change->owner, table_type)) {
        add_used_item(used, change->owner, change->key, 0);
    }
}

static int compare_containers(const void *first, const void *second)
{
    uintptr_t left = (uintptr_t)((const struct used_item *)first)->container;
    uintptr_t right = (uintptr_t)((const struct used_item *)second)->container;
    return (left > right) - (left < right);
}

void sort_used_items(struct undo_log *log)
{
    struct used_items *used = &log->used;
    for (const struct change *change = log->changes; change < log->changes + log->count; change++)
        if (change->value)
            add_written_items(used, change);
    if (used->count > 1)
        qsort(used->all, used->count, sizeof *used->all, compare_containers);
}

size_t first_use(const struct used_items *used, const PyObject *container)
{
    size_t low = 0, high = used->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if ((uintptr_t)used->all[middle].container < (uintptr_t)container)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

PyObject *used_value(PyObject *container, const struct used_item *item)
{
    if (!item->key)
        return PyList_Check(container) && item->at < Py_SIZE(container) ? PyList_GetItem(container, item->at) : NULL;
    /* The lookup runs the key's `__hash__`. Whether a replica gets here depends on its reference counts, so the
     * lookup must add nothing to the undo log, whose length is replicated. */
    struct undo_log *log = active_log;
    active_log = NULL;
    PyObject *value = NULL;
    if (PyDict_Check(container))
        value = PyDict_GetItemWithError(container, item->key);
    else if (PyObject_TypeCheck(container, table_type))
        value = table_reference(container, item->key);
    active_log = log;
    if (!value)
        PyErr_Clear();
    return value;
}

void forget_used_items(struct used_items *used)
{
    while (used->count)
        Py_XDECREF(used->all[--used->count].key);
}
