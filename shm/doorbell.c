/* doorbell: how one process wakes another that sleeps until there is work for it.
 *
 * The *sleeper* sets a flag in shared memory before it blocks (waiting.c). A *waker* that has
 * written to one of the sleeper's queues (ring.c) *rings* the doorbell: if it finds the flag set, it
 * clears the flag and *posts*, that is, makes the system call that wakes the sleeper. So no system
 * call is made while the sleeper is awake. doorbell.h describes the handshake and each function.
 *
 * The file begins with a few system calls that Python needs and lacks: for the clock, the lifetime
 * of processes, scheduling and memory files. The doorbell follows, from doorbell_open() on.
 */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include "doorbell.h"

#include <errno.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SECOND_NS 1000000000LL

_Static_assert(ATOMIC_INT_LOCK_FREE == 2, "flags must be lock-free between processes");
_Static_assert(sizeof(struct doorbell_counts) == DOORBELL_COUNTS * 8, "words of one size");

unsigned fork_generation;

static void count_fork(void) { fork_generation++; }

__attribute__((constructor)) static void watch_forks(void) {
    pthread_atfork(NULL, NULL, count_fork);
}

int64_t monotonic_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * SECOND_NS + now.tv_nsec;
}

int die_with_parent(void) { return prctl(PR_SET_PDEATHSIG, SIGKILL) ? errno : 0; }

int adopt_orphans(int adopt) { return prctl(PR_SET_CHILD_SUBREAPER, adopt) ? errno : 0; }

/* struct sched_attr of <linux/sched/types.h>, under a name of our own because only some C libraries
 * declare it. */
struct scheduling {
    uint32_t size, policy;
    uint64_t flags;
    int32_t nice;
    uint32_t priority;
    uint64_t runtime_ns, deadline_ns, period_ns;
};

int request_slice(int pid, uint64_t slice_ns) {
    struct scheduling attributes = {0};
    if (syscall(SYS_sched_getattr, pid, &attributes, sizeof attributes, 0)) return errno;
    if (attributes.policy != SCHED_OTHER) return EINVAL; /* The operator chose another policy. */
    attributes.runtime_ns = slice_ns;
    return syscall(SYS_sched_setattr, pid, &attributes, 0) ? errno : 0;
}

int open_memory(const char *name) {
    /* MFD_CLOEXEC | MFD_NOEXEC_SEAL. Linux before 6.3 does not know the second flag, and some
     * machines allow no file without it. */
    long descriptor = syscall(SYS_memfd_create, name, 1 | 8);
    if (descriptor < 0 && errno == EINVAL) descriptor = syscall(SYS_memfd_create, name, 1);
    return (int)descriptor;
}

struct doorbell *doorbell_open(void *cell, int event_fd) {
    if ((uintptr_t)cell % 8) {
        errno = EINVAL;
        return NULL;
    }
    struct doorbell *bell = calloc(1, sizeof *bell);
    if (!bell) return NULL;
    bell->flag = cell;
    bell->event_fd = event_fd;
    bell->generation = fork_generation;
    return bell;
}

void doorbell_close(struct doorbell *bell) {
    bell->closed = 1;
}

void doorbell_free(struct doorbell *bell) {
    doorbell_close(bell);
    free(bell->waiting.ends);
    free(bell);
}

static void post(struct doorbell *bell) {
    if (bell->event_fd < 0) {
        syscall(SYS_futex, bell->flag, FUTEX_OP_WAKE, 1, NULL, NULL, 0); /* Cannot fail. */
    } else {
        const uint64_t one = 1;
        /* EAGAIN only at 2^64 - 2 posts; then the sleeper wakes anyway. */
        while (write(bell->event_fd, &one, sizeof one) < 0 && errno == EINTR) {}
    }
}

void doorbell_ring(struct doorbell *bell) {
    if (bell->closed) return;
    /* Seq_cst: the caller has just stored its new position in a queue, and this loads the flag. The
     * sleeper does the opposite: it stores the flag (set_flag() in waiting.c), and then loads the
     * position (ring_ready() in ring.c). With all four seq_cst, at least one side sees the other's
     * store, so the sleeper cannot block while the waker skips the post. */
    if (!atomic_load_explicit(bell->flag, memory_order_seq_cst)) return;
    CRASH_POINT("flag seen");
    /* The exchange picks the one waker that posts. Only its atomicity matters; it is seq_cst like
     * the other accesses to the flag. */
    if (!atomic_exchange_explicit(bell->flag, 0, memory_order_seq_cst)) return;
    CRASH_POINT("flag taken");
    post(bell);
    atomic_fetch_add_explicit(&bell->rings, 1, memory_order_relaxed);
}

int doorbell_armed(struct doorbell *bell) {
    if (bell->closed) return 0;
    /* Seq_cst, like a waker's own load: after_timeout() in waiting.c reads the flag to learn
     * whether a waker has taken it. */
    return (int)atomic_load_explicit(bell->flag, memory_order_seq_cst);
}

void doorbell_read_counts(struct doorbell *bell, struct doorbell_counts *counts) {
    *counts = bell->waiting.counts;
    counts->rings = atomic_load_explicit(&bell->rings, memory_order_relaxed);
}
