/* Writes plain values as msgpack, with the bytes that msgspec gives them, for the codecs of message_codec.h. A *head*
 * is the first byte of a value, which gives its type; msgpack_reader.h lists them.
 *
 * Each function writes at `*at` and advances it. It returns 0, without an exception, if there is no room before `end`
 * or the value is unusual; the caller then leaves everything to msgspec.
 */
#pragma once
#include "message_codec.h"

/* Reserve the next bytes, and return their start, or NULL if there is no room for them. */
static inline uint8_t *room(uint8_t **at, const uint8_t *end, size_t bytes)
{
    if ((size_t)(end - *at) < bytes)
        return NULL;
    *at += bytes;
    return *at - bytes;
}

/* Write a head, and then a big-endian number of this many bytes. With 0 bytes, only the head is written. */
static inline int write_number(uint8_t **at, const uint8_t *end, uint8_t head, uint64_t number, size_t bytes)
{
    uint8_t *target = room(at, end, 1 + bytes);
    if (!target)
        return 0;
    target[0] = head;
    for (size_t byte = 0; byte < bytes; byte++)
        target[bytes - byte] = (uint8_t)(number >> 8 * byte);
    return 1;
}

static inline int write_positive(uint8_t **at, const uint8_t *end, uint64_t number)
{
    if (number < 1 << 7)
        return write_number(at, end, (uint8_t)number, 0, 0);
    if (number <= UINT8_MAX)
        return write_number(at, end, 0xcc, number, 1);
    if (number <= UINT16_MAX)
        return write_number(at, end, 0xcd, number, 2);
    if (number <= UINT32_MAX)
        return write_number(at, end, 0xce, number, 4);
    return write_number(at, end, 0xcf, number, 8);
}

static inline int write_negative(uint8_t **at, const uint8_t *end, int64_t number)
{
    if (number >= -32)
        return write_number(at, end, (uint8_t)number, 0, 0);
    if (number >= INT8_MIN)
        return write_number(at, end, 0xd0, (uint64_t)number, 1);
    if (number >= INT16_MIN)
        return write_number(at, end, 0xd1, (uint64_t)number, 2);
    if (number >= INT32_MIN)
        return write_number(at, end, 0xd2, (uint64_t)number, 4);
    return write_number(at, end, 0xd3, (uint64_t)number, 8);
}

static inline int write_int(uint8_t **at, const uint8_t *end, int64_t number)
{
    return number < 0 ? write_negative(at, end, number) : write_positive(at, end, (uint64_t)number);
}

static inline int write_run(uint8_t **at, const uint8_t *end, const uint8_t *run, size_t length)
{
    uint8_t *target = room(at, end, length);
    if (target)
        memcpy(target, run, length);
    return target != NULL;
}

/* Write `head` and a length of two bytes, or if that is too few, `head + 1` and a length of four. */
static inline int write_wide_length(uint8_t **at, const uint8_t *end, uint8_t head, size_t length)
{
    if (length <= UINT16_MAX)
        return write_number(at, end, head, length, 2);
    return length <= UINT32_MAX && write_number(at, end, head + 1, length, 4);
}

/* Write the head and the length of a str or bytes. `head` is the one for a length of one byte. */
static inline int write_length(uint8_t **at, const uint8_t *end, uint8_t head, size_t length)
{
    if (length <= UINT8_MAX)
        return write_number(at, end, head, length, 1);
    return write_wide_length(at, end, head + 1, length);
}

static inline int write_str(uint8_t **at, const uint8_t *end, const void *text, size_t length)
{
    int has_head = length < 32 ? write_number(at, end, (uint8_t)(0xa0 | length), 0, 0) : write_length(at, end, 0xd9, length);
    return has_head && write_run(at, end, text, length);
}

static inline int write_bytes(uint8_t **at, const uint8_t *end, const void *bytes, size_t length)
{
    return write_length(at, end, 0xc4, length) && write_run(at, end, bytes, length);
}

static inline int write_float(uint8_t **at, const uint8_t *end, double number)
{
    uint64_t bits;
    memcpy(&bits, &number, sizeof bits);
    return write_number(at, end, 0xcb, bits, 8);
}

