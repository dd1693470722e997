/* Finds a mutable object to which a command has left two references in an actor that is a tree.
 *
 *     self.orders[order.id] = order
 *     self.queue.append(order)
 *
 * Stored as a tree, this actor would have two orders after a restart. So it becomes a graph (graph.h). Under cluster
 * version 16, which has no graphs, the command fails instead.
 *
 * Searching the whole actor after each command would be too slow. The check therefore has three stages:
 *
 * 1. Before the command, each object was in one location, so only a written object can be in two. A written object
 *    is a *suspect* if it still has two references once those that end with the transaction are subtracted. A
 *    constant or a new container was in no location before, so it must also have been written twice. Most commands
 *    have no suspect, and are done here.
 * 2. A suspect's second reference may be harmless, such as one from another actor. So the touched actors are
 *    searched in *rounds*, until no suspect can be in one of them twice. Of a large container, the first round reads
 *    only the items that the command has used (used_items.h). Each further round reads more items from both ends,
 *    which is where a handler's loop begins.
 * 3. To fail a command, a last search reads everything in order, so that all replicas name the same two locations.
 *
 * Invariant: the outcome is replicated state, and depends on the actors alone. Reference counts differ between
 * replicas, and only decide how much is searched.
 *
 * All values are borrowed from the state or the log. No code of the app runs, except to compare the keys that the
 * command has used.
 *
 * A *tree* is an actor in which each mutable object is in one *location*: one field, or one item of a container. A
 * *record* is an instance of a declared class, and a *constant* is a record of the app that no actor holds. A *shape*
 * is a declared type (declared/shape.h). The *log* is the undo log, with one *change* for each write of the command, and
 * the *touched* actors are those that the command has used.
 *
 * The entry point, `check_single_references`, is at the bottom. Stage 1 is `find_suspects`, which gets its reference
 * counts from `counted_note`. Stage 2 is `search_in_rounds`, and stage 3 is `fail_at_first_pair`. All three go
 * through values with `visit_parts`, and pass it the visitor to call for each part.
 */
#include "graph.h"
#include "transaction_steps.h"
#include "used_items.h"

enum {
    NOTES_KEPT = 64,        /* the capacity of the table of notes that is kept between commands */
    RELEASE_DEPTH_MAX = 64, /* how deeply `release` follows objects that are about to be freed */
    SMALL_MAX = 4,          /* a container with at most this many items is always read whole */
    END_ITEMS_FIRST = 2,    /* the second round reads this many items at each end of a container */
    END_ITEMS_GROWTH = 4,   /* each further round reads this many times more */
};

/* Identifies one field of one record. Both members are 0 for an item of a container. */
struct field_location {
    const PyObject *record;
    uintptr_t field; /* the offset of its slot, or else its name */
};

/* What this check has learned about one object. These notes are unrelated to those of owners.h. */
struct note {
    PyObject *object;
    size_t command;        /* the value of `commands` when the note was made. An older note counts as a free slot */
    Py_ssize_t references; /* the reference count, less the references known to end with the transaction */
    Py_ssize_t writes;     /* an upper bound of the locations to which the command has written the object */
    Py_ssize_t references_max; /* an upper bound of its locations in all actors. Above 1, it is a suspect */
    Py_ssize_t unfound;    /* for a suspect: how many of those locations this round has not found */
    struct field_location last_write; /* see `count_write` */
    size_t search; /* the last search of an actor that has found it */
    /* For an actor: the last round that has searched it. For a suspect: the last round that has found it in an actor
     * which was read only in part. */
    size_t round;
    struct note *next_found; /* links the list that begins at `walk.found` */
};

/* A hash table of the notes by address, with linear probing. Every command that moves an object needs it, so a small
 * table is kept from one command to the next. Raising `commands` empties it. */
static struct note *notes;
static size_t notes_capacity, notes_count, commands;

