/* event_loop: the gateway's main loop, which moves bytes between sockets and rings. event_loop.h
 * has the terms and the guarantees.
 *
 * A *ring* is a queue in shared memory. `ingress` takes clients' requests, `egress` brings replies and events, `send`
 * brings Raft's messages and refusals, and `receive` takes those of other replicas. A *link* is a connection to another
 * replica, and its *forwarder* moves its messages in C. The *doorbell* lets other processes wake this one, once it is
 * *armed*. To *spin* is to poll again instead of sleeping.
 *
 * `turn` is one iteration. Its steps return *reasons*, the bits of `enum loop_reason`, and 0 if
 * they need nothing from Python. The loop runs until some step has a reason.
 *
 * A ring's `peek_upto` returns an offset in its upper 32 bits and a length in the lower ones, which
 * is UINT32_MAX on an error. `claim_upto` returns an address, 0 if there is no room, or an error
 * code below 16. */
#include "event_loop.h"

#include <errno.h>

enum { NS_PER_MS = 1000000, SLEEP_MS_MAX = 100 };

static int may_accept(const struct gateway *gateway, const struct loop *loop)
{
    const struct gateway_report *report = &gateway->report;
    return loop->reading && report->listening &&
           (!loop->accept_ns || loop->now_ns >= loop->accept_ns);
}

static int has_work(const struct gateway *gateway, const struct loop *loop)
{
    const struct gateway_report *report = &gateway->report;
    int has_input = report->ready || report->sessions_to_close;
    int may_receive = loop->reading && !loop->paused;
    return report->dirty || may_accept(gateway, loop) || (has_input && may_receive);
}

static int sleep_ms(const struct loop *loop)
{
    if (loop->due_ns <= loop->now_ns)
        return 0;
    uint64_t wait_ms = (loop->due_ns - loop->now_ns) / NS_PER_MS + 1;
    return wait_ms < SLEEP_MS_MAX ? (int)wait_ms : SLEEP_MS_MAX;
}

/* Record work of `bytes`. After a small amount the loop may spin, since more may follow at once.
 * After a large amount it sleeps. */
static void note_busy(struct loop *loop, uint64_t bytes, int is_reply)
{
    int may_spin = bytes <= loop->spin_bytes_max && (is_reply || !loop->spins_only_after_replies);
    if (bytes)
        loop->busy_ns = may_spin ? loop->now_ns : 0;
}

/* Whether to poll again instead of sleeping. */
static int should_spin(const struct loop *loop)
{
    uint64_t idle_ns = loop->now_ns - loop->busy_ns;
    if (idle_ns >= loop->spin_ns)
        return 0;
    if (idle_ns == 0)
        return 1; /* The last turn had work. */
    return loop->calls->yield_core(loop->doorbell) != 0;
}

/* Sleep if there is no work. Returns reasons, or a negative errno. */
static int64_t wait_for_work(struct gateway *gateway, struct loop *loop)
{
    const struct shm_calls *calls = loop->calls;
    int armed = 0;
    if (!has_work(gateway, loop) && !should_spin(loop)) {
        armed = calls->arm(loop->doorbell);
        if (armed < 0)
            return LOOP_BROKEN;
    }
    int seen = gateway_wait(gateway, armed ? sleep_ms(loop) : 0);
    /* The doorbell's eventfd is edge-triggered, and each write to it is a new edge, so it never
     * needs to be read. */
    if (armed && calls->disarm(loop->doorbell, 0) < 0)
        return LOOP_BROKEN;
    if (seen < 0)
        return seen == -EINTR ? LOOP_INTERRUPTED : seen;
    return 0;
}

/* Deliver what the logic process wrote to `egress`. Returns reasons. */
static int64_t deliver_egress(struct gateway *gateway, struct loop *loop)
{
    const struct shm_calls *calls = loop->calls;
    struct ring_end *ring = loop->egress;
    uint64_t peeked = calls->peek_upto(ring, loop->deliver_bytes_max);
    if (!peeked)
        return 0;
    uint64_t bytes = (uint32_t)peeked;
    if (bytes == UINT32_MAX)
        return LOOP_BROKEN;
    note_busy(loop, bytes, 1);
    int64_t routed = gateway_deliver(gateway, calls->data(ring) + (peeked >> 32), bytes,
                                     loop->now_ns);
    if (routed < 0 || (uint64_t)routed < bytes)
        return LOOP_MALFORMED;
    return calls->release(ring, bytes) < 0 ? LOOP_BROKEN : 0;
}

/* Send the Raft messages at the start of `run` through their peer's forwarder. Returns the bytes
 * sent, or 0 if Python must send them. */
static uint64_t forward(struct loop *loop, const uint8_t *run, uint64_t bytes)
{
    if (wire_type(run) != WIRE_RAFT_MESSAGE || wire_length(run) < 16)
        return 0;
    uint64_t peer = wire_u64(run + RAFT_TARGET_AT);
    for (int at = 0; at < LOOP_LINKS_MAX; at++)
        if (loop->forwarders[at] && loop->forwarders[at]->peer == peer)
            return forwarder_send(loop->forwarders[at], run, bytes, loop->now_ns);
    return 0;
}

/* Deliver what consensus wrote to `send`: to connections, and through forwarders to other
 * replicas. Returns reasons: LOOP_SEND if the next slot needs Python. */
