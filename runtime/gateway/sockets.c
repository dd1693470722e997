/* sockets: epoll, accept, recv and send for the connections of connections.h.
 *
 * The *gateway* is the process that owns the replica's sockets. A connection is *ready* if it has
 * input to process, and *dirty* if it has output to send or must be closed. Its *leftover* is
 * received bytes that its protocol has not taken yet, and it is *stalled* if they wait for room in
 * the *ring*, the queue to the replica's other processes.
 *
 * Epoll is edge-triggered, and a connection is registered only once. An event sets `readable` or
 * `writable`, which stay set until the kernel returns EAGAIN or moves fewer bytes than asked. So
 * when a ring is full and clients are not read, that takes no system call, and epoll_wait still
 * sleeps.
 *
 * The gateway's loop uses three functions. `gateway_wait` notes epoll's events, `gateway_receive`
 * gives each ready connection one turn, and `gateway_flush` sends the output of the dirty ones, and
 * closes those that are done.
 *
 * A connection is GREETING until its client is identified, and then OPEN. It is CLOSING while its last output drains,
 * DONE when only its socket remains to be closed, and then FREE. Its *number* is its index in the gateway's table, and
 * its *generation* tells apart the connections that use one number in turn. Its *protocol* turns input into requests,
 * and reads that input from `scratch`, a buffer that all connections share.
 */
#define _GNU_SOURCE /* accept4 */
#include "connections.h"
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

enum { EVENTS_PER_WAIT = 256, DISCARDED_READS_MAX = 16 };

/* A flag in epoll's data, which says that the descriptor is a watched_descriptor and not a client's
 * connection. */
static const uint64_t SPECIAL = UINT64_C(1) << 63;

static int epoll_of(struct gateway *gateway)
{
    if (gateway->epoll < 0)
        gateway->epoll = epoll_create1(EPOLL_CLOEXEC);
    return gateway->epoll;
}

int gateway_watch(struct gateway *gateway, int fd, int tag)
{
    struct epoll_event event = {.events = EPOLLIN, .data.u64 = SPECIAL | (uint64_t)tag};
    /* The listeners and the doorbell, by which the other processes wake this one, are edge-triggered. */
    if (tag < WATCH_LISTENER + PROTOCOLS_MAX || tag == WATCH_DOORBELL)
        event.events |= EPOLLET;
    if (epoll_of(gateway) < 0 || epoll_ctl(gateway->epoll, EPOLL_CTL_ADD, fd, &event) != 0)
        return -errno;
    return 0;
}

int gateway_unwatch(struct gateway *gateway, int fd)
{
    return epoll_ctl(gateway->epoll, EPOLL_CTL_DEL, fd, NULL) == 0 ? 0 : -errno;
}

static void close_socket(struct connection *connection)
{
    if (connection->tls) {
        connection->tls->end(connection->tls);
        connection->tls->free(connection->tls);
        connection->tls = NULL;
    }
    if (connection->fd >= 0)
        close(connection->fd);
    connection->fd = -1;
}

void gateway_free(struct gateway *gateway)
{
    for (uint32_t number = 0; gateway->connections && number < gateway->used; number++) {
        struct connection *connection = &gateway->connections[number];
        if (connection->state == CONNECTION_FREE)
            continue;
        close_socket(connection);
        connection_drop_parts(gateway, connection);
        connection_drop_ahead(gateway, connection);
        free(connection->leftover);
        free(connection->output);
        if (connection->protocol->release)
            connection->protocol->release(connection);
    }
    if (gateway->epoll >= 0)
        close(gateway->epoll);
    for (int at = 0; at < gateway->protocols_count; at++)
        if (gateway->protocols[at]->free)
            gateway->protocols[at]->free(gateway->protocols[at]);
    routes_destroy(&gateway->routes);
    subscriptions_destroy(&gateway->subscriptions);
    free(gateway->connections);
    free(gateway->scratch);
    free(gateway->sessions_to_close);
    free(gateway->freed.numbers);
    free(gateway->ready.numbers);
    free(gateway->dirty.numbers);
    free(gateway->handshakes.numbers);
    free(gateway);
}

/* Apply an epoll event to a connection. `data` has the connection's generation in its upper half, and
 * its number in the lower. */
