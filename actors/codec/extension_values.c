/* Reads and writes three kinds of values for which leftfold extends msgspec's format; see extension_values.h.
 *
 * - A pydantic model is a map of its fields. It also remembers which optional fields were given to its constructor,
 *   so a last entry `__given__` lists their names.
 * - A value under `Any` has no declared type to be decoded by. If MessagePack lacks its class, as for a Decimal, it
 *   travels as a `Typed`: the name of the class, and the value's text.
 * - A datetime outside of UTC keeps its zone, if the app asks for that.
 *
 * As in typed_values.c, only the usual cases are handled. A reader declines with NULL and a writer with 0, and
 * Python then takes the whole message.
 *
 * In MessagePack, a value's first byte, its *head*, gives its type, and often its length. An *extension* is a run of
 * bytes with a type code that leftfold chooses. A reader takes bytes with the `next...` functions (msgpack_reader.h).
 * A writer appends at `*at`, moves that pointer, and never passes `end` (msgpack_writer.h). A variable named
 * `new_...` owns its reference.
 *
 * The file begins with the framing of extensions, and then has one section for each of the three kinds.
 */
#include "extension_values.h"

#include "local_times.h"
#include "msgpack_writer.h"
#include "shape.h"

/* The codes of `Given` and `Typed` in extensions.py. */
enum { GIVEN_CODE = 33, TYPED_CODE = 34 };
static const uint8_t GIVEN_NAME[] = "\xa9__given__";
enum { GIVEN_NAME_BYTES = sizeof GIVEN_NAME - 1 };

/* The Python function that converts a datetime outside of UTC from or to its bytes, or NULL to decline them. */
_Thread_local PyObject *local_time_function;

static PyObject *name_dict, *name_fields_set, *name_extra, *name_private, *name_offset, *name_decimal;

int prepare_extension_values(void)
{
    return (name_dict = PyUnicode_InternFromString("__dict__")) &&
           (name_fields_set = PyUnicode_InternFromString("__pydantic_fields_set__")) &&
           (name_extra = PyUnicode_InternFromString("__pydantic_extra__")) &&
           (name_private = PyUnicode_InternFromString("__pydantic_private__")) &&
           (name_decimal = PyUnicode_InternFromString("Decimal")) &&
           (name_offset = PyUnicode_InternFromString("utcoffset"));
}

/* Extensions */

/* Point `content` at the data of an extension that has this code. */
static int next_extension(struct reader *reader, uint8_t head, uint8_t code, struct reader *content)
{
    uint64_t length = 0;
    /* These heads stand for the lengths 1, 2, 4, 8 and 16. After 0xc7 and 0xc8, the length follows in 1 or 2 bytes. */
    if (head >= 0xd4 && head <= 0xd8) {
        length = (uint64_t)1 << (head - 0xd4);
    } else if (head == 0xc7 || head == 0xc8) {
        if (!next_number(reader, head == 0xc7 ? 1 : 2, &length))
            return 0;
    } else {
        return 0;
    }
    const uint8_t *start = next(reader, 1 + (size_t)length);
    if (!start || *start != code)
        return 0;
    *content = (struct reader){start + 1, reader->at};
    return 1;
}

/* Write a MessagePack extension. If its length is 1, 2, 4, 8 or 16, the first byte says so. */
static int write_extension(uint8_t **at, const uint8_t *end, uint8_t code, const uint8_t *content, size_t length)
{
    uint8_t fixed_head = 0;
    for (uint8_t power = 0; power <= 4; power++)
        if (length == (size_t)1 << power)
            fixed_head = (uint8_t)(0xd4 + power);
    int has_head = fixed_head ? write_number(at, end, fixed_head, 0, 0) : write_length(at, end, 0xc7, length);
    return has_head && write_number(at, end, code, 0, 0) && write_run(at, end, content, length);
}

/* Models (fields/models.py). `field->read` is the codec of the model's fields, and `field->write` is an int with a bit
 * for each field that has a default. */

static inline int is_optional(unsigned long optional, size_t field_number) { return (int)(optional >> field_number & 1); }

