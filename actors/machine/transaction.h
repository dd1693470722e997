/* Runs handlers as one transaction over all the actors that they touch.
 *
 * A transaction is: begin, run one handler, deliver its sends, check what was written, and commit; or a rollback at any
 * of these steps. execution.c takes these steps for the common case, and transaction_executor.py for all others. This is the
 * only place that calls a handler under cluster version 6. Rare cases are left to methods of the context
 * (transaction_context.py), so that each rule has one definition.
 */
#pragma once
#include "message_base.h"
#include "shape.h"
#include "timer_table.h"

/* The limit on nested calls. It is replicated state, and far below Python's own limit, which is not. */
enum { CALL_DEPTH_MAX = 64, DECIMAL_BYTES_MAX = 112, LOOKUP_CACHE_BITS = 8, SPENT_MAX = 4 };
/* While a handler holds this many unsent messages, further ones are not followed. It is replicated state. */
enum { UNSENT_MAX = 64 };

/* The actors of one type. */
struct actors {
    PyObject *actor, *id, *class, *instances, *create;
    PyObject *indexes; /* a tuple (indexes/index.h) */
    uint64_t indexed_slots; /* the fields in those */
    PyObject *emits; /* by the class of an event: (message id, codec or None) */
    PyObject *timers; /* the same for timers */
    PyObject *field_names; /* a tuple */
    PyTypeObject *key_type;
    PyObject *key_parts, *encode_json; /* `TextKey.plain_parts`, and the function that encodes such a tuple */
    int needs_owner;  /* they are always graphs (undeclared/tracking/graph.h) */
    int is_inspected; /* their depth has no bound, so it has to be watched */
    int keeps_key;    /* they are a struct keyed_actor */
    int is_created_explicitly; /* only by a route that `creates` */
    int has_text_keys, posts;
    int has_audience;   /* their events are private by default, */
    int emits_to_owner; /* and go to the caller whose name is the key */
};

/* The base of actors that know their key. */
struct keyed_actor {
    PyObject_HEAD
    PyObject *key; /* as bytes; set whenever a transaction reaches the actor */
};

struct route {
    struct actors *actors;
    PyObject *call, *replies;
    const struct message_codec *codec; /* NULL: only Python copies its messages */
    size_t row;
    int is_query, is_command, is_boxed; /* is_boxed: its reply is the one field of a message */
    int creates;
    int is_guarded; /* a query whose guard the context may check before a nested call */
};

/* An actor that the transaction has reached, or a message that it has yet to deliver. */
struct visit {
    struct actors *actors;
    const struct route *route;
    PyObject *key, *object; /* references: the actor, or the message */
    int depth;
};

struct visits {
    struct visit *all;
    size_t count, capacity;
};

enum { BUFFERED_EVENT, BUFFERED_TIMER, BUFFERED_CANCELLATION };

/* An output in the transaction's buffer. An event's key and body follow it. */
struct buffered_output {
    uint32_t length; /* as in every slot of a fifo */
    uint16_t actor_type, id, key_length, kind;
};

/* A timer or its cancellation in that buffer. Its actor's key and its body follow. */
struct buffered_timer {
    struct buffered_output head;
    int64_t id, deadline_ns, tick;
};

/* An attrs class whose instances C adds to the outputs. */
struct output_class {
    PyTypeObject *type;
    size_t count, offsets[10];
};

/* What timer_calls.c needs. */
struct timer_calls {
    PyObject *all, *by_id, *parked, *schedules; /* the `Timers` of the state, and its parts */
    int is_witnessed;                           /* Python has to see every output that is not an event */
    int are_imports_witnessed;                  /* and to run every imported command */
    struct output_class timer, cancellation;
    struct output_class setting; /* `SetTimer` of context.py, for effects and for the timers that Python sets */
    PyTypeObject *delay_type;
    PyObject *instant_ns; /* of clock/instants.py */
    Py_buffer position;
    Py_ssize_t timers_max;
    int ordinal_shift, index_shift, late_shift; /* as in timers.py; `late_shift` is 0 under older rules */
    long long late_index;
    long long tick_ns_max; /* as in ticks.py; negative under older rules */
    size_t time_at, index_at, cause_at; /* slots of the context */
    size_t next_id_at, delay_at[3];     /* of `Timers`; of a timedelta's days, seconds and microseconds */
};

/* What effect_calls.c needs. */
struct effect_calls {
    struct simple_effect *simple; /* owned */
    Py_ssize_t simple_count;
    PyObject *index, *by_key; /* the `EffectIndex`, and its table */
    PyObject *limits;         /* the index's dict whose keys are the classes with a pause */
    PyObject *id_of;          /* of the App */
    PyObject *ready, *running; /* phases */
    struct output_class pending_class;
    struct message_codec *pending, *lease_request, *lease, *finish_request, *done;
};

