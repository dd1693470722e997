/* connections: opens and closes the connections of the gateway's clients, buffers their input and output, and enforces
 * their timeouts. connections.h has the states and the guarantees.
 *
 * Connections live in one table, and are known by their *number*, the index there. A connection is *ready* if it has
 * input to process, and *dirty* if it has output to send or must be closed. Input passes through one shared buffer,
 * `scratch`. What the protocol does not take from it is kept as the connection's *leftover*.
 *
 * This file does no I/O itself. Before it closes a client as a slow reader, it calls sockets.c to send once more.
 *
 * A connection is GREETING until its client has said HELLO, and then OPEN. It is CLOSING while its last output drains,
 * DONE when only its socket remains to be closed, and then FREE. Its *generation* changes whenever its number is freed
 * or reused, so that a stale reference can be recognized. It is *stalled* if its input has found no room at the
 * `destination`, which is the space for requests on their way to the replica.
 *
 * A connection's *protocol* (client_protocol.h) turns its input into *slots*, the messages for the replica's other
 * processes. Its *routes* say which clients' sessions get their answers through it. The parts of this file are: the
 * queues, opening and freeing, output, closing and timeouts, input, and hooks for tests without sockets.
 */
#include "connections.h"
#include "frame_connection.h"
#include <stdlib.h>

#ifdef LEFTFOLD_SANITIZED
#include <sanitizer/asan_interface.h>
#else
#define ASAN_POISON_MEMORY_REGION(at, bytes)
#define ASAN_UNPOISON_MEMORY_REGION(at, bytes)
#endif

static const char *const REASONS[] = {
    [WIRE_NO_HELLO] = "the first frame must be HELLO, and soon",
    [WIRE_WRONG_VERSION] = "this replica speaks protocol version 1 as of leftfold 0.11.0: upgrade an older client",
    [WIRE_WRONG_CLUSTER] = "this replica belongs to another cluster",
    [WIRE_UNKNOWN_TYPE] = "unknown frame type",
    [WIRE_BAD_LENGTH] = "frame length outside what its type allows",
    [WIRE_ZERO_SESSION] = "a session id must not be zero",
    [WIRE_BAD_KEY] = "key longer than its frame or than the limit",
    [WIRE_TOO_MANY_SESSIONS] = "too many sessions on this replica: share one client in each process",
    [WIRE_TOO_MANY_SUBSCRIPTIONS] = "too many subscriptions on this replica: subscribe to a whole class instead of each key",
    [WIRE_SLOW_READER] = "slow reader: too many bytes waited to be read",
    [WIRE_IDLE] = "idle: nothing was received for too long",
    [WIRE_TOO_MANY_CONNECTIONS] = "too many connections on this replica: share one client in each process",
    [WIRE_STOPPING] = "this replica is stopping",
    [WIRE_OUT_OF_MEMORY] = "this replica is out of memory",
    [WIRE_BAD_TOKEN] = "this replica requires a valid token",
    [WIRE_NO_ANSWER] = "the replica did not answer in time; the outcome is unknown",
    [WIRE_TOO_MANY_LARGE_FRAMES] = "too many large requests are arriving at this replica: send this one again",
    [WIRE_FORBIDDEN] = "the token's role does not permit this subscription: it needs the role gateway",
    [WIRE_OTHER_USER] = "a replica without tokens serves only its own user and root: set LEFTFOLD_TOKEN for both sides",
};

/* --- queues of connection numbers; none overflows, since it has each connection at most once */

void queue_push(struct queue *queue, uint32_t number)
{
    queue->numbers[(queue->head + queue->count) % queue->capacity] = number;
    queue->count++;
}

void queue_push_front(struct queue *queue, uint32_t number)
{
    queue->head = (queue->head + queue->capacity - 1) % queue->capacity;
    queue->numbers[queue->head] = number;
    queue->count++;
}

uint32_t queue_pop(struct queue *queue)
{
    uint32_t number = queue->numbers[queue->head];
    queue->head = (queue->head + 1) % queue->capacity;
    queue->count--;
    return number;
}

