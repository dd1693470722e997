/* Decides whether the log answers a call of the clock or of randomness, and keeps the clock's last reading.
 *
 * Such a call may be answered only if every replica makes it equally often. That holds for the app's own code, but
 * not for a library that fills a cache, for example. So the decision depends on all functions on the stack, between
 * the machine and the call. logged_sources.py gives each function a *role*, once, which is cached in its code
 * object. This file walks the stack with those roles, since a walk in Python would cost several times as much as a
 * whole command.
 */
#include "logged_sources.h"

#include "module_watch.h"
#include "tracked.h"
#include "transaction.h"

#include <datetime.h>

/* As `Role` in logged_sources.py. A function is one of these:
 *
 *     APP, TRACED_APP  the app's own, without or with a decorator
 *     SOURCE           one that may make the call on behalf of the app, as those of `random` do
 *     GLUE             one that may call the app's code, as those of `contextlib` do
 *     TRACER           a part of a tracing package, which may call only the function that it decorates
 *     MACHINE          a part of the machine, where the walk ends
 *     CACHE, OTHER     one that may not run equally often on all replicas
 */
enum role { ROLE_UNKNOWN, ROLE_APP, ROLE_TRACED_APP, ROLE_SOURCE, ROLE_GLUE, ROLE_TRACER, ROLE_MACHINE, ROLE_CACHE, ROLE_OTHER };
/* Each reading advances the clock by STEP_NS, the least difference that both a datetime and a float of seconds show. */
enum { STEP_NS = 1000, STEPS_PER_S = 1000000, DAY_S = 86400 };

static PyObject *role_of, *seeded_generators, *time_name;
static Py_ssize_t role_index; /* among the extras of a code object */
static size_t reading_at;     /* a slot of the state */

/* A build's modules are *watched* if a handler's writes to them are undone (module_watch/), and a function's role may
 * depend on that. A library's code may run in two builds, of which only one is watched. So a code object keeps two
 * roles in one integer: the unwatched one in the lowest ROLE_BITS bits, and the watched one above them. */
enum { ROLE_BITS = 8 };

/* Ask Python for the role of a frame's function, and cache it. ROLE_UNKNOWN means that an exception is set. */
static enum role ask_for_role(PyFrameObject *frame, PyObject *code, intptr_t known, int is_watched)
{
    PyObject *new_role = call_unintercepted(role_of, PyTuple_Pack(2, frame, is_watched ? Py_True : Py_False), NULL);
    if (!new_role)
        return ROLE_UNKNOWN;
    intptr_t role = PyLong_AsLong(new_role);
    Py_DECREF(new_role);
    if (PyErr_Occurred())
        return ROLE_UNKNOWN;
    int shift = is_watched ? ROLE_BITS : 0;
    if (PyUnstable_Code_SetExtra(code, role_index, (void *)(known | role << shift)) < 0)
        return ROLE_UNKNOWN;
    return (enum role)role;
}

/* Return the role of a frame's function, or ROLE_UNKNOWN with an exception set. */
static enum role role_of_frame(PyFrameObject *frame)
{
    PyObject *new_code = (PyObject *)PyFrame_GetCode(frame);
    void *known = NULL;
    enum role role = ROLE_UNKNOWN;
    int is_watched = is_section_open();
    if (PyUnstable_Code_GetExtra(new_code, role_index, &known) == 0) {
        int shift = is_watched ? ROLE_BITS : 0;
        role = (enum role)(((intptr_t)known >> shift) % (1 << ROLE_BITS));
        if (role == ROLE_UNKNOWN)
            role = ask_for_role(frame, new_code, (intptr_t)known, is_watched);
    }
    Py_DECREF(new_code);
    return role;
}

/* Whether a function of this role may be on the stack of an answered call. `callee` is the role of the nearest
 * function of the app that it has called, directly or not, or ROLE_UNKNOWN if there is none. */
static int may_pass(enum role role, enum role callee)
{
    switch (role) {
    case ROLE_APP:
    case ROLE_TRACED_APP:
    case ROLE_SOURCE:
        return 1;
    case ROLE_GLUE:
        return callee != ROLE_UNKNOWN;
    case ROLE_TRACER:
        return callee == ROLE_TRACED_APP;
    default:
        return 0;
    }
}

/* Walk the stack from the call outward. The call is the app's if every function up to the machine may pass, and at
 * least one of them belongs to the app. */
int is_called_by_app(void)
{
    PyThreadState *thread = PyThreadState_Get();
    /* Without an undo log, no transaction is running. While the thread is tracing, the caller is a debugger or a
     * profiler. */
    if (!active_log || thread->tracing)
        return 0;
    enum role callee = ROLE_UNKNOWN, role = ROLE_MACHINE;
    PyFrameObject *new_frame = PyThreadState_GetFrame(thread);
    while (new_frame) {
        role = role_of_frame(new_frame);
        if (!may_pass(role, callee))
            break;
        if (role == ROLE_APP || role == ROLE_TRACED_APP)
            callee = role;
        Py_SETREF(new_frame, PyFrame_GetBack(new_frame));
    }
    int has_reached_machine = !new_frame || role == ROLE_MACHINE;
    Py_XDECREF(new_frame);
    if (PyErr_Occurred())
        return -1;
    return has_reached_machine && callee != ROLE_UNKNOWN;
}

