/* `SessionCore`, the base class of a client's Session: what it does for every request.
 *
 * It numbers requests, frames them, and takes the replies that arrive in order. pipeline.py has the rules and every other
 * case, and works on the same fields. Nothing here calls Python while the fields are inconsistent, so the exception of a
 * signal handler cannot leave a step half done.
 *
 * A request passes through three steps, which are the sections of this file:
 *
 * 1. Numbering. `core_submit` gives it a number, or leaves it in the backlog for `core_admit`.
 * 2. Framing. `core_frame` turns the unsent requests into bytes.
 * 3. Receiving. `core_take` stores each reply in its request, and stops at the first frame that needs Python.
 *
 * A request is *in flight* from its framing until its reply, and *settled* once it has a reply or an error. A command's
 * answer is a REPLY frame, and a query's an ANSWER frame.
 *
 * Before a request is first sent, the replica may have to accept the type of its key for its message: the *key check*
 * (key_checks.py). The request's `key_type` names that type until then, and is empty afterwards.
 *
 * Py_SIZE of a request is the length of its key and its body together. The method table at the end lists the arguments
 * of each `core_` function.
 */
#include "client_request.h"

/* The requests of one kind: commands or queries. Each kind has its own numbers, and its own *window*, which limits how
 * many may be unanswered. */
struct lane {
    PyObject *backlog; /* list of the Requests that wait for room in the window */
    PyObject *pending; /* dict of the Requests without an outcome, by number */
    PyObject *unsent;  /* list of the numbers to send */
    long long last;    /* the highest number in use */
};

/* `Pipeline` in pipeline.py documents the public fields. */
struct core {
    PyObject_HEAD
    struct lane commands, queries;
    PyObject *id, *caller; /* bytes: the session's id, and the name of the caller for whom it is opened */
    PyObject *dead;        /* the error that has ended the session, or None */
    PyObject *state;       /* a `State` of session_states.py */
    PyObject *early;    /* set of the commands' numbers that were answered before an earlier one */
    PyObject *returned; /* set of the commands' numbers that were refused, and must be sent again */
    PyObject *woken;    /* list of the settled Requests whose asyncio tasks the client has yet to wake */
    long long window;   /* how many requests of one kind the cluster allows to be unanswered */
    long long limit;    /* narrows the window while the leader is overloaded */
    long long frame_bytes_max, key_bytes_max;
    long long answered;        /* all commands up to this number are answered */
    long long replies;         /* the count of replies and answers so far */
    long long in_flight;       /* the count of commands in flight */
    long long in_flight_bytes; /* of their keys and bodies; stale while no command is in flight */
    long long reply_bytes;     /* how long the next reply is expected to be */
    unsigned long long answered_index; /* with the ordinal: the latest log position of any reply */
    unsigned int answered_ordinal;
    char opened;         /* whether `state` allows the program's requests at all */
    char is_unconfirmed; /* whether `state` makes commands wait, until the cluster has confirmed the session */
    char connected_now;
};

static PyObject *empty_string, *admit_name;

static struct lane *lane_of(struct core *self, int is_query)
{
    return is_query ? &self->queries : &self->commands;
}

static PyObject *core_new(PyTypeObject *type, PyObject *Py_UNUSED(arguments), PyObject *Py_UNUSED(named))
{
    struct core *self = new_instance(type);
    if (!self)
        return NULL;
    self->window = 1;
    self->limit = LLONG_MAX;
    self->state = Py_NewRef(Py_None);
    int ok = (self->early = PySet_New(NULL)) && (self->returned = PySet_New(NULL)) && (self->woken = PyList_New(0));
    for (int is_query = 0; is_query < 2; is_query++) {
        struct lane *lane = lane_of(self, is_query);
        ok = ok && (lane->backlog = PyList_New(0)) && (lane->pending = PyDict_New()) && (lane->unsent = PyList_New(0));
    }
    if (!ok)
        Py_CLEAR(self);
    return (PyObject *)self;
}