static int queue_create(struct queue *queue, uint32_t capacity)
{
    queue->capacity = capacity;
    queue->numbers = malloc((size_t)capacity * sizeof *queue->numbers);
    return queue->numbers ? 0 : -1;
}

/* Tell the event loop whether there is input to process. That includes TLS handshakes that have begun, and those that
 * still wait to (handshakes.c). */
void gateway_count_ready(struct gateway *gateway)
{
    gateway->report.ready = gateway->ready.count + gateway->handshakes.count + (gateway->newest_unanswered != NULL);
}

void connection_make_ready(struct gateway *gateway, struct connection *connection)
{
    if (stream_is_shaking(connection->tls)) {
        connection_queue_handshake(gateway, connection);
    } else if (!connection->in_ready) {
        connection->in_ready = 1;
        queue_push(&gateway->ready, (uint32_t)(connection - gateway->connections));
    }
    gateway_count_ready(gateway);
}

void connection_make_dirty(struct gateway *gateway, struct connection *connection)
{
    if (!connection->in_dirty) {
        connection->in_dirty = 1;
        queue_push(&gateway->dirty, (uint32_t)(connection - gateway->connections));
        gateway->report.dirty = gateway->dirty.count;
    }
}

/* --- the gateway */

struct gateway *gateway_new(const struct gateway_limits *limits)
{
    struct gateway *gateway = calloc(1, sizeof *gateway);
    if (!gateway)
        return NULL;
    gateway->limits = *limits;
    gateway->epoll = -1;
    gateway->capacity = limits->connections_max + SPARE_CONNECTIONS;
    gateway->connections = calloc(gateway->capacity, sizeof *gateway->connections);
    gateway->scratch_bytes = (uint64_t)limits->frame_bytes_max + RECEIVE_BYTES_MAX;
    gateway->scratch = malloc(gateway->scratch_bytes);
    gateway->sessions_to_close = calloc(SESSIONS_TO_CLOSE_MAX, sizeof *gateway->sessions_to_close);
    gateway_add_protocol(gateway, &frame_protocol);
    if (!gateway->connections || !gateway->scratch || !gateway->sessions_to_close ||
        queue_create(&gateway->freed, gateway->capacity) ||
        queue_create(&gateway->ready, gateway->capacity) ||
        queue_create(&gateway->dirty, gateway->capacity) ||
        queue_create(&gateway->handshakes, gateway->capacity) ||
        routes_create(&gateway->routes, gateway->capacity, limits->sessions_max, limits->seed) ||
        subscriptions_create(&gateway->subscriptions, gateway->capacity, limits->subscriptions_max,
                             limits->seed[1])) {
        gateway_free(gateway);
        return NULL;
    }
    return gateway;
}

struct gateway_report *gateway_report(struct gateway *gateway)
{
    return &gateway->report;
}

int gateway_add_protocol(struct gateway *gateway, const struct client_protocol *protocol)
{
    if (gateway->protocols_count == PROTOCOLS_MAX)
        return -1;
    gateway->protocols[gateway->protocols_count] = protocol;
    return gateway->protocols_count++;
}

int gateway_close_session(struct gateway *gateway, const uint8_t *session)
{
    if (gateway->report.sessions_to_close == SESSIONS_TO_CLOSE_MAX)
        return -1;
    memcpy(gateway->sessions_to_close[gateway->report.sessions_to_close], session, 16);
    gateway->report.sessions_to_close++;
    return 0;
}

/* Write a CLOSE slot for each session that `gateway_close_session` has listed, as far as there is room. */
void gateway_write_closes(struct gateway *gateway, struct destination *to)
{
    while (gateway->report.sessions_to_close && to->room - to->bytes >= WIRE_COMMAND_BYTES) {
        uint8_t *slot = to->at + to->bytes;
        memset(slot, 0, WIRE_COMMAND_BYTES);
        wire_header(slot, WIRE_COMMAND_BYTES, WIRE_CLOSE, 0);
        gateway->report.sessions_to_close--;
        memcpy(slot + WIRE_SESSION_OFFSET, gateway->sessions_to_close[gateway->report.sessions_to_close], 16);
        to->bytes += WIRE_COMMAND_BYTES;
    }
}

