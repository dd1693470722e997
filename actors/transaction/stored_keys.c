/* Notices when a mutable object changes its hash while it is the key of a dict or the member of a set; see graph.h.
 *
 * Plain Python would no longer find it, whereas a replica that has restored it would. So the command fails. The note of such
 * an object is its hash, and the note of its __dict__ is its address. They only tell when to look at the containers.
 */
#include "graph.h"

static int has_own_hash(PyObject *value)
{
    hashfunc hash = Py_TYPE(value)->tp_hash;
    return hash != PyBaseObject_Type.tp_hash && hash != PyObject_HashNotImplemented;
}

static int forget_hash(struct change *change)
{
    ((struct undo_log *)change->at)->uncounted--;
    return set_note(change->owner, NULL);
}

static int note_hash(struct undo_log *log, PyObject *object)
{
    static const struct change_kind noted = {.undo = forget_hash};
    Py_hash_t hash = PyObject_Hash(object);
    if (hash == -1) /* it is a part of a key, and that key's hash does not use it */
        return ignore_wrong_value();
    if (log && !log_uncounted(log, &noted, object))
        return 0;
    PyObject *new_hash = PyLong_FromSsize_t(hash);
    if (!new_hash || !set_note(object, new_hash))
        return 0;
    if (!Py_TYPE(object)->tp_dictoffset || !owner_number(attributes_of(object)))
        return 1;
    PyObject *new_address = PyLong_FromVoidPtr(object);
    return new_address && set_note(attributes_of(object), new_address);
}

struct noting {
    struct undo_log *log; /* NULL in a commit */
    size_t depth;
};

/* A `visitproc`. A hash may be made from those of the object's attributes, so they are noted too. */
static int note_within(PyObject *value, void *context)
{
    struct noting *outer = context, inner = {outer->log, outer->depth + 1};
    if (kind_of(value) || outer->depth == RECURSION_MAX)
        return 0;
    if (PyTuple_Check(value) || PyFrozenSet_Check(value))
        return Py_TYPE(value)->tp_traverse(value, note_within, &inner);
    if (!owner_number(value) || !has_own_hash(value) || note_of(value))
        return 0;
    if (!note_hash(outer->log, value))
        return -1;
    if (!note_of(value))
        return 0;
    PyObject *attributes = Py_TYPE(value)->tp_dictoffset ? attributes_of(value) : NULL, *attribute;
    for (Py_ssize_t at = 0; attributes && PyDict_Next(attributes, &at, NULL, &attribute);)
        if (note_within(attribute, &inner))
            return -1;
    return Py_TYPE(value)->tp_traverse(value, note_within, &inner);
}

int note_hashes(PyObject *key) { return !note_within(key, &(struct noting){NULL, 0}); }

/* A rollback takes the key out again, and would not find one whose later writes were not undone. */
int watch_new_key(struct undo_log *log, PyObject *key)
{
    if (!has_own_hash(key) || !PyType_IS_GC(Py_TYPE(key)))
        return 1;
    return track_provisionally(log, key) && !note_within(key, &(struct noting){log, 0});
}

PyObject *rehashed_by(PyObject *owner)
{
    PyObject *note = note_of(owner), *object = owner;
    if (!note || !PyLong_CheckExact(note))
        return NULL;
    if (PyDict_CheckExact(owner)) {
        object = PyLong_AsVoidPtr(note);
        note = note_of(object); /* it has none if it was freed */
    }
    if (!note || !PyLong_CheckExact(note))
        return NULL;
    Py_hash_t before = PyLong_AsSsize_t(note), hash = PyObject_Hash(object);
    PyErr_Clear();
    return hash == before ? NULL : object;
}

static int may_be_rehashed(PyObject *key) { return PyType_IS_GC(Py_TYPE(key)) && has_own_hash(key); }

/* A lookup in a dict may find a key by its identity alone. One in a set compares the hashes first, and a set that is made
 * from an exact dict takes over its hashes. */
static PyObject *with_stored_hashes(PyObject *container)
{
    if (PyAnySet_Check(container))
        return Py_NewRef(container);
    PyTypeObject *class = Py_TYPE(container);
    Py_SET_TYPE(container, &PyDict_Type);
    PyObject *new_set = PySet_New(container);
    Py_SET_TYPE(container, class);
    return new_set;
}

/* An equal key that has not cached its hash, as a tuple and a frozenset do. */
static PyObject *rebuilt(PyObject *key)
{
    if (Py_TYPE(key)->tp_hash != PyTuple_Type.tp_hash && !PyFrozenSet_CheckExact(key))
        return Py_NewRef(key);
    PyObject *new_parts = PyTuple_Check(key) ? PySequence_List(key) : ordered_members(key);
    for (Py_ssize_t at = 0; new_parts && at < Py_SIZE(new_parts); at++) {
        PyObject *new_part = rebuilt(PyList_GET_ITEM(new_parts, at));
        if (!new_part || PyList_SetItem(new_parts, at, new_part) < 0)
            Py_CLEAR(new_parts);
    }
    if (!new_parts)
        return NULL;
    PyObject *new_key = PyTuple_Check(key) ? PyList_AsTuple(new_parts) : PyFrozenSet_New(new_parts);
    Py_DECREF(new_parts);
    return new_key;
}

/* Negative: an exception is set. */
static int is_found_in(PyObject *set, PyObject *key)
{
    PyObject *new_key = rebuilt(key);
    Py_hash_t hash = new_key ? PyObject_Hash(new_key) : -1;
    Py_XDECREF(new_key);
    if (hash == -1)
        return -1;
    return new_key == key || hash == PyObject_Hash(key) ? PySet_Contains(set, key) : 0;
}

PyObject *misplaced_key(PyObject *container)
{
    PyObject *new_keys = PyDict_Check(container) ? PyDict_Keys(container) : ordered_members(container);
    PyObject *new_set = NULL, *misplaced = NULL;
    for (Py_ssize_t at = 0; new_keys && !misplaced && at < Py_SIZE(new_keys); at++) {
        PyObject *key = PyList_GET_ITEM(new_keys, at);
        if (!may_be_rehashed(key))
            continue;
        if (!new_set)
            new_set = with_stored_hashes(container);
        int is_found = new_set ? is_found_in(new_set, key) : -1;
        if (is_found < 0 && !ignore_wrong_value())
            break;
        if (is_found <= 0)
            misplaced = key;
    }
    Py_XDECREF(new_keys);
    Py_XDECREF(new_set);
    return misplaced;
}
