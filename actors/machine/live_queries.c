/* The fast path for a *live query*, which a page shows and keeps up to date.
 *
 * A web server sends the query inside a TrackQuery. The answer comes with a report of what the query has read: which
 * actors, which ranges of indexes, and whether it used the time or the caller. The server runs the query again only
 * when one of those changes.
 *
 * This file handles a request for one caller who is admitted. It does the same as `track` in
 * requests/tracked_queries.py, and a test compares the two. Python has the requests for several callers, every
 * refusal, and whatever is unusual about the query itself.
 *
 * The file reads from the bottom up. `answer_live_query` decodes the request. `track` runs the guard and the query
 * while the context records what they read, and `report` turns those *reads* into the answer. A read is a tuple that
 * begins with an actor type. The read of an actor goes on with its key, or with None for all actors of the type. An
 * actor type counts as *whole* if the report says only that any of its actors may have been read.
 *
 * The reads are collected in the set `live->actors` and the list `live->ranges`. Uses of the time and the caller are
 * noted in `live->has_read`, which is a `ContextReads`. recording/read_log.py supplies all of these.
 *
 * A function that returns Python's None leaves the request to Python, and one that returns NULL has raised.
 */
#include "guards.h"
#include "reply_slots.h"

/* The fields of a `TrackQuery` and of a `ContextReads`. */
enum { MESSAGE_ID, VERSION, KEY, BODY, CALLER, WITH_DETAILS, WITH_RANGES, OTHER_CALLERS, STAMP };
enum { HAS_READ_TIME, HAS_READ_CALLER };

/* Return the address of a field of a Python object. An `output_class` has the offsets of the fields of its class. */
static PyObject **field_in(const struct output_class *class, PyObject *object, int field)
{
    return (PyObject **)((char *)object + class->offsets[field]);
}

static PyObject *request_field(const struct live_calls *live, PyObject *request, int field)
{
    return *field_in(&live->request, request, field);
}

/* Return True or False, borrowed: whether the query has used the time (HAS_READ_TIME) or its caller (HAS_READ_CALLER). */
static PyObject *has_read(const struct live_calls *live, int field) { return *field_in(&live->context_reads, live->has_read, field); }

static void forget_read(const struct live_calls *live, int field)
{
    PyObject **slot = field_in(&live->context_reads, live->has_read, field);
    Py_DECREF(*slot); /* a bool */
    *slot = Py_NewRef(Py_False);
}

/* The report */

/* Append a new reference, which may be NULL. */
static int append_new(PyObject *list, PyObject *new_item)
{
    int done = new_item && PyList_Append(list, new_item) == 0;
    Py_XDECREF(new_item);
    return done;
}

static PyObject *actor_type_of(PyObject *read) { return PyTuple_GetItem(read, 0); }

/* Return a new list of the actor types of which the query may have read any actor. A read without a key makes its
 * type one of those, and so do too many reads. */
static PyObject *whole_types_of(const struct live_calls *live, PyObject *actors)
{
    int has_whole_type = Py_SIZE(actors) + Py_SIZE(live->ranges) > live->reads_max;
    for (Py_ssize_t at = 0; !has_whole_type && at < Py_SIZE(actors); at++)
        has_whole_type = PyTuple_GetItem(PyList_GetItem(actors, at), 1) == Py_None;
    return has_whole_type ? PyObject_CallNoArgs(live->whole_types) : PyList_New(0);
}

/* Return the hash by which a report names an actor, as `actor_hash` in web_requests.py does. */
static PyObject *hash_of_actor(const struct live_calls *live, PyObject *read)
{
    return PyObject_Vectorcall(live->crc32, (PyObject *[]){PyTuple_GetItem(read, 1), actor_type_of(read)}, 2, NULL);
}

/* Have the changes of a range's index recorded from now on, and return the range as a report names it. */
static PyObject *followed_range(const struct live_calls *live, PyObject *read) { return PyObject_Vectorcall(live->follow, &read, 1, NULL); }

typedef PyObject *describe_read(const struct live_calls *live, PyObject *read);

