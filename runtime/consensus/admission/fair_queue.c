/* fair_queue: shares the logic process's time among the clients' sessions under overload. fair_queue.h has the terms
 * and the guarantees.
 *
 * Each session that waits has a list of its requests, and is in one of three lists of turns: `clients`, `own` or
 * `held`. The first session of a list spends its *credit* on the estimated costs of its requests. When the credit does
 * not cover the next request, the session earns QUANTUM_NS more and goes to the back. So a request that costs 5 ms
 * waits about five rounds, and in each of them a session with requests of 0.1 ms sends ten.
 *
 * The lists: `own` has the sessions whose next request is one of leftfold's own or a live query, and shares logic's
 * time equally with `clients`. `own_lead_ns` is how much more of that time `own` has had. `held` has the sessions that
 * wait for a backlog of timers, and gets no turns.
 *
 * A client that sends little should not wait for a whole round. So a session that begins to wait with a cheap request
 * gets an *express turn*, at the front of `clients`. Those turns are paid from `express_ns`, which grows by a part of
 * the time that the clients use.
 *
 * A *kind* is a class of requests whose cost is measured together. A *slot* is the bytes of one request, and a *split*
 * is the batch that goes on to the log and to logic. Sessions whose ids begin with SHARE_MARK and the same name form a
 * *share*, which has a single list of requests. A *live query* is one whose result a web server keeps up to date for its
 * pages. A client *recalls* a request to have it refused while it still waits.
 *
 * The sections are: the lists; taking requests from the gateway into the queue (`fair_queue_take`); giving them out to a
 * split (`fair_queue_give`); and telling the clients of refusals and waits.
 */
#include "fair_queue.h"

#include <stdlib.h>

enum {
    BUCKET_BITS = 16,
    SESSION_BYTES = 16,
    SHARE_BYTES = 8,                    /* SHARE_MARK and the name of the share */
    NS_PER_MS = 1000000,
    QUANTUM_NS = NS_PER_MS,             /* what a session earns in each turn */
    CHARGE_NS_MAX = 1000 * NS_PER_MS,   /* bounds the turns that one request needs */
    EXPRESS_TURN_NS = 2 * NS_PER_MS,    /* covers a cheap request whose cost is in doubt */
    EXPRESS_SHARE = 8,                  /* express turns get at most 1/N of the clients' time */
    EXPRESS_NS_MAX = 50 * NS_PER_MS,
    NOTICE_AFTER_NS = 50 * NS_PER_MS,
    NOTICE_EVERY_NS = 100 * NS_PER_MS,
    LIVE_QUERIES_MAX = 512,             /* more than a web server has in flight */
    /* Twice a client's window. Only one that abandons queries without recalling them gets further. */
    SESSION_QUERIES_MAX = 8192
};
static const char SHARE_MARK[] = "shr/";

struct queued_request {
    struct queued_request *next;
    int64_t since_ns;
    uint32_t kind;
    uint32_t refusal; /* a refusal_reason, once it is in `refused` */
    uint8_t slot[];
};

/* A session whose requests were all recalled keeps its place until its next turn. */
struct session_queue {
    uint8_t id[SESSION_BYTES];
    struct session_queue *next_in_bucket, *next_in_turn;
    struct request_list requests;
    uint64_t queries;      /* how many of its requests are queries */
    uint32_t costliest_kind; /* of its requests since it began to wait */
    uint32_t is_express;   /* its credit is borrowed from `express_ns` */
    int64_t credit_ns, next_notice_ns;
};

/* Lists */

static void append_request(struct request_list *list, struct queued_request *request)
{
    request->next = NULL;
    if (list->first)
        list->last->next = request;
    else
        list->first = request;
    list->last = request;
}

/* Remove the request after `previous`, or the first if that is NULL. */
static struct queued_request *remove_request(struct request_list *list, struct queued_request *previous)
{
    struct queued_request **link = previous ? &previous->next : &list->first;
    struct queued_request *request = *link;
    *link = request->next;
    if (list->last == request)
        list->last = previous;
    return request;
}

