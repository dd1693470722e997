/* The fast path for timers: `set_timer` and `cancel_timer` of a handler's context, their commit, and the firing of
 * due timers.
 *
 *     self.context.set_timer(Order.expire(), after=timedelta(minutes=5))
 *
 * A new timer gets its id at once, since the handler may store that. But it is only an output of the transaction,
 * and enters the table of timers (machine_state/timer_table.h) at the commit. So a rollback only has to drop the
 * output and to restore the counter of ids. Usually the output is a record in the transaction's buffer, and no
 * Python object is made for it.
 *
 * Such an output is *buffered*. It is *unbuffered*, which turns it into an object in the list `outputs`, when Python
 * has to see it. That is always so while timers are *witnessed*, as when a release's judge inspects the timers that a
 * migration sets. Buffered outputs come before those in the list, so once the list has one, later ones go there too.
 *
 * The file has three parts: the calls of a handler, the commit of their outputs, and the firing of due timers.
 *
 * A timer's *cause* is the caller or the request on whose behalf its handler will run. C sets only timers that need
 * none of their own. As in context_calls.c, everything else goes to context.py, execution.py and due_timers.py,
 * which define the behavior and every error. Most helpers here return a negative number, or NULL without an
 * exception, to leave a call to Python. In the last two parts, an action returns 0 if it has raised.
 *
 * A variable named `new_...` owns its reference, and a member whose name ends in `_at` is the offset of a slot in a
 * Python object. `natural_number` and `read_counter` return a negative number for anything but an int from 0 to
 * 2^63 - 1.
 */
#include "tracked.h"
#include "transaction.h"

#include <structmember.h>

enum { AFTER, AFTER_NS, AT, AT_NS, COMMIT, JOBS, RUNNING, NAMES };
static PyObject *names[NAMES];

enum { DAYS, SECONDS, MICROSECONDS, DELAY_PARTS };

/* Read the days, the seconds or the microseconds of a timedelta. */
static int64_t part_of_delay(const struct transaction *self, PyObject *delay, int part)
{
    return *(int *)((char *)delay + self->timers.delay_at[part]);
}

/* Return the deadline for `after=` or `after_ns=`, or a negative number to leave the call to Python. */
static int64_t deadline_after(const struct transaction *self, PyObject *name, PyObject *delay)
{
    enum { DAYS_MAX = 100000 }; /* so that nanoseconds do not overflow */
    int64_t delay_ns = -1;
    if (name == names[AFTER_NS] && PyLong_CheckExact(delay)) {
        delay_ns = natural_number(delay);
    } else if (name == names[AFTER] && Py_TYPE(delay) == self->timers.delay_type) {
        int64_t days = part_of_delay(self, delay, DAYS);
        if (days < 0 || days >= DAYS_MAX)
            return -1;
        int64_t seconds = days * 86400 + part_of_delay(self, delay, SECONDS);
        delay_ns = (seconds * 1000000 + part_of_delay(self, delay, MICROSECONDS)) * 1000;
    }
    if (delay_ns < 0)
        return -1;
    int64_t time_ns = read_counter(self->context, self->timers.time_at);
    int64_t deadline_ns;
    if (time_ns < 0 || __builtin_add_overflow(time_ns, delay_ns, &deadline_ns))
        return -1;
    return deadline_ns;
}

/* Return the deadline for `at=` or `at_ns=`. The result is negative if the call is left to Python, or if an
 * exception is set. Python is needed to pass on a cause, and to show a migration's timers to the release's judge. */
static int64_t deadline_at(const struct transaction *self, PyObject *name, PyObject *time)
{
    PyObject *cause = *context_slot(self, self->timers.cause_at);
    /* The context's cause says what has led to the running handler. Anything but None or a str, such as the `Timer`
     * whose handler is running, may have to be handed on to the new timer. */
    int must_pass_on_cause = cause != Py_None && !PyUnicode_CheckExact(cause);
    if (self->timers.is_witnessed || must_pass_on_cause || time == Py_None)
        return -1;
    PyObject *new_ns;
    if (name == names[AT_NS])
        new_ns = Py_NewRef(time);
    else
        new_ns = PyObject_Vectorcall(self->timers.instant_ns, (PyObject *[]){time, name}, 2, NULL);
    int64_t deadline_ns = new_ns ? natural_number(new_ns) : -1;
    Py_XDECREF(new_ns);
    return deadline_ns;
}

