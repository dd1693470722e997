/* The fast path for a job, which sends one command to many actors.
 *
 * Each actor's turn is a *visit*, and is a transaction of its own. This loop goes through a list of keys for as long
 * as each actor exists, has not been deleted since the job began, and its command succeeds. It then returns the
 * position that it has reached, and visits.py handles that key.
 *
 * It does the same as `Visits._step` in visits.py, and a test compares the two.
 */
#include "command_loop.h"
#include "timer_table.h"

enum { PREFETCH_VISITS = 16 };

/* The arguments and the state of one call of `visit_actors`. */
struct visits_of_job {
    const struct route *route;
    unsigned short message_id;
    PyObject *body, *decode, *keys; /* the encoded message, the function that decodes it, and the list of keys */
    PyObject *shared_message; /* owned; NULL if each visit decodes its own */
    PyObject *waiting; /* the list of the job's remaining keys, which a cancellation empties */
    PyObject *deleted; /* `Jobs.deleted`: a Table of the actors that were deleted while jobs were running */
    Py_ssize_t timers_ceiling; /* no visit begins while there are more timers */
};

static const uint8_t *key_at(const struct visits_of_job *job, Py_ssize_t at, uint32_t *length)
{
    PyObject *key = PyList_GetItem(job->keys, at);
    *length = (uint32_t)Py_SIZE(key);
    return (const uint8_t *)PyBytes_AsString(key);
}

/* Prefetch the actors of the next few visits. Among very many actors, each lookup misses the cache three times.
 * Taking each step for a whole block lets the misses overlap. */
static void prefetch_visits(const struct visits_of_job *job, Py_ssize_t first)
{
    const struct hash_table *table = items_of(job->route->actors->instances);
    Py_ssize_t count = Py_SIZE(job->keys) - first < PREFETCH_VISITS ? Py_SIZE(job->keys) - first : PREFETCH_VISITS;
    struct key keys[PREFETCH_VISITS];
    const struct record *records[PREFETCH_VISITS];
    if (!is_large(table))
        return;
    for (Py_ssize_t at = 0; at < count; at++) {
        uint32_t length;
        const uint8_t *bytes = key_at(job, first + at, &length);
        make_key(&keys[at], KEY_BYTES, bytes, length);
        __builtin_prefetch(&table->cells[keys[at].hash & table->mask]);
    }
    for (Py_ssize_t at = 0; at < count; at++) {
        records[at] = hash_table_guess(table, keys[at].hash);
        __builtin_prefetch(records[at]);
    }
    for (Py_ssize_t at = 0; at < count; at++)
        if (records[at])
            __builtin_prefetch(object_in(records[at]->value), 1);
}

/* Return a new message from the job's body. Returns NULL with an exception that concerns the process, or without one
 * to leave the visit to Python. */
static PyObject *decode_message(const struct visits_of_job *job)
{
    const uint8_t *body = (const uint8_t *)PyBytes_AsString(job->body);
    PyObject *new_message = job->route->codec ? codec_decode(job->route->codec, body, (size_t)Py_SIZE(job->body)) : NULL;
    if (!new_message && !PyErr_Occurred())
        new_message = PyObject_CallFunctionObjArgs(job->decode, job->body, NULL);
    if (!new_message && PyErr_ExceptionMatches(PyExc_Exception) && !PyErr_ExceptionMatches(PyExc_MemoryError))
        PyErr_Clear();
    return new_message;
}

/* Return whether all visits can share one decoded message. A handler may keep or change its arguments, so each must
 * be an immutable scalar. Floats do not count, since a list finds a NaN by its identity. */
static int is_shareable(const struct route *route, PyObject *message)
{
    const struct message_codec *codec = route->codec;
    /* An "unpacking" call passes the message's fields as arguments, so the handler never gets the message itself. */
    if (Py_TYPE(route->call) != unpacking_type || !codec || Py_TYPE(message) != codec->type)
        return 0;
    for (size_t at = 0; at < codec->count; at++) {
        PyObject *value = *field_address(message, &codec->fields[at]);
        if (!value || !kind_of(value) || kind_of(value) == HOLDS_FLOAT)
            return 0;
    }
    return 1;
}

/* Returns the message for the next visit, or what `decode_message` does if there is none. */
static PyObject *next_message(struct visits_of_job *job)
{
    if (job->shared_message)
        return Py_NewRef(job->shared_message);
    PyObject *new_message = decode_message(job);
    if (new_message && is_shareable(job->route, new_message))
        job->shared_message = Py_NewRef(new_message);
    return new_message;
}

/* Run one visit as a transaction. Returns None, or the exception with which it was rolled back. This steals the
 * message. */
