/* Applies consecutive log entries of commands, for as long as a source has them (entry_source.h).
 *
 * A process that has just woken has cold caches, so a lone command's cost is dominated by the Python functions that
 * it passes through. This loop takes the entry, applies it, and hands on its outputs without returning to Python, so
 * that the handler is the only such function.
 *
 * It does the same as `Machine.apply_entry`, and a test compares the two. It returns to Python after any entry that
 * leaves more to do, such as one with a failure, a new quarantine or a running job.
 *
 * The *source* stands for the process around the machine. Its `take` gets the next entry, and its `give` passes on an
 * entry's outputs, which are its replies and events. With each entry, the source also learns the *deadline*: the log
 * time at which the leader has to write a TIME entry, so that a timer fires or a session expires.
 */
#include "command_loop.h"
#include "entry_source.h"
#include "timer_table.h"

enum { INDEX, TIME_NS, DIGEST, CONTEXT_INDEX, NEXT_DEADLINE_NS, DROP_HOLDS, NAMES };
static PyObject *names[NAMES];

/* The arguments and the state of one call of `apply_entries`. The objects are borrowed. */
struct entry_loop {
    struct command_loop *commands;
    struct entry_source *source;
    PyObject *machine, *state;
    PyObject *holds, *jobs; /* dicts of the exporters' holds on events, and of the running jobs */
    PyObject *skips;        /* the positions of the commands that an operator has had skipped, or None */
    PyObject *kept;         /* a list that receives (index, outputs), or None */
    PyObject *is_done;      /* a function that takes the state and may end the loop, or None */
    unsigned long long index; /* of the last applied entry */
    long long time_ns, jumps_ns; /* that entry's log time; log time minus the clock by which sessions expire */
    int may_reuse_deadline; /* whether the source's deadline follows from the sessions alone */
    int64_t expiry_ns;  /* if so, the expiry of a session that it was computed from */
};

static int make_names(void)
{
    static const char *strings[NAMES] = {"index", "time_ns", "digest", "_index", "next_deadline_ns", "drop_holds"};
    for (int at = 0; at < NAMES; at++)
        if (!names[at] && !(names[at] = PyUnicode_InternFromString(strings[at])))
            return 0;
    return 1;
}

/* Check that the source's entry is the next one, and give the state and the context its index and its time. */
static int begin_entry(struct entry_loop *loop)
{
    const struct entry_source *source = loop->source;
    if (source->index != loop->index + 1 || source->time_ns < loop->time_ns) {
        PyErr_Format(PyExc_AssertionError, "I5: entry %llu came after %llu, or log time goes back there",
                     (unsigned long long)source->index, loop->index);
        return 0;
    }
    loop->index++;
    PyObject *context = loop->commands->context;
    PyObject *new_index = PyLong_FromUnsignedLongLong(loop->index);
    PyObject *new_time = NULL;
    if (new_index) {
        loop->time_ns = source->time_ns;
        new_time = PyLong_FromLongLong(loop->time_ns);
    }
    int done = new_time && PyObject_SetAttr(loop->state, names[INDEX], new_index) == 0 &&
               PyObject_SetAttr(loop->state, names[TIME_NS], new_time) == 0 &&
               PyObject_SetAttr(context, names[CONTEXT_INDEX], new_index) == 0 &&
               PyObject_SetAttr(context, names[TIME_NS], new_time) == 0;
    Py_XDECREF(new_index);
    Py_XDECREF(new_time);
    *(uint64_t *)loop->commands->position.buf = loop->index; /* the first of the words that say what is running */
    clear_outputs(loop->commands->slots);
    return done;
}

/* Add an entry's outputs to the digest by which replicas compare themselves, and keep them if the caller has asked
 * for that. */
static int note_outputs(struct entry_loop *loop, const uint8_t *outputs, size_t bytes)
{
    struct entry_source *source = loop->source;
    source->digest = source->crc32(source->digest, outputs, bytes);
    PyObject *new_digest = PyLong_FromUnsignedLong(source->digest);
    int done = new_digest && PyObject_SetAttr(loop->state, names[DIGEST], new_digest) == 0;
    Py_XDECREF(new_digest);
    if (!done || loop->kept == Py_None)
        return done;
    PyObject *new_pair = Py_BuildValue("Ky#", loop->index, outputs, (Py_ssize_t)bytes);
    done = new_pair && PyList_Append(loop->kept, new_pair) == 0;
    Py_XDECREF(new_pair);
    return done;
}

/* Tell the source when the machine next needs a TIME entry, or -1 for never.
 *
 * Asking Python is slow, so the last answer is reused if possible. Without timers, the deadline is the expiry of the
 * oldest session, rounded up. Commands keep postponing that expiry, but the deadline stays the same until the expiry
 * has moved past it. */
