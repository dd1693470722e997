/* delivery: takes the slots that the replica wrote to `egress` and `send`, and gives each answer to
 * the connection of its session, and each event to its subscribers. See connections.h.
 *
 * A new subscriber may ask for past events, which the cluster *retains*. They directly follow the answer SUBSCRIBED,
 * which states their total size. While `retained_bytes` is not 0, events therefore go only to that subscriber, or are
 * dropped if `retained_number` is UINT32_MAX.
 *
 * A *slot* is one message in a ring, the shared-memory queue between two processes. A *session* is a client's numbered
 * series of requests, which outlives its connections. `egress` is the ring from *logic*, the process that runs the
 * actors, and `send` the ring from *consensus*, the process that runs Raft. The *roster* is consensus's list of the
 * members and the leader. PROGRESS tells subscribers the position up to which they have all events.
 */
#include "connections.h"

enum { ROSTER_STALE_NS = 1000000000 }; /* Consensus repeats it five times a second. */
enum { WELCOME_REPLICA_AT = 32 };
/* A proxy's health checks may take this long to notice a new leader. */
static const uint64_t PROXY_LAG_NS = 10000000000;
/* PROGRESS follows after this time, or sooner after these bytes of events: at most a sixteenth of
 * what the cluster retains by default, however small the events are. */
static const uint64_t PROGRESS_NS = 5000000000, PROGRESS_BYTES = 256 * 1024;
enum { EVENT_POSITION_AT = 8, SUBSCRIBED_INDEX_AT = 32 };

/* Deliver a REPLY, ANSWER, REFUSED, SUBSCRIBED or EVENTS_LOST to the connection of its session. A *route* records which
 * connection that is.
 *
 * SUBSCRIBED also starts its subscription, and makes that connection the receiver of the retained events that follow.
 * If the subscriber has gone, those events still arrive, so their size is noted first, with no receiver. */
static void route_answer(struct gateway *gateway, const uint8_t *slot)
{
    uint16_t type = wire_type(slot);
    struct route *route = routes_find(&gateway->routes, slot + WIRE_SESSION_OFFSET);
    if (type == WIRE_SUBSCRIBED) {
        gateway->retained_bytes = wire_padded(wire_u32(slot + WIRE_SUBSCRIBED_RUN_BYTES_AT));
        gateway->retained_number = UINT32_MAX;
    } else if (type != WIRE_EVENTS_LOST) {
        gateway_time_answer(gateway, slot);
    }
    if (!route) {
        gateway->report.unrouted++;
        return;
    }
    struct connection *connection = &gateway->connections[route->connection];
    uint64_t request = wire_u64(slot + WIRE_REQUEST_OFFSET);
    if (type == WIRE_SUBSCRIBED) {
        struct subscription *subscription = subscriptions_find(
            &gateway->subscriptions, route->connection, slot + WIRE_SESSION_OFFSET, request);
        if (!subscription)
            return;
        /* After a partial answer, the client will subscribe again, from the last event that it now gets. */
        int is_partial = wire_u16(slot + WIRE_TAG_AT) & 1;
        if (is_partial)
            subscriptions_remove(&gateway->subscriptions, subscription);
        else
            subscriptions_start(&gateway->subscriptions, subscription);
        gateway->retained_number = route->connection;
        gateway->retained_generation = connection->generation;
        /* Take the position from the answer, since this replica may have published no event since it started.
         * The two maximums stand for all events of the log entry at that index. */
        uint64_t index = wire_u64(slot + SUBSCRIBED_INDEX_AT);
        gateway->progress = (struct event_position){index, UINT32_MAX, UINT32_MAX};
        connection->progress = (struct event_position){0}; /* so that it gets the next PROGRESS */
    }
    connection->protocol->deliver(gateway, connection, slot);
    /* A reply to request 0 after a CLOSE ends the session. */
    if (type == WIRE_REPLY && route->closing && request == 0)
        routes_unbind(&gateway->routes, route);
}

/* Pass on the leader's notice that a session's requests wait in its queue. While that queue advances, `queued_ns` keeps
 * the connection from timing out for lack of an answer. */
static void route_queued(struct gateway *gateway, const uint8_t *slot)
{
    const struct route *route = routes_find(&gateway->routes, slot + WIRE_SESSION_OFFSET);
    if (!route)
        return;
    struct connection *connection = &gateway->connections[route->connection];
    int is_leader_advancing = wire_u16(slot + WIRE_TAG_AT) != QUEUE_PAUSED;
    if (is_leader_advancing)
        connection->queued_ns = gateway->now_ns;
    if (connection->reads_queued)
        connection_send(gateway, connection, slot, WIRE_QUEUED_BYTES);
}

/* One event on its way to all matching subscriptions. */
struct fan_out { struct gateway *gateway; const uint8_t *slot; };

