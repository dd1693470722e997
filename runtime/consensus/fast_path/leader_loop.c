/* leader_loop: a leader's main loop in the common case. leader_loop.h has the terms and the guarantees, and
 * leader_state.h the fields.
 *
 * Each iteration (`step`) mirrors `work` in ../process.py, in two phases. The `inspect_` functions read the rings into
 * a `struct iteration_input` without consuming anything. If they meet anything unusual, C returns, and Python handles
 * the same input. Otherwise `carry_out` releases the input, updates the state and writes the output. `leader_run`, at
 * the end of the file, repeats `step` and waits whenever there is nothing to do.
 *
 * A *ring* is a queue of messages (*slots*) in shared memory. `persisted` has the reports of the journal, which writes
 * the log to disk, and `applied` those of logic, which applies the log. `receive` has the peers' messages, and
 * `ingress` the clients' requests. The outputs are `persist` to the journal, `apply` to logic, and `send` to the peers.
 * A *run* is several consecutive slots. A *digest* is a checksum of logic's outputs, by which replicas and replays are
 * compared. *Log time* is the leader's clock as the entries record it.
 *
 * An iteration appends at most one entry: either the clients' commands, or an *offer*, which is the next batch of a
 * background job as logic proposes it. The state has an index for each stage of an entry's life:
 *
 *     last              it has been proposed
 *     durable, commit   it is on this replica's disk, and on a majority's; these come in either order
 *     applying          it is both durable and committed, so logic may have it
 *     fed               it has been written to `apply`
 *     applied           logic has reported that it has applied the entry
 *
 * Throughout, `l` is the loop's state, and `found` is what this iteration has found in the rings.
 */
#include "leader_loop.h"

#include "leader_peers.h"

enum {
    FEED_ENTRIES_MAX = 1024,   /* the maximum for logic per iteration */
    TAIL_BYTES = WIRE_HARD_STATE_BYTES, /* the room after an entry, where `persist` may add the term, vote and commit */
    TAKE_BYTES = 1024 * 1024,  /* the maximum size of messages per iteration */
    DIGEST_BYTES = 4           /* the size of each entry's digest in a DIGESTS slot */
};
/* The positions of the rings in `l->inputs`, which has the order of `enum leader_input`. */
enum { PERSISTED_RING = 1, APPLIED_RING = 2, RECEIVE_RING = 3, INGRESS_RING = 5 };
/* The offsets of the fields in a JOBS slot, as runtime/protocol/job_slots.py writes them. */
enum { OFFER_INDEX_AT = 8, OFFER_TIME_AT = 16, OFFER_BATCH_BYTES_AT = 28, OFFER_BATCH_AT = 32 };
static const int64_t SLEEP_NS_MAX = 100000000;
static const int FAST_INPUTS = LEADER_PERSISTED | LEADER_APPLIED | LEADER_RECEIVE | LEADER_INGRESS;
enum { DONE = 0, IDLE = -1, INTERRUPTED = 2 /* the result of a wait that a signal has ended; see shm/waiting.h */ };

/* The input that an iteration has found, before it changes anything. */
struct iteration_input {
    int64_t now_ns;
    /* From `persisted`: the size of the run, and the journal's last report of what is durable. */
    uint64_t persisted_bytes, durable_index, durable_bytes;
    /* From `applied`: the size of the run, and the new values for the state's fields of the same names. Only
     * `digests_bytes` is an amount to add. */
    uint64_t applied_bytes, applied, unapplied_bytes, digest, digests_first, digests_bytes;
    int64_t deadline_ns, timer_due_ns;
    const uint8_t *offer; /* the last JOBS slot, or NULL */
    /* From `receive`: the run of messages. */
    const uint8_t *received;
    uint64_t received_bytes;
    /* From `ingress`: how much to release, the next entry's body, and the new queries. A batch of jobs sets only
     * `body_bytes`. */
    uint64_t consumed_bytes, body_bytes, body_count, queries_bytes, queries_count;
    struct work work; /* the work that these requests will cause for logic (work_ahead.h) */
};

/* Write a counter that other processes read. The store is relaxed, because those readers need no order between words,
 * only whole words (shm/histogram.h). */
static void set(uint64_t *word, uint64_t value) { __atomic_store_n(word, value, __ATOMIC_RELAXED); }
static void add(uint64_t *word, uint64_t amount) { set(word, *word + amount); }

/* Return the next run of an input without consuming it, and set `bytes` to its size. Returns NULL if there is none, or
 * if the ring reports an error, which Python will then meet too. */
