/* request_costs: how long each kind of request takes in logic, and how far logic has got.
 *
 * *Logic* is the process that applies committed log entries to the actors. *Consensus* is the process that runs Raft. A
 * *slot* is one message in a ring, the shared-memory queue between two processes. A *run* is several consecutive slots.
 * A *system request* is one of leftfold's own. A *wrapper* is a system request that holds a message of the app.
 *
 * Logic writes this table, and consensus reads it to admit requests by their time
 * (runtime/consensus/admission/). None of it is state: a wrong estimate changes when a request
 * enters the log, but not what it does there.
 *
 * A kind is one method of the app, or one of leftfold's own requests. Logic times whole batches,
 * and divides each batch's time among its kinds in proportion to their estimates. So the sum is
 * right at once, and the kinds separate as the mix varies.
 */
#ifndef CFFI_CDEF
#pragma once
#include "timer_outlook.h"
#include "wire.h"
#endif

/* leftfold's own requests have the lowest kinds. The app's methods share the others if need be. */
#define REQUEST_KINDS 2048
#define OWN_REQUEST_KINDS 256

/* A request that costs more than this is expensive: admission keeps its time apart from that of others. */
#define EXPENSIVE_REQUEST_NS 50000000

/* The system requests that do a client's work (actors/system_messages/). A test compares them. */
enum wrapper_request {
    WRAPPER_IMPORT_MESSAGE = 11,
    WRAPPER_RUN_ONCE = 32,
    WRAPPER_TRACK_QUERY = 35,
    WRAPPER_FIND_ACTOR = 38,
    WRAPPER_ASK_AS = 100,
    WRAPPER_QUERY_AS = 101
};

/* The other system requests that run a handler: an effect's result, and the queries of
 * `leftfold call`. A test compares them too. */
enum { FINISH_EFFECT_REQUEST = 3, SHOW_ANSWER_REQUEST = 108, SHOW_ANSWER_AS_REQUEST = 109 };

struct request_cost {
    uint64_t mean_ns;   /* 0 until it has been measured */
    uint64_t samples;   /* the requests measured; halved for each period since `period` */
    uint64_t period;
};

struct request_costs {
    uint64_t applied_index;   /* the last entry of commands that logic has applied */
    uint64_t answered_bytes;  /* the size of all the queries that it has taken */
    uint64_t clients_turn_ns; /* when clients will have had as much time as timers and jobs just took */
    uint64_t began_ns;        /* when it began the requests that it is running; 0 if there are none */
    uint64_t spent_ns;        /* the time that all finished requests have taken */
    struct timer_outlook timers;
    struct request_cost kinds[REQUEST_KINDS];
};

/* The kind of a client's slot. */
uint32_t request_kind(const uint8_t *slot);
/* Whether a client's slot runs code of the app, and so must not overtake the app's timers. The messages in `exempt_ids`
 * may overtake them. */
int request_follows_timers(const struct timer_outlook *timers, const uint8_t *slot);
/* Whether any slot of a run must follow the timers. */
int any_request_follows_timers(const struct timer_outlook *timers, const uint8_t *run, uint64_t bytes);
/* The time to allow for a request. It errs on the high side if few were measured recently. */
int64_t request_cost_ns(const struct request_costs *costs, uint32_t kind, int64_t now_ns);

/* Logic begins an entry of commands, or a run of queries. */
void request_costs_begin(struct request_costs *costs, int64_t now_ns);
/* Logic has applied an entry of commands, or answered a run of queries, between these times. */
void request_costs_applied(struct request_costs *costs, uint64_t index, const uint8_t *body,
                           uint64_t bytes, int64_t began_ns, int64_t now_ns);
void request_costs_answered(struct request_costs *costs, const uint8_t *run, uint64_t bytes,
                            int64_t began_ns, int64_t now_ns);
/* Logic has fired timers, or applied a batch of jobs, between these times. */
void request_costs_own_turn(struct request_costs *costs, int64_t began_ns, int64_t now_ns);

/* Logic has applied an entry, after which the timers look like this. */
void request_costs_set_outlook(struct request_costs *costs, const struct timer_deadlines *deadlines);

#ifndef CFFI_CDEF
/* Relaxed: an estimate needs no order between words, only whole words. */
static inline uint64_t request_costs_read(const uint64_t *word)
{
    return __atomic_load_n(word, __ATOMIC_RELAXED);
}
#endif
