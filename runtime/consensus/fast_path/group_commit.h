/* group_commit: after a slow sync, the next entry waits a moment for the clients that are being answered.
 *
 * Clients that wait for each answer otherwise fall into two groups, of which one is synced while the other one waits,
 * and each command takes the time of two syncs. So the leader waits until about as many bytes have come as it has just
 * made durable, for at most three quarters of a sync. It never waits for a single client. If the bytes do not come in
 * time, as with clients that send at their own pace, it tries again less and less often.
 *
 * This decides only when `ingress` is read, so queries wait too. C and Python (../ingress.py) share the
 * struct, because queries among the commands make the leader switch between the two.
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
    uint32_t pause, paused; /* how many syncs go without a wait after a vain one, and how many of them are left */
};

/* A sync has ended, of `count` commands in `bytes`, while `waiting_bytes` of others have come. */
void group_commit_synced(struct group_commit *group, int64_t now_ns, int64_t sync_ns, uint64_t count, uint64_t bytes,
                         uint64_t waiting_bytes);
/* How many bytes must be there for the next entry; 0: any. */
uint64_t group_commit_wanted(struct group_commit *group, int64_t now_ns, uint64_t waiting_bytes);
