/* Loops over the commands of one log entry, and makes sure that each request is applied exactly once.
 *
 * A client that has lost its connection sends its unanswered requests again, so the log may hold a request twice.
 * Each request therefore has a session and a number. For each command, the loop finds the session, and asks it for a
 * verdict (machine_state/sessions.h):
 *
 * - The next request of its session is applied (execution.c), and its reply is kept.
 * - A repeated request gets the kept reply again, and no handler runs.
 * - Any other request is refused, and changes nothing.
 *
 * The rest of this file builds a CommandLoop, which copies what it needs from the `Executor` once. A loop applies
 * one entry at a time, and raises AssertionError if a handler tries to apply another. If an exception leaves
 * `apply`, the entry is only partly applied, and the state is unusable.
 *
 * The calls nest in this order: `apply_commands` (an entry), `apply_slots` (each of its slots), `take` (one
 * command), and `run` in execution.c. They return 0 only with an exception; a refused command returns 1. A
 * command's `tag` is its message id, and its *ordinal* is its number within the entry.
 *
 * A *slot* is one framed item of an entry: a command, or a control message such as the opening of a session. `skips`
 * is None, or the set of the (index, ordinal) of the commands that an operator has had skipped. A *target* holds all
 * that C needs to run the commands with one message id (targets.py).
 */
#include "command_loop.h"

#include <structmember.h>

/* The loop */

/* Return whether an operator has had this command skipped, as after it crashed the process. Returns -1 with an
 * exception. */
static int is_skipped(const struct execution *execution, PyObject *skips)
{
    if (skips == Py_None)
        return 0;
    PyObject *new_position = Py_BuildValue("KI", (unsigned long long)execution->index, execution->ordinal);
    int skipped = new_position ? PySet_Contains(skips, new_position) : -1;
    Py_XDECREF(new_position);
    return skipped;
}

/* Return whether a release has taken this method away from web pages, or -1 with an exception.
 *
 * A web server puts a *stamp* on a page's command. The stamp names the build in which the server has found the method
 * to be exposed to pages. Other commands have the stamp 0. A method that the active build has in `exposed` passes at
 * once, and Python decides about the others. */
int is_withdrawn(const struct command_loop *self, uint16_t message_id, uint32_t stamp)
{
    if (!message_id || !stamp || !self->executor)
        return 0;
    PyObject *new_id = PyLong_FromLong(message_id);
    int is_exposed = new_id ? PySet_Contains(self->exposed, new_id) : -1;
    Py_XDECREF(new_id);
    if (is_exposed)
        return is_exposed < 0 ? -1 : 0;
    PyObject *new_verdict = PyObject_CallFunction(self->is_withdrawn, "HI", message_id, stamp);
    int verdict = new_verdict ? PyObject_IsTrue(new_verdict) : -1;
    Py_XDECREF(new_verdict);
    return verdict;
}

/* Check one command against its session, and then run it, refuse it, or repeat its reply.
 *
 * Up to the verdict, a refusal (`refuse`) leaves the request's number unused. After it, each answer is kept as the
 * request's reply, even one with a fixed text (`answer_fixed`).
 */
