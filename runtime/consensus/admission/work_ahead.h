/* work_ahead: the clients' work that a leader has admitted and logic has not finished, as time.
 *
 * admission.py uses this estimate to decide whether a request enters the log now or waits. *Logic* is the process that
 * applies the log, and the *fast path* is the main loop in C. A request's cost is the time that logic is expected to
 * need for it (runtime/replica/request_costs.h). A *split* is a batch of requests, sorted into commands and queries.
 *
 * What is admitted always runs, so this is how long a request that is admitted now will wait. The
 * Python loop and the fast path share the struct, so it needs no handover.
 *
 * A method may suddenly cost a thousand times its estimate, and logic measures a batch only at its end. So if one
 * batch has run for much longer than all of the work should take, admission *holds*: there is no room until logic
 * has finished a few more requests, and so has corrected the estimate. After a mere pause, that takes no time.
 */
#ifndef CFFI_CDEF
#pragma once
#include "request_costs.h"
#endif

#define AHEAD_BATCHES 2048 /* beyond this, a batch joins the newest one */

/* The requests that one iteration takes. `expensive_ns` is the part of their cost that expensive ones have. */
struct work { int64_t commands_ns, queries_ns, expensive_ns; uint64_t query_bytes, count, query_count; };

/* A batch of admitted requests. It is finished when logic has reached `end`, which is an index, or
 * a total size of queries. */
struct admitted_batch { uint64_t end, count; int64_t cost_ns, expensive_ns, since_ns; };

struct admitted_batches {
    uint64_t first, count;
    struct admitted_batch batches[AHEAD_BATCHES]; /* a circular buffer */
};

struct work_ahead {
    const struct request_costs *costs;
    int64_t budget_ns;      /* how much work may be ahead */
    int64_t cost_ns;        /* of all batches */
    int64_t advanced_ns;    /* when logic could begin the oldest batch */
    int64_t slowest_ns;     /* the longest time from a batch's admission to its end, less its
                             * `expensive_ns`; the caller clears it */
    int64_t costliest_ns;   /* likewise, the greatest `expensive_ns` of a running batch */
    uint64_t query_bytes;   /* the size of all the queries ever admitted */
    uint64_t admitted_count, finished_count; /* running totals of requests */
    uint64_t resume_count;  /* admission holds until `finished_count` has reached this */
    struct admitted_batches commands, queries;
};

/* Add one request to `work`. */
void work_add_request(struct work *work, const uint8_t *slot, int64_t cost_ns);
/* Add the requests of a run to `work`. */
void work_add(struct work *work, const struct request_costs *costs, const uint8_t *run, uint64_t bytes,
              int64_t now_ns);
/* How much more work may be admitted now; it may be negative. */
int64_t work_ahead_room_ns(struct work_ahead *ahead, int64_t now_ns);
/* Set `work` to the requests of the split, and return whether all of them may be admitted now. */
int work_ahead_fits(struct work_ahead *ahead, const struct wire_split *split, struct work *work, int64_t now_ns);
/* Record that the work is admitted. Its commands, if any, are the entry `index`. */
void work_ahead_add(struct work_ahead *ahead, const struct work *work, uint64_t index, int64_t now_ns);
/* Whether the oldest batch is far overdue, as during a migration or without a quorum. */
int work_ahead_is_paused(const struct work_ahead *ahead, int64_t now_ns);
/* Whether admission holds, as of the last look at the room. */
int work_ahead_is_holding(const struct work_ahead *ahead);
/* Forget all batches. */
void work_ahead_clear(struct work_ahead *ahead);