int64_t gateway_open(struct gateway *gateway, int fd, int protocol, uint64_t now_ns)
{
    uint32_t number;
    if (gateway->freed.count)
        number = queue_pop(&gateway->freed);
    else if (gateway->used < gateway->capacity)
        number = gateway->used++;
    else
        return -1;
    struct connection *connection = &gateway->connections[number];
    /* The number may still be in a queue for the connection that used it before; that entry now
     * stands for this one. */
    struct connection fresh = {
        .in_ready = connection->in_ready,
        .in_dirty = connection->in_dirty,
        .in_handshakes = connection->in_handshakes,
        /* Only 31 bits, since the top bit of epoll's data is the flag SPECIAL (sockets.c). */
        .generation = (connection->generation + 1) & 0x7fffffff,
    };
    *connection = fresh;
    connection->fd = fd;
    connection->protocol = gateway->protocols[protocol];
    connection->state = CONNECTION_GREETING;
    connection->writable = 1;
    connection->since_ns = connection->received_ns = gateway->now_ns = now_ns;
    gateway->report.connections++;
    gateway->report.accepted++;
    if (gateway->report.connections > gateway->limits.connections_max) {
        gateway->report.turned_away++;
        connection_fail(gateway, connection, WIRE_TOO_MANY_CONNECTIONS);
    } else if (connection->protocol->open) {
        int error = connection->protocol->open(gateway, connection);
        if (error != WIRE_FINE)
            connection_fail(gateway, connection, error);
    }
    return number;
}

/* Free the memory and the number of a connection, after sockets.c has closed its socket. */
void connection_release(struct gateway *gateway, struct connection *connection)
{
    connection_consume_output(gateway, connection,
                              connection->output_end - connection->output_start);
    connection_drop_parts(gateway, connection);
    connection_drop_handshake(gateway, connection);
    free(connection->leftover);
    free(connection->output);
    if (connection->protocol->release)
        connection->protocol->release(connection);
    connection->leftover = connection->output = NULL;
    connection->leftover_bytes = connection->output_capacity = 0;
    connection->state = CONNECTION_FREE;
    connection->generation++;
    gateway->report.closing--;
    gateway->report.closed++;
    queue_push(&gateway->freed, (uint32_t)(connection - gateway->connections));
}

/* --- output */

/* Make room for `bytes` more after the queued output, which lies between `output_start` and `output_end`. Returns that
 * room, or NULL without memory. This checks no limit, since an error may exceed output_bytes_max. */
static uint8_t *output_room(struct connection *connection, uint32_t bytes)
{
    uint32_t waiting = connection->output_end - connection->output_start;
    if (connection->output_capacity - connection->output_end < bytes) {
        /* Moving the waiting bytes to the front is worth it only if at least half of the buffer was sent. */
        int should_compact = connection->output_start >= connection->output_capacity / 2 &&
                             waiting + bytes <= connection->output_capacity;
        if (should_compact) {
            memmove(connection->output, connection->output + connection->output_start, waiting);
        } else {
            uint32_t capacity = connection->output_capacity ? connection->output_capacity : 2048;
            while (capacity < waiting + bytes)
                capacity *= 2;
            if (capacity == connection->output_capacity)
                capacity *= 2;
            uint8_t *grown = malloc(capacity);
            if (!grown)
                return NULL;
            if (waiting)
                memcpy(grown, connection->output + connection->output_start, waiting);
            free(connection->output);
            connection->output = grown;
            connection->output_capacity = capacity;
        }
        connection->output_start = 0;
        connection->output_end = waiting;
    }
    uint8_t *at = connection->output + connection->output_end;
    connection->output_end += bytes;
    return at;
}

/* Reserve `bytes` of output for the caller to fill, and count them. Without memory, end the connection and return
 * NULL. */
