/* follower_loop: a follower's main loop in the common case. follower_loop.h has the terms and the guarantees.
 *
 * Each iteration mirrors `work` in ../process.py, step for step, in two phases. `plan` reads the inputs and computes
 * the new state in a copy, without consuming anything. If it meets anything unusual, the copy is dropped and Python
 * handles the same input. Otherwise `emit` writes the output, and the copy becomes the state. The steps of `plan`
 * return FOLLOWER_DONE to go on, or the reason to leave.
 *
 * The inputs are three *rings*, which are queues of messages (*slots*) in shared memory. `persisted` has the reports of
 * the journal, which writes the log to disk. `applied` has those of logic, which applies the log. `receive` has the
 * leader's messages. The outputs are `persist` to the journal, `apply` to logic, and `send` to the leader.
 *
 * An entry passes these indexes in turn: `last` when it arrives, `durable` when it is on disk, `applying` when it is
 * also committed, and `applied`. If `refill_bytes` is not 0, logic is behind, and Python feeds it: C then writes
 * nothing to `apply`, and returns once that ring has this much room. I4 and I6 are invariants in ARCHITECTURE.md.
 */
#include "follower_loop.h"

enum { INTERRUPTED = 2 }; /* the result of a wait that a signal has ended; see shm/waiting.h */

static const int64_t SLEEP_NS_MAX = 100000000;
static const uint64_t FAST_INPUTS = FOLLOWER_PERSISTED | FOLLOWER_APPLIED | FOLLOWER_RECEIVE;
/* The positions of these rings in `inputs`. */
enum { PERSISTED_AT = 1, APPLIED_AT = 2, RECEIVE_AT = 3 };

/* A run of slots in a ring. */
struct run { const uint8_t *slots; uint64_t bytes; };

/* An iteration being computed; `n` is the resulting state. */
struct iteration {
    struct follower_loop *f;
    struct follower_numbers n;
    uint64_t appended_bytes;      /* the size of the new entries */
    uint64_t messages_bytes;
    uint64_t prompt_bytes;        /* the messages that need no durable write, and are sent first */
    int updates_commit;                    /* whether Python would update the counter `commit_index` */
};

/* Relaxed: readers need no order between words, only whole words (shm/histogram.h). */
static void set(uint64_t *word, uint64_t value) { __atomic_store_n(word, value, __ATOMIC_RELAXED); }

static uint64_t smaller(uint64_t a, uint64_t b) { return a < b ? a : b; }

/* Take the journal's reports. */
static int take_persisted(struct iteration *it, struct run run)
{
    struct follower_numbers *n = &it->n;
    uint64_t durable_bytes = 0;
    for (uint64_t at = 0; at < run.bytes; at += WIRE_PERSISTED_BYTES) {
        if (wire_type(run.slots + at) != WIRE_PERSISTED || wire_length(run.slots + at) != WIRE_PERSISTED_BYTES)
            return FOLLOWER_OTHER;
        durable_bytes = wire_u64(run.slots + at + WIRE_PERSISTED_BYTES_AT);
    }
    while (n->write_count && it->f->writes[n->write_first].handed_bytes <= durable_bytes) {
        const struct follower_write *write = &it->f->writes[n->write_first];
        n->persisted = write->sequence;
        n->durable_commit = write->commit;
        if (write->last > n->durable)
            n->durable = write->last;
        n->write_first = (n->write_first + 1) % FOLLOWER_WRITES;
        n->write_count--;
    }
    return FOLLOWER_DONE;
}

/* Take logic's reports, and keep its digests for runtime/consensus/divergence/outputs.py. */

static int keep_digests(struct iteration *it, const uint8_t *slot, uint64_t length)
{
    struct follower_numbers *n = &it->n;
    if (length <= WIRE_DIGESTS_BYTES || length % 4)
        return FOLLOWER_OTHER;
    uint64_t first = wire_u64(slot + WIRE_DIGESTS_FIRST_AT), bytes = length - WIRE_DIGESTS_BYTES;
    if (!n->digests_bytes)
        n->digests_first = first;
    if (first != n->digests_first + n->digests_bytes / 4)
        return FOLLOWER_OTHER;
    if (bytes > FOLLOWER_DIGESTS_BYTES - n->digests_bytes)
        return FOLLOWER_FULL;
    memcpy(it->f->digests + n->digests_bytes, slot + WIRE_DIGESTS_BYTES, bytes);
    n->digests_bytes += (uint32_t)bytes;
    return FOLLOWER_DONE;
}

