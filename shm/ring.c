/* ring: a lock-free queue in shared memory, with one producer and one consumer. ring.h has the
 * terms, the layout and the guarantees.
 *
 * An *end* is one process's handle of the ring. Each end has a *position*, the number of bytes that
 * have ever passed it: the producer's is the *tail*, and the consumer's the *head*. A *slot* is one
 * message, and a *run* is slots that are contiguous in memory. A run never wraps around the end of
 * the data: the producer fills the gap with a *padding* slot, which the consumer skips.
 *
 * Each end keeps its own position and a copy of the other end's position in private memory. It
 * reads the other end's cache line only when the copy shows too few bytes for the call. The copies
 * are not in shared memory, so that a restarted process cannot inherit a stale one.
 *
 * A process with nothing to do sleeps, and the other process wakes it by *ringing* its doorbell
 * (doorbell.h). The sleeper sets a flag and then loads the other end's position. The waker stores
 * its position and then loads that flag. At least one of them must see the other's store, so the
 * stores of tail and head are seq_cst rather than release: release and acquire do not order a
 * store before a later load, and neither does x86. tests/support/models/doorbell.pml models this.
 *
 * The parts of the file, in order:
 *
 * 1. The layout, and opening an end.
 * 2. What both ends use: the guard against two threads, and the arithmetic of positions.
 * 3. Metrics. No message depends on them.
 * 4. Publishing a new position to the other end.
 * 5. The producer: ring_write, or ring_claim and then ring_commit.
 * 6. The consumer: ring_peek, and then ring_release.
 * 7. Whether an end is ready, which a process asks before it sleeps.
 *
 * CRASH_POINT marks where tests kill or delay a process. It does nothing in a normal build.
 */
#include "ring.h"

#include <stdatomic.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include "doorbell.h"
#include "histogram.h"
#include "invariant.h"

#define LINE_BYTES 128
#define MAGIC 0x31676e697266666cULL /* "lffring1" */
#define PADDING 0 /* the type of a padding slot */

_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "slots are little-endian");
_Static_assert(ATOMIC_LLONG_LOCK_FREE == 2, "positions must be lock-free between processes");
_Static_assert(ATOMIC_INT_LOCK_FREE == 2, "flags must be lock-free between processes");

/* A *stamp* records when a run was published, so that the consumer can measure how long the run has
 * waited (the metric wait_ns). Stamps travel in a small queue of their own, which must not fill up
 * while the consumer stalls. So the producer stamps every run while that queue is nearly empty, only
 * every second run once STAMPS_PER_DOUBLING stamps are unread, every fourth at twice as many, and
 * so on. A stamp also stands for the unstamped runs before it. */
enum { STAMPS = 224, STAMPS_PER_DOUBLING = 16 };

struct stamp {
    uint32_t position; /* where the run begins; the low bits are enough for RING_CAPACITY_MAX */
    uint32_t runs; /* how many runs it stands for */
    uint64_t at_ns;
};

/* The ring's shared memory. The pads keep the words of different writers on different cache lines.
 * No _Alignas: a ring also works over a bytearray, which is aligned to 16 only. */
struct ring_shared {
    uint64_t magic, layout, capacity;
    uint8_t pad_0[LINE_BYTES - 24];
    _Atomic uint64_t tail;
    uint8_t pad_1[LINE_BYTES - 8];
    /* `taken` counts the stamps that the consumer has read. `wanted` is its *low-water mark*: the
     * producer wakes it only once the tail has reached this position. */
    _Atomic uint64_t head, taken, wanted;
    uint8_t pad_2[LINE_BYTES - 24];
    _Atomic uint32_t producer_waits; /* 1 if the producer wants to be woken when space is freed */
    uint32_t unused;
    _Atomic uint64_t stamped; /* the stamps written so far */
    uint8_t pad_3[LINE_BYTES - 16];
    struct stamp stamps[STAMPS];
    uint8_t data[];
};
_Static_assert(offsetof(struct ring_shared, tail) == 128, "layout");
_Static_assert(offsetof(struct ring_shared, head) == 256, "layout");
_Static_assert(offsetof(struct ring_shared, taken) == 264, "layout");
_Static_assert(offsetof(struct ring_shared, wanted) == 272, "layout");
_Static_assert(offsetof(struct ring_shared, producer_waits) == 384, "layout");
_Static_assert(offsetof(struct ring_shared, stamped) == 392, "layout");
_Static_assert(offsetof(struct ring_shared, stamps) == 512, "layout");
_Static_assert(offsetof(struct ring_shared, data) == RING_HEADER_BYTES, "layout");

