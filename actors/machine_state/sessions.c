/* Implements the table of sessions, and decides which requests a session admits. sessions.h gives the overview.
 *
 * A session numbers its requests from 1, and keeps two marks:
 *
 *     ... floor | floor + 1 ... last | last + 1 | later
 *     forgotten | replies are kept   | next     | out of order
 *
 * Each request also says how many of the client's requests are unanswered, including itself. The client has the
 * replies to all earlier ones, so `floor` rises to there, and those replies are dropped.
 *
 * Sessions are found in a hash table with linear probing. Each is also in up to three doubly linked lists:
 *
 *     order              ends               links            purpose
 *     of opening         first, newest      before, after    snapshots
 *     of last activity   oldest, youngest   older, younger   expiry
 *     of last activity   idlest, busiest    idler, busier    eviction; only sessions whose `opened_index` is not 0
 *
 * Invariant: a request is applied only if it is number `last + 1`, so none is applied twice. `replies` has exactly
 * one slot for each number above `floor` up to `last`.
 */
#include "sessions.h"

/* The most expired sessions that one call of `sessions_expire` removes, which takes a few milliseconds. A table exceeds
 * its limit by at most SESSIONS_RESERVE (limits.py), and this number is larger. So a table that still has expired
 * sessions after such a call is never full. */
enum { REMOVED_AT_ONCE = 8192 };

static inline uint64_t rotate_left(uint64_t word, int bits) { return word << bits | word >> (64 - bits); }

static inline void sip_round(uint64_t v[4])
{
    v[0] += v[1];
    v[2] += v[3];
    v[1] = rotate_left(v[1], 13) ^ v[0];
    v[3] = rotate_left(v[3], 16) ^ v[2];
    v[0] = rotate_left(v[0], 32);
    v[2] += v[1];
    v[0] += v[3];
    v[1] = rotate_left(v[1], 17) ^ v[2];
    v[3] = rotate_left(v[3], 21) ^ v[0];
    v[2] = rotate_left(v[2], 32);
}

/* SipHash-1-3 of an id: its two words, and a last word with the length of the message. */
static uint64_t hash_of(const uint64_t key[2], const uint8_t id[SESSION_ID_BYTES])
{
    uint64_t words[3] = {0, 0, (uint64_t)SESSION_ID_BYTES << 56};
    memcpy(words, id, SESSION_ID_BYTES);
    uint64_t v[4] = {
        key[0] ^ UINT64_C(0x736f6d6570736575),
        key[1] ^ UINT64_C(0x646f72616e646f6d),
        key[0] ^ UINT64_C(0x6c7967656e657261),
        key[1] ^ UINT64_C(0x7465646279746573),
    };
    for (int at = 0; at < 3; at++) {
        v[3] ^= words[at];
        sip_round(v);
        v[0] ^= words[at];
    }
    v[2] ^= 0xff;
    for (int round = 0; round < 3; round++)
        sip_round(v);
    return v[0] ^ v[1] ^ v[2] ^ v[3];
}

/* Return the session with this id, even if it has expired, or NULL. */
static inline struct session *look_up(const struct sessions *sessions, const uint8_t id[SESSION_ID_BYTES])
{
    if (!sessions->count)
        return NULL;
    /* Commands that a client sends together follow each other, so try the last session before hashing. */
    if (memcmp(sessions->youngest->id, id, SESSION_ID_BYTES) == 0)
        return sessions->youngest;
    size_t hash = (size_t)hash_of(sessions->key, id);
    for (size_t at = hash;; at++) {
        const struct bucket *bucket = &sessions->buckets[at & (sessions->capacity - 1)];
        if (!bucket->session || (bucket->hash == hash && memcmp(bucket->session->id, id, SESSION_ID_BYTES) == 0))
            return bucket->session;
    }
}

struct session *sessions_find(struct sessions *sessions, const uint8_t id[SESSION_ID_BYTES])
{
    struct session *session = look_up(sessions, id);
    if (!session || !has_expired(sessions, session))
        return session;
    sessions_remove(sessions, session);
    return NULL;
}

