/* session_routes: finds the connection that a session's answers go to.
 *
 * A *session* is a client's numbered series of requests, which outlives its connections. A *route*
 * maps a session to the connection that last used it.
 *
 * A hash table of 128-bit session ids, chained through indices into one pool that doubles up to a
 * limit (invariant I10 in ARCHITECTURE.md). Clients choose the ids, so the hash has random seeds.
 * The routes of a connection are linked, so that closing it takes time only for its own
 * sessions.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>

#define ROUTES_NONE UINT32_MAX

struct route {
    uint8_t session[16];
    uint32_t connection;  /* ROUTES_NONE: this pool element is free */
    uint32_t chain;       /* the next in the bucket, or the next free element */
    uint32_t next;        /* the next of the same connection */
    uint32_t previous;
    uint32_t closing;     /* CLOSE was sent: the next reply to request 0 ends the route */
};

struct routes {
    struct route *pool;
    uint32_t *buckets;
    uint32_t *first;    /* the first of each connection */
    uint32_t capacity;  /* of the pool and of the buckets: a power of two */
    uint32_t used;      /* the high-water mark of the pool */
    uint32_t free;      /* the head of the free list */
    uint32_t count;
    uint32_t count_max;
    uint64_t seed[2];
};

int routes_create(struct routes *routes, uint32_t connections, uint32_t count_max,
                  const uint64_t seed[2]);
void routes_destroy(struct routes *routes);
struct route *routes_find(const struct routes *routes, const uint8_t *session);
/* Route the session to this connection. NULL: the table is at its limit, or there is no memory. */
struct route *routes_bind(struct routes *routes, const uint8_t *session, uint32_t connection);
void routes_unbind(struct routes *routes, struct route *route);
void routes_drop(struct routes *routes, uint32_t connection);
#endif
