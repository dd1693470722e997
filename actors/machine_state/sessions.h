/* The sessions of all clients: which requests were applied, and the replies that clients may still ask for (I9).
 *
 * The rules are in sessions.py. The table uses open addressing by the 16 bytes of the id. Two lists go through it: in
 * order of opening, which is the order in a snapshot, and in order of last activity, which is the order of expiry.
 * Activity is stamped with a clock that never goes back, so an active session moves to the end, and expiry looks only
 * at the front. A third list has only the evictable sessions, in the exact order of their last use.
 *
 * Clients choose the ids. An id's bucket is its SipHash-1-3 under a random key of this process, so nobody outside can
 * choose ids that collide. No output depends on the key. This file does not use Python.
 */
#pragma once
#include "fifo.h"
#include "slot_layout.h"

struct session {
    uint8_t id[SESSION_ID_BYTES];
    size_t hash;         /* of the id */
    uint64_t last;       /* request: applied up to here */
    uint64_t floor;      /* request: the client has the answers up to here */
    int64_t active_ns;   /* session clock */
    struct fifo replies; /* for requests floor + 1 ... last, as they were sent */
    char *caller;        /* the caller that opened it, in UTF-8; NULL: not specified */
    size_t caller_bytes;
    struct session *before, *after;  /* by opening */
    struct session *older, *younger; /* by activity */
    uint64_t opened_index;           /* the entry that opened it, if it is evictable; else 0 */
    struct session *idler, *busier;  /* among the evictable */
};

struct sessions {
    struct bucket {
        struct session *session;
        size_t hash; /* so that moving a session does not have to fetch it */
    } *buckets;      /* `capacity` buckets, a power of two; at most half are used */
    size_t capacity, count;
    uint64_t key[2];                   /* random; set once, before the first session is added */
    struct session *first, *newest;    /* by opening */
    struct session *oldest, *youngest; /* by activity, unless `unsorted` */
    struct session *idlest, *busiest;  /* of the evictable */
    size_t evictable_count;
    int unsorted;
    int64_t expired_before_ns;     /* sessions last active before this only wait to be removed; 0: none ever did */
    const struct session *current; /* the session of the command being applied, or NULL */
};

/* What becomes of a request:
 *
 * - APPLY: it is the session's next one.
 * - AGAIN: it was applied before, and its reply is kept.
 * - GAP: an earlier request is missing.
 * - BAD: its numbers are invalid.
 * - FORGOTTEN: it was applied before, and the client has confirmed its reply.
 * - WINDOW: the session has too many unconfirmed replies.
 */
enum verdict { VERDICT_APPLY, VERDICT_AGAIN, VERDICT_GAP, VERDICT_BAD, VERDICT_FORGOTTEN, VERDICT_WINDOW };

static inline int has_expired(const struct sessions *sessions, const struct session *session)
{
    return sessions->expired_before_ns && session->active_ns < sessions->expired_before_ns;
}

struct session *sessions_find(struct sessions *sessions, const uint8_t id[SESSION_ID_BYTES]);
/* Add a session, last in opening order; NULL: out of memory. The id must be new. */
struct session *sessions_add(struct sessions *sessions, const uint8_t id[SESSION_ID_BYTES], int64_t active_ns);
/* Record the caller of a new session; 0: out of memory. */
int session_set_caller(struct session *session, const char *caller, size_t bytes);
/* Make a session the last to be evicted. With an index of 0, make it one that is never evicted. */
void sessions_set_evictable(struct sessions *sessions, struct session *session, uint64_t opened_index);
/* The session that has been idle longest; NULL: there is none. */
struct session *sessions_oldest(struct sessions *sessions);
void sessions_remove(struct sessions *sessions, struct session *session);
/* End the sessions that have timed out. If there are very many, later calls remove the rest, which no lookup finds
 * meanwhile. */
void sessions_expire(struct sessions *sessions, int64_t timeout_ns, int64_t clock_ns);
void sessions_touch(struct sessions *sessions, struct session *session, int64_t clock_ns);
void sessions_free(struct sessions *sessions);

/* The clock at which a session times out. */
int64_t session_expiry_ns(const struct session *session, int64_t timeout_ns);
enum verdict session_admit(struct session *session, uint64_t request, uint32_t unanswered, uint64_t window,
                           uint64_t bytes_max);
/* The stored reply to a request whose verdict was VERDICT_AGAIN. This scans at most one window of replies. */
const uint8_t *session_reply(const struct session *session, uint64_t request);
