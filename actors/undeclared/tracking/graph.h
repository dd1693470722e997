/* Actors that are graphs: an object may have several places in one, and need not have a declared class.
 *
 * An *open* place takes any value that can be stored. Such a value is *undeclared*, and has the shape of its own class
 * (undeclared_shapes.py). A commit takes three steps:
 *
 * 1. check_value.c finds the values that no snapshot can hold, as in any actor.
 * 2. conflict_search.c finds the objects that could not stay one, such as one in two actors.
 * 3. adopt_graph.c gives the new objects their actor's number (owners.h).
 *
 * An actor that is a tree needs none of this, and gets the same results with it. It becomes a graph when a command gives an
 * object a second place in it, or touches it together with a graph.
 */
#pragma once
#include "tracked.h"

/* A walk leaves what lies deeper for later, so that a long chain needs no stack. */
enum { RECURSION_MAX = 64 };
/* How deeply undeclared values without identity, such as tuples, may be nested. It is replicated state. */
enum { NESTING_MAX = 100 };
/* How many of them one may hold, each counted in all its places, since that is how it is stored. Also replicated state. */
enum { NESTED_MAX = 2000000 };

/* Whether such a value stays itself in all its places. Others are copied, as a snapshot copies them. Functions are
 * the exception: they have a LEAF's shape, and an identity (bare_values.c). */
static inline int has_identity(const struct shape *shape)
{
    if (shape->kind == OBJECT)
        return (shape->flags & (IS_MUTABLE | IS_RECURSIVE)) != 0;
    return shape->tracked || shape->kind == TABLE;
}

/* Of a list, dict, set, deque or Table. */
static inline int has_shape(const struct shape *shape, PyObject *container)
{
    return shape->kind == TABLE ? ((struct table *)container)->shape == shape : Py_TYPE(container) == shape->tracked;
}

/* Whether a value that has an owner is the __dict__ of an object, or has been, and this shape is that of a dict in an open place. */
static inline int is_attributes_as(const struct shape *shape, PyObject *value) { return shape == shape->undeclared_dict && PyDict_CheckExact(value); }

/* Whether it is the __dict__ of a stored object, or has been. It then stays a plain dict, where any other gets a tracked class.
 * `type` shows the difference, so a restore has to keep it, whenever the object was freed. */
static inline int is_watched_dict(PyObject *value) { return PyDict_CheckExact(value) && owner_number(value) && owner_number(value) != CONSTANT; }

/* Whether a value that has to be converted is one that its places could change. */
static inline int is_mutable_container(PyObject *value)
{
    return PyList_Check(value) || PyDict_Check(value) || PySet_Check(value) || PyObject_TypeCheck(value, table_type);
}

/* check_value.c: what the checks of one command or actor share. */
struct graph_check {
    struct object_map seen; /* by object and shape */
    PyObject *waiting;      /* shapes and objects, alternating, that were too deep to enter at once */
    size_t levels;          /* how many objects with identity have been entered */
    size_t nesting;         /* how many undeclared ones without, since the last of those */
    size_t nested;          /* how many have been met inside the outermost of these */
    int stops_at_border;    /* it enters nothing undeclared that has a number (undeclared/converting/copy_stages.c) */
};

/* Check one object or container, and what it leads to. */
int check_parts(struct check *check, const struct shape *shape, PyObject *value);

/* plain_objects.c */

/* The __dict__ of an object, borrowed. */
PyObject *attributes_of(PyObject *object);
/* What a method is bound to, borrowed; NULL for a function. */
PyObject *bound_object(PyObject *method);
/* The factory of a defaultdict, borrowed. NULL: it has none, or that is a class or a method of a class, which have no parts. */
PyObject *factory_of(PyObject *dict);
/* An instance without attributes or entries. No code of its class runs. */
PyObject *new_empty(PyTypeObject *class);
/* Log the writes to a dict, whoever makes them. With the owner 0, stop. */
void watch_dict(PyObject *dict, owner_id owner);
/* Whether it is a function that no module keeps, and that has variables of its surroundings or defaults. */
int is_closure(PyObject *value);
/* The rule `more_kinds_stored`, also outside of a transaction. It calls Python, so it is for rare cases. */
int stores_more_kinds(void);
/* The members of any set as a new list, in the order that a loop in a handler would give them. */
PyObject *ordered_members(PyObject *set);
/* `object.__dict__ = dict` for an undeclared object whose writes are logged. */
int replace_attributes(struct undo_log *log, PyObject *object, PyObject *dict);
int add_plain_objects(PyObject *module);

/* Calls `visit` with each value directly inside, its place, and its field or NULL. It stops at the first that returns 0.
 * Whoever calls this holds a reference to the value. */
