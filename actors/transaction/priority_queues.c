/* heapq's functions for a list in the state. CPython's own write to the list's memory, past any subclass.
 *
 * The items end up where CPython's functions put them. Each function moves one item along a path of the heap's tree, and all
 * other items on that path by one level. That is a *rotation*, which one change records, however long the path is.
 */
#include "graph.h"
#include "module_watch.h"
#include "type_object.h"

static Py_ssize_t parent_of(Py_ssize_t at) { return (at - 1) / 2; }

/* Rotations. `top` is an ancestor of `bottom`, or the same position. */

static void raise_item(PyObject *heap, Py_ssize_t top, Py_ssize_t bottom)
{
    PyObject **items = PySequence_Fast_ITEMS(heap), *raised = items[bottom];
    for (Py_ssize_t at = bottom; at > top; at = parent_of(at))
        items[at] = items[parent_of(at)];
    items[top] = raised;
}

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

/* The change has the top in `at`, and the bottom in `removed`. A write past the log may have shortened the list. */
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

/* What the commit has to see */

static int is_own_part(PyObject *heap, PyObject *item)
{
    const struct shape *list = shape_of(heap);
    if (!(list->traits & IS_UNDECLARED) || !is_actors(owner_number(item)) || owner_number(item) != owner_number(heap))
        return 0;
    const struct shape *shape = shape_for(list->parts[0].shape, item);
    int is_same_type = shape && shape->traits & IS_UNDECLARED && (shape->kind == OBJECT || has_shape(shape, item));
    return is_same_type && !((shape->traits | list->undeclared_dict->traits) & IS_GUARDED);
}

/* Whether the commit has nothing to do for this item, wherever it ends up. `references` is how many it has if it is in no
 * other place, since the commit gives each place its own copy of a tuple. */
static int is_ready(PyObject *heap, PyObject *item, Py_ssize_t references)
{
    const struct shape *location = shape_of(heap)->parts[0].shape;
    if (is_settled(location, item) || is_own_part(heap, item))
        return 1;
    if (!PyTuple_CheckExact(item) || Py_REFCNT(item) > references)
        return 0;
    int is_open = shape_of(heap)->traits & IS_UNDECLARED;
    for (Py_ssize_t at = 0; at < Py_SIZE(item); at++) {
        PyObject *part = PyTuple_GET_ITEM(item, at);
        if (is_open ? !is_settled(location, part) && !is_own_part(heap, part) : !kind_of(part))
            return 0;
    }
    return is_open || fits_exactly(location, item);
}

static int rotate(PyObject *heap, const struct change_kind *kind, Py_ssize_t top, Py_ssize_t bottom)
{
    if (top == bottom)
        return 1;
    struct change *change = log_change(active_log, kind, heap);
    if (!change)
        return 0;
    change->at = top;
    change->removed = bottom;
    (kind == &raised ? raise_item : lower_item)(heap, top, bottom);
    for (Py_ssize_t at = bottom;; at = parent_of(at)) {
        PyObject *item = PyList_GET_ITEM(heap, at);
        if (!is_ready(heap, item, 1) && !log_moved_item(active_log, heap, at, item))
            return 0;
        if (at == top)
            return 1;
    }
}

/* Comparisons. One that raises leaves the item where it has got to. */

struct sifting {
    PyObject *heap;
    Py_ssize_t length;
    int is_max;
};

/* Whether the item at `one` belongs above that at `other`. Negative: an exception is set. */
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

static int end_sifting(const struct sifting *self, const struct change_kind *kind, Py_ssize_t top, Py_ssize_t bottom)
{
    PyObject *new_error = PyErr_GetRaisedException();
    int done = Py_SIZE(self->heap) != self->length || rotate(self->heap, kind, top, bottom);
    if (new_error)
        PyErr_SetRaisedException(new_error);
    return done && !new_error;
}

static int raise_last(PyObject *heap, int is_max)
{
    struct sifting self = {heap, Py_SIZE(heap), is_max};
    Py_ssize_t last = self.length - 1, at = last;
    while (at > 0 && precedes(&self, last, parent_of(at)) > 0)
        at = parent_of(at);
    return end_sifting(&self, &raised, at, last);
}

