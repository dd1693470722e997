/* leader_state: the state of a leader's fast path (leader_loop.h).
 *
 * leader.py writes the struct when a run in C begins, and reads it when the run ends. The sizes of arrays are numbers,
 * with the constant's name in a comment, since cffi evaluates no expressions.
 *
 * A *run* is one stay in C, or several consecutive messages (*slots*) of a ring. *Logic* is the process that applies
 * the log, and the *journal* the one that writes it to disk. To *feed* logic is to give it committed entries.
 */
#ifndef CFFI_CDEF
#pragma once
#include "function_table.h"
#include "group_commit.h"
#include "wire.h"
#include "work_ahead.h"
#endif

enum {
    LEADER_ENTRIES = 4096,    /* the maximum per run */
    LEADER_WRITES = 1024,     /* the maximum of unconfirmed writes */
    LEADER_REACHED = 1024,
    LEADER_READS = 256,       /* the maximum of runs of queries that wait */
    LEADER_READ_LAG_NS = 100000000, /* how much older than a read the time that it sees may be */
    LEADER_INPUTS = 6,
    LEADER_PEERS = 8,
    LEADER_OFFER_BYTES = 1024, /* the maximum size of a JOBS slot */
    LEADER_FLIGHTS = 1024     /* the maximum of unanswered messages per peer */
};

/* The bit of each input ring in the result of `ready_of`, in the order of `inputs`. */
enum leader_input {
    LEADER_READ = 1, LEADER_PERSISTED = 2, LEADER_APPLIED = 4,
    LEADER_RECEIVE = 8, LEADER_BULK_RECEIVE = 16, LEADER_INGRESS = 32
};

/* An entry of this run, or one that was in flight when it began. */
struct leader_entry {
    uint64_t since_ns;         /* the time of its proposal */
    uint64_t at;               /* the offset of its ENTRY slot in `slots` */
    uint32_t body_bytes;
    uint32_t count;            /* the number of its commands; 0: no client waits for it */
};

/* A write that the journal has not confirmed, with the log's end and the commit index that it contains. */
struct leader_write { uint64_t handed_bytes, sequence, last, commit; };

/* The entries up to `through` became durable at `now_ns`; recorded in the histograms when the next ones are applied. */
struct leader_reached { uint64_t through, now_ns; };

/* A run of queries that waits until a quorum has answered the heartbeat `round`, and logic has the entry `index`. */
struct leader_read { uint64_t context, index, round, bytes; };

/* An AppendEntries that a peer has not answered: its last entry, and the size of its bodies. */
struct leader_flight { uint64_t last, bytes; };

/* The progress of another replica, as in raft/progress.py. One that does not keep up is sent no entries by C; its
 * `match` still counts for the majority. */
struct leader_peer {
    uint64_t id;
    uint32_t votes;
    uint32_t keeps_up;         /* whether it had been sent the whole log when the run began */
    uint32_t active, spoken;   /* whether it has answered since the last check of the majority; ever in this term */
    uint64_t silent_ticks;
    uint64_t match, next, round;
    uint64_t flight_first, flight_count, flight_bytes;
    struct leader_flight flights[1024]; /* LEADER_FLIGHTS, a circular buffer from flight_first on */
};