typedef int (*part_visitor)(void *context, const struct shape *location, PyObject *part, const struct part *field);
int visit_parts_of(const struct shape *shape, PyObject *value, part_visitor visit, void *context);

/* bare_values.c */

/* Fail a handler that gives attributes to a value which is stored without them. */
void keep_bare(PyObject *value);
int is_kept_bare(PyObject *value);
/* Whether it is stored by its name alone. */
int is_function_of_module(PyObject *function);

static inline int is_kept_by_module(PyObject *value)
{
    return PyFunction_Check(value) ? is_function_of_module(value) : owner_number(value) == CONSTANT;
}

/* Any other function has an identity, and belongs to one actor. 0: to none yet. */
owner_id owner_of_function(PyObject *function);
int set_owner_of_function(PyObject *function, owner_id owner);
/* For the assignments that Python audits: those to the code and the defaults, which are not in the __dict__. */
int check_function_write(PyObject *function, PyObject *name);
int add_bare_values(PyObject *module);

/* stored_keys.c */

static inline int may_change_as_key(const struct undo_log *log, const struct shape *location, PyObject *key)
{
    return !kind_of(key) && log->keeps_graphs && (location->flags & NEEDS_OWNER || (location->kind == ANYTHING && log->undeclared_dict));
}

/* A handler is adding this key to a tracked dict or set. */
int watch_new_key(struct undo_log *log, PyObject *key);
/* Remember the hashes of the mutable objects in a key of the state. */
int note_hashes(PyObject *key);
/* Mark the owner of an adopted key if it has a twin (colliding_keys.c). */
void note_collisions(PyObject *container, PyObject *key);
/* Whether a key may have another hash, or equal another key, after this change. Sets no exception. */
int may_misplace_key(const struct change *change);
/* For each change of a commit, before the adoption. */
int renew_note(const struct change *change);
/* A key of a dict or a set whose hash is not the one under which it is stored, or which equals another, borrowed. NULL: none,
 * or an exception. */
PyObject *misplaced_key(PyObject *container);

/* deep_hashes.c */

/* Mark the owner of an adopted key if its hash reads inside its parts. */
int try_hash(PyObject *key);
/* What an actor's keys may have. Marks are never removed. */
enum key_mark { DEEP_KEYS, FROZEN_COLLISIONS, KEY_MARKS_COUNT };
void mark_keys(owner_id owner, enum key_mark mark);
int may_have_keys(owner_id owner, enum key_mark mark);

/* colliding_keys.c */

/* In ascending order of danger. FROZEN_COLLISION: neither the key nor any of its twins can change. */
enum collisions { NO_COLLISION, FROZEN_COLLISION, UNEQUAL_COLLISION, EQUAL_COLLISION };
/* Whether its class refuses assignments. Sets no exception. */
int is_frozen_key(PyObject *key);
/* For a key of a dict or a set. Sets no exception. */
enum collisions collisions_of(PyObject *container, PyObject *key, Py_hash_t hash);
int add_colliding_keys(PyObject *module);

/* conflict_search.c */

struct conflict_search;
/* What `check_value` does in a check that has a placement. */
int search_written(struct conflict_search *conflict_search, const struct shape *declared, PyObject *value);
/* The same for all that an object holds. */
int search_inside(struct conflict_search *conflict_search, const struct shape *shape, PyObject *object);
/* Whether these actors are trees or graphs that can be stored. `actors` is a list of (name, shape, instance). */
int check_conflicts(PyObject *actors);
/* Raises the error for a write to an object that is stored by name or by value. */
int fail_for_constant(PyObject *object, PyObject *name);
/* Whether the changes surely leave the touched actors so. If not, `check_conflicts` has to decide. Negative: an exception. */
int is_free_of_conflicts(struct undo_log *log, PyObject *const *instances, size_t count);
/* Whether today's bytes for trees cannot hold this actor. Negative: an exception is set. */
int needs_graph_format(const struct shape *shape, PyObject *instance);
int add_conflict_search(PyObject *module);

/* moves.c */

/* What a glance has found in a command that touches several actors. The maps have each value's receiver as its owner. */
struct moves {
    struct object_map moved;   /* the objects that another actor had, and that only one may hold; the tag is the shape */
    struct object_map brought; /* all values with parts that are new to their receiver; the tag is the shape */
    struct object_map locations;  /* the values in the places that were written; the tag is the object that has the place */
};

/* 0: a former actor may still hold one of the moved objects, or an exception is set. */
int have_left_their_actors(const struct moves *moves, const struct undo_log *log);

/* adopt_graph.c */

