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

static int may_be_rehashed(PyObject *key) { return PyType_IS_GC(Py_TYPE(key)) && has_own_hash(key); }

static int undo_reuse(struct change *change)
{
    ((struct undo_log *)change->at)->uncounted--;
    return 1;
}

static int forget_hash(struct change *change) { return undo_reuse(change) && set_note(change->owner, NULL); }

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

/* The object whose hash a write to this owner may change, borrowed; or NULL. */
static PyObject *noted_for(PyObject *owner)
{
    PyObject *note = note_of(owner);
    if (!note || !PyLong_CheckExact(note))
        return NULL;
    if (!PyDict_CheckExact(owner))
        return owner;
    if (owner_number(owner) == CONSTANT) /* any write fails, and the note may be no address (bare_values.c) */
        return NULL;
    PyObject *object = PyLong_AsVoidPtr(note);
    note = note_of(object); /* it has none if it was freed */
    return note && PyLong_CheckExact(note) ? object : NULL;
}

static int is_rehashed(PyObject *noted)
{
    Py_hash_t before = PyLong_AsSsize_t(note_of(noted)), hash = PyObject_Hash(noted);
    PyErr_Clear();
    return hash != before;
}

/* An object with a note has become a key again. With the second kind, it had another hash then. */
static const struct change_kind reused = {.undo = undo_reuse}, reused_rehashed = {.undo = undo_reuse};

static enum collisions find_collisions(PyObject *container, PyObject *key)
{
    if (!may_be_rehashed(key))
        return NO_COLLISION;
    PyObject *noted = PyDict_Check(key) ? NULL : noted_for(key);
    Py_hash_t hash = noted ? PyLong_AsSsize_t(note_of(noted)) : PyObject_Hash(key);
    PyErr_Clear();
    return hash == -1 ? UNEQUAL_COLLISION : collisions_of(container, key, hash);
}

/* A `visitproc`. */
static int mark_owner_within(PyObject *key, void *mark)
{
    if (PyTuple_Check(key) || PyFrozenSet_Check(key))
        return Py_TYPE(key)->tp_traverse(key, mark_owner_within, mark);
    if (!kind_of(key) && is_actors(owner_number(key)))
        mark_keys(owner_number(key), *(enum key_mark *)mark);
    return 0;
}

void note_collisions(PyObject *container, PyObject *key)
{
    enum collisions collisions = find_collisions(container, key);
    enum key_mark mark = collisions == FROZEN_COLLISION ? FROZEN_COLLISIONS : DEEP_KEYS;
    if (collisions != NO_COLLISION)
        mark_owner_within(key, &mark);
}

/* A `visitproc`. */
static int note_collisions_of_member(PyObject *member, void *frozenset)
{
    note_collisions(frozenset, member);
    return 0;
}

struct noting {
    struct undo_log *log; /* NULL in a commit */
    size_t depth;
    int is_attribute;
};

/* A `visitproc`. A hash may be made from those of the object's attributes, so they are noted too. */
static int note_within(PyObject *value, void *context)
{
    struct noting *outer = context, inner = {outer->log, outer->depth + 1, outer->is_attribute};
    if (kind_of(value))
        return 0;
    if (outer->depth >= RECURSION_MAX && outer->log)
        return 0;
    if (PyFrozenSet_Check(value) && !outer->log)
        PyFrozenSet_Type.tp_traverse(value, note_collisions_of_member, value);
    if (PyTuple_Check(value) || PyFrozenSet_Check(value))
        return Py_TYPE(value)->tp_traverse(value, note_within, &inner);
    if (!owner_number(value) || !has_own_hash(value))
        return 0;
    if (outer->depth >= RECURSION_MAX) /* the commit goes on from there */
        return note_of(value) || note_after_adoption(value) ? 0 : -1;
    if (note_of(value) && outer->is_attribute && (outer->log || !is_rehashed(value)))
        return 0;
    if (note_of(value) && outer->log)
        return log_uncounted(outer->log, is_rehashed(value) ? &reused_rehashed : &reused, value) ? 0 : -1;
    if (!outer->log)
        set_note(value, NULL);
    if (!note_hash(outer->log, value))
        return -1;
    if (!note_of(value))
        return 0;
    if (!outer->log && is_actors(owner_number(value)) && !try_hash(value))
        return -1;
    inner.is_attribute = 1;
    PyObject *attributes = Py_TYPE(value)->tp_dictoffset ? attributes_of(value) : NULL, *attribute;
    for (Py_ssize_t at = 0; attributes && PyDict_Next(attributes, &at, NULL, &attribute);)
        if (note_within(attribute, &inner))
            return -1;
    return Py_TYPE(value)->tp_traverse(value, note_within, &inner);
}

int note_hashes(PyObject *key) { return !note_within(key, &(struct noting){0}); }

/* A rollback takes the key out again, and would not find one whose later writes were not undone. */
int watch_new_key(struct undo_log *log, PyObject *key)
{
    if (!has_own_hash(key) || !PyType_IS_GC(Py_TYPE(key)))
        return 1;
    return track_provisionally(log, key) && !note_within(key, &(struct noting){.log = log});
}

