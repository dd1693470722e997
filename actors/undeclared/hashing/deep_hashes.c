/* Finds the actors that have a *deep* key: a key whose hash reads inside a mutable object that the key holds.
 *
 *     def __hash__(self): return hash(tuple(self.cards))
 *     hand.cards.append(ace)  # This changes the hand's hash, but is no write to the hand.
 *
 * stored_keys.c checks a key's hash only after a write to the key itself, and would miss this. So an actor with a
 * deep key is marked, and each command that writes to it is followed by a full search for conflicts
 * (conflict_search.c).
 *
 * To tell whether a key is deep, this file hashes a copy of it. In the copy, each mutable part is replaced by a
 * *decoy*, which records any attempt to read it.
 *
 * The marks only save work in the actors that have none. The trial fails no command, and an actor that is marked
 * needlessly gets the same results, only more slowly.
 */
#include "graph.h"

/* Each kind of mark is a bit set by owner number. Owners whose numbers are equal modulo MARKS share a bit. */
enum { MARKS = 1 << 24 };
static uint8_t marks[KEY_MARKS_COUNT][MARKS / CHAR_BIT];

static uint8_t *byte_for(owner_id owner, enum key_mark mark) { return &marks[mark][(owner % MARKS) / CHAR_BIT]; }

static uint8_t bit_for(owner_id owner) { return (uint8_t)(1 << (owner % CHAR_BIT)); }

void mark_keys(owner_id owner, enum key_mark mark) { *byte_for(owner, mark) |= bit_for(owner); }

int may_have_keys(owner_id owner, enum key_mark mark) { return (*byte_for(owner, mark) & bit_for(owner)) != 0; }

/* Decoys */

/* Stands for a mutable part of a key. It can be hashed, and any other use sets `was_decoy_read` and raises. */
struct decoy {
    PyObject_HEAD
    PyObject *part; /* a reference */
};

/* Whether the running trial has read a decoy. The exception alone would not tell, since the app's `__hash__` may
 * catch it. */
static int was_decoy_read;

static PyObject *read_decoy(PyObject *Py_UNUSED(self))
{
    was_decoy_read = 1;
    return PyErr_Format(PyExc_TypeError, "the hash reads a part that can change");
}

static PyObject *decoy_attribute(PyObject *self, PyObject *Py_UNUSED(name)) { return read_decoy(self); }
static PyObject *decoy_compare(PyObject *self, PyObject *Py_UNUSED(other), int Py_UNUSED(operation)) { return read_decoy(self); }
static Py_ssize_t decoy_length(PyObject *self) { return read_decoy(self) ? 0 : -1; }

/* Hashing a part does not make a key deep. The part's hash either is its address, which never changes, or is watched
 * by stored_keys.c. */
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

/* Return whether an adopted value is mutable, or holds something mutable. This is a `visitproc`. */
static int can_change(PyObject *value, void *unused)
{
    if (kind_of(value))
        return 0;
    if (PyTuple_Check(value) || PyFrozenSet_Check(value))
        return Py_TYPE(value)->tp_traverse(value, can_change, unused);
    return is_actors(owner_number(value)) || bound_object(value);
}

/* Return a new reference to what the copy of a key holds in place of this part. */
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

/* Fill the copy's `__slots__`, of all classes in Python that the key derives from. */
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

/* Run the trial for one key, and mark its actor if the key is deep. A key that cannot be copied faithfully, or whose
 * copy cannot be hashed, counts as deep. Returns 0 with an exception. */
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
