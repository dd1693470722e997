/* Helpers around CPython's API. They depend on no other file of the extension module.
 *
 * "Slot" has two meanings here. In `slot_of` and the functions for a fifo, it is the bytes of one message
 * (protocol/slot_layout.h). In `slot_offset`, it is a member of a class's `__slots__`.
 */
#pragma once
#include <Python.h>

#include "sessions.h"

/* By default, each access to a thread-local variable of a shared library is a function call. The model "initial-exec"
 * avoids the call, but needs spare room next to the program's own thread-local variables. glibc reserves enough for
 * this module's few words. Other C libraries do not, and on ARM any library may use that room up. */
#if defined(__GLIBC__) && defined(__x86_64__)
#define THREAD_LOCAL __thread __attribute__((tls_model("initial-exec")))
#else
#define THREAD_LOCAL __thread
#endif

/* Whether two runs of bytes are equal. This avoids a call of memcmp, and is for names and keys, which are short. */
static inline int are_equal(const uint8_t *left, const uint8_t *right, size_t length)
{
    if (length < 4)
        return !length || (left[0] == right[0] && left[length / 2] == right[length / 2] && left[length - 1] == right[length - 1]);
    for (size_t at = 0; at + 4 < length; at += 4)
        if (memcmp(left + at, right + at, 4) != 0)
            return 0;
    return memcmp(left + length - 4, right + length - 4, 4) == 0;
}

/* The contents of a `bytes`; NULL with TypeError for any other type. */
const uint8_t *bytes_of(PyObject *object, Py_ssize_t *length);
/* The same for a session id; ValueError if its length is wrong. */
const uint8_t *id_of(PyObject *object);
PyObject *bytes_from(const uint8_t *bytes, size_t length);
/* The bytes of a padded slot whose head has at least `head_bytes`; NULL with ValueError otherwise. */
const uint8_t *slot_of(PyObject *object, size_t head_bytes, size_t *length);
/* Append one padded slot. Returns 0 with MemoryError on failure. */
int fifo_append(struct fifo *fifo, const uint8_t *slot, size_t length);
/* The slots of a fifo as a list of bytes. */
PyObject *fifo_list(const struct fifo *fifo);
/* Return the positional arguments of a vectorcall as a new tuple, preceded by `first` unless that is NULL. `*new_named`
 * becomes a dict of the keyword arguments, or NULL if there are none. The caller releases it even after a failure. */
PyObject *pack_arguments(PyObject *first, PyObject *const *arguments, Py_ssize_t count, PyObject *names,
                         PyObject **new_named);
/* Like PyArg_ParseTupleAndKeywords, for a dict of named fields. */
int parse_named(PyObject *fields, const char *format, char **names, ...);
/* Allocate a zeroed instance of a heap type. */
void *new_instance(PyTypeObject *type);
/* Free such an instance and release its type, as the last step of tp_dealloc. */
void end_instance(PyObject *self);
/* A field in an object's __dict__, borrowed; NULL, without an exception: it is not set. `rank` is a guess at its place
 * there, from 1, or 0 for none. Fields are usually set in their declared order, and a right guess saves the lookup. */
PyObject *get_dict_field(PyObject *object, PyObject *name, Py_ssize_t rank);
/* The same in a loop over the fields, which keeps the dict in `*new_fields`. That starts as NULL. */
PyObject *next_dict_field(PyObject *object, PyObject *name, Py_ssize_t rank, PyObject **new_fields);
/* Where a class keeps the value of a field; 0 with ValueError: it has no such slot. */
size_t slot_offset(PyTypeObject *type, const char *name);
/* The same for a member of another kind, such as T_INT. */
size_t member_offset(PyTypeObject *type, const char *name, int kind);

/* Return the value of an exact `int` from 0 to 2^63 - 1. For anything else, including NULL, the result is negative and
 * no exception is set. */
static inline int64_t natural_number(PyObject *number)
{
    int overflow;
    return number && PyLong_CheckExact(number) ? PyLong_AsLongLongAndOverflow(number, &overflow) : -1;
}
