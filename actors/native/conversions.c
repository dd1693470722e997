/* Helpers around CPython's API, which conversions.h describes. They convert messages (*slots*) and session ids between
 * Python objects and C memory, check those that come from Python, and read the fields of objects. */
#include "conversions.h"

#include <structmember.h>

const uint8_t *bytes_of(PyObject *object, Py_ssize_t *length)
{
    char *bytes;
    return PyBytes_AsStringAndSize(object, &bytes, length) < 0 ? NULL : (const uint8_t *)bytes;
}

const uint8_t *id_of(PyObject *object)
{
    Py_ssize_t length;
    const uint8_t *id = bytes_of(object, &length);
    if (id && length != SESSION_ID_BYTES) {
        PyErr_SetString(PyExc_ValueError, "a session id has 16 bytes");
        return NULL;
    }
    return id;
}

PyObject *bytes_from(const uint8_t *bytes, size_t length)
{
    return PyBytes_FromStringAndSize((const char *)bytes, (Py_ssize_t)length);
}

const uint8_t *slot_of(PyObject *object, size_t head_bytes, size_t *length)
{
    Py_ssize_t size;
    const uint8_t *slot = bytes_of(object, &size);
    if (!slot)
        return NULL;
    *length = (size_t)size;
    if (*length < head_bytes || slot_length(slot) < head_bytes || slot_padded(slot_length(slot)) != *length) {
        PyErr_SetString(PyExc_ValueError, "these bytes are not one padded slot");
        return NULL;
    }
    return slot;
}

int fifo_append(struct fifo *fifo, const uint8_t *slot, size_t length)
{
    uint8_t *room = fifo_room(fifo, length);
    if (!room) {
        PyErr_NoMemory();
        return 0;
    }
    memcpy(room, slot, length);
    fifo_grow(fifo, length);
    return 1;
}

PyObject *fifo_list(const struct fifo *fifo)
{
    PyObject *list = PyList_New((Py_ssize_t)fifo->count);
    size_t offset = fifo->start;
    for (size_t at = 0; list && at < fifo->count; at++) {
        const uint8_t *slot = fifo->bytes + offset;
        size_t length = slot_padded(slot_length(slot));
        PyObject *new_bytes = bytes_from(slot, length);
        if (!new_bytes || PyList_SetItem(list, (Py_ssize_t)at, new_bytes) < 0) { /* it steals the reference */
            Py_DECREF(list);
            return NULL;
        }
        offset += length;
    }
    return list;
}

int parse_named(PyObject *fields, const char *format, char **names, ...)
{
    if (!PyDict_Check(fields)) {
        PyErr_SetString(PyExc_TypeError, "named fields are a dict");
        return 0;
    }
    PyObject *no_arguments = PyTuple_New(0);
    va_list destinations;
    va_start(destinations, names);
    int is_read = no_arguments && PyArg_VaParseTupleAndKeywords(no_arguments, fields, format, names, destinations);
    va_end(destinations);
    Py_XDECREF(no_arguments);
    return is_read;
}

void *new_instance(PyTypeObject *type)
{
    allocfunc allocate = (allocfunc)PyType_GetSlot(type, Py_tp_alloc);
    return allocate(type, 0);
}

void end_instance(PyObject *self)
{
    PyTypeObject *type = Py_TYPE(self);
    freefunc release = (freefunc)PyType_GetSlot(type, Py_tp_free);
    release(self);
    Py_DECREF(type);
}

PyObject *pack_arguments(PyObject *first, PyObject *const *arguments, Py_ssize_t count, PyObject *names,
                         PyObject **new_named)
{
    Py_ssize_t first_count = first ? 1 : 0;
    *new_named = names ? PyDict_New() : NULL;
    if (names && !*new_named)
        return NULL;
    PyObject *new_arguments = PyTuple_New(first_count + count);
    if (!new_arguments)
        return NULL;
    if (first)
        PyTuple_SetItem(new_arguments, 0, Py_NewRef(first));
    for (Py_ssize_t at = 0; at < count; at++)
        PyTuple_SetItem(new_arguments, first_count + at, Py_NewRef(arguments[at]));
    /* As in any vectorcall, the values of the keyword arguments follow the positional ones. */
    for (Py_ssize_t at = 0; new_arguments && names && at < PyTuple_Size(names); at++)
        if (PyDict_SetItem(*new_named, PyTuple_GetItem(names, at), arguments[count + at]) < 0)
            Py_CLEAR(new_arguments);
    return new_arguments;
}

PyObject *next_dict_field(PyObject *object, PyObject *name, Py_ssize_t rank, PyObject **new_fields)
{
    if (!*new_fields)
        *new_fields = PyObject_GenericGetDict(object, NULL);
    PyObject *key, *value = NULL;
    Py_ssize_t position = rank - 1;
    if (*new_fields) {
        /* `rank` is a guess at the field's position in the dict, counted from 1, or 0 for no guess. Look the name up only
         * if another key is at that position. */
        int is_guess_right = rank && PyDict_Next(*new_fields, &position, &key, &value) && key == name;
        if (!is_guess_right)
            value = PyDict_GetItemWithError(*new_fields, name);
    }
    if (!value && PyErr_Occurred())
        PyErr_Clear();
    return value;
}

PyObject *get_dict_field(PyObject *object, PyObject *name, Py_ssize_t rank)
{
    PyObject *new_fields = NULL;
    PyObject *value = next_dict_field(object, name, rank, &new_fields);
    Py_XDECREF(new_fields);
    return value;
}

size_t slot_offset(PyTypeObject *type, const char *name) { return member_offset(type, name, T_OBJECT_EX); }

size_t member_offset(PyTypeObject *type, const char *name, int kind)
{
    const PyMemberDef *member = PyType_GetSlot(type, Py_tp_members);
    for (; member && member->name; member++)
        if (member->type == kind && strcmp(member->name, name) == 0)
            return (size_t)member->offset;
    PyErr_Format(PyExc_ValueError, "there is no slot %s", name);
    return 0;
}
