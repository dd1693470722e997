/* Connects transactions with ../storable/buffers.py, which makes writes to bytearrays and NumPy arrays undoable.
 *
 * Compiled code writes straight to the memory of such a *buffer*, so no write can be logged when it happens. Python
 * keeps a copy of each stored buffer instead. This file collects the owners that a transaction has touched, and has
 * Python compare their buffers with the copies. Each difference is then logged as a callback that restores the
 * former bytes.
 *
 * An *owner* is the number of the actor that holds a buffer (owners.h). The buffers that the running command has stored
 * have no actor yet, and are recorded under the owner 0.
 *
 * A process that has stored no buffer pays only for a look at an empty dict.
 */
#include "graph.h"
#include "handler_calls.h"

static PyObject *python; /* the module buffers.py; NULL until it has registered itself */
static PyObject *records; /* maps each owner that has buffers to Python's records of them */
static PyObject *touched; /* a dict whose keys are the owners in `records` that the transaction has touched */

int is_buffer(PyObject *value)
{
    PyTypeObject *class = Py_TYPE(value);
    return python && (class == &PyByteArray_Type || (class->tp_as_buffer && strcmp(class->tp_name, "numpy.ndarray") == 0));
}

/* Call a function of buffers.py with arguments as for Py_BuildValue. The checks on a handler's calls are off
 * meanwhile, since that module's own lists and dicts are no state. */
static PyObject *call_python(const char *name, const char *format, ...)
{
    va_list values;
    va_start(values, format);
    PyObject *new_arguments = Py_VaBuildValue(format, values);
    va_end(values);
    PyObject *new_function = new_arguments ? PyObject_GetAttrString(python, name) : NULL;
    PyObject *new_result = new_function ? call_unintercepted(new_function, Py_NewRef(new_arguments), NULL) : NULL;
    Py_XDECREF(new_function);
    Py_XDECREF(new_arguments);
    return new_result;
}

PyObject *adopted_buffer(PyObject *buffer) { return call_python("adopt", "(OIi)", buffer, adoption.owner, adoption.is_loading); }

int has_buffer_conflict(PyObject *placed, int is_complete)
{
    PyObject *new_answer = call_python("find_conflict", "(Oi)", placed, is_complete);
    int answer = new_answer ? new_answer == Py_True : -1;
    Py_XDECREF(new_answer);
    return answer;
}

int touch_buffers_of(owner_id owner)
{
    if (!PyDict_GET_SIZE(records))
        return 1;
    PyObject *new_owner = PyLong_FromUnsignedLong(owner);
    int has_any = new_owner ? PyDict_Contains(records, new_owner) : -1;
    int done = has_any == 0 || (has_any > 0 && PyDict_SetItem(touched, new_owner, Py_None) == 0);
    Py_XDECREF(new_owner);
    return done;
}

int cover_buffer(PyObject *buffer)
{
    PyObject *new_none = call_python("cover", "(O)", buffer);
    Py_XDECREF(new_none);
    return new_none && touch_buffers_of(0);
}

int log_buffer_changes(struct undo_log *log)
{
    if (!PyDict_GET_SIZE(touched))
        return 1;
    PyObject *new_changes = call_python("find_changes", "(O)", touched);
    PyObject *new_restore = new_changes ? PyObject_GetAttrString(python, "restore") : NULL;
    int done = new_restore != NULL;
    log->is_unlimited++; /* these writes have happened already, and cannot be refused */
    for (Py_ssize_t at = 0; done && at < Py_SIZE(new_changes); at++)
        done = log_callback(log, new_restore, PyList_GET_ITEM(new_changes, at), 0);
    log->is_unlimited--;
    Py_XDECREF(new_restore);
    Py_XDECREF(new_changes);
    return done;
}

void forget_touched_buffers(void)
{
    if (!PyDict_GET_SIZE(touched))
        return;
    PyObject *new_error = PyErr_GetRaisedException();
    PyDict_Clear(touched);
    PyObject *new_none = call_python("end_transaction", "()");
    if (!new_none)
        Py_FatalError("the new buffers of a transaction could not be forgotten");
    Py_DECREF(new_none);
    PyErr_SetRaisedException(new_error);
}

static PyObject *keep_buffers_with(PyObject *Py_UNUSED(module), PyObject *keeper)
{
    Py_XSETREF(python, Py_NewRef(keeper));
    Py_RETURN_NONE;
}

int add_buffers(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"keep_buffers_with", keep_buffers_with, METH_O, "(the module undeclared/storable/buffers.py)"},
        {NULL, NULL, 0, NULL},
    };
    records = PyDict_New();
    touched = PyDict_New();
    return records && touched && PyModule_AddObjectRef(module, "BUFFERS", records) == 0 && PyModule_AddFunctions(module, functions) == 0;
}
