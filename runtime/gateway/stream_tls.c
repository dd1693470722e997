/* stream_tls: recv and send through TLS, for the gateway's sockets. It implements `struct tls` of
 * stream.h.
 *
 * The *engine* (TlsEngine in tls.py) is Python's `ssl`, working in memory, so leftfold links no
 * library for TLS. This file moves the encrypted bytes between the engine and the socket, and runs
 * no bytecode for a message. A receive or a send of up to CHUNK_BYTES is one system call, as it is
 * without TLS. OpenSSL on the socket itself would make two for each record that it reads.
 *
 * Memory is bounded: about one chunk waits to be decrypted, and one to be sent.
 *
 * A stream is TLS_NEW, TLS_SHAKING during the handshake, TLS_OPEN, and TLS_OVER after a failure or its end. A *record*
 * is the unit that TLS encrypts, and an *alert* is the record that tells the other side why the connection ends.
 *
 * cffi has released the GIL, so each function of `struct tls` takes it.
 *
 * Results follow recv and send: a count, or -1 with errno. EPROTO means that TLS has failed, and
 * EINTR that there was progress but no data yet, so that the caller should call again.
 */
#include <Python.h>

#include "stream.h"
#include <errno.h>

enum { CHUNK_BYTES = 4 * TLS_RECORD_BYTES };
enum { ALERT_RECORD = 0x15, HANDSHAKE_RECORD = 0x16 };  /* the first byte of a connection */

struct tls_stream {
    struct tls tls;
    int fd;
    int has_received;
    int has_buffered;         /* the engine may have data without any further input */
    int has_ended;            /* the other side has said that nothing follows */
    PyObject *engine;
    PyObject *incoming;       /* the engine's input */
    PyObject *decrypt, *encrypt, *put_incoming, *take_outgoing;
    PyObject *unsent;         /* encrypted bytes, or NULL */
    Py_ssize_t unsent_at;     /* how many of them the socket has taken */
    uint64_t encrypted_bytes; /* of data that is encrypted, but not yet reported as sent */
};

static PyObject *want_read_error, *pending_name;

static int fail_with(int error)
{
    errno = error;
    return -1;
}

/* Call a method of the engine with these bytes. */
static PyObject *call_with_bytes(PyObject *method, const uint8_t *bytes, uint64_t length)
{
    PyObject *view = PyMemoryView_FromMemory((char *)bytes, (Py_ssize_t)length, PyBUF_READ);
    if (!view)
        return NULL;
    PyObject *result = PyObject_CallOneArg(method, view);
    Py_DECREF(view);
    return result;
}

/* Consume the result of a call that returns a count. -1: the call has raised an exception. */
static int64_t count_of(PyObject *result)
{
    if (!result)
        return -1;
    int64_t count = PyLong_AsLongLong(result);
    Py_DECREF(result);
    return count;
}

/* --- to the socket */

/* Move the engine's output to `unsent`. Returns 0, or -1 with an exception. */
static int collect_output(struct tls_stream *stream)
{
    PyObject *output = PyObject_CallNoArgs(stream->take_outgoing);
    if (!output)
        return -1;
    if (stream->unsent)
        PyBytes_ConcatAndDel(&stream->unsent, output);
    else
        stream->unsent = output;
    return stream->unsent ? 0 : -1;
}

/* Send the encrypted bytes that wait. Returns 0 once nothing is left, or -1 with errno set. */
static int send_unsent(struct tls_stream *stream)
{
    while (stream->unsent && stream->unsent_at < PyBytes_GET_SIZE(stream->unsent)) {
        const char *rest = PyBytes_AS_STRING(stream->unsent) + stream->unsent_at;
        size_t rest_bytes = (size_t)(PyBytes_GET_SIZE(stream->unsent) - stream->unsent_at);
        ssize_t sent = send(stream->fd, rest, rest_bytes, MSG_DONTWAIT | MSG_NOSIGNAL);
        if (sent >= 0)
            stream->unsent_at += sent;
        else if (errno != EINTR)
            return -1;
    }
    Py_CLEAR(stream->unsent);
    stream->unsent_at = 0;
    return 0;
}

/* Send the engine's alert, which is the last that it writes. */
static void send_alert(struct tls_stream *stream)
{
    stream->tls.state = TLS_OVER;
    if (collect_output(stream) == 0)
        send_unsent(stream);
    PyErr_Clear();
}

/* The engine has raised an exception: keep that as the reason, and tell the other side. */
static int fail_with_exception(struct tls_stream *stream)
{
    PyObject *failure = PyErr_GetRaisedException();
    if (PyObject_SetAttrString(stream->engine, "failure", failure) < 0)
        PyErr_Clear();
    Py_DECREF(failure);
    send_alert(stream);
    return fail_with(EPROTO);
}

