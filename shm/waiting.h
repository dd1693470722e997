/* waiting: a process sleeps until one of its ring ends is ready, that is, has data or free space.
 *
 * A *ring* is a queue in shared memory (ring.h). This is the sleeper's side of a *doorbell*, by which another process
 * wakes it with a system call, the *post*; doorbell.h shows the handshake. The sleeper checks all of its ring ends. It
 * blocks in the kernel only if it finds none ready after it has set the doorbell's flag.
 *
 * Guarantee: a lost wakeup is counted. timeout_rescues is the number of waits that timed out
 * although a ring end was ready and no waker was about to post. It stays 0 unless a waker was
 * killed or stopped between taking the flag and posting.
 *
 * A waker may post after the sleeper has found the data by itself. The sleeper removes such posts
 * before it blocks again; one that comes later causes one check too many.
 *
 * A process may spin before it blocks. Between checks it yields the core to any process that can run there. Waking a
 * virtual core takes 31 us, and a command needs five wakeups; a process that spins keeps its core awake and takes
 * almost no time from the others. So the gateway and consensus processes spin for 500 us while they process commands,
 * which makes a single command 1.8 times faster. If a yield takes a millisecond, a CPU-bound program is using that
 * core, and the process stops spinning for 50 ms. runtime/replica/placement.py sets which processes spin, and for how
 * long.
 */
#ifndef CFFI_CDEF
#pragma once
#include "doorbell.h"
#endif

#define DOORBELL_TIMED_OUT 0
#define DOORBELL_READY 1
#define DOORBELL_INTERRUPTED 2 /* by a signal; the caller can run its handler now */
#define DOORBELL_BUSY -1       /* another thread waits on this doorbell */
#define DOORBELL_FORKED -2     /* the parent of this process opened the handle, before fork() */
#define DOORBELL_INVALID -3    /* this doorbell has no eventfd */
#define DOORBELL_FAILED -4     /* a system call or malloc failed; see errno */
#define DOORBELL_CLOSED -5     /* doorbell_close was called before */

struct ring_end;

/* Set the ring ends to wait for; the array is copied. Returns 0 or DOORBELL_FAILED. */
int doorbell_watch(struct doorbell *bell, struct ring_end **ends, uint32_t count);

/* Wait until a ring end is ready: check, then spin for spin_ns, then block. A signal or timeout_ns
 * ends the wait as well; timeout_ns < 0 means no timeout. After a wait that timed out, the next one does not
 * spin, so an idle process uses no CPU time for that. */
int doorbell_wait(struct doorbell *bell, int64_t spin_ns, int64_t timeout_ns);

/* Yield the core, as doorbell_wait does between checks. Returns 1, or 0 if the caller should block rather than spin,
 * because a CPU-bound program is using this core. */
int doorbell_yield(struct doorbell *bell);

/* For an event loop that waits for the eventfd in epoll. Call doorbell_arm before blocking: 1 means
 * that the loop may block, 0 that a ring end is ready. Call doorbell_disarm after blocking; `rung`
 * says whether epoll reported the eventfd as readable. Only then is it read, which saves a system
 * call when something else woke the loop. */
int doorbell_arm(struct doorbell *bell);
int doorbell_disarm(struct doorbell *bell, int rung);

/* Record metrics from now on. At the end of each wait, `words` gets the DOORBELL_COUNTS counts in
 * the order of struct doorbell_counts. The histogram `parked_ns` gets the time that the process was
 * blocked, and `awake_ns` the time from there until it blocks again. `words` may be NULL, and so
 * may the two histograms, but only together. */
void doorbell_record(struct doorbell *bell, uint64_t *words, uint64_t *parked_ns,
                     uint64_t *awake_ns);