/* Put a session into the first free bucket from its hash on. */
static void put(struct sessions *sessions, struct bucket bucket)
{
    size_t mask = sessions->capacity - 1, at = bucket.hash & mask;
    while (sessions->buckets[at].session)
        at = (at + 1) & mask;
    sessions->buckets[at] = bucket;
}

/* Double the buckets if another session would fill more than half of them. Returns 0 if there is no memory. */
static int make_room(struct sessions *sessions)
{
    if (2 * (sessions->count + 1) <= sessions->capacity)
        return 1;
    size_t old_capacity = sessions->capacity, capacity = old_capacity ? 2 * old_capacity : 16;
    struct bucket *old = sessions->buckets, *buckets = calloc(capacity, sizeof *buckets);
    if (!buckets)
        return 0;
    sessions->buckets = buckets;
    sessions->capacity = capacity;
    for (size_t at = 0; at < old_capacity; at++)
        if (old[at].session)
            put(sessions, old[at]);
    free(old);
    return 1;
}

static void unlink_activity(struct sessions *sessions, struct session *session)
{
    if (session->older)
        session->older->younger = session->younger;
    else
        sessions->oldest = session->younger;
    if (session->younger)
        session->younger->older = session->older;
    else
        sessions->youngest = session->older;
}

static void link_youngest(struct sessions *sessions, struct session *session)
{
    session->older = sessions->youngest;
    session->younger = NULL;
    if (sessions->youngest)
        sessions->youngest->younger = session;
    else
        sessions->oldest = session;
    sessions->youngest = session;
}

/* Take the session out of the list for eviction. Unless `opened_index` is 0, put it back as the most recently active. */
void sessions_set_evictable(struct sessions *sessions, struct session *session, uint64_t opened_index)
{
    if (session->opened_index) {
        if (session->idler)
            session->idler->busier = session->busier;
        else
            sessions->idlest = session->busier;
        if (session->busier)
            session->busier->idler = session->idler;
        else
            sessions->busiest = session->idler;
        sessions->evictable_count--;
    }
    session->opened_index = opened_index;
    if (opened_index) {
        session->idler = sessions->busiest;
        session->busier = NULL;
        if (sessions->busiest)
            sessions->busiest->busier = session;
        else
            sessions->idlest = session;
        sessions->busiest = session;
        sessions->evictable_count++;
    }
}

static int by_activity(const void *left, const void *right)
{
    const struct session *a = *(struct session *const *)left, *b = *(struct session *const *)right;
    return (a->active_ns > b->active_ns) - (a->active_ns < b->active_ns);
}

/* A restore adds the sessions in the order of opening. They are sorted by activity when that order is first needed.
 * Sessions of the same age may be in any order, since they expire together. If there is no memory for the sort, the
 * list is searched instead. */
struct session *sessions_oldest(struct sessions *sessions)
{
    if (!sessions->unsorted || !sessions->count)
        return sessions->oldest;
    struct session **all = malloc(sessions->count * sizeof *all);
    if (!all) {
        struct session *oldest = sessions->first;
        for (struct session *each = oldest; each; each = each->after)
            if (each->active_ns < oldest->active_ns)
                oldest = each;
        return oldest;
    }
    size_t count = 0;
    for (struct session *each = sessions->first; each; each = each->after)
        all[count++] = each;
    qsort(all, count, sizeof *all, by_activity);
    sessions->oldest = sessions->youngest = NULL;
    for (size_t at = 0; at < count; at++)
        link_youngest(sessions, all[at]);
    free(all);
    sessions->unsorted = 0;
    return sessions->oldest;
}

struct session *sessions_add(struct sessions *sessions, const uint8_t id[SESSION_ID_BYTES], int64_t active_ns)
{
    if (!make_room(sessions))
        return NULL;
    struct session *session = calloc(1, sizeof *session);
    if (!session)
        return NULL;
    memcpy(session->id, id, SESSION_ID_BYTES);
    session->active_ns = active_ns;
    session->hash = (size_t)hash_of(sessions->key, id);
    put(sessions, (struct bucket){session, session->hash});
    session->before = sessions->newest;
    if (sessions->newest)
        sessions->newest->after = session;
    else
        sessions->first = session;
    sessions->newest = session;
    if (sessions->youngest && sessions->youngest->active_ns > active_ns)
        sessions->unsorted = 1;
    link_youngest(sessions, session);
    sessions->count++;
    return session;
}