extern struct adoption {
    owner_id owner; /* of the place that gets the value; 0 while trees are adopted */
    int is_loading; /* nothing outside of the actor refers to its objects */
    int is_commit;  /* it may meet garbage */
    /* For serials.c: */
    const struct shape *undeclared_location; /* any, in a commit that gives serials; otherwise NULL */
    owner_id former_owner;          /* of an actor that is adopted anew */
    int keeps_serials;              /* the actor was read, or is a release's copy */
    int has_unnumbered;             /* such an actor has an object without a serial */
} adoption;

/* What `adopt_value` does for a value with identity. `original` differs from `value` if it was converted. */
int adopt_with_identity(const struct shape *shape, PyObject *original, PyObject *value, size_t depth, PyObject **new_value);
/* Track a value with identity and give it the owner's number, but not its parts. `original` gives the order of a set. */
int claim(const struct shape *shape, PyObject *value, PyObject *original);
int adopt_parts(const struct shape *shape, PyObject *value, size_t depth);
/* The copy that the actor already has of this object, borrowed; or NULL. */
PyObject *known_copy(const struct shape *shape, PyObject *original);
int adopt_buffer(PyObject *buffer, PyObject **new_value);
int adopt_method(const struct shape *shape, PyObject *method, size_t depth, PyObject **new_value);
int adopt_attributes(const struct shape *shape, PyObject *object, size_t depth);
/* Count a key that a command has added, if it or an earlier one has to be adopted. */
int count_new_key(const struct shape *shape, PyObject *container, PyObject *key);
/* Have `end_adoption` call `note_hashes`. */
int note_after_adoption(PyObject *key);
/* Whether a step has succeeded, or has failed only for garbage. */
int may_go_on(int done);
/* Adopt what was left for later. Call it before the owner changes. */
int adopt_waiting(void);
/* Adopt all that an actor holds, except for what has this number already. */
int adopt_as_graph(const struct shape *shape, PyObject *instance, owner_id owner);
int adopt_new_keys(void);
/* Adopt the counted keys, and forget the copies. After a failure, it only forgets. */
int end_adoption(int done);

/* buffers.c */

/* Whether it is a bytearray or a NumPy array. */
int is_buffer(PyObject *value);
/* What the owner of the adoption is to hold for it, as a new reference. */
PyObject *adopted_buffer(PyObject *buffer);
/* For a list of (buffer, owner). With `is_complete`, a conflict raises. Negative: an exception is set. */
int has_buffer_conflict(PyObject *placed, int is_complete);
/* The transaction has to compare the buffers of this owner, or this new one. */
int touch_buffers_of(owner_id owner);
int cover_buffer(PyObject *buffer);
/* Log the writes to those since they were last compared. No exception may be set. */
int log_buffer_changes(struct undo_log *log);
/* The transaction has ended. */
void forget_touched_buffers(void);
int add_buffers(PyObject *module);

/* serials.c */

/* Whether a pending change has written no object that its actor lacks. */
int brings_nothing_new(struct change *change);
/* An actor is claiming an instance, which is the original itself or a copy of it. */
int pass_serial(PyObject *object, PyObject *original);
/* Number the objects that a commit has added to these actors. After a failure, it only forgets them. */
int number_arrivals(int done, PyObject *const *actors, size_t count);
/* Number all objects of an actor, if it should have serials and has none yet. */
int begin_serials(const struct shape *shape, PyObject *actor);
/* After an actor was read: number the objects that a release has added, or drop all serials if its class has none now. */
int complete_serials(const struct shape *shape, PyObject *actor, int has_unnumbered);
int add_serials(PyObject *module);

/* graph_commit.c */

struct transaction;
/* Fail if the command has written to an object that is stored by name or by value. */
int check_constants(const struct undo_log *log);
/* Fail for a conflict in the touched actors. From then on, the transaction has to end with `commit_graphs`. */
int check_graphs(struct transaction *self);
int commit_graphs(struct transaction *self);
/* For a new actor. Negative: an exception is set. */
int begins_as_graph(const struct shape *shape, PyObject *instance);
/* Make an actor a graph, outside of a commit. Its wrong values stay as they are, and a conflict raises. */
int adopt_whole(const struct shape *shape, PyObject *instance);

/* unreachable.c */

/* Whether a search has to be told of the objects that get another place, since it may have passed that. */
extern int is_marking;
void note_reached(PyObject *object);
/* A part of a graph without a number, through which a cycle may lead. Such a dict is a __dict__, or the order of a set. */
int is_link(PyObject *value);
int add_unreachable(PyObject *module);

/* cache_keys.c */

extern int caches_need_sweep; /* there is a new cache, or a new key that may hold an object */
int add_cache_keys(PyObject *module);

/* addresses.c */

/* 0: the running code may not call `id()` on this value, and an exception is set. */
int check_use_of_id(PyObject *value);
int add_addresses(PyObject *module);
