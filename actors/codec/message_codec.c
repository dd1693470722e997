/* Decodes and encodes messages as msgpack maps, for the classes and values that message_codec.h describes.
 *
 * A codec lists the fields of one class, each with its encoded name and the offset of its slot. To decode, it makes
 * an instance without calling `__init__`, as msgspec does, and stores each value straight into its slot. The names
 * usually come in the codec's own order, so each is found by one comparison.
 *
 * Invariant: the bytes and the values are exactly those that msgspec would give. A function that meets anything else
 * *declines*: it returns NULL or 0 without an exception, and the caller passes the whole message to msgspec, which
 * also words any error.
 *
 * A *head* is the first byte of a msgpack value. A short map has the head 0x80 plus its number of entries, and a
 * short string 0xa0 plus its length. A field's `holds` has a bit for each kind of scalar that it takes, `lists`
 * says in how many lists its values are nested, and `form` is not 0 if they are more than scalars (typed_values.c).
 *
 * The file has four parts: reading, writing, checking an actor's fields, and the Python class `MessageCodec`. Other C
 * calls the `codec_` functions directly. The methods of the class wrap them, and return None to decline.
 */
#include "message_codec.h"

#include <structmember.h>

#include "default_marks.h"
#include "extension_values.h"
#include "message_base.h"
#include "msgpack_reader.h"
#include "msgpack_writer.h"

/* Reading */

/* Read a scalar of one of the kinds in `holds`, or decline. */
static inline PyObject *read_value(struct reader *reader, unsigned int holds)
{
    const uint8_t *head_at = next(reader, 1);
    if (!head_at)
        return NULL;
    uint8_t head = *head_at;
    if (head == 0xc0) /* nil */
        return holds & HOLDS_NONE ? Py_NewRef(Py_None) : NULL;
    if (head == 0xc2 || head == 0xc3) /* false, true */
        return holds & HOLDS_BOOL ? PyBool_FromLong(head & 1) : NULL;
    if (head == 0xcb) /* float 64 */
        return holds & HOLDS_FLOAT ? read_float(reader) : NULL;
    PyObject *value = NULL;
    if (holds & HOLDS_STR)
        value = read_str(reader, head);
    if (!value && holds & HOLDS_INT)
        value = read_int(reader, head);
    if (!value && holds & HOLDS_BYTES)
        value = read_bytes(reader, head);
    return value;
}

/* Read a field's value, which is nested in this many lists. */
static PyObject *read_nested(const struct message_codec *codec, const struct codec_field *field, struct reader *reader,
                             unsigned int lists)
{
    if (!lists) {
        /* None (0xc0) is a scalar, even in a field that has a form. */
        if (field->form && reader->at < reader->end && *reader->at != 0xc0)
            return read_typed(reader, field->form, &codec->typed[field - codec->fields]);
        return read_value(reader, field->holds);
    }
    const uint8_t *head = next(reader, 1);
    uint64_t count;
    if (!head || !next_array(reader, *head, &count))
        return NULL;
    PyObject *list = PyList_New((Py_ssize_t)count);
    int has_scalar_items = lists == 1 && !field->form;
    for (uint64_t at = 0; list && at < count; at++) {
        PyObject *item = has_scalar_items ? read_value(reader, field->holds) : read_nested(codec, field, reader, lists - 1);
        if (item)
            PyList_SET_ITEM(list, (Py_ssize_t)at, item);
        else
            Py_CLEAR(list);
    }
    return list;
}

PyObject *read_field(const struct message_codec *codec, const struct codec_field *field, struct reader *reader)
{
    return read_nested(codec, field, reader, field->lists);
}

/* Like `read_name`, for a name that carries a mark. A sender marks an argument that holds its default
 * (default_marks.h). A renamed field is left to Python, since it depends on the cluster version whether a former name
 * is recognized when it has a mark. */
static const struct codec_field *read_marked_name(const struct message_codec *codec, struct reader *reader, size_t expected)
{
    uint64_t length;
    const uint8_t *name = next_marked_name(reader, &length);
    for (size_t at = expected; name && at < expected + codec->count; at++) {
        const struct codec_field *field = &codec->fields[at < codec->count ? at : at - codec->count];
        if (field->name_bytes == 1 + length && are_equal(name, field->name + 1, (size_t)length))
            return field->is_renamed ? NULL : field;
    }
    return NULL;
}