/* The header of a slot. `length` includes the header, but not the rounding up to 8 bytes. */
struct slot {
    uint32_t length;
    uint16_t type, tag;
};
_Static_assert(sizeof(struct slot) == 8, "layout");

/* The values of ring_end.inside. A producer is CLAIMED between a claim and its commit. */
enum { FREE, IN_CALL, CLAIMED };

/* One end, in the private memory of its process. */
struct ring_end {
    struct ring_shared *shared;
    uint64_t capacity;
    uint64_t position;      /* this end's: tail or head */
    uint64_t peer_position; /* the other end's, as last read */
    uint64_t claimed;  /* producer: bytes of the open claim */
    uint64_t padding;  /* producer: bytes skipped before the claim, published with it */
    uint64_t wanted;   /* producer: the free bytes that it waits for; consumer: copy of shared->wanted */
    uint64_t peeked;   /* consumer: bytes returned by the last peek and not yet released */
    uint64_t released; /* consumer: the head after the last release, or at the start */
    int waits;         /* producer: copy of shared->producer_waits */
    int role;          /* RING_PRODUCER or RING_CONSUMER */
    int closed;
    unsigned generation; /* fork_generation when the end was opened; it differs in a forked child */
    atomic_int inside;   /* FREE, IN_CALL or CLAIMED: see enter() */
    struct doorbell *peer_bell;
    /* The remaining fields serve only the metrics. */
    int records; /* whether ring_record was called */
    struct ring_metrics metrics;
    uint64_t stamp_count;    /* producer: the stamps that it has written; consumer: has taken */
    uint32_t unstamped_runs; /* producer: the runs since the last stamp */
    uint64_t since_ns; /* producer: start of the open claim; consumer: time of the last peek */
    uint64_t fill;     /* consumer: bytes in the ring at the last peek */
    uint64_t trail_number, trail_next_row; /* consumer: see add_to_trail() */
};

uint64_t ring_layout(void) {
    const uint64_t parameters[] = {
        MAGIC,
        offsetof(struct ring_shared, capacity),
        offsetof(struct ring_shared, tail),
        offsetof(struct ring_shared, head),
        offsetof(struct ring_shared, producer_waits),
        offsetof(struct ring_shared, taken),
        offsetof(struct ring_shared, wanted),
        offsetof(struct ring_shared, stamped),
        offsetof(struct ring_shared, stamps),
        offsetof(struct ring_shared, data),
        sizeof(struct slot),
        DOORBELL_BYTES,
    };
    uint64_t hash = 0xcbf29ce484222325ULL; /* FNV-1a, a word at a time */
    for (size_t i = 0; i < sizeof parameters / sizeof *parameters; i++)
        hash = (hash ^ parameters[i]) * 0x100000001b3ULL;
    return hash;
}

static int capacity_is_valid(uint64_t capacity, uint64_t bytes) {
    return capacity >= RING_CAPACITY_MIN && capacity <= RING_CAPACITY_MAX &&
           (capacity & (capacity - 1)) == 0 && bytes >= RING_HEADER_BYTES + capacity;
}

