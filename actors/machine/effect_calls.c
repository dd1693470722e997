/* The fast path for an effect that goes well.
 *
 * An *effect* is work outside of the state, such as charging a card. It takes three steps, each in its own command:
 *
 * 1. A handler starts it. The effect is stored as a `PendingEffect`, which is the body of a special timer.
 * 2. A worker *leases* it: the effect counts as running, and the timer's deadline becomes the end of the lease.
 * 3. The worker reports the result. The timer is removed, and the actor's method for that result runs.
 *
 * Only the *simple* effects of simple_effects.py are handled here. Each step first checks that nothing is unusual.
 * If anything is, it changes nothing, and leaves the step to context.py and requests/effects.py, which define the
 * behavior and every error. A test compares the two.
 *
 * Step 1 begins at `start_effect`. Steps 2 and 3 begin at `run_worker_request`, which goes on to `lease` or
 * `finish`. The *key* of an effect is the string that identifies it, and is not the key of its actor (TIMER_KEY).
 *
 * The special timer has the message id EFFECT. While the effect waits for a worker, its *phase* is `ready`, and a new
 * effect's deadline is the time at which it is given up. During a lease, the phase is `running`. The state's
 * `EffectIndex` finds an effect's timer by the effect's key, and has to be told of each change. A *codec* encodes and
 * decodes one class of message in C.
 */
#include "command_loop.h"
#include "timer_table.h"
#include "tracked.h"

/* BODY_BYTES limits the effects and results that C handles. It is below the size at which Python warns of a large
 * message. ENVELOPE_BYTES is the most that a new `PendingEffect` adds to the size of its effect. */
enum { BODY_BYTES = 4096, ENVELOPE_BYTES = 256, PENDING_BYTES = BODY_BYTES + ENVELOPE_BYTES };

/* The fields of a `PendingEffect`, and then the other names that this file uses. */
enum { KEY, MESSAGE_ID, VERSION, BODY, STARTED_NS, GIVE_UP_NS, PHASE, ATTEMPTS, LAST_ERROR, OUTCOME, PENDING_FIELDS,
       IS_ALONE = PENDING_FIELDS, VALUE, KEY_OF_EFFECT, NOTE_ACTOR, END_RESULT, ADD, REMOVE, GIVEN_UP,
       FORGET_GIVEN_UP, REMOVE_READY, NAMES };
static const char *name_texts[NAMES] = {"key", "message_id", "version", "body", "started_ns", "give_up_ns", "phase",
                                        "attempts", "last_error", "outcome", "is_alone", "value", "_key_of_effect",
                                        "note_actor", "end_result", "add", "remove", "given_up", "forget_given_up",
                                        "remove_ready"};
static PyObject *names[NAMES];

/* One class of effects, as one actor type starts it. */
struct simple_effect {
    const struct route *route; /* the route of its result, whose codec is that of the effect */
    PyObject *declared;        /* that route as a Python `Route` */
    unsigned short actor_type, id, version;
    long long patience_ns;     /* how long it is retried; negative if it is never given up */
    long long lease_ns;        /* how long a lease lasts; negative if its leases are left to Python */
    PyObject *result_codecs;   /* by message id and version */
    /* `is_boxed`: the result is a plain value, which travels in the field `value` of a message */
    int is_boxed, may_return_none;
};

/* Return a field of one of our own records, borrowed. Such a field is always set, and is kept in a slot. */
static PyObject *field_of(PyObject *record, int name)
{
    PyObject *new_value = PyObject_GetAttr(record, names[name]);
    if (!new_value)
        Py_FatalError("a record of an effect lacks one of its fields");
    Py_DECREF(new_value);
    return new_value;
}

/* Release the result of a call, and return whether the call has succeeded. */
static int has_succeeded(PyObject *new_result)
{
    Py_XDECREF(new_result);
    return new_result != NULL;
}

static PyObject *decode_bytes(const struct message_codec *codec, PyObject *body)
{
    return codec_decode(codec, (const uint8_t *)PyBytes_AsString(body), (size_t)Py_SIZE(body));
}

/* Starting */

/* Return the description of this class of effect, or NULL unless the running actor exists and has a method for its
 * result. */