/* Return the deadline for the one keyword argument of `set_timer`, whichever of the four it is. */
static int64_t deadline_of(const struct transaction *self, PyObject *name, PyObject *value)
{
    if (name == names[AT] || name == names[AT_NS])
        return deadline_at(self, name, value);
    return deadline_after(self, name, value);
}

/* Return TICK_SKIPS if a new timer is a *tick*, and otherwise NO_TICK. A tick is a timer by which a timer's handler
 * soon runs itself again, and it may give way to other timers under load. This repeats `tick_after` in ticks.py, but
 * only for delays, since a timer's handler that sets a point in time is left to Python. */
static int tick_of(const struct transaction *self, PyObject *message_id, int64_t deadline_ns)
{
    const struct timer_table *table = (struct timer_table *)self->timers.by_id;
    PyObject *running = *context_slot(self, self->timers.cause_at);
    if (Py_TYPE(running) != table->timer_type) /* the cause is a `Timer` only while that timer's handler runs */
        return NO_TICK;
    if (deadline_ns - read_counter(self->context, self->timers.time_at) > self->timers.tick_ns_max)
        return NO_TICK;
    int is_same_method = PyObject_RichCompareBool(timer_field(table, running, TIMER_MESSAGE_ID), message_id, Py_EQ) > 0;
    int is_same_actor = PyObject_RichCompareBool(timer_field(table, running, TIMER_KEY), *context_slot(self, self->key_at), Py_EQ) > 0;
    return is_same_method && is_same_actor ? TICK_SKIPS : NO_TICK;
}

/* Return the lowest id that the running command may give a timer, or a negative number to leave that to Python. An
 * id consists of the entry's index, the command's ordinal and a counter, as timers.py explains. */
static int64_t first_timer_id(const struct transaction *self)
{
    const struct timer_calls *timers = &self->timers;
    int64_t index = read_counter(self->context, timers->index_at);
    int64_t ordinal = (int64_t)((uint64_t *)timers->position.buf)[1];
    int index_shift = timers->index_shift;
    int ordinal_shift = timers->ordinal_shift;
    int64_t first_id = 0;
    /* From the entry `late_index` on, ids are packed closer together, so that they keep fitting into 64 bits. */
    if (timers->late_shift && index >= timers->late_index) {
        first_id = timers->late_index << index_shift;
        index -= timers->late_index;
        index_shift -= timers->late_shift;
        ordinal_shift -= timers->late_shift;
    }
    if (index < 0 || index >> (62 - index_shift)) /* the shifted index must fit into 62 bits */
        return -1;
    return first_id + (index << index_shift | ordinal << ordinal_shift);
}

int64_t next_timer_id(const struct transaction *self)
{
    int64_t first_id = first_timer_id(self), next_id = read_counter(self->timers.all, self->timers.next_id_at);
    if (first_id < 0 || next_id < 0 || next_id == INT64_MAX)
        return -1;
    /* The counter is ahead of `first_id` if this command has set a timer already. */
    return next_id > first_id ? next_id : first_id;
}

/* Return whether there is room for another timer. At the limit, context.py looks through the outputs for a
 * cancellation that makes room. */
static int is_below_limit(const struct transaction *self) { return count_timers(self->timers.by_id) < self->timers.timers_max; }

/* Add a timer of the running actor, or a cancellation, to the outputs. It is written into the buffer's free room,
 * and stays there unless Python has to see it, or an earlier output is not buffered. */
