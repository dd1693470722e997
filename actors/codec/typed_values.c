/* Reads and writes the values of message_codec.h that are not plain: decimals, enums, dates, UUIDs, nested records
 * and containers.
 *
 * Each field has a *form*, which says which of these it holds. `read_typed` and `write_typed` choose a function by
 * the form. Records and containers have codecs of their own for their parts, so they recurse through
 * message_codec.c. For a date or a UUID, this file only finds the value's bytes, and msgspec converts them.
 *
 * A value's *head* is its first byte in msgpack. A writer puts its bytes at `*at`, which it advances up to `end`.
 * `integers` says whether an integer in a field for a float or a Decimal is converted to that type.
 *
 * Only an instance of exactly the declared class is written, and only the bytes that msgspec writes are read.
 * Anything else is *declined*: a reader returns NULL, and a writer 0. No code of the app runs here, so whatever is
 * declined can go to msgspec afterwards as if nothing had happened.
 */
#include "extension_values.h"
#include "local_times.h"
#include "msgpack_reader.h"
#include "msgpack_writer.h"
#include "shape.h"

#include <stdio.h>

static PyObject *name_value;

/* The last datetime that was written, and its bytes. It is usually `context.now`, which all commands of an entry share. */
static PyObject *last_moment, *last_timestamp;

/* Recent decimals and their text, by address. A price that a command brings is often in its event and its reply too,
 * and formatting costs more than all else that is done with it. */
enum { NUMERALS = 64, NUMERAL_BYTES_MAX = 23 };
static struct numeral {
    PyObject *decimal; /* a reference */
    uint8_t length, text[NUMERAL_BYTES_MAX];
} numerals[NUMERALS];

int prepare_typed_values(void) { return (name_value = PyUnicode_InternFromString("_value_")) && prepare_extension_values(); }

/* Decimals */

/* Return the one entry of the cache that may hold this decimal. The factor spreads neighboring addresses. */
static struct numeral *numeral_of(PyObject *decimal)
{
    return &numerals[((uint64_t)(uintptr_t)decimal * UINT64_C(0x9e3779b97f4a7c15) >> 32) % NUMERALS];
}

static const uint8_t *after_digits(const uint8_t *at, const uint8_t *end)
{
    while (at < end && *at >= '0' && *at <= '9')
        at++;
    return at;
}

/* Return whether `str` gives this very text back for its decimal, in any context. That is not so for leading zeros,
 * which it drops, nor for tiny numbers, which it writes with an exponent. */
static int is_canonical(const uint8_t *text, size_t length)
{
    const uint8_t *end = text + length;
    const uint8_t *start = length && *text == '-' ? text + 1 : text; /* the first digit */
    const uint8_t *point = after_digits(start, end);
    if (point == start)
        return 0;
    int has_leading_zero = *start == '0' && point > start + 1;
    int is_tiny = end - start >= 8 && memcmp(start, "0.000000", 8) == 0;
    if (has_leading_zero || is_tiny)
        return 0;
    if (point == end) /* a whole number */
        return 1;
    return *point == '.' && point + 1 < end && after_digits(point + 1, end) == end;
}

/* Put a decimal and its text into the cache, if `write_decimal` would write the same text. */
static void keep_numeral(PyObject *decimal, const uint8_t *text, size_t length)
{
    if (length > NUMERAL_BYTES_MAX || !is_canonical(text, length))
        return;
    struct numeral *numeral = numeral_of(decimal);
    PyObject *former = numeral->decimal;
    numeral->decimal = Py_NewRef(decimal);
    numeral->length = (uint8_t)length;
    memcpy(numeral->text, text, length);
    Py_XDECREF(former);
}

/* Reading */

/* Return whether a text looks like an ordinary decimal. One that is very long or has a large exponent is left to
 * Python, which may refuse it (schema/extreme_numbers.py). */
