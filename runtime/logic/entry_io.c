/* Takes committed entries from the `apply` ring for the machine, and writes their outputs and logic's progress to the
 * other rings. entry_io.h describes the fields, and which entries take this fast path.
 *
 * A *run* is several consecutive entries in the ring. The machine's loop calls `take_next` for each entry, applies it,
 * and calls `give` with its outputs. After a run's last entry, `end_run` releases the run and reports to consensus.
 *
 * The report has the last applied index and, if there are peers, the *digest* after each entry: a running checksum of
 * the outputs, of 4 bytes, which the replicas compare. */
#include "entry_io.h"

#include "crc32.h"
#include "waiting.h"
#include "wire.h"

/* An entry is *silent* if no client waits for it here, as on a follower. After GATHER_AFTER of those in a row, logic
 * lets further entries accumulate: for GATHER_NS, or until they have GATHER_BYTES. */
enum { GATHER_AFTER = 100, GATHER_NS = 2000000, GATHER_BYTES = 4096 };

_Static_assert(sizeof((struct entry_io *)0)->report ==
                   WIRE_DIGESTS_BYTES + 4 * ENTRY_IO_ENTRIES_MAX + WIRE_APPLIED_BYTES, "room for the longest report");

/* Relaxed: readers need no order between words, only whole words (shm/histogram.h). */
static void set(uint64_t *word, uint64_t value) { __atomic_store_n(word, value, __ATOMIC_RELAXED); }

/* Return whether all slots of a run are entries of commands, none of them replayed, and few enough for one report. */
static int is_fast_path(const uint8_t *run, uint64_t bytes)
{
    uint64_t count = 0;
    for (uint64_t at = 0; at < bytes; at += wire_padded(wire_length(run + at))) {
        const uint8_t *slot = run + at;
        count++;
        if (count > ENTRY_IO_ENTRIES_MAX)
            return 0;
        if (wire_type(slot) != WIRE_ENTRY || wire_length(slot) < WIRE_ENTRY_BYTES)
            return 0;
        if (wire_u16(slot + WIRE_ENTRY_KIND_AT) != ENTRY_COMMANDS)
            return 0;
        if (wire_u16(slot + WIRE_TAG_AT) & ~ENTRY_SILENT) /* any other flag marks an entry from before serving */
            return 0;
    }
    return 1;
}

/* Begin the next run of `apply`. Returns 0, and leaves the run in the ring, if there is none or it is for Python. */
static int take_run(struct entry_io *io)
{
    uint64_t peeked = io->calls->peek_upto(io->apply, io->run_bytes_max);
    /* The high half is the run's offset. The low half is its length, or UINT32_MAX if the ring refused. */
    uint64_t bytes = (uint32_t)peeked;
    if (!bytes || bytes == UINT32_MAX)
        return 0;
    io->run = io->calls->data(io->apply) + (peeked >> 32);
    if (!is_fast_path(io->run, bytes)) {
        io->silent_count = 0; /* it may be a query, and more may follow */
        return 0;
    }
    io->run_bytes = bytes;
    io->done_bytes = io->done_count = 0;
    io->started_ns = io->entry_started_ns = io->calls->monotonic_ns();
    return 1;
}

int entry_io_take(struct entry_io *io)
{
    if (io->done_bytes == io->run_bytes && !take_run(io))
        return 0;
    const uint8_t *slot = io->run + io->done_bytes;
    io->source.index = wire_u64(slot + WIRE_ENTRY_INDEX_AT);
    io->source.time_ns = (int64_t)wire_u64(slot + WIRE_ENTRY_TIME_AT);
    io->source.body = slot + WIRE_ENTRY_BYTES;
    io->source.body_bytes = wire_length(slot) - WIRE_ENTRY_BYTES;
    /* The only tag that `is_fast_path` lets through is ENTRY_SILENT. So `silent_count` is nonzero
     * exactly if this entry is silent. */
    io->silent_count = wire_u16(slot + WIRE_TAG_AT) ? io->silent_count + 1 : 0;
    set(io->running, 1);
    if (io->costs)
        request_costs_begin(io->costs, io->entry_started_ns);
    return 1;
}

/* Write the same bytes as pack_digests and pack_applied of runtime/protocol. The digests are
 * already in place. */
static void make_report(struct entry_io *io)
{
    uint8_t *slot = io->report;
    if (io->has_peers) {
        uint32_t length = WIRE_DIGESTS_BYTES + 4 * (uint32_t)io->done_count;
        wire_header(slot, length, WIRE_DIGESTS, 0);
        wire_put_u64(slot + WIRE_DIGESTS_FIRST_AT, io->source.index + 1 - io->done_count);
        memset(slot + length, 0, 4); /* the padding after an odd number of digests */
        slot += wire_padded(length);
    }
    wire_header(slot, WIRE_APPLIED_BYTES, WIRE_APPLIED, 0);
    wire_put_u64(slot + WIRE_APPLIED_INDEX_AT, io->source.index);
    wire_put_u64(slot + WIRE_APPLIED_DIGEST_AT, io->source.digest);
    wire_put_u64(slot + WIRE_APPLIED_DEADLINE_AT, (uint64_t)io->source.deadline_ns);
    io->report_bytes = (uint64_t)(slot - io->report) + WIRE_APPLIED_BYTES;
}

