/* hop_times: finds the log entry to which a run of slots belongs, so that `leftfold trace` can show when that entry
 * passed each ring (hop_times.py).
 *
 * A *ring* is a queue in shared memory between two processes, a *slot* is one message in it, and a *run* is several
 * consecutive slots. */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#endif

/* Return the highest index that a slot of the run carries, acknowledges or answers, or 0 if none does. `before` is the
 * number of the ring's previous run. Commands have no index yet, so a run with a command gets `before` + 1. */
uint64_t hop_number(const uint8_t *run, uint64_t bytes, uint64_t before);