int is_numeral(const uint8_t *text, uint64_t length)
{
    enum { USUAL_BYTES_MAX = 64 };
    for (uint64_t at = 0; at < length; at++) {
        uint8_t byte = text[at];
        if ((byte >= '0' && byte <= '9') || byte == '.' || byte == '-' || byte == '+')
            continue;
        /* Allow an exponent of one digit, such as E-7. */
        int is_small_exponent = byte == 'E' && at && at + 3 == length && (text[at + 1] == '+' || text[at + 1] == '-');
        if (!is_small_exponent)
            return 0;
    }
    return length <= USUAL_BYTES_MAX;
}

PyObject *decimal_from(PyTypeObject *type, const uint8_t *text, uint64_t length)
{
    PyObject *new_text = PyUnicode_FromStringAndSize((const char *)text, (Py_ssize_t)length);
    PyObject *new_arguments = new_text ? PyTuple_Pack(1, new_text) : NULL;
    PyObject *new_decimal = new_arguments ? ((newfunc)PyType_GetSlot(type, Py_tp_new))(type, new_arguments, NULL) : NULL;
    Py_XDECREF(new_arguments);
    Py_XDECREF(new_text);
    if (new_decimal)
        keep_numeral(new_decimal, text, (size_t)length);
    return new_decimal;
}

/* Read a nested record. It must be a map with exactly the fields of its class, in their order.
 *
 * The head of a short map is 0x80 plus its number of entries.
 */
static PyObject *read_record(struct reader *reader, uint8_t head, const struct message_codec *codec)
{
    PyObject *new_record = head == (0x80 | codec->count) ? PyType_GenericAlloc(codec->type, 0) : NULL;
    for (size_t at = 0; new_record && at < codec->count; at++) {
        const struct codec_field *field = &codec->fields[at];
        const uint8_t *name = next(reader, field->name_bytes);
        PyObject *new_value = name && are_equal(name, field->name, field->name_bytes) ? read_field(codec, field, reader) : NULL;
        if (!new_value || PyObject_GenericSetAttr(new_record, codec->typed[at].name, new_value) < 0)
            Py_CLEAR(new_record);
        Py_XDECREF(new_value);
    }
    return new_record;
}

/* Read a dict. The first field of `parts` describes its keys, and the second its values. */
static PyObject *read_dict(struct reader *reader, uint8_t head, const struct message_codec *parts)
{
    uint64_t count;
    PyObject *new_dict = next_map(reader, head, &count) ? PyDict_New() : NULL;
    for (uint64_t at = 0; new_dict && at < count; at++) {
        PyObject *new_key = read_field(parts, &parts->fields[0], reader);
        PyObject *new_value = new_key ? read_field(parts, &parts->fields[1], reader) : NULL;
        if (!new_value || PyDict_SetItem(new_dict, new_key, new_value) < 0)
            Py_CLEAR(new_dict);
        Py_XDECREF(new_key);
        Py_XDECREF(new_value);
    }
    return new_dict;
}

/* Read a list or a tuple. For FORM_TUPLE, `parts` has a field for each item, and otherwise one for all. */
static PyObject *read_items(struct reader *reader, uint8_t head, enum form form, const struct message_codec *parts)
{
    uint64_t count;
    if (!next_array(reader, head, &count) || (form == FORM_TUPLE && count != parts->count))
        return NULL;
    PyObject *new_items = (form == FORM_LIST ? PyList_New : PyTuple_New)((Py_ssize_t)count);
    for (uint64_t at = 0; new_items && at < count; at++) {
        PyObject *new_item = read_field(parts, &parts->fields[form == FORM_TUPLE ? at : 0], reader);
        if (!new_item || (form == FORM_LIST ? PyList_SetItem : PyTuple_SetItem)(new_items, (Py_ssize_t)at, new_item) < 0)
            Py_CLEAR(new_items);
    }
    return new_items;
}

/* Read an enum's value, and return its member from the dict `by_value`. If there are only a few members, comparing
 * their text is faster than making a string and hashing it. */