static void deliver_to_subscriber(void *context, uint32_t number)
{
    struct fan_out *fan_out = context;
    struct connection *connection = &fan_out->gateway->connections[number];
    if (connection->event_serial == fan_out->gateway->event_serial)
        return; /* it has this event already, by another subscription */
    connection->event_serial = fan_out->gateway->event_serial;
    fan_out->gateway->report.events_out++;
    connection->protocol->deliver(fan_out->gateway, connection, fan_out->slot);
}

/* Deliver a retained event to its one receiver, or a new event to all its subscribers. `size` includes the padding.
 * Returns -1 if the slot is malformed. */
static int deliver_event(struct gateway *gateway, const uint8_t *slot, uint64_t size)
{
    if (gateway->retained_bytes) {
        if (size > gateway->retained_bytes)
            return -1;
        gateway->retained_bytes -= size;
        if (gateway->retained_number == UINT32_MAX)
            return 0;
        struct connection *connection = &gateway->connections[gateway->retained_number];
        if (connection->generation == gateway->retained_generation)
            connection->protocol->deliver(gateway, connection, slot);
        return 0;
    }
    if (wire_length(slot) < WIRE_EVENT_BYTES)
        return -1;
    /* The actor's key and the audience (those who may see a private event) must fit into the slot. */
    uint32_t key_bytes = wire_u16(slot + WIRE_EVENT_KEY_LENGTH_AT);
    uint32_t audience_bytes = wire_u16(slot + WIRE_EVENT_AUDIENCE_LENGTH_AT);
    if (key_bytes + audience_bytes > wire_length(slot) - WIRE_EVENT_BYTES)
        return -1;
    struct fan_out fan_out = {gateway, slot};
    gateway->event_serial++;
    subscriptions_match(&gateway->subscriptions, slot, deliver_to_subscriber, &fan_out);
    memcpy(&gateway->progress, slot + EVENT_POSITION_AT, sizeof gateway->progress);
    gateway->progress_bytes += size;
    return 0;
}

void gateway_send_progress(struct gateway *gateway)
{
    if (gateway->retained_bytes)
        return; /* PROGRESS would overtake the retained events that are still to come */
    gateway->progress_ns = gateway->now_ns;
    gateway->progress_bytes = 0;
    uint8_t frame[WIRE_HEADER_BYTES + sizeof gateway->progress];
    wire_header(frame, sizeof frame, WIRE_PROGRESS, 0);
    memcpy(frame + WIRE_HEADER_BYTES, &gateway->progress, sizeof gateway->progress);
    for (uint32_t number = 0; number < gateway->used; number++) {
        struct connection *connection = &gateway->connections[number];
        if (connection->state != CONNECTION_OPEN || !connection->reads_notices)
            continue;
        int knows_position = memcmp(&connection->progress, &gateway->progress, sizeof gateway->progress) == 0;
        /* A subscription is *live* once SUBSCRIBED has arrived. Until then it gets no events, so its client must not be
         * told that it has all of them. */
        if (knows_position || !subscriptions_are_live(&gateway->subscriptions, number))
            continue;
        connection->progress = gateway->progress;
        connection_send(gateway, connection, frame, sizeof frame);
    }
}

void gateway_send_due_progress(struct gateway *gateway)
{
    if (gateway->progress_bytes >= PROGRESS_BYTES || gateway->now_ns >= gateway->progress_ns + PROGRESS_NS)
        gateway_send_progress(gateway);
}

/* Logic has restored a later state, so this replica never published the events in between.
 * Subscribers must reconnect, and resume from before that gap. */
static void hang_up_subscribers(struct gateway *gateway)
{
    gateway_send_progress(gateway);
    for (uint32_t number = 0; number < gateway->used; number++) {
        struct connection *connection = &gateway->connections[number];
        if (connection->state == CONNECTION_OPEN && gateway->subscriptions.first[number])
            connection_hang_up(gateway, connection);
    }
}

/* Tell the clients that have asked for it that another build of the app is active. A client without subscriptions is
 * told too, since its SUBSCRIBE may be on the way. */
static void publish_activation(struct gateway *gateway, const uint8_t *slot)
{
    for (uint32_t number = 0; number < gateway->used; number++) {
        struct connection *connection = &gateway->connections[number];
        if (connection->state == CONNECTION_OPEN && connection->reads_build)
            connection_send(gateway, connection, slot, WIRE_ACTIVATION_BYTES);
    }
}

/* Keep a roster, and send it to the clients that read notices, unless it is the same as the last. */
static void publish_roster(struct gateway *gateway, const uint8_t *slot)
{
    if (memcmp(gateway->roster, slot, wire_length(slot)) == 0)
        return;
    memcpy(gateway->roster, slot, wire_length(slot));
    for (uint32_t number = 0; number < gateway->used; number++) {
        struct connection *connection = &gateway->connections[number];
        if (connection->state == CONNECTION_OPEN && connection->reads_notices)
            connection_send(gateway, connection, slot, wire_length(slot));
    }
}

