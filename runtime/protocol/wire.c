/* wire: checks clients' frames, and splits, refuses or summarizes whole batches of messages, so
 * that Python need not look at each one. wire.h has the formats and describes each function.
 *
 * A *frame* is one message on a socket. A *slot* is the same message in a ring between two of the
 * replica's processes, padded to a multiple of 8 bytes. A *run* is several adjacent slots. The
 * functions are independent of each other:
 *
 *     wire_check          validates a client's frame
 *     wire_fold           summarizes the entries that the journal is about to write
 *     wire_split_ingress  sorts clients' requests into commands, queries and operators' requests
 *     wire_refuse         makes a refusal for each request
 *     wire_tally_frames   counts replies, for the tools that generate load */
#include "wire.h"

/* The size of the fixed part of each frame that a client may send. An `exact` frame has nothing
 * else. */
static const struct { uint16_t bytes; uint8_t exact; } CLIENT_FRAMES[WIRE_CONTROL + 1] = {
    [WIRE_HELLO] = {WIRE_HELLO_BYTES, 0},
    [WIRE_OPEN] = {WIRE_COMMAND_BYTES, 0},
    [WIRE_COMMAND] = {WIRE_COMMAND_BYTES, 0},
    [WIRE_CLOSE] = {WIRE_COMMAND_BYTES, 1},
    [WIRE_QUERY] = {WIRE_COMMAND_BYTES, 0},
    [WIRE_SUBSCRIBE] = {WIRE_SUBSCRIBE_BYTES, 0},
    [WIRE_UNSUBSCRIBE] = {WIRE_UNSUBSCRIBE_BYTES, 1},
    [WIRE_PING] = {WIRE_PING_BYTES, 1},
    [WIRE_RECALL] = {WIRE_RECALL_BYTES, 1},
    [WIRE_CONTROL] = {WIRE_COMMAND_BYTES, 0},
};

static int has_command_layout(uint16_t type)
{
    return type == WIRE_OPEN || type == WIRE_COMMAND || type == WIRE_QUERY || type == WIRE_CONTROL;
}

int wire_check(const uint8_t *frame, uint64_t available, uint32_t frame_bytes_max,
               uint32_t key_bytes_max)
{
    if (available < WIRE_HEADER_BYTES)
        return WIRE_FINE;
    uint32_t length = wire_length(frame);
    uint16_t type = wire_type(frame);
    if (type > WIRE_CONTROL || CLIENT_FRAMES[type].bytes == 0)
        return WIRE_UNKNOWN_TYPE;
    uint32_t fixed = CLIENT_FRAMES[type].bytes;
    if (length < fixed || length > frame_bytes_max ||
        (CLIENT_FRAMES[type].exact && length != fixed))
        return WIRE_BAD_LENGTH;
    if (type == WIRE_HELLO && length > WIRE_HELLO_BYTES + WIRE_TOKEN_BYTES_MAX)
        return WIRE_BAD_LENGTH;
    if (available < fixed || type == WIRE_HELLO || type == WIRE_PING)
        return WIRE_FINE;
    /* All other frames name a session, whose 16 bytes must not all be zero. */
    if ((wire_u64(frame + WIRE_SESSION_OFFSET) | wire_u64(frame + WIRE_SESSION_OFFSET + 8)) == 0)
        return WIRE_ZERO_SESSION;

    uint32_t key_bytes = 0;
    if (has_command_layout(type))
        key_bytes = wire_u16(frame + WIRE_KEY_LENGTH_AT);
    else if (type == WIRE_SUBSCRIBE)
        key_bytes = wire_u16(frame + WIRE_SUBSCRIBE_KEY_LENGTH_AT);
    if (type == WIRE_OPEN && length != fixed + key_bytes)
        return WIRE_BAD_LENGTH; /* Its key is the caller, and it has no body. */
    if (key_bytes > key_bytes_max || key_bytes > length - fixed)
        return WIRE_BAD_KEY;
    return WIRE_FINE;
}