static PyObject *read_member(struct reader *reader, uint8_t head, PyObject *by_value)
{
    enum { SEARCHED_MAX = 6 };
    uint64_t length;
    /* the heads of a short string (0xa0 to 0xbf), and of the longer ones */
    int is_text = head >> 5 == 5 || (head >= 0xd9 && head <= 0xdb);
    if (!is_text || PyDict_Size(by_value) > SEARCHED_MAX) {
        PyObject *new_value = is_text ? read_str(reader, head) : read_int(reader, head);
        PyObject *new_member = new_value ? Py_XNewRef(PyDict_GetItemWithError(by_value, new_value)) : NULL;
        Py_XDECREF(new_value);
        return new_member;
    }
    const uint8_t *text = next_str(reader, head, &length);
    PyObject *value, *member;
    Py_ssize_t position = 0, size;
    while (text && PyDict_Next(by_value, &position, &value, &member)) {
        if (!PyUnicode_CheckExact(value)) /* the enum has integers, so no text can match */
            return NULL;
        const char *known = PyUnicode_AsUTF8AndSize(value, &size);
        if (!known)
            return NULL;
        if ((uint64_t)size == length && are_equal((const uint8_t *)known, text, (size_t)size))
            return Py_NewRef(member);
    }
    return NULL;
}

/* Return how many bytes follow this head if it begins a msgpack timestamp, or 0 if it cannot begin one. */
static inline uint64_t timestamp_bytes_after(uint8_t head)
{
    switch (head) {
    case 0xd6: /* the extension's type, and 4 bytes */
        return 5;
    case 0xd7: /* the type, and 8 bytes */
        return 9;
    case 0xc7: /* a length, which should be 12, the type, and 12 bytes */
        return 14;
    default:
        return 0;
    }
}

PyObject *read_typed(struct reader *reader, enum form form, const struct typed_field *field)
{
    const uint8_t *start = next(reader, 1), *text;
    uint64_t length;
    if (!start)
        return NULL;
    switch (form) {
    case FORM_DECIMAL:
        if (!(text = next_str(reader, *start, &length)) || !is_numeral(text, length))
            return NULL;
        return decimal_from(field->type, text, length);
    case FORM_ENUM:
        return read_member(reader, *start, field->read);
    case FORM_RECORD:
        return read_record(reader, *start, (const struct message_codec *)field->read);
    case FORM_ANY:
        return read_untyped(reader, *start, field, 0);
    case FORM_MODEL:
        return read_model(reader, *start, field);
    case FORM_DICT:
        return read_dict(reader, *start, (const struct message_codec *)field->read);
    case FORM_TUPLE:
    case FORM_SEQUENCE:
    case FORM_LIST:
        return read_items(reader, *start, form, (const struct message_codec *)field->read);
    case FORM_MOMENT:
        length = timestamp_bytes_after(*start);
        /* Anything but an ordinary timestamp may be a local or a naive datetime. */
        if (!length || (*start == 0xc7 && reader->at < reader->end && *reader->at != 12))
            return read_local_time(reader, *start, field);
        text = next(reader, (size_t)length);
        break;
    default: /* FORM_TEXT */
        text = next_str(reader, *start, &length);
    }
    /* The reader has passed over a timestamp or a text. Let msgspec decode those bytes, with their head. */
    PyObject *new_bytes = text ? bytes_from(start, (size_t)(reader->at - start)) : NULL;
    PyObject *new_value = new_bytes ? PyObject_Vectorcall(field->read, &new_bytes, 1, NULL) : NULL;
    Py_XDECREF(new_bytes);
    return new_value;
}

/* Writing */

/* Write a nested record as a map. A field without an offset is in the record's `__dict__`. */
static int write_record(uint8_t **at, const uint8_t *end, const struct message_codec *codec, PyObject *record,
                        enum integers integers)
{
    int done = write_number(at, end, (uint8_t)(0x80 | codec->count), 0, 0);
    PyObject *new_fields = NULL;
    for (size_t number = 0; done && number < codec->count; number++) {
        const struct codec_field *field = &codec->fields[number];
        PyObject *value = field->offset ? *field_address(record, field)
                                        : next_dict_field(record, codec->typed[number].name, (Py_ssize_t)number + 1, &new_fields);
        done = write_name(at, end, field) && write_field_value(at, end, codec, number, value, integers);
    }
    Py_XDECREF(new_fields);
    return done;
}