static int take(struct command_loop *self, struct execution *execution, PyObject *skips)
{
    static const enum status statuses[] = {
        [VERDICT_GAP] = STATUS_OUT_OF_ORDER,
        [VERDICT_BAD] = STATUS_BAD_REQUEST,
        [VERDICT_FORGOTTEN] = STATUS_ANSWER_FORGOTTEN,
        [VERDICT_WINDOW] = STATUS_WINDOW_EXCEEDED,
    };
    const struct command *command = execution->command;
    struct session *session = execution->session = sessions_find(&self->sessions->table, command->session);
    self->sessions->table.current = session;
    /* One field of the command packs three things: how many of the session's commands are unanswered, a stamp, and a
     * flag which says that the sender has no caller. Such a sender may not use a caller's session. */
    struct unanswered unanswered = unanswered_in(command, self->checks_callers, self->checks_stamps);
    int is_without_caller = unanswered.has_flag;
    if (!session || (is_without_caller && session->caller_bytes))
        return refuse(self, execution, STATUS_SESSION_EXPIRED);
    enum verdict verdict = session_admit(session, command->request, unanswered.number, self->window, self->replies_bytes_max);
    if (verdict == VERDICT_AGAIN) {
        const uint8_t *reply = session_reply(session, command->request);
        sessions_touch(&self->sessions->table, session, execution->clock_ns);
        self->has_failures |= ((const struct reply *)reply)->status == STATUS_FAILED;
        return fifo_append(&self->slots->run, reply, slot_padded(slot_length(reply)));
    }
    if (verdict != VERDICT_APPLY)
        return refuse(self, execution, statuses[verdict]);
    /* A system request has the message id 0, and its number in `version`. execution.py decides which part of one is
     * skipped. */
    int is_system_request = !command->tag && command->version;
    int skipped = is_system_request ? 0 : is_skipped(execution, skips);
    if (skipped < 0)
        return 0;
    if (skipped)
        return answer_fixed(self, execution, STATUS_SKIPPED);
    if (COMMAND_BYTES + (size_t)command->key_length > command->length)
        return answer_fixed(self, execution, STATUS_BAD_REQUEST);
    if (is_system_request)
        return run_system_request(self, execution, skips != Py_None);
    int withdrawn = is_withdrawn(self, command->tag, unanswered.stamp);
    if (withdrawn < 0)
        return 0;
    if (withdrawn)
        return answer_fixed(self, execution, STATUS_UNKNOWN_MESSAGE);
    execution->caller = (struct caller_name){session->caller, session->caller_bytes};
    return run(self, execution);
}

/* Point the execution at the command's key and body, which follow the slot's header, and take the command. */
static int apply_command(struct command_loop *self, struct execution *execution, const struct command *command,
                         const uint8_t *slot, PyObject *skips)
{
    execution->command = command;
    execution->key = slot + COMMAND_BYTES;
    execution->body = execution->key + command->key_length; /* used only after take() has checked the lengths */
    execution->body_bytes = (size_t)command->length - COMMAND_BYTES - command->key_length;
    return take(self, execution, skips);
}

/* Pass a slot that is not a command, such as one that opens or closes a session, to session_slots.py. */
static int apply_control(struct command_loop *self, const struct execution *execution, const struct command *command,
                         const uint8_t *slot)
{
    self->sessions->table.current = NULL; /* its session may end */
    stopwatch_enter(stopwatch_of(self), ACTIVITY_SYSTEM);
    size_t rest = command->length - COMMAND_BYTES;
    PyObject *new_none = PyObject_CallFunction(
        self->control, "Hy#Iy#HK", command->type, command->session, (Py_ssize_t)SESSION_ID_BYTES, execution->ordinal,
        slot + COMMAND_BYTES, (Py_ssize_t)(command->key_length < rest ? command->key_length : rest), command->tag,
        (unsigned long long)command->request);
    Py_XDECREF(new_none);
    return new_none != NULL;
}

static int apply_slots(struct command_loop *self, struct execution *execution, const uint8_t *slots, size_t bytes,
                       PyObject *skips)
{
    /* Prefetching only saves time: it asks for the memory that later commands will need (prefetch.c). */
    struct prefetch ahead;
    int fetches = large_tables != 0;
    if (fetches)
        ahead = (struct prefetch){0};
    for (size_t at = 0, block_end = 0; at < bytes; execution->ordinal++) {
        if (at >= block_end)
            block_end = prefetch_block(self, slots, at, bytes);
        if (fetches && execution->ordinal % PREFETCH_COMMANDS == 0)
            prefetch(self, &ahead, slots, bytes);
        struct command command = {0};
        if (bytes - at >= COMMAND_BYTES)
            memcpy(&command, slots + at, sizeof command);
        if (command.length < COMMAND_BYTES || command.length > bytes - at) {
            PyErr_Format(PyExc_AssertionError, "a broken slot in entry %llu", (unsigned long long)execution->index);
            return 0;
        }
        int done = command.type == TYPE_COMMAND ? apply_command(self, execution, &command, slots + at, skips)
                                                : apply_control(self, execution, &command, slots + at);
        if (!done)
            return 0;
        at += slot_padded(command.length);
    }
    return 1;
}

