/* doorbell: a process that writes to a ring wakes the process that sleeps until there is data.
 *
 * A *ring* is a queue in shared memory (ring.h). To *post* is to make the system call that wakes
 * the sleeper. The *gateway* is the process that owns a replica's sockets. This file also declares
 * a few system calls for which Python has no function.
 *
 * Each process that sleeps has one doorbell, which any number of processes may ring. It consists of
 * a flag in shared memory, the only word there with several writers. The sleeper blocks on it as a
 * futex. The gateway sleeps in epoll, because it waits for sockets too, so its doorbell has an
 * eventfd as well, which counts the posts.
 *
 *   sleeper                                   waker
 *     flag := 1            seq_cst              publish tail or head           seq_cst
 *     check every ring     seq_cst              if flag is 1                   seq_cst
 *     all empty: block while flag is 1             if exchange(flag, 0) was 1: post
 *
 * Whichever of the two comes second sees what the other wrote: either the sleeper finds the bytes,
 * or a waker finds the flag set. Only the waker whose exchange returns 1 posts. The Promela model
 * tests/support/models/doorbell.pml proves this for several wakers, and shows that it fails without
 * either of the two barriers.
 *
 * Guarantees: no wakeup is lost as long as no waker dies. If a waker is killed between its
 * exchange and its post, the sleeper wakes only at its timeout, so every process waits with one.
 *
 * The sleeper's side is in waiting.h. The supervisor passes the eventfd to child processes.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdatomic.h>
#include <stdint.h>
/* Marks a point at which tests kill, stop or delay the process; the tests define crash_point(). In
 * a normal build the macro does nothing. The inner directives are indented because
 * build_extensions.py ends the block at the first #endif that is not. */
# ifdef LEFTFOLD_CRASH_POINTS
void crash_point(const char *label);
#  define CRASH_POINT(label) crash_point(label)
# else
#  define CRASH_POINT(label) ((void)0)
# endif
#endif

#define DOORBELL_BYTES 128 /* of shared memory, aligned to 8 at least */

struct doorbell;

/* Counts of one handle since it was opened. All but `rings` are about the sleeper. */
struct doorbell_counts {
    uint64_t waits;           /* calls of doorbell_wait */
    uint64_t parks;           /* sleeps in the kernel: at most waits + spurious */
    uint64_t timeouts;        /* waits that timed out with every ring empty */
    uint64_t timeout_rescues; /* see waiting.h: must stay 0 */
    uint64_t spurious;        /* wakeups, other than timeouts, that found every ring empty */
    uint64_t rings;           /* posts through this handle */
    uint64_t spun;            /* waits that found something while spinning */
};
#define DOORBELL_COUNTS 7

/* Open a handle; without an eventfd `event_fd` is -1. Returns NULL on failure, with errno set. */
struct doorbell *doorbell_open(void *cell, int event_fd);

/* doorbell_close stops using the shared memory. After that, a wait returns
 * an error and a ring does nothing. doorbell_free also frees the handle; call it only when no ring
 * end has this doorbell as its peer_bell any more. */
void doorbell_close(struct doorbell *bell);
void doorbell_free(struct doorbell *bell);

/* Wake the sleeper if it is asleep. */
void doorbell_ring(struct doorbell *bell);

/* Return the flag: 1 if the sleeper is asleep or about to be. */
int doorbell_armed(struct doorbell *bell);

void doorbell_read_counts(struct doorbell *bell, struct doorbell_counts *counts);

int64_t monotonic_ns(void);

/* Have the kernel send this process SIGKILL when the thread that started it ends. Returns 0 or an
 * errno. */
int die_with_parent(void);
// Whether orphans among this process's descendants become its children.
int adopt_orphans(int adopt);

/* Set the length of a process's time slices; 0 restores the default. The scheduler (EEVDF, Linux
 * 6.12 and later) lets a process with short slices preempt a running one as soon as it is woken;
 * older kernels ignore the setting. Returns 0 or an errno. */
int request_slice(int pid, uint64_t slice_ns);

/* Return a descriptor of new memory that processes can share, or -1 with errno set. It is in no
 * directory, so neither the size of /dev/shm nor its absence matters. (os.memfd_create is missing
 * from some builds of Python.) */
int open_memory(const char *name);

#ifndef CFFI_CDEF
/* Only C code uses what follows. */

/* futex(2). <linux/futex.h> is missing where only the C library's own headers are installed. */
enum { FUTEX_OP_WAKE = 1, FUTEX_OP_WAIT_BITSET = 9 };
struct ring_end;

/* The sleeper's state; only waiting.c reads and writes it. */
struct waiting {
    atomic_int inside; /* 1 while a thread is inside a call on this handle */
    uint32_t count; /* the length of `ends` */
    struct ring_end **ends;
    struct doorbell_counts counts;
    uint64_t *words, *parked_ns, *awake_ns; /* counts and histograms to fill, or NULL */
    int64_t asleep_since_ns, awake_since_ns;
    int64_t crowded_until_ns; /* no spinning until then: see doorbell_yield */
    int is_idle; /* whether the last wait timed out */
};

struct doorbell {
    _Atomic uint32_t *flag;
    int event_fd;           /* -1: the sleeper blocks on the flag */
    int closed;
    unsigned generation;    /* fork_generation when the handle was opened */
    _Atomic uint64_t rings; /* posts through this handle; tests post from several threads */
    struct waiting waiting;
};

/* Incremented in each child of fork(). Handles that were opened under another value are refused. */
extern unsigned fork_generation;
#endif