/* All objects that a session holds a reference to, as the initializer of an array. */
#define HELD(self)                                                                                                     \
    {(self)->commands.backlog, (self)->commands.pending, (self)->commands.unsent, (self)->queries.backlog,             \
     (self)->queries.pending,  (self)->queries.unsent,   (self)->id,              (self)->caller,                      \
     (self)->dead,             (self)->early,            (self)->returned,        (self)->woken,                       \
     (self)->state}

/* There is no tp_clear: every cycle runs through a container or an exception, which the collector clears. */
static int core_traverse(struct core *self, visitproc visit, void *arg)
{
    PyObject *held[] = HELD(self);
    for (size_t at = 0; at < sizeof held / sizeof *held; at++)
        Py_VISIT(held[at]);
    Py_VISIT(Py_TYPE((PyObject *)self));
    return 0;
}

static void core_dealloc(struct core *self)
{
    PyObject_GC_UnTrack(self);
    PyObject *held[] = HELD(self);
    for (size_t at = 0; at < sizeof held / sizeof *held; at++)
        Py_XDECREF(held[at]);
    end_instance((PyObject *)self);
}

/* Check that Python has set a valid `id` and `caller`. Returns 0 with an exception if it has not. */
static int has_identity(const struct core *self)
{
    if (self->id && self->caller)
        return id_of(self->id) && PyBytes_Size(self->caller) >= 0;
    PyErr_SetString(PyExc_AttributeError, "the session needs an id and a caller");
    return 0;
}

/* Change the state and its two flags, if the state is still the expected one. No Python runs between the comparison
 * and the change, so another thread cannot come between them. */
static PyObject *core_swap_state(struct core *self, PyObject *const *arguments, Py_ssize_t count)
{
    if (!has_arguments(count, 4))
        return NULL;
    PyObject *expected = arguments[0], *new_state = arguments[1], *opened = arguments[2], *is_unconfirmed = arguments[3];
    if (self->state != expected)
        Py_RETURN_FALSE;
    self->opened = opened == Py_True;
    self->is_unconfirmed = is_unconfirmed == Py_True;
    replace(&self->state, new_state);
    Py_RETURN_TRUE;
}

/* Numbering */

/* The results of `assign_number`. FAILED comes with an exception. UNSENDABLE means that the session has ended, or
 * that the request is too large. */
enum admission { FAILED, ADMITTED, NO_ROOM, UNSENDABLE };

/* Give a request the next number of its kind and queue it for sending, if the window has room. */
static enum admission assign_number(struct core *self, struct request *request)
{
    struct lane *lane = lane_of(self, request->is_query);
    if (request->settled || request->number)
        return ADMITTED; /* Its caller has withdrawn it, or an error interrupted `admit`. */
    if (self->dead && self->dead != Py_None)
        return UNSENDABLE;
    /* A command takes up room until all earlier commands are answered too, and a query only until its own answer. */
    long long used = request->is_query ? PyDict_Size(lane->pending) : lane->last - self->answered;
    int is_window_full = used >= self->window || used >= self->limit;
    int awaits_session = !self->opened || (self->is_unconfirmed && !request->is_query);
    if (is_window_full || awaits_session)
        return NO_ROOM;
    if (!has_identity(self))
        return FAILED;
    if (request->key_length > self->key_bytes_max ||
        COMMAND_BYTES + Py_SIZE((PyObject *)request) + Py_SIZE(self->caller) > self->frame_bytes_max)
        return UNSENDABLE;
    PyObject *number = PyLong_FromLongLong(lane->last + 1);
    int ok = number && PyList_Append(lane->unsent, number) == 0 &&
             PyDict_SetItem(lane->pending, number, (PyObject *)request) == 0;
    Py_XDECREF(number);
    if (!ok)
        return FAILED;
    lane->last++;
    request->number = (unsigned long long)lane->last;
    return ADMITTED;
}

/* Number a request, or put it into the backlog behind those that wait. Python's `admit` fails a request that can never
 * be sent. */
