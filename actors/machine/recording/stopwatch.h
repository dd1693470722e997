/* stopwatch: divides the time of the machine's thread among its methods and its other activities.
 *
 * Each method and each activity, such as being idle, has a *row* of totals, which the metrics read. The stopwatch is
 * always running for exactly one row, so the rows add up to the time that has passed. A call lasts until the next call
 * or activity begins, which includes its guard, its hooks, its commit and the encoding of its reply.
 *
 * A *lap* is the time between two readings of the precise clock. A reading costs a tenth of a quick command, so
 * consecutive calls of one quick method share a lap, and only the coarse clock is read between them. That clock's next
 * tick ends the lap. So a call of several milliseconds is always the last of its lap, and is reported for it.
 *
 * What the clocks say reaches no actor and no state (I3 and I7 in ARCHITECTURE.md). A stopwatch that is given no
 * memory for the rows measures nothing.
 */
#pragma once
#include "conversions.h"

/* The first rows. Keep them in the order of `Activity` in activities.py, which describes them. */
enum activity {
    ACTIVITY_IDLE, ACTIVITY_OVERHEAD, ACTIVITY_SYSTEM, ACTIVITY_TIMERS, ACTIVITY_GARBAGE, ACTIVITY_FORK, ACTIVITY_RELEASE,
    ACTIVITY_RESTORE, ACTIVITY_OUTPUT, ACTIVITIES
};

/* `TimeRow` of activities.py. Other processes may read it at any time. */
struct time_row {
    uint64_t id, calls, spent_ns, max_ns, live_ns, slow_calls, running_since_ns, recent_ns, answer_bytes;
};

enum { NAME_BYTES_MAX = 96, ADVICE_BYTES_MAX = 256, SLOW_LAPS_MAX = 32, QUICK_NS = 2000 };

/* The hidden work of a call. Keep them in the order of `Cost` in protocol/hidden_costs.py, which describes them. */
enum cost { COST_VISITED_OBJECTS, COST_NEW_CLASSES, COST_DEEP_KEYS, COST_COMPARED_BYTES, COST_MOVED_KEYS, COST_SLOW_POPS, COSTS };

/* What has been counted since the last lap ended. */
extern uint64_t running_costs[COSTS];

/* A call, as the report of a slow one describes it. The actor's key and the caller are cut to NAME_BYTES_MAX. */
struct timed_call {
    size_t row, key_bytes, caller_bytes;
    int is_live; /* whether it is a live query */
    /* Its position in the log, the size of its answer, and how many actors its lookups have scanned. */
    uint64_t index, ordinal, answer_bytes, scanned;
    uint64_t costs[COSTS];
    char key[NAME_BYTES_MAX], caller[NAME_BYTES_MAX];
    char scan_advice[ADVICE_BYTES_MAX]; /* if it has scanned */
};

/* `SlowLap` of activities.py. */
struct slow_lap {
    struct timed_call call;
    uint64_t began_ns, took_ns, cpu_ns, burst_calls, burst_calls_ns;
    int is_ongoing;
};

/* A time in which the thread has hardly been idle. It holds up clients as one slow call does. */
struct burst {
    struct slow_lap so_far; /* with a long call of the row that has taken the most time */
    /* The burst's serial number, the length of that call's lap, and the thread's CPU time when the burst began. */
    uint64_t number, example_ns, cpu_before_ns;
    uint64_t pause_left_ns; /* how much idle time would end it */
    uint64_t report_ns; /* the length at which it is next reported while it lasts */
    struct burst_share { uint64_t number, calls, spent_ns; } *shares; /* by row; stale unless `number` is the burst's */
};

struct stopwatch {
    PyObject_HEAD
    Py_buffer words, position; /* the memory of the rows; the machine's cursor, which begins with index and ordinal */
    struct time_row *rows; /* NULL: nothing is measured */
    size_t rows_count;
    struct timed_call running;
    uint64_t lap_began_ns, lap_tick_ns, lap_calls; /* lap_tick_ns is the coarse clock's last reading, or 0 */
    uint64_t nested_ns; /* the part of the lap that handler_times.c has given to other rows */
    uint64_t cpu_ns, cpu_read_ns; /* the thread's CPU time, and when that was read */
    uint64_t slow_ns; /* the length from which a lap is slow; 0: no slow laps are kept */
    struct burst burst;
    size_t slow_count;
    struct slow_lap slow[SLOW_LAPS_MAX];
};

extern PyTypeObject *stopwatch_type;
extern PyType_Spec stopwatch_spec;

/* Add the function `note_cost`. */
int add_cost_functions(PyObject *module);

uint64_t stopwatch_now_ns(void);
/* Begin a call, at the position that the machine's cursor has. */
void stopwatch_begin(struct stopwatch *self, size_t row, const void *key, size_t key_bytes, const char *caller,
                     size_t caller_bytes, int is_live);
/* Begin an activity, unless it is already running. */
void stopwatch_enter(struct stopwatch *self, enum activity activity);
/* Count the answer of the running query. */
void stopwatch_note_answer(struct stopwatch *self, size_t bytes);

/* Store a word of a row. Only this thread writes it (I1), but readers in other processes must not see half of it. */
static inline void publish_word(uint64_t *word, uint64_t value) { __atomic_store_n(word, value, __ATOMIC_RELAXED); }

static inline int is_quick(const struct time_row *row) { return row->recent_ns && row->recent_ns < QUICK_NS; }