int apply_commands(struct command_loop *self, struct execution *execution, const uint8_t *slots, size_t bytes,
                   PyObject *skips)
{
    if (!self->executor || self->running) {
        PyErr_SetString(PyExc_AssertionError, "an entry is applied while another one is, or after the end");
        return 0;
    }
    if (skips != Py_None && !PyAnySet_Check(skips)) {
        PyErr_SetString(PyExc_TypeError, "skips is a set or None");
        return 0;
    }
    struct handler_thread *thread = &((struct handler_times *)self->handlers)->thread;
    if (self->transaction != Py_None && !note_decimal_context((struct transaction *)self->transaction))
        return 0;
    self->has_failures = 0;
    self->running = 1;
    /* While the handlers run, they get a fixed allowance of stack, so that recursion fails alike on all replicas. */
    *thread = begin_handlers();
    struct stack_limits limits = allow_stack(((struct handler_times *)self->handlers)->calls_max);
    int done = apply_slots(self, execution, slots, bytes, skips);
    stopwatch_enter(stopwatch_of(self), ACTIVITY_OVERHEAD);
    end_allowance(limits);
    end_handlers(thread);
    self->sessions->table.current = NULL;
    self->running = 0;
    return done;
}

static PyObject *loop_apply(PyObject *object, PyObject *arguments)
{
    Py_buffer body;
    PyObject *skips;
    unsigned long long index;
    long long time_ns, clock_ns;
    if (!PyArg_ParseTuple(arguments, "y*KLLO", &body, &index, &time_ns, &clock_ns, &skips))
        return NULL;
    struct execution execution = {.index = index, .time_ns = time_ns, .clock_ns = clock_ns};
    int done = apply_commands((struct command_loop *)object, &execution, body.buf, (size_t)body.len, skips);
    PyBuffer_Release(&body);
    return done ? PyBool_FromLong(((struct command_loop *)object)->has_failures) : NULL;
}

/* Construction */

/* Record the path from an actor to one of its Tables, for prefetch.c. `steps` is a FieldPath of message_codec.py. A
 * path for which there is no room is left out. */
static int add_table(struct target *target, PyObject *steps)
{
    Py_ssize_t depth = PyTuple_Size(steps);
    if (depth < 0)
        return 0;
    if (depth > TABLE_DEPTH_MAX || target->tables_count == TARGET_TABLES_MAX)
        return 1;
    struct table_path *path = &target->tables[target->tables_count++];
    for (Py_ssize_t at = 0; at < depth; at++) {
        const char *name;
        PyTypeObject *owner;
        if (!PyArg_ParseTuple(PyTuple_GetItem(steps, at), "O!O!s", &PyType_Type, &path->classes[at], &PyType_Type,
                              &owner, &name))
            return 0;
        size_t offset = slot_offset(owner, name);
        path->offsets[path->depth++] = offset;
        if (!offset)
            return 0;
    }
    return 1;
}