static uint8_t *output_frame(struct gateway *gateway, struct connection *connection, uint32_t bytes)
{
    uint8_t *at = output_room(connection, bytes);
    if (!at) {
        connection_done(gateway, connection); /* no memory, not even for an error */
        return NULL;
    }
    gateway->report.output_bytes += bytes;
    gateway->report.frames_out++;
    gateway->report.bytes_out += bytes;
    connection_make_dirty(gateway, connection);
    return at;
}

void connection_send(struct gateway *gateway, struct connection *connection, const uint8_t *frame,
                     uint32_t length)
{
    if (connection->state != CONNECTION_OPEN && connection->state != CONNECTION_GREETING)
        return;
    uint64_t waiting = connection->output_end - connection->output_start;
    if (waiting + length > gateway->limits.output_bytes_max) {
        connection_flush(gateway, connection);
        waiting = connection->output_end - connection->output_start;
    }
    /* A connection with large frames may have a higher limit (large_frames.c). */
    if (waiting + length > gateway->limits.output_bytes_max &&
        waiting + length > connection_output_limit(gateway, connection)) {
        connection_fail(gateway, connection, WIRE_SLOW_READER);
        return;
    }
    uint8_t *at = output_frame(gateway, connection, length);
    if (at)
        memcpy(at, frame, length);
}

/* Remove bytes from the front of the output, once they are sent or dropped. A large buffer is freed when it is empty. */
void connection_consume_output(struct gateway *gateway, struct connection *connection,
                               uint64_t bytes)
{
    if (connection->state == CONNECTION_CLOSING && bytes)
        connection->since_ns = gateway->now_ns; /* A client that still reads gets all of its last replies. */
    connection->output_start += (uint32_t)bytes;
    gateway->report.output_bytes -= bytes;
    if (connection->output_start == connection->output_end) {
        connection->output_start = connection->output_end = 0;
        connection->has_large_output = 0;
        if (connection->output_capacity > 64 * 1024) {
            free(connection->output);
            connection->output = NULL;
            connection->output_capacity = 0;
        }
    }
}

/* --- closing a connection. Its routes and subscriptions are removed by the next gateway_flush,
 * not here, since the caller may be iterating over them. There are three ways to close:
 *
 *   connection_done     sends nothing more
 *   connection_hang_up  first sends the queued output
 *   connection_fail     first sends the queued output and an error
 */

/* Move a connection to CLOSING or DONE, and drop its input. `forget` asks for the removal of its routes and
 * subscriptions. */
static void begin_closing(struct gateway *gateway, struct connection *connection, uint8_t state)
{
    if (connection->state == CONNECTION_GREETING || connection->state == CONNECTION_OPEN) {
        gateway->report.connections--;
        gateway->report.closing++;
    }
    connection->state = state;
    connection->forget = 1;
    connection->stalled = 0;
    connection->since_ns = gateway->now_ns;
    free(connection->leftover);
    connection->leftover = NULL;
    connection->leftover_bytes = 0;
    connection_drop_ahead(gateway, connection);
    connection_end_reservation(gateway, connection);
    connection_make_dirty(gateway, connection);
}

void connection_done(struct gateway *gateway, struct connection *connection)
{
    if (connection->state != CONNECTION_FREE && connection->state != CONNECTION_DONE)
        begin_closing(gateway, connection, CONNECTION_DONE);
}

void connection_fail(struct gateway *gateway, struct connection *connection, int error)
{
    uint8_t frame[ERROR_BYTES_MAX];
    uint32_t length = connection->protocol->write_error(frame, error, REASONS[error]);
    if (!length) {
        connection_hang_up(gateway, connection);
        return;
    }
    begin_closing(gateway, connection, CONNECTION_CLOSING);
    uint8_t *at = output_frame(gateway, connection, length);
    if (!at)
        return;
    memcpy(at, frame, length);
    gateway->report.errors++;
    if (error == WIRE_SLOW_READER)
        gateway->report.slow_readers++;
    if (connection->readable)
        connection_make_ready(gateway, connection); /* to discard what it still sends */
}

void connection_hang_up(struct gateway *gateway, struct connection *connection)
{
    begin_closing(gateway, connection, CONNECTION_CLOSING);
    if (connection->readable)
        connection_make_ready(gateway, connection);
}

