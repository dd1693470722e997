/* Finds the writes that no commit would keep, so that the handler fails instead of silently losing them.
 *
 *     @query
 *     def next_number(self):
 *         self.counter += 1  # A query is always rolled back.
 *
 * The same goes for a write to an actor after its deletion. Both kinds are in the *undo log*, which is the array of a
 * transaction's changes. A change has a `kind`, an `owner` (the object that was written to), and often the `old` value.
 *
 * But the log also has harmless writes to objects outside of the state, such as a record that a query builds for its
 * answer, since a write to a field is logged for every instance of the class. Only a search through the actors can
 * tell for sure whether an owner is in the state. This file rules out the writes that are plainly harmless, and passes
 * the remaining *suspects* to the handler's context, which has lost_writes.py do that search.
 *
 * Invariant: whether a handler fails is replicated state, so all replicas must decide alike. The decision never
 * depends on whether two equal values are one object. Reference counts are used only to skip a search that would find
 * nothing.
 *
 * There are three checks:
 *
 * - `check_deletions` looks at the writes that follow the first deletion of an actor.
 * - `check_query_writes` looks at a query's writes. `mark` is the position in the log at which the query began.
 * - `end_nested_query` does that for a *nested* query, which another handler has called. It then decides whether the
 *   query's changes are rolled back.
 *
 * The first two return 0 with an exception, which fails the handler, and 1 otherwise.
 *
 * The end of the file deals with a write that is easy to overlook: reading a missing key of a defaultdict stores a
 * default (`defer_default` and `store_defaults`).
 */
#include "transaction_steps.h"

#include "plain.h"
#include "tracked.h"

/* Creating or deleting an actor logs several changes, to its Table, the count of actors and the indexes. Those are
 * leftfold's writes, and not the handler's. So a marker of one of these kinds is logged after them, which lets the
 * checks skip them. The marker's `owner` is the actor, and its `at` is the position of the first change to skip. */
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

/* Return whether a value is exactly of a built-in type without parts, such as int, str or None. */
static int is_scalar(PyObject *value) { return kind_of(value) != 0; }

/* Return whether a change records a write by a handler, as opposed to a read or the machine's own bookkeeping. */
static int is_write(const struct transaction *self, const struct change *change)
{
    const struct change_kind *kind = change->kind;
    /* An index replaces a mutable buffer in a field with its bytes. It logs `buffer_frozen` just before that write. */
    int is_by_index = change > self->log.changes && change[-1].kind == &buffer_frozen;
    if (is_by_index)
        return 0;
    /* The fields of the state's `Timers`, such as the next id, are written by leftfold. */
    if (kind == &field_written)
        return change->owner != self->timers.all;
    /* A splice inserts, removes or replaces items. */
    if (kind == &list_kinds.splice || kind == &deque_kinds.splice)
        return 1;
    /* Any other change is a write if its kind has a `check`, by which a commit validates the written value. Two sorts
     * of change have one without being writes: a range only tells the commit which items of a list to check, and the
     * others record that a field or a __dict__ was read. */
    int is_range = kind == &list_kinds.range || kind == &deque_kinds.range;
    int is_read = kind == &field_read || kind == &dict_exposed;
    return kind->check && !is_range && !is_read;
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

/* Return whether a write has left another value than it found, or -1 with an exception.
 *
 * Writing an equal value must count as no change. The reason is that writing the identical object is not even logged,
 * and a restart changes which equal objects are identical. Replicas would otherwise disagree. */
static int has_changed(const struct change *change)
{
    PyObject *new_value = change->old ? present_value(change) : NULL;
    if (!new_value)
        return PyErr_Occurred() ? -1 : 1;
    int is_equal = PyObject_RichCompareBool(change->old, new_value, Py_EQ);
    Py_DECREF(new_value);
    return is_equal < 0 ? -1 : !is_equal;
}

/* Append (position, owner) to the list of suspects, if the write at this position has changed anything. Returns 0 with
 * an exception. */
static int add_if_changed(struct transaction *self, PyObject **new_writes, size_t at)
{
    struct change change = self->log.changes[at]; /* a comparison may move the log */
    int is_changed = has_changed(&change);
    if (is_changed <= 0)
        return is_changed == 0;
    append_or_clear(new_writes, Py_BuildValue("nO", (Py_ssize_t)at, change.owner));
    return *new_writes != NULL;
}

/* Return the position before which a backward scan goes on. That is `at` itself, unless the change there marks a
 * creation or a deletion. The scan then skips the changes that the marker covers. */
static size_t skip_lifetime_changes(const struct transaction *self, size_t at)
{
    const struct change *change = &self->log.changes[at];
    return change->kind == &actor_created || change->kind == &actor_deleted ? (size_t)change->at : at;
}

/* Deletions */

/* Return whether an object is an actor that is still in its Table. */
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
    for (size_t at = self->log.count; done && --at > first; at = skip_lifetime_changes(self, at)) {
        const struct change *change = &self->log.changes[at];
        if (is_write(self, change) && !is_living_actor(self, change->owner))
            done = add_if_changed(self, &new_writes, at);
    }
    if (done && Py_SIZE(new_writes))
        done = report_deletions(self, first, new_writes);
    Py_XDECREF(new_writes);
    return done;
}