/* Write a list of the codec's field with this `number`. Its values are nested in `lists` lists, counting this one. */
int write_list(uint8_t **at, const uint8_t *end, const struct message_codec *codec, size_t number, PyObject *list,
               unsigned int lists, enum integers integers)
{
    if (!list || !PyList_Check(list))
        return 0;
    Py_ssize_t count = Py_SIZE(list);
    int done = count <= end - *at && write_array_head(at, end, (size_t)count);
    Py_INCREF(list); /* an allocation may run finalizers, which may replace or shorten it */
    for (Py_ssize_t item = 0; done && item < count; item++)
        done = item < Py_SIZE(list) && write_nested(at, end, codec, number, PyList_GET_ITEM(list, item), lists - 1, integers);
    Py_DECREF(list);
    return done;
}

/* Write a dict. A key must have exactly its declared class, since an enum member and its value are different keys
 * with the same bytes. */
static int write_dict(uint8_t **at, const uint8_t *end, const struct message_codec *parts, PyObject *dict,
                      enum integers integers)
{
    Py_ssize_t left = PyDict_Size(dict);
    int done = left <= end - *at && write_map_head(at, end, (size_t)left);
    PyObject *key, *value;
    for (Py_ssize_t position = 0; done && PyDict_Next(dict, &position, &key, &value); left--) {
        Py_INCREF(value); /* an allocation may run finalizers, which may change the dict */
        done = (!parts->fields[0].form || Py_TYPE(key) == parts->typed[0].type) &&
               write_field_value(at, end, parts, 0, key, integers) &&
               write_field_value(at, end, parts, 1, value, integers);
        Py_DECREF(value);
    }
    return done && !left;
}

static int write_tuple(uint8_t **at, const uint8_t *end, enum form form, const struct message_codec *parts, PyObject *tuple,
                       enum integers integers)
{
    size_t count = (size_t)Py_SIZE(tuple);
    int done = (form == FORM_SEQUENCE || count == parts->count) && write_array_head(at, end, count);
    for (size_t item = 0; done && item < count; item++)
        done = write_field_value(at, end, parts, form == FORM_TUPLE ? item : 0, PyTuple_GetItem(tuple, (Py_ssize_t)item),
                                 integers);
    return done;
}

/* Write an integer as the float or the Decimal that this field decodes it to. */
static int write_converted(uint8_t **at, const uint8_t *end, const struct codec_field *field, PyObject *integer)
{
    int overflow;
    long long number = PyLong_AsLongLongAndOverflow(integer, &overflow);
    if (overflow)
        return 0;
    if (field->form != FORM_DECIMAL)
        return write_float(at, end, (double)number);
    char text[sizeof "-9223372036854775808"];
    return write_str(at, end, text, (size_t)snprintf(text, sizeof text, "%lld", number));
}

/* Write a value that does not have one of its field's classes, but is sure to be read back. That is a literal, the
 * value of an enum member, an integer for a float or a Decimal, or a container that is in the state. */
int write_other(uint8_t **at, const uint8_t *end, const struct message_codec *codec, size_t number, PyObject *value,
                enum integers integers)
{
    const struct codec_field *field = &codec->fields[number];
    unsigned int kind = kind_of(value);
    if (field->form == FORM_ANY)
        return write_typed(at, end, FORM_ANY, &codec->typed[number], value, integers);
    /* A container in the state is *tracked*: it has a subclass that logs its writes. Its shape has the declared class. */
    if (!kind && field->form && is_tracked(value) && shape_of(value)->type == codec->typed[number].type)
        return write_typed(at, end, field->form, &codec->typed[number], value, integers);
    if (kind == HOLDS_INT && (field->holds & HOLDS_FLOAT || field->form == FORM_DECIMAL))
        return integers == AS_DECLARED ? write_converted(at, end, field, value) : write_of_kind(at, end, value, kind);
    int fits = field->form == FORM_ENUM && kind & (HOLDS_INT | HOLDS_STR) && PyDict_Contains(codec->typed[number].read, value) == 1;
    return fits && write_of_kind(at, end, value, kind);
}