void gateway_stop(struct gateway *gateway, uint64_t now_ns)
{
    gateway->now_ns = now_ns;
    gateway_send_progress(gateway);
    for (uint32_t number = 0; number < gateway->used; number++) {
        struct connection *connection = &gateway->connections[number];
        if (connection->state == CONNECTION_GREETING || connection->state == CONNECTION_OPEN)
            connection_fail(gateway, connection, WIRE_STOPPING);
    }
}

static int has_elapsed(uint64_t now_ns, uint64_t since_ns, uint64_t limit_ns)
{
    return now_ns > since_ns && now_ns - since_ns > limit_ns;
}

/* A protocol may allow longer silence, but not while the client leaves output unread. */
static uint64_t idle_ns_of(const struct gateway *gateway, const struct connection *connection)
{
    int has_unsent = connection->output_end != connection->output_start;
    return connection->protocol->idle_ns && !has_unsent ? connection->protocol->idle_ns
                                                        : gateway->limits.idle_ns;
}

/* Close a client that does not read its replies, if it is overdue, and otherwise read ahead. This needs polling: once a
 * socket has filled up in both directions, epoll reports no further event for it. */
static void check_slow_reader(struct gateway *gateway, struct connection *connection, int is_overdue)
{
    if (is_overdue)
        connection_fail(gateway, connection, WIRE_SLOW_READER);
    else
        connection_read_ahead(gateway, connection);
}

/* Close a GREETING or OPEN connection that has timed out. This process may itself have been paused,
 * so check for unread bytes before declaring a client idle. */
static void expire_client(struct gateway *gateway, struct connection *connection)
{
    const struct client_protocol *protocol = connection->protocol;
    enum client_wait wait = protocol->waits ? protocol->waits(gateway, connection) : NOT_WAITING;
    int is_greeting = connection->state == CONNECTION_GREETING;
    uint64_t since_ns = is_greeting ? connection->since_ns : connection->received_ns;
    uint64_t limit_ns = is_greeting ? gateway->limits.hello_ns : idle_ns_of(gateway, connection);
    int is_past_limit = has_elapsed(gateway->now_ns, since_ns, limit_ns);
    int is_overdue = limit_ns && is_past_limit; /* An idle limit of 0 means that there is none. */
    int is_silent_too_long = is_greeting ? is_past_limit : is_overdue;
    int waits_for_gateway = connection->in_ready || connection->is_unanswered; /* to be read, or for TLS to begin */
    if (wait == WAITING_TOO_LONG)
        connection_fail(gateway, connection, WIRE_NO_ANSWER);
    else if (wait == NOT_WAITING && connection_waits_for_reader(connection))
        check_slow_reader(gateway, connection, is_overdue);
    else if (wait == WAITING || waits_for_gateway)
        return; /* the client is waiting for the replica or for the gateway, so it is not idle */
    else if (connection_has_late_frame(gateway, connection))
        connection_fail(gateway, connection, WIRE_TOO_MANY_LARGE_FRAMES);
    else if (is_silent_too_long && !connection_has_unread(gateway, connection))
        connection_fail(gateway, connection, is_greeting ? WIRE_NO_HELLO : WIRE_IDLE);
}

void gateway_expire(struct gateway *gateway, uint64_t now_ns)
{
    gateway->now_ns = now_ns;
    for (uint32_t number = 0; number < gateway->used; number++) {
        struct connection *connection = &gateway->connections[number];
        if (connection->state == CONNECTION_GREETING || connection->state == CONNECTION_OPEN)
            expire_client(gateway, connection);
        else if (connection->state == CONNECTION_CLOSING &&
                 has_elapsed(now_ns, connection->since_ns, gateway->limits.linger_ns))
            connection_done(gateway, connection);
    }
    gateway_expire_roster(gateway);
    gateway_expire_request_times(gateway);
    gateway_send_due_progress(gateway);
}

/* --- input */