/* Return whether a function with ROLE_CACHE is on the stack, between the machine and the caller. */
static PyObject *is_filling_cache(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    enum role role = ROLE_MACHINE;
    PyFrameObject *new_frame = PyThreadState_GetFrame(PyThreadState_Get());
    while (new_frame) {
        role = role_of_frame(new_frame);
        if (role == ROLE_UNKNOWN || role == ROLE_MACHINE || role == ROLE_CACHE)
            break;
        Py_SETREF(new_frame, PyFrame_GetBack(new_frame));
    }
    Py_XDECREF(new_frame);
    return PyErr_Occurred() ? NULL : PyBool_FromLong(role == ROLE_CACHE);
}

/* Return where the running code gets its random numbers. Unchecked code and a client's query may use real ones, since
 * they affect no replicated state. A command draws from the log. Other code, such as a query within a command, gets
 * none. */
enum drawing drawing_now(void)
{
    if (!(running_mode() & CHECKED_CALLS))
        return DRAWS_FREELY;
    if (!active_log)
        return DRAWS_NOTHING;
    const struct transaction *transaction = active_transaction();
    if (transaction->is_query)
        return DRAWS_FREELY;
    return transaction->is_read_only ? DRAWS_NOTHING : DRAWS_FROM_LOG;
}

int is_seeded(PyObject *generator)
{
    PyObject *new_address = PyLong_FromVoidPtr(generator);
    int is_found = new_address ? PySet_Contains(seeded_generators, new_address) : -1;
    Py_XDECREF(new_address);
    return is_found;
}

/* Read the log's clock in nanoseconds, or return -1 with an exception set. In a command, each reading is later than
 * the one before, even within one entry. */
static int64_t read_clock(void)
{
    struct transaction *transaction = active_transaction();
    if (!transaction)
        return -1;
    /* Through the attribute, which may be hidden from a query (clock/read_time.py). */
    PyObject *new_time = PyObject_GetAttr(transaction->context, time_name);
    if (!new_time)
        return -1;
    int64_t time_ns = PyLong_AsLongLong(new_time);
    Py_DECREF(new_time);
    if (time_ns < 0 && PyErr_Occurred())
        return -1;
    PyObject *state = transaction->lifetimes.state;
    if (!reading_at)
        reading_at = slot_offset(Py_TYPE(state), "reading_ns");
    if (!reading_at)
        return -1;
    int64_t last_ns = PyLong_AsLongLong(*(PyObject **)((char *)state + reading_at));
    int advances = drawing_now() == DRAWS_FROM_LOG;
    int64_t least_ns = advances ? last_ns + STEP_NS : last_ns;
    int64_t reading_ns = Py_MAX(time_ns - time_ns % STEP_NS, least_ns);
    if (advances && !write_counter(&transaction->log, state, reading_at, reading_ns))
        return -1;
    return reading_ns;
}

static PyObject *reading_ns(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    int64_t reading = read_clock();
    return reading < 0 ? NULL : PyLong_FromLongLong(reading);
}

static PyObject *reading_s(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    int64_t reading = read_clock();
    return reading < 0 ? NULL : PyFloat_FromDouble((double)(reading / STEP_NS) / STEPS_PER_S);
}

static PyObject *reading_since_epoch(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    int64_t reading = read_clock();
    if (reading < 0)
        return NULL;
    int64_t steps = reading / STEP_NS, seconds = steps / STEPS_PER_S;
    return PyDelta_FromDSU((int)(seconds / DAY_S), (int)(seconds % DAY_S), (int)(steps % STEPS_PER_S));
}

static PyObject *prepare_sources(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *function, *generators;
    if (!PyArg_ParseTuple(arguments, "OO!", &function, &PySet_Type, &generators))
        return NULL;
    PyDateTime_IMPORT;
    if (!PyDateTimeAPI)
        return NULL;
    role_index = PyUnstable_Eval_RequestCodeExtraIndex(NULL);
    if (role_index < 0)
        return PyErr_Format(PyExc_RuntimeError, "code objects have no room for another extra");
    Py_XSETREF(role_of, Py_NewRef(function));
    Py_XSETREF(seeded_generators, Py_NewRef(generators));
    Py_RETURN_NONE;
}

int add_logged_sources(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"reading_ns", reading_ns, METH_O, "(anything): read the log's clock, which advances it in a command."},
        {"reading_s", reading_s, METH_O, "The same in seconds."},
        {"reading_since_epoch", reading_since_epoch, METH_NOARGS, "The same as a timedelta."},
        {"is_filling_cache", is_filling_cache, METH_NOARGS, "Whether the running handler is within a cache or an import."},
        {"prepare_sources", prepare_sources, METH_VARARGS,
         "(`role_of`, set of the seeded generators' ids): call it once."},
        {NULL, NULL, 0, NULL},
    };
    time_name = PyUnicode_InternFromString("time_ns");
    return time_name && PyModule_AddFunctions(module, functions) == 0;
}
