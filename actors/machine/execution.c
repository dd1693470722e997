/* Runs one command or query in the common case, from its bytes to its reply.
 *
 * A command takes these steps, beginning at `run`: find the actor, run the guard, decode the message, run the
 * handler in a transaction, encode the reply, commit, emit the outputs, and answer. The reply is encoded before the
 * commit, so that a reply which cannot be encoded still rolls the command back.
 *
 * Invariant: the outputs are the same, byte for byte, as those of `Executor.run_command` in execution.py, and a test
 * compares the two. So that each rule has one definition, C declines every rare case before it has changed anything,
 * and calls `run_command_in_python`. Those cases are an actor that may not be created or is quarantined, a message of
 * another version, a cluster version without transactions, and the strict mode of tests. Python also words every
 * failure other than a plain `Rejected`.
 *
 * A handler may change any object that it can reach, so this file holds a reference to whatever it uses after a
 * handler.
 *
 * The calls for a command nest in this order: `run`, `run_creation` if the actor does not exist, `run_guarded`, and
 * `run_transaction`. Those for a query are `answer_slot`, `answer_execution` and `run_query`. A query is always
 * rolled back.
 *
 * A command's functions return 1 once it is answered, even with a rejection or a failure, and 0 with an exception
 * that concerns the whole process. A query's functions return its answer, None to leave it to Python, or NULL with
 * an exception. A *target* has what is needed to run one message id, and a command's `tag` is that id.
 *
 * A `struct execution` describes one command or query. Two of its fields say that the message has not come by itself:
 * - `wrapper` is the system request from which C has unpacked it, such as one that names a caller (named_callers.c).
 * - `is_enclosed` means that other code is handling such a request, and wants the outcome as (status, id, text).
 *   Nothing is then sent to the client from here.
 */
#include "guards.h"
#include "reply_slots.h"

/* Replies */

/* Send a reply, and keep a copy in the session, so that a repeated request gets it again instead of running twice. */
int answer(struct command_loop *self, const struct execution *execution, enum status status, uint16_t id,
           const uint8_t *text, size_t text_bytes)
{
    if (execution->is_enclosed) {
        *execution->enclosed_answer = answer_parts(status, id, text, text_bytes);
        return *execution->enclosed_answer != NULL;
    }
    struct session *session = execution->session;
    const uint8_t *reply = put_reply(self, execution, status, id, text, text_bytes);
    if (!reply || !fifo_append(&session->replies, reply, slot_padded(REPLY_BYTES + text_bytes)))
        return 0;
    self->has_failures |= status == STATUS_FAILED;
    session->last = execution->command->request;
    sessions_touch(&self->sessions->table, session, execution->clock_ns);
    if (REPLY_BYTES + text_bytes > SMALL_SLOT_BYTES_MAX)
        return count_large_reply(self->sessions, REPLY_BYTES + text_bytes, self->large_replies_bytes_max);
    return 1;
}

/* Like `answer`, with the fixed text of this status. */
int answer_fixed(struct command_loop *self, const struct execution *execution, enum status status)
{
    Py_ssize_t length;
    const uint8_t *text = bytes_of(self->refusals[status], &length);
    return text && answer(self, execution, status, 0, text, (size_t)length);
}

/* Send the fixed text of this status. Unlike `answer_fixed`, this does not record the request in its session. */
int refuse(struct command_loop *self, const struct execution *execution, enum status status)
{
    Py_ssize_t length;
    const uint8_t *text = bytes_of(self->refusals[status], &length);
    return text && put_reply(self, execution, status, 0, text, (size_t)length);
}

/* Answer with (status, id, text), as Python returns it. Steals the reference; NULL: an exception is set. */
static int answer_with(struct command_loop *self, const struct execution *execution, PyObject *new_parts)
{
    if (!new_parts)
        return 0;
    int done = 0;
    unsigned short status, id;
    const char *text;
    Py_ssize_t length;
    if (PyArg_ParseTuple(new_parts, "HHy#", &status, &id, &text, &length))
        done = answer(self, execution, status, id, (const uint8_t *)text, (size_t)length);
    Py_DECREF(new_parts);
    return done;
}

/* The path in Python */