/* Keep the bytes of scratch that the protocol has not taken. */
static void keep_leftover(struct gateway *gateway, struct connection *connection, uint64_t taken,
                          uint64_t bytes)
{
    free(connection->leftover);
    connection->leftover = NULL;
    connection->leftover_bytes = (uint32_t)(bytes - taken);
    if (bytes == taken)
        return;
    connection->leftover = malloc(bytes - taken);
    if (connection->leftover)
        memcpy(connection->leftover, gateway->scratch + taken, bytes - taken);
    else
        connection_fail(gateway, connection, WIRE_OUT_OF_MEMORY);
}

int connection_may_read(struct connection *connection)
{
    return !connection->protocol->may_read || connection->protocol->may_read(connection);
}

/* How many bytes the next read may bring. The leftover may grow to one frame plus one read. That frame is a small one,
 * unless the connection has reserved memory for a large one (large_frames.c). */
uint64_t connection_input_room(const struct gateway *gateway, const struct connection *connection)
{
    uint64_t frame_bytes = connection->reserved_bytes ? connection->reserved_bytes : gateway_small_frame_bytes(gateway);
    uint64_t room = frame_bytes + RECEIVE_BYTES_MAX - connection->leftover_bytes;
    return room < RECEIVE_BYTES_MAX ? room : RECEIVE_BYTES_MAX;
}

/* Let the protocol process the bytes in scratch, and keep what it leaves. */
void connection_take(struct gateway *gateway, struct connection *connection, uint64_t bytes,
                     struct destination *to)
{
    connection->stalled = 0;
    connection->received_ns = gateway->now_ns;
    /* The unused part of scratch would hide a read past the input from the sanitizer. */
    ASAN_POISON_MEMORY_REGION(gateway->scratch + bytes, gateway->scratch_bytes - bytes);
    uint64_t taken = connection->protocol->take(gateway, connection, bytes, to);
    ASAN_UNPOISON_MEMORY_REGION(gateway->scratch + bytes, gateway->scratch_bytes - bytes);
    gateway->report.bytes_in += taken;
    gateway->report.blocked |= connection->stalled;
    if (connection->state == CONNECTION_OPEN || connection->state == CONNECTION_GREETING)
        keep_leftover(gateway, connection, taken, bytes);
}

/* For tests: process these bytes as if they had come from the socket. Returns the bytes of the slots written, or -1 if
 * the connection could not have read that much now. */
int64_t gateway_feed(struct gateway *gateway, uint32_t number, const uint8_t *bytes,
                     uint64_t length, uint8_t *destination, uint64_t room, uint64_t now_ns)
{
    struct connection *connection = &gateway->connections[number];
    struct destination to = {destination, room, 0};
    gateway->now_ns = now_ns;
    gateway->report.blocked = 0;
    if (connection->state != CONNECTION_GREETING && connection->state != CONNECTION_OPEN)
        return 0;
    gateway_write_closes(gateway, &to);
    if (length > connection_input_room(gateway, connection) || (connection->stalled && length > 0))
        return -1;
    if (!connection_may_read(connection))
        return length ? -1 : (int64_t)to.bytes;
    if (connection->leftover_bytes)
        memcpy(gateway->scratch, connection->leftover, connection->leftover_bytes);
    if (length)
        memcpy(gateway->scratch + connection->leftover_bytes, bytes, length);
    connection_take(gateway, connection, connection->leftover_bytes + length, &to);
    return (int64_t)to.bytes;
}

/* --- for connections without a socket */

const uint8_t *gateway_output(struct gateway *gateway, uint32_t number, uint64_t *length)
{
    struct connection *connection = &gateway->connections[number];
    *length = connection->output_end - connection->output_start;
    return connection->output ? connection->output + connection->output_start : NULL;
}

void gateway_sent(struct gateway *gateway, uint32_t number, uint64_t length)
{
    struct connection *connection = &gateway->connections[number];
    connection_consume_output(gateway, connection, length);
    connection_make_dirty(gateway, connection);
}

int gateway_state(struct gateway *gateway, uint32_t number)
{
    return gateway->connections[number].state;
}
