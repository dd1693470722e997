/* entry_source: where entry_loop.c gets entries with commands, and leaves their outputs. The logic process provides one
 * (runtime/logic/entry_io.h), so that the machine knows nothing of rings. This file does not use Python.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#endif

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
    uint32_t digest;
    uint32_t has_failures; /* the outputs must not go to clients before the machine has added the details */
    int64_t deadline_ns; /* -1: none */
    int64_t timers_due_ns, timers_backlog_ns; /* as in runtime/replica/timer_outlook.h */
};
