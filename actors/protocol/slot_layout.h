/* The slots that the machine reads and writes, as laid out in memory; slot_layout.py explains them.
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

#define CALLER_FOLLOWS 0x80000000u
#define WITHOUT_CALLER 0x80000000u
#define STAMPED 0x40000000u
#define STAMP_BITS 0x7FFF0000u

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

struct command {
    uint32_t length;
    uint16_t type, tag; /* tag: message id */
    uint8_t session[SESSION_ID_BYTES];
    uint64_t request;
    uint32_t unanswered;
    uint16_t key_length, version;
};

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