static const uint8_t *peek(struct leader_loop *l, struct ring_end *end, uint64_t *bytes)
{
    /* The result has the offset in its upper 32 bits, and the length in its lower ones. UINT32_MAX is an error. */
    uint64_t peeked = l->calls->peek_upto(end, UINT64_MAX);
    *bytes = (uint32_t)peeked;
    if (!peeked || *bytes == UINT32_MAX)
        return NULL;
    return l->calls->data(end) + (peeked >> 32);
}

/* Inspect the inputs without consuming them. Each function returns 1 if C can handle it all. */

static int inspect_persisted(struct leader_loop *l, struct iteration_input *found)
{
    const uint8_t *run = peek(l, l->inputs[PERSISTED_RING], &found->persisted_bytes);
    if (!run || l->reached_count == LEADER_REACHED)
        return 0;
    for (uint64_t at = 0; at < found->persisted_bytes; at += WIRE_PERSISTED_BYTES) {
        const uint8_t *slot = run + at;
        if (wire_slot_bytes(slot, found->persisted_bytes - at) != WIRE_PERSISTED_BYTES ||
            wire_type(slot) != WIRE_PERSISTED || wire_length(slot) != WIRE_PERSISTED_BYTES)
            return 0;
        found->durable_index = wire_u64(slot + WIRE_PERSISTED_INDEX_AT);
        found->durable_bytes = wire_u64(slot + WIRE_PERSISTED_BYTES_AT);
    }
    return found->durable_index <= l->last && found->durable_bytes <= l->handed_bytes;
}

/* Convert a log time to the monotonic clock. Returns INT64_MAX if there is no deadline, or if it is too far away. */
static int64_t monotonic_time_of(const struct leader_loop *l, int64_t deadline_ns)
{
    if (deadline_ns < 0)
        return INT64_MAX;
    /* Log time is `log_ns` at the monotonic time `monotonic_ns`. From there, it runs at half the speed for each of
     * `log_halvings`. */
    int64_t due_ns;
    if (__builtin_mul_overflow(deadline_ns - l->log_ns, (int64_t)1 << l->log_halvings, &due_ns) ||
        __builtin_add_overflow(l->monotonic_ns, due_ns, &due_ns))
        return INT64_MAX;
    return due_ns;
}

/* Logic sends three kinds of slots that C can handle: APPLIED with its progress and its next deadline (-1 for none),
 * DIGESTS with the digests of consecutive entries, and JOBS with an offer. */
static int inspect_applied(struct leader_loop *l, struct iteration_input *found)
{
    const uint8_t *run = peek(l, l->inputs[APPLIED_RING], &found->applied_bytes);
    if (!run)
        return 0;
    for (uint64_t at = 0, size; at < found->applied_bytes; at += size) {
        const uint8_t *slot = run + at;
        size = wire_slot_bytes(slot, found->applied_bytes - at);
        uint64_t length = size ? wire_length(slot) : 0;
        if (length == WIRE_APPLIED_BYTES && wire_type(slot) == WIRE_APPLIED) {
            uint64_t index = wire_u64(slot + WIRE_APPLIED_INDEX_AT);
            if (index < found->applied || index > l->applying)
                return 0;
            found->applied = index;
            found->digest = wire_u64(slot + WIRE_APPLIED_DIGEST_AT);
            found->deadline_ns = (int64_t)wire_u64(slot + WIRE_APPLIED_DEADLINE_AT);
            if (found->deadline_ns < -1)
                return 0;
        } else if (length > WIRE_DIGESTS_BYTES && wire_type(slot) == WIRE_DIGESTS && length % DIGEST_BYTES == 0) {
            uint64_t first = wire_u64(slot + WIRE_DIGESTS_FIRST_AT), bytes = length - WIRE_DIGESTS_BYTES;
            /* C collects the digests for Python in one buffer, so each slot must continue the earlier ones, and fit. */
            uint64_t collected_bytes = l->digests_bytes + found->digests_bytes;
            if (collected_bytes == 0)
                found->digests_first = first;
            uint64_t next_index = found->digests_first + collected_bytes / DIGEST_BYTES;
            if (first != next_index || bytes > l->digests_bytes_max - collected_bytes)
                return 0;
            /* These bytes are not part of the state until take_applied() counts them. */
            memcpy(l->digests + collected_bytes, slot + WIRE_DIGESTS_BYTES, bytes);
            found->digests_bytes += bytes;
        } else if (length > OFFER_BATCH_AT && length <= LEADER_OFFER_BYTES && wire_type(slot) == WIRE_JOBS) {
            found->offer = slot;
        } else {
            return 0;
        }
    }
    for (uint64_t index = l->applied + 1; index <= found->applied; index++)
        found->unapplied_bytes -= leader_entry(l, index)->body_bytes;
    found->timer_due_ns = monotonic_time_of(l, found->deadline_ns);
    return 1;
}