/* Have Python run the command from its start. If it came inside a system request, Python gets that whole request. */
static int run_command_in_python(struct command_loop *self, const struct execution *execution)
{
    if (execution->is_enclosed)
        return 1; /* `enclosed_answer` stays NULL, which tells our caller that Python has to run the command */
    if (execution->wrapper)
        execution = execution->wrapper;
    const struct command *command = execution->command;
    return answer_with(self, execution,
                       PyObject_CallFunction(self->run_command, "IHHy#y#", execution->ordinal, command->tag,
                                             command->version, execution->key, (Py_ssize_t)command->key_length,
                                             execution->body, (Py_ssize_t)execution->body_bytes));
}

PyObject *take_raised(void)
{
    PyObject *new_type, *new_error, *new_traceback;
    PyErr_Fetch(&new_type, &new_error, &new_traceback);
    PyErr_NormalizeException(&new_type, &new_error, &new_traceback);
    if (new_traceback)
        PyException_SetTraceback(new_error, new_traceback);
    Py_XDECREF(new_type);
    Py_XDECREF(new_traceback);
    return new_error;
}

/* Refuse a command whose body does not decode. A MemoryError, or anything that is not an Exception, concerns the
 * process and not the command, so it stays set. */
static int end_undecoded(struct command_loop *self, const struct execution *execution)
{
    if (!PyErr_ExceptionMatches(PyExc_Exception) || PyErr_ExceptionMatches(PyExc_MemoryError))
        return 0;
    PyObject *new_error = take_raised();
    int done = answer_with(self, execution, PyObject_CallFunctionObjArgs(self->refuse_body, new_error, NULL));
    Py_XDECREF(new_error);
    return done;
}

/* Return a new reference to the reason of a plain `Rejected`, if it needs no details, no escapes and no truncation.
 * Otherwise return NULL without an exception. */
static PyObject *plain_reason(const struct command_loop *self, PyObject *error)
{
    if ((PyObject *)Py_TYPE(error) != self->rejected)
        return NULL;
    Py_ssize_t length;
    PyObject *new_reason = PyObject_GetAttr(error, self->name_reason);
    if (new_reason && PyUnicode_CheckExact(new_reason) && PyUnicode_AsUTF8AndSize(new_reason, &length) &&
        length <= self->reason_bytes_max)
        return new_reason;
    PyErr_Clear();
    Py_XDECREF(new_reason);
    return NULL;
}

/* The handler, or the code after it, has raised an exception. Unless that is a plain rejection, Python decides how the
 * command ends. */
static int end_raised(struct command_loop *self, const struct execution *execution)
{
    PyObject *new_error = take_raised(), *new_reason = plain_reason(self, new_error);
    if (new_reason) {
        Py_ssize_t length;
        const char *text = PyUnicode_AsUTF8AndSize(new_reason, &length);
        int done = answer(self, execution, STATUS_REJECTED, 0, (const uint8_t *)text, (size_t)length);
        Py_DECREF(new_reason);
        Py_DECREF(new_error);
        return done;
    }
    int done = answer_with(self, execution,
                           PyObject_CallFunction(self->end_command, "OHy#", new_error, execution->command->tag,
                                                 execution->key, (Py_ssize_t)execution->command->key_length));
    Py_XDECREF(new_error);
    return done;
}

/* The path in C */

/* Return whether this command has the same key as the previous one, whose key object and hash can then be reused. */
static int has_previous_key(const struct command_loop *self, const struct execution *execution)
{
    size_t length;
    const uint8_t *bytes = key_bytes(&self->table_key.stored, &length);
    return self->context_key && length == execution->command->key_length && are_equal(bytes, execution->key, length);
}

/* Return the command's key as a new reference to a bytes object. Using the actor's own saves an allocation, but
 * among very many actors, reading it would cost a cache miss. */
static PyObject *key_for(const struct target *target, const struct execution *execution, PyObject *instance)
{
    int may_share = instance && target->route->actors->keeps_key && !is_large(items_of(target->instances));
    PyObject *actor_key = may_share ? ((struct keyed_actor *)instance)->key : NULL;
    if (actor_key && PyBytes_CheckExact(actor_key))
        return Py_NewRef(actor_key);
    return bytes_from(execution->key, execution->command->key_length);
}

/* Find this command's actor, and keep its key in `context_key` for the transaction. `*instance` is NULL if the actor
 * does not exist. */