static void free_request(struct fair_queue *queue, struct queued_request *request)
{
    queue->bytes -= sizeof *request + wire_padded(wire_length(request->slot));
    queue->count--;
    free(request);
}

/* Return whether this is a query whose result a web server keeps up to date. `request` may be NULL. */
static int is_live_query(const struct queued_request *request)
{
    if (!request || wire_type(request->slot) != WIRE_QUERY)
        return 0;
    /* leftfold's own requests have the message id 0 in their tag, and their version field says which one they are. */
    int is_system_request = !wire_u16(request->slot + WIRE_TAG_AT);
    return is_system_request && wire_u16(request->slot + WIRE_VERSION_AT) == WRAPPER_TRACK_QUERY;
}

/* Return the list of turns in which a session belongs, which depends on its next request. It must have one. */
static struct session_list *turns_of(struct fair_queue *queue, const struct session_queue *session)
{
    const struct queued_request *next = session->requests.first;
    if (next->since_ns >= queue->held_from_ns && request_follows_timers(&queue->costs->timers, next->slot))
        return &queue->held;
    return next->kind < OWN_REQUEST_KINDS || is_live_query(next) ? &queue->own : &queue->clients;
}

/* Put a session at the back of the list of turns in which it belongs. */
static void line_up(struct fair_queue *queue, struct session_queue *session)
{
    struct session_list *turns = turns_of(queue, session);
    session->next_in_turn = NULL;
    if (turns->first)
        turns->last->next_in_turn = session;
    else
        turns->first = session;
    turns->last = session;
}

/* How many bytes of a session's id select its queue. */
static size_t queue_name_bytes(const uint8_t *id)
{
    return memcmp(id, SHARE_MARK, strlen(SHARE_MARK)) == 0 ? SHARE_BYTES : SESSION_BYTES;
}

/* The link that points to the session, or at which it would be added. */
static struct session_queue **find_session(const struct fair_queue *queue, const uint8_t *id)
{
    const uint64_t golden_ratio = UINT64_C(0x9e3779b97f4a7c15);
    size_t name_bytes = queue_name_bytes(id);
    uint64_t second_half = name_bytes == SESSION_BYTES ? wire_u64(id + SHARE_BYTES) : 0;
    uint64_t hash = ((wire_u64(id) ^ queue->seed) * golden_ratio ^ second_half) * golden_ratio;
    struct session_queue **link = &queue->buckets[hash >> (64 - BUCKET_BITS)];
    while (*link && memcmp((*link)->id, id, name_bytes) != 0)
        link = &(*link)->next_in_bucket;
    return link;
}

/* Add to the time that express turns may use, up to its limit. */
static void save_for_express(struct fair_queue *queue, int64_t time_ns)
{
    queue->express_ns += time_ns;
    if (queue->express_ns > EXPRESS_NS_MAX)
        queue->express_ns = EXPRESS_NS_MAX;
}

/* Send the first session to the back, or forget it if it has no request left. */
static void end_turn(struct fair_queue *queue, struct session_list *turns)
{
    struct session_queue *session = turns->first;
    turns->first = session->next_in_turn;
    if (session->requests.first) {
        session->is_express = 0;
        line_up(queue, session);
        return;
    }
    if (session->is_express) /* Return the borrowed credit that it has not used. */
        save_for_express(queue, session->credit_ns);
    struct session_queue **link = find_session(queue, session->id);
    *link = session->next_in_bucket;
    queue->bytes -= sizeof *session;
    free(session);
}

struct fair_queue *fair_queue_new(const struct request_costs *costs, uint64_t bytes_max, uint64_t seed)
{
    struct fair_queue *queue = malloc(sizeof *queue);
    struct session_queue **buckets = calloc(1 << BUCKET_BITS, sizeof *buckets);
    if (!queue || !buckets) {
        free(queue);
        free(buckets);
        return NULL;
    }
    *queue = (struct fair_queue){
        .costs = costs, .bytes_max = bytes_max, .seed = seed, .buckets = buckets, .held_from_ns = INT64_MAX};
    return queue;
}