static int take_applied(struct iteration *it, struct run run)
{
    struct follower_numbers *n = &it->n;
    for (uint64_t at = 0; at < run.bytes; at += wire_padded(wire_length(run.slots + at))) {
        const uint8_t *slot = run.slots + at;
        uint64_t length = wire_length(slot);
        if (wire_type(slot) == WIRE_DIGESTS) {
            int result = keep_digests(it, slot, length);
            if (result != FOLLOWER_DONE)
                return result;
            continue;
        }
        if (wire_type(slot) != WIRE_APPLIED || length != WIRE_APPLIED_BYTES)
            return FOLLOWER_OTHER;
        uint64_t index = wire_u64(slot + WIRE_APPLIED_INDEX_AT);
        if (index < n->applied || index > n->applying)
            return FOLLOWER_OTHER;
        n->applied = index;
        n->digest = wire_u64(slot + WIRE_APPLIED_DIGEST_AT);
        n->deadline_ns = (int64_t)wire_u64(slot + WIRE_APPLIED_DEADLINE_AT);
    }
    return FOLLOWER_DONE;
}

/* Take the leader's messages. */

/* Begin a message to the leader in `messages`, with the common fields. Returns NULL if there is no room. */
static uint8_t *add_message(struct iteration *it, uint16_t tag, uint32_t length)
{
    const struct follower_loop *f = it->f;
    if (length > FOLLOWER_MESSAGES_BYTES - it->messages_bytes)
        return NULL;
    uint8_t *slot = it->f->messages + it->messages_bytes;
    it->messages_bytes += length;
    wire_header(slot, length, WIRE_RAFT_MESSAGE, tag);
    wire_put_u64(slot + RAFT_TARGET_AT, f->leader);
    wire_put_u64(slot + RAFT_SOURCE_AT, f->id);
    wire_put_u64(slot + RAFT_TERM_AT, f->term);
    it->updates_commit = 1;
    return slot;
}

static void commit_to(struct follower_numbers *n, uint64_t commit)
{
    uint64_t index = smaller(commit, n->last);
    if (index > n->commit)
        n->commit = index;
}

static int entry_qualifies(const struct follower_loop *f, const uint8_t *entry)
{
    uint16_t kind = wire_u16(entry + WIRE_ENTRY_KIND_AT);
    return wire_u64(entry + WIRE_ENTRY_TERM_AT) == f->term && wire_padded(wire_length(entry)) <= f->slot_bytes_max &&
           (kind == ENTRY_COMMANDS || kind == ENTRY_TIME || kind == ENTRY_CHECK);
}

/* Copy the entries of an AppendEntries to the end of `slots`. */
static int append(struct iteration *it, const uint8_t *run, uint64_t bytes)
{
    struct follower_loop *f = it->f;
    struct follower_numbers *n = &it->n;
    uint64_t begin = f->begins[n->entries];
    if (bytes + WIRE_HARD_STATE_BYTES > f->slots_bytes_max - begin)
        return FOLLOWER_FULL;
    for (uint64_t at = 0; at < bytes;) {
        if (!entry_qualifies(f, run + at))
            return FOLLOWER_OTHER;
        if (n->entries == (f->refill_bytes ? FOLLOWER_UNFED : FOLLOWER_ENTRIES))
            return FOLLOWER_FULL;
        at += wire_padded(wire_length(run + at));
        f->begins[++n->entries] = (uint32_t)(begin + at);
        n->last++;
    }
    memcpy(f->slots + begin, run, bytes);
    it->appended_bytes += bytes;
    return FOLLOWER_DONE;
}

/* Take an AppendEntries, but only if its entries begin exactly where the log ends. Then none of them must be compared,
 * truncated or skipped. */
