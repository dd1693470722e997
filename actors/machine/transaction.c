/* See transaction.h. */
#include "transaction.h"

#include "tracked.h"
#include "type_object.h"

enum { ADMIT, CHECK_ACTORS, WRONG_REPLY, TOO_DEEP, WATCH_ACTOR, COPY_ANSWER, KEEP_FIELDS, RELEASE_LOCALS,
       REPORT_COPIES, SETTLE, QUERY_WROTE, CHECK_DELETIONS, MANY_OUTPUTS, MANY_CHANGES, DEEP_CALLS,
       HANDLER_MODE, QUERY_MODE, NAMES };
static PyObject *names[NAMES];

struct transaction *active_transaction(void)
{
    if (active_log)
        return (struct transaction *)((char *)active_log - offsetof(struct transaction, log));
    PyErr_SetString(PyExc_RuntimeError, "this works only while a command or a query runs");
    return NULL;
}

const struct route *route_for(struct transaction *self, PyObject *class)
{
    PyObject *number = look_up_class(self, self->route_numbers, class);
    return number ? &self->routes[PyLong_AsSize_t(number)] : NULL;
}

struct actors *actors_for(struct transaction *self, PyObject *class)
{
    PyObject *number = look_up_class(self, self->actors_numbers, class);
    return number ? &self->all_actors[PyLong_AsSize_t(number)] : NULL;
}

int tell_context(struct transaction *self, PyObject *name, PyObject *first, PyObject *second, PyObject *third)
{
    PyObject *new_none = PyObject_CallMethodObjArgs(self->context, name, first, second, third, NULL);
    Py_XDECREF(new_none);
    return new_none != NULL;
}

static int call_context(struct transaction *self, int name, PyObject *first, PyObject *second, PyObject *third)
{
    return tell_context(self, names[name], first, second, third);
}

/* Visits */

int grow_visits(struct visits *visits)
{
    size_t capacity = visits->capacity ? 2 * visits->capacity : 16;
    struct visit *all = realloc(visits->all, capacity * sizeof *all);
    if (!all) {
        PyErr_NoMemory();
        return 0;
    }
    *visits = (struct visits){all, visits->count, capacity};
    return 1;
}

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

PyObject *reach_actor(struct transaction *self, struct actors *actors, PyObject *key, PyObject *instance)
{
    Py_ssize_t length;
    const uint8_t *bytes = instance ? NULL : bytes_of(key, &length);
    if (!instance && !bytes)
        return NULL;
    if (self->is_strict && !call_context(self, WATCH_ACTOR, actors->actor, key, NULL))
        return NULL;
    if (!instance) {
        instance = table_object(actors->instances, bytes, (uint32_t)length);
        int may_be_refused = PyDict_Size(self->quarantined) || (!instance && actors->is_created_explicitly);
        if (may_be_refused && !call_context(self, ADMIT, actors->actor, key, NULL))
            return NULL;
        if (!instance && create_actor(self, actors, key) && !(instance = table_object(actors->instances, bytes, (uint32_t)length)))
            PyErr_SetString(PyExc_AssertionError, "an actor was admitted and is not there");
        if (!instance)
            return NULL;
    }
    if (actors->keeps_key && !((struct keyed_actor *)instance)->key)
        ((struct keyed_actor *)instance)->key = Py_NewRef(key);
    self->inspects |= actors->is_inspected;
    struct visits *touched = &self->touched;
    if (touched->count && touched->all[touched->count - 1].object == instance)
        return instance;
    struct visit *visit = add_visit(touched, NULL, key, instance);
    if (!visit)
        return NULL;
    visit->actors = actors;
    return instance;
}

/* [(actor type, key, instance), ...], with repetitions. */
static PyObject *list_touched(const struct visits *touched)
{
    PyObject *new_list = PyList_New((Py_ssize_t)touched->count);
    for (size_t at = 0; new_list && at < touched->count; at++) {
        const struct visit *visit = &touched->all[at];
        PyObject *new_item = PyTuple_Pack(3, visit->actors->actor, visit->key, visit->object);
        if (!new_item || PyList_SetItem(new_list, (Py_ssize_t)at, new_item) < 0)
            Py_CLEAR(new_list);
    }
    return new_list;
}

