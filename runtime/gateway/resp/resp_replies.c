/* resp_replies: turns the replica's answers into replies, in the order of the requests. See
 * resp_connection.h.
 *
 * A *slot* is one message in a ring, the shared-memory queue between two processes. A *part* is one piece of a client's
 * pipeline: one command of the app, or consecutive commands of the cache, the actor that implements Redis's data types.
 * Each part is sent as one request, and is sent again if the answer covers only some of it.
 *
 * A part is UNSENT, SENT or ANSWERED. `resp_deliver` finds the part that an answer or a refusal is
 * for, and makes it ANSWERED, or UNSENT again. `resp_send_replies` then sends the finished replies
 * from the front of the pipeline. Replies are made in version 2 of the protocol, and are *lifted*
 * (converted) for a client of version 3.
 *
 * A part's `payload` holds its commands, packed as msgpack, and `reply` the bytes that wait to go to the client. A
 * *refusal* says that the replica did not take the request, as when it does not lead (`refuse_part`). An *answer* has a
 * status and a body (`answer_part`). For one part of the cache, there may be several rounds:
 *
 * - A `large` payload is uploaded in pieces. `sent` bytes are confirmed, and `piece` more are in flight.
 * - A long reply is fetched in pieces. `rest` is the cache's handle for the remainder, and `begun` says that the first
 *   piece has arrived.
 * - The answer covers only the first `done` commands. Those are dropped, and the others are sent again.
 */
#include "resp_builtins.h"
#include "resp_status.h"
#include "connections.h"

/* The statuses of an answer that this file tells apart. OUT_OF_ORDER means that an earlier request number is missing,
 * and WINDOW that the session has too many unanswered commands. */
enum {
    STATUS_OK = 0,
    STATUS_REJECTED = 1,
    STATUS_OUT_OF_ORDER = 4,
    STATUS_SESSION_EXPIRED = 5,
    STATUS_WINDOW = 8,
    STATUS_NO_SUCH_ACTOR = 10
};

/* A follower does not hang up on a connection younger than this. Some libraries send commands as soon as they connect,
 * and would otherwise reconnect in a loop. */
enum { HANDSHAKE_NS = 1000000000 };

/* Remove the first commands from the part. */
static void drop_commands(struct resp_part *part, uint64_t commands)
{
    uint64_t used = 0;
    int64_t transaction;
    for (; commands && part->count; commands--, part->count--) {
        int64_t bytes = packed_command(part->payload.at + used, part->payload.length - used,
                                       &transaction);
        if (bytes < 0)
            break;
        used += (uint64_t)bytes;
    }
    memmove(part->payload.at, part->payload.at + used, part->payload.length - used);
    part->payload.length -= (uint32_t)used;
    part->lift.asked = 0; /* This is resp_lift.c's offset into the payload. */
}

/* The number of replies that the client expects. A transaction has one. */
static uint32_t replies_of(const struct resp_part *part)
{
    uint32_t replies = 0;
    uint64_t used = 0;
    int64_t transaction; /* for an EXEC, the number of commands that follow it; else 0 */
    int64_t left_in_transaction = 0;
    if (part->kind == RESP_APP)
        return 1;
    for (uint32_t i = 0; i < part->count; i++) {
        int64_t bytes = packed_command(part->payload.at + used, part->payload.length - used,
                                       &transaction);
        if (bytes < 0)
            break;
        used += (uint64_t)bytes;
        if (left_in_transaction) {
            left_in_transaction--; /* This command shares the reply of the EXEC before it. */
        } else {
            replies++;
            left_in_transaction = transaction;
        }
    }
    return replies;
}

void resp_fail_part(struct gateway *gateway, struct connection *connection, struct resp_part *part,
                    const char *code, const uint8_t *reason, uint32_t length)
{
    part->state = PART_ANSWERED;
    if (part->begun) { /* An error cannot appear in the middle of a reply. */
        connection_hang_up(gateway, connection);
        return;
    }
    for (uint32_t replies = replies_of(part); replies; replies--) {
        text_print(&part->reply, "-%s ", code);
        text_quote(&part->reply, reason, length, 1024, 0);
        text_print(&part->reply, "\r\n");
    }
}

/* Turn the replica's refusal into the error that Redis gives in a like case, since clients act on its first word. If
 * this replica does not lead, the refusal's text is the leader's address, or empty. */
