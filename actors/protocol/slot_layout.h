/* The heads of the commands, replies and events that the machine reads and writes, as laid out in memory. The bytes of
 * one such message are a *slot*. slot_layout.py explains the fields.
 *
 * All numbers are little-endian, as are the CPUs on which leftfold runs. Slots are copied into these structs and
 * never accessed in place, so their alignment does not matter. The key and the body follow each head.
 */
#pragma once
#include <stdint.h>

enum {
    COMMAND_BYTES = 40,
    REPLY_BYTES = 48,
    EVENT_BYTES = 40,
    SESSION_ID_BYTES = 16,
    SMALL_SLOT_BYTES_MAX = 64 << 10, /* no reply was longer before cluster version 13 */
    ARGUMENTS_BYTES_MAX = 256 << 10, /* MESSAGE_BYTES_MAX of limits.py */
    TYPE_COMMAND = 3,
    TYPE_QUERY = 5,
    TYPE_REPLY = 17,
    TYPE_ANSWER = 18,
    TYPE_EVENT = 19,
};

enum status {
    STATUS_OK = 0,
    STATUS_REJECTED = 1,
    STATUS_FAILED = 2,
    STATUS_OUT_OF_ORDER = 4,
    STATUS_SESSION_EXPIRED = 5,
    STATUS_UNKNOWN_MESSAGE = 6,
    STATUS_BAD_REQUEST = 7,
    STATUS_WINDOW_EXCEEDED = 8,
    STATUS_ANSWER_FORGOTTEN = 11,
    STATUS_REPLY_TOO_LARGE = 12,
    STATUS_SKIPPED = 13,
    STATUSES = 16,
};

/* The head of a COMMAND or a QUERY. */
struct command {
    uint32_t length;
    uint16_t type, tag; /* tag: message id */
    uint8_t session[SESSION_ID_BYTES];
    uint64_t request;
    uint32_t unanswered;
    uint16_t key_length, version;
};

/* The field `unanswered` of a COMMAND or a QUERY:
 *
 *      31    30   29        16 15             0
 *   +------+----+-------------+----------------+
 *   | flag |  1 | which build |     number     |   with a stamp (withdrawn_methods.py), which is bits 30 to 16
 *   +------+----+-------------+----------------+
 *   | flag |  0 |            number            |   without one
 *   +------+----+------------------------------+
 *
 *            flag             number
 *   COMMAND  WITHOUT_CALLER   how many of the session's commands are unanswered, including this one
 *   QUERY    CALLER_FOLLOWS   the length of the caller's name, which follows the body
 *
 * A web server adds the *stamp*, which says by which build it has judged the method to be exposed.
 */
#define FLAG_BIT 0x80000000u
#define CALLER_FOLLOWS FLAG_BIT
#define STAMPED 0x40000000u
#define STAMP_BITS 0x7FFF0000u

struct unanswered {
    int has_flag;
    uint32_t stamp, number;
};

/* Split a request's field `unanswered`. A cluster version that does not know the flag or the stamp takes their bits
 * for a part of the number. */
static inline struct unanswered unanswered_in(const struct command *request, int knows_flag, int knows_stamp)
{
    uint32_t bits = request->unanswered;
    uint32_t flag = knows_flag ? bits & FLAG_BIT : 0;
    uint32_t stamp = knows_stamp && (bits & STAMPED) ? bits & STAMP_BITS : 0;
    return (struct unanswered){.has_flag = flag != 0, .stamp = stamp, .number = bits & ~(flag | stamp)};
}

static inline uint32_t stamp_in(const struct command *query) { return unanswered_in(query, 1, 1).stamp; }

static inline uint32_t caller_bytes_in(const struct command *query)
{
    struct unanswered field = unanswered_in(query, 1, 1);
    return field.has_flag ? field.number : 0;
}

struct reply {
    uint32_t length;
    uint16_t type, tag;
    uint8_t session[SESSION_ID_BYTES];
    uint64_t request, index;
    uint32_t ordinal;
    uint16_t status, version; /* of the reply's message */
};

struct event {
    uint32_t length;
    uint16_t type, tag;
    uint64_t index;
    uint32_t ordinal, number;
    uint16_t actor_type, key_length;
    uint16_t version;         /* of the event's message */
    uint16_t audience_length; /* of what follows the body; 0: the event is public */
    int64_t time_ns;
};

_Static_assert(sizeof(struct command) == COMMAND_BYTES, "as in slot_layout.py");
_Static_assert(sizeof(struct reply) == REPLY_BYTES, "as in slot_layout.py");
_Static_assert(sizeof(struct event) == EVENT_BYTES, "as in slot_layout.py");
_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "slots are little-endian");