static inline int find_actor(struct command_loop *self, const struct target *target, const struct execution *execution,
                              PyObject **instance)
{
    int is_same_key = has_previous_key(self, execution);
    if (!is_same_key)
        make_key(&self->table_key, KEY_BYTES, execution->key, execution->command->key_length);
    const struct record *record = hash_table_find(items_of(target->instances), &self->table_key);
    *instance = record ? object_in(record->value) : NULL;
    if (!is_same_key) {
        Py_XDECREF(self->context_key);
        if (!(self->context_key = key_for(target, execution, *instance)))
            return 0;
        /* the key is kept beyond this entry, so it must not point into the entry's bytes */
        if (is_long(&self->table_key.stored))
            self->table_key.stored.outside.bytes = (uint8_t *)PyBytes_AsString(self->context_key);
    }
    return 1;
}

/* Return whether the actor with `context_key` is quarantined. Returns -1 with an exception. */
static int is_quarantined(const struct command_loop *self, const struct target *target)
{
    if (!PyDict_Size(self->quarantined))
        return 0;
    PyObject *new_name = Py_BuildValue("HO", target->actor_type, self->context_key);
    int contains = new_name ? PyDict_Contains(self->quarantined, new_name) : -1;
    Py_XDECREF(new_name);
    return contains;
}

/* Return the header of an EVENT slot. `number` counts the command's events, from 1. */
static inline struct event event_head(const struct command_loop *self, const struct execution *execution, uint32_t number,
                                      uint16_t actor_type, uint16_t id, uint16_t key_length)
{
    return (struct event){
        .tag = id,
        .index = execution->index,
        .ordinal = execution->ordinal,
        .number = number,
        .actor_type = actor_type,
        .key_length = key_length,
        .version = version_of(self, id),
        .time_ns = execution->time_ns,
    };
}

/* Emit an event: (actor type, key, message id, body), with or without an audience, as Context.emit leaves it. */
static int emit(struct command_loop *self, const struct execution *execution, uint32_t number, PyObject *output)
{
    PyObject *audience;
    output = event_in(output, &audience);
    PyObject *key_object = PyTuple_GetItem(output, 1), *body_object = PyTuple_GetItem(output, 3);
    if (!key_object || !body_object)
        return 0;
    Py_ssize_t key_length, body_length;
    const uint8_t *key = bytes_of(key_object, &key_length), *body = bytes_of(body_object, &body_length);
    unsigned long actor_type = PyLong_AsUnsignedLong(PyTuple_GetItem(output, 0));
    uint16_t id = (uint16_t)PyLong_AsUnsignedLong(PyTuple_GetItem(output, 2));
    if (PyErr_Occurred())
        return 0;
    struct event event = event_head(self, execution, number, (uint16_t)actor_type, id, (uint16_t)key_length);
    if (!audience)
        return put_event(self->slots, self->events, &event, key, body, (size_t)body_length);
    /* The *audience* of a private event lists the callers who may read it, and is stored after the body. */
    PyObject *new_body_and_audience = Py_NewRef(body_object);
    PyBytes_Concat(&new_body_and_audience, audience);
    if (!new_body_and_audience)
        return 0;
    event.audience_length = (uint16_t)(Py_SIZE(new_body_and_audience) - body_length);
    int done = put_event(self->slots, self->events, &event, key, (uint8_t *)PyBytes_AsString(new_body_and_audience),
                         (size_t)Py_SIZE(new_body_and_audience));
    Py_DECREF(new_body_and_audience);
    return done;
}

/* Show the outputs to whoever observes them, such as the console. */
static int report_outputs(struct command_loop *self)
{
    static PyObject *name;
    if (!name && !(name = PyUnicode_InternFromString("report_outputs")))
        return 0;
    PyObject *new_none = PyObject_CallMethodObjArgs(self->executor, name, NULL);
    Py_XDECREF(new_none);
    return new_none != NULL;
}

