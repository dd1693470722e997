/* batch_writer: the journal's main loop in C, for the common case.
 *
 * The *journal* is the process that writes the Raft log to disk, into files called *segments*. A *ring* is a queue in
 * shared memory between two processes, here to and from *consensus*, which runs Raft. The journal sleeps on a
 * *doorbell*, which consensus rings. Labels such as I4 refer to the invariants in ARCHITECTURE.md.
 *
 * It takes a batch of entries from the ring `persist`, writes it to disk, syncs it, reports it on the ring `persisted`,
 * and sleeps until the next. A batch qualifies if it is short, continues the log in its last term (wire_fold), changes
 * neither term nor vote, and fits into the segment. Any other batch stays in the ring, and the function returns,
 * so that Python handles it.
 *
 * A batch becomes one record (records.h). Header and body are written by one system call, and then
 * synced. Only then are the bytes in `persist` released and PERSISTED sent (I4). A failed write or
 * sync is never retried: the caller exits.
 *
 * batch_writer.py copies the journal's state into struct batch before each call, and back after it.
 * If `persisted` has no space, the caller sends PERSISTED.
 */
#ifndef CFFI_CDEF
#pragma once
#include "function_table.h"
#include "wire.h"
#endif

#define BATCH_PLACES 64 /* the most index entries that one call of batch_run can add */

struct batch {
    /* These are set once. */
    const struct shm_calls *calls;
    struct ring_end *persist, *persisted;
    struct doorbell *bell;                             /* the journal's own doorbell */
    uint64_t bytes_max;                                /* a longer batch does not qualify */
    uint64_t *write_ns, *fsync_ns, *batch_bytes;       /* histograms, or NULL for no metrics */
    uint64_t *batches, *bytes, *syncs, *durable_index; /* counters, updated with the histograms */
    /* The segment: its file and crc seed, the offset of the next record, and the file's size. */
    int file;
    uint32_t seed;
    uint64_t offset, end;
    uint8_t *blocks; /* the buffer of direct_io.py, with room for two blocks more than `bytes_max`; NULL: no O_DIRECT */
    /* New *places*, which are the points in log_index.py's sparse index from entries to file offsets: the first record
     * at or after `place_at` gets one, and then one record in every `place_every` bytes. */
    uint64_t place_at, place_every;
    uint32_t place_count;             /* this and the two arrays are results */
    uint32_t unused;
    uint64_t place_indexes[BATCH_PLACES], place_offsets[BATCH_PLACES];
    /* The state of the log, and the bytes taken from `persist` since the process started. */
    uint64_t last, last_term, term, voted_for, commit, persist_bytes;
    /* Results of the last batch. */
    int64_t last_time_ns;             /* the last entry's log time, if the batch had entries */
    uint64_t synced_at_ns;
    uint32_t sent;                    /* 1 if `persisted` had space for PERSISTED */
    uint32_t failed_sync;             /* 1 if the sync failed and not the write */
};

/* Write one batch. Returns the bytes taken from `persist`, 0 if there is no batch that qualifies, a negative errno, or
 * BATCH_BROKEN if a ring returned an error. */
int64_t batch_take(struct batch *batch);

/* batch_run returns after the batch that reaches one of the first three limits. */
struct batch_limits {
    uint64_t offset;                  /* here the journal must prepare more of its files */
    uint64_t persist_bytes;           /* here the journal must check the free space on disk */
    uint64_t until_ns;                /* monotonic clock */
    int64_t quiet_ns;                 /* the timeout of the sleep after a batch */
};

/* Sleep in doorbell_wait, write the batch that arrived, and repeat. Returns the result of the
 * last doorbell_wait, which is DOORBELL_READY if there is work for the caller. Errors are a
 * negative errno, BATCH_BROKEN, and BATCH_BELL if doorbell_wait returned an error. */
int64_t batch_run(struct batch *batch, const struct batch_limits *limits, int64_t spin_ns,
                  int64_t timeout_ns);

enum batch_error { BATCH_BROKEN = -1000000, BATCH_BELL = -1000001 };