/* Note whether the message has fields that may hold actors' keys, for prefetch.c. */
static void find_key_fields(struct target *target)
{
    const PyTypeObject *type = target->route && target->codec ? target->route->actors->key_type : NULL;
    unsigned int holds = 0; /* the HOLDS_ bit of the keys' type; 0 for any other type */
    target->key_kind = KEY_BYTES;
    if (type == &PyUnicode_Type) {
        holds = HOLDS_STR;
        target->key_kind = KEY_STR;
    } else if (type == &PyLong_Type) {
        holds = HOLDS_INT;
        target->key_kind = KEY_INT;
    } else if (type == &PyBytes_Type) {
        holds = HOLDS_BYTES;
    }
    for (size_t at = 0; holds && at < target->codec->count; at++)
        target->may_name_actors |= (target->codec->fields[at].holds & holds) != 0;
}

/* Add the target for one message id. `fields` has the values that targets.py has collected. */
static int add_target(struct command_loop *self, PyObject *id, PyObject *fields)
{
    struct target target = {0};
    PyObject *codec;
    const char *key_type;
    Py_ssize_t route;
    static char *names[] = {"decode", "instances", "replies", "actor", "actor_type", "version", "row", "codec", "reply_codecs",
                            "table_paths", "route", "guard", "allow", "leaves", "key_type", "is_function", NULL};
    target.id = (uint16_t)PyLong_AsUnsignedLong(id);
    if (PyErr_Occurred() ||
        !parse_named(fields, "OO!O!OHHHOO!O!niOpsp", names, &target.decode, table_type, &target.instances,
                     &PyDict_Type, &target.replies, &target.actor, &target.actor_type, &target.version, &target.row,
                     &codec, &PyDict_Type, &target.reply_codecs, &PyTuple_Type, &target.table_paths, &route, &target.guard,
                     &target.allow, &target.leaves, &key_type, &target.is_function))
        return 0;
    target.key_type_bytes = strlen(key_type);
    if (target.key_type_bytes > sizeof target.key_type || (target.guard && self->transaction == Py_None)) {
        PyErr_SetString(PyExc_ValueError, "a target has an unknown type of key, or a guard without transactions");
        return 0;
    }
    memcpy(target.key_type, key_type, target.key_type_bytes);
    const struct transaction *transaction = self->transaction == Py_None ? NULL : (struct transaction *)self->transaction;
    if (transaction && (route < 0 || route >= transaction->routes_count)) {
        PyErr_SetString(PyExc_ValueError, "a target names a route that the transaction does not have");
        return 0;
    }
    target.route = transaction ? &transaction->routes[route] : NULL;
    for (Py_ssize_t at = 0; at < PyTuple_Size(target.table_paths); at++)
        if (!add_table(&target, PyTuple_GetItem(target.table_paths, at)))
            return 0;
    if (codec != Py_None && Py_TYPE(codec) != message_codec_type) {
        PyErr_SetString(PyExc_TypeError, "what reads a message is a MessageCodec or None");
        return 0;
    }
    if (!has_handler_row((struct handler_times *)self->handlers, target.row)) {
        PyErr_SetString(PyExc_ValueError, "a target names a row of metrics that does not exist");
        return 0;
    }
    target.codec = codec == Py_None ? NULL : (struct message_codec *)codec;
    find_key_fields(&target);
    Py_XINCREF((PyObject *)target.codec);
    Py_INCREF(target.reply_codecs);
    Py_INCREF(target.decode);
    Py_INCREF(target.instances);
    Py_INCREF(target.allow);
    Py_INCREF(target.replies);
    Py_INCREF(target.actor);
    Py_INCREF(target.table_paths);
    self->targets[self->targets_count++] = target;
    /* the position plus 1, so that 0 means no target */
    self->target_of[target.id] = (uint16_t)self->targets_count;
    return 1;
}

static int add_targets(struct command_loop *self, PyObject *targets)
{
    self->targets = calloc((size_t)PyDict_Size(targets) + 1, sizeof *self->targets);
    self->target_of = calloc(UINT16_MAX + 1, sizeof *self->target_of);
    if (!self->targets || !self->target_of) {
        PyErr_NoMemory();
        return 0;
    }
    PyObject *id, *target;
    for (Py_ssize_t at = 0; PyDict_Next(targets, &at, &id, &target);)
        if (!add_target(self, id, target))
            return 0;
    return 1;
}

