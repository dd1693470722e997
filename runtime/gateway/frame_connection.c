/* frame_connection: reads and answers the frames (messages) of leftfold's own clients, in the
 * gateway. It implements client_protocol.h, as frame_connection.h describes.
 *
 * A connection begins with the client's HELLO and the gateway's WELCOME. HELLO holds the client's
 * token. Or it holds a *challenge*, by which the client asks the replica to prove that it is a member
 * before it gets the token (runtime/protocol/member_proof.py).
 *
 * After that, the gateway handles PING and UNSUBSCRIBE itself. Every other frame is copied as a *slot* (a padded frame)
 * into the ring that leads to the replica's other processes. A *route* records which connection gets the answers of a
 * client's session. A *wire_error* is WIRE_FINE (0), or the reason for which the connection is closed. */
#include "frame_connection.h"
#include "authorization.h"

enum { CHALLENGE_MARK = 0xff }; /* the first byte of a challenge */
enum { NO_ROOM = -1 };          /* in place of a wire_error: the ring cannot take the slot now */

/* Handle a HELLO without a valid token. If it holds a challenge, leave that to Python. */
static int take_challenge(struct gateway *gateway, struct connection *connection,
                          const uint8_t *frame)
{
    struct gateway_report *report = &gateway->report;
    if (wire_length(frame) != WIRE_HELLO_BYTES + sizeof report->challenges[0].bytes ||
        frame[WIRE_HELLO_BYTES] != CHALLENGE_MARK || connection->has_challenged)
        return WIRE_BAD_TOKEN;
    if (report->challenged == sizeof report->challenges / sizeof report->challenges[0])
        return WIRE_TOO_MANY_CONNECTIONS;
    struct challenge *challenge = &report->challenges[report->challenged++];
    challenge->connection = (uint32_t)(connection - gateway->connections);
    challenge->generation = connection->generation;
    memcpy(challenge->bytes, frame + WIRE_HELLO_BYTES, sizeof challenge->bytes);
    connection->has_challenged = 1;
    return WIRE_FINE;
}

void gateway_prove(struct gateway *gateway, uint32_t index, const uint8_t *frame, uint32_t length)
{
    const struct challenge *challenge = &gateway->report.challenges[index];
    struct connection *connection = &gateway->connections[challenge->connection];
    if (connection->generation != challenge->generation || connection->state != CONNECTION_GREETING)
        return;
    if (length)
        connection_send(gateway, connection, frame, length);
    else
        connection_fail(gateway, connection, WIRE_BAD_TOKEN);
}

/* Whether a frame of this type is allowed before WELCOME. A client sends a PING right after its
 * challenge, in case a replica without tokens welcomes it at once. Here that PING is ignored. */
static int may_precede_welcome(const struct connection *connection, uint16_t type)
{
    return type == WIRE_HELLO || (type == WIRE_PING && connection->has_challenged);
}

/* Check a HELLO, and answer it with WELCOME. A cluster id of zeros accepts any cluster. Returns a wire_error. */
static int greet(struct gateway *gateway, struct connection *connection, const uint8_t *frame)
{
    static const uint8_t zeros[16];
    const uint8_t *cluster = gateway->limits.welcome + WIRE_WELCOME_CLUSTER_AT;
    if (connection->state != CONNECTION_GREETING)
        return WIRE_UNKNOWN_TYPE;
    if (memcmp(frame + WIRE_HELLO_MAGIC_AT, "leftfold", 8) != 0)
        return WIRE_NO_HELLO;
    if (wire_u16(frame + WIRE_TAG_AT) != WIRE_VERSION)
        return WIRE_WRONG_VERSION;
    if (memcmp(frame + WIRE_HELLO_CLUSTER_AT, zeros, 16) != 0 &&
        memcmp(frame + WIRE_HELLO_CLUSTER_AT, cluster, 16) != 0)
        return WIRE_WRONG_CLUSTER;
    connection->token = (uint8_t)token_find(&gateway->limits, frame + WIRE_HELLO_BYTES,
                                            wire_length(frame) - WIRE_HELLO_BYTES);
    if (gateway->limits.tokens_count && !connection->token)
        return take_challenge(gateway, connection, frame);
    connection->state = CONNECTION_OPEN;
    connection_send(gateway, connection, gateway->limits.welcome, WIRE_WELCOME_BYTES);
    return WIRE_FINE;
}

