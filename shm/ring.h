/* ring: a lock-free queue in shared memory, with one producer and one consumer.
 *
 * The layout of the memory follows; I1 is an invariant in ARCHITECTURE.md. Words that different processes write are 128
 * bytes apart, and not 64: processors prefetch cache lines in pairs, so 64 bytes would still cause false sharing.
 *
 *        0  magic u64 | layout u64 | capacity u64          written once, by ring_format
 *      128  tail u64                                       written by the producer only      (I1)
 *      256  head u64 | taken u64 | wanted u64              written by the consumer only
 *      384  producer_waits u32 | 0 u32 | stamped u64       written by the producer only
 *      512  stamps[224]                                    written by the producer only
 *     4096  data[capacity]                                 capacity is a power of two
 *
 * tail and head are positions in the stream of all bytes ever written, so they only grow. The offset in the data is
 * `position & (capacity - 1)`, and `tail - head` bytes are in use, even after a position has wrapped past 2^64.
 *
 * A message is a slot. It begins at a multiple of 8 and has a header of 8 bytes:
 *
 *        0  length u32   bytes of the slot with its header, without the padding to 8
 *        4  type u16     0 = padding, which only the ring itself writes
 *        6  tag u16      for the callers; the ring does not use it
 *
 * A run is one or more adjacent slots, each padded to a multiple of 8, that are published together.
 * A run is contiguous in memory: if it does not fit before the end of the data, the producer fills
 * the rest with a padding slot and writes the run at offset 0. It publishes the padding even if the
 * run does not fit at offset 0 yet. Otherwise a ring whose free space is split between its end and
 * its beginning could refuse a run forever.
 *
 * The producer either copies a run into the ring, or *claims* space, builds the run there and *commits* it. The
 * consumer *peeks* at the slots where they are, and *releases* them when it is done.
 *
 * Guarantees: the consumer sees either the whole run or nothing of it, because one store of tail
 * publishes it. So a producer may be killed at any instant, and there is nothing to repair. A new
 * producer continues at tail. A new consumer continues at head, and reads again what its
 * predecessor had peeked but not released. The functions return an error if two threads use one end
 * at once, or if a child of fork() uses an end that its parent opened. No function blocks, and only
 * ring_open allocates; "full" and "empty" are return values.
 *
 * ring_record makes an end fill histograms. For the waiting time, the producer puts a time stamp on
 * each run, in a queue of its own: `stamped` and `taken` count the stamps. As that queue fills, a
 * stamp stands for more and more of the runs before it, so wait_ns counts all runs that queue behind
 * a stall. A run counts as taken at the last peek before its first slot is released.
 *
 * See runtime/replica/topology.py for which process opens which end, doorbell.h for sleeping and
 * waking, and segment.py for creating and removing the memory. Slot contents are opaque here.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#endif

#define RING_HEADER_BYTES 4096
#define RING_CAPACITY_MIN 64
#define RING_CAPACITY_MAX 1073741824

/* Error codes. Functions that return an int return them negated; the others say how below. */
#define RING_BUSY 1    /* another thread uses this end now, or a claim is open */
#define RING_FORKED 2  /* the parent of this process opened the end, before fork() */
#define RING_INVALID 3 /* bad arguments: a size, a slot header, or a commit without a claim */
#define RING_CORRUPT 4 /* the ring holds bytes that no producer can have written */
#define RING_CLOSED 5  /* ring_close was called before */

#define RING_PRODUCER 1
#define RING_CONSUMER 2

struct ring_end;
struct doorbell;

/* A hash of the layout's offsets. Builds with different hashes must not share a ring. */
uint64_t ring_layout(void);

/* Make an empty ring in `bytes` bytes of memory. Both positions start at `position`, a multiple of
 * 8. Returns 0 or -RING_INVALID. */
int ring_format(void *memory, uint64_t bytes, uint64_t capacity, uint64_t position);

/* Open one end. `peer_bell` is the doorbell of the process at the other end, which this end rings
 * after it has written data or freed space; it may be NULL. Returns NULL if the memory holds no
 * ring of this layout that fits into `bytes`, or if malloc fails. */
struct ring_end *ring_open(void *memory, uint64_t bytes, int role, struct doorbell *peer_bell);