static void free_requests(struct fair_queue *queue, struct request_list *list)
{
    while (list->first)
        free_request(queue, remove_request(list, NULL));
}

/* Sort the held sessions anew. A recall may have left one without requests, or its next request may no longer have to
 * wait. */
static void review_held(struct fair_queue *queue)
{
    struct session_list reviewed = queue->held;
    queue->held = (struct session_list){0};
    queue->has_recalled_held = 0;
    while (reviewed.first)
        end_turn(queue, &reviewed);
}

void fair_queue_hold_from(struct fair_queue *queue, int64_t from_ns)
{
    int holds_fewer = from_ns > queue->held_from_ns;
    queue->held_from_ns = from_ns;
    if (holds_fewer)
        review_held(queue);
}

void fair_queue_free(struct fair_queue *queue)
{
    fair_queue_hold_from(queue, INT64_MAX); /* This moves the held sessions into the other two lists. */
    while (queue->own.first || queue->clients.first) {
        struct session_list *turns = queue->own.first ? &queue->own : &queue->clients;
        free_requests(queue, &turns->first->requests);
        end_turn(queue, turns);
    }
    free_requests(queue, &queue->refused);
    free(queue->buckets);
    free(queue);
}

/* Taking */

/* Move the session's request after `previous`, or its first if that is NULL, to the list of refused requests. */
static void refuse(struct fair_queue *queue, struct session_queue *session, struct queued_request *previous,
                   enum refusal_reason reason)
{
    struct queued_request *request = remove_request(&session->requests, previous);
    if (wire_type(request->slot) == WIRE_QUERY)
        session->queries--;
    request->refusal = reason;
    append_request(&queue->refused, request);
}

/* Refuse the session's oldest query. Clients of every release send the query again after this refusal, but only if its
 * caller still waits. */
static void refuse_oldest_query(struct fair_queue *queue, struct session_queue *session)
{
    struct queued_request *previous = NULL;
    struct queued_request *request = session->requests.first;
    while (wire_type(request->slot) != WIRE_QUERY) {
        previous = request;
        request = request->next;
    }
    refuse(queue, session, previous, REFUSED_NOT_READY);
}

/* Return the measured mean cost of a kind of request, or 0 if it has never been measured. */
static int64_t mean_ns(const struct fair_queue *queue, uint32_t kind)
{
    return (int64_t)request_costs_read(&queue->costs->kinds[kind].mean_ns);
}

static void note_if_costliest(const struct fair_queue *queue, struct session_queue *session, uint32_t kind)
{
    if (mean_ns(queue, kind) > mean_ns(queue, session->costliest_kind))
        session->costliest_kind = kind;
}

/* Return the credit that a session needs before this request leaves. If the cost of this kind has never been measured,
 * `cost_ns` is only a guess, and the request is charged one quantum instead. */
static int64_t charge_ns(const struct fair_queue *queue, uint32_t kind, int64_t cost_ns)
{
    if (!mean_ns(queue, kind))
        return QUANTUM_NS;
    return cost_ns < CHARGE_NS_MAX ? cost_ns : CHARGE_NS_MAX;
}

/* A session begins to wait: at the front if it gets an express turn, and otherwise at the back. */
static void line_up_new(struct fair_queue *queue, struct session_queue *session, int64_t now_ns)
{
    struct session_list *clients = &queue->clients;
    uint32_t kind = session->requests.first->kind;
    int is_cheap = charge_ns(queue, kind, request_cost_ns(queue->costs, kind, now_ns)) <= EXPRESS_TURN_NS;
    int is_behind_clients = turns_of(queue, session) == clients && clients->first;
    session->is_express = is_cheap && is_behind_clients && queue->express_ns >= EXPRESS_TURN_NS;
    if (session->is_express) {
        queue->express_ns -= EXPRESS_TURN_NS;
        session->credit_ns = EXPRESS_TURN_NS;
        session->next_in_turn = clients->first;
        clients->first = session;
    } else {
        session->credit_ns = QUANTUM_NS;
        line_up(queue, session);
    }
}