static void send_secret(struct gateway *gateway, struct connection *connection)
{
    const uint8_t *frame = gateway->limits.open_secret;
    if (connection->token)
        frame = gateway->limits.tokens[connection->token - 1].secret;
    connection_send(gateway, connection, frame, sizeof gateway->limits.open_secret);
}

/* Answer a PING, whose tag says what the client wants from now on. Returns a wire_error. */
static int pong(struct gateway *gateway, struct connection *connection, const uint8_t *frame)
{
    uint16_t tag = wire_u16(frame + WIRE_TAG_AT);
    /* The *notices* are the roster (the members and the leader) and PROGRESS (how far the events have got). */
    uint16_t notices = tag & WIRE_READS_NOTICES;
    if (notices && notices != WIRE_READS_NOTICES)
        return WIRE_WRONG_VERSION;
    connection->reads_queued |= (tag & WIRE_READS_QUEUED) != 0;
    connection->reads_build |= (tag & WIRE_READS_BUILD) != 0;
    if (tag & WIRE_READS_SECRET)
        send_secret(gateway, connection);
    if (notices) {
        connection->reads_notices = 1;
        if (wire_length(gateway->roster))
            connection_send(gateway, connection, gateway->roster, wire_length(gateway->roster));
    }
    uint8_t answer[WIRE_PING_BYTES];
    memcpy(answer, frame, sizeof answer);
    wire_header(answer, sizeof answer, WIRE_PONG, tag);
    connection_send(gateway, connection, answer, sizeof answer);
    return WIRE_FINE;
}

/* End a subscription. With the tag WIRE_DETACH, also stop routing the session to this connection. */
static void unsubscribe(struct gateway *gateway, uint32_t number, const uint8_t *frame)
{
    if (wire_u16(frame + WIRE_TAG_AT) == WIRE_DETACH) {
        struct route *route = routes_find(&gateway->routes, frame + WIRE_SESSION_OFFSET);
        /* Unless the session has moved to another connection. */
        if (route && route->connection == number)
            routes_unbind(&gateway->routes, route);
    }
    struct subscription *subscription = subscriptions_find(&gateway->subscriptions, number,
                                                           frame + WIRE_SESSION_OFFSET,
                                                           wire_u64(frame + WIRE_REQUEST_OFFSET));
    if (subscription)
        subscriptions_remove(&gateway->subscriptions, subscription);
}

/* Copy a complete, valid frame to the replica; there must be room for its slot. Returns a
 * wire_error. */
static int forward(struct gateway *gateway, struct connection *connection, const uint8_t *frame,
                   struct destination *to)
{
    uint32_t number = (uint32_t)(connection - gateway->connections);
    uint16_t type = wire_type(frame);
    struct route *route = routes_bind(&gateway->routes, frame + WIRE_SESSION_OFFSET, number);
    if (!route)
        return WIRE_TOO_MANY_SESSIONS;
    if (type == WIRE_COMMAND || type == WIRE_QUERY)
        gateway_time_request(gateway, frame);
    else if (type == WIRE_SUBSCRIBE &&
             subscriptions_add(&gateway->subscriptions, number, frame) != 0)
        return WIRE_TOO_MANY_SUBSCRIPTIONS;
    else if (type == WIRE_OPEN || type == WIRE_CLOSE)
        route->closing = type == WIRE_CLOSE;
    uint8_t *slot = to->at + to->bytes;
    to->bytes += wire_copy_padded(slot, frame, wire_length(frame));
    if (type == WIRE_COMMAND && connection->token)
        restrict_to_role(gateway, connection, slot);
    return WIRE_FINE;
}

/* Forward a frame, if the role of the client's token permits it. Returns NO_ROOM if there is none for
 * the slot that replaces a forbidden command. */
static int forward_permitted(struct gateway *gateway, struct connection *connection,
                             const uint8_t *frame, struct destination *to)
{
    uint8_t denial[DENIAL_BYTES_MAX];
    enum verdict verdict = authorize(gateway, connection, frame, denial);
    if (verdict == VERDICT_ANSWERED)
        return WIRE_FINE;
    if (verdict == VERDICT_REPLACED && wire_padded(wire_length(denial)) > to->room - to->bytes)
        return NO_ROOM;
    return forward(gateway, connection, verdict == VERDICT_REPLACED ? denial : frame, to);
}

/* Process one complete, valid frame. Returns a wire_error, or NO_ROOM if there is none for its
 * slot. */
