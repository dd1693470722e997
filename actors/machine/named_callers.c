/* Dispatches system requests to their fast paths, and runs the commands and queries for which a client names a
 * caller.
 *
 * A trusted client, such as a web server, acts for many users over one session. So it wraps each message in an AskAs
 * or a QueryAs, which adds the user's name. This file takes the message out without making a Python object, and then
 * runs it like any other, with that name as its caller. It repeats requests/operator_commands.py. If anything about
 * the message is unusual, Python gets the whole request instead.
 *
 * A system request has the message id 0 in its `tag`, and its own number, such as ASK_AS, in place of a version.
 * `run_system_request` chooses among four routes by that number:
 * - a worker's request to lease or finish an effect goes to `run_worker_request`;
 * - an imported message goes to `run_import`;
 * - an AskAs is unwrapped, and run here;
 * - any other request goes to Python, as does one that its fast path has declined.
 */
#include "command_loop.h"
#include "for_callers.h"

/* Return the message id for a message's name, or 0 if the log has assigned it none. */
static uint16_t id_named(const struct command_loop *self, struct byte_run name)
{
    struct key key;
    make_key(&key, KEY_BYTES, name.bytes, (uint32_t)name.length);
    const struct record *record = hash_table_find(items_of(self->ids_by_name), &key);
    /* A Table stores a small integer shifted left by one bit, which tells it from a pointer. */
    return record ? (uint16_t)(record->value >> 1) : 0;
}

static int has_key_type(const struct target *target, struct byte_run name)
{
    return name.length == target->key_type_bytes && are_equal(name.bytes, target->key_type, target->key_type_bytes);
}

struct target *target_of_call(struct command_loop *self, const struct for_caller *call)
{
    if (self->ids_by_name == Py_None)
        return NULL;
    struct target *target = target_of(self, call->message_id ? (uint16_t)call->message_id : id_named(self, call->name));
    return target && has_key_type(target, call->key_type) ? target : NULL;
}

/* Describe the message inside an AskAs or a QueryAs in `inner`, with its header in `command`. Returns its *target*, which
 * has what is needed to run that message id, or NULL to leave the request to Python. */
struct target *unwrap(struct command_loop *self, const struct execution *wrapper, struct execution *inner, struct command *command)
{
    struct for_caller call = {0};
    int is_query = wrapper->command->type == TYPE_QUERY;
    if (wrapper->command->version != (is_query ? QUERY_AS : ASK_AS) ||
        !read_for_caller(wrapper->body, wrapper->body_bytes, &call))
        return NULL;
    struct target *target = target_of_call(self, &call);
    if (!target || target->route->is_query != is_query)
        return NULL;
    *command = *wrapper->command;
    command->tag = target->id;
    command->version = (uint16_t)call.version;
    command->key_length = (uint16_t)call.key.length;
    *inner = *wrapper;
    inner->wrapper = wrapper;
    inner->command = command;
    inner->key = call.key.bytes;
    inner->body = call.body.bytes;
    inner->body_bytes = call.body.length;
    inner->caller = (struct caller_name){(const char *)call.caller.bytes, call.caller.length};
    return target;
}

/* Return the caller's name as a new str. Returns NULL without an exception if it is not UTF-8, which Python then
 * refuses. */
static PyObject *decode_caller(const struct execution *execution)
{
    PyObject *new_caller = PyUnicode_DecodeUTF8(execution->caller.text, (Py_ssize_t)execution->caller.length, NULL);
    if (!new_caller)
        PyErr_Clear();
    return new_caller;
}

/* Return whether C may run the command inside the system request with this number. Python has to run it if commands
 * of this entry are skipped, if a tool observes it, and under the old rules by which its result can depend on its
 * path (see `run_creation` in execution.c). */
static int may_run_inner(const struct command_loop *self, uint16_t number, int has_skips)
{
    if (has_skips || self->transaction == Py_None)
        return 0;
    const struct transaction *transaction = (struct transaction *)self->transaction;
    int is_witnessed = number == IMPORT_MESSAGE ? transaction->timers.are_imports_witnessed : transaction->timers.is_witnessed;
    return transaction->log.covers_all_writes && !is_witnessed;
}

/* Pass a system request to Python. `enclosing` lets Python call back into web_calls.c for the command inside it. */
static int run_in_python(struct command_loop *self, const struct execution *execution, int has_skips)
{
    self->ran_system_request = 1;
    if (may_run_inner(self, execution->command->version, has_skips))
        self->enclosing = execution;
    int done = run(self, execution);
    self->enclosing = NULL;
    return done;
}

int run_system_request(struct command_loop *self, const struct execution *execution, int has_skips)
{
    struct transaction *transaction = (struct transaction *)self->transaction;
    struct execution inner;
    struct command command;
    PyObject *new_caller = NULL;
    uint16_t number = execution->command->version;
    int is_from_worker = number == LEASE_EFFECT || number == FINISH_EFFECT;
    if (is_from_worker && may_run_inner(self, number, has_skips) && !self->slow) {
        stopwatch_enter(stopwatch_of(self), ACTIVITY_SYSTEM);
        int done = run_worker_request(self, execution);
        if (done != LEFT_TO_PYTHON)
            return done;
    }
    if (number == IMPORT_MESSAGE && may_run_inner(self, number, has_skips) && !self->slow) {
        int done = run_import(self, execution);
        if (done != LEFT_TO_PYTHON)
            return done;
    }
    if (may_run_inner(self, number, has_skips) && unwrap(self, execution, &inner, &command))
        new_caller = decode_caller(&inner);
    if (!new_caller)
        return run_in_python(self, execution, has_skips);
    /* While the context's cause is a str, that str is the caller of the running command. */
    set_context_slot(transaction, transaction->timers.cause_at, new_caller);
    int done = run(self, &inner);
    set_context_slot(transaction, transaction->timers.cause_at, Py_None);
    Py_DECREF(new_caller);
    return done;
}

PyObject *answer_system_query(struct command_loop *self, const struct execution *execution)
{
    if (execution->command->version == TRACK_QUERY)
        return answer_live_query(self, execution);
    struct execution inner;
    struct command query;
    /* The name is decoded only to check that it is UTF-8. The query takes its caller from `inner`. */
    PyObject *new_caller = unwrap(self, execution, &inner, &query) ? decode_caller(&inner) : NULL;
    if (!new_caller)
        Py_RETURN_NONE;
    Py_DECREF(new_caller);
    return answer_execution(self, &inner);
}