/* Add (actor type id, key) of the touched actors to a set of the context, if it has one there. Nobody may be
 * emptying it any more, so it has a limit (change_log.py). */
static int report_touched(struct transaction *self, size_t offset)
{
    PyObject *set = *context_slot(self, offset);
    enum { OBSERVED_MAX = 65536 };
    for (size_t at = 0; set != Py_None && PySet_Size(set) < OBSERVED_MAX && at < self->touched.count; at++) {
        PyObject *new_name = PyTuple_Pack(2, self->touched.all[at].actors->id, self->touched.all[at].key);
        int failed = !new_name || PySet_Add(set, new_name) < 0;
        Py_XDECREF(new_name);
        if (failed)
            return 0;
    }
    return 1;
}

/* The context */

static inline void set_slot(struct transaction *self, size_t offset, PyObject *value)
{
    PyObject **slot = context_slot(self, offset), *before = *slot;
    if (before != value) {
        *slot = Py_NewRef(value);
        Py_XDECREF(before);
    }
}

static inline void enter_actor(struct transaction *self, struct actors *actors, PyObject *key)
{
    self->current = actors;
    set_slot(self, self->actor_at, actors ? actors->actor : Py_None);
    set_slot(self, self->key_at, key);
}

static inline void set_read_only(struct transaction *self, int is_read_only)
{
    self->is_read_only = is_read_only;
    set_slot(self, self->mode_at, names[is_read_only ? QUERY_MODE : HANDLER_MODE]);
}

int note_decimal_context(struct transaction *self)
{
    PyObject *new_context = PyObject_CallNoArgs(self->get_decimal_context);
    if (!new_context)
        return 0;
    Py_XDECREF(self->decimal_context);
    self->decimal_context = new_context;
    size_t bytes = (size_t)((struct type_object *)Py_TYPE(new_context))->instance_bytes - sizeof(PyObject);
    if (bytes > DECIMAL_BYTES_MAX)
        return refuse_python("its decimal contexts have an unknown layout");
    self->decimal_bytes = bytes;
    copy_decimal_settings(self, self->decimal_settings, decimal_settings(self));
    return 1;
}

/* The steps of a transaction */

int begin_transaction(struct transaction *self, int is_query)
{
    if (active_log) {
        PyErr_SetString(PyExc_RuntimeError, "a handler cannot run a machine of its own");
        return 0;
    }
    active_log = &self->log;
    self->times = is_query ? self->query_times : self->command_times;
    self->is_query = is_query;
    self->call_depth = self->send_depth = self->inspects = self->has_rolled_back = 0;
    self->delivering = NULL;
    if (self->is_read_only != is_query)
        set_read_only(self, is_query);
    return 1;
}

static int create_explicitly(struct transaction *self, const struct actors *actors, PyObject *key)
{
    return (!self->is_strict || call_context(self, WATCH_ACTOR, actors->actor, key, NULL)) && create_actor(self, actors, key);
}

PyObject *run_route(struct transaction *self, const struct route *route, PyObject *key, PyObject *instance, PyObject *message)
{
    if ((route->creates && !create_explicitly(self, route->actors, key)) || !(instance = reach_actor(self, route->actors, key, instance)))
        return NULL;
    enter_actor(self, route->actors, key);
    return call_handler(self->times, route->row, route->call, (PyObject *[]){instance, message, self->context}, 3, NULL);
}

PyObject *run_checked(struct transaction *self, const struct route *route, PyObject *key, PyObject *message)
{
    PyObject *new_reply = run_route(self, route, key, NULL, message);
    if (new_reply && !look_up_class(self, route->replies, (PyObject *)Py_TYPE(new_reply))) {
        call_context(self, WRONG_REPLY, new_reply, NULL, NULL);
        Py_CLEAR(new_reply);
    }
    return new_reply;
}

/* For a warning that the command has used more than half of a limit. */
static int report_count(struct transaction *self, int name, Py_ssize_t count)
{
    PyObject *new_count = PyLong_FromSsize_t(count);
    int done = new_count && call_context(self, name, new_count, NULL, NULL);
    Py_XDECREF(new_count);
    return done;
}

