/* request_times: measures the time from a request's arrival to its answer, in any order of answers.
 *
 * Every answered request counts, so those that queue behind a stall weigh as much as they do for their clients. While
 * few are waiting, each is timed. The more there are, the more of the following requests are not timed themselves, but
 * share the measurement of the last timed one. That bounds the memory and the cost. Whether a request is timed never
 * depends on how long it takes.
 *
 * A refused request is not counted. One that is sent again while it waits keeps its first arrival.
 *
 * Timed requests are in a hash table without chains. A request whose bucket is taken shares another's measurement too:
 * that of the `latest` timed request, or, if that is already answered, that of the next one (`unplaced` counts these).
 * A timed request's `count` is the number of requests that it stands for. Commands and queries never share one.
 */
#include "connections.h"

/* Timing is thinned out under load: for every THINNING timed requests that wait, one more request
 * shares each time. */
enum { THINNING = 32 };
/* After this long, the answer is taken to be lost, as in a change of the leader. */
static const uint64_t LOST_NS = UINT64_C(600000000000);

/* Return a request's id in the table, which is never 0. Consecutive requests of a session get neighboring buckets. */
static uint64_t id_of(const uint8_t *slot, int is_query)
{
    const uint64_t odd = UINT64_C(0x9e3779b97f4a7c15);
    uint64_t hash = (wire_u64(slot + WIRE_SESSION_OFFSET) + (uint64_t)is_query * odd) * odd;
    hash = (hash ^ hash >> 32 ^ wire_u64(slot + WIRE_SESSION_OFFSET + 8)) * odd;
    return ((hash ^ hash >> 32) + wire_u64(slot + WIRE_REQUEST_OFFSET)) | UINT64_C(1) << 63;
}

/* Whether a query is the app's, or wraps one of the app's. leftfold's own queries are not timed, since workers and
 * exporters use them as long polls. */
static int is_query_of_the_app(const struct gateway *gateway, const uint8_t *slot)
{
    /* The app's queries have a message id in the tag. leftfold's own have 0, and their number at the end of the header. */
    uint16_t number = wire_u16(slot + WIRE_COMMAND_BYTES - sizeof number);
    const struct gateway_limits *limits = &gateway->limits;
    return wire_u16(slot + WIRE_TAG_AT) || number == limits->query_as_number || number == limits->live_query_number;
}

void gateway_time_request(struct gateway *gateway, const uint8_t *slot)
{
    struct request_times *times = &gateway->request_times;
    int is_query = wire_type(slot) == WIRE_QUERY;
    if (is_query && !is_query_of_the_app(gateway, slot))
        return;
    struct timed_request *latest = times->latest[is_query];
    if (latest && latest->count <= times->waiting / THINNING) {
        latest->count++;
        return;
    }
    uint64_t id = id_of(slot, is_query), bucket = id % TIMED_REQUESTS_MAX;
    if (times->ids[bucket]) {
        uint32_t *count = latest ? &latest->count : &times->unplaced[is_query];
        int is_sent_again = times->ids[bucket] == id;
        if (!is_sent_again)
            (*count)++;
        return;
    }
    times->ids[bucket] = id;
    times->requests[bucket] = (struct timed_request){gateway->now_ns, 1 + times->unplaced[is_query]};
    times->latest[is_query] = &times->requests[bucket];
    times->unplaced[is_query] = 0;
    times->waiting++;
}

static void forget(struct request_times *times, uint64_t bucket)
{
    times->ids[bucket] = 0;
    times->waiting--;
    for (int is_query = 0; is_query < 2; is_query++)
        if (times->latest[is_query] == &times->requests[bucket])
            times->latest[is_query] = NULL;
}

void gateway_time_answer(struct gateway *gateway, const uint8_t *slot)
{
    struct request_times *times = &gateway->request_times;
    struct gateway_report *report = &gateway->report;
    int is_refused = wire_type(slot) == WIRE_REFUSED;
    /* A refusal's tag has the type of the refused request in its upper byte. */
    int is_query = is_refused ? wire_u16(slot + WIRE_TAG_AT) >> 8 == WIRE_QUERY : wire_type(slot) == WIRE_ANSWER;
    uint64_t id = id_of(slot, is_query), bucket = id % TIMED_REQUESTS_MAX;
    if (times->ids[bucket] != id)
        return;
    const struct timed_request *request = &times->requests[bucket];
    if (!is_refused && report->measured < TIMED_REQUESTS_MAX && gateway->now_ns >= request->arrived_ns)
        report->latencies[report->measured++] =
            (struct latency){gateway->now_ns - request->arrived_ns, request->count, (uint32_t)is_query};
    forget(times, bucket);
}

void gateway_expire_request_times(struct gateway *gateway)
{
    struct request_times *times = &gateway->request_times;
    for (uint64_t bucket = 0; times->waiting && bucket < TIMED_REQUESTS_MAX; bucket++)
        if (times->ids[bucket] && gateway->now_ns >= times->requests[bucket].arrived_ns + LOST_NS)
            forget(times, bucket);
}
