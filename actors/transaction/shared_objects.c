/* Fails a command that leaves one mutable object in two places of an actor, of which a snapshot would make two objects.
 *
 * The verdict is replicated state, and depends on the actors alone. Reference counts, which differ between replicas, only
 * save work:
 *
 * 1. Before the command each object had one place, so only what it has written can have two. Of that, a *suspect* is
 *    whatever keeps a second reference once the transaction has dropped its own. Most commands have none.
 * 2. The second reference may be harmless, as from a constant or from another actor. So the touched actors are searched,
 *    in rounds that read ever more of each container, until no suspect can be in one of them twice.
 *
 * Nothing here runs code of the app, and all values are borrowed from the state or the log.
 */
#include "tracked.h"
#include "transaction_steps.h"

enum { NOTES_KEPT = 64, RELEASE_DEPTH_MAX = 64, ITEMS_FIRST = 8, ITEMS_GROWTH = 8 };

/* What is known of one object. */
struct note {
    PyObject *object;
    size_t command;        /* the note is void unless this is `commands` */
    Py_ssize_t references; /* those that outlast the transaction */
    Py_ssize_t unfound;    /* of a suspect: those of them that this round has not found */
    int is_written, is_suspect;
    size_t search; /* the last one that has found it */
    size_t round;  /* the last that has searched this actor, or found this suspect in an actor that it read in part */
    struct note *next_found;
};

/* By address, with linear probing. The table is kept, since moving an object needs it, and many commands do that. */
static struct note *notes;
static size_t notes_capacity, notes_count, commands;

struct walk {
    struct transaction *transaction;
    int has_counted, has_suspects;
    unsigned int flags;          /* a place that lacks any of these is skipped */
    unsigned int suspects_flags; /* every place of a suspect has these */
    Py_ssize_t items_max;        /* to read of each container */
    int is_partial;              /* a container had more */
    size_t depth, round, search, suspects_above;
    Py_ssize_t passing; /* references to the visited value that are known to end with the transaction */
    struct note *found; /* by this search */
    PyObject *sought;   /* the object that has two places */
    PyObject *path;     /* a list that receives the steps to it, innermost first; or NULL */
};

/* Returns 1 to end the walk: it has found something, or an exception is set. */
typedef int (*visitor)(struct walk *, PyObject *);

/* Notes */

static struct note *slot_for(PyObject *object)
{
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

/* It is valid until the next note is made. NULL: an exception is set. */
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

/* A SCALAR stands for anything in which nothing can change. */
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
    if (record)
        return record->flags & IS_MUTABLE ? RECORD : SCALAR;
    int is_container = PySet_Check(value) || PyObject_TypeCheck(value, table_type) || PyObject_TypeCheck(value, deque_type);
    return is_container ? CONTAINER : SCALAR;
}

/* NULL unless the container's writes are logged. */
static const struct shape *tracking_shape(PyObject *value)
{
    if (is_tracked(value))
        return shape_of(value);
    return Py_TYPE(value) == table_type ? ((struct table *)value)->shape : NULL;
}

/* A new container that a savepoint has tracked, or a Table of the machine's own. */
static int is_provisional(const struct shape *tracking) { return tracking && tracking->parts[0].shape->kind == ANYTHING; }

/* NULL if the container is new in this transaction. */
static const struct shape *shape_in_state(PyObject *container)
{
    const struct shape *tracking = tracking_shape(container);
    return is_provisional(tracking) ? NULL : tracking;
}

static int may_hold_suspect(const struct walk *walk, const struct shape *declared)
{
    return (declared->flags & walk->flags) == walk->flags;
}

/* Steals the step: the name of a field, or a key or an index in a tuple. */
static int stop_at(struct walk *walk, PyObject *new_step)
{
    if (new_step && walk->path && !PyErr_Occurred())
        PyList_Append(walk->path, new_step);
    Py_XDECREF(new_step);
    return 1;
}

/* The newest items of a container are the likeliest to be suspects, so a partial visit skips the oldest. */
static Py_ssize_t items_to_skip(struct walk *walk, Py_ssize_t count)
{
    if (count <= walk->items_max)
        return 0;
    walk->is_partial = 1;
    return count - walk->items_max;
}

