/* Computes the *rank* of a tuple key: bytes that sort as the tuples do.
 *
 * A tuple key is stored as JSON, whose bytes do not sort: `[10]` comes before `[9]`. In the rank, an integer has its
 * sortable encoding, and a string is TEXT_PART, its text, and two zero bytes.
 *
 * This repeats `rank_of_parts` in keys.py for integers of up to 18 digits and for strings without escapes. A test
 * compares the two.
 */
#include "sorted_entries.h"

#include <string.h>

enum { DIGITS_MAX = 18 };

size_t rank_of_parts(const uint8_t *key, size_t length, uint8_t *rank)
{
    const uint8_t *at = key + 1, *end = key + length;
    uint8_t *next = rank;
    if (length < 3 || key[0] != '[' || end[-1] != ']')
        return 0;
    for (; at < end; at++) {
        if (*at == '"') {
            const uint8_t *quote = memchr(at + 1, '"', (size_t)(end - at - 1));
            size_t bytes = quote ? (size_t)(quote - at - 1) : 0;
            if (!quote || memchr(at + 1, '\\', bytes))
                return 0;
            *next++ = TEXT_PART;
            memcpy(next, at + 1, bytes);
            next += bytes + 2;
            next[-2] = next[-1] = 0;
            at = quote + 1;
        } else {
            int is_negative = *at == '-', digits = 0;
            int64_t number = 0;
            for (at += is_negative; *at >= '0' && *at <= '9' && digits < DIGITS_MAX; at++, digits++)
                number = number * 10 + (*at - '0');
            if (!digits)
                return 0;
            next += encode_integer(is_negative ? -number : number, next);
        }
        if (*at != (at + 1 == end ? ']' : ','))
            return 0;
    }
    return (size_t)(next - rank);
}