/* Apply the handler's outputs: here if all of them are events and timers, otherwise in Python. */
static int commit(struct command_loop *self, const struct execution *execution)
{
    struct transaction *transaction = self->transaction == Py_None ? NULL : (struct transaction *)self->transaction;
    Py_ssize_t count = PyList_Size(self->outputs);
    for (Py_ssize_t at = 0; at < count; at++) {
        PyObject *audience, *output = PyList_GetItem(self->outputs, at);
        /* One output that is neither an event nor a timer leaves the whole list to Python. */
        if (!event_in(output, &audience) && !(transaction && is_timer_output(transaction, output))) {
            PyObject *new_none = PyObject_CallFunctionObjArgs(self->commit, NULL);
            Py_XDECREF(new_none);
            return new_none != NULL;
        }
    }
    if (transaction && transaction->timers.is_witnessed && !report_outputs(self))
        return 0;
    uint32_t events = 0;
    for (Py_ssize_t at = 0; at < count; at++) {
        PyObject *audience, *output = PyList_GetItem(self->outputs, at);
        int done;
        if (event_in(output, &audience))
            done = emit(self, execution, ++events, output);
        else
            done = commit_timer(transaction, output);
        if (!done)
            return 0;
    }
    return PyList_SetSlice(self->outputs, 0, count, NULL) == 0;
}

/* Apply the outputs of a committed transaction. Its first events and timers may be in a buffer of C, and the rest is in
 * the list `outputs` (context_calls.c). If all are in the buffer, no Python object is made for any. */
static inline int commit_outputs(struct command_loop *self, const struct execution *execution, struct transaction *transaction)
{
    if (Py_SIZE(self->outputs))
        return unbuffer_outputs(transaction) && commit(self, execution);
    for (uint32_t events = 0; transaction->buffered.count;) {
        const struct buffered_output *buffered = first_buffered(transaction);
        if (buffered->kind != BUFFERED_EVENT) {
            if (!commit_buffered_timer(transaction))
                return 0;
            continue;
        }
        const uint8_t *key = (const uint8_t *)(buffered + 1);
        struct event event = event_head(self, execution, ++events, buffered->actor_type, buffered->id, buffered->key_length);
        if (!put_event(self->slots, self->events, &event, key, key + buffered->key_length,
                       buffered->length - sizeof *buffered - buffered->key_length))
            return 0;
        fifo_drop_first(&transaction->buffered);
    }
    return 1;
}

int apply_outputs(struct command_loop *self, const struct execution *execution)
{
    return commit_outputs(self, execution, (struct transaction *)self->transaction);
}

/* A reply that has been encoded. A short one needs no allocation. */
struct encoded {
    uint16_t id; /* the message id of its class; 0 for None */
    const uint8_t *text; /* points into `new_text` or `buffer` */
    size_t length;
    PyObject *new_text; /* a reference to the bytes from Python's encoder, or NULL */
    uint8_t buffer[CODEC_REPLY_BYTES];
};

/* Look up the id and the codec of this reply's class, and cache them in the target. Fails if the handler has not
 * declared that class. */
static int find_reply(struct command_loop *self, struct target *target, PyObject *result)
{
    PyTypeObject *type = Py_TYPE(result);
    if (type == target->reply_type)
        return 1;
    PyObject *id = PyDict_GetItemWithError(target->replies, (PyObject *)type);
    if (!id) {
        if (!PyErr_Occurred()) {
            PyObject *new_none = PyObject_CallFunctionObjArgs(self->wrong_reply, result, NULL);
            Py_XDECREF(new_none);
        }
        return 0;
    }
    PyObject *codec = PyDict_GetItemWithError(target->reply_codecs, (PyObject *)type);
    unsigned long reply_id = PyLong_AsUnsignedLong(id);
    if (PyErr_Occurred())
        return 0;
    target->reply_id = (uint16_t)reply_id;
    target->reply_codec = codec && Py_TYPE(codec) == message_codec_type ? (const struct message_codec *)codec : NULL;
    target->reply_type = type;
    return 1;
}

/* Encode a handler's reply. Fails if its class was not declared, or if it cannot be encoded. */
static int encode(struct command_loop *self, struct target *target, PyObject *result, struct encoded *encoded)
{
    if (!find_reply(self, target, result))
        return 0;
    encoded->id = target->reply_id;
    encoded->text = encoded->buffer;
    if (!encoded->id) /* the reply is None, which has no body */
        return 1;
    if (target->reply_codec) {
        /* The length is 0 if our own codec declines the reply. */
        encoded->length = codec_encode_within(target->reply_codec, result, encoded->buffer, sizeof encoded->buffer, AS_GIVEN);
        if (encoded->length)
            return 1;
    }
    Py_ssize_t length;
    encoded->new_text = PyObject_CallFunctionObjArgs(self->encode, result, NULL);
    if (!encoded->new_text || !(encoded->text = bytes_of(encoded->new_text, &length)))
        return 0;
    encoded->length = (size_t)length;
    return 1;
}

