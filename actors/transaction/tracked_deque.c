/* Logs the writes to a deque in the state.
 *
 * As in a list (tracked_list.c), every write is a *splice*: at an index, some items make way for others. This file
 * has the four methods that append and pop at the ends, and `_splice`, from which tracked_collections.py builds the
 * rarer ones.
 *
 * A deque can be changed cheaply only at its ends, so a splice rotates its position to the right end, pops and
 * appends there, and rotates back. At either end, it costs only what it adds and removes.
 *
 * Invariant: a splice never exceeds the deque's `maxlen`, which would drop items without logging them. The methods
 * evict first.
 *
 * A splice is logged as a `struct change` with the index in `at`, the counts in `removed` and `added`, and a list of
 * the removed items in `old`. If the new items need a check, a second change, a *range*, tells the commit where they
 * are. The commit checks them against their declared type, and *adopts* them: it makes them a part of the state, whose
 * later writes are logged. `active_log` is NULL outside of a transaction, and nothing is logged then.
 */
#include "tracked.h"

#define FAST(function) ((PyCFunction)(void (*)(void))(function))

/* `slice_of` reads a slice by index if it has at most INDEXED_MAX items, or at most 1 / INDEXED_MAX of the deque's. */
enum { INDEXED_MAX = 64 };

/* The methods of a plain deque, and the descriptor of its maxlen. */
static PyObject *plain_rotate, *plain_pop, *plain_popleft, *plain_append, *plain_appendleft, *plain_maxlen;

static int find_plain_methods(PyObject *class)
{
    const char *names[] = {"rotate", "pop", "popleft", "append", "appendleft", "maxlen"};
    PyObject **found[] = {&plain_rotate, &plain_pop, &plain_popleft, &plain_append, &plain_appendleft, &plain_maxlen};
    for (size_t at = 0; at < Py_ARRAY_LENGTH(names); at++) {
        if (!*found[at])
            *found[at] = PyObject_GetAttrString(class, names[at]);
        if (!*found[at])
            return 0;
    }
    return 1;
}

static int call_plain(PyObject *deque, PyObject *method, PyObject *argument)
{
    PyObject *arguments[] = {deque, argument};
    PyObject *new_result = PyObject_Vectorcall(method, arguments, argument ? 2 : 1, NULL);
    Py_XDECREF(new_result);
    return new_result != NULL;
}

static int rotate(PyObject *deque, Py_ssize_t steps)
{
    PyObject *new_steps = steps ? PyLong_FromSsize_t(steps) : NULL;
    int done = !steps || (new_steps && call_plain(deque, plain_rotate, new_steps));
    Py_XDECREF(new_steps);
    return done;
}

/* Make a splice without logging it. `items` is a list of the new items. */
static int splice_unlogged(PyObject *deque, Py_ssize_t at, Py_ssize_t removed, PyObject *items)
{
    if (removed == 1 && Py_SIZE(items) == 1) { /* unlike a rotation, an assignment lets a loop over the deque go on */
        PyTypeObject *class = is_tracked(deque) ? shape_of(deque)->type : Py_TYPE(deque);
        return ((ssizeobjargproc)PyType_GetSlot(class, Py_sq_ass_item))(deque, at, PyList_GetItem(items, 0)) == 0;
    }
    Py_ssize_t after = Py_SIZE(deque) - at - removed;
    int done = rotate(deque, after);
    for (Py_ssize_t count = 0; done && count < removed; count++)
        done = call_plain(deque, plain_pop, NULL);
    for (Py_ssize_t item = 0; done && item < Py_SIZE(items); item++)
        done = call_plain(deque, plain_append, PyList_GET_ITEM(items, item));
    return done && rotate(deque, -after);
}

/* Return `count` items from the index `at` as a new list, or as many as there are. Indexing a deque takes longer
 * toward its middle, so a long slice is cut from a copy of the whole deque. */
