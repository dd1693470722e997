/* Measures where the machine's thread spends its time. stopwatch.h gives the overview.
 *
 * Each method of the app, and each other *activity* such as being idle, has a *row* of totals for the metrics. A *lap*
 * is the time between two readings of the precise clock, and counts for one row. Up to LAP_CALLS_MAX calls of one
 * quick method share a lap, to save readings. A lap is *slow* if it takes `slow_ns` or more, and a `slow_ns` of 0 turns
 * that test off. A *burst* is a series of laps that are not slow, with little idle time between them.
 *
 * `next_lap` is the heart of it: it reads the precise clock, adds the lap that has ended to its row, and starts the
 * next lap. If slow calls are wanted, `judge_lap` then sorts the lap into one of three cases. An idle lap may end the
 * running burst. A slow lap is kept by itself. Any other lap is added to the burst, so that a thousand calls of a
 * millisecond are reported as one call of a second would be. Python collects the kept laps with `take_slow`.
 *
 * `self->running` describes the call or activity that is being timed. `nested_ns` is the part of its lap that
 * handler_times.c has moved to the rows of the methods that it has called. Other processes read the rows, so each word
 * is written with `publish_word`. Without memory for rows, `rows` is NULL, and nothing is measured.
 */
#include "stopwatch.h"

#include <time.h>

#include "objects.h"

#ifndef CLOCK_MONOTONIC_COARSE
#define CLOCK_MONOTONIC_COARSE CLOCK_MONOTONIC
#endif

enum { LAP_CALLS_MAX = 32, FIRST_ACTIVITY_ID = 1 << 16 };
/* Reading the CPU time takes a system call, so it may be this much out of date. */
enum { CPU_EVERY_NS = 1000000 };
/* A burst ends once the thread has been idle for a tenth of the time that it has worked, or for as long as a slow call. */
enum { BURST_WORK_PER_IDLE = 10 };
/* A burst that goes on is reported at 10, 40, 160... times the length of a slow call. */
enum { BURST_FIRST_REPORT = 10, BURST_REPORT_FACTOR = 4 };

static uint64_t read_ns(clockid_t clock)
{
    struct timespec now = {0};
    clock_gettime(clock, &now);
    return (uint64_t)now.tv_sec * 1000000000 + (uint64_t)now.tv_nsec;
}

uint64_t stopwatch_now_ns(void) { return read_ns(CLOCK_MONOTONIC); }

static uint64_t least(uint64_t one, uint64_t other) { return one < other ? one : other; }

/* Slow laps and bursts */

/* Keep a lap for take_slow, or drop it if too many are waiting. */
static void keep_slow(struct stopwatch *self, struct slow_lap lap)
{
    lap.cpu_ns = least(lap.cpu_ns, lap.took_ns);
    if (self->slow_count < SLOW_LAPS_MAX)
        self->slow[self->slow_count++] = lap;
}

/* Keep the running burst if it took as long as a slow call, and begin the next. */
static void end_burst(struct stopwatch *self, uint64_t now_ns)
{
    struct burst *burst = &self->burst;
    if (burst->so_far.took_ns >= self->slow_ns)
        keep_slow(self, burst->so_far);
    burst->number++;
    burst->so_far.began_ns = now_ns;
    burst->cpu_before_ns = self->cpu_ns;
    burst->so_far.took_ns = 0;
    burst->so_far.burst_calls_ns = 0;
    burst->pause_left_ns = 0;
    burst->example_ns = 0;
    burst->report_ns = BURST_FIRST_REPORT * self->slow_ns;
}

static void report_ongoing_burst(struct stopwatch *self)
{
    struct slow_lap lap = self->burst.so_far;
    lap.is_ongoing = 1;
    keep_slow(self, lap);
    self->burst.report_ns *= BURST_REPORT_FACTOR;
}

/* Add the lap that has just ended to the burst.
 *
 * `so_far` is the report that the burst would get if it ended now. A *share* is one row's part of the burst. Each share
 * has the number of its burst, and is reset when that is out of date, so ending a burst need not clear all shares.
 * `pause_left_ns` is the idle time that the burst can still bridge: work adds to it, and idle laps use it up. */
static void add_to_burst(struct stopwatch *self, uint64_t took_ns)
{
    struct burst *burst = &self->burst;
    struct burst_share *share = &burst->shares[self->running.row];
    if (share->number != burst->number)
        *share = (struct burst_share){.number = burst->number};
    share->calls += self->lap_calls;
    share->spent_ns += took_ns;
    burst->so_far.took_ns += took_ns;
    burst->pause_left_ns = least(burst->pause_left_ns + took_ns / BURST_WORK_PER_IDLE, self->slow_ns);
    burst->so_far.cpu_ns = self->cpu_ns - burst->cpu_before_ns;
    /* The report describes the row that has taken the most time, with its longest lap as the example. */
    if (share->spent_ns < burst->so_far.burst_calls_ns)
        return;
    burst->so_far.burst_calls = share->calls;
    burst->so_far.burst_calls_ns = share->spent_ns;
    if (burst->so_far.call.row != self->running.row || took_ns > burst->example_ns) {
        burst->so_far.call = self->running;
        burst->example_ns = took_ns;
    }
}

