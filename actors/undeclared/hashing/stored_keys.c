/* Notices when an object changes its hash while it is a key of a dict or a member of a set.
 *
 *     self.visited.add(point)  # `__hash__` uses x and y.
 *     point.x += 1
 *
 * The set still has the point under its old hash, and no longer finds it. A replica that restarts inserts the point
 * under its new hash, and does find it. The replicas would differ, so the command fails.
 *
 * An object does not know which containers hold it, so the check has two levels:
 *
 * 1. When an object becomes a key, its hash is recorded as its note (owners.h). The note of its __dict__ is the
 *    object's address, since a write to an attribute is logged as a write to that dict. After a write to a noted
 *    object, `may_misplace_key` hashes it again.
 * 2. If the hash differs, conflict_search.c calls `misplaced_key` for each dict and set of the actor. Only that
 *    fails the command, since the object may have stopped being a key.
 *
 * Invariant: the notes only tell when to look. They differ between replicas, so the changes that this file logs do
 * not count against a command's limit, and no outcome depends on them.
 *
 * The notes would miss two cases. A *deep* key's hash reads inside a mutable part, such as a list (deep_hashes.c). Keys
 * that *collide* have the same hash, so a write can make them equal without changing it (colliding_keys.c). An actor
 * with such keys gets a *mark*, which leads to level 2 without a changed hash:
 *
 *     DEEP_KEYS           after any write to the actor. It is also the mark for a collision of mutable keys.
 *     FROZEN_COLLISIONS   only after a write to a frozen key.
 *
 * A command passes through this file in this order:
 *
 * - While the handler runs, `watch_new_key` notes each key that it adds.
 * - After the handler, `may_misplace_key` is level 1 for each logged change, and `misplaced_key` is level 2.
 * - The commit calls `renew_note` for each change. Then comes the *adoption*, which makes the command's new objects
 *   part of the actor and gives them its owner number (adopt_graph.c). At its end, `note_hashes` notes their keys.
 *
 * A `struct change` is one write in the undo log, and its `owner` is the object or container that was written to. An
 * *owner number* is something else: it tells which actor holds an object, and `is_actors` is true if any actor does.
 */
#include "graph.h"

/* Return whether a value is hashable, and by something other than its address. */
static int has_own_hash(PyObject *value)
{
    hashfunc hash = Py_TYPE(value)->tp_hash;
    return hash != PyBaseObject_Type.tp_hash && hash != PyObject_HashNotImplemented;
}

/* Return whether a key's hash could ever change. A value that the garbage collector does not know has no parts that
 * could. */
static int may_be_rehashed(PyObject *key) { return PyType_IS_GC(Py_TYPE(key)) && has_own_hash(key); }

/* Undo a change that this file has logged. `log_uncounted` logs a change that does not count against the command's
 * limit, and stores the log's address in the change's `at`. Undoing the change only lowers the log's number of such
 * changes again. */
static int undo_uncounted(struct change *change)
{
    ((struct undo_log *)change->at)->uncounted--;
    return 1;
}

/* Undo `note_hash`. */
static int forget_hash(struct change *change) { return undo_uncounted(change) && set_note(change->owner, NULL); }

/* Record an object's current hash. With a `log`, a rollback removes the record again. Returns 0 with an exception.
 * An object whose `__hash__` raises gets no note, and that is no failure. */
static int note_hash(struct undo_log *log, PyObject *object)
{
    static const struct change_kind noted = {.undo = forget_hash};
    Py_hash_t hash = PyObject_Hash(object);
    /* The whole key could be hashed. So an object that cannot be is a part that the key's hash does not use. */
    if (hash == -1)
        return ignore_wrong_value();
    if (log && !log_uncounted(log, &noted, object))
        return 0;
    PyObject *new_hash = PyLong_FromSsize_t(hash);
    if (!new_hash || !set_note(object, new_hash))
        return 0;
    /* Let a write to the object's __dict__ lead back to the object. */
    if (!Py_TYPE(object)->tp_dictoffset || !owner_number(attributes_of(object)))
        return 1;
    PyObject *new_address = PyLong_FromVoidPtr(object);
    return new_address && set_note(attributes_of(object), new_address);
}