/* Note the run's first and last entry, and its last HARD_STATE (Raft's term, vote and commit
 * index). Return 1, or 0 for any unusual run, which the caller must then read itself. */
int wire_fold(struct wire_fold *fold)
{
    fold->first = fold->hard_states = 0;
    for (uint64_t at = 0, size; at < fold->run_bytes; at += size) {
        const uint8_t *slot = fold->run + at;
        size = wire_slot_bytes(slot, fold->run_bytes - at);
        if (size == 0)
            return 0;
        uint16_t kind = wire_type(slot);
        if (kind == WIRE_ENTRY && wire_length(slot) >= WIRE_ENTRY_BYTES) {
            uint64_t index = wire_u64(slot + WIRE_ENTRY_INDEX_AT);
            uint16_t entry_kind = wire_u16(slot + WIRE_ENTRY_KIND_AT);
            int continues_term = index == fold->last + 1 && wire_u64(slot + WIRE_ENTRY_TERM_AT) == fold->last_term;
            int journal_reads_body = entry_kind == ENTRY_SKIP || entry_kind == ENTRY_CONFIGURATION;
            if (!continues_term || journal_reads_body)
                return 0;
            fold->last = index;
            fold->last_time_ns = (int64_t)wire_u64(slot + WIRE_ENTRY_TIME_AT);
            if (!fold->first)
                fold->first = index;
        } else if (kind == WIRE_HARD_STATE && size == WIRE_HARD_STATE_BYTES) {
            fold->term = wire_u64(slot + WIRE_HARD_STATE_TERM_AT);
            fold->voted_for = wire_u64(slot + WIRE_HARD_STATE_VOTE_AT);
            fold->commit = wire_u64(slot + WIRE_HARD_STATE_COMMIT_AT);
            fold->hard_states++;
        } else {
            return 0;
        }
    }
    return 1;
}

void wire_split_begin(struct wire_split *split)
{
    split->consumed_bytes = split->body_bytes = split->body_count = 0;
    split->queries_bytes = split->queries_count = split->controls_bytes = split->drain = 0;
}

/* Copy a slot into the buffer for its type. Return 1 if it is dealt with, 0 if that buffer is full,
 * or -1 for a type that no client sends. */
int wire_split_slot(struct wire_split *split, const uint8_t *slot, uint64_t size)
{
    switch (wire_type(slot)) {
    case WIRE_OPEN:
    case WIRE_COMMAND:
    case WIRE_CLOSE:
        if (size > split->body_bytes_max - split->body_bytes || split->body_count == split->body_count_max)
            return 0;
        memcpy(split->body + split->body_bytes, slot, size);
        split->body_bytes += size;
        split->body_count++;
        return 1;
    case WIRE_QUERY:
    case WIRE_SUBSCRIBE:
        if (size > split->queries_bytes_max - split->queries_bytes)
            return 0;
        memcpy(split->queries + split->queries_bytes, slot, size);
        split->queries_bytes += size;
        split->queries_count++;
        return 1;
    case WIRE_CONTROL:
        if (size > split->controls_bytes_max - split->controls_bytes)
            return 0;
        memcpy(split->controls + split->controls_bytes, slot, size);
        split->controls_bytes += size;
        return 1;
    case WIRE_DRAIN: /* The replica is stopping, and this slot follows the last request. */
        split->drain = 1;
        return 1;
    case WIRE_RECALL: /* No request is queued, so there is nothing to withdraw. */
    case WIRE_PADDING:
        return 1;
    default:
        return -1;
    }
}

