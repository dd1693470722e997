/* `set_timer` and `cancel_timer` of a handler's context, their commit, and the firing of timers.
 *
 * As in context_calls.c, the common case is done here: a delay, and a message that C can encode. Everything else goes to
 * context.py, execution.py and machine.py, which define the behavior and every error.
 */
#include "transaction.h"

enum { AFTER, AFTER_NS, DAYS, SECONDS, MICROSECONDS, NEXT_ID, NAMES };
static PyObject *names[NAMES];

static int64_t number_in(const struct transaction *self, size_t offset) { return PyLong_AsLongLong(*context_slot(self, offset)); }

static int64_t attribute_of(PyObject *object, int name)
{
    PyObject *new_number = PyObject_GetAttr(object, names[name]);
    int64_t number = new_number ? PyLong_AsLongLong(new_number) : -1;
    Py_XDECREF(new_number);
    return number;
}

/* Negative, perhaps with an exception: it is left to Python. */
static int64_t deadline_of(const struct transaction *self, PyObject *name, PyObject *delay)
{
    enum { DAYS_MAX = 100000 }; /* so that nanoseconds do not overflow */
    int64_t delay_ns = -1, days, deadline_ns;
    if (name == names[AFTER_NS] && PyLong_CheckExact(delay))
        delay_ns = PyLong_AsLongLong(delay);
    else if (name == names[AFTER] && Py_TYPE(delay) == self->timers.delay_type && (days = attribute_of(delay, DAYS)) >= 0 && days < DAYS_MAX)
        delay_ns = ((days * 86400 + attribute_of(delay, SECONDS)) * 1000000 + attribute_of(delay, MICROSECONDS)) * 1000;
    int64_t time_ns = delay_ns < 0 ? -1 : number_in(self, self->timers.time_at);
    return time_ns < 0 || __builtin_add_overflow(time_ns, delay_ns, &deadline_ns) ? -1 : deadline_ns;
}

/* What `Timers.reserve` would return; negative, perhaps with an exception: it is left to Python. */
static int64_t next_id_of(const struct transaction *self)
{
    const struct timer_calls *timers = &self->timers;
    int64_t index = number_in(self, timers->index_at), next_id = attribute_of(timers->all, NEXT_ID);
    if (index < 0 || next_id < 0 || index >> (62 - timers->index_shift) || next_id >> 62)
        return -1;
    int64_t first_id = index << timers->index_shift | (int64_t)((uint64_t *)timers->position.buf)[1] << timers->ordinal_shift;
    return next_id > first_id ? next_id : first_id;
}

PyObject *set_timer(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords)
{
    struct transaction *self = count == 1 && keywords && Py_SIZE(keywords) == 1 ? ready_for_output(context) : NULL;
    PyObject *id_and_codec = self ? look_up_class(self, self->current->timers, (PyObject *)Py_TYPE(arguments[0])) : NULL;
    uint8_t body[CODEC_TEXT_BYTES];
    size_t length = 0;
    int64_t deadline_ns = -1, id = -1;
    if (id_and_codec && count_timers(self->timers.by_id) < self->timers.timers_max)
        length = codec_encode((struct message_codec *)PyTuple_GetItem(id_and_codec, 1), arguments[0], body);
    if (!length || (Py_ssize_t)length > self->message_bytes_max ||
        (deadline_ns = deadline_of(self, PyTuple_GetItem(keywords, 0), arguments[1])) < 0 || (id = next_id_of(self)) < 0) {
        PyErr_Clear();
        return call_context_method(context, "_set_timer", arguments, count, keywords);
    }
    PyObject *new_id = PyLong_FromLongLong(id), *new_next = PyLong_FromLongLong(id + 1);
    if (!new_id || !new_next || PyObject_SetAttr(self->timers.all, names[NEXT_ID], new_next) < 0 ||
        !add_output(self, &self->timers.timer,
                    (PyObject *[]){Py_NewRef(new_id), PyLong_FromLongLong(deadline_ns), Py_NewRef(self->current->id),
                                   Py_NewRef(*context_slot(self, self->key_at)), Py_NewRef(PyTuple_GetItem(id_and_codec, 0)),
                                   bytes_from(body, length)}))
        Py_CLEAR(new_id);
    Py_XDECREF(new_next);
    return new_id;
}