static const struct simple_effect *startable(const struct transaction *self, PyTypeObject *class)
{
    PyObject *key = *context_slot(self, self->key_at);
    if (!table_object(self->current->instances, (uint8_t *)PyBytes_AsString(key), (uint32_t)Py_SIZE(key)))
        return NULL;
    for (Py_ssize_t at = 0; at < self->effects.simple_count; at++) {
        const struct route *route = self->effects.simple[at].route;
        if (route->actors == self->current && route->codec->type == class)
            return &self->effects.simple[at];
    }
    return NULL;
}

/* Add a span to a time. Returns a negative number, which leaves the step to Python, if the sum overflows. */
static int64_t later_by(int64_t time_ns, int64_t span_ns)
{
    int64_t later_ns;
    return time_ns < 0 || __builtin_add_overflow(time_ns, span_ns, &later_ns) ? -1 : later_ns;
}

/* Add the timer that stores a new effect to the outputs, as `Context._put_timer` does. */
static int add_effect_output(struct transaction *self, PyObject *pending)
{
    uint8_t body[PENDING_BYTES];
    size_t length = codec_encode_within(self->effects.pending, pending, body, sizeof body, AS_GIVEN);
    int64_t id = next_timer_id(self);
    if (!length || id < 0) {
        PyErr_SetString(PyExc_AssertionError, "an effect was admitted, and cannot be stored");
        return 0;
    }
    if (!write_counter(&self->log, self->timers.all, self->timers.next_id_at, id + 1))
        return 0;
    PyObject *no_schedule = Py_None, *unset = ((struct timer_table *)self->timers.by_id)->unset;
    /* The fields of a `SetTimer` (context.py). */
    PyObject *new_values[] = {
        PyLong_FromLongLong(id),
        Py_NewRef(field_of(pending, GIVE_UP_NS)),     /* the deadline */
        Py_NewRef(self->current->id),                 /* the actor's type */
        Py_NewRef(*context_slot(self, self->key_at)), /* the actor's key */
        PyLong_FromLong(EFFECT),                      /* the message id */
        bytes_from(body, length),
        Py_NewRef(no_schedule),
        Py_NewRef(pending),                           /* the decoded body */
        Py_NewRef(unset),                             /* the cause */
        Py_NewRef(unset),                             /* the tick */
    };
    return add_output(self, &self->timers.setting, new_values);
}

/* Start an effect, and return its key. `name` is the handler's `key=`, or None. Returns NULL without an exception to
 * leave it to Python. */
static PyObject *start_simple(struct transaction *self, const struct simple_effect *simple, PyObject *effect,
                              PyObject *name)
{
    int64_t now_ns = read_counter(self->context, self->timers.time_at);
    int64_t give_up_ns = simple->patience_ns < 0 ? INT64_MAX : later_by(now_ns, simple->patience_ns);
    /* A negative number is one that C cannot represent. */
    if (now_ns < 0 || give_up_ns < 0 || next_timer_id(self) < 0)
        return NULL;
    if (count_timers(self->timers.by_id) >= self->timers.timers_max)
        return NULL;
    uint8_t body[BODY_BYTES];
    size_t length = codec_encode_within(simple->route->codec, effect, body, sizeof body, self->output_integers);
    if (!length || (Py_ssize_t)length + ENVELOPE_BYTES > self->message_bytes_max)
        return NULL;
    if (!has_succeeded(codec_decode(simple->route->codec, body, length))) /* decoding finds any value of a wrong type */
        return NULL;
    PyObject *new_key = PyObject_CallMethodObjArgs(self->context, names[KEY_OF_EFFECT], simple->declared, name, NULL);
    if (!new_key)
        return NULL;
    PyObject *new_pending = make_output(&self->effects.pending_class, (PyObject *[]){
        [KEY] = Py_NewRef(new_key),
        [MESSAGE_ID] = PyLong_FromLong(simple->id),
        [VERSION] = PyLong_FromLong(simple->version),
        [BODY] = bytes_from(body, length),
        [STARTED_NS] = PyLong_FromLongLong(now_ns),
        [GIVE_UP_NS] = PyLong_FromLongLong(give_up_ns),
        [PHASE] = Py_NewRef(self->effects.ready),
        [ATTEMPTS] = PyLong_FromLong(0),
        [LAST_ERROR] = PyUnicode_FromString(""),
        [OUTCOME] = Py_NewRef(Py_None),
    });
    if (!new_pending || !add_effect_output(self, new_pending))
        Py_CLEAR(new_key);
    Py_XDECREF(new_pending);
    return new_key;
}

