/* Proves that an object which a command has moved to another actor has left its former actor.
 *
 *     item = self.inventory.pop("sword")
 *     Player.at(friend).inventory["sword"] = item
 *
 * Two actors may not share an object, so this is allowed only if the first actor has no other reference to the
 * sword. Visiting all of that actor would answer the question, but would make each move as slow as the actor is
 * large. This file counts references instead, as the garbage collector does.
 *
 * The *parcel* is everything that the command has brought into the receiving actor. A reference to a part of the
 * parcel is *explained* if it comes from:
 *
 * - a location that the command has written in the receiver,
 * - another part of the parcel, or
 * - something that the transaction is about to drop, such as the undo log.
 *
 * If an object's reference count exceeds its explained references, the former actor may hold it, and may reach
 * whatever it leads to. The proof succeeds if no moved object can be reached in that way.
 *
 * Invariant: no reference is counted twice, since that could hide a shared object. Counting too few is harmless. The
 * proof then fails, and conflict_search.c decides by visiting the actors in full.
 *
 * The proof for one receiver has four steps: `list_parcel` tags the parcel, `explain_parcel` and `explain_log` count
 * the explained references, and `is_any_moved_object_reached` follows the unexplained ones.
 *
 * The input is a `struct moves` (graph.h), with three maps. `moved` has the objects that another actor held before the
 * command. `brought` has all values that are new to their receiver, which make up the parcels. `locations` has each
 * written value, tagged with the object or container to which it was written.
 */
#include "graph.h"
#include "used_items.h"

/* The addresses of these variables are the tags of the entries in `proof.objects`:
 *
 * - COUNTED: the entry's `number` is the count of the object's explained references.
 * - IN_PARCEL: the object is in this receiver's parcel.
 * - IN_ANY_PARCEL: it is in the parcel of this or another receiver.
 * - REACHED: an unexplained reference leads to it.
 *
 * Any other tag is a container whose references to the object have been counted.
 */
static char COUNTED, IN_PARCEL, REACHED, IN_ANY_PARCEL;

/* The state of the proof for one receiving actor. */
struct proof {
    const struct moves *moves;
    owner_id receiver;
    struct object_map objects; /* see the tags above. Each entry holds a reference, which counts as explained */
    size_t depth; /* of the recursion in `explain` */
};

static int has_tag(const struct proof *self, PyObject *object, const void *tag) { return find_object(&self->objects, object, 0, tag) != NULL; }

/* Give an object a tag, and count the new entry's own reference as explained. Returns 1 if the entry is new, 0 if it
 * was there, and -1 with an exception. */
static int add_tag(struct proof *self, PyObject *object, const void *tag)
{
    if (has_tag(self, object, tag))
        return 0;
    if (!map_object(&self->objects, object, 0, tag))
        return -1;
    if (tag != &COUNTED && add_tag(self, object, &COUNTED) < 0)
        return -1;
    find_object(&self->objects, object, 0, &COUNTED)->number++;
    return 1;
}

/* Return whether all references to this object are explained. */
static int is_explained(const struct proof *self, PyObject *object)
{
    return (Py_ssize_t)find_object(&self->objects, object, 0, &COUNTED)->number >= Py_REFCNT(object);
}

/* Count one reference to an object as explained. This is a `visitproc`, so it returns 0, or -1 with an exception. An
 * object outside of the parcel whose references are all explained is about to be freed, so the references that it
 * holds are explained too. */
static int explain(PyObject *object, void *context)
{
    struct proof *self = context;
    if (!object || !PyObject_IS_GC(object) || PyType_Check(object))
        return 0;
    if (add_tag(self, object, &COUNTED) < 0)
        return -1;
    struct mapped *entry = find_object(&self->objects, object, 0, &COUNTED);
    entry->number++;
    int is_freed = (Py_ssize_t)entry->number == Py_REFCNT(object) && !has_tag(self, object, &IN_ANY_PARCEL);
    /* What the receiver's own objects refer to is counted in `explain_parcel`, by the written locations. */
    if (!is_freed || self->depth == RECURSION_MAX || owner_number(object) == self->receiver)
        return 0;
    self->depth++;
    int result = Py_TYPE(object)->tp_traverse(object, explain, self);
    self->depth--;
    return result;
}

