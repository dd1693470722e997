/* split_fix: finds the messages in a member's bytes, checks their lengths and checksums, and splits them into fields.
 *
 * Any bytes are safe: every read is within a `struct text`. wire.py says what becomes of garbled messages, and
 * tests/support/fix_engines/reference.py has the same rules in Python.
 *
 * A *member* is the counterparty. Its messages look like this, with | for the delimiter SOH (the byte 1):
 *
 *     8=FIX.4.4|9=<bytes of the body>|35=<type>|...|10=<checksum>|
 *
 * The first two fields are the *start*, the last is the *trailer*, and the rest is the body. `take_messages` skips to
 * the next start, `take_message` finds and checks the trailer, and `add_message` splits the body.
 *
 * A message is *garbled* if its length or its checksum is wrong, or if its body does not begin with its type. It
 * becomes None. Any other flaw is a *fault*, which the message's Frame carries. Functions that build results return 0
 * only with a Python exception.
 */
#include "fix_text.h"

enum { VERSION_SUFFIX_MAX = 12, LENGTH_DIGITS_MAX = 12, CHECKSUM_DIGITS = 3 };
enum { START_BYTES_MAX = 33, TRAILER_BYTES_MAX = 8 };
enum { HEAD_BYTES = 256 }; /* how much of an oversized message is read, to find its type and number */

struct splitter {
    PyObject *data_tags; /* for the tag of each length, that of its data */
    Py_ssize_t body_bytes_max;
    PyObject *frame, *invalid; /* these make a Frame and an Invalid */
    PyObject *frames;          /* the results so far */
};

/* BeginString and BodyLength. */
struct start {
    const char *at, *body;
    struct text version;
    int64_t body_length;
};

/* One message, while it is split. It owns `fields` and `fault`. */
struct message {
    struct text unread;
    int has_ended;
    PyObject *fields, *fault;
    PyObject *last_tag, *data_tag; /* of the previous field, and of the data whose length that was */
    int64_t data_length;
};

static const char *find(struct text text, char wanted) { return memchr(text.at, wanted, (size_t)length_of(text)); }

static PyObject *new_string(struct text text) { return PyUnicode_DecodeLatin1(text.at, length_of(text), NULL); }

/* Fields */

/* Take the text up to the next delimiter, or to the end, since the last field has none. */
static struct text take_part(struct message *message)
{
    const char *delimiter = find(message->unread, SOH);
    struct text part = {message->unread.at, delimiter ? delimiter : message->unread.end};
    if (delimiter)
        message->unread.at = delimiter + 1;
    else
        message->has_ended = 1;
    return part;
}

/* Only a message's first fault is reported. */
static int note_fault(const struct splitter *splitter, struct message *message, enum reason reason, PyObject *tag)
{
    if (!message->fault)
        message->fault = new_invalid(splitter->invalid, reason, tag);
    return message->fault != NULL;
}

/* If this is a data field, which may contain delimiters, extend its value to the length that the previous field has
 * announced. */
static int extend_data(const struct splitter *splitter, struct message *message, PyObject *tag, struct text *value)
{
    int is_data = message->data_tag ? PyObject_RichCompareBool(tag, message->data_tag, Py_EQ) : 0;
    if (is_data < 0)
        return 0; /* The comparison has raised an exception. */
    if (!is_data)
        return 1;
    while (length_of(*value) < message->data_length && !message->has_ended)
        value->end = take_part(message).end;
    if (length_of(*value) == message->data_length)
        return 1;
    return note_fault(splitter, message, REASON_FORMAT, tag);
}

static int add_field(const struct splitter *splitter, struct message *message, PyObject *tag, struct text value)
{
    if (!extend_data(splitter, message, tag, &value))
        return 0;
    PyObject *string = new_string(value);
    PyObject *field = string ? PyTuple_Pack(2, tag, string) : NULL;
    int is_added = field && PyList_Append(message->fields, field) == 0;
    Py_XDECREF(field);
    Py_XDECREF(string);
    if (!is_added)
        return 0;
    message->last_tag = tag;
    /* If this is a length field, note which data field it announces. An unreadable length matches no data. */
    message->data_tag = PyDict_GetItem(splitter->data_tags, tag);
    if (message->data_tag && !parse_integer(value, &message->data_length))
        message->data_length = -1;
    return 1;
}

