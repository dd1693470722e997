/* Grows, rolls back, checks and commits the undo log. undo_log.h explains the log, and documents the exported
 * functions.
 *
 * A transaction ends in one of two ways. `roll_back_to` undoes its changes, newest first. Or `check_changes` checks
 * the *pending* changes, which may still fail the command, and `commit_changes` then *adopts* the values that they
 * have written: it makes them a part of the state, whose later writes are logged.
 */
#include "graph.h"

#include "invariant.h"

/* A log that has grown beyond CAPACITY_KEPT changes shrinks again when its transaction ends. */
enum { CAPACITY_FIRST = 64, CAPACITY_KEPT = 1 << 16 };

THREAD_LOCAL struct undo_log *active_log;

/* Return whether savepoint.c refers only to changes that are still in the log. Its held containers are borrowed from
 * those changes. Only INVARIANT calls this. */
static int savepoints_are_sound(const struct undo_log *log)
{
    for (const struct held *held = log->held; held < log->held + log->held_count; held++)
        if (held->tracked_at >= log->count || log->changes[held->tracked_at].owner != held->container)
            return 0;
    return log->held_count <= HELD_MAX && log->covered <= log->count;
}

static int refuse_count(void)
{
    PyErr_Format(PyExc_OverflowError, "one command makes at most %d changes: split the work with timers", CHANGES_MAX);
    return 0;
}

int check_count(const struct undo_log *log) { return log->count <= CHANGES_MAX + log->uncounted || refuse_count(); }

int grow_log(struct undo_log *log)
{
    if (log->count >= CHANGES_MAX + log->uncounted && !log->is_unlimited)
        return refuse_count();
    if (log->count < log->capacity)
        return 1;
    size_t capacity = log->capacity ? 2 * log->capacity : CAPACITY_FIRST;
    struct change *changes = realloc(log->changes, capacity * sizeof *changes);
    if (!changes) {
        PyErr_NoMemory();
        return 0;
    }
    log->changes = changes;
    log->capacity = capacity;
    return 1;
}

struct change *log_uncounted(struct undo_log *log, const struct change_kind *kind, PyObject *owner)
{
    log->uncounted++;
    struct change *change = log_change(log, kind, owner);
    if (change)
        change->at = (Py_ssize_t)log;
    else
        log->uncounted--;
    return change;
}

/* Drop the references that a change holds. */
static inline void release(struct change *change)
{
    Py_CLEAR(change->old);
    Py_CLEAR(change->value);
    Py_CLEAR(change->key);
    Py_CLEAR(change->owner);
}

/* Prepare the log for the next transaction. All changes have been released. */
static void reset(struct undo_log *log)
{
    log->count = log->floor = log->covered = log->uncounted = log->indexed = log->held_count = 0;
    log->has_shifts = log->has_unindexed = log->has_touched = log->has_mutable = log->has_exposed = 0;
    log->has_new_class = 0;
    Py_CLEAR(log->new_orders);
    /* The log keeps a small array, so that `changes` is never NULL. If shrinking fails, it keeps the large one. */
    struct change *shrunk = log->capacity > CAPACITY_KEPT ? realloc(log->changes, CAPACITY_FIRST * sizeof *shrunk) : NULL;
    if (shrunk) {
        log->changes = shrunk;
        log->capacity = CAPACITY_FIRST;
    }
}

/* Run a change of `log_callback`, whose owner is the function and whose key is the argument. */
static int call_back(struct change *change)
{
    PyObject *new_result = PyObject_Vectorcall(change->owner, &change->key, 1, NULL);
    Py_XDECREF(new_result);
    return new_result != NULL;
}

int log_callback(struct undo_log *log, PyObject *function, PyObject *argument, int also_at_commit)
{
    static const struct change_kind at_rollback = {.undo = call_back}, always = {.undo = call_back, .finish = call_back};
    struct change *change = log_change(log, also_at_commit ? &always : &at_rollback, function);
    if (change)
        change->key = Py_NewRef(argument);
    return change != NULL;
}

