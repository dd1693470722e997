/* The fast path for a command that an importer has read from an external stream.
 *
 * An importer wraps each command in an ImportMessage, with its *source*, its position there, and the position before
 * it. The state keeps each source's last position. A message is applied only if it follows that position, and the
 * position then advances with the command, so each message is applied exactly once.
 *
 * This file does the same as `Imports.take` in the common case:
 * - the message is next in its source;
 * - the source has an *origin*, the record that keeps a digest of the messages consumed so far; and
 * - the importer has written all of the source's dead letters to its file.
 * Python gets any other request, with nothing changed.
 *
 * Unlike Python, it does not record the running actor with `Executor.note_actor`. After a crash,
 * runtime/logic/culprits.py finds the actor in the request itself.
 *
 * `run_import` reads the request (`read_import`), checks that it is next in its source (`cause_if_next`), runs the
 * command (`run_command_within`), and advances the source (`consume`). A *dead letter* is a message whose command has
 * not succeeded. The *cause* tells the command's context where the command comes from. It is a tuple of the source's
 * name, the position, the checksum, and the number of sources that have been forgotten so far.
 */
#include "command_loop.h"
#include "for_callers.h"

enum { POSITION_BYTES_MAX = 48 };
/* The factor of `next_digest` in machine_state/streams.py. test_imports.py compares the results. */
static const uint64_t DIGEST_FACTOR = 0x5851F42D4C957F2D;

/* An ImportMessage. */
struct import {
    struct for_caller call; /* the command */
    struct byte_run position, previous, source;
    uint64_t checksum, ordinal;
};

/* The state's objects about one source (machine_state/streams.py). They are borrowed. */
struct progress {
    PyObject *streams, *source, *origin, *tracking;
};

/* The Python attributes that this file uses, in the order of `texts` in `name_of`. */
enum attribute {
    OF_STATE, OF_STREAMS, OF_SOURCES, OF_TRACKING, OF_FORGOTTEN, OF_ORIGIN, OF_DIGEST, OF_POSITION, OF_CHECKSUM, OF_TAKEN,
    OF_SET_ASIDE, OF_STORED, OF_SKIPPED, OF_FAIL_IMPORT, ATTRIBUTES
};

/* Reading the request. Only the exact layout that msgspec writes is accepted. `before` is the msgpack that must
 * precede a value: the name of its field, after any fields with fixed values. */

static int read_text(struct reader *reader, const char *before, struct byte_run *text)
{
    uint8_t head;
    return head_after(reader, before, &head) && (text->bytes = next_str(reader, head, &text->length));
}

static int read_binary(struct reader *reader, const char *before, struct byte_run *bytes)
{
    uint8_t head;
    return head_after(reader, before, &head) && (bytes->bytes = next_bytes(reader, head, &bytes->length));
}

static int read_number(struct reader *reader, const char *before, uint64_t *number, uint64_t number_max)
{
    uint8_t head;
    return head_after(reader, before, &head) && next_int(reader, head, number) && *number <= number_max;
}

/* Return whether a position is short, and has only digits and hyphens. */
static int is_stream_position(struct byte_run text)
{
    for (uint64_t at = 0; at < text.length; at++)
        if (text.bytes[at] != '-' && (text.bytes[at] < '0' || text.bytes[at] > '9'))
            return 0;
    return text.length <= POSITION_BYTES_MAX;
}

/* Read an ImportMessage, which must have a command, no post and no sender, and be tracked. */
static int read_import(const struct execution *execution, struct import *import)
{
    struct reader reader = {execution->body, execution->body + execution->body_bytes};
    struct for_caller *call = &import->call;
    struct byte_run unreadable;
    /* In msgpack, 0x8a begins a map of 10 fields, and 0xa0 + n a string of n bytes. 0xc0 is None, and 0xc3 is
     * True. */
    int is_read = read_number(&reader, "\x8a\xa8" "checksum", &import->checksum, UINT32_MAX) &&
                  read_binary(&reader, BEFORE_BODY, &call->body) && read_binary(&reader, BEFORE_KEY, &call->key) &&
                  read_text(&reader, BEFORE_KEY_TYPE, &call->key_type) &&
                  read_number(&reader, BEFORE_MESSAGE_ID, &call->message_id, UINT16_MAX) &&
                  read_number(&reader, BEFORE_VERSION, &call->version, UINT16_MAX) &&
                  read_number(&reader, "\xa7" "ordinal", &import->ordinal, INT64_MAX) &&
                  read_text(&reader, "\xa8" "position", &import->position) &&
                  read_text(&reader, "\xa4" "post" "\xc0\xa8" "previous", &import->previous) &&
                  read_text(&reader, "\xa6" "sender" "\xa0\xa6" "source", &import->source) &&
                  read_text(&reader, "\xa7" "tracked" "\xc3\xaa" "unreadable", &unreadable);
    if (!is_read || reader.at != reader.end || unreadable.length || call->key.length > UINT16_MAX)
        return 0;
    return is_stream_position(import->position) && (call->message_id || split_name(call));
}

