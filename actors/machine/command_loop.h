/* Declares the command loop, and the fast paths that it calls.
 *
 * The path of a command through C is: entry_loop.c takes an entry, command_loop.c checks each of its commands
 * against its session, execution.c decodes and runs the command, and transaction.c commits it. machine/__init__.py
 * lists the Python that each file repeats.
 *
 * A *slot* is one record of the protocol, such as a command or a reply (protocol/slot_layout.h). A *system request*
 * is a command that the machine answers itself. "Left to Python" means that C has changed nothing, and that Python
 * handles the case from its start.
 */
#pragma once
#include "transaction.h"

enum { TARGET_TABLES_MAX = 4, TABLE_DEPTH_MAX = 3 };

/* The fields that lead from an actor to a table. */
struct table_path {
    size_t depth, offsets[TABLE_DEPTH_MAX];
    PyTypeObject *classes[TABLE_DEPTH_MAX]; /* the fields' classes; the target holds references to them */
};

/* Who may send a message; the same as `GuardKind` in targets.py. */
enum guard { ALLOWS_ANYONE, ALLOWS_USERS, ALLOWS_OWNER, ALLOWS_LISTED, ALLOWS_LISTED_BY_ACTOR };

/* The destination of a message that clients may send. It is created once, with the machine. */
struct target {
    uint16_t id, version, actor_type, row; /* `row` is the handler's row in the table of handler times */
    PyObject *decode, *instances, *replies, *actor, *table_paths;
    const struct message_codec *codec; /* reads the message; NULL: only `decode` does */
    PyObject *reply_codecs;            /* reply encoders, by class */
    PyTypeObject *reply_type; /* the class of the last reply, which is a key of `replies`; NULL if there was none yet */
    uint16_t reply_id;               /* its id */
    const struct message_codec *reply_codec; /* and its encoder; NULL: only `encode` writes it */
    /* the transaction's route for the message; NULL under a cluster version without transactions */
    const struct route *route;
    int may_name_actors; /* whether a field of the message has the type of the actor's key, for prefetch.c */
    unsigned int key_kind;                   /* that type, as a KEY_ constant of table.h */
    enum guard guard;
    PyObject *allow;     /* the guard's function, or None */
    int leaves;          /* whether the message never creates its actor */
    int is_function;     /* whether it is for the actor without a key, which has the app's plain functions */
    uint8_t key_type[8]; /* the name of the key's type in an EncodedCommand */
    size_t key_type_bytes;
    size_t tables_count;
    struct table_path tables[TARGET_TABLES_MAX]; /* where an actor keeps its first tables */
};

/* What live_queries.c needs; see recording/read_log.py. */
struct live_calls {
    PyObject *owned; /* everything below points into this */
    PyObject *reads, *actors, *ranges, *has_read;
    PyObject *whole_types, *follow, *crc32, *without_details, *encode;
    PyTypeObject *noting_class;
    const struct message_codec *request_codec, *report_codec; /* NULL: every live query is left to Python */
    struct output_class request, outcome, tracked, context_reads;
    Py_ssize_t reads_max;
    size_t live_reads_at; /* a slot of the context */
};