static PyObject *core_submit(struct core *self, PyObject *argument)
{
    struct request *request = as_request(argument);
    if (!request)
        return NULL;
    PyObject *backlog = lane_of(self, request->is_query)->backlog;
    int is_dead = self->dead && self->dead != Py_None;
    int is_behind_others = Py_SIZE(backlog) && !is_dead;
    enum admission admission = is_behind_others ? NO_ROOM : assign_number(self, request);
    if (admission == FAILED)
        return NULL;
    if (admission != ADMITTED && PyList_Append(backlog, argument) < 0)
        return NULL;
    if (admission == UNSENDABLE)
        return PyObject_CallMethodObjArgs((PyObject *)self, admit_name, NULL);
    return Py_NewRef(Py_None);
}

/* Submit a request of the asyncio client, after giving it its event loop and its deadline. */
static PyObject *core_submit_timed(struct core *self, PyObject *const *arguments, Py_ssize_t count)
{
    struct request *request = has_arguments(count, 3) ? as_request(arguments[0]) : NULL;
    double deadline_s = request ? PyFloat_AsDouble(arguments[2]) : -1;
    if (deadline_s == -1 && PyErr_Occurred())
        return NULL;
    replace(&request->loop, arguments[1]);
    request->deadline_s = deadline_s;
    return core_submit(self, arguments[0]);
}

/* Number the requests of both backlogs as far as there is room, and remove them from the backlogs. Returns the first
 * request that can never be sent, for Python to fail, or else None. */
static PyObject *core_admit(struct core *self, PyObject *Py_UNUSED(unused))
{
    for (int is_query = 0; is_query < 2; is_query++) {
        PyObject *backlog = lane_of(self, is_query)->backlog;
        enum admission admission = ADMITTED;
        struct request *request = NULL;
        Py_ssize_t admitted_count = 0;
        while (admitted_count < PyList_Size(backlog) && admission == ADMITTED) {
            request = as_request(PyList_GetItem(backlog, admitted_count));
            admission = request ? assign_number(self, request) : FAILED;
            if (admission == ADMITTED)
                admitted_count++;
        }
        if (admission == FAILED)
            return NULL;
        PyObject *unsendable = admission == UNSENDABLE ? Py_NewRef((PyObject *)request) : NULL;
        if (admitted_count && PyList_SetSlice(backlog, 0, admitted_count, NULL) < 0)
            Py_CLEAR(unsendable);
        if (unsendable || PyErr_Occurred())
            return unsendable;
    }
    Py_RETURN_NONE;
}

/* Framing */

/* The cluster keeps each reply until a later command of the client confirms it, but only KEPT_REPLIES_BYTES of replies
 * for one session (`Limits`). Beyond that it refuses the session's commands, and only after they have entered the log, so
 * each attempt takes space there. A session therefore sends further commands only while it expects their replies to fit.
 * IN_FLIGHT_BYTES_MAX bounds the space that a wrong guess wastes, and still fills a leader's largest window. */
enum { KEPT_REPLIES_BYTES = 1 << 20, IN_FLIGHT_BYTES_MAX = 4 << 20, ESTIMATE_DECAY = 32 };

/* Return whether another command may be sent, after those in flight and `count` further ones with `bytes` in all. */
static int has_flight_room(const struct core *self, long long count, long long bytes)
{
    return self->in_flight_bytes + bytes < IN_FLIGHT_BYTES_MAX && (self->in_flight + count) * self->reply_bytes < KEPT_REPLIES_BYTES;
}

/* Update the expected length of a reply. The estimate rises at once, and falls slowly. */
static void note_reply(struct core *self, long long length)
{
    long long padded = (length + 7) & ~7LL;
    long long decayed = self->reply_bytes - self->reply_bytes / ESTIMATE_DECAY;
    self->reply_bytes = padded > decayed ? padded : decayed;
}

static PyObject *core_note_reply(struct core *self, PyObject *argument)
{
    long long length = PyLong_AsLongLong(argument);
    if (length == -1 && PyErr_Occurred())
        return NULL;
    note_reply(self, length);
    Py_RETURN_NONE;
}

static int has_unchecked_key(const struct request *request)
{
    return request->key_type && request->key_type != empty_string;
}