PyObject *cancel_timer(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords)
{
    struct transaction *self = count == 1 && !keywords ? ready_for_output(context) : NULL;
    if (!self)
        return call_context_method(context, "_cancel_timer", arguments, count, keywords);
    PyObject *new_values[] = {Py_NewRef(arguments[0]), Py_NewRef(self->current->id), Py_NewRef(*context_slot(self, self->key_at))};
    return add_output(self, &self->timers.cancellation, new_values) ? Py_NewRef(Py_None) : NULL;
}

/* Commits */

enum { CANCELLED_ID, CANCELLED_ACTOR_TYPE, CANCELLED_KEY };

static PyObject *cancelled(const struct transaction *self, PyObject *output, int field)
{
    return *(PyObject **)((char *)output + self->timers.cancellation.offsets[field]);
}

int is_timer_output(const struct transaction *self, PyObject *output)
{
    return !self->timers.is_witnessed &&
           (Py_TYPE(output) == self->timers.timer.type ||
            (Py_TYPE(output) == self->timers.cancellation.type && PyLong_CheckExact(cancelled(self, output, CANCELLED_ID))));
}

static int discard(PyObject *dict, PyObject *key) { return !PyDict_Size(dict) || !PyDict_GetItem(dict, key) || PyDict_DelItem(dict, key) == 0; }

/* `Timers.take`, for a timer that holds no effect. */
static int take_timer(struct transaction *self, struct timer *timer, PyObject *id)
{
    remove_timer((struct timer_table *)self->timers.by_id, timer);
    return discard(self->timers.parked, id) && discard(self->timers.schedules, id);
}

/* A command that deletes an actor is committed in Python, so the actor of a new timer exists. */
int commit_timer(struct transaction *self, PyObject *output)
{
    struct timer_table *table = (struct timer_table *)self->timers.by_id;
    if (Py_TYPE(output) == self->timers.timer.type)
        return put_timer(table, output);
    PyObject *id = cancelled(self, output, CANCELLED_ID), *key = cancelled(self, output, CANCELLED_KEY);
    struct timer *timer = find_timer(table, id);
    if (!timer)
        return !PyErr_Occurred();
    int is_own = timer->actor_type == PyLong_AsLong(cancelled(self, output, CANCELLED_ACTOR_TYPE)) &&
                 timer->key_bytes == Py_SIZE(key) && are_equal(timer->bytes, (uint8_t *)PyBytes_AsString(key), timer->key_bytes);
    return !is_own || timer->message_id == EFFECT || take_timer(self, timer, id);
}

PyObject *set_witnessed(PyObject *self, PyObject *is_witnessed)
{
    ((struct transaction *)self)->timers.is_witnessed = is_witnessed == Py_True;
    Py_RETURN_NONE;
}

/* Firing */

static void set_cause(struct transaction *self, PyObject *cause)
{
    PyObject **slot = context_slot(self, self->timers.cause_at), *before = *slot;
    *slot = Py_NewRef(cause);
    Py_XDECREF(before);
}

static int commit_outputs(struct transaction *self, PyObject *commit)
{
    if (!unbuffer_events(self))
        return 0;
    Py_ssize_t count = Py_SIZE(self->outputs);
    for (Py_ssize_t at = 0; at < count; at++) {
        if (!is_timer_output(self, PyList_GetItem(self->outputs, at))) {
            PyObject *new_none = PyObject_CallNoArgs(commit);
            Py_XDECREF(new_none);
            return new_none != NULL;
        }
    }
    for (Py_ssize_t at = 0; at < count; at++)
        if (!commit_timer(self, PyList_GetItem(self->outputs, at)))
            return 0;
    return !count || PyList_SetSlice(self->outputs, 0, count, NULL) == 0;
}

