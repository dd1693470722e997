/* Finds the writes that no commit would keep, so that the handler fails instead of silently losing them.
 *
 *     @query
 *     def next_number(self):
 *         self.counter += 1  # A query is always rolled back.
 *
 * The same goes for a write to an actor after its deletion. Both kinds are in the undo log. But the log also has
 * harmless writes to objects outside of the state, such as a record that a query builds for its answer, since writes
 * to fields are logged by class. This file sorts out what it can without searching the actors, and lost_writes.py
 * decides the rest.
 *
 * Invariant: the outcome is replicated state. It never depends on reference counts, which only save a search, nor on
 * whether two equal values are one object.
 *
 * There are three ways in:
 *
 * - `check_deletions` looks at the writes that follow the first deletion of an actor.
 * - `check_query_writes` looks at a query's writes. `mark` is the position in the log at which the query began.
 * - `end_nested_query` does that for a query that another handler has called, and decides what becomes of its
 *   changes.
 *
 * The checks return 0 with an exception, which fails the handler, and 1 otherwise.
 */
#include "transaction_steps.h"

#include "plain.h"
#include "tracked.h"

/* These changes only mark that their owner, an actor, was created or deleted. Each follows the changes that did so,
 * and has the position of the first of those in `at`. */
const struct change_kind actor_created = {.undo = undo_nothing}, actor_deleted = {.undo = undo_nothing};

int mark_lifetime(struct transaction *self, const struct change_kind *kind, PyObject *instance, size_t first)
{
    struct change *change = log_change(&self->log, kind, instance);
    if (change)
        change->at = (Py_ssize_t)first;
    self->has_deleted |= kind == &actor_deleted;
    return change != NULL;
}

/* Return the position of the first change of this kind from `at` on, or the end of the log. */
static size_t find_change(const struct transaction *self, size_t at, const struct change_kind *kind)
{
    while (at < self->log.count && self->log.changes[at].kind != kind)
        at++;
    return at;
}

/* Writes */

/* Return whether a change records a write by a handler, as opposed to a read or the machine's own bookkeeping. */
static int is_write(const struct transaction *self, const struct change *change)
{
    const struct change_kind *kind = change->kind;
    if (change > self->log.changes && change[-1].kind == &buffer_frozen)
        return 0; /* an index has made it */
    if (kind == &field_written)
        return change->owner != self->timers.all;
    if (kind == &list_kinds.splice || kind == &deque_kinds.splice)
        return 1;
    int is_range = kind == &list_kinds.range || kind == &deque_kinds.range;
    return kind->check && !is_range && kind != &field_read && kind != &dict_exposed;
}

/* Return a new reference to what the location of a change holds now. Returns NULL if it holds nothing, if the change
 * is not about a single location, or with an exception. */
static PyObject *present_value(const struct change *change)
{
    PyObject *owner = change->owner;
    if (change->kind == &field_written)
        return Py_XNewRef(get_field(owner, &(struct part){.name = change->key, .offset = (size_t)change->at}));
    if (change->kind == &list_kinds.splice && change->added == 1 && change->removed == 1 && change->at < Py_SIZE(owner))
        return Py_NewRef(PyList_GetItem(owner, change->at));
    if (change->key && PyDict_Check(owner))
        return Py_XNewRef(PyDict_GetItemWithError(owner, change->key));
    if (change->key && PyObject_TypeCheck(owner, table_type))
        return table_value(owner, change->key);
    return NULL;
}

/* Return whether a write has left another value than it found, or -1 with an exception. An equal value counts as no
 * change. Writing the identical object is not even logged, and which objects are identical differs after a restart. */
static int has_changed(const struct change *change)
{
    PyObject *new_value = change->old ? present_value(change) : NULL;
    if (!new_value)
        return PyErr_Occurred() ? -1 : 1;
    int is_equal = PyObject_RichCompareBool(change->old, new_value, Py_EQ);
    Py_DECREF(new_value);
    return is_equal < 0 ? -1 : !is_equal;
}

