/* raft_messages: validates a message from another replica, which may hold any bytes. raft_messages.h describes the
 * layouts, and raft_messages.py defines them. */
#include "raft_messages.h"

#include "wire.h"

/* The positions among a message's numbers. Only AppendEntries has PREV_INDEX. */
enum { TARGET, SOURCE, TERM, PREV_INDEX };

static const uint64_t NUMBER_MAX = (UINT64_C(1) << 62) - 1;

/* Check that the entries' indexes follow `index` without a gap, and that all unused bytes are 0. */
static int entries_are_valid(const uint8_t *run, uint64_t bytes, uint64_t index)
{
    for (uint64_t at = 0, end; at < bytes; at = end) {
        const uint8_t *entry = run + at;
        if (bytes - at < WIRE_ENTRY_BYTES)
            return 0;
        uint64_t length = wire_u32(entry);
        end = at + ((length + 7) & ~UINT64_C(7));
        if (wire_u16(entry + WIRE_TYPE_AT) != WIRE_ENTRY || length < WIRE_ENTRY_BYTES || end > bytes)
            return 0;
        if (wire_u64(entry + WIRE_ENTRY_INDEX_AT) != ++index || wire_u64(entry + WIRE_ENTRY_TERM_AT) > NUMBER_MAX)
            return 0;
        if (wire_u16(entry + WIRE_TAG_AT))
            return 0;
        for (uint64_t padding = at + length; padding < end; padding++)
            if (run[padding])
                return 0;
    }
    return 1;
}

int raft_message_is_valid(const struct message_layout *layouts, const uint8_t *slot, uint64_t bytes,
                        uint64_t source, uint64_t target)
{
    if (bytes < WIRE_HEADER_BYTES || wire_length(slot) != bytes ||
        wire_type(slot) != WIRE_RAFT_MESSAGE)
        return 0;
    uint16_t tag = wire_u16(slot + WIRE_TAG_AT);
    if (tag >= MESSAGE_TAGS || !layouts[tag].numbers)
        return 0;
    const struct message_layout *layout = &layouts[tag];
    const uint8_t *numbers = slot + WIRE_HEADER_BYTES;
    uint64_t fixed = WIRE_HEADER_BYTES + 8 * (uint64_t)layout->numbers;
    if (bytes < fixed || (bytes > fixed && layout->tail == MESSAGE_NO_TAIL))
        return 0;
    for (uint32_t at = 0; at < layout->numbers; at++) {
        uint64_t maximum = at + layout->flags >= layout->numbers ? 1 : NUMBER_MAX;
        if (wire_u64(numbers + 8 * at) > maximum)
            return 0;
    }
    if (wire_u64(numbers + 8 * SOURCE) != source || wire_u64(numbers + 8 * TARGET) != target)
        return 0;
    return layout->tail != MESSAGE_ENTRIES ||
           entries_are_valid(slot + fixed, bytes - fixed, wire_u64(numbers + 8 * PREV_INDEX));
}