int session_set_caller(struct session *session, const char *caller, size_t bytes)
{
    if (bytes) {
        session->caller = malloc(bytes);
        if (!session->caller)
            return 0;
        memcpy(session->caller, caller, bytes);
    }
    session->caller_bytes = bytes;
    return 1;
}

void sessions_remove(struct sessions *sessions, struct session *session)
{
    size_t mask = sessions->capacity - 1;
    size_t at = session->hash & mask;
    while (sessions->buckets[at].session != session)
        at = (at + 1) & mask;
    /* A search starts at a session's `home` bucket, and stops at an empty one. So a later session must move into the
     * gap if the gap lies between its home and its bucket. The distances wrap around the end of the table. */
    for (size_t next = (at + 1) & mask; sessions->buckets[next].session; next = (next + 1) & mask) {
        size_t home = sessions->buckets[next].hash & mask;
        if (((next - home) & mask) >= ((next - at) & mask)) {
            sessions->buckets[at] = sessions->buckets[next];
            at = next;
        }
    }
    sessions->buckets[at].session = NULL;
    if (session->before)
        session->before->after = session->after;
    else
        sessions->first = session->after;
    if (session->after)
        session->after->before = session->before;
    else
        sessions->newest = session->before;
    unlink_activity(sessions, session);
    sessions_set_evictable(sessions, session, 0);
    sessions->count--;
    fifo_free(&session->replies);
    free(session->caller);
    free(session);
}

void sessions_expire(struct sessions *sessions, int64_t timeout_ns, int64_t clock_ns)
{
    for (int left = REMOVED_AT_ONCE;; left--) {
        struct session *oldest = sessions_oldest(sessions);
        if (!oldest || session_expiry_ns(oldest, timeout_ns) > clock_ns)
            return;
        if (!left) {
            /* The rest stay in memory for now, but `has_expired` treats them as gone. */
            sessions->expired_before_ns = clock_ns - timeout_ns + 1;
            return;
        }
        sessions_remove(sessions, oldest);
    }
}

void sessions_touch(struct sessions *sessions, struct session *session, int64_t clock_ns)
{
    session->active_ns = clock_ns;
    if (session->opened_index)
        sessions_set_evictable(sessions, session, session->opened_index);
    if (session != sessions->youngest) {
        unlink_activity(sessions, session);
        link_youngest(sessions, session);
    }
}

void sessions_free(struct sessions *sessions)
{
    for (struct session *each = sessions->first; each;) {
        struct session *after = each->after;
        fifo_free(&each->replies);
        free(each->caller);
        free(each);
        each = after;
    }
    free(sessions->buckets);
    memset(sessions, 0, sizeof *sessions);
}

int64_t session_expiry_ns(const struct session *session, int64_t timeout_ns)
{
    int64_t expiry_ns;
    return __builtin_add_overflow(session->active_ns, timeout_ns, &expiry_ns) ? INT64_MAX : expiry_ns;
}

/* Drop the replies up to the request `floor`, which the client has received. */
static void forget(struct session *session, uint64_t floor)
{
    while (session->floor < floor) {
        session->floor++;
        fifo_drop_first(&session->replies);
    }
    fifo_trim(&session->replies);
}

enum verdict session_admit(struct session *session, uint64_t request, uint32_t unanswered, uint64_t window,
                           uint64_t bytes_max)
{
    if (request > session->last && request - session->last > 1)
        return VERDICT_GAP;
    if (unanswered < 1 || request < 1)
        return VERDICT_BAD;
    if (request > unanswered && request - unanswered > session->floor)
        forget(session, request - unanswered);
    if (request <= session->floor)
        return VERDICT_FORGOTTEN;
    if (request <= session->last)
        return VERDICT_AGAIN;
    if (session->replies.count >= window || fifo_bytes(&session->replies) >= bytes_max)
        return VERDICT_WINDOW;
    return VERDICT_APPLY;
}

const uint8_t *session_reply(const struct session *session, uint64_t request)
{
    const uint8_t *slot = fifo_first(&session->replies);
    for (uint64_t at = session->floor + 1; at < request; at++)
        slot += slot_padded(slot_length(slot));
    return slot;
}