/* What lifetime_calls.c needs. */
struct lifetime_calls {
    PyObject *state, *creation; /* creation: see declared/conversion.py */
    struct output_class lifetime;
    Py_ssize_t actors_max;
    size_t starts_position_at; /* a slot of the context */
    size_t count_at;           /* of the state */
};

/* See unsent_messages.c. */
struct unsent_message {
    PyObject *message, *code; /* references; the code that has built it may be NULL */
    int line, call_depth;
};

struct transaction {
    PyObject_HEAD
    struct undo_log log;
    PyObject *owned; /* everything below points into this */
    PyObject *context, *outputs, *quarantined, *get_decimal_context;
    PyObject *route_numbers, *actors_numbers; /* by class */
    struct handler_times *command_times, *query_times, *times;
    struct route *routes;
    struct actors *all_actors;
    Py_ssize_t routes_count, outputs_max, message_bytes_max, key_bytes_max;
    int send_depth_max, is_watched; /* sizes and this depth are half of their limits: Python handles the rest */
    enum integers output_integers; /* in events, timers and effects: the rule `outgoing_values_declared` */
    size_t actor_at, key_at, mode_at, asking_at, checks_queries_at, reads_at, changes_at, on_change_at; /* slots of the context */
    struct timer_calls timers;
    struct effect_calls effects;
    struct lifetime_calls lifetimes;

    struct module_watch *modules; /* NULL in a build whose modules are not watched */
    PyObject *marks; /* a reference, or NULL: see mark_touched */
    int fails_lost_calls; /* the rule `lost_calls_fail` */
    int has_indexes;
    int has_just_called; /* a command or a timer method has returned None since the last message was built */
    int has_deleted; /* an actor, in this transaction, under that rule */
    int has_rolled_back; /* to a savepoint, in this transaction */
    int has_new_target; /* it has created the actor that its message is addressed to */
    int is_broken; /* a rollback has failed */
    int is_query, is_read_only, call_depth, send_depth, inspects;
    struct actors *current;
    const struct route *delivering;
    struct visits touched, sends;
    PyObject *spent[SPENT_MAX]; /* references to messages that were sent or emitted, so that they can be reused at the end */
    size_t spent_count, unsent_count;
    PyObject *defaults; /* a reference, or NULL: the `Default`s of lost_writes.py that the open nested query has read */
    struct fifo buffered; /* the events and timers from while `outputs` was empty, which precede all of those */
    PyObject *decimal_context; /* a reference */
    size_t decimal_bytes;
    uint8_t decimal_settings[DECIMAL_BYTES_MAX];
    struct cached_lookup {
        PyObject *dict, *class, *value;
    } lookup_cache[1 << LOOKUP_CACHE_BITS];
    struct unsent_message unsent[UNSENT_MAX]; /* oldest first */
};

/* What a nested handler call restores when it returns. */
struct savepoint {
    size_t changes, floor, sends, buffered, buffered_bytes;
    Py_ssize_t outputs;
    struct actors *current;
    PyObject *key;
    int is_read_only;
    int is_guard; /* its writes are rolled back, and fail nothing */
    uint8_t decimal_settings[DECIMAL_BYTES_MAX];
};

extern PyTypeObject *transaction_type;
extern PyType_Spec transaction_spec;

static inline PyObject **context_slot(const struct transaction *self, size_t offset)
{
    return (PyObject **)((char *)self->context + offset);
}

static inline const struct buffered_output *first_buffered(const struct transaction *self)
{
    return (const struct buffered_output *)fifo_first(&self->buffered);
}

static inline void reuse_later(struct transaction *self, PyObject *message)
{
    if (self->spent_count < SPENT_MAX)
        self->spent[self->spent_count++] = Py_NewRef(message);
}

/* Precision, rounding, traps and flags lie within the object, and its pointers never change. */
static inline void *decimal_settings(const struct transaction *self) { return self->decimal_context + 1; }

/* Two overlapping copies of a fixed size are inlined, which matters because every transaction ends with this. */
static inline void copy_decimal_settings(const struct transaction *self, void *to, const void *from)
{
    enum { HALF = DECIMAL_BYTES_MAX / 2 };
    if (self->decimal_bytes < HALF) {
        memcpy(to, from, self->decimal_bytes);
        return;
    }
    size_t tail = self->decimal_bytes - HALF;
    memcpy(to, from, HALF);
    memcpy((char *)to + tail, (const char *)from + tail, HALF);
}

/* Clear the exception that is set, and return it as an object. */
PyObject *take_raised(void);

/* Call a method of the context that returns nothing. The arguments end at the first NULL. */
int tell_context(struct transaction *self, PyObject *name, PyObject *first, PyObject *second, PyObject *third);