static int add_timer_output(struct transaction *self, struct buffered_timer timer, const uint8_t *body, size_t body_bytes)
{
    PyObject *key = *context_slot(self, self->key_at);
    size_t key_bytes = (size_t)Py_SIZE(key);
    timer.head.length = (uint32_t)(sizeof timer + key_bytes + body_bytes);
    timer.head.actor_type = (uint16_t)PyLong_AsSize_t(self->current->id);
    timer.head.key_length = (uint16_t)key_bytes;
    uint8_t *room = fifo_room(&self->buffered, slot_padded(timer.head.length));
    if (!room) {
        PyErr_NoMemory();
        return 0;
    }
    memcpy(room, &timer, sizeof timer);
    memcpy(room + sizeof timer, PyBytes_AsString(key), key_bytes);
    memcpy(room + sizeof timer + key_bytes, body, body_bytes);
    /* Keep the record in the buffer only if Python need not see it: no earlier output is in the list, nobody witnesses
     * timers, and context.py will not search the outputs for a cancellation that makes room. */
    if (!Py_SIZE(self->outputs) && !self->timers.is_witnessed && is_below_limit(self)) {
        fifo_grow(&self->buffered, slot_padded(timer.head.length));
        return 1;
    }
    PyObject *new_output = unbuffered_timer(self, (struct buffered_timer *)room);
    int done = new_output && PyList_Append(self->outputs, new_output) == 0;
    Py_XDECREF(new_output);
    return done;
}

/* In the buffer, a `struct buffered_timer` is followed by the actor's key, and then by the encoded message. */
static const uint8_t *key_of(const struct buffered_timer *timer) { return (const uint8_t *)(timer + 1); }
static const uint8_t *body_of(const struct buffered_timer *timer) { return key_of(timer) + timer->head.key_length; }
static size_t body_bytes_of(const struct buffered_timer *timer) { return timer->head.length - sizeof *timer - timer->head.key_length; }

PyObject *unbuffered_timer(const struct transaction *self, const struct buffered_timer *timer)
{
    PyObject *new_id = PyLong_FromLongLong(timer->id), *new_type = PyLong_FromLong(timer->head.actor_type);
    PyObject *new_key = bytes_from(key_of(timer), timer->head.key_length);
    if (timer->head.kind == BUFFERED_CANCELLATION)
        return make_output(&self->timers.cancellation, (PyObject *[]){new_id, new_type, new_key});
    const struct timer_table *table = (struct timer_table *)self->timers.by_id;
    return make_output(&self->timers.timer, (PyObject *[]){new_id, PyLong_FromLongLong(timer->deadline_ns), new_type, new_key,
                                                           PyLong_FromLong(timer->head.id), bytes_from(body_of(timer), body_bytes_of(timer)),
                                                           Py_NewRef(table->unset), tick_object(table, (int)timer->tick)});
}

/* Give a timer the next id, add it to the outputs, and return that id. Returns NULL without an exception to leave it
 * to Python. */
static PyObject *add_new_timer(struct transaction *self, PyObject *message_id, int64_t deadline_ns, const uint8_t *body, size_t length)
{
    int64_t id = next_timer_id(self);
    struct buffered_timer timer = {{.id = (uint16_t)PyLong_AsSize_t(message_id), .kind = BUFFERED_TIMER}, id, deadline_ns,
                                   tick_of(self, message_id, deadline_ns)};
    if (id < 0)
        return NULL;
    if (!write_counter(&self->log, self->timers.all, self->timers.next_id_at, id + 1))
        return NULL;
    if (!add_timer_output(self, timer, body, length))
        return NULL;
    return PyLong_FromLongLong(id);
}

/* Encode a timer's message with the id and the codec that `struct actors` has for it, and add the
 * timer as add_new_timer does. */