/* Return whether the replica must first be asked about the type of the request's key (key_checks.py), or -1 after a
 * failure.
 *
 * If the replica has accepted that type already, the request's `key_type` is emptied. It is then never checked again,
 * since it may be in a log from now on. */
static int needs_key_check(struct request *request, PyObject *accepted)
{
    if (!has_unchecked_key(request))
        return 0;
    PyObject *pair = Py_BuildValue("(HO)", request->message_id, request->key_type);
    int is_accepted = pair ? PySet_Contains(accepted, pair) : -1;
    Py_XDECREF(pair);
    if (is_accepted > 0)
        replace(&request->key_type, empty_string);
    return is_accepted < 0 ? -1 : !is_accepted;
}

static size_t frame_length(const struct core *self, const struct request *request)
{
    Py_ssize_t caller_bytes = request->is_query ? Py_SIZE(self->caller) : 0;
    return (size_t)(COMMAND_BYTES + Py_SIZE((PyObject *)request) + caller_bytes);
}

static uint8_t *put(uint8_t *at, const void *bytes, Py_ssize_t length)
{
    memcpy(at, bytes, (size_t)length);
    return at + length;
}

/* Write a request's frame, and return its end. A command counts as in flight from here on. */
static uint8_t *put_frame(struct core *self, struct request *request, uint8_t *at)
{
    struct command head = {
        .length = (uint32_t)frame_length(self, request),
        .type = request->is_query ? TYPE_QUERY : TYPE_COMMAND,
        .tag = request->message_id,
        .request = request->number,
        .key_length = (uint16_t)request->key_length,
        .version = request->version,
    };
    memcpy(head.session, PyBytes_AsString(self->id), SESSION_ID_BYTES);
    if (request->is_query) {
        uint32_t caller_bytes = (uint32_t)Py_SIZE(self->caller);
        /* A query has no use for this field, so it gives the length of the caller's name, which follows the body. */
        head.unanswered = caller_bytes ? CALLER_FOLLOWS + caller_bytes : 0;
    } else {
        /* This says that the client has all replies up to `number - unanswered`, so that the cluster can forget them. */
        long long unanswered = (long long)request->number - self->answered;
        head.unanswered = unanswered > 1 ? (uint32_t)unanswered : 1;
        request->in_flight = 1;
        self->in_flight++;
        self->in_flight_bytes += Py_SIZE((PyObject *)request);
        replace(&request->full, empty_string); /* Forget any earlier refusal for a full disk or full memory. */
    }
    at = put(at, &head, sizeof head);
    at = put(at, request->content, Py_SIZE((PyObject *)request));
    if (request->is_query)
        at = put(at, PyBytes_AsString(self->caller), Py_SIZE(self->caller));
    return at;
}

/* Look up a request by its number. Returns NULL without an exception if it was answered meanwhile, on an earlier
 * connection. */
static struct request *pending_request(const struct lane *lane, PyObject *number)
{
    PyObject *request = number ? PyDict_GetItemWithError(lane->pending, number) : NULL;
    return request ? as_request(request) : NULL;
}

/* Mark the keys of the unsent requests as checked, from position `at` up to the first whose key type the replica has
 * yet to accept. */
static void clear_accepted_keys(const struct lane *lane, Py_ssize_t at, PyObject *accepted)
{
    for (int stops = 0; !stops && at < Py_SIZE(lane->unsent); at++) {
        struct request *request = pending_request(lane, PyList_GetItem(lane->unsent, at));
        Py_XINCREF((PyObject *)request); /* The check allocates, so the garbage collector may run. */
        stops = request ? needs_key_check(request, accepted) : PyErr_Occurred() != NULL;
        Py_XDECREF((PyObject *)request);
    }
}

/* Return a new array of the unsent requests that may be sent now, and set `count` to its length.
 *
 * It ends before the first request with an unchecked key, and has NULL for each that was answered meanwhile. Its
 * references are borrowed, so Python must not run before it is freed. `count_max` is lowered if fewer commands may be
 * in flight. */