/* Append (position, owner) if the write at this position has changed anything. */
static int add_write(struct transaction *self, PyObject **new_writes, size_t at)
{
    struct change change = self->log.changes[at]; /* a comparison may move the log */
    int is_changed = has_changed(&change);
    if (is_changed <= 0)
        return is_changed == 0;
    append_or_clear(new_writes, Py_BuildValue("nO", (Py_ssize_t)at, change.owner));
    return *new_writes != NULL;
}

/* Return the position from which a backward scan goes on. That skips the changes which have created or deleted an
 * actor. */
static size_t skip_steps(const struct transaction *self, size_t at)
{
    const struct change *change = &self->log.changes[at];
    return change->kind == &actor_created || change->kind == &actor_deleted ? (size_t)change->at : at;
}

/* Deletions */

static int is_living_actor(struct transaction *self, PyObject *object)
{
    const struct actors *actors = PyObject_TypeCheck(object, actor_base_type) ? actors_of(self, object) : NULL;
    PyObject *key = actors ? ((struct keyed_actor *)object)->key : NULL;
    return key && table_object(actors->instances, (uint8_t *)PyBytes_AsString(key), (uint32_t)Py_SIZE(key)) == object;
}

/* Have the context judge a list of suspect writes, given the deletions from the position `first` on. */
static int report_deletions(struct transaction *self, size_t first, PyObject *writes)
{
    PyObject *new_deletions = PyList_New(0);
    for (size_t at = first; new_deletions && at < self->log.count; at++)
        if (self->log.changes[at].kind == &actor_deleted)
            append_or_clear(&new_deletions, Py_BuildValue("nO", (Py_ssize_t)at, self->log.changes[at].owner));
    int done = new_deletions && call_context(self, CHECK_DELETIONS, new_deletions, writes, NULL);
    Py_XDECREF(new_deletions);
    return done;
}

int check_deletions(struct transaction *self)
{
    size_t first = find_change(self, 0, &actor_deleted);
    /* nothing was deleted, or nothing follows the deletion */
    if (first + 1 >= self->log.count)
        return 1;
    PyObject *new_writes = PyList_New(0);
    int done = new_writes != NULL;
    for (size_t at = self->log.count; done && --at > first; at = skip_steps(self, at)) {
        const struct change *change = &self->log.changes[at];
        if (is_write(self, change) && !is_living_actor(self, change->owner))
            done = add_write(self, &new_writes, at);
    }
    if (done && Py_SIZE(new_writes))
        done = report_deletions(self, first, new_writes);
    Py_XDECREF(new_writes);
    return done;
}

/* A query's own objects
 *
 * An object to which only the log and the answer refer is not in the state, so writes to it are harmless. That
 * spares the usual query, which adds up its answer in new objects, a search through its actors.
 */

/* A value in `references` is REFERENCE times the log's references to the object, plus IS_OWN once the object is
 * marked. */
enum { IS_OWN = 1, REFERENCE = 2, OWN_DEPTH_MAX = 16 };

struct ownership {
    struct hash_table references;
    int depth;
};

static struct record *find_references(const struct ownership *ownership, PyObject *object, struct key *key)
{
    make_key(key, KEY_INT, &object, sizeof object);
    return hash_table_find(&ownership->references, key);
}

/* Count one reference to an object. If memory runs out, the reference stays unexplained, and that
 * only costs a search. */
static void count_reference(struct ownership *ownership, PyObject *object)
{
    struct key key;
    if (!object || kind_of(object))
        return;
    struct record *record = find_references(ownership, object, &key);
    if (record)
        record->value += REFERENCE;
    else
        hash_table_append(&ownership->references, &key, REFERENCE);
}

static int visit_part(PyObject *part, void *ownership);

/* Mark an object as the query's own if it has exactly `holders` references besides those of the log, and then try
 * its parts. */
static void mark_if_own(struct ownership *ownership, PyObject *object, Py_ssize_t holders)
{
    struct key key;
    if (kind_of(object) || PyType_Check(object) || ownership->depth == OWN_DEPTH_MAX)
        return;
    struct record *record = find_references(ownership, object, &key);
    uint64_t value = record ? record->value : 0;
    if (value & IS_OWN || Py_REFCNT(object) != holders + (Py_ssize_t)(value / REFERENCE))
        return;
    if (record)
        record->value |= IS_OWN;
    if (PyType_GetFlags(Py_TYPE(object)) & Py_TPFLAGS_HAVE_GC) {
        ownership->depth++;
        ((traverseproc)PyType_GetSlot(Py_TYPE(object), Py_tp_traverse))(object, visit_part, ownership);
        ownership->depth--;
    }
}