/* The state of one command's check. */
struct walk {
    struct transaction *transaction;
    size_t release_steps; /* how many of the two steps in `counted_note` have run */
    int has_suspects;
    unsigned int flags;          /* the walk skips a location whose shape lacks any of these flags */
    unsigned int suspects_flags; /* the flags that any location which can hold a suspect must have */
    Py_ssize_t end_items;        /* how many items to read at each end of a large container */
    int is_partial;              /* whether this search has left out items of a container */
    size_t depth;                /* of the visited value */
    size_t round, search;        /* the numbers of the current round, and of the current search of one actor */
    size_t suspects_above;       /* how many suspects lie on the path to the visited value */
    Py_ssize_t passing; /* how many references to the visited value are known to end with the transaction */
    struct field_location location; /* of the visited value */
    struct note *found; /* the list of the suspects that this search has found */
    PyObject *sought;   /* the object that was found in two locations, or NULL */
    PyObject *path;     /* a list that receives the path to that object, innermost step first; or NULL */
};

/* Visits one value. Unlike most functions here, a visitor and each `visit_` function return 1 to end the walk,
 * because they have found something or have set an exception, and 0 to go on. */
typedef int (*visitor)(struct walk *, PyObject *);

/* Notes */

/* Return the slot with this object's note, or else the free slot that would get it. */
static struct note *slot_for(PyObject *object)
{
    /* Fibonacci hashing: the multiplier is 2^64 divided by the golden ratio. */
    size_t at = (size_t)((uint64_t)(uintptr_t)object * UINT64_C(0x9e3779b97f4a7c15) >> 32);
    for (;; at++) {
        struct note *note = &notes[at & (notes_capacity - 1)];
        if (note->command != commands || note->object == object)
            return note;
    }
}

static int grow_notes(void)
{
    struct note *former = notes;
    size_t former_capacity = notes_capacity, capacity = notes ? 2 * notes_capacity : NOTES_KEPT;
    struct note *grown = calloc(capacity, sizeof *grown);
    if (!grown) {
        PyErr_NoMemory();
        return 0;
    }
    notes = grown;
    notes_capacity = capacity;
    for (size_t at = 0; at < former_capacity; at++)
        if (former[at].command == commands)
            *slot_for(former[at].object) = former[at];
    free(former);
    return 1;
}

/* Return the object's note, and make one if it has none. The pointer is valid until the next note is made. Returns
 * NULL with an exception. */
static struct note *note_for(PyObject *object)
{
    struct note *note = notes ? slot_for(object) : NULL;
    if (note && note->command == commands)
        return note;
    if (2 * notes_count >= notes_capacity && !grow_notes())
        return NULL;
    notes_count++;
    note = slot_for(object);
    *note = (struct note){.object = object, .command = commands, .references = Py_REFCNT(object)};
    return note;
}

static void forget_notes(void)
{
    notes_count = 0;
    if (notes_capacity > NOTES_KEPT) {
        free(notes);
        notes = NULL;
        notes_capacity = 0;
    }
}

/* Values and their parts */

/* How a walk treats a value. SCALAR stands for anything in which nothing can change, and FIXED_ITEMS for a tuple. */
enum form_of_value { SCALAR, RECORD, FIXED_ITEMS, CONTAINER };

static enum form_of_value form_of(struct walk *walk, PyObject *value)
{
    unsigned long flags = value && !kind_of(value) ? PyType_GetFlags(Py_TYPE(value)) : 0;
    if (!(flags & Py_TPFLAGS_HAVE_GC))
        return SCALAR;
    if (flags & Py_TPFLAGS_TUPLE_SUBCLASS)
        return FIXED_ITEMS;
    if (flags & (Py_TPFLAGS_LIST_SUBCLASS | Py_TPFLAGS_DICT_SUBCLASS))
        return CONTAINER;
    const struct shape *record = class_shape(&walk->transaction->log, Py_TYPE(value));
    if (record) /* no tree holds an undeclared object */
        return record->flags & IS_MUTABLE && !(record->traits & IS_UNDECLARED) ? RECORD : SCALAR;
    int is_container = PySet_Check(value) || PyObject_TypeCheck(value, table_type) || PyObject_TypeCheck(value, deque_type);
    return is_container ? CONTAINER : SCALAR;
}

