/* Implements the functions of heapq for a list in the state. In this file, a *heap* is such a priority queue.
 *
 *     heapq.heappush(self.queue, (deadline, id))
 *
 * CPython's heapq writes straight to the list's memory, so the tracked list's methods would not log it. A handler's
 * calls to heapq are therefore redirected to `call_heapq`.
 *
 * A push or a pop moves one item along a path of the heap's tree, and shifts all other items on that path by one
 * level. That is a *rotation*. These functions first find the path by comparing, without moving anything, and then
 * rotate. So one change in the log records the whole operation, however long the path is, and the opposite rotation
 * undoes it.
 *
 * Invariant: the items end up exactly where CPython's functions would put them, even if a comparison raises.
 *
 * At the commit, each new item is checked against its declared type, and *adopted*: made a part of the state, whose
 * later writes are logged. A *settled* item is a scalar of the right type, and needs neither. The list's *shape*
 * (declared/shape.h) describes its items in `parts[0]`. A value is *undeclared* if no annotation gives its type.
 *
 * The file goes from rotations, through the searches for a path, to the functions of heapq. `call_heapq` is last.
 */
#include "graph.h"
#include "module_watch.h"
#include "type_object.h"

static Py_ssize_t parent_of(Py_ssize_t at) { return (at - 1) / 2; }

/* Rotations. The position `top` is an ancestor of `bottom`, or is the same position. */

/* Move the item at `bottom` up to `top`, and the others on the path down by one level. */
static void raise_item(PyObject *heap, Py_ssize_t top, Py_ssize_t bottom)
{
    PyObject **items = PySequence_Fast_ITEMS(heap), *raised = items[bottom];
    for (Py_ssize_t at = bottom; at > top; at = parent_of(at))
        items[at] = items[parent_of(at)];
    items[top] = raised;
}

/* Move the item at `top` down to `bottom`, and the others on the path up by one level. */
static void lower_item(PyObject *heap, Py_ssize_t top, Py_ssize_t bottom)
{
    PyObject **items = PySequence_Fast_ITEMS(heap), *carried = items[top];
    for (Py_ssize_t at = bottom;; at = parent_of(at)) {
        PyObject *displaced = items[at];
        items[at] = carried;
        carried = displaced;
        if (at == top)
            return;
    }
}

/* The change of a rotation keeps `top` in `at`, and `bottom` in `removed`. Its undo first checks the length, since a
 * write that bypassed the log may have shortened the list. */
static int undo_raising(struct change *change)
{
    if (change->removed < Py_SIZE(change->owner))
        lower_item(change->owner, change->at, change->removed);
    return 1;
}

static int undo_lowering(struct change *change)
{
    if (change->removed < Py_SIZE(change->owner))
        raise_item(change->owner, change->at, change->removed);
    return 1;
}

static const struct change_kind raised = {.undo = undo_raising}, lowered = {.undo = undo_lowering};

/* The commit finds a new item by its position. So each move of an item that it still has to check is logged too. */

/* Return whether an item is an undeclared object that the list's actor holds already, and that may be in this list
 * too without any further check. Two objects belong to the same actor if they have the same owner number (owners.h).
 * A shape is IS_GUARDED if a record's hook or validator may see its values. */
static int is_own_part(PyObject *heap, PyObject *item)
{
    const struct shape *list = shape_of(heap);
    if (!(list->traits & IS_UNDECLARED) || !is_actors(owner_number(item)) || owner_number(item) != owner_number(heap))
        return 0;
    const struct shape *shape = shape_for(list->parts[0].shape, item);
    int is_same_type = shape && shape->traits & IS_UNDECLARED && (shape->kind == OBJECT || has_shape(shape, item));
    return is_same_type && !((shape->traits | list->undeclared_dict->traits) & IS_GUARDED);
}

/* Return whether the commit has nothing to do for this item, wherever it ends up. A tuple qualifies only if none of
 * its parts needs anything, and if nothing else holds it, since the commit gives each location its own copy of a
 * shared tuple. `unshared_references` is the reference count that the item has if nothing else holds it. */
static int commit_can_skip(PyObject *heap, PyObject *item, Py_ssize_t unshared_references)
{
    const struct shape *location = shape_of(heap)->parts[0].shape;
    if (is_settled(location, item) || is_own_part(heap, item))
        return 1;
    if (!PyTuple_CheckExact(item) || Py_REFCNT(item) > unshared_references)
        return 0;
    int is_undeclared = shape_of(heap)->traits & IS_UNDECLARED;
    for (Py_ssize_t at = 0; at < Py_SIZE(item); at++) {
        PyObject *part = PyTuple_GET_ITEM(item, at);
        /* In a declared list, any scalar (`kind_of`) passes here, and `fits_exactly` checks the types below. */
        int is_part_ready = is_undeclared ? is_settled(location, part) || is_own_part(heap, part) : kind_of(part) != 0;
        if (!is_part_ready)
            return 0;
    }
    return is_undeclared || fits_exactly(location, item);
}