int ring_format(void *memory, uint64_t bytes, uint64_t capacity, uint64_t position) {
    struct ring_shared *shared = memory;
    if ((uintptr_t)memory % 8 || position % 8 || !capacity_is_valid(capacity, bytes))
        return -RING_INVALID;
    memset(shared, 0, RING_HEADER_BYTES);
    shared->magic = MAGIC;
    shared->layout = ring_layout();
    shared->capacity = capacity;
    /* Relaxed: no other process uses the ring yet, and passing it on orders these stores. */
    atomic_store_explicit(&shared->tail, position, memory_order_relaxed);
    atomic_store_explicit(&shared->head, position, memory_order_relaxed);
    atomic_store_explicit(&shared->wanted, position, memory_order_relaxed);
    return 0;
}

struct ring_end *ring_open(void *memory, uint64_t bytes, int role, struct doorbell *peer_bell) {
    struct ring_shared *shared = memory;
    if ((uintptr_t)memory % 8 || bytes < RING_HEADER_BYTES || shared->magic != MAGIC ||
        shared->layout != ring_layout() || !capacity_is_valid(shared->capacity, bytes))
        return NULL;
    struct ring_end *end = calloc(1, sizeof *end);
    if (!end) return NULL;
    end->shared = shared;
    end->capacity = shared->capacity;
    end->role = role;
    end->peer_bell = peer_bell;
    end->generation = fork_generation;
    /* Acquire: pairs with the publishing stores of the other end, and of a dead process that had
     * this end before. */
    uint64_t tail = atomic_load_explicit(&shared->tail, memory_order_acquire);
    uint64_t head = atomic_load_explicit(&shared->head, memory_order_acquire);
    if (role == RING_PRODUCER) {
        end->position = tail;
        end->peer_position = head;
        end->stamp_count = atomic_load_explicit(&shared->stamped, memory_order_relaxed);
        /* A producer that died while it waited left this set. */
        atomic_store_explicit(&shared->producer_waits, 0, memory_order_relaxed);
    } else {
        end->position = head;
        end->peer_position = tail;
        if (role == RING_CONSUMER) { /* A consumer that died may have left a high low-water mark. */
            end->wanted = head;
            atomic_store_explicit(&shared->wanted, head, memory_order_seq_cst);
        }
        end->stamp_count = atomic_load_explicit(&shared->taken, memory_order_relaxed);
    }
    end->released = end->position;
    return end;
}

void ring_close(struct ring_end *end) { end->closed = 1; }

void ring_free(struct ring_end *end) { free(end); }

/* What both ends use */

/* Begin a call on an end, which must have this role and be in `required_state`. Returns 0 or an
 * error code. cffi releases the GIL, so two threads of Python can call at once; the exchange makes
 * that an error instead of corruption. It costs a few ns, since no other process uses this cache
 * line. */
static int enter(struct ring_end *end, int role, int required_state) {
    if (end->generation != fork_generation) return RING_FORKED;
    if (end->closed) return RING_CLOSED;
    if (end->role != role) return RING_INVALID;
    int seen = required_state;
    /* Acquire: pairs with the release in leave(), so that one thread may pass an end to another. */
    if (atomic_compare_exchange_strong_explicit(&end->inside, &seen, IN_CALL, memory_order_acquire,
                                                memory_order_relaxed))
        return 0;
    int is_commit_without_claim = required_state == CLAIMED && seen == FREE;
    return is_commit_without_claim ? RING_INVALID : RING_BUSY;
}

/* End the call that enter() has begun, and leave the end FREE or CLAIMED. */
static void leave(struct ring_end *end, int state) {
    INVARIANT(end->inside == IN_CALL);
    INVARIANT((state == CLAIMED) == (end->claimed != 0));
    /* Release: pairs with the acquire in enter(). */
    atomic_store_explicit(&end->inside, state, memory_order_release);
}

uint64_t ring_capacity(struct ring_end *end) { return end->capacity; }

uint64_t ring_position(struct ring_end *end) { return end->position; }

const uint8_t *ring_data(const struct ring_end *end) { return end->shared->data; }