/* Return the shape of a container whose writes are logged, and NULL for any other value. */
static const struct shape *tracking_shape(PyObject *value)
{
    if (is_tracked(value))
        return shape_of(value);
    return Py_TYPE(value) == table_type ? ((struct table *)value)->shape : NULL;
}

/* Return whether this shape logs writes without declaring a type. That is so for a new container that a savepoint
 * has tracked, and for the machine's own Tables. */
static int is_provisional(const struct shape *tracking) { return tracking && tracking->parts[0].shape->kind == ANYTHING; }

/* Return a container's declared shape, or NULL if the container is new in this transaction. */
static const struct shape *shape_in_state(PyObject *container)
{
    const struct shape *tracking = tracking_shape(container);
    return is_provisional(tracking) ? NULL : tracking;
}

/* Return whether a location with this shape is worth visiting. In stage 1, it is if it can hold anything mutable. The
 * later stages also require the flag of the suspects' class, if all suspects are records that have the same flag. */
static int may_hold_suspect(const struct walk *walk, const struct shape *declared)
{
    return (declared->flags & walk->flags) == walk->flags;
}

/* End the walk by returning 1, and add one step to the path if that is wanted. The step is the name of a field, or a
 * tuple that holds a key or an index. This steals the reference to it. */
static int stop_at(struct walk *walk, PyObject *new_step)
{
    if (new_step && walk->path && !PyErr_Occurred())
        PyList_Append(walk->path, new_step);
    Py_XDECREF(new_step);
    return 1;
}

static struct field_location location_of(const PyObject *record, size_t offset, const PyObject *name)
{
    return (struct field_location){record, offset ? offset : (uintptr_t)name};
}

static int visit_fields(struct walk *walk, PyObject *record, const struct shape *shape, visitor visit)
{
    for (const struct part *field = shape->parts; field < shape->parts + shape->count; field++) {
        if (!may_hold_suspect(walk, field->shape))
            continue;
        walk->location = location_of(record, field->offset, field->name);
        if (visit(walk, get_field(record, field)))
            return stop_at(walk, Py_NewRef(field->name));
    }
    return 0;
}

static int visit_item(struct walk *walk, PyObject *item, visitor visit)
{
    walk->location = (struct field_location){0};
    return visit(walk, item);
}

/* Each of the next four `visit_` functions visits `count` items of a container: the oldest or the newest ones. */

static int visit_sequence(struct walk *walk, PyObject *items, Py_ssize_t count, int are_newest, visitor visit)
{
    Py_ssize_t start = are_newest ? Py_SIZE(items) - count : 0;
    for (Py_ssize_t at = start; at < start + count; at++)
        if (visit_item(walk, PyList_Check(items) ? PyList_GetItem(items, at) : PyTuple_GetItem(items, at), visit))
            return stop_at(walk, Py_BuildValue("(n)", at));
    return 0;
}

/* Return the position after a dict's newest entry. Deleted entries keep their positions, so this may exceed the
 * dict's length. PyDict_Next tells whether any entry lies at or after a position, which allows a search in halving
 * steps. */
static Py_ssize_t end_of_dict(PyObject *dict)
{
    Py_ssize_t end = PyDict_Size(dict);
    for (Py_ssize_t step = end; step; step /= 2)
        for (Py_ssize_t position = end + step - 1; PyDict_Next(dict, &position, NULL, NULL); position += step - 1)
            end = position;
    return end;
}

static int visit_dict(struct walk *walk, PyObject *dict, Py_ssize_t count, int are_newest, visitor visit)
{
    PyObject *key, *value;
    Py_ssize_t position = are_newest ? end_of_dict(dict) - count : 0;
    for (; count && PyDict_Next(dict, &position, &key, &value); count--)
        if (visit_item(walk, value, visit))
            return stop_at(walk, PyTuple_Pack(1, key));
    return 0;
}