static struct request **new_sendable(const struct core *self, const struct lane *lane, Py_ssize_t *count_max, Py_ssize_t *count)
{
    /* The limits on what is in flight apply only to commands. A session that is not opened yet is being resumed, and
     * must send all of its requests at once (session_resume.py). */
    int is_limited = lane == &self->commands && self->opened;
    long long taken_count = 0, taken_bytes = 0;
    *count = 0;
    struct request **requests = PyMem_New(struct request *, (size_t)Py_SIZE(lane->unsent));
    if (!requests) {
        PyErr_NoMemory();
        return NULL;
    }
    for (; *count < *count_max && *count < Py_SIZE(lane->unsent); ++*count) {
        struct request *request = pending_request(lane, PyList_GetItem(lane->unsent, *count));
        requests[*count] = request;
        if (!request && PyErr_Occurred())
            break;
        if (request && has_unchecked_key(request))
            break;
        if (!request || !is_limited)
            continue;
        if (!has_flight_room(self, taken_count, taken_bytes)) {
            *count_max = *count;
            break;
        }
        taken_count++;
        taken_bytes += Py_SIZE((PyObject *)request);
    }
    return requests;
}

/* Return a bytes object with the frames of these requests. Items that are NULL are skipped. */
static PyObject *new_frames(struct core *self, struct request *const *requests, Py_ssize_t count)
{
    size_t length = 0;
    for (Py_ssize_t at = 0; at < count; at++)
        if (requests[at])
            length += frame_length(self, requests[at]);
    PyObject *frames = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)length);
    if (!frames)
        return NULL;
    uint8_t *end = (uint8_t *)PyBytes_AsString(frames);
    for (Py_ssize_t at = 0; at < count; at++)
        if (requests[at])
            end = put_frame(self, requests[at], end);
    return frames;
}

/* Return the frames of up to `count_max` unsent requests of one kind, and remove those requests from `unsent`. */
static PyObject *core_frame(struct core *self, PyObject *const *arguments, Py_ssize_t argument_count)
{
    Py_ssize_t count_max = has_arguments(argument_count, 3) ? PyLong_AsSsize_t(arguments[2]) : -1;
    if (count_max == -1 && PyErr_Occurred())
        return NULL;
    int is_query = arguments[0] == Py_True;
    PyObject *accepted = arguments[1]; /* set of the (message id, key type) that have passed the key check */
    struct lane *lane = lane_of(self, is_query);
    if (!self->in_flight)
        self->in_flight_bytes = 0;
    Py_ssize_t count;
    struct request **requests = new_sendable(self, lane, &count_max, &count);
    /* An unchecked key may have ended the array. If the replica has accepted its type by now, more can be sent. */
    if (!PyErr_Occurred() && count < count_max) {
        PyMem_Free(requests);
        clear_accepted_keys(lane, count, accepted);
        requests = PyErr_Occurred() ? NULL : new_sendable(self, lane, &count_max, &count);
    }
    PyObject *frames = !PyErr_Occurred() && has_identity(self) ? new_frames(self, requests, count) : NULL;
    PyMem_Free(requests);
    if (frames && PyList_SetSlice(lane->unsent, 0, count, NULL) < 0)
        Py_CLEAR(frames);
    return frames;
}

/* Receiving */

/* Return whether this is the ordinary case: the final reply to the oldest command, while no command was answered early
 * or waits to be resent. */
static int is_next_reply(const struct core *self, const struct reply *head)
{
    int is_for_oldest = head->request == (uint64_t)self->answered + 1;
    int is_final = head->status != STATUS_SESSION_EXPIRED && head->status != STATUS_WINDOW_EXCEEDED &&
                   head->status != STATUS_OUT_OF_ORDER;
    return is_for_oldest && is_final && self->opened && !PySet_Size(self->early) && !PySet_Size(self->returned) &&
           memcmp(head->session, PyBytes_AsString(self->id), SESSION_ID_BYTES) == 0;
}