static inline int count_outputs(struct transaction *self)
{
    Py_ssize_t count = Py_SIZE(self->outputs) + (Py_ssize_t)(self->sends.count + self->buffered.count);
    return count <= self->outputs_max / 2 || report_count(self, MANY_OUTPUTS, count);
}

static int deliver_sends(struct transaction *self)
{
    for (size_t at = 0; at < self->sends.count; at++) { /* it grows meanwhile */
        const struct visit *send = &self->sends.all[at];
        self->delivering = send->route;
        self->send_depth = send->depth;
        copy_decimal_settings(self, decimal_settings(self), self->decimal_settings);
        PyObject *new_reply = run_checked(self, send->route, send->key, send->object);
        if (!new_reply)
            return 0;
        release_message(new_reply);
    }
    self->delivering = NULL;
    int done = count_outputs(self);
    drop_visits(&self->sends, 0);
    return done;
}

static int check_state(struct transaction *self)
{
    size_t height = 0;
    if (self->log.has_touched) {
        PyObject *new_none = PyObject_CallMethodObjArgs(self->log.hook_runs, names[SETTLE], NULL);
        if (!new_none)
            return 0;
        Py_DECREF(new_none);
    }
    if (self->log.has_shifts && !follow_shifts(&self->log))
        return 0;
    int is_valid = check_changes(&self->log, &height);
    if (is_valid && !(self->inspects && self->log.count))
        return 1;
    /* The object that was written to may not be in the state. Only the actors themselves can tell. */
    if (!is_valid && !ignore_wrong_value())
        return 0;
    PyObject *new_touched = list_touched(&self->touched), *new_height = PyLong_FromSize_t(height);
    is_valid = new_touched && new_height &&
               call_context(self, CHECK_ACTORS, new_touched, new_height, is_valid ? Py_False : Py_True);
    Py_XDECREF(new_touched);
    Py_XDECREF(new_height);
    return is_valid;
}

int prepare_commit(struct transaction *self)
{
    return (self->sends.count ? deliver_sends(self) : count_outputs(self)) &&
           (self->log.count <= CHANGES_MAX / 2 || report_count(self, MANY_CHANGES, (Py_ssize_t)self->log.count)) &&
           (*context_slot(self, self->has_deleted_at) != Py_True || call_context(self, CHECK_DELETIONS, NULL, NULL, NULL)) &&
           check_state(self) && (!self->has_indexes || prepare_indexes(self));
}

static inline void end_transaction(struct transaction *self)
{
    drop_visits(&self->sends, 0);
    drop_visits(&self->touched, 0);
    while (self->spent_count)
        release_message(self->spent[--self->spent_count]);
    copy_decimal_settings(self, decimal_settings(self), self->decimal_settings);
    self->current = NULL;
}

/* A handler may have caught the failure of a rollback. The machine lets a MemoryError through, and stops. */
static int is_whole(const struct transaction *self)
{
    if (self->is_broken)
        PyErr_SetString(PyExc_MemoryError, "a rollback has failed");
    return !self->is_broken;
}

/* See second_references.py. */
static int report_copies(struct transaction *self)
{
    PyObject *new_pairs = take_noted_copies(), *new_touched = new_pairs ? list_touched(&self->touched) : NULL;
    int done = !new_pairs || (new_touched && call_context(self, REPORT_COPIES, new_pairs, new_touched, NULL));
    Py_XDECREF(new_pairs);
    Py_XDECREF(new_touched);
    return done || ignore_wrong_value();
}

int commit_transaction(struct transaction *self)
{
    active_log = NULL;
    int done = is_whole(self) && (!self->log.count || ((!self->log.has_shifts || follow_shifts(&self->log)) &&
                                                       (!self->marks || mark_touched(self)) &&
                                                       report_touched(self, self->changes_at) && commit_changes(&self->log)));
    done = done && (!noted_copies || report_copies(self));
    end_transaction(self);
    PyObject *on_change = *context_slot(self, self->on_change_at);
    if (done && on_change != Py_None) {
        PyObject *new_none = PyObject_CallNoArgs(on_change);
        done = new_none != NULL;
        Py_XDECREF(new_none);
    }
    return done;
}

