/* fair_queue: where requests wait, before the log, while logic has enough to do.
 *
 * The leader uses this queue under overload (admission.py). *Logic* is the process that applies the log. A *session* is
 * one client's numbered series of requests. Requests arrive as *slots* (messages) in the ring `ingress`, and leave in a
 * *split*, a batch that is sorted into commands and queries. A client may *recall* (withdraw) a request that still
 * waits. A request's *kind* is the row that holds its estimated cost (runtime/replica/request_costs.h).
 *
 * Guarantees:
 * - The requests of one session leave in the order in which they came.
 * - Sessions get equal shares of logic's time, by deficit round robin (Shreedhar and Varghese).
 * - Sessions whose ids begin with "shr/" and agree in the next four bytes count as one. That keeps a web server's
 *   many sessions for HTTP from taking a share each.
 * - A round may take a request of each session. So one that begins to wait with a cheap request gets a short
 *   *express turn* ahead of the others. Such turns have a small share of the time, so they starve nobody.
 * - leftfold's own requests, such as those of workers and operators, get up to half of that time.
 * - Live queries count among those, since one session has them for all pages of a web server. They leave
 *   together, because a page is shown only answers that agree on one index (runtime/web/live/live_queries.py).
 * - While requests wait for timers, only those leave that came before `held_from_ns`, or that do not follow timers
 *   (request_costs.h). If the queue is full then, some that wait are refused, so that operators and renewals get in.
 * - Each request leaves once: it is either given out or refused. So a refused one is in no log.
 * - The queue takes nothing more once it holds `bytes_max` (I10).
 */
#ifndef CFFI_CDEF
#pragma once
#include "shm_functions.h"
#include "work_ahead.h"
#endif

struct queued_request;
struct session_queue;

struct request_list { struct queued_request *first, *last; };
struct session_list { struct session_queue *first, *last; };

struct fair_queue {
    const struct request_costs *costs;
    uint64_t bytes, bytes_max;
    uint64_t count;                   /* the requests that wait, or whose refusal does */
    uint64_t recalled;                /* a running total */
    uint64_t met_drain;               /* 1 once a DRAIN slot is next in `ingress` */
    uint64_t seed;                    /* for the hash of session ids, so that clients cannot force collisions */
    struct session_queue **buckets;   /* the hash table of the sessions */
    /* Sessions in the order of their turns; in `own`, the next request is leftfold's. */
    struct session_list clients, own;
    struct session_list held;         /* the sessions whose next request waits for timers */
    int64_t held_from_ns;             /* INT64_MAX unless requests wait for timers */
    uint64_t has_recalled_held;       /* a recall may have changed a session in `held`, so review that list */
    int64_t own_lead_ns;              /* how much more time `own` has had than `clients` */
    int64_t express_ns;               /* the time that is saved up for express turns */
    struct request_list refused;      /* the requests whose refusal has yet to be sent */
    uint64_t *wait_ns;                /* a histogram of the requests that were given out, or NULL */
    const struct shm_calls *calls;
};

/* The fields that all QUEUED slots of one moment share (`Queued` in runtime/protocol/client_frames.py).
 * Here, `service_ms` leaves out the cost of expensive requests, which is `expensive_ms`. */
struct queue_notice { uint32_t service_ms, overloaded_ms, flags, expensive_ms; };

/* Create an empty queue. Returns NULL if there is no memory. */
struct fair_queue *fair_queue_new(const struct request_costs *costs, uint64_t bytes_max, uint64_t seed);
void fair_queue_free(struct fair_queue *queue);

/* Make the requests that came at `from_ns` or later wait for timers. INT64_MAX holds none. */
void fair_queue_hold_from(struct fair_queue *queue, int64_t from_ns);

/* Split `ingress` as wire_split_ingress does, but queue the clients' requests and act on each
 * RECALL. Stop before a DRAIN. */
int fair_queue_take(struct fair_queue *queue, struct wire_split *split, int64_t now_ns);
/* Add requests to the split and to `work` until they have used up `room_ns`. Returns 1 if the next one needs another
 * split: this one is full, or that request is expensive, and would hold up the others' replies. */
int fair_queue_give(struct fair_queue *queue, struct wire_split *split, struct work *work, int64_t room_ns,
                    int64_t now_ns);
/* How long the oldest request has waited; 0 if there is none. It visits every session that waits. */
int64_t fair_queue_longest_wait_ns(const struct fair_queue *queue, int64_t now_ns);

/* These two write slots for the gateway, as far as there is room, and return their size. */

/* Write a REFUSED slot for each request that was removed from the queue without running. */
uint64_t fair_queue_refusals(struct fair_queue *queue, uint8_t *to, uint64_t room);
/* Write a QUEUED slot for each session that has waited noticeably, unless it was just told. */
uint64_t fair_queue_notices(struct fair_queue *queue, const struct queue_notice *notice, uint8_t *to,
                            uint64_t room, int64_t now_ns);
