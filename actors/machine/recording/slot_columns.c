/* Splits an entry's commands and outputs into columns, for the tools that read a whole log.
 *
 * tools/history/batches.py defines the columns. Only a command that a handler ran successfully is taken here;
 * tools/history/steps.py reads every other slot, and a test compares the two. Replicas never run this code.
 *
 * An entry's body and its outputs are both series of *slots*, which are encoded messages that begin with their length
 * (protocol/slot_layout.py). The outputs have each command's events, and then its reply. A column is a Python list.
 */
#include "recording.h"

enum { COMMAND_COLUMNS = 11, EVENT_COLUMNS = 9 };

static int are_columns(PyObject *columns, Py_ssize_t count)
{
    int are_lists = PyTuple_Size(columns) == count;
    for (Py_ssize_t at = 0; are_lists && at < count; at++)
        are_lists = PyList_Check(PyTuple_GetItem(columns, at));
    if (!are_lists)
        PyErr_Format(PyExc_TypeError, "the columns are %zd lists", count);
    return are_lists;
}

/* Append one value to each column. This steals the values, any of which is NULL if making it has failed. */
static int add_row(PyObject *columns, PyObject *const *new_values, Py_ssize_t count)
{
    int done = 1;
    for (Py_ssize_t at = 0; at < count; at++) {
        done = done && new_values[at] && PyList_Append(PyTuple_GetItem(columns, at), new_values[at]) == 0;
        Py_XDECREF(new_values[at]);
    }
    return done;
}

/* Copy the head of the slot at this offset. Returns 0, without an exception, if no whole slot with such a head is
 * there. */
static int read_head(const Py_buffer *run, Py_ssize_t at, void *head, size_t head_bytes)
{
    uint32_t length;
    if (at < 0 || run->len - at < (Py_ssize_t)head_bytes)
        return 0;
    memcpy(head, (const uint8_t *)run->buf + at, head_bytes);
    memcpy(&length, head, sizeof length);
    return length >= head_bytes && length <= (size_t)(run->len - at);
}

/* Combine the id and the version of a message class into one number. */
static PyObject *kind_from(uint16_t id, uint16_t version) { return PyLong_FromUnsignedLong((unsigned long)version << 16 | id); }

/* take_commands(columns, callers, index, time_ns, body, outputs, ordinal, at, reply_at): add a row for each
 * successful command, with its reply. It begins at the offset `at` of the entry's body and at `reply_at` of its
 * outputs, and stops at the first other slot. Returns the last three arguments for that slot. */
static PyObject *take_commands(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *columns, *callers, *index, *time_ns, *new_session = NULL, *caller = NULL;
    Py_buffer body, outputs;
    Py_ssize_t ordinal, at, reply_at;
    if (!PyArg_ParseTuple(arguments, "O!O!O!Oy*y*nnn", &PyTuple_Type, &columns, &PyDict_Type, &callers, &PyLong_Type, &index,
                          &time_ns, &body, &outputs, &ordinal, &at, &reply_at))
        return NULL;
    uint64_t entry_index = PyLong_AsUnsignedLongLong(index);
    int done = !PyErr_Occurred() && are_columns(columns, COMMAND_COLUMNS);
    struct command command;
    /* Go on while the next slot is a whole command of the app. A tag of 0 is a system request. */
    while (done && read_head(&body, at, &command, sizeof command) && command.type == TYPE_COMMAND && command.tag &&
           COMMAND_BYTES + (size_t)command.key_length <= command.length) {
        struct event event;
        struct reply reply;
        /* Skip the command's events. The slot after them must be the successful reply to this very command. */
        while (read_head(&outputs, reply_at, &event, sizeof event) && event.type == TYPE_EVENT)
            reply_at += (Py_ssize_t)slot_padded(event.length);
        if (!read_head(&outputs, reply_at, &reply, sizeof reply) || reply.status != STATUS_OK || reply.index != entry_index ||
            reply.ordinal != (size_t)ordinal)
            break;
        /* Consecutive commands often share their session, so its id and its caller are kept until the session
         * changes. */
        if (!new_session || memcmp(PyBytes_AsString(new_session), command.session, SESSION_ID_BYTES) != 0) {
            Py_XDECREF(new_session);
            new_session = bytes_from(command.session, SESSION_ID_BYTES);
            done = new_session != NULL;
            if (!done)
                break;
            caller = PyDict_GetItem(callers, new_session);
        }
        const uint8_t *key = (const uint8_t *)body.buf + at + COMMAND_BYTES;
        PyObject *new_values[COMMAND_COLUMNS] = {
            Py_NewRef(index),
            Py_NewRef(time_ns),
            PyLong_FromSsize_t(ordinal),
            kind_from(command.tag, command.version),
            bytes_from(key, command.key_length),
            bytes_from(key + command.key_length, command.length - COMMAND_BYTES - command.key_length),
            kind_from(reply.tag, reply.version),
            bytes_from((const uint8_t *)outputs.buf + reply_at + REPLY_BYTES, reply.length - REPLY_BYTES),
            Py_NewRef(new_session),
            PyLong_FromUnsignedLongLong(command.request),
            Py_NewRef(caller ? caller : Py_None),
        };
        done = add_row(columns, new_values, COMMAND_COLUMNS);
        ordinal++;
        at += (Py_ssize_t)slot_padded(command.length);
        reply_at += (Py_ssize_t)slot_padded(reply.length);
    }
    Py_XDECREF(new_session);
    PyBuffer_Release(&body);
    PyBuffer_Release(&outputs);
    return done ? Py_BuildValue("nnn", ordinal, at, reply_at) : NULL;
}

/* take_events(columns, index, time_ns, outputs): add a row for each event among an entry's outputs. */
static PyObject *take_events(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *columns, *index, *time_ns;
    Py_buffer outputs;
    if (!PyArg_ParseTuple(arguments, "O!OOy*", &PyTuple_Type, &columns, &index, &time_ns, &outputs))
        return NULL;
    int done = are_columns(columns, EVENT_COLUMNS);
    struct event event;
    for (Py_ssize_t at = 0; done && read_head(&outputs, at, &event, sizeof event); at += (Py_ssize_t)slot_padded(event.length)) {
        size_t other_bytes = EVENT_BYTES + (size_t)event.key_length + event.audience_length;
        if (event.type != TYPE_EVENT || other_bytes > event.length)
            continue;
        /* After its head, the slot has the actor's key, the body, and the callers who may read the event, if any. */
        const uint8_t *slot = (const uint8_t *)outputs.buf + at;
        PyObject *new_values[EVENT_COLUMNS] = {
            Py_NewRef(index),
            Py_NewRef(time_ns),
            PyLong_FromUnsignedLong(event.ordinal),
            PyLong_FromUnsignedLong(event.number),
            PyLong_FromUnsignedLong(event.actor_type),
            bytes_from(slot + EVENT_BYTES, event.key_length),
            kind_from(event.tag, event.version),
            bytes_from(slot + EVENT_BYTES + event.key_length, event.length - other_bytes),
            bytes_from(slot + event.length - event.audience_length, event.audience_length),
        };
        done = add_row(columns, new_values, EVENT_COLUMNS);
    }
    PyBuffer_Release(&outputs);
    return done ? Py_NewRef(Py_None) : NULL;
}

int add_slot_columns(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"take_commands", take_commands, METH_VARARGS,
         "(columns, callers, index, time_ns, body, outputs, ordinal, offset in body, offset in outputs): append the "
         "successful commands from there on. Returns the last three for the first other slot."},
        {"take_events", take_events, METH_VARARGS, "(columns, index, time_ns, outputs): append the events."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