/* The objects that were changed from this mark on, with repetitions. */
static PyObject *list_written(const struct undo_log *log, size_t mark)
{
    PyObject *new_list = PyList_New(0), *last = NULL;
    for (size_t at = mark; new_list && at < log->count; at++) {
        const struct change *change = &log->changes[at];
        int is_read = change->kind == &field_read || change->kind == &dict_exposed;
        if (change->kind == &buffer_frozen)
            at++; /* no handler made the write that follows */
        else if (!is_read && change->owner != last && PyList_Append(new_list, last = change->owner) < 0)
            Py_CLEAR(new_list);
    }
    return new_list;
}

/* The fields of a subclass of Rejected may refer to what is about to be rolled back. The exception stays set. */
static void keep_fields(struct transaction *self, size_t mark)
{
    PyObject *type = PyErr_Occurred();
    if (!type || PyType_GetSlot((PyTypeObject *)type, Py_tp_base) == PyExc_Exception)
        return; /* such as Rejected itself */
    PyObject *new_error = take_raised(), *new_touched = list_touched(&self->touched);
    PyObject *new_written = !new_touched ? NULL : active_log ? list_written(&self->log, mark) : Py_NewRef(Py_None);
    if (!new_written || !call_context(self, KEEP_FIELDS, new_error, new_touched, new_written))
        PyErr_Clear();
    Py_XDECREF(new_written);
    Py_XDECREF(new_touched);
    PyErr_Restore(Py_NewRef((PyObject *)Py_TYPE(new_error)), new_error, PyException_GetTraceback(new_error));
}

/* See finalizers.py. The exception stays set. */
static void release_locals(struct transaction *self)
{
    if (!self->log.covers_all_writes || !PyErr_Occurred())
        return;
    PyObject *new_error = take_raised();
    int mode = running_mode();
    set_running_mode(self->command_times->mode & ~CHECKED_CALLS); /* as in `_release_locals` */
    if (!(self->is_strict ? call_context(self, RELEASE_LOCALS, new_error, NULL, NULL) : clear_locals(new_error, NULL)))
        PyErr_Clear();
    set_running_mode(mode);
    PyErr_Restore(Py_NewRef((PyObject *)Py_TYPE(new_error)), new_error, PyException_GetTraceback(new_error));
}

static int roll_back(struct transaction *self, size_t changes, Py_ssize_t outputs)
{
    keep_fields(self, changes); /* also with nothing to undo, since it supplies the reason */
    if (self->log.count == changes && Py_SIZE(self->outputs) == outputs)
        return 1;
    PyObject *new_type, *new_error, *new_traceback;
    PyErr_Fetch(&new_type, &new_error, &new_traceback);
    PyObject *new_dicts = active_log ? dicts_rearranged_since(&self->log, changes) : NULL; /* a caller may be in a loop */
    int done = !PyErr_Occurred() && roll_back_to(&self->log, changes) && (!new_dicts || resume_dict_iterators(new_dicts)) &&
               PyList_SetSlice(self->outputs, outputs, PY_SSIZE_T_MAX, NULL) == 0;
    Py_XDECREF(new_dicts);
    if (!done) {
        PyErr_Clear();
        Py_XDECREF(new_type);
        Py_XDECREF(new_error);
        Py_XDECREF(new_traceback);
        self->is_broken = 1;
        return is_whole(self);
    }
    PyErr_Restore(new_type, new_error, new_traceback);
    return 1;
}

int roll_back_transaction(struct transaction *self)
{
    release_locals(self);
    active_log = NULL;
    fifo_truncate(&self->buffered, 0, 0);
    int done = roll_back(self, 0, 0) && is_whole(self);
    if (done && self->is_query && *context_slot(self, self->reads_at) != Py_None) {
        PyObject *new_type, *new_error, *new_traceback;
        PyErr_Fetch(&new_type, &new_error, &new_traceback);
        if (!report_touched(self, self->reads_at))
            PyErr_Clear();
        PyErr_Restore(new_type, new_error, new_traceback);
    }
    end_transaction(self);
    return done;
}

