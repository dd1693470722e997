/* waiting: a process sleeps until one of its rings has data or free space. waiting.h has the guarantees.
 *
 * A *ring* is a queue in shared memory, and a *ring end* is this process's handle of one (ring.h). The process sleeps
 * on its *doorbell*: it sets a flag in shared memory, checks its ring ends once more, and blocks on a futex or an
 * eventfd. A *waker*, the process at the other end of a ring, clears that flag and *posts*: it makes the system call
 * that ends the sleep. doorbell.h explains why no wakeup is lost.
 *
 * There are two ways to wait. doorbell_wait() does everything, and blocks in sleep_until(). A process that has its own
 * event loop calls doorbell_arm() before it blocks there, and doorbell_disarm() afterwards.
 *
 * Timeouts use CLOCK_MONOTONIC, since an operator may set the wall clock.
 */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include "waiting.h"

#include <errno.h>
#include <poll.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "histogram.h"
#include "ring.h"

#define SECOND_NS 1000000000LL
/* After a timeout that found a ring end ready, wait this long for a waker that may be about to
 * post. */
#define GRACE_NS 10000000LL
#define LOOKS_PER_YIELD 16
/* A yield to another process of the replica takes less than CROWDED_NS. A longer yield shows that the core is
 * *crowded*: a CPU-bound program has kept it, maybe until the next tick of the scheduler. Spinning would then delay
 * this process, so it does not spin for the next CROWDED_FOR_NS. */
#define CROWDED_NS 1000000LL
#define CROWDED_FOR_NS 50000000LL

void doorbell_record(struct doorbell *bell, uint64_t *words, uint64_t *parked_ns,
                     uint64_t *awake_ns) {
    bell->waiting.words = words;
    bell->waiting.parked_ns = parked_ns;
    bell->waiting.awake_ns = awake_ns;
}

/* Copy the counts to the metrics, if these are recorded. */
static void publish_counts(struct doorbell *bell) {
    if (!bell->waiting.words) return;
    struct doorbell_counts counts;
    uint64_t copies[DOORBELL_COUNTS];
    doorbell_read_counts(bell, &counts);
    memcpy(copies, &counts, sizeof copies);
    for (uint32_t i = 0; i < DOORBELL_COUNTS; i++) counter_set(bell->waiting.words + i, copies[i]);
}

/* Count a *park*, a sleep in the kernel, and record how long the process was awake before it. */
static void record_sleep(struct doorbell *bell) {
    bell->waiting.counts.parks++;
    if (!bell->waiting.parked_ns) return;
    bell->waiting.asleep_since_ns = monotonic_ns();
    if (bell->waiting.awake_since_ns)
        histogram_record(
            bell->waiting.awake_ns,
            (uint64_t)(bell->waiting.asleep_since_ns - bell->waiting.awake_since_ns));
}

static void record_woken(struct doorbell *bell) {
    if (!bell->waiting.parked_ns) return;
    bell->waiting.awake_since_ns = monotonic_ns();
    histogram_record(bell->waiting.parked_ns,
                     (uint64_t)(bell->waiting.awake_since_ns - bell->waiting.asleep_since_ns));
}

int doorbell_watch(struct doorbell *bell, struct ring_end **ends, uint32_t count) {
    struct ring_end **copy = malloc((count ? count : 1) * sizeof *copy);
    if (!copy) return DOORBELL_FAILED;
    memcpy(copy, ends, count * sizeof *copy);
    free(bell->waiting.ends);
    bell->waiting.ends = copy;
    bell->waiting.count = count;
    return 0;
}

static int any_ready(struct doorbell *bell) {
    int ready = 0;
    for (uint32_t i = 0; i < bell->waiting.count; i++) ready |= ring_ready(bell->waiting.ends[i]);
    return ready;
}

/* Return DOORBELL_READY. A producer that has waited for space is reported only once, so each that is ready now stops
 * waiting. */
static int report_ready(struct doorbell *bell) {
    for (uint32_t i = 0; i < bell->waiting.count; i++)
        if (ring_ready(bell->waiting.ends[i])) ring_served(bell->waiting.ends[i]);
    return DOORBELL_READY;
}