uint64_t ring_used(struct ring_end *end) {
    if (end->closed) return 0;
    /* Acquire: the result is for metrics and for backpressure, and may be outdated at once. */
    uint64_t head = atomic_load_explicit(&end->shared->head, memory_order_acquire);
    return atomic_load_explicit(&end->shared->tail, memory_order_acquire) - head;
}

/* Round a slot's length up to a multiple of 8, which is the space that the slot takes. */
static uint64_t padded(uint32_t length) { return ((uint64_t)length + 7) & ~7ULL; }

static uint8_t *address_at(const struct ring_end *end, uint64_t position) {
    return end->shared->data + (position & (end->capacity - 1));
}

/* Whether these bytes end before the data does. No run wraps around. */
static int is_contiguous(const struct ring_end *end, uint64_t position, uint64_t size) {
    return size <= end->capacity - (position & (end->capacity - 1));
}

/* Producer: the free bytes, by the head as it was last read. */
static uint64_t known_space(const struct ring_end *end) {
    return end->capacity - (end->position - end->peer_position);
}

/* Check the slot headers of a run. The producer checks before it publishes, so that a bug shows
 * where it is and not at the consumer. */
static int run_is_valid(const struct ring_end *end, const void *run, uint64_t size) {
    const uint8_t *bytes = run;
    for (uint64_t offset = 0; offset < size;) {
        struct slot slot;
        if (size - offset < sizeof slot) return 0;
        memcpy(&slot, bytes + offset, sizeof slot);
        if (slot.type == PADDING || slot.length < sizeof slot) return 0;
        if (slot.length > end->capacity / 8 || padded(slot.length) > size - offset) return 0;
        offset += padded(slot.length);
    }
    return 1;
}

/* Metrics */

void ring_record(struct ring_end *end, const struct ring_metrics *metrics) {
    end->metrics = *metrics;
    end->records = 1;
}

static uint64_t now(void) { return (uint64_t)monotonic_ns(); }

static void record_value(uint64_t *histogram, uint64_t value) {
    if (histogram) histogram_record(histogram, value);
}

/* Producer: stamp the run that is about to be published, or leave it to a later stamp. */
static void stamp(struct ring_end *end) {
    /* Acquire: pairs with the release in record_waits(), which follows the reads of the stamps. */
    uint64_t taken = atomic_load_explicit(&end->shared->taken, memory_order_acquire);
    uint64_t unread = end->stamp_count - taken;
    end->unstamped_runs++;
    if (unread >= STAMPS) return; /* The queue of stamps is full. */
    uint32_t runs_per_stamp = 1u << (unread / STAMPS_PER_DOUBLING);
    if (end->unstamped_runs < runs_per_stamp) return;
    end->shared->stamps[end->stamp_count % STAMPS] = (struct stamp){
        .position = (uint32_t)(end->position + end->padding),
        .runs = end->unstamped_runs,
        .at_ns = now(),
    };
    end->stamp_count++;
    end->unstamped_runs = 0;
    /* Release: pairs with the acquire in record_waits(). */
    atomic_store_explicit(&end->shared->stamped, end->stamp_count, memory_order_release);
}

/* Consumer: record the waits of the runs that begin in the next `size` bytes. Returns the time of
 * their first stamp, or 0. */
static uint64_t record_waits(struct ring_end *end, uint64_t size, uint64_t taken_ns) {
    /* Acquire: pairs with the release in stamp(). */
    uint64_t stamped = atomic_load_explicit(&end->shared->stamped, memory_order_acquire);
    uint64_t first_ns = 0;
    for (int left = STAMPS; left && end->stamp_count != stamped; left--, end->stamp_count++) {
        struct stamp next = end->shared->stamps[end->stamp_count % STAMPS];
        /* Stop at the first stamp whose run begins after these bytes. The signed difference is
         * right even if the low bits have wrapped. */
        if ((int32_t)((uint32_t)(end->position + size) - next.position) <= 0) break;
        uint64_t wait_ns = taken_ns > next.at_ns ? taken_ns - next.at_ns : 0;
        if (end->metrics.wait_ns) histogram_record_n(end->metrics.wait_ns, wait_ns, next.runs);
        if (!first_ns) first_ns = next.at_ns;
    }
    /* Release: pairs with the acquire in stamp(). */
    atomic_store_explicit(&end->shared->taken, end->stamp_count, memory_order_release);
    return first_ns;
}