int may_misplace_key(const struct change *change)
{
    if (change->kind == &reused_rehashed || may_have_keys(owner_number(change->owner), DEEP_KEYS))
        return 1;
    int has_new_key = change->added && change->key && (PyDict_Check(change->owner) || PyAnySet_Check(change->owner));
    if (has_new_key && find_collisions(change->owner, change->key) > FROZEN_COLLISION)
        return 1;
    PyObject *noted = noted_for(change->owner);
    if (!noted)
        return 0;
    /* `object.__setattr__` changes even a frozen key. A new attribute, as from a `cached_property`, is no field of it. */
    int may_meet_collision = !change->added && may_have_keys(owner_number(noted), FROZEN_COLLISIONS) && is_frozen_key(noted);
    return may_meet_collision || is_rehashed(noted);
}

int renew_note(const struct change *change)
{
    PyObject *noted = noted_for(change->owner);
    if (!noted || !is_actors(owner_number(noted)))
        return 1;
    if (is_rehashed(noted)) /* it is no key now, or was added anew */
        return set_note(noted, NULL);
    return note_after_adoption(noted); /* it may have other parts */
}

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

/* How many objects and tuples deep a key is searched for tuples that have cached their hash. */
enum { CACHES_DEPTH_MAX = 4 };

struct uncaching {
    struct object_map *caches; /* by tuple, the hash that it had */
    size_t depth;
};

/* A `visitproc`. */
static int uncache_within(PyObject *value, void *context)
{
    struct uncaching *outer = context, inner = {outer->caches, outer->depth + 1};
    if (outer->depth == CACHES_DEPTH_MAX || !may_be_rehashed(value) || PyFrozenSet_Check(value) || PyType_Check(value))
        return 0;
    if (PyTuple_Check(value) && !find_object(outer->caches, value, 0, NULL)) {
        struct mapped *entry = map_object(outer->caches, value, 0, NULL);
        if (!entry)
            return -1;
        entry->number = (size_t)((PyTupleObject *)value)->ob_hash;
        ((PyTupleObject *)value)->ob_hash = -1;
    }
    PyObject *attributes = Py_TYPE(value)->tp_dictoffset ? attributes_of(value) : NULL, *attribute;
    for (Py_ssize_t at = 0; attributes && PyDict_Next(attributes, &at, NULL, &attribute);)
        if (uncache_within(attribute, &inner))
            return -1;
    return Py_TYPE(value)->tp_traverse(value, uncache_within, &inner);
}

/* The hash that a key has after a restart. Its tuples keep their caches, which are right again after a rollback. */
static Py_hash_t uncached_hash(PyObject *key)
{
    struct object_map caches = {0};
    Py_hash_t hash = uncache_within(key, &(struct uncaching){&caches, 0}) ? -1 : PyObject_Hash(key);
    for (size_t at = 0; at < caches.count; at++)
        ((PyTupleObject *)caches.all[at].object)->ob_hash = (Py_hash_t)caches.all[at].number;
    free_objects(&caches);
    return hash;
}

/* By member, the hash under which it is stored. A lookup could find another member that has become equal to it. */
static int map_stored_hashes(PyObject *set, struct object_map *stored)
{
    const PySetObject *members = (PySetObject *)set;
    for (const setentry *member = members->table; member <= members->table + members->mask; member++) {
        if (!member->key || member->hash == -1) /* it is free, or was removed */
            continue;
        struct mapped *entry = map_object(stored, member->key, 0, NULL);
        if (!entry)
            return 0;
        entry->number = (size_t)member->hash;
    }
    return 1;
}

/* Negative: an exception is set. */
static int is_found_in(PyObject *container, PyObject *set, const struct object_map *stored, PyObject *key)
{
    PyObject *new_key = rebuilt(key);
    Py_hash_t hash = new_key ? uncached_hash(new_key) : -1;
    Py_XDECREF(new_key);
    if (hash == -1)
        return -1;
    const struct mapped *entry = find_object(stored, key, 0, NULL);
    if (entry && (Py_hash_t)entry->number != hash)
        return 0;
    if (hash != PyObject_Hash(key) || collisions_of(container, key, hash) == EQUAL_COLLISION)
        return 0;
    return PySet_Contains(set, key);
}

/* A `visitproc`. */
static int is_member_with_own_hash(PyObject *member, void *Py_UNUSED(unused)) { return may_be_rehashed(member); }

PyObject *misplaced_key(PyObject *container)
{
    if (PyAnySet_Check(container) && !PySet_Type.tp_traverse(container, is_member_with_own_hash, NULL))
        return NULL;
    PyObject *new_keys = PyDict_Check(container) ? PyDict_Keys(container) : ordered_members(container);
    PyObject *new_set = NULL, *misplaced = NULL;
    struct object_map stored = {0};
    for (Py_ssize_t at = 0; new_keys && !misplaced && at < Py_SIZE(new_keys); at++) {
        PyObject *key = PyList_GET_ITEM(new_keys, at);
        if (!may_be_rehashed(key))
            continue;
        if (!new_set) {
            new_set = with_stored_hashes(container);
            if (new_set && !map_stored_hashes(new_set, &stored))
                Py_CLEAR(new_set);
        }
        int is_found = new_set ? is_found_in(container, new_set, &stored, key) : -1;
        if (is_found < 0 && !ignore_wrong_value())
            break;
        if (is_found <= 0)
            misplaced = key;
    }
    free_objects(&stored);
    Py_XDECREF(new_keys);
    Py_XDECREF(new_set);
    return misplaced;
}
