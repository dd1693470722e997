/* entry_io: what logic does before and after a fast-path entry: wait for it and take it from `apply`; then write its
 * outputs to `egress`, and its index and digest to `applied`.
 *
 * A *run* is a series of slots that is read from a ring at once. It takes the fast path if all its entries hold
 * commands and none is replayed, which is the common case. Any other run stays in the ring for Python, which also
 * writes whatever a ring has no space for. The machine applies the entries, and calls these functions
 * (actors/machine/entry_loop.c).
 *
 * No client waits for a follower's entries. So after many of them in a row, logic lets them accumulate briefly, and is
 * woken once for several.
 */
#ifndef CFFI_CDEF
#pragma once
#include "../../actors/machine/entry_source.h"
#include "function_table.h"
#include "request_costs.h"
#endif

#define ENTRY_IO_ENTRIES_MAX 64 /* of a fast-path run */

/* What Python has to do after the machine's loop has ended:
 *
 *   DONE     nothing
 *   EGRESS   write the last entry's outputs, and then call entry_io_give without them
 *   APPLIED  write `report` to `applied` */
enum entry_io_rest { ENTRY_IO_DONE = 0, ENTRY_IO_EGRESS = 1, ENTRY_IO_APPLIED = 2, ENTRY_IO_BROKEN = -1 };

struct entry_io {
    struct entry_source source;
    /* set once */
    const struct shm_calls *calls;
    struct ring_end *apply, *egress, *applied;
    uint64_t run_bytes_max, egress_bytes_max; /* the most of `apply` to read; the longest run that is written whole */
    uint64_t *running;                        /* 1 from take to give: see runtime/replica/running_command.py */
    uint64_t *acknowledged;                   /* see runtime/replica/acknowledged.py; may be NULL */
    uint64_t *apply_ns;                       /* a histogram of the runs' times, or NULL for no metrics */
    uint64_t *entries, *applied_index, *apply_used_bytes; /* counters, which are updated with `apply_ns` */
    struct request_costs *costs;              /* learns the time of each entry; may be NULL */
    uint32_t has_peers;                       /* whether to report the digest after each entry */
    uint64_t passed_bytes_max;
    /* set before the machine's loop */
    struct doorbell *bell; /* wakes logic when `apply` has data, or NULL not to wait */
    int64_t spin_ns, sleep_ns;
    int64_t waits_until_ns; /* no further run is awaited once one has begun after this time */
    /* results */
    uint64_t passed_bytes; /* of entries and outputs; at the maximum the loop ends. The caller clears it. */
    int rest;
    uint64_t report_bytes;
    uint8_t report[304]; /* DIGESTS and APPLIED */
    /* the current run */
    const uint8_t *run;
    uint64_t run_bytes, done_bytes, done_count;
    uint64_t silent_count; /* entries in a row that no client waited for */
    int64_t started_ns, entry_started_ns;
};

/* Set the functions of `source`. */
void entry_io_open(struct entry_io *io);
/* Take a fast-path entry, without waiting. Returns 0 if the ring is empty, or its next run is for Python. */
int entry_io_take(struct entry_io *io);
/* Write the entry's outputs. After the last of a run, release the run and report it. Returns an entry_io_rest. */
int entry_io_give(struct entry_io *io, const uint8_t *outputs, uint64_t bytes);
