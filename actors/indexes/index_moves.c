/* Moves an actor's entries within an index. index.h gives the overview.
 *
 * A *move* has two halves: it removes the entry for the old value, and adds the entry for the new one. Throughout
 * this file, the index `adds` is 0 for the first half and 1 for the second. There are two ways to apply a move:
 *
 * - An immediate move changes the tree at once, and logs each half, so that a rollback reverses it.
 * - A deferred move only enters a queue. In a large index, finding a leaf takes several cache misses. So each queued
 *   move prefetches its leaves in steps, over the next few commits, and is applied when its memory has arrived. A
 *   rollback just drops the moves that are not committed.
 *
 * Invariant: `catch_up` applies all committed moves before anything reads the tree, so no lookup can tell that a
 * move was deferred.
 */
#include "index.h"

/* Return whether one of a new actor's indexed fields has no value yet. In a compound index, `value` is a tuple. */
static int has_placeholder(const struct index *self, PyObject *value)
{
    for (Py_ssize_t at = 0; self->fields_count > 1 && at < self->fields_count; at++)
        if (is_placeholder(PyTuple_GetItem(value, at)))
            return 1;
    return is_placeholder(value);
}

/* Apply one half of a move to the tree. Returns 1 if the tree has changed, 0 if nothing had to change, and -1 with
 * an exception, after which it can be tried again. */
static int apply_half(struct index *self, struct move *move, int adds)
{
    struct entry *entry = &move->entries[adds];
    if (!move->has_entry[adds])
        return 0;
    size_t guess = move->guesses[adds];
    int changed = adds ? add_entry(&self->tree, entry, guess) : remove_entry(&self->tree, entry, guess);
    if (changed < 0) {
        PyErr_NoMemory();
        return -1;
    }
    if (!adds || !changed) /* otherwise the tree owns it */
        free_entry(entry);
    move->has_entry[adds] = 0;
    return changed;
}

static void free_move(struct move *move)
{
    for (int adds = 0; adds < 2; adds++)
        if (move->has_entry[adds])
            free_entry(&move->entries[adds]);
}

/* Add a move's entries to `changes`, which tells live queries what to run again. They stay there after a rollback,
 * which at worst runs a query needlessly. */
static int collect_move(const struct index *self, const struct move *move)
{
    for (int adds = 0; adds < 2; adds++) {
        if (!move->has_entry[adds] || PySet_Size(self->changes) >= self->changes_max)
            continue;
        PyObject *new_entry = bytes_of_entry(&move->entries[adds]);
        if (!new_entry)
            return 0;
        int status = PySet_Add(self->changes, new_entry);
        Py_DECREF(new_entry);
        if (status < 0)
            return 0;
    }
    return 1;
}

/* Describe the move from the actor's entry for one value to its entry for another. Either value may
 * be NULL. */
static int make_move(struct undo_log *log, const struct index *self, PyObject *key, PyObject *const values[2], struct move *move)
{
    const uint8_t *bytes = (uint8_t *)PyBytes_AsString(key);
    *move = (struct move){.guesses = {NO_GUESS, NO_GUESS}};
    for (int adds = 0; adds < 2; adds++) {
        if (!values[adds])
            continue;
        int is_set = !has_placeholder(self, values[adds]);
        if (is_set)
            move->has_entry[adds] = entry_of(self, values[adds], bytes, (size_t)Py_SIZE(key), &move->entries[adds]);
        if (move->has_entry[adds])
            continue;
        /* A value of the wrong type was never in the index, and the commit will refuse it. */
        if (is_set && !ignore_wrong_value()) {
            free_move(move);
            return 0;
        }
        if (adds) /* the new value has no entry, so the commit has to check that it was replaced */
            log->has_unindexed = 1;
    }
    if (self->changes && !collect_move(self, move)) {
        free_move(move);
        return 0;
    }
    return 1;
}

/* Deferred moves */

/* The queue is a ring, and its moves are numbered without wrapping. These counters divide it, from the oldest move to
 * the newest:
 *
 *     applied <= guessed[GUESS_STEPS - 1] <= ... <= guessed[0] <= committed <= end
 *
 * A *guess* is the number of the leaf in which an entry probably belongs, and each step of prefetching refines it. The
 * moves before `guessed[step]` are past that step. Those from `committed` on belong to the running transaction. */
static struct move *deferred_move(struct index *self, size_t number) { return &self->deferred[number % DEFERRED_MAX]; }

/* Apply the queued moves up to the number `end`. */
static int apply_deferred(struct index *self, size_t end)
{
    for (; self->applied < end; self->applied++) {
        struct move *move = deferred_move(self, self->applied);
        if (apply_half(self, move, 0) < 0 || apply_half(self, move, 1) < 0)
            return 0;
    }
    return 1;
}

int catch_up(struct index *self)
{
    for (int step = 0; step < GUESS_STEPS; step++)
        self->guessed[step] = self->committed;
    return apply_deferred(self, self->committed);
}