/* Whether logic's deadline has come. The deadline is up to date only once logic has applied the last TIME entry. */
static int is_timer_due(const struct leader_loop *l, const struct iteration_input *found)
{
    return found->now_ns >= found->timer_due_ns && l->time_entry <= found->applied;
}

static int inspect_received(struct leader_loop *l, struct iteration_input *found)
{
    uint64_t peeked = l->calls->peek_upto(l->inputs[RECEIVE_RING], TAKE_BYTES);
    found->received_bytes = (uint32_t)peeked;
    if (!peeked || found->received_bytes == UINT32_MAX)
        return 0;
    found->received = l->calls->data(l->inputs[RECEIVE_RING]) + (peeked >> 32);
    return leader_messages_qualify(l, found->received, found->received_bytes);
}

static int64_t smaller(int64_t a, int64_t b) { return a < b ? a : b; }

/* Return the longest body that the next entry may have, or -1 if no entry may be proposed now. This follows
 * runtime/consensus/admission/ingress.py. */
static int64_t entry_room(struct leader_loop *l, const struct iteration_input *found)
{
    int64_t persist_free = (int64_t)(l->persist_bytes - l->calls->used(l->persist));
    int64_t apply_free = (int64_t)(l->apply_bytes - l->calls->used(l->apply));
    /* The entries that logic has not been given yet will need their room in `apply` first. */
    int64_t apply_room = apply_free - (int64_t)l->unfed_bytes;
    if (apply_room < 0 || (l->peers_count && l->calls->used(l->send) > l->send_bytes / 2))
        return -1;
    int64_t room = smaller(persist_free / 2, apply_room / 2) - ENTRY_OVERHEAD_BYTES;
    room = smaller(room, (int64_t)l->entry_bytes_max);
    /* Take nothing if the largest request would not fit, or if too many entries are in flight or unapplied. */
    if (room < (int64_t)l->frame_bytes_max || l->last - l->fed >= l->in_flight_max ||
        l->last - found->applied >= l->unapplied_max)
        return -1;
    if (found->applied < l->last && found->unapplied_bytes + (uint64_t)room > l->unapplied_bytes_max)
        return -1;
    return room;
}

/* Whether C can handle these queries and subscriptions. It leaves the first subscription to Python, which records that
 * there are subscribers. */
static int queries_qualify(const struct leader_loop *l, const struct wire_split *split)
{
    if (l->has_subscribers)
        return 1;
    for (uint64_t at = 0; at < split->queries_bytes; at += wire_padded(wire_length(split->queries + at)))
        if (wire_type(split->queries + at) != WIRE_QUERY)
            return 0;
    return 1;
}

/* Whether Python must first tell logic that the last entry's time is too old for these queries (../read_times.py).
 * That is not needed if commands bring a new entry, or if logic has already been told. */
static int is_time_outdated(const struct leader_loop *l, const struct wire_split *split, int64_t now_ns)
{
    if (!split->queries_count || split->body_count || l->read_time_ns > l->last_time_ns)
        return 0;
    return now_ns - LEADER_READ_LAG_NS >= monotonic_time_of(l, l->last_time_ns);
}

/* The log time of an entry proposed now, rounded up to microseconds, as `time_ns` of ../proposing/proposer.py computes
 * it. */
static int64_t log_time(const struct leader_loop *l, int64_t now_ns)
{
    int64_t passed_ns = now_ns - l->monotonic_ns;
    int64_t exact_ns = l->log_ns + (passed_ns > 0 ? passed_ns >> l->log_halvings : 0);
    int64_t time_ns = (exact_ns + 999) / 1000 * 1000;
    return time_ns > l->last_time_ns ? time_ns : l->last_time_ns;
}

/* Whether Python must let timers go first (../proposing/timers_first.py). */
static int would_overtake_timer(const struct leader_loop *l, const struct wire_split *split, int64_t now_ns)
{
    if (!l->timers)
        return 0;
    /* Logic writes this time to shared memory. `request_costs_read` is only a load of such a word. */
    int64_t first_due_ns = (int64_t)request_costs_read((const uint64_t *)&l->timers->deadlines.due_ns);
    if (log_time(l, now_ns) < first_due_ns)
        return 0;
    return split->body_count || any_request_follows_timers(l->timers, split->queries, split->queries_bytes);
}

/* Whether the buffers in `struct leader_loop` can take another entry with a body of this size. */
static int has_buffer_room(const struct leader_loop *l, uint64_t body_bytes)
{
    uint64_t needed_bytes = WIRE_ENTRY_BYTES + TAIL_BYTES + body_bytes;
    return l->slots_bytes_max - l->slots_bytes >= needed_bytes && l->last - l->first + 1 < LEADER_ENTRIES &&
           l->write_count < LEADER_WRITES;
}