/* Count the lap that has just ended as idle time, as a slow call, or as a part of the burst. */
static void judge_lap(struct stopwatch *self, uint64_t now_ns)
{
    uint64_t took_ns = now_ns - self->lap_began_ns, cpu_before_ns = self->cpu_ns;
    if (now_ns - self->cpu_read_ns >= CPU_EVERY_NS) {
        self->cpu_ns = read_ns(CLOCK_THREAD_CPUTIME_ID);
        self->cpu_read_ns = now_ns;
    }
    if (self->running.row == ACTIVITY_IDLE) {
        self->burst.pause_left_ns -= least(took_ns, self->burst.pause_left_ns);
        if (!self->burst.pause_left_ns)
            end_burst(self, now_ns);
    } else if (took_ns >= self->slow_ns) {
        struct time_row *row = &self->rows[self->running.row];
        publish_word(&row->slow_calls, row->slow_calls + 1);
        end_burst(self, now_ns);
        keep_slow(self, (struct slow_lap){.call = self->running, .began_ns = self->lap_began_ns, .took_ns = took_ns,
                                          .cpu_ns = self->cpu_ns - cpu_before_ns});
    } else {
        add_to_burst(self, took_ns);
        if (self->burst.so_far.took_ns >= self->burst.report_ns)
            report_ongoing_burst(self);
    }
}

/* Hidden costs: work that leftfold does for a call, and that the app's code does not show */

uint64_t running_costs[COSTS];

static PyObject *note_cost(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    int cost;
    unsigned long long count;
    if (!PyArg_ParseTuple(arguments, "iK", &cost, &count))
        return NULL;
    if (cost < 0 || cost >= COSTS)
        return PyErr_Format(PyExc_ValueError, "no such kind of cost");
    running_costs[cost] += count;
    Py_RETURN_NONE;
}

int add_cost_functions(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"note_cost", note_cost, METH_VARARGS, "(Cost, count): count hidden work of the running call, for the slow log."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}

static PyObject *tuple_of_costs(const struct timed_call *call)
{
    PyObject *new_costs = PyTuple_New(COSTS);
    for (Py_ssize_t cost = 0; new_costs && cost < COSTS; cost++) {
        PyObject *new_count = PyLong_FromUInt64(call->costs[cost]);
        if (new_count)
            PyTuple_SET_ITEM(new_costs, cost, new_count);
        else
            Py_CLEAR(new_costs);
    }
    return new_costs;
}

/* Laps */

/* Add the running lap to its row, and begin a lap for `next_row`. This is not inlined, so that the calls which share
 * a lap need not save its registers. */
__attribute__((noinline)) static void next_lap(struct stopwatch *self, size_t next_row, int is_live)
{
    struct time_row *row = &self->rows[self->running.row];
    uint64_t now_ns = stopwatch_now_ns(), took_ns = now_ns - self->lap_began_ns;
    uint64_t own_ns = took_ns - least(self->nested_ns, took_ns);
    publish_word(&row->running_since_ns, 0);
    publish_word(&row->spent_ns, row->spent_ns + own_ns);
    publish_word(&row->recent_ns, self->lap_calls == 1 ? own_ns : own_ns / self->lap_calls);
    if (took_ns > row->max_ns)
        publish_word(&row->max_ns, took_ns);
    if (self->running.is_live)
        publish_word(&row->live_ns, row->live_ns + own_ns);
    memcpy(self->running.costs, running_costs, sizeof running_costs);
    memset(running_costs, 0, sizeof running_costs);
    if (self->slow_ns)
        judge_lap(self, now_ns);
    publish_word(&self->rows[next_row].running_since_ns, now_ns);
    self->running.row = next_row;
    self->running.is_live = is_live;
    self->running.answer_bytes = self->running.scanned = 0;
    self->lap_began_ns = now_ns;
    self->lap_calls = 1;
    self->lap_tick_ns = self->nested_ns = 0;
}