static PyObject *visit(struct command_loop *self, const struct execution *execution, const struct route *route, PyObject *key,
                       PyObject *instance, PyObject *new_message)
{
    struct transaction *transaction = (struct transaction *)self->transaction;
    if (!begin_transaction(transaction, 0)) {
        Py_DECREF(new_message);
        return NULL;
    }
    PyObject *new_reply = run_route(transaction, route, key, instance, new_message);
    /* Nobody gets the reply, but its class must be a declared one. Otherwise `wrong_reply` raises. */
    int is_valid = new_reply && look_up_class(transaction, route->replies, (PyObject *)Py_TYPE(new_reply));
    if (new_reply && !is_valid)
        Py_XDECREF(PyObject_CallFunctionObjArgs(self->wrong_reply, new_reply, NULL));
    Py_XDECREF(new_reply);
    release_message_of(route->codec, new_message);
    if (!is_valid || !prepare_commit(transaction))
        return roll_back_transaction(transaction) ? take_raised() : NULL;
    return commit_transaction(transaction) && apply_outputs(self, execution) ? Py_NewRef(Py_None) : NULL;
}

static int may_visit(const struct command_loop *self, const struct visits_of_job *job)
{
    const struct transaction *transaction = (struct transaction *)self->transaction;
    return Py_SIZE(job->waiting) && count_timers(transaction->timers.by_id) <= job->timers_ceiling;
}

/* Return whether this key's actor may have been deleted since the job began. The present actor would then be another one
 * with the same key. A key of `deleted` is the actor type in two bytes, followed by the actor's key (`pack_name` in
 * creations.py). After an error, this returns 1 with the exception set. */
static int may_be_deleted(const struct visits_of_job *job, PyObject *key)
{
    if (!items_of(job->deleted)->count)
        return 0;
    long actor_type = PyLong_AsLong(job->route->actors->id);
    PyObject *new_name = bytes_from((uint8_t[]){(uint8_t)(actor_type >> 8), (uint8_t)actor_type}, 2);
    PyBytes_Concat(&new_name, key);
    int is_listed = !new_name || PySequence_Contains(job->deleted, new_name);
    Py_XDECREF(new_name);
    return is_listed;
}

/* Advances `at` to the first actor that has not been visited successfully. Returns what `visit` does. */
static PyObject *visit_from(struct command_loop *self, struct execution *execution, struct visits_of_job *job, Py_ssize_t *at)
{
    uint64_t *position = self->position.buf;
    for (; *at < Py_SIZE(job->keys) && may_visit(self, job); ++*at, execution->ordinal++) {
        if (*at % PREFETCH_VISITS == 0)
            prefetch_visits(job, *at);
        /* Publish what is running. The three words of the position are the index, the ordinal and the message id. */
        position[1] = execution->ordinal;
        position[2] = job->message_id;
        uint32_t length;
        const uint8_t *key = key_at(job, *at, &length);
        stopwatch_begin(stopwatch_of(self), job->route->row, key, length, NULL, 0, 0);
        PyObject *instance = table_object(job->route->actors->instances, key, length);
        int is_same_actor = instance && !may_be_deleted(job, PyList_GetItem(job->keys, *at));
        PyObject *new_message = is_same_actor ? next_message(job) : NULL;
        if (!new_message)
            break;
        PyObject *new_error = visit(self, execution, job->route, PyList_GetItem(job->keys, *at), instance, new_message);
        if (new_error != Py_None)
            return new_error;
        Py_DECREF(new_error);
    }
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

/* Visit the actors in a list of keys, from the position `at` on. The arguments are:
 *
 * (route number, message id, body), decode, keys, at, waiting, (index, ordinal, time_ns), timers_ceiling, deleted
 *
 * Returns the position at which the loop has stopped, and an error. If the error is an exception, the visit at
 * that position has run and was rolled back. If it is None, that visit has not run, or no keys are left. */
PyObject *visit_actors(PyObject *object, PyObject *arguments)
{
    struct command_loop *self = (struct command_loop *)object;
    struct transaction *transaction = (struct transaction *)self->transaction;
    struct visits_of_job job = {0};
    Py_ssize_t route, at;
    unsigned long long index;
    unsigned int ordinal;
    long long time_ns;
    if (!PyArg_ParseTuple(arguments, "(nHS)OO!nO!(KIL)nO!", &route, &job.message_id, &job.body, &job.decode, &PyList_Type, &job.keys,
                          &at, &PyList_Type, &job.waiting, &index, &ordinal, &time_ns, &job.timers_ceiling, table_type,
                          &job.deleted))
        return NULL;
    if (!self->executor || self->transaction == Py_None || route < 0 || route >= transaction->routes_count || at < 0)
        return PyErr_Format(PyExc_AssertionError, "a job cannot run here");
    if (!note_decimal_context(transaction))
        return NULL;
    job.route = &transaction->routes[route];
    struct execution execution = {.index = index, .ordinal = ordinal, .time_ns = time_ns};
    struct handler_times *handlers = (struct handler_times *)self->handlers;
    handlers->thread = begin_handlers();
    struct stack_limits limits = allow_stack(handlers->calls_max);
    PyObject *new_error = visit_from(self, &execution, &job, &at);
    Py_XDECREF(job.shared_message);
    end_allowance(limits);
    end_handlers(&handlers->thread);
    return new_error ? Py_BuildValue("nN", at, new_error) : NULL;
}
