/* Guards the *bare* values, which have a __dict__ but are stored without it: constants, functions, and the values of
 * bare_values.py.
 *
 *     self.callback.calls = 1  # A snapshot stores only the function's name.
 *
 * A restart would lose that attribute, so the command has to fail. The __dict__ of a bare value is therefore watched
 * under the owner number CONSTANT. The write is logged like any other, and `check_constants` (graph_commit.c) finds
 * it in the log.
 *
 * This file also records which actor holds a function that a handler has made.
 */
#include "graph.h"

void keep_bare(PyObject *value) { watch_dict(attributes_of(value), CONSTANT); }

int is_kept_bare(PyObject *value) { return owner_number(attributes_of(value)) == CONSTANT; }

/* Functions. Freeing a function would not clear an owner number, so a function has none. The number of its actor is
 * kept as the note (owners.h) of its __dict__. */

/* Return a function's __dict__ if the function is kept bare, or else NULL. The result is borrowed. */
static PyObject *watched_attributes(PyObject *function)
{
    PyObject *dict = ((PyFunctionObject *)function)->func_dict;
    return dict && owner_number(dict) == CONSTANT ? dict : NULL;
}

owner_id owner_of_function(PyObject *function)
{
    PyObject *dict = watched_attributes(function);
    PyObject *note = dict ? note_of(dict) : NULL;
    return note ? (owner_id)PyLong_AsUnsignedLong(note) : 0;
}

int set_owner_of_function(PyObject *function, owner_id owner)
{
    keep_bare(function);
    PyObject *new_note = PyLong_FromUnsignedLong(owner);
    return new_note && set_note(attributes_of(function), new_note);
}

/* Return whether a function is a lambda or was defined inside another, as `<lambda>` or `<locals>` in its name
 * shows. */
static int is_inner(PyObject *function)
{
    PyObject *name = ((PyFunctionObject *)function)->func_qualname;
    return PyUnicode_FindChar(name, '<', 0, PY_SSIZE_T_MAX, 1) >= 0;
}

int is_function_of_module(PyObject *function) { return watched_attributes(function) ? !owner_of_function(function) : !is_inner(function); }

int check_function_write(PyObject *function, PyObject *name)
{
    if (!active_log || !owner_of_function(function))
        return 1;
    PyErr_Format(PyExc_AttributeError, "%S cannot be set on a function in the state: store another function, or a partial", name);
    return 0;
}

/* For Python */

static PyObject *mark_constant(PyObject *Py_UNUSED(module), PyObject *object)
{
    if (!PyType_IS_GC(Py_TYPE(object)) || is_actors(owner_number(object)))
        Py_RETURN_NONE;
    set_owner(object, CONSTANT);
    if (Py_TYPE(object)->tp_dictoffset)
        keep_bare(object);
    Py_RETURN_NONE;
}

static PyObject *keep_bare_from_python(PyObject *Py_UNUSED(module), PyObject *value)
{
    if (Py_TYPE(value)->tp_dictoffset)
        keep_bare(value);
    Py_RETURN_NONE;
}

static PyObject *is_kept_bare_from_python(PyObject *Py_UNUSED(module), PyObject *value)
{
    return PyBool_FromLong(Py_TYPE(value)->tp_dictoffset && is_kept_bare(value));
}

int add_bare_values(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"mark_constant", mark_constant, METH_O, "(object): the state refers to it by name, and no handler may change it."},
        {"keep_bare", keep_bare_from_python, METH_O, "(value): no handler may change its attributes. A function is then stored by name."},
        {"is_kept_bare", is_kept_bare_from_python, METH_O, "(value): whether no handler may change its attributes."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