PyObject *start_effect(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords)
{
    /* C takes `start(effect)` and `start(effect, key=name)`. */
    int is_named = keywords && Py_SIZE(keywords) == 1 && PyTuple_GetItem(keywords, 0) == names[KEY];
    int has_usual_arguments = count == 1 && (!keywords || is_named);
    struct transaction *self = has_usual_arguments ? ready_for_output(context) : NULL;
    const struct simple_effect *simple = self ? startable(self, Py_TYPE(arguments[0])) : NULL;
    PyObject *new_key = NULL;
    if (simple)
        new_key = start_simple(self, simple, arguments[0], is_named ? arguments[1] : Py_None);
    if (new_key || PyErr_Occurred())
        return new_key;
    return call_context_method(context, "_start", arguments, count, keywords);
}

/* A worker's requests */

/* A worker's request, and the effect that it is about. */
struct step {
    struct command_loop *loop;
    struct transaction *transaction;
    const struct execution *execution;
    const struct simple_effect *simple;
    /* references: the request, the effect's `Timer`, its `PendingEffect`, and the effect itself */
    PyObject *new_request, *new_timer, *new_pending, *new_message;
};

static struct timer_table *timers_of(const struct step *step)
{
    return (struct timer_table *)step->transaction->timers.by_id;
}

/* Return a field of the effect's `Timer`, borrowed. */
static PyObject *timer_value(const struct step *step, int field)
{
    return timer_field(timers_of(step), step->new_timer, field);
}

/* Return a field of the effect's `PendingEffect`, borrowed. */
static PyObject *pending_value(const struct step *step, int field)
{
    size_t offset = step->transaction->effects.pending_class.offsets[field];
    return *(PyObject **)((char *)step->new_pending + offset);
}

/* Return the description of the step's effect, or NULL if its class is not simple, or has had a new version since it
 * was started. */
static const struct simple_effect *class_of_pending(const struct step *step)
{
    const struct effect_calls *effects = &step->transaction->effects;
    int64_t actor_type = natural_number(timer_value(step, TIMER_ACTOR_TYPE));
    int64_t id = natural_number(pending_value(step, MESSAGE_ID));
    int64_t version = natural_number(pending_value(step, VERSION));
    for (const struct simple_effect *simple = effects->simple; simple < effects->simple + effects->simple_count;
         simple++)
        if (simple->id == id && simple->actor_type == actor_type && simple->version == version)
            return simple;
    return NULL;
}

/* Decode a request, and find and decode its effect. Returns 0 if something is unusual, or with an exception. */
static int read_step(struct step *step, const struct message_codec *request_codec)
{
    const struct transaction *transaction = step->transaction;
    step->new_request = codec_decode(request_codec, step->execution->body, step->execution->body_bytes);
    if (!step->new_request)
        return 0;
    /* A *parked* effect waits for an operator, and is left to Python. */
    PyObject *new_timer_id = table_value(transaction->effects.by_key, field_of(step->new_request, KEY));
    if (new_timer_id && !PyDict_Contains(transaction->timers.parked, new_timer_id))
        step->new_timer = PyObject_GetItem(transaction->timers.by_id, new_timer_id);
    Py_XDECREF(new_timer_id);
    if (!step->new_timer)
        return 0;
    step->new_pending = decode_bytes(transaction->effects.pending, timer_value(step, TIMER_BODY));
    if (!step->new_pending)
        return 0;
    step->simple = class_of_pending(step);
    if (!step->simple)
        return 0;
    step->new_message = decode_bytes(step->simple->route->codec, pending_value(step, BODY));
    return step->new_message != NULL;
}

/* Begin a step, which from here on cannot be left to Python any more. `message_id` is what
 * operators see running. */
static int begin_step(const struct step *step, uint16_t message_id)
{
    /* The three words of the position are the entry's index, the command's ordinal in it, and the message id. */
    uint64_t *position = step->loop->position.buf;
    position[1] = step->execution->ordinal;
    position[2] = message_id;
    step->loop->ran_system_request = 1;
    /* The request does not name the actor, so record which one is to blame if replicas diverge here. */
    PyObject *key = timer_value(step, TIMER_KEY);
    return has_succeeded(PyObject_CallMethodObjArgs(step->loop->executor, names[NOTE_ACTOR], step->simple->declared,
                                                    key, NULL));
}