/* Log one rotation, and make it. */
static int rotate(PyObject *heap, const struct change_kind *kind, Py_ssize_t top, Py_ssize_t bottom)
{
    if (top == bottom)
        return 1;
    struct change *change = log_change(active_log, kind, heap);
    if (!change)
        return 0;
    change->at = top;
    change->removed = bottom;
    if (kind == &raised)
        raise_item(heap, top, bottom);
    else
        lower_item(heap, top, bottom);
    /* Tell the commit the new position of each moved item that it has to check. */
    for (Py_ssize_t at = bottom;; at = parent_of(at)) {
        PyObject *item = PyList_GET_ITEM(heap, at);
        if (!commit_can_skip(heap, item, 1) && !log_moved_item(active_log, heap, at, item))
            return 0;
        if (at == top)
            return 1;
    }
}

/* Sifting: finding where an item belongs */

/* The state of one search for an item's position. */
struct sifting {
    PyObject *heap;
    Py_ssize_t length; /* that the list had at the start; a comparison may change it */
    int is_max; /* whether the greatest item is at the root */
};

/* Return whether the item at `one` belongs above the item at `other`. Returns -1 with an exception. */
static int precedes(const struct sifting *self, Py_ssize_t one, Py_ssize_t other)
{
    PyObject *new_left = Py_NewRef(PyList_GET_ITEM(self->heap, self->is_max ? other : one));
    PyObject *new_right = Py_NewRef(PyList_GET_ITEM(self->heap, self->is_max ? one : other));
    int result = PyObject_RichCompareBool(new_left, new_right, Py_LT);
    Py_DECREF(new_left);
    Py_DECREF(new_right);
    if (result < 0 || Py_SIZE(self->heap) == self->length)
        return result;
    PyErr_SetString(PyExc_RuntimeError, "list changed size during iteration");
    return -1;
}

/* Make the rotation that the comparisons have found. If one has raised, the item still moves as far as it had got,
 * as in CPython, and this returns 0. */
static int end_sifting(const struct sifting *self, const struct change_kind *kind, Py_ssize_t top, Py_ssize_t bottom)
{
    PyObject *new_error = PyErr_GetRaisedException();
    int done = Py_SIZE(self->heap) != self->length || rotate(self->heap, kind, top, bottom);
    if (new_error)
        PyErr_SetRaisedException(new_error);
    return done && !new_error;
}

/* Move the last item up to where it belongs. */
static int raise_last(PyObject *heap, int is_max)
{
    struct sifting self = {heap, Py_SIZE(heap), is_max};
    Py_ssize_t last = self.length - 1, at = last;
    while (at > 0 && precedes(&self, last, parent_of(at)) > 0)
        at = parent_of(at);
    return end_sifting(&self, &raised, at, last);
}

/* Move the root down to where it belongs. Like CPython, this first goes down to a leaf, always to the child that
 * precedes its sibling. It then goes back up while the root's item precedes the item there. */
static int lower_root(PyObject *heap, int is_max)
{
    struct sifting self = {heap, Py_SIZE(heap), is_max};
    Py_ssize_t at = 0;
    for (Py_ssize_t child = 1; child < self.length; child = 2 * at + 1) {
        int goes_left = child + 1 < self.length ? precedes(&self, child, child + 1) : 1;
        if (goes_left < 0)
            return end_sifting(&self, &lowered, 0, at);
        at = goes_left ? child : child + 1;
    }
    while (at > 0 && precedes(&self, 0, at) > 0)
        at = parent_of(at);
    return end_sifting(&self, &lowered, 0, at);
}

/* The functions */

/* The reference count of an argument that nothing else holds: one from the caller, and one from the redirection. */
enum { ARGUMENT_REFERENCES = 2 };

static PyObject *push(PyObject *heap, PyObject *item, int is_max)
{
    PyObject *written = commit_can_skip(heap, item, ARGUMENT_REFERENCES) ? NULL : item;
    int done = log_splice(heap, Py_SIZE(heap), 0, 1, written, 1) && PyList_Append(heap, item) == 0;
    return done && raise_last(heap, is_max) ? Py_NewRef(Py_None) : NULL;
}

/* Replace the root by an item, restore the heap, and return the former root. `written` is the item if the commit has
 * to check it, or else NULL. */
static PyObject *replace_root(PyObject *heap, PyObject *item, PyObject *written, int is_max)
{
    if (!log_splice(heap, 0, 1, 1, written, 1))
        return NULL;
    PyObject *new_root = PyList_GET_ITEM(heap, 0);
    PyList_SET_ITEM(heap, 0, Py_NewRef(item));
    if (!lower_root(heap, is_max))
        Py_CLEAR(new_root);
    return new_root;
}

static PyObject *replace(PyObject *heap, PyObject *item, int is_max)
{
    if (!Py_SIZE(heap))
        return PyErr_Format(PyExc_IndexError, "index out of range");
    return replace_root(heap, item, commit_can_skip(heap, item, ARGUMENT_REFERENCES) ? NULL : item, is_max);
}