static int visit_table(struct walk *walk, PyObject *table, Py_ssize_t count, int are_newest, visitor visit)
{
    const struct hash_table *items = items_of(table);
    for (uint32_t at = are_newest ? items->end - (uint32_t)count : items->first; count && at < items->end; at++) {
        const struct record *record = &items->records[at];
        if (record->value) /* a deleted item leaves a record without a value */
            count--;
        if (visit_item(walk, object_in(record->value), visit))
            return stop_at(walk, Py_BuildValue("(N)", key_object(&record->key)));
    }
    return 0;
}

static int visit_deque(struct walk *walk, PyObject *deque, Py_ssize_t count, int are_newest, visitor visit)
{
    PyObject *new_iterator = PyObject_CallMethod((PyObject *)deque_type, are_newest ? "__reversed__" : "__iter__", "O", deque);
    int has_stopped = !new_iterator;
    for (Py_ssize_t at = 0; !has_stopped && at < count; at++) {
        PyObject *item = PyIter_Next(new_iterator);
        Py_XDECREF(item); /* it would count as a second reference */
        if (!item || visit_item(walk, item, visit))
            has_stopped = stop_at(walk, Py_BuildValue("(n)", are_newest ? Py_SIZE(deque) - 1 - at : at));
    }
    Py_XDECREF(new_iterator);
    return has_stopped;
}

/* Visit the `count` oldest or newest items of a container of any class. */
static int visit_end(struct walk *walk, PyObject *container, Py_ssize_t count, int are_newest, visitor visit)
{
    if (PyList_Check(container) || PyTuple_Check(container))
        return visit_sequence(walk, container, count, are_newest, visit);
    if (PyDict_Check(container))
        return visit_dict(walk, container, count, are_newest, visit);
    if (PyObject_TypeCheck(container, table_type))
        return visit_table(walk, container, count, are_newest, visit);
    return visit_deque(walk, container, count, are_newest, visit);
}

static int visit_used_items(struct walk *walk, PyObject *container, visitor visit)
{
    const struct used_items *used = &walk->transaction->log.used;
    for (size_t at = first_use(used, container); at < used->count && used->all[at].container == container; at++)
        if (visit_item(walk, used_value(container, &used->all[at]), visit))
            return 1;
    return 0;
}

/* Return whether a container's values need a visit. A tree's keys and set members are immutable, so they never do. */
static int may_items_hold_suspect(const struct walk *walk, PyObject *container)
{
    if (PyList_CheckExact(container) || PyTuple_CheckExact(container))
        return 1;
    const struct shape *shape = shape_in_state(container);
    int may_hold = !shape;
    for (Py_ssize_t at = 0; shape && at < shape->count; at++)
        may_hold |= may_hold_suspect(walk, shape->parts[at].shape);
    return may_hold && !PySet_Check(container);
}

/* Return a container's length, without calling the `__len__` of a subclass. */
static Py_ssize_t size_of(PyObject *container)
{
    if (PyDict_Check(container))
        return PyDict_Size(container);
    int is_table = !PyList_Check(container) && PyObject_TypeCheck(container, table_type);
    return is_table ? (Py_ssize_t)items_of(container)->count : Py_SIZE(container);
}

/* Visit all items of a small container. Of a large one, visit the used items and both ends, which may overlap. */
static int visit_items(struct walk *walk, PyObject *container, visitor visit)
{
    if (!may_items_hold_suspect(walk, container))
        return 0;
    Py_ssize_t count = size_of(container);
    if (count <= SMALL_MAX || count / 2 <= walk->end_items)
        return visit_end(walk, container, count, 0, visit);
    walk->is_partial = 1;
    if (visit_used_items(walk, container, visit))
        return 1;
    if (!walk->end_items)
        return 0;
    return visit_end(walk, container, walk->end_items, 0, visit) || visit_end(walk, container, walk->end_items, 1, visit);
}

static const struct shape *record_shape(struct walk *walk, PyObject *record)
{
    return class_shape(&walk->transaction->log, Py_TYPE(record));
}

