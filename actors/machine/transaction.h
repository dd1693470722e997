/* Runs handlers as one transaction over all the actors that they touch.
 *
 *     def transfer(self, to, cents):
 *         self.cents -= cents
 *         Account.at(to).deposit(cents)  # If this raises, the first account must keep its money.
 *
 * One thread runs all handlers, so a transaction needs no locks, only an undo log (undo_log.h). It takes these
 * steps:
 *
 * 1. `begin_transaction` makes the log active.
 * 2. `run_route` runs the first handler. That may call others, each behind a savepoint (savepoints.c).
 * 3. `prepare_commit` delivers the messages that were sent, and checks what was written.
 * 4. `commit_transaction` makes the writes final. If an earlier step has failed, `roll_back_transaction` undoes them
 *    instead.
 *
 * Events, timers and effects are *outputs*. They wait in the transaction, and the caller applies them after the
 * commit.
 *
 * execution.c takes these steps for the common case, and transaction_executor.py for all others. Since cluster
 * version 6, no handler is called in any other way. Rare cases are left to methods of the context
 * (transaction_context.py), so that each rule has one definition.
 */
#pragma once
#include "message_base.h"
#include "shape.h"
#include "timer_table.h"

/* CALL_DEPTH_MAX limits nested calls. It is replicated state, and lies far below Python's own limit, which is not.
 * The other three are the sizes of arrays in `struct transaction`. */
enum { CALL_DEPTH_MAX = 64, DECIMAL_BYTES_MAX = 112, LOOKUP_CACHE_BITS = 8, SPENT_MAX = 4 };
/* While a handler holds this many unsent messages, further ones are not followed. It is replicated state. */
enum { UNSENT_MAX = 64 };

/* What a transaction knows about the actors of one type. The objects are borrowed from its `owned`. */
struct actors {
    /* the ActorType, its id, its class, the Table of actors by key, and the function that makes one */
    PyObject *actor, *id, *class, *instances, *create;
    PyObject *indexes; /* a tuple (indexes/index.h) */
    uint64_t indexed_slots; /* the slots that those indexes read, as a bit set */
    PyObject *emits; /* maps the class of each event to (message id, codec or None) */
    PyObject *timers; /* the same for timers */
    PyObject *field_names; /* a tuple */
    PyTypeObject *key_type;
    PyObject *key_parts, *encode_json; /* `TextKey.plain_parts`, and the function that encodes such a tuple */
    int needs_owner;  /* whether they are always graphs (graph.h) */
    int is_inspected; /* whether their declared depth has no bound, so that it has to be watched */
    int keeps_key;    /* whether each is a `struct keyed_actor` */
    int is_created_explicitly; /* whether only a route that `creates` may make one */
    int has_text_keys, posts;
    int has_audience;   /* whether their events are private by default */
    int emits_to_owner; /* whether those events go to the caller whose name is the key */
};

/* The base of actors that know their key. */
struct keyed_actor {
    PyObject_HEAD
    PyObject *key; /* as bytes; set whenever a transaction reaches the actor */
};

/* The handler for one class of message. */
struct route {
    struct actors *actors;
    PyObject *call, *replies; /* the function to call; a dict whose keys are the classes that it may return */
    const struct message_codec *codec; /* NULL: only Python copies its messages */
    size_t row; /* its row in the table of handler times */
    int is_query, is_command, is_boxed; /* is_boxed: its reply is the one field of a message */
    int creates; /* whether it creates its actor explicitly */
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

/* An attrs class whose instances C makes without calling it, and the offsets of its `count` slots. */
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

/* An instance of `_native.Transaction`. A machine has one, and reuses it for every command and query. The members
 * whose names end in `_at` are the offsets of slots in Python objects. */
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
    /* `send_depth_max` and the sizes above are half of the real limits; beyond them, Python takes over */
    int send_depth_max, is_watched;
    enum integers output_integers; /* in events, timers and effects: the rule `outgoing_values_declared` */
    size_t actor_at, key_at, mode_at, asking_at, checks_queries_at, reads_at, changes_at, on_change_at; /* slots of the context */
    struct timer_calls timers;
    struct effect_calls effects;
    struct lifetime_calls lifetimes;

