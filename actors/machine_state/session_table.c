/* Implements the Python object for the table of sessions (sessions.h), which sessions.py wraps.
 *
 * A *session* numbers a client's requests, and keeps the replies that the client may not have received, so that a
 * request which is sent again is answered without running twice. A session *expires* after a time of silence. One that
 * is marked *evictable* may also be removed earlier, when the table is full.
 *
 * It opens, closes, expires and evicts sessions, and lists and restores them for a snapshot. The hot path does not
 * come here: machine/command_loop.c and machine/execution.c admit requests and keep replies in the table directly.
 *
 * It also *erases* kept replies, when they are too old to keep or take too much memory. An erased reply keeps its
 * slot, so a repeated request is still not applied again. Its result is replaced by a text which says that the
 * answer is gone.
 */
#include "objects.h"
#include "operating_system.h"

static struct sessions_object *as_sessions(PyObject *self) { return (struct sessions_object *)self; }

static PyObject *sessions_new(PyTypeObject *type, PyObject *arguments, PyObject *names)
{
    (void)names;
    unsigned long long sessions_max;
    long long timeout_ns;
    if (!PyArg_ParseTuple(arguments, "KL", &sessions_max, &timeout_ns))
        return NULL;
    struct sessions_object *sessions = new_instance(type);
    if (!sessions)
        return NULL;
    sessions->sessions_max = sessions_max;
    sessions->timeout_ns = timeout_ns;
    if (!fill_randomly(sessions->table.key, sizeof sessions->table.key)) {
        PyErr_SetFromErrno(PyExc_OSError);
        Py_DECREF((PyObject *)sessions);
        return NULL;
    }
    return (PyObject *)sessions;
}

static void expire(struct sessions_object *sessions, int64_t clock_ns) { sessions_expire(&sessions->table, sessions->timeout_ns, clock_ns); }

static PyObject *sessions_expire_all(PyObject *self, PyObject *clock)
{
    int64_t clock_ns = PyLong_AsLongLong(clock);
    if (clock_ns == -1 && PyErr_Occurred())
        return NULL;
    expire(as_sessions(self), clock_ns);
    Py_RETURN_NONE;
}

/* Return whether a reply is from the entry `index` or earlier, is longer than this, and is not a failure. */
static int is_erasable(const uint8_t *slot, uint64_t index, size_t longer_than)
{
    struct reply reply;
    memcpy(&reply, slot, sizeof reply);
    return reply.index <= index && reply.length > longer_than && reply.status != STATUS_FAILED;
}

/* Append the erased form of a reply to a queue. Returns 0 if there is no memory. */
static int append_erased(struct fifo *replies, const uint8_t *slot, const char *text, size_t text_bytes)
{
    struct reply reply;
    memcpy(&reply, slot, sizeof reply);
    reply.length = (uint32_t)(REPLY_BYTES + text_bytes);
    reply.tag = reply.version = 0;
    if (reply.status == STATUS_OK)
        reply.status = STATUS_ANSWER_FORGOTTEN;
    size_t padded = slot_padded(reply.length);
    uint8_t *room = fifo_room(replies, padded);
    if (!room)
        return 0;
    memset(room, 0, padded);
    memcpy(room, &reply, sizeof reply);
    memcpy(room + REPLY_BYTES, text, text_bytes);
    fifo_grow(replies, padded);
    return 1;
}

/* Replace a session's replies with `erased`, which is left empty. If the session's buffer has the minimum size and the
 * new replies fit, they are copied into it. That is so for most sessions, and saves an allocation for each. The buffer
 * is zeroed first, so that nothing of the old replies stays in it. */
static void replace_replies(struct fifo *replies, struct fifo *erased)
{
    if (erased->end > replies->capacity || replies->capacity > FIFO_BYTES_MIN) {
        fifo_free(replies);
        *replies = *erased;
        *erased = (struct fifo){0};
        return;
    }
    memset(replies->bytes, 0, replies->capacity);
    memcpy(replies->bytes, erased->bytes, erased->end);
    replies->start = 0;
    replies->end = erased->end;
    fifo_truncate(erased, 0, 0);
}

/* Erase, in all sessions, the replies that `is_erasable` selects. An erased reply has another length, so each session's
 * replies are rewritten into a scratch queue, which then replaces them. Returns 0 with an exception. */
