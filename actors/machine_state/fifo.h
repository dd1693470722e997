/* A queue of slots in one buffer. A *slot* is one message, such as a reply or an event (protocol/slot_layout.h). Each
 * begins with its length in 32 bits and is padded to a multiple of 8 bytes, so the queue needs no index.
 *
 *   bytes:  ........ [slot][slot][slot] ........
 *                    start            end         capacity
 *
 * When the free space at the front is at least half of the buffer, everything is moved down. So a byte is moved at most
 * once for each byte that passes through, and the capacity is at most twice the queue's peak size. `fifo_trim` gives
 * memory back after a burst; the owner calls it after dropping slots. A zeroed queue is empty and owns no memory. This
 * file does not use Python.
 */
#pragma once
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

enum { FIFO_BYTES_MIN = 256, FIFO_SMALL_BYTES = 4096 };

struct fifo {
    uint8_t *bytes;
    size_t start, end, capacity;
    size_t count; /* of slots */
};

static inline size_t slot_padded(size_t length) { return (length + 7) & ~(size_t)7; }

static inline uint32_t slot_length(const uint8_t *slot)
{
    uint32_t length;
    memcpy(&length, slot, sizeof length);
    return length;
}

static inline size_t fifo_bytes(const struct fifo *fifo) { return fifo->end - fifo->start; }

/* The oldest slot; there must be one. */
static inline const uint8_t *fifo_first(const struct fifo *fifo) { return fifo->bytes + fifo->start; }

/* Move to another buffer, which must fit the contents; 0: no memory, nothing changed. */
static inline int fifo_move(struct fifo *fifo, size_t capacity)
{
    size_t used = fifo_bytes(fifo);
    uint8_t *bytes = malloc(capacity);
    if (!bytes)
        return 0;
    if (used)
        memcpy(bytes, fifo_first(fifo), used);
    free(fifo->bytes);
    fifo->bytes = bytes;
    fifo->capacity = capacity;
    fifo->start = 0;
    fifo->end = used;
    return 1;
}

static inline size_t fifo_capacity_for(size_t bytes)
{
    return bytes < FIFO_BYTES_MIN / 2 ? FIFO_BYTES_MIN : 2 * bytes;
}

/* Reserve `size` bytes for the next slot; NULL: out of memory. The slot is not queued until fifo_grow. */
static inline uint8_t *fifo_room(struct fifo *fifo, size_t size)
{
    size_t used = fifo_bytes(fifo);
    if (fifo->capacity - fifo->end < size) {
        if (used + size <= fifo->capacity / 2) {
            memmove(fifo->bytes, fifo_first(fifo), used);
            fifo->start = 0;
            fifo->end = used;
        } else if (!fifo_move(fifo, fifo_capacity_for(used + size))) {
            return NULL;
        }
    }
    return fifo->bytes + fifo->end;
}

/* Add the slot that was written to the reserved space. */
static inline void fifo_grow(struct fifo *fifo, size_t size)
{
    fifo->end += size;
    fifo->count++;
}

static inline void fifo_drop_first(struct fifo *fifo)
{
    fifo->start += slot_padded(slot_length(fifo_first(fifo)));
    fifo->count--;
    if (!fifo->count)
        fifo->start = fifo->end = 0;
}

/* Keep only the oldest `count` slots, which take `bytes`. */
static inline void fifo_truncate(struct fifo *fifo, size_t count, size_t bytes)
{
    fifo->count = count;
    fifo->end = fifo->start + bytes;
}

/* Shrink a large buffer that is less than an eighth full. If the smaller one cannot be allocated,
 * the larger one stays. */
static inline void fifo_trim(struct fifo *fifo)
{
    size_t used = fifo_bytes(fifo);
    if (fifo->capacity > FIFO_SMALL_BYTES && used < fifo->capacity / 8)
        (void)fifo_move(fifo, fifo_capacity_for(used));
}

static inline void fifo_free(struct fifo *fifo)
{
    free(fifo->bytes);
    memset(fifo, 0, sizeof *fifo);
}
