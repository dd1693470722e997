/* Brings the indexes up to date with a transaction's writes, and checks them before its commit. index.h gives the
 * overview.
 *
 *     self.status = "paid"
 *     Order.find(status="paid")  # This must find the running actor too.
 *
 * A write to an indexed field only adds its usual change to the undo log. The log's `indexed` says how far the
 * indexes have read it. Before each lookup and before the commit, `update_indexes` reads the rest, and moves each
 * written actor from the entry for its old value to the entry for its current one.
 *
 * Uniqueness is checked only at the commit, so a command may swap the values of two actors.
 *
 * Invariant: after an update, each index has exactly the entries for the current values of the actors in the state.
 * The exception is a value that the index cannot encode, which sets `has_unindexed`, and fails the commit if it
 * stays.
 *
 * A *move* removes an actor's entry for `values[0]` and adds one for `values[1]`, and either value may be NULL.
 * `may_defer` allows a move to be queued instead of being made at once. Only the last update of a small transaction
 * does that, and only for an index that is neither unique nor on a collection.
 *
 * A *change* is one record of the undo log. For a written field, its `owner` is the actor, `at` is the offset of the
 * field's slot, and `old` is the value before. `follow_write` handles one such change. It moves the actor at once in
 * an index on a single scalar. For any other index, `note_old_value` first collects the actor's old values, and
 * `move_compounds` moves it afterwards. `prepare_indexes` makes the last update, and the checks for the commit.
 */
#include "index.h"

/* Return whether an update first collects all writes to an actor, and then moves it once. The old entry of a
 * compound index depends on several fields, and a collection has many entries. */
static inline int collects_writes(const struct index *self) { return self->fields_count > 1 || has_collection(self); }

/* Undo an update's mark: the indexes have to read the log again from where that update began. A mark is
 * a change whose `at` holds the address of the log, and whose `removed` holds that position. */
static int undo_update(struct change *change)
{
    ((struct undo_log *)change->at)->indexed = (size_t)change->removed;
    return 1;
}

/* Return the next index that covers the field which a change has written, or NULL. There is none unless the change
 * is to an actor in the state. `*number` is the state of the iteration, and begins as 0. `*field` receives the
 * field's position in the index. */
static inline struct index *next_index(struct transaction *transaction, const struct change *change, Py_ssize_t *number,
                                       Py_ssize_t *field)
{
    if (*number < 0 || change->kind != &field_written || !PyObject_TypeCheck(change->owner, actor_base_type))
        return NULL;
    const struct actors *actors = actors_of(transaction, change->owner);
    if (!actors)
        return NULL;
    while (*number < Py_SIZE(actors->indexes)) {
        struct index *index = (struct index *)PyTuple_GetItem(actors->indexes, *number);
        ++*number;
        for (*field = 0; *field < index->fields_count; ++*field) {
            if (index->offsets[*field] != (size_t)change->at)
                continue;
            if (*number == Py_SIZE(actors->indexes))
                *number = -1; /* so that the next call ends at once */
            /* An instance that the state does not hold under its key has no entries. */
            PyObject *key = key_of_actor(transaction, change->owner);
            PyObject *stored = table_object(actors->instances, (uint8_t *)PyBytes_AsString(key), (uint32_t)Py_SIZE(key));
            return stored == change->owner ? index : NULL;
        }
    }
    return NULL;
}

/* Move the actor from the entry for `old`, which may be NULL, to the entry for its current
 * value. */
static inline int move_actor(struct transaction *transaction, struct index *index, PyObject *instance, PyObject *old, int may_defer)
{
    PyObject *key = key_of_actor(transaction, instance);
    PyObject *new_value = new_value_of(index, instance);
    if (!new_value && PyErr_Occurred())
        return 0;
    PyObject *values[2] = {old, new_value};
    int done;
    if (may_defer && !index->is_unique && !has_collection(index))
        done = defer_move(&transaction->log, index, key, values);
    else
        done = apply_move(&transaction->log, index, key, values);
    Py_XDECREF(new_value);
    return done;
}

/* Return `old_values[index_and_key]`, borrowed. If it is missing, it is added as for an actor none of whose fields
 * was written. */
static PyObject *noted_values(PyObject *old_values, PyObject *index_and_key, const struct index *index, PyObject *instance)
{
    PyObject *noted = PyDict_GetItem(old_values, index_and_key);
    if (noted)
        return noted;
    PyObject *new_noted = PyList_New(index->fields_count + 1);
    if (!new_noted)
        return NULL;
    for (Py_ssize_t at = 0; at <= index->fields_count; at++)
        PyList_SetItem(new_noted, at, Py_NewRef(instance));
    if (PyDict_SetItem(old_values, index_and_key, new_noted) == 0)
        noted = new_noted;
    Py_DECREF(new_noted);
    return noted;
}