/* Returns 1 if the offered batch of jobs is due, as `due` of ../job_batches.py decides it. The batch is then in `slots`,
 * as the next entry's body. */
static int inspect_offer(struct leader_loop *l, struct iteration_input *found)
{
    uint64_t bytes = wire_u32(found->offer + OFFER_BATCH_BYTES_AT);
    if (!bytes || bytes > wire_length(found->offer) - OFFER_BATCH_AT)
        return 0;
    /* The offer must have been made after logic applied the batch in flight. */
    if (!l->job_entry || wire_u64(found->offer + OFFER_INDEX_AT) < l->job_entry)
        return 0;
    /* Once the allowance of work is used up, Python must measure memory. */
    if (wire_u64(found->offer + OFFER_TIME_AT) >= l->job_allowance_ns)
        return 0;
    if (entry_room(l, found) < (int64_t)bytes || !has_buffer_room(l, wire_padded(bytes)))
        return 0;
    uint8_t *body = l->slots + l->slots_bytes + WIRE_ENTRY_BYTES;
    memset(body, 0, wire_padded(bytes));
    memcpy(body, found->offer + OFFER_BATCH_AT, bytes);
    found->body_bytes = bytes;
    return 1;
}

/* Whether Python must measure memory before these commands are taken. It does so after a certain number of commands,
 * and after logic has worked for a certain time (../admission/memory_room.py). */
static int is_memory_due(const struct leader_loop *l, uint64_t count)
{
    if (count > l->commands_left)
        return 1;
    return count && l->ahead && request_costs_read(&l->ahead->costs->spent_ns) > l->spent_ns_max;
}

/* Split the clients' requests into commands and queries. Returns a leader_reason if Python must take them, and otherwise
 * DONE. The next entry's body is then in `slots`, after the room for its header, and the new queries are in `queries`,
 * after those that wait. */
static int inspect_ingress(struct leader_loop *l, struct iteration_input *found)
{
    int64_t room = entry_room(l, found);
    if (room < 0 || l->waiting_bytes_max - l->queries_bytes < l->frame_bytes_max || l->read_count == LEADER_READS)
        return LEADER_FULL;
    uint64_t bytes;
    const uint8_t *run = peek(l, l->inputs[INGRESS_RING], &bytes);
    if (!run)
        return LEADER_OTHER;
    found->now_ns = l->calls->monotonic_ns(); /* so that no request gets a time from before it has arrived */
    if (!has_buffer_room(l, (uint64_t)smaller((int64_t)bytes, room)))
        return LEADER_FULL;
    struct wire_split split = {
        .run = run, .run_bytes = bytes,
        .body = l->slots + l->slots_bytes + WIRE_ENTRY_BYTES,
        .body_bytes_max = (uint64_t)room, .body_count_max = l->entry_count_max,
        .queries = l->queries + l->queries_bytes, .queries_bytes_max = l->queries_bytes_max - l->queries_bytes,
    };
    /* `drain` means that the replica is asked to stop. */
    if (wire_split_ingress(&split) < 0 || !split.consumed_bytes || split.drain)
        return LEADER_OTHER;
    /* If the rest begins with anything but a command or a session, Python must take it: it is an operator's request, or
     * a query without room in `queries`. */
    if (split.consumed_bytes < bytes) {
        uint16_t type = wire_type(run + split.consumed_bytes);
        if (type != WIRE_COMMAND && type != WIRE_OPEN && type != WIRE_CLOSE)
            return LEADER_OTHER;
    }
    if (!queries_qualify(l, &split) || !(split.body_count + split.queries_count))
        return LEADER_OTHER;
    if (is_memory_due(l, split.body_count) || is_time_outdated(l, &split, found->now_ns) ||
        would_overtake_timer(l, &split, found->now_ns))
        return LEADER_OTHER;
    /* If these requests would give logic too much work at once, Python queues them (../admission/admission.py). */
    if (l->ahead && !work_ahead_fits(l->ahead, &split, &found->work, found->now_ns))
        return LEADER_OTHER;
    found->consumed_bytes = split.consumed_bytes;
    found->body_bytes = split.body_bytes;
    found->body_count = split.body_count;
    found->queries_bytes = split.queries_bytes;
    found->queries_count = split.queries_count;
    return DONE;
}

/* The second phase begins here: these functions change the state, and write to the rings. */

/* Record an entry's start and end times for the metrics, if there is a table for them. The table has `rows` rows of
 * three words: the index, the start and the end. */
