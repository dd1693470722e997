/* What transaction.c shares with savepoints.c and transaction_type.c. Other files use transaction.h. */
#pragma once
#include "transaction.h"

/* The indexes into `context_names`, which has the names of the context's methods that a transaction calls, followed
 * by the context's two modes. */
enum { ADMIT, CHECK_ACTORS, WRONG_REPLY, TOO_DEEP, WATCH_ACTOR, COPY_ANSWER, KEEP_FIELDS, RELEASE_LOCALS,
       FAIL_SHARED, SETTLE, BASELINES, CHECK_QUERY_WRITES, CHECK_DELETIONS, STORE_DEFAULTS, MANY_OUTPUTS, MANY_CHANGES,
       DEEP_CALLS, CHECK_QUERY, HANDLER_MODE, QUERY_MODE, NAMES };
extern PyObject *context_names[NAMES];

static inline int call_context(struct transaction *self, int name, PyObject *first, PyObject *second, PyObject *third)
{
    return tell_context(self, context_names[name], first, second, third);
}

/* Release all but the first `kept` visits. */
static inline void drop_visits(struct visits *visits, size_t kept)
{
    while (visits->count > kept) {
        struct visit *visit = &visits->all[--visits->count];
        Py_DECREF(visit->key);
        if (visit->route)
            release_message_of(visit->route->codec, visit->object);
        else
            Py_DECREF(visit->object);
    }
}

static inline void set_slot(struct transaction *self, size_t offset, PyObject *value)
{
    PyObject **slot = context_slot(self, offset);
    PyObject *before = *slot;
    if (before != value) {
        *slot = Py_NewRef(value);
        Py_XDECREF(before);
    }
}

/* Make this the running actor, for C and for the context. `actors` is NULL for none. */
static inline void enter_actor(struct transaction *self, struct actors *actors, PyObject *key)
{
    self->current = actors;
    set_slot(self, self->actor_at, actors ? actors->actor : Py_None);
    set_slot(self, self->key_at, key);
}

static inline void set_read_only(struct transaction *self, int is_read_only)
{
    self->is_read_only = is_read_only;
    set_slot(self, self->mode_at, context_names[is_read_only ? QUERY_MODE : HANDLER_MODE]);
}

/* Return a new list of (actor type, key, instance) for the touched actors. It may have duplicates. */
PyObject *list_touched(const struct visits *touched);
/* Return a new list of the objects that the changes from `mark` on have written to. It may have duplicates. */
PyObject *list_written(const struct undo_log *log, size_t mark);
/* Look for an object that the command has left in two locations of a tree (shared_objects.c). */
int check_single_references(struct transaction *self);
/* Free the local variables of the handler that has raised, before its rollback (finalizers.py). The exception stays
 * set. */
void release_locals(struct transaction *self);
/* Keep only this many changes and outputs. An exception that is set stays set. */
int roll_back(struct transaction *self, size_t changes, Py_ssize_t outputs);