static int take_field(const struct splitter *splitter, struct message *message)
{
    struct text part = take_part(message);
    const char *equals = find(part, '=');
    int64_t number;
    if (!equals)
        return note_fault(splitter, message, REASON_DELIMITER, message->last_tag);
    if (!parse_integer((struct text){part.at, equals}, &number))
        return note_fault(splitter, message, REASON_INVALID_TAG, NULL);
    PyObject *tag = PyLong_FromLongLong(number);
    int is_added = tag && add_field(splitter, message, tag, (struct text){equals + 1, part.end});
    Py_XDECREF(tag);
    return is_added;
}

/* Messages */

static int begins_with_type(struct text body)
{
    int64_t tag;
    return take_digits(&body, INTEGER_DIGITS_MAX, &tag) && tag == 35 && take_literal(&body, "=");
}

/* A dict with the first value of each tag. The loop runs backwards, so that an earlier value replaces a later one. */
static PyObject *new_values(PyObject *fields)
{
    PyObject *values = PyDict_New();
    for (Py_ssize_t at = PyList_Size(fields) - 1; values && at >= 0; at--) {
        PyObject *field = PyList_GetItem(fields, at);
        if (PyDict_SetItem(values, PyTuple_GetItem(field, 0), PyTuple_GetItem(field, 1)) < 0)
            Py_CLEAR(values);
    }
    return values;
}

static PyObject *new_frame(const struct splitter *splitter, const struct start *start, const struct message *message)
{
    PyObject *version = new_string(start->version), *frame = NULL;
    PyObject *values = version ? new_values(message->fields) : NULL;
    if (values) {
        PyObject *arguments[] = {version, message->fields, values, message->fault ? message->fault : Py_None};
        frame = PyObject_Vectorcall(splitter->frame, arguments, 4, NULL);
    }
    Py_XDECREF(values);
    Py_XDECREF(version);
    return frame;
}

static int add_garbled(const struct splitter *splitter) { return PyList_Append(splitter->frames, Py_None) == 0; }

/* Split one message into fields, and add its Frame to the results. `end` is the delimiter of the last field to read. */
static int add_message(const struct splitter *splitter, const struct start *start, const char *end)
{
    struct message message = {.unread = {start->body, end}};
    if (end <= start->body || !begins_with_type(message.unread))
        return add_garbled(splitter);
    message.fields = PyList_New(0);
    int succeeded = message.fields != NULL;
    if (succeeded && start->body_length > splitter->body_bytes_max)
        succeeded = note_fault(splitter, &message, REASON_TOO_LARGE, NULL);
    while (succeeded && !message.has_ended)
        succeeded = take_field(splitter, &message);
    PyObject *frame = succeeded ? new_frame(splitter, start, &message) : NULL;
    succeeded = frame && PyList_Append(splitter->frames, frame) == 0;
    Py_XDECREF(frame);
    Py_XDECREF(message.fault);
    Py_XDECREF(message.fields);
    return succeeded;
}

/* The stream */

/* Whether the text begins with "8=FIX", the rest of a version, and a length. */
static int parse_start(struct text text, struct start *start)
{
    start->at = text.at;
    if (!take_literal(&text, "8="))
        return 0;
    start->version.at = text.at;
    if (!take_literal(&text, "FIX"))
        return 0;
    for (int count = 0; count < VERSION_SUFFIX_MAX && length_of(text) && *text.at != SOH && *text.at != '='; count++)
        text.at++;
    start->version.end = text.at;
    if (!take_literal(&text, "\0019=") || !take_digits(&text, LENGTH_DIGITS_MAX, &start->body_length))
        return 0;
    if (!take_literal(&text, "\001"))
        return 0;
    start->body = text.at;
    return 1;
}

static int find_start(struct text text, struct start *start)
{
    for (; (text.at = find(text, '8')); text.at++)
        if (parse_start(text, start))
            return 1;
    return 0;
}

