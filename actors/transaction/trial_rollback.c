/* A savepoint and a rollback without a machine, for the self-test in machine/self_test.py. */
#include "tracked.h"
#include "transaction.h"

/* The value enters the state as if it were written to a field. Then the function runs like a nested call that fails. */
static int call_and_undo(struct transaction *self, PyObject *value, PyObject *function)
{
    struct undo_log *log = &self->log;
    if (!note_decimal_context(self) || !log_callback(log, (PyObject *)&PyBool_Type, Py_None, 0))
        return 0;
    set_pending(&log->changes[0], value);
    if (!track_new_containers(log))
        return 0;
    size_t savepoint = log->floor = log->count;
    PyObject *new_result = call_in_mode(TRACKED_WRITES, function, NULL, 0, NULL);
    if (!new_result)
        return 0;
    Py_DECREF(new_result);
    copy_decimal_settings(self, decimal_settings(self), self->decimal_settings);
    PyObject *new_dicts = dicts_rearranged_since(log, savepoint);
    int done = !PyErr_Occurred() && roll_back_to(log, savepoint) && (!new_dicts || resume_dict_iterators(new_dicts));
    Py_XDECREF(new_dicts);
    return done;
}

static PyObject *trial_rollback(PyObject *module, PyObject *arguments)
{
    (void)module;
    struct transaction self = {0};
    PyObject *value, *function, *new_type, *new_error, *new_traceback;
    if (!PyArg_ParseTuple(arguments, "OOO|O!", &value, &function, &self.get_decimal_context, shape_type, &self.log.undeclared_dict))
        return NULL;
    self.log.keeps_graphs = self.log.undeclared_dict != NULL;
    self.log.classes = PyDict_New();
    if (!self.log.classes)
        return NULL;
    struct undo_log *outer = active_log;
    active_log = &self.log;
    int done = call_and_undo(&self, value, function);
    active_log = outer;
    PyErr_Fetch(&new_type, &new_error, &new_traceback);
    done &= roll_back_to(&self.log, 0);
    if (new_type)
        PyErr_Restore(new_type, new_error, new_traceback);
    free(self.log.changes);
    Py_DECREF(self.log.classes);
    Py_XDECREF(self.decimal_context);
    return done ? Py_NewRef(Py_None) : NULL;
}

int add_trial_rollback(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"trial_rollback", trial_rollback, METH_VARARGS, "(value, function, decimal.getcontext[, shape of an open dict]): call it, and undo its writes."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
