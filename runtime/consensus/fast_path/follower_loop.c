/* follower_loop: a follower's main loop in the common case. follower_loop.h has the terms and the guarantees.
 *
 * Each iteration mirrors `work` in ../process.py, step for step, in two phases. `plan` reads the inputs and computes
 * the new state in a copy, without consuming anything. If it meets anything unusual, the copy is dropped and Python
 * handles the same input. Otherwise `emit` writes the output, and the copy becomes the state. The steps of `plan`
 * return FOLLOWER_DONE to go on, or the reason to leave.
 *
 * `follower_run` is the loop, and `follower_step` one iteration. A *tick* is Raft's unit of time: a follower counts the
 * ticks since the leader's last message (`elapsed`), and leaves the election to Python.
 *
 * The inputs are three *rings*, which are queues of messages (*slots*) in shared memory. `persisted` has the reports of
 * the journal, which writes the log to disk. `applied` has those of logic, which applies the log. `receive` has the
 * leader's messages. The outputs are `persist` to the journal, `apply` to logic, and `send` to the leader.
 *
 * An entry passes these indexes in turn: `last` when it arrives, `durable` when it is on disk, `applying` when it is
 * also committed, and `applied`. If `refill_bytes` is not 0, logic is behind, and Python feeds it: C then writes
 * nothing to `apply`, and returns once that ring has this much room.
 *
 * The log's new entries are kept one after the other in `slots`, and `begins` has the offset of each. The new entries of
 * one iteration go to the journal as one *write*. Two circular buffers track what is not on disk yet: `writes`, each with
 * a `sequence` number, and `replies`, the acknowledgements to the leader, each with the number of the write that it
 * waits for. `persisted` is the number of the last write that is on disk.
 *
 * Comments cite two invariants of ARCHITECTURE.md. I4: no acknowledgement leaves before its entries are on disk. I6: no
 * entry is applied, or stored as committed, before it is both committed and on disk.
 */
#include "follower_loop.h"

enum { INTERRUPTED = 2 }; /* the result of a wait that a signal has ended; see shm/waiting.h */

static const int64_t SLEEP_NS_MAX = 100000000;
static const uint64_t FAST_INPUTS = FOLLOWER_PERSISTED | FOLLOWER_APPLIED | FOLLOWER_RECEIVE;
/* The positions of these rings in `inputs`. */
enum { PERSISTED_AT = 1, APPLIED_AT = 2, RECEIVE_AT = 3 };

/* A run of slots in a ring. */
struct run { const uint8_t *slots; uint64_t bytes; };

/* An iteration that is being computed. `loop->now` stays the state before it, and `next` becomes the state after it. */
struct iteration {
    struct follower_loop *loop;
    struct follower_numbers next;
    uint64_t appended_bytes;      /* the size of the new entries */
    uint64_t messages_bytes;      /* the size of the messages for the leader, in `loop->messages` */
    uint64_t prompt_bytes;        /* the messages that need no durable write, and are sent first */
    int updates_commit;           /* whether Python would update the counter `commit_index` */
};

/* Publish a metric. The store is relaxed: readers need no order between words, only whole words (shm/histogram.h). */
static void set_counter(uint64_t *word, uint64_t value) { __atomic_store_n(word, value, __ATOMIC_RELAXED); }

static uint64_t smaller(uint64_t a, uint64_t b) { return a < b ? a : b; }

/* Take the journal's reports. Each says how many of all the bytes handed to the journal are on disk, so only the last
 * one matters. The writes that end within those bytes are durable. */
static int take_persisted(struct iteration *step, struct run run)
{
    struct follower_numbers *next = &step->next;
    uint64_t durable_bytes = 0;
    for (uint64_t at = 0; at < run.bytes; at += WIRE_PERSISTED_BYTES) {
        if (wire_type(run.slots + at) != WIRE_PERSISTED || wire_length(run.slots + at) != WIRE_PERSISTED_BYTES)
            return FOLLOWER_OTHER;
        durable_bytes = wire_u64(run.slots + at + WIRE_PERSISTED_BYTES_AT);
    }
    while (next->write_count && step->loop->writes[next->write_first].handed_bytes <= durable_bytes) {
        const struct follower_write *write = &step->loop->writes[next->write_first];
        next->persisted = write->sequence;
        next->durable_commit = write->commit;
        if (write->last > next->durable)
            next->durable = write->last;
        next->write_first = (next->write_first + 1) % FOLLOWER_WRITES;
        next->write_count--;
    }
    return FOLLOWER_DONE;
}