static int64_t deliver_send(struct gateway *gateway, struct loop *loop)
{
    const struct shm_calls *calls = loop->calls;
    uint64_t peeked = calls->peek_upto(loop->send, loop->deliver_bytes_max);
    if (!peeked)
        return 0;
    uint64_t bytes = (uint32_t)peeked, at = 0;
    if (bytes == UINT32_MAX)
        return LOOP_BROKEN;
    const uint8_t *run = calls->data(loop->send) + (peeked >> 32);
    while (at < bytes) {
        int64_t routed = gateway_deliver(gateway, run + at, bytes - at, loop->now_ns);
        if (routed < 0)
            break; /* Python raises the error. */
        at += (uint64_t)routed;
        uint64_t forwarded = at < bytes ? forward(loop, run + at, bytes - at) : 0;
        if (!forwarded)
            break;
        at += forwarded;
    }
    if (at && calls->release(loop->send, at) < 0)
        return LOOP_BROKEN;
    return at < bytes ? LOOP_SEND : 0;
}

/* Move the messages of the readable links into `receive`. Returns LOOP_LINK if a forwarder needs Python. */
static int64_t receive_from_links(struct gateway *gateway, struct loop *loop)
{
    int64_t reasons = 0;
    for (int at = 0; at < LOOP_LINKS_MAX; at++) {
        struct forwarder *forwarder = loop->forwarders[at];
        if (!forwarder)
            continue;
        uint64_t bytes = 0;
        if (gateway->report.links >> at & 1)
            bytes = forwarder_receive(forwarder, loop->layouts, loop->calls, loop->receive,
                                      loop->now_ns);
        if (bytes > RAFT_HEARTBEAT_BYTES) /* an idle replica sends heartbeats only */
            note_busy(loop, bytes, 0);
        if (forwarder->needs_python)
            reasons = LOOP_LINK;
    }
    return reasons;
}

/* Read clients' requests straight into `ingress`, or pause reading if it has no room. */
static int64_t receive_from_clients(struct gateway *gateway, struct loop *loop)
{
    const struct shm_calls *calls = loop->calls;
    if (!loop->reading || (!gateway->report.ready && !gateway->report.sessions_to_close))
        return 0;
    uint64_t address = calls->claim_upto(loop->ingress, loop->frame_bytes, loop->claim_bytes_max);
    if (!address) {
        if (!loop->paused)
            loop->pauses++;
        loop->paused = 1;
        return 0;
    }
    if (address < 16)
        return LOOP_BROKEN;
    loop->paused = 0;
    int64_t bytes = gateway_receive(gateway, (uint8_t *)address, calls->claimed(loop->ingress),
                                    loop->now_ns);
    /* The room always fits one frame, so a turn in which nothing fits is a bug. The supervisor's watchdog does not count
     * such a turn as healthy. */
    if (gateway->report.blocked && !bytes)
        loop->futile_turns++;
    note_busy(loop, (uint64_t)bytes, 0);
    return calls->commit(loop->ingress, (uint64_t)bytes) < 0 ? LOOP_BROKEN : 0;
}

static void record_latencies(struct gateway *gateway, struct loop *loop)
{
    struct gateway_report *report = &gateway->report;
    for (uint64_t at = 0; at < report->measured; at++) {
        const struct latency *latency = &report->latencies[at];
        uint64_t *histogram = latency->is_query ? loop->query_latency_ns : loop->latency_ns;
        if (histogram)
            loop->calls->record_n(histogram, latency->took_ns, latency->count);
    }
    report->measured = 0;
}

/* Run one iteration: wait, deliver what consensus has sent, receive from other replicas, deliver
 * logic's replies and events, receive from clients, and flush the sockets. Then collect the reasons
 * to return to Python. */
static int64_t turn(struct gateway *gateway, struct loop *loop)
{
    int64_t reasons = wait_for_work(gateway, loop);
    if (reasons < 0)
        return reasons;
    loop->now_ns = (uint64_t)loop->calls->monotonic_ns();
    reasons |= deliver_send(gateway, loop);
    if (loop->receive)
        reasons |= receive_from_links(gateway, loop);
    reasons |= deliver_egress(gateway, loop);
    reasons |= receive_from_clients(gateway, loop);
    if (gateway->report.dirty)
        gateway_flush(gateway);
    if (gateway->report.measured)
        record_latencies(gateway, loop);
    if (gateway->report.python_sockets)
        reasons |= LOOP_PYTHON_SOCKETS;
    if (loop->bulk && loop->calls->ready_of(&loop->bulk, 1))
        reasons |= LOOP_BULK;
    if (may_accept(gateway, loop))
        reasons |= LOOP_ACCEPT;
    if (loop->now_ns >= loop->due_ns)
        reasons |= LOOP_DUE;
    if (gateway->report.challenged)
        reasons |= LOOP_CHALLENGE;
    uint64_t audit_capacity = sizeof gateway->report.audit / sizeof *gateway->report.audit;
    if (gateway->report.audited >= audit_capacity / 2)
        reasons |= LOOP_AUDIT;
    if (gateway->report.drained)
        reasons |= LOOP_DRAINED;
    if (loop->interrupt || loop->one_turn)
        reasons |= LOOP_INTERRUPTED;
    loop->turns++;
    return reasons;
}

int64_t loop_run(struct gateway *gateway, struct loop *loop)
{
    int64_t reasons;
    loop->now_ns = (uint64_t)loop->calls->monotonic_ns();
    do
        reasons = turn(gateway, loop);
    while (!reasons);
    return reasons;
}