/* An instance of `_native.CommandLoop`. */
struct command_loop {
    PyObject_HEAD
        /* What `Executor` has, see execution.py. */
        PyObject *executor,
        *context, *outputs, *quarantined, *encode;
    PyObject *answers; /* of answers.py */
    PyObject *run_command, *refuse_body, *end_command, *wrong_reply, *commit;
    PyObject *handlers; /* a struct handler_times */
    PyObject *timers;   /* by id */
    PyObject *transaction; /* a struct transaction; None under older rules */
    PyObject *control; /* handles slots that are not commands */
    PyObject *refusals[STATUSES];
    PyObject *name_reason;
    PyObject *rejected; /* the class */
    PyObject *is_among; /* of access/__init__.py */
    PyObject *ids_by_name; /* a Table; None if the cluster version has no AskAs */
    struct sessions_object *sessions;
    struct retained_events *events;
    struct slots *slots;
    struct target *targets;
    size_t targets_count;
    uint16_t *target_of;          /* for each message id, its index in `targets` plus 1, or 0 if it has no target */
    uint8_t *versions;            /* by message id; NULL: every message is of version 0 */
    Py_buffer position;           /* index, ordinal, message id: three words, which others read */
    uint64_t window, replies_bytes_max, large_replies_bytes_max, reply_bytes_max;
    uint64_t checks_callers;      /* the rule session_callers_checked */
    uint64_t checks_stamps;       /* the rule withdrawn_methods_refused */
    PyObject *exposed;            /* a frozenset of message ids */
    PyObject *is_withdrawn;       /* of withdrawn_methods.py; it takes a message id and a stamp */
    Py_ssize_t reason_bytes_max;
    int slow;                    /* whether Python runs every command, as in strict mode or while a tool watches */
    int has_failures;            /* whether a reply of this entry says FAILED */
    int ran_system_request;      /* whether one has run, which may have set a deadline (entry_loop.c) */
    int running;                 /* whether an entry is being applied */
    PyObject *context_key;               /* the key of the latest command; NULL: there was none */
    struct key table_key;                /* the same, for the table of actors */
    const struct execution *enclosing;   /* the system request that Python is running, if C may run the command in it */
    struct live_calls live;
    PyObject *weak_references;           /* the executor has one */
};

/* The name of a caller in UTF-8. An anonymous caller has the length 0. */
struct caller_name {
    const char *text;
    size_t length;
};

/* The command that is being applied. */
struct execution {
    const struct command *command;
    const uint8_t *key, *body;
    size_t body_bytes;
    struct session *session;
    struct caller_name caller;
    const struct execution *wrapper; /* the AskAs or QueryAs in which it came, or NULL */
    int is_enclosed; /* whether Python has called web_calls.c, and wants (status, id, text) instead of a slot */
    PyObject **enclosed_answer;      /* receives that tuple, for a command */
    uint64_t index; /* of the log entry */
    uint32_t ordinal; /* the command's position within the entry */
    int64_t time_ns, clock_ns;
};

/* Apply all slots of an entry. `skips` is None, or a set of the (index, ordinal) of the commands that an operator
 * has had skipped. */
int apply_commands(struct command_loop *self, struct execution *execution, const uint8_t *slots, size_t bytes,
                   PyObject *skips);
/* Return whether a release has withdrawn this message from the page that sends it (withdrawn_methods.py). Returns -1
 * with an exception. */
int is_withdrawn(const struct command_loop *self, uint16_t message_id, uint32_t stamp);

/* entry_loop.c */
PyObject *apply_entries(PyObject *self, PyObject *arguments);
/* jobs/visit_loop.c */
PyObject *visit_actors(PyObject *self, PyObject *arguments);
/* query_loop.c */
PyObject *answer_queries(PyObject *self, PyObject *arguments);

/* The target of a client's message, or NULL. */
static inline struct target *target_of(struct command_loop *self, uint16_t id)
{
    size_t number = self->target_of[id];
    return number && number <= self->targets_count ? &self->targets[number - 1] : NULL;
}

static inline void set_context_slot(struct transaction *transaction, size_t offset, PyObject *value)
{
    PyObject **slot = context_slot(transaction, offset);
    PyObject *before = *slot;
    *slot = Py_NewRef(value);
    Py_XDECREF(before);
}

/* The numbers of the system requests that C recognizes, besides those of for_callers.h. */
enum { LEASE_EFFECT = 2, FINISH_EFFECT = 3, IMPORT_MESSAGE = 11, TRACK_QUERY = 35 };

/* effect_calls.c */

enum { LEFT_TO_PYTHON = -1 };
/* Like `run`, for a LeaseEffect or a FinishEffect. If it returns LEFT_TO_PYTHON, nothing has changed. */
int run_worker_request(struct command_loop *self, const struct execution *execution);

/* import_calls.c */

/* The same for an ImportMessage. */
int run_import(struct command_loop *self, const struct execution *execution);

/* named_callers.c */

