/* group_commit: after a slow sync, the next entry waits a moment for the clients that are being answered.
 *
 * Otherwise closed-loop clients, which send a command only after the previous reply, split into two groups that take
 * turns being synced, and every command costs two syncs. So the leader waits until about as many bytes have arrived as
 * it just made durable, for at most three quarters of a sync. It never waits for a single client. If the bytes do not
 * arrive in time, as with open-loop clients, it backs off exponentially.
 *
 * This decides only when the leader reads the ring `ingress`, in which all requests arrive, so queries wait too. C and
 * Python (../admission/ingress.py) share the struct, so that a wait continues when the leader switches between the
 * two.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#endif

struct group_commit {
    int64_t sync_ns;  /* how long the last sync took */
    int64_t until_ns; /* the end of the wait; 0: there is none */
    uint64_t bytes;   /* what it waits for */
    uint64_t request_bytes; /* if queries came with the last entry, the mean size of all these requests; else 0 */
    uint32_t pause, paused; /* the backoff after a fruitless wait, in syncs, and what remains */
};

/* A sync of `count` commands in `bytes` has finished; `waiting_bytes` arrived meanwhile. */
void group_commit_synced(struct group_commit *group, int64_t now_ns, int64_t sync_ns, uint64_t count, uint64_t bytes,
                         uint64_t waiting_bytes);
/* How many bytes must be waiting before the next entry is proposed; 0 means any amount. */
uint64_t group_commit_wanted(struct group_commit *group, int64_t now_ns, uint64_t waiting_bytes);