/* Answer with a message of one field. */
static int answer_step(const struct step *step, const struct message_codec *codec, PyObject *value)
{
    PyObject *new_reply = empty_message(codec->class, codec->type);
    if (!new_reply)
        return 0;
    *field_address(new_reply, &codec->fields[0]) = Py_NewRef(value);
    uint8_t text[PENDING_BYTES + ENVELOPE_BYTES];
    size_t length = codec_encode_within(codec, new_reply, text, sizeof text, AS_GIVEN);
    release_message_of(codec, new_reply);
    if (!length)
        PyErr_SetString(PyExc_AssertionError, "a worker's request has run, and its reply cannot be encoded");
    return length && answer(step->loop, step->execution, STATUS_OK, 0, text, length);
}

/* Return whether the stored effect has the bytes that the active build would write. A worker must get those, and an
 * earlier build may have had other fields. */
static int is_up_to_date(const struct step *step)
{
    uint8_t body[BODY_BYTES];
    size_t length = codec_encode_within(step->simple->route->codec, step->new_message, body, sizeof body, AS_GIVEN);
    PyObject *stored = pending_value(step, BODY);
    return (Py_ssize_t)length == Py_SIZE(stored) && memcmp(body, PyBytes_AsString(stored), length) == 0;
}

/* Tell the `EffectIndex` that the effect has been leased. */
static int note_lease_in_index(const struct step *step)
{
    PyObject *index = step->transaction->effects.index, *pending = step->new_pending;
    if (natural_number(pending_value(step, ATTEMPTS)) == 1)
        return has_succeeded(PyObject_CallMethodObjArgs(index, names[REMOVE_READY], pending, NULL));
    return has_succeeded(PyObject_CallMethodObjArgs(index, names[ADD], timer_value(step, TIMER_ID), pending, NULL));
}

/* Store the changed `PendingEffect` with a new deadline, as `Effects._keep` does. */
static int keep_effect(const struct step *step, int64_t deadline_ns, const uint8_t *body, size_t length)
{
    PyObject *id = timer_value(step, TIMER_ID);
    /* The new `Timer` has the id and the actor of the one that it replaces. */
    PyObject *new_values[] = {Py_NewRef(id), PyLong_FromLongLong(deadline_ns),
                              Py_NewRef(timer_value(step, TIMER_ACTOR_TYPE)), Py_NewRef(timer_value(step, TIMER_KEY)),
                              PyLong_FromLong(EFFECT), bytes_from(body, length), Py_NewRef(timers_of(step)->unset),
                              Py_NewRef(timers_of(step)->unset)};
    PyObject *new_timer = make_output(&step->transaction->timers.timer, new_values);
    int done = new_timer && put_timer(timers_of(step), new_timer) && note_lease_in_index(step);
    Py_XDECREF(new_timer);
    return done;
}

/* Lease an effect to a worker, as `Effects.lease` does. Returns 1, 0 with an exception, or LEFT_TO_PYTHON. */
static int lease(const struct step *step)
{
    const struct effect_calls *effects = &step->transaction->effects;
    PyObject *pending = step->new_pending;
    /* `limits` has the classes of effects that have a pause, which Python has to check. */
    if (step->simple->lease_ns < 0 || PyDict_Contains(effects->limits, pending_value(step, MESSAGE_ID)))
        return LEFT_TO_PYTHON;
    int64_t now_ns = step->execution->time_ns, deadline_ns = later_by(now_ns, step->simple->lease_ns);
    /* the effect waits for a worker, and it is not yet time to give it up */
    int is_ready = pending_value(step, PHASE) == effects->ready && natural_number(pending_value(step, GIVE_UP_NS)) > now_ns;
    /* Python also takes the request of a worker that says it runs nothing else (IS_ALONE). */
    if (!is_ready || field_of(step->new_request, IS_ALONE) != Py_False || deadline_ns < 0 || !is_up_to_date(step))
        return LEFT_TO_PYTHON;
    PyObject *new_attempts = PyLong_FromLongLong(natural_number(pending_value(step, ATTEMPTS)) + 1);
    int is_running = new_attempts && PyObject_SetAttr(pending, names[ATTEMPTS], new_attempts) == 0 &&
                     PyObject_SetAttr(pending, names[PHASE], effects->running) == 0;
    Py_XDECREF(new_attempts);
    if (!is_running)
        return 0;
    uint8_t body[PENDING_BYTES];
    size_t length = codec_encode_within(effects->pending, pending, body, sizeof body, AS_GIVEN);
    if (!length)
        return LEFT_TO_PYTHON; /* only our decoded copy has changed, and not the state */
    return begin_step(step, 0) && keep_effect(step, deadline_ns, body, length) &&
           answer_step(step, effects->lease, pending);
}