/* Count `count` references from a container to a part of the parcel. Several changes may have written the same
 * object to the same container, so only the first call for each pair counts. */
static int explain_once(struct proof *self, PyObject *object, const PyObject *container, int count)
{
    int result = has_tag(self, object, &IN_PARCEL) ? add_tag(self, object, container) : 0;
    if (result < 0)
        return 0;
    int is_first_call = result > 0;
    for (int at = 0; is_first_call && at < count; at++)
        if (explain(object, self) < 0)
            return 0;
    return 1;
}

/* Return whether this object or container was a part of the receiver before the command. */
static int is_in_receiver(const struct proof *self, PyObject *holder)
{
    return owner_number(holder) == self->receiver && !has_tag(self, holder, &IN_ANY_PARCEL);
}

/* The parcel */

static int add_to_parcel(struct proof *self, PyObject *value, owner_id owner)
{
    if (add_tag(self, value, &IN_ANY_PARCEL) < 0)
        return 0;
    int is_for_this_receiver = owner == self->receiver;
    return !is_for_this_receiver || add_tag(self, value, &IN_PARCEL) >= 0;
}

/* Tag everything that the command has brought into an actor. An object's __dict__ and the dict that keeps a set's
 * order hold references too, so they belong to the parcel. */
static int list_parcel(struct proof *self)
{
    const struct object_map *brought = &self->moves->brought;
    for (const struct mapped *entry = brought->all; entry < brought->all + brought->count; entry++) {
        PyObject *value = entry->object, *order = PySet_Check(value) ? note_of(value) : NULL;
        const struct shape *shape = entry->tag;
        if (!add_to_parcel(self, value, entry->owner) || (order && !add_to_parcel(self, order, entry->owner)))
            return 0;
        if (shape->traits & HAS_ATTRIBUTES && !add_to_parcel(self, attributes_of(value), entry->owner))
            return 0;
    }
    return 1;
}

/* Count the reference that each entry of a map holds. */
static int explain_map(struct proof *self, const struct object_map *map)
{
    for (size_t at = 0; at < map->count; at++)
        if (explain(map->all[at].object, self) < 0)
            return 0;
    return 1;
}

/* Count the references from the parcel itself, from the receiver's written locations, and from the maps of `moves`. */
static int explain_parcel(struct proof *self)
{
    size_t count = self->objects.count;
    for (size_t at = 0; at < count; at++) {
        PyObject *part = self->objects.all[at].object;
        if (self->objects.all[at].tag == &IN_PARCEL && PyObject_IS_GC(part) && Py_TYPE(part)->tp_traverse(part, explain, self) < 0)
            return 0;
    }
    const struct object_map *locations = &self->moves->locations;
    for (const struct mapped *entry = locations->all; entry < locations->all + locations->count; entry++)
        if (is_in_receiver(self, (PyObject *)entry->tag) && !explain_once(self, entry->object, entry->tag, 1))
            return 0;
    return explain_map(self, &self->moves->brought) && explain_map(self, &self->moves->moved) && explain_map(self, locations);
}

/* The references that the transaction holds */

/* Count the references to a part of the parcel that a change has used as a key. A dict has one. A set has two, since
 * its order is a dict with the same keys. The key order of a large dict (tracked_dict.c) has another, even after the
 * key was deleted. */
