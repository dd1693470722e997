/* work_ahead: estimates how long the logic process needs for the requests that a leader has admitted. work_ahead.h has
 * the terms.
 *
 * Admitted batches wait in two *lanes*, since logic reports its progress separately: commands by the index of the last
 * applied entry, and queries by the total bytes that it has answered. Each look at the room first removes the batches
 * that logic has finished.
 *
 * *Logic* is the process that applies the log. The *room* is how much more work may be admitted: the budget, less the
 * estimated cost of the unfinished batches. If logic takes far longer than estimated, admission *holds*: there is no
 * room until logic has finished HOLD_FOR_REQUESTS more requests, which correct the estimate. */
#include "work_ahead.h"

enum {
    OVERDUE_FACTOR = 4,
    /* A batch is a surprise once it has run for this time, plus this multiple of all the work ahead. */
    SURPRISE_NS = 8000000,
    SURPRISE_FACTOR = 2,
    HOLD_FROM_REQUESTS = 32, /* with fewer unfinished requests there is no hold, since they cannot make a long wait */
    HOLD_FOR_REQUESTS = 16   /* enough to move an estimate a third of the way to the true cost */
};

void work_add_request(struct work *work, const uint8_t *slot, int64_t cost_ns)
{
    if (wire_type(slot) == WIRE_SUBSCRIBE)
        return;
    work->count++;
    if (cost_ns > EXPENSIVE_REQUEST_NS)
        work->expensive_ns += cost_ns;
    if (wire_type(slot) == WIRE_QUERY) {
        work->queries_ns += cost_ns;
        work->query_bytes += wire_padded(wire_length(slot));
        work->query_count++;
    } else {
        work->commands_ns += cost_ns;
    }
}

void work_add(struct work *work, const struct request_costs *costs, const uint8_t *run, uint64_t bytes,
              int64_t now_ns)
{
    uint32_t last_kind = REQUEST_KINDS;
    int64_t cost_ns = 0;
    for (uint64_t at = 0, size; (size = wire_slot_bytes(run + at, bytes - at)); at += size) {
        uint32_t kind = request_kind(run + at);
        if (kind != last_kind)
            cost_ns = request_cost_ns(costs, kind, now_ns);
        last_kind = kind;
        work_add_request(work, run + at, cost_ns);
    }
}

/* Return the unfinished batch that was admitted first, in either lane, or NULL. */
static const struct admitted_batch *oldest(const struct work_ahead *ahead)
{
    const struct admitted_batch *commands = &ahead->commands.batches[ahead->commands.first];
    const struct admitted_batch *queries = &ahead->queries.batches[ahead->queries.first];
    if (!ahead->queries.count)
        return ahead->commands.count ? commands : NULL;
    return ahead->commands.count && commands->since_ns <= queries->since_ns ? commands : queries;
}

/* Return the time after which a batch is so late that logic counts as paused rather than slow. */
static int64_t overdue_after_ns(const struct work_ahead *ahead, const struct admitted_batch *batch)
{
    return OVERDUE_FACTOR * (ahead->budget_ns + batch->cost_ns);
}

/* Remove the lane's batches that end at or before `reached`, and note how long they took. */
static void finish(struct work_ahead *ahead, struct admitted_batches *lane, uint64_t reached, int64_t now_ns)
{
    for (; lane->count && lane->batches[lane->first].end <= reached; lane->count--) {
        const struct admitted_batch *batch = &lane->batches[lane->first];
        int64_t taken_ns = now_ns - batch->since_ns;
        /* Limit the time, since a pause says nothing about how long later requests will take. */
        int64_t taken_ns_max = overdue_after_ns(ahead, batch);
        if (taken_ns > taken_ns_max)
            taken_ns = taken_ns_max;
        taken_ns -= batch->expensive_ns;
        if (taken_ns > ahead->slowest_ns)
            ahead->slowest_ns = taken_ns;
        ahead->cost_ns -= batch->cost_ns;
        ahead->finished_count += batch->count;
        ahead->advanced_ns = now_ns;
        lane->first = (lane->first + 1) % AHEAD_BATCHES;
    }
}

int work_ahead_is_holding(const struct work_ahead *ahead)
{
    return ahead->finished_count < ahead->resume_count;
}