static PyObject *encode_new_timer(struct transaction *self, PyObject *id_and_codec, int64_t deadline_ns, PyObject *message)
{
    PyObject *message_id = PyTuple_GetItem(id_and_codec, 0);
    const struct message_codec *codec = (struct message_codec *)PyTuple_GetItem(id_and_codec, 1);
    if ((PyObject *)codec == Py_None) {
        PyObject *new_body = encode_in_python(self, message, message_id);
        const uint8_t *body = new_body ? (const uint8_t *)PyBytes_AsString(new_body) : NULL;
        PyObject *new_id = body ? add_new_timer(self, message_id, deadline_ns, body, (size_t)Py_SIZE(new_body)) : NULL;
        Py_XDECREF(new_body);
        return new_id;
    }
    uint8_t body[CODEC_TEXT_BYTES];
    size_t length = codec_encode(codec, message, body, self->output_integers);
    if (!length || (Py_ssize_t)length > self->message_bytes_max)
        return NULL;
    if (!codec->has_forms) /* as in `emit`, keep the message so that its memory can serve for another */
        reuse_later(self, message);
    return add_new_timer(self, message_id, deadline_ns, body, length);
}

/* Implement `context.set_timer`. C handles a call with the message and exactly one keyword, whose value follows the
 * message in `arguments`. If any step declines without an exception, Python gets the whole call. */
PyObject *set_timer(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords)
{
    int is_usual_call = count == 1 && keywords && Py_SIZE(keywords) == 1;
    struct transaction *self = is_usual_call ? ready_for_output(context) : NULL;
    PyObject *new_id = NULL;
    if (self) {
        note_sent(self, arguments, count);
        PyObject *message = arguments[0];
        PyObject *id_and_codec = look_up_class(self, self->current->timers, (PyObject *)Py_TYPE(message));
        int64_t deadline_ns = -1;
        if (id_and_codec && is_below_limit(self))
            deadline_ns = deadline_of(self, PyTuple_GetItem(keywords, 0), arguments[1]);
        if (deadline_ns >= 0)
            new_id = encode_new_timer(self, id_and_codec, deadline_ns, message);
    }
    if (new_id || PyErr_Occurred())
        return new_id;
    return call_context_method(context, "_set_timer", arguments, count, keywords);
}

static int belongs_to(const struct timer *timer, long actor_type, const uint8_t *key, size_t key_bytes)
{
    return timer->actor_type == actor_type && timer->key_bytes == key_bytes && are_equal(timer->bytes, key, key_bytes);
}

/* Return whether an id may be that of a running job. */
static int may_be_job(const struct transaction *self, PyObject *id)
{
    PyObject *new_jobs = PyObject_GetAttr(self->lifetimes.state, names[JOBS]);
    PyObject *new_running = new_jobs ? PyObject_GetAttr(new_jobs, names[RUNNING]) : NULL;
    int is_job = new_running ? PySequence_Contains(new_running, id) : -1;
    Py_XDECREF(new_jobs);
    Py_XDECREF(new_running);
    if (is_job < 0)
        PyErr_Clear(); /* Python meets the error again */
    return is_job != 0;
}

/* Return whether `check_timer` in cancellations.py is certain to accept this id. A result of 0 proves nothing. */
static int can_surely_cancel(const struct transaction *self, int64_t id, PyObject *id_object)
{
    if (!id || !self->fails_lost_calls) /* 0 is always accepted, and older cluster versions accept any id */
        return 1;
    const struct timer *timer = timer_with_id((struct timer_table *)self->timers.by_id, &(struct timer_id){.low = (uint64_t)id});
    /* Unless it is a job's, an unknown id of an earlier command counts as a timer that has fired or was cancelled. */
    if (!timer)
        return id < first_timer_id(self) && !may_be_job(self, id_object);
    PyObject *key = *context_slot(self, self->key_at);
    return belongs_to(timer, PyLong_AsLong(self->current->id), (uint8_t *)PyBytes_AsString(key), (size_t)Py_SIZE(key));
}

PyObject *cancel_timer(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords)
{
    struct transaction *self = count == 1 && !keywords ? ready_for_output(context) : NULL;
    int64_t id = self ? natural_number(arguments[0]) : -1;
    if (id < 0 || !can_surely_cancel(self, id, arguments[0]))
        return call_context_method(context, "_cancel_timer", arguments, count, keywords);
    struct buffered_timer cancellation = {{.kind = BUFFERED_CANCELLATION}, id, 0, NO_TICK};
    return add_timer_output(self, cancellation, (const uint8_t *)"", 0) ? Py_NewRef(Py_None) : NULL;
}