/* Copy the version of each message class into an array by message id. */
static int add_versions(struct command_loop *self, PyObject *versions)
{
    if (!PyDict_Size(versions))
        return 1;
    self->versions = calloc(UINT16_MAX + 1, sizeof *self->versions);
    if (!self->versions) {
        PyErr_NoMemory();
        return 0;
    }
    PyObject *id_object, *version_object;
    for (Py_ssize_t at = 0; PyDict_Next(versions, &at, &id_object, &version_object);) {
        unsigned long id = PyLong_AsUnsignedLong(id_object), version = PyLong_AsUnsignedLong(version_object);
        if (PyErr_Occurred())
            return 0;
        if (id > UINT16_MAX || version > UINT8_MAX) {
            PyErr_SetString(PyExc_ValueError, "versions are bytes by message id");
            return 0;
        }
        self->versions[id] = (uint8_t)version;
    }
    return 1;
}

/* Keep the fixed text of each status. A status without one gets an empty text. */
static int add_refusals(struct command_loop *self, PyObject *refusals)
{
    PyObject *status, *text;
    for (Py_ssize_t at = 0; PyDict_Next(refusals, &at, &status, &text);) {
        unsigned long number = PyLong_AsUnsignedLong(status);
        if (PyErr_Occurred())
            return 0;
        if (number >= STATUSES || !PyBytes_Check(text)) {
            PyErr_SetString(PyExc_ValueError, "refusals are bytes by status");
            return 0;
        }
        Py_INCREF(text);
        self->refusals[number] = text;
    }
    for (size_t at = 0; at < STATUSES; at++)
        if (!self->refusals[at] && !(self->refusals[at] = bytes_from(NULL, 0)))
            return 0;
    return 1;
}

/* Keep the buffer of the three words that name what runs: the entry's index, the ordinal and the message id. */
static int add_position(struct command_loop *self, PyObject *position)
{
    if (PyObject_GetBuffer(position, &self->position, PyBUF_WRITABLE | PyBUF_C_CONTIGUOUS) < 0)
        return 0;
    if (self->position.len < 3 * (Py_ssize_t)sizeof(uint64_t) || (uintptr_t)self->position.buf % sizeof(uint64_t)) {
        PyErr_SetString(PyExc_ValueError, "the position is three aligned words");
        return 0;
    }
    return 1;
}

static int read_size(PyObject *owner, const char *name, Py_ssize_t *size)
{
    PyObject *new_size = PyObject_GetAttrString(owner, name);
    *size = new_size ? PyLong_AsSsize_t(new_size) : -1;
    Py_XDECREF(new_size);
    return !PyErr_Occurred();
}

/* Returns a new reference to an attribute, which must be of this type. */
static void *read_typed(PyObject *owner, const char *name, PyTypeObject *type)
{
    PyObject *new_value = PyObject_GetAttrString(owner, name);
    if (new_value && !PyObject_TypeCheck(new_value, type)) {
        PyErr_Format(PyExc_TypeError, "%s is a %R", name, type);
        Py_CLEAR(new_value);
    }
    return new_value;
}

/* Call `add` with an attribute that is a dict. */
static int add_dict(struct command_loop *self, PyObject *owner, const char *name, int (*add)(struct command_loop *, PyObject *))
{
    PyObject *new_dict = read_typed(owner, name, &PyDict_Type);
    int done = new_dict && add(self, new_dict);
    Py_XDECREF(new_dict);
    return done;
}

static int read_limit(PyObject *owner, const char *name, uint64_t *limit)
{
    PyObject *new_limit = PyObject_GetAttrString(owner, name);
    *limit = new_limit ? PyLong_AsUnsignedLongLongMask(new_limit) : 0;
    Py_XDECREF(new_limit);
    return !PyErr_Occurred();
}