/* Return the noted object whose hash may change by a write to `written`, or NULL. That is `written` itself, or the
 * object whose __dict__ it is. The result is borrowed. */
static PyObject *noted_for(PyObject *written)
{
    PyObject *note = note_of(written);
    if (!note || !PyLong_CheckExact(note))
        return NULL;
    if (!PyDict_CheckExact(written))
        return written;
    /* The __dict__ of a function has the owner number CONSTANT, and its note is no address (bare_values.c). Such a
     * dict can be skipped, since a write to it fails the command anyway. */
    if (owner_number(written) == CONSTANT)
        return NULL;
    PyObject *object = PyLong_AsVoidPtr(note);
    note = note_of(object); /* it has none if it was freed */
    return note && PyLong_CheckExact(note) ? object : NULL;
}

/* Return whether a noted object's hash differs from the recorded one. A hash that raises counts as different. */
static int is_rehashed(PyObject *noted)
{
    Py_hash_t before = PyLong_AsSsize_t(note_of(noted)), hash = PyObject_Hash(noted);
    PyErr_Clear();
    return hash != before;
}

/* These changes write nothing. They tell the commit that a noted object has been added as a key again.
 * `reused_rehashed` says that its hash differed from the note at that time. */
static const struct change_kind reused = {.undo = undo_uncounted}, reused_rehashed = {.undo = undo_uncounted};

/* Return how a key collides with the other keys of its container, under its noted hash if it has one. */
static enum collisions find_collisions(PyObject *container, PyObject *key)
{
    if (!may_be_rehashed(key))
        return NO_COLLISION;
    PyObject *noted = PyDict_Check(key) ? NULL : noted_for(key);
    Py_hash_t hash = noted ? PyLong_AsSsize_t(note_of(noted)) : PyObject_Hash(key);
    PyErr_Clear();
    return hash == -1 ? UNEQUAL_COLLISION : collisions_of(container, key, hash);
}

/* Give a mark to the actor that owns a key. A tuple or a frozenset has no owner, so the owners of the objects inside
 * it are marked instead. This is a `visitproc`. */
static int mark_owner_within(PyObject *key, void *mark)
{
    if (PyTuple_Check(key) || PyFrozenSet_Check(key))
        return Py_TYPE(key)->tp_traverse(key, mark_owner_within, mark);
    if (!kind_of(key) && is_actors(owner_number(key)))
        mark_keys(owner_number(key), *(enum key_mark *)mark);
    return 0;
}

/* If a key collides with another key of its container, mark its actor as the file's opening describes. */
void note_collisions(PyObject *container, PyObject *key)
{
    enum collisions collisions = find_collisions(container, key);
    enum key_mark mark = collisions == FROZEN_COLLISION ? FROZEN_COLLISIONS : DEEP_KEYS;
    if (collisions != NO_COLLISION)
        mark_owner_within(key, &mark);
}

/* Call `note_collisions` for one member of a frozenset. This is a `visitproc`. */
static int note_collisions_of_member(PyObject *member, void *frozenset)
{
    note_collisions(frozenset, member);
    return 0;
}

/* The context of `note_within`. */
struct noting {
    struct undo_log *log; /* the running transaction's log while a handler adds the key; NULL in a commit */
    size_t depth;
    int is_attribute; /* whether the visited value is inside an attribute of a noted object */
};

static int note_within(PyObject *value, void *context);

/* Call `note_within` for the values in a noted object's __dict__, and then for whatever else the object refers to.
 * Returns 0, or -1 with an exception. */