/* Answer with an encoded reply. Python looks at one that has more than half of the allowed bytes, to warn of it or
 * to refuse it. */
static int answer_encoded(struct command_loop *self, const struct execution *execution, const struct encoded *encoded)
{
    if (encoded->length <= self->reply_bytes_max / 2)
        return answer(self, execution, STATUS_OK, encoded->id, encoded->text, encoded->length);
    return answer_with(self, execution,
                       PyObject_CallMethod(self->answers, "checked_reply", "HHy#", execution->command->tag, encoded->id,
                                           encoded->text, (Py_ssize_t)encoded->length));
}

/* Return a new reference to the command's message, or NULL with an exception. msgspec decodes whatever our own codec
 * declines. */
static PyObject *decode(const struct execution *execution, const struct target *target)
{
    if (target->codec) {
        PyObject *new_message = codec_decode(target->codec, execution->body, execution->body_bytes);
        if (new_message || PyErr_Occurred())
            return new_message;
    }
    PyObject *new_body = bytes_from(execution->body, execution->body_bytes);
    PyObject *new_message = new_body ? PyObject_CallFunctionObjArgs(target->decode, new_body, NULL) : NULL;
    Py_XDECREF(new_body);
    return new_message;
}

/* Let Python warn if the message has more than half of the allowed bytes. The transaction's `message_bytes_max` is
 * that half. */
static inline int measure_request(struct command_loop *self, const struct execution *execution)
{
    if ((Py_ssize_t)execution->body_bytes <= ((struct transaction *)self->transaction)->message_bytes_max)
        return 1;
    PyObject *new_none =
        PyObject_CallMethod(self->answers, "measure_request", "Hn", execution->command->tag, (Py_ssize_t)execution->body_bytes);
    Py_XDECREF(new_none);
    return new_none != NULL;
}

/* Run a command whose actor is not quarantined. */
static int run_transaction(struct command_loop *self, const struct execution *execution, struct target *target,
                           PyObject *instance)
{
    struct transaction *transaction = (struct transaction *)self->transaction;
    if (!measure_request(self, execution))
        return 0;
    PyObject *new_message = decode(execution, target);
    if (!new_message)
        return end_undecoded(self, execution);
    if (!begin_transaction(transaction, 0)) {
        Py_DECREF(new_message);
        return 0;
    }
    /* The guards of the queries that this command calls apply too, unless the command was imported from a stream, and
     * so is trusted. The context's *cause* says where a command comes from, and import_calls.c sets it to a tuple. */
    PyObject *cause = *context_slot(transaction, transaction->timers.cause_at);
    int is_imported = PyTuple_CheckExact(cause);
    set_context_slot(transaction, transaction->checks_queries_at, is_imported ? Py_False : Py_True);
    PyObject *new_result = run_route(transaction, target->route, self->context_key, instance, new_message);
    set_context_slot(transaction, transaction->checks_queries_at, Py_False);
    struct encoded encoded;
    encoded.length = 0;
    encoded.new_text = NULL;
    int done = new_result && encode(self, target, new_result, &encoded);
    /* Release the reply and the message before the commit, which would copy whatever they share with the state. */
    if (new_result)
        release_message_of(target->reply_codec, new_result);
    release_message_of(target->codec, new_message);
    if (done && prepare_commit(transaction))
        done = commit_transaction(transaction) && commit_outputs(self, execution, transaction) &&
               answer_encoded(self, execution, &encoded);
    else
        done = roll_back_transaction(transaction) && end_raised(self, execution);
    Py_XDECREF(encoded.new_text);
    return done;
}

/* Run the guard's function, if there is one, and then the command. No step after this may pass the command to
 * Python, which would run the guard a second time. */
static inline int run_guarded(struct command_loop *self, const struct execution *execution, struct target *target, PyObject *instance)
{
    if (target->allow != Py_None) {
        PyObject *new_refusal = run_guard(self, target, execution, instance);
        if (new_refusal != Py_None)
            return answer_with(self, execution, new_refusal);
        Py_DECREF(new_refusal);
    }
    return run_transaction(self, execution, target, instance);
}

