/* event_subscribers: finds the connections that have subscribed to an event. event_subscribers.h has the rules.
 *
 * Each subscription is in three lists: a hash chain by its filter (actor type and key), for matching events; a hash
 * chain by its *name* (connection and request number), for answers and UNSUBSCRIBE; and the list of its connection, for
 * closing that connection.
 *
 * A subscription is *live*, and gets events, once the replica has confirmed it. A private event has an *audience*: the
 * names of the *callers* (end users) who may see it, with SEPARATOR around each name. */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE /* memmem */
#endif
#include "event_subscribers.h"
#include "wire.h"
#include <stdlib.h>

enum { BUCKETS_MAX = 1 << 16, CALLER_BYTES_MAX = 1024, SEPARATOR = 0xff };

int subscriptions_create(struct subscriptions *set, uint32_t connections, uint32_t count_max,
                         uint64_t seed)
{
    uint32_t buckets = 64;
    while (buckets < count_max && buckets < BUCKETS_MAX)
        buckets *= 2;
    memset(set, 0, sizeof *set);
    set->mask = buckets - 1;
    set->connections = connections;
    set->count_max = count_max;
    set->seed = seed;
    set->buckets = calloc(buckets, sizeof *set->buckets);
    set->by_name = calloc(buckets, sizeof *set->by_name);
    set->first = calloc(connections, sizeof *set->first);
    if (!set->buckets || !set->by_name || !set->first) {
        subscriptions_destroy(set);
        return -1;
    }
    return 0;
}

void subscriptions_destroy(struct subscriptions *set)
{
    for (uint32_t connection = 0; set->first && set->buckets && connection < set->connections;
         connection++)
        subscriptions_drop(set, connection);
    free(set->buckets);
    free(set->by_name);
    free(set->first);
    memset(set, 0, sizeof *set);
}

/* Clients choose the keys, so the hash has a random seed. It takes 8 bytes at a time. */
static struct subscription **bucket_of(const struct subscriptions *set, uint16_t actor,
                                       const uint8_t *key, uint16_t key_bytes)
{
    uint64_t hash = set->seed ^ actor ^ ((uint64_t)key_bytes << 32);
    for (uint32_t at = 0; at < key_bytes; at += 8) {
        uint64_t word = 0;
        memcpy(&word, key + at, key_bytes - at < 8 ? key_bytes - at : 8);
        unsigned __int128 product =
            (unsigned __int128)(hash ^ word) * UINT64_C(0x9e3779b97f4a7c15);
        hash = ((uint64_t)product ^ (uint64_t)(product >> 64)) + set->seed;
    }
    hash *= UINT64_C(0xd6e8feb86659fd93);
    return &set->buckets[(hash >> 32) & set->mask];
}

static struct subscription **bucket_of_name(const struct subscriptions *set, uint32_t connection, uint64_t request)
{
    uint64_t hash = (set->seed ^ request ^ ((uint64_t)connection << 32)) * UINT64_C(0x9e3779b97f4a7c15);
    return &set->by_name[(hash >> 48) & set->mask];
}

int subscriptions_add(struct subscriptions *set, uint32_t connection, const uint8_t *frame)
{
    const uint8_t *session = frame + WIRE_SESSION_OFFSET;
    uint64_t request = wire_u64(frame + WIRE_REQUEST_OFFSET);
    struct subscription *old = subscriptions_find(set, connection, session, request);
    if (old)
        subscriptions_remove(set, old);
    if (set->count == set->count_max)
        return -1;
    uint16_t key_bytes = wire_u16(frame + WIRE_SUBSCRIBE_KEY_LENGTH_AT);
    uint32_t caller_bytes = wire_length(frame) - WIRE_SUBSCRIBE_BYTES - key_bytes;
    if (caller_bytes > CALLER_BYTES_MAX)
        caller_bytes = 0; /* no session can have it */
    /* The key and the caller follow the struct. The caller lies between two separators, as
     * `may_receive` needs. */
    struct subscription *subscription = malloc(sizeof *subscription + key_bytes + caller_bytes + 2);
    if (!subscription)
        return -1;
    subscription->request = request;
    subscription->connection = connection;
    subscription->actor = wire_u16(frame + WIRE_SUBSCRIBE_ACTOR_AT);
    subscription->key_bytes = key_bytes;
    subscription->live = 0;
    memcpy(subscription->session, session, 16);
    memcpy(subscription->key, frame + WIRE_SUBSCRIBE_BYTES, key_bytes);
    subscription->all_private = (wire_u32(frame + WIRE_SUBSCRIBE_FLAGS_AT) & WIRE_SUBSCRIBE_ALL_PRIVATE) != 0;
    subscription->caller_bytes = (uint16_t)(caller_bytes + 2);
    uint8_t *caller = subscription->key + key_bytes;
    caller[0] = caller[caller_bytes + 1] = SEPARATOR;
    memcpy(caller + 1, frame + WIRE_SUBSCRIBE_BYTES + key_bytes, caller_bytes);
    /* Insert it into the three lists: by filter (`chain`), by name (`named`), and of its connection
     * (`next`). `link` is the pointer that points to it in that last list. */
    struct subscription **bucket = bucket_of(set, subscription->actor, subscription->key, key_bytes);
    subscription->chain = *bucket;
    *bucket = subscription;
    bucket = bucket_of_name(set, connection, request);
    subscription->named = *bucket;
    *bucket = subscription;
    subscription->link = &set->first[connection];
    subscription->next = set->first[connection];
    if (subscription->next)
        subscription->next->link = &subscription->next;
    set->first[connection] = subscription;
    set->count++;
    return 0;
}