static void refuse_part(struct gateway *gateway, struct connection *connection,
                        struct resp_part *part, const uint8_t *slot)
{
    static const char *const CODES[] = {
        [REFUSED_NOT_LEADER] = "READONLY this replica does not lead; the leader is",
        [REFUSED_NOT_READY] = "LOADING",
        [REFUSED_DISK_FULL] = "MISCONF",
        [REFUSED_DRAINING] = "READONLY this replica is stopping",
        [REFUSED_MEMORY_FULL] = "OOM",
    };
    struct resp_client *client = connection->client;
    uint16_t reason = wire_u16(slot + WIRE_TAG_AT) & 0xff;
    const uint8_t *reason_text = slot + WIRE_REFUSED_BYTES;
    uint32_t length = wire_length(slot) - WIRE_REFUSED_BYTES;
    client->close_after_reply |= reason == REFUSED_DRAINING;
    /* The command may yet be committed. An error would tell the client that it was not applied, so hang up instead. */
    if (reason == REFUSED_DEPOSED) {
        part->state = PART_ANSWERED;
        connection_hang_up(gateway, connection);
        return;
    }
    if (part->kind == RESP_STATUS) {
        /* Only a leader refuses for a full disk, so that reason means that this replica leads. */
        resp_answer_status(gateway, connection, part, reason == REFUSED_DISK_FULL, reason_text, length, NULL,
                           0);
        return;
    }
    if (reason == REFUSED_NOT_LEADER) {
        /* Redis clients look for the leader only when they connect, so make this one connect again. */
        if (gateway->now_ns > connection->since_ns + HANDSHAKE_NS)
            client->close_after_reply = 1;
        if (length == 0) {
            reason_text = (const uint8_t *)"not known";
            length = 9;
        } else {
            reason_text = resp_address_of(client->server, reason_text, &length);
        }
    }
    if (reason == REFUSED_NOT_READY && length == 0) {
        reason_text = (const uint8_t *)"this replica is not ready";
        length = 25;
    }
    const char *code = reason <= REFUSED_MEMORY_FULL && CODES[reason] ? CODES[reason] : "ERR refused";
    resp_fail_part(gateway, connection, part, code, reason_text, length);
}

struct cache_answer { uint64_t done, rest; const uint8_t *resp; uint32_t length; };

/* Unpack the cache's answer, a map of two or three fields. "done" is the number of commands that it covers, and "resp"
 * has their replies. "rest" is a handle by which to fetch the remainder of a long reply; older builds of the cache lack
 * it. Returns 0 or -1. */
static int unpack_replies(const uint8_t *at, uint64_t available, struct cache_answer *answer)
{
    uint64_t used = 1;
    uint32_t head, bytes;
    /* msgpack's byte 0x8N begins a map of N fields. Each of the names has 4 letters. */
    if (available == 0 || at[0] < 0x82 || at[0] > 0x83)
        return -1;
    for (int fields = at[0] & 0x0f; fields; fields--) {
        if (unpack_binary(at + used, available - used, &bytes, &head) != 0 || bytes != 4)
            return -1;
        const uint8_t *name = at + used + head;
        used += head + bytes;
        if (memcmp(name, "resp", 4) == 0) {
            if (unpack_binary(at + used, available - used, &answer->length, &head) != 0)
                return -1;
            answer->resp = at + used + head;
            used += head + answer->length;
            continue;
        }
        uint64_t *number;
        if (memcmp(name, "done", 4) == 0)
            number = &answer->done;
        else if (memcmp(name, "rest", 4) == 0)
            number = &answer->rest;
        else
            return -1;
        if (unpack_unsigned(at + used, available - used, number, &head) != 0)
            return -1;
        used += head;
    }
    return 0;
}

/* Add the answer's replies to the part's. If they need no conversion and nothing waits before them, send them at once
 * instead. */
static void add_replies(struct gateway *gateway, struct connection *connection,
                        struct resp_part *part, const struct cache_answer *answer)
{
    const struct resp_client *client = connection->client;
    if (answer->length == 0)
        return;
    if (client->resp3)
        part->reply.failed |= resp_lift_add(&part->lift, &part->reply, &part->payload, answer->resp,
                                            answer->length) != 0;
    else if (part == &client->parts[client->parts_first] && part->reply.length == 0)
        connection_send(gateway, connection, answer->resp, answer->length);
    else
        text_add(&part->reply, answer->resp, answer->length);
}

/* Take the cache's answer to a part. The part stays UNSENT if there is more to do: another piece of a large request to
 * upload, the rest of a long reply to fetch, or commands that the answer does not cover. */