/* Count the entries in a model's map: its fields, and `__given__` if any field is optional. */
static inline size_t count_entries(const struct message_codec *codec, unsigned long optional)
{
    return optional ? codec->count + 1 : codec->count;
}

/* If these bytes come next, skip them and return 1. */
static int next_is(struct reader *reader, const uint8_t *bytes, size_t length)
{
    if ((size_t)(reader->end - reader->at) < length || !are_equal(reader->at, bytes, length))
        return 0;
    reader->at += length;
    return 1;
}

/* Read the entry `__given__`, an extension that holds an array of names, and add those names to a set. They must be
 * those of optional fields, in the order of the class. */
static int read_given(struct reader *reader, const struct message_codec *codec, unsigned long optional, PyObject *names)
{
    struct reader content;
    const uint8_t *head = next_is(reader, GIVEN_NAME, GIVEN_NAME_BYTES) ? next(reader, 1) : NULL;
    if (!head || !next_extension(reader, *head, GIVEN_CODE, &content))
        return 0;
    uint64_t left;
    head = next(&content, 1);
    if (!head || !next_array(&content, *head, &left))
        return 0;
    for (size_t number = 0; left && number < codec->count; number++) {
        const struct codec_field *field = &codec->fields[number];
        if (!is_optional(optional, number) || !next_is(&content, field->name, field->name_bytes))
            continue;
        if (PySet_Add(names, codec->typed[number].name) < 0)
            return 0;
        left--;
    }
    return !left && content.at == content.end;
}

/* Make a model without validating it, from its `__dict__` and the set of the names that were given. */
static PyObject *new_model(PyTypeObject *type, PyObject *fields, PyObject *names)
{
    PyObject *model = PyType_GenericAlloc(type, 0);
    if (model && (PyObject_GenericSetAttr(model, name_fields_set, names) < 0 || PyObject_GenericSetAttr(model, name_dict, fields) < 0 ||
                  PyObject_GenericSetAttr(model, name_extra, Py_None) < 0 || PyObject_GenericSetAttr(model, name_private, Py_None) < 0))
        Py_CLEAR(model);
    return model;
}

PyObject *read_model(struct reader *reader, uint8_t head, const struct typed_field *field)
{
    const struct message_codec *codec = (const struct message_codec *)field->read;
    unsigned long optional = PyLong_AsUnsignedLongMask(field->write);
    /* Expect a short map, whose head is 0x80 with the number of entries in its low bits. */
    if (head != (0x80 | count_entries(codec, optional)))
        return NULL;
    PyObject *new_fields = PyDict_New(), *new_names = PySet_New(NULL);
    int done = new_fields && new_names;
    for (size_t number = 0; done && number < codec->count; number++) {
        const struct codec_field *part = &codec->fields[number];
        PyObject *name = codec->typed[number].name;
        PyObject *new_value = next_is(reader, part->name, part->name_bytes) ? read_field(codec, part, reader) : NULL;
        done = new_value && PyDict_SetItem(new_fields, name, new_value) == 0;
        if (done && !is_optional(optional, number)) /* a required field always counts as given */
            done = PySet_Add(new_names, name) == 0;
        Py_XDECREF(new_value);
    }
    if (done && optional)
        done = read_given(reader, codec, optional, new_names);
    PyObject *model = done ? new_model(codec->type, new_fields, new_names) : NULL;
    Py_XDECREF(new_names);
    Py_XDECREF(new_fields);
    return model;
}

/* Write the entry `__given__` of a model. `optional` has a bit for each field with a default. */
static int write_given(uint8_t **at, const uint8_t *end, const struct message_codec *codec, unsigned long optional, PyObject *model)
{
    uint8_t content[1 + CODEC_FIELDS_MAX * sizeof codec->fields[0].name], *content_at = content + 1;
    content[0] = 0x90; /* an empty msgpack array, whose count grows below */
    PyObject *new_names = PyObject_GenericGetAttr(model, name_fields_set);
    int done = new_names && PySet_Check(new_names);
    for (size_t number = 0; done && number < codec->count; number++) {
        if (!is_optional(optional, number))
            continue;
        int is_given = PySet_Contains(new_names, codec->typed[number].name);
        if (is_given < 0) {
            done = 0;
        } else if (is_given) {
            done = write_name(&content_at, content + sizeof content, &codec->fields[number]);
            content[0]++;
        }
    }
    Py_XDECREF(new_names);
    return done && write_run(at, end, GIVEN_NAME, GIVEN_NAME_BYTES) &&
           write_extension(at, end, GIVEN_CODE, content, (size_t)(content_at - content));
}