/* Take logic's reports, and keep its digests for runtime/consensus/divergence/outputs.py. */

/* Append the digests of a DIGESTS slot to `digests`. A *digest* is a checksum of logic's outputs up to one entry, in four
 * bytes. C keeps them only for consecutive entries. */
static int keep_digests(struct iteration *step, const uint8_t *slot, uint64_t length)
{
    struct follower_numbers *next = &step->next;
    if (length <= WIRE_DIGESTS_BYTES || length % 4)
        return FOLLOWER_OTHER;
    uint64_t first = wire_u64(slot + WIRE_DIGESTS_FIRST_AT), bytes = length - WIRE_DIGESTS_BYTES;
    if (!next->digests_bytes)
        next->digests_first = first;
    if (first != next->digests_first + next->digests_bytes / 4)
        return FOLLOWER_OTHER;
    if (bytes > FOLLOWER_DIGESTS_BYTES - next->digests_bytes)
        return FOLLOWER_FULL;
    memcpy(step->loop->digests + next->digests_bytes, slot + WIRE_DIGESTS_BYTES, bytes);
    next->digests_bytes += (uint32_t)bytes;
    return FOLLOWER_DONE;
}

static int take_applied(struct iteration *step, struct run run)
{
    struct follower_numbers *next = &step->next;
    for (uint64_t at = 0; at < run.bytes; at += wire_padded(wire_length(run.slots + at))) {
        const uint8_t *slot = run.slots + at;
        uint64_t length = wire_length(slot);
        if (wire_type(slot) == WIRE_DIGESTS) {
            int result = keep_digests(step, slot, length);
            if (result != FOLLOWER_DONE)
                return result;
            continue;
        }
        if (wire_type(slot) != WIRE_APPLIED || length != WIRE_APPLIED_BYTES)
            return FOLLOWER_OTHER;
        uint64_t index = wire_u64(slot + WIRE_APPLIED_INDEX_AT);
        if (index < next->applied || index > next->applying)
            return FOLLOWER_OTHER;
        next->applied = index;
        next->digest = wire_u64(slot + WIRE_APPLIED_DIGEST_AT);
        next->deadline_ns = (int64_t)wire_u64(slot + WIRE_APPLIED_DEADLINE_AT);
    }
    return FOLLOWER_DONE;
}

/* Take the leader's messages. */

/* Begin a message to the leader in `messages`, with the common fields. Returns NULL if there is no room. */
static uint8_t *add_message(struct iteration *step, uint16_t tag, uint32_t length)
{
    const struct follower_loop *loop = step->loop;
    if (length > FOLLOWER_MESSAGES_BYTES - step->messages_bytes)
        return NULL;
    uint8_t *slot = step->loop->messages + step->messages_bytes;
    step->messages_bytes += length;
    wire_header(slot, length, WIRE_RAFT_MESSAGE, tag);
    wire_put_u64(slot + RAFT_TARGET_AT, loop->leader);
    wire_put_u64(slot + RAFT_SOURCE_AT, loop->id);
    wire_put_u64(slot + RAFT_TERM_AT, loop->term);
    step->updates_commit = 1;
    return slot;
}

/* Advance the commit index to the leader's, as far as this log reaches. */
static void commit_to(struct follower_numbers *next, uint64_t commit)
{
    uint64_t index = smaller(commit, next->last);
    if (index > next->commit)
        next->commit = index;
}

/* Return whether C can take this entry: it is of the current term, fits the rings, and is of a kind that Raft need not
 * interpret. */
