/* Notes which objects the commits of this process write to, for the tools that follow an actor's objects (tools/objects/).
 *
 * It notes addresses, so it keeps no object of the state alive, apart from keys. Replicas never turn it on.
 */
#include "recording.h"

#include "tracked.h"

/* If more keys of one object are written, it counts as written anywhere. */
enum { KEYS_MAX = 1024 };

/* The tool's dict, or NULL while no tool has asked. It maps the address of each written object to a list of the keys
 * that were written, or to None if any part of the object may have changed. */
PyObject *written_objects;

/* Return the key to note for a change in the undo log, borrowed:
 *
 * - the change's own key, if that is a str, an int, or an existing key that equals only itself
 * - Ellipsis for any other new key, since the commit may store a copy of that key
 * - NULL if the change has no key, or has one that may be equal to the stored key without being the same object
 */
static PyObject *key_of(const struct change *change)
{
    PyObject *key = change->key;
    if (!key || PyUnicode_CheckExact(key) || PyLong_CheckExact(key))
        return key;
    if (change->added)
        return Py_Ellipsis;
    int equals_only_itself = Py_TYPE(key)->tp_richcompare == PyBaseObject_Type.tp_richcompare;
    return equals_only_itself ? key : NULL;
}

/* Note a write to one key of an object, or to any part of it if `key` is NULL. */
static int note_write(PyObject *object, PyObject *key)
{
    PyObject *new_address = PyLong_FromVoidPtr(object), *new_keys = NULL;
    if (!new_address)
        return 0;
    PyObject *keys = PyDict_GetItem(written_objects, new_address);
    int done;
    int is_written_anywhere = !key || keys == Py_None || (keys && Py_SIZE(keys) == KEYS_MAX);
    if (is_written_anywhere) {
        done = PyDict_SetItem(written_objects, new_address, Py_None) == 0;
    } else if (keys) {
        done = PyList_Append(keys, key) == 0;
    } else {
        new_keys = Py_BuildValue("[O]", key);
        done = new_keys && PyDict_SetItem(written_objects, new_address, new_keys) == 0;
    }
    Py_XDECREF(new_keys);
    Py_DECREF(new_address);
    return done;
}

int note_written_objects(const struct undo_log *log)
{
    for (const struct change *change = log->changes; change < log->changes + log->count; change++)
        if (change->kind != &field_read && !note_write(change->owner, key_of(change)))
            return 0;
    /* After an assignment to `__class__`, the commit may replace any object with a copy. The address 0 says so. */
    return !log->has_new_class || note_write(NULL, NULL);
}

static PyObject *note_writes_in(PyObject *Py_UNUSED(module), PyObject *dict)
{
    if (dict != Py_None && !PyDict_CheckExact(dict))
        return PyErr_Format(PyExc_TypeError, "it takes a dict, or None");
    Py_XSETREF(written_objects, dict == Py_None ? NULL : Py_NewRef(dict));
    Py_RETURN_NONE;
}

int add_written_objects(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"note_writes_in", note_writes_in, METH_O, "(dict): from now on, each commit adds the addresses that it writes to. None stops that."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