/* Calls */

/* Refuse a call at the limit, and warn of the first one beyond half of it. A full stack only costs the warning. */
static int admit_deep_call(struct transaction *self)
{
    if (self->call_depth >= CALL_DEPTH_MAX)
        return call_context(self, TOO_DEEP, NULL, NULL, NULL) && 0;
    if (self->call_depth > CALL_DEPTH_MAX / 2 || call_context(self, DEEP_CALLS, NULL, NULL, NULL))
        return 1;
    if (!PyErr_ExceptionMatches(PyExc_RecursionError))
        return 0;
    PyErr_Clear();
    return 1;
}

int begin_call(struct transaction *self, struct savepoint *savepoint, struct actors *actors, PyObject *key, int is_query)
{
    if ((self->call_depth >= CALL_DEPTH_MAX / 2 && !admit_deep_call(self)) || !track_new_containers(&self->log))
        return 0;
    savepoint->changes = self->log.count;
    savepoint->floor = self->log.floor;
    savepoint->sends = self->sends.count;
    savepoint->buffered = self->buffered.count;
    savepoint->buffered_bytes = fifo_bytes(&self->buffered);
    savepoint->outputs = Py_SIZE(self->outputs);
    savepoint->current = self->current;
    savepoint->key = Py_NewRef(*context_slot(self, self->key_at));
    savepoint->is_read_only = self->is_read_only;
    copy_decimal_settings(self, savepoint->decimal_settings, decimal_settings(self));
    self->log.floor = self->log.count;
    self->call_depth++;
    enter_actor(self, actors, key);
    if (is_query)
        set_read_only(self, 1);
    return 1;
}

/* Writes to fields are logged by class, so also those to an object that a query has made for its answer. The answer
 * must not be rolled back with them. */
static PyObject *keep_answer(struct transaction *self, const struct savepoint *savepoint, PyObject *new_answer)
{
    size_t at = savepoint->changes;
    while (at < self->log.count && self->log.changes[at].kind != &field_written && self->log.changes[at].kind != &dict_exposed)
        at++;
    if (at == self->log.count || kind_of(new_answer))
        return new_answer;
    PyObject *new_touched = list_touched(&self->touched);
    PyObject *new_copy =
        new_touched ? PyObject_CallMethodObjArgs(self->context, names[COPY_ANSWER], new_answer, new_touched, NULL) : NULL;
    Py_XDECREF(new_touched);
    Py_DECREF(new_answer);
    return new_copy;
}

/* Show the context what a query has written to, for a warning. No failure of that may change the result. */
static void note_query_writes(struct transaction *self, const struct savepoint *savepoint)
{
    enum { TOUCHED_MAX = 1024 };
    PyObject *new_written = list_written(&self->log, savepoint->changes);
    if (new_written && Py_SIZE(new_written)) {
        size_t older = self->touched.count > TOUCHED_MAX ? self->touched.count - TOUCHED_MAX : 0;
        PyObject *new_touched = list_touched(&(struct visits){self->touched.all + older, self->touched.count - older, 0});
        if (new_touched)
            call_context(self, QUERY_WROTE, new_written, new_touched, NULL);
        Py_XDECREF(new_touched);
    }
    Py_XDECREF(new_written);
    PyErr_Clear();
}

PyObject *end_call(struct transaction *self, struct savepoint *savepoint, PyObject *new_reply, int is_query)
{
    if (new_reply && is_query && self->log.count > savepoint->changes)
        note_query_writes(self, savepoint);
    if (new_reply && is_query)
        new_reply = keep_answer(self, savepoint, new_reply);
    if (!new_reply || is_query) {
        release_locals(self);
        drop_visits(&self->sends, savepoint->sends);
        fifo_truncate(&self->buffered, savepoint->buffered, savepoint->buffered_bytes);
        self->has_rolled_back = 1;
        if (!roll_back(self, savepoint->changes, savepoint->outputs))
            Py_CLEAR(new_reply);
    }
    copy_decimal_settings(self, decimal_settings(self), savepoint->decimal_settings);
    self->log.floor = savepoint->floor;
    self->call_depth--;
    enter_actor(self, savepoint->current, savepoint->key);
    Py_DECREF(savepoint->key);
    if (is_query)
        set_read_only(self, savepoint->is_read_only);
    return new_reply;
}