static int erase_replies(struct sessions *table, uint64_t index, size_t longer_than, const char *text, size_t text_bytes)
{
    struct fifo erased = {0};
    int is_ok = 1;
    for (struct session *session = table->first; is_ok && session; session = session->after) {
        struct fifo *replies = &session->replies;
        if (fifo_bytes(replies) <= longer_than)
            continue;
        for (size_t at = replies->start; is_ok && at < replies->end;) {
            const uint8_t *slot = replies->bytes + at;
            size_t length = slot_padded(slot_length(slot));
            is_ok = is_erasable(slot, index, longer_than) ? append_erased(&erased, slot, text, text_bytes)
                                                          : fifo_append(&erased, slot, length);
            at += length;
        }
        if (is_ok && erased.count)
            replace_replies(replies, &erased);
    }
    fifo_free(&erased);
    if (!is_ok)
        PyErr_NoMemory();
    return is_ok;
}

static PyObject *sessions_erase_replies(PyObject *self, PyObject *arguments)
{
    unsigned long long index;
    const char *text;
    Py_ssize_t text_bytes;
    if (!PyArg_ParseTuple(arguments, "Ky#", &index, &text, &text_bytes))
        return NULL;
    return erase_replies(&as_sessions(self)->table, index, 0, text, (size_t)text_bytes) ? Py_NewRef(Py_None) : NULL;
}

/* The total size of the large replies that could be erased, and the first and the last entry that they are from. */
struct large_replies {
    uint64_t bytes, first_index, last_index;
};

static struct large_replies find_large_replies(const struct sessions *table)
{
    struct large_replies found = {.first_index = UINT64_MAX};
    for (const struct session *each = table->first; each; each = each->after) {
        const struct fifo *replies = &each->replies;
        if (fifo_bytes(replies) <= SMALL_SLOT_BYTES_MAX || has_expired(table, each))
            continue;
        struct reply reply;
        for (size_t at = replies->start; at < replies->end; at += slot_padded(reply.length)) {
            memcpy(&reply, replies->bytes + at, sizeof reply);
            if (!is_erasable(replies->bytes + at, UINT64_MAX, SMALL_SLOT_BYTES_MAX))
                continue;
            found.bytes += reply.length;
            found.first_index = reply.index < found.first_index ? reply.index : found.first_index;
            found.last_index = reply.index > found.last_index ? reply.index : found.last_index;
        }
    }
    return found;
}

/* Count a large reply of this length, and erase the oldest large replies while all together exceed `bytes_max`.
 *
 * `large_replies_bytes` is only an upper bound, since it does not fall when a reply is dropped, and it differs between
 * replicas. So it only decides when to count exactly. What is erased follows from that exact count, and so is the same
 * on every replica. */
int count_large_reply(struct sessions_object *sessions, size_t length, uint64_t bytes_max)
{
    static const char text[] = "the command was applied, but its large reply has made way for newer ones";
    sessions->large_replies_bytes += length;
    while (sessions->large_replies_bytes > bytes_max) {
        struct large_replies found = find_large_replies(&sessions->table);
        sessions->large_replies_bytes = found.bytes;
        if (found.bytes <= bytes_max)
            break;
        /* Erase the large replies from the first quarter of the entries that have any. That usually leaves room for
         * many replies before the next count. */
        uint64_t index = found.first_index + (found.last_index - found.first_index) / 4;
        if (!erase_replies(&sessions->table, index, SMALL_SLOT_BYTES_MAX, text, sizeof text - 1))
            return 0;
    }
    return 1;
}

/* Open a session, or resume one. Returns the number of its last request, -1 if another caller has opened it, or None
 * if the table is full. `reserve` is the number of sessions by which the table may exceed `sessions_max` for this one. */
static PyObject *sessions_open(PyObject *self, PyObject *arguments)
{
    struct sessions_object *sessions = as_sessions(self);
    PyObject *id_object;
    long long clock_ns;
    const char *caller = "";
    Py_ssize_t caller_bytes = 0;
    unsigned long long reserve = 0;
    if (!PyArg_ParseTuple(arguments, "OL|y#K", &id_object, &clock_ns, &caller, &caller_bytes, &reserve))
        return NULL;
    const uint8_t *id = id_of(id_object);
    if (!id)
        return NULL;
    expire(sessions, clock_ns);
    struct session *session = sessions_find(&sessions->table, id);
    if (session) {
        if (session->caller_bytes != (size_t)caller_bytes ||
            (caller_bytes && memcmp(session->caller, caller, session->caller_bytes) != 0))
            return PyLong_FromLong(-1);
        sessions_touch(&sessions->table, session, clock_ns);
    } else {
        if (sessions->table.count >= sessions->sessions_max + reserve)
            Py_RETURN_NONE;
        session = sessions_add(&sessions->table, id, clock_ns);
        if (!session || !session_set_caller(session, caller, (size_t)caller_bytes))
            return PyErr_NoMemory();
    }
    return PyLong_FromUnsignedLongLong(session->last);
}