static void answer_cache(struct gateway *gateway, struct connection *connection,
                         struct resp_part *part, const uint8_t *body, uint32_t bytes)
{
    static const char UNREADABLE[] = "the answer of the cache cannot be read";
    struct resp_client *client = connection->client;
    struct cache_answer answer = {.resp = body};
    /* Most answers must cover at least one command, if the part has any. There are two exceptions: one that continues a
     * long reply, and one that confirms a piece of a large request other than the last. */
    int continues_reply = part->rest != 0;
    int confirms_piece = part->large && !continues_reply && part->sent + part->piece < part->payload.length;
    int must_cover_command = part->count && !confirms_piece && !continues_reply;
    if (unpack_replies(body, bytes, &answer) != 0 || answer.done > part->count ||
        (must_cover_command && !answer.done)) {
        resp_fail_part(gateway, connection, part, "ERR", (const uint8_t *)UNREADABLE,
                       sizeof UNREADABLE - 1);
        return;
    }
    if (confirms_piece && !answer.done) {
        part->sent += part->piece;
        part->state = PART_UNSENT;
        return;
    }
    if (continues_reply && answer.done) { /* The cache dropped the rest, as too large or fetched too late. */
        connection_hang_up(gateway, connection);
        return;
    }
    /* A transaction's SELECT takes effect only if EXEC ran, in which case its reply is an array and not nil ("*-1"). */
    int begins_with_array = answer.length > 1 && answer.resp[0] == '*' && answer.resp[1] != '-';
    if (part->selects && !part->begun && begins_with_array)
        client->database = part->database_after;
    if (!continues_reply)
        part->done = answer.done;
    part->begun |= answer.length != 0;
    add_replies(gateway, connection, part, &answer);
    part->rest = answer.rest;
    part->state = PART_UNSENT;
    if (part->rest)
        return;
    part->begun = 0;
    if (part->done == part->count || part->large)
        part->state = PART_ANSWERED;
    else
        drop_commands(part, part->done);
}

/* Convert the msgpack result of an app's command to its reply. An empty result becomes OK. */
static void answer_app(const struct resp_client *client, struct resp_part *part,
                       const uint8_t *body, uint32_t bytes)
{
    struct text reply = {0};
    if (bytes == 0)
        text_print(&reply, "+OK\r\n");
    else if (resp_reply(&reply, body, bytes) < 0)
        reply.failed = 1;
    if (client->resp3 && !reply.failed)
        part->reply.failed |= resp_lift_add(&part->lift, &part->reply, NULL, reply.at,
                                            reply.length) != 0;
    else
        text_add(&part->reply, reply.at, reply.length);
    part->reply.failed |= reply.failed;
    text_free(&reply);
}

static void answer_part(struct gateway *gateway, struct connection *connection,
                        struct resp_part *part, const uint8_t *slot)
{
    struct resp_client *client = connection->client;
    const uint8_t *body = slot + WIRE_REPLY_BYTES;
    uint32_t bytes = wire_length(slot) - WIRE_REPLY_BYTES;
    /* For INFO, ROLE and SENTINEL, any answer shows that this replica leads. The cache's also has statistics. */
    if (part->kind == RESP_STATUS) {
        struct cache_answer answer = {0};
        int has_statistics = client->server->limits.databases && wire_u16(slot + WIRE_STATUS_AT) == STATUS_OK &&
                       unpack_replies(body, bytes, &answer) == 0;
        resp_answer_status(gateway, connection, part, 1, NULL, 0, answer.resp,
                           has_statistics ? answer.length : 0);
        return;
    }
    switch (wire_u16(slot + WIRE_STATUS_AT)) {
    case STATUS_OK:
        if (part->kind == RESP_CACHE) {
            answer_cache(gateway, connection, part, body, bytes);
        } else {
            part->state = PART_ANSWERED;
            answer_app(client, part, body, bytes);
        }
        return;
    case STATUS_REJECTED:
        resp_fail_part(gateway, connection, part, "REJECTED", body,
                       wire_without_details(slot) - WIRE_REPLY_BYTES);
        return;
    case STATUS_NO_SUCH_ACTOR:
        if (part->kind == RESP_CACHE) { /* A query cannot create the cache's actor, so ask again as a command. */
            part->type = WIRE_COMMAND;
            part->state = PART_UNSENT;
        } else {
            part->state = PART_ANSWERED;
            text_print(&part->reply, client->resp3 ? "_\r\n" : "$-1\r\n");
        }
        return;
    case STATUS_OUT_OF_ORDER:
    case STATUS_WINDOW:
        part->state = PART_UNSENT; /* It was not applied, and all earlier commands are answered. */
        return;
    case STATUS_SESSION_EXPIRED:
        client->opened = 0;
        if (!part->reopened) {
            part->reopened = 1;
            /* Not applied either. The new session gets the same id. */
            part->state = PART_UNSENT;
            return;
        }
        /* The new session has expired too: there are too many sessions. */
        /* fall through */
    default:
        resp_fail_part(gateway, connection, part, "ERR", body, bytes);
    }
}

