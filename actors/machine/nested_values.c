/* Looks at some of the values inside an actor after its method; nested_values.py describes the shapes.
 *
 * Which ones follows from the actor's values and the message alone, and not from how they lie in memory: a replica
 * that began with a snapshot looks at the same. A change of the choice is a new rule (rules.py).
 *
 * Each check returns 0 with an exception.
 */
#include "table/table.h"

#include <structmember.h>

enum {
    VALUES_MAX = 32,  /* of one field of the actor */
    SHORT_MAX = 8,    /* the items of a container that is looked at whole */
    SPARSE_MIN = 256, /* the places of a short dict that is made anew */
};

struct walk {
    PyObject *field, *message;
    int left;
};

static int check_inside(struct walk *walk, PyObject *inside, PyObject *value);

static int refuse_value(const struct walk *walk, PyObject *value, const char *why)
{
    PyObject *new_name = PyType_GetName(Py_TYPE(value));
    if (new_name)
        PyErr_Format(PyExc_TypeError, "%U holds a value of type %U %s", walk->field, new_name, why);
    Py_XDECREF(new_name);
    return 0;
}

/* Takes the reference; NULL: an exception is set. */
static int check(struct walk *walk, PyObject *shape, PyObject *new_value)
{
    int done = new_value != NULL;
    if (done && walk->left-- > 0 && shape != Py_None) {
        PyObject *inside = PyDict_GetItemWithError(shape, (PyObject *)Py_TYPE(new_value));
        if (!inside)
            done = !PyErr_Occurred() && refuse_value(walk, new_value, "where another type is declared: convert it");
        else if (inside != Py_None)
            done = check_inside(walk, inside, new_value);
    }
    Py_XDECREF(new_value);
    return done;
}

/* From the end, where the newest item is. */
static int check_sequence(struct walk *walk, PyObject *inside, PyObject *items)
{
    Py_ssize_t count = Py_SIZE(items), first = count > SHORT_MAX ? count - 1 : 0;
    int is_fixed = PyList_CheckExact(inside);
    if (is_fixed && count != Py_SIZE(inside))
        return refuse_value(walk, items, "of another length than declared");
    for (Py_ssize_t at = count - 1; at >= first && walk->left > 0; at--) {
        PyObject *shape = is_fixed ? PyList_GetItem(inside, at) : PyTuple_GetItem(inside, 0);
        if (!check(walk, shape, PySequence_GetItem(items, at)))
            return 0;
    }
    return 1;
}

static int check_short_dict(struct walk *walk, PyObject *keys, PyObject *values, PyObject *dict)
{
    PyObject *key, *value;
    Py_ssize_t at = 0;
    for (Py_ssize_t left = PyDict_Size(dict); left && walk->left > 0 && PyDict_Next(dict, &at, &key, &value); left--) {
        Py_INCREF(value);
        int done = check(walk, keys, Py_NewRef(key)) && check(walk, values, Py_NewRef(value));
        Py_DECREF(value);
        if (!done)
            return 0;
    }
    if (at < SPARSE_MIN)
        return 1;
    /* It was large once, and each walk would pass all the places of its deleted items. */
    PyObject *new_copy = PyDict_Copy(dict);
    if (!new_copy)
        return 0;
    PyDict_Clear(dict);
    int done = PyDict_Update(dict, new_copy) == 0;
    Py_DECREF(new_copy);
    return done;
}

/* The values whose keys are fields of the message. */
static int check_named(struct walk *walk, PyObject *keys, PyObject *values, PyObject *mapping)
{
    const PyMemberDef *member = keys == Py_None ? NULL : PyType_GetSlot(Py_TYPE(walk->message), Py_tp_members);
    for (; member && member->name && walk->left > 0; member++) {
        PyObject *key = member->type == T_OBJECT_EX ? *(PyObject **)((char *)walk->message + member->offset) : NULL;
        if (!key || PyDict_GetItem(keys, (PyObject *)Py_TYPE(key)) != Py_None)
            continue;
        int found = PySequence_Contains(mapping, key);
        if (found < 0 && PyErr_ExceptionMatches(PyExc_MemoryError))
            return 0;
        if (found < 0)
            PyErr_Clear(); /* it can be no key */
        else if (found && !check(walk, values, PyObject_GetItem(mapping, key)))
            return 0;
    }
    return 1;
}

static int check_inside(struct walk *walk, PyObject *inside, PyObject *value)
{
    if (PyDict_CheckExact(inside)) {
        PyObject *name, *shape;
        for (Py_ssize_t at = 0; walk->left > 0 && PyDict_Next(inside, &at, &name, &shape);)
            if (!check(walk, shape, PyObject_GetAttr(value, name)))
                return 0;
        return 1;
    }
    if (PyList_CheckExact(value) || PyTuple_CheckExact(value))
        return check_sequence(walk, inside, value);
    PyObject *keys = PyTuple_GetItem(inside, 0), *values = PyTuple_GetItem(inside, 1);
    if (!keys || !values)
        return 0;
    if (!PyDict_CheckExact(value)) {
        int has_only_integers = !((struct table *)value)->objects;
        if (values == Py_None || (has_only_integers && PyDict_GetItem(values, (PyObject *)&PyLong_Type)))
            return 1;
    } else if (PyDict_Size(value) <= SHORT_MAX) {
        return check_short_dict(walk, keys, values, value);
    }
    return check_named(walk, keys, values, value);
}

static PyObject *call_and_check(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    (void)module;
    if (count != 5)
        return PyErr_Format(PyExc_TypeError, "it takes five arguments");
    PyObject *actor = arguments[2], *shape;
    struct walk walk = {.message = arguments[3]};
    PyObject *new_result = PyObject_CallFunctionObjArgs(arguments[1], actor, walk.message, arguments[4], NULL);
    for (Py_ssize_t at = 0; new_result && PyDict_Next(arguments[0], &at, &walk.field, &shape);) {
        walk.left = VALUES_MAX;
        if (!check(&walk, shape, PyObject_GetAttr(actor, walk.field)))
            Py_CLEAR(new_result);
    }
    return new_result;
}

static PyMethodDef methods[] = {
    {"call_and_check", (PyCFunction)(void (*)(void))call_and_check, METH_FASTCALL,
     "(shapes by field, method, actor, message, context): the method's result, unless it left a wrong value."},
    {NULL, NULL, 0, NULL},
};

int add_nested_values(PyObject *module) { return PyModule_AddFunctions(module, methods) == 0; }