/* Remove the last item, and put it in the place of the root, which is returned. */
static PyObject *pop(PyObject *heap, int is_max)
{
    Py_ssize_t last = Py_SIZE(heap) - 1;
    if (last < 0)
        return PyErr_Format(PyExc_IndexError, "index out of range");
    int can_skip_last = commit_can_skip(heap, PyList_GET_ITEM(heap, last), 1);
    PyObject *new_last = Py_NewRef(PyList_GET_ITEM(heap, last)), *new_root = NULL;
    if (log_splice(heap, last, 1, 0, NULL, 0) && PyList_SetSlice(heap, last, last + 1, NULL) == 0)
        new_root = last ? replace_root(heap, new_last, can_skip_last ? NULL : new_last, is_max) : Py_NewRef(new_last);
    Py_DECREF(new_last);
    return new_root;
}

static PyObject *push_and_pop(PyObject *heap, PyObject *item, int is_max)
{
    PyObject *new_root = Py_SIZE(heap) ? Py_NewRef(PyList_GET_ITEM(heap, 0)) : NULL;
    int replaces = new_root ? PyObject_RichCompareBool(new_root, item, is_max ? Py_GT : Py_LT) : 0;
    Py_XDECREF(new_root);
    if (replaces < 0)
        return NULL;
    return replaces ? replace(heap, item, is_max) : Py_NewRef(item);
}

/* Call CPython's function on a copy of the list, and write the result back as one logged change. This serves
 * `heapify`, and calls with wrong arguments. */
static PyObject *call_with_copy(PyObject *function, PyObject *heap, PyObject *item)
{
    PyObject *new_copy = PyList_GetSlice(heap, 0, PY_SSIZE_T_MAX);
    if (!new_copy)
        return NULL;
    PyObject *new_result = PyObject_CallFunctionObjArgs(function, new_copy, item, NULL);
    PyObject *new_error = PyErr_GetRaisedException();
    /* A plain list keeps what a failed call has done so far. Under older rules, that was discarded. */
    int is_kept = new_result || (active_log && active_log->follows_builtins);
    if (is_kept && !set_slice(heap, 0, PY_SSIZE_T_MAX, new_copy))
        Py_CLEAR(new_result);
    if (new_error)
        PyErr_SetRaisedException(new_error);
    Py_DECREF(new_copy);
    return new_result;
}

/* Return whether a function's name is `verb`, or `verb` followed by "_max". `is_max` receives which. */
static int is_named(const char *name, const char *verb, int *is_max)
{
    size_t length = strlen(verb);
    if (strncmp(name, verb, length) != 0)
        return 0;
    *is_max = strcmp(name + length, "_max") == 0;
    return *is_max || !name[length];
}

/* Run a handler's call of heapq. The arguments are the original function, followed by its own arguments.
 *
 * The call takes one of four routes:
 *
 * - The original function runs if there is nothing to log, or if it will only refuse too many arguments.
 * - The rules of older logs, which lack `follows_builtins`, get `call_former_heapq`.
 * - A push, a pop, a replace or a pushpop is made here, by rotations.
 * - Anything else runs on a copy of the list. */
static PyObject *call_heapq(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count < 1 || !PyCFunction_Check(arguments[0]))
        return PyErr_Format(PyExc_TypeError, "it takes a function of heapq");
    PyObject *heap = count > 1 ? arguments[1] : Py_None, *item = count > 2 ? arguments[2] : NULL;
    if (is_watched_container(heap) && !before_container_write(heap))
        return NULL;
    int is_logged = PyList_Check(heap) && is_tracked(heap) && active_log;
    int has_too_many_arguments = count > 3;
    if (!is_logged || (has_too_many_arguments && active_log->follows_builtins))
        return PyObject_Vectorcall(arguments[0], arguments + 1, (size_t)count - 1, NULL);
    const char *name = ((struct function_object *)arguments[0])->definition->ml_name;
    if (!active_log->follows_builtins) {
        PyObject *new_result = call_former_heapq(name, heap, count == 3 ? item : NULL, count);
        int has_declined = !new_result && !PyErr_Occurred();
        return has_declined ? call_with_copy(arguments[0], heap, item) : new_result;
    }
    int is_max;
    if (item && is_named(name, "heappush", &is_max))
        return push(heap, item, is_max);
    if (!item && is_named(name, "heappop", &is_max))
        return pop(heap, is_max);
    if (item && is_named(name, "heapreplace", &is_max))
        return replace(heap, item, is_max);
    if (item && is_named(name, "heappushpop", &is_max))
        return push_and_pop(heap, item, is_max);
    return call_with_copy(arguments[0], heap, item);
}

int add_list_functions(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"call_heapq", (PyCFunction)(void (*)(void))call_heapq, METH_FASTCALL, "(function of heapq, its arguments): call it, with its writes logged."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
