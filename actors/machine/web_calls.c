/* Runs the app's command or query that a web server's request *encloses*.
 *
 * A web server wraps a command in a RunOnce, and a live query in a TrackQuery. Python opens these requests, and
 * keeps their receipts and their reads (requests/web_requests.py and requests/tracked_queries.py). For the guard and
 * the handler, it calls back into this file, so that they take the same fast path as those of any other message. A
 * TrackQuery gets here only if live_queries.c has declined it.
 *
 * Each exported function returns None if the message is unusual. Nothing has changed then, and Python runs the
 * message itself.
 */
#include "guards.h"

/* Make an execution describe an enclosed message. Returns 0 without an exception if the key is too long for any
 * slot. */
static int enclose(struct execution *execution, struct command *message, Py_ssize_t key_bytes, Py_ssize_t body_bytes)
{
    message->key_length = (uint16_t)key_bytes;
    execution->command = message;
    execution->body_bytes = (size_t)body_bytes;
    execution->is_enclosed = 1;
    return key_bytes <= UINT16_MAX;
}

/* Give the handler its full call depth again. The Python frames that lie between the loop and this call must not
 * count against it. */
static struct stack_limits renew_stack_allowance(const struct command_loop *self)
{
    return allow_stack(((struct handler_times *)self->handlers)->calls_max);
}

/* Run the command inside a RunOnce, and return its answer. The arguments are its message id, version, key and body.
 * `self->enclosing` is the execution of the RunOnce itself. The command gets a copy of it, and so has the same
 * session. */
PyObject *run_enclosed(PyObject *object, PyObject *arguments)
{
    struct command_loop *self = (struct command_loop *)object;
    if (!self->enclosing)
        Py_RETURN_NONE;
    struct execution execution = *self->enclosing;
    struct command command = *execution.command;
    Py_ssize_t key_bytes, body_bytes;
    if (!PyArg_ParseTuple(arguments, "HHy#y#", &command.tag, &command.version, &execution.key, &key_bytes, &execution.body, &body_bytes))
        return NULL;
    if (!enclose(&execution, &command, key_bytes, body_bytes))
        Py_RETURN_NONE;
    execution.caller = (struct caller_name){execution.session->caller, execution.session->caller_bytes};
    self->enclosing = NULL; /* a request holds one command */

    PyObject *new_answer = NULL;
    execution.enclosed_answer = &new_answer;
    struct stack_limits limits = renew_stack_allowance(self);
    int done = run(self, &execution);
    end_allowance(limits);
    if (done && !new_answer)
        Py_RETURN_NONE;
    return new_answer;
}

typedef PyObject *query_step(struct command_loop *self, struct target *target, const struct execution *execution, PyObject *instance);

/* Find the actor of an enclosed query, and run one step for it: its guard, or its handler. The arguments are the
 * query's message id, version, key and body, and the caller. */
static PyObject *take_step(struct command_loop *self, PyObject *arguments, query_step *step)
{
    struct execution execution = {0};
    struct command query = {0};
    Py_ssize_t key_bytes, body_bytes, caller_bytes;
    if (!PyArg_ParseTuple(arguments, "HHy#y#s#", &query.tag, &query.version, &execution.key, &key_bytes, &execution.body, &body_bytes,
                          &execution.caller.text, &caller_bytes))
        return NULL;
    if (!enclose(&execution, &query, key_bytes, body_bytes))
        Py_RETURN_NONE;
    execution.caller.length = (size_t)caller_bytes;
    PyObject *instance;
    struct target *target = reach_for_query(self, &execution, &instance);
    if (!target)
        return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
    struct stack_limits limits = renew_stack_allowance(self);
    PyObject *new_result = step(self, target, &execution, instance);
    end_allowance(limits);
    return new_result;
}

/* Run a query's guard. Returns True if it admits the caller, or else the refusal. */
static PyObject *admit(struct command_loop *self, struct target *target, const struct execution *execution, PyObject *instance)
{
    if (target->allow != Py_None) {
        PyObject *new_refusal = run_guard(self, target, execution, instance);
        if (new_refusal != Py_None)
            return new_refusal;
        Py_DECREF(new_refusal);
    }
    Py_RETURN_TRUE;
}

PyObject *admit_enclosed(PyObject *self, PyObject *arguments) { return take_step((struct command_loop *)self, arguments, admit); }

PyObject *answer_admitted(PyObject *self, PyObject *arguments) { return take_step((struct command_loop *)self, arguments, run_query); }
