/* What the C that writes FIX messages (body.c) and the C that reads them (runtime/fix/) know of messages.py. */
#pragma once
#include "conversions.h"

enum { SOH = 1 };
enum { DECIMAL_CHARACTERS_MAX = 40 }; /* DIGITS_MAX in values.py */

/* The items of a `Tagged`, and those of its `Format`. */
enum { TAGGED_NAME, TAGGED_TAG, TAGGED_IS_REQUIRED, TAGGED_FORMAT, TAGGED_LENGTH_TAG, TAGGED_GROUP, TAGGED_ITEMS };
enum { FORMAT_KIND, FORMAT_WRITE };

/* One field of a class. The references are borrowed from its `Tagged`. */
struct tagged {
    PyObject *name, *tag;
    int is_required;
    PyObject *kind, *write;
    PyObject *length_tag, *group; /* NULL if it has none */
};

enum { NUMBER_DIGITS_MAX = 20 };

/* Write a number with zeros in front, up to `width` digits. Returns the end. */
static inline char *put_digits(char *to, uint64_t number, int width)
{
    char reversed[NUMBER_DIGITS_MAX];
    int count = 0;
    while (number || count < width) {
        reversed[count++] = (char)('0' + number % 10);
        number /= 10;
    }
    while (count)
        *to++ = reversed[--count];
    return to;
}

/* body.c */

extern PyObject *decimal_class;
/* 0 with an exception unless it is a `Tagged`. */
int unpack_tagged(PyObject *tuple, struct tagged *tagged);
int add_fix_writing(PyObject *module);

/* runtime/fix/ */

int add_fix_splitting(PyObject *module);
int add_fix_framing(PyObject *module);
int add_fix_reading(PyObject *module);
