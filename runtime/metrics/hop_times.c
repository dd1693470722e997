/* hop_times: finds the log entry to which a run of slots belongs. hop_times.h has the terms, and runtime/protocol the
 * layouts of the slots. */
#include "hop_times.h"

#include "wire.h"

/* Return the 64-bit field at offset `at`, or 0 if the slot is too short. */
static uint64_t number_at(const uint8_t *slot, uint32_t at) { return wire_length(slot) < at + 8 ? 0 : wire_u64(slot + at); }

/* Return the index that a Raft message acknowledges, or that of the last entry it carries; 0 for any other message. */
static uint64_t index_in_message(const uint8_t *slot)
{
    uint64_t index = 0, length = wire_length(slot), size;
    if (wire_u16(slot + WIRE_TAG_AT) == RAFT_APPEND_REPLY)
        return number_at(slot, RAFT_REPLY_SUCCESS_AT) ? number_at(slot, RAFT_REPLY_INDEX_AT) : 0;
    for (uint64_t at = RAFT_APPEND_BYTES; wire_u16(slot + WIRE_TAG_AT) == RAFT_APPEND && at < length; at += size) {
        if (!(size = wire_slot_bytes(slot + at, length - at)))
            break;
        index = number_at(slot + at, WIRE_ENTRY_INDEX_AT);
    }
    return index;
}

uint64_t hop_number(const uint8_t *run, uint64_t bytes, uint64_t before)
{
    uint64_t highest = 0;
    for (const uint8_t *slot = run; slot < run + bytes; slot += wire_padded(wire_length(slot))) {
        uint16_t type = wire_type(slot);
        if (type == WIRE_COMMAND || type == WIRE_OPEN || type == WIRE_CLOSE)
            return before + 1;
        uint64_t index = type == WIRE_REPLY          ? number_at(slot, WIRE_REPLY_INDEX_AT)
                         : type == WIRE_ENTRY        ? number_at(slot, WIRE_ENTRY_INDEX_AT)
                         : type == WIRE_RAFT_MESSAGE ? index_in_message(slot)
                                                     : 0;
        if (index > highest)
            highest = index;
    }
    return highest;
}