static void note_events(struct gateway *gateway, uint64_t data, uint32_t events)
{
    uint32_t number = (uint32_t)data;
    struct connection *connection = &gateway->connections[number];
    if (connection->generation != (uint32_t)(data >> 32) || connection->state == CONNECTION_FREE)
        return; /* closed after the kernel had queued this event */
    if (events & (EPOLLIN | EPOLLRDHUP | EPOLLHUP | EPOLLERR)) {
        connection->readable = 1;
        connection->hangup |= (events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR)) != 0;
        connection_make_ready(gateway, connection);
    }
    if (events & EPOLLOUT) {
        connection->writable = 1;
        if (connection->output_end != connection->output_start)
            connection_make_dirty(gateway, connection);
        if (connection->tls && connection->tls->state == TLS_SHAKING)
            connection_make_ready(gateway, connection); /* to send the rest of the handshake */
    }
}

int gateway_wait(struct gateway *gateway, int timeout_ms)
{
    struct epoll_event events[EVENTS_PER_WAIT];
    int count = epoll_wait(gateway->epoll, events, EVENTS_PER_WAIT, timeout_ms);
    /* `report` tells the Python side what needs its attention. These two members say which descriptors this wait
     * has found readable: the epoll of the sockets that Python serves (python_sockets.py), and one bit for each
     * watched link. */
    gateway->report.python_sockets = gateway->report.links = 0;
    if (count < 0)
        return -errno;
    for (int i = 0; i < count; i++) {
        uint64_t data = events[i].data.u64;
        uint64_t watched = data & ~SPECIAL;
        if (!(data & SPECIAL))
            note_events(gateway, data, events[i].events);
        else if (watched < WATCH_LISTENER + PROTOCOLS_MAX)
            gateway->report.listening |= UINT64_C(1) << (watched - WATCH_LISTENER);
        else if (watched == WATCH_PYTHON_SOCKETS)
            gateway->report.python_sockets = 1;
        else if (watched >= WATCH_LINK)
            gateway->report.links |= UINT64_C(1) << (watched - WATCH_LINK);
    }
    return count;
}

static int prepare_socket(int fd)
{
    int on = 1, idle_s = 30, interval_s = 10, probes = 3;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    /* Without keep-alive, a client whose host has failed would use up a connection forever. */
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle_s, sizeof idle_s);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &interval_s, sizeof interval_s);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &probes, sizeof probes);
    return setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
}

/* Register a newly opened connection with epoll. A negative `number` means that there was no room for
 * it. */
static int64_t register_connection(struct gateway *gateway, int fd, int64_t number)
{
    if (number < 0) {
        gateway->report.turned_away++;
        return -1;
    }
    struct connection *connection = &gateway->connections[number];
    struct epoll_event event = {
        .events = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET,
        .data.u64 = (uint64_t)connection->generation << 32 | (uint64_t)number,
    };
    if (epoll_ctl(epoll_of(gateway), EPOLL_CTL_ADD, fd, &event) != 0)
        connection_done(gateway, connection);
    return number;
}

int64_t gateway_adopt(struct gateway *gateway, int fd, uint64_t now_ns)
{
    return register_connection(gateway, fd, gateway_open(gateway, fd, FRAME_PROTOCOL, now_ns));
}

int gateway_accept(struct gateway *gateway, int listener, int protocol, uint64_t now_ns)
{
    uint64_t bit = UINT64_C(1) << protocol;
    struct accepted_client *clients = gateway->report.clients;
    int listed = 0;
    gateway->report.listening |= bit;
    for (int attempt = 0; attempt < ACCEPTED_CLIENTS_MAX; attempt++) {
        int fd = accept4(listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd < 0) {
            if (errno == ECONNABORTED || errno == EINTR)
                continue;
            if (errno != EAGAIN) /* `listening` stays set, so the caller tries again. */
                return listed ? listed : -errno;
            gateway->report.listening &= ~bit;
            break;
        }
        int64_t number = -1;
        if (prepare_socket(fd) == 0)
            number = register_connection(gateway, fd, gateway_open(gateway, fd, protocol, now_ns));
        if (number < 0)
            close(fd);
        else
            clients[listed++] = (struct accepted_client){fd, (uint32_t)number};
    }
    return listed;
}

void gateway_secure(struct gateway *gateway, uint32_t number, struct tls *tls)
{
    struct connection *connection = &gateway->connections[number];
    connection->tls = tls;
    if (!tls)
        connection_done(gateway, connection);
}

void gateway_distrust(struct gateway *gateway, uint32_t number)
{
    gateway->connections[number].is_distrusted = 1;
}