int write_model(uint8_t **at, const uint8_t *end, const struct typed_field *field, PyObject *model, enum integers integers)
{
    const struct message_codec *codec = (const struct message_codec *)field->read;
    unsigned long optional = PyLong_AsUnsignedLongMask(field->write);
    PyObject *new_fields = PyObject_GenericGetDict(model, NULL);
    int done = new_fields && write_map_head(at, end, count_entries(codec, optional));
    for (size_t number = 0; done && number < codec->count; number++) {
        PyObject *value = PyDict_GetItemWithError(new_fields, codec->typed[number].name);
        done = write_name(at, end, &codec->fields[number]) && write_field_value(at, end, codec, number, value, integers);
    }
    Py_XDECREF(new_fields);
    return done && (!optional || write_given(at, end, codec, optional, model));
}

/* Values under `Any` (fields/untyped_values.py).
 *
 * `field->read` is a pair of a dict and a function, and so is `field->write`. The dicts have the classes that travel as
 * a `Typed` with a text, by name and the other way round. The functions are msgspec's, and convert from and to that text. */

/* Deeper values are left to Python, which enforces the real limit. */
enum { UNTYPED_DEPTH_MAX = 32 };

/* Most dicts repeat a few keys. This cache holds the latest short ASCII key for each hash, which saves creating and
 * hashing the same str again. */
enum { SHARED_KEYS = 256, SHARED_KEY_BYTES_MAX = 31 };
static PyObject *shared_keys[SHARED_KEYS];

static inline int is_short_str(uint8_t head) { return head >= 0xa0 && head <= 0xbf; }

/* Read a key of a dict, which is a str or an int. */
static PyObject *read_key(struct reader *reader)
{
    const uint8_t *head = next(reader, 1);
    if (!head)
        return NULL;
    uint64_t length;
    const uint8_t *text = next_str(reader, *head, &length);
    if (!text) /* either a str is cut off, or this is no str */
        return is_short_str(*head) ? NULL : read_int(reader, *head);
    size_t hash = 0;
    for (size_t at = 0; at < length && at < SHARED_KEY_BYTES_MAX; at++)
        hash = 31 * hash + text[at];
    PyObject **shared = &shared_keys[hash % SHARED_KEYS];
    if (*shared && (uint64_t)PyUnicode_GET_LENGTH(*shared) == length && are_equal(PyUnicode_DATA(*shared), text, (size_t)length))
        return Py_NewRef(*shared);
    PyObject *key = PyUnicode_DecodeUTF8((const char *)text, (Py_ssize_t)length, NULL);
    if (key && length <= SHARED_KEY_BYTES_MAX && PyUnicode_IS_ASCII(key))
        Py_XSETREF(*shared, Py_NewRef(key));
    return key;
}

static PyObject *read_next_untyped(struct reader *reader, const struct typed_field *field, int depth)
{
    const uint8_t *head = next(reader, 1);
    return head && depth < UNTYPED_DEPTH_MAX ? read_untyped(reader, *head, field, depth + 1) : NULL;
}

static PyObject *read_untyped_list(struct reader *reader, uint64_t count, const struct typed_field *field, int depth)
{
    PyObject *list = PyList_New((Py_ssize_t)count);
    for (uint64_t at = 0; list && at < count; at++) {
        PyObject *new_item = read_next_untyped(reader, field, depth);
        if (new_item)
            PyList_SET_ITEM(list, (Py_ssize_t)at, new_item);
        else
            Py_CLEAR(list);
    }
    return list;
}

static PyObject *read_untyped_dict(struct reader *reader, uint64_t count, const struct typed_field *field, int depth)
{
    PyObject *dict = PyDict_New();
    for (uint64_t at = 0; dict && at < count; at++) {
        PyObject *new_key = read_key(reader);
        PyObject *new_item = new_key ? read_next_untyped(reader, field, depth) : NULL;
        if (!new_item || PyDict_SetItem(dict, new_key, new_item) < 0)
            Py_CLEAR(dict);
        Py_XDECREF(new_key);
        Py_XDECREF(new_item);
    }
    return dict;
}

