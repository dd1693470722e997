/* The timers of a machine: by id in the order of insertion, by actor, and by (deadline, id).
 *
 * No operation takes longer than a logarithm of their number: both hash tables grow in steps (hash_table.h), and the heap
 * grows by a page at a time and has no stale entries. A timer becomes a Python object only while it is read, so neither
 * the garbage collector nor a snapshot's child process touches it. timers.py says what timers mean.
 */
#pragma once
#include "table.h"
#include "timer_queue.h"

/* The message id of a timer that holds an effect, as in pending_effects.py. */
enum { EFFECT = 0 };

/* `Tick` of ticks.py. */
enum { NO_TICK, TICK_CATCHES_UP, TICK_SKIPS };

/* An id begins with the index of an entry, so under older cluster versions a long log needs more than 64 bits. */
struct timer_id {
    uint64_t low, high;
};

struct timer {
    struct timer_id id;
    uint64_t deadline_ns;          /* an effect may give up after the end of log time */
    struct timer *previous, *next; /* a ring of its actor's timers */
    uint32_t place;                /* in its queue */
    uint32_t body_bytes;
    uint16_t key_bytes, message_id;
    uint8_t queue, has_cause : 1, tick : 2;
    uint16_t actor_type; /* with the key that follows it, the name of its actor */
    uint8_t bytes[];     /* the key and the body; then, if the timer has a cause, its length as a u32 and its bytes */
};

enum { TIMER_ID, TIMER_DEADLINE, TIMER_ACTOR_TYPE, TIMER_KEY, TIMER_MESSAGE_ID, TIMER_BODY, TIMER_CAUSE, TIMER_TICK, TIMER_FIELDS };

/* All queues before HELD_TIMERS are heaps by (deadline, id). Only the app's timers, and not its ticks, always hold up requests. */
enum {
    APP_TIMERS,
    CATCHING_UP_TICKS,
    ATTEMPT_TIMERS, /* those that end an effect's lease or backoff, and so run no method */
    OWN_TIMERS,     /* the other timers of effects, and those of leftfold's own actors */
    SKIPPING_TICKS, /* the last heap, since an entry may leave it out; unlike `own_ids`, what is in it is replicated */
    HELD_TIMERS,    /* those that were returned as due, and have been neither removed nor woken since */
    TIMER_QUEUES
};
enum { TIMER_SIZES_MAX = 32 };

/* What timer_outlook.c knows. It is not state. */
struct timer_forecast {
    /* How much one entry can fire, and how much of that each handler's timers take. Without a room, nothing is foreseen. */
    uint32_t room, count_max, unlisted_size, sizes_count;
    struct { uint32_t size; uint16_t message_id; } sizes[TIMER_SIZES_MAX];
    uint64_t full_ns;      /* the deadline of the first timer that does not fit into that entry */
    uint32_t changes_left; /* before `full_ns` is outdated */
    uint64_t added_size;   /* of the timers that were added before `full_ns`, since it was found */
    int64_t overrun_ns;    /* the time of the last entry for timers, if it had no room for some; else 0 */
};

/* The method `check` verifies what is said here. */
struct timer_table {
    PyObject_HEAD
    /* Owns every timer, in the order of insertion. */
    struct hash_table by_id;
    /* The oldest timer of each actor that has any. Its ring holds exactly that actor's timers. */
    struct hash_table by_actor;
    /* How many timers there are of each message id and actor type. No count is 0. */
    struct hash_table kinds;
    /* Each timer is in its `queue`, at its `place`. */
    struct timer_queue queues[TIMER_QUEUES];
    struct timer_forecast forecast;
    uint16_t *own_ids; /* the message ids of leftfold's own actors' timers */
    Py_ssize_t own_ids_count;
    PyTypeObject *timer_type;
    PyObject *unset; /* the `cause` or the `tick` of a `Timer` that has none */
    size_t offsets[TIMER_FIELDS];
};

extern PyTypeObject *timer_table_type;
extern PyType_Spec timer_table_spec;

static inline Py_ssize_t count_timers(PyObject *table) { return ((struct timer_table *)table)->by_id.count; }

static inline struct timer *timer_in(const struct record *record) { return record ? (struct timer *)(uintptr_t)record->value : NULL; }