static int visit_fields(struct walk *walk, PyObject *record, visitor visit)
{
    const struct shape *shape = class_shape(&walk->transaction->log, Py_TYPE(record));
    for (const struct part *field = shape->parts; field < shape->parts + shape->count; field++)
        if (may_hold_suspect(walk, field->shape) && visit(walk, get_field(record, field)))
            return stop_at(walk, Py_NewRef(field->name));
    return 0;
}

static int visit_sequence(struct walk *walk, PyObject *items, visitor visit)
{
    for (Py_ssize_t at = items_to_skip(walk, Py_SIZE(items)); at < Py_SIZE(items); at++)
        if (visit(walk, PyList_Check(items) ? PyList_GetItem(items, at) : PyTuple_GetItem(items, at)))
            return stop_at(walk, Py_BuildValue("(n)", at));
    return 0;
}

static int visit_dict(struct walk *walk, PyObject *dict, visitor visit)
{
    PyObject *key, *value;
    Py_ssize_t position = items_to_skip(walk, PyDict_Size(dict));
    for (Py_ssize_t left = walk->items_max; left && PyDict_Next(dict, &position, &key, &value); left--)
        if (visit(walk, value))
            return stop_at(walk, PyTuple_Pack(1, key));
    return 0;
}

static int visit_table(struct walk *walk, PyObject *table, visitor visit)
{
    const struct hash_table *items = items_of(table);
    for (uint32_t at = items->first + (uint32_t)items_to_skip(walk, items->end - items->first); at < items->end; at++)
        if (visit(walk, object_in(items->records[at].value)))
            return stop_at(walk, Py_BuildValue("(N)", key_object(&items->records[at].key)));
    return 0;
}

static int visit_deque(struct walk *walk, PyObject *deque, visitor visit)
{
    PyObject *new_iterator = PyObject_CallMethod((PyObject *)deque_type, "__reversed__", "O", deque);
    Py_ssize_t skipped = items_to_skip(walk, Py_SIZE(deque));
    int has_stopped = !new_iterator;
    for (Py_ssize_t at = Py_SIZE(deque) - 1; !has_stopped && at >= skipped; at--) {
        PyObject *item = PyIter_Next(new_iterator);
        Py_XDECREF(item); /* it would count as a second reference */
        if (!item || visit(walk, item))
            has_stopped = stop_at(walk, Py_BuildValue("(n)", at));
    }
    Py_XDECREF(new_iterator);
    return has_stopped;
}

/* Keys and the members of sets are immutable, and so are left out. */
static int visit_items(struct walk *walk, PyObject *container, visitor visit)
{
    if (PyList_CheckExact(container) || PyTuple_CheckExact(container))
        return visit_sequence(walk, container, visit);
    const struct shape *shape = shape_in_state(container);
    int may_hold = !shape;
    for (Py_ssize_t at = 0; shape && at < shape->count; at++)
        may_hold |= may_hold_suspect(walk, shape->parts[at].shape);
    if (!may_hold || PySet_Check(container))
        return 0;
    if (PyList_Check(container) || PyTuple_Check(container))
        return visit_sequence(walk, container, visit);
    if (PyDict_Check(container))
        return visit_dict(walk, container, visit);
    return PyObject_TypeCheck(container, table_type) ? visit_table(walk, container, visit) : visit_deque(walk, container, visit);
}

static int visit_parts(struct walk *walk, PyObject *value, enum form_of_value form, visitor visit)
{
    if (walk->depth > DEPTH_MAX) /* it has passed the check of types, so it is not in the state */
        return 0;
    walk->depth++;
    int has_stopped = form == RECORD ? visit_fields(walk, value, visit) : visit_items(walk, value, visit);
    walk->depth--;
    return has_stopped;
}

/* A tuple or a frozen record may be shared, unless something inside it can change. */
static int can_change(struct walk *walk, PyObject *value)
{
    enum form_of_value form = form_of(walk, value);
    if (form == SCALAR || form == CONTAINER)
        return form == CONTAINER;
    if (form == RECORD && !(class_shape(&walk->transaction->log, Py_TYPE(value))->flags & IS_FROZEN))
        return 1;
    return visit_parts(walk, value, form, can_change);
}