static int entry_qualifies(const struct follower_loop *loop, const uint8_t *entry)
{
    uint16_t kind = wire_u16(entry + WIRE_ENTRY_KIND_AT);
    return wire_u64(entry + WIRE_ENTRY_TERM_AT) == loop->term && wire_padded(wire_length(entry)) <= loop->slot_bytes_max &&
           (kind == ENTRY_COMMANDS || kind == ENTRY_TIME || kind == ENTRY_CHECK);
}

/* Copy the entries of an AppendEntries to the end of `slots`. */
static int append_entries(struct iteration *step, const uint8_t *run, uint64_t bytes)
{
    struct follower_loop *loop = step->loop;
    struct follower_numbers *next = &step->next;
    uint64_t begin = loop->begins[next->entries];
    /* Leave room for the hard state, which `write_entries` puts after the entries. */
    if (bytes + WIRE_HARD_STATE_BYTES > loop->slots_bytes_max - begin)
        return FOLLOWER_FULL;
    for (uint64_t at = 0; at < bytes;) {
        if (!entry_qualifies(loop, run + at))
            return FOLLOWER_OTHER;
        uint32_t entries_max = loop->refill_bytes ? FOLLOWER_UNFED : FOLLOWER_ENTRIES;
        if (next->entries == entries_max)
            return FOLLOWER_FULL;
        at += wire_padded(wire_length(run + at));
        next->entries++;
        loop->begins[next->entries] = (uint32_t)(begin + at);
        next->last++;
    }
    memcpy(loop->slots + begin, run, bytes);
    step->appended_bytes += bytes;
    return FOLLOWER_DONE;
}

/* Take an AppendEntries, but only if its entries begin exactly where the log ends. Then none of them must be compared,
 * truncated or skipped. */
static int take_append(struct iteration *step, const uint8_t *slot, uint64_t length)
{
    struct follower_loop *loop = step->loop;
    struct follower_numbers *next = &step->next;
    if (wire_u64(slot + RAFT_PREV_INDEX_AT) != next->last || wire_u64(slot + RAFT_PREV_TERM_AT) != loop->term ||
        wire_u64(slot + RAFT_BULK_AT))
        return FOLLOWER_OTHER;
    int appended = append_entries(step, slot + RAFT_APPEND_BYTES, length - RAFT_APPEND_BYTES);
    if (appended != FOLLOWER_DONE)
        return appended;
    if (next->reply_count == FOLLOWER_REPLIES)
        return FOLLOWER_FULL;
    commit_to(next, wire_u64(slot + RAFT_APPEND_COMMIT_AT));
    /* Acknowledge only once these entries are durable (I4). If this iteration has appended any, they go into the next
     * write. */
    uint64_t awaited_write = step->appended_bytes ? next->sequence + 1 : next->sequence;
    uint32_t reply_at = (next->reply_first + next->reply_count) % FOLLOWER_REPLIES;
    loop->replies[reply_at] = (struct follower_reply){.sequence = awaited_write, .index = next->last};
    next->reply_count++;
    return FOLLOWER_DONE;
}

static int take_heartbeat(struct iteration *step, const uint8_t *slot)
{
    if (wire_u64(slot + RAFT_HEARTBEAT_COMMIT_AT) > step->next.last)
        return FOLLOWER_OTHER; /* acknowledged entries were lost (raft/repair.py) */
    uint8_t *reply = add_message(step, RAFT_HEARTBEAT_REPLY, RAFT_HEARTBEAT_REPLY_BYTES);
    if (!reply)
        return FOLLOWER_FULL;
    commit_to(&step->next, wire_u64(slot + RAFT_HEARTBEAT_COMMIT_AT));
    memcpy(reply + RAFT_REPLY_ROUND_AT, slot + RAFT_ROUND_AT, 8);
    return FOLLOWER_DONE;
}

