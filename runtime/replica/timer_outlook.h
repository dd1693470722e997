/* timer_outlook: what a leader must know of the app's timers, to let no request overtake them.
 *
 * Logic writes it, before the replies of each entry leave. Consensus reads it for each batch of requests
 * (runtime/consensus/proposing/timers_first.py). None of it is state: it decides only what the leader writes.
 *
 * It covers the app's own timers, and not the timers of effects, of the cache or of FIX sessions. Nor does it cover
 * those that are parked, or that wait for a quarantined actor.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#endif

#define EXEMPT_MESSAGES_MAX 8

struct timer_outlook {
    int64_t due_ns;      /* the log time of the first timer; INT64_MAX if there is none */
    int64_t backlog_ns;  /* from this log time on, a timer is due that one entry will not reach */
    int64_t fill_ns;     /* how much log time it has recently taken for one entry's worth of timers to fall due */
    /* These depend only on the active build. */
    uint64_t has_timers; /* whether it has timer methods; if not, nothing else here counts */
    int64_t wait_ns;     /* its `wait_for_timers_s`, or 0 */
    uint16_t exempt_ids[EXEMPT_MESSAGES_MAX]; /* of the cache's queries and FIX's heartbeats; the rest is 0 */
};