/* After ring_close the caller may unmap the memory: further calls return RING_CLOSED, and a
 * doorbell that watches the end finds it empty. ring_free frees the handle; call it only when no
 * doorbell watches the end any more. */
void ring_close(struct ring_end *end);
void ring_free(struct ring_end *end);

uint64_t ring_capacity(struct ring_end *end);
uint64_t ring_position(struct ring_end *end); /* the producer's tail or the consumer's head */
uint64_t ring_used(struct ring_end *end);     /* the bytes between head and tail */

/* Producer: copy a run into the ring and publish it. Returns 1, or 0 if the ring is too full, or a
 * negative error. */
int ring_write(struct ring_end *end, const void *run, uint64_t size);

/* Producer: reserve `size` contiguous bytes, to write a run there. Returns their address, 0 if the
 * ring is too full, or an error code (all are below 16). Until ring_commit, other calls for this
 * end fail. */
uint64_t ring_claim(struct ring_end *end, uint64_t size);

/* Producer: like ring_claim, but reserves as many bytes as are free, from `minimum` to `maximum`.
 * ring_claimed returns how many. */
uint64_t ring_claim_upto(struct ring_end *end, uint64_t minimum, uint64_t maximum);
uint64_t ring_claimed(struct ring_end *end);

/* Producer: end the claim and publish its first `size` bytes, which must be a run; 0 publishes
 * nothing. Returns 0 or a negative error. */
int ring_commit(struct ring_end *end, uint64_t size);

/* Consumer: find the unread slots that are contiguous in memory. Returns offset << 32 | length, 0
 * if the ring is empty, or error << 32 | UINT32_MAX. ring_peek_upto returns whole slots of at most
 * `maximum` bytes together, but always at least one slot. */
uint64_t ring_peek(struct ring_end *end);
uint64_t ring_peek_upto(struct ring_end *end, uint64_t maximum);

/* Consumer: free the first `size` bytes of the last peek, which must be whole slots. Returns 0 or a
 * negative error. */
int ring_release(struct ring_end *end, uint64_t size);

/* Consumer: set a low-water mark, like a socket's SO_RCVLOWAT. The end becomes ready, and the
 * producer wakes the consumer, only when this many bytes follow the current head; 0 means
 * any. The mark stays until the next call. */
void ring_want(struct ring_end *end, uint64_t bytes);

/* The histograms (histogram.h) that an end fills from now on; NULL leaves one out. The cost is one
 * reading of the clock for each peek and release of a consumer, and for each stamp and claim of a
 * producer. */
struct ring_metrics {
    uint64_t *claim_ns;    /* producer: from a claim to its commit */
    uint64_t *wait_ns;     /* consumer: from the publication of each run to its peek */
    uint64_t *service_ns;  /* consumer: from a peek to the release of those bytes */
    uint64_t *batch_bytes; /* consumer: bytes freed by one release */
    uint64_t *fill_bytes;  /* consumer: bytes in the ring at a peek */
    /* Consumer: a circular buffer of rows, one for each release to which `number_of` gives a higher
     * number than to all before. A row is the number, and the times of stamp (or 0), peek and
     * release. */
    uint64_t *trail;
    uint64_t trail_rows;
    uint64_t (*number_of)(const uint8_t *run, uint64_t size, uint64_t before);
};
void ring_record(struct ring_end *end, const struct ring_metrics *metrics);

/* Check up to 64 ends in one call: bit i of the result is set if ends[i] is ready (see ring_ready).
 * Only the thread that owns all of the ends may call this. */
uint64_t ring_ready_of(struct ring_end **ends, uint32_t count);

#ifndef CFFI_CDEF
/* Only C code uses what follows.
 *
 * ring_ready: a consumer is ready when there are bytes to read, as many as its low-water mark asks
 * for. A producer is ready when the ring was too full for its last run and now has room for it.
 * Only the thread that owns the end may ask. ring_served tells a producer's end that its thread has
 * been informed, so that it is not ready again for the same run. */
const uint8_t *ring_data(const struct ring_end *end); /* the offsets of ring_peek start here */
int ring_ready(struct ring_end *end);
void ring_served(struct ring_end *end);
#endif
