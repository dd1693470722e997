/* Finds the actors with a *deep* key: one whose hash reads inside a list, a dict or another object that it holds.
 *
 * No note (stored_keys.c) says which writes change such a hash, so each command that writes to such an actor gets a whole
 * verdict (conflict_search.c). A key is tried on a copy, in which a *decoy* stands for each part that can change. The trial only
 * saves work: it fails no command, and an actor that is marked in vain gets the same results.
 */
#include "graph.h"

/* Owners share a mark if they are equal modulo this. */
enum { MARKS = 1 << 24 };
static uint8_t marks[KEY_MARKS_COUNT][MARKS / CHAR_BIT];

void mark_keys(owner_id owner, enum key_mark mark) { marks[mark][owner % MARKS / CHAR_BIT] |= (uint8_t)(1 << owner % CHAR_BIT); }

int may_have_keys(owner_id owner, enum key_mark mark) { return marks[mark][owner % MARKS / CHAR_BIT] >> owner % CHAR_BIT & 1; }

/* Decoys */

struct decoy {
    PyObject_HEAD
    PyObject *part; /* a reference */
};

/* The hash may catch the exception. */
static int was_decoy_read;

static PyObject *read_decoy(PyObject *Py_UNUSED(self))
{
    was_decoy_read = 1;
    return PyErr_Format(PyExc_TypeError, "the hash reads a part that can change");
}

static PyObject *decoy_attribute(PyObject *self, PyObject *Py_UNUSED(name)) { return read_decoy(self); }
static PyObject *decoy_compare(PyObject *self, PyObject *Py_UNUSED(other), int Py_UNUSED(operation)) { return read_decoy(self); }
static Py_ssize_t decoy_length(PyObject *self) { return read_decoy(self) ? 0 : -1; }

/* The part's hash is its address, or has a note of its own. */
static Py_hash_t decoy_hash(PyObject *self) { return PyObject_Hash(((struct decoy *)self)->part); }

static void decoy_end(PyObject *self)
{
    Py_DECREF(((struct decoy *)self)->part);
    PyObject_Free(self);
}

static PyTypeObject decoy_type = {
    .ob_base = PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "Decoy",
    .tp_basicsize = sizeof(struct decoy),
    .tp_dealloc = decoy_end,
    .tp_hash = decoy_hash,
    .tp_getattro = decoy_attribute,
    .tp_richcompare = decoy_compare,
    .tp_repr = read_decoy,
    .tp_iter = read_decoy,
    .tp_as_mapping = &(PyMappingMethods){.mp_length = decoy_length, .mp_subscript = decoy_attribute},
};

/* A `visitproc`, for a value that a graph has adopted. */
static int can_change(PyObject *value, void *unused)
{
    if (kind_of(value))
        return 0;
    if (PyTuple_Check(value) || PyFrozenSet_Check(value))
        return Py_TYPE(value)->tp_traverse(value, can_change, unused);
    return is_actors(owner_number(value)) || bound_object(value);
}

static PyObject *part_or_decoy(PyObject *part)
{
    if (!can_change(part, NULL))
        return Py_NewRef(part);
    struct decoy *new_decoy = PyType_Ready(&decoy_type) == 0 ? PyObject_New(struct decoy, &decoy_type) : NULL;
    if (new_decoy)
        new_decoy->part = Py_NewRef(part);
    return (PyObject *)new_decoy;
}

/* The trial */

static PyObject **slot_in(PyObject *object, const PyMemberDef *member) { return (PyObject **)((char *)object + member->offset); }

static int copy_slots(PyObject *key, PyObject *copy)
{
    for (PyTypeObject *class = Py_TYPE(key); class->tp_flags & Py_TPFLAGS_HEAPTYPE; class = class->tp_base) {
        for (const PyMemberDef *member = class->tp_members; member && member->name; member++) {
            if (member->type != Py_T_OBJECT_EX || !*slot_in(key, member))
                continue;
            Py_XSETREF(*slot_in(copy, member), part_or_decoy(*slot_in(key, member)));
            if (!*slot_in(copy, member))
                return 0;
        }
    }
    return 1;
}

static int copy_values(PyObject *from, PyObject *to)
{
    PyObject *name, *part;
    int done = 1;
    for (Py_ssize_t at = 0; done && PyDict_Next(from, &at, &name, &part);) {
        PyObject *new_part = part_or_decoy(part);
        done = new_part && PyDict_SetItem(to, name, new_part) == 0;
        Py_XDECREF(new_part);
    }
    return done;
}

static PyObject *copy_with_decoys(PyObject *key)
{
    PyObject *new_copy = new_empty(Py_TYPE(key));
    int done = new_copy && copy_slots(key, new_copy);
    if (done && Py_TYPE(key)->tp_dictoffset)
        done = copy_values(attributes_of(key), attributes_of(new_copy));
    if (!done)
        Py_CLEAR(new_copy);
    return new_copy;
}

int try_hash(PyObject *key)
{
    if (may_have_keys(owner_number(key), DEEP_KEYS))
        return 1;
    if (PyDict_Check(key) || Py_TYPE(key)->tp_finalize) { /* a copy would lack the entries, or be finalized */
        mark_keys(owner_number(key), DEEP_KEYS);
        return 1;
    }
    PyObject *new_copy = copy_with_decoys(key);
    if (!new_copy)
        return 0;
    was_decoy_read = 0;
    int has_failed = PyObject_Hash(new_copy) == -1;
    if (has_failed || was_decoy_read)
        mark_keys(owner_number(key), DEEP_KEYS);
    int done = !has_failed || ignore_wrong_value();
    Py_DECREF(new_copy);
    return done;
}