/* Release the finished run, update the metrics, and report the progress to consensus. Returns an entry_io_rest. */
static int end_run(struct entry_io *io)
{
    if (io->calls->release(io->apply, io->run_bytes) < 0)
        return ENTRY_IO_BROKEN;
    if (io->apply_ns) {
        io->calls->record(io->apply_ns, (uint64_t)(io->calls->monotonic_ns() - io->started_ns));
        set(io->entries, *io->entries + io->done_count);
        set(io->applied_index, io->source.index);
        set(io->apply_used_bytes, io->calls->used(io->apply));
    }
    make_report(io);
    int written = io->calls->write(io->applied, io->report, io->report_bytes);
    if (written < 0)
        return ENTRY_IO_BROKEN;
    return written ? ENTRY_IO_DONE : ENTRY_IO_APPLIED; /* without room in the ring, Python writes the report */
}

/* Record how long the entry took, from which admission control learns what each method costs. */
static void note_cost(struct entry_io *io)
{
    int64_t now_ns = io->calls->monotonic_ns();
    request_costs_applied(io->costs, io->source.index, io->source.body, io->source.body_bytes, io->entry_started_ns, now_ns);
    io->entry_started_ns = now_ns;
}

int entry_io_give(struct entry_io *io, const uint8_t *outputs, uint64_t bytes)
{
    set(io->running, 0);
    if (io->costs)
        request_costs_set_outlook(io->costs, &io->source.timers);
    /* Before the outputs leave, record that clients may have seen this entry (acknowledged.py). */
    if (io->acknowledged)
        set(io->acknowledged, io->source.index << 32 | io->source.digest);
    io->passed_bytes += bytes;
    /* Python writes outputs that are too long for one write, find no room, or need a failure's message added. */
    if (bytes && !io->silent_count) {
        if (bytes > io->egress_bytes_max || io->source.has_failures)
            return ENTRY_IO_EGRESS;
        int written = io->calls->write(io->egress, outputs, bytes);
        if (written != 1)
            return written < 0 ? ENTRY_IO_BROKEN : ENTRY_IO_EGRESS;
    }
    if (io->costs)
        note_cost(io);
    uint64_t slot_bytes = WIRE_ENTRY_BYTES + wire_padded((uint32_t)io->source.body_bytes);
    io->passed_bytes += slot_bytes;
    io->done_bytes += slot_bytes;
    memcpy(io->report + WIRE_DIGESTS_BYTES + 4 * io->done_count, &io->source.digest, 4);
    io->done_count++;
    return io->done_bytes < io->run_bytes ? ENTRY_IO_DONE : end_run(io);
}

/* Wait until `apply` has more. Returns 0 if a signal, the timeout or an error has ended the wait. Python's next wait
 * raises that error. */
static int wait_for_run(struct entry_io *io)
{
    if (io->silent_count >= GATHER_AFTER) {
        io->calls->want(io->apply, GATHER_BYTES);
        int woken = io->calls->wait(io->bell, 0, GATHER_NS);
        io->calls->want(io->apply, 0);
        if (woken != DOORBELL_TIMED_OUT)
            return woken == DOORBELL_READY;
    }
    return io->calls->wait(io->bell, io->spin_ns, io->sleep_ns) == DOORBELL_READY;
}

/* Take the next entry for the machine's loop: from the current run, or else from a run for which it may wait. */
static int take_next(struct entry_source *source)
{
    struct entry_io *io = (struct entry_io *)source;
    int may_wait = io->bell && io->started_ns < io->waits_until_ns;
    if (io->done_bytes < io->run_bytes)
        return entry_io_take(io);
    if (!may_wait || !wait_for_run(io))
        return 0;
    return entry_io_take(io);
}

/* Pass on an entry's outputs for the machine's loop. Returns whether that loop may go on without Python. */
static int give(struct entry_source *source, const uint8_t *outputs, uint64_t bytes)
{
    struct entry_io *io = (struct entry_io *)source;
    io->rest = entry_io_give(io, outputs, bytes);
    return io->rest == ENTRY_IO_DONE && io->passed_bytes < io->passed_bytes_max;
}

void entry_io_open(struct entry_io *io)
{
    io->source = (struct entry_source){.take = take_next, .give = give, .crc32 = crc32_of};
}
