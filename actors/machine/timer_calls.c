/* `set_timer` and `cancel_timer` of a handler's context.
 *
 * As in context_calls.c, the common case is done here: a delay, and a message that C can encode. Everything else goes to
 * the methods of context.py, which define the behavior and every error.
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
    if (id_and_codec && PyDict_Size(self->timers.by_id) < self->timers.timers_max)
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

int read_timer_calls(struct timer_calls *self, PyObject *described, PyTypeObject *context_type)
{
    static const char *strings[NAMES] = {"after", "after_ns", "days", "seconds", "microseconds", "next_id"};
    static char *parameters[] = {"all",      "by_id",      "timer",         "cancellation", "delay_type",
                                 "position", "timers_max", "ordinal_shift", "index_shift",  NULL};
    for (int at = 0; at < NAMES; at++)
        if (!names[at] && !(names[at] = PyUnicode_InternFromString(strings[at])))
            return 0;
    return parse_named(described, "OO!O!O!O!y*nii", parameters, &self->all, &PyDict_Type, &self->by_id, &PyType_Type,
                       &self->timer.type, &PyType_Type, &self->cancellation.type, &PyType_Type, &self->delay_type, &self->position,
                       &self->timers_max, &self->ordinal_shift, &self->index_shift) &&
           find_output_fields(&self->timer, (const char *[]){"id", "deadline_ns", "actor_type", "key", "message_id", "body", NULL}) &&
           find_output_fields(&self->cancellation, (const char *[]){"id", "actor_type", "key", NULL}) &&
           (self->time_at = slot_offset(context_type, "time_ns")) && (self->index_at = slot_offset(context_type, "_index"));
}