/* Record the value that a field had before the first write to it.
 *
 * `*new_old_values` maps (index, key) to a list: the actor, followed by one item for each field of the index. That item
 * is the field's oldest value, or one of two markers. The actor itself means that the field was not written, and the
 * index means that it had no value.
 */
static int note_old_value(struct transaction *transaction, PyObject **new_old_values, struct index *index, Py_ssize_t field,
                          const struct change *change)
{
    if (!*new_old_values)
        *new_old_values = PyDict_New();
    if (!*new_old_values)
        return 0;
    PyObject *new_index_and_key = PyTuple_Pack(2, index, key_of_actor(transaction, change->owner));
    if (!new_index_and_key)
        return 0;
    PyObject *noted = noted_values(*new_old_values, new_index_and_key, index, change->owner);
    Py_DECREF(new_index_and_key);
    if (!noted)
        return 0;
    int is_first_write = PyList_GetItem(noted, field + 1) == change->owner;
    if (is_first_write) {
        PyObject *old = change->old ? change->old : (PyObject *)index;
        PyList_SetItem(noted, field + 1, Py_NewRef(old));
    }
    return 1;
}

/* Move one actor away from the values that `note_old_value` has collected. */
static int move_compound(struct transaction *transaction, struct index *index, PyObject *noted, int may_defer)
{
    PyObject *instance = PyList_GetItem(noted, 0);
    PyObject *new_old = PyTuple_New(index->fields_count);
    if (!new_old)
        return 0;
    for (Py_ssize_t at = 0; at < index->fields_count; at++) {
        PyObject *value = PyList_GetItem(noted, at + 1);
        if (value == instance)
            value = field_value(index, instance, at);
        if (!value || value == (PyObject *)index) { /* the actor had no entry */
            Py_DECREF(new_old);
            return move_actor(transaction, index, instance, NULL, may_defer);
        }
        PyTuple_SetItem(new_old, at, Py_NewRef(value));
    }
    PyObject *old = index->fields_count == 1 ? PyTuple_GetItem(new_old, 0) : new_old;
    int done = move_actor(transaction, index, instance, old, may_defer);
    Py_DECREF(new_old);
    return done;
}

static int move_compounds(struct transaction *transaction, PyObject *old_values, int may_defer)
{
    PyObject *index_and_key, *noted;
    Py_ssize_t position = 0;
    while (PyDict_Next(old_values, &position, &index_and_key, &noted)) {
        struct index *index = (struct index *)PyTuple_GetItem(index_and_key, 0);
        if (!move_compound(transaction, index, noted, may_defer))
            return 0;
    }
    return 1;
}

/* Update each index of the field that a change has written. */
static inline int follow_write(struct transaction *transaction, const struct change *change, PyObject **new_old_values,
                               int may_defer)
{
    Py_ssize_t number = 0, field;
    for (;;) {
        struct index *index = next_index(transaction, change, &number, &field);
        if (!index)
            return 1;
        if (transaction->log.freezes_buffers && !freeze_buffer(&transaction->log, change))
            return 0;
        int done;
        if (collects_writes(index))
            done = note_old_value(transaction, new_old_values, index, field, change);
        else
            done = move_actor(transaction, index, change->owner, change->old, may_defer);
        if (!done)
            return 0;
    }
}

int update_indexes(struct transaction *transaction, int is_final)
{
    static const struct change_kind updated = {.undo = undo_update};
    struct undo_log *log = &transaction->log;
    size_t first = log->indexed, end = log->count;
    if (first == end)
        return 1;
    if (!is_final) {
        /* A rollback to a savepoint undoes all of this update, even its moves for writes before that savepoint. The
         * mark makes the next update repeat those. */
        struct change *mark = log_change(log, &updated, Py_None);
        if (!mark)
            return 0;
        mark->at = (Py_ssize_t)log;
        mark->removed = (Py_ssize_t)first;
    }
    PyObject *new_old_values = NULL;
    int may_defer = is_final && end - first <= SMALL_TRANSACTION_CHANGES;
    int done = 1;
    for (size_t at = first; done && at < end; at++) {
        struct change change = log->changes[at]; /* a copy, since moves add to the log, which may reallocate it */
        done = follow_write(transaction, &change, &new_old_values, may_defer);
    }
    if (done && new_old_values)
        done = move_compounds(transaction, new_old_values, may_defer);
    Py_XDECREF(new_old_values);
    if (done)
        log->indexed = log->count;
    return done;
}

/* Fail if the index cannot hold this value, or if it is unique and another actor has the value too. This is a
 * `row_visitor`. */