static int visit_part(PyObject *part, void *ownership)
{
    mark_if_own(ownership, part, 1);
    return 0;
}

/* Count the log's references, and then mark the query's own objects: first the answer, to which our caller has one
 * reference, and then the written objects to which only the log refers. */
static void find_own_objects(struct ownership *ownership, const struct undo_log *log, size_t mark, PyObject *answer)
{
    for (const struct change *change = log->changes + mark; change < log->changes + log->count; change++) {
        count_reference(ownership, change->owner);
        count_reference(ownership, change->value);
        count_reference(ownership, change->old);
    }
    mark_if_own(ownership, answer, 1);
    for (const struct change *change = log->changes + mark; change < log->changes + log->count; change++)
        mark_if_own(ownership, change->owner, 0);
}

static int is_own(const struct ownership *ownership, PyObject *object)
{
    struct key key;
    const struct record *record = find_references(ownership, object, &key);
    return record && record->value & IS_OWN;
}

/* Queries */

static int has_writes(const struct transaction *self, size_t mark)
{
    for (size_t at = self->log.count; at-- > mark; at = skip_steps(self, at))
        if (is_write(self, &self->log.changes[at]))
            return 1;
    return 0;
}

static void key_of_field(struct key *key, const struct change *change)
{
    /* A field is named by its object and its slot's offset, or by its name if it has no slot. */
    uintptr_t place[] = {(uintptr_t)change->owner, change->at ? (uintptr_t)change->at : (uintptr_t)change->key};
    make_key(key, KEY_BYTES, place, sizeof place);
}

/* Map each written field to the position of its first change, plus 1. Only that change has the value from before the
 * query. It matters because a hook that checks the answer may replace a value and then put it back. */
static int find_first_writes(const struct transaction *self, size_t mark, struct hash_table *firsts)
{
    for (size_t at = self->log.count; at-- > mark; at = skip_steps(self, at)) {
        struct key key;
        if (self->log.changes[at].kind != &field_written)
            continue;
        key_of_field(&key, &self->log.changes[at]);
        struct record *record = hash_table_find(firsts, &key);
        if (record)
            record->value = at + 1;
        else if (!hash_table_append(firsts, &key, at + 1))
            return PyErr_NoMemory() != NULL;
    }
    return 1;
}

static int is_later_write(const struct hash_table *firsts, const struct change *change, size_t at)
{
    struct key key;
    key_of_field(&key, change);
    return change->kind == &field_written && hash_table_find(firsts, &key)->value != at + 1;
}

/* Return whether a write went to an undeclared object. A query may write to one, to move an iterator or to fill a
 * cache, and the rollback undoes that. */
static int is_in_plain_object(struct undo_log *log, PyObject *owner)
{
    if (!log->undeclared_dict)
        return 0;
    if (PyDict_Check(owner) && !is_tracked(owner))
        return 1;
    const struct shape *shape = class_shape(log, Py_TYPE(owner));
    return shape && shape->traits & IS_UNDECLARED;
}

int check_query_writes(struct transaction *self, size_t mark, PyObject *answer)
{
    if (!has_writes(self, mark))
        return 1;
    struct ownership ownership = {0};
    find_own_objects(&ownership, &self->log, mark, answer);
    PyObject *new_writes = PyList_New(0);
    struct hash_table firsts = {0};
    int done = new_writes && find_first_writes(self, mark, &firsts);
    for (size_t at = self->log.count; done && at-- > mark; at = skip_steps(self, at)) {
        const struct change *change = &self->log.changes[at];
        /* A write is suspect unless its object is undeclared or the query's own. Each field is judged once, by its
         * first write. */
        if (is_write(self, change) && !is_in_plain_object(&self->log, change->owner) && !is_own(&ownership, change->owner) && !is_later_write(&firsts, change, at))
            done = add_write(self, &new_writes, at);
    }
    hash_table_clear(&ownership.references);
    hash_table_clear(&firsts);
    if (done && Py_SIZE(new_writes)) {
        PyObject *new_touched = list_touched(&self->touched);
        done = new_touched && call_context(self, CHECK_QUERY_WRITES, new_writes, new_touched, NULL);
        Py_XDECREF(new_touched);
    }
    Py_XDECREF(new_writes);
    return done;
}