/* Read a field's name, and return that field, or NULL if the class has none of that name. The search begins at the
 * field with the index `expected`, and wraps around. */
static const struct codec_field *read_name(const struct message_codec *codec, struct reader *reader, size_t expected)
{
    if (reader->at < reader->end && *reader->at == MARKED_NAME_HEAD)
        return read_marked_name(codec, reader, expected);
    for (size_t at = expected; at < expected + codec->count; at++) {
        const struct codec_field *field = &codec->fields[at < codec->count ? at : at - codec->count];
        if ((size_t)(reader->end - reader->at) >= field->name_bytes &&
            are_equal(reader->at, field->name, field->name_bytes)) {
            reader->at += field->name_bytes;
            return field;
        }
    }
    return NULL;
}

/* Read a msgpack map into the slots of an empty message, and give the missing fields their defaults. It declines a
 * repeated field, and a missing one without a default. */
static int read_fields(const struct message_codec *codec, struct reader *reader, PyObject *message)
{
    const uint8_t *head = next(reader, 1);
    /* The head must be that of a short map, with no more entries than the class has fields. */
    if (!head || *head < 0x80 || *head > (0x80 | codec->count))
        return 0;
    size_t present = *head & 0x0f;
    for (size_t at = 0; at < present; at++) {
        const struct codec_field *field = read_name(codec, reader, at);
        if (!field)
            return 0;
        PyObject **slot = field_address(message, field);
        if (*slot) /* the field is repeated */
            return 0;
        int is_scalar = !field->form && !field->lists;
        *slot = is_scalar ? read_value(reader, field->holds) : read_field(codec, field, reader);
        if (!*slot)
            return 0;
    }
    if (present == codec->count)
        return 1;
    for (size_t at = 0; at < codec->count; at++) {
        PyObject **slot = field_address(message, &codec->fields[at]);
        if (!*slot)
            *slot = Py_XNewRef(codec->fields[at].default_value);
        if (!*slot) /* the field has no default */
            return 0;
    }
    return 1;
}

/* Read one message. `is_last` says that no bytes may follow it. */
static inline PyObject *read_message(const struct message_codec *codec, struct reader *reader, int is_last)
{
    PyObject *message = empty_message(codec->class, codec->type);
    if (message && (!read_fields(codec, reader, message) || (is_last && reader->at != reader->end))) {
        Py_CLEAR(message); /* this also releases the fields that were read */
        /* An error about a value, such as invalid UTF-8, only declines the message. msgspec will raise it again. */
        if (PyErr_Occurred() && PyErr_ExceptionMatches(PyExc_Exception) && !PyErr_ExceptionMatches(PyExc_MemoryError))
            PyErr_Clear();
    }
    return message;
}

PyObject *codec_decode(const struct message_codec *codec, const uint8_t *body, size_t length)
{
    return read_message(codec, &(struct reader){body, body + length}, 1);
}

/* Step over a name, marked or not, on the assumption that it is this field's. */
static int skip_name(struct reader *reader, const struct codec_field *field)
{
    uint64_t length;
    return next_marked_name(reader, &length) || next(reader, field->name_bytes);
}

/* Hash those values of a body that could be keys of the type `kind`, without decoding the message. This assumes that
 * the fields come in the codec's order, and stops at the first value that is no scalar. */
size_t codec_hashes(const struct message_codec *codec, const uint8_t *body, size_t length, unsigned int kind,
                    unsigned int key_kind, uint64_t hashes[CODEC_FIELDS_MAX])
{
    struct reader reader = {body, body + length};
    size_t count = 0;
    next(&reader, 1); /* skip the head of the map */
    for (size_t at = 0; at < codec->count && skip_name(&reader, &codec->fields[at]) && next(&reader, 1); at++) {
        uint8_t head = reader.at[-1];
        uint64_t number, size = sizeof number;
        unsigned int field_kind;
        const void *bytes = &number;
        /* Skip None, false, true and floats, which cannot be keys. */
        if (head == 0xc0 || head == 0xc2 || head == 0xc3 || (head == 0xcb && next(&reader, 8)))
            continue;
        if (next_int(&reader, head, &number))
            field_kind = KEY_INT;
        else if ((bytes = next_str(&reader, head, &size)))
            field_kind = KEY_STR;
        else if ((bytes = next_bytes(&reader, head, &size)))
            field_kind = KEY_BYTES;
        else
            break;
        if (field_kind == kind) {
            struct key key;
            make_key(&key, key_kind, bytes, (uint32_t)size);
            hashes[count++] = key.hash;
        }
    }
    return count;
}

