/* Finds the datetimes that are not in UTC, in a value or in the bytes of a request. datetimes.py does all the rest.
 *
 * msgpack's timestamp holds only an instant, so encoding a datetime loses its zone. Python handles such datetimes, but
 * looking for them there would slow down every message. These functions are the quick tests that come first. They may
 * report a datetime that is not there, but never miss one.
 *
 * No code of the app runs here.
 */
#include "local_times.h"
#include "msgpack_reader.h"

#include <datetime.h>

int is_datetime(PyObject *value) { return PyDateTime_CheckExact(value); }

int is_time_of_day(PyObject *value) { return PyTime_CheckExact(value); }

int is_in_utc(PyObject *value) { return PyDateTime_Check(value) && PyDateTime_DATE_GET_TZINFO(value) == PyDateTime_TimeZone_UTC; }

int has_fold(PyObject *moment) { return PyDateTime_DATE_GET_FOLD(moment); }

int is_outside_utc(PyObject *value) { return PyDateTime_Check(value) && !is_in_utc(value); }

/* The search says yes at this depth, which also ends it in a cycle. */
enum { DEPTH_MAX = 64 };

/* Return whether a value is a class, a function or a module. The search does not enter those, since they lead to all
 * of their module. */
static int is_code(PyObject *value) { return PyType_Check(value) || PyFunction_Check(value) || PyModule_Check(value); }

/* Return whether a value may be or hold a datetime outside of UTC. This is a `visitproc`, whose context is the
 * depth. */
static int may_be_local(PyObject *value, void *depth)
{
    if (PyUnicode_CheckExact(value) || PyLong_CheckExact(value))
        return 0;
    if (is_outside_utc(value))
        return 1;
    if (!PyObject_IS_GC(value) || is_code(value))
        return 0;
    if ((uintptr_t)depth == DEPTH_MAX)
        return 1;
    return Py_TYPE(value)->tp_traverse(value, may_be_local, (void *)((uintptr_t)depth + 1));
}

static PyObject *may_hold_local_time(PyObject *Py_UNUSED(module), PyObject *value) { return PyBool_FromLong(may_be_local(value, NULL)); }

/* The extension type of msgpack's timestamps. Bytes without it have none. */
enum { TIMESTAMP_TYPE = 0xff };

static PyObject *may_have_lost_zone(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2 || !PyBytes_Check(arguments[1]))
        return PyErr_Format(PyExc_TypeError, "it takes a value and its bytes");
    PyObject *value = arguments[0], *body = arguments[1];
    int may_have_timestamp = memchr(PyBytes_AS_STRING(body), TIMESTAMP_TYPE, (size_t)PyBytes_GET_SIZE(body)) != NULL;
    return PyBool_FromLong(may_have_timestamp && may_be_local(value, NULL));
}

/* A *marked* timestamp is one of 12 bytes under the header ext 16, which no encoder uses by itself. datetimes.py
 * says what the mark means. */
static const uint8_t MARKED_HEAD[] = {0xc8, 0, 12, TIMESTAMP_TYPE};
enum { MARKED_BYTES = sizeof MARKED_HEAD + 12 };

static int starts_with_mark(const uint8_t *at, const uint8_t *end)
{
    return end - at >= MARKED_BYTES && memcmp(at, MARKED_HEAD, sizeof MARKED_HEAD) == 0;
}

/* Search the bytes for a marked timestamp. That is faster than reading the values, but may find such bytes inside
 * another value. */
static int may_have_mark(const uint8_t *at, const uint8_t *end)
{
    for (; at < end && (at = memchr(at, MARKED_HEAD[0], (size_t)(end - at))); at++)
        if (starts_with_mark(at, end))
            return 1;
    return 0;
}

/* Read the values, and return a list of the offsets of the marked timestamps. */
static PyObject *new_offsets_of_marks(const uint8_t *start, const uint8_t *end)
{
    PyObject *new_offsets = PyList_New(0);
    struct reader reader = {start, end};
    for (const uint8_t *head; new_offsets && (head = next(&reader, 1));) {
        uint64_t count;
        if (starts_with_mark(head, end)) {
            PyObject *new_offset = PyLong_FromSsize_t(head - start);
            if (!new_offset || PyList_Append(new_offsets, new_offset) < 0)
                Py_CLEAR(new_offsets);
            Py_XDECREF(new_offset);
        }
        if (!next_array(&reader, *head, &count) && !next_map(&reader, *head, &count) && !skip_scalar(&reader, *head))
            break; /* its decoder says what is wrong */
    }
    return new_offsets;
}

static PyObject *marked_timestamps(PyObject *Py_UNUSED(module), PyObject *body)
{
    Py_buffer view;
    if (PyObject_GetBuffer(body, &view, PyBUF_SIMPLE) < 0)
        return NULL;
    const uint8_t *start = view.buf, *end = start + view.len;
    PyObject *new_offsets = may_have_mark(start, end) ? new_offsets_of_marks(start, end) : Py_NewRef(Py_None);
    PyBuffer_Release(&view);
    return new_offsets;
}

int add_local_times(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"may_hold_local_time", may_hold_local_time, METH_O, "(value): false if all its datetimes are in UTC."},
        {"may_have_lost_zone", (PyCFunction)(void (*)(void))may_have_lost_zone, METH_FASTCALL,
         "(value, its msgpack): false if each timestamp there stands for a datetime in UTC."},
        {"marked_timestamps", marked_timestamps, METH_O, "(body): a list of where they start, or None."},
        {NULL, NULL, 0, NULL},
    };
    PyDateTime_IMPORT;
    return PyDateTimeAPI && PyModule_AddFunctions(module, functions) == 0;
}