/* Split the run, up to a slot that does not fit or a DRAIN. Return 0, or -1 if it is malformed. */
int wire_split_ingress(struct wire_split *split)
{
    wire_split_begin(split);
    while (split->consumed_bytes < split->run_bytes && !split->drain) {
        const uint8_t *slot = split->run + split->consumed_bytes;
        uint64_t size = wire_slot_bytes(slot, split->run_bytes - split->consumed_bytes);
        int taken = size ? wire_split_slot(split, slot, size) : -1;
        if (taken != 1)
            return taken;
        split->consumed_bytes += size;
    }
    return 0;
}

static int can_be_refused(uint16_t type)
{
    return (type >= WIRE_OPEN && type <= WIRE_SUBSCRIBE) || type == WIRE_CONTROL;
}

/* Write a REFUSED slot for each request of the run, until the output is full. All of them have the
 * same reason and text, and so the same length. Return 0, or -1 if the run is malformed. */
int wire_refuse(struct wire_refusal *refusal)
{
    enum { TEXT_BYTES_MAX = 1024 };
    uint64_t text_bytes = refusal->text_bytes > TEXT_BYTES_MAX ? TEXT_BYTES_MAX : refusal->text_bytes;
    uint32_t length = WIRE_REFUSED_BYTES + (uint32_t)text_bytes;
    uint64_t padded = wire_padded(length);
    refusal->consumed_bytes = refusal->refused_bytes = refusal->refused_count = 0;
    while (refusal->consumed_bytes < refusal->run_bytes) {
        const uint8_t *slot = refusal->run + refusal->consumed_bytes;
        uint64_t size = wire_slot_bytes(slot, refusal->run_bytes - refusal->consumed_bytes);
        if (size == 0)
            return -1;
        uint16_t type = wire_type(slot);
        if (can_be_refused(type)) {
            if (padded > refusal->refused_bytes_max - refusal->refused_bytes)
                return 0;
            if (size < WIRE_REFUSED_BYTES)
                return -1;
            uint8_t *to = refusal->refused + refusal->refused_bytes;
            memset(to + padded - 8, 0, 8); /* This zeroes the padding; the rest is overwritten. */
            uint16_t tag = (uint16_t)(refusal->reason & 0xff) | (uint16_t)(type << 8);
            wire_header(to, length, WIRE_REFUSED, tag);
            /* The session id and the request number are 24 bytes together. */
            memcpy(to + WIRE_SESSION_OFFSET, slot + WIRE_SESSION_OFFSET, 24);
            if (refusal->text_bytes)
                memcpy(to + WIRE_REFUSED_BYTES, refusal->text, length - WIRE_REFUSED_BYTES);
            refusal->refused_bytes += padded;
            refusal->refused_count++;
        } else if (type != WIRE_PADDING && type != WIRE_RECALL) {
            return -1;
        }
        refusal->consumed_bytes += size;
    }
    return 0;
}

/* Count the complete frames, and note each session's highest answered request. Return the bytes of
 * those frames, or -1 if a length is impossible. */
int64_t wire_tally_frames(struct wire_tally *tally, const uint8_t *frames, uint64_t bytes)
{
    uint64_t at = 0;
    while (bytes - at >= WIRE_HEADER_BYTES) {
        const uint8_t *frame = frames + at;
        uint64_t length = wire_length(frame);
        if (length < WIRE_HEADER_BYTES)
            return -1;
        if (length > bytes - at)
            break;
        uint16_t type = wire_type(frame);
        if (type == WIRE_REPLY && length >= WIRE_REPLY_BYTES) {
            /* The second half of the session id serves as the index into `highest`. */
            uint64_t index = wire_u64(frame + WIRE_SESSION_OFFSET + 8);
            uint64_t request = wire_u64(frame + WIRE_REQUEST_OFFSET);
            if (index < tally->sessions && request > tally->highest[index])
                tally->highest[index] = request;
            tally->replies++;
            if (wire_u16(frame + WIRE_STATUS_AT) != 0)
                tally->failures++;
        } else if (type == WIRE_REFUSED) {
            tally->refused++;
        } else {
            tally->others++;
        }
        at += length;
    }
    return (int64_t)at;
}
