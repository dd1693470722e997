/* authorization: checks each request of a client against the role of its token. authorization.h has the rules.
 *
 * A *token* is a client's secret, and its *role* is a set of rights, stored as the rights that it `lacks`. A connection's
 * `token` is 1 + the index of the token that it has presented, or 0. A *caller* is the end user on whose behalf a trusted
 * client, such as a web server, makes a request. */
#include "authorization.h"

static int is_space(uint8_t byte)
{
    return byte == ' ' || byte == '\t' || byte == '\r' || byte == '\n';
}

/* A token that was read from a file often ends in a line break, on either side. One byte is always
 * kept, so that a blank token does not match a missing one. */
static uint32_t trimmed_length(const uint8_t *token, uint32_t length)
{
    while (length > 1 && is_space(token[length - 1]))
        length--;
    return length;
}

/* Compares in constant time, so that timing does not reveal how much of a token is right. */
int token_find(const struct gateway_limits *limits, const uint8_t *presented, uint32_t length)
{
    int match = 0;
    length = trimmed_length(presented, length);
    if (length > sizeof limits->tokens->bytes)
        return 0;
    for (uint32_t at = 0; at < limits->tokens_count; at++) {
        const struct client_token *token = &limits->tokens[at];
        uint32_t differs = trimmed_length(token->bytes, token->length) ^ length;
        for (uint32_t byte = 0; byte < length; byte++)
            differs |= (uint32_t)(token->bytes[byte] ^ presented[byte]);
        match = differs ? match : (int)at + 1;
    }
    return match;
}

void gateway_set_tokens(struct gateway *gateway, const struct gateway_limits *limits)
{
    for (uint32_t number = 0; number < gateway->used; number++) {
        struct connection *connection = &gateway->connections[number];
        if (connection->state != CONNECTION_OPEN || !connection->token)
            continue;
        const struct client_token *presented = &gateway->limits.tokens[connection->token - 1];
        connection->token = (uint8_t)token_find(limits, presented->bytes, presented->length);
        if (!connection->token)
            connection_fail(gateway, connection, WIRE_BAD_TOKEN);
        else if (limits->tokens[connection->token - 1].lacks & ~presented->lacks)
            /* Its subscriptions and queued commands were checked under the old role. */
            connection_hang_up(gateway, connection);
    }
    gateway->limits.tokens_count = limits->tokens_count;
    memcpy(gateway->limits.tokens, limits->tokens, sizeof limits->tokens);
}

/* Whether an operator's request only asks for the status or the list of members. Any body but the
 * empty object might name a change. */
static int is_read_only(const uint8_t *frame)
{
    uint16_t operation = wire_u16(frame + WIRE_TAG_AT);
    uint32_t body_at = WIRE_COMMAND_BYTES + (uint32_t)wire_u16(frame + WIRE_KEY_LENGTH_AT);
    uint32_t body_bytes = wire_length(frame) - body_at;
    int is_empty = body_bytes == 0 || (body_bytes == 2 && memcmp(frame + body_at, "{}", 2) == 0);
    return operation == CONTROL_STATUS || (operation == CONTROL_MEMBERS && is_empty);
}

/* Return the rights that one of leftfold's own requests needs. Its number is in the frame's version field. */
static uint32_t system_needs(const uint8_t needs[256], const uint8_t *frame)
{
    uint16_t number = wire_u16(frame + WIRE_VERSION_AT);
    return number < 256 ? needs[number] : RIGHT_OPERATE;
}

/* Return the rights (`enum right`) that a request needs. The message id 0 marks one of leftfold's own requests. */
static uint32_t needs_of(const struct gateway_limits *limits, const uint8_t *frame)
{
    uint16_t message_id = wire_u16(frame + WIRE_TAG_AT);
    switch (wire_type(frame)) {
    case WIRE_COMMAND:
        return message_id ? RIGHT_COMMANDS : system_needs(limits->system_command_needs, frame);
    /* A query that names a caller has WIRE_CALLER_FOLLOWS plus the name's length in its
     * `unanswered` field. */
    case WIRE_QUERY: {
        int names_caller = wire_u32(frame + WIRE_UNANSWERED_AT) > WIRE_CALLER_FOLLOWS;
        uint32_t needs = message_id ? 0 : system_needs(limits->system_query_needs, frame);
        return names_caller ? needs | RIGHT_CALLERS : needs;
    }
    case WIRE_OPEN: /* Its key is the caller. */
        return wire_u16(frame + WIRE_KEY_LENGTH_AT) ? RIGHT_CALLERS : 0;
    case WIRE_CLOSE:
    case WIRE_RECALL:
        return 0;
    case WIRE_SUBSCRIBE: { /* A caller follows the key; the other flags ask for private events. */
        uint32_t key_bytes = wire_u16(frame + WIRE_SUBSCRIBE_KEY_LENGTH_AT);
        int names_caller = wire_length(frame) > WIRE_SUBSCRIBE_BYTES + key_bytes;
        int wants_private = wire_u32(frame + WIRE_SUBSCRIBE_FLAGS_AT) > WIRE_SUBSCRIBE_FROM_NOW;
        return names_caller || wants_private ? RIGHT_CALLERS : 0;
    }
    case WIRE_CONTROL:
        return is_read_only(frame) ? 0 : RIGHT_OPERATE;
    default:
        return RIGHT_OPERATE;
    }
}