/* Consumer: write a row of the *trail*, a circular buffer from which tools learn when a message has
 * passed this ring. A row has four words: a number, and the times of the stamp, the peek and the
 * release. The caller's `number_of` reads the number from the released bytes, and a release gets a
 * row only if its number is above that of the last row. While a row is being written, its number is
 * 0, so that a reader can tell that it is incomplete. */
static void add_to_trail(struct ring_end *end, uint64_t size, const uint64_t times_ns[3]) {
    if (!end->metrics.trail) return;
    uint64_t number = end->metrics.number_of(address_at(end, end->position), size, end->trail_number);
    if (number <= end->trail_number) return;
    uint64_t *row = end->metrics.trail + 4 * (end->trail_next_row % end->metrics.trail_rows);
    end->trail_next_row++;
    /* Release: a reader sees the stores in this order. */
    __atomic_store_n(row, 0, __ATOMIC_RELEASE);
    for (int i = 0; i < 3; i++) __atomic_store_n(row + 1 + i, times_ns[i], __ATOMIC_RELEASE);
    end->trail_number = number;
    __atomic_store_n(row, number, __ATOMIC_RELEASE);
}

/* Consumer: record a release. The bytes were taken at the last peek and processed since then. */
static void record_release(struct ring_end *end, uint64_t size) {
    uint64_t now_ns = now(), since_ns = end->since_ns;
    record_value(end->metrics.service_ns, now_ns - since_ns);
    record_value(end->metrics.batch_bytes, size);
    record_value(end->metrics.fill_bytes, end->fill);
    end->since_ns = now_ns;
    end->fill -= size < end->fill ? size : end->fill;
    uint64_t stamped_ns = record_waits(end, size, since_ns);
    add_to_trail(end, size, (uint64_t[]){stamped_ns, since_ns, now_ns});
}

/* Publishing a position */

/* Whether `tail` is at or after `wanted`. The difference is right even if the positions have wrapped
 * past 2^64. */
static int reaches(uint64_t tail, uint64_t wanted) { return (int64_t)(tail - wanted) >= 0; }

/* Producer: make the bytes up to `tail` visible, and wake the consumer if its low-water mark is
 * reached. */
static void publish_tail(struct ring_end *end, uint64_t tail) {
    INVARIANT(end->role == RING_PRODUCER && end->inside == IN_CALL);
    INVARIANT(tail != end->position && tail - end->position <= known_space(end));
    end->position = tail;
    CRASH_POINT("before tail");
    /* Seq_cst: as a release it pairs with the acquire in bytes_available(). It also comes before the
     * load of the flag in doorbell_ring(), while the sleeper stores that flag and then loads tail
     * in ring_ready(). */
    atomic_store_explicit(&end->shared->tail, tail, memory_order_seq_cst);
    CRASH_POINT("after tail");
    /* Seq_cst: pairs with the store in ring_want(), by the same handshake. */
    if (end->peer_bell &&
        reaches(tail, atomic_load_explicit(&end->shared->wanted, memory_order_seq_cst)))
        doorbell_ring(end->peer_bell);
}

