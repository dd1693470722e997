/* resp_slots: writes the parts of a batch as slots for the replica. See resp_connection.h.
 *
 * A *slot* is one message in a ring, the shared-memory queue between two processes. A *part* is one request's worth of
 * a Redis client's pipeline. The hexadecimal constants are msgpack's type bytes: 0x8N begins a map of N fields,
 * 0x9N an array of N items, and 0xaN a string of N bytes. 0xc2 and 0xc3 are false and true. 0xcc, 0xce and 0xcf begin
 * an unsigned number of 1, 4 and 8 bytes. 0xc6 begins a binary and 0xdd an array, each with a length of 4 bytes.
 *
 * `resp_ask` calls `write_slot` for each unsent part. A slot has a header, the actor's key and a *body*, which is a
 * message in msgpack. A part for the app has its key and body ready in its `payload`. A part for the *cache*, the actor
 * that implements Redis's data types, has only packed commands there, and `put_body` wraps them in one of the cache's
 * messages (actors/cache/__init__.py). Each `put_` function writes at `at`, and returns the end of what it wrote.
 */
#include "resp_connection.h"
#include "connections.h"
#include <time.h>

/* Write a request's header. `tag` is the id of its message, and `unanswered` counts the session's commands since the
 * last confirmed one. */
static void write_header(uint8_t *at, uint32_t length, uint16_t type, uint16_t tag, const uint8_t *session,
                         uint64_t request, uint32_t unanswered, uint16_t key_bytes, uint16_t version)
{
    wire_header(at, length, type, tag);
    memcpy(at + WIRE_SESSION_OFFSET, session, 16);
    memcpy(at + WIRE_REQUEST_OFFSET, &request, 8);
    memcpy(at + WIRE_UNANSWERED_AT, &unanswered, 4);
    memcpy(at + WIRE_KEY_LENGTH_AT, &key_bytes, 2);
    memcpy(at + WIRE_VERSION_AT, &version, 2);
}

uint32_t resp_payload_room(const struct gateway *gateway, const struct resp_server *server)
{
    /* An OPEN may precede the slot. */
    return gateway_small_frame_bytes(gateway) - 2 * WIRE_COMMAND_BYTES - server->limits.key_bytes -
           BODY_HEAD_BYTES;
}

static uint8_t *put_name(uint8_t *at, const char *name)
{
    size_t length = strlen(name);
    *at++ = (uint8_t)(0xa0 | length);
    memcpy(at, name, length);
    return at + length;
}

static uint8_t *put_unsigned(uint8_t *at, uint8_t type_byte, uint64_t value, int bytes)
{
    *at++ = type_byte;
    for (int shift = 8 * (bytes - 1); shift >= 0; shift -= 8)
        *at++ = (uint8_t)(value >> shift);
    return at;
}

static uint8_t *put_u64_field(uint8_t *at, const char *name, uint64_t value)
{
    return put_unsigned(put_name(at, name), 0xcf, value, 8);
}

/* Return the current time, which reads carry. The cache's actor would otherwise see only the time of the log's last
 * entry. */
static uint64_t wall_clock_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

/* The body of a Piece: the next bytes of an array of commands. */
static uint8_t *put_piece(const struct gateway *gateway, const struct resp_client *client,
                          struct resp_part *part, uint8_t *at)
{
    /* The first piece begins with the 5 bytes of the array's head, which `payload` lacks. */
    uint32_t head_bytes = part->sent ? 0 : 5;
    uint32_t left = part->payload.length - part->sent;
    uint32_t room = resp_payload_room(gateway, client->server);
    part->piece = left < room - head_bytes ? left : room - head_bytes;
    *at++ = 0x85;
    /* The number of the client's watch began at a random value, so it also serves to tell its upload from others. */
    at = put_u64_field(at, "upload", client->watch);
    at = put_unsigned(put_name(at, "at"), 0xce, part->sent ? part->sent + 5 : 0, 4);
    at = put_unsigned(put_name(at, "database"), 0xcc, part->database, 1);
    at = put_name(at, "is_last");
    *at++ = part->piece == left ? 0xc3 : 0xc2;
    at = put_unsigned(put_name(at, "data"), 0xc6, part->piece + head_bytes, 4);
    if (head_bytes)
        at = put_unsigned(at, 0xdd, part->count, 4);
    memcpy(at, part->payload.at + part->sent, part->piece);
    return at + part->piece;
}

/* The body of an Execute or a Read. Database 0 is left out, since older builds of the cache have no such field. */
static uint8_t *put_commands(const struct resp_part *part, uint8_t *at)
{
    int reads = part->type == WIRE_QUERY;
    int fields = 1;
    if (reads)
        fields++;
    if (part->database)
        fields++;
    *at++ = (uint8_t)(0x80 + fields);
    if (reads)
        at = put_u64_field(at, "time_ns", wall_clock_ns());
    if (part->database)
        at = put_unsigned(put_name(at, "database"), 0xcc, part->database, 1);
    at = put_unsigned(put_name(at, "commands"), 0xdd, part->count, 4);
    memcpy(at, part->payload.at, part->payload.length);
    return at + part->payload.length;
}

