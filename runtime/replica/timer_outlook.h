/* timer_outlook: what a leader must know of the app's timers, to let no request overtake them.
 *
 * *Logic* is the process that applies committed log entries to the actors. *Consensus* is the process that runs Raft. A
 * timer is *parked* if it has been set aside after failures, and an actor is *quarantined* if it has been taken out of
 * service.
 *
 * Logic writes it, before the replies of each entry leave. Consensus reads it for each batch of requests
 * (runtime/consensus/proposing/timers_first.py). None of it is state: it decides only what the leader writes.
 *
 * It covers the app's own timers, and not the timers of effects, of the cache or of FIX sessions. Nor does it cover
 * those that are parked, or that wait for a quarantined actor.
 */
#ifndef CFFI_CDEF
#pragma once
#include "../../actors/machine/entry_source.h"
#endif

#define EXEMPT_MESSAGES_MAX 8
#define METHOD_NAME_BYTES 96
#define WAIT_NOT_SET -1

struct timer_outlook {
    struct timer_deadlines deadlines;
    int64_t fill_ns;     /* how much log time it has recently taken for one entry's worth of timers to fall due */
    char busiest[METHOD_NAME_BYTES]; /* the method that took the most time in the last entry, for reports only */
    /* These depend only on the active build. */
    uint64_t has_timers; /* whether it has timer methods; if not, nothing else here counts */
    int64_t wait_ns;     /* its `wait_for_timers_s`, or WAIT_NOT_SET */
    uint16_t exempt_ids[EXEMPT_MESSAGES_MAX]; /* of the cache's queries and FIX's heartbeats; the rest is 0 */
};