static int take_receive(struct iteration *step, struct run run)
{
    const struct follower_loop *loop = step->loop;
    for (uint64_t at = 0; at < run.bytes; at += wire_padded(wire_length(run.slots + at))) {
        const uint8_t *slot = run.slots + at;
        uint64_t length = wire_length(slot);
        if (!raft_message_is_valid(loop->layouts, slot, length, loop->leader, loop->id) ||
            wire_u64(slot + RAFT_TERM_AT) != loop->term)
            return FOLLOWER_OTHER;
        int result = FOLLOWER_OTHER;
        if (wire_u16(slot + WIRE_TAG_AT) == RAFT_APPEND)
            result = take_append(step, slot, length);
        else if (wire_u16(slot + WIRE_TAG_AT) == RAFT_HEARTBEAT)
            result = take_heartbeat(step, slot);
        if (result != FOLLOWER_DONE)
            return result;
        step->next.elapsed = 0;
    }
    return FOLLOWER_DONE;
}

/* Compute the output as `Raft.ready()` would: one write, the messages that may be sent, and the
 * entries that logic may apply. */

static int plan_write(struct iteration *step)
{
    struct follower_numbers *next = &step->next;
    if (!step->appended_bytes)
        return FOLLOWER_DONE; /* a new commit index alone needs no write */
    /* Test the count from before this iteration. `writes` is not part of the copy, so an element that this iteration has
     * freed must not be overwritten while the iteration may still be dropped. */
    if (step->loop->now.write_count == FOLLOWER_WRITES)
        return FOLLOWER_FULL;
    next->given_commit = smaller(next->commit, next->durable); /* I6 */
    next->handed_bytes += step->appended_bytes + WIRE_HARD_STATE_BYTES;
    next->sequence++;
    uint32_t write_at = (next->write_first + next->write_count) % FOLLOWER_WRITES;
    step->loop->writes[write_at] = (struct follower_write){
        .handed_bytes = next->handed_bytes, .sequence = next->sequence, .last = next->last, .commit = next->given_commit};
    next->write_count++;
    step->updates_commit = 1;
    return FOLLOWER_DONE;
}

/* Add the acknowledgements whose writes have become durable to the outgoing messages. */
static int release_replies(struct iteration *step)
{
    struct follower_numbers *next = &step->next;
    step->prompt_bytes = step->messages_bytes;
    while (next->reply_count && step->loop->replies[next->reply_first].sequence <= next->persisted) { /* I4 */
        uint8_t *reply = add_message(step, RAFT_APPEND_REPLY, RAFT_APPEND_REPLY_BYTES);
        if (!reply)
            return FOLLOWER_FULL;
        memset(reply + RAFT_REPLY_INDEX_AT, 0, RAFT_APPEND_REPLY_BYTES - RAFT_REPLY_INDEX_AT);
        wire_put_u64(reply + RAFT_REPLY_INDEX_AT, step->loop->replies[next->reply_first].index);
        wire_put_u64(reply + RAFT_REPLY_SUCCESS_AT, 1);
        next->reply_first = (next->reply_first + 1) % FOLLOWER_REPLIES;
        next->reply_count--;
    }
    return FOLLOWER_DONE;
}

/* Return the offset of an entry in `slots`. */
static uint64_t begin_of(const struct follower_loop *loop, uint64_t index) { return loop->begins[index - loop->first]; }

/* Return whether a ring with the capacity `ring_bytes` can take `bytes`, in slots of at most `slot_bytes`. */
static int has_room(const struct follower_loop *loop, struct ring_end *ring, uint64_t ring_bytes, uint64_t bytes,
                    uint64_t slot_bytes)
{
    /* If a slot does not fit before the end of the ring, the padding there is shorter than the slot. */
    return !bytes || bytes + slot_bytes <= ring_bytes - loop->calls->used(ring);
}

/* Advance `applying`, and return whether there is room for the whole output, so that no ring refuses a part of it. */
static int plan_feed_and_check_room(struct iteration *step)
{
    const struct follower_loop *loop = step->loop;
    struct follower_numbers *next = &step->next;
    uint64_t fed = next->applying, feedable = smaller(next->commit, next->durable); /* I6 */
    uint64_t persist_bytes = step->appended_bytes ? step->appended_bytes + WIRE_HARD_STATE_BYTES : 0;
    uint64_t apply_bytes = 0;
    if (feedable > fed) {
        if (!loop->refill_bytes)
            apply_bytes = begin_of(loop, feedable + 1) - begin_of(loop, fed + 1);
        next->applying = feedable;
        step->updates_commit = 1;
    }
    /* Python writes a longer run to `persist` in pieces: see runtime/consensus/journal_writes.py. */
    return persist_bytes <= loop->persist_bytes / 4 &&
           has_room(loop, loop->persist, loop->persist_bytes, persist_bytes, persist_bytes) &&
           has_room(loop, loop->apply, loop->apply_bytes, apply_bytes, loop->slot_bytes_max) &&
           has_room(loop, loop->send, loop->send_bytes, step->messages_bytes, RAFT_APPEND_REPLY_BYTES);
}