/* Update the session's counters for the reply to its oldest command. */
static void count_answered(struct core *self, struct request *request, const struct reply *head)
{
    self->answered++;
    if (request->in_flight) {
        self->in_flight--;
        self->in_flight_bytes -= Py_SIZE((PyObject *)request);
    }
    note_reply(self, head->length);
    request->in_flight = 0;
    if (head->index > self->answered_index ||
        (head->index == self->answered_index && head->ordinal > self->answered_ordinal)) {
        self->answered_index = head->index;
        self->answered_ordinal = head->ordinal;
    }
}

/* Settle the request that a frame answers. Returns 0 with an exception after a failure, and without one to leave the
 * frame to Python. */
static int take_reply(struct core *self, const uint8_t *frame)
{
    struct reply head;
    memcpy(&head, frame, sizeof head);
    int is_query = head.type == TYPE_ANSWER;
    if (!is_query && !is_next_reply(self, &head))
        return 0;
    struct lane *lane = lane_of(self, is_query);
    PyObject *number = PyLong_FromUnsignedLongLong(head.request);
    struct request *request = pending_request(lane, number);
    /* A request with a `settle` function of its own needs a call of Python. */
    int can_settle_here = request && !request->settle && !request->settled;
    PyObject *reply = can_settle_here ? bytes_from(frame, head.length) : NULL;
    /* `callback` is set if an asyncio task awaits the request. That task must be woken. */
    int taken = reply && (!request->callback || PyList_Append(self->woken, (PyObject *)request) == 0);
    if (taken) {
        request->reply = Py_NewRef(reply);
        request->settled = 1;
        self->replies++;
        if (!is_query)
            count_answered(self, request, &head);
        taken = PyDict_DelItem(lane->pending, number) == 0;
    }
    Py_XDECREF(reply);
    Py_XDECREF(number);
    return taken;
}

/* Append an EventFrame for this frame to `events`. `type` is the class EventFrame, whose layout is looked up once and
 * kept in `class`. Returns 0 as `take_reply` does. */
static int take_event(PyObject *events, struct event_frame_class *class, PyObject *type, const uint8_t *frame)
{
    struct event head;
    memcpy(&head, frame, sizeof head);
    if ((uint32_t)EVENT_BYTES + head.key_length + head.audience_length > head.length)
        return 0;
    if (!class->type && !find_event_frame_class(class, type))
        return 0;
    PyObject *event = new_event_frame(class, &head, frame);
    int taken = event && PyList_Append(events, event) == 0;
    Py_XDECREF(event);
    return taken;
}

/* Take the replies, answers and events in the received bytes, from an offset on. Returns the offset of the first frame
 * that is incomplete or needs Python. */
static PyObject *core_take(struct core *self, PyObject *const *arguments, Py_ssize_t count)
{
    Py_buffer data;
    if (!has_arguments(count, 5) || !has_identity(self))
        return NULL;
    size_t at = PyLong_AsSize_t(arguments[1]);
    if (PyErr_Occurred() || PyObject_GetBuffer(arguments[0], &data, PyBUF_SIMPLE) < 0)
        return NULL;
    PyObject *events = arguments[2], *event_frame_type = arguments[3];
    struct event_frame_class class = {.position_class = arguments[4]};
    size_t end = (size_t)data.len;
    while (self->connected_now && at <= end && end - at >= EVENT_BYTES) {
        const uint8_t *frame = (const uint8_t *)data.buf + at;
        struct { uint32_t length; uint16_t type, tag; } head;
        memcpy(&head, frame, sizeof head);
        int is_reply = (head.type == TYPE_REPLY || head.type == TYPE_ANSWER) && head.length >= REPLY_BYTES;
        if (head.length > end - at || !(is_reply || head.type == TYPE_EVENT))
            break;
        int taken = is_reply ? take_reply(self, frame) : take_event(events, &class, event_frame_type, frame);
        if (!taken)
            break;
        at += head.length;
    }
    PyBuffer_Release(&data);
    return PyErr_Occurred() ? NULL : PyLong_FromSize_t(at);
}

#define MEMBER(name, field, type, flags) {name, type, offsetof(struct core, field), flags, NULL}

