/* leader_peers: Raft's replication, heartbeats and commit rule for a leader in the steady state. See leader_peers.h.
 *
 * Each function does what raft/core.py would do. As in leader_loop.c, messages are first inspected: one *qualifies* if
 * C can handle it, and otherwise Python takes the whole batch. A *flight* is an AppendEntries that a peer has not
 * answered. `l` is the state of the leader's loop (leader_state.h). In it, a peer's `match` is the last entry that the
 * peer is known to have, and `next` is the first that it has not been sent. */
#include "leader_peers.h"

_Static_assert(sizeof ((struct leader_peer *)0)->flights == LEADER_FLIGHTS * sizeof(struct leader_flight),
               "leader_state.h repeats the number");

/* The positions of a message's 64-bit fields. Every message begins with the same three, and the rest depend on its
 * type. */
enum { FIELD_TARGET, FIELD_SOURCE, FIELD_TERM };
enum { APPEND_REPLY_INDEX = 3, APPEND_REPLY_SUCCESS = 6, APPEND_REPLY_REPAIRING = 7 };
enum { HEARTBEAT_REPLY_ROUND = 3 };

/* A message with a larger index, term or id than this is left to Python. */
static const uint64_t NUMBER_MAX = (UINT64_C(1) << 62) - 1;

static struct leader_peer *peer_of(struct leader_loop *l, uint64_t id)
{
    for (uint64_t at = 0; at < l->peers_count; at++)
        if (l->peers[at].id == id)
            return &l->peers[at];
    return NULL;
}

/* Return the message's 64-bit field at the position `at`. */
static uint64_t number(const uint8_t *slot, int at) { return wire_u64(slot + RAFT_TARGET_AT + 8 * at); }

/* Whether the first `count` fields are within NUMBER_MAX. */
static int numbers_qualify(const uint8_t *slot, int count)
{
    for (int at = 0; at < count; at++)
        if (number(slot, at) > NUMBER_MAX)
            return 0;
    return 1;
}

/* Whether a reply is for this leader and term, from a peer that has been sent the whole log. */
static int reply_qualifies(struct leader_loop *l, const uint8_t *slot)
{
    struct leader_peer *peer = peer_of(l, number(slot, FIELD_SOURCE));
    return peer && peer->keeps_up && peer->next == l->last + 1 && number(slot, FIELD_TARGET) == l->id &&
           number(slot, FIELD_TERM) == l->term;
}

/* Whether C can handle this message. Each case lists the fields that follow the term. A reply to AppendEntries qualifies
 * only if it reports success, from a peer that is not being repaired.
 *
 * A DIGESTS message has the checksums of a peer's outputs. C only collects such messages for Python, so
 * `peer_digests_bytes` adds up their sizes, to see whether they fit into the buffer. */
static int message_qualifies(struct leader_loop *l, const uint8_t *slot, uint64_t *peer_digests_bytes)
{
    uint32_t length = wire_length(slot);
    switch (wire_u16(slot + WIRE_TAG_AT)) {
    case RAFT_APPEND_REPLY: /* index | hint index | hint term | success | repairing */
        return length == 72 && numbers_qualify(slot, 6) && reply_qualifies(l, slot) &&
               number(slot, APPEND_REPLY_INDEX) <= l->last && number(slot, APPEND_REPLY_SUCCESS) == 1 &&
               number(slot, APPEND_REPLY_REPAIRING) == 0;
    case RAFT_HEARTBEAT_REPLY: /* round */
        return length == 40 && numbers_qualify(slot, 4) && reply_qualifies(l, slot);
    case RAFT_DIGESTS: /* first | the digests */
        *peer_digests_bytes += wire_padded(length);
        return length >= 40 && numbers_qualify(slot, 4) && *peer_digests_bytes <= l->peer_digests_bytes_max;
    default:
        return 0;
    }
}

int leader_messages_qualify(struct leader_loop *l, const uint8_t *run, uint64_t bytes)
{
    uint64_t peer_digests_bytes = l->peer_digests_bytes;
    for (uint64_t at = 0, size; at < bytes; at += size) {
        const uint8_t *slot = run + at;
        size = wire_slot_bytes(slot, bytes - at);
        if (!size || wire_type(slot) != WIRE_RAFT_MESSAGE || !message_qualifies(l, slot, &peer_digests_bytes))
            return 0;
    }
    return 1;
}