/* Return a new list that describes each read, except those of `whole_types`. The types of the described reads are
 * added to `types`. */
static PyObject *describe_reads(const struct live_calls *live, PyObject *reads, describe_read *describe, PyObject *whole_types,
                                PyObject *types)
{
    PyObject *new_described = PyList_New(0);
    for (Py_ssize_t at = 0; new_described && at < Py_SIZE(reads); at++) {
        PyObject *read = PyList_GetItem(reads, at), *type = actor_type_of(read);
        if (PySequence_Contains(whole_types, type))
            continue;
        int has_type = PySequence_Contains(types, type) || PyList_Append(types, type) == 0;
        if (!has_type || !append_new(new_described, describe(live, read)))
            Py_CLEAR(new_described);
    }
    return new_described;
}

/* Make an `Outcome` from the query's (status, reply's message id, text). A rejection keeps its details only if the
 * request asks for them. */
static PyObject *outcome_of(const struct command_loop *self, PyObject *request, PyObject *parts)
{
    PyObject *status = PyTuple_GetItem(parts, 0), *id = PyTuple_GetItem(parts, 1), *text = PyTuple_GetItem(parts, 2);
    int drops_details = natural_number(status) == STATUS_REJECTED && request_field(&self->live, request, WITH_DETAILS) == Py_False;
    PyObject *new_text = drops_details ? PyObject_Vectorcall(self->live.without_details, &text, 1, NULL) : Py_NewRef(text);
    PyObject *new_version = PyLong_FromLong(version_of(self, (uint16_t)natural_number(id)));
    return make_output(&self->live.outcome, (PyObject *[]){Py_NewRef(status), Py_NewRef(id), new_version, new_text});
}

/* Make the `Tracked` that reports the query's outcome and its reads. This steals the outcome, which may be NULL. */
static PyObject *report(const struct live_calls *live, PyObject *new_outcome)
{
    PyObject *new_reads = new_outcome ? PySequence_List(live->actors) : NULL;
    PyObject *new_whole_types = new_reads ? whole_types_of(live, new_reads) : NULL;
    PyObject *new_types = new_whole_types ? PyList_New(0) : NULL;
    PyObject *new_actors = new_types ? describe_reads(live, new_reads, hash_of_actor, new_whole_types, new_types) : NULL;
    PyObject *new_ranges = new_actors ? describe_reads(live, live->ranges, followed_range, new_whole_types, new_types) : NULL;
    /* If a step above has failed, one of these values is NULL, and `make_output` releases the others. */
    PyObject *new_tracked = make_output(&live->tracked, (PyObject *[]){
        new_outcome,
        new_actors,
        new_types,
        new_whole_types,
        Py_NewRef(has_read(live, HAS_READ_TIME)),
        new_ranges ? PyList_AsTuple(new_ranges) : NULL,
        PyTuple_New(0), /* `refusals`: the only caller was admitted */
        PyBool_FromLong(has_read(live, HAS_READ_CALLER) == Py_False), /* `is_shared`: other callers may get this answer */
    });
    Py_XDECREF(new_reads);
    Py_XDECREF(new_ranges);
    return new_tracked;
}

/* Return the ANSWER slot with a report. This steals the report, which may be NULL. */
static PyObject *answer_with_report(const struct command_loop *self, const struct execution *execution, PyObject *new_tracked)
{
    if (!new_tracked)
        return NULL;
    uint8_t buffer[CODEC_REPLY_BYTES];
    const uint8_t *text = buffer;
    /* Encode the report in C. A length of 0 means that C cannot, as for a report that exceeds the buffer. */
    Py_ssize_t length = (Py_ssize_t)codec_encode_within(self->live.report_codec, new_tracked, buffer, sizeof buffer, AS_GIVEN);
    PyObject *new_text = NULL;
    if (!length) {
        new_text = PyObject_Vectorcall(self->live.encode, &new_tracked, 1, NULL);
        text = new_text ? bytes_of(new_text, &length) : NULL;
    }
    PyObject *new_answer = text ? make_answer(self, execution, STATUS_OK, 0, text, (size_t)length) : NULL;
    Py_XDECREF(new_text);
    Py_DECREF(new_tracked);
    return new_answer;
}

