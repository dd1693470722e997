/* Runs a function under a temporary undo log, and rolls back its writes. The self-test (machine/self_test.py) uses
 * this to confirm that rollbacks work on this interpreter, without having to build a machine.
 *
 * The steps imitate a handler that stores a new value, and then calls another actor, which writes to that value and
 * fails. A *savepoint* is the position in the log at which such a call begins. A new value is not *tracked*, which
 * means that its writes are not logged, until a savepoint or a commit finds it among the log's *pending* changes
 * (undo_log.h).
 *
 * A local named `new_...` owns a reference.
 */
#include "tracked.h"
#include "transaction.h"

/* Treat the value as if a handler had just written it to a field, and set a savepoint. Then call the function like a
 * nested call that fails, and roll back to the savepoint. */
static int call_and_undo(struct transaction *self, PyObject *value, PyObject *function)
{
    struct undo_log *log = &self->log;
    if (!note_decimal_context(self))
        return 0;
    /* Only the value of a pending change gets tracked, so log a dummy change to carry the value. Undoing the dummy calls
     * `bool(None)`, which does nothing. */
    if (!log_callback(log, (PyObject *)&PyBool_Type, Py_None, 0))
        return 0;
    set_pending(&log->changes[0], value);
    if (!track_new_containers(log))
        return 0;
    size_t savepoint = log->count;
    log->floor = savepoint; /* later changes are not merged with those before the savepoint */
    PyObject *new_result = call_in_mode(TRACKED_WRITES, function, NULL, 0, NULL);
    if (!new_result)
        return 0;
    Py_DECREF(new_result);
    /* A rollback also gives the decimal context back the settings that `note_decimal_context` has saved. */
    copy_decimal_settings(self, decimal_settings(self), self->decimal_settings);
    /* The rollback may move the entries of some dicts. Loops over those dicts must go on at the right entry after it. */
    PyObject *new_dicts = dicts_rearranged_since(log, savepoint);
    int done = !PyErr_Occurred() && roll_back_to(log, savepoint);
    if (done && new_dicts)
        done = resume_dict_iterators(new_dicts);
    Py_XDECREF(new_dicts);
    return done;
}

static PyObject *trial_rollback(PyObject *module, PyObject *arguments)
{
    (void)module;
    struct transaction self = {0};
    PyObject *value, *function;
    if (!PyArg_ParseTuple(arguments, "OOO|O!", &value, &function, &self.get_decimal_context, shape_type, &self.log.undeclared_dict))
        return NULL;
    /* The optional argument is the *shape* (shape.h) of an *undeclared* dict, one whose type no annotation gives. With
     * it, the writes to undeclared objects are logged too. */
    self.log.keeps_graphs = self.log.undeclared_dict != NULL;
    self.log.classes = PyDict_New();
    if (!self.log.classes)
        return NULL;
    struct undo_log *outer = active_log;
    active_log = &self.log;
    int done = call_and_undo(&self, value, function);
    active_log = outer;
    PyObject *raised = PyErr_GetRaisedException(); /* no exception may be set during a rollback */
    done &= roll_back_to(&self.log, 0); /* empty the log, also after a failure */
    if (raised)
        PyErr_SetRaisedException(raised);
    free(self.log.changes);
    Py_DECREF(self.log.classes);
    Py_XDECREF(self.decimal_context);
    return done ? Py_NewRef(Py_None) : NULL;
}

int add_trial_rollback(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"trial_rollback", trial_rollback, METH_VARARGS, "(value, function, decimal.getcontext[, shape of an undeclared dict]): call it, and undo its writes."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