static PyObject *slice_of(PyObject *deque, Py_ssize_t at, Py_ssize_t count)
{
    count = at >= Py_SIZE(deque) ? 0 : Py_MIN(count, Py_SIZE(deque) - at);
    int is_long = count > INDEXED_MAX && count > Py_SIZE(deque) / INDEXED_MAX;
    PyObject *new_copy = is_long ? PySequence_List(deque) : NULL;
    if (new_copy) {
        PyObject *new_slice = PyList_GetSlice(new_copy, at, at + count);
        Py_DECREF(new_copy);
        return new_slice;
    }
    if (PyErr_Occurred())
        return NULL;
    PyObject *new_items = PyList_New(count);
    for (Py_ssize_t item = 0; new_items && item < count; item++) {
        PyObject *new_item = PySequence_GetItem(deque, at + item);
        if (!new_item || PyList_SetItem(new_items, item, new_item) < 0)
            Py_CLEAR(new_items);
    }
    return new_items;
}

/* The items are taken out into a list, adopted there, and put back. Adoption copies whatever has a second reference,
 * so the deque must not hold them meanwhile. */
int adopt_deque_items(const struct shape *declared, PyObject *deque, Py_ssize_t at, Py_ssize_t count, size_t depth)
{
    PyObject *new_items = slice_of(deque, at, count);
    PyObject *new_empty_list = PyList_New(0);
    int done = new_items && new_empty_list;
    if (done && Py_SIZE(new_items)) {
        done = splice_unlogged(deque, at, Py_SIZE(new_items), new_empty_list);
        done = done && adopt_items(declared, new_items, 0, PY_SSIZE_T_MAX, depth);
        done = done && splice_unlogged(deque, at, 0, new_items);
    }
    Py_XDECREF(new_items);
    Py_XDECREF(new_empty_list);
    return done;
}

static int undo_splice(struct change *change) { return splice_unlogged(change->owner, change->at, change->added, change->old); }

static int check_range(struct check *check, struct change *change)
{
    const struct shape *shape = shape_of(change->owner);
    PyObject *new_items = slice_of(change->owner, change->at, change->added);
    int is_valid = new_items != NULL;
    for (Py_ssize_t at = 0; is_valid && at < Py_SIZE(new_items); at++)
        is_valid = check_value(check, shape->parts[0].shape, PyList_GetItem(new_items, at), 0);
    Py_XDECREF(new_items);
    return is_valid && check_container(check, shape, change->owner);
}

static int adopt_range(struct undo_log *log, struct change *change)
{
    (void)log;
    return !is_tracked(change->owner) ||
           adopt_deque_items(shape_of(change->owner)->parts[0].shape, change->owner, change->at, change->added, 0);
}

const struct splice_kinds deque_kinds = {
    .splice = {.undo = undo_splice},
    .range = {.undo = undo_nothing, .check = check_range, .adopt = adopt_range},
};

/* Log a splice that is about to be made. `items` is a list of the new items, or NULL if there are none. */
static int log_deque_splice(struct undo_log *log, PyObject *deque, Py_ssize_t at, Py_ssize_t removed, PyObject *items)
{
    PyObject *new_old = slice_of(deque, at, removed);
    return new_old && log_sequence_splice(log, &deque_kinds, deque, at, removed, new_old, items ? Py_SIZE(items) : 0, items, 0);
}

static PyObject *deque_splice(PyObject *self, PyObject *arguments)
{
    Py_ssize_t at, removed;
    PyObject *items;
    if (!PyArg_ParseTuple(arguments, "nnO!", &at, &removed, &PyList_Type, &items))
        return NULL;
    if (at < 0 || removed < 0 || removed > Py_SIZE(self) - at)
        return PyErr_Format(PyExc_IndexError, "deque index out of range");
    if (!removed && !Py_SIZE(items))
        Py_RETURN_NONE;
    if (active_log && !log_deque_splice(active_log, self, at, removed, items))
        return NULL;
    return splice_unlogged(self, at, removed, items) ? Py_NewRef(Py_None) : NULL;
}

/* The two ends */