/* Read an eventfd that is readable. No other process reads it, so this does not block. */
static void read_posts(struct doorbell *bell) {
    uint64_t posts;
    /* The read can only fail by EINTR. The eventfd then stays readable, and is read next time. */
    if (read(bell->event_fd, &posts, sizeof posts) < 0) return;
}

/* Remove the posts that are left in the eventfd, so that they do not end the next sleep. */
static void drain(struct doorbell *bell) {
    if (bell->event_fd < 0) return;
    struct pollfd waiting = {.fd = bell->event_fd, .events = POLLIN};
    /* Poll first, because the descriptor may be in blocking mode. */
    if (poll(&waiting, 1, 0) == 1) read_posts(bell);
}

static void set_flag(struct doorbell *bell) {
    /* Seq_cst: the sleeper stores the flag before its loads in ring_ready(). Pairs with the load in
     * doorbell_ring(). */
    atomic_store_explicit(bell->flag, 1, memory_order_seq_cst);
}

static void clear_flag(struct doorbell *bell) {
    /* Relaxed: a waker that still reads 1 posts once more than needed, and drain() removes that. */
    atomic_store_explicit(bell->flag, 0, memory_order_relaxed);
}

/* Block until a waker posts. Returns 0 or an errno, such as ETIMEDOUT or EINTR. deadline_ns < 0
 * means no timeout. */
static int block_once(struct doorbell *bell, int64_t deadline_ns) {
    struct timespec time = {.tv_sec = deadline_ns / SECOND_NS, .tv_nsec = deadline_ns % SECOND_NS};
    CRASH_POINT("sleeping");
    if (bell->event_fd < 0) {
        /* This form takes an absolute CLOCK_MONOTONIC time. EAGAIN: a waker has taken the flag. */
        long failed = syscall(SYS_futex, bell->flag, FUTEX_OP_WAIT_BITSET, 1,
                              deadline_ns < 0 ? NULL : &time, NULL, UINT32_MAX);
        return failed && errno != EAGAIN ? errno : 0;
    }
    struct pollfd waiting = {.fd = bell->event_fd, .events = POLLIN};
    int64_t left_ns = deadline_ns - monotonic_ns();
    if (left_ns < 0) left_ns = 0;
    time = (struct timespec){.tv_sec = left_ns / SECOND_NS, .tv_nsec = left_ns % SECOND_NS};
    int count = ppoll(&waiting, 1, deadline_ns < 0 ? NULL : &time, NULL);
    if (count < 0) return errno;
    if (count == 0) return ETIMEDOUT;
    drain(bell);
    return 0;
}

int doorbell_yield(struct doorbell *bell) {
    int64_t began_ns = monotonic_ns();
    if (began_ns < bell->waiting.crowded_until_ns) return 0;
    sched_yield();
    int64_t now_ns = monotonic_ns();
    if (now_ns - began_ns < CROWDED_NS) return 1;
    bell->waiting.crowded_until_ns = now_ns + CROWDED_FOR_NS;
    return 0;
}

/* Poll the ring ends until one is ready or the time is up. Returns whether one is ready. */
static int spin(struct doorbell *bell, int64_t until_ns) {
    do {
        for (int i = 0; i < LOOKS_PER_YIELD; i++) {
            if (any_ready(bell)) return 1;
#if defined(__x86_64__)
            __builtin_ia32_pause();
#elif defined(__aarch64__)
            __asm__ volatile("yield");
#endif
        }
    } while (doorbell_yield(bell) && monotonic_ns() < until_ns);
    return any_ready(bell);
}

/* The wait timed out, and yet a ring end is ready. A waker may be between its store and its post;
 * the wakeup was lost only if no post follows within GRACE_NS. */
static int after_timeout(struct doorbell *bell) {
    if (doorbell_armed(bell) && block_once(bell, monotonic_ns() + GRACE_NS) == ETIMEDOUT &&
        doorbell_armed(bell))
        bell->waiting.counts.timeout_rescues++;
    clear_flag(bell);
    return report_ready(bell);
}