static inline Py_ALWAYS_INLINE int note_attributes(PyObject *object, struct noting *inner)
{
    inner->is_attribute = 1;
    PyObject *attributes = Py_TYPE(object)->tp_dictoffset ? attributes_of(object) : NULL, *attribute;
    for (Py_ssize_t at = 0; attributes && PyDict_Next(attributes, &at, NULL, &attribute);)
        if (note_within(attribute, inner))
            return -1;
    return Py_TYPE(object)->tp_traverse(object, note_within, inner);
}

/* Note one object of a key that a handler is adding. An existing note is kept, since the object may be stored
 * elsewhere under that hash. The reuse is logged instead, so that `may_misplace_key` sees it. `inner` is the context
 * for the object's attributes. Returns 0, or -1 with an exception. */
static inline Py_ALWAYS_INLINE int note_for_handler(PyObject *object, struct noting *inner)
{
    if (note_of(object)) {
        if (inner->is_attribute) /* Stopping at a noted attribute also ends the walk in a cycle. */
            return 0;
        const struct change_kind *kind = is_rehashed(object) ? &reused_rehashed : &reused;
        return log_uncounted(inner->log, kind, object) ? 0 : -1;
    }
    if (!note_hash(inner->log, object))
        return -1;
    if (!note_of(object)) /* Hashing has raised, so the object's parts do not matter. */
        return 0;
    return note_attributes(object, inner);
}

/* Note one object of a key at the end of an adoption, when the keys are final. An outdated note is replaced, and the
 * actor is marked if the key is deep. `inner` and the result are as for `note_for_handler`. */
static inline Py_ALWAYS_INLINE int note_for_adoption(PyObject *object, struct noting *inner)
{
    /* Stopping at an attribute whose note is up to date also ends the walk in a cycle. */
    if (note_of(object) && inner->is_attribute && !is_rehashed(object))
        return 0;
    /* Remove any old note first, so that a missing note afterwards shows that hashing has raised. */
    set_note(object, NULL);
    if (!note_hash(NULL, object))
        return -1;
    if (!note_of(object))
        return 0;
    /* `try_hash` hashes a copy, to find out whether the key is deep. */
    if (is_actors(owner_number(object)) && !try_hash(object))
        return -1;
    return note_attributes(object, inner);
}

/* Record the hash of each object in a key. A hash may be made from the hashes of the object's attributes, so those
 * are noted too. This function finds the objects, and one of the two functions above notes each. It is a `visitproc`:
 * it returns 0, or -1 with an exception. */
static int note_within(PyObject *value, void *context)
{
    struct noting *outer = context, inner = {outer->log, outer->depth + 1, outer->is_attribute};
    int is_in_handler = outer->log != NULL;
    int is_too_deep = outer->depth >= RECURSION_MAX;
    if (kind_of(value)) /* a plain value, such as an int or a str */
        return 0;
    /* What is too deep for the stack is left to the adoption. */
    if (is_too_deep && is_in_handler)
        return 0;
    /* The members of a frozenset may collide, like the keys of any other container. */
    if (PyFrozenSet_Check(value) && !is_in_handler)
        PyFrozenSet_Type.tp_traverse(value, note_collisions_of_member, value);
    /* Tuples and frozensets get no note. Only the objects inside them do. */
    if (PyTuple_Check(value) || PyFrozenSet_Check(value))
        return Py_TYPE(value)->tp_traverse(value, note_within, &inner);
    /* Only an object whose writes are tracked, and whose hash can change, needs a note. */
    if (!owner_number(value) || !has_own_hash(value))
        return 0;
    /* Queue a value that is too deep. `end_adoption` starts a new walk from it, with an empty stack. */
    if (is_too_deep)
        return note_of(value) || note_after_adoption(value) ? 0 : -1;
    return is_in_handler ? note_for_handler(value, &inner) : note_for_adoption(value, &inner);
}

int note_hashes(PyObject *key) { return !note_within(key, &(struct noting){0}); }