/* Visit the fields of a record, or the items of any other value. */
static int visit_parts(struct walk *walk, PyObject *value, enum form_of_value form, visitor visit)
{
    if (walk->depth > DEPTH_MAX) /* it has passed the check of types, so it is not in the state */
        return 0;
    walk->depth++;
    int has_stopped = form == RECORD ? visit_fields(walk, value, record_shape(walk, value), visit) : visit_items(walk, value, visit);
    walk->depth--;
    return has_stopped;
}

/* Return whether anything in this value can change. If nothing can, as in a tuple of numbers, sharing it is
 * harmless. */
static int can_change(struct walk *walk, PyObject *value)
{
    enum form_of_value form = form_of(walk, value);
    if (form == SCALAR)
        return 0;
    if (form == CONTAINER)
        return 1;
    /* `form_of` gives RECORD only to a class that may hold something mutable. Under the rule `graphs_kept`, that is
     * enough. Under older rules, a frozen record is judged by its parts, as a tuple is. */
    if (form == RECORD && (walk->transaction->log.keeps_graphs || !(record_shape(walk, value)->flags & IS_FROZEN)))
        return 1;
    return visit_parts(walk, value, form, can_change);
}

/* The references that end with the transaction
 *
 * The log and the messages also refer to written objects, which makes an object in one location look shared. To
 * *release* such a reference is to subtract it from `references` in the object's note. No real count changes. */

static inline int release(PyObject *object, void *depth);

/* Release each reference that an object holds, as freeing it would. */
static int release_parts(PyObject *object, uintptr_t depth)
{
    traverseproc traverse = (traverseproc)PyType_GetSlot(Py_TYPE(object), Py_tp_traverse);
    return depth < RELEASE_DEPTH_MAX && traverse ? traverse(object, release, (void *)(depth + 1)) : 0;
}

/* Subtract one reference from an object that may hold others. If none is left, release its parts too. */
static int release_holder(PyObject *object, uintptr_t depth)
{
    unsigned long flags = PyType_GetFlags(Py_TYPE(object));
    if (!(flags & Py_TPFLAGS_HAVE_GC) || flags & Py_TPFLAGS_TYPE_SUBCLASS)
        return 0;
    if (Py_REFCNT(object) > 1) {
        struct note *note = note_for(object);
        if (!note)
            return -1;
        note->references--;
        if (note->references != 0)
            return 0;
    }
    return release_parts(object, depth);
}

/* Count as if one reference to this object were dropped. Only the notes change. This is a `visitproc`, so it returns
 * 0, or -1 with an exception, and its context is the depth. */
static inline int release(PyObject *object, void *depth)
{
    return object && !kind_of(object) ? release_holder(object, (uintptr_t)depth) : 0;
}

/* Release the written values in the log, and the transaction's messages. That explains the most common second
 * reference: one to a record that has arrived in a message, or has left in one. */
static int release_values_and_messages(struct transaction *transaction)
{
    struct undo_log *log = &transaction->log;
    for (const struct change *change = log->changes; change < log->changes + log->count; change++)
        if (release(change->value, NULL))
            return 0;
    for (size_t at = 0; at < transaction->spent_count; at++)
        if (release(transaction->spent[at], NULL))
            return 0;
    /* The command's own message is dropped by the machine when the command ends, so the references inside it are
     * released. That is not certain if its class is part of the state, since an actor may then have stored it. */
    if (!log->message || class_shape(log, Py_TYPE(log->message)))
        return 1;
    return release_parts(log->message, 0) == 0;
}

/* Release all other references that end with the transaction: the rest of the log, the touched actors, and the
 * *baselines*, which hook_runs.py keeps to tell whether an object with a hook has changed. */
static int release_the_rest(struct transaction *transaction)
{
    struct undo_log *log = &transaction->log;
    for (const struct change *change = log->changes; change < log->changes + log->count; change++)
        if (release(change->owner, NULL) || release(change->old, NULL))
            return 0;
    for (size_t at = 0; at < transaction->touched.count; at++)
        if (release(transaction->touched.all[at].object, NULL))
            return 0;
    PyObject *new_baselines = PyObject_GetAttr(log->hook_runs, context_names[BASELINES]);
    int done = new_baselines && !release_parts(new_baselines, 0);
    Py_XDECREF(new_baselines);
    return done;
}

