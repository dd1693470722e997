/* batch_writer: writes ordinary batches of log entries to disk and syncs them, without returning to
 * Python. batch_writer.h says which batches qualify, and defines the terms. */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE /* pwritev2 */
#endif
#include "batch_writer.h"

#include "crc32.h"
#include "waiting.h"
#include "records.h"

#include <errno.h>
#include <sys/uio.h>
#include <unistd.h>

enum { BLOCK_BYTES = 4096 }; /* as in records.py */

/* Write all parts, usually in one system call, as Python does. Returns 0 or an errno. */
static int write_all(int file, struct iovec *parts, int count, uint64_t offset)
{
    while (count) {
        ssize_t written = pwritev2(file, parts, count, (off_t)offset, 0);
        if (written < 0) {
            if (errno == EINTR)
                continue;
            return errno;
        }
        offset += (uint64_t)written;
        while (count && (size_t)written >= parts->iov_len) {
            written -= (ssize_t)parts->iov_len;
            parts++;
            count--;
        }
        if (count) {
            parts->iov_base = (uint8_t *)parts->iov_base + written;
            parts->iov_len -= (size_t)written;
        }
    }
    return 0;
}

/* Write a record at `b->offset`: its header, and the batch `run` as its body. Returns 0 or an
 * errno.
 *
 * O_DIRECT allows only whole, aligned blocks. So the buffer `b->blocks` always begins with the
 * `before` bytes that the file's last, partial block holds already. The record is appended to them,
 * and padded with zeros to a whole block. Afterwards the new partial block moves to the buffer's
 * start. */
static int write_record(struct batch *b, struct record_header *header, const uint8_t *run)
{
    if (!b->blocks) {
        struct iovec parts[] = {{header, sizeof *header}, {(void *)run, header->body_bytes}};
        return write_all(b->file, parts, 2, b->offset);
    }
    size_t before = b->offset % BLOCK_BYTES;
    size_t used = before + sizeof *header + header->body_bytes;
    size_t padding = -used % BLOCK_BYTES; /* up to the next block boundary */
    struct iovec blocks = {b->blocks, used + padding};
    memcpy(b->blocks + before, header, sizeof *header);
    memcpy(b->blocks + before + sizeof *header, run, header->body_bytes);
    memset(b->blocks + used, 0, padding);
    int error = write_all(b->file, &blocks, 1, b->offset - before);
    if (!error && used > BLOCK_BYTES)
        memcpy(b->blocks, b->blocks + used - used % BLOCK_BYTES, used % BLOCK_BYTES);
    return error;
}

/* Returns 0 or an errno. */
static int sync_file(int file)
{
    int failed;
    do
        failed = fdatasync(file);
    while (failed && errno == EINTR);
    return failed ? errno : 0;
}

/* Add to a counter that only this process writes. The accesses are relaxed: readers need whole
 * words, but no order between them (shm/histogram.h). */
static void add(uint64_t *word, uint64_t amount)
{
    __atomic_store_n(word, __atomic_load_n(word, __ATOMIC_RELAXED) + amount, __ATOMIC_RELAXED);
}

/* Update the metrics for a batch that has been written. */
static void count(const struct batch *b, uint64_t bytes, uint64_t write_ns, uint64_t fsync_ns)
{
    if (!b->write_ns)
        return;
    b->calls->record(b->write_ns, write_ns);
    b->calls->record(b->fsync_ns, fsync_ns);
    b->calls->record(b->batch_bytes, bytes);
    add(b->batches, 1);
    add(b->bytes, bytes);
    add(b->syncs, 1);
    __atomic_store_n(b->durable_index, b->last, __ATOMIC_RELAXED);
}

/* Tell consensus how far the log is durable. Returns 1, or 0 if the ring has no space, or a
 * negative number after an error. */
static int send_persisted(const struct batch *b)
{
    uint8_t persisted[WIRE_PERSISTED_BYTES];
    wire_header(persisted, WIRE_PERSISTED_BYTES, WIRE_PERSISTED, 0);
    wire_put_u64(persisted + WIRE_PERSISTED_TERM_AT, b->last_term);
    wire_put_u64(persisted + WIRE_PERSISTED_INDEX_AT, b->last);
    wire_put_u64(persisted + WIRE_PERSISTED_BYTES_AT, b->persist_bytes);
    return b->calls->write(b->persisted, persisted, sizeof persisted);
}

