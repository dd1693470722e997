/* group_commit: decides how long a leader gathers commands after a slow sync. group_commit.h explains why. */
#include "group_commit.h"

enum {
    SLOW_SYNC_NS = 500000, /* on a faster disk two groups are better: one keeps the CPUs busy */
    WAIT_NS_MAX = 4000000, /* after a longer pause the journal would begin to prepare its files */
    PAUSE_MAX = 63
};

void group_commit_synced(struct group_commit *group, int64_t now_ns, int64_t sync_ns, uint64_t count, uint64_t bytes,
                         uint64_t waiting_bytes)
{
    /* Use the shorter of the last two syncs, so that one slow sync causes no wait. */
    int64_t typical_ns = sync_ns < group->sync_ns ? sync_ns : group->sync_ns;
    group->sync_ns = sync_ns;
    group->until_ns = 0;
    if (typical_ns < SLOW_SYNC_NS || count < 2)
        return;
    if (group->paused) {
        group->paused--;
        return;
    }
    int64_t wait_ns = typical_ns / 4 * 3;
    group->until_ns = now_ns + (wait_ns < WAIT_NS_MAX ? wait_ns : WAIT_NS_MAX);
    /* Some clients will come back with a query, which may be much shorter, and their share varies. */
    if (group->request_bytes && group->request_bytes * count < bytes)
        bytes = group->request_bytes * count / 8 * 7;
    /* Wait for what has already arrived, plus 15/16 of all commands but one, plus a quarter of the last one. That is a
     * little less than was synced, since the next commands may be shorter, and the slowest clients are not worth the
     * wait. */
    group->bytes = waiting_bytes + (bytes - bytes / count) / 16 * 15 + bytes / count / 4;
}

uint64_t group_commit_wanted(struct group_commit *group, int64_t now_ns, uint64_t waiting_bytes)
{
    if (!group->until_ns)
        return 0;
    /* A wait that succeeds halves the backoff, and one that times out doubles it. */
    if (waiting_bytes >= group->bytes)
        group->pause /= 2;
    else if (now_ns >= group->until_ns)
        group->paused = group->pause = (2 * group->pause + 1) & PAUSE_MAX;
    else
        return group->bytes;
    group->until_ns = 0;
    return 0;
}