static PyMemberDef members[] = {
    MEMBER("id", id, T_OBJECT_EX, 0),
    MEMBER("caller", caller, T_OBJECT_EX, 0),
    MEMBER("dead", dead, T_OBJECT_EX, 0),
    MEMBER("window", window, T_LONGLONG, 0),
    MEMBER("limit", limit, T_LONGLONG, 0),
    MEMBER("frame_bytes_max", frame_bytes_max, T_LONGLONG, 0),
    MEMBER("state", state, T_OBJECT_EX, READONLY),
    MEMBER("opened", opened, T_BOOL, READONLY),
    MEMBER("is_unconfirmed", is_unconfirmed, T_BOOL, READONLY),
    MEMBER("connected_now", connected_now, T_BOOL, 0),
    MEMBER("last_request", commands.last, T_LONGLONG, 0),
    MEMBER("answered", answered, T_LONGLONG, 0),
    MEMBER("replies", replies, T_LONGLONG, 0),
    MEMBER("woken", woken, T_OBJECT_EX, READONLY),
    MEMBER("_key_bytes_max", key_bytes_max, T_LONGLONG, 0),
    MEMBER("_answered_index", answered_index, T_ULONGLONG, 0),
    MEMBER("_answered_ordinal", answered_ordinal, T_UINT, 0),
    MEMBER("_in_flight", in_flight, T_LONGLONG, 0),
    MEMBER("_in_flight_bytes", in_flight_bytes, T_LONGLONG, 0),
    MEMBER("_early", early, T_OBJECT_EX, READONLY),
    MEMBER("_returned", returned, T_OBJECT_EX, READONLY),
    MEMBER("_backlog", commands.backlog, T_OBJECT_EX, READONLY),
    MEMBER("_commands", commands.pending, T_OBJECT_EX, READONLY),
    MEMBER("_unsent", commands.unsent, T_OBJECT_EX, READONLY),
    MEMBER("_query_backlog", queries.backlog, T_OBJECT_EX, READONLY),
    MEMBER("_queries", queries.pending, T_OBJECT_EX, READONLY),
    MEMBER("_unsent_queries", queries.unsent, T_OBJECT_EX, READONLY),
    MEMBER("_last_query", queries.last, T_LONGLONG, 0),
    {0},
};

static PyMethodDef methods[] = {
    {"submit", (PyCFunction)core_submit, METH_O, "(request): number it, or add it to the backlog."},
    {"submit_timed", FASTCALL(core_submit_timed), "(request, loop, deadline_s): set these two fields, and submit it."},
    {"_swap_state", FASTCALL(core_swap_state),
     "(expected, state, opened, is_unconfirmed): set these three fields at once. Returns False, and changes nothing, if the "
     "state is not the expected one."},
    {"_admit", (PyCFunction)core_admit, METH_NOARGS,
     "Number the backlog as far as there is room. Stops at a request that can never be sent, and returns it."},
    {"_frame", FASTCALL(core_frame),
     "(is_query, accepted key types, count): the frames of that many unsent requests, up to one that needs a key check "
     "or finds too much in flight."},
    {"_note_reply", (PyCFunction)core_note_reply, METH_O, "(length): a reply of this length was taken without `_take`."},
    {"_take", FASTCALL(core_take),
     "(data, offset, events, EventFrame, class of the positions): take replies, and append events to the list. Returns "
     "the offset of the first frame that is incomplete or left to Python."},
    {0},
};

static PyType_Slot slots[] = {
    {Py_tp_new, core_new}, {Py_tp_dealloc, core_dealloc}, {Py_tp_traverse, core_traverse},
    {Py_tp_members, members}, {Py_tp_methods, methods},         {0, NULL},
};

static PyType_Spec spec = {"leftfold.actors._native.SessionCore", sizeof(struct core), 0,
                           Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_GC | Py_TPFLAGS_BASETYPE, slots};

int add_client(PyObject *module)
{
    PyObject *type = PyType_FromSpec(&spec);
    int added = type && PyModule_AddType(module, (PyTypeObject *)type) == 0;
    Py_XDECREF(type);
    return added && (empty_string = PyUnicode_InternFromString("")) && (admit_name = PyUnicode_InternFromString("admit")) &&
           add_request(module) && add_subscriptions(module);
}