/* Read once into scratch, after the room for the leftover. Returns the bytes read. */
static uint64_t receive_some(struct gateway *gateway, struct connection *connection)
{
    uint64_t room = connection_input_room(gateway, connection);
    if (!room) { /* A read of no bytes would look like the end of the stream. */
        connection->stalled = 1;
        return 0;
    }
    /* The gateway reserves memory for each large frame that is arriving, and `reserved_bytes` is the length of this
     * connection's. Read no further than its end, so that the next frame reserves no memory before its turn. */
    if (connection->reserved_bytes > connection->leftover_bytes) {
        uint64_t missing = connection->reserved_bytes - connection->leftover_bytes;
        room = missing < room ? missing : room;
    }
    uint8_t *to = gateway->scratch + connection->leftover_bytes;
    /* Bytes that read_ahead.c has already taken from the socket come first. */
    if (connection->first_input)
        return connection_take_ahead(gateway, connection, to, room);
    /* A closing connection's input is only discarded, so it need not be decrypted. */
    int is_discarded = connection->state == CONNECTION_CLOSING && !stream_is_shaking(connection->tls);
    int is_drained;
    int64_t got = stream_receive(connection->fd, is_discarded ? NULL : connection->tls, to, room,
                                 &is_drained);
    if (got > 0) {
        /* If the client has disconnected, the end of the stream is still to be read. */
        if (is_drained && !connection->hangup)
            connection->readable = 0;
        return (uint64_t)got;
    }
    if (got < 0 && errno == EINTR)
        return 0;
    /* The end of the stream may mean that the client has only shut its sending side, and still reads. That is
     * honored only if the protocol has a `may_read` hook, so the test is for the hook's presence. Such a protocol
     * holds back further input while requests are unanswered. */
    int may_be_half_closed = got == 0 && connection->protocol->may_read;
    if (got < 0 && errno == EAGAIN) {
        connection->readable = 0;
    } else if (got < 0 && errno == EPROTO) {
        connection_fail_tls(gateway, connection);
    } else if (may_be_half_closed && connection->state == CONNECTION_OPEN) {
        /* All the client's requests have been answered, since it is not read until they are. So send what is queued,
         * and then close. */
        connection->readable = 0;
        connection_hang_up(gateway, connection);
    } else if (may_be_half_closed && connection->output_start != connection->output_end) {
        /* Each event repeats the half-close; keep the connection while replies remain. */
        connection->readable = 0;
    } else {
        connection_done(gateway, connection);
    }
    return 0;
}

/* Read and drop the input of a closing connection. Closing a socket with unread input would reset the connection, and
 * the client could lose its last output. */
static void discard_input(struct gateway *gateway, struct connection *connection)
{
    for (int i = 0; i < DISCARDED_READS_MAX && connection->readable; i++) {
        connection->leftover_bytes = 0;
        if (receive_some(gateway, connection) == 0)
            break;
    }
    if (connection->readable && connection->state == CONNECTION_CLOSING)
        connection_make_ready(gateway, connection);
}

/* Give a connection its turn: put its leftover and its new input together in the scratch buffer,
 * and let its protocol take them. A stalled connection reads nothing new, and only offers its
 * leftover again. */
static void receive_one(struct gateway *gateway, struct connection *connection,
                        struct destination *to)
{
    uint64_t bytes = connection->leftover_bytes;
    /* A connection in its handshake can be in `ready`, if an earlier connection with this number left
     * it there. */
    if (!connection_may_read(connection) || stream_is_shaking(connection->tls))
        return;
    if (!connection->stalled) {
        if (!connection->readable)
            return;
        bytes += receive_some(gateway, connection);
        if (connection->state == CONNECTION_DONE || connection->state == CONNECTION_CLOSING)
            return;
    }
    /* A replica without tokens serves no other local user. It says so once the client has sent something. */
    if (connection->is_distrusted) {
        if (bytes)
            connection_fail(gateway, connection, WIRE_OTHER_USER);
        return;
    }
    if (connection->leftover_bytes)
        memcpy(gateway->scratch, connection->leftover, connection->leftover_bytes);
    if (connection->stalled || bytes > connection->leftover_bytes)
        connection_take(gateway, connection, bytes, to);
}