/* Send away the clients that look for the leader only when they connect, as those of Redis do. */
static void dismiss_clients(struct gateway *gateway)
{
    for (uint32_t number = 0; number < gateway->used; number++) {
        struct connection *connection = &gateway->connections[number];
        if (connection->state == CONNECTION_OPEN && connection->protocol->deposed)
            connection->protocol->deposed(gateway, connection);
    }
}

/* Dismiss the clients once another replica has taken over the lead from this one. Some clients reconnect at once, and a
 * proxy that has not noticed the change sends them here again, so clients are dismissed a second time later. */
static void note_leader(struct gateway *gateway, uint64_t leader)
{
    if (!leader)
        return;
    uint64_t own_id = wire_u64(gateway->limits.welcome + WELCOME_REPLICA_AT);
    if (leader == own_id) {
        gateway->led_last = 1;
    } else if (gateway->led_last) {
        gateway->led_last = 0;
        gateway->dismiss_ns = gateway->now_ns + PROXY_LAG_NS;
        dismiss_clients(gateway);
    } else if (gateway->dismiss_ns && gateway->now_ns >= gateway->dismiss_ns) {
        gateway->dismiss_ns = 0;
        dismiss_clients(gateway);
    }
}

/* Consensus is probably stuck if it has stopped repeating the roster. Tell the clients that no leader is known here,
 * so that they look elsewhere. */
void gateway_expire_roster(struct gateway *gateway)
{
    if (!wire_length(gateway->roster) || gateway->now_ns < gateway->roster_ns + ROSTER_STALE_NS)
        return;
    uint8_t leaderless[sizeof gateway->roster];
    memcpy(leaderless, gateway->roster, sizeof leaderless);
    memset(leaderless + WIRE_ROSTER_LEADER_AT, 0, 8);
    publish_roster(gateway, leaderless);
}

/* Deliver a slot that is for every client that has asked for its type. Returns -1 if it is malformed. */
static int deliver_notice(struct gateway *gateway, const uint8_t *slot)
{
    switch (wire_type(slot)) {
    case WIRE_ROSTER:
        if (wire_length(slot) > sizeof gateway->roster)
            return -1;
        gateway->roster_ns = gateway->now_ns;
        publish_roster(gateway, slot);
        note_leader(gateway, wire_u64(gateway->roster + WIRE_ROSTER_LEADER_AT));
        break;
    case WIRE_BUILD:
        if (wire_length(slot) != WIRE_ACTIVATION_BYTES)
            return -1;
        publish_activation(gateway, slot);
        break;
    }
    return 0;
}

int64_t gateway_deliver(struct gateway *gateway, const uint8_t *run, uint64_t bytes,
                        uint64_t now_ns)
{
    uint64_t at = 0;
    gateway->now_ns = now_ns;
    for (uint64_t size; at < bytes; at += size) {
        const uint8_t *slot = run + at;
        size = wire_slot_bytes(slot, bytes - at);
        if (size == 0)
            return -1;
        switch (wire_type(slot)) {
        case WIRE_REPLY:
        case WIRE_ANSWER:
        case WIRE_SUBSCRIBED:
            if (wire_length(slot) < WIRE_REPLY_BYTES)
                return -1;
            route_answer(gateway, slot);
            break;
        case WIRE_ANSWER_PART:
            if (gateway_deliver_part(gateway, slot) != 0)
                return -1;
            break;
        case WIRE_REFUSED:
        case WIRE_EVENTS_LOST:
            if (wire_length(slot) < WIRE_REFUSED_BYTES)
                return -1;
            route_answer(gateway, slot);
            break;
        case WIRE_QUEUED:
            if (wire_length(slot) != WIRE_QUEUED_BYTES)
                return -1;
            route_queued(gateway, slot);
            break;
        case WIRE_EVENT:
            if (deliver_event(gateway, slot, size) != 0)
                return -1;
            break;
        case WIRE_ROSTER:
        case WIRE_BUILD:
            if (deliver_notice(gateway, slot) != 0)
                return -1;
            break;
        case WIRE_DRAIN:
            gateway->report.drained = 1;
            break;
        case WIRE_RESTORE:
            hang_up_subscribers(gateway);
            break;
        case WIRE_RAFT_MESSAGE:
        case WIRE_PEERS:
            /* This slot is for the links to other replicas. The caller passes it on, and calls again for the rest. */
            return (int64_t)at;
        case WIRE_PADDING:
            break;
        default:
            return -1;
        }
    }
    return (int64_t)at;
}