/* Consumer: free the bytes up to `head`, and wake the producer if it waits for space. */
static void publish_head(struct ring_end *end, uint64_t head) {
    INVARIANT(end->role == RING_CONSUMER && end->inside == IN_CALL);
    INVARIANT(head != end->position && is_contiguous(end, end->position, head - end->position));
    end->position = head;
    CRASH_POINT("before head");
    /* Seq_cst: as a release it pairs with the acquire in find_space(), and comes after our reads of
     * the slots. It also comes before the next load, while the producer stores producer_waits and
     * then loads head in ring_ready(). */
    atomic_store_explicit(&end->shared->head, head, memory_order_seq_cst);
    CRASH_POINT("after head");
    /* Seq_cst: pairs with the store in start_waiting(). Only the producer clears this flag. */
    if (end->peer_bell && atomic_load_explicit(&end->shared->producer_waits, memory_order_seq_cst))
        doorbell_ring(end->peer_bell);
}

/* The producer */

/* Tell the consumer that it need not ring any more when it frees space. */
static void stop_waiting(struct ring_end *end) {
    if (!end->waits) return;
    end->waits = 0;
    /* Relaxed: a consumer that still reads 1 rings once more than needed, which is harmless. */
    atomic_store_explicit(&end->shared->producer_waits, 0, memory_order_relaxed);
}

/* Remember how many bytes the producer needs, and ask the consumer to ring when it frees some. */
static void start_waiting(struct ring_end *end, uint64_t wanted) {
    end->wanted = wanted;
    if (end->waits) return;
    end->waits = 1;
    /* Seq_cst: pairs with the load in publish_head(); doorbell_wait() then loads head again. */
    atomic_store_explicit(&end->shared->producer_waits, 1, memory_order_seq_cst);
}

/* Fill the `size` bytes from the tail to the end of the data with a padding slot. */
static void write_padding(struct ring_end *end, uint64_t size) {
    INVARIANT(size <= known_space(end) && address_at(end, end->position + size) == ring_data(end));
    struct slot slot = {.length = (uint32_t)size, .type = PADDING, .tag = 0};
    memcpy(address_at(end, end->position), &slot, sizeof slot);
}

/* Find at least `minimum` contiguous free bytes, and return how many there are. The shared head is
 * read only if the private copy shows fewer than `maximum`. There are three outcomes:
 *
 * - The bytes fit before the end of the data. They begin at the tail, and end->padding is 0.
 * - They fit only at offset 0. The gap gets a padding slot, whose size goes to end->padding.
 * - The ring is too full. This returns 0, and asks the consumer to ring when it frees space. */
static uint64_t find_space(struct ring_end *end, uint64_t minimum, uint64_t maximum) {
    uint64_t until_wrap = end->capacity - (end->position & (end->capacity - 1));
    uint64_t padding = until_wrap < minimum ? until_wrap : 0;
    uint64_t space = known_space(end);
    if (space < padding + maximum) {
        /* Acquire: pairs with publish_head(), before which the consumer read what we overwrite. */
        end->peer_position = atomic_load_explicit(&end->shared->head, memory_order_acquire);
        space = known_space(end);
    }
    CRASH_POINT("space checked");
    if (space >= padding + minimum) {
        stop_waiting(end);
        end->padding = padding;
        if (!padding) return space < until_wrap ? space : until_wrap;
        write_padding(end, padding);
        return space - padding;
    }
    /* The run does not fit yet, but publish its padding now. The consumer then skips the padding,
     * which joins the free space at the end of the data to that at the beginning. */
    if (padding && space >= padding) {
        write_padding(end, padding);
        publish_tail(end, end->position + padding);
        padding = 0;
    }
    start_waiting(end, padding + minimum);
    return 0;
}

/* memcpy, which tests can interrupt halfway. */
static void copy(uint8_t *to, const uint8_t *from, uint64_t size) {
#ifdef LEFTFOLD_CRASH_POINTS
    memcpy(to, from, size / 2);
    CRASH_POINT("mid-copy");
    memcpy(to + size / 2, from + size / 2, size - size / 2);
#else
    memcpy(to, from, size);
#endif
}

