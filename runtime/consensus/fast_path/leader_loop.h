/* leader_loop: a leader's steady-state loop, in C.
 *
 * The names in backticks are *rings*, queues of messages (*slots*) in shared memory. `ingress` brings clients'
 * requests, and `send` and `receive` connect to the peers. `persist` and `persisted` connect to the *journal*, the
 * process that writes the disk, and `apply` and `applied` to *logic*, the process that applies the log. Labels such as
 * I4 are invariants in ARCHITECTURE.md.
 *
 * While nothing changes in its term, a leader handles a batch by arithmetic. Commands from `ingress` become an entry,
 * which goes to `persist`, and to `send` once for each peer that was sent all entries before it. The journal's reports
 * on `persisted` and the peers' answers on `receive` raise the commit index, by majority. Entries that are committed
 * and durable go to `apply`, and logic confirms them on `applied`. Each run of queries starts a round of heartbeats,
 * and follows the entries before it to `apply` once a majority has answered that round or a later one. Among nearby
 * replicas, when logic has run a batch of a job and *offers* the next batch (../job_batches.py), that becomes the next
 * entry, unless clients are waiting.
 *
 * Only one side owns the state at a time: Python copies it to `struct leader_loop` (`enter` in
 * leader.py), C loops and waits, and Python takes it back (`leave`) as if it had run every
 * iteration itself.
 *
 * Guarantees:
 * - An iteration is all or nothing: C checks every ring first. A slot of another type, an unexpected number, a full
 *   ring, more work than may be admitted, or a timer that is due is left to Python.
 * - C writes the same bytes to the rings that Python would write.
 * - Nothing goes to `apply` that is not committed and durable (I4, I5), and no commit index goes to `persist` that
 *   exceeds the durable entries (I6).
 * - No query goes to `apply` on the strength of a heartbeat that was sent before it arrived.
 * - C never waits for room in a ring (I12).
 *
 * C handles a tick if it only sends heartbeats and a quorum has replied. Python does everything
 * else, including housekeeping.
 */
#ifndef CFFI_CDEF
#pragma once
#include "leader_state.h"
#endif

/* Why a run ended. */
enum leader_reason {
    LEADER_DUE = 1,           /* `until_ns` has come, or a timer or tick is due that Python must handle */
    LEADER_OTHER = 2,         /* there is something else that Python must do */
    LEADER_FULL = 3,          /* there is no room in a ring, or in `struct leader_loop` */
    LEADER_SIGNAL = 4,
    LEADER_BROKEN = 5         /* a ring or the doorbell failed in the middle of an iteration */
};

/* Loop until Python is needed, or until `until_ns`. Returns a leader_reason. */
int leader_run(struct leader_loop *l, int64_t until_ns, int64_t spin_ns);