static PyObject *pop_at(PyObject *self, int is_left)
{
    if (active_log && Py_SIZE(self) && !log_deque_splice(active_log, self, is_left ? 0 : Py_SIZE(self) - 1, 1, NULL))
        return NULL;
    return PyObject_Vectorcall(is_left ? plain_popleft : plain_pop, &self, 1, NULL);
}

/* Return whether a deque has reached its maxlen. Returns -1 with an exception. */
static int is_full(PyObject *deque)
{
    PyObject *new_maxlen = Py_TYPE(plain_maxlen)->tp_descr_get(plain_maxlen, deque, NULL);
    if (!new_maxlen)
        return -1;
    int result = new_maxlen != Py_None && PyLong_AsSsize_t(new_maxlen) == Py_SIZE(deque);
    Py_DECREF(new_maxlen);
    return result;
}

static int log_append(struct undo_log *log, PyObject *deque, PyObject *item, int is_left)
{
    PyObject *new_items = PyList_New(1);
    if (!new_items)
        return 0;
    PyList_SET_ITEM(new_items, 0, Py_NewRef(item));
    int done = log_deque_splice(log, deque, is_left ? 0 : Py_SIZE(deque), 0, new_items);
    Py_DECREF(new_items);
    return done;
}

static PyObject *append_at(PyObject *self, PyObject *item, int is_left)
{
    int must_evict = active_log ? is_full(self) : 0;
    if (must_evict < 0)
        return NULL;
    if (must_evict && !Py_SIZE(self)) /* its maxlen is 0 */
        Py_RETURN_NONE;
    if (must_evict) {
        PyObject *new_evicted = pop_at(self, !is_left);
        if (!new_evicted)
            return NULL;
        Py_DECREF(new_evicted);
    }
    if (active_log && !log_append(active_log, self, item, is_left))
        return NULL;
    return call_plain(self, is_left ? plain_appendleft : plain_append, item) ? Py_NewRef(Py_None) : NULL;
}

/* Raise the TypeError for a call with wrong arguments. `signature` names an empty Python method with the same
 * parameters (tracked_collections.py). Passing the arguments to that method makes Python word the error. */
PyObject *refuse_arguments(PyObject *self, const char *signature, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    PyObject *new_method = PyObject_GetAttrString(self, signature);
    if (new_method)
        Py_XDECREF(PyObject_Vectorcall(new_method, arguments, (size_t)count, names));
    Py_XDECREF(new_method);
    return NULL;
}

static PyObject *deque_pop(PyObject *self, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    return is_called_with(0, count, names) ? pop_at(self, 0) : refuse_arguments(self, "_pop_signature", arguments, count, names);
}

static PyObject *deque_popleft(PyObject *self, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    return is_called_with(0, count, names) ? pop_at(self, 1) : refuse_arguments(self, "_popleft_signature", arguments, count, names);
}

static PyObject *deque_append(PyObject *self, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    return is_called_with(1, count, names) ? append_at(self, arguments[0], 0) : refuse_arguments(self, "_append_signature", arguments, count, names);
}

static PyObject *deque_appendleft(PyObject *self, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    return is_called_with(1, count, names) ? append_at(self, arguments[0], 1) : refuse_arguments(self, "_appendleft_signature", arguments, count, names);
}

PyObject *new_deque_class(struct shape *shape)
{
    static const PyMethodDef methods[] = {
        {"_splice", deque_splice, METH_VARARGS, "(index, how many items to remove, list of items to insert)"},
        {"pop", FAST(deque_pop), METH_FASTCALL | METH_KEYWORDS, NULL},
        {"popleft", FAST(deque_popleft), METH_FASTCALL | METH_KEYWORDS, NULL},
        {"append", FAST(deque_append), METH_FASTCALL | METH_KEYWORDS, NULL},
        {"appendleft", FAST(deque_appendleft), METH_FASTCALL | METH_KEYWORDS, NULL},
        {NULL, NULL, 0, NULL},
    };
    PyType_Slot slots[4] = {{0, NULL}};
    return find_plain_methods((PyObject *)shape->type) ? new_tracked_class(shape, slots, 0, methods) : NULL;
}