static int take_frame(struct gateway *gateway, struct connection *connection, const uint8_t *frame,
                      struct destination *to)
{
    uint16_t type = wire_type(frame);
    if (type == WIRE_HELLO)
        return greet(gateway, connection, frame);
    if (connection->state == CONNECTION_GREETING)
        return WIRE_FINE;
    if (type == WIRE_PING)
        return pong(gateway, connection, frame);
    if (type == WIRE_UNSUBSCRIBE)
        unsubscribe(gateway, (uint32_t)(connection - gateway->connections), frame);
    else if (wire_padded(wire_length(frame)) > to->room - to->bytes)
        return NO_ROOM;
    else if (connection->token)
        return forward_permitted(gateway, connection, frame, to);
    else
        return forward(gateway, connection, frame, to);
    return WIRE_FINE;
}

/* Process the complete frames among the `bytes` in `gateway->scratch`, and return how many bytes
 * they had. Each frame goes through `take_frame`, which answers it here, or else passes it through
 * `forward_permitted` (if the client has a token) and `forward` to the replica. */
static uint64_t take(struct gateway *gateway, struct connection *connection, uint64_t bytes,
                     struct destination *to)
{
    const uint8_t *start = gateway->scratch;
    uint64_t at = 0;
    int error = WIRE_FINE;
    while (bytes - at >= WIRE_HEADER_BYTES) {
        error = wire_check(start + at, bytes - at, gateway->limits.frame_bytes_max,
                           gateway->limits.key_bytes_max);
        if (connection->state == CONNECTION_GREETING &&
            !may_precede_welcome(connection, wire_type(start + at)))
            error = WIRE_NO_HELLO;
        if (error != WIRE_FINE || wire_length(start + at) > bytes - at)
            break;
        error = take_frame(gateway, connection, start + at, to);
        if (error != WIRE_FINE)
            break;
        at += wire_length(start + at);
        gateway->report.frames_in++;
        if (connection->state != CONNECTION_OPEN && connection->state != CONNECTION_GREETING)
            return at; /* It was closed as a slow reader, or for a forbidden subscription. */
    }
    gateway->report.sessions = gateway->routes.count;
    gateway->report.subscriptions = gateway->subscriptions.count;
    /* From here on, a negative `error` is NO_ROOM, and a positive one is a wire_error. */
    connection->stalled = error < 0;
    /* A large frame reserves memory while it arrives (large_frames.c). If any frame was taken, the old reservation has
     * served. The first frame that is left may need a new one. */
    if (at)
        connection_end_reservation(gateway, connection);
    if (error <= 0 && bytes - at >= WIRE_HEADER_BYTES)
        error = connection_reserve_frame(gateway, connection, wire_length(start + at));
    if (error > 0)
        connection_fail(gateway, connection, error);
    return at;
}

/* Send a slot to the client as it is, except that the refusal REFUSED_DEPOSED becomes
 * REFUSED_NOT_LEADER. These clients react to both by sending the request to the new leader. */
static void deliver(struct gateway *gateway, struct connection *connection, const uint8_t *slot)
{
    uint32_t length = wire_length(slot);
    uint16_t tag = wire_u16(slot + WIRE_TAG_AT);
    /* A refusal's tag has the reason in its lower byte, and the type of the request in its upper one. */
    if (wire_type(slot) != WIRE_REFUSED || (tag & 0xff) != REFUSED_DEPOSED) {
        connection->has_large_output |= length > SMALL_FRAME_BYTES_MAX;
        connection_send(gateway, connection, slot, length);
        return;
    }
    uint8_t changed[WIRE_REPLY_BYTES + UINT16_MAX];
    length = length < sizeof changed ? length : sizeof changed;
    memcpy(changed, slot, length);
    wire_header(changed, length, WIRE_REFUSED, (uint16_t)((tag & 0xff00) | REFUSED_NOT_LEADER));
    connection_send(gateway, connection, changed, length);
}

static uint32_t write_error(uint8_t *at, int error, const char *reason)
{
    uint32_t length = WIRE_HEADER_BYTES + (uint32_t)strlen(reason);
    wire_header(at, length, WIRE_ERROR, (uint16_t)error);
    memcpy(at + WIRE_HEADER_BYTES, reason, length - WIRE_HEADER_BYTES);
    return length;
}

const struct client_protocol frame_protocol = {.take = take,
                                               .joins_parts = 1,
                                               .deliver = deliver,
                                               .write_error = write_error,
                                               .output_sent = connection_send_parts};