/* Writing */

size_t codec_encode_within(const struct message_codec *codec, PyObject *message, uint8_t *text, size_t capacity,
                           enum integers integers)
{
    uint8_t *at = text;
    const uint8_t *end = text + capacity;
    *at++ = (uint8_t)(0x80 | codec->count);
    for (size_t field_at = 0; field_at < codec->count; field_at++) {
        const struct codec_field *field = &codec->fields[field_at];
        if (!write_name(&at, end, field) ||
            !write_field_value(&at, end, codec, field_at, *field_address(message, field), integers))
            return 0;
    }
    return (size_t)(at - text);
}

/* Checking */

/* Check that one field of an actor holds a value of its declared type, or return 0 with an exception. An integer in a
 * field for floats is replaced by a float, as a snapshot would replace it. */
static int check_field(const struct codec_field *field, PyObject **slot)
{
    const char *name = (const char *)field->name + 1;
    PyObject *value = *slot;
    unsigned int kind = value ? kind_of(value) : 0;
    if (kind == HOLDS_INT && !(field->holds & HOLDS_INT) && field->holds & HOLDS_FLOAT) {
        double number = PyLong_AsDouble(value);
        PyObject *new_float = PyErr_Occurred() ? NULL : PyFloat_FromDouble(number);
        if (!new_float)
            return 0;
        *slot = new_float;
        Py_DECREF(value);
        return 1;
    }
    if (!value) {
        PyErr_Format(PyExc_AttributeError, "%s is missing, and a snapshot needs it", name);
        return 0;
    }
    if (!(kind & field->holds)) {
        PyErr_Format(PyExc_TypeError, "%s holds a value of %R, which is not of its declared type", name, Py_TYPE(value));
        return 0;
    }
    return 1;
}

int codec_check(const struct message_codec *codec, PyObject *actor)
{
    for (size_t at = 0; at < codec->count; at++)
        if (!check_field(&codec->fields[at], field_address(actor, &codec->fields[at])))
            return 0;
    return 1;
}

/* The class */

static int is_table_and_function(PyObject *pair)
{
    return PyTuple_Check(pair) && PyTuple_GET_SIZE(pair) == 2 && PyDict_Check(PyTuple_GET_ITEM(pair, 0));
}

/* Return whether a field's `read` and `write` are the kinds of objects that its form needs. */
static int fits_form(uint8_t form, const struct typed_field *field)
{
    if (form == FORM_PLAIN || form > FORM_LIST)
        return 0;
    if (form == FORM_ENUM) /* the members, by their values */
        return PyDict_Check(field->read);
    if (form == FORM_ANY)
        return is_table_and_function(field->read) && is_table_and_function(field->write);
    if (form == FORM_MODEL && !PyLong_Check(field->write)) /* a bit for each field that has a default */
        return 0;
    if (form >= FORM_RECORD) /* a codec for the field's class */
        return Py_TYPE(field->read) == message_codec_type && ((struct message_codec *)field->read)->type == field->type;
    return 1;
}

/* Record how a field that is not a scalar is read and written. `description` is a `Typed` of message_codec.py: the
 * tuple (form, class, what reads it, what writes it). */
static int set_form(struct message_codec *codec, size_t at, PyObject *description)
{
    struct typed_field *field = &codec->typed[at];
    uint8_t form;
    if (!PyArg_Parse(description, "(bO!OO)", &form, &PyType_Type, &field->type, &field->read, &field->write))
        return 0;
    if (!PyTuple_Check(description) || !fits_form(form, field)) {
        PyErr_SetString(PyExc_TypeError, "a form is its number, its class, what reads it and what writes it");
        return 0;
    }
    field->owned = Py_NewRef(description);
    codec->fields[at].form = form;
    codec->has_forms = 1;
    return 1;
}

/* Add a field to a codec. `layout` is (name, HOLDS_ bits[, depth of lists[, default]]). The dicts `forms` and
 * `written_names` are keyed by the field's name, and may be NULL. A renamed field has an entry in `written_names`,
 * since messages keep its oldest name. */