/* Return an object's note, after releasing as much as it takes to tell whether two references remain. Each step runs
 * at most once for a command, the cheaper one first. Returns NULL with an exception. */
static struct note *counted_note(struct walk *walk, PyObject *object)
{
    static int (*const steps[])(struct transaction *) = {release_values_and_messages, release_the_rest};
    struct note *note = note_for(object);
    while (note && note->references > 1 && walk->release_steps < sizeof steps / sizeof *steps) {
        size_t step = walk->release_steps;
        walk->release_steps++;
        if (!steps[step](walk->transaction))
            return NULL;
        note = note_for(object); /* The step may have made the table grow, which moves the notes. */
    }
    return note;
}

/* Suspects */

static int is_constant(const struct walk *walk, PyObject *record)
{
    const struct hash_table *constants = items_of(walk->transaction->log.constants);
    if (!constants->count)
        return 0;
    struct key key;
    int64_t address = (int64_t)(uintptr_t)record;
    make_key(&key, KEY_INT, &address, sizeof address);
    return hash_table_find(constants, &key) != NULL;
}

/* Count one write of an object. A write to a field of a new record is seen twice in a row, in the log and in the
 * record, and counts once. */
static void count_write(struct note *note, struct field_location location)
{
    int is_counted = location.record && location.record == note->last_write.record && location.field == note->last_write.field;
    if (!is_counted)
        note->writes++;
    note->last_write = location;
}

/* Work out in how many locations a written object can be, and so whether it is a suspect. `is_new` says that it was
 * in no location before the command. */
static int bound_locations(struct walk *walk, PyObject *value, enum form_of_value form, int is_new)
{
    struct note *note = counted_note(walk, value);
    if (!note)
        return 0;
    note->references_max = is_new ? Py_MIN(note->writes, note->references) : note->references;
    note->unfound = note->references_max;
    if (note->references_max > 1) {
        walk->has_suspects = 1;
        /* The search can skip a location whose shape shows that it can hold none of the suspects. A record's
         * `holds` is the flag of its class, and only the flags that all suspects have in common are kept. */
        walk->suspects_flags &= IS_MUTABLE | (form == RECORD ? record_shape(walk, value)->holds : 0);
    }
    return 1;
}

/* Look for suspects in a written value and in its parts. This is the visitor of stage 1.
 *
 * `lasting` counts the value's references, less those that are known to end with the transaction. Only a value with
 * more than one can be in two locations, so only such a value gets a note. The parts are visited even if the value
 * has a single reference, since a new list may hold an old record. They are skipped if an earlier write of the same
 * value has visited them, or if the value is a container that was in the state already. */
static int find_suspects(struct walk *walk, PyObject *value)
{
    enum form_of_value form = form_of(walk, value);
    if (form == SCALAR)
        return 0;
    Py_ssize_t passing = walk->passing;
    Py_ssize_t lasting = Py_REFCNT(value) - passing;
    int was_in_state = form == CONTAINER && !PyList_CheckExact(value) && shape_in_state(value);
    if (lasting > 1) {
        struct field_location location = walk->location;
        if (!can_change(walk, value))
            return 0;
        struct note *note = note_for(value);
        if (!note)
            return 1;
        int is_repeated = note->writes > 0;
        count_write(note, location);
        int is_new = form == CONTAINER ? !was_in_state : is_constant(walk, value);
        int may_have_two_locations = note->writes > 1 || !is_new;
        if (may_have_two_locations && !bound_locations(walk, value, form, is_new))
            return 1;
        if (is_repeated)
            return 0;
    }
    if (was_in_state) /* the writes to it are in the log */
        return 0;
    /* A value without a lasting reference ends with the transaction, and so does its reference to each of its parts.
     * An example is the list in which a change keeps the items that it has added. */
    walk->passing = lasting == 0 ? 1 : 0;
    int has_stopped = visit_parts(walk, value, form, find_suspects);
    walk->passing = passing;
    return has_stopped;
}