void stopwatch_begin(struct stopwatch *self, size_t row, const void *key, size_t key_bytes, const char *caller,
                     size_t caller_bytes, int is_live)
{
    if (!self->rows)
        return;
    struct timed_call *call = &self->running;
    /* The call joins the running lap if both are of one quick method, and the coarse clock has not ticked since. That
     * clock is cheap to read, and a tick shows that the previous call may have been slow after all. */
    int is_same_method = row == call->row && is_live == call->is_live;
    int may_share = is_same_method && is_quick(&self->rows[row]) && self->nested_ns < LAP_CALLS_MAX * QUICK_NS;
    uint64_t tick_ns = may_share ? read_ns(CLOCK_MONOTONIC_COARSE) : 0;
    if (may_share && tick_ns == self->lap_tick_ns && self->lap_calls < LAP_CALLS_MAX)
        self->lap_calls++;
    else
        next_lap(self, row, is_live);
    self->lap_tick_ns = tick_ns;
    /* Note which call this is, in case it has to be reported as slow. */
    const uint64_t *position = self->position.buf;
    call->index = position[0];
    call->ordinal = position[1];
    call->key_bytes = least(key_bytes, NAME_BYTES_MAX);
    if (call->key_bytes)
        memmove(call->key, key, call->key_bytes);
    call->caller_bytes = least(caller_bytes, NAME_BYTES_MAX);
    if (call->caller_bytes)
        memmove(call->caller, caller, call->caller_bytes);
}

void stopwatch_enter(struct stopwatch *self, enum activity activity)
{
    if (!self->rows || self->running.row == (size_t)activity)
        return;
    stopwatch_begin(self, activity, NULL, 0, NULL, 0, 0);
    publish_word(&self->rows[activity].calls, self->rows[activity].calls + 1);
}

void stopwatch_note_answer(struct stopwatch *self, size_t bytes)
{
    if (!self->rows)
        return;
    struct time_row *row = &self->rows[self->running.row];
    publish_word(&row->answer_bytes, row->answer_bytes + bytes);
    self->running.answer_bytes = bytes;
}

/* For Python */

static PyObject *begin_from_python(PyObject *object, PyObject *arguments)
{
    struct stopwatch *self = (struct stopwatch *)object;
    Py_ssize_t row, key_bytes, caller_bytes = 0;
    const char *key, *caller = NULL;
    int is_live = 0;
    if (!self->rows)
        Py_RETURN_NONE;
    if (!PyArg_ParseTuple(arguments, "ny#|z#p", &row, &key, &key_bytes, &caller, &caller_bytes, &is_live))
        return NULL;
    if ((size_t)row >= self->rows_count)
        return PyErr_Format(PyExc_ValueError, "there is no such row");
    stopwatch_begin(self, (size_t)row, key, (size_t)key_bytes, caller, (size_t)caller_bytes, is_live);
    Py_RETURN_NONE;
}

static PyObject *enter_from_python(PyObject *self, PyObject *number)
{
    size_t activity = PyLong_AsSize_t(number);
    if (activity >= ACTIVITIES)
        return PyErr_Occurred() ? NULL : PyErr_Format(PyExc_ValueError, "there is no such activity");
    stopwatch_enter((struct stopwatch *)self, (enum activity)activity);
    Py_RETURN_NONE;
}

static PyObject *note_answer(PyObject *self, PyObject *number)
{
    size_t bytes = PyLong_AsSize_t(number);
    if (PyErr_Occurred())
        return NULL;
    stopwatch_note_answer((struct stopwatch *)self, bytes);
    Py_RETURN_NONE;
}

static PyObject *note_scan(PyObject *object, PyObject *arguments)
{
    struct timed_call *call = &((struct stopwatch *)object)->running;
    const char *actor, *advice;
    unsigned long long examined;
    if (!PyArg_ParseTuple(arguments, "sKs", &actor, &examined, &advice))
        return NULL;
    call->scanned += examined;
    PyOS_snprintf(call->scan_advice, sizeof call->scan_advice, "for %s, %s", actor, advice);
    Py_RETURN_NONE;
}

static PyObject *keep_slower_than(PyObject *object, PyObject *number)
{
    struct stopwatch *self = (struct stopwatch *)object;
    uint64_t slow_ns = PyLong_AsUnsignedLongLong(number);
    if (PyErr_Occurred())
        return NULL;
    if (self->rows)
        next_lap(self, self->running.row, 0);
    self->slow_ns = slow_ns;
    self->burst.report_ns = BURST_FIRST_REPORT * slow_ns;
    self->burst.so_far.began_ns = self->lap_began_ns;
    self->burst.cpu_before_ns = self->cpu_ns = read_ns(CLOCK_THREAD_CPUTIME_ID);
    Py_RETURN_NONE;
}

