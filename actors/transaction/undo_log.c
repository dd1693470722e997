/* Grows, rolls back, checks and commits the undo log. undo_log.h explains the log, and documents the exported
 * functions.
 *
 * A handler changes the state in place, and each write first appends a *change* to the log. A change's `owner` is the
 * object that was written to, and its `kind` has the functions that undo, check and adopt it. A change is *pending* if
 * its value has yet to be checked against the declared type; an int in an int field needs no such check.
 *
 * A transaction ends in one of two ways. `roll_back_to` undoes its changes, newest first. Or `check_changes` checks
 * the pending changes, which may still fail the command, and `commit_changes` then *adopts* the values that they
 * have written: it makes them a part of the state, whose later writes are logged.
 *
 * `roll_back_to` can also stop at a *savepoint*, the position in the log at which a call to another actor began. A
 * savepoint makes the log watch the containers that the handler has stored so far (savepoint.c). `log->covered` says
 * up to which change that is done, and `log->held` lists the containers that the handler may still write to unseen.
 *
 * An actor is a *graph* if it holds objects whose types are not declared (graph.h). Each of its objects has an *owner
 * number*, which says which actor holds it (owners.h). It may also have a *serial*, a number that is the same on all
 * replicas and is given in the order of adoption (serials.c).
 *
 * A function that returns int returns 0 with a Python exception set. A local named `new_...` owns a reference.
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

static int raise_too_many_changes(void)
{
    PyErr_Format(PyExc_OverflowError, "one command makes at most %d changes: split the work with timers", CHANGES_MAX);
    return 0;
}

int check_count(const struct undo_log *log)
{
    if (log->count > CHANGES_MAX + log->uncounted)
        return raise_too_many_changes();
    return 1;
}

int grow_log(struct undo_log *log)
{
    if (log->count >= CHANGES_MAX + log->uncounted && !log->is_unlimited)
        return raise_too_many_changes();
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
        change->at = (Py_ssize_t)log; /* its undo needs the log, to decrement `uncounted` */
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
    if (log->capacity <= CAPACITY_KEPT)
        return;
    struct change *shrunk = realloc(log->changes, CAPACITY_FIRST * sizeof *shrunk);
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
    active_log = NULL; /* undoing writes to the state, and must not be logged */
    /* After a failed undo, the remaining changes are only released. */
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
    /* Forget what savepoints have noted about the changes that are gone. */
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
    /* A check runs the app's validators and hooks, and a hook may write too. That makes the log grow during this loop.
     * The hooks' own writes are checked, but do not run the hooks again. */
    size_t count_before_hooks = log->count;
    struct graph_check graph = {0};
    int is_valid = 1;
    for (size_t at = 0; is_valid && at < log->count; at++) {
        if (!log->changes[at].is_pending)
            continue;
        struct change change = log->changes[at]; /* a copy, since a hook's writes may reallocate the log */
        struct check check = {.log = log, .validates = at < count_before_hooks, .graph = log->keeps_graphs ? &graph : NULL};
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
    /* If only the log refers to the written object, that object has left the state, and needs no adoption. A commit
     * that gives serials adopts its values anyway, since reference counts differ between replicas and serials must
     * not. Only such a commit sets `undeclared_location`. */
    if (Py_REFCNT(change->owner) == 1 && !adoption.undeclared_location)
        return 1;
    if (!log->has_graphs)
        return change->kind->adopt(log, change);
    /* The adopted values go to the actor that holds the written object. */
    adoption.owner = owner_number(change->owner);
    /* An object without an actor's number is new. It is adopted with the change that has stored it, or `commit_graphs`
     * adopts its whole actor. */
    if (!is_actors(adoption.owner))
        return 1;
    /* If an object may have got another class, all touched actors are adopted anew anyway. */
    if (log->has_new_class)
        return 1;
    int is_adopted = change->kind->adopt(log, change);
    if (!may_go_on(is_adopted)) /* this forgives an error that garbage has caused */
        return 0;
    return adopt_waiting(); /* the values that the adoption has left for later */
}

/* A commit adopts the pending changes in two turns, and keeps each change's turn in its `is_pending`. The last turn
 * is for the changes that bring no new object into their actor, and is used only in a commit that gives serials.
 * Replicas may differ in whether they have logged such a change, so it must not affect the order of adoption. */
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
    /* Adoption copies a value that has a second reference, and the log's own references would count. So a first pass
     * drops all that it can: it releases the changes that are not pending, and the old and new values of the others.
     * It also gives each pending change its turn, and counts the changes of each turn. */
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
    /* Under this rule, adoption also copies shared frozen records, so that `is` says the same as after a restore. */
    copies_constants = log->keeps_values;
    if (counts[FIRST_TURN])
        done = adopt_changes(log, FIRST_TURN, counts[FIRST_TURN], done);
    if (counts[LAST_TURN])
        done = adopt_changes(log, LAST_TURN, counts[LAST_TURN], done);
    copies_constants = 0;
    reset(log);
    return done;
}