static int plan(struct iteration *step, struct run persisted, struct run applied, struct run receive, int is_tick_due)
{
    int planned = take_persisted(step, persisted);
    if (planned == FOLLOWER_DONE)
        planned = take_applied(step, applied);
    if (planned == FOLLOWER_DONE)
        planned = take_receive(step, receive);
    if (is_tick_due && planned == FOLLOWER_DONE) {
        step->next.elapsed++;
        if (step->next.elapsed >= step->loop->election_timeout)
            planned = FOLLOWER_DUE;
    }
    if (planned == FOLLOWER_DONE)
        planned = plan_write(step);
    if (planned == FOLLOWER_DONE)
        planned = release_replies(step);
    if (planned == FOLLOWER_DONE && !plan_feed_and_check_room(step))
        planned = FOLLOWER_FULL;
    return planned;
}

/* Execute the iteration. */

static int write_messages(struct iteration *step, uint64_t begin, uint64_t end)
{
    const struct follower_loop *loop = step->loop;
    int ok = 1;
    for (uint64_t at = begin; at < end; at += wire_length(loop->messages + at))
        ok &= loop->calls->write(loop->send, loop->messages + at, wire_length(loop->messages + at)) == 1;
    return ok;
}

/* Write the new entries to `persist`, followed by the hard state (term, vote and commit index). */
static int write_entries(struct iteration *step)
{
    struct follower_loop *loop = step->loop;
    struct follower_numbers *next = &step->next;
    uint8_t *run = loop->slots + loop->begins[loop->now.entries], *state = run + step->appended_bytes;
    wire_header(state, WIRE_HARD_STATE_BYTES, WIRE_HARD_STATE, 0); /* the next entry overwrites it */
    wire_put_u64(state + WIRE_HARD_STATE_TERM_AT, loop->term);
    wire_put_u64(state + WIRE_HARD_STATE_VOTE_AT, loop->vote);
    wire_put_u64(state + WIRE_HARD_STATE_COMMIT_AT, next->given_commit);
    return loop->calls->write(loop->persist, run, step->appended_bytes + WIRE_HARD_STATE_BYTES) == 1;
}

/* Give logic the entries that have become committed and durable in this iteration, unless Python feeds it. */
static int feed(struct iteration *step)
{
    struct follower_loop *loop = step->loop;
    int ok = 1;
    for (uint64_t index = loop->now.applying + 1; index <= step->next.applying && !loop->refill_bytes; index++) {
        uint8_t *slot = loop->slots + begin_of(loop, index);
        uint32_t length = wire_length(slot);
        wire_header(slot, length, WIRE_ENTRY, (uint16_t)loop->tag);
        ok &= loop->calls->write(loop->apply, slot, wire_padded(length)) == 1;
        step->next.given_bytes += length - WIRE_ENTRY_BYTES + ENTRY_OVERHEAD_BYTES;
    }
    return ok;
}

/* Write the planned output to the rings. Returns 0 if a ring refused, which is a bug: the room was checked. */
static int emit(struct iteration *step)
{
    int ok = write_messages(step, 0, step->prompt_bytes);
    if (step->appended_bytes)
        ok &= write_entries(step);
    ok &= write_messages(step, step->prompt_bytes, step->messages_bytes);
    return ok & feed(step);
}

/* Look at an input's slots without consuming them. Returns 0 if the run is too long, or if the ring refused: then
 * Python gets the error. */
