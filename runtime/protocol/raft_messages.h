/* raft_messages: check that a slot is a well-formed message between two replicas, without decoding.
 *
 * The C of the gateway and of consensus uses this on what arrives from peers. A *slot* is one
 * message: a header with length, type and tag, and then its fields.
 *
 * This never accepts a slot that `check` in raft_messages.py refuses. The layouts of the messages
 * are defined there; its `set_layouts` copies them into an array of MESSAGE_TAGS elements that the
 * caller owns.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#endif

/* The layout of one kind of message; its index in the array is the message's tag. A message has
 * `numbers` 64-bit fields, of which the last `flags` are 0 or 1, and then a `tail` (enum
 * message_tail). `numbers` is 0 if no message has this tag. */
struct message_layout { uint8_t numbers, flags, tail; };
enum message_tail { MESSAGE_NO_TAIL = 0, MESSAGE_ENTRIES = 1, MESSAGE_BYTES = 2 };

enum { MESSAGE_TAGS = 21 };

/* Return 1 if a slot, without its padding, is a well-formed message from `source` to `target`. */
int raft_message_is_valid(const struct message_layout *layouts, const uint8_t *slot, uint64_t bytes,
                        uint64_t source, uint64_t target);