/* NULL with RuntimeError: no handler runs. */
struct transaction *active_transaction(void);

/* `dict[class]`, for a dict in `owned`, which never changes. NULL, without an exception: the class is not in it. */
static inline PyObject *look_up_class(struct transaction *self, PyObject *dict, PyObject *class)
{
    uint64_t hash = ((uintptr_t)dict + (uintptr_t)class) * UINT64_C(0x9e3779b97f4a7c15);
    struct cached_lookup *cached = &self->lookup_cache[hash >> (64 - LOOKUP_CACHE_BITS)];
    if (cached->class == class && cached->dict == dict)
        return cached->value;
    PyObject *value = PyDict_GetItem(dict, class);
    if (value)
        *cached = (struct cached_lookup){dict, class, value};
    return value;
}

/* NULL, without an exception: there is none for this class. */
const struct route *route_for(struct transaction *self, PyObject *class);
struct actors *actors_for(struct transaction *self, PyObject *class);

/* Each transaction ends with the `decimal` context as it is now. */
int note_decimal_context(struct transaction *self);
int begin_transaction(struct transaction *self, int is_query);
/* Run a handler. `instance` is its actor; NULL: it is looked up, or created. Returns its reply. */
PyObject *run_route(struct transaction *self, const struct route *route, PyObject *key, PyObject *instance, PyObject *message);
/* The same, and the reply must be one that the message promises. */
PyObject *run_checked(struct transaction *self, const struct route *route, PyObject *key, PyObject *message);
/* Deliver the sends, and check what was written. */
int prepare_commit(struct transaction *self);
/* If either of these two fails, the state is unusable. A commit leaves `buffered` and `outputs` to the caller. */
int commit_transaction(struct transaction *self);
/* An exception that is set stays set. */
int roll_back_transaction(struct transaction *self);

/* The actor with this key, borrowed. If there is none, it is created, or refused if it has to be created explicitly. */
PyObject *reach_actor(struct transaction *self, struct actors *actors, PyObject *key, PyObject *instance);
int grow_visits(struct visits *visits);

/* The caller sets the other fields in place: copying a struct that was just stored would stall the CPU. */
static inline struct visit *add_visit(struct visits *visits, const struct route *route, PyObject *key, PyObject *object)
{
    if (visits->count == visits->capacity && !grow_visits(visits))
        return NULL;
    struct visit *visit = &visits->all[visits->count++];
    visit->route = route;
    visit->key = Py_NewRef(key);
    visit->object = Py_NewRef(object);
    return visit;
}

/* Around a call of a handler of this actor. `end_call` takes and returns the reply, which is NULL after a failure. */
int begin_call(struct transaction *self, struct savepoint *savepoint, struct actors *actors, PyObject *key, int is_query);
PyObject *end_call(struct transaction *self, struct savepoint *savepoint, PyObject *new_reply, int is_query);
PyObject *call_route(struct transaction *self, const struct route *route, PyObject *key, PyObject *message);
/* Whether this is the actor whose handler runs. */
int is_running_actor(const struct transaction *self, const struct actors *actors, PyObject *key);
/* Whether a nested call of this route needs `check_nested_query`. */
int is_guard_checked(struct transaction *self, const struct route *route);
/* Let the context refuse the caller of a client's request. */
int check_nested_query(struct transaction *self, const struct route *route, PyObject *key, PyObject *message_class);

/* indexes/index_updates.c: bring the indexes up to date, and check those that are unique. */
int prepare_indexes(struct transaction *self);
/* The slots that a tuple of indexes reads, as a set of bits. */
uint64_t indexed_slots(PyObject *indexes);
/* indexes/frozen_buffers.c: the next change is an index's own write, which replaces a buffer with its bytes. */
extern const struct change_kind buffer_frozen;

/* unsent_messages.c */

void note_built(struct transaction *self, PyObject *message, int notes_line);
/* These are the arguments of a method of the context. */
void note_sent(struct transaction *self, PyObject *const *arguments, Py_ssize_t count);
/* After a nested call: its messages become its caller's, or end with it. */
void pass_on_unsent(struct transaction *self, int has_failed);
void forget_unsent(struct transaction *self);
/* Raise for the first one. Steals the reply, and returns NULL. */
PyObject *refuse_unsent(struct transaction *self, PyObject *new_reply);
int add_unsent_messages(PyObject *module);

/* lost_writes.c */

extern const struct change_kind actor_created, actor_deleted;
/* Note that the changes from `first` on have created or deleted this actor. */
int mark_lifetime(struct transaction *self, const struct change_kind *kind, PyObject *instance, size_t first);
/* Raise if an actor was written to after its deletion. */
int check_deletions(struct transaction *self);
/* Raise if the changes from `mark` on, which are a query's, have written to the state. */
int check_query_writes(struct transaction *self, size_t mark, PyObject *answer);
/* What becomes of a nested query's changes. They are kept if its caller would miss them: it has written to its own objects,
 * or returns a part of an actor that it has created. With QUERY_COPIED they are undone, and the caller gets a copy. */