/* Begin a hold if logic's current batch has run far longer than the estimates allow. */
static void hold_if_surprised(struct work_ahead *ahead, int64_t now_ns)
{
    if (ahead->admitted_count - ahead->finished_count < HOLD_FROM_REQUESTS)
        return;
    /* Logic publishes when it began the batch that it is running. */
    int64_t began_ns = (int64_t)request_costs_read(&ahead->costs->began_ns);
    if (began_ns && now_ns - began_ns > SURPRISE_NS + SURPRISE_FACTOR * ahead->cost_ns)
        ahead->resume_count = ahead->finished_count + HOLD_FOR_REQUESTS;
}

int64_t work_ahead_room_ns(struct work_ahead *ahead, int64_t now_ns)
{
    uint64_t answered_bytes = request_costs_read(&ahead->costs->answered_bytes);
    if (ahead->query_bytes < answered_bytes) /* Logic still had queries that were forgotten here. */
        ahead->query_bytes = answered_bytes;
    finish(ahead, &ahead->commands, request_costs_read(&ahead->costs->applied_index), now_ns);
    finish(ahead, &ahead->queries, answered_bytes, now_ns);
    const struct admitted_batch *running = oldest(ahead);
    /* With nothing ahead, the whole budget is free. Otherwise the room is the budget less the work
     * that logic has yet to do. */
    if (!running)
        return ahead->budget_ns;
    if (running->expensive_ns > ahead->costliest_ns)
        ahead->costliest_ns = running->expensive_ns;
    hold_if_surprised(ahead, now_ns);
    if (work_ahead_is_holding(ahead))
        return 0;
    /* Counting the part that has run lets the next entry commit before an expensive handler ends. */
    int64_t done_ns = now_ns - ahead->advanced_ns;
    if (done_ns > running->cost_ns)
        done_ns = running->cost_ns;
    return ahead->budget_ns - ahead->cost_ns + done_ns;
}

int work_ahead_fits(struct work_ahead *ahead, const struct wire_split *split, struct work *work, int64_t now_ns)
{
    *work = (struct work){0};
    work_add(work, ahead->costs, split->body, split->body_bytes, now_ns);
    work_add(work, ahead->costs, split->queries, split->queries_bytes, now_ns);
    int64_t room_ns = work_ahead_room_ns(ahead, now_ns), cost_ns = work->commands_ns + work->queries_ns;
    /* A single request passes whenever there is any room, since it may cost more than the whole budget. */
    return !cost_ns || cost_ns <= room_ns || (work->count == 1 && room_ns > 0);
}

/* Add a batch to a lane. If the lane is full, merge the batch into the newest one. */
static void append(struct admitted_batches *lane, struct admitted_batch batch, int64_t now_ns)
{
    if (!batch.count)
        return;
    if (lane->count < AHEAD_BATCHES) { /* Begin an empty batch, to which the new one is added below. */
        lane->batches[(lane->first + lane->count) % AHEAD_BATCHES] = (struct admitted_batch){.since_ns = now_ns};
        lane->count++;
    }
    struct admitted_batch *newest = &lane->batches[(lane->first + lane->count - 1) % AHEAD_BATCHES];
    newest->end = batch.end;
    newest->count += batch.count;
    newest->cost_ns += batch.cost_ns;
    newest->expensive_ns += batch.expensive_ns;
}

void work_ahead_add(struct work_ahead *ahead, const struct work *work, uint64_t index, int64_t now_ns)
{
    if (!oldest(ahead))
        ahead->advanced_ns = now_ns;
    ahead->cost_ns += work->commands_ns + work->queries_ns;
    ahead->query_bytes += work->query_bytes;
    ahead->admitted_count += work->count;
    struct admitted_batch commands = {
        .end = index, .count = work->count - work->query_count,
        .cost_ns = work->commands_ns, .expensive_ns = work->expensive_ns};
    struct admitted_batch queries = {
        .end = ahead->query_bytes, .count = work->query_count,
        .cost_ns = work->queries_ns, .expensive_ns = work->expensive_ns};
    append(&ahead->commands, commands, now_ns);
    append(&ahead->queries, queries, now_ns);
}

int work_ahead_is_paused(const struct work_ahead *ahead, int64_t now_ns)
{
    const struct admitted_batch *running = oldest(ahead);
    return running && now_ns - ahead->advanced_ns > overdue_after_ns(ahead, running);
}

void work_ahead_clear(struct work_ahead *ahead)
{
    ahead->commands.count = ahead->queries.count = ahead->query_bytes = 0;
    ahead->cost_ns = 0;
    ahead->finished_count = ahead->admitted_count;
}