static int take_append(struct iteration *it, const uint8_t *slot, uint64_t length)
{
    struct follower_loop *f = it->f;
    struct follower_numbers *n = &it->n;
    if (wire_u64(slot + RAFT_PREV_INDEX_AT) != n->last || wire_u64(slot + RAFT_PREV_TERM_AT) != f->term ||
        wire_u64(slot + RAFT_BULK_AT))
        return FOLLOWER_OTHER;
    int appended = append(it, slot + RAFT_APPEND_BYTES, length - RAFT_APPEND_BYTES);
    if (appended != FOLLOWER_DONE)
        return appended;
    if (n->reply_count == FOLLOWER_REPLIES)
        return FOLLOWER_FULL;
    commit_to(n, wire_u64(slot + RAFT_APPEND_COMMIT_AT));
    /* Acknowledge only once these entries are durable (I4). If this iteration has appended any, they go into the next
     * write. */
    f->replies[(n->reply_first + n->reply_count++) % FOLLOWER_REPLIES] =
        (struct follower_reply){n->sequence + (it->appended_bytes != 0), n->last};
    return FOLLOWER_DONE;
}

static int take_heartbeat(struct iteration *it, const uint8_t *slot)
{
    if (wire_u64(slot + RAFT_HEARTBEAT_COMMIT_AT) > it->n.last)
        return FOLLOWER_OTHER; /* acknowledged entries were lost (raft/repair.py) */
    uint8_t *reply = add_message(it, RAFT_HEARTBEAT_REPLY, RAFT_HEARTBEAT_REPLY_BYTES);
    if (!reply)
        return FOLLOWER_FULL;
    commit_to(&it->n, wire_u64(slot + RAFT_HEARTBEAT_COMMIT_AT));
    memcpy(reply + RAFT_REPLY_ROUND_AT, slot + RAFT_ROUND_AT, 8);
    return FOLLOWER_DONE;
}

static int take_receive(struct iteration *it, struct run run)
{
    const struct follower_loop *f = it->f;
    for (uint64_t at = 0; at < run.bytes; at += wire_padded(wire_length(run.slots + at))) {
        const uint8_t *slot = run.slots + at;
        uint64_t length = wire_length(slot);
        if (!raft_message_is_valid(f->layouts, slot, length, f->leader, f->id) ||
            wire_u64(slot + RAFT_TERM_AT) != f->term)
            return FOLLOWER_OTHER;
        int result = FOLLOWER_OTHER;
        if (wire_u16(slot + WIRE_TAG_AT) == RAFT_APPEND)
            result = take_append(it, slot, length);
        else if (wire_u16(slot + WIRE_TAG_AT) == RAFT_HEARTBEAT)
            result = take_heartbeat(it, slot);
        if (result != FOLLOWER_DONE)
            return result;
        it->n.elapsed = 0;
    }
    return FOLLOWER_DONE;
}

/* Compute the output as `Raft.ready()` would: one write, the messages that may be sent, and the
 * entries that logic may apply. */

static int plan_write(struct iteration *it)
{
    struct follower_numbers *n = &it->n;
    if (!it->appended_bytes)
        return FOLLOWER_DONE; /* a new commit index alone needs no write */
    if (it->f->now.write_count == FOLLOWER_WRITES)
        return FOLLOWER_FULL; /* do not reuse a freed element until this iteration is final */
    n->given_commit = smaller(n->commit, n->durable); /* I6 */
    n->handed_bytes += it->appended_bytes + WIRE_HARD_STATE_BYTES;
    it->f->writes[(n->write_first + n->write_count++) % FOLLOWER_WRITES] =
        (struct follower_write){n->handed_bytes, ++n->sequence, n->last, n->given_commit};
    it->updates_commit = 1;
    return FOLLOWER_DONE;
}

/* Add the acknowledgements whose writes have become durable to the outgoing messages. */
static int release_replies(struct iteration *it)
{
    struct follower_numbers *n = &it->n;
    it->prompt_bytes = it->messages_bytes;
    while (n->reply_count && it->f->replies[n->reply_first].sequence <= n->persisted) { /* I4 */
        uint8_t *reply = add_message(it, RAFT_APPEND_REPLY, RAFT_APPEND_REPLY_BYTES);
        if (!reply)
            return FOLLOWER_FULL;
        memset(reply + RAFT_REPLY_INDEX_AT, 0, RAFT_APPEND_REPLY_BYTES - RAFT_REPLY_INDEX_AT);
        wire_put_u64(reply + RAFT_REPLY_INDEX_AT, it->f->replies[n->reply_first].index);
        wire_put_u64(reply + RAFT_REPLY_SUCCESS_AT, 1);
        n->reply_first = (n->reply_first + 1) % FOLLOWER_REPLIES;
        n->reply_count--;
    }
    return FOLLOWER_DONE;
}