/* For Python: return the buffered timer with this id as a `Timer`, or None if there is none. */
PyObject *buffered_timer(PyObject *module, PyObject *id)
{
    (void)module;
    struct transaction *self = active_transaction();
    if (!self)
        return NULL;
    int64_t wanted = natural_number(id);
    for (size_t at = self->buffered.start; at < self->buffered.end; at += slot_padded(slot_length(self->buffered.bytes + at))) {
        const struct buffered_timer *timer = (const struct buffered_timer *)(self->buffered.bytes + at);
        if (timer->head.kind == BUFFERED_TIMER && timer->id == wanted)
            return unbuffered_timer(self, timer);
    }
    Py_RETURN_NONE;
}

/* Commits */

enum { CANCELLED_ID, CANCELLED_ACTOR_TYPE, CANCELLED_KEY };

/* Read one field of a `CancelTimer`. */
static PyObject *cancelled(const struct transaction *self, PyObject *output, int field)
{
    return *(PyObject **)((char *)output + self->timers.cancellation.offsets[field]);
}

int is_timer_output(const struct transaction *self, PyObject *output)
{
    return Py_TYPE(output) == self->timers.timer.type || Py_TYPE(output) == self->timers.setting.type ||
           (Py_TYPE(output) == self->timers.cancellation.type && PyLong_CheckExact(cancelled(self, output, CANCELLED_ID)));
}

static int has_schedules(const struct transaction *self) { return items_of(self->timers.schedules)->count != 0; }

/* Remove a key from a mapping, if it is there. */
static int discard(PyObject *mapping, PyObject *key)
{
    int contains = PySequence_Contains(mapping, key);
    if (contains < 0)
        return 0;
    return !contains || PyObject_DelItem(mapping, key) == 0;
}

int take_timer(struct transaction *self, struct timer *timer)
{
    struct timer_id id = timer->id;
    remove_timer((struct timer_table *)self->timers.by_id, timer);
    if (!PyDict_Size(self->timers.parked) && !has_schedules(self))
        return 1;
    PyObject *new_id = timer_id_object(&id);
    int done = new_id && discard(self->timers.parked, new_id) && discard(self->timers.schedules, new_id);
    Py_XDECREF(new_id);
    return done;
}

/* Remove a timer if it belongs to this actor and is not an effect's, as `Timers.cancel` does. The timer may be NULL. */
static int cancel(struct transaction *self, struct timer *timer, long actor_type, const uint8_t *key, size_t key_bytes)
{
    int is_own = timer && belongs_to(timer, actor_type, key, key_bytes);
    if (!is_own || timer->message_id == EFFECT)
        return 1;
    return take_timer(self, timer);
}

/* Apply one unbuffered output: a `Timer`, a `SetTimer`, which commits itself, or a `CancelTimer`. A command that
 * deletes an actor is committed in Python, so the actor of a new timer exists. */
int commit_timer(struct transaction *self, PyObject *output)
{
    struct timer_table *table = (struct timer_table *)self->timers.by_id;
    if (Py_TYPE(output) == self->timers.timer.type)
        return put_timer(table, output);
    if (Py_TYPE(output) == self->timers.setting.type) {
        PyObject *new_none = PyObject_CallMethodObjArgs(output, names[COMMIT], self->lifetimes.state, NULL);
        Py_XDECREF(new_none);
        return new_none != NULL;
    }
    PyObject *key = cancelled(self, output, CANCELLED_KEY);
    struct timer *timer = find_timer(table, cancelled(self, output, CANCELLED_ID));
    long actor_type = PyLong_AsLong(cancelled(self, output, CANCELLED_ACTOR_TYPE));
    return !PyErr_Occurred() && cancel(self, timer, actor_type, (uint8_t *)PyBytes_AsString(key), (size_t)Py_SIZE(key));
}

