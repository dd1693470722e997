/* event_subscribers: which connections have subscribed to which events.
 *
 * The *gateway* is the process that owns the replica's sockets. *Logic* is the process that applies
 * committed log entries to the actors. A *caller* is the end user for whom a subscription is made, and
 * a private event's *audience* lists the callers who may see it.
 *
 * A subscription belongs to a connection, and is identified by its session and request. SUBSCRIBE
 * adds it, and it receives events once logic has sent SUBSCRIBED (`live`). Its filter has an actor
 * type id (0: all) and a key (empty: all). An event can therefore match at most four filters, each
 * found with one hash lookup however many subscriptions there are. A private event matches only if
 * its audience names the subscription's caller, or if the subscription asks for all private events.
 *
 * A replica accepts no subscriptions while it replays its log, and closes subscribers' connections
 * when it restores a snapshot. In both cases there are events that it does not publish.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>

struct subscription {
    struct subscription *chain;  /* the next in the bucket */
    struct subscription *named;  /* the next in the bucket of `by_name` */
    struct subscription *next;   /* the next of the connection */
    struct subscription **link;  /* what points to it in that list */
    uint64_t request;
    uint32_t connection;
    uint16_t actor;
    uint16_t key_bytes;
    uint16_t caller_bytes;       /* with its two separators (actors/access/private_events.py) */
    uint8_t session[16];
    uint8_t live;
    uint8_t all_private;
    uint8_t key[];               /* then the caller */
};

struct subscriptions {
    struct subscription **buckets;
    struct subscription **by_name; /* by connection and request: one connection may have them all */
    struct subscription **first;  /* the first of each connection */
    uint32_t mask;
    uint32_t connections;
    uint32_t count;
    uint32_t count_max;
    uint32_t live;
    uint64_t seed;
};

typedef void subscription_visitor(void *context, uint32_t connection);

int subscriptions_create(struct subscriptions *set, uint32_t connections, uint32_t count_max,
                         uint64_t seed);
void subscriptions_destroy(struct subscriptions *set);
/* Add the subscription of a valid SUBSCRIBE frame; it replaces one of the same name. Returns -1 at
 * the limit or without memory. */
int subscriptions_add(struct subscriptions *set, uint32_t connection, const uint8_t *frame);
struct subscription *subscriptions_find(const struct subscriptions *set, uint32_t connection,
                                        const uint8_t *session, uint64_t request);
/* Whether the connection has subscriptions, and all of them are live. */
int subscriptions_are_live(const struct subscriptions *set, uint32_t connection);
void subscriptions_start(struct subscriptions *set, struct subscription *subscription);
void subscriptions_remove(struct subscriptions *set, struct subscription *subscription);
void subscriptions_drop(struct subscriptions *set, uint32_t connection);
/* Call `visit` for every live subscription that matches an EVENT slot, so perhaps several times for one
 * connection. `visit` must not remove subscriptions. */
void subscriptions_match(const struct subscriptions *set, const uint8_t *event,
                         subscription_visitor *visit, void *context);
#endif