static uint64_t begin_of(const struct follower_loop *f, uint64_t index) { return f->begins[index - f->first]; }

static int has_room(const struct follower_loop *f, struct ring_end *ring, uint64_t ring_bytes, uint64_t bytes, uint64_t slot_bytes)
{
    /* If a slot does not fit before the end of the ring, the padding there is shorter than the slot. */
    return !bytes || bytes + slot_bytes <= ring_bytes - f->calls->used(ring);
}

/* Advance `applying`, and return whether there is room for the whole output, so that no ring refuses a part of it. */
static int has_room_for_all(struct iteration *it)
{
    const struct follower_loop *f = it->f;
    struct follower_numbers *n = &it->n;
    uint64_t fed = n->applying, feedable = smaller(n->commit, n->durable); /* I6 */
    uint64_t persist_bytes = it->appended_bytes ? it->appended_bytes + WIRE_HARD_STATE_BYTES : 0, apply_bytes = 0;
    if (feedable > fed) {
        if (!f->refill_bytes)
            apply_bytes = begin_of(f, feedable + 1) - begin_of(f, fed + 1);
        n->applying = feedable;
        it->updates_commit = 1;
    }
    /* Python writes a longer run to `persist` in pieces: see runtime/consensus/journal_writes.py. */
    return persist_bytes <= f->persist_bytes / 4 &&
           has_room(f, f->persist, f->persist_bytes, persist_bytes, persist_bytes) &&
           has_room(f, f->apply, f->apply_bytes, apply_bytes, f->slot_bytes_max) &&
           has_room(f, f->send, f->send_bytes, it->messages_bytes, RAFT_APPEND_REPLY_BYTES);
}

static int plan(struct iteration *it, struct run persisted, struct run applied, struct run receive, int ticks)
{
    int planned = take_persisted(it, persisted);
    if (planned == FOLLOWER_DONE)
        planned = take_applied(it, applied);
    if (planned == FOLLOWER_DONE)
        planned = take_receive(it, receive);
    if (ticks && planned == FOLLOWER_DONE && ++it->n.elapsed >= it->f->election_timeout)
        planned = FOLLOWER_DUE;
    if (planned == FOLLOWER_DONE)
        planned = plan_write(it);
    if (planned == FOLLOWER_DONE)
        planned = release_replies(it);
    if (planned == FOLLOWER_DONE && !has_room_for_all(it))
        planned = FOLLOWER_FULL;
    return planned;
}

/* Execute the iteration. */

static int write_messages(struct iteration *it, uint64_t begin, uint64_t end)
{
    const struct follower_loop *f = it->f;
    int ok = 1;
    for (uint64_t at = begin; at < end; at += wire_length(f->messages + at))
        ok &= f->calls->write(f->send, f->messages + at, wire_length(f->messages + at)) == 1;
    return ok;
}

/* Write the new entries to `persist`, followed by the hard state (term, vote and commit index). */
static int write_entries(struct iteration *it)
{
    struct follower_loop *f = it->f;
    struct follower_numbers *n = &it->n;
    uint8_t *run = f->slots + f->begins[f->now.entries], *state = run + it->appended_bytes;
    wire_header(state, WIRE_HARD_STATE_BYTES, WIRE_HARD_STATE, 0); /* the next entry overwrites it */
    wire_put_u64(state + WIRE_HARD_STATE_TERM_AT, f->term);
    wire_put_u64(state + WIRE_HARD_STATE_VOTE_AT, f->vote);
    wire_put_u64(state + WIRE_HARD_STATE_COMMIT_AT, n->given_commit);
    return f->calls->write(f->persist, run, it->appended_bytes + WIRE_HARD_STATE_BYTES) == 1;
}

static int feed(struct iteration *it)
{
    struct follower_loop *f = it->f;
    int ok = 1;
    for (uint64_t index = f->now.applying + 1; index <= it->n.applying && !f->refill_bytes; index++) {
        uint8_t *slot = f->slots + begin_of(f, index);
        uint32_t length = wire_length(slot);
        wire_header(slot, length, WIRE_ENTRY, (uint16_t)f->tag);
        ok &= f->calls->write(f->apply, slot, wire_padded(length)) == 1;
        it->n.given_bytes += length - WIRE_ENTRY_BYTES + ENTRY_OVERHEAD_BYTES;
    }
    return ok;
}

