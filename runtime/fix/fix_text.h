/* What splitting.c, reading.c and framing.c share: a run of received characters, and how a fault is reported. */
#pragma once
#include "fix_layout.h"

/* The values of `Reason` in actors/fix/values.py that C reports. */
enum reason {
    REASON_INVALID_TAG = 0,
    REASON_MISSING = 1,
    REASON_NOT_IN_MESSAGE = 2,
    REASON_NO_VALUE = 4,
    REASON_OUT_OF_RANGE = 5,
    REASON_FORMAT = 6,
    REASON_REPEATED = 13,
    REASON_OUT_OF_ORDER = 14,
    REASON_GROUP_ORDER = 15,
    REASON_GROUP_COUNT = 16,
    REASON_DELIMITER = 17,
    REASON_TOO_LARGE = 99,
};

enum { INTEGER_DIGITS_MAX = 18 };

/* What is left to read. Each `take_` function advances it, and returns whether the text went on as expected. */
struct text {
    const char *at, *end;
};

static inline Py_ssize_t length_of(struct text text) { return text.end - text.at; }

static inline int take_literal(struct text *text, const char *literal)
{
    size_t length = strlen(literal);
    if ((size_t)length_of(*text) < length || memcmp(text->at, literal, length) != 0)
        return 0;
    text->at += length;
    return 1;
}

/* Take up to `count_max` digits, which must not exceed INTEGER_DIGITS_MAX. Returns how many there were. */
static inline int take_digits(struct text *text, int count_max, int64_t *number)
{
    int count = 0;
    *number = 0;
    while (count < count_max && text->at < text->end && *text->at >= '0' && *text->at <= '9') {
        *number = 10 * *number + (*text->at++ - '0');
        count++;
    }
    return count;
}

/* Whether the whole text is an integer. */
static inline int parse_integer(struct text text, int64_t *number)
{
    int is_negative = take_literal(&text, "-");
    if (!take_digits(&text, INTEGER_DIGITS_MAX, number) || length_of(text))
        return 0;
    if (is_negative)
        *number = -*number;
    return 1;
}

static inline unsigned checksum_of(const char *at, const char *end)
{
    unsigned sum = 0;
    while (at < end)
        sum += (unsigned char)*at++;
    return sum % 256;
}

/* The `Invalid` that the function `invalid` makes. `tag` may be NULL. */
static inline PyObject *new_invalid(PyObject *invalid, enum reason reason, PyObject *tag)
{
    return PyObject_CallFunction(invalid, "iO", (int)reason, tag ? tag : Py_None);
}
