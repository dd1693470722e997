/* Proves that the objects which a command has moved to an actor have left their former one, without visiting that.
 *
 * It counts references, as the garbage collector does. The *parcel* is all that the command has brought into the receiver. A
 * reference to a part of it is *explained* if it comes from a place that the command has written in the receiver, from the
 * parcel itself, or from what the transaction is about to drop. The former actor can only reach a moved object through a
 * reference that is not explained.
 *
 * Counting too few only costs a verdict (conflict_search.c). Counting one reference twice would hide a conflict.
 */
#include "graph.h"
#include "used_items.h"

/* The tags of the entries of a map. Any other tag is the container in which a reference was counted. */
static char COUNTED, IN_PARCEL, REACHED, IN_ANY_PARCEL;

struct proof {
    const struct moves *moves;
    owner_id receiver;
    struct object_map objects; /* under COUNTED, the number of explained references. It has some of its own, which are among them */
    size_t depth;
};

static int has(const struct proof *self, PyObject *object, const void *tag) { return find_object(&self->objects, object, 0, tag) != NULL; }

/* Returns 1 if the entry is new, 0 if it was there, and -1 with an exception. */
static int add(struct proof *self, PyObject *object, const void *tag)
{
    if (has(self, object, tag))
        return 0;
    if (!map_object(&self->objects, object, 0, tag))
        return -1;
    if (tag != &COUNTED && add(self, object, &COUNTED) < 0)
        return -1;
    find_object(&self->objects, object, 0, &COUNTED)->number++;
    return 1;
}

static int is_explained(const struct proof *self, PyObject *object)
{
    return (Py_ssize_t)find_object(&self->objects, object, 0, &COUNTED)->number >= Py_REFCNT(object);
}

/* A `visitproc`, for one reference. An object outside of the parcel whose references are all explained is about to be freed,
 * so its own references are explained too. */
static int explain(PyObject *object, void *context)
{
    struct proof *self = context;
    if (!object || !PyObject_IS_GC(object) || PyType_Check(object))
        return 0;
    if (add(self, object, &COUNTED) < 0)
        return -1;
    struct mapped *entry = find_object(&self->objects, object, 0, &COUNTED);
    entry->number++;
    int is_freed = (Py_ssize_t)entry->number == Py_REFCNT(object) && !has(self, object, &IN_ANY_PARCEL);
    /* The references of the receiver's own objects are counted by their places. */
    if (!is_freed || self->depth == RECURSION_MAX || owner_number(object) == self->receiver)
        return 0;
    self->depth++;
    int result = Py_TYPE(object)->tp_traverse(object, explain, self);
    self->depth--;
    return result;
}

/* The references that one container has to an object are counted for only one change. */
static int explain_once(struct proof *self, PyObject *object, const PyObject *container, int count)
{
    int result = has(self, object, &IN_PARCEL) ? add(self, object, container) : 0;
    for (int at = 0; result > 0 && at < count; at++)
        result = explain(object, self) < 0 ? -1 : 1;
    return result >= 0;
}

static int is_in_receiver(const struct proof *self, PyObject *holder)
{
    return owner_number(holder) == self->receiver && !has(self, holder, &IN_ANY_PARCEL);
}

/* The parcel */

static int add_to_parcel(struct proof *self, PyObject *value, owner_id owner)
{
    return add(self, value, &IN_ANY_PARCEL) >= 0 && (owner != self->receiver || add(self, value, &IN_PARCEL) >= 0);
}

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

static int explain_map(struct proof *self, const struct object_map *map)
{
    for (size_t at = 0; at < map->count; at++)
        if (explain(map->all[at].object, self) < 0)
            return 0;
    return 1;
}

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

/* The transaction */

/* A key is in its dict, or in its set and in that set's order. A key order (tracked_dict.c) keeps it even after a deletion. */
static int explain_key(struct proof *self, const struct change *change)
{
    PyObject *holder = change->owner, *key = change->key, *stored = NULL;
    if (!key || !has(self, key, &IN_PARCEL))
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
    int is_there = position_of(dict, key, hash, value, &stored) >= 0 && stored == key;
    return !is_there || explain_once(self, key, holder, dict == holder ? 1 : 2);
}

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

/* A `visitproc`. */
static int reach(PyObject *object, void *context)
{
    struct proof *self = context;
    return has(self, object, &IN_PARCEL) && add(self, object, &REACHED) < 0 ? -1 : 0;
}

static int is_any_moved_object_reached(struct proof *self)
{
    for (size_t at = 0; at < self->objects.count; at++) { /* it grows */
        struct mapped entry = self->objects.all[at];
        if (entry.tag == &IN_PARCEL && !is_explained(self, entry.object) && reach(entry.object, self) < 0)
            return -1;
        if (entry.tag == &REACHED && PyObject_IS_GC(entry.object) && Py_TYPE(entry.object)->tp_traverse(entry.object, reach, self) < 0)
            return -1;
    }
    const struct object_map *moved = &self->moves->moved;
    for (const struct mapped *entry = moved->all; entry < moved->all + moved->count; entry++) {
        const struct shape *shape = entry->tag;
        if (has(self, entry->object, &REACHED) || (shape->traits & HAS_ATTRIBUTES && has(self, attributes_of(entry->object), &REACHED)))
            return 1;
    }
    return 0;
}

int have_left_their_actors(const struct moves *moves, const struct undo_log *log)
{
    enum { RECEIVERS_MAX = 8 }; /* each costs a pass over the log */
    owner_id receivers[RECEIVERS_MAX];
    size_t count = 0;
    for (const struct mapped *entry = moves->moved.all; entry < moves->moved.all + moves->moved.count; entry++) {
        size_t at = 0;
        while (at < count && receivers[at] != entry->owner)
            at++;
        if (at == RECEIVERS_MAX)
            return 0;
        receivers[at] = entry->owner;
        count += at == count;
    }
    int is_reached = 0;
    for (size_t at = 0; !is_reached && at < count; at++) {
        struct proof self = {.moves = moves, .receiver = receivers[at]};
        int is_counted = list_parcel(&self) && explain_parcel(&self) && explain_log(&self, log);
        is_reached = is_counted ? is_any_moved_object_reached(&self) : -1;
        free_objects(&self.objects);
    }
    return !is_reached;
}
