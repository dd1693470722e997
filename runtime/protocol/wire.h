/* wire: functions on messages and on runs of messages.
 *
 * The *gateway* is the process that owns the replica's sockets. *Consensus* is the process that runs Raft. The
 * *journal* is the process that writes the log to disk. A *ring* is a queue in shared memory between two of the
 * replica's processes.
 *
 * A message has the same bytes as a frame on a socket, as a slot in a ring and as a record in the
 * body of a log entry: u32 length, u16 type, u16 tag, then the fields of its type, little-endian.
 * Frames on a socket have no padding between them. A run is adjacent slots, each padded with zero
 * bytes to a multiple of 8. slots.h has the types and sizes.
 *
 * The functions check a client's frame, split a run from the ring `ingress` for consensus, refuse a
 * run, summarize a run for the journal, and count replies for the load tools. They allocate nothing
 * and make no system calls. wire_check accepts any bytes. The others read runs that were checked
 * before they entered a ring; a malformed run is a bug in leftfold, so they return -1 and the
 * caller asserts. Connections are in runtime/gateway/connections.h.
 */
#ifndef CFFI_CDEF
#pragma once
#include "slots.h"
#include <stdint.h>
#include <string.h>
_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "slots are little-endian");
#endif

enum wire_error {
    WIRE_FINE = 0,
    WIRE_NO_HELLO = 1,
    WIRE_WRONG_VERSION = 2,
    WIRE_WRONG_CLUSTER = 3,
    WIRE_UNKNOWN_TYPE = 4,
    WIRE_BAD_LENGTH = 5,
    WIRE_ZERO_SESSION = 6,
    WIRE_BAD_KEY = 7,
    WIRE_TOO_MANY_SESSIONS = 8,
    WIRE_TOO_MANY_SUBSCRIPTIONS = 9,
    WIRE_SLOW_READER = 10,
    WIRE_IDLE = 11,
    WIRE_TOO_MANY_CONNECTIONS = 12,
    WIRE_STOPPING = 13,
    WIRE_OUT_OF_MEMORY = 14,
    WIRE_BAD_TOKEN = 15,
    WIRE_NO_ANSWER = 16,       /* to RESP clients only */
    WIRE_FORBIDDEN = 17,
    WIRE_TOO_MANY_LARGE_FRAMES = 18,
    WIRE_OTHER_USER = 19
};

enum {
    WIRE_SESSION_OFFSET = 8,
    WIRE_REQUEST_OFFSET = 24,
    WIRE_TOKEN_BYTES_MAX = 64,
    WIRE_VERSION = 1
};

/* Check the first `available` bytes of a client's frame: its type and length, and its session and
 * key if its fixed part is complete. Returns a wire_error; with less than 8 bytes, WIRE_FINE. */
int wire_check(const uint8_t *frame, uint64_t available, uint32_t frame_bytes_max,
               uint32_t key_bytes_max);

/* Consensus splits a run from the ring `ingress`: commands become the body of a log entry, while
 * queries and an operator's requests go to buffers of their own. */
struct wire_split {
    const uint8_t *run;        /* in: whole padded slots, as peeked */
    uint64_t run_bytes;
    uint8_t *body;             /* in: where OPEN, COMMAND and CLOSE slots go, contiguous */
    uint64_t body_bytes_max;
    uint64_t body_count_max;
    uint8_t *queries;          /* in: where QUERY and SUBSCRIBE slots go */
    uint64_t queries_bytes_max;
    uint8_t *controls;         /* in: where CONTROL slots go */
    uint64_t controls_bytes_max;
    uint64_t consumed_bytes;   /* out: bytes of the run that were copied; the rest did not fit */
    uint64_t body_bytes;
    uint64_t body_count;
    uint64_t queries_bytes;
    uint64_t queries_count;
    uint64_t controls_bytes;
    uint64_t drain;            /* out: 1 if it stopped after a DRAIN slot */
};

