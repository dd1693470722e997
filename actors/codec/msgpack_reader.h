/* Reads plain values from msgpack, for the codecs of message_codec.h.
 *
 * A value's *head* is its first byte, which gives its type. A `next_` function returns bytes or numbers, and a `read_`
 * function returns a new Python object. The heads are:
 *
 *     00-7f, e0-ff  a small integer      c0, c2, c3  nil, false, true      cc-cf  uint 8 to 64
 *     80-8f         a short map          c4-c6       bytes                 d0-d3  int 8 to 64
 *     90-9f         a short array        c7-c9       an extension          d4-d8  an extension of fixed size
 *     a0-bf         a short str          ca, cb      float 32, float 64    d9-db  str
 *     dc, dd        an array             de, df      a map
 *
 * Each function advances the reader. It returns 0 or NULL if the bytes end early or hold something else; the caller
 * then leaves everything to msgspec.
 */
#pragma once
#include "message_codec.h"

#include <math.h>

struct reader {
    const uint8_t *at, *end;
};

/* Take the next bytes, and return their start, or NULL if too few remain. */
static inline const uint8_t *next(struct reader *reader, size_t bytes)
{
    if ((size_t)(reader->end - reader->at) < bytes)
        return NULL;
    reader->at += bytes;
    return reader->at - bytes;
}

/* Read a big-endian number. */
static inline int next_number(struct reader *reader, size_t bytes, uint64_t *number)
{
    const uint8_t *digits = next(reader, bytes);
    if (!digits)
        return 0;
    *number = 0;
    for (size_t at = 0; at < bytes; at++)
        *number = *number << 8 | digits[at];
    return 1;
}

/* Read the integer with this head, in two's complement. The result is unsigned only after the head 0xcf. */
static inline int next_int(struct reader *reader, uint8_t head, uint64_t *number)
{
    *number = (uint64_t)(int8_t)head;
    if (head <= 0x7f || head >= 0xe0)
        return 1;
    size_t bytes = (size_t)1 << (head & 3);
    if (head < 0xcc || head > 0xd3 || !next_number(reader, bytes, number))
        return 0;
    /* Extend the sign of a signed integer. */
    unsigned int shift = head < 0xd0 ? 0 : 64 - 8 * (unsigned int)bytes;
    *number = (uint64_t)((int64_t)(*number << shift) >> shift);
    return 1;
}

static inline PyObject *read_int(struct reader *reader, uint8_t head)
{
    uint64_t number;
    if (!next_int(reader, head, &number))
        return NULL;
    return head == 0xcf ? PyLong_FromUnsignedLongLong(number) : PyLong_FromLongLong((int64_t)number);
}

/* NaN and the infinities are left to Python, which may refuse them (schema/extreme_numbers.py). */
static inline PyObject *read_float(struct reader *reader)
{
    uint64_t number;
    double value;
    if (!next_number(reader, 8, &number))
        return NULL;
    memcpy(&value, &number, sizeof value);
    return isfinite(value) ? PyFloat_FromDouble(value) : NULL;
}

/* Read the length after a head, which has 1, 2 or 4 bytes by its size class, and then that many bytes. */
static inline const uint8_t *next_run(struct reader *reader, unsigned int size_class, uint64_t *length)
{
    if (!next_number(reader, (size_t)1 << size_class, length))
        return NULL;
    return next(reader, (size_t)*length);
}

static inline const uint8_t *next_str(struct reader *reader, uint8_t head, uint64_t *length)
{
    if (head >> 5 == 5)
        return next(reader, *length = head & 0x1f);
    return head >= 0xd9 && head <= 0xdb ? next_run(reader, head - 0xd9u, length) : NULL;
}

static inline const uint8_t *next_bytes(struct reader *reader, uint8_t head, uint64_t *length)
{
    return head >= 0xc4 && head <= 0xc6 ? next_run(reader, head - 0xc4u, length) : NULL;
}

/* Read the number of items after the head of an array or a map. Each item takes at least a byte, so a count above the
 * remaining bytes is refused. That bounds what the caller allocates. */
static inline int next_count(struct reader *reader, uint8_t head, uint8_t short_head, uint8_t long_head, uint64_t *count)
{
    *count = head & 0x0f;
    int is_long = head == long_head || head == long_head + 1;
    int is_read = is_long ? next_number(reader, head == long_head ? 2 : 4, count) : (head & 0xf0) == short_head;
    return is_read && *count <= (uint64_t)(reader->end - reader->at);
}

static inline int next_array(struct reader *reader, uint8_t head, uint64_t *count) { return next_count(reader, head, 0x90, 0xdc, count); }
static inline int next_map(struct reader *reader, uint8_t head, uint64_t *count) { return next_count(reader, head, 0x80, 0xde, count); }

/* Skip what follows the head of a value that is no array or map. */
static inline int skip_scalar(struct reader *reader, uint8_t head)
{
    uint64_t number;
    if (head == 0xc0 || head == 0xc2 || head == 0xc3)
        return 1;
    if (head == 0xca || head == 0xcb)
        return next(reader, head == 0xca ? 4 : 8) != NULL;
    /* An extension has a byte for its type, besides its data. */
    if (head >= 0xd4 && head <= 0xd8)
        return next(reader, 1 + ((size_t)1 << (head - 0xd4))) != NULL;
    if (head >= 0xc7 && head <= 0xc9)
        return next_run(reader, head - 0xc7u, &number) && next(reader, 1);
    return next_int(reader, head, &number) || next_str(reader, head, &number) || next_bytes(reader, head, &number);
}

/* Skip a whole value. Instead of recursing, it counts the values that are still to come. */
static inline int skip_value(struct reader *reader)
{
    for (uint64_t left = 1; left; left--) {
        const uint8_t *head = next(reader, 1);
        uint64_t count;
        if (!head)
            return 0;
        if (*head <= 0x7f) /* a small integer, which is the most common value */
            continue;
        if (*head >> 5 == 5 && next_str(reader, *head, &count))
            continue;
        if (next_array(reader, *head, &count))
            left += count;
        else if (next_map(reader, *head, &count))
            left += 2 * count;
        else if (!skip_scalar(reader, *head))
            return 0;
    }
    return 1;
}

static inline int begin_map(struct reader *reader, uint64_t *count)
{
    const uint8_t *head = next(reader, 1);
    return head && next_map(reader, *head, count);
}

static inline PyObject *read_str(struct reader *reader, uint8_t head)
{
    uint64_t length;
    const uint8_t *text = next_str(reader, head, &length);
    return text ? PyUnicode_DecodeUTF8((const char *)text, (Py_ssize_t)length, NULL) : NULL;
}

static inline PyObject *read_bytes(struct reader *reader, uint8_t head)
{
    uint64_t length;
    const uint8_t *bytes = next_bytes(reader, head, &length);
    return bytes ? bytes_from(bytes, (size_t)length) : NULL;
}

/* Read the value of one of the codec's fields (message_codec.c), or a value that is not plain (typed_values.c). */
PyObject *read_field(const struct message_codec *codec, const struct codec_field *field, struct reader *reader);
PyObject *read_typed(struct reader *reader, enum form form, const struct typed_field *field);