/* Run a timer's handler as a transaction. Returns None, or the exception with which it was rolled back. */
static PyObject *run_timer(struct transaction *self, const struct route *route, PyObject *key, PyObject *message, PyObject *commit)
{
    if (!begin_transaction(self, 0))
        return NULL;
    struct stack_limits limits = allow_stack(self->times->calls_max);
    PyObject *new_reply = run_checked(self, route, key, message);
    Py_XDECREF(new_reply);
    int is_prepared = new_reply && prepare_commit(self);
    end_allowance(limits);
    if (!is_prepared)
        return roll_back_transaction(self) ? take_raised() : NULL;
    return commit_transaction(self) && commit_outputs(self, commit) ? Py_NewRef(Py_None) : NULL;
}

PyObject *fire_timers(PyObject *object, PyObject *arguments)
{
    struct transaction *self = (struct transaction *)object;
    struct timer_table *table = (struct timer_table *)self->timers.by_id;
    PyObject *due, *routes, *commit;
    Py_ssize_t ordinal;
    if (!PyArg_ParseTuple(arguments, "O!nO!O", &PyList_Type, &due, &ordinal, &PyDict_Type, &routes, &commit) || !note_decimal_context(self))
        return NULL;
    for (; ordinal < Py_SIZE(due) && !PyDict_Size(self->quarantined); ordinal++) {
        PyObject *fired = PyList_GetItem(due, ordinal), *id = timer_field(table, fired, TIMER_ID);
        PyObject *number = PyDict_GetItem(routes, timer_field(table, fired, TIMER_MESSAGE_ID));
        const struct route *route = number ? &self->routes[PyLong_AsSize_t(number)] : NULL;
        struct timer *timer = route && route->codec ? find_timer(table, id) : NULL;
        if (!timer || PyDict_GetItem(self->timers.schedules, id))
            break;
        PyObject *new_message = codec_decode(route->codec, timer->bytes + timer->key_bytes, timer->body_bytes);
        if (!new_message)
            break;
        uint64_t *position = self->timers.position.buf;
        position[1] = (uint64_t)ordinal;
        position[2] = timer->message_id;
        set_cause(self, fired);
        PyObject *key = timer_field(table, fired, TIMER_KEY);
        PyObject *new_error = take_timer(self, timer, id) ? run_timer(self, route, key, new_message, commit) : NULL;
        set_cause(self, Py_None);
        Py_DECREF(new_message);
        if (new_error != Py_None)
            return new_error ? Py_BuildValue("nN", ordinal, new_error) : NULL;
        Py_DECREF(new_error);
    }
    return PyErr_Occurred() ? NULL : Py_BuildValue("nO", ordinal, Py_None);
}

int read_timer_calls(struct timer_calls *self, PyObject *described, PyTypeObject *context_type)
{
    static const char *strings[NAMES] = {"after", "after_ns", "days", "seconds", "microseconds", "next_id"};
    static char *parameters[] = {"all",        "by_id",    "parked",     "schedules",     "timer",       "cancellation",
                                 "delay_type", "position", "timers_max", "ordinal_shift", "index_shift", NULL};
    for (int at = 0; at < NAMES; at++)
        if (!names[at] && !(names[at] = PyUnicode_InternFromString(strings[at])))
            return 0;
    return parse_named(described, "OO!O!O!O!O!O!y*nii", parameters, &self->all, timer_table_type, &self->by_id, &PyDict_Type,
                       &self->parked, &PyDict_Type, &self->schedules, &PyType_Type,
                       &self->timer.type, &PyType_Type, &self->cancellation.type, &PyType_Type, &self->delay_type, &self->position,
                       &self->timers_max, &self->ordinal_shift, &self->index_shift) &&
           find_output_fields(&self->timer, (const char *[]){"id", "deadline_ns", "actor_type", "key", "message_id", "body", NULL}) &&
           find_output_fields(&self->cancellation, (const char *[]){"id", "actor_type", "key", NULL}) &&
           (self->time_at = slot_offset(context_type, "time_ns")) && (self->index_at = slot_offset(context_type, "_index")) &&
           (self->cause_at = slot_offset(context_type, "_cause"));
}