/* Returns 0, or -1 for a malformed run. Stops at the first slot that does not fit. */
int wire_split_ingress(struct wire_split *separation);

/* The journal summarizes a run of ENTRY and HARD_STATE slots before it writes it. This handles the
 * usual case only: the entries follow the end of the log, are of the same term as its last entry,
 * and are of no kind whose body the journal has to read. */
struct wire_fold {
    const uint8_t *run;
    uint64_t run_bytes;
    uint64_t last;         /* in: the log's last index before the run; out: after the run */
    uint64_t last_term;    /* in: the term of that index */
    uint64_t first;        /* out: the index of the run's first ENTRY, or 0 if it has none */
    int64_t last_time_ns;  /* out: the time of the run's last ENTRY */
    uint64_t term;         /* out: this and the next two are from the run's last HARD_STATE */
    uint64_t voted_for;
    uint64_t commit;
    uint64_t hard_states;  /* out: the number of HARD_STATE slots */
};

/* Returns 1, or 0 if the run is not such a run or is malformed; then ignore the results. */
int wire_fold(struct wire_fold *fold);

/* Make a REFUSED slot for each client slot of a run, in the same order. */
struct wire_refusal {
    const uint8_t *run;        /* in */
    uint64_t run_bytes;
    uint8_t *refused;          /* in: where the REFUSED slots go */
    uint64_t refused_bytes_max;
    const uint8_t *text;       /* in: the hint, UTF-8, at most 1024 bytes */
    uint64_t text_bytes;
    uint64_t reason;           /* in: an enum refusal_reason */
    uint64_t consumed_bytes;   /* out */
    uint64_t refused_bytes;
    uint64_t refused_count;
};

/* Returns 0, or -1 for a malformed run. The tag of a REFUSED slot is reason | refused type << 8, so
 * that a client can tell a refused query from a refused command with the same number. */
int wire_refuse(struct wire_refusal *refusal);

/* The load tools count the frames that a gateway sent. The last 8 bytes of their session ids are an
 * index, u64. */
struct wire_tally {
    uint64_t *highest;         /* in: for each session index, the highest request with a reply */
    uint64_t sessions;         /* in: the length of `highest` */
    uint64_t replies;          /* this and the next three are running totals */
    uint64_t failures;         /* replies whose status is not 0 */
    uint64_t refused;
    uint64_t others;
};

/* Count the complete frames. Returns their bytes, or -1 if a frame has an impossible length. */
int64_t wire_tally_frames(struct wire_tally *tally, const uint8_t *frames, uint64_t bytes);

#ifndef CFFI_CDEF
/* The steps of wire_split_ingress. The second returns 1, 0 if the slot does not fit, or -1 if it is
 * of a wrong type. */
void wire_split_begin(struct wire_split *separation);
int wire_split_slot(struct wire_split *separation, const uint8_t *slot, uint64_t size);