/* A rollback has to find the key in order to remove it, which needs the hash that it had when it was added. So the
 * key's own writes are logged from now on, even if it is a new object, and are undone first. */
int watch_new_key(struct undo_log *log, PyObject *key)
{
    if (!has_own_hash(key) || !PyType_IS_GC(Py_TYPE(key)))
        return 1;
    return track_provisionally(log, key) && !note_within(key, &(struct noting){.log = log});
}

/* Return whether one logged change calls for level 2. It does in each of these cases:
 *
 * 1. An object was added as a key while its hash differed from its note.
 * 2. The actor has the mark DEEP_KEYS.
 * 3. The change adds a key that collides with another, and one of them is mutable. (`enum collisions` is in ascending
 *    order of danger.)
 * 4. The change overwrites a field of a frozen key, in an actor whose frozen keys collide.
 * 5. The change writes to a noted object, whose hash now differs from its note. */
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
    /* Case 4 is possible through `object.__setattr__`. A change that has `added` an attribute, as a `cached_property`
     * does, overwrites no field, and does not count. */
    int may_meet_collision = !change->added && may_have_keys(owner_number(noted), FROZEN_COLLISIONS) && is_frozen_key(noted);
    return may_meet_collision || is_rehashed(noted);
}

/* Update the note of the object that a change has written to. The commit calls this, so the command is known to have
 * misplaced no key. */
int renew_note(const struct change *change)
{
    PyObject *noted = noted_for(change->owner);
    if (!noted || !is_actors(owner_number(noted)))
        return 1;
    /* If the hash has changed, the object is no longer a key, or was added again and will be noted as a new key. */
    if (is_rehashed(noted))
        return set_note(noted, NULL);
    /* The write may have given the object new attributes, which need notes too. */
    return note_after_adoption(noted);
}

/* Level 2: finding the keys that a restart would store differently */

/* Return a set that has a container's keys under the hashes with which they are stored. A dict will not do, since
 * its lookup accepts an identical key without comparing hashes. A set that is made from an exact dict takes over the
 * stored hashes, so a subclass poses as a dict for that moment. */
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

/* Return a key in which each tuple and frozenset is a new one. The originals have cached their hashes, which may be
 * out of date. */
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

/* The context of `uncache_within`. */
struct uncaching {
    struct object_map *caches; /* maps each tuple to the hash that it had cached */
    size_t depth;
};

/* Clear the cached hash of each tuple inside a key, and remember it. This is a `visitproc`. */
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

/* Return the hash that a key would have after a restart. The tuples inside it get their cached hashes back
 * afterwards, since those are right again once the command is rolled back. */
static Py_hash_t uncached_hash(PyObject *key)
{
    struct object_map caches = {0};
    Py_hash_t hash = uncache_within(key, &(struct uncaching){&caches, 0}) ? -1 : PyObject_Hash(key);
    for (size_t at = 0; at < caches.count; at++)
        ((PyTupleObject *)caches.all[at].object)->ob_hash = (Py_hash_t)caches.all[at].number;
    free_objects(&caches);
    return hash;
}

/* Map each member of a set to the hash under which it is stored. This reads the set's table directly, since a lookup
 * could find another member that has become equal. */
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

/* Return whether a key is stored under the hash that a restart would give it, and equals no other key. `set` is from
 * `with_stored_hashes`, and `stored` from `map_stored_hashes`. Returns -1 with an exception. */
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

/* A `visitproc` that stops at the first member whose hash could change. */
static int is_member_with_own_hash(PyObject *member, void *Py_UNUSED(unused)) { return may_be_rehashed(member); }

/* Return the first key of a dict or a set that is not found under its hash, or equals another key. The result is
 * borrowed, and NULL if there is none or with an exception. A key whose `__hash__` raises counts as misplaced. The set
 * of stored hashes is built only once a key needs it, since most keys have a hash that cannot change. */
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