/* The state */

static PyObject *name_of(enum attribute attribute)
{
    static const char *const texts[ATTRIBUTES] = {"_state",   "streams", "sources",   "tracking", "forgotten",
                                                  "origin",   "digest",  "position",  "checksum", "taken",
                                                  "set_aside", "stored", "skipped",   "fail_import"};
    static PyObject *names[ATTRIBUTES];
    if (!names[attribute])
        names[attribute] = PyUnicode_InternFromString(texts[attribute]);
    return names[attribute];
}

/* Return a stored attribute, borrowed from its holder. Returns NULL if the holder is NULL, so that calls can be
 * chained. */
static PyObject *attribute_of(PyObject *holder, enum attribute attribute)
{
    PyObject *name = holder ? name_of(attribute) : NULL;
    PyObject *new_value = name ? PyObject_GetAttr(holder, name) : NULL;
    Py_XDECREF(new_value);
    return new_value;
}

static uint64_t number_of(PyObject *holder, enum attribute attribute)
{
    PyObject *number = attribute_of(holder, attribute);
    return number ? PyLong_AsUnsignedLongLongMask(number) : 0;
}

static int set_number(PyObject *holder, enum attribute attribute, uint64_t number)
{
    PyObject *new_number = PyLong_FromUnsignedLongLong(number);
    int done = new_number && PyObject_SetAttr(holder, name_of(attribute), new_number) == 0;
    Py_XDECREF(new_number);
    return done;
}

/* Return `dict[key]`, borrowed. Returns NULL if the key is missing, or if `dict` is NULL or no dict. */
static PyObject *item_of(PyObject *dict, PyObject *key)
{
    return dict && PyDict_Check(dict) ? PyDict_GetItemWithError(dict, key) : NULL;
}

static int has_text(PyObject *string, struct byte_run text)
{
    Py_ssize_t length;
    const char *bytes = string ? PyUnicode_AsUTF8AndSize(string, &length) : NULL;
    return bytes && (uint64_t)length == text.length && memcmp(bytes, text.bytes, text.length) == 0;
}

/* Return whether this file can apply the message, and fill in `progress` with the objects of the source with this name.
 * If the result is 0, an exception may be set. */
static int may_apply(struct command_loop *self, const struct import *import, PyObject *name, struct progress *progress)
{
    progress->streams = attribute_of(attribute_of(self->executor, OF_STATE), OF_STREAMS);
    progress->source = item_of(attribute_of(progress->streams, OF_SOURCES), name);
    if (!progress->source)
        return 0;
    progress->tracking = item_of(attribute_of(progress->streams, OF_TRACKING), name);
    if (!progress->tracking)
        return 0;
    progress->origin = attribute_of(progress->source, OF_ORIGIN);
    if (!progress->origin || PyObject_IsTrue(progress->origin) != 1)
        return 0;
    PyObject *position = attribute_of(progress->source, OF_POSITION);
    int is_next = has_text(position, import->previous) && !has_text(position, import->position);
    /* `set_aside` counts the source's dead letters, and `stored` those that are in the importer's file. */
    return is_next && number_of(progress->source, OF_SET_ASIDE) == number_of(progress->tracking, OF_STORED);
}

/* Return the cause that the command's context is to have, as `Imports._cause_of` does. Returns NULL without an
 * exception to leave the request to Python. */