/* Write the planned output to the rings. Returns 0 if a ring refused, which is a bug: the room was checked. */
static int emit(struct iteration *it)
{
    int ok = write_messages(it, 0, it->prompt_bytes);
    if (it->appended_bytes)
        ok &= write_entries(it);
    ok &= write_messages(it, it->prompt_bytes, it->messages_bytes);
    return ok & feed(it);
}

/* Look at an input's slots without consuming them. Returns 0 if the run is too long, or if the ring refused: then
 * Python gets the error. */
static int peek(const struct follower_loop *f, int at, struct run *run)
{
    /* The result has the offset in its upper 32 bits, and the length in its lower ones. */
    uint64_t peeked = f->calls->peek_upto(f->inputs[at], UINT64_MAX);
    run->bytes = (uint32_t)peeked;
    run->slots = f->calls->data(f->inputs[at]) + (peeked >> 32);
    return run->bytes <= f->run_bytes_max;
}

static int release(const struct follower_loop *f, int at, struct run run)
{
    return !run.bytes || f->calls->release(f->inputs[at], run.bytes) == 0;
}

int follower_step(struct follower_loop *f, int64_t now_ns)
{
    int ticks = now_ns >= f->tick_due_ns;
    struct iteration it = {.f = f, .n = f->now};
    struct run persisted, applied, receive;
    if (!peek(f, PERSISTED_AT, &persisted) || !peek(f, APPLIED_AT, &applied) || !peek(f, RECEIVE_AT, &receive))
        return FOLLOWER_OTHER;
    if (f->refill_bytes && f->apply_bytes - f->calls->used(f->apply) >= f->refill_bytes)
        return FOLLOWER_REFILL;
    if (!persisted.bytes && !applied.bytes && !receive.bytes && !ticks)
        return FOLLOWER_IDLE;
    int planned = plan(&it, persisted, applied, receive, ticks);
    if (planned != FOLLOWER_DONE)
        return planned;
    /* From here on, C is committed to this iteration. */
    int ok = release(f, PERSISTED_AT, persisted) & release(f, APPLIED_AT, applied) & release(f, RECEIVE_AT, receive) & emit(&it);
    f->now = it.n;
    f->iterations++;
    if (ticks)
        f->tick_due_ns = now_ns + f->tick_ns;
    if (it.updates_commit)
        set(f->commit_count, f->now.commit);
    if (applied.bytes)
        set(f->applied_count, f->now.applied);
    return ok ? FOLLOWER_DONE : FOLLOWER_BROKEN;
}

/* A progress marker that changes whenever real work is done, ignoring heartbeats and ticks. */
static uint64_t progress_marker(const struct follower_loop *f) { return f->now.last + f->now.persisted + f->now.applied; }

/* Whether the next input may arrive very soon, so that the wait begins with spinning. */
static int should_spin(const struct follower_loop *f, uint64_t slept_at)
{
    uint32_t count = f->now.entries;
    return progress_marker(f) != slept_at && (!count || f->begins[count] - f->begins[count - 1] <= f->spin_bytes_max);
}

int follower_run(struct follower_loop *f, int64_t until_ns, int64_t spin_ns)
{
    uint64_t slept_at = 0;
    for (;;) {
        int64_t now_ns = f->calls->monotonic_ns();
        if (now_ns >= until_ns)
            return FOLLOWER_DUE;
        uint64_t ready = f->calls->ready_of(f->inputs, FOLLOWER_INPUTS);
        if (ready & ~FAST_INPUTS)
            return FOLLOWER_OTHER;
        if (ready || now_ns >= f->tick_due_ns) {
            int done = follower_step(f, now_ns);
            if (done > FOLLOWER_DONE)
                return done;
            continue;
        }
        int64_t wait_ns = (until_ns < f->tick_due_ns ? until_ns : f->tick_due_ns) - now_ns;
        int woken = f->calls->wait(f->bell, should_spin(f, slept_at) ? spin_ns : 0, wait_ns < SLEEP_NS_MAX ? wait_ns : SLEEP_NS_MAX);
        slept_at = progress_marker(f);
        if (woken < 0)
            return FOLLOWER_BROKEN;
        if (woken == INTERRUPTED)
            return FOLLOWER_SIGNAL;
    }
}