static int peek(const struct follower_loop *loop, int at, struct run *run)
{
    /* The result has the offset in its upper 32 bits, and the length in its lower ones. */
    uint64_t peeked = loop->calls->peek_upto(loop->inputs[at], UINT64_MAX);
    run->bytes = (uint32_t)peeked;
    run->slots = loop->calls->data(loop->inputs[at]) + (peeked >> 32);
    return run->bytes <= loop->run_bytes_max;
}

static int release(const struct follower_loop *loop, int at, struct run run)
{
    return !run.bytes || loop->calls->release(loop->inputs[at], run.bytes) == 0;
}

int follower_step(struct follower_loop *loop, int64_t now_ns)
{
    int is_tick_due = now_ns >= loop->tick_due_ns;
    struct iteration step = {.loop = loop, .next = loop->now};
    struct run persisted, applied, receive;
    if (!peek(loop, PERSISTED_AT, &persisted) || !peek(loop, APPLIED_AT, &applied) || !peek(loop, RECEIVE_AT, &receive))
        return FOLLOWER_OTHER;
    if (loop->refill_bytes && loop->apply_bytes - loop->calls->used(loop->apply) >= loop->refill_bytes)
        return FOLLOWER_REFILL;
    if (!persisted.bytes && !applied.bytes && !receive.bytes && !is_tick_due)
        return FOLLOWER_IDLE;
    int planned = plan(&step, persisted, applied, receive, is_tick_due);
    if (planned != FOLLOWER_DONE)
        return planned;
    /* From here on, the iteration is final: consume the inputs, and write the output. */
    int ok = release(loop, PERSISTED_AT, persisted);
    ok &= release(loop, APPLIED_AT, applied);
    ok &= release(loop, RECEIVE_AT, receive);
    ok &= emit(&step);
    loop->now = step.next;
    loop->iterations++;
    if (is_tick_due)
        loop->tick_due_ns = now_ns + loop->tick_ns;
    if (step.updates_commit)
        set_counter(loop->commit_count, loop->now.commit);
    if (applied.bytes)
        set_counter(loop->applied_count, loop->now.applied);
    return ok ? FOLLOWER_DONE : FOLLOWER_BROKEN;
}

/* A progress marker that changes whenever real work is done, ignoring heartbeats and ticks. */
static uint64_t progress_marker(const struct follower_loop *loop)
{
    return loop->now.last + loop->now.persisted + loop->now.applied;
}

/* Return whether the next input may arrive very soon, so that the wait begins with spinning. That is so if real work was
 * done since the last wait, and the newest entry is small. */
static int should_spin(const struct follower_loop *loop, uint64_t marker_at_last_wait)
{
    if (progress_marker(loop) == marker_at_last_wait)
        return 0;
    uint32_t count = loop->now.entries;
    return !count || loop->begins[count] - loop->begins[count - 1] <= loop->spin_bytes_max;
}

int follower_run(struct follower_loop *loop, int64_t until_ns, int64_t spin_ns)
{
    uint64_t marker_at_last_wait = 0;
    for (;;) {
        int64_t now_ns = loop->calls->monotonic_ns();
        if (now_ns >= until_ns)
            return FOLLOWER_DUE;
        uint64_t ready = loop->calls->ready_of(loop->inputs, FOLLOWER_INPUTS);
        if (ready & ~FAST_INPUTS)
            return FOLLOWER_OTHER;
        if (ready || now_ns >= loop->tick_due_ns) {
            int reason = follower_step(loop, now_ns);
            if (reason > FOLLOWER_DONE) /* any reason other than IDLE and DONE */
                return reason;
            continue;
        }
        int64_t wait_ns = (until_ns < loop->tick_due_ns ? until_ns : loop->tick_due_ns) - now_ns;
        if (wait_ns > SLEEP_NS_MAX)
            wait_ns = SLEEP_NS_MAX;
        int woken = loop->calls->wait(loop->bell, should_spin(loop, marker_at_last_wait) ? spin_ns : 0, wait_ns);
        marker_at_last_wait = progress_marker(loop);
        if (woken < 0)
            return FOLLOWER_BROKEN;
        if (woken == INTERRUPTED)
            return FOLLOWER_SIGNAL;
    }
}