PyObject *call_route(struct transaction *self, const struct route *route, PyObject *key, PyObject *message)
{
    struct savepoint savepoint;
    if (!begin_call(self, &savepoint, route->actors, key, route->is_query))
        return NULL;
    return end_call(self, &savepoint, run_checked(self, route, key, message), route->is_query);
}

/* The steps, for Python */

static int is_active(const struct transaction *self)
{
    if (active_log != &self->log)
        PyErr_SetString(PyExc_AssertionError, "the transaction has not begun");
    return active_log == &self->log;
}

static PyObject *none_if(int done) { return done ? Py_NewRef(Py_None) : NULL; }

static PyObject *begin(PyObject *object, PyObject *is_query)
{
    struct transaction *self = (struct transaction *)object;
    return none_if((active_log || note_decimal_context(self)) && begin_transaction(self, is_query == Py_True));
}

static PyObject *run(PyObject *object, PyObject *arguments)
{
    struct transaction *self = (struct transaction *)object;
    Py_ssize_t number;
    PyObject *key, *message;
    if (!is_active(self) || !PyArg_ParseTuple(arguments, "nSO", &number, &key, &message))
        return NULL;
    if (number < 0 || number >= self->routes_count)
        return PyErr_Format(PyExc_ValueError, "there is no such route");
    struct stack_limits limits = allow_stack(self->times->calls_max);
    PyObject *new_reply = run_checked(self, &self->routes[number], key, message);
    end_allowance(limits);
    return new_reply;
}

static PyObject *read_with(PyObject *object, PyObject *function)
{
    struct transaction *self = (struct transaction *)object;
    if (!is_active(self))
        return NULL;
    struct stack_limits limits = allow_stack(self->times->calls_max);
    PyObject *new_result = call_in_mode(self->times->mode, function, NULL, 0, NULL);
    end_allowance(limits);
    return new_result;
}

static PyObject *prepare(PyObject *object, PyObject *unused)
{
    (void)unused;
    struct transaction *self = (struct transaction *)object;
    if (!is_active(self))
        return NULL;
    struct stack_limits limits = allow_stack(self->times->calls_max);
    int done = prepare_commit(self);
    end_allowance(limits);
    return none_if(done);
}

static PyObject *commit(PyObject *object, PyObject *unused)
{
    (void)unused;
    struct transaction *self = (struct transaction *)object;
    return none_if(is_active(self) && commit_transaction(self) && unbuffer_outputs(self));
}

static PyObject *roll_back_all(PyObject *object, PyObject *unused)
{
    (void)unused;
    struct transaction *self = (struct transaction *)object;
    return none_if(active_log != &self->log || roll_back_transaction(self));
}

static PyObject *changes_count(PyObject *object, PyObject *unused)
{
    (void)unused;
    return PyLong_FromSize_t(((struct transaction *)object)->log.count);
}

static PyObject *delivering(PyObject *object, PyObject *unused)
{
    (void)unused;
    struct transaction *self = (struct transaction *)object;
    return self->delivering ? PyLong_FromSsize_t(self->delivering - self->routes) : Py_NewRef(Py_None);
}

/* Construction */