/* The query */

/* Add the query's own actor to its reads. The actor of the app's plain functions is taken out instead, since it has
 * no state. */
static int note_own_actor(const struct command_loop *self, const struct target *target, PyObject *request)
{
    PyObject *new_read = PyTuple_Pack(2, target->route->actors->id, request_field(&self->live, request, KEY));
    if (!new_read)
        return 0;
    PyObject *reads = self->live.actors;
    int result = target->is_function ? PySet_Discard(reads, new_read) : PySet_Add(reads, new_read);
    Py_DECREF(new_read);
    return result >= 0;
}

/* Run the guard and the query. Returns (status, id, text), or None to leave it to Python. */
static PyObject *run_if_admitted(struct command_loop *self, struct target *target, const struct execution *query, PyObject *instance)
{
    if (target->allow != Py_None) {
        PyObject *new_refusal = run_guard(self, target, query, instance);
        if (!new_refusal)
            return NULL;
        int is_refused = new_refusal != Py_None;
        Py_DECREF(new_refusal);
        if (is_refused)
            Py_RETURN_NONE;
    }
    forget_read(&self->live, HAS_READ_CALLER); /* the guard runs for each caller anyway, so only the query's read counts */
    return run_query(self, target, query, instance);
}

/* Describe the query inside a request. Returns 0 to leave the request to Python. */
static int unwrap_query(const struct live_calls *live, PyObject *request, struct execution *query, struct command *command)
{
    int64_t id = natural_number(request_field(live, request, MESSAGE_ID));
    int64_t version = natural_number(request_field(live, request, VERSION));
    PyObject *key = request_field(live, request, KEY), *body = request_field(live, request, BODY);
    int fits_header = (uint64_t)id <= UINT16_MAX && (uint64_t)version <= UINT16_MAX && Py_SIZE(key) <= UINT16_MAX;
    if (!fits_header || Py_SIZE(request_field(live, request, OTHER_CALLERS)))
        return 0;
    Py_ssize_t caller_bytes = 0;
    const char *caller = PyUnicode_AsUTF8AndSize(request_field(live, request, CALLER), &caller_bytes);
    *command = (struct command){.tag = (uint16_t)id, .version = (uint16_t)version, .key_length = (uint16_t)Py_SIZE(key)};
    *query = (struct execution){
        .command = command,
        .key = (const uint8_t *)PyBytes_AsString(key),
        .body = (const uint8_t *)PyBytes_AsString(body),
        .body_bytes = (size_t)Py_SIZE(body),
        .caller = {caller, (size_t)caller_bytes},
        .is_enclosed = 1, /* so `run_query` returns (status, id, text), and makes no ANSWER slot */
    };
    return caller != NULL;
}

/* Run a request's query while its reads are recorded, and return the ANSWER slot. Returns None to leave the request
 * to Python. */
static PyObject *track(struct command_loop *self, const struct execution *execution, PyObject *request)
{
    const struct live_calls *live = &self->live;
    struct transaction *transaction = (struct transaction *)self->transaction;
    struct execution query;
    struct command command;
    PyObject *instance;
    /* The stamp names the build that the web server has relied on. A release may have withdrawn the method since. */
    uint32_t stamp = (uint32_t)natural_number(request_field(live, request, STAMP));
    int is_usual = unwrap_query(live, request, &query, &command) && is_withdrawn(self, command.tag, stamp) == 0;
    struct target *target = is_usual ? reach_for_query(self, &query, &instance) : NULL;
    if (!target)
        return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
    begin_timing(self, target, &query, 1);

    /* While the query runs, the context's class is replaced with a subclass that notes each use of the time and the
     * caller in `has_read`. Two slots of the context point to the collections that receive the reads. The original
     * class needs no reference here, since the subclass keeps its base alive. */
    PyTypeObject *context_class = Py_TYPE(self->context);
    set_class(self->context, live->noting_class);
    set_context_slot(transaction, transaction->reads_at, live->actors);
    int wants_ranges = request_field(live, request, WITH_RANGES) == Py_True;
    set_context_slot(transaction, live->live_reads_at, wants_ranges ? live->reads : Py_None);
    forget_read(live, HAS_READ_TIME);
    PyObject *new_parts = run_if_admitted(self, target, &query, instance);
    set_context_slot(transaction, live->live_reads_at, Py_None);
    set_context_slot(transaction, transaction->reads_at, Py_None);
    set_class(self->context, context_class);

    PyObject *new_answer = NULL;
    if (new_parts == Py_None) {
        new_answer = Py_NewRef(Py_None);
    } else if (new_parts && note_own_actor(self, target, request)) {
        PyObject *new_tracked = report(live, outcome_of(self, request, new_parts));
        new_answer = answer_with_report(self, execution, new_tracked);
    }
    Py_XDECREF(new_parts);
    PySet_Clear(live->actors);
    PyList_SetSlice(live->ranges, 0, PY_SSIZE_T_MAX, NULL);
    return new_answer;
}

