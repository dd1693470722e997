/* Calls handlers, and counts each call in the handler's row of the stopwatch (stopwatch.h).
 *
 * The stopwatch is already running for the method that a request has named. If that calls or sends to another one, the time of
 * this nested call moves to its own row. For a quick method, only about one nested call in 32 is timed, at random intervals,
 * and the others are taken to last as long. If one is slow after all, its time stays with the outer method.
 *
 * A *row* has the totals of one method. Other processes read the rows, so each word is written with `publish_word`. A
 * *lap* is the time since the stopwatch last read the precise clock. When a lap ends, it is added to the running row,
 * less the `nested_ns` that this file has moved to other rows.
 */
#include "objects.h"

/* The greatest number of nested calls from one that is timed to the next. */
enum { DISTANCES = 64 };

/* Draw the number of nested calls until the next timed one. This is xorshift, but any generator without a short
 * period would do. */
static uint32_t draw_distance(struct handler_times *self)
{
    self->random ^= self->random << 13;
    self->random ^= self->random >> 17;
    self->random ^= self->random << 5;
    return 1 + self->random % DISTANCES;
}

/* Call a handler in the call mode, which says what it may not do (determinism/handler_calls.c). A mode of 0 needs
 * no setup. `thread.running` is set if a loop has already prepared this thread for a series of handlers. */
static inline PyObject *call_untimed(struct handler_times *self, PyObject *call, PyObject *const *arguments,
                                     size_t count, PyObject *names)
{
    if (!self->mode)
        return PyObject_Vectorcall(call, arguments, count, names);
    if (self->thread.running) {
        /* An "unpacking" call passes the fields of the message as the method's arguments. */
        int unpacks = Py_TYPE(call) == unpacking_type;
        return call_in_thread(self->thread.running, self->mode, unpacks ? call_unpacked : PyObject_Vectorcall, call, arguments,
                              count, names);
    }
    return call_in_mode(self->mode, call, arguments, count, names);
}

/* Move the duration of a method's last timed call from the running row to that method's row. */
static void move_recent_time(struct stopwatch *stopwatch, struct time_row *to)
{
    publish_word(&to->spent_ns, to->spent_ns + to->recent_ns);
    stopwatch->nested_ns += to->recent_ns;
    /* Readers add the running lap to its row, and must not count this part twice. */
    publish_word(&stopwatch->rows[stopwatch->running.row].running_since_ns, stopwatch->lap_began_ns + stopwatch->nested_ns);
}

/* Call a handler whose row, `totals`, is not the running one, and move the call's time to that row.
 * Not inlined, so that other calls need not save its registers. */
__attribute__((noinline)) static PyObject *call_nested(struct handler_times *self, struct time_row *totals, PyObject *call,
                                                       PyObject *const *arguments, size_t count, PyObject *names)
{
    struct stopwatch *stopwatch = self->stopwatch;
    /* `until` counts down to the next timed call. An untimed call is charged what the last timed one took. */
    if (is_quick(totals) && --self->until) {
        move_recent_time(stopwatch, totals);
        return call_untimed(self, call, arguments, count, names);
    }
    self->until = draw_distance(self);
    uint64_t began_ns = stopwatch_now_ns(), nested_before_ns = stopwatch->nested_ns;
    PyObject *new_result = call_untimed(self, call, arguments, count, names);
    uint64_t took_ns = stopwatch_now_ns() - began_ns, nested_ns = stopwatch->nested_ns - nested_before_ns;
    /* The method's own time leaves out that of its nested calls, which have moved it to their rows already. */
    publish_word(&totals->recent_ns, took_ns > nested_ns ? took_ns - nested_ns : 0);
    if (took_ns > totals->max_ns)
        publish_word(&totals->max_ns, took_ns);
    move_recent_time(stopwatch, totals);
    return new_result;
}

PyObject *call_handler(struct handler_times *self, size_t row, PyObject *call, PyObject *const *arguments,
                       size_t count, PyObject *names)
{
    struct stopwatch *stopwatch = self->stopwatch;
    if (stopwatch->rows) {
        struct time_row *totals = &stopwatch->rows[row];
        publish_word(&totals->calls, totals->calls + 1);
        if (row != stopwatch->running.row)
            return call_nested(self, totals, call, arguments, count, names);
    }
    return call_untimed(self, call, arguments, count, names);
}

static PyObject *call_from_python(PyObject *object, PyObject *arguments)
{
    struct handler_times *self = (struct handler_times *)object;
    Py_ssize_t row;
    PyObject *call, *instance, *message, *context;
    if (!PyArg_ParseTuple(arguments, "nOOOO", &row, &call, &instance, &message, &context))
        return NULL;
    if (!has_handler_row(self, (size_t)row)) {
        PyErr_SetString(PyExc_ValueError, "there is no such row");
        return NULL;
    }
    struct stack_limits limits = allow_stack(self->calls_max);
    PyObject *new_result = call_handler(self, (size_t)row, call, (PyObject *[]){instance, message, context}, 3, NULL);
    end_allowance(limits);
    return new_result;
}

int has_handler_row(const struct handler_times *self, size_t row) { return !self->stopwatch->rows || row < self->stopwatch->rows_count; }

static PyObject *handlers_new(PyTypeObject *type, PyObject *arguments, PyObject *names)
{
    (void)names;
    PyObject *stopwatch;
    int mode = 0, calls_max = 0;
    if (!PyArg_ParseTuple(arguments, "O!|ii", stopwatch_type, &stopwatch, &mode, &calls_max))
        return NULL;
    struct handler_times *self = new_instance(type);
    if (!self)
        return NULL;
    self->mode = mode;
    self->calls_max = calls_max;
    self->until = 1;
    self->random = 2463534242;
    self->stopwatch = (struct stopwatch *)Py_NewRef(stopwatch);
    return (PyObject *)self;
}

static void handlers_end(PyObject *object)
{
    Py_XDECREF((PyObject *)((struct handler_times *)object)->stopwatch);
    end_instance(object);
}

static PyMethodDef methods[] = {
    {"call", call_from_python, METH_VARARGS, "(row, function, instance, message, context): call it, and count it."},
    {NULL, NULL, 0, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "(stopwatch[, mode, calls_max]): calls of handlers, counted in its rows."},
    {Py_tp_new, handlers_new},
    {Py_tp_dealloc, handlers_end},
    {Py_tp_methods, methods},
    {0, NULL},
};

PyTypeObject *handler_times_type;
PyType_Spec handler_times_spec = {
    .name = "leftfold.actors._native.HandlerTimes",
    .basicsize = sizeof(struct handler_times),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = parts,
};