void leader_advance_commit(struct leader_loop *l)
{
    uint64_t index = 0;
    /* Try each voter's last entry, and count the voters that have it. The position after the peers stands for this
     * replica. */
    for (uint64_t at = 0; at <= l->peers_count; at++) {
        if (at < l->peers_count && !l->peers[at].votes)
            continue;
        uint64_t match = at < l->peers_count ? l->peers[at].match : l->durable;
        uint64_t holders = l->durable >= match ? 1 : 0;
        for (uint64_t other = 0; other < l->peers_count; other++)
            if (l->peers[other].votes && l->peers[other].match >= match)
                holders++;
        if (holders >= l->majority && match > index)
            index = match;
    }
    if (index > l->commit)
        l->commit = index;
}

static int may_send(const struct leader_loop *l, const struct leader_peer *peer)
{
    return peer->flight_count < l->flights_max && peer->flight_bytes < l->flight_bytes_max;
}

static void pop_in_flight(struct leader_peer *peer)
{
    peer->flight_bytes -= peer->flights[peer->flight_first].bytes;
    peer->flight_first = (peer->flight_first + 1) % LEADER_FLIGHTS;
    peer->flight_count--;
}

/* Send AppendEntries with the newest entry, or without one. If there is no room, it is lost, as Raft allows.
 *
 * A message with an entry is built directly in the ring `send`, and one without in `head`, from where it is copied. */
static void send_append(struct leader_loop *l, struct leader_peer *peer, int with_entry)
{
    uint8_t head[RAFT_APPEND_BYTES], *slot = head;
    uint64_t bytes = RAFT_APPEND_BYTES;
    const struct leader_entry *entry = NULL;
    if (with_entry) {
        entry = leader_entry(l, l->last);
        bytes += WIRE_ENTRY_BYTES + wire_padded(entry->body_bytes);
        /* Results below 16 are not addresses, but mean that nothing was claimed. */
        uint64_t address = l->calls->claim_upto(l->send, bytes, bytes);
        slot = address < 16 ? NULL : (uint8_t *)address;
    }
    if (slot) {
        wire_header(slot, (uint32_t)bytes, WIRE_RAFT_MESSAGE, RAFT_APPEND);
        wire_put_u64(slot + RAFT_TARGET_AT, peer->id);
        wire_put_u64(slot + RAFT_SOURCE_AT, l->id);
        wire_put_u64(slot + RAFT_TERM_AT, l->term);
        wire_put_u64(slot + RAFT_PREV_INDEX_AT, peer->next - 1);
        /* the entry before is of this term too, or `Raft.is_steady` would be false */
        wire_put_u64(slot + RAFT_PREV_TERM_AT, l->term);
        wire_put_u64(slot + RAFT_APPEND_COMMIT_AT, l->commit);
        wire_put_u64(slot + RAFT_BULK_AT, 0);
    }
    if (!with_entry) {
        if (l->calls->write(l->send, slot, bytes) != 1)
            l->dropped++;
        return;
    }
    if (slot) {
        memcpy(slot + RAFT_APPEND_BYTES, l->slots + entry->at, bytes - RAFT_APPEND_BYTES);
        if (l->calls->commit(l->send, bytes) != 0)
            l->dropped++;
    } else {
        l->dropped++;
    }
    /* A dropped entry counts as sent, like one that the network has lost. */
    peer->next = l->last + 1;
    peer->flights[(peer->flight_first + peer->flight_count++) % LEADER_FLIGHTS] =
        (struct leader_flight){l->last, entry->body_bytes};
    peer->flight_bytes += entry->body_bytes;
}

static void take_append_reply(struct leader_loop *l, struct leader_peer *peer, uint64_t index)
{
    while (peer->flight_count && peer->flights[peer->flight_first].last <= index)
        pop_in_flight(peer);
    if (index <= peer->match)
        return;
    peer->match = index;
    leader_advance_commit(l);
}

/* Returns whether something was sent. */
static int take_heartbeat_reply(struct leader_loop *l, struct leader_peer *peer, uint64_t round)
{
    /* As in raft/core.py, forget the oldest flight. If the replies to all flights were lost, `may_send` would otherwise
     * stay false forever. */
    if (peer->flight_count)
        pop_in_flight(peer);
    if (round > peer->round)
        peer->round = round;
    if (peer->match + 1 >= peer->next || !may_send(l, peer))
        return 0;
    send_append(l, peer, 0); /* Not everything was acknowledged: the answer to this tells what the peer has. */
    return 1;
}

