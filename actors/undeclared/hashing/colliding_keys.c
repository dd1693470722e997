/* Finds the *twins* of a key: the other keys of its dict or set that have the same hash.
 *
 * A write may make twins equal while no hash changes, and a restore would then merge them. Twins are rare, so their actor gets
 * a whole verdict on each write, as for a deep key (deep_hashes.c). They are found by looking up a *probe* with that hash,
 * which Python compares with each of them.
 *
 * Frozen twins are not rare, since -1 and -2 have one hash, and so have `Pos(-1, 0)` and `Pos(-2, 0)`. Only a write to a
 * frozen key gets a verdict for their sake.
 */
#include "graph.h"

struct probe {
    PyObject_HEAD
    PyObject *key; /* borrowed */
    Py_hash_t hash;
    enum collisions found;
};

static PyObject *cannot_change; /* of codec/member_order.py */

static int ask_cannot_change(PyObject *key, PyObject *is_whole)
{
    PyObject *new_answer = cannot_change ? PyObject_CallFunctionObjArgs(cannot_change, key, is_whole, NULL) : NULL;
    int answer = new_answer == Py_True;
    PyErr_Clear();
    Py_XDECREF(new_answer);
    return answer;
}

int is_frozen_key(PyObject *key) { return ask_cannot_change(key, Py_False); }

static Py_hash_t probe_hash(PyObject *self) { return ((struct probe *)self)->hash; }

/* It equals nothing, so the lookup goes on to the end. */
static PyObject *probe_compare(PyObject *self, PyObject *stored, int Py_UNUSED(operation))
{
    struct probe *probe = (struct probe *)self;
    if (stored == probe->key || probe->found == EQUAL_COLLISION)
        Py_RETURN_FALSE;
    int is_equal = PyObject_RichCompareBool(stored, probe->key, Py_EQ);
    int are_frozen = !is_equal && probe->found <= FROZEN_COLLISION && ask_cannot_change(stored, Py_True) && ask_cannot_change(probe->key, Py_True);
    probe->found = is_equal > 0 ? EQUAL_COLLISION : are_frozen ? FROZEN_COLLISION : UNEQUAL_COLLISION;
    return is_equal < 0 ? NULL : Py_NewRef(Py_False);
}

static PyTypeObject probe_type = {
    .ob_base = PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "Probe",
    .tp_basicsize = sizeof(struct probe),
    .tp_hash = probe_hash,
    .tp_richcompare = probe_compare,
};

enum collisions collisions_of(PyObject *container, PyObject *key, Py_hash_t hash)
{
    struct probe *new_probe = PyObject_New(struct probe, &probe_type);
    if (!new_probe)
        Py_FatalError("no memory to look for a key");
    new_probe->key = key;
    new_probe->hash = hash;
    new_probe->found = NO_COLLISION;
    PyObject *wanted = (PyObject *)new_probe;
    int has_failed = (PyDict_Check(container) ? PyDict_Contains(container, wanted) : PySet_Contains(container, wanted)) < 0;
    enum collisions found = has_failed ? UNEQUAL_COLLISION : new_probe->found;
    PyErr_Clear();
    Py_DECREF(new_probe);
    return found;
}

/* The app's `__eq__` never meets a probe */

static richcmpfunc python_compare; /* the slot of any class whose `__eq__` is written in Python */

static PyObject *compare_unless_probed(PyObject *self, PyObject *other, int operation)
{
    return Py_IS_TYPE(other, &probe_type) ? Py_NewRef(Py_NotImplemented) : python_compare(self, other, operation);
}

static PyObject *admit_probes(PyObject *Py_UNUSED(module), PyObject *argument)
{
    PyTypeObject *class = (PyTypeObject *)argument;
    if (class->tp_richcompare != compare_unless_probed)
        python_compare = class->tp_richcompare;
    class->tp_richcompare = compare_unless_probed;
    Py_RETURN_NONE;
}

static PyObject *judge_keys_with(PyObject *Py_UNUSED(module), PyObject *function)
{
    Py_XSETREF(cannot_change, Py_NewRef(function));
    Py_RETURN_NONE;
}

int add_colliding_keys(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"judge_keys_with", judge_keys_with, METH_O, "(function of a key and of whether its parts count): it tells whether that is frozen."},
        {"admit_probes", admit_probes, METH_O, "(class whose __eq__ is a Python function): let the twins of its keys be found."},
        {NULL, NULL, 0, NULL},
    };
    return PyType_Ready(&probe_type) == 0 && PyModule_AddFunctions(module, functions) == 0;
}
