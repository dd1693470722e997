/* Writes and finds the marks on the arguments that a caller has omitted.
 *
 * A client that calls `deposit(100)` also sends the default of each omitted argument. The server may run a build of the
 * app that lacks such an argument, and can safely ignore it only if the caller never chose its value. So the client
 * *marks* the argument's name, by writing its length in a longer form (default_marks.h).
 *
 * A *body* is the msgpack map of a message, and an *entry* is one name with its value. This file only steps over the
 * values, so it serves messages of every type. Invariant: a marked body decodes to the same map as the unmarked one.
 */
#include "default_marks.h"

#include "objects.h"

enum { MARK_BYTES_MAX = MARKED_HEAD_BYTES - 1 }; /* how much longer a mark makes a name */

static int skip_entry(struct reader *reader) { return skip_value(reader) && skip_value(reader); }

static PyObject *not_a_message(void) { return PyErr_Format(PyExc_ValueError, "the body is not a msgpack map"); }

/* Writing */

/* Return whether an entry of a message is an argument that was omitted and still holds its default. `defaults` has
 * the encoded entry of each argument's default, and `omitted` a bit for each argument. */
static int is_omitted(struct reader entry, PyObject *defaults, uint64_t omitted)
{
    Py_ssize_t length = entry.end - entry.at;
    for (Py_ssize_t at = 0; omitted && at < PyTuple_Size(defaults); at++, omitted >>= 1) {
        if (!(omitted & 1))
            continue;
        PyObject *listed = PyTuple_GetItem(defaults, at);
        if (PyBytes_CheckExact(listed) && Py_SIZE(listed) == length && !memcmp(PyBytes_AsString(listed), entry.at, (size_t)length))
            return 1;
    }
    return 0;
}

/* Copy all that a reader has left, and return the end of the copy. */
static uint8_t *copy_rest(uint8_t *to, struct reader from)
{
    size_t length = (size_t)(from.end - from.at);
    memcpy(to, from.at, length);
    return to + length;
}

/* Copy an entry, with the mark on its name. A name that is too long for a mark stays as it is. */
static uint8_t *copy_marked(uint8_t *to, struct reader entry)
{
    struct reader rest = {entry.at + 1, entry.end};
    uint64_t name_bytes;
    const uint8_t *name = next_str(&rest, *entry.at, &name_bytes);
    if (!name || name_bytes > MARKED_NAME_BYTES_MAX)
        return copy_rest(to, entry);
    const uint8_t head[MARKED_HEAD_BYTES] = {MARKED_NAME_HEAD, 0, (uint8_t)name_bytes};
    memcpy(to, head, sizeof head);
    return copy_rest(to + sizeof head, (struct reader){name, entry.end});
}

/* Copy a map's entries, and mark the omitted ones. Returns the end of the copy, or NULL if an entry is incomplete. */
static uint8_t *copy_entries(uint8_t *to, struct reader *reader, uint64_t count, PyObject *defaults, uint64_t omitted)
{
    for (uint64_t at = 0; at < count; at++) {
        const uint8_t *start = reader->at;
        if (!skip_entry(reader))
            return NULL;
        struct reader entry = {start, reader->at};
        to = is_omitted(entry, defaults, omitted) ? copy_marked(to, entry) : copy_rest(to, entry);
    }
    return to;
}

PyObject *new_marked_body(const uint8_t *body, size_t length, PyObject *defaults, uint64_t omitted)
{
    struct reader reader = {body, body + length};
    uint64_t count;
    if (!begin_map(&reader, &count))
        return not_a_message();
    uint8_t *copy = PyMem_Malloc(length + MARK_BYTES_MAX * (size_t)count);
    if (!copy)
        return PyErr_NoMemory();
    uint8_t *entries = copy_rest(copy, (struct reader){body, reader.at});
    uint8_t *end = copy_entries(entries, &reader, count, defaults, omitted);
    PyObject *marked = end ? bytes_from(copy, (size_t)(end - copy)) : not_a_message();
    PyMem_Free(copy);
    return marked;
}

static PyObject *mark_defaults(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *body, *defaults;
    unsigned long long omitted;
    if (!PyArg_ParseTuple(arguments, "SO!K", &body, &PyTuple_Type, &defaults, &omitted))
        return NULL;
    return new_marked_body((const uint8_t *)PyBytes_AsString(body), (size_t)Py_SIZE(body), defaults, omitted);
}

/* Finding */

static int add_name(PyObject *names, const uint8_t *name, uint64_t length)
{
    PyObject *text = PyUnicode_DecodeUTF8((const char *)name, (Py_ssize_t)length, "replace");
    int is_added = text && PySet_Add(names, text) == 0;
    Py_XDECREF(text);
    return is_added;
}

/* Add the marked names of a map to a set. Returns 0 if the map is malformed, or with an exception. */
static int add_marked_names(PyObject *names, struct reader *reader)
{
    uint64_t count;
    if (!begin_map(reader, &count))
        return 0;
    for (uint64_t at = 0; at < count; at++) {
        struct reader entry = *reader;
        uint64_t length;
        const uint8_t *name = next_marked_name(&entry, &length);
        if (!skip_entry(reader) || (name && !add_name(names, name, length)))
            return 0;
    }
    return 1;
}

static PyObject *marked_names(PyObject *Py_UNUSED(module), PyObject *body)
{
    Py_buffer view;
    if (PyObject_GetBuffer(body, &view, PyBUF_SIMPLE) < 0)
        return NULL;
    struct reader reader = {view.buf, (const uint8_t *)view.buf + view.len};
    PyObject *names = PySet_New(NULL);
    if (names && !add_marked_names(names, &reader))
        Py_CLEAR(names);
    PyBuffer_Release(&view);
    if (!names && !PyErr_Occurred())
        return not_a_message();
    return names;
}

int add_default_marks(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"mark_defaults", mark_defaults, METH_VARARGS, "(body, tuple of encoded entries, a bit for each to mark): the marked body."},
        {"marked_names", marked_names, METH_O, "(body): the names of its marked fields, as a set."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
