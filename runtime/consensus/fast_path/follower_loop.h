/* follower_loop: a follower's steady-state loop, in C.
 *
 * The names in backticks are *rings*, queues of messages (*slots*) in shared memory. `receive` and `send` connect to
 * the leader. `persist` and `persisted` connect to the *journal*, the process that writes the disk, and `apply` and
 * `applied` to *logic*, the process that applies the log. A *run* is one stay in C, or several consecutive slots of a
 * ring. Labels such as I4 are invariants in ARCHITECTURE.md.
 *
 * While new entries simply extend the log, a follower's work is arithmetic. Entries from `receive`
 * go to `persist`, are acknowledged on `send` once durable, and go to `apply` once also committed;
 * heartbeats are answered. Only one side owns the state at a time: Python hands it over (`enter` in
 * follower.py), C loops and waits, and Python takes it back (`leave`) as if it had run every
 * iteration itself.
 *
 * Guarantees:
 * - Like Python's, an iteration consumes all of `persisted`, `applied` and `receive`, or nothing.
 *   It is first computed on a copy of the state, which includes checking for room for its output.
 * - What C does not handle stays in its ring, for Python: another term, source or kind of message; entries that do
 *   not begin where the log ends, or whose kind Raft interprets; a run that is too long. So does everything
 *   while an output has no room.
 * - C writes the same bytes to the rings that Python would write.
 * - An acknowledgement is sent once the write with its entries is durable (I4).
 * - No commit index goes to `persist` that exceeds the durable entries, and nothing goes to `apply` that is not
 *   committed and durable (I5, I6).
 * - C never waits for room in a ring (I12).
 *
 * If logic is far behind, Python gives it the entries from before the run. Then C writes nothing to `apply`, and the
 * run ends when there is enough room again.
 *
 * Ticks measure how long the leader has been silent. Python handles the tick that reaches the
 * election timeout, and the election itself.
 */
#ifndef CFFI_CDEF
#pragma once
#include "function_table.h"
#include "raft_messages.h"
#include "wire.h"
#endif

#define FOLLOWER_INPUTS 6
#define FOLLOWER_ENTRIES 4096  /* the most in one run */
#define FOLLOWER_UNFED 512     /* the lower limit when Python feeds logic, since it unpacks each entry */
#define FOLLOWER_WRITES 256    /* the most that the journal has not confirmed */
#define FOLLOWER_REPLIES 256   /* the most acknowledgements that wait for a write */
#define FOLLOWER_DIGESTS_BYTES 16384
#define FOLLOWER_MESSAGES_BYTES 16384 /* the most output to `send` in one iteration */

/* The bit of each input ring in the result of `ready_of`, in the order of `inputs`. */
enum follower_input {
    FOLLOWER_READ = 1, FOLLOWER_PERSISTED = 2, FOLLOWER_APPLIED = 4,
    FOLLOWER_RECEIVE = 8, FOLLOWER_BULK_RECEIVE = 16, FOLLOWER_INGRESS = 32
};

/* Why a run or an iteration ended. */
enum follower_reason {
    FOLLOWER_IDLE = 0,    /* there was no input */
    FOLLOWER_DONE = 1,    /* all input was handled */
    FOLLOWER_DUE = 2,     /* `until_ns` or the election timeout was reached */
    FOLLOWER_OTHER = 3,   /* there is something that Python must do */
    FOLLOWER_FULL = 4,    /* there is no room in a ring, or in `struct follower_loop` */
    FOLLOWER_SIGNAL = 5,
    FOLLOWER_BROKEN = 6,  /* a ring or the doorbell refused; Python gets the error when it uses it */
    FOLLOWER_REFILL = 7   /* `apply` has `refill_bytes` of room, in a run that gives logic nothing */
};

/* A write that the journal has not confirmed, with the log's end and the commit index that it contains. */
struct follower_write { uint64_t handed_bytes, sequence, last, commit; };

/* An acknowledgement up to `index` that waits for the write `sequence`. */
struct follower_reply { uint64_t sequence, index; };

/* The mutable state, named as in raft/core.py. The whole log has been submitted to the journal. */
struct follower_numbers {
    uint64_t last, commit;
    /* The last durable entry; the commit index and number of the last durable write. */
    uint64_t durable, durable_commit, persisted;
    /* The commit index and number of the last write; all bytes written so far. */
    uint64_t given_commit, sequence, handed_bytes;
    uint64_t applying, applied;    /* the last entry that logic may apply, and that it has applied */
    uint64_t digest;               /* the last that logic has reported */
    int64_t deadline_ns;           /* the log time that logic last reported waiting for */
    uint64_t given_bytes;          /* what logic was given, as ../compaction/snapshot_schedule.py counts it */
    uint64_t digests_first;        /* the entry of the first digest in `digests` */
    uint32_t digests_bytes;
    uint32_t elapsed;              /* ticks since the last message of the leader */
    uint32_t entries;              /* the number of entries in `slots` */
    uint32_t write_first, write_count, reply_first, reply_count; /* circular buffer indexes */
};

struct follower_loop {
    /* set once */
    const struct shm_calls *calls;
    struct doorbell *bell;
    struct ring_end *inputs[FOLLOWER_INPUTS];
    struct ring_end *persist, *apply, *send;
    uint64_t persist_bytes, apply_bytes, send_bytes; /* the capacities of the three rings */
    uint64_t run_bytes_max;                          /* the maximum from one input in one iteration */
    uint64_t spin_bytes_max;                           /* after an entry larger than this there is no spinning */
    uint64_t slot_bytes_max;                         /* the longest slot that `persist` and `apply` take */
    uint64_t slots_bytes_max;
    struct message_layout layouts[21];               /* MESSAGE_TAGS */
    uint64_t *commit_count, *applied_count;          /* counters */
    /* set by `enter`; `leave` takes the results back */
    uint64_t id, leader, term, vote;
    uint32_t tag;                                    /* the tag of entries for logic */
    uint64_t first;                                  /* the first entry in `slots` */
    uint64_t refill_bytes;                           /* room in `apply` that ends the run; 0: C gives logic entries */
    int64_t tick_due_ns, tick_ns;
    uint64_t election_timeout;                       /* ticks */
    struct follower_numbers now;
    struct follower_write writes[FOLLOWER_WRITES];
    struct follower_reply replies[FOLLOWER_REPLIES];
    uint64_t iterations;                             /* the iterations of this run that did work */
    /* ENTRY slots, one after the other: those that logic lacked when the run began (unless Python gives them to it),
     * and those that have arrived since. */
    uint8_t *slots;
    uint32_t begins[4097];                           /* where each slot begins: FOLLOWER_ENTRIES, and the next one */
    uint8_t digests[FOLLOWER_DIGESTS_BYTES];
    uint8_t messages[FOLLOWER_MESSAGES_BYTES];
};

/* Run one iteration, including the tick if it is due. Returns a follower_reason. */
int follower_step(struct follower_loop *following, int64_t now_ns);

/* Loop until Python is needed, or until `until_ns`. Returns a follower_reason. */
int follower_run(struct follower_loop *following, int64_t until_ns, int64_t spin_ns);
