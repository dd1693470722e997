/* Finds the keys of a dict or a set that *collide* with a given key, which means that they have the same hash.
 *
 *     seats = {Seat(row=1, number=1), Seat(row=1, number=2)}  # `__hash__` uses only the row.
 *     second.number = 1
 *
 * No hash has changed, so stored_keys.c notices nothing. But the keys are equal now, and a restart would merge them.
 * Collisions are rare, so an actor that has one is simply marked, and each write to it is followed by a full search
 * for conflicts, as for a deep key (deep_hashes.c).
 *
 * Collisions of frozen keys are not rare, since -1 and -2 have the same hash, and so have `Pos(-1, 0)` and `Pos(-2,
 * 0)`. They cause a full search only when a frozen key is written to, which takes `object.__setattr__`.
 *
 * To find the colliding keys without a scan, this file looks up a *probe* that has the key's hash. Python compares
 * the probe with exactly the keys that have this hash.
 */
#include "graph.h"

/* An object that has a key's hash, and records what it is compared with. */
struct probe {
    PyObject_HEAD
    PyObject *key; /* the key whose collisions are sought; borrowed */
    Py_hash_t hash;
    enum collisions found; /* the most dangerous kind of collision so far */
};

static PyObject *cannot_change; /* a function of codec/member_order.py */

/* Return whether a key is frozen. If `is_whole` is True, its parts must be frozen too. An exception counts as no. */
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

/* Classify one stored key that has the probe's hash. The probe equals nothing, so the lookup goes on to the next
 * such key. */
static PyObject *probe_compare(PyObject *self, PyObject *stored, int Py_UNUSED(operation))
{
    struct probe *probe = (struct probe *)self;
    if (stored == probe->key || probe->found == EQUAL_COLLISION)
        Py_RETURN_FALSE;
    int is_equal = PyObject_RichCompareBool(stored, probe->key, Py_EQ);
    /* A collision is harmless if the keys differ and can never change. That is worth asking only while no worse
     * collision has been found. */
    int may_be_harmless = !is_equal && probe->found <= FROZEN_COLLISION;
    if (is_equal > 0)
        probe->found = EQUAL_COLLISION;
    else if (may_be_harmless && ask_cannot_change(stored, Py_True) && ask_cannot_change(probe->key, Py_True))
        probe->found = FROZEN_COLLISION;
    else
        probe->found = UNEQUAL_COLLISION;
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
    int lookup_result = PyDict_Check(container) ? PyDict_Contains(container, wanted) : PySet_Contains(container, wanted);
    /* If a comparison has raised, the keys cannot be shown to be harmless. */
    enum collisions found = lookup_result < 0 ? UNEQUAL_COLLISION : new_probe->found;
    PyErr_Clear();
    Py_DECREF(new_probe);
    return found;
}

/* Keeping probes from the app's `__eq__`, which may assume that the other object has its own class */

static richcmpfunc python_compare; /* the slot of any class whose `__eq__` is written in Python */

/* The comparison slot of the app's classes. It declines a probe, so that Python asks the probe instead. */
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
        {"admit_probes", admit_probes, METH_O, "(class whose __eq__ is a Python function): let its colliding keys be found."},
        {NULL, NULL, 0, NULL},
    };
    return PyType_Ready(&probe_type) == 0 && PyModule_AddFunctions(module, functions) == 0;
}