/* The root goes down to a leaf along the children that precede, and then up to where it belongs. */
static int lower_root(PyObject *heap, int is_max)
{
    struct sifting self = {heap, Py_SIZE(heap), is_max};
    Py_ssize_t at = 0;
    for (Py_ssize_t child = 1; child < self.length; child = 2 * at + 1) {
        int is_left = child + 1 < self.length ? precedes(&self, child, child + 1) : 1;
        if (is_left < 0)
            return end_sifting(&self, &lowered, 0, at);
        at = child + !is_left;
    }
    while (at > 0 && precedes(&self, 0, at) > 0)
        at = parent_of(at);
    return end_sifting(&self, &lowered, 0, at);
}

/* The functions */

/* An argument has the references of the caller and of the interception. */
enum { ARGUMENT_REFERENCES = 2 };

static PyObject *push(PyObject *heap, PyObject *item, int is_max)
{
    PyObject *written = is_ready(heap, item, ARGUMENT_REFERENCES) ? NULL : item;
    int done = log_splice(heap, Py_SIZE(heap), 0, 1, written, 1) && PyList_Append(heap, item) == 0;
    return done && raise_last(heap, is_max) ? Py_NewRef(Py_None) : NULL;
}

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
    return replace_root(heap, item, is_ready(heap, item, ARGUMENT_REFERENCES) ? NULL : item, is_max);
}

static PyObject *pop(PyObject *heap, int is_max)
{
    Py_ssize_t last = Py_SIZE(heap) - 1;
    if (last < 0)
        return PyErr_Format(PyExc_IndexError, "index out of range");
    int was_ready = is_ready(heap, PyList_GET_ITEM(heap, last), 1);
    PyObject *new_last = Py_NewRef(PyList_GET_ITEM(heap, last)), *new_root = NULL;
    if (log_splice(heap, last, 1, 0, NULL, 0) && PyList_SetSlice(heap, last, last + 1, NULL) == 0)
        new_root = last ? replace_root(heap, new_last, was_ready ? NULL : new_last, is_max) : Py_NewRef(new_last);
    Py_DECREF(new_last);
    return new_root;
}

static PyObject *push_and_pop(PyObject *heap, PyObject *item, int is_max)
{
    PyObject *new_root = Py_SIZE(heap) ? Py_NewRef(PyList_GET_ITEM(heap, 0)) : NULL;
    int replaces = new_root ? PyObject_RichCompareBool(new_root, item, is_max ? Py_GT : Py_LT) : 0;
    Py_XDECREF(new_root);
    return replaces < 0 ? NULL : replaces ? replace(heap, item, is_max) : Py_NewRef(item);
}

/* For `heapify`, and for wrong arguments. */
static PyObject *call_with_copy(PyObject *function, PyObject *heap, PyObject *item)
{
    PyObject *new_copy = PyList_GetSlice(heap, 0, PY_SSIZE_T_MAX);
    if (!new_copy)
        return NULL;
    PyObject *new_result = PyObject_CallFunctionObjArgs(function, new_copy, item, NULL);
    PyObject *new_error = PyErr_GetRaisedException();
    int is_kept = new_result || (active_log && active_log->follows_builtins);
    if (is_kept && !set_slice(heap, 0, PY_SSIZE_T_MAX, new_copy))
        Py_CLEAR(new_result);
    if (new_error)
        PyErr_SetRaisedException(new_error);
    Py_DECREF(new_copy);
    return new_result;
}

/* `name` is what follows "heap" in the function's. */
static int is_named(const char *name, const char *verb, int *is_max)
{
    size_t length = strlen(verb);
    if (strncmp(name, verb, length) != 0)
        return 0;
    *is_max = strcmp(name + length, "_max") == 0;
    return *is_max || !name[length];
}

/* (original function, its arguments): the replacement for a handler's call to heapq. */
static PyObject *call_heapq(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count < 1 || !PyCFunction_Check(arguments[0]))
        return PyErr_Format(PyExc_TypeError, "it takes a function of heapq");
    PyObject *heap = count > 1 ? arguments[1] : Py_None, *item = count > 2 ? arguments[2] : NULL;
    if (is_watched_container(heap) && !before_container_write(heap))
        return NULL;
    if (!PyList_Check(heap) || !is_tracked(heap) || !active_log || (count > 3 && active_log->follows_builtins))
        return PyObject_Vectorcall(arguments[0], arguments + 1, (size_t)count - 1, NULL);
    const char *name = ((struct function_object *)arguments[0])->definition->ml_name;
    if (!active_log->follows_builtins) {
        PyObject *new_result = call_former_heapq(name, heap, count == 3 ? item : NULL, count);
        return new_result || PyErr_Occurred() ? new_result : call_with_copy(arguments[0], heap, item);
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
