/* forwarding: moves Raft's messages between a peer's socket and the rings, without running Python.
 * forwarding.h has the guarantees.
 *
 * Whenever something is unusual, these functions set `needs_python` and leave the bytes in `input`
 * or `unsent`, where forwarding.py picks them up. */
#include "forwarding.h"

#include "wire.h"
#include <errno.h>
#include <stdlib.h>

struct forwarder *forwarder_new(uint64_t frame_bytes_max, uint64_t read_bytes_max)
{
    struct forwarder *forwarder = calloc(1, sizeof *forwarder);
    if (!forwarder)
        return NULL;
    forwarder->frame_bytes_max = frame_bytes_max;
    forwarder->read_bytes_max = read_bytes_max;
    forwarder->input = malloc(frame_bytes_max + read_bytes_max);
    forwarder->unsent = malloc(frame_bytes_max);
    if (!forwarder->input || !forwarder->unsent) {
        forwarder_free(forwarder);
        return NULL;
    }
    return forwarder;
}

void forwarder_free(struct forwarder *forwarder)
{
    free(forwarder->input);
    free(forwarder->unsent);
    free(forwarder);
}

uint64_t forwarder_receive(struct forwarder *forwarder, const struct message_layout *layouts,
                           const struct shm_calls *calls, struct ring_end *ring, uint64_t now_ns)
{
    if (forwarder->needs_python)
        return 0; /* Python has not handled the link yet */
    if (forwarder->input_bytes > forwarder->frame_bytes_max) {
        forwarder->needs_python = 1; /* `input` has no room for another read */
        return 0;
    }
    int is_drained;
    int64_t got = stream_receive(forwarder->fd, forwarder->tls,
                                 forwarder->input + forwarder->input_bytes,
                                 forwarder->read_bytes_max, &is_drained);
    if (got <= 0) {
        forwarder->lost = got == 0 || (errno != EAGAIN && errno != EINTR);
        forwarder->needs_python = forwarder->lost;
        return 0;
    }
    forwarder->received_ns = now_ns;
    forwarder->input_bytes += (uint64_t)got;
    /* Find the complete, valid messages at the start of the input, and write them to the ring together. */
    uint64_t at = 0;
    uint32_t messages = 0;
    while (forwarder->input_bytes - at >= WIRE_HEADER_BYTES) {
        const uint8_t *slot = forwarder->input + at;
        uint32_t length = wire_length(slot);
        if (length < WIRE_HEADER_BYTES || length > forwarder->frame_bytes_max) {
            forwarder->needs_python = 1;
            break;
        }
        if (wire_padded(length) > forwarder->input_bytes - at)
            break;
        if (!raft_message_is_valid(layouts, slot, length, forwarder->peer, forwarder->own)) {
            forwarder->needs_python = 1;
            break;
        }
        at += wire_padded(length);
        messages++;
    }
    if (at && calls->write(ring, forwarder->input, at) != 1) {
        /* No room: Python drops the messages that do not fit, and counts them. */
        forwarder->needs_python = 1;
        return 0;
    }
    forwarder->messages_in += messages;
    forwarder->input_bytes -= at;
    memmove(forwarder->input, forwarder->input + at, forwarder->input_bytes);
    return at;
}

/* Send this peer's messages from the start of `run`, and return how many bytes of `run` that has used. `python_sends`
 * means that Python still has output for this socket, which these messages must not overtake. */
uint64_t forwarder_send(struct forwarder *forwarder, const uint8_t *run, uint64_t bytes,
                        uint64_t now_ns)
{
    uint64_t size = 0;
    uint32_t messages = 0;
    if (forwarder->python_sends || forwarder->needs_python)
        return 0;
    /* Gather consecutive messages for this peer. A message's target is the 8 bytes after its
     * header. */
    while (bytes - size >= WIRE_HEADER_BYTES + 8 && size < forwarder->read_bytes_max) {
        const uint8_t *slot = run + size;
        uint64_t size_with_slot = size + wire_padded(wire_length(slot));
        if (wire_type(slot) != WIRE_RAFT_MESSAGE ||
            wire_u64(slot + WIRE_HEADER_BYTES) != forwarder->peer)
            break;
        if (size_with_slot > forwarder->frame_bytes_max)
            break; /* `unsent` has room for no more */
        size = size_with_slot;
        messages++;
    }
    if (!size)
        return 0;
    int64_t sent = stream_send(forwarder->fd, forwarder->tls, run, size);
    if (sent < 0)
        sent = 0; /* Python sends again, and gets the reason. */
    forwarder->sent_ns = now_ns;
    forwarder->messages_out += messages;
    forwarder->unsent_bytes = size - (uint64_t)sent;
    if (forwarder->unsent_bytes) {
        memcpy(forwarder->unsent, run + sent, forwarder->unsent_bytes);
        forwarder->python_sends = forwarder->needs_python = 1;
    }
    return size;
}