static int add_field(struct message_codec *codec, PyObject *layout, PyObject *forms, PyObject *written_names)
{
    const char *name;
    struct codec_field *field = &codec->fields[codec->count];
    if (!PyArg_ParseTuple(layout, "sI|IO", &name, &field->holds, &field->lists, &field->default_value))
        return 0;
    PyObject *oldest_name = written_names ? PyDict_GetItemString(written_names, name) : NULL;
    const char *written = oldest_name ? PyUnicode_AsUTF8AndSize(oldest_name, NULL) : name;
    if (!written)
        return 0;
    size_t length = strlen(written);
    if (length > 31) {
        PyErr_SetString(PyExc_ValueError, "a name has at most 31 bytes");
        return 0;
    }
    field->name[0] = (uint8_t)(0xa0 | length);
    memcpy(field->name + 1, written, length);
    field->name_bytes = 1 + length;
    field->is_renamed = oldest_name != NULL;
    Py_XINCREF(field->default_value);
    codec->has_forms |= field->lists != 0;
    size_t at = codec->count++;
    if (!codec->is_in_dict) {
        field->offset = slot_offset(codec->type, name);
        if (!field->offset)
            return 0;
    }
    codec->typed[at].name = PyUnicode_InternFromString(name);
    if (!codec->typed[at].name)
        return 0;
    PyObject *description = forms ? PyDict_GetItem(forms, codec->typed[at].name) : NULL;
    return !description || set_form(codec, at, description);
}

/* Construct a MessageCodec. `Py_tp_doc` below lists the arguments. */
static PyObject *codec_new(PyTypeObject *type, PyObject *arguments, PyObject *names)
{
    (void)names;
    PyObject *class, *fields, *forms = NULL, *written_names = NULL;
    int is_in_dict = 0;
    if (!PyArg_ParseTuple(arguments, "O!O!|O!pO!", &PyType_Type, &class, &PyTuple_Type, &fields, &PyDict_Type, &forms,
                          &is_in_dict, &PyDict_Type, &written_names))
        return NULL;
    if (PyTuple_Size(fields) > CODEC_FIELDS_MAX) {
        PyErr_SetString(PyExc_ValueError, "too many fields");
        return NULL;
    }
    struct message_codec *codec = new_instance(type);
    if (!codec)
        return NULL;
    Py_INCREF(class);
    codec->type = (PyTypeObject *)class;
    codec->class = message_class_of(codec->type);
    codec->is_in_dict = is_in_dict;
    for (Py_ssize_t at = 0; at < PyTuple_Size(fields); at++) {
        PyObject *layout = PyTuple_GetItem(fields, at);
        if (!PyTuple_Check(layout) || !add_field(codec, layout, forms, written_names)) {
            if (!PyErr_Occurred())
                PyErr_SetString(PyExc_TypeError, "a field is a name and what it holds");
            Py_DECREF((PyObject *)codec);
            return NULL;
        }
    }
    return (PyObject *)codec;
}

/* Return 1 if the codec's class keeps its fields in slots, and otherwise 0 with an exception. */
static int require_slots(PyObject *self)
{
    if (((struct message_codec *)self)->is_in_dict)
        PyErr_SetString(PyExc_TypeError, "a class without slots can only be a field of a message");
    return !((struct message_codec *)self)->is_in_dict;
}

static PyObject *decode(PyObject *self, PyObject *body)
{
    Py_ssize_t length;
    const uint8_t *bytes = require_slots(self) ? bytes_of(body, &length) : NULL;
    PyObject *message = bytes ? codec_decode((struct message_codec *)self, bytes, (size_t)length) : NULL;
    return message || PyErr_Occurred() ? message : Py_NewRef(Py_None);
}

/* Decode a msgpack array of messages into a list. An empty array is declined. */
static PyObject *decode_all(PyObject *self, PyObject *payload)
{
    Py_buffer view;
    if (!require_slots(self) || PyObject_GetBuffer(payload, &view, PyBUF_SIMPLE) < 0)
        return NULL;
    struct reader reader = {view.buf, (const uint8_t *)view.buf + view.len};
    const uint8_t *head = next(&reader, 1);
    uint64_t count = head ? *head & 0x0f : 0;
    /* Accept a short array, or one with a count of 16 bits. */
    int is_array = head && (*head >> 4 == 9 || (*head == 0xdc && next_number(&reader, 2, &count)));
    PyObject *list = is_array && count ? PyList_New(0) : NULL;
    for (uint64_t at = 0; list && at < count; at++) {
        int is_last = at + 1 == count;
        PyObject *message = read_message((struct message_codec *)self, &reader, is_last);
        if (!message || PyList_Append(list, message) < 0)
            Py_CLEAR(list);
        Py_XDECREF(message);
    }
    PyBuffer_Release(&view);
    return list || PyErr_Occurred() ? list : Py_NewRef(Py_None);
}

