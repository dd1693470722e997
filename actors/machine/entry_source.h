/* The interface through which the machine's loop (entry_loop.c) gets committed entries of the log, and hands back their
 * replies and events. The logic process implements it (runtime/logic/entry_io.h), so that the machine knows nothing of
 * the rings between the processes. For each entry, the loop calls `take`, applies the entry, and calls `give`.
 *
 * This file does not use Python.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#endif

/* When the app's timers are due, in log time; INT64_MAX if never. The leader uses this to keep requests from overtaking
 * timers (runtime/replica/timer_outlook.h). A *tick* is a run of a frequent periodic timer (machine_state/ticks.py). A
 * *skipping* tick does not catch up on the runs that it has missed. */
struct timer_deadlines {
    int64_t due_ns;     /* of the first timer */
    int64_t ordered_ns; /* of the first that is not a skipping tick, and so gives way to no other */
    int64_t holding_ns; /* of the first that is no tick at all */
    int64_t backlog_ns; /* from this time on, one entry will not reach all that are due, even without the skipping ticks */
};

struct entry_source {
    /* Each returns 0 to end the loop. `take` may wait, and is called without the GIL. */
    int (*take)(struct entry_source *source);
    int (*give)(struct entry_source *source, const uint8_t *outputs, uint64_t bytes);
    uint32_t (*crc32)(uint32_t crc, const uint8_t *bytes, uint64_t size); /* as zlib's */
    /* `take` sets these. The body is valid until `give`. */
    uint64_t index;
    int64_t time_ns;
    const uint8_t *body;
    uint64_t body_bytes;
    /* The machine sets these before `give`. */
    uint32_t digest; /* of the outputs, by which replicas are compared */
    uint32_t has_failures; /* the outputs must not go to clients before the machine has added the details */
    int64_t deadline_ns; /* the log time at which the machine next needs an entry; -1: never */
    struct timer_deadlines timers;
};