static inline int write_array_head(uint8_t **at, const uint8_t *end, size_t count)
{
    return count < 16 ? write_number(at, end, (uint8_t)(0x90 | count), 0, 0)
                      : write_wide_length(at, end, 0xdc, count);
}

static inline int write_map_head(uint8_t **at, const uint8_t *end, size_t count)
{
    return count < 16 ? write_number(at, end, (uint8_t)(0x80 | count), 0, 0)
                      : write_wide_length(at, end, 0xde, count);
}

/* Write a plain value. `kind` is the value's `kind_of`, or 0 to decline the value. */
static inline int write_of_kind(uint8_t **at, const uint8_t *end, PyObject *value, unsigned int kind)
{
    switch (kind) {
    case HOLDS_INT: {
        if (PyUnstable_Long_IsCompact((PyLongObject *)value))
            return write_int(at, end, PyUnstable_Long_CompactValue((PyLongObject *)value));
        int overflow;
        int64_t number = PyLong_AsLongLongAndOverflow(value, &overflow);
        return !overflow && write_int(at, end, number);
    }
    case HOLDS_STR: {
        if (PyUnicode_IS_COMPACT_ASCII(value))
            return write_str(at, end, PyUnicode_DATA(value), (size_t)PyUnicode_GET_LENGTH(value));
        Py_ssize_t length;
        const char *text = PyUnicode_AsUTF8AndSize(value, &length);
        if (!text)
            PyErr_Clear(); /* msgspec raises this error again */
        return text && write_str(at, end, text, (size_t)length);
    }
    case HOLDS_NONE:
        return write_number(at, end, 0xc0, 0, 0);
    case HOLDS_BOOL:
        return write_number(at, end, value == Py_True ? 0xc3 : 0xc2, 0, 0);
    case HOLDS_FLOAT:
        return write_float(at, end, PyFloat_AsDouble(value));
    case HOLDS_BYTES:
        return write_bytes(at, end, PyBytes_AsString(value), (size_t)Py_SIZE(value));
    default:
        return 0;
    }
}

/* Dispatch on the value's actual class, as msgspec does, not on the field's declared type. */
static inline int write_value(uint8_t **at, const uint8_t *end, PyObject *value)
{
    return write_of_kind(at, end, value, value ? kind_of(value) : 0);
}

/* Write a field's name. This always copies 32 bytes, since a copy of fixed length needs no call of memcpy. */
static inline int write_name(uint8_t **at, const uint8_t *end, const struct codec_field *field)
{
    if ((size_t)(end - *at) < sizeof field->name)
        return 0;
    memcpy(*at, field->name, sizeof field->name - 1);
    *at += field->name_bytes;
    return 1;
}

/* typed_values.c */
int write_typed(uint8_t **at, const uint8_t *end, enum form form, const struct typed_field *field, PyObject *value,
                enum integers integers);
int write_list(uint8_t **at, const uint8_t *end, const struct message_codec *codec, size_t number, PyObject *list,
               unsigned int lists, enum integers integers);
int write_other(uint8_t **at, const uint8_t *end, const struct message_codec *codec, size_t number, PyObject *value,
                enum integers integers);

/* Write a value of the codec's field with this number, nested in this many lists. `value` is NULL if the field is not
 * set. That is declined, and so is a value that may not fit the field's type. */
static inline int write_nested(uint8_t **at, const uint8_t *end, const struct message_codec *codec, size_t number,
                               PyObject *value, unsigned int lists, enum integers integers)
{
    if (lists)
        return write_list(at, end, codec, number, value, lists, integers);
    if (!value)
        return 0;
    const struct codec_field *field = &codec->fields[number];
    unsigned int kind = kind_of(value);
    if (kind & field->holds)
        return write_of_kind(at, end, value, kind);
    if (!kind && field->form && Py_TYPE(value) == codec->typed[number].type)
        return write_typed(at, end, field->form, &codec->typed[number], value, integers);
    return write_other(at, end, codec, number, value, integers);
}

static inline int write_field_value(uint8_t **at, const uint8_t *end, const struct message_codec *codec, size_t number,
                                    PyObject *value, enum integers integers)
{
    return write_nested(at, end, codec, number, value, codec->fields[number].lists, integers);
}