enum query_ending { QUERY_FAILED, QUERY_UNDONE, QUERY_COPIED, QUERY_KEPT };
enum query_ending end_nested_query(struct transaction *self, size_t mark, PyObject *answer);
/* After the outermost nested query, if there are `defaults`. Takes and returns its answer, which is NULL after a failure. */
PyObject *store_defaults(struct transaction *self, PyObject *new_answer);
int add_lost_writes(PyObject *module);

/* timer_calls.c */

/* What `Timers.reserve` would return; negative: it is left to Python. */
int64_t next_timer_id(const struct transaction *self);
/* `Timers.take`, except that it leaves an effect in its index. */
int take_timer(struct transaction *self, struct timer *timer);
/* Begin a transaction, and run a handler whose reply nobody gets. Returns None if the transaction is ready for its commit,
 * or the exception with which it was rolled back. */
PyObject *prepare_without_reply(struct transaction *self, const struct route *route, PyObject *key, PyObject *message);
int read_timer_calls(struct timer_calls *self, PyObject *described, PyTypeObject *context_type);
PyObject *set_timer(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords);
PyObject *cancel_timer(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords);
/* (id): the buffered `Timer` with this id, or None. */
PyObject *buffered_timer(PyObject *module, PyObject *id);
/* Whether `commit_timer` can apply this output. */
int is_timer_output(const struct transaction *self, PyObject *output);
int commit_timer(struct transaction *self, PyObject *output);
/* Apply the first buffered output, which is no event, and drop it. */
int commit_buffered_timer(struct transaction *self);
/* A new `Timer` or `CancelTimer`. */
PyObject *unbuffered_timer(const struct transaction *self, const struct buffered_timer *buffered);
PyObject *fire_timers_in_order(PyObject *self, PyObject *arguments);
PyObject *set_witnessed(PyObject *self, PyObject *arguments);

/* lifetime_calls.c */

int read_lifetime_calls(struct lifetime_calls *self, PyObject *described, PyTypeObject *context_type);
int create_actor(struct transaction *self, const struct actors *actors, PyObject *key);
/* After a commit with `has_new_target`. Unlike a record in the undo log, this adds nothing to the number of changes, which is
 * replicated state. */
int note_new_target(const struct transaction *self);
/* Whether `refusal_for` in answers.py would neither refuse nor warn of a new actor with this key. It may say no to any. */
int can_surely_create(const struct transaction *self, const struct actors *actors, PyObject *key);
PyObject *create_from_python(PyObject *module, PyObject *arguments);
PyObject *delete_actor(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords);

/* releases/converting/build_change.c */

/* For each actor type in `marks`, add the keys of the touched actors to a pair of Tables: changed, and deleted. */
int mark_touched(struct transaction *self);
PyObject *mark_changes(PyObject *self, PyObject *marks);
int add_build_change(PyObject *module);

/* uuid_text.c */
PyObject *uuid4_text(PyObject *module, PyObject *bytes);

/* context_calls.c */

PyObject *call_context_method(PyObject *context, const char *name, PyObject *const *arguments, Py_ssize_t count, PyObject *names);
/* The body of an event or a timer that has no codec; NULL: an exception is set. */
PyObject *encode_in_python(struct transaction *self, PyObject *message, PyObject *id);
/* Whether the command may have another output. */
int has_room(const struct transaction *self);
/* The running transaction, if it is this context's and its handler may add an output; otherwise NULL, without an exception. */
struct transaction *ready_for_output(PyObject *context);
/* An instance of an attrs class, without running its __init__. Steals the values, of which any may be NULL. */
PyObject *make_output(const struct output_class *class, PyObject *const *new_values);
/* The same, and append it. */
int add_output(struct transaction *self, const struct output_class *class, PyObject *const *new_values);
/* `fields` ends with NULL. */
int find_output_fields(struct output_class *class, const char *const *fields);

/* A key as bytes; NULL, without an exception: it is left to Python. */
PyObject *encode_key(const struct transaction *self, const struct actors *actors, PyObject *key);
/* Move the buffered outputs to the front of `outputs`, where Python can see them. */
int unbuffer_outputs(struct transaction *self);
/* The tuple of an output that is an event, else NULL. Sets `*audience`, to NULL for a public one. */
PyObject *event_in(PyObject *output, PyObject **audience);
int add_context_calls(PyObject *module);

/* effect_calls.c */

/* The routes must have been read. */
int read_effect_calls(struct transaction *self, PyObject *described);
PyObject *start_effect(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords);