struct leader_loop {
    /* set once */
    const struct shm_calls *calls;
    struct doorbell *bell;
    struct ring_end *inputs[6];            /* LEADER_INPUTS */
    struct ring_end *persist, *apply, *send;
    uint64_t persist_bytes, apply_bytes, send_bytes; /* the capacities of the three rings */
    uint64_t frame_bytes_max;              /* the room that must be free for an entry, and for queries */
    uint64_t entry_bytes_max, entry_count_max;
    uint64_t spin_bytes_max;                 /* after an entry larger than this there is no spinning */
    uint64_t gathered_bytes;               /* GATHERED_BYTES of runtime/consensus/admission/ingress_split.py */
    uint64_t behind_max, behind_bytes_max; /* BEHIND_ENTRIES_MAX and BEHIND_BYTES_MAX of the same file */
    uint64_t in_flight_max, unapplied_max, unapplied_bytes_max;
    uint64_t waiting_bytes_max;            /* the limit for the queries that wait, in C or in Python */
    uint64_t slots_bytes_max, queries_bytes_max, digests_bytes_max, peer_digests_bytes_max;
    uint8_t *slots, *queries, *digests, *peer_digests;
    uint64_t *commands_count, *entries_count, *commit_count, *applied_count; /* counters */
    uint64_t *entry_bytes, *durable_ns, *applied_ns;                         /* histograms */
    uint64_t *durable_times, *applied_times; /* tables of runtime/metrics/entry_times.py, or NULL */
    uint64_t times_rows;
    struct work_ahead *ahead;              /* shared with Python; NULL: everything is admitted */
    uint32_t groups_commits;               /* whether `group` may delay an entry */
    /* kept from one run to the next */
    struct group_commit group;
    /* set by `enter`; `leave` takes the results back */
    uint64_t id, term;
    int64_t log_ns, monotonic_ns;          /* a log time, and the clock at that moment */
    uint64_t log_halvings;                 /* 1 while log time runs at half speed (runtime/replica/clock.py), else 0 */
    uint64_t first, last;                  /* the entries in `entries`; `first` was not applied when the run began */
    int64_t last_time_ns;
    int64_t read_time_ns;                  /* the log time that reads need, as ../read_times.py has announced it */
    /* The last entry that is synced, committed, allowed for logic, applied, fed. */
    uint64_t durable, commit, applying, applied, fed;
    uint64_t durable_commit, given_commit; /* the commit index in the last durable write, and in the last write */
    uint64_t sequence, persisted;          /* the numbers of the last write, and of the last durable one */
    uint64_t handed_bytes;                 /* all bytes that were written to `persist` so far */
    uint64_t unfed_bytes, unapplied_bytes;
    uint64_t undurable, undurable_count;   /* the first entry not recorded as durable; client entries from there */
    uint64_t write_first, write_count, reached_count;
    uint64_t digest;                       /* the last that logic has reported */
    int64_t deadline_ns, timer_due_ns;     /* the log time that logic waits for, or -1; and when that is by the clock */
    uint64_t time_entry; /* the last TIME entry for timers; `deadline_ns` is stale until it is applied */
    const struct timer_outlook *timers;    /* NULL: requests need not follow timers */
    uint64_t job_entry;                    /* the only batch of jobs in flight; 0 leaves the next one to Python */
    uint64_t job_allowance_ns;             /* `allowance_ns` of ../job_batches.py */
    uint64_t commands_left;                /* memory is measured before more commands than these are taken, */
    uint64_t spent_ns_max;                 /* and once logic's `spent_ns` is beyond this (../admission/memory_room.py) */
    uint32_t records_outputs;              /* whether each entry records the digest of the outputs */
    uint32_t repeats;                      /* whether each write ends with the hard state */
    uint32_t has_subscribers;              /* if there is one, C takes further subscriptions like queries */
    uint64_t flights_max, flight_bytes_max; /* limits for the messages to one peer that are not answered */
    uint64_t peers_count, majority;        /* how many voters are a majority, with this replica */
    int64_t tick_due_ns, tick_ns;
    uint64_t heartbeat_ticks, election_ticks;
    uint64_t heartbeat_elapsed, election_elapsed; /* ticks */
    uint64_t awaited, awaited_ticks;       /* the entry that must be durable by the next tick; how long it is overdue */
    uint64_t round;                        /* the number of the last round of reads, which heartbeats carry */
    uint64_t next_context;                 /* of the next run of queries, as ../queries.py numbers them */
    uint64_t read_count, queries_bytes;    /* what waits in `reads`, and its slots in `queries`, oldest first */
    /* of one run */
    uint64_t slots_bytes;
    uint64_t unwritten_at, unwritten_bytes; /* the part of `slots` that `persist` had no room for */
    uint64_t given_bytes;                  /* what logic was given, as ../compaction/snapshot_schedule.py counts it */
    uint64_t confirmed_count;              /* how many of `reads` wait only for room in `apply` */
    uint64_t digests_first, digests_bytes;
    uint64_t peer_digests_bytes;           /* the size of the DIGESTS messages of peers */
    uint64_t dropped;                      /* the number of messages that `send` had no room for */
    uint64_t iterations;
    uint64_t offer_bytes;                  /* the length of `offer`; 0 if this run has proposed no batch of jobs */
    uint8_t offer[1024];                  /* LEADER_OFFER_BYTES; the JOBS slot that has become `job_entry` */
    struct leader_peer peers[8];          /* LEADER_PEERS */
    struct leader_entry entries[4096];    /* LEADER_ENTRIES; entry `index` is at `index - first` */
    struct leader_write writes[1024];     /* LEADER_WRITES, a circular buffer from write_first on */
    struct leader_reached reached[1024];  /* LEADER_REACHED */
    struct leader_read reads[256];        /* LEADER_READS */
};

#ifndef CFFI_CDEF
static inline struct leader_entry *leader_entry(struct leader_loop *l, uint64_t index)
{
    return &l->entries[index - l->first];
}
#endif