/* Refuse all requests of one session that waits for timers. Its client sends them again, in their order. Their memory is
 * freed only when the refusals are sent, so nothing more is refused while any refusal is unsent. */
static void make_room(struct fair_queue *queue)
{
    while (queue->held.first && !queue->refused.first) {
        struct session_queue *session = queue->held.first;
        while (session->requests.first)
            refuse(queue, session, NULL, REFUSED_NOT_READY);
        end_turn(queue, &queue->held);
    }
}

/* Copy a request into its session's list. Returns 0 if there is no room. */
static int enqueue(struct fair_queue *queue, const uint8_t *slot, uint64_t size, int64_t now_ns)
{
    if (queue->bytes >= queue->bytes_max) {
        make_room(queue);
        return 0;
    }
    struct session_queue **link = find_session(queue, slot + WIRE_SESSION_OFFSET);
    struct queued_request *request = malloc(sizeof *request + size);
    if (!request)
        return 0;
    int is_new_session = !*link;
    struct session_queue *session = is_new_session ? calloc(1, sizeof *session) : *link;
    if (!session) {
        free(request);
        return 0;
    }
    *request = (struct queued_request){.since_ns = now_ns, .kind = request_kind(slot)};
    memcpy(request->slot, slot, size);
    append_request(&session->requests, request);
    queue->bytes += sizeof *request + size;
    queue->count++;
    if (is_new_session) {
        *link = session;
        memcpy(session->id, slot + WIRE_SESSION_OFFSET, SESSION_BYTES);
        session->costliest_kind = request->kind;
        queue->bytes += sizeof *session;
        line_up_new(queue, session, now_ns);
    }
    note_if_costliest(queue, session, request->kind);
    if (wire_type(slot) == WIRE_QUERY) {
        session->queries++;
        if (session->queries > SESSION_QUERIES_MAX)
            refuse_oldest_query(queue, session);
    }
    return 1;
}

/* Refuse the waiting requests that a RECALL slot names, by their type and a range of request numbers. */
static void recall(struct fair_queue *queue, const uint8_t *slot)
{
    struct session_queue *session = *find_session(queue, slot + WIRE_SESSION_OFFSET);
    uint16_t type = wire_u16(slot + WIRE_TAG_AT);
    if (!session || (type != WIRE_COMMAND && type != WIRE_QUERY))
        return;
    if (queue->held.first) /* The session may be in that list. */
        queue->has_recalled_held = 1;
    uint64_t first = wire_u64(slot + WIRE_REQUEST_OFFSET), last = wire_u64(slot + WIRE_RECALL_LAST_AT);
    struct queued_request *previous = NULL;
    for (struct queued_request *request = session->requests.first, *next; request; request = next) {
        uint64_t number = wire_u64(request->slot + WIRE_REQUEST_OFFSET);
        next = request->next;
        /* The list of a share also has the requests of other sessions. */
        int is_same_session = !memcmp(request->slot + WIRE_SESSION_OFFSET, slot + WIRE_SESSION_OFFSET, SESSION_BYTES);
        if (is_same_session && wire_type(request->slot) == type && first <= number && number <= last) {
            refuse(queue, session, previous, REFUSED_OVERLOADED);
            queue->recalled++;
        } else {
            previous = request;
        }
    }
}

/* Go through the slots that have arrived (`split->run`). Clients' requests enter the queue, and operators' requests go
 * straight into the split. It stops at a DRAIN, which announces a graceful stop, and at a slot for which there is no
 * room. Returns 0, or -1 if a slot is malformed. */