int write_decimal(uint8_t **at, const uint8_t *end, PyObject *decimal)
{
    const struct numeral *numeral = numeral_of(decimal);
    if (numeral->decimal == decimal)
        return write_str(at, end, numeral->text, numeral->length);
    /* PyObject_Str would run signal handlers, whose exceptions must not be cleared. */
    PyObject *new_text = ((reprfunc)PyType_GetSlot(Py_TYPE(decimal), Py_tp_str))(decimal);
    Py_ssize_t length;
    const char *text = new_text ? PyUnicode_AsUTF8AndSize(new_text, &length) : NULL;
    int done = text && write_str(at, end, text, (size_t)length);
    if (done)
        keep_numeral(decimal, (const uint8_t *)text, (size_t)length);
    Py_XDECREF(new_text);
    return done;
}

/* Return the encoding of a datetime. NULL means that it is declined, or that an exception is set. */
static PyObject *bytes_of_moment(PyObject *moment, const struct typed_field *field)
{
    if (moment == last_moment)
        return Py_NewRef(last_timestamp);
    if (!is_in_utc(moment))
        return bytes_of_local_time(field, moment);
    PyObject *new_timestamp = PyObject_Vectorcall(field->write, &moment, 1, NULL);
    if (new_timestamp) {
        PyObject *former_moment = last_moment, *former_timestamp = last_timestamp;
        last_moment = Py_NewRef(moment);
        last_timestamp = Py_NewRef(new_timestamp);
        Py_XDECREF(former_moment);
        Py_XDECREF(former_timestamp);
    }
    return new_timestamp;
}

int write_typed(uint8_t **at, const uint8_t *end, enum form form, const struct typed_field *field, PyObject *value,
                enum integers integers)
{
    PyObject *new_part = NULL;
    int done;
    Py_INCREF(value); /* an allocation may run finalizers, which may remove it from its holder */
    const struct message_codec *parts = (const struct message_codec *)field->read;
    if (form == FORM_RECORD) {
        done = write_record(at, end, parts, value, integers);
    } else if (form == FORM_ANY) {
        done = write_untyped(at, end, field, value, 0);
    } else if (form == FORM_MODEL) {
        done = write_model(at, end, field, value, integers);
    } else if (form == FORM_DICT) {
        done = write_dict(at, end, parts, value, integers);
    } else if (form == FORM_TUPLE || form == FORM_SEQUENCE) {
        done = write_tuple(at, end, form, parts, value, integers);
    } else if (form == FORM_LIST) {
        done = write_list(at, end, parts, 0, value, parts->fields[0].lists + 1, integers);
    } else if (form == FORM_DECIMAL) {
        done = write_decimal(at, end, value);
    } else if (form == FORM_ENUM) {
        new_part = PyObject_GetAttr(value, name_value);
        done = write_value(at, end, new_part);
    } else {
        new_part = form == FORM_MOMENT ? bytes_of_moment(value, field) : PyObject_Vectorcall(field->write, &value, 1, NULL);
        done = new_part && PyBytes_CheckExact(new_part) &&
               write_run(at, end, (const uint8_t *)PyBytes_AsString(new_part), (size_t)Py_SIZE(new_part));
    }
    /* Only `encode_with` (message_codec.c) sets `local_time_function`, and it decides itself what to do with an exception. */
    if (!done && !local_time_function)
        PyErr_Clear(); /* msgspec raises this error again */
    Py_XDECREF(new_part);
    Py_DECREF(value);
    return done;
}