static struct resp_part *part_of(struct resp_client *client, uint16_t type, uint64_t request)
{
    for (uint32_t at = client->parts_first; at < client->parts_count; at++) {
        struct resp_part *part = &client->parts[at];
        if (part->state == PART_SENT && part->sent_type == type && part->request == request)
            return part;
    }
    return NULL;
}

/* Reuse the request number, since the replica has not applied a command under it. */
static void reuse_request_number(struct resp_client *client, const struct resp_part *part, uint16_t status)
{
    if (part->sent_type != WIRE_COMMAND)
        return;
    if (status == STATUS_SESSION_EXPIRED)
        client->command_next = 1;
    else if (part->request < client->command_next)
        client->command_next = part->request;
}

/* Continue with the requests that have arrived in the meantime. If the gateway already holds some, mark the connection
 * as `stalled`, so that sockets.c offers them to the protocol without waiting for new bytes. */
static void resume(struct gateway *gateway, struct connection *connection)
{
    struct resp_client *client = connection->client;
    int has_held_requests = client->parts_count || connection->leftover_bytes || client->input.complete;
    if (!has_held_requests && !connection->readable)
        return;
    connection->stalled = (uint8_t)has_held_requests;
    connection_make_ready(gateway, connection);
}

void resp_deliver(struct gateway *gateway, struct connection *connection, const uint8_t *slot)
{
    struct resp_client *client = connection->client;
    /* Find the type of the request that this slot is for. A refusal has it in the upper byte of its tag. Otherwise, a
     * REPLY is for a command, and an ANSWER for a query. */
    uint16_t type = wire_type(slot);
    uint16_t refused_type = type == WIRE_REFUSED ? wire_u16(slot + WIRE_TAG_AT) >> 8 : 0;
    uint16_t request_type = type == WIRE_REPLY ? WIRE_COMMAND : WIRE_QUERY;
    if (refused_type)
        request_type = refused_type;
    if (connection->state != CONNECTION_OPEN)
        return;
    if (refused_type == WIRE_OPEN) {
        client->opened = 0;
        return;
    }
    struct resp_part *part = part_of(client, request_type, wire_u64(slot + WIRE_REQUEST_OFFSET));
    if (!part)
        return;
    client->in_flight--;
    /* A refused command has not used up its number, just like one that was out of order. */
    uint16_t status = refused_type ? STATUS_OUT_OF_ORDER : wire_u16(slot + WIRE_STATUS_AT);
    if (refused_type)
        refuse_part(gateway, connection, part, slot);
    else
        answer_part(gateway, connection, part, slot);
    if (status == STATUS_OUT_OF_ORDER || status == STATUS_WINDOW ||
        status == STATUS_SESSION_EXPIRED)
        reuse_request_number(client, part, status);
    resp_send_replies(gateway, connection);
    if (connection->state == CONNECTION_OPEN && !client->in_flight)
        resume(gateway, connection);
}

void resp_output_sent(struct gateway *gateway, struct connection *connection)
{
    const struct resp_client *client = connection->client;
    if (client->paused && connection->state == CONNECTION_OPEN && resp_may_read(connection))
        resume(gateway, connection);
}

/* This replica has lost the lead. Hang up after the current batch, so that the client looks for the new leader. */
void resp_deposed(struct gateway *gateway, struct connection *connection)
{
    struct resp_client *client = connection->client;
    client->close_after_reply = 1;
    resp_send_replies(gateway, connection);
}

void resp_send_replies(struct gateway *gateway, struct connection *connection)
{
    struct resp_client *client = connection->client;
    while (connection->state == CONNECTION_OPEN && client->parts_first < client->parts_count) {
        struct resp_part *part = &client->parts[client->parts_first];
        int answered = part->state == PART_ANSWERED;
        /* The cache's part may have some replies before it is fully answered. Send those, but go no further. */
        if (!answered && part->kind != RESP_CACHE)
            break;
        if (part->reply.failed) {
            connection_fail(gateway, connection, WIRE_OUT_OF_MEMORY);
            return;
        }
        if (part->reply.length)
            connection_send(gateway, connection, part->reply.at, part->reply.length);
        text_free(&part->reply);
        if (!answered)
            break;
        text_free(&part->payload);
        client->parts_first++;
    }
    if (connection->state != CONNECTION_OPEN || client->in_flight)
        return;
    if (client->parts_first == client->parts_count) {
        client->parts_first = client->parts_count = 0;
        if (client->close_after_reply)
            connection_hang_up(gateway, connection);
    }
}
