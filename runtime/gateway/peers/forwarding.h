/* forwarding: the fast path of a message link between two replicas, in C.
 *
 * A *message link* is the connection that carries Raft's regular messages, and a *bulk link* the one for snapshots and
 * catch-up. The *rings* are queues in shared memory to and from the process that runs Raft.
 *
 * A forwarder passes common-case messages straight from the socket to the ring `receive`, and from the ring `send` to
 * the socket. Bulk links have no forwarder.
 *
 * The link belongs to Python (links.py), which connects, handshakes, validates and
 * closes it. Once a link is OPEN, Python attaches a forwarder. The forwarder falls back
 * to Python (`needs_python`) only when the connection has ended, the bytes are not a regular
 * message, `receive` is full, or the socket does not accept everything. Python gets those bytes
 * unchanged, and handles them as if there were no forwarder. A forwarder therefore rejects nothing
 * itself, and all reasons for rejection are in one place.
 *
 * Guarantees: each forwarded message would have passed raft_messages.check, comes from the replica
 * at the other end, and is addressed to this one. Messages keep their order between C and Python: a
 * forwarder sends nothing while `python_sends`, and received bytes stay in `input` until C or
 * Python has taken them. Memory is bounded by one maximum-length frame plus one read. Nothing
 * blocks, and everything runs in one thread.
 */
#ifndef CFFI_CDEF
#pragma once
#include "function_table.h"
#include "raft_messages.h"
#include "stream.h"
#endif

struct forwarder {
    int fd;
    struct tls *tls;                     /* the link's; NULL: it has no TLS */
    uint32_t needs_python;               /* Python must handle this link next */
    uint32_t lost;                       /* ... because the connection has ended */
    uint32_t python_sends;               /* Python has queued bytes, which must be sent first */
    uint64_t peer, own;                  /* the other replica, and this one */
    uint64_t frame_bytes_max, read_bytes_max;
    uint64_t received_ns, sent_ns;
    uint64_t messages_in, messages_out;  /* totals */
    uint64_t input_bytes;                /* received, and not forwarded yet */
    uint64_t unsent_bytes;               /* the rest of a message that C has begun to send */
    uint8_t *input;
    uint8_t *unsent;
};

struct forwarder *forwarder_new(uint64_t frame_bytes_max, uint64_t read_bytes_max);
void forwarder_free(struct forwarder *forwarder);

#ifndef CFFI_CDEF
/* Read once, and write the complete messages to the ring. Returns their bytes. */
uint64_t forwarder_receive(struct forwarder *forwarder, const struct message_layout *layouts,
                           const struct shm_calls *calls, struct ring_end *ring, uint64_t now_ns);
/* Send the messages to `peer` that the run begins with. Returns their bytes, or 0 if Python must
 * send. */
uint64_t forwarder_send(struct forwarder *forwarder, const uint8_t *run, uint64_t bytes,
                        uint64_t now_ns);
#endif