/* Mark the queued moves as committed. Whenever they complete a batch, the oldest batch is applied, and each other
 * one takes its next step of prefetching. The memory for a step thus arrives while handlers run, and the TLB misses
 * within a batch overlap. */
static int commit_deferred(struct change *change)
{
    struct index *self = (struct index *)change->owner;
    self->committed = self->end;
    if (self->committed - self->guessed[0] < BATCH_MOVES)
        return 1;
    if (!apply_deferred(self, self->guessed[GUESS_STEPS - 1]))
        return 0;
    for (int step = GUESS_STEPS - 1; step >= 0; step--) {
        size_t end = step ? self->guessed[step - 1] : self->end;
        for (; self->guessed[step] < end; self->guessed[step]++) {
            struct move *move = deferred_move(self, self->guessed[step]);
            if (move->has_entry[0] && move->has_entry[1])
                guess_leaves(&self->tree, step, move->entries, move->guesses);
        }
    }
    return 1;
}

static void drop_deferred(struct index *self, size_t first)
{
    while (self->end > first)
        free_move(deferred_move(self, --self->end));
}

static int undo_deferred(struct change *change)
{
    struct index *self = (struct index *)change->owner;
    drop_deferred(self, self->committed);
    return 1;
}

int defer_move(struct undo_log *log, struct index *self, PyObject *key, PyObject *const values[2])
{
    static const struct change_kind deferred = {.undo = undo_deferred, .finish = commit_deferred};
    /* The transaction's first queued move logs one change, which commits or drops all of its moves. */
    if (self->end == self->committed && !log_change(log, &deferred, (PyObject *)self))
        return 0;
    if (!make_move(log, self, key, values, deferred_move(self, self->end)))
        return 0;
    self->end++;
    return 1;
}

void clear_index(struct index *self)
{
    drop_deferred(self, self->applied);
    self->committed = self->end;
    catch_up(self); /* it only resets the steps */
    clear_entries(&self->tree);
}

/* Immediate moves. A *row* is the value, or the tuple of values, that one entry is made from. An actor has one row, or
 * one for each item of an indexed collection. Each half of a move is logged as a change with the index as its owner,
 * the actor's key, and the row as `old`. */

static int undo_entry(struct change *change)
{
    struct index *self = (struct index *)change->owner;
    struct move move = {.guesses = {NO_GUESS, NO_GUESS}};
    int adds = !change->added; /* do the opposite */
    const uint8_t *key = (uint8_t *)PyBytes_AsString(change->key);
    if (!entry_of(self, change->old, key, (size_t)Py_SIZE(change->key), &move.entries[adds]))
        return 0;
    move.has_entry[adds] = 1;
    int changed = apply_half(self, &move, adds);
    free_move(&move);
    return changed >= 0;
}

const struct change_kind entry_changed = {.undo = undo_entry};

static inline int apply_and_log_half(struct undo_log *log, struct index *self, PyObject *key, PyObject *row,
                                     struct move *move, int adds)
{
    if (!grow_log(log)) /* so that logging cannot fail after the tree has changed */
        return 0;
    int changed = apply_half(self, move, adds);
    if (changed <= 0)
        return changed == 0;
    struct change *change = log_change(log, &entry_changed, (PyObject *)self);
    if (change) {
        change->key = Py_NewRef(key);
        change->old = Py_NewRef(row);
        change->added = adds;
    }
    return 1;
}

/* Apply and log the move from one row to another. Either may be NULL. */
static int move_row(struct undo_log *log, struct index *self, PyObject *key, PyObject *const values[2])
{
    if (!catch_up(self))
        return 0;
    struct move move;
    if (!make_move(log, self, key, values, &move))
        return 0;
    if (move.has_entry[0] && move.has_entry[1]) {
        for (int step = 0; step < GUESS_STEPS; step++)
            guess_leaves(&self->tree, step, move.entries, move.guesses);
    }
    int done = apply_and_log_half(log, self, key, values[0], &move, 0);
    if (done)
        done = apply_and_log_half(log, self, key, values[1], &move, 1);
    free_move(&move);
    return done;
}

int apply_move(struct undo_log *log, struct index *self, PyObject *key, PyObject *const values[2])
{
    if (!has_collection(self))
        return move_row(log, self, key, values);
    /* Remove the entries for all items of the old collection, and then add those for the new one. */
    int done = 1;
    for (int adds = 0; done && adds < 2; adds++) {
        if (!values[adds])
            continue;
        PyObject *new_rows = new_item_rows(values[adds], self->fields_count, self->collection_at, self->get_items);
        if (!new_rows) { /* as in `make_move` */
            done = ignore_wrong_value();
            log->has_unindexed |= adds;
            continue;
        }
        for (Py_ssize_t at = 0; done && at < Py_SIZE(new_rows); at++) {
            PyObject *rows[2] = {NULL, NULL};
            rows[adds] = PyList_GetItem(new_rows, at);
            done = move_row(log, self, key, rows);
        }
        Py_DECREF(new_rows);
    }
    return done;
}