/* The offsets of the fields that only C reads by position. The Structs in Python define the layouts. */
enum { WIRE_TYPE_AT = 4 };
/* client_frames.py and actors/protocol/slot_layout.py */
enum { WIRE_HELLO_CLUSTER_AT = 8, WIRE_HELLO_MAGIC_AT = 24, WIRE_WELCOME_CLUSTER_AT = 8 };
enum { WIRE_REPLY_INDEX_AT = 32, WIRE_SUBSCRIBE_ACTOR_AT = 48, WIRE_SUBSCRIBED_RUN_BYTES_AT = 40 };
enum { WIRE_EVENT_ACTOR_AT = 24, WIRE_EVENT_KEY_LENGTH_AT = 26, WIRE_EVENT_AUDIENCE_LENGTH_AT = 30 };
/* slots.py and digests.py */
enum { WIRE_ENTRY_INDEX_AT = 8, WIRE_ENTRY_TERM_AT = 16, WIRE_ENTRY_TIME_AT = 24, WIRE_ENTRY_KIND_AT = 32 };
enum { WIRE_HARD_STATE_TERM_AT = 8, WIRE_HARD_STATE_VOTE_AT = 16, WIRE_HARD_STATE_COMMIT_AT = 24 };
enum { WIRE_PERSISTED_TERM_AT = 8, WIRE_PERSISTED_INDEX_AT = 16, WIRE_PERSISTED_BYTES_AT = 24 };
enum { WIRE_APPLIED_INDEX_AT = 8, WIRE_APPLIED_DIGEST_AT = 16, WIRE_APPLIED_DEADLINE_AT = 24 };
enum { WIRE_DIGESTS_FIRST_AT = 8 };
/* raft_messages.py: every message, an append, its reply, and a heartbeat with its reply */
enum { RAFT_TARGET_AT = 8, RAFT_SOURCE_AT = 16, RAFT_TERM_AT = 24 };
enum { RAFT_PREV_INDEX_AT = 32, RAFT_PREV_TERM_AT = 40, RAFT_APPEND_COMMIT_AT = 48, RAFT_BULK_AT = 56 };
enum { RAFT_REPLY_INDEX_AT = 32, RAFT_REPLY_SUCCESS_AT = 56 };
enum { RAFT_HEARTBEAT_COMMIT_AT = 32, RAFT_ROUND_AT = 40, RAFT_REPLY_ROUND_AT = 32 };

static inline uint16_t wire_u16(const uint8_t *at) { uint16_t v; memcpy(&v, at, 2); return v; }
static inline uint32_t wire_u32(const uint8_t *at) { uint32_t v; memcpy(&v, at, 4); return v; }
static inline uint64_t wire_u64(const uint8_t *at) { uint64_t v; memcpy(&v, at, 8); return v; }
static inline void wire_put_u64(uint8_t *at, uint64_t v) { memcpy(at, &v, 8); }
static inline uint32_t wire_length(const uint8_t *slot) { return wire_u32(slot); }
static inline uint16_t wire_type(const uint8_t *slot) { return wire_u16(slot + WIRE_TYPE_AT); }
static inline uint64_t wire_padded(uint64_t length) { return (length + 7) & ~UINT64_C(7); }

static inline void wire_header(uint8_t *at, uint32_t length, uint16_t type, uint16_t tag)
{
    memcpy(at, &length, 4);
    memcpy(at + WIRE_TYPE_AT, &type, 2);
    memcpy(at + WIRE_TAG_AT, &tag, 2);
}

/* The length of a slot for a client that cannot read the details of a rejection. */
static inline uint32_t wire_without_details(const uint8_t *slot)
{
    uint32_t length = wire_length(slot);
    int is_answer = wire_type(slot) == WIRE_REPLY || wire_type(slot) == WIRE_ANSWER;
    if (!is_answer || wire_u16(slot + WIRE_STATUS_AT) != WIRE_STATUS_REJECTED)
        return length;
    const uint8_t *end = memchr(slot + WIRE_REPLY_BYTES, WIRE_DETAILS_FOLLOW, length - WIRE_REPLY_BYTES);
    return end ? (uint32_t)(end - slot) : length;
}

/* Copy an unpadded frame to an aligned address as a padded slot. Returns the padded size. */
static inline uint64_t wire_copy_padded(uint8_t *to, const uint8_t *frame, uint64_t length)
{
    uint64_t padded = wire_padded(length);
    memcpy(to, frame, length);
    memset(to + length, 0, padded - length);
    return padded;
}

/* Return the padded size of the first slot of a run, or 0 if it is malformed. */
static inline uint64_t wire_slot_bytes(const uint8_t *run, uint64_t bytes)
{
    if (bytes < WIRE_HEADER_BYTES)
        return 0;
    uint64_t length = wire_length(run);
    return length < WIRE_HEADER_BYTES || wire_padded(length) > bytes ? 0 : wire_padded(length);
}
#endif