int64_t gateway_receive(struct gateway *gateway, uint8_t *destination, uint64_t room,
                        uint64_t now_ns)
{
    struct destination to = {destination, room, 0};
    gateway->now_ns = now_ns;
    gateway->report.blocked = 0;
    gateway_write_closes(gateway, &to);
    gateway_advance_handshakes(gateway);
    for (uint32_t turns = gateway->ready.count; turns > 0 && !gateway->report.blocked; turns--) {
        uint32_t number = queue_pop(&gateway->ready);
        struct connection *connection = &gateway->connections[number];
        connection->in_ready = 0;
        if (connection->state == CONNECTION_CLOSING) {
            discard_input(gateway, connection);
            continue;
        }
        if (connection->state != CONNECTION_OPEN && connection->state != CONNECTION_GREETING)
            continue;
        receive_one(gateway, connection, &to);
        if (connection->state == CONNECTION_OPEN && !connection_may_read(connection)) {
            /* The connection now waits for its protocol and not for room in the ring, so it no longer counts as
             * stalled. The protocol makes it ready again, after an answer or when output was sent. */
            connection->stalled = 0;
            if (connection_waits_for_reader(connection))
                connection_read_ahead(gateway, connection);
        } else if (connection->stalled || (connection->reserved_bytes && connection->readable)) {
            /* Put this connection first in the queue. It continues as soon as there is room, or
             * finishes its large frame. */
            connection->in_ready = 1;
            queue_push_front(&gateway->ready, number);
        } else if (connection->readable && connection->state != CONNECTION_DONE) {
            connection_make_ready(gateway, connection);
        }
    }
    gateway_count_ready(gateway);
    return (int64_t)to.bytes;
}

int connection_has_unread(struct gateway *gateway, struct connection *connection)
{
    uint8_t first;
    if (connection->fd < 0 || recv(connection->fd, &first, 1, MSG_PEEK | MSG_DONTWAIT) <= 0)
        return 0;
    connection->readable = 1;
    connection_make_ready(gateway, connection);
    return 1;
}

void connection_flush(struct gateway *gateway, struct connection *connection)
{
    while (connection->fd >= 0 && connection->writable &&
           connection->output_start != connection->output_end) {
        size_t waiting = connection->output_end - connection->output_start;
        int64_t sent = stream_send(connection->fd, connection->tls,
                                   connection->output + connection->output_start, waiting);
        if (sent >= 0) {
            connection_consume_output(gateway, connection, (uint64_t)sent);
            if ((size_t)sent < waiting)
                connection->writable = 0;
        } else if (errno == EAGAIN) {
            connection->writable = 0;
        } else if (errno != EINTR) {
            connection_done(gateway, connection);
            return;
        }
    }
}

/* Send a connection's output, or free the connection if it is done. A closing connection shuts down
 * its sending side once all output has left. */
static void flush_one(struct gateway *gateway, struct connection *connection)
{
    /* The connection has begun to close since the last flush, so remove its sessions and subscriptions. */
    if (connection->forget) {
        uint32_t number = (uint32_t)(connection - gateway->connections);
        if (connection->protocol->closed)
            connection->protocol->closed(gateway, connection);
        routes_drop(&gateway->routes, number);
        subscriptions_drop(&gateway->subscriptions, number);
        connection->forget = 0;
    }
    if (connection->state == CONNECTION_DONE) {
        close_socket(connection);
        connection_release(gateway, connection);
        return;
    }
    /* If this ends the connection, it is dirty again for the next flush. */
    connection_flush(gateway, connection);
    if (connection->state == CONNECTION_OPEN && connection->protocol->output_sent)
        connection->protocol->output_sent(gateway, connection);
    if (connection->state == CONNECTION_CLOSING && !connection->shut && connection->fd >= 0 &&
        connection->output_start == connection->output_end) {
        connection->shut = 1;
        if (connection->tls)
            connection->tls->end(connection->tls);
        shutdown(connection->fd, SHUT_WR);
    }
}

void gateway_flush(struct gateway *gateway)
{
    for (uint32_t turns = gateway->dirty.count; turns > 0; turns--) {
        struct connection *connection = &gateway->connections[queue_pop(&gateway->dirty)];
        connection->in_dirty = 0;
        if (connection->state != CONNECTION_FREE)
            flush_one(gateway, connection);
    }
    gateway->report.dirty = gateway->dirty.count;
    gateway->report.sessions = gateway->routes.count;
    gateway->report.subscriptions = gateway->subscriptions.count;
}
