/* Compares the names in the bytes of a message with its outline, which field_names.py makes and describes. */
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
    int has_length = PyBytes_Check(known) && (uint64_t)PyBytes_GET_SIZE(known) == length;
    return has_length && memcmp(PyBytes_AS_STRING(known), name, length) == 0;
}

/* In a list of names and outlines; NULL if it lacks this name. */
static PyObject *outline_named(PyObject *pairs, const uint8_t *name, uint64_t length)
{
    for (Py_ssize_t at = 0; at + 1 < PyList_GET_SIZE(pairs); at += 2)
        if (is_named(PyList_GET_ITEM(pairs, at), name, length))
            return PyList_GET_ITEM(pairs, at + 1);
    return NULL;
}

static int fields_follow(struct reader *reader, uint64_t count, PyObject *record, int depth)
{
    for (; count; count--) {
        uint64_t length;
        const uint8_t *name = next_name(reader, &length);
        PyObject *outline = name ? outline_named(record, name, length) : NULL;
        if (!outline || !follows(reader, outline, depth + 1))
            return 0;
    }
    return 1;
}

static int items_follow(struct reader *reader, uint64_t count, int has_keys, PyObject *item, int depth)
{
    for (; count; count--)
        if ((has_keys && !skip_value(reader)) || !follows(reader, item, depth + 1))
            return 0;
    return 1;
}

/* The outline of the record that starts here, by its tag; NULL if it has none. It moves only its own reader. */
static PyObject *outline_of_member(struct reader reader, PyObject *tag_name, PyObject *by_tag)
{
    uint64_t length;
    const uint8_t *name = next_name(&reader, &length);
    if (!name || !is_named(tag_name, name, length) || !PyList_CheckExact(by_tag))
        return NULL;
    const uint8_t *tag = next_name(&reader, &length);
    PyObject *outline = tag ? outline_named(by_tag, tag, length) : NULL;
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
    if (is_map && PyTuple_CheckExact(outline) && PyTuple_GET_SIZE(outline) == 2)
        outline = outline_of_member(*reader, PyTuple_GET_ITEM(outline, 0), PyTuple_GET_ITEM(outline, 1));
    if (!outline)
        return 0;
    if (PyList_CheckExact(outline))
        return is_map && fields_follow(reader, count, outline, depth);
    int is_container = PyTuple_CheckExact(outline) && PyTuple_GET_SIZE(outline) == 1;
    return is_container && items_follow(reader, count, is_map, PyTuple_GET_ITEM(outline, 0), depth);
}

static PyObject *has_only_known_names(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2 || !PyBytes_Check(arguments[0]))
        Py_RETURN_FALSE;
    const uint8_t *start = (const uint8_t *)PyBytes_AS_STRING(arguments[0]);
    struct reader reader = {start, start + PyBytes_GET_SIZE(arguments[0])};
    return PyBool_FromLong(follows(&reader, arguments[1], 0));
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