    struct module_watch *modules; /* NULL in a build whose modules are not watched */
    PyObject *marks; /* a reference, or NULL: see mark_touched */
    int fails_lost_calls; /* the rule `lost_calls_fail` */
    int has_indexes;
    int has_just_called; /* whether a command or a timer method has returned None since the last message was built */
    int has_deleted; /* whether this transaction has deleted an actor, under the rule `lost_calls_fail` */
    int has_rolled_back; /* whether it has rolled back to a savepoint */
    int has_new_target; /* whether it has created the actor that its message is addressed to */
    int is_broken; /* whether a rollback has failed, which leaves the state unusable */
    int is_query, is_read_only, call_depth, send_depth, inspects;
    struct actors *current; /* the type of the running actor, or NULL */
    const struct route *delivering; /* the route of the send that is being delivered, or NULL */
    struct visits touched, sends;
    PyObject *spent[SPENT_MAX]; /* references to messages that were sent or emitted, so that they can be reused at the end */
    size_t spent_count, unsent_count;
    PyObject *defaults; /* a reference, or NULL: the `Default`s of lost_writes.py that the open nested query has read */
    struct fifo buffered; /* the events and timers that were added while `outputs` was empty; they precede all of those */
    PyObject *decimal_context; /* a reference */
    size_t decimal_bytes;
    /* the settings that each transaction restores, which take `decimal_bytes` */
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

/* Keep a message that was sent or emitted until the transaction ends, when its memory can be reused for another. */
static inline void reuse_later(struct transaction *self, PyObject *message)
{
    if (self->spent_count < SPENT_MAX)
        self->spent[self->spent_count++] = Py_NewRef(message);
}

/* Return the address of the settings in the `decimal` context. Its precision, rounding, traps and flags all lie
 * within the object, and its pointers never change, so copying these bytes saves and restores it. */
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

/* Return the running transaction, or NULL with a RuntimeError if no handler runs. */
struct transaction *active_transaction(void);

/* Return `dict[class]` through a cache, for a dict in `owned`, which never changes. Returns NULL without an
 * exception if the class is not in it. */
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

/* These return the route for a message's class, and the type for an actor's class. Both return NULL without an
 * exception if there is none. */
const struct route *route_for(struct transaction *self, PyObject *class);
struct actors *actors_for(struct transaction *self, PyObject *class);

/* Save the settings of the `decimal` context. Each transaction restores them when it ends. */
int note_decimal_context(struct transaction *self);
int begin_transaction(struct transaction *self, int is_query);
/* Run a handler, and return a new reference to its reply. `instance` is its actor, or NULL to have that looked up or
 * created. */
PyObject *run_route(struct transaction *self, const struct route *route, PyObject *key, PyObject *instance, PyObject *message);
/* Like `run_route`, but it fails unless the reply has a class that the handler has declared. */
PyObject *run_checked(struct transaction *self, const struct route *route, PyObject *key, PyObject *message);
/* Deliver the sends, and check what was written. */
int prepare_commit(struct transaction *self);
/* If either of these two fails, the state is unusable. A commit leaves `buffered` and `outputs` to the caller. */
int commit_transaction(struct transaction *self);
/* Undo the whole transaction. An exception that is set stays set. */
int roll_back_transaction(struct transaction *self);

/* Return the actor with this key, borrowed, and record that the transaction has touched it. A missing actor is
 * created, or refused if it has to be created explicitly. */
PyObject *reach_actor(struct transaction *self, struct actors *actors, PyObject *key, PyObject *instance);
int grow_visits(struct visits *visits);

/* Append a visit, and return it, or NULL with an exception. The caller sets its other members in place, since
 * copying a struct that was just stored would stall the CPU. */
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

/* Call these two around a nested call of one of this actor's handlers. `end_call` steals the reply, which is NULL
 * after a failure, and returns what the caller gets. */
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
/* Take the messages among these arguments of a context's method off the list. */
void note_sent(struct transaction *self, PyObject *const *arguments, Py_ssize_t count);
/* After a nested call: its messages become its caller's, or end with it. */
void pass_on_unsent(struct transaction *self, int has_failed);
void forget_unsent(struct transaction *self);
/* Raise the error for the oldest unsent message. This steals the reply, and returns NULL. */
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

/* Return the id that `Timers.reserve` would give the next timer, or a negative number to leave that to Python. */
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
/* Make an instance of an attrs class without running its `__init__`. This steals the values, and fails if any is
 * NULL. */
PyObject *make_output(const struct output_class *class, PyObject *const *new_values);
/* Like `make_output`, and append the instance to `outputs`. */
int add_output(struct transaction *self, const struct output_class *class, PyObject *const *new_values);
/* `fields` ends with NULL. */
int find_output_fields(struct output_class *class, const char *const *fields);

/* Return a key as a new bytes object, or NULL without an exception to leave that to Python. */
PyObject *encode_key(const struct transaction *self, const struct actors *actors, PyObject *key);
/* Move the buffered outputs to the front of `outputs`, where Python can see them. */
int unbuffer_outputs(struct transaction *self);
/* Return the tuple that describes an output if that is an event, or else NULL. `*audience` receives its audience, or
 * NULL for a public event. */
PyObject *event_in(PyObject *output, PyObject **audience);
int add_context_calls(PyObject *module);

/* effect_calls.c */

/* The routes must have been read. */
int read_effect_calls(struct transaction *self, PyObject *described);
PyObject *start_effect(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords);