static PyObject *list_created(const struct transaction *self, size_t mark)
{
    PyObject *new_created = PyList_New(0);
    for (size_t at = mark; new_created && at < self->log.count; at++)
        if (self->log.changes[at].kind == &actor_created)
            append_or_clear(&new_created, Py_NewRef(self->log.changes[at].owner));
    return new_created;
}

enum query_ending end_nested_query(struct transaction *self, size_t mark, PyObject *answer)
{
    if (!check_query_writes(self, mark, answer))
        return QUERY_FAILED;
    /* the log does not say what was written to an exposed __dict__ */
    if (find_change(self, mark, &dict_exposed) < self->log.count)
        return QUERY_COPIED;
    /* Actors that the query has created must be undone, unless its answer shares an object with one of them. The
     * query's other writes have passed the check above, but the answer may consist of them, so they must be kept or
     * the answer copied. */
    size_t at = find_change(self, mark, &actor_created);
    int has_own_writes = has_writes(self, mark);
    if (at == self->log.count)
        return has_own_writes ? QUERY_KEPT : QUERY_UNDONE;
    if (kind_of(answer))
        return QUERY_UNDONE;
    PyObject *new_created = list_created(self, at);
    PyObject *new_verdict = new_created ? PyObject_CallMethod(self->context, "_shares_parts", "OO", answer, new_created) : NULL;
    Py_XDECREF(new_created);
    if (!new_verdict)
        return QUERY_FAILED;
    int is_returned = new_verdict == Py_True;
    Py_DECREF(new_verdict);
    if (is_returned)
        return QUERY_KEPT;
    return has_own_writes ? QUERY_COPIED : QUERY_UNDONE;
}

PyObject *store_defaults(struct transaction *self, PyObject *new_answer)
{
    PyObject *new_defaults = self->defaults;
    self->defaults = NULL;
    if (new_answer && !call_context(self, STORE_DEFAULTS, new_answer, new_defaults, NULL))
        Py_CLEAR(new_answer);
    Py_DECREF(new_defaults);
    return new_answer;
}

/* Handle a missing key of a stored defaultdict. Returns False if the default is to be stored now, and True in a
 * query, which stores nothing. If a command has called that query, it may go on to change the default, so a mutable
 * one is stored when the query ends. */
static PyObject *defer_default(PyObject *module, PyObject *entry)
{
    (void)module;
    struct transaction *self = active_log ? active_transaction() : NULL;
    if (!self || !self->is_read_only)
        Py_RETURN_FALSE;
    if (!self->fails_lost_calls || self->is_query || kind_of(PyTuple_GetItem(entry, 2)))
        Py_RETURN_TRUE;
    if (!self->defaults)
        self->defaults = PyList_New(0);
    return self->defaults && PyList_Append(self->defaults, entry) == 0 ? Py_NewRef(Py_True) : NULL;
}

static PyObject *note_deletion(PyObject *module, PyObject *instance)
{
    (void)module;
    struct transaction *self = active_transaction();
    return self && mark_lifetime(self, &actor_deleted, instance, self->log.count) ? Py_NewRef(Py_None) : NULL;
}

static PyObject *is_in_state(PyObject *module, PyObject *value)
{
    (void)module;
    int is_tracked_table = PyObject_TypeCheck(value, table_type) && ((struct table *)value)->shape;
    return PyBool_FromLong(is_tracked_table || is_tracked(value) || PyObject_TypeCheck(value, actor_base_type));
}

int add_lost_writes(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"defer_default", defer_default, METH_VARARGS, "(defaultdict, key, default): whether a query runs, which stores none."},
        {"is_in_state", is_in_state, METH_O, "(value): whether it is an actor, or a container whose writes are logged."},
        {"note_deletion", note_deletion, METH_O, "(actor): a later write to it fails the command."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
