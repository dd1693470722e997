/* Writes and reads the bodies of AskAs and QueryAs (operator_requests.py), with which a client sends a command or a
 * query in the name of a caller.
 *
 * It knows only the exact msgpack layout that msgspec writes. For any other bytes it returns 0, and msgspec decodes
 * them.
 */
#pragma once
#include "msgpack_reader.h"
#include "msgpack_writer.h"

enum { ASK_AS = 100, QUERY_AS = 101, NAMED_CALLER_BYTES_MAX = 256 };

struct byte_run {
    const uint8_t *bytes;
    uint64_t length;
};

/* The decoded body. Its runs of bytes point into memory that it does not own. */
struct for_caller {
    struct byte_run caller, key, key_type, body;
    struct byte_run name; /* of the message, if its id is 0; see `by_name` in post.py */
    uint64_t message_id, version;
};

/* What precedes each value: the heads of the two maps, and the names of the fields. */
#define BEFORE_CALLER "\x82\xa6" "caller"
#define BEFORE_BODY "\xa7" "command" "\x85\xa4" "body"
#define BEFORE_KEY "\xa3" "key"
#define BEFORE_KEY_TYPE "\xa8" "key_type"
#define BEFORE_MESSAGE_ID "\xaa" "message_id"
#define BEFORE_VERSION "\xa7" "version"

/* Writing. Each function advances `*at`, and returns 0 if the bytes do not fit before `end`. */

static inline int write_literal(uint8_t **at, const uint8_t *end, const char *literal)
{
    return write_run(at, end, (const uint8_t *)literal, strlen(literal));
}

/* Write the inner message's body as a msgpack bin (0xc4). Without an id, its name and a zero byte come first. */
static inline int write_named_body(uint8_t **at, const uint8_t *end, const struct for_caller *call)
{
    if (!call->name.length)
        return write_bytes(at, end, call->body.bytes, call->body.length);
    return write_length(at, end, 0xc4, call->name.length + 1 + call->body.length) &&
           write_run(at, end, call->name.bytes, call->name.length) && write_number(at, end, 0, 0, 0) &&
           write_run(at, end, call->body.bytes, call->body.length);
}

static inline int write_for_caller(uint8_t **at, const uint8_t *end, const struct for_caller *call)
{
    return call->caller.length <= NAMED_CALLER_BYTES_MAX &&
           write_literal(at, end, BEFORE_CALLER) && write_str(at, end, call->caller.bytes, call->caller.length) &&
           write_literal(at, end, BEFORE_BODY) && write_named_body(at, end, call) &&
           write_literal(at, end, BEFORE_KEY) && write_bytes(at, end, call->key.bytes, call->key.length) &&
           write_literal(at, end, BEFORE_KEY_TYPE) && write_str(at, end, call->key_type.bytes, call->key_type.length) &&
           write_literal(at, end, BEFORE_MESSAGE_ID) && write_positive(at, end, call->message_id) &&
           write_literal(at, end, BEFORE_VERSION) && write_positive(at, end, call->version);
}

/* Reading */

/* Skip the literal, and read the head of the value after it. */
static inline int head_after(struct reader *reader, const char *literal, uint8_t *head)
{
    size_t length = strlen(literal);
    const uint8_t *bytes = next(reader, length + 1);
    if (!bytes || memcmp(bytes, literal, length) != 0)
        return 0;
    *head = bytes[length];
    return 1;
}

/* Split the body of a message without an id into its name and the body proper, at the first zero byte. */
static inline int split_name(struct for_caller *call)
{
    const uint8_t *zero = memchr(call->body.bytes, 0, call->body.length);
    if (!zero)
        return 0;
    call->name = (struct byte_run){call->body.bytes, (uint64_t)(zero - call->body.bytes)};
    call->body = (struct byte_run){zero + 1, call->body.length - call->name.length - 1};
    return 1;
}

/* Read a body, and return whether it has the known layout. On success, the message id, the version and the key's
 * length each fit into 16 bits. Whether the caller is valid UTF-8 is not checked. */
static inline int read_for_caller(const uint8_t *body, size_t length, struct for_caller *call)
{
    struct reader reader = {body, body + length};
    uint8_t head;
    int is_read =
        head_after(&reader, BEFORE_CALLER, &head) && (call->caller.bytes = next_str(&reader, head, &call->caller.length)) &&
        head_after(&reader, BEFORE_BODY, &head) && (call->body.bytes = next_bytes(&reader, head, &call->body.length)) &&
        head_after(&reader, BEFORE_KEY, &head) && (call->key.bytes = next_bytes(&reader, head, &call->key.length)) &&
        head_after(&reader, BEFORE_KEY_TYPE, &head) && (call->key_type.bytes = next_str(&reader, head, &call->key_type.length)) &&
        head_after(&reader, BEFORE_MESSAGE_ID, &head) && next_int(&reader, head, &call->message_id) &&
        head_after(&reader, BEFORE_VERSION, &head) && next_int(&reader, head, &call->version);
    if (!is_read || reader.at != reader.end || call->caller.length > NAMED_CALLER_BYTES_MAX)
        return 0;
    if (call->key.length > UINT16_MAX || call->message_id > UINT16_MAX || call->version > UINT16_MAX)
        return 0;
    return call->message_id || split_name(call);
}