static int find_deadline(struct entry_loop *loop)
{
    struct sessions_object *sessions = loop->commands->sessions;
    const struct session *oldest = sessions_oldest(&sessions->table);
    int has_only_sessions = oldest && !count_timers(loop->commands->timers);
    int64_t expiry_ns = oldest ? session_expiry_ns(oldest, sessions->timeout_ns) : 0;
    /* A system request may have changed anything else that has a deadline. */
    if (loop->commands->ran_system_request)
        loop->may_reuse_deadline = 0;
    loop->commands->ran_system_request = 0;
    if (has_only_sessions && loop->may_reuse_deadline && expiry_ns >= loop->expiry_ns &&
        expiry_ns <= loop->source->deadline_ns - loop->jumps_ns)
        return 1;
    loop->may_reuse_deadline = has_only_sessions;
    loop->expiry_ns = expiry_ns;
    PyObject *new_deadline = PyObject_GetAttr(loop->machine, names[NEXT_DEADLINE_NS]);
    loop->source->deadline_ns = !new_deadline || new_deadline == Py_None ? -1 : PyLong_AsLongLong(new_deadline);
    Py_XDECREF(new_deadline);
    return !PyErr_Occurred();
}

/* Apply the source's entry, and give it the outputs. Returns 0 to end the loop, which may or may not be because of
 * an exception. */
static int apply_entry(struct entry_loop *loop)
{
    struct entry_source *source = loop->source;
    struct command_loop *commands = loop->commands;
    Py_ssize_t quarantined_before = PyDict_Size(commands->quarantined);
    struct execution execution = {
        .index = source->index, .time_ns = source->time_ns, .clock_ns = source->time_ns - loop->jumps_ns};
    if (!begin_entry(loop) || !apply_commands(commands, &execution, source->body, source->body_bytes, loop->skips))
        return 0;
    int has_dropped_hold = 0;
    if (PyDict_Size(loop->holds)) {
        PyObject *new_answer = PyObject_CallMethodObjArgs(loop->machine, names[DROP_HOLDS], NULL);
        if (!new_answer)
            return 0;
        has_dropped_hold = new_answer == Py_True;
        Py_DECREF(new_answer);
    }
    size_t bytes = fifo_bytes(&commands->slots->run);
    const uint8_t *outputs = bytes ? fifo_first(&commands->slots->run) : NULL;
    source->has_failures = (uint32_t)commands->has_failures;
    if (bytes && !note_outputs(loop, outputs, bytes))
        return 0;
    if (!find_deadline(loop) || !find_timer_outlook((struct timer_table *)commands->timers, &source->timers))
        return 0;
    if (!source->give(source, outputs, bytes))
        return 0;
    /* Each of these leaves work that only Python does. */
    int have_quarantines_changed = quarantined_before != PyDict_Size(commands->quarantined);
    int needs_python = has_dropped_hold || commands->has_failures || have_quarantines_changed || PyDict_Size(loop->jobs);
    return !needs_python;
}

/* Return whether the caller wants the loop to end here. It also returns 1 with an exception. */
static int is_done(const struct entry_loop *loop)
{
    if (loop->is_done == Py_None)
        return 0;
    PyObject *new_answer = PyObject_CallFunctionObjArgs(loop->is_done, loop->state, NULL);
    int goes_on = new_answer == Py_False;
    Py_XDECREF(new_answer);
    return !goes_on;
}

PyObject *apply_entries(PyObject *self, PyObject *arguments)
{
    struct entry_loop loop = {.commands = (struct command_loop *)self};
    unsigned long long address;
    unsigned int digest;
    if (!make_names() ||
        !PyArg_ParseTuple(arguments, "KOOO!O!OOO(KLLI)", &address, &loop.machine, &loop.state, &PyDict_Type, &loop.holds,
                          &PyDict_Type, &loop.jobs, &loop.skips, &loop.kept, &loop.is_done, &loop.index,
                          &loop.time_ns, &loop.jumps_ns, &digest))
        return NULL;
    loop.source = (struct entry_source *)(uintptr_t)address;
    loop.source->digest = digest;
    struct stopwatch *stopwatch = stopwatch_of(loop.commands);
    /* The source already holds the first entry. The GIL is released while it takes each of the next ones. */
    int taken = 1;
    while (taken) {
        if (!apply_entry(&loop) || is_done(&loop))
            break;
        if (stopwatch->slow_count) /* Python has to report a slow call */
            break;
        stopwatch_enter(stopwatch, ACTIVITY_IDLE);
        Py_BEGIN_ALLOW_THREADS
        taken = loop.source->take(loop.source);
        Py_END_ALLOW_THREADS
        stopwatch_enter(stopwatch, ACTIVITY_OVERHEAD);
    }
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}
