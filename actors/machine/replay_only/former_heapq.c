/* The functions of heapq for a stored list, as they were before the rule `builtins_followed`.
 *
 * They log each swap, and so reach the limit on a command's changes sooner than those of
 * transaction/priority_queues.c. A command that failed at that limit has to fail again when an old log is replayed,
 * so they are kept.
 */
#include "tracked.h"

/* Return whether the item at `i` is less than that at `j`, or -1 with an exception set. */
static int is_less(PyObject *heap, Py_ssize_t i, Py_ssize_t j)
{
    PyObject *new_left = Py_XNewRef(PyList_GetItem(heap, i)), *new_right = Py_XNewRef(PyList_GetItem(heap, j));
    int is_less = new_left && new_right ? PyObject_RichCompareBool(new_left, new_right, Py_LT) : -1;
    Py_XDECREF(new_left);
    Py_XDECREF(new_right);
    return is_less;
}

static int swap(PyObject *heap, Py_ssize_t i, Py_ssize_t j)
{
    PyObject *new_left = Py_XNewRef(PyList_GetItem(heap, i)), *item = PyList_GetItem(heap, j);
    int done = new_left && item && set_item(heap, i, item) && set_item(heap, j, new_left);
    Py_XDECREF(new_left);
    return done;
}

static int move_toward_root(PyObject *heap, Py_ssize_t at)
{
    for (; at > 0; at = (at - 1) / 2) {
        int goes_first = is_less(heap, at, (at - 1) / 2);
        if (goes_first <= 0)
            return goes_first == 0; /* the item is in its place, unless the comparison has raised */
        if (!swap(heap, at, (at - 1) / 2))
            return 0;
    }
    return 1;
}

/* Put an item at the root, move it down to a leaf along the smaller children, and then up to where it belongs. */
static PyObject *replace_root(PyObject *heap, PyObject *item)
{
    PyObject *new_root = Py_XNewRef(PyList_GetItem(heap, 0));
    int done = new_root && set_item(heap, 0, item);
    Py_ssize_t at = 0;
    for (Py_ssize_t child = 1; done && child < Py_SIZE(heap); at = child, child = 2 * at + 1) {
        int is_left_smaller = child + 1 < Py_SIZE(heap) ? is_less(heap, child, child + 1) : 1;
        if (is_left_smaller == 0)
            child++;
        done = is_left_smaller >= 0 && swap(heap, at, child);
    }
    if (!done || !move_toward_root(heap, at))
        Py_CLEAR(new_root);
    return new_root;
}

static PyObject *push(PyObject *heap, PyObject *item)
{
    int done = log_splice(heap, Py_SIZE(heap), 0, 1, item, 1) && PyList_Append(heap, item) == 0;
    return done && move_toward_root(heap, Py_SIZE(heap) - 1) ? Py_NewRef(Py_None) : NULL;
}

static PyObject *pop(PyObject *heap)
{
    Py_ssize_t last = Py_SIZE(heap) - 1;
    PyObject *new_last = Py_NewRef(PyList_GET_ITEM(heap, last)), *new_root = NULL;
    if (set_slice(heap, last, last + 1, NULL))
        new_root = Py_SIZE(heap) ? replace_root(heap, new_last) : Py_NewRef(new_last);
    Py_DECREF(new_last);
    return new_root;
}

/* Run the function of heapq with this name. `item` is its second argument, or NULL, and `count` is 2 if the heap is its
 * only argument. Returns NULL without an exception if the caller has to run the original function on a copy. */
PyObject *call_former_heapq(const char *name, PyObject *heap, PyObject *item, Py_ssize_t count)
{
    if (item && strcmp(name, "heappush") == 0)
        return push(heap, item);
    if (!Py_SIZE(heap))
        return NULL;
    if (count == 2 && strcmp(name, "heappop") == 0)
        return pop(heap);
    if (item && strcmp(name, "heapreplace") == 0)
        return replace_root(heap, item);
    if (!item || strcmp(name, "heappushpop") != 0)
        return NULL;
    PyObject *new_root = Py_NewRef(PyList_GET_ITEM(heap, 0));
    int replaces = PyObject_RichCompareBool(new_root, item, Py_LT);
    Py_DECREF(new_root);
    if (replaces < 0)
        return NULL;
    return replaces ? replace_root(heap, item) : Py_NewRef(item);
}
