/* Tells what the deadline of an effect's timer stands for.
 *
 * A pending effect is stored as a timer whose body is a `PendingEffect` (pending_effects.py). Its deadline is the
 * end of a worker's lease, the end of a pause before the next attempt, or the time at which the effect is given up.
 * The first two run no method of the app, and so wait in a heap of their own. This file reads the two fields that
 * tell, straight from the msgpack.
 */
#include "msgpack_reader.h"
#include "timer_table.h"

/* Return whether the next value is this text. The reader is passed by value, so the caller's does not advance. */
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