static int read_tables(struct transaction *self, PyObject *all_actors, PyObject *routes)
{
    static char *of_actors[] = {"actor",    "id",           "cls",       "instances", "emits", "indexes",
                                "key_type", "is_inspected", "keeps_key", "is_created_explicitly", "timers",
                                "create", "has_text_keys", "posts", "has_audience", "emits_to_owner",
                                "field_names", "key_parts", "encode_json", NULL};
    static char *of_route[] = {"actors",   "call",       "replies",  "codec",   "row",
                               "is_query", "is_command", "is_boxed", "creates", NULL};
    Py_ssize_t actors_count = PyTuple_Size(all_actors);
    self->routes_count = PyTuple_Size(routes);
    self->all_actors = calloc((size_t)actors_count + 1, sizeof *self->all_actors);
    self->routes = calloc((size_t)self->routes_count + 1, sizeof *self->routes);
    if (!self->all_actors || !self->routes)
        return PyErr_NoMemory() != NULL;
    for (Py_ssize_t at = 0; at < actors_count; at++) {
        struct actors *actors = &self->all_actors[at];
        if (!parse_named(PyTuple_GetItem(all_actors, at), "OOOO!O!O!O!pppO!OppppO!O!O", of_actors, &actors->actor, &actors->id,
                         &actors->class, table_type, &actors->instances, &PyDict_Type, &actors->emits, &PyTuple_Type,
                         &actors->indexes, &PyType_Type, &actors->key_type, &actors->is_inspected, &actors->keeps_key,
                         &actors->is_created_explicitly, &PyDict_Type, &actors->timers, &actors->create,
                         &actors->has_text_keys, &actors->posts, &actors->has_audience, &actors->emits_to_owner,
                         &PyTuple_Type, &actors->field_names, &PyTuple_Type, &actors->key_parts, &actors->encode_json))
            return 0;
        actors->indexed_slots = indexed_slots(actors->indexes);
        self->has_indexes |= Py_SIZE(actors->indexes) != 0;
    }
    for (Py_ssize_t at = 0; at < self->routes_count; at++) {
        struct route *route = &self->routes[at];
        Py_ssize_t actors;
        PyObject *codec;
        if (!parse_named(PyTuple_GetItem(routes, at), "nOO!Onpppp", of_route, &actors, &route->call, &PyDict_Type,
                         &route->replies, &codec, &route->row, &route->is_query, &route->is_command, &route->is_boxed,
                         &route->creates))
            return 0;
        if (actors < 0 || actors >= actors_count || !has_handler_row(self->command_times, route->row)) {
            PyErr_SetString(PyExc_ValueError, "a route names actors or a row that are not there");
            return 0;
        }
        route->actors = &self->all_actors[actors];
        route->codec = Py_TYPE(codec) == message_codec_type ? (struct message_codec *)codec : NULL;
    }
    return 1;
}

static int find_slots(struct transaction *self, PyTypeObject *base)
{
    PyTypeObject *own = Py_TYPE(self->context);
    return (self->actor_at = slot_offset(base, "_actor")) && (self->key_at = slot_offset(base, "_key")) &&
           (self->mode_at = slot_offset(base, "_mode")) && (self->asking_at = slot_offset(base, "_asking")) &&
           (self->reads_at = slot_offset(own, "_reads")) && (self->changes_at = slot_offset(own, "_changes")) &&
           (self->on_change_at = slot_offset(own, "_on_change")) &&
           (self->has_deleted_at = slot_offset(own, "_has_deleted"));
}

