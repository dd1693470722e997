/* Notes which objects the commits of this process write to, for the tools that follow an actor's objects (tools/objects/).
 *
 * It notes addresses, so it keeps no object of the state alive, apart from keys. Replicas never turn it on.
 */
#include "recording.h"

#include "tracked.h"

enum { KEYS_MAX = 1024 };

/* By address: a list of the keys that were written, or None if any part may have been. NULL: nothing is noted. */
static PyObject *written;

static int note_change(const struct change *change)
{
    PyObject *new_address = PyLong_FromVoidPtr(change->owner);
    if (!new_address)
        return 0;
    PyObject *keys = PyDict_GetItem(written, new_address);
    if (keys && keys != Py_None && Py_SIZE(keys) == KEYS_MAX && PyDict_SetItem(written, new_address, Py_None) == 0)
        keys = Py_None;
    /* Any other key may be equal to the stored one without being it. */
    int has_key = change->key && (PyUnicode_CheckExact(change->key) || PyLong_CheckExact(change->key) ||
                                  Py_TYPE(change->key)->tp_richcompare == PyBaseObject_Type.tp_richcompare);
    int done = 1;
    if (!has_key) {
        done = PyDict_SetItem(written, new_address, Py_None) == 0;
    } else if (!keys) {
        keys = PyList_New(0);
        done = keys && PyDict_SetItem(written, new_address, keys) == 0;
        Py_XDECREF(keys);
    }
    if (done && has_key && keys != Py_None)
        done = PyList_Append(keys, change->key) == 0;
    Py_DECREF(new_address);
    return done && !PyErr_Occurred();
}

int note_written_objects(const struct undo_log *log)
{
    for (size_t at = 0; written && at < log->count; at++)
        if (log->changes[at].kind != &field_read && !note_change(&log->changes[at]))
            return 0;
    return 1;
}

static PyObject *note_writes_in(PyObject *Py_UNUSED(module), PyObject *dict)
{
    if (dict != Py_None && !PyDict_CheckExact(dict))
        return PyErr_Format(PyExc_TypeError, "it takes a dict, or None");
    Py_XSETREF(written, dict == Py_None ? NULL : Py_NewRef(dict));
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