int leader_take_messages(struct leader_loop *l, const uint8_t *run, uint64_t bytes)
{
    int sent = 0;
    for (uint64_t at = 0; at < bytes; at += wire_padded(wire_length(run + at))) {
        const uint8_t *slot = run + at;
        uint16_t tag = wire_u16(slot + WIRE_TAG_AT);
        if (tag == RAFT_DIGESTS) {
            uint64_t size = wire_padded(wire_length(slot));
            memcpy(l->peer_digests + l->peer_digests_bytes, slot, size);
            l->peer_digests_bytes += size;
            continue;
        }
        struct leader_peer *peer = peer_of(l, number(slot, FIELD_SOURCE));
        peer->active = peer->spoken = 1;
        peer->silent_ticks = 0;
        if (tag == RAFT_APPEND_REPLY)
            take_append_reply(l, peer, number(slot, APPEND_REPLY_INDEX));
        else
            sent |= take_heartbeat_reply(l, peer, number(slot, HEARTBEAT_REPLY_ROUND));
    }
    return sent;
}

/* A tick does the same as `_tick_leader` of raft/core.py. */

int leader_tick_is_quiet(const struct leader_loop *l)
{
    if (l->durable < l->awaited)
        return 0; /* if the disk hangs, Raft makes this leader step down */
    if (l->election_elapsed + 1 < l->election_ticks)
        return 1;
    /* This tick ends an election timeout, within which a majority must have answered, this replica included. */
    uint64_t heard = 1;
    for (uint64_t at = 0; at < l->peers_count; at++)
        heard += l->peers[at].votes && l->peers[at].active;
    return heard >= l->majority;
}

/* Send each peer a heartbeat, and return whether there are any peers. */
static int send_heartbeats(struct leader_loop *l)
{
    for (uint64_t at = 0; at < l->peers_count; at++) {
        const struct leader_peer *peer = &l->peers[at];
        uint8_t slot[RAFT_HEARTBEAT_BYTES];
        wire_header(slot, RAFT_HEARTBEAT_BYTES, WIRE_RAFT_MESSAGE, RAFT_HEARTBEAT);
        wire_put_u64(slot + RAFT_TARGET_AT, peer->id);
        wire_put_u64(slot + RAFT_SOURCE_AT, l->id);
        wire_put_u64(slot + RAFT_TERM_AT, l->term);
        wire_put_u64(slot + RAFT_HEARTBEAT_COMMIT_AT, l->commit < peer->match ? l->commit : peer->match);
        wire_put_u64(slot + RAFT_ROUND_AT, l->round);
        l->dropped += l->calls->write(l->send, slot, RAFT_HEARTBEAT_BYTES) != 1;
    }
    return l->peers_count != 0;
}

int leader_tick(struct leader_loop *l)
{
    /* Once in each election timeout, begin a new check of whether a majority still answers. */
    l->election_elapsed++;
    int begins_check = l->election_elapsed >= l->election_ticks;
    int sent = 0;
    if (begins_check)
        l->election_elapsed = 0;
    for (uint64_t at = 0; at < l->peers_count; at++) {
        l->peers[at].active &= !begins_check;
        l->peers[at].silent_ticks++;
    }
    if (++l->heartbeat_elapsed >= l->heartbeat_ticks) {
        l->heartbeat_elapsed = 0;
        sent = send_heartbeats(l);
    }
    /* By the next tick, this leader's own disk should have all that is committed or that any peer
     * has. `leader_tick_is_quiet` checks that. */
    l->awaited = l->commit;
    for (uint64_t at = 0; at < l->peers_count; at++)
        if (l->peers[at].match > l->awaited)
            l->awaited = l->peers[at].match;
    l->awaited_ticks = 0;
    return sent;
}

void leader_start_round(struct leader_loop *l)
{
    l->round++;
    send_heartbeats(l);
}

int leader_is_confirmed(const struct leader_loop *l, uint64_t round)
{
    uint64_t answered = 1;
    for (uint64_t at = 0; at < l->peers_count; at++)
        answered += l->peers[at].votes && l->peers[at].round >= round;
    return answered >= l->majority;
}

void leader_replicate(struct leader_loop *l)
{
    for (uint64_t at = 0; at < l->peers_count; at++) {
        struct leader_peer *peer = &l->peers[at];
        /* `next == last` means that the peer has been sent all but the newest entry. */
        if (peer->keeps_up && peer->next == l->last && may_send(l, peer))
            send_append(l, peer, 1);
    }
}
