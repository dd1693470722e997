/* leader_peers: the part of a leader's fast path that sends to peers and handles their replies.
 *
 * The *fast path* is the leader's main loop in C (leader_loop.h). A *run* is several consecutive
 * messages in the ring `receive`, which brings the peers' messages. */
#ifndef CFFI_CDEF
#pragma once
#include "leader_state.h"

/* Whether C can handle all messages of a run from `receive`. Changes nothing. */
int leader_messages_qualify(struct leader_loop *l, const uint8_t *run, uint64_t bytes);

/* Handle the messages. Returns whether something was sent. */
int leader_take_messages(struct leader_loop *l, const uint8_t *run, uint64_t bytes);

/* Whether the next tick would do no more than send heartbeats. */
int leader_tick_is_quiet(const struct leader_loop *l);

/* Do the tick. Returns whether something was sent. */
int leader_tick(struct leader_loop *l);

/* Start the next round of heartbeats, which confirms the queries that have arrived so far. */
void leader_start_round(struct leader_loop *l);

/* Whether a majority of the voters, this replica included, has answered this round or a later one. */
int leader_is_confirmed(const struct leader_loop *l, uint64_t round);

/* Send the newest entry to each peer that was sent all entries before it. */
void leader_replicate(struct leader_loop *l);

/* Raise the commit index to the last entry that a majority of the voters has, this replica included, as
 * `_advance_commit` of raft/core.py does. */
void leader_advance_commit(struct leader_loop *l);
#endif
