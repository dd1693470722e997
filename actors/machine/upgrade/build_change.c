/* Creates instances of a new build's actor class from those of the old one, field by field. That takes 100 ns per
 * actor, whereas encoding and decoding take a microsecond. build_change.py says which classes allow it.
 */
#include "message_codec.h"

enum { FIELDS_MAX = 64 };

/* Where a field of a new instance takes its value from. */
struct origin {
    size_t offset;       /* in the new instance */
    size_t old_offset;   /* in the old one; 0: the value is the same for all */
    PyObject *value;
};

static int find_origin(struct origin *origin, PyTypeObject *old_class, PyTypeObject *new_class, PyObject *field)
{
    const char *name;
    int is_old;
    if (!PyArg_ParseTuple(field, "spO", &name, &is_old, &origin->value))
        return 0;
    origin->offset = slot_offset(new_class, name);
    origin->old_offset = is_old ? slot_offset(old_class, name) : 0;
    return origin->offset && (!is_old || origin->old_offset);
}

static PyObject *converted(PyObject *old, PyTypeObject *new_class, const struct origin *origins, Py_ssize_t count)
{
    PyObject *new_instance = PyType_GenericAlloc(new_class, 0);
    for (Py_ssize_t at = 0; new_instance && at < count; at++) {
        const struct origin *origin = &origins[at];
        PyObject *value = origin->old_offset ? *(PyObject **)((char *)old + origin->old_offset) : origin->value;
        if (!value) {
            PyErr_SetString(PyExc_AttributeError, "a field of an actor was deleted");
            Py_CLEAR(new_instance);
            break;
        }
        *(PyObject **)((char *)new_instance + origin->offset) = Py_NewRef(value);
    }
    return new_instance;
}

PyObject *convert_instances(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *instances, *old_class, *new_class, *fields;
    struct origin origins[FIELDS_MAX];
    if (!PyArg_ParseTuple(arguments, "O!O!O!O!", table_type, &instances, &PyType_Type, &old_class, &PyType_Type,
                          &new_class, &PyTuple_Type, &fields))
        return NULL;
    Py_ssize_t count = PyTuple_Size(fields);
    if (count > FIELDS_MAX) {
        PyErr_SetString(PyExc_ValueError, "too many fields");
        return NULL;
    }
    for (Py_ssize_t at = 0; at < count; at++)
        if (!find_origin(&origins[at], (PyTypeObject *)old_class, (PyTypeObject *)new_class, PyTuple_GetItem(fields, at)))
            return NULL;
    PyObject *new_instances = table_copy(instances, NULL);
    if (!new_instances)
        return NULL;
    struct hash_table *items = items_of(new_instances);
    for (uint32_t at = items->first; at < items->end; at++) {
        if (!items->records[at].value)
            continue;
        PyObject *old = object_in(items->records[at].value), *new_instance = NULL;
        if (old && Py_TYPE(old) == (PyTypeObject *)old_class)
            new_instance = converted(old, (PyTypeObject *)new_class, origins, count);
        else
            PyErr_SetString(PyExc_TypeError, "an actor of another class");
        if (!new_instance) {
            Py_DECREF(new_instances);
            return NULL;
        }
        items->records[at].value = (uintptr_t)new_instance;
        Py_DECREF(old);
    }
    return new_instances;
}