/* Return the body of a message, or None to decline it. `integers` says whether an integer in a field for a float or a
 * Decimal is written as it was given, or as the declared type. */
static PyObject *encode_in_slots(PyObject *self, PyObject *message, enum integers integers)
{
    struct message_codec *codec = (struct message_codec *)self;
    uint8_t text[CODEC_REPLY_BYTES];
    if (Py_TYPE(message) != codec->type) {
        PyErr_SetString(PyExc_TypeError, "a message of another class");
        return NULL;
    }
    if (!require_slots(self))
        return NULL;
    size_t length = codec_encode_within(codec, message, text, sizeof text, integers);
    return length ? bytes_from(text, length) : Py_NewRef(Py_None);
}

static PyObject *encode(PyObject *self, PyObject *message)
{
    return encode_in_slots(self, message, AS_GIVEN);
}

static PyObject *encode_declared(PyObject *self, PyObject *message)
{
    return encode_in_slots(self, message, AS_DECLARED);
}

/* Return None to decline a call from Python. An error about a value is cleared, since Python raises it again with
 * more to say. Any other, such as an interrupt, stays set, and the result is NULL. */
static PyObject *declined(void)
{
    if (PyErr_Occurred() && (!PyErr_ExceptionMatches(PyExc_Exception) || PyErr_ExceptionMatches(PyExc_MemoryError)))
        return NULL;
    PyErr_Clear();
    Py_RETURN_NONE;
}

/* Write a message, and return its length, or 0 to decline. If the message is a model, its codec has no slots, and
 * describes the whole model as its only field. */
static size_t write_whole(const struct message_codec *codec, PyObject *message, uint8_t *text, size_t capacity, enum integers integers)
{
    if (!codec->is_in_dict)
        return Py_TYPE(message) == codec->type ? codec_encode_within(codec, message, text, capacity, integers) : 0;
    uint8_t *at = text;
    int is_written = codec->count == 1 && write_field_value(&at, text + capacity, codec, 0, message, integers);
    return is_written ? (size_t)(at - text) : 0;
}

/* encode_with(message, function, as_declared): like `encode`, but also for a model, a large message and datetimes
 * outside of UTC. The function converts those datetimes. It reaches extension_values.c through the global
 * `local_time_function`, which is set for the length of this call. */
static PyObject *encode_with(PyObject *self, PyObject *const *arguments, Py_ssize_t count)
{
    enum { LARGE_BYTES = 1 << 20 }; /* only the pages that are written cost anything */
    if (count != 3)
        return PyErr_Format(PyExc_TypeError, "it takes a message, a form and whether to convert");
    const struct message_codec *codec = (struct message_codec *)self;
    enum integers integers = arguments[2] == Py_True ? AS_DECLARED : AS_GIVEN;
    PyObject *former_function = local_time_function;
    local_time_function = arguments[1] == Py_None ? NULL : arguments[1];
    uint8_t small[CODEC_REPLY_BYTES], *large = NULL;
    size_t length = write_whole(codec, arguments[0], small, sizeof small, integers);
    if (!length && !PyErr_Occurred()) {
        /* A writer does not say why it has declined, so try again in case the buffer was too small. */
        large = PyMem_Malloc(LARGE_BYTES);
        if (large)
            length = write_whole(codec, arguments[0], large, LARGE_BYTES, integers);
    }
    local_time_function = former_function;
    PyObject *body = length ? bytes_from(large ? large : small, length) : declined();
    PyMem_Free(large);
    return body;
}

/* Read a message that takes up all of the reader's bytes. As in `write_whole`, it may be a model. */
static PyObject *read_whole(const struct message_codec *codec, struct reader *reader)
{
    if (!codec->is_in_dict)
        return read_message(codec, reader, 1);
    PyObject *message = codec->count == 1 ? read_field(codec, &codec->fields[0], reader) : NULL;
    if (reader->at != reader->end)
        Py_CLEAR(message);
    return message;
}

