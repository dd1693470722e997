/* resp_lift: converts replies from RESP2 to RESP3, two versions of Redis's wire protocol. See
 * resp_lift.h.
 *
 * Only three things differ: nil, the replies that become maps, and those that become arrays of pairs. The last two are
 * a reply's *shape*. `commands` has the commands that the replies are for, each *packed* as a msgpack array of its
 * words, and `lift->asked` is the offset of the next one. A transaction is packed as "EXEC count", followed by that many
 * commands.
 *
 * The replies may be cut anywhere, so this is a state machine. A reply's shape depends on its
 * command, so the machine steps through the commands as well. `open` counts the values that the
 * current reply still lacks: an array adds its length, and each value subtracts one. At 0, the next
 * reply begins. */
#include "resp_lift.h"

int64_t packed_command(const uint8_t *at, uint64_t available, int64_t *transaction)
{
    uint32_t words, head, length;
    int is_exec = 0;
    *transaction = 0;
    if (unpack_array(at, available, &words, &head) != 0)
        return -1;
    uint64_t used = head;
    for (uint32_t i = 0; i < words; i++) {
        if (unpack_binary(at + used, available - used, &length, &head) != 0)
            return -1;
        const uint8_t *word = at + used + head;
        if (i == 1 && is_exec && resp_integer(word, length, transaction) != 0)
            return -1;
        if (i == 0)
            is_exec = length == 4 && memcmp(word, "EXEC", 4) == 0;
        used += head + length;
    }
    return (int64_t)used;
}

/* The shape of the reply to this packed command. Its name is in upper case. */
static enum resp_shape shape_of(const uint8_t *command, int64_t bytes)
{
    /* These are the msgpack prefixes of the commands: an array's head, and the name as a binary. 0x9N begins
     * an array of N words, and HRANDFIELD has four words only with WITHVALUES. */
    if (bytes > 10 && memcmp(command, "\x92\xc4\x07HGETALL", 10) == 0)
        return SHAPE_MAP;
    if (bytes > 13 && memcmp(command, "\x94\xc4\x0aHRANDFIELD", 13) == 0)
        return SHAPE_PAIRS;
    /* The number of LCS's arguments varies, so skip the array's head. Its reply is an array only with IDX. */
    if (bytes > 6 && memcmp(command + 1, "\xc4\x03LCS", 5) == 0)
        return SHAPE_MAP;
    return SHAPE_PLAIN;
}

/* Take the next command, and prepare for its reply. Without `commands`, the reply is plain. Returns 0 or -1. */
static int begin_reply(struct resp_lift *lift, const struct text *commands)
{
    lift->shape = SHAPE_PLAIN;
    lift->pairs = lift->transaction = 0;
    lift->open = 1;
    if (!commands)
        return 0;
    const uint8_t *command = commands->at + lift->asked;
    int64_t bytes = packed_command(command, commands->length - lift->asked,
                                   &lift->transaction_count);
    if (bytes < 0)
        return -1;
    lift->shape = (uint8_t)shape_of(command, bytes);
    lift->transaction = bytes > 6 && memcmp(command + 1, "\xc4\x04" "EXEC", 6) == 0;
    lift->asked += (uint32_t)bytes;
    return 0;
}

/* EXEC was not executed: its commands have no replies. */
static void skip_transaction(struct resp_lift *lift, const struct text *commands)
{
    int64_t ignored;
    for (int64_t count = lift->transaction_count; count > 0; count--) {
        int64_t bytes = packed_command(commands->at + lift->asked, commands->length - lift->asked,
                                       &ignored);
        lift->asked += bytes > 0 ? (uint32_t)bytes : 0;
    }
}

/* Convert a complete line that begins a string or an array, and holds its length. A negative length
 * is nil. */
static int write_head(struct resp_lift *lift, struct text *to, const struct text *commands)
{
    int64_t number;
    uint8_t kind = lift->line[0];
    uint32_t length = lift->line_bytes;
    lift->line_bytes = 0;
    /* The line is the kind ('$' for a string, '*' for an array), the digits, and "\r\n". */
    if (length < 4 || resp_integer(lift->line + 1, length - 3, &number) != 0)
        return -1;
    lift->open--;
    if (number < 0) {
        text_add(to, "_\r\n", 3);
        if (lift->transaction)
            skip_transaction(lift, commands);
        return 0;
    }
    if (kind == '$') {
        text_add(to, lift->line, length);
        lift->raw_left = (uint64_t)number + 2;
        return 0;
    }
    if (lift->shape == SHAPE_MAP && number % 2 == 0) {
        text_print(to, "%%%lld\r\n", (long long)number / 2);
    } else if (lift->shape == SHAPE_PAIRS) {
        text_print(to, "*%lld\r\n", (long long)number / 2);
        lift->pairs = 1;
    } else {
        text_add(to, lift->line, length);
    }
    lift->shape = SHAPE_PLAIN; /* for the arrays within */
    /* The items of EXEC's reply count as replies of their own, since each has its own command. */
    if (!lift->transaction)
        lift->open += (uint64_t)number;
    return 0;
}

/* Each pass of the loop is in one of three states:
 *
 * - `raw_left` or `in_line`: the rest of a bulk string, or of a one-line reply, is copied
 *   unchanged.
 * - `line_bytes` is 0: a value begins, and with it perhaps a reply or a pair.
 * - Otherwise the head of a string or an array is collected in `line`, for `write_head`. */
int resp_lift_add(struct resp_lift *lift, struct text *to, const struct text *commands,
                  const uint8_t *at, uint64_t length)
{
    while (length) {
        if (lift->raw_left || lift->in_line) {
            uint64_t count = lift->raw_left < length ? lift->raw_left : length;
            if (lift->in_line) {
                const uint8_t *end = memchr(at, '\n', length);
                count = end ? (uint64_t)(end - at) + 1 : length;
                lift->in_line = !end;
            } else {
                lift->raw_left -= count;
            }
            text_add(to, at, (uint32_t)count);
            at += count;
            length -= count;
            continue;
        }
        if (!lift->line_bytes) {
            if (!lift->open && begin_reply(lift, commands) != 0)
                return -1;
            /* An even number of values is left before the first item of each pair. */
            if (lift->pairs && lift->open % 2 == 0)
                text_add(to, "*2\r\n", 4);
            if (*at != '$' && *at != '*') {
                lift->open--;
                lift->in_line = 1;
                continue;
            }
        }
        if (lift->line_bytes == sizeof lift->line)
            return -1;
        uint8_t byte = *at++;
        length--;
        lift->line[lift->line_bytes++] = byte;
        if (byte == '\n' && write_head(lift, to, commands) != 0)
            return -1;
    }
    return 0;
}