/* The references that end with the transaction */

static int release(PyObject *object, void *depth);

static int release_parts(PyObject *object, uintptr_t depth)
{
    traverseproc traverse = (traverseproc)PyType_GetSlot(Py_TYPE(object), Py_tp_traverse);
    return depth < RELEASE_DEPTH_MAX && traverse ? traverse(object, release, (void *)(depth + 1)) : 0;
}

/* Count as if a reference were dropped. As for any `visitproc`, -1 is a failure. */
static int release(PyObject *object, void *depth)
{
    unsigned long flags = object && !kind_of(object) ? PyType_GetFlags(Py_TYPE(object)) : 0;
    if (!(flags & Py_TPFLAGS_HAVE_GC) || flags & Py_TPFLAGS_TYPE_SUBCLASS)
        return 0;
    if (Py_REFCNT(object) > 1) {
        struct note *note = note_for(object);
        if (!note)
            return -1;
        if (--note->references)
            return 0;
    }
    return release_parts(object, (uintptr_t)depth);
}

static int count_references(struct walk *walk)
{
    struct transaction *transaction = walk->transaction;
    struct undo_log *log = &transaction->log;
    walk->has_counted = 1;
    for (const struct change *change = log->changes; change < log->changes + log->count; change++)
        if (release(change->owner, NULL) || release(change->old, NULL) || release(change->value, NULL))
            return 0;
    for (size_t at = 0; at < transaction->touched.count; at++)
        if (release(transaction->touched.all[at].object, NULL))
            return 0;
    for (size_t at = 0; at < transaction->spent_count; at++)
        if (release(transaction->spent[at], NULL))
            return 0;
    /* Its callers hold the message, and no actor does unless its class is part of the state. */
    if (log->message && !class_shape(log, Py_TYPE(log->message)) && release_parts(log->message, 0))
        return 0;
    PyObject *new_baselines = PyObject_GetAttr(log->hook_runs, context_names[BASELINES]);
    int done = new_baselines && !release_parts(new_baselines, 0);
    Py_XDECREF(new_baselines);
    return done;
}

/* Suspects */

static void suspect(struct walk *walk, struct note *note, enum form_of_value form)
{
    const struct shape *record = form == RECORD ? class_shape(&walk->transaction->log, Py_TYPE(note->object)) : NULL;
    note->is_suspect = walk->has_suspects = 1;
    note->unfound = note->references;
    walk->suspects_flags &= IS_MUTABLE | (record ? record->holds : 0);
}

static int find_suspects(struct walk *walk, PyObject *value)
{
    enum form_of_value form = form_of(walk, value);
    if (form == SCALAR)
        return 0;
    Py_ssize_t passing = walk->passing, others = Py_REFCNT(value) - passing;
    int was_in_state = form == CONTAINER && !PyList_CheckExact(value) && shape_in_state(value);
    if (others > 1) {
        if (!can_change(walk, value))
            return 0;
        struct note *note = walk->has_counted || count_references(walk) ? note_for(value) : NULL;
        if (!note)
            return 1;
        /* A new container has no former place, so it needs two writes to have two places. */
        int is_repeated = note->is_written, is_new = form == CONTAINER && !was_in_state;
        note->is_written = 1;
        if (note->references > 1 && (is_repeated || !is_new))
            suspect(walk, note, form);
        if (is_repeated)
            return 0;
    }
    if (was_in_state) /* the writes to it are in the log */
        return 0;
    walk->passing = !others; /* such as the list of the items that a change has added */
    int has_stopped = visit_parts(walk, value, form, find_suspects);
    walk->passing = passing;
    return has_stopped;
}

/* The search */