/* The content of a Decimal's `Typed` begins with these bytes: an array of two items, and the name of the class. */
static const uint8_t DECIMAL_START[] = "\x92\xa7" "Decimal";
enum { DECIMAL_START_BYTES = sizeof DECIMAL_START - 1 };

static int names_decimal(PyObject *name)
{
    return name == name_decimal || PyUnicode_EqualToUTF8AndSize(name, "Decimal", 7);
}

/* Read the content of a `Typed`, and convert its text to the class that it names. */
static PyObject *read_typed_text(struct reader *content, const struct typed_field *field)
{
    int is_decimal = next_is(content, DECIMAL_START, DECIMAL_START_BYTES);
    PyObject *new_name = NULL;
    if (is_decimal)
        new_name = Py_NewRef(name_decimal);
    else if (next_is(content, (const uint8_t *)"\x92", 1)) /* an array of two items */
        new_name = read_key(content);
    /* A Decimal whose class name is encoded in a longer form than DECIMAL_START is left to Python. Here it would miss
     * the check of `is_numeral` below. */
    int is_known = is_decimal || (new_name && PyUnicode_Check(new_name) && !names_decimal(new_name));
    PyObject *class = is_known ? PyDict_GetItemWithError(PyTuple_GET_ITEM(field->read, 0), new_name) : NULL;
    Py_XDECREF(new_name);
    uint64_t length;
    const uint8_t *head = class ? next(content, 1) : NULL;
    const uint8_t *text = head ? next_str(content, *head, &length) : NULL;
    if (!text || content->at != content->end)
        return NULL;
    if (is_decimal)
        return is_numeral(text, length) ? decimal_from((PyTypeObject *)class, text, length) : NULL;
    PyObject *new_text = PyUnicode_DecodeUTF8((const char *)text, (Py_ssize_t)length, NULL);
    PyObject *value = new_text ? PyObject_CallFunctionObjArgs(PyTuple_GET_ITEM(field->read, 1), new_text, class, NULL) : NULL;
    Py_XDECREF(new_text);
    if (value && is_outside_utc(value)) /* Python decides whether it keeps its zone, by the app's setting */
        Py_CLEAR(value);
    return value;
}

PyObject *read_untyped(struct reader *reader, uint8_t head, const struct typed_field *field, int depth)
{
    uint64_t count;
    struct reader content;
    if (is_short_str(head) || (head >= 0xd9 && head <= 0xdb))
        return read_str(reader, head);
    if (head <= 0x7f || head >= 0xe0 || (head >= 0xcc && head <= 0xd3))
        return read_int(reader, head);
    if (head == 0xcb)
        return read_float(reader);
    if (head == 0xc0)
        return Py_NewRef(Py_None);
    if (head == 0xc2)
        return Py_NewRef(Py_False);
    if (head == 0xc3)
        return Py_NewRef(Py_True);
    if (head >= 0xc4 && head <= 0xc6)
        return read_bytes(reader, head);
    if (head >> 4 == 8 || head == 0xde || head == 0xdf) /* a map */
        return next_map(reader, head, &count) ? read_untyped_dict(reader, count, field, depth) : NULL;
    if (head >> 4 == 9 || head == 0xdc || head == 0xdd) /* an array */
        return next_array(reader, head, &count) ? read_untyped_list(reader, count, field, depth) : NULL;
    return next_extension(reader, head, TYPED_CODE, &content) ? read_typed_text(&content, field) : NULL;
}