/* Read what the loop needs of a `Cursor` (cursor.py). */
static int add_cursor(struct command_loop *self, PyObject *cursor)
{
    PyObject *new_position = PyObject_GetAttrString(cursor, "position");
    int done = new_position && add_position(self, new_position) && (self->slots = read_typed(cursor, "slots", slots_type));
    Py_XDECREF(new_position);
    return done;
}

/* Read what `is_withdrawn` needs of `SessionSlots` (session_slots.py). */
static int add_stamps(struct command_loop *self, PyObject *sessions)
{
    self->exposed = read_typed(sessions, "exposed", &PyFrozenSet_Type);
    if (!self->exposed)
        return 0;
    self->is_withdrawn = PyObject_GetAttrString(sessions, "is_withdrawn");
    if (!self->is_withdrawn)
        return 0;
    return read_limit(sessions, "checks_stamps", &self->checks_stamps);
}

/* Read what the loop needs of `SessionSlots` (session_slots.py). */
static int add_sessions(struct command_loop *self, PyObject *sessions)
{
    if (!add_stamps(self, sessions))
        return 0;
    return (self->sessions = read_typed(sessions, "table", sessions_type)) &&
           (self->control = PyObject_GetAttrString(sessions, "take")) && read_limit(sessions, "window", &self->window) &&
           read_limit(sessions, "replies_bytes_max", &self->replies_bytes_max) &&
           read_limit(sessions, "large_replies_bytes_max", &self->large_replies_bytes_max) &&
           read_limit(sessions, "checks_callers", &self->checks_callers) &&
           add_dict(self, sessions, "refusals", add_refusals);
}

/* Read which messages the executor lets C run. */
static int add_fast_path(struct command_loop *self, PyObject *executor)
{
    PyObject *new_is_slow = read_typed(executor, "is_slow", &PyBool_Type);
    if (!new_is_slow)
        return 0;
    self->slow = new_is_slow == Py_True;
    Py_DECREF(new_is_slow);
    return add_dict(self, executor, "targets_in_c", add_targets);
}

/* Read what the loop needs of `Answers` (answers.py). */
static int add_answers(struct command_loop *self, PyObject *answers)
{
    if (!read_limit(answers, "reply_bytes_max", &self->reply_bytes_max))
        return 0;
    if (self->reply_bytes_max > UINT32_MAX / 2) {
        PyErr_SetString(PyExc_ValueError, "reply_bytes_max is more than a slot can hold");
        return 0;
    }
    return read_size(answers, "reason_bytes_max", &self->reason_bytes_max) &&
           (self->rejected = PyObject_GetAttrString(answers, "rejected")) &&
           (self->refuse_body = PyObject_GetAttrString(answers, "refuse_body")) &&
           (self->wrong_reply = PyObject_GetAttrString(answers, "wrong_reply"));
}

/* Read what the loop needs of the executor's `Committer` (committer.py). */
static int add_committer(struct command_loop *self, PyObject *executor)
{
    PyObject *new_committer = PyObject_GetAttrString(executor, "committer");
    int done = new_committer && (self->events = read_typed(new_committer, "events", retained_events_type)) &&
               (self->timers = read_typed(new_committer, "timers", timer_table_type)) &&
               add_dict(self, new_committer, "versions", add_versions);
    Py_XDECREF(new_committer);
    return done;
}