int roll_back_to(struct undo_log *log, size_t mark)
{
    struct undo_log *active = active_log;
    int done = 1;
    INVARIANT(log->count <= log->capacity && savepoints_are_sound(log));
    active_log = NULL;
    while (log->count > mark) {
        struct change *change = &log->changes[--log->count];
        INVARIANT(change->owner != NULL); /* it was not released before */
        done = done && change->kind->undo(change);
        release(change);
    }
    if (log->after_rollback) {
        done = done && log->after_rollback();
        log->after_rollback = NULL;
    }
    if (log->covered > mark)
        log->covered = mark;
    while (log->held_count && log->held[log->held_count - 1].tracked_at >= mark)
        log->held_count--;
    if (!mark)
        reset(log);
    INVARIANT(savepoints_are_sound(log));
    active_log = active;
    return done;
}

int check_changes(struct undo_log *log, size_t *height)
{
    /* A hook may write too. Its writes are checked, and do not run the hooks again. */
    size_t written = log->count;
    struct graph_check graph = {0};
    int is_valid = 1;
    for (size_t at = 0; is_valid && at < log->count; at++) {
        if (!log->changes[at].is_pending)
            continue;
        struct change change = log->changes[at]; /* a copy, since a hook's writes may reallocate the log */
        struct check check = {.log = log, .validates = at < written, .graph = log->keeps_graphs ? &graph : NULL};
        INVARIANT(change.kind->check && change.kind->adopt);
        is_valid = change.kind->check(&check, &change);
        log->changes[at].is_pending = change.is_pending;
        *height += check.height;
        /* After a failure, the unchecked changes may have written mutable values. */
        log->has_mutable |= check.has_mutable || !is_valid;
    }
    if (graph.seen.all)
        free_objects(&graph.seen);
    return is_valid;
}

/* Adopt what one pending change has written, unless that is unnecessary. */
static int adopt_change(struct undo_log *log, struct change *change)
{
    /* If only the log refers to the written object, that object has left the state. A commit that gives serials
     * adopts its values anyway; serials.c says why. */
    if (Py_REFCNT(change->owner) == 1 && !adoption.undeclared_location)
        return 1;
    if (!log->has_graphs)
        return change->kind->adopt(log, change);
    /* Only a write to an object that has an actor's number is adopted here. Any other object is new, and is adopted
     * with the change that has stored it, or `commit_graphs` adopts its whole actor. */
    adoption.owner = owner_number(change->owner);
    return !is_actors(adoption.owner) || log->has_new_class || (may_go_on(change->kind->adopt(log, change)) && adopt_waiting());
}

/* A commit adopts the pending changes in two turns, and keeps each change's turn in its `is_pending`. The last turn
 * is for the changes that bring no new object into their actor, and is used only in a commit that gives serials. */
enum turn { FIRST_TURN = 1, LAST_TURN };

/* Adopt and release the `count` changes of one turn, oldest first. If `done` is 0, an earlier step has failed, and
 * they are only released. */
static int adopt_changes(struct undo_log *log, enum turn turn, size_t count, int done)
{
    for (size_t at = 0; count; at++) {
        INVARIANT(at < log->count);
        struct change *change = &log->changes[at];
        if (change->is_pending == turn) {
            count--;
            done = done && adopt_change(log, change);
            release(change);
        }
    }
    return done;
}

int commit_changes(struct undo_log *log)
{
    INVARIANT(active_log != log); /* adoption writes to the state, and must not be logged */
    INVARIANT(log->indexed <= log->count && log->uncounted <= log->count && savepoints_are_sound(log));
    /* Adoption copies whatever has a second reference. So the log first gives up all of its own that it can. */
    int done = 1;
    size_t counts[LAST_TURN + 1] = {0};
    for (size_t at = log->count; at-- > 0;) {
        struct change *change = &log->changes[at];
        if (change->kind->finish)
            done = done && change->kind->finish(change);
        if (change->is_pending) {
            change->is_pending = adoption.undeclared_location && brings_nothing_new(change) ? LAST_TURN : FIRST_TURN;
            counts[change->is_pending]++;
            Py_CLEAR(change->old);
            Py_CLEAR(change->value);
        } else {
            release(change);
        }
    }
    copies_constants = log->keeps_values;
    if (counts[FIRST_TURN])
        done = adopt_changes(log, FIRST_TURN, counts[FIRST_TURN], done);
    if (counts[LAST_TURN])
        done = adopt_changes(log, LAST_TURN, counts[LAST_TURN], done);
    copies_constants = 0;
    reset(log);
    return done;
}