static void record_entry_times(uint64_t *times, uint64_t rows, uint64_t index, uint64_t since_ns, uint64_t at_ns)
{
    if (!times)
        return;
    uint64_t *row = times + index % rows * 3;
    /* The index is cleared first and written last; see runtime/metrics/entry_times.py. */
    __atomic_store_n(row, 0, __ATOMIC_RELEASE);
    __atomic_thread_fence(__ATOMIC_RELEASE);
    set(row + 1, since_ns);
    set(row + 2, at_ns);
    __atomic_store_n(row, index, __ATOMIC_RELEASE);
}

/* Remove the writes that have become durable. The journal names a write by the number of bytes that had been handed to
 * it up to the write's end (../journal_writes.py). */
static void take_persisted(struct leader_loop *l, const struct iteration_input *found)
{
    uint64_t persisted_before = l->persisted;
    while (l->write_count && l->writes[l->write_first].handed_bytes <= found->durable_bytes) {
        const struct leader_write *write = &l->writes[l->write_first];
        l->persisted = write->sequence;
        l->durable_commit = write->commit;
        if (write->last > l->durable)
            l->durable = write->last;
        l->write_first = (l->write_first + 1) % LEADER_WRITES;
        l->write_count--;
    }
    if (l->persisted != persisted_before)
        leader_advance_commit(l);
    /* Only keep the time for now. `record_durable_times` updates the metrics later, so that logic gets its entries
     * first. */
    if (l->undurable_count)
        l->reached[l->reached_count++] =
            (struct leader_reached){found->durable_index, (uint64_t)found->now_ns};
}

/* Record in the metrics how long clients' entries took to become durable. An entry whose `count` is 0 has no commands,
 * and so no client that waits for it. */
static void record_durable_times(struct leader_loop *l)
{
    for (uint64_t at = 0; at < l->reached_count; at++) {
        const struct leader_reached *reached = &l->reached[at];
        for (; l->undurable <= reached->through; l->undurable++) {
            const struct leader_entry *entry = leader_entry(l, l->undurable);
            if (!entry->count)
                continue;
            l->undurable_count--;
            l->calls->record(l->durable_ns, reached->now_ns - entry->since_ns);
            record_entry_times(l->durable_times, l->times_rows, l->undurable, entry->since_ns, reached->now_ns);
        }
    }
    l->reached_count = 0;
}

/* Adopt logic's reports, and record how long clients' entries took until they were applied. */
static void take_applied(struct leader_loop *l, const struct iteration_input *found)
{
    uint64_t now_ns = (uint64_t)found->now_ns;
    record_durable_times(l);
    l->unapplied_bytes = found->unapplied_bytes;
    while (l->applied < found->applied) {
        const struct leader_entry *entry = leader_entry(l, ++l->applied);
        if (!entry->count)
            continue;
        l->calls->record(l->applied_ns, now_ns - entry->since_ns);
        record_entry_times(l->applied_times, l->times_rows, l->applied, entry->since_ns, now_ns);
    }
    l->digest = found->digest;
    l->deadline_ns = found->deadline_ns;
    l->timer_due_ns = found->timer_due_ns;
    if (found->digests_bytes) {
        l->digests_first = found->digests_first;
        l->digests_bytes += found->digests_bytes;
    }
    set(l->applied_count, l->applied);
}

/* Keep the offer for Python. Its batch is about to become the next entry. */
static void take_offer(struct leader_loop *l, const uint8_t *offer)
{
    l->offer_bytes = wire_length(offer);
    memcpy(l->offer, offer, l->offer_bytes);
    l->job_allowance_ns -= wire_u64(offer + OFFER_TIME_AT);
    l->job_entry = l->last + 1;
}

/* Return the note by which the newest entry records the digest of earlier outputs, for a replay to check, or 0. This is
 * `outputs_note` of runtime/protocol/slots.py, shifted past the 16 bits of the entry's kind. */
static uint64_t outputs_note(const struct leader_loop *l)
{
    uint64_t distance = l->last - l->applied;
    int is_noted = l->records_outputs && l->digest && distance <= UINT16_MAX;
    return is_noted ? distance << 16 | l->digest << 32 : 0;
}

/* Append an entry. ENTRY: header, u64 index | u64 term | i64 time | u16 kind | u48 note | body, as in
 * runtime/protocol/slots.py. */