int ring_write(struct ring_end *end, const void *run, uint64_t size) {
    int error = enter(end, RING_PRODUCER, FREE);
    if (error) return -error;
    int answer = -RING_INVALID;
    if (size && size <= end->capacity / 2 && run_is_valid(end, run, size)) {
        answer = find_space(end, size, size) != 0;
        if (answer) {
            uint64_t start = end->position + end->padding;
            INVARIANT(is_contiguous(end, start, size) && end->padding + size <= known_space(end));
            copy(address_at(end, start), run, size);
            if (end->records) stamp(end);
            publish_tail(end, start + size);
        }
    }
    leave(end, FREE);
    return answer;
}

uint64_t ring_claim_upto(struct ring_end *end, uint64_t minimum, uint64_t maximum) {
    int error = enter(end, RING_PRODUCER, FREE);
    if (error) return (uint64_t)error;
    if (maximum > end->capacity / 2) maximum = end->capacity / 2;
    maximum &= ~7ULL; /* Round down to a multiple of 8. */
    if (minimum < sizeof(struct slot) || minimum % 8 || minimum > maximum) {
        leave(end, FREE);
        return RING_INVALID;
    }
    uint64_t space = find_space(end, minimum, maximum);
    if (!space) {
        leave(end, FREE);
        return 0;
    }
    end->claimed = space < maximum ? space : maximum;
    INVARIANT(end->claimed >= minimum && end->padding + end->claimed <= known_space(end));
    INVARIANT(is_contiguous(end, end->position + end->padding, end->claimed));
    if (end->records) end->since_ns = now();
    uint8_t *address = address_at(end, end->position + end->padding);
    leave(end, CLAIMED);
    return (uintptr_t)address;
}

uint64_t ring_claim(struct ring_end *end, uint64_t size) {
    return ring_claim_upto(end, size, size);
}

uint64_t ring_claimed(struct ring_end *end) { return end->claimed; }

int ring_commit(struct ring_end *end, uint64_t size) {
    int error = enter(end, RING_PRODUCER, CLAIMED);
    if (error) return -error;
    uint64_t start = end->position + end->padding;
    if (size > end->claimed || !run_is_valid(end, address_at(end, start), size))
        error = -RING_INVALID;
    else if (size) {
        if (end->records) {
            record_value(end->metrics.claim_ns, now() - end->since_ns);
            stamp(end);
        }
        publish_tail(end, start + size);
    }
    end->claimed = end->padding = 0;
    leave(end, FREE);
    return error;
}

/* The consumer */

/* Return the number of unread bytes. The shared tail is read only if the private copy shows fewer than
 * `maximum`. */
static uint64_t bytes_available(struct ring_end *end, uint64_t maximum) {
    if (end->peer_position - end->position < maximum)
        /* Acquire: pairs with publish_tail(), before which the producer wrote the bytes. */
        end->peer_position = atomic_load_explicit(&end->shared->tail, memory_order_acquire);
    return end->peer_position - end->position;
}

/* A peek returns the run's offset in the upper 32 bits, and its length in the lower. For an error,
 * the upper bits hold the code, and the lower are all ones. */
static uint64_t peek_error(int error) { return (uint64_t)error << 32 | UINT32_MAX; }

/* Return the length of the run for a peek: as many whole slots from the head on as fit into
 * `maximum` bytes, but at least one. `size` bytes can be read there. A padding slot ends the run. If
 * the very first slot is padding, the result is 0, and the slot's size goes to *padding. Returns
 * UINT64_MAX if the headers are corrupt. */
static uint64_t measure_run(const struct ring_end *end, uint64_t size, uint64_t maximum,
                            uint64_t *padding) {
    const uint8_t *bytes = address_at(end, end->position);
    uint64_t run_bytes = 0;
    *padding = 0;
    while (run_bytes < size) {
        struct slot slot;
        memcpy(&slot, bytes + run_bytes, sizeof slot);
        uint64_t slot_bytes = padded(slot.length);
        if (slot.length < sizeof slot || slot_bytes > size - run_bytes) return UINT64_MAX;
        if (slot.type == PADDING) {
            /* Padding must reach exactly to the end of the data. */
            uint64_t next_offset = (end->position + run_bytes + slot_bytes) & (end->capacity - 1);
            if (next_offset != 0) return UINT64_MAX;
            if (!run_bytes) *padding = slot_bytes;
            break;
        }
        if (run_bytes && run_bytes + slot_bytes > maximum) break;
        run_bytes += slot_bytes;
    }
    return run_bytes;
}