static int explain_key(struct proof *self, const struct change *change)
{
    PyObject *holder = change->owner, *key = change->key, *stored = NULL;
    if (!key || !has_tag(self, key, &IN_PARCEL))
        return 1;
    if (is_in_key_order(change) && !explain_once(self, key, key_order_of(holder), 1))
        return 0;
    PyObject *dict = PySet_Check(holder) ? note_of(holder) : holder;
    if (!change->added || !dict || !PyDict_Check(dict) || !is_in_receiver(self, holder))
        return 1;
    PyObject *value = PyDict_GetItemWithError(dict, key);
    Py_hash_t hash = value ? PyObject_Hash(key) : -1;
    if (hash == -1)
        return !PyErr_Occurred() || ignore_wrong_value();
    /* The container refers to this key only if it still has the very object, and not just an equal one. */
    int is_stored = position_of(dict, key, hash, value, &stored) >= 0 && stored == key;
    if (!is_stored)
        return 1;
    int is_set = dict != holder;
    return explain_once(self, key, holder, is_set ? 2 : 1);
}

/* Count the references that the undo log and the used items hold. */
static int explain_log(struct proof *self, const struct undo_log *log)
{
    for (const struct change *change = log->changes; change < log->changes + log->count; change++) {
        PyObject *held[] = {change->owner, change->key, change->old, change->value};
        for (size_t at = 0; at < Py_ARRAY_LENGTH(held); at++)
            if (explain(held[at], self) < 0)
                return 0;
        if (!explain_key(self, change))
            return 0;
    }
    for (size_t at = 0; at < log->used.count; at++)
        if (explain(log->used.all[at].key, self) < 0)
            return 0;
    return 1;
}

/* The conclusion */

/* Tag a part of the parcel as REACHED. This is a `visitproc`. */
static int reach(PyObject *object, void *context)
{
    struct proof *self = context;
    return has_tag(self, object, &IN_PARCEL) && add_tag(self, object, &REACHED) < 0 ? -1 : 0;
}

/* Return whether an unexplained reference leads to a moved object, directly or through the parcel. Returns -1 with
 * an exception. */
static int is_any_moved_object_reached(struct proof *self)
{
    for (size_t at = 0; at < self->objects.count; at++) { /* `reach` appends entries during the loop */
        struct mapped entry = self->objects.all[at];
        if (entry.tag == &IN_PARCEL && !is_explained(self, entry.object) && reach(entry.object, self) < 0)
            return -1;
        if (entry.tag == &REACHED && PyObject_IS_GC(entry.object) && Py_TYPE(entry.object)->tp_traverse(entry.object, reach, self) < 0)
            return -1;
    }
    const struct object_map *moved = &self->moves->moved;
    for (const struct mapped *entry = moved->all; entry < moved->all + moved->count; entry++) {
        const struct shape *shape = entry->tag;
        if (has_tag(self, entry->object, &REACHED))
            return 1;
        if (shape->traits & HAS_ATTRIBUTES && has_tag(self, attributes_of(entry->object), &REACHED))
            return 1;
    }
    return 0;
}

int have_left_their_actors(const struct moves *moves, const struct undo_log *log)
{
    enum { RECEIVERS_MAX = 8 }; /* each costs a pass over the log */
    owner_id receivers[RECEIVERS_MAX];
    /* List the distinct receivers, and then run one proof for each. */
    size_t count = 0;
    for (const struct mapped *entry = moves->moved.all; entry < moves->moved.all + moves->moved.count; entry++) {
        size_t at = 0;
        while (at < count && receivers[at] != entry->owner)
            at++;
        if (at < count)
            continue;
        if (count == RECEIVERS_MAX)
            return 0;
        receivers[count] = entry->owner;
        count++;
    }
    for (size_t at = 0; at < count; at++) {
        struct proof self = {.moves = moves, .receiver = receivers[at]};
        int is_counted = list_parcel(&self) && explain_parcel(&self) && explain_log(&self, log);
        int is_proven = is_counted && is_any_moved_object_reached(&self) == 0;
        free_objects(&self.objects);
        if (!is_proven)
            return 0;
    }
    return 1;
}