/* decode_with(body, function): the counterpart of `encode_with`. */
static PyObject *decode_with(PyObject *self, PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2)
        return PyErr_Format(PyExc_TypeError, "it takes a body and a function");
    Py_buffer view;
    if (PyObject_GetBuffer(arguments[0], &view, PyBUF_SIMPLE) < 0)
        return declined();
    PyObject *former_function = local_time_function;
    local_time_function = arguments[1] == Py_None ? NULL : arguments[1];
    PyObject *message = read_whole((struct message_codec *)self, &(struct reader){view.buf, (const uint8_t *)view.buf + view.len});
    local_time_function = former_function;
    PyBuffer_Release(&view);
    return message ? message : declined();
}

static PyObject *check(PyObject *self, PyObject *actor)
{
    struct message_codec *codec = (struct message_codec *)self;
    if (Py_TYPE(actor) != codec->type) {
        PyErr_SetString(PyExc_TypeError, "an actor of another class");
        return NULL;
    }
    return require_slots(self) && codec_check(codec, actor) ? Py_NewRef(Py_None) : NULL;
}

/* Return whether a message may hold a container, at any depth. `Any` and models count as containers. */
static int has_containers(const struct message_codec *codec)
{
    for (size_t at = 0; at < codec->count; at++) {
        const struct codec_field *field = &codec->fields[at];
        if (field->lists || field->form == FORM_ANY || field->form > FORM_RECORD ||
            (field->form == FORM_RECORD && has_containers((struct message_codec *)codec->typed[at].read)))
            return 1;
    }
    return 0;
}

static PyObject *get_has_containers(PyObject *self, void *unused)
{
    (void)unused;
    return PyBool_FromLong(has_containers((struct message_codec *)self));
}

static int traverse(PyObject *self, visitproc visit, void *arg)
{
    Py_VISIT(Py_TYPE(self));
    struct message_codec *codec = (struct message_codec *)self;
    Py_VISIT((PyObject *)codec->type);
    for (size_t at = 0; at < codec->count; at++)
        Py_VISIT(codec->typed[at].owned);
    return 0;
}

static int clear(PyObject *self)
{
    (void)self; /* nothing is cleared: the class may still be used while its reference cycle is collected */
    return 0;
}

static void end(PyObject *self)
{
    PyObject_GC_UnTrack(self);
    struct message_codec *codec = (struct message_codec *)self;
    for (size_t at = 0; at < codec->count; at++) {
        Py_XDECREF(codec->fields[at].default_value);
        Py_XDECREF(codec->typed[at].name);
        Py_XDECREF(codec->typed[at].owned);
    }
    Py_XDECREF((PyObject *)codec->type);
    end_instance(self);
}

static PyMethodDef methods[] = {
    {"decode", decode, METH_O, "The message with this body; None: it is left to msgspec."},
    {"decode_all", decode_all, METH_O, "The instances in this array; None: it is left to msgspec."},
    {"encode", encode, METH_O, "The body of a message; None: it is left to msgspec."},
    {"encode_declared", encode_declared, METH_O, "As `encode`, but an integer becomes the declared float or Decimal."},
    {"encode_with", (PyCFunction)(void (*)(void))encode_with, METH_FASTCALL,
     "(message, the form of its local datetimes or None, as declared): as `encode`, for a message of any usual size."},
    {"decode_with", (PyCFunction)(void (*)(void))decode_with, METH_FASTCALL,
     "(body, the function that reads a local datetime or None): as `decode`."},
    {"check", check, METH_O, "Raise if a field of this actor holds what a snapshot cannot keep."},
    {NULL, NULL, 0, NULL},
};

static PyGetSetDef attributes[] = {
    {"has_containers", get_has_containers, NULL, "Whether a field holds a list, a tuple or a dict, at any depth.", NULL},
    {NULL, NULL, NULL, NULL, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "(class, ((field, what it holds[, lists[, default]]), ...) in the map's order[, {field: form}[, whether "
                "the fields are in a __dict__[, {field: its name in the map}]]]): reads and writes its messages."},
    {Py_tp_new, codec_new},
    {Py_tp_dealloc, end},
    {Py_tp_traverse, traverse},
    {Py_tp_clear, clear},
    {Py_tp_methods, methods},
    {Py_tp_getset, attributes},
    {0, NULL},
};

PyTypeObject *message_codec_type;
PyType_Spec message_codec_spec = {
    .name = "leftfold.actors._native.MessageCodec",
    .basicsize = sizeof(struct message_codec),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_GC | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = parts,
};