static void propose(struct leader_loop *l, const struct iteration_input *found, uint16_t kind)
{
    int64_t time_ns = log_time(l, found->now_ns);
    uint8_t *slot = l->slots + l->slots_bytes;
    wire_header(slot, WIRE_ENTRY_BYTES + (uint32_t)found->body_bytes, WIRE_ENTRY, 0);
    wire_put_u64(slot + WIRE_ENTRY_INDEX_AT, ++l->last);
    wire_put_u64(slot + WIRE_ENTRY_TERM_AT, l->term);
    wire_put_u64(slot + WIRE_ENTRY_TIME_AT, (uint64_t)time_ns);
    wire_put_u64(slot + WIRE_ENTRY_KIND_AT, kind | outputs_note(l));
    *leader_entry(l, l->last) = (struct leader_entry){
        (uint64_t)found->now_ns, l->slots_bytes, (uint32_t)found->body_bytes, (uint32_t)found->body_count};
    l->last_time_ns = time_ns;
    l->slots_bytes += WIRE_ENTRY_BYTES + wire_padded(found->body_bytes);
    l->unfed_bytes += found->body_bytes + ENTRY_OVERHEAD_BYTES;
    l->unapplied_bytes += found->body_bytes;
    add(l->entries_count, 1);
}

static void propose_commands(struct leader_loop *l, const struct iteration_input *found)
{
    propose(l, found, ENTRY_COMMANDS);
    l->undurable_count++;
    l->commands_left -= found->body_count;
    /* If queries came with the commands, tell group commit (group_commit.h) the mean size of a request. */
    l->group.request_bytes = 0;
    if (found->queries_count)
        l->group.request_bytes = (found->body_bytes + found->queries_bytes) / (found->body_count + found->queries_count);
    add(l->commands_count, found->body_count);
    l->calls->record(l->entry_bytes, found->body_bytes);
}

/* Write the new entry to `persist`. The *hard state* (term, vote and commit index) follows if it has changed, or if
 * every write `repeats` it. Returns 0 if there was no room. Python then writes the `unwritten` bytes later. */
static int persist(struct leader_loop *l)
{
    /* The commit index on disk must not pass the entries on disk (invariant I6 in ARCHITECTURE.md). */
    uint64_t commit = l->commit < l->durable ? l->commit : l->durable;
    uint64_t at = leader_entry(l, l->last)->at, bytes = l->slots_bytes - at;
    if (commit != l->given_commit || l->repeats) {
        uint8_t *state = l->slots + l->slots_bytes; /* the next entry overwrites it */
        wire_header(state, WIRE_HARD_STATE_BYTES, WIRE_HARD_STATE, 0);
        wire_put_u64(state + WIRE_HARD_STATE_TERM_AT, l->term);
        wire_put_u64(state + WIRE_HARD_STATE_VOTE_AT, l->id);
        wire_put_u64(state + WIRE_HARD_STATE_COMMIT_AT, commit);
        bytes += WIRE_HARD_STATE_BYTES;
    }
    l->given_commit = commit;
    l->handed_bytes += bytes;
    l->sequence++;
    l->writes[(l->write_first + l->write_count) % LEADER_WRITES] =
        (struct leader_write){l->handed_bytes, l->sequence, l->last, commit};
    l->write_count++;
    if (l->calls->write(l->persist, l->slots + at, bytes) == 1)
        return 1;
    l->unwritten_at = at;
    l->unwritten_bytes = bytes;
    return 0;
}

/* Give logic the entries that are committed and durable. Returns 0 if there was no room for all of them. */
static int feed(struct leader_loop *l)
{
    for (int count = 0; l->fed < l->applying; count++) {
        const struct leader_entry *entry = leader_entry(l, l->fed + 1);
        uint64_t size = entry->body_bytes + ENTRY_OVERHEAD_BYTES;
        if (count > FEED_ENTRIES_MAX ||
            l->calls->write(l->apply, l->slots + entry->at,
                            WIRE_ENTRY_BYTES + wire_padded(entry->body_bytes)) != 1)
            return 0;
        l->fed++;
        l->given_bytes += size;
        l->unfed_bytes = l->unfed_bytes > size ? l->unfed_bytes - size : 0;
    }
    return 1;
}

/* Hold the new queries, as `read_index` of raft/core.py does. They wait until a majority has answered a new
 * round of heartbeats, which proves that this replica still leads, and until logic has the whole present log. */
static void hold_queries(struct leader_loop *l, const struct iteration_input *found)
{
    leader_start_round(l);
    l->reads[l->read_count++] = (struct leader_read){l->next_context++, l->last, l->round, found->queries_bytes};
    l->queries_bytes += found->queries_bytes;
}

/* Count the runs of queries that may be answered, as `_take_reads` of raft/core.py does. */
static void confirm_queries(struct leader_loop *l)
{
    for (; l->confirmed_count < l->read_count; l->confirmed_count++) {
        const struct leader_read *read = &l->reads[l->confirmed_count];
        if (read->index > l->applying || !leader_is_confirmed(l, read->round))
            break;
    }
}