static int encrypt_chunk(struct tls_stream *stream, const uint8_t *from, uint64_t bytes)
{
    int64_t taken = count_of(call_with_bytes(stream->encrypt, from, Py_MIN(bytes, CHUNK_BYTES)));
    if (taken < 0 || collect_output(stream) < 0)
        return fail_with_exception(stream);
    stream->encrypted_bytes = (uint64_t)taken;
    return 0;
}

/* Encrypt and send, a chunk at a time. A chunk's data is reported as sent only once the socket has
 * taken all its encrypted bytes, which may be in a later call. */
static int64_t send_data(struct tls_stream *stream, const uint8_t *from, uint64_t bytes)
{
    if (stream->tls.state != TLS_OPEN)
        return fail_with(stream->tls.state == TLS_OVER ? EPIPE : EAGAIN);
    uint64_t total = 0;
    while (send_unsent(stream) == 0) {
        total += stream->encrypted_bytes;
        stream->encrypted_bytes = 0;
        if (total >= bytes)
            return (int64_t)total;
        if (encrypt_chunk(stream, from + total, bytes - total) < 0)
            break;
    }
    return total ? (int64_t)total : -1;
}

/* --- from the socket */

/* Read at most `limit` bytes, and give them to the engine. Returns like recv. */
static int64_t feed(struct tls_stream *stream, uint64_t limit)
{
    uint8_t bytes[CHUNK_BYTES];
    ssize_t got = recv(stream->fd, bytes, limit, MSG_DONTWAIT);
    if (got <= 0)
        return got;
    if (!stream->has_received && bytes[0] != HANDSHAKE_RECORD && bytes[0] != ALERT_RECORD) {
        stream->tls.state = TLS_OVER; /* the other side does not speak TLS, so send it no alert */
        return fail_with(EPROTO);
    }
    stream->has_received = 1;
    if (count_of(call_with_bytes(stream->put_incoming, bytes, (uint64_t)got)) < 0)
        return fail_with_exception(stream);
    return got;
}

/* Advance the handshake by one read. Returns 1 once it is complete, 0 if the other side has closed,
 * and else -1 with errno. */
static int64_t step_handshake(struct tls_stream *stream)
{
    if (send_unsent(stream) < 0 && errno != EAGAIN)
        return -1;
    int64_t got = feed(stream, TLS_RECORD_BYTES);
    int is_waiting = got < 0 && errno == EAGAIN;
    /* The side that has dialed begins without any input. */
    int may_begin = is_waiting && stream->tls.state == TLS_NEW;
    if (got <= 0 && !may_begin)
        return got;
    PyObject *result = PyObject_CallMethod(stream->engine, "shake_hands", NULL);
    int64_t is_complete = count_of(result);
    if (is_complete < 0 || collect_output(stream) < 0)
        return fail_with_exception(stream);
    stream->tls.state = is_complete ? TLS_OPEN : TLS_SHAKING;
    stream->has_buffered = (int)is_complete;
    send_unsent(stream); /* If it fails, so does the next call. */
    return is_complete ? 1 : fail_with(EINTR);
}

/* Decrypt one record, or as much of it as fits. -1: the engine has raised an exception. */
static int64_t decrypt_record(struct tls_stream *stream, uint8_t *to, uint64_t room)
{
    PyObject *view = PyMemoryView_FromMemory((char *)to, (Py_ssize_t)room, PyBUF_WRITE);
    if (!view)
        return -1;
    /* This is `SSLObject.read(0, view)`. With a buffer, the length 0 means as much as the buffer holds. */
    PyObject *arguments[] = {Py_GetConstantBorrowed(Py_CONSTANT_ZERO), view};
    int64_t got = count_of(PyObject_Vectorcall(stream->decrypt, arguments, 2, NULL));
    Py_DECREF(view);
    return got;
}

/* Decrypt until the engine needs input or the room is used up. Returns the bytes. */
static uint64_t decrypt_buffered(struct tls_stream *stream, uint8_t *to, uint64_t room)
{
    uint64_t total = 0;
    stream->has_buffered = 1;
    while (stream->has_buffered && total < room) {
        int64_t got = decrypt_record(stream, to + total, room - total);
        if (got <= 0) {
            stream->has_buffered = 0;
            stream->has_ended = got == 0;
            break;
        }
        total += (uint64_t)got;
        /* Ask whether input is left, which is cheaper than the exception that a read without input
         * raises. */
        if (total < room)
            stream->has_buffered = count_of(PyObject_GetAttr(stream->incoming, pending_name)) > 0;
    }
    if (PyErr_ExceptionMatches(want_read_error))
        PyErr_Clear();
    else if (PyErr_Occurred())
        fail_with_exception(stream);
    return total;
}

/* How much may be read, so that its data fits the room even if it completes an earlier record. */
static uint64_t feed_limit(uint64_t room)
{
    if (room < TLS_ROOM_BYTES_MIN)
        return TLS_RECORD_BYTES;
    return Py_MIN(room - TLS_RECORD_BYTES, CHUNK_BYTES);
}

/* Receive and decrypt, after any step of the handshake. The socket is read only if the engine holds
 * nothing more. `*is_drained` says that another call would find nothing. */
