/* read_ahead: keeps the input of a client that sends without reading. It is a part of the gateway, and connections.h
 * declares its functions.
 *
 * A protocol takes no requests from a client whose replies pile up. But many Redis clients write a whole pipeline before
 * they read anything, so each side would wait for the other. The gateway therefore goes on reading such a client, and
 * keeps the bytes here, in order. That costs less memory than the replies, which may be far larger than the requests.
 */
#include "connections.h"
#include <stdlib.h>

/* The limit for all connections together. Beyond it, clients wait until they have read, or until
 * the idle timeout. */
enum { READ_AHEAD_BYTES_MAX = 256 << 20 };

struct queued_input {
    struct queued_input *next;
    uint64_t start, end;  /* of the bytes that have not been taken */
    uint8_t bytes[];
};

int connection_waits_for_reader(struct connection *connection)
{
    return !connection->writable && !connection_may_read(connection);
}

/* Read once from the socket, and append the bytes to those kept. This never clears `readable`, so sockets.c comes back
 * for the kept bytes, and only after them finds any error or end of the stream. */
void connection_read_ahead(struct gateway *gateway, struct connection *connection)
{
    if (gateway->limits.tokens_count && !connection->token)
        return; /* A client that has not authenticated must not use up the others' memory. */
    if (!connection->readable || gateway->read_ahead_bytes >= READ_AHEAD_BYTES_MAX)
        return;
    int is_drained;
    int64_t got = stream_receive(connection->fd, connection->tls, gateway->scratch, RECEIVE_BYTES_MAX, &is_drained);
    if (got <= 0)
        return;
    struct queued_input *last = malloc(sizeof *last + (size_t)got);
    if (!last) {
        connection_fail(gateway, connection, WIRE_OUT_OF_MEMORY);
        return;
    }
    *last = (struct queued_input){.end = (uint64_t)got};
    memcpy(last->bytes, gateway->scratch, last->end);
    if (connection->first_input)
        connection->last_input->next = last;
    else
        connection->first_input = last;
    connection->last_input = last;
    gateway->read_ahead_bytes += sizeof *last + last->end;
    connection_make_ready(gateway, connection);
}

static void drop_first_input(struct gateway *gateway, struct connection *connection)
{
    struct queued_input *first = connection->first_input;
    connection->first_input = first->next;
    gateway->read_ahead_bytes -= sizeof *first + first->end;
    free(first);
}

uint64_t connection_take_ahead(struct gateway *gateway, struct connection *connection, uint8_t *to, uint64_t room)
{
    uint64_t taken = 0;
    while (connection->first_input && taken < room) {
        struct queued_input *first = connection->first_input;
        uint64_t count = first->end - first->start;
        if (count > room - taken)
            count = room - taken;
        memcpy(to + taken, first->bytes + first->start, count);
        taken += count;
        first->start += count;
        if (first->start == first->end)
            drop_first_input(gateway, connection);
    }
    return taken;
}

void connection_drop_ahead(struct gateway *gateway, struct connection *connection)
{
    while (connection->first_input)
        drop_first_input(gateway, connection);
}
