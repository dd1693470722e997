/* Logs the assignment of a new factory to a defaultdict in the state.
 *
 *     self.numbers.default_factory = None  # From now on, an unknown word raises KeyError.
 *
 * An undeclared defaultdict is stored with its factory, so the commit checks and adopts the new one like any other
 * written value. A defaultdict that the running command has made may be tracked provisionally (savepoint.c). Its
 * change only needs an undo, since the write that has stored the dict has it checked and adopted whole.
 *
 * A declared defaultdict gets its factory from its field at each restore, so tracked_collections.py refuses to
 * assign one.
 */
#include "graph.h"

/* In the three steps of this kind of change, `change->owner` is the dict, and `change->old` its former factory. */

static int undo_factory(struct change *change) { return set_factory(change->owner, change->old); }

static int check_new_factory(struct check *check, struct change *change) { return check_factory(check, shape_of(change->owner), change->owner); }

static int adopt_new_factory(struct undo_log *Py_UNUSED(log), struct change *change)
{
    PyObject *dict = change->owner;
    int stores_factory = is_tracked(dict) && shape_of(dict)->traits & HAS_FACTORY;
    return !stores_factory || adopt_factory(shape_of(dict), dict);
}

static int log_factory(struct undo_log *log, PyObject *dict, PyObject *factory)
{
    static const struct change_kind replaced = {.undo = undo_factory, .check = check_new_factory, .adopt = adopt_new_factory};
    PyObject *new_former = PyObject_GetAttrString(dict, "default_factory");
    struct change *change = new_former ? log_change(log, &replaced, dict) : NULL;
    if (!change) {
        Py_XDECREF(new_former);
        return 0;
    }
    change->old = new_former;
    set_pending(change, factory);
    return 1;
}

static PyObject *replace_factory(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *dict, *factory;
    if (!PyArg_ParseTuple(arguments, "O!O", &PyDict_Type, &dict, &factory))
        return NULL;
    if (!is_tracked(dict))
        return PyErr_Format(PyExc_TypeError, "it takes a defaultdict in the state");
    if (shape_of(dict)->parts[0].shape->kind != ANYTHING && !(shape_of(dict)->traits & HAS_FACTORY))
        Py_RETURN_FALSE;
    int done = (!active_log || log_factory(active_log, dict, factory)) && set_factory(dict, factory);
    return done ? Py_NewRef(Py_True) : NULL;
}

int add_default_factories(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"replace_factory", replace_factory, METH_VARARGS, "(tracked defaultdict, factory): log and assign it. False if the dict is declared."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
