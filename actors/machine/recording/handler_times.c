/* Counts the calls of each handler, and measures how long some of them take.
 *
 * Each handler has a row of four words, usually in memory that other processes map and read meanwhile:
 *
 *     message id | calls | calls until the last timed one | their nanoseconds
 *
 * Every call is counted. The first calls of each handler are timed, and later about one in 32, at random intervals, so
 * that a periodic workload cannot bias the mean. The time of a call also counts for those before it that were not
 * timed: so the nanoseconds are an estimate for all calls, which never decreases. This is the only clock in the
 * machine, and what it reads reaches no actor and no state (I3, I7). Without memory for the rows nothing is counted.
 */
#include "objects.h"

#include <time.h>

enum { MESSAGE, CALLS, TIMED, TIMED_NS, ROW_WORDS };
enum { FIRST_TIMED = 32, DISTANCES = 64 };

static int64_t now_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * INT64_C(1000000000) + now.tv_nsec;
}

/* One writer, and readers who must not see half a word (I1). */
static void add(uint64_t *word, uint64_t amount) { __atomic_store_n(word, *word + amount, __ATOMIC_RELAXED); }

/* xorshift: any generator without a short period will do. */
static uint32_t distance(struct handler_times *self)
{
    self->random ^= self->random << 13;
    self->random ^= self->random >> 17;
    self->random ^= self->random << 5;
    return 1 + self->random % DISTANCES;
}

static inline PyObject *call_untimed(struct handler_times *self, PyObject *call, PyObject *const *arguments,
                                     size_t count, PyObject *names)
{
    if (!self->mode)
        return PyObject_Vectorcall(call, arguments, count, names);
    if (self->thread.running)
        return call_in_thread(self->thread.running, self->mode,
                              Py_TYPE(call) == unpacking_type ? call_unpacked : PyObject_Vectorcall, call, arguments, count, names);
    return call_in_mode(self->mode, call, arguments, count, names);
}

PyObject *call_handler(struct handler_times *self, size_t row, PyObject *call, PyObject *const *arguments,
                       size_t count, PyObject *names)
{
    if (!self->rows)
        return call_untimed(self, call, arguments, count, names);
    uint64_t *words = (uint64_t *)self->words.buf + row * ROW_WORDS;
    add(&words[CALLS], 1);
    if (words[CALLS] > FIRST_TIMED && --self->until)
        return call_untimed(self, call, arguments, count, names);
    self->until = distance(self);
    uint64_t untimed = words[CALLS] - words[TIMED];
    int64_t began_ns = now_ns();
    PyObject *new_result = call_untimed(self, call, arguments, count, names);
    add(&words[TIMED_NS], (uint64_t)(now_ns() - began_ns) * untimed);
    add(&words[TIMED], untimed);
    return new_result;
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

int has_handler_row(const struct handler_times *self, size_t row) { return !self->rows || row < self->rows; }

static PyObject *handlers_new(PyTypeObject *type, PyObject *arguments, PyObject *names)
{
    (void)names;
    PyObject *words;
    int mode = 0, calls_max = 0;
    if (!PyArg_ParseTuple(arguments, "O|ii", &words, &mode, &calls_max))
        return NULL;
    struct handler_times *self = new_instance(type);
    if (!self)
        return NULL;
    self->mode = mode;
    self->calls_max = calls_max;
    self->until = 1;
    self->random = 2463534242;
    if (words == Py_None)
        return (PyObject *)self;
    if (PyObject_GetBuffer(words, &self->words, PyBUF_WRITABLE | PyBUF_C_CONTIGUOUS) < 0) {
        Py_DECREF((PyObject *)self);
        return NULL;
    }
    self->rows = (size_t)self->words.len / (ROW_WORDS * sizeof(uint64_t));
    if (!self->rows || self->words.len % (ROW_WORDS * sizeof(uint64_t)) ||
        (uintptr_t)self->words.buf % sizeof(uint64_t)) {
        PyErr_SetString(PyExc_ValueError, "rows are four aligned words each, and at least one");
        Py_DECREF((PyObject *)self);
        return NULL;
    }
    return (PyObject *)self;
}

static void handlers_end(PyObject *object)
{
    struct handler_times *self = (struct handler_times *)object;
    if (self->words.obj)
        PyBuffer_Release(&self->words);
    end_instance(object);
}

static PyMethodDef methods[] = {
    {"call", call_from_python, METH_VARARGS, "(row, function, instance, message, context): call it, and count it."},
    {NULL, NULL, 0, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "(words or None[, mode, calls_max]): calls of handlers, counted in rows of four words."},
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