/* Return a new reference to the result in a worker's `Outcome`. Returns NULL if it is unusual, or with an exception. */
static PyObject *decode_result(const struct simple_effect *simple, PyObject *outcome)
{
    PyObject *id = field_of(outcome, MESSAGE_ID), *body = field_of(outcome, BODY);
    /* the message id 0 stands for a result of None */
    if (natural_number(id) == 0)
        return simple->may_return_none && !Py_SIZE(body) ? Py_NewRef(Py_None) : NULL;
    PyObject *new_id_and_version = PyTuple_Pack(2, id, field_of(outcome, VERSION));
    PyObject *codec = new_id_and_version ? PyDict_GetItemWithError(simple->result_codecs, new_id_and_version) : NULL;
    Py_XDECREF(new_id_and_version);
    PyObject *new_result =
        codec && Py_SIZE(body) <= BODY_BYTES ? decode_bytes((struct message_codec *)codec, body) : NULL;
    if (!new_result || !simple->is_boxed)
        return new_result;
    PyObject *new_value = Py_NewRef(field_of(new_result, VALUE));
    release_message(new_result);
    return new_value;
}

/* Run the @on_result method in a transaction, and commit it. If the method fails, Python keeps the result for a retry. */
static int transact(const struct step *step, PyObject *message_and_result)
{
    struct transaction *transaction = step->transaction;
    PyObject *new_error = prepare_without_reply(transaction, step->simple->route, timer_value(step, TIMER_KEY),
                                                message_and_result);
    int done = 0;
    /* None: the method has succeeded. NULL: an exception is set. Anything else is the method's error. */
    if (new_error == Py_None)
        done = commit_transaction(transaction) && apply_outputs(step->loop, step->execution);
    else if (new_error)
        done = has_succeeded(PyObject_CallMethodObjArgs(step->loop->executor, names[END_RESULT], new_error,
                                                        step->new_timer, step->new_pending,
                                                        field_of(step->new_request, OUTCOME), NULL));
    Py_XDECREF(new_error);
    return done;
}

/* Run the actor's method for a result, as `Executor.run_result` does. Meanwhile the context's *cause*, which says why a
 * handler runs, is the pair of the effect's key and the message id of its result. */
static int run_result(const struct step *step, PyObject *result)
{
    struct transaction *transaction = step->transaction;
    PyObject *new_result_id = PyObject_CallFunctionObjArgs(transaction->effects.id_of, Py_TYPE(result), NULL);
    PyObject *new_cause = new_result_id ? PyTuple_Pack(2, pending_value(step, KEY), new_result_id) : NULL;
    PyObject *new_pair = new_cause ? PyTuple_Pack(2, step->new_message, result) : NULL;
    int done = new_pair != NULL;
    if (done) {
        set_context_slot(transaction, transaction->timers.cause_at, new_cause);
        done = transact(step, new_pair);
        set_context_slot(transaction, transaction->timers.cause_at, Py_None);
    }
    Py_XDECREF(new_pair);
    Py_XDECREF(new_cause);
    Py_XDECREF(new_result_id);
    return done;
}

/* An effect that was given up stays on record for an operator. Drop any such record with this effect's key, since its
 * work has now been done after all. */
static int forget_given_up(const struct step *step)
{
    PyObject *timers = step->transaction->timers.all, *key = field_of(step->new_request, KEY);
    return !PyDict_Size(field_of(timers, GIVEN_UP)) ||
           has_succeeded(PyObject_CallMethodObjArgs(timers, names[FORGET_GIVEN_UP], key, NULL));
}