static int64_t receive_data(struct tls_stream *stream, uint8_t *to, uint64_t room, int *is_drained)
{
    int is_socket_empty = 0;
    uint64_t total = 0;
    if (stream_is_shaking(&stream->tls)) {
        int64_t result = step_handshake(stream);
        if (result <= 0)
            return result;
    }
    if (stream->tls.state == TLS_OPEN && !stream->has_ended) {
        if (!stream->has_buffered) {
            uint64_t limit = feed_limit(room);
            int64_t got = feed(stream, limit);
            if (got <= 0)
                return got;
            is_socket_empty = (uint64_t)got < limit;
        }
        total = decrypt_buffered(stream, to, room);
    }
    int is_over = stream->tls.state == TLS_OVER;
    /* After data, the next call reports an end or a failure. */
    *is_drained = is_socket_empty && !stream->has_buffered && !stream->has_ended && !is_over;
    if (total || stream->has_ended)
        return (int64_t)total;
    return fail_with(is_over ? EPROTO : EINTR);
}

/* --- the functions of `struct tls` */

static void release_gil(PyGILState_STATE gil)
{
    int error = errno;
    PyGILState_Release(gil);
    errno = error;
}

static int64_t tls_shake_hands(struct tls *tls)
{
    PyGILState_STATE gil = PyGILState_Ensure();
    int64_t result = step_handshake((struct tls_stream *)tls);
    release_gil(gil);
    return result;
}

static int64_t tls_receive(struct tls *tls, uint8_t *to, uint64_t room, int *is_drained)
{
    PyGILState_STATE gil = PyGILState_Ensure();
    int64_t result = receive_data((struct tls_stream *)tls, to, room, is_drained);
    release_gil(gil);
    return result;
}

static int64_t tls_send(struct tls *tls, const uint8_t *from, uint64_t bytes)
{
    PyGILState_STATE gil = PyGILState_Ensure();
    int64_t result = send_data((struct tls_stream *)tls, from, bytes);
    release_gil(gil);
    return result;
}

static int tls_flush(struct tls *tls)
{
    PyGILState_STATE gil = PyGILState_Ensure();
    int result = send_unsent((struct tls_stream *)tls);
    release_gil(gil);
    return result;
}

static void tls_end(struct tls *tls)
{
    if (tls->state != TLS_OPEN) {
        tls->state = TLS_OVER;
        return;
    }
    struct tls_stream *stream = (struct tls_stream *)tls;
    PyGILState_STATE gil = PyGILState_Ensure();
    Py_XDECREF(PyObject_CallMethod(stream->engine, "end", NULL));
    PyErr_Clear();
    send_alert(stream);
    release_gil(gil);
}

static void tls_free(struct tls *tls)
{
    struct tls_stream *stream = (struct tls_stream *)tls;
    PyGILState_STATE gil = PyGILState_Ensure();
    Py_XDECREF(stream->unsent);
    Py_XDECREF(stream->decrypt);
    Py_XDECREF(stream->encrypt);
    Py_XDECREF(stream->put_incoming);
    Py_XDECREF(stream->take_outgoing);
    Py_XDECREF(stream->incoming);
    Py_XDECREF(stream->engine);
    release_gil(gil);
    free(stream);
}

/* Look up what every message needs. Returns 0, or -1 with an exception. */
static int bind_engine(struct tls_stream *stream, PyObject *engine)
{
    if (!pending_name)
        pending_name = PyUnicode_InternFromString("pending");
    if (pending_name && !want_read_error)
        want_read_error = PyImport_ImportModuleAttrString("ssl", "SSLWantReadError");
    if (!want_read_error)
        return -1;
    stream->engine = Py_NewRef(engine);
    const struct { const char *name; PyObject **value; } attributes[] = {
        {"incoming", &stream->incoming},
        {"decrypt", &stream->decrypt},
        {"encrypt", &stream->encrypt},
        {"put_incoming", &stream->put_incoming},
        {"take_outgoing", &stream->take_outgoing},
    };
    for (size_t at = 0; at < Py_ARRAY_LENGTH(attributes); at++) {
        *attributes[at].value = PyObject_GetAttrString(engine, attributes[at].name);
        if (!*attributes[at].value)
            return -1;
    }
    return 0;
}

struct tls *tls_new(int fd, uintptr_t engine)
{
    struct tls_stream *stream = calloc(1, sizeof *stream);
    if (!stream)
        return NULL;
    stream->fd = fd;
    stream->tls = (struct tls){
        .shake_hands = tls_shake_hands,
        .receive = tls_receive,
        .send = tls_send,
        .flush = tls_flush,
        .end = tls_end,
        .free = tls_free,
    };
    PyGILState_STATE gil = PyGILState_Ensure();
    int is_bound = bind_engine(stream, (PyObject *)engine) == 0;
    PyErr_Clear();
    release_gil(gil);
    if (is_bound)
        return &stream->tls;
    tls_free(&stream->tls);
    return NULL;
}