static PyObject *sessions_close(PyObject *self, PyObject *id_object)
{
    const uint8_t *id = id_of(id_object);
    if (!id)
        return NULL;
    struct session *session = sessions_find(&as_sessions(self)->table, id);
    if (session)
        sessions_remove(&as_sessions(self)->table, session);
    Py_RETURN_NONE;
}

static PyObject *sessions_mark_evictable(PyObject *self, PyObject *arguments)
{
    PyObject *id_object;
    unsigned long long opened_index;
    if (!PyArg_ParseTuple(arguments, "OK", &id_object, &opened_index))
        return NULL;
    const uint8_t *id = id_of(id_object);
    if (!id)
        return NULL;
    struct session *session = sessions_find(&as_sessions(self)->table, id);
    if (!session)
        return PyErr_Format(PyExc_ValueError, "an evictable session is missing");
    sessions_set_evictable(&as_sessions(self)->table, session, opened_index);
    Py_RETURN_NONE;
}

/* If the table is full, evict the evictable session that has been idle longest. Returns the index of the entry that
 * opened it, or 0 if none was evicted. */
static PyObject *sessions_make_room(PyObject *self, PyObject *Py_UNUSED(unused))
{
    struct sessions *table = &as_sessions(self)->table;
    if (table->count < as_sessions(self)->sessions_max || !table->idlest)
        return PyLong_FromLong(0);
    uint64_t opened_index = table->idlest->opened_index;
    sessions_remove(table, table->idlest);
    return PyLong_FromUnsignedLongLong(opened_index);
}

static PyObject *sessions_evictable(PyObject *self, PyObject *Py_UNUSED(unused))
{
    const struct sessions *table = &as_sessions(self)->table;
    PyObject *list = PyList_New(0);
    for (const struct session *each = table->idlest; list && each; each = each->busier) {
        if (has_expired(table, each))
            continue;
        PyObject *new_row = Py_BuildValue("y#K", each->id, (Py_ssize_t)SESSION_ID_BYTES, (unsigned long long)each->opened_index);
        if (!new_row || PyList_Append(list, new_row) < 0)
            Py_CLEAR(list);
        Py_XDECREF(new_row);
    }
    return list;
}

static PyObject *sessions_evictable_count(PyObject *self, void *Py_UNUSED(unused))
{
    return PyLong_FromSize_t(as_sessions(self)->table.evictable_count);
}

static int sessions_contains(PyObject *self, PyObject *id_object)
{
    const uint8_t *id = id_of(id_object);
    return id ? sessions_find(&as_sessions(self)->table, id) != NULL : -1;
}

static PyObject *sessions_find_one(PyObject *self, PyObject *id_object)
{
    const uint8_t *id = id_of(id_object);
    if (!id)
        return NULL;
    struct session *session = sessions_find(&as_sessions(self)->table, id);
    if (!session)
        Py_RETURN_NONE;
    PyObject *new_replies = fifo_list(&session->replies);
    if (!new_replies)
        return NULL;
    return Py_BuildValue("y#KKLNy#", session->id, (Py_ssize_t)SESSION_ID_BYTES, (unsigned long long)session->last,
                         (unsigned long long)session->floor, (long long)session->active_ns, new_replies,
                         session->caller ? session->caller : "", (Py_ssize_t)session->caller_bytes);
}

static PyObject *sessions_ids(PyObject *self, PyObject *unused)
{
    (void)unused;
    PyObject *list = PyList_New(0);
    for (struct session *each = as_sessions(self)->table.first; list && each; each = each->after) {
        if (has_expired(&as_sessions(self)->table, each))
            continue;
        PyObject *new_id = bytes_from(each->id, SESSION_ID_BYTES);
        if (!new_id || PyList_Append(list, new_id) < 0)
            Py_CLEAR(list);
        Py_XDECREF(new_id);
    }
    return list;
}

static int restore_replies(struct session *session, PyObject *replies)
{
    for (Py_ssize_t at = 0; at < PyList_Size(replies); at++) {
        size_t length;
        const uint8_t *slot = slot_of(PyList_GetItem(replies, at), REPLY_BYTES, &length);
        if (!slot || !fifo_append(&session->replies, slot, length))
            return 0;
    }
    return 1;
}