/* The search */

static int is_suspect(const struct note *note) { return note->command == commands && note->references_max > 1; }

/* Record where the suspects are, and stop at one that this actor holds twice. This is the visitor of stages 2 and 3.
 * Once `sought` is set, it stops at the first reference to that object instead. */
static int search(struct walk *walk, PyObject *value)
{
    walk->transaction->log.searched++;
    enum form_of_value form = form_of(walk, value);
    if (form == SCALAR)
        return 0;
    if (walk->sought)
        return value == walk->sought || visit_parts(walk, value, form, search);
    struct note *note = Py_REFCNT(value) > 1 ? slot_for(value) : NULL;
    if (!note || !is_suspect(note))
        return visit_parts(walk, value, form, search);
    int was_found_in_actor = note->search == walk->search;
    /* A partial search may reach one location twice, so finding the suspect again proves nothing. If this is really
     * another location, it stays unfound, and a further round follows. */
    if (was_found_in_actor && walk->is_partial)
        return 0;
    if (was_found_in_actor) {
        walk->sought = value;
        return 1;
    }
    note->search = walk->search;
    note->next_found = walk->found;
    walk->found = note;
    /* A location inside another suspect does not count as found. Two actors may share that outer suspect, and would
     * then count the one location twice. */
    if (walk->suspects_above == 0)
        note->unfound--;
    walk->suspects_above++;
    int has_stopped = visit_parts(walk, value, form, search);
    walk->suspects_above--;
    return has_stopped;
}

/* Search one touched actor. A `struct visit` is the transaction's entry for that actor, and is unrelated to visitors. */
static int search_actor(struct walk *walk, const struct visit *visit)
{
    return visit_fields(walk, visit->object, record_shape(walk, visit->object), search);
}

/* Fail the command after a search has stopped at an object's second location. This repeats the search to get the
 * path to the first location, and has the context raise the error. */
static void report(struct walk *walk, const struct visit *visit)
{
    PyObject *second = walk->path, *new_first = PyList_New(0), *new_details = NULL;
    walk->path = new_first;
    if (new_first && search_actor(walk, visit) && !PyErr_Occurred())
        new_details = PyTuple_Pack(3, walk->sought, new_first, second);
    walk->path = second;
    if (new_details)
        call_context(walk->transaction, FAIL_SHARED, visit->actors->actor, visit->key, new_details);
    Py_XDECREF(new_details);
    Py_XDECREF(new_first);
}

/* How a round has ended. STOPPED means that a suspect is in two locations, or that an exception is set. */
enum round_result { READ_WHOLE, READ_IN_PART, STOPPED };

/* Run one round: search each touched actor once. */
static enum round_result search_actors(struct walk *walk)
{
    const struct visits *touched = &walk->transaction->touched;
    enum round_result result = READ_WHOLE;
    walk->round++;
    for (const struct visit *visit = touched->all; visit < touched->all + touched->count; visit++) {
        const uint8_t *key = (uint8_t *)PyBytes_AsString(visit->key);
        if (table_object(visit->actors->instances, key, (uint32_t)Py_SIZE(visit->key)) != visit->object)
            continue; /* it was deleted */
        /* The list may name an actor several times, so its note records the last round that has searched it. */
        struct note *actor_note = note_for(visit->object);
        if (!actor_note)
            return STOPPED;
        if (actor_note->round == walk->round || form_of(walk, visit->object) != RECORD)
            continue;
        actor_note->round = walk->round;
        walk->search++;
        walk->found = NULL;
        walk->is_partial = 0;
        if (search_actor(walk, visit)) {
            if (walk->path && !PyErr_Occurred()) /* only stage 3 has a path */
                report(walk, visit);
            return STOPPED;
        }
        if (walk->is_partial) {
            /* The unread items may hold any of this actor's suspects once more (`is_undecided`). */
            for (struct note *note = walk->found; note; note = note->next_found)
                note->round = walk->round;
            result = READ_IN_PART;
        }
    }
    return result;
}