static int commit_buffered(struct transaction *self, const struct buffered_timer *buffered)
{
    struct timer_table *table = (struct timer_table *)self->timers.by_id;
    const struct buffered_output *head = &buffered->head;
    struct timer_id id = {(uint64_t)buffered->id, 0};
    if (head->kind == BUFFERED_CANCELLATION)
        return cancel(self, timer_with_id(table, &id), head->actor_type, key_of(buffered), head->key_length);
    struct timer *timer = allocate_timer(head->actor_type, key_of(buffered), head->key_length, body_of(buffered), body_bytes_of(buffered));
    if (!timer)
        return 0;
    timer->id = id;
    timer->deadline_ns = (uint64_t)buffered->deadline_ns;
    timer->message_id = head->id;
    timer->tick = (uint8_t)buffered->tick;
    return add_timer(table, timer);
}

int commit_buffered_timer(struct transaction *self)
{
    const struct buffered_timer *first = (const struct buffered_timer *)fifo_first(&self->buffered);
    fifo_drop_first(&self->buffered);
    /* A handler often cancels a timer and sets another. The new one is then added first, so that the actor's entry
     * in the table is not removed and made again. */
    const struct buffered_timer *next = (const struct buffered_timer *)fifo_first(&self->buffered);
    int is_replacement = self->buffered.count && first->head.kind == BUFFERED_CANCELLATION && next->head.kind == BUFFERED_TIMER;
    if (is_replacement && next->id != first->id) {
        fifo_drop_first(&self->buffered);
        if (!commit_buffered(self, next))
            return 0;
    }
    return commit_buffered(self, first);
}

PyObject *set_witnessed(PyObject *self, PyObject *arguments)
{
    struct timer_calls *timers = &((struct transaction *)self)->timers;
    if (!PyArg_ParseTuple(arguments, "pp", &timers->is_witnessed, &timers->are_imports_witnessed))
        return NULL;
    Py_RETURN_NONE;
}

/* Firing */

static void set_cause(struct transaction *self, PyObject *cause)
{
    PyObject **slot = context_slot(self, self->timers.cause_at), *before = *slot;
    *slot = Py_NewRef(cause);
    Py_XDECREF(before);
}