/* End an effect and deliver its result, as `Effects.finish` does. Returns what `lease` returns. */
static int finish(const struct step *step)
{
    const struct effect_calls *effects = &step->transaction->effects;
    PyObject *phase = pending_value(step, PHASE);
    if ((phase != effects->running && phase != effects->ready) || PyDict_Size(step->transaction->quarantined))
        return LEFT_TO_PYTHON;
    PyObject *new_result = decode_result(step->simple, field_of(step->new_request, OUTCOME));
    if (!new_result)
        return LEFT_TO_PYTHON;
    int done = begin_step(step, step->simple->id) && forget_given_up(step);
    /* Remove the effect from the timers and from the index before its method runs. */
    done = done && take_timer(step->transaction, find_timer(timers_of(step), timer_value(step, TIMER_ID)));
    done = done && has_succeeded(PyObject_CallMethodObjArgs(effects->index, names[REMOVE], step->new_pending, NULL));
    done = done && run_result(step, new_result) && answer_step(step, effects->done, Py_True);
    Py_DECREF(new_result);
    return done;
}

int run_worker_request(struct command_loop *self, const struct execution *execution)
{
    struct step step = {.loop = self, .transaction = (struct transaction *)self->transaction, .execution = execution};
    const struct effect_calls *effects = &step.transaction->effects;
    /* A system request has its own number in place of a version. */
    int is_lease = execution->command->version == LEASE_EFFECT;
    int done = LEFT_TO_PYTHON;
    if (read_step(&step, is_lease ? effects->lease_request : effects->finish_request))
        done = is_lease ? lease(&step) : finish(&step);
    Py_XDECREF(step.new_message);
    Py_XDECREF(step.new_pending);
    Py_XDECREF(step.new_timer);
    Py_XDECREF(step.new_request);
    return PyErr_Occurred() ? 0 : done;
}

/* Construction, from the dicts that simple_effects.py makes */

static int read_simple_effect(const struct transaction *self, PyObject *described, struct simple_effect *simple)
{
    static char *parameters[] = {"route",    "declared",      "actor_type", "id",              "version", "patience_ns",
                                 "lease_ns", "result_codecs", "is_boxed",   "may_return_none", NULL};
    Py_ssize_t number;
    if (!parse_named(described, "nOHHHLLO!pp", parameters, &number, &simple->declared, &simple->actor_type, &simple->id,
                     &simple->version, &simple->patience_ns, &simple->lease_ns, &PyDict_Type, &simple->result_codecs,
                     &simple->is_boxed, &simple->may_return_none))
        return 0;
    if (number < 0 || number >= self->routes_count || !self->routes[number].codec) {
        PyErr_SetString(PyExc_ValueError, "a simple effect needs a route with a codec");
        return 0;
    }
    simple->route = &self->routes[number];
    return 1;
}

int read_effect_calls(struct transaction *self, PyObject *described)
{
    static char *parameters[] = {"simple",  "index",         "by_key", "limits",         "id_of", "ready", "running",
                                 "pending", "lease_request", "lease",  "finish_request", "done",  NULL};
    for (int at = 0; at < NAMES; at++)
        if (!names[at] && !(names[at] = PyUnicode_InternFromString(name_texts[at])))
            return 0;
    struct effect_calls *effects = &self->effects;
    PyTypeObject *codec = message_codec_type;
    PyObject *all;
    if (!parse_named(described, "O!OO!O!OOOO!O!O!O!O!", parameters, &PyTuple_Type, &all, &effects->index, table_type,
                     &effects->by_key, &PyDict_Type, &effects->limits, &effects->id_of,
                     &effects->ready, &effects->running,
                     codec, &effects->pending, codec, &effects->lease_request, codec, &effects->lease,
                     codec, &effects->finish_request, codec, &effects->done))
        return 0;
    if (!(effects->simple = calloc((size_t)Py_SIZE(all) + 1, sizeof *effects->simple)))
        return PyErr_NoMemory() != NULL;
    for (; effects->simple_count < Py_SIZE(all); effects->simple_count++)
        if (!read_simple_effect(self, PyTuple_GetItem(all, effects->simple_count),
                                &effects->simple[effects->simple_count]))
            return 0;
    /* The first names are the fields of a `PendingEffect`. `find_output_fields` needs a NULL after them. */
    const char *fields[PENDING_FIELDS + 1] = {NULL};
    memcpy(fields, name_texts, PENDING_FIELDS * sizeof *fields);
    effects->pending_class.type = effects->pending->type;
    return find_output_fields(&effects->pending_class, fields);
}
