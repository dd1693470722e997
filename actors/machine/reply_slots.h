/* Writes the slots that answer a client: a REPLY for a command, and an ANSWER for a query. Both have the layout
 * `struct reply` (protocol/slot_layout.h), followed by the encoded result or the text of the error.
 *
 * A slot is padded to a multiple of 8 bytes. Replicas hash their outputs, so the padding must be zeros: each
 * function first clears the slot's last 8 bytes.
 */
#pragma once
#include "command_loop.h"

static inline uint16_t version_of(const struct command_loop *self, uint16_t id)
{
    return self->versions ? self->versions[id] : 0;
}

/* Append a REPLY to the outputs. Returns its address, or NULL. */
static inline const uint8_t *put_reply(struct command_loop *self, const struct execution *execution, enum status status,
                                       uint16_t id, const uint8_t *text, size_t text_bytes)
{
    size_t length = REPLY_BYTES + text_bytes, padded = slot_padded(length);
    uint8_t *room = fifo_room(&self->slots->run, padded);
    if (!room) {
        PyErr_NoMemory();
        return NULL;
    }
    memset(room + padded - 8, 0, 8);
    /* Written in place: copying a struct whose small fields were just stored would stall the CPU. */
    struct reply *reply = (struct reply *)room;
    *reply = (struct reply){
        .length = (uint32_t)length,
        .type = TYPE_REPLY,
        .tag = id,
        .request = execution->command->request,
        .index = execution->index,
        .ordinal = execution->ordinal,
        .status = (uint16_t)status,
        .version = version_of(self, id),
    };
    memcpy(reply->session, execution->command->session, SESSION_ID_BYTES);
    memcpy(room + REPLY_BYTES, text, text_bytes);
    fifo_grow(&self->slots->run, padded);
    return room;
}

/* Return a new `Answer` of answers.py, which is the tuple (status, id, text). */
static inline PyObject *answer_parts(enum status status, uint16_t id, const uint8_t *text, size_t text_bytes)
{
    return Py_BuildValue("iHy#", (int)status, id, text, (Py_ssize_t)text_bytes);
}

/* Return a new ANSWER slot as bytes. For an enclosed query (web_calls.c), return its parts instead. */
static inline PyObject *make_answer(const struct command_loop *self, const struct execution *execution, enum status status,
                                    uint16_t id, const uint8_t *text, size_t text_bytes)
{
    if (execution->is_enclosed)
        return answer_parts(status, id, text, text_bytes);
    size_t length = REPLY_BYTES + text_bytes, padded = slot_padded(length);
    struct reply reply = {
        .length = (uint32_t)length,
        .type = TYPE_ANSWER,
        .tag = id,
        .request = execution->command->request,
        .index = execution->index,
        .status = (uint16_t)status,
        .version = version_of(self, id),
    };
    memcpy(reply.session, execution->command->session, SESSION_ID_BYTES);
    PyObject *new_answer = bytes_from(NULL, padded);
    char *room = new_answer ? PyBytes_AsString(new_answer) : NULL;
    if (room) {
        memset(room + padded - 8, 0, 8);
        memcpy(room, &reply, sizeof reply);
        memcpy(room + REPLY_BYTES, text, text_bytes);
    }
    return new_answer;
}

/* Like `make_answer`, from the tuple (status, id, text). This steals the tuple, which is NULL if making it has
 * failed. */
static inline PyObject *make_answer_from(const struct command_loop *self, const struct execution *execution, PyObject *new_parts)
{
    unsigned short status, id;
    const char *text;
    Py_ssize_t length;
    PyObject *new_answer = NULL;
    if (new_parts && PyArg_ParseTuple(new_parts, "HHy#", &status, &id, &text, &length))
        new_answer = make_answer(self, execution, status, id, (const uint8_t *)text, (size_t)length);
    Py_XDECREF(new_parts);
    return new_answer;
}