/* Apply the outputs of a timer's handler. C applies timers, and calls `commit` for anything else. */
static int commit_outputs(struct transaction *self, PyObject *commit)
{
    /* From the first event on, the outputs are left to Python. */
    while (self->buffered.count && !Py_SIZE(self->outputs) && first_buffered(self)->kind != BUFFERED_EVENT)
        if (!commit_buffered_timer(self))
            return 0;
    if (!unbuffer_outputs(self))
        return 0;
    Py_ssize_t count = Py_SIZE(self->outputs);
    /* If any of the remaining outputs needs Python, Python commits them all. */
    for (Py_ssize_t at = 0; at < count; at++) {
        if (self->timers.is_witnessed || !is_timer_output(self, PyList_GetItem(self->outputs, at))) {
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

PyObject *prepare_without_reply(struct transaction *self, const struct route *route, PyObject *key, PyObject *message)
{
    stopwatch_begin(self->command_times->stopwatch, route->row, PyBytes_AsString(key), (size_t)Py_SIZE(key), NULL, 0, 0);
    if (!begin_transaction(self, 0))
        return NULL;
    struct stack_limits limits = allow_stack(self->times->calls_max);
    PyObject *new_reply = run_checked(self, route, key, message);
    Py_XDECREF(new_reply);
    int is_prepared = new_reply && prepare_commit(self);
    end_allowance(limits);
    if (!is_prepared)
        return roll_back_transaction(self) ? take_raised() : NULL;
    Py_RETURN_NONE;
}

/* Run a timer's handler as a transaction. Returns None, or the exception with which it was rolled back. */
static PyObject *run_timer(struct transaction *self, const struct route *route, PyObject *key, PyObject *message, PyObject *commit)
{
    PyObject *new_error = prepare_without_reply(self, route, key, message);
    if (new_error != Py_None)
        return new_error;
    Py_DECREF(new_error);
    return commit_transaction(self) && commit_outputs(self, commit) ? Py_NewRef(Py_None) : NULL;
}

/* Return the route of a due timer whose handler C may run, and set its decoded message. Returns NULL to leave it to
 * Python: if the timer recurs, if C cannot decode its message, or if any actor is quarantined. */
static const struct route *plain_route(struct transaction *self, PyObject *routes, PyObject *fired, const struct timer *timer,
                                       PyObject **new_message)
{
    const struct timer_table *table = (struct timer_table *)self->timers.by_id;
    PyObject *number = PyDict_GetItemWithError(routes, timer_field(table, fired, TIMER_MESSAGE_ID));
    const struct route *route = number ? &self->routes[PyLong_AsSize_t(number)] : NULL;
    if (!route || !route->codec || PyDict_Size(self->quarantined))
        return NULL;
    if (has_schedules(self) && PySequence_Contains(self->timers.schedules, timer_field(table, fired, TIMER_ID)))
        return NULL;
    *new_message = codec_decode(route->codec, timer->bytes + timer->key_bytes, timer->body_bytes);
    return *new_message ? route : NULL;
}

/* Remove a timer from the table and run it; `fired` is its `Timer`. Releases the message, and returns what `run_timer` does. */
static PyObject *fire_timer(struct transaction *self, const struct route *route, struct timer *timer, PyObject *fired,
                            PyObject *new_message, Py_ssize_t ordinal, PyObject *commit)
{
    /* The machine's position is three words: the entry's index, the ordinal in that entry, and the message id. */
    uint64_t *position = self->timers.position.buf;
    position[1] = (uint64_t)ordinal;
    position[2] = timer->message_id;
    set_cause(self, fired);
    PyObject *key = timer_field((struct timer_table *)self->timers.by_id, fired, TIMER_KEY);
    PyObject *new_error = take_timer(self, timer) ? run_timer(self, route, key, new_message, commit) : NULL;
    set_cause(self, Py_None);
    release_message_of(route->codec, new_message);
    return new_error;
}

/* Fire due timers until one needs Python, one fails, or the entry's budget is used up. Each is appended to the list
 * `fired`, and takes its size from `room`. A timer that was set in this entry for this very moment waits for the
 * next one. Returns (the room that is left, the exception of the last timer or None).
 *
 * The budget has two parts: `count_max` timers, and `room`. `sizes` says by message id how much room a timer takes, and
 * any other takes `unlisted_size`. Timers with ids from `first_new_id` on were set in this entry. With
 * `ticks_give_way`, the ticks that may skip time are left out. The arguments in parentheses are the fields of a `Turn`
 * (due_timers.py). `routes` has the number of each timer's route by message id, and `commit` is the Python function
 * that applies the outputs which C cannot. */
PyObject *fire_timers_in_order(PyObject *object, PyObject *arguments)
{
    struct transaction *self = (struct transaction *)object;
    struct timer_table *table = (struct timer_table *)self->timers.by_id;
    PyObject *fired, *sizes, *routes, *commit, *new_message;
    Py_ssize_t count_max, room, unlisted_size;
    unsigned long long now_ns, first_new_id;
    int ticks_give_way;
    if (!PyArg_ParseTuple(arguments, "O!n(KKnO!np)O!O", &PyList_Type, &fired, &room, &now_ns, &first_new_id, &count_max, &PyDict_Type,
                          &sizes, &unlisted_size, &ticks_give_way, &PyDict_Type, &routes, &commit))
        return NULL;
    if (!note_decimal_context(self))
        return NULL;
    while (room > 0 && Py_SIZE(fired) < count_max) {
        struct timer *timer = first_timer(table, ticks_give_way);
        if (!timer || timer->deadline_ns > now_ns)
            break;
        int was_set_in_this_entry = timer->id.high || timer->id.low >= first_new_id; /* an id has two words */
        if (timer->deadline_ns == now_ns && was_set_in_this_entry)
            break;
        PyObject *new_timer = timer_object(table, timer);
        const struct route *route = new_timer ? plain_route(self, routes, new_timer, timer, &new_message) : NULL;
        if (!route) {
            Py_XDECREF(new_timer);
            break;
        }
        PyObject *size = PyDict_GetItemWithError(sizes, timer_field(table, new_timer, TIMER_MESSAGE_ID));
        room -= size ? PyLong_AsSsize_t(size) : unlisted_size;
        PyObject *new_error = NULL;
        if (PyList_Append(fired, new_timer) == 0)
            new_error = fire_timer(self, route, timer, new_timer, new_message, Py_SIZE(fired) - 1, commit);
        else
            Py_DECREF(new_message);
        Py_DECREF(new_timer);
        if (new_error != Py_None)
            return new_error ? Py_BuildValue("nN", room, new_error) : NULL;
        Py_DECREF(new_error);
    }
    return PyErr_Occurred() ? NULL : Py_BuildValue("nO", room, Py_None);
}

/* Find the offsets of a timedelta's parts. They are C integers, which the class publishes as
 * members. */
static int find_delay_parts(struct timer_calls *self)
{
    static const char *parts[DELAY_PARTS] = {"days", "seconds", "microseconds"};
    for (int part = 0; part < DELAY_PARTS; part++) {
        self->delay_at[part] = member_offset(self->delay_type, parts[part], T_INT);
        if (!self->delay_at[part])
            return 0;
    }
    return 1;
}

/* Fill a `struct timer_calls` from the dict that `_describe_timers` in transaction_executor.py has made. */
int read_timer_calls(struct timer_calls *self, PyObject *described, PyTypeObject *context_type)
{
    static const char *strings[NAMES] = {"after", "after_ns", "at", "at_ns", "commit", "jobs", "running"};
    static char *parameters[] = {"all",        "by_id",    "parked",     "schedules",     "timer",       "cancellation",
                                 "delay_type", "position", "timers_max", "ordinal_shift", "index_shift", "late_index",
                                 "late_shift", "setting",  "instant_ns", "tick_ns_max",   NULL};
    for (int at = 0; at < NAMES; at++) {
        if (!names[at])
            names[at] = PyUnicode_InternFromString(strings[at]);
        if (!names[at])
            return 0;
    }
    if (!parse_named(described, "OO!O!O!O!O!O!y*niiLiO!OL", parameters, &self->all, timer_table_type, &self->by_id, &PyDict_Type,
                     &self->parked, table_type, &self->schedules, &PyType_Type,
                     &self->timer.type, &PyType_Type, &self->cancellation.type, &PyType_Type, &self->delay_type, &self->position,
                     &self->timers_max, &self->ordinal_shift, &self->index_shift, &self->late_index, &self->late_shift,
                     &PyType_Type, &self->setting.type, &self->instant_ns, &self->tick_ns_max))
        return 0;
    if (!find_output_fields(&self->timer, (const char *[]){"id", "deadline_ns", "actor_type", "key", "message_id", "body", "cause", "tick", NULL}))
        return 0;
    if (!find_output_fields(&self->setting, (const char *[]){"id", "deadline_ns", "actor_type", "key", "message_id", "body",
                                                             "schedule", "effect", "cause", "tick", NULL}))
        return 0;
    if (!find_output_fields(&self->cancellation, (const char *[]){"id", "actor_type", "key", NULL}))
        return 0;
    self->time_at = slot_offset(context_type, "time_ns");
    if (!self->time_at)
        return 0;
    self->index_at = slot_offset(context_type, "_index");
    if (!self->index_at)
        return 0;
    self->cause_at = slot_offset(context_type, "_cause");
    if (!self->cause_at)
        return 0;
    self->next_id_at = slot_offset(Py_TYPE(self->all), "next_id");
    if (!self->next_id_at)
        return 0;
    return find_delay_parts(self);
}