/* Write the body after the actor's key, and set the ids of its message. The four cases are: INFO, to ask for the
 * status; More, to fetch the rest of a long reply; Piece, to upload a part that is too large for one slot; and the
 * usual Execute or Read. */
static uint8_t *put_body(const struct gateway *gateway, const struct resp_client *client,
                         struct resp_part *part, uint8_t *at)
{
    const struct resp_limits *limits = &client->server->limits;
    uint32_t id = part->type == WIRE_COMMAND ? limits->execute_id : limits->read_id;
    uint32_t version = part->type == WIRE_COMMAND ? limits->execute_version : limits->read_version;
    if (part->kind == RESP_STATUS) {
        *at++ = 0x81;
        at = put_name(at, "commands");
        memcpy(at, "\x91\x91\xc4\x04INFO", 8); /* [[b"INFO"]] */
        at += 8;
    } else if (part->rest) {
        id = limits->more_id;
        version = limits->more_version;
        *at++ = 0x82;
        at = put_u64_field(at, "rest", part->rest);
        at = put_u64_field(at, "time_ns", wall_clock_ns());
    } else if (part->large) {
        id = limits->piece_id;
        version = limits->piece_version;
        at = put_piece(gateway, client, part, at);
    } else {
        at = put_commands(part, at);
    }
    part->message_id = (uint16_t)id;
    part->version = (uint16_t)version;
    return at;
}

/* An upper bound on the size of the part's next slot. */
static uint64_t slot_bytes_max(const struct gateway *gateway, const struct resp_client *client,
                               const struct resp_part *part)
{
    uint32_t wrapping = part->kind == RESP_APP ? 0 : client->server->limits.key_bytes + BODY_HEAD_BYTES;
    uint32_t room = resp_payload_room(gateway, client->server);
    uint32_t left = part->payload.length - part->sent;
    uint32_t payload_bytes = part->large && left > room ? room : left;
    return wire_padded(WIRE_COMMAND_BYTES + wrapping + payload_bytes);
}

/* Write the part's next request, after an OPEN if a command needs the session. Returns the request's slot. */
static uint8_t *write_slot(const struct gateway *gateway, struct resp_client *client,
                           struct resp_part *part, struct destination *to)
{
    const struct resp_limits *limits = &client->server->limits;
    uint16_t type = part->rest ? WIRE_QUERY : part->type;
    int is_command = type == WIRE_COMMAND;
    if (is_command && !client->opened) {
        write_header(to->at + to->bytes, WIRE_COMMAND_BYTES, WIRE_OPEN, 0, client->session, 0, 0, 0, 0);
        to->bytes += WIRE_COMMAND_BYTES;
        client->opened = 1;
    }
    part->sent_type = type;
    part->request = is_command ? client->command_next++ : client->query_next++;
    uint8_t *slot = to->at + to->bytes, *at = slot + WIRE_COMMAND_BYTES;
    if (part->kind == RESP_APP) {
        memcpy(at, part->payload.at, part->payload.length);
        at += part->payload.length;
    } else if (limits->databases) {
        part->key_bytes = (uint16_t)limits->key_bytes;
        memcpy(at, limits->key, limits->key_bytes);
        at = put_body(gateway, client, part, at + limits->key_bytes);
    } /* Otherwise the app has no cache, and the part only asks who leads. Any leader answers an empty query. */
    uint32_t length = (uint32_t)(at - slot);
    uint32_t unanswered = is_command ? (uint32_t)(part->request - client->confirmed) : 0;
    write_header(slot, length, type, part->message_id, client->session, part->request, unanswered, part->key_bytes,
                 part->version);
    memset(slot + length, 0, wire_padded(length) - length);
    to->bytes += wire_padded(length);
    part->state = PART_SENT;
    client->in_flight++;
    return slot;
}

int resp_ask(struct gateway *gateway, struct connection *connection, struct destination *to)
{
    struct resp_client *client = connection->client;
    client->confirmed = client->command_next - 1;
    client->sent_ns = gateway->now_ns;
    for (uint32_t at = client->parts_first; at < client->parts_count; at++) {
        struct resp_part *part = &client->parts[at];
        if (part->state != PART_UNSENT)
            continue;
        if (part->payload.failed) {
            connection_fail(gateway, connection, WIRE_OUT_OF_MEMORY);
            return -1;
        }
        if (slot_bytes_max(gateway, client, part) + WIRE_COMMAND_BYTES > to->room - to->bytes) {
            /* Have the gateway try again when the ring has room. If a part is in flight, its answer does that. */
            connection->stalled = client->in_flight == 0;
            return -1;
        }
        gateway_time_request(gateway, write_slot(gateway, client, part, to));
    }
    return 0;
}