struct for_caller;
/* The target of an encoded message. NULL: there is none, or its keys have another type. */
struct target *target_of_call(struct command_loop *self, const struct for_caller *call);
/* Describe the message within a system request, and return its target. NULL: the request is left to Python. */
struct target *unwrap(struct command_loop *self, const struct execution *wrapper, struct execution *inner, struct command *command);
/* Like `run` and `answer_execution`. */
int run_system_request(struct command_loop *self, const struct execution *execution, int has_skips);
PyObject *answer_system_query(struct command_loop *self, const struct execution *execution);

/* live_queries.c */

/* Like `answer_execution`, for a TrackQuery. */
PyObject *answer_live_query(struct command_loop *self, const struct execution *execution);
int read_live_calls(struct command_loop *self, PyObject *executor);

/* web_calls.c */

/* _native.pyi describes these. */
PyObject *run_enclosed(PyObject *self, PyObject *arguments);
PyObject *admit_enclosed(PyObject *self, PyObject *arguments);
PyObject *answer_admitted(PyObject *self, PyObject *arguments);

/* prefetch.c */

enum { PREFETCH_COMMANDS = 4, PREFETCH_STAGES = 4, PREFETCH_LOOKUPS_MAX = 4 * PREFETCH_COMMANDS };

struct lookups {
    size_t count;
    struct lookup {
        const struct hash_table *table;
        uint64_t hash;
        const struct record *record;
        const struct actors *actors; /* NULL: the table is not one of actors */
    } all[PREFETCH_LOOKUPS_MAX];
};

/* The prefetch state for an entry. It starts zeroed. */
struct prefetch {
    size_t at, steps;
    uint64_t released; /* `large_tables_released` at the last step */
    struct lookups stages[PREFETCH_STAGES];
};

/* Call it before the first command of an entry, and again after each PREFETCH_COMMANDS. */
void prefetch(struct command_loop *self, struct prefetch *ahead, const uint8_t *slots, size_t bytes);
/* For tables of actors that are not large: call it before the command at `at`. Returns where to call it again. */
size_t prefetch_block(struct command_loop *self, const uint8_t *slots, size_t at, size_t bytes);

/* execution.c. Each returns 0 with an exception that goes to the caller of `apply`. */

/* Run the command, and answer it. */
int run(struct command_loop *self, const struct execution *execution);
/* Emit the events of a transaction that has committed, and apply its other outputs. */
int apply_outputs(struct command_loop *self, const struct execution *execution);
/* The ANSWER to a QUERY slot, as bytes; None if the query is left to Python. */
PyObject *answer_slot(struct command_loop *self, const uint8_t *slot, size_t bytes, uint64_t index);
/* The same for a query that has been taken apart. */
PyObject *answer_execution(struct command_loop *self, const struct execution *execution);
/* The same for Python: (slot, index). */
PyObject *answer_query(PyObject *self, PyObject *arguments);
/* The first step of a query: find its target and its actor, and check any guard that is not a function. NULL: the query is
 * left to Python, or an exception is set. */
struct target *reach_for_query(struct command_loop *self, const struct execution *execution, PyObject **instance);
/* The last step of a query, once its guard's function has admitted the caller. */
PyObject *run_query(struct command_loop *self, struct target *target, const struct execution *execution, PyObject *instance);
/* Send and keep the reply to a command that was applied. */
int answer(struct command_loop *self, const struct execution *execution, enum status status, uint16_t id,
           const uint8_t *text, size_t text_bytes);
/* Like `answer`, with the fixed text of this status. */
int answer_fixed(struct command_loop *self, const struct execution *execution, enum status status);
/* Send the reply to a request that changes nothing, without keeping it. */
int refuse(struct command_loop *self, const struct execution *execution, enum status status);

static inline struct stopwatch *stopwatch_of(const struct command_loop *self) { return ((struct handler_times *)self->handlers)->stopwatch; }

static inline void begin_timing(const struct command_loop *self, const struct target *target, const struct execution *execution, int is_live)
{
    struct stopwatch *stopwatch = stopwatch_of(self);
    if (stopwatch->rows)
        stopwatch_begin(stopwatch, target->row, execution->key, execution->command->key_length, execution->caller.text,
                        execution->caller.length, is_live);
}