static PyObject *transaction_new(PyTypeObject *type, PyObject *arguments, PyObject *named)
{
    static char *parameters[] = {"context", "outputs", "quarantined", "get_decimal_context", "command_times", "query_times",
                                 "classes", "actors", "actors_numbers", "routes", "route_numbers", "outputs_max",
                                 "message_bytes_max", "key_bytes_max", "send_depth_max", "is_strict",
                                 "covers_all_writes", "hook_runs", "timers", "lifetimes", "effects", "converts_outputs",
                                 "freezes_buffers", NULL};
    static const char *strings[NAMES] = {"_admit", "_check_actors", "_wrong_reply", "_too_deep",
                                       "_watch_actor", "_copy_answer", "_keep_fields",
                                       "_release_locals", "_report_copies", "settle", "_query_wrote",
                                       "_check_deletions", "_many_outputs", "_many_changes", "_deep_calls",
                                       "handler", "query"};
    for (int at = 0; at < NAMES; at++)
        if (!names[at] && !(names[at] = PyUnicode_InternFromString(strings[at])))
            return NULL;
    struct transaction *self = new_instance(type);
    if (!self)
        return NULL;
    PyObject *all_actors, *routes, *timers, *lifetimes, *effects;
    int converts_outputs;
    self->owned = Py_BuildValue("ON", arguments, named ? PyDict_Copy(named) : Py_NewRef(Py_None));
    if (!self->owned ||
        !PyArg_ParseTupleAndKeywords(
            arguments, named, "OO!O!OO!O!O!O!O!O!O!nnnippOO!O!O!pp", parameters, &self->context, &PyList_Type, &self->outputs,
            &PyDict_Type, &self->quarantined, &self->get_decimal_context, handler_times_type, &self->command_times,
            handler_times_type, &self->query_times, &PyDict_Type, &self->log.classes, &PyTuple_Type, &all_actors,
            &PyDict_Type, &self->actors_numbers, &PyTuple_Type, &routes, &PyDict_Type, &self->route_numbers,
            &self->outputs_max, &self->message_bytes_max, &self->key_bytes_max, &self->send_depth_max, &self->is_strict,
            &self->log.covers_all_writes, &self->log.hook_runs, &PyDict_Type, &timers, &PyDict_Type, &lifetimes,
            &PyDict_Type, &effects, &converts_outputs, &self->log.freezes_buffers) ||
        !read_lifetime_calls(&self->lifetimes, lifetimes, Py_TYPE(self->context)) ||
        !read_timer_calls(&self->timers, timers, PyType_GetSlot(Py_TYPE(self->context), Py_tp_base)) ||
        !read_tables(self, all_actors, routes) || !find_slots(self, PyType_GetSlot(Py_TYPE(self->context), Py_tp_base)) ||
        !read_effect_calls(self, effects) || !note_decimal_context(self))
        Py_CLEAR(self);
    else
        self->output_integers = converts_outputs ? AS_DECLARED : AS_GIVEN;
    return (PyObject *)self;
}

/* Nothing that it refers to refers back to it, so it takes no part in garbage collection. */
static void transaction_end(PyObject *object)
{
    struct transaction *self = (struct transaction *)object;
    if (active_log == &self->log)
        roll_back_transaction(self);
    free(self->log.changes);
    free(self->touched.all);
    free(self->sends.all);
    fifo_free(&self->buffered);
    free(self->routes);
    free(self->effects.simple);
    free(self->all_actors);
    if (self->timers.position.obj)
        PyBuffer_Release(&self->timers.position);
    Py_XDECREF(self->decimal_context);
    Py_XDECREF(self->marks);
    Py_XDECREF(self->owned);
    end_instance(object);
}

static PyMethodDef methods[] = {
    {"begin", begin, METH_O, "(is_query)"},
    {"run", run, METH_VARARGS, "(number of a route, key, message): the handler's reply."},
    {"read", read_with, METH_O, "(function): call it as a handler would."},
    {"prepare", prepare, METH_NOARGS, "Deliver the sends, and check what was written."},
    {"commit", commit, METH_NOARGS, "Keep the changes. The outputs are left to the caller."},
    {"roll_back", roll_back_all, METH_NOARGS, "Undo the changes and drop the outputs, if the transaction is still open."},
    {"fire", fire_timers, METH_VARARGS,
     "(due timers, first ordinal, numbers of routes by message id, function that applies outputs): the ordinal at which it "
     "stopped, and what that timer's handler raised, if it ran."},
    {"set_witnessed", set_witnessed, METH_O, "Whether the commit of timers is left to Python, which tells a witness."},
    {"mark_changes", mark_changes, METH_O, "({actor type id: (changed, deleted)}): each commit adds its keys to these Tables."},
    {"changes_count", changes_count, METH_NOARGS, "The length of the undo log."},
    {"delivering", delivering, METH_NOARGS, "The number of the route whose delivery has failed, or None."},
    {NULL, NULL, 0, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "The transactions of one machine."},
    {Py_tp_new, transaction_new},
    {Py_tp_dealloc, transaction_end},
    {Py_tp_methods, methods},
    {0, NULL},
};

PyTypeObject *transaction_type;
PyType_Spec transaction_spec = {
    .name = "leftfold.actors._native.Transaction",
    .basicsize = sizeof(struct transaction),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = parts,
};