/* A query's own objects
 *
 * An object is the query's *own* if only the log and the query's answer lead to it. Such an object is not in the
 * state, so writes to it are harmless. The usual query, which adds up its answer in new objects, therefore needs no
 * search through its actors.
 *
 * To find these objects, we count the log's references to each, and compare that with its reference count. Any
 * reference that is not accounted for may come from the state.
 */

/* `references` maps an object's address to a word with two parts. Bit 0 (IS_OWN) is set once the object is known to be
 * the query's own. The higher bits count the log's references to it, so each of those adds REFERENCE. */
enum { IS_OWN = 1, REFERENCE = 2, OWN_DEPTH_MAX = 16 };

struct ownership {
    struct hash_table references;
    int depth; /* how deeply `mark_if_own` has recursed */
};

/* Return an object's record in `references`, or NULL. This fills in `key`, with which the caller can add a record. */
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
    if (!object || is_scalar(object))
        return;
    struct record *record = find_references(ownership, object, &key);
    if (record)
        record->value += REFERENCE;
    else
        hash_table_append(&ownership->references, &key, REFERENCE);
}

static int visit_part(PyObject *part, void *ownership);

/* Mark an object as the query's own if it has exactly `other_references` besides those of the log. Then try the
 * objects that it refers to, each of which may have that one reference. */
static void mark_if_own(struct ownership *ownership, PyObject *object, Py_ssize_t other_references)
{
    struct key key;
    if (is_scalar(object) || PyType_Check(object) || ownership->depth == OWN_DEPTH_MAX)
        return;
    struct record *record = find_references(ownership, object, &key);
    uint64_t word = record ? record->value : 0;
    Py_ssize_t log_references = (Py_ssize_t)(word / REFERENCE);
    if (word & IS_OWN || Py_REFCNT(object) != other_references + log_references)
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
    for (size_t at = self->log.count; at-- > mark; at = skip_lifetime_changes(self, at))
        if (is_write(self, &self->log.changes[at]))
            return 1;
    return 0;
}

static void key_of_field(struct key *key, const struct change *change)
{
    /* A field is named by its object and its slot's offset, or by its name if it has no slot. */
    uintptr_t location[] = {(uintptr_t)change->owner, change->at ? (uintptr_t)change->at : (uintptr_t)change->key};
    make_key(key, KEY_BYTES, location, sizeof location);
}

/* Map each written field to the position of its first write, plus 1. The scan runs backward, so the position that is
 * stored last is the first in the log.
 *
 * A hook that checks the answer may replace a field's value and then put it back, which changes nothing. Only the
 * first write shows that, since its `old` is the value from before the query. */
static int find_first_writes(const struct transaction *self, size_t mark, struct hash_table *first_writes)
{
    for (size_t at = self->log.count; at-- > mark; at = skip_lifetime_changes(self, at)) {
        struct key key;
        if (self->log.changes[at].kind != &field_written)
            continue;
        key_of_field(&key, &self->log.changes[at]);
        struct record *record = hash_table_find(first_writes, &key);
        if (record)
            record->value = at + 1;
        else if (!hash_table_append(first_writes, &key, at + 1))
            return PyErr_NoMemory() != NULL;
    }
    return 1;
}

/* Return whether the change at this position writes to a field that the query has written before. */
static int is_later_write(const struct hash_table *first_writes, const struct change *change, size_t at)
{
    struct key key;
    key_of_field(&key, change);
    return change->kind == &field_written && hash_table_find(first_writes, &key)->value != at + 1;
}