int64_t batch_take(struct batch *b)
{
    /* The high 32 bits are the offset of the unread bytes in the ring, and the low 32 their
     * length. */
    uint64_t peeked = b->calls->peek_upto(b->persist, UINT64_MAX);
    uint64_t bytes = (uint32_t)peeked; /* UINT32_MAX after an error */
    /* Leave the batch to Python if it is too long, or if there is no room for another row of the
     * index (a *place*), or for the record in this segment. */
    if (!peeked || bytes > b->bytes_max || b->place_count == BATCH_PLACES ||
        RECORD_HEADER_BYTES + bytes > b->end - b->offset)
        return 0;
    const uint8_t *run = b->calls->data(b->persist) + (peeked >> 32);
    /* Check that the batch simply continues the log, and find the log's new end. The commit index
     * must not lie beyond that end. */
    struct wire_fold fold = {
        .run = run, .run_bytes = bytes, .last = b->last, .last_term = b->last_term};
    if (!wire_fold(&fold))
        return 0;
    /* A *hard state* is a message in the batch that sets term, vote and commit index. */
    uint64_t commit = fold.hard_states ? fold.commit : b->commit;
    if (commit > fold.last) /* I6 */
        return 0;
    if (fold.hard_states && (fold.term != b->term || fold.voted_for != b->voted_for))
        return 0; /* Python may have to store these twice: see `repeat_vote` in journal.py */
    int64_t began_ns = b->calls->monotonic_ns();
    struct record_header header = {
        .body_crc = crc32_of(0, run, bytes),
        .body_bytes = (uint32_t)bytes,
        .first = fold.first,
        .last = fold.last,
        .last_term = fold.last_term,
        .synced = b->offset, /* each batch is synced before the next */
    };
    record_seal(&header, b->seed, b->offset);
    b->failed_sync = 0;
    int error = write_record(b, &header, run);
    if (error)
        return -error;
    int64_t written_ns = b->calls->monotonic_ns();
    error = sync_file(b->file);
    if (error) {
        b->failed_sync = 1;
        return -error;
    }
    int64_t synced_ns = b->calls->monotonic_ns();
    if (b->calls->release(b->persist, bytes) < 0)
        return BATCH_BROKEN;
    /* `fold.first` is 0 for a batch without entries, which needs no place in the index. */
    if (fold.first && b->offset >= b->place_at) {
        b->place_indexes[b->place_count] = fold.first;
        b->place_offsets[b->place_count++] = b->offset;
        b->place_at = b->offset + b->place_every;
    }
    b->offset += RECORD_HEADER_BYTES + bytes;
    b->persist_bytes += bytes;
    b->last = fold.last;
    if (fold.first)
        b->last_time_ns = fold.last_time_ns;
    if (fold.hard_states)
        b->commit = fold.commit;
    b->synced_at_ns = (uint64_t)synced_ns;
    int sent = send_persisted(b);
    if (sent < 0)
        return BATCH_BROKEN;
    b->sent = sent == 1;
    count(b, bytes, (uint64_t)(written_ns - began_ns), (uint64_t)(synced_ns - written_ns));
    return (int64_t)bytes;
}

int64_t batch_run(struct batch *b, const struct batch_limits *limits, int64_t spin_ns,
                  int64_t timeout_ns)
{
    for (;;) {
        int woken = b->calls->wait(b->bell, spin_ns, timeout_ns);
        if (woken != DOORBELL_READY)
            return woken < 0 ? BATCH_BELL : woken;
        int64_t taken = batch_take(b);
        if (taken < 0)
            return taken;
        /* Python has work if the batch did not qualify, or its PERSISTED is still to be sent. */
        if (!taken || !b->sent)
            return DOORBELL_READY;
        if (b->offset >= limits->offset || b->persist_bytes >= limits->persist_bytes ||
            b->synced_at_ns >= limits->until_ns)
            return DOORBELL_READY;
        timeout_ns = limits->quiet_ns;
    }
}