/* Return the kept laps, and forget them. Each is a tuple with the fields of `SlowLap` in activities.py. */
static PyObject *take_slow(PyObject *object, PyObject *unused)
{
    (void)unused;
    typedef unsigned long long number;
    struct stopwatch *self = (struct stopwatch *)object;
    PyObject *new_laps = PyList_New(0);
    for (size_t at = 0; new_laps && at < self->slow_count; at++) {
        const struct slow_lap *lap = &self->slow[at];
        const struct timed_call *call = &lap->call;
        PyObject *new_lap = Py_BuildValue(
            "KNy#y#KKKKKKKNKKyN", (number)self->rows[call->row].id, PyBool_FromLong(call->is_live), call->key, (Py_ssize_t)call->key_bytes,
            call->caller, (Py_ssize_t)call->caller_bytes, (number)call->index, (number)call->ordinal, (number)lap->began_ns,
            (number)lap->took_ns, (number)lap->cpu_ns, (number)lap->burst_calls, (number)lap->burst_calls_ns,
            PyBool_FromLong(lap->is_ongoing), (number)call->answer_bytes, (number)call->scanned, call->scanned ? call->scan_advice : "",
            tuple_of_costs(call));
        if (!new_lap || PyList_Append(new_laps, new_lap) < 0)
            Py_CLEAR(new_laps);
        Py_XDECREF(new_lap);
    }
    self->slow_count = 0;
    return new_laps;
}

static PyObject *detach(PyObject *object, PyObject *unused)
{
    (void)unused;
    struct stopwatch *self = (struct stopwatch *)object;
    self->rows = NULL;
    self->slow_count = 0;
    Py_RETURN_NONE;
}

/* Begin to measure into `words`, the memory of the rows. Returns 0 with an exception set on failure. */
static int attach(struct stopwatch *self, PyObject *words, PyObject *position)
{
    if (PyObject_GetBuffer(words, &self->words, PyBUF_WRITABLE | PyBUF_C_CONTIGUOUS) < 0 ||
        PyObject_GetBuffer(position, &self->position, PyBUF_C_CONTIGUOUS) < 0)
        return 0;
    self->rows_count = (size_t)self->words.len / sizeof *self->rows;
    int has_whole_rows = self->rows_count > ACTIVITIES && self->words.len % sizeof *self->rows == 0;
    int has_position = (size_t)self->position.len >= 2 * sizeof(uint64_t); /* an entry's index, and an ordinal */
    int is_aligned = ((uintptr_t)self->words.buf | (uintptr_t)self->position.buf) % sizeof(uint64_t) == 0;
    if (!has_whole_rows || !has_position || !is_aligned) {
        PyErr_SetString(PyExc_ValueError, "expected aligned words: rows for the activities and a handler, and a position");
        return 0;
    }
    if (!(self->burst.shares = calloc(self->rows_count, sizeof *self->burst.shares))) {
        PyErr_NoMemory();
        return 0;
    }
    self->rows = self->words.buf;
    for (size_t row = 0; row < self->rows_count; row++) {
        publish_word(&self->rows[row].running_since_ns, 0); /* an earlier process may have died in it */
        if (row < ACTIVITIES)
            publish_word(&self->rows[row].id, FIRST_ACTIVITY_ID + row);
    }
    self->lap_began_ns = stopwatch_now_ns();
    self->lap_calls = 1;
    return 1;
}

static PyObject *stopwatch_new(PyTypeObject *type, PyObject *arguments, PyObject *names)
{
    (void)names;
    PyObject *words, *position;
    PyObject *new_self = PyArg_ParseTuple(arguments, "OO", &words, &position) ? new_instance(type) : NULL;
    if (new_self && words != Py_None && !attach((struct stopwatch *)new_self, words, position))
        Py_CLEAR(new_self);
    return new_self;
}

static void stopwatch_end(PyObject *object)
{
    struct stopwatch *self = (struct stopwatch *)object;
    if (self->words.obj)
        PyBuffer_Release(&self->words);
    if (self->position.obj)
        PyBuffer_Release(&self->position);
    free(self->burst.shares);
    end_instance(object);
}

static PyMethodDef methods[] = {
    {"begin", begin_from_python, METH_VARARGS, "(row, key[, caller, is_live]): a call begins."},
    {"enter", enter_from_python, METH_O, "(activity): it begins."},
    {"note_answer", note_answer, METH_O, "(bytes): count the answer of the running query."},
    {"note_scan", note_scan, METH_VARARGS, "(actor, examined, advice): a lookup of the running call has scanned."},
    {"keep_slower_than", keep_slower_than, METH_O, "(nanoseconds): keep such laps and bursts from now on; 0: none."},
    {"take_slow", take_slow, METH_NOARGS, "The fields of each SlowLap since the last call."},
    {"detach", detach, METH_NOARGS, "Stop writing to the rows, as a fork must."},
    {NULL, NULL, 0, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "(words or None, position): divides the thread's time among rows."},
    {Py_tp_new, stopwatch_new},
    {Py_tp_dealloc, stopwatch_end},
    {Py_tp_methods, methods},
    {0, NULL},
};

PyTypeObject *stopwatch_type;
PyType_Spec stopwatch_spec = {
    .name = "leftfold.actors._native.Stopwatch",
    .basicsize = sizeof(struct stopwatch),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = parts,
};
