/* resp_input: collects a large Redis request, which arrives over many reads. See resp_input.h.
 *
 * A request is a line "*N" with the number of its words, and for each word a line "$L" and L bytes.
 * This file follows only those lengths, to find where the request ends. It goes on doing so for a
 * request that it has refused, but then keeps none of the bytes. */
#include "resp_input.h"

void resp_input_free(struct resp_input *input, uint64_t *all_bytes)
{
    *all_bytes -= input->text.length;
    text_free(&input->text);
    *input = (struct resp_input){0};
}

/* Refuse the request, and free what was kept of it. `all_bytes` counts the kept bytes of all clients together. */
static void discard(struct resp_input *input, const struct resp_input_limits *limits,
                    const char *reason)
{
    *limits->all_bytes -= input->text.length;
    text_free(&input->text);
    input->refused = reason;
}

/* Append bytes to the request, unless it has been refused, or a limit refuses it now. */
static void keep(struct resp_input *input, const struct resp_input_limits *limits,
                 const uint8_t *at, uint64_t length)
{
    if (input->refused)
        return;
    if (input->text.length + length > limits->request_bytes_max) {
        discard(input, limits, "ERR the request is too large");
        input->exceeded = limits->request_bytes_max;
    } else if (*limits->all_bytes + length > limits->all_bytes_max) {
        discard(input, limits, "ERR too many large requests are under way: try again");
    } else {
        text_add(&input->text, at, (uint32_t)length);
        if (input->text.failed)
            discard(input, limits, "OOM there is no memory for the request");
        else
            *limits->all_bytes += length;
    }
}

/* Parse a complete line that holds the word count or a word's length. */
static void read_line(struct resp_input *input, const struct resp_input_limits *limits)
{
    int64_t number;
    /* The first line counts the words, and there must be at least one. Later lines hold a length,
     * which may be 0. */
    int is_count = input->words == 0;
    uint32_t length = input->line_bytes;
    input->line_bytes = 0;
    uint8_t prefix = is_count ? '*' : '$';
    int64_t least = is_count ? 1 : 0;
    int64_t most = is_count ? WORDS_MAX : WORD_BYTES_MAX;
    /* The digits lie between the prefix and "\r\n". */
    if (length < 4 || input->line[0] != prefix || resp_integer(input->line + 1, length - 3, &number) != 0 ||
        number < least || number > most) {
        input->complete = 1; /* resp_parse says what is wrong. */
        return;
    }
    if (is_count) {
        input->words = (uint32_t)number;
        return;
    }
    input->word_left = (uint64_t)number + 2; /* with its "\r\n" */
    if (number > limits->word_bytes_max && !input->refused) {
        discard(input, limits, "ERR string exceeds maximum allowed size (proto-max-bulk-len)");
        input->exceeded = limits->word_bytes_max;
    }
}

uint64_t resp_input_add(struct resp_input *input, const struct resp_input_limits *limits,
                        const uint8_t *at, uint64_t length)
{
    uint64_t used = 0, kept = 0; /* how many of the bytes have been scanned, and how many passed to `keep` */
    input->begun = 1;
    while (used < length && !input->complete) {
        if (input->word_left) {
            uint64_t count = length - used < input->word_left ? length - used : input->word_left;
            used += count;
            input->word_left -= count;
            if (input->word_left == 0) {
                input->words--;
                if (input->words == 0)
                    input->complete = 1;
            }
            continue;
        }
        uint8_t byte = at[used++];
        input->line[input->line_bytes++] = byte;
        if (byte == '\n')
            read_line(input, limits);
        else if (input->line_bytes == sizeof input->line)
            input->complete = 1; /* The line is too long, which resp_parse reports. */
        if (used - kept > 64 * 1024) { /* so that a limit is noticed in time */
            keep(input, limits, at + kept, used - kept);
            kept = used;
        }
    }
    keep(input, limits, at + kept, used - kept);
    return used;
}