int fair_queue_take(struct fair_queue *queue, struct wire_split *split, int64_t now_ns)
{
    wire_split_begin(split);
    for (uint64_t size; split->consumed_bytes < split->run_bytes; split->consumed_bytes += size) {
        const uint8_t *slot = split->run + split->consumed_bytes;
        size = wire_slot_bytes(slot, split->run_bytes - split->consumed_bytes);
        if (!size)
            return -1;
        uint16_t type = wire_type(slot);
        int taken = 1;
        if (type == WIRE_DRAIN) {
            queue->met_drain = 1;
            return 0;
        }
        if (type == WIRE_RECALL)
            recall(queue, slot);
        else if (type >= WIRE_OPEN && type <= WIRE_SUBSCRIBE)
            taken = enqueue(queue, slot, size, now_ns);
        else
            taken = wire_split_slot(split, slot, size);
        if (taken != 1)
            return taken;
    }
    return 0;
}

/* Giving */

/* Account for time that `own` or `clients` has used. Neither list saves up time while it has nothing to do. */
static void update_own_lead(struct fair_queue *queue, const struct session_list *turns, int64_t time_ns)
{
    if (turns == &queue->clients) {
        /* If the clients go on although they are ahead, `own` has had nothing to do. */
        if (queue->own_lead_ns < 0)
            queue->own_lead_ns = 0;
        queue->own_lead_ns -= time_ns;
    } else if (queue->clients.first) {
        queue->own_lead_ns += time_ns;
    }
}

/* Move requests into `split` until their costs have used up `room_ns`. Each pass of the loop looks at the next
 * request of the session whose turn it is, and either ends that turn or gives the request out. Returns 1 if it has
 * stopped only because the request cannot join this split. */
int fair_queue_give(struct fair_queue *queue, struct wire_split *split, struct work *work, int64_t room_ns,
                    int64_t now_ns)
{
    if (queue->has_recalled_held)
        review_held(queue);
    /* Consecutive live queries of a session leave together, so that they are answered from the same state. While this
     * counts such a series, its next query needs no turn, room or credit. */
    int live_series = 0;
    while (queue->own.first || queue->clients.first) {
        int is_own_turn = queue->own.first && (live_series || queue->own_lead_ns <= 0 || !queue->clients.first);
        struct session_list *turns = is_own_turn ? &queue->own : &queue->clients;
        struct session_queue *session = turns->first;
        const struct queued_request *request = session->requests.first;
        /* The session has no request left, or its next request belongs in another list. */
        if (!request || turns_of(queue, session) != turns) {
            end_turn(queue, turns);
            continue;
        }
        if (room_ns <= 0 && !live_series)
            break;
        int64_t cost_ns = request_cost_ns(queue->costs, request->kind, now_ns);
        int64_t needed_credit_ns = charge_ns(queue, request->kind, cost_ns);
        if (session->credit_ns < needed_credit_ns && !live_series) {
            session->credit_ns += QUANTUM_NS;
            end_turn(queue, turns);
            continue;
        }
        /* An expensive request gets a split of its own, so that it delays no other request's reply. */
        int goes_alone = cost_ns > EXPENSIVE_REQUEST_NS && cost_ns > room_ns && !live_series;
        if (goes_alone && (split->body_count || split->queries_count))
            return 1;
        if (!wire_split_slot(split, request->slot, wire_padded(wire_length(request->slot))))
            return 1;
        if (queue->wait_ns)
            queue->calls->record(queue->wait_ns, (uint64_t)(now_ns - request->since_ns));
        work_add_request(work, request->slot, cost_ns);
        room_ns -= cost_ns;
        session->credit_ns -= needed_credit_ns;
        if (wire_type(request->slot) == WIRE_QUERY)
            session->queries--;
        update_own_lead(queue, turns, needed_credit_ns);
        if (!is_own_turn)
            save_for_express(queue, needed_credit_ns / EXPRESS_SHARE);
        int series_goes_on = is_live_query(request) && is_live_query(request->next);
        if (series_goes_on && live_series < LIVE_QUERIES_MAX)
            live_series++;
        else
            live_series = 0;
        free_request(queue, remove_request(&session->requests, NULL));
    }
    return 0;
}

