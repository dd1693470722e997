/* Reads from the timer of an effect what its deadline stands for. pending_effects.py has the fields of its body. */
#include "msgpack_reader.h"
#include "timer_table.h"

/* Whether the next value is this text. The reader is a copy, so the caller's does not advance. */
static int is_text(struct reader reader, const char *text)
{
    uint64_t length;
    const uint8_t *head = next(&reader, 1);
    const uint8_t *found = head ? next_str(&reader, *head, &length) : NULL;
    return found && length == strlen(text) && !memcmp(found, text, (size_t)length);
}

static uint64_t number_or_zero(struct reader reader)
{
    uint64_t number;
    const uint8_t *head = next(&reader, 1);
    return head && next_int(&reader, *head, &number) ? number : 0;
}

int ends_lease_or_backoff(const struct timer *timer)
{
    const uint8_t *body = timer->bytes + timer->key_bytes;
    struct reader reader = {body, body + timer->body_bytes};
    uint64_t fields, give_up_ns = 0;
    int is_backoff = 0;
    if (!begin_map(&reader, &fields))
        return 0;
    for (; fields; fields--) {
        struct reader name = reader;
        if (!skip_value(&reader))
            return 0;
        if (is_text(name, "give_up_ns")) {
            give_up_ns = number_or_zero(reader);
        } else if (is_text(name, "phase")) {
            if (is_text(reader, "running"))
                return 1;
            is_backoff = is_text(reader, "paused");
        }
        if (!skip_value(&reader))
            return 0;
    }
    return is_backoff && timer->deadline_ns < give_up_ns;
}