/* Return whether the unread items could still put a suspect twice into one actor. That takes two unfound references,
 * or one if the suspect was found in an actor that was read in part. This also resets the counts for the next round. */
static int is_undecided(const struct walk *walk)
{
    int may_be_shared = 0;
    for (struct note *note = notes; note < notes + notes_capacity; note++) {
        if (!is_suspect(note))
            continue;
        int is_in_partly_read_actor = note->round == walk->round;
        if (note->unfound > 1 || (note->unfound == 1 && is_in_partly_read_actor))
            may_be_shared = 1;
        note->unfound = note->references_max;
    }
    return may_be_shared;
}

/* Run stage 3: search the actors in full, and fail the command for the first object that is met twice. */
static void fail_at_first_pair(struct walk *walk)
{
    walk->sought = NULL;
    walk->end_items = PY_SSIZE_T_MAX;
    walk->path = PyList_New(0);
    if (walk->path)
        search_actors(walk);
    Py_CLEAR(walk->path);
}

/* Run stage 2, and act on its result. Returns 0 with an exception.
 *
 * The rounds go on while they have left items unread that could change the answer. If a suspect is in one actor
 * twice, `has_graphs` makes the commit treat the actors as graphs. Without the rule `graphs_kept`, stage 3 fails
 * the command instead. */
static int search_in_rounds(struct walk *walk)
{
    sort_used_items(&walk->transaction->log);
    walk->flags = walk->suspects_flags;
    walk->end_items = 0;
    enum round_result result = search_actors(walk);
    while (result == READ_IN_PART && is_undecided(walk)) {
        walk->end_items = Py_MAX(END_ITEMS_FIRST, walk->end_items * END_ITEMS_GROWTH);
        result = search_actors(walk);
    }
    int is_shared = result == STOPPED && !PyErr_Occurred();
    if (is_shared && walk->transaction->log.keeps_graphs)
        walk->transaction->log.has_graphs = 1;
    else if (is_shared)
        fail_at_first_pair(walk);
    return !PyErr_Occurred();
}

/* Look for suspects in a written field. A change that has deleted the field has no value, and a later assignment
 * adds no second change, so the field itself is read then. */
static int find_suspects_in_field(struct walk *walk, const struct change *change)
{
    struct part field = {.name = change->key, .offset = (size_t)change->at};
    walk->location = location_of(change->owner, field.offset, field.name);
    walk->passing = change->value ? 1 : 0; /* the change's own reference */
    return find_suspects(walk, change->value ? change->value : get_field(change->owner, &field));
}

/* Run stage 1 for what one change has written. A `dict_exposed` change says that a handler has got hold of a record's
 * __dict__, through which it may have written any field. */
static int find_suspects_in_change(struct walk *walk, const struct change *change)
{
    if (change->kind == &field_written)
        return find_suspects_in_field(walk, change);
    /* Skip a constant's __dict__ and a new container. If the state holds either, another change has stored it, and
     * leads to its contents. */
    if (change->kind == &dict_exposed ? is_constant(walk, change->owner) : is_provisional(tracking_shape(change->owner)))
        return 0;
    walk->passing = 1; /* the change's own reference */
    return visit_item(walk, change->value, find_suspects);
}

int check_single_references(struct transaction *transaction)
{
    struct walk walk = {
        .transaction = transaction,
        .flags = IS_MUTABLE,
        .suspects_flags = ~0U,
        .end_items = PY_SSIZE_T_MAX,
    };
    const struct undo_log *log = &transaction->log;
    int done = 1;
    commands++;
    for (const struct change *change = log->changes; done && change < log->changes + log->count; change++)
        if (change->value || (change->is_pending && change->kind == &field_written))
            done = !find_suspects_in_change(&walk, change);
    if (done && walk.has_suspects)
        done = search_in_rounds(&walk);
    forget_notes();
    return done;
}