struct subscription *subscriptions_find(const struct subscriptions *set, uint32_t connection,
                                        const uint8_t *session, uint64_t request)
{
    struct subscription *subscription = *bucket_of_name(set, connection, request);
    while (subscription && (subscription->request != request || subscription->connection != connection ||
                            memcmp(subscription->session, session, 16) != 0))
        subscription = subscription->named;
    return subscription;
}

/* Whether the connection has subscriptions, and all of them are live. */
int subscriptions_are_live(const struct subscriptions *set, uint32_t connection)
{
    const struct subscription *subscription = set->first[connection];
    while (subscription && subscription->live)
        subscription = subscription->next;
    return set->first[connection] && !subscription;
}

void subscriptions_start(struct subscriptions *set, struct subscription *subscription)
{
    if (!subscription->live)
        set->live++;
    subscription->live = 1;
}

void subscriptions_remove(struct subscriptions *set, struct subscription *subscription)
{
    struct subscription **link = bucket_of(set, subscription->actor, subscription->key, subscription->key_bytes);
    while (*link != subscription)
        link = &(*link)->chain;
    *link = subscription->chain;
    link = bucket_of_name(set, subscription->connection, subscription->request);
    while (*link != subscription)
        link = &(*link)->named;
    *link = subscription->named;
    *subscription->link = subscription->next;
    if (subscription->next)
        subscription->next->link = subscription->link;
    set->count--;
    set->live -= subscription->live;
    free(subscription);
}

void subscriptions_drop(struct subscriptions *set, uint32_t connection)
{
    while (set->first[connection])
        subscriptions_remove(set, set->first[connection]);
}

/* Whether an event is public, or its audience names this subscription's caller. The caller is stored between two
 * separators, so a substring search matches only a whole name. */
static int may_receive(const struct subscription *subscription, const uint8_t *event)
{
    uint16_t audience_bytes = wire_u16(event + WIRE_EVENT_AUDIENCE_LENGTH_AT);
    return !audience_bytes || subscription->all_private ||
           memmem(event + wire_length(event) - audience_bytes, audience_bytes,
                  subscription->key + subscription->key_bytes, subscription->caller_bytes);
}

static void match_filter(const struct subscriptions *set, const uint8_t *event, uint16_t actor,
                         uint16_t key_bytes, subscription_visitor *visit, void *context)
{
    const uint8_t *key = event + WIRE_EVENT_BYTES;
    struct subscription *subscription = *bucket_of(set, actor, key, key_bytes);
    for (; subscription; subscription = subscription->chain)
        if (subscription->live && subscription->actor == actor && subscription->key_bytes == key_bytes &&
            memcmp(subscription->key, key, key_bytes) == 0 && may_receive(subscription, event))
            visit(context, subscription->connection);
}

void subscriptions_match(const struct subscriptions *set, const uint8_t *event,
                         subscription_visitor *visit, void *context)
{
    if (set->live == 0)
        return;
    uint16_t actor = wire_u16(event + WIRE_EVENT_ACTOR_AT), key_bytes = wire_u16(event + WIRE_EVENT_KEY_LENGTH_AT);
    /* In a filter, the actor type 0 and the empty key match anything. So up to four filters fit an
     * event. */
    match_filter(set, event, 0, 0, visit, context);
    match_filter(set, event, actor, 0, visit, context);
    if (key_bytes) {
        match_filter(set, event, 0, key_bytes, visit, context);
        match_filter(set, event, actor, key_bytes, visit, context);
    }
}