/* Return the bytes of a timer's cause and store their length. Without a cause, these are NULL and 0. */
static inline const uint8_t *timer_cause(const struct timer *timer, uint32_t *length)
{
    *length = 0;
    if (!timer->has_cause)
        return NULL;
    const uint8_t *stored = timer->bytes + timer->key_bytes + timer->body_bytes;
    memcpy(length, stored, sizeof *length);
    return stored + sizeof *length;
}

/* A field of a `Timer`. */
static inline PyObject *timer_field(const struct timer_table *self, PyObject *timer, int field)
{
    return *(PyObject **)((char *)timer + self->offsets[field]);
}

/* A new reference to the `tick` of a `Timer`. */
static inline PyObject *tick_object(const struct timer_table *self, int tick) { return tick ? PyLong_FromLong(tick) : Py_NewRef(self->unset); }

/* Return the timer with this id. Returns NULL if there is none, or with an exception. */
struct timer *find_timer(struct timer_table *self, PyObject *id);
struct timer *timer_with_id(const struct timer_table *self, const struct timer_id *id);
/* Add a `Timer`. If there is one with its id, it takes that one's place in the order of insertion. */
int put_timer(struct timer_table *self, PyObject *timer);
void remove_timer(struct timer_table *self, struct timer *timer);

/* Whether this actor has the timer of an effect. Without memory, it says yes. */
int may_have_effect(const struct timer_table *self, long actor_type, PyObject *key);

/* Allocate a timer that is in no table yet. The caller sets its id, its deadline and its message id. */
struct timer *allocate_timer(long actor_type, const uint8_t *key, size_t key_bytes, const uint8_t *body, size_t body_bytes);
/* Give a cause to a timer that is in no table yet, and return its new address. A failure frees it. */
struct timer *append_cause(struct timer *timer, const uint8_t *cause, size_t cause_bytes);
/* As `put_timer`. The table owns the timer from here on, also after a failure. */
int add_timer(struct timer_table *self, struct timer *timer);
/* Make a Python `Timer` from a timer. */
PyObject *timer_object(const struct timer_table *self, const struct timer *timer);

static inline uint32_t count_queued(const struct timer_table *self)
{
    uint32_t count = 0;
    for (int queue = 0; queue < TIMER_QUEUES; queue++)
        count += self->queues[queue].count;
    return count;
}

/* Return the timer that fires next, or NULL. With `ticks_give_way`, skipping ticks are left out. */
static inline struct timer *first_timer(const struct timer_table *self, int ticks_give_way)
{
    const struct timer_queue *first = &self->queues[0];
    int heaps = ticks_give_way ? SKIPPING_TICKS : HELD_TIMERS;
    for (int heap = 1; heap < heaps; heap++) {
        const struct timer_queue *other = &self->queues[heap];
        if (other->count && (!first->count || fires_before(queued_at(other, 0), queued_at(first, 0))))
            first = other;
    }
    return first_queued(first);
}

/* timer_ids.c. Returns 1, or 0 if no timer can have this id, or -1 with an exception set. */
int read_timer_id(PyObject *object, struct timer_id *id);
PyObject *timer_id_object(const struct timer_id *id);

/* effect_timers.c. Whether an effect's timer belongs in ATTEMPT_TIMERS. Accepts any body. */
int ends_lease_or_backoff(const struct timer *timer);

/* timer_outlook.c */
void note_queue_change(struct timer_table *self, const struct timer *timer, int is_added);
struct timer_deadlines;
/* Returns 0 with an exception set. */
int find_timer_outlook(struct timer_table *self, struct timer_deadlines *deadlines);
PyObject *timers_outlook(PyObject *self, PyObject *unused);
PyObject *timers_note_overrun(PyObject *self, PyObject *time);
PyObject *timers_set_entry_room(PyObject *self, PyObject *arguments);

/* timer_search.c */
PyObject *timers_due_among(PyObject *self, PyObject *arguments);

/* timer_records.c */
PyObject *timer_positions(PyObject *self, PyObject *arguments);
PyObject *encode_timers(PyObject *self, PyObject *arguments);
PyObject *load_timers(PyObject *self, PyObject *arguments);
