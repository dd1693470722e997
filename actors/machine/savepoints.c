/* Runs a handler's nested calls of other handlers.
 *
 *     try: Account.at(payer).withdraw(100)
 *     except Rejected: self.unpaid += 1
 *
 * The caller may catch the failure and go on, so the inner call has to be undone alone. Each call therefore begins
 * with a *savepoint*, which records the lengths of the undo log, the sends and the outputs, and who is running. If
 * the call fails, all three are cut back to those lengths. A nested query is rolled back even if it succeeds, unless
 * lost_writes.c finds that its caller needs its changes.
 *
 * `call_route` makes a whole nested call, between `begin_call` and `end_call`. The outputs are in two places: the
 * records in `buffered`, and the objects in the list `outputs`. A function that returns an int returns 0 with an
 * exception set if it fails, unless its name begins with `is_`. A variable named `new_...` owns its reference.
 *
 * Invariant: after a failed call, the transaction is as it was before that call.
 */
#include "transaction_steps.h"

#include "tracked.h"

int is_running_actor(const struct transaction *self, const struct actors *actors, PyObject *key)
{
    return actors == self->current && PyObject_RichCompareBool(key, *context_slot(self, self->key_at), Py_EQ) == 1;
}

/* Handle a call beyond half of the depth limit: refuse it at the limit, and warn of the first one past the half. If
 * the warning itself overflows the stack, it is skipped. */
static int admit_deep_call(struct transaction *self)
{
    if (self->call_depth >= CALL_DEPTH_MAX) {
        call_context(self, TOO_DEEP, NULL, NULL, NULL); /* it raises */
        return 0;
    }
    if (self->call_depth > CALL_DEPTH_MAX / 2) /* an outer call has warned already */
        return 1;
    if (call_context(self, DEEP_CALLS, NULL, NULL, NULL))
        return 1;
    if (!PyErr_ExceptionMatches(PyExc_RecursionError))
        return 0;
    PyErr_Clear();
    return 1;
}

int begin_call(struct transaction *self, struct savepoint *savepoint, struct actors *actors, PyObject *key, int is_query)
{
    if (self->call_depth >= CALL_DEPTH_MAX / 2 && !admit_deep_call(self))
        return 0;
    if (!track_new_containers(&self->log))
        return 0;
    savepoint->changes = self->log.count;
    if (self->log.new_orders && !is_query && !log_new_orders(&self->log))
        return 0;
    savepoint->floor = self->log.floor;
    savepoint->sends = self->sends.count;
    savepoint->buffered = self->buffered.count;
    savepoint->buffered_bytes = fifo_bytes(&self->buffered);
    savepoint->outputs = Py_SIZE(self->outputs);
    savepoint->current = self->current;
    savepoint->key = Py_NewRef(*context_slot(self, self->key_at));
    savepoint->is_read_only = self->is_read_only;
    savepoint->is_guard = 0;
    copy_decimal_settings(self, savepoint->decimal_settings, decimal_settings(self));
    /* Keep the undo log from merging this call's writes into earlier changes, which its rollback would not undo. */
    self->log.floor = savepoint->changes;
    self->call_depth++;
    enter_actor(self, actors, key);
    if (is_query)
        set_read_only(self, 1);
    return 1;
}

/* Return what a nested query's caller gets as the answer, and steal the reference to the original. Writes to fields
 * are logged by class, even in an object that the query has made for its answer. The rollback would undo those too,
 * so the answer is copied if any field was written. */
static PyObject *keep_answer(struct transaction *self, const struct savepoint *savepoint, PyObject *new_answer)
{
    int has_written_field = 0;
    for (size_t at = savepoint->changes; at < self->log.count && !has_written_field; at++) {
        const struct change_kind *kind = self->log.changes[at].kind;
        has_written_field = kind == &field_written || kind == &dict_exposed; /* fields can be written through `__dict__` */
    }
    if (!has_written_field || kind_of(new_answer)) /* `kind_of` is not 0 for a plain value, which has no fields */
        return new_answer;
    PyObject *new_touched = list_touched(&self->touched);
    PyObject *new_copy =
        new_touched ? PyObject_CallMethodObjArgs(self->context, context_names[COPY_ANSWER], new_answer, new_touched, NULL) : NULL;
    Py_XDECREF(new_touched);
    Py_DECREF(new_answer);
    return new_copy;
}

/* Leave a nested call, and return what its caller gets. This steals `new_reply`, which is NULL if the call has
 * failed.
 *
 * A failed call is rolled back, and a successful command is kept. A successful query has one of four endings:
 * - QUERY_UNDONE: it is rolled back, and its answer stands.
 * - QUERY_COPIED: it is rolled back, but `keep_answer` first saves its answer from that.
 * - QUERY_KEPT: it is not rolled back, since its answer may consist of what it has written.
 * - QUERY_FAILED: it has made a write that would be lost, and fails after all.
 *
 * lost_writes.c chooses the ending of a query that has written anything. For a guard, and under older rules, that
 * ending is always QUERY_COPIED. */
PyObject *end_call(struct transaction *self, struct savepoint *savepoint, PyObject *new_reply, int is_query)
{
    enum query_ending ending = QUERY_UNDONE;
    int is_judged = self->fails_lost_calls && !savepoint->is_guard;
    if (new_reply && is_query && self->log.count > savepoint->changes)
        ending = is_judged ? end_nested_query(self, savepoint->changes, new_reply) : QUERY_COPIED;
    if (ending == QUERY_FAILED)
        Py_CLEAR(new_reply);
    if (ending == QUERY_COPIED)
        new_reply = keep_answer(self, savepoint, new_reply);
    int must_roll_back = !new_reply || (is_query && ending != QUERY_KEPT);
    if (must_roll_back) {
        release_locals(self);
        drop_visits(&self->sends, savepoint->sends);
        fifo_truncate(&self->buffered, savepoint->buffered, savepoint->buffered_bytes);
        self->has_rolled_back = 1;
        if (!roll_back(self, savepoint->changes, savepoint->outputs))
            Py_CLEAR(new_reply);
    }
    /* Return to the caller's settings and actor. */
    copy_decimal_settings(self, decimal_settings(self), savepoint->decimal_settings);
    self->log.floor = savepoint->floor;
    self->call_depth--;
    enter_actor(self, savepoint->current, savepoint->key);
    Py_DECREF(savepoint->key);
    if (is_query)
        set_read_only(self, savepoint->is_read_only);
    if (self->unsent_count) /* the call may have built messages and not sent them (unsent_messages.c) */
        pass_on_unsent(self, !new_reply);
    return self->defaults && !self->is_read_only ? store_defaults(self, new_reply) : new_reply;
}

int is_guard_checked(struct transaction *self, const struct route *route)
{
    return route->is_guarded && *context_slot(self, self->checks_queries_at) == Py_True;
}

int check_nested_query(struct transaction *self, const struct route *route, PyObject *key, PyObject *message_class)
{
    /* An actor that another has called is already past its guards, so it may use its own queries. */
    if (self->call_depth && is_running_actor(self, route->actors, key))
        return 1;
    return call_context(self, CHECK_QUERY, message_class, key, NULL);
}

PyObject *call_route(struct transaction *self, const struct route *route, PyObject *key, PyObject *message)
{
    if (is_guard_checked(self, route) && !check_nested_query(self, route, key, (PyObject *)Py_TYPE(message)))
        return NULL;
    struct savepoint savepoint;
    if (!begin_call(self, &savepoint, route->actors, key, route->is_query))
        return NULL;
    PyObject *new_reply = run_checked(self, route, key, message);
    return end_call(self, &savepoint, new_reply, route->is_query);
}
