/* event_loop: the gateway's event loop, in C.
 *
 * The *gateway* is the process that owns the replica's sockets. It talks to the replica's other processes through
 * *rings*, queues in shared memory. `ingress` takes clients' requests, `egress` brings replies and events, and `send`
 * brings Raft's messages and refusals. The *doorbell* wakes this process when a ring has changed. A *link* is a
 * connection to another replica. Labels such as I12 are invariants in ARCHITECTURE.md.
 *
 * Each iteration waits until a socket or a ring is ready, delivers the contents of `egress` and
 * `send`, receives from clients into `ingress`, and sends. It returns to Python only for links to
 * other replicas that have no forwarder (runtime/gateway/peers/forwarding.h), new connections and
 * periodic housekeeping. A batch of commands therefore runs no Python in the gateway, with or
 * without TLS.
 *
 * Guarantees: it never waits on a ring (I12). It always drains `egress` and `send`, and does not
 * read clients while `ingress` is full. Each iteration does bounded work. loop_run returns soon
 * after `due_ns`, on a signal, and after the iteration in which `interrupt` was set.
 *
 * The functions of rings and doorbell are in another compiled module, so they are called through
 * the table of shm/function_table.h.
 */
#ifndef CFFI_CDEF
#pragma once
#include "function_table.h"
#include "forwarding.h"
#include "connections.h"
#endif

#define LOOP_LINKS_MAX 16

struct loop {
    /* Set once by the caller. */
    const struct shm_calls *calls;
    struct doorbell *doorbell;
    struct ring_end *ingress, *egress, *send;
    struct ring_end *bulk;              /* `bulk_send`; NULL: there are no other replicas */
    struct ring_end *receive;           /* messages from other replicas; NULL: there are none */
    struct message_layout layouts[21];  /* by the tag of the message */
    uint64_t *latency_ns, *query_latency_ns;  /* histograms of commands and of queries, or NULL */
    uint64_t frame_bytes;            /* the longest frame, padded: the minimum room for reading clients */
    uint64_t claim_bytes_max, deliver_bytes_max;
    uint64_t spin_ns;                   /* how long to poll after the last work before sleeping, */
    uint64_t spin_bytes_max;            /* if that work was at most this many bytes */
    uint64_t spins_only_after_replies;  /* and, if this is set, only if it was logic's output */
    /* Set when a link gets a forwarder. Its socket is watched as WATCH_LINK plus its index here. */
    struct forwarder *forwarders[LOOP_LINKS_MAX];
    /* Set by the caller before each call. */
    uint64_t due_ns;
    uint64_t accept_ns;           /* do not report LOOP_ACCEPT before this time; 0: at once */
    uint32_t reading;             /* accept and read clients */
    uint32_t one_turn;            /* return after one iteration */
    volatile uint32_t interrupt;  /* set to make loop_run return; the caller clears it */
    /* Set by the loop. */
    uint32_t paused;         /* `ingress` is full, so clients are not read */
    uint64_t now_ns;         /* the time of the last iteration */
    uint64_t busy_ns;        /* the time of the last work of at most `spin_bytes_max` */
    uint64_t turns, pauses;  /* totals */
    uint64_t futile_turns;   /* turns in which a request did not fit all the room claimed in `ingress`: a bug */
};

/* Why loop_run has returned: the sum of these, or a negative errno of the system. */
enum loop_reason {
    LOOP_PYTHON_SOCKETS = 1,  /* a socket that Python reads itself is ready */
    LOOP_BULK = 2,            /* `bulk_send` is not empty */
    LOOP_SEND = 4,            /* the first slot of `send` is for another replica, or malformed */
    LOOP_ACCEPT = 8,          /* a client waits to be accepted */
    LOOP_DUE = 16,
    LOOP_DRAINED = 32,
    LOOP_INTERRUPTED = 64,    /* by a signal, `interrupt` or `one_turn` */
    LOOP_BROKEN = 128,        /* a ring or the doorbell failed; Python finds the reason */
    LOOP_LINK = 512,          /* a forwarder needs Python */
    LOOP_CHALLENGE = 1024,    /* a client waits for gateway_prove */
    LOOP_AUDIT = 2048,        /* the buffer for the audit log is half full */
    LOOP_MALFORMED = 256      /* `egress` held a slot that logic must not write: a bug of ours */
};

int64_t loop_run(struct gateway *gateway, struct loop *loop);