/* Refusals get a small share of the audit buffer, so that a flood of them cannot hide what an operator did. */
static void audit(struct gateway_report *report, const struct connection *connection,
                  const uint8_t *frame, int permitted)
{
    uint64_t room = sizeof report->audit / sizeof *report->audit;
    if (report->audited >= (permitted ? room : room / 32)) {
        report->unaudited++;
        return;
    }
    struct audited_request *noted = &report->audit[report->audited++];
    noted->token = connection->token - 1u;
    noted->permitted = (uint32_t)permitted;
    noted->length = wire_length(frame);
    if (noted->length > sizeof noted->frame)
        noted->length = sizeof noted->frame;
    memcpy(noted->frame, frame, noted->length);
}

/* Send the client a reply that says that its role forbids this request. */
static void answer(struct gateway *gateway, struct connection *connection, const uint8_t *frame,
                   const struct client_token *token)
{
    uint8_t reply[WIRE_REPLY_BYTES + sizeof token->reason] = {0};
    uint32_t length = WIRE_REPLY_BYTES + token->reason_length;
    wire_header(reply, length, wire_type(frame) == WIRE_OPEN ? WIRE_REPLY : WIRE_ANSWER, 0);
    /* Copy the session and the request number, which lie just before the `unanswered` field. */
    memcpy(reply + WIRE_SESSION_OFFSET, frame + WIRE_SESSION_OFFSET, WIRE_UNANSWERED_AT - WIRE_SESSION_OFFSET);
    if (wire_type(frame) == WIRE_OPEN) /* Its reply is number 0, even if it names a log index. */
        memset(reply + WIRE_REQUEST_OFFSET, 0, sizeof(uint64_t));
    reply[WIRE_STATUS_AT] = WIRE_STATUS_FORBIDDEN;
    memcpy(reply + WIRE_REPLY_BYTES, token->reason, token->reason_length);
    connection_send(gateway, connection, reply, length);
}

enum verdict authorize(struct gateway *gateway, struct connection *connection, const uint8_t *frame,
                       uint8_t denial[DENIAL_BYTES_MAX])
{
    const struct client_token *token = &gateway->limits.tokens[connection->token - 1];
    uint32_t needs = needs_of(&gateway->limits, frame);
    int permitted = !(needs & token->lacks);
    if (!permitted || needs & RIGHT_OPERATE)
        audit(&gateway->report, connection, frame, permitted);
    if (permitted)
        return VERDICT_PERMITTED;
    /* A forbidden command is replaced by the system request `Denied`, with the same session and
     * request number, and no key. A forbidden subscription ends the connection, and any other
     * request is answered here. */
    if (wire_type(frame) == WIRE_COMMAND) {
        memcpy(denial, frame, WIRE_KEY_LENGTH_AT);
        wire_header(denial, WIRE_COMMAND_BYTES + token->denial_length, WIRE_COMMAND, 0);
        memset(denial + WIRE_KEY_LENGTH_AT, 0, 2);
        memcpy(denial + WIRE_VERSION_AT, &gateway->limits.denial_number, 2);
        memcpy(denial + WIRE_COMMAND_BYTES, token->denial, token->denial_length);
        return VERDICT_REPLACED;
    }
    if (wire_type(frame) == WIRE_SUBSCRIBE)
        connection_fail(gateway, connection, WIRE_FORBIDDEN);
    else
        answer(gateway, connection, frame, token);
    return VERDICT_ANSWERED;
}

void restrict_to_role(const struct gateway *gateway, const struct connection *connection, uint8_t *slot)
{
    if (!(connection_lacks(gateway, connection) & RIGHT_CALLERS))
        return;
    uint32_t marked = wire_u32(slot + WIRE_UNANSWERED_AT) | WIRE_WITHOUT_CALLER;
    memcpy(slot + WIRE_UNANSWERED_AT, &marked, sizeof marked);
}