/* Give logic the confirmed queries. Returns 0 if there was no room for all of them. */
static int feed_queries(struct leader_loop *l)
{
    uint64_t count = 0, bytes = 0;
    while (count < l->confirmed_count) {
        const struct leader_read *read = &l->reads[count];
        if (read->index > l->fed || l->calls->write(l->apply, l->queries + bytes, read->bytes) != 1)
            break;
        bytes += read->bytes;
        count++;
    }
    /* Remove these queries from the front of both buffers. */
    l->confirmed_count -= count;
    l->read_count -= count;
    l->queries_bytes -= bytes;
    memmove(l->reads, l->reads + count, l->read_count * sizeof *l->reads);
    memmove(l->queries, l->queries + bytes, l->queries_bytes);
    return !l->confirmed_count;
}

/* Return how many bytes `ingress` must hold before anything is taken from it, as `wanted_bytes` of
 * runtime/consensus/admission/ingress.py does.
 *
 * *Group commit* (group_commit.h) may wait briefly for more commands, so that they share one sync of the disk. Setting
 * `group.until_ns` to 0 cancels such a wait. */
static uint64_t wanted_ingress_bytes(struct leader_loop *l, const struct iteration_input *found)
{
    if (found->offer) { /* clients go before a batch of jobs */
        l->group.until_ns = 0;
        return 0;
    }
    /* While logic is too far behind, no amount is enough. */
    if (l->last - found->applied >= l->behind_max || found->unapplied_bytes >= l->behind_bytes_max) {
        l->group.until_ns = 0;
        return UINT32_MAX;
    }
    uint64_t newest_write = (l->write_first + l->write_count - 1) % LEADER_WRITES;
    /* While a write is being synced, let commands gather. */
    if (l->write_count && l->writes[newest_write].handed_bytes > found->durable_bytes) {
        l->group.until_ns = 0;
        return l->gathered_bytes;
    }
    uint64_t waiting_bytes = l->calls->used(l->inputs[INGRESS_RING]);
    /* The last write has just become durable. Report it, so that group commit can decide whether to wait for more
     * commands. */
    if (l->write_count && l->groups_commits && l->last >= l->first) {
        const struct leader_entry *synced = leader_entry(l, l->last);
        if (synced->count && waiting_bytes + synced->body_bytes <= l->gathered_bytes)
            group_commit_synced(&l->group, found->now_ns, found->now_ns - (int64_t)synced->since_ns, synced->count,
                                synced->body_bytes, waiting_bytes);
    }
    return group_commit_wanted(&l->group, found->now_ns, waiting_bytes);
}

/* Consume the input that the first phase has found, and act on it. There is no way back to Python until this is done.
 * `ready` has a bit for each ring with input. Returns DONE or a leader_reason. */
static int carry_out(struct leader_loop *l, const struct iteration_input *found, uint64_t ready, int is_tick_due)
{
    l->iterations++;
    int has_fitted = 1, is_broken = 0; /* whether all output fitted into its ring, and whether a ring has failed */
    /* Python publishes the counter of the commit index only when Raft has had output, so C does the same. */
    int has_raft_output = 0;
    if (ready & LEADER_PERSISTED) {
        is_broken |= l->calls->release(l->inputs[PERSISTED_RING], found->persisted_bytes) < 0;
        take_persisted(l, found);
    }
    if (found->offer)
        take_offer(l, found->offer); /* before its slot is released */
    if (ready & LEADER_APPLIED) {
        is_broken |= l->calls->release(l->inputs[APPLIED_RING], found->applied_bytes) < 0;
        take_applied(l, found);
    }
    if (ready & LEADER_RECEIVE) {
        has_raft_output |= leader_take_messages(l, found->received, found->received_bytes);
        is_broken |= l->calls->release(l->inputs[RECEIVE_RING], found->received_bytes) < 0;
    }
    if (is_tick_due) {
        l->tick_due_ns = found->now_ns + l->tick_ns;
        has_raft_output |= leader_tick(l);
    }
    if (found->consumed_bytes)
        is_broken |= l->calls->release(l->inputs[INGRESS_RING], found->consumed_bytes) < 0;
    if (found->work.count)
        work_ahead_add(l->ahead, &found->work, l->last + 1, found->now_ns);
    if (found->body_count)
        propose_commands(l, found);
    if (found->offer)
        propose(l, found, ENTRY_TIME);
    if (found->queries_bytes) {
        hold_queries(l, found);
        has_raft_output |= l->peers_count != 0;
    }
    if (found->body_bytes) {
        leader_replicate(l); /* before persist(), so that all disks work at the same time */
        has_fitted &= persist(l);
        has_raft_output = 1;
    }
    uint64_t durable_commit = l->commit < l->durable ? l->commit : l->durable;
    if (durable_commit > l->applying) {
        l->applying = durable_commit;
        has_raft_output = 1;
    }
    confirm_queries(l);
    if (has_raft_output || l->confirmed_count)
        set(l->commit_count, l->commit);
    has_fitted &= feed(l);
    if (l->confirmed_count)
        has_fitted &= feed_queries(l);
    if (is_broken)
        return LEADER_BROKEN;
    return has_fitted ? DONE : LEADER_FULL;
}