/* Run a command whose actor does not exist yet. Any case that may end in a refusal goes to Python. */
static int run_creation(struct command_loop *self, const struct execution *execution, struct target *target)
{
    /* `covers_all_writes` is false under cluster version 6, which ran every creation in Python. There the commit copies
     * the arguments and so drops their undeclared attributes, and a replay has to do the same. */
    if (!((struct transaction *)self->transaction)->log.covers_all_writes)
        return run_command_in_python(self, execution);
    if (target->leaves) /* such a method never creates its actor */
        return run_command_in_python(self, execution);
    /* The guard's function would get a blank actor. Python hides the fields without a default from it. */
    if (target->guard == ALLOWS_LISTED_BY_ACTOR && target->route->actors->is_created_explicitly)
        return run_command_in_python(self, execution);
    if (!target->is_function && can_surely_create((struct transaction *)self->transaction, target->route->actors, self->context_key))
        return run_guarded(self, execution, target, NULL);
    /* C cannot rule out a refusal, so it asks Python whether the actor may be created. */
    PyObject *new_refusal = PyObject_CallMethod(self->answers, "refusal_for", "OO", target->actor, self->context_key);
    if (!new_refusal)
        return 0;
    int may_be_created = new_refusal == Py_None;
    Py_DECREF(new_refusal);
    return may_be_created ? run_guarded(self, execution, target, NULL) : run_command_in_python(self, execution);
}

int run(struct command_loop *self, const struct execution *execution)
{
    const struct command *command = execution->command;
    struct target *target = target_of(self, command->tag);
    /* A target has no `route` under a cluster version without transactions. `slow` means that Python must see every
     * command, as in strict mode. */
    int is_current_command = target && target->route && !target->route->is_query && target->version == command->version;
    if (!is_current_command || self->slow || execution->body_bytes > ARGUMENTS_BYTES_MAX)
        return run_command_in_python(self, execution);
    /* If C cannot admit the caller to a guarded method, Python decides, and words any refusal. */
    if (target->guard && !may_admit(target, execution))
        return run_command_in_python(self, execution);
    uint64_t *position = self->position.buf;
    position[1] = execution->ordinal; /* the words are the index, the ordinal and the message id */
    position[2] = command->tag;
    begin_timing(self, target, execution, 0);
    PyObject *instance;
    if (!find_actor(self, target, execution, &instance))
        return 0;
    if (!instance)
        return run_creation(self, execution, target);
    __builtin_prefetch(instance, 1); /* it arrives while the message is decoded */
    int quarantined = is_quarantined(self, target);
    if (quarantined)
        return quarantined < 0 ? 0 : run_command_in_python(self, execution);
    return run_guarded(self, execution, target, instance);
}

/* Queries */

PyObject *run_query(struct command_loop *self, struct target *target, const struct execution *execution, PyObject *instance)
{
    struct transaction *transaction = (struct transaction *)self->transaction;
    const struct command *query = execution->command;
    if (!measure_request(self, execution))
        return NULL;
    PyObject *new_message = decode(execution, target);
    if (!new_message) {
        if (!PyErr_ExceptionMatches(PyExc_Exception) || PyErr_ExceptionMatches(PyExc_MemoryError))
            return NULL;
        PyErr_Clear(); /* Python meets the error again, and words the refusal */
        Py_RETURN_NONE;
    }
    PyObject *new_caller = PyUnicode_DecodeUTF8(execution->caller.text, (Py_ssize_t)execution->caller.length, "replace");
    if (!new_caller || !note_decimal_context(transaction) || !begin_transaction(transaction, 1)) {
        Py_XDECREF(new_caller);
        Py_DECREF(new_message);
        return NULL;
    }
    /* The context's slot `_asking` has the query's caller. It takes over our reference until the query has ended. */
    PyObject **asking = context_slot(transaction, transaction->asking_at);
    PyObject *previous_caller = *asking;
    *asking = new_caller;
    set_context_slot(transaction, transaction->checks_queries_at, Py_True);
    PyObject *new_result = run_route(transaction, target->route, self->context_key, instance, new_message);
    set_context_slot(transaction, transaction->checks_queries_at, Py_False);
    struct encoded encoded;
    encoded.length = 0;
    encoded.new_text = NULL;
    int done = new_result && encode(self, target, new_result, &encoded);
    if (new_result)
        release_message(new_result);
    release_message(new_message);
    Py_XDECREF(*asking);
    *asking = previous_caller;
    PyObject *new_answer;
    if (!roll_back_transaction(transaction)) {
        new_answer = NULL;
    } else if (!done) {
        PyObject *new_error = take_raised();
        new_answer = make_answer_from(self, execution, PyObject_CallMethod(self->executor, "end_query", "OH", new_error, query->tag));
        Py_XDECREF(new_error);
    } else if (encoded.length > self->reply_bytes_max) {
        new_answer = make_answer_from(self, execution,
                                      PyObject_CallMethod(self->answers, "checked_answer", "HHy#", query->tag, encoded.id,
                                                          encoded.text, (Py_ssize_t)encoded.length));
    } else {
        new_answer = make_answer(self, execution, STATUS_OK, encoded.id, encoded.text, encoded.length);
    }
    Py_XDECREF(encoded.new_text);
    return new_answer;
}