static int64_t earliest_arrival_ns(const struct session_list *turns, int64_t earliest_ns)
{
    for (const struct session_queue *session = turns->first; session; session = session->next_in_turn) {
        const struct queued_request *request = session->requests.first;
        if (request && request->since_ns < earliest_ns)
            earliest_ns = request->since_ns;
    }
    return earliest_ns;
}

int64_t fair_queue_longest_wait_ns(const struct fair_queue *queue, int64_t now_ns)
{
    int64_t held_ns = earliest_arrival_ns(&queue->held, now_ns);
    int64_t own_ns = earliest_arrival_ns(&queue->own, held_ns);
    return now_ns - earliest_arrival_ns(&queue->clients, own_ns);
}

/* Telling the clients */

uint64_t fair_queue_refusals(struct fair_queue *queue, uint8_t *to, uint64_t room)
{
    uint64_t bytes = 0;
    for (; queue->refused.first && room - bytes >= WIRE_REFUSED_BYTES; bytes += WIRE_REFUSED_BYTES) {
        struct queued_request *request = remove_request(&queue->refused, NULL);
        wire_refuse(&(struct wire_refusal){
            .run = request->slot, .run_bytes = wire_padded(wire_length(request->slot)),
            .refused = to + bytes, .refused_bytes_max = WIRE_REFUSED_BYTES, .reason = request->refusal});
        free_request(queue, request);
    }
    return bytes;
}

/* Write a notice (a QUEUED slot) for each session of this list that has waited noticeably and was not told recently, as
 * far as there is room. Returns the bytes written. */
static uint64_t tell_sessions(const struct fair_queue *queue, const struct session_list *turns,
                              const struct queue_notice *notice, uint8_t *to, uint64_t room, int64_t now_ns)
{
    uint64_t bytes = 0;
    for (struct session_queue *session = turns->first; session && room - bytes >= WIRE_QUEUED_BYTES;
         session = session->next_in_turn) {
        int64_t waited_ns = session->requests.first ? now_ns - session->requests.first->since_ns : 0;
        if (waited_ns < NOTICE_AFTER_NS || now_ns < session->next_notice_ns)
            continue;
        session->next_notice_ns = now_ns + NOTICE_EVERY_NS;
        note_if_costliest(queue, session, session->requests.first->kind); /* It may have been measured meanwhile. */
        int64_t cost_ns = request_cost_ns(queue->costs, session->costliest_kind, now_ns);
        /* Tell the session how long an admitted request takes, including its own expensive requests and, separately,
         * what other sessions' expensive requests add. */
        uint32_t own_ms = cost_ns > EXPENSIVE_REQUEST_NS ? (uint32_t)(cost_ns / NS_PER_MS) : 0;
        uint32_t others_ms = notice->expensive_ms > own_ms ? notice->expensive_ms - own_ms : 0;
        uint32_t service_ms = notice->service_ms + own_ms + others_ms;
        wire_header(to + bytes, WIRE_QUEUED_BYTES, WIRE_QUEUED, (uint16_t)notice->flags);
        memcpy(to + bytes + WIRE_SESSION_OFFSET, session->requests.first->slot + WIRE_SESSION_OFFSET, SESSION_BYTES);
        uint32_t times_ms[4] = {(uint32_t)(waited_ns / NS_PER_MS), service_ms, notice->overloaded_ms, others_ms};
        memcpy(to + bytes + WIRE_SESSION_OFFSET + SESSION_BYTES, times_ms, sizeof times_ms);
        bytes += WIRE_QUEUED_BYTES;
    }
    return bytes;
}

uint64_t fair_queue_notices(struct fair_queue *queue, const struct queue_notice *notice, uint8_t *to,
                            uint64_t room, int64_t now_ns)
{
    uint64_t bytes = tell_sessions(queue, &queue->own, notice, to, room, now_ns);
    bytes += tell_sessions(queue, &queue->held, notice, to + bytes, room - bytes, now_ns);
    return bytes + tell_sessions(queue, &queue->clients, notice, to + bytes, room - bytes, now_ns);
}