/* The sleeper's side of the handshake in doorbell.h: set the flag, check the rings, and only then block. */
static int sleep_until(struct doorbell *bell, int64_t deadline_ns) {
    for (;;) {
        drain(bell);
        set_flag(bell);
        if (any_ready(bell)) {
            clear_flag(bell);
            return report_ready(bell);
        }
        record_sleep(bell);
        int error = block_once(bell, deadline_ns);
        record_woken(bell);
        CRASH_POINT("woken");
        if (error == ETIMEDOUT && any_ready(bell)) return after_timeout(bell);
        clear_flag(bell);
        if (error == EINTR) return DOORBELL_INTERRUPTED;
        if (error == ETIMEDOUT) {
            bell->waiting.counts.timeouts++;
            return DOORBELL_TIMED_OUT;
        }
        if (error) {
            errno = error;
            return DOORBELL_FAILED;
        }
        if (any_ready(bell)) return report_ready(bell);
        bell->waiting.counts.spurious++;
    }
}

/* Begin a call on the handle. Returns 0, or an error if this thread or process may not use it now. */
static int enter(struct doorbell *bell) {
    if (bell->generation != fork_generation) return DOORBELL_FORKED;
    if (bell->closed) return DOORBELL_CLOSED;
    int outside = 0;
    /* Acquire: pairs with the release in leave(). */
    int has_entered = atomic_compare_exchange_strong_explicit(&bell->waiting.inside, &outside, 1,
                                                              memory_order_acquire, memory_order_relaxed);
    return has_entered ? 0 : DOORBELL_BUSY;
}

static void leave(struct doorbell *bell) {
    /* Release: pairs with the acquire in enter(). */
    atomic_store_explicit(&bell->waiting.inside, 0, memory_order_release);
}

/* Wait in up to three stages: look at the ring ends once, spin for `spin_ns`, and then sleep. A
 * process whose last wait timed out is idle, and skips the spinning. */
int doorbell_wait(struct doorbell *bell, int64_t spin_ns, int64_t timeout_ns) {
    int answer = enter(bell);
    if (answer) return answer;
    bell->waiting.counts.waits++;
    if (any_ready(bell)) {
        answer = report_ready(bell);
    } else if (timeout_ns == 0 && spin_ns <= 0) {
        answer = DOORBELL_TIMED_OUT;
    } else {
        int64_t now_ns = monotonic_ns();
        int64_t deadline_ns = timeout_ns < 0 ? -1 : now_ns + timeout_ns;
        if (deadline_ns >= 0 && timeout_ns < spin_ns) spin_ns = timeout_ns;
        int should_spin = spin_ns > 0 && !bell->waiting.is_idle;
        if (should_spin && spin(bell, now_ns + spin_ns)) {
            bell->waiting.counts.spun++;
            answer = report_ready(bell);
        } else {
            answer = sleep_until(bell, deadline_ns);
        }
    }
    bell->waiting.is_idle = answer == DOORBELL_TIMED_OUT;
    publish_counts(bell);
    leave(bell);
    return answer;
}

/* Arming and disarming are the two halves of sleep_until(), for a process that blocks in its own
 * event loop between them. */
int doorbell_arm(struct doorbell *bell) {
    if (bell->event_fd < 0) return DOORBELL_INVALID;
    int error = enter(bell);
    if (error) return error;
    set_flag(bell);
    int may_block = !any_ready(bell);
    if (may_block) {
        bell->waiting.counts.waits++;
        record_sleep(bell);
    } else {
        clear_flag(bell);
        report_ready(bell);
    }
    leave(bell);
    return may_block;
}

int doorbell_disarm(struct doorbell *bell, int rung) {
    if (bell->event_fd < 0) return DOORBELL_INVALID;
    int error = enter(bell);
    if (error) return error;
    clear_flag(bell);
    /* A post after this leaves the eventfd readable, which causes one spurious wakeup. */
    if (rung) read_posts(bell);
    report_ready(bell);
    record_woken(bell);
    publish_counts(bell);
    leave(bell);
    return 0;
}