/* Find the first CheckSum field, whatever its value. `trailer` runs from the delimiter before it through its own. */
static int find_trailer(struct text text, struct text *trailer)
{
    for (; (text.at = find(text, SOH)); text.at++) {
        struct text rest = text;
        if (!take_literal(&rest, "\00110="))
            continue;
        if (length_of(text) > TRAILER_BYTES_MAX)
            rest.end = text.at + TRAILER_BYTES_MAX;
        const char *delimiter = find(rest, SOH);
        if (delimiter) {
            *trailer = (struct text){text.at, delimiter + 1};
            return 1;
        }
    }
    return 0;
}

static int is_intact(const struct start *start, struct text trailer)
{
    const char *body_end = trailer.at + 1;
    int64_t checksum;
    return body_end - start->body == start->body_length && take_literal(&trailer, "\00110=") &&
           take_digits(&trailer, CHECKSUM_DIGITS, &checksum) == CHECKSUM_DIGITS &&
           checksum == checksum_of(start->at, body_end);
}

/* Each of the next two functions takes the message that begins at `start`, and moves `unread` past what it has used.
 * If more bytes are needed, it leaves `unread` at the start. */

/* Split only the first HEAD_BYTES of a message that is too large, so that it can be rejected by its type and number. The
 * search for the next start then skips its body. */
static int take_oversized(const struct splitter *splitter, const struct start *start, struct text *unread)
{
    if (unread->end - start->body < HEAD_BYTES)
        return 1;
    const char *last_delimiter = start->body + HEAD_BYTES - 1;
    while (*last_delimiter != SOH) /* There is one just before the body. */
        last_delimiter--;
    unread->at = start->body;
    return add_message(splitter, start, last_delimiter);
}

static int take_message(const struct splitter *splitter, const struct start *start, struct text *unread)
{
    Py_ssize_t received = unread->end - start->body;
    Py_ssize_t received_max = splitter->body_bytes_max + TRAILER_BYTES_MAX;
    if (received < start->body_length)
        return 1;
    /* Search for the trailer from where the body should end. If the length was too small, it comes later. But give
     * up once even the largest message would have ended. */
    int must_have_ended = received >= received_max;
    struct text tail = {start->body + start->body_length - 1, must_have_ended ? start->body + received_max : unread->end};
    struct text trailer;
    if (find_trailer(tail, &trailer)) {
        unread->at = trailer.end;
        return is_intact(start, trailer) ? add_message(splitter, start, trailer.at) : add_garbled(splitter);
    }
    if (!must_have_ended)
        return 1;
    unread->at = start->body + splitter->body_bytes_max;
    return add_garbled(splitter);
}

/* Take all complete messages. Afterwards, `unread` is what may still become part of a message. */
static int take_messages(const struct splitter *splitter, struct text *unread)
{
    struct start start;
    while (find_start(*unread, &start)) {
        unread->at = start.at;
        int is_oversized = start.body_length > splitter->body_bytes_max;
        int succeeded = is_oversized ? take_oversized(splitter, &start, unread) : take_message(splitter, &start, unread);
        if (!succeeded)
            return 0;
        if (unread->at == start.at)
            return 1; /* The message is incomplete. */
    }
    /* There is no complete start, but the last bytes may be the beginning of one. */
    if (length_of(*unread) > START_BYTES_MAX)
        unread->at = unread->end - START_BYTES_MAX;
    return 1;
}

static PyObject *split_fix(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    struct splitter splitter;
    const char *bytes;
    Py_ssize_t length;
    if (!PyArg_ParseTuple(arguments, "y#O!nOO", &bytes, &length, &PyDict_Type, &splitter.data_tags,
                          &splitter.body_bytes_max, &splitter.frame, &splitter.invalid))
        return NULL;
    splitter.frames = PyList_New(0);
    struct text unread = {bytes, bytes + length};
    PyObject *result = NULL;
    if (splitter.frames && take_messages(&splitter, &unread))
        result = Py_BuildValue("Oy#", splitter.frames, unread.at, length_of(unread));
    Py_XDECREF(splitter.frames);
    return result;
}

static PyMethodDef functions[] = {
    {"split_fix", split_fix, METH_VARARGS,
     "(bytes, data_tags, body_bytes_max, Frame, invalid): the frames, with None for each garbled one, and the bytes that "
     "belong in front of the next ones."},
    {0},
};

int add_fix_splitting(PyObject *module) { return PyModule_AddFunctions(module, functions) == 0; }
