/* Defines the mark on an argument that its caller has omitted, and that therefore holds its default. A build of the app
 * that lacks a marked argument ignores it. A nested field that a client has received and only sends back has the same
 * mark (runtime/client/carried_fields.py).
 *
 * The mark is a name whose length is written in 16 bits, although 8 would do. That is valid msgpack, so every decoder reads
 * the same message as without the mark, including those of earlier releases. Only a renamed field differs: before the rule
 * `unknown_defaults_ignored`, its former name is not found with a mark (former_names.py).
 */
#pragma once
#include "msgpack_reader.h"

/* 0xda is msgpack's "str 16", which is followed by two bytes of length. */
enum { MARKED_NAME_HEAD = 0xda, MARKED_HEAD_BYTES = 3, MARKED_NAME_BYTES_MAX = 255 };

/* Read a marked name, and return its bytes. If anything else comes next, return NULL and leave the reader where it
 * is. */
static inline const uint8_t *next_marked_name(struct reader *reader, uint64_t *length)
{
    struct reader ahead = *reader;
    const uint8_t *head = next(&ahead, 1);
    const uint8_t *name = head && *head == MARKED_NAME_HEAD ? next_str(&ahead, *head, length) : NULL;
    if (!name || *length > MARKED_NAME_BYTES_MAX)
        return NULL;
    *reader = ahead;
    return name;
}

/* Return a copy of a message's msgpack, with the omitted arguments marked. `defaults` is a tuple with each argument's
 * encoded name and default, and `omitted` has a bit for each position in that tuple. */
PyObject *new_marked_body(const uint8_t *body, size_t length, PyObject *defaults, uint64_t omitted);

int add_default_marks(PyObject *module);