/* Add a session from a snapshot. It has one reply for each request above `floor`, up to `last`. */
static PyObject *sessions_restore(PyObject *self, PyObject *arguments)
{
    struct sessions *table = &as_sessions(self)->table;
    PyObject *id_object, *replies;
    unsigned long long last, floor;
    long long active_ns;
    const char *caller = "";
    Py_ssize_t caller_bytes = 0;
    if (!PyArg_ParseTuple(arguments, "OKKLO!|y#", &id_object, &last, &floor, &active_ns, &PyList_Type, &replies,
                          &caller, &caller_bytes))
        return NULL;
    const uint8_t *id = id_of(id_object);
    if (!id)
        return NULL;
    if (sessions_find(table, id) || floor > last || (uint64_t)PyList_Size(replies) != last - floor) {
        PyErr_SetString(PyExc_ValueError, "a session is duplicated, or its replies do not match its request numbers");
        return NULL;
    }
    struct session *session = sessions_add(table, id, active_ns);
    if (!session || !session_set_caller(session, caller, (size_t)caller_bytes))
        return PyErr_NoMemory();
    session->last = last;
    session->floor = floor;
    if (!restore_replies(session, replies)) {
        sessions_remove(table, session);
        return NULL;
    }
    as_sessions(self)->large_replies_bytes += fifo_bytes(&session->replies);
    Py_RETURN_NONE;
}

static PyObject *sessions_next_check(PyObject *self, void *unused)
{
    (void)unused;
    struct session *oldest = sessions_oldest(&as_sessions(self)->table);
    if (!oldest)
        Py_RETURN_NONE;
    return PyLong_FromLongLong(session_expiry_ns(oldest, as_sessions(self)->timeout_ns));
}

static PyObject *sessions_caller(PyObject *self, void *unused)
{
    (void)unused;
    const struct session *current = as_sessions(self)->table.current;
    if (!current || !current->caller)
        Py_RETURN_NONE;
    return PyUnicode_FromStringAndSize(current->caller, (Py_ssize_t)current->caller_bytes);
}

/* The exact number of bytes allocated for the sessions. */
static PyObject *sessions_memory(PyObject *self, void *unused)
{
    (void)unused;
    const struct sessions *table = &as_sessions(self)->table;
    size_t bytes = table->capacity * sizeof *table->buckets;
    for (const struct session *each = table->first; each; each = each->after)
        bytes += sizeof *each + each->replies.capacity + each->caller_bytes;
    return PyLong_FromSize_t(bytes);
}

static Py_ssize_t sessions_count(PyObject *self) { return (Py_ssize_t)as_sessions(self)->table.count; }

static void sessions_dealloc(PyObject *self)
{
    sessions_free(&as_sessions(self)->table);
    end_instance(self);
}

static PyMethodDef methods[] = {
    {"open", sessions_open, METH_VARARGS, "(id, clock_ns, caller, reserve): the last request applied; None if there are too many, -1 if it is another's."},
    {"close", sessions_close, METH_O, "Forget a session; closing twice is harmless."},
    {"expire", sessions_expire_all, METH_O, "Forget every session that was silent for the timeout."},
    {"set_evictable", sessions_mark_evictable, METH_VARARGS, "(id, opened_index): see sessions.h; ValueError."},
    {"make_room", sessions_make_room, METH_NOARGS, "Evict a session if the table is full. Returns its opened_index, or 0."},
    {"evictable", sessions_evictable, METH_NOARGS, "(id, opened_index) of each evictable session, the longest idle first."},
    {"erase_replies", sessions_erase_replies, METH_VARARGS, "(index, text): see sessions.py."},
    {"find", sessions_find_one, METH_O, "(id, last, floor, active_ns, replies, caller), or None."},
    {"ids", sessions_ids, METH_NOARGS, "The ids, in order of opening."},
    {"restore", sessions_restore, METH_VARARGS, "Add a result of `find`, in order of opening; ValueError."},
    {NULL, NULL, 0, NULL},
};

static PyGetSetDef properties[] = {
    {"caller", sessions_caller, NULL, "The caller of the current command's session; None if it has none.", NULL},
    {"evictable_count", sessions_evictable_count, NULL, "How many of the sessions are evictable.", NULL},
    {"memory_bytes", sessions_memory, NULL, "The memory used by all sessions, including their replies.", NULL},
    {"next_check_ns", sessions_next_check, NULL, "The session clock at which one may expire; None if never.", NULL},
    {NULL, NULL, NULL, NULL, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "(sessions_max, timeout_ns): the session table; see sessions.py."},
    {Py_tp_new, sessions_new},
    {Py_tp_dealloc, sessions_dealloc},
    {Py_tp_methods, methods},
    {Py_tp_getset, properties},
    {Py_sq_contains, sessions_contains},
    {Py_sq_length, sessions_count},
    {0, NULL},
};

/* A handler that copies its context fails with this name, so it is part of a reply and must not change. */
PyTypeObject *sessions_type;
PyType_Spec sessions_spec = {
    .name = "leftfold.actors._fold.Sessions",
    .basicsize = sizeof(struct sessions_object),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = parts,
};