uint64_t ring_peek_upto(struct ring_end *end, uint64_t maximum) {
    int error = enter(end, RING_CONSUMER, FREE);
    if (error) return peek_error(error);
    uint64_t answer = 0, available;
    while ((available = bytes_available(end, maximum)) != 0) {
        uint64_t offset = end->position & (end->capacity - 1);
        uint64_t until_wrap = end->capacity - offset;
        uint64_t padding, run = UINT64_MAX; /* `run` is a length, or UINT64_MAX for a corrupt ring */
        uint64_t contiguous = available < until_wrap ? available : until_wrap;
        if (available <= end->capacity && available % 8 == 0)
            run = measure_run(end, contiguous, maximum, &padding);
        if (run == UINT64_MAX) {
            answer = peek_error(RING_CORRUPT);
            break;
        }
        INVARIANT(run + padding <= available && is_contiguous(end, end->position, run + padding));
        end->peeked = run;
        if (run) {
            answer = offset << 32 | run;
            if (end->records) {
                end->since_ns = now();
                end->fill = available;
            }
            break;
        }
        /* The next slot is padding. Skip it, and look again at offset 0. */
        publish_head(end, end->position + padding);
    }
    leave(end, FREE);
    return answer;
}

uint64_t ring_peek(struct ring_end *end) { return ring_peek_upto(end, UINT64_MAX); }

int ring_release(struct ring_end *end, uint64_t size) {
    int error = enter(end, RING_CONSUMER, FREE);
    if (error) return -error;
    /* Only peeked bytes can be released, and a part of them must end between two slots. */
    if (size > end->peeked ||
        (size < end->peeked && !run_is_valid(end, address_at(end, end->position), size))) {
        error = -RING_INVALID;
    } else if (size) {
        end->peeked -= size;
        if (end->records) record_release(end, size);
        publish_head(end, end->position + size);
        end->released = end->position;
    }
    leave(end, FREE);
    return error;
}

/* Readiness */

int ring_ready(struct ring_end *end) {
    if (end->closed) return 0;
    /* Both loads are seq_cst: the sleeper makes them after its seq_cst store of a flag. They pair
     * with the stores in publish_tail() and publish_head(). */
    if (end->role == RING_CONSUMER) {
        uint64_t tail = atomic_load_explicit(&end->shared->tail, memory_order_seq_cst);
        return tail != end->position && reaches(tail, end->wanted);
    }
    if (!end->waits) return 0;
    uint64_t head = atomic_load_explicit(&end->shared->head, memory_order_seq_cst);
    return end->capacity - (end->position - head) >= end->wanted;
}

void ring_want(struct ring_end *end, uint64_t bytes) {
    /* Count from the last release: a peek may have skipped padding since, which counts too. */
    uint64_t wanted = end->released + bytes;
    if (end->closed || end->wanted == wanted) return;
    /* A mark that the head has already passed means "any bytes" too, so it can stay. */
    if (!bytes && reaches(wanted, end->wanted)) return;
    end->wanted = wanted;
    /* Seq_cst: if a producer still reads the old mark, ring_ready() sees what it has published. */
    atomic_store_explicit(&end->shared->wanted, wanted, memory_order_seq_cst);
}

uint64_t ring_ready_of(struct ring_end **ends, uint32_t count) {
    uint64_t ready = 0;
    for (uint32_t i = 0; i < count; i++) ready |= (uint64_t)ring_ready(ends[i]) << i;
    return ready;
}

void ring_served(struct ring_end *end) {
    if (end->role == RING_PRODUCER) stop_waiting(end);
}
