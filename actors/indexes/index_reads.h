/* What an index shares with a plan's reader, and with the files that encode its values. */
#pragma once
#include "plain.h"

/* These repeat sortable.py. */
enum { PRESENT = 0x01, END = 0xff, TEXT_END_BYTES = 2 };
enum { SHORT_BYTES = 128 };

/* Encode a string, and return the length. Returns 0 if it is long or has a zero byte or a surrogate, which takes
 * Python. */
static inline size_t encode_text(PyObject *value, uint8_t bytes[SHORT_BYTES])
{
    Py_ssize_t length = 0;
    const char *text = PyUnicode_AsUTF8AndSize(value, &length);
    if (!text)
        PyErr_Clear();
    if (!text || length + 3 > SHORT_BYTES || memchr(text, 0, (size_t)length))
        return 0;
    bytes[0] = PRESENT;
    memcpy(bytes + 1, text, (size_t)length);
    bytes[length + 1] = bytes[length + 2] = 0;
    return (size_t)length + 3;
}

struct index;

/* The entries from `start` to before `end`. Both are bytes. */
struct span {
    PyObject *start, *end;
};

/* Return the bytes of a value of the field at this position. Returns NULL without an exception if that takes
 * `IndexedField.encode`. */
PyObject *new_encoding(const struct index *self, Py_ssize_t field, PyObject *value);
/* Return the least bytes that are greater than all with this prefix, as `prefix_end` in sortable.py does. */
PyObject *new_prefix_end(PyObject *prefix);
/* Return a list of the first `count` keys in a span, or of all if it has fewer. If it has that many, and `new_last`
 * is not NULL, that receives the bytes of the last entry. */
PyObject *new_keys_in(struct index *self, struct span span, int is_backward, Py_ssize_t count, PyObject **new_last);
/* Count the entries in a span, up to `enough`. Returns -1 with an exception. */
Py_ssize_t count_in(struct index *self, struct span span, Py_ssize_t enough);

/* item_rows.c: a list of rows. With several fields, `value` is a tuple of them. `get_items` is `IndexedField.items`. */
PyObject *new_item_rows(PyObject *value, Py_ssize_t fields_count, Py_ssize_t collection_at, PyObject *get_items);

/* frozen_buffers.c. Both functions return 0 with an exception set. */
/* If the field that was written holds a buffer, replace that with its bytes. `write` must not point into the log. */
int freeze_buffer(struct undo_log *log, const struct change *write);
/* For a change of the kind `buffer_frozen`: raise if its field has missed a write to the buffer. */
int check_frozen_buffer(const struct change *note);