static int search(struct walk *walk, PyObject *value)
{
    enum form_of_value form = form_of(walk, value);
    if (form == SCALAR)
        return 0;
    if (walk->sought)
        return value == walk->sought || visit_parts(walk, value, form, search);
    struct note *note = Py_REFCNT(value) > 1 ? slot_for(value) : NULL;
    if (!note || note->command != commands || !note->is_suspect)
        return visit_parts(walk, value, form, search);
    if (note->search == walk->search) {
        walk->sought = value;
        return 1;
    }
    note->search = walk->search;
    note->next_found = walk->found;
    walk->found = note;
    /* Two actors may reach the same reference through a suspect that they share. */
    note->unfound -= !walk->suspects_above;
    walk->suspects_above++;
    int has_stopped = visit_parts(walk, value, form, search);
    walk->suspects_above--;
    return has_stopped;
}

/* The search has stopped at the second place. Repeat it up to the first, and have the context raise the error. */
static void report(struct walk *walk, const struct visit *visit)
{
    PyObject *second = walk->path, *new_first = PyList_New(0), *new_details = NULL;
    walk->path = new_first;
    if (new_first && visit_fields(walk, visit->object, search) && !PyErr_Occurred())
        new_details = PyTuple_Pack(3, walk->sought, new_first, second);
    walk->path = second;
    if (new_details)
        call_context(walk->transaction, FAIL_SHARED, visit->actors->actor, visit->key, new_details);
    Py_XDECREF(new_details);
    Py_XDECREF(new_first);
}

/* Returns whether it has left a part of an actor unread; -1: an exception is set. */
static int search_actors(struct walk *walk)
{
    const struct visits *touched = &walk->transaction->touched;
    int is_any_partial = 0;
    for (const struct visit *visit = touched->all; visit < touched->all + touched->count; visit++) {
        const uint8_t *key = (uint8_t *)PyBytes_AsString(visit->key);
        if (table_object(visit->actors->instances, key, (uint32_t)Py_SIZE(visit->key)) != visit->object)
            continue; /* it was deleted */
        struct note *actor = note_for(visit->object);
        if (!actor)
            return -1;
        if (actor->round == walk->round || form_of(walk, visit->object) != RECORD)
            continue;
        actor->round = walk->round;
        walk->search++;
        walk->found = NULL;
        walk->is_partial = 0;
        if (visit_fields(walk, visit->object, search)) {
            if (!PyErr_Occurred())
                report(walk, visit);
            return -1;
        }
        for (struct note *note = walk->found; note && walk->is_partial; note = note->next_found)
            note->round = walk->round;
        is_any_partial |= walk->is_partial;
    }
    return is_any_partial;
}

/* Whether the unread parts may give a suspect two places in one actor. It also prepares the next round. */
static int is_undecided(const struct walk *walk)
{
    int is_open = 0;
    for (struct note *note = notes; note < notes + notes_capacity; note++) {
        if (note->command != commands || !note->is_suspect)
            continue;
        is_open |= note->unfound > 1 || (note->unfound == 1 && note->round == walk->round);
        note->unfound = note->references;
    }
    return is_open;
}

static int search_in_rounds(struct walk *walk)
{
    walk->flags = walk->suspects_flags;
    if (!(walk->path = PyList_New(0)))
        return 0;
    for (walk->items_max = ITEMS_FIRST;; walk->items_max *= ITEMS_GROWTH) {
        walk->round++;
        int is_partial = search_actors(walk);
        if (is_partial <= 0 || !is_undecided(walk))
            break;
    }
    Py_CLEAR(walk->path);
    return !PyErr_Occurred();
}

int check_single_places(struct transaction *transaction)
{
    struct walk walk = {
        .transaction = transaction,
        .flags = IS_MUTABLE,
        .suspects_flags = ~0U,
        .items_max = PY_SSIZE_T_MAX,
        .passing = 1,
    };
    const struct undo_log *log = &transaction->log;
    int done = 1;
    commands++;
    /* What a provisional container holds is reached through the change that has written the container. */
    for (const struct change *change = log->changes; done && change < log->changes + log->count; change++)
        if (change->value && !is_provisional(tracking_shape(change->owner)))
            done = !find_suspects(&walk, change->value);
    if (done && walk.has_suspects)
        done = search_in_rounds(&walk);
    forget_notes();
    return done;
}