PyObject *answer_live_query(struct command_loop *self, const struct execution *execution)
{
    if (self->transaction == Py_None || self->slow)
        Py_RETURN_NONE;
    const struct message_codec *codec = self->live.request_codec;
    PyObject *new_request = codec ? codec_decode(codec, execution->body, execution->body_bytes) : NULL;
    PyObject *new_answer = NULL;
    if (new_request)
        new_answer = track(self, execution, new_request);
    else if (!PyErr_Occurred())
        new_answer = Py_NewRef(Py_None);
    Py_XDECREF(new_request);
    if (new_answer != Py_None)
        return new_answer;
    Py_DECREF(new_answer);
    /* Python has to answer. Returning None would end the C loop over this batch of queries, so call Python from here. */
    PyObject *new_parts = PyObject_CallMethod(self->executor, "answer_system_query", "iy#", TRACK_QUERY, execution->body,
                                              (Py_ssize_t)execution->body_bytes);
    return new_parts == Py_None ? new_parts : make_answer_from(self, execution, new_parts);
}

/* Fill in `loop->live` from the dict that `ReadLog.describe` makes. This runs once, when the loop is constructed. */
int read_live_calls(struct command_loop *loop, PyObject *executor)
{
    static char *parameters[] = {"reads", "actors", "ranges", "reads_max", "noting_class", "has_read", "whole_types", "follow", "crc32",
                                 "without_details", "encode", "request_codec", "report_codec", "outcome", NULL};
    struct live_calls *self = &loop->live;
    if (loop->transaction == Py_None)
        return 1;
    self->owned = PyObject_CallMethod(executor, "describe_live_queries", NULL);
    if (!self->owned || self->owned == Py_None)
        return self->owned != NULL;
    if (!parse_named(self->owned, "OO!O!nO!OOOOOOO!O!O!", parameters, &self->reads, &PySet_Type, &self->actors, &PyList_Type,
                     &self->ranges, &self->reads_max, &PyType_Type, &self->noting_class, &self->has_read, &self->whole_types,
                     &self->follow, &self->crc32, &self->without_details, &self->encode, message_codec_type, &self->request_codec,
                     message_codec_type, &self->report_codec, &PyType_Type, &self->outcome.type))
        return 0;
    self->request.type = self->request_codec->type;
    self->tracked.type = self->report_codec->type;
    self->context_reads.type = Py_TYPE(self->has_read);
    return (self->live_reads_at = slot_offset(Py_TYPE(loop->context), "_live_reads")) &&
           find_output_fields(&self->context_reads, (const char *[]){"time_ns", "caller", NULL}) &&
           find_output_fields(&self->outcome, (const char *[]){"status", "message_id", "version", "body", NULL}) &&
           find_output_fields(&self->request, (const char *[]){"message_id", "version", "key", "body", "caller", "with_details",
                                                               "with_ranges", "other_callers", "stamp", NULL}) &&
           find_output_fields(&self->tracked, (const char *[]){"outcome", "actors", "actor_types", "whole_types", "reads_time", "ranges",
                                                               "refusals", "is_shared", NULL});
}