static PyObject *cause_if_next(struct command_loop *self, const struct import *import, struct progress *progress)
{
    PyObject *new_name = PyUnicode_DecodeUTF8((const char *)import->source.bytes, (Py_ssize_t)import->source.length, NULL);
    PyObject *new_cause = NULL;
    if (new_name && may_apply(self, import, new_name, progress))
        new_cause = Py_BuildValue("Os#KO", new_name, import->position.bytes, (Py_ssize_t)import->position.length,
                                  (unsigned long long)import->checksum, attribute_of(progress->streams, OF_FORGOTTEN));
    Py_XDECREF(new_name);
    if (!new_cause)
        PyErr_Clear();
    return new_cause;
}

/* Advance the source past this message. `outcome` is the command's (status, id, text). If the command has not succeeded,
 * Python records a dead letter. */
static int consume(PyObject *executor, const struct progress *progress, const struct import *import, PyObject *cause, PyObject *outcome)
{
    uint64_t taken = number_of(progress->source, OF_TAKEN) + 1;
    uint64_t digest = number_of(progress->origin, OF_DIGEST) * DIGEST_FACTOR + import->checksum + 1;
    /* If the message's number in its stream is above the number consumed, the stream has lost the difference. */
    uint64_t lost = import->ordinal > taken ? import->ordinal - taken : 0;
    PyObject *position = PyTuple_GetItem(cause, 1), *checksum = PyTuple_GetItem(cause, 2);
    int done = set_number(progress->source, OF_TAKEN, taken) && set_number(progress->origin, OF_DIGEST, digest & INT64_MAX) &&
               set_number(progress->tracking, OF_SKIPPED, lost) &&
               PyObject_SetAttr(progress->source, name_of(OF_POSITION), position) == 0 &&
               PyObject_SetAttr(progress->source, name_of(OF_CHECKSUM), checksum) == 0;
    if (!done || PyLong_AsLong(PyTuple_GetItem(outcome, 0)) == STATUS_OK)
        return done;
    PyObject *new_result = PyObject_CallMethodObjArgs(executor, name_of(OF_FAIL_IMPORT), progress->source, outcome, NULL);
    Py_XDECREF(new_result);
    return new_result != NULL;
}

/* Running */

/* Run the command that is inside this request, and set `*new_outcome` to its (status, id, text). The outcome stays NULL
 * if only Python can run the command. */
static int run_command_within(struct command_loop *self, const struct execution *request, const struct target *target,
                              const struct for_caller *call, PyObject **new_outcome)
{
    struct command command = *request->command;
    command.tag = target->id;
    command.version = (uint16_t)call->version;
    command.key_length = (uint16_t)call->key.length;
    struct execution inner = *request;
    inner.command = &command;
    inner.key = call->key.bytes;
    inner.body = call->body.bytes;
    inner.body_bytes = call->body.length;
    inner.caller = (struct caller_name){request->session->caller, request->session->caller_bytes};
    inner.is_enclosed = 1;
    inner.enclosed_answer = new_outcome;
    return run(self, &inner);
}

int run_import(struct command_loop *self, const struct execution *execution)
{
    static const uint8_t changed[] = "\x81\xa7" "changed" "\xc3"; /* the importer's reply, Done(changed=True), in msgpack */
    struct import import = {0};
    struct progress progress;
    const struct target *target = read_import(execution, &import) ? target_of_call(self, &import.call) : NULL;
    /* `run` would apply a guard, which an import is exempt from. */
    if (!target || target->route->is_query || target->guard != ALLOWS_ANYONE || target->allow != Py_None)
        return LEFT_TO_PYTHON;
    PyObject *new_cause = cause_if_next(self, &import, &progress);
    if (!new_cause)
        return LEFT_TO_PYTHON;

    struct transaction *transaction = (struct transaction *)self->transaction;
    PyObject *new_outcome = NULL;
    self->ran_system_request = 1;
    set_context_slot(transaction, transaction->timers.cause_at, new_cause);
    int done = run_command_within(self, execution, target, &import.call, &new_outcome);
    set_context_slot(transaction, transaction->timers.cause_at, Py_None);
    if (done && !new_outcome)
        done = LEFT_TO_PYTHON;
    else if (done)
        done = consume(self->executor, &progress, &import, new_cause, new_outcome) &&
               answer(self, execution, STATUS_OK, 0, changed, sizeof changed - 1);
    Py_XDECREF(new_outcome);
    Py_DECREF(new_cause);
    return done;
}