/* Write a value as a `Typed`, if its class is one of those that travel as a text. */
static int write_typed_text(uint8_t **at, const uint8_t *end, const struct typed_field *field, PyObject *value)
{
    /* A class with a metaclass of its own could run code when it is hashed. */
    int may_be_known = Py_IS_TYPE((PyObject *)Py_TYPE(value), &PyType_Type) && !is_outside_utc(value);
    PyObject *name = may_be_known ? PyDict_GetItemWithError(PyTuple_GET_ITEM(field->write, 0), (PyObject *)Py_TYPE(value)) : NULL;
    uint8_t content[128], *content_at = content;
    const uint8_t *content_end = content + sizeof content;
    int done = 0;
    if (name && names_decimal(name)) {
        done = write_run(&content_at, content_end, DECIMAL_START, DECIMAL_START_BYTES) && write_decimal(&content_at, content_end, value);
    } else if (name) {
        PyObject *new_text = PyObject_CallOneArg(PyTuple_GET_ITEM(field->write, 1), value);
        done = write_array_head(&content_at, content_end, 2) && write_value(&content_at, content_end, name) &&
               write_value(&content_at, content_end, new_text);
        Py_XDECREF(new_text);
    }
    return done && write_extension(at, end, TYPED_CODE, content, (size_t)(content_at - content));
}

/* Write a value under `Any`. No Python code runs in here, so no container can change while it is written. */
int write_untyped(uint8_t **at, const uint8_t *end, const struct typed_field *field, PyObject *value, int depth)
{
    unsigned int kind = kind_of(value); /* a HOLDS_ flag for a scalar that MessagePack has, or else 0 */
    if (kind)
        return write_of_kind(at, end, value, kind);
    /* A list or a dict in an actor's state is *tracked*: it has a subclass that logs its writes. Use the base class. */
    PyTypeObject *type = is_tracked(value) ? shape_of(value)->type : Py_TYPE(value);
    if (type != &PyList_Type && type != &PyDict_Type)
        return write_typed_text(at, end, field, value);
    if (depth == UNTYPED_DEPTH_MAX)
        return 0;
    if (type == &PyList_Type) {
        int done = write_array_head(at, end, (size_t)PyList_GET_SIZE(value));
        for (Py_ssize_t number = 0; done && number < PyList_GET_SIZE(value); number++)
            done = write_untyped(at, end, field, PyList_GET_ITEM(value, number), depth + 1);
        return done;
    }
    int done = write_map_head(at, end, (size_t)PyDict_GET_SIZE(value));
    PyObject *key, *item;
    for (Py_ssize_t position = 0; done && PyDict_Next(value, &position, &key, &item);)
        done = write_of_kind(at, end, key, kind_of(key) & (HOLDS_STR | HOLDS_INT)) && write_untyped(at, end, field, item, depth + 1);
    return done;
}

/* Local datetimes (datetimes.py). `field->read` and `field->write` are msgspec's decoder and encoder. The decoder
 * refuses a naive datetime where the field needs a zone. */

PyObject *read_local_time(struct reader *reader, uint8_t head, const struct typed_field *field)
{
    const uint8_t *start = reader->at - 1;
    if (!local_time_function || !skip_scalar(reader, head))
        return NULL;
    /* msgspec reads a datetime that is written as text. Python's function reads leftfold's own forms, and returns
     * None for any other value. */
    int is_text = is_short_str(head) || head == 0xd9;
    PyObject *new_bytes = bytes_from(start, (size_t)(reader->at - start));
    PyObject *moment = new_bytes ? PyObject_CallOneArg(is_text ? field->read : local_time_function, new_bytes) : NULL;
    Py_XDECREF(new_bytes);
    if (moment == Py_None)
        Py_CLEAR(moment);
    return moment;
}

PyObject *bytes_of_local_time(const struct typed_field *field, PyObject *moment)
{
    PyObject *new_offset = local_time_function ? PyObject_CallMethodNoArgs(moment, name_offset) : NULL;
    if (!new_offset)
        return NULL;
    int is_naive = new_offset == Py_None;
    Py_DECREF(new_offset);
    if (!is_naive)
        return PyObject_CallOneArg(local_time_function, moment);
    /* Decode the bytes of a naive datetime again, to learn whether its field allows one. */
    PyObject *bytes = PyObject_CallOneArg(field->write, moment);
    PyObject *new_copy = bytes ? PyObject_CallOneArg(field->read, bytes) : NULL;
    if (!new_copy)
        Py_CLEAR(bytes);
    Py_XDECREF(new_copy);
    return bytes;
}