static int check_entry(struct index *self, PyObject *value, void *key)
{
    struct entry entry;
    if (!entry_of(self, value, (uint8_t *)PyBytes_AsString(key), (size_t)Py_SIZE(key), &entry))
        return 0;
    if (!self->is_unique || has_none(self, value)) {
        free_entry(&entry);
        return 1;
    }
    struct cursor cursor = find_cursor(&self->tree, &entry);
    const struct entry *present = entry_at(&self->tree, cursor);
    int is_indexed = present && compare_entries(present, &entry) == 0;
    free_entry(&entry);
    if (!is_indexed)
        return 1;
    if (find_duplicate(self, present, cursor))
        Py_XDECREF(PyObject_CallNoArgs(self->refuse));
    return !PyErr_Occurred();
}

/* The bit that stands for a field's slot. In a class with many fields, several share a bit. */
static uint64_t slot_bit(size_t offset) { return UINT64_C(1) << (offset / sizeof(PyObject *) % 64); }

uint64_t indexed_slots(PyObject *indexes)
{
    uint64_t slots = 0;
    for (Py_ssize_t number = 0; number < Py_SIZE(indexes); number++) {
        const struct index *index = (struct index *)PyTuple_GetItem(indexes, number);
        for (Py_ssize_t field = 0; field < index->fields_count; field++)
            slots |= slot_bit(index->offsets[field]);
    }
    return slots;
}

/* Return whether the transaction has plainly left all indexes alone: it has moved no entry, and has written only
 * unindexed fields of the running actor's class. */
static int wrote_only_unindexed(const struct transaction *transaction)
{
    const struct actors *actors = transaction->current;
    const struct undo_log *log = &transaction->log;
    if (!actors)
        return 0;
    for (size_t at = 0; at < log->count; at++) {
        const struct change *change = &log->changes[at];
        if (change->kind == &entry_changed)
            return 0;
        if (change->kind != &field_written || change->owner == transaction->timers.all)
            continue;
        if ((PyObject *)Py_TYPE(change->owner) != actors->class)
            return 0;
        if (actors->indexed_slots & slot_bit((size_t)change->at))
            return 0;
    }
    return 1;
}

/* Check the actor's entries in each index of the field that a change has written. */
static int check_write(struct transaction *transaction, const struct change *change)
{
    Py_ssize_t number = 0, field;
    for (;;) {
        struct index *index = next_index(transaction, change, &number, &field);
        if (!index)
            return 1;
        if (!visit_rows(index, change->owner, check_entry, ((struct keyed_actor *)change->owner)->key))
            return 0;
    }
}

int prepare_indexes(struct transaction *transaction)
{
    struct undo_log *log = &transaction->log;
    if (wrote_only_unindexed(transaction))
        return 1;
    if (!update_indexes(transaction, 1))
        return 0;
    for (size_t at = 0; at < log->count; at++) {
        struct change change = log->changes[at];
        /* Three checks: a value that could not be indexed must be gone, a frozen buffer must pass its own check,
         * and an entry that was added to a unique index must have no duplicate. */
        if (log->has_unindexed && !check_write(transaction, &change))
            return 0;
        if (change.kind == &buffer_frozen && !check_frozen_buffer(&change))
            return 0;
        if (change.kind == &entry_changed && change.added) {
            struct index *index = (struct index *)change.owner;
            if (index->is_unique && !check_entry(index, change.old, change.key))
                return 0;
        }
    }
    return 1;
}

int index_actor(struct transaction *transaction, PyObject *instance, int adds)
{
    if (!adds && !update_indexes(transaction, 0))
        return 0;
    const struct actors *actors = actors_of(transaction, instance);
    for (Py_ssize_t at = 0; actors && at < Py_SIZE(actors->indexes); at++) {
        struct index *index = (struct index *)PyTuple_GetItem(actors->indexes, at);
        /* Have the indexes consume the constructor's writes now, before the actor gets its entry. A later update would
         * take the values from before those writes for the entry's, and so would fail to remove that entry. */
        if (adds && collects_writes(index) && !update_indexes(transaction, 0))
            return 0;
        PyObject *values[2] = {NULL, NULL};
        values[adds] = new_value_of(index, instance);
        if (!values[adds] && PyErr_Occurred())
            return 0;
        int done = apply_move(&transaction->log, index, ((struct keyed_actor *)instance)->key, values);
        Py_XDECREF(values[adds]);
        if (!done)
            return 0;
    }
    return 1;
}

/* Functions */

static PyObject *unindex_actor(PyObject *module, PyObject *instance)
{
    (void)module;
    if (!PyObject_TypeCheck(instance, actor_base_type))
        return PyErr_Format(PyExc_TypeError, "it takes an actor");
    struct transaction *transaction = active_transaction();
    if (!transaction)
        return NULL;
    if (!index_actor(transaction, instance, 0))
        return NULL;
    Py_RETURN_NONE;
}

int add_index_functions(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"unindex_actor", unindex_actor, METH_O, "(actor): it is about to be deleted."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0 && PyModule_AddIntMacro(module, INDEX_FIELDS_MAX) == 0;
}
