/* The parts of messages.py that C needs to know, for writing FIX messages (body.c) and for reading them
 * (runtime/fix/). */
#pragma once
#include "conversions.h"

enum { SOH = 1 }; /* the byte that ends each field */
enum { DECIMAL_CHARACTERS_MAX = 40 }; /* DIGITS_MAX in values.py */

/* The positions in the named tuples `Tagged` (messages.py) and `Format` (values.py). */
enum { TAGGED_NAME, TAGGED_TAG, TAGGED_IS_REQUIRED, TAGGED_FORMAT, TAGGED_LENGTH_TAG, TAGGED_GROUP, TAGGED_ITEMS };
enum { FORMAT_KIND, FORMAT_WRITE };

/* One field of a message class. The references are borrowed from its `Tagged`. */
struct tagged {
    PyObject *name, *tag;
    int is_required;
    PyObject *kind, *write; /* those of its `Format` */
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
/* Fill a struct from a `Tagged`. Returns 0 with an exception if the object is not one. */
int unpack_tagged(PyObject *tuple, struct tagged *tagged);
int add_fix_writing(PyObject *module);

/* runtime/fix/ */

int add_fix_splitting(PyObject *module);
int add_fix_framing(PyObject *module);
int add_fix_reading(PyObject *module);
