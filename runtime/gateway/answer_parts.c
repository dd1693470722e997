/* answer_parts: sends large answers, which arrive in parts (runtime/protocol/answer_parts.py). They are answers to
 * queries, which the gateway (the process that owns the sockets) passes on to clients. connections.h declares the
 * functions.
 *
 * The parts wait in a queue beside the connection's output, and enter it only as fast as the client reads. So other
 * replies and events overtake them. While the queue is long, a further answer is dropped, and its query is refused: the
 * client asks again.
 */
#include "connections.h"
#include <stdio.h>
#include <stdlib.h>

/* AHEAD_BYTES_MAX limits how far parts fill the output, and so how much a later reply has to wait behind. */
enum { AHEAD_BYTES_MAX = 256 * 1024, ANSWER_BYTES_MAX = 9 << 20 };

struct queued_frame {
    struct queued_frame *next;
    uint8_t bytes[];
};

/* No answer is added to a queue of this size. */
static uint64_t full_bytes(const struct gateway *gateway) { return 2 * (uint64_t)gateway->limits.output_bytes_max; }

static void drop_first(struct gateway *gateway, struct connection *connection)
{
    struct queued_frame *first = connection->first_part;
    connection->first_part = first->next;
    connection->parts_bytes -= wire_length(first->bytes);
    gateway->report.output_bytes -= wire_length(first->bytes);
    free(first);
}

void connection_drop_parts(struct gateway *gateway, struct connection *connection)
{
    while (connection->first_part)
        drop_first(gateway, connection);
}

void connection_send_parts(struct gateway *gateway, struct connection *connection)
{
    uint32_t half = gateway->limits.output_bytes_max / 2;
    uint32_t ahead_max = half < AHEAD_BYTES_MAX ? half : AHEAD_BYTES_MAX;
    while (connection->first_part && connection->state == CONNECTION_OPEN) {
        const uint8_t *frame = connection->first_part->bytes;
        uint32_t waiting = connection->output_end - connection->output_start;
        if (waiting && waiting + wire_length(frame) > ahead_max)
            return;
        connection_send(gateway, connection, frame, wire_length(frame));
        drop_first(gateway, connection);
    }
}

static void enqueue(struct gateway *gateway, struct connection *connection, const uint8_t *frame)
{
    uint32_t length = wire_length(frame);
    /* A full queue accepts no new answer, so only the refusals that are added to it can take it this far. */
    if (connection->parts_bytes > full_bytes(gateway) + ANSWER_BYTES_MAX) {
        connection_fail(gateway, connection, WIRE_SLOW_READER);
        return;
    }
    struct queued_frame *last = malloc(sizeof *last + length);
    if (!last) {
        connection_fail(gateway, connection, WIRE_OUT_OF_MEMORY);
        return;
    }
    last->next = NULL;
    memcpy(last->bytes, frame, length);
    if (connection->first_part)
        connection->last_part->next = last;
    else
        connection->first_part = last;
    connection->last_part = last;
    connection->parts_bytes += length;
    gateway->report.output_bytes += length;
    connection_send_parts(gateway, connection);
}

/* Refuse the query, so that the client asks again. The refusal waits behind the queued parts, so the queue has room by
 * then. */
static void refuse_for_now(struct gateway *gateway, struct connection *connection, const uint8_t *answer)
{
    uint8_t refusal[WIRE_REFUSED_BYTES];
    memcpy(refusal, answer, sizeof refusal);
    wire_header(refusal, sizeof refusal, WIRE_REFUSED, WIRE_QUERY << 8 | REFUSED_ANSWERS_UNREAD);
    enqueue(gateway, connection, refusal);
}

/* Send an error in place of the answer, for a protocol that cannot join parts. The error states the limit, which is the
 * size of the first part. */
static void refuse_as_too_large(struct gateway *gateway, struct connection *connection, const uint8_t *answer)
{
    uint8_t error[WIRE_REPLY_BYTES + ERROR_BYTES_MAX];
    uint32_t part_bytes = wire_length(answer - WIRE_HEADER_BYTES); /* The part's own header precedes the answer. */
    uint16_t status = WIRE_STATUS_REPLY_TOO_LARGE;
    memcpy(error, answer, WIRE_REPLY_BYTES);
    int text_bytes = snprintf((char *)error + WIRE_REPLY_BYTES, ERROR_BYTES_MAX,
                              "the answer has %u bytes, and this port allows %u: return one page at a time",
                              wire_length(answer) - WIRE_REPLY_BYTES, part_bytes - WIRE_REPLY_BYTES);
    wire_header(error, WIRE_REPLY_BYTES + (uint32_t)text_bytes, WIRE_ANSWER, 0);
    memcpy(error + WIRE_STATUS_AT, &status, sizeof status);
    connection->protocol->deliver(gateway, connection, error);
}

/* Choose the connection for all parts of an answer. Its session may move to another one before the last arrives. */
static void begin_answer(struct gateway *gateway, const uint8_t *answer)
{
    struct route *route = routes_find(&gateway->routes, answer + WIRE_SESSION_OFFSET);
    struct connection *connection = route ? &gateway->connections[route->connection] : NULL;
    gateway->parts_receiver = NULL;
    gateway_time_answer(gateway, answer);
    if (!connection) {
        gateway->report.unrouted++;
    } else if (!connection->protocol->joins_parts) {
        refuse_as_too_large(gateway, connection, answer);
    } else if (connection->state == CONNECTION_OPEN && connection->parts_bytes >= full_bytes(gateway)) {
        refuse_for_now(gateway, connection, answer);
    } else {
        gateway->parts_receiver = connection;
        gateway->parts_generation = connection->generation;
    }
}

int gateway_deliver_part(struct gateway *gateway, const uint8_t *slot)
{
    int is_first = wire_u16(slot + WIRE_TAG_AT) & WIRE_FIRST_PART;
    if (is_first && wire_length(slot) < WIRE_HEADER_BYTES + WIRE_REPLY_BYTES)
        return -1;
    if (is_first)
        begin_answer(gateway, slot + WIRE_HEADER_BYTES);
    struct connection *connection = gateway->parts_receiver;
    if (connection && connection->generation == gateway->parts_generation && connection->state == CONNECTION_OPEN)
        enqueue(gateway, connection, slot);
    return 0;
}