/* Read the functions and objects of the `Executor` (execution.py) that the loop calls or changes. */
static int add_executor(struct command_loop *self, PyObject *executor)
{
    const struct {
        const char *name;
        PyObject **destination;
    } attributes[] = {
        {"context", &self->context},         {"outputs", &self->outputs},         {"quarantined", &self->quarantined},
        {"encode", &self->encode},           {"run_command", &self->run_command}, {"answers", &self->answers},
        {"end_command", &self->end_command}, {"commit", &self->commit},           {"handlers", &self->handlers},
        {"transaction", &self->transaction}, {"is_among", &self->is_among},       {"ids_by_name", &self->ids_by_name},
    };
    for (size_t at = 0; at < sizeof attributes / sizeof *attributes; at++)
        if (!(*attributes[at].destination = PyObject_GetAttrString(executor, attributes[at].name)))
            return 0;
    if (!PyList_Check(self->outputs) || !PyDict_Check(self->quarantined) || Py_TYPE(self->handlers) != handler_times_type ||
        (self->transaction != Py_None && Py_TYPE(self->transaction) != transaction_type)) {
        PyErr_SetString(PyExc_TypeError, "outputs is a list, quarantined a dict, and handlers a HandlerTimes");
        return 0;
    }
    if (self->ids_by_name != Py_None && (!PyObject_TypeCheck(self->ids_by_name, table_type) || self->transaction == Py_None)) {
        PyErr_SetString(PyExc_TypeError, "ids_by_name is a Table, and needs transactions");
        return 0;
    }
    if (!add_answers(self, self->answers) || !add_committer(self, executor))
        return 0;
    Py_INCREF(executor);
    self->executor = executor;
    return (self->name_reason = PyUnicode_InternFromString("reason")) != NULL;
}

/* Give the executor a weak proxy of this loop, for the calls of web_calls.c. */
static int introduce_to_executor(struct command_loop *self)
{
    PyObject *new_proxy = PyWeakref_NewProxy((PyObject *)self, NULL);
    int done = new_proxy && PyObject_SetAttrString(self->executor, "command_loop", new_proxy) == 0;
    Py_XDECREF(new_proxy);
    return done;
}

static PyObject *loop_new(PyTypeObject *type, PyObject *arguments, PyObject *named)
{
    static char *names[] = {"", "", "", NULL};
    PyObject *executor, *cursor, *sessions;
    if (!PyArg_ParseTupleAndKeywords(arguments, named, "OOO", names, &executor, &cursor, &sessions))
        return NULL;
    struct command_loop *self = new_instance(type);
    if (!self)
        return NULL;
    if (!add_executor(self, executor) || !add_fast_path(self, executor) || !add_cursor(self, cursor) ||
        !add_sessions(self, sessions) || !read_live_calls(self, executor) || !introduce_to_executor(self)) {
        Py_DECREF((PyObject *)self);
        return NULL;
    }
    return (PyObject *)self;
}

/* The collector must see the reference cycle executor -> commands -> executor. Objects that cannot be in a cycle are
 * left out: bytes, strings, the three objects of this module, and the position, whose buffer is released at the end. */
static int loop_traverse(PyObject *object, visitproc visit, void *arg)
{
    struct command_loop *self = (struct command_loop *)object;
    Py_VISIT(Py_TYPE(object));
    Py_VISIT(self->executor);
    Py_VISIT(self->answers);
    Py_VISIT(self->context);
    Py_VISIT(self->outputs);
    Py_VISIT(self->quarantined);
    Py_VISIT(self->encode);
    Py_VISIT(self->run_command);
    Py_VISIT(self->refuse_body);
    Py_VISIT(self->end_command);
    Py_VISIT(self->wrong_reply);
    Py_VISIT(self->commit);
    Py_VISIT(self->control);
    Py_VISIT(self->timers);
    Py_VISIT(self->exposed);
    Py_VISIT(self->is_withdrawn);
    for (size_t at = 0; at < self->targets_count; at++) {
        Py_VISIT(self->targets[at].decode);
        Py_VISIT(self->targets[at].instances);
        Py_VISIT(self->targets[at].allow);
        Py_VISIT(self->targets[at].replies);
        Py_VISIT(self->targets[at].actor);
        Py_VISIT(self->targets[at].table_paths);
        Py_VISIT((PyObject *)self->targets[at].codec);
        Py_VISIT(self->targets[at].reply_codecs);
    }
    return 0;
}