/* Return whether a write went to a plain or *undeclared* object, whose fields have no declared types, or to the dict of
 * its attributes. A query may write to one, to move an iterator or to fill a cache, and the rollback undoes that. */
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
    struct hash_table first_writes = {0};
    int done = new_writes && find_first_writes(self, mark, &first_writes);
    for (size_t at = self->log.count; done && at-- > mark; at = skip_lifetime_changes(self, at)) {
        const struct change *change = &self->log.changes[at];
        if (!is_write(self, change))
            continue;
        if (is_in_plain_object(&self->log, change->owner) || is_own(&ownership, change->owner))
            continue;
        /* Each field is judged once, by its first write. */
        if (!is_later_write(&first_writes, change, at))
            done = add_if_changed(self, &new_writes, at);
    }
    hash_table_clear(&ownership.references);
    hash_table_clear(&first_writes);
    if (done && Py_SIZE(new_writes)) {
        /* Python searches the actors that the transaction has reached for the owners of the suspects. */
        PyObject *new_touched = list_touched(&self->touched);
        done = new_touched && call_context(self, CHECK_QUERY_WRITES, new_writes, new_touched, NULL);
        Py_XDECREF(new_touched);
    }
    Py_XDECREF(new_writes);
    return done;
}

/* Return a new list of the actors that were created from this position of the log on. */
static PyObject *list_created(const struct transaction *self, size_t mark)
{
    PyObject *new_created = PyList_New(0);
    for (size_t at = mark; new_created && at < self->log.count; at++)
        if (self->log.changes[at].kind == &actor_created)
            append_or_clear(&new_created, Py_NewRef(self->log.changes[at].owner));
    return new_created;
}

/* Decide what becomes of the changes of a nested query that has returned `answer`:
 *
 * - QUERY_FAILED: it has written to the state, and an exception is set.
 * - QUERY_UNDONE: the changes are rolled back, which does not affect the answer.
 * - QUERY_COPIED: they are rolled back, but that could undo a part of the answer, so the caller gets a copy.
 * - QUERY_KEPT: they are not rolled back.
 *
 * Once the query has passed the check, two sorts of change can remain. Its harmless writes may have built the answer,
 * so the answer must survive them. The actors that it has created should disappear again. */
enum query_ending end_nested_query(struct transaction *self, size_t mark, PyObject *answer)
{
    if (!check_query_writes(self, mark, answer))
        return QUERY_FAILED;
    /* The query has got hold of an object's __dict__, and the log does not say what it has written there. */
    if (find_change(self, mark, &dict_exposed) < self->log.count)
        return QUERY_COPIED;
    size_t first_creation = find_change(self, mark, &actor_created);
    int has_own_writes = has_writes(self, mark);
    /* Without a new actor, nothing has to be undone. */
    if (first_creation == self->log.count)
        return has_own_writes ? QUERY_KEPT : QUERY_UNDONE;
    /* A rollback cannot change a scalar. */
    if (is_scalar(answer))
        return QUERY_UNDONE;
    /* If the answer shares a mutable object with a new actor, the caller may go on to change that object. The actor
     * then has to stay, or that change would be lost. */
    PyObject *new_created = list_created(self, first_creation);
    PyObject *new_verdict = new_created ? PyObject_CallMethod(self->context, "_shares_parts", "OO", answer, new_created) : NULL;
    Py_XDECREF(new_created);
    if (!new_verdict)
        return QUERY_FAILED;
    int shares_parts = new_verdict == Py_True;
    Py_DECREF(new_verdict);
    if (shares_parts)
        return QUERY_KEPT;
    return has_own_writes ? QUERY_COPIED : QUERY_UNDONE;
}

/* Defaults of defaultdicts */

/* End the outermost nested query: have Python store those of the deferred defaults that its answer leads to. This
 * steals the answer, which is NULL if the query has failed, and returns it. */
PyObject *store_defaults(struct transaction *self, PyObject *new_answer)
{
    PyObject *new_defaults = self->defaults;
    self->defaults = NULL;
    if (new_answer && !call_context(self, STORE_DEFAULTS, new_answer, new_defaults, NULL))
        Py_CLEAR(new_answer);
    Py_DECREF(new_defaults);
    return new_answer;
}

/* Handle a missing key of a stored defaultdict. `entry` is (defaultdict, key, default). Returns False if the default is
 * to be stored now, and True in a query, which stores nothing.
 *
 * If a command has called that query, the command may get the default in the answer, and go on to change it. So the
 * entry is kept in `self->defaults` for `store_defaults`. */
static PyObject *defer_default(PyObject *module, PyObject *entry)
{
    (void)module;
    struct transaction *self = active_log ? active_transaction() : NULL;
    if (!self || !self->is_read_only)
        Py_RETURN_FALSE;
    /* Nothing is kept under older cluster versions, if the whole transaction is a query, or for an immutable default. */
    if (!self->fails_lost_calls || self->is_query || is_scalar(PyTuple_GetItem(entry, 2)))
        Py_RETURN_TRUE;
    if (!self->defaults)
        self->defaults = PyList_New(0);
    return self->defaults && PyList_Append(self->defaults, entry) == 0 ? Py_NewRef(Py_True) : NULL;
}

/* For Python */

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