struct target *reach_for_query(struct command_loop *self, const struct execution *execution, PyObject **instance)
{
    struct target *target = target_of(self, execution->command->tag);
    int is_current_query = target && target->route && target->route->is_query && target->version == execution->command->version;
    if (!is_current_query || self->slow || PyDict_Size(self->quarantined))
        return NULL;
    if (target->guard && !may_admit(target, execution))
        return NULL;
    if (execution->body_bytes > ARGUMENTS_BYTES_MAX)
        return NULL;
    if (!find_actor(self, target, execution, instance))
        return NULL;
    int needs_no_actor = target->is_function && !execution->command->key_length;
    return *instance || needs_no_actor ? target : NULL;
}

PyObject *answer_execution(struct command_loop *self, const struct execution *execution)
{
    PyObject *instance;
    struct target *target = reach_for_query(self, execution, &instance);
    if (!target)
        return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
    begin_timing(self, target, execution, 0);
    if (target->allow != Py_None) {
        PyObject *new_refusal = run_guard(self, target, execution, instance);
        if (new_refusal != Py_None)
            return make_answer_from(self, execution, new_refusal);
        Py_DECREF(new_refusal);
    }
    return run_query(self, target, execution, instance);
}

/* Answer a QUERY slot, which consists of a header, the actor's key, the body, and the caller's name, if any. */
PyObject *answer_slot(struct command_loop *self, const uint8_t *slot, size_t bytes, uint64_t index)
{
    struct command query = {0};
    struct execution execution = {.command = &query, .index = index};
    if (bytes >= COMMAND_BYTES)
        memcpy(&query, slot, sizeof query);
    /* A web server *stamps* a query with the build that it has relied on. A release may have withdrawn the method since. */
    int withdrawn = is_withdrawn(self, query.tag, stamp_in(&query));
    if (withdrawn)
        return withdrawn < 0 ? NULL : Py_NewRef(Py_None);
    size_t caller_bytes = caller_bytes_in(&query);
    size_t other_bytes = COMMAND_BYTES + query.key_length + caller_bytes;
    if (query.length > bytes || other_bytes > query.length)
        Py_RETURN_NONE;
    execution.key = slot + COMMAND_BYTES;
    execution.body = execution.key + query.key_length;
    execution.body_bytes = query.length - other_bytes;
    execution.caller = (struct caller_name){(const char *)execution.body + execution.body_bytes, caller_bytes};
    return query.tag ? answer_execution(self, &execution) : answer_system_query(self, &execution);
}

PyObject *answer_query(PyObject *self, PyObject *arguments)
{
    Py_buffer slot;
    unsigned long long index;
    if (!PyArg_ParseTuple(arguments, "y*K", &slot, &index))
        return NULL;
    struct command_loop *loop = (struct command_loop *)self;
    struct stack_limits limits = allow_stack(loop->executor ? ((struct handler_times *)loop->handlers)->calls_max : 0);
    PyObject *new_answer = answer_slot(loop, slot.buf, (size_t)slot.len, index);
    end_allowance(limits);
    PyBuffer_Release(&slot);
    return new_answer;
}