/* Run one iteration. Returns DONE, IDLE if there was nothing to do, or a leader_reason. */
static int step(struct leader_loop *l, int64_t until_ns)
{
    uint64_t ready = l->calls->ready_of(l->inputs, LEADER_INPUTS);
    struct iteration_input found = {
        .now_ns = l->calls->monotonic_ns(), .applied = l->applied, .unapplied_bytes = l->unapplied_bytes,
        .digest = l->digest, .digests_first = l->digests_first,
        .deadline_ns = l->deadline_ns, .timer_due_ns = l->timer_due_ns,
    };
    if (found.now_ns >= until_ns)
        return LEADER_DUE;
    if (ready & ~(uint64_t)FAST_INPUTS)
        return LEADER_OTHER;
    if (ready & LEADER_PERSISTED && !inspect_persisted(l, &found))
        return LEADER_OTHER;
    if (ready & LEADER_APPLIED && !inspect_applied(l, &found))
        return LEADER_OTHER;
    if (found.offer && !inspect_offer(l, &found))
        return LEADER_OTHER;
    if (ready & LEADER_RECEIVE && !inspect_received(l, &found))
        return LEADER_OTHER;
    /* Whether `ingress` counts as ready depends on the other inputs, so set its threshold and look again. */
    l->calls->want(l->inputs[INGRESS_RING], wanted_ingress_bytes(l, &found));
    ready &= ~(uint64_t)LEADER_INGRESS;
    if (l->calls->ready_of(&l->inputs[INGRESS_RING], 1))
        ready |= LEADER_INGRESS;
    int is_tick_due = found.now_ns >= l->tick_due_ns;
    if (is_timer_due(l, &found) || (is_tick_due && !leader_tick_is_quiet(l)))
        return LEADER_DUE;
    if (!ready && !is_tick_due)
        return IDLE;
    if (ready & LEADER_INGRESS && found.offer)
        return LEADER_OTHER; /* Python sends both entries in one message */
    if (ready & LEADER_INGRESS) {
        int reason = inspect_ingress(l, &found);
        if (reason != DONE)
            return reason;
    }
    return carry_out(l, &found, ready, is_tick_due);
}

/* A progress marker that changes whenever real work is done, ignoring heartbeats and ticks. */
static uint64_t progress_marker(const struct leader_loop *l)
{
    return l->last + l->persisted + l->applied + l->round;
}

/* Whether the next input may arrive very soon, so that the wait begins with spinning. That is so if there was real work
 * since the last wait, unless the newest entry is large. */
static int should_spin(struct leader_loop *l, uint64_t marker_at_last_wait)
{
    if (progress_marker(l) == marker_at_last_wait)
        return 0;
    int has_entry = l->last >= l->first;
    return !has_entry || leader_entry(l, l->last)->body_bytes <= l->spin_bytes_max;
}

int leader_run(struct leader_loop *l, int64_t until_ns, int64_t spin_ns)
{
    uint64_t marker_at_last_wait = 0;
    for (;;) {
        int reason = step(l, until_ns);
        if (reason > 0)
            return reason;
        if (reason != IDLE)
            continue;
        /* Wait for input, but no longer than until the next tick, logic's deadline or the end of group commit's wait. */
        int64_t due_ns = smaller(until_ns, l->tick_due_ns);
        if (l->time_entry <= l->applied)
            due_ns = smaller(due_ns, l->timer_due_ns);
        if (l->group.until_ns)
            due_ns = smaller(due_ns, l->group.until_ns);
        int64_t wait_ns = due_ns - l->calls->monotonic_ns();
        wait_ns = wait_ns < 0 ? 0 : smaller(wait_ns, SLEEP_NS_MAX);
        int woken = l->calls->wait(l->bell, should_spin(l, marker_at_last_wait) ? spin_ns : 0, wait_ns);
        marker_at_last_wait = progress_marker(l);
        if (woken < 0)
            return LEADER_BROKEN;
        if (woken == INTERRUPTED)
            return LEADER_SIGNAL;
    }
}