static int loop_clear(PyObject *object)
{
    struct command_loop *self = (struct command_loop *)object;
    Py_CLEAR(self->executor);
    Py_CLEAR(self->answers);
    Py_CLEAR(self->context);
    Py_CLEAR(self->outputs);
    Py_CLEAR(self->quarantined);
    Py_CLEAR(self->encode);
    Py_CLEAR(self->run_command);
    Py_CLEAR(self->refuse_body);
    Py_CLEAR(self->end_command);
    Py_CLEAR(self->wrong_reply);
    Py_CLEAR(self->commit);
    Py_CLEAR(self->control);
    Py_CLEAR(self->timers);
    Py_CLEAR(self->exposed);
    Py_CLEAR(self->is_withdrawn);
    while (self->targets_count) {
        struct target target = self->targets[--self->targets_count];
        Py_DECREF(target.decode);
        Py_DECREF(target.instances);
        Py_DECREF(target.allow);
        Py_DECREF(target.replies);
        Py_DECREF(target.actor);
        Py_DECREF(target.table_paths);
        Py_XDECREF((PyObject *)target.codec);
        Py_DECREF(target.reply_codecs);
    }
    return 0;
}

static void loop_end(PyObject *object)
{
    struct command_loop *self = (struct command_loop *)object;
    PyObject_GC_UnTrack(object);
    if (self->weak_references)
        PyObject_ClearWeakRefs(object);
    loop_clear(object);
    Py_XDECREF((PyObject *)self->sessions);
    Py_XDECREF((PyObject *)self->events);
    Py_XDECREF((PyObject *)self->slots);
    Py_XDECREF(self->handlers);
    Py_XDECREF(self->transaction);
    Py_XDECREF(self->context_key);
    Py_XDECREF(self->name_reason);
    Py_XDECREF(self->rejected);
    Py_XDECREF(self->is_among);
    Py_XDECREF(self->ids_by_name);
    Py_XDECREF(self->live.owned);
    for (size_t at = 0; at < STATUSES; at++)
        Py_XDECREF(self->refusals[at]);
    if (self->position.obj)
        PyBuffer_Release(&self->position);
    free(self->targets);
    free(self->target_of);
    free(self->versions);
    end_instance(object);
}

static PyMethodDef methods[] = {
    {"apply", loop_apply, METH_VARARGS, "(body, index, time_ns, clock_ns, skips or None): every slot, in order. Whether one failed."},
    {"answer", answer_query, METH_VARARGS, "See command_loop.h."},
    {"answer_queries", answer_queries, METH_VARARGS, "See Machine.answer_queries."},
    {"run_enclosed", run_enclosed, METH_VARARGS, "See _native.pyi."},
    {"admit_enclosed", admit_enclosed, METH_VARARGS, "See _native.pyi."},
    {"answer_admitted", answer_admitted, METH_VARARGS, "See _native.pyi."},
    {"visit", visit_actors, METH_VARARGS, "See Visits._visit_in_c."},
    {"apply_entries", apply_entries, METH_VARARGS, "See Machine.apply_entries."},
    {NULL, NULL, 0, NULL},
};

static PyMemberDef members[] = {
    {"__weaklistoffset__", T_PYSSIZET, offsetof(struct command_loop, weak_references), READONLY, NULL},
    {NULL, 0, 0, 0, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "(executor, cursor, sessions): the loop over an entry's commands."},
    {Py_tp_new, loop_new},
    {Py_tp_dealloc, loop_end},
    {Py_tp_traverse, loop_traverse},
    {Py_tp_clear, loop_clear},
    {Py_tp_methods, methods},
    {Py_tp_members, members},
    {0, NULL},
};

PyTypeObject *command_loop_type;
PyType_Spec command_loop_spec = {
    .name = "leftfold.actors._native.CommandLoop",
    .basicsize = sizeof(struct command_loop),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_GC | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = parts,
};
