/* Checks that the bytes of a message contain only field names that its class knows.
 *
 * msgspec skips an unknown name silently, so a decoded message does not show that it had one. An *outline* lists the
 * names that a class allows, at every depth. field_names.py makes it, and describes its format. This file walks the
 * bytes along the outline, and creates no objects.
 *
 * A value *follows* its outline if it has no other names. Each function with "follow" in its name returns 0 if the
 * value does not, or if its bytes are malformed, and sets no exception.
 */
#include "field_names.h"
#include "msgpack_reader.h"

/* Only a recursive class gets this deep. */
enum { DEPTH_MAX = 64 };

static int follows(struct reader *reader, PyObject *outline, int depth);

static const uint8_t *next_name(struct reader *reader, uint64_t *length)
{
    const uint8_t *head = next(reader, 1);
    return head ? next_str(reader, *head, length) : NULL;
}

static int is_named(PyObject *known, const uint8_t *name, uint64_t length)
{
    if (!PyBytes_CheckExact(known) || (uint64_t)PyBytes_GET_SIZE(known) != length)
        return 0;
    /* Names are too short to repay a call of memcmp. */
    const uint8_t *letters = (const uint8_t *)PyBytes_AS_STRING(known);
    uint64_t at = 0;
    while (at < length && letters[at] == name[at])
        at++;
    return at == length;
}

/* Return the outline for a name, or NULL if there is none. In the list `pairs`, names and outlines alternate. The
 * search begins at `next_at`, after the last name that was found, since most records are written in the order of
 * their fields. */
static PyObject *outline_named(PyObject *pairs, Py_ssize_t *next_at, const uint8_t *name, uint64_t length)
{
    Py_ssize_t size = PyList_GET_SIZE(pairs);
    for (Py_ssize_t left = size / 2; left; left--) {
        Py_ssize_t at = *next_at + 1 < size ? *next_at : 0; /* wrap around after the last pair */
        *next_at = at + 2;
        if (is_named(PyList_GET_ITEM(pairs, at), name, length))
            return PyList_GET_ITEM(pairs, at + 1);
    }
    return NULL;
}

/* For a record, whose outline is a list of names and their outlines. */
static int fields_follow(struct reader *reader, uint64_t count, PyObject *record, int depth)
{
    for (Py_ssize_t next_at = 0; count; count--) {
        uint64_t length;
        const uint8_t *name = next_name(reader, &length);
        PyObject *outline = name ? outline_named(record, &next_at, name, length) : NULL;
        if (!outline)
            return 0;
        /* An outline of None means that the value holds no record. If that value is also the last of the whole
         * message, no name can come after it, so it need not even be skipped. */
        if (outline == Py_None && count == 1 && depth == 0)
            break;
        int value_follows = outline == Py_None ? skip_value(reader) : follows(reader, outline, depth + 1);
        if (!value_follows)
            return 0;
    }
    return 1;
}

/* For a tuple, which has an outline for each position. */
static int positions_follow(struct reader *reader, uint64_t count, PyObject *outlines, int depth)
{
    if (!PyList_CheckExact(outlines) || count != (uint64_t)PyList_GET_SIZE(outlines))
        return 0;
    for (Py_ssize_t at = 0; at < PyList_GET_SIZE(outlines); at++)
        if (!follows(reader, PyList_GET_ITEM(outlines, at), depth + 1))
            return 0;
    return 1;
}

/* For a list or a dict, whose items all have the same outline. */
static int items_follow(struct reader *reader, uint64_t count, int has_keys, PyObject *item, int depth)
{
    for (; count; count--)
        if ((has_keys && !skip_value(reader)) || !follows(reader, item, depth + 1))
            return 0;
    return 1;
}

/* For a tagged union, return the outline of the record that starts here, or NULL if its tag is unknown. The reader
 * is passed by value, so the caller's does not move. */
static PyObject *outline_of_member(struct reader reader, PyObject *tag_name, PyObject *by_tag)
{
    uint64_t length;
    const uint8_t *name = next_name(&reader, &length);
    if (!name || !is_named(tag_name, name, length) || !PyList_CheckExact(by_tag))
        return NULL;
    const uint8_t *tag = next_name(&reader, &length);
    Py_ssize_t first = 0;
    PyObject *outline = tag ? outline_named(by_tag, &first, tag, length) : NULL;
    return outline && PyList_CheckExact(outline) ? outline : NULL;
}

static int follows(struct reader *reader, PyObject *outline, int depth)
{
    if (outline == Py_None)
        return skip_value(reader);
    const uint8_t *head = next(reader, 1);
    if (!head || depth == DEPTH_MAX)
        return 0;
    uint64_t count;
    int is_map = next_map(reader, *head, &count);
    if (!is_map && !next_array(reader, *head, &count))
        return skip_scalar(reader, *head);
    /* The outline is (None, [outlines]) for a tuple, (tag name, [tag, outline, ...]) for a union, a list for a record,
     * or (outline,) for a container. */
    int is_pair = PyTuple_CheckExact(outline) && PyTuple_GET_SIZE(outline) == 2;
    if (is_pair && PyTuple_GET_ITEM(outline, 0) == Py_None)
        return !is_map && positions_follow(reader, count, PyTuple_GET_ITEM(outline, 1), depth);
    if (is_pair && is_map)
        outline = outline_of_member(*reader, PyTuple_GET_ITEM(outline, 0), PyTuple_GET_ITEM(outline, 1));
    if (!outline)
        return 0;
    if (PyList_CheckExact(outline))
        return is_map && fields_follow(reader, count, outline, depth);
    int is_container = PyTuple_CheckExact(outline) && PyTuple_GET_SIZE(outline) == 1;
    return is_container && items_follow(reader, count, is_map, PyTuple_GET_ITEM(outline, 0), depth);
}

int follows_outline(const uint8_t *body, size_t length, PyObject *outline)
{
    struct reader reader = {body, body + length};
    return follows(&reader, outline, 0);
}

static PyObject *has_only_known_names(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2 || !PyBytes_Check(arguments[0]))
        Py_RETURN_FALSE;
    const uint8_t *body = (const uint8_t *)PyBytes_AS_STRING(arguments[0]);
    return PyBool_FromLong(follows_outline(body, (size_t)PyBytes_GET_SIZE(arguments[0]), arguments[1]));
}

int add_field_names(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"has_only_known_names", (PyCFunction)(void (*)(void))has_only_known_names, METH_FASTCALL,
         "(body, outline): false if a record there may have a field that its class lacks."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
