/* Declares the C for actors that are *graphs*: their objects may be shared or form cycles, and need no declared
 * class.
 *
 *     self.hero = Player("Ann")  # No annotation declares this attribute, or the class.
 *     self.party = [self.hero]
 *
 * An *undeclared location* takes any value that can be stored. Such a value has the shape of its own class
 * (undeclared_shapes.py). Each mutable object of a graph has its actor's owner number (owners.h), and the writes to
 * it are logged (plain_objects.c). A commit takes three steps:
 *
 * 1. check_value.c finds the values that no snapshot can hold, as in any actor.
 * 2. conflict_search.c finds the objects that a restart would not restore faithfully, such as one that two actors
 *    hold.
 * 3. adopt_graph.c makes the new objects tracked, and gives them the actor's number.
 *
 * An actor that is a tree needs none of this. It becomes a graph when a command stores a second reference to one of
 * its objects, or touches it together with a graph.
 *
 * Invariant: an actor gives the same results whether it is handled as a tree or as a graph, so replicas need not
 * agree on which it is.
 */
#pragma once
#include "tracked.h"

/* A recursive walk queues whatever lies deeper than this, so that a long chain of objects cannot overflow the stack. */
enum { RECURSION_MAX = 64 };
/* How deeply undeclared values without identity, such as tuples, may be nested. It is replicated state. */
enum { NESTING_MAX = 100 };
/* How many such values one of them may hold. Each counts once for every occurrence, since it is stored that often.
 * This is replicated state too. */
enum { NESTED_MAX = 2000000 };

/* Return whether a value of this shape has an *identity*: all references to it lead to one object, even after a
 * restart. Any other value is stored once for each reference. Functions are the exception: they have a LEAF's shape,
 * and yet an identity (bare_values.c). */
static inline int has_identity(const struct shape *shape)
{
    if (shape->kind == OBJECT)
        return (shape->flags & (IS_MUTABLE | IS_RECURSIVE)) != 0;
    return shape->tracked || shape->kind == TABLE;
}

/* Return whether a list, a dict, a set, a deque or a Table is tracked with this shape. */
static inline int has_shape(const struct shape *shape, PyObject *container)
{
    return shape->kind == TABLE ? ((struct table *)container)->shape == shape : Py_TYPE(container) == shape->tracked;
}

/* Return whether a value that has an owner is, or once was, the __dict__ of an object, and this shape is that of an
 * undeclared dict. Only a __dict__ has an owner without having a tracked class. */
static inline int is_attributes_as(const struct shape *shape, PyObject *value) { return shape == shape->undeclared_dict && PyDict_CheckExact(value); }

/* Whether it is the __dict__ of a stored object, or has been. It then stays a plain dict, where any other gets a tracked class.
 * `type` shows the difference, so a restore has to keep it, whenever the object was freed. */
static inline int is_watched_dict(PyObject *value) { return PyDict_CheckExact(value) && owner_number(value) && owner_number(value) != CONSTANT; }

/* Return whether a value is a list, a dict, a set or a Table. Such a value has an identity even if it has to be
 * converted. */
static inline int is_mutable_container(PyObject *value)
{
    return PyList_Check(value) || PyDict_Check(value) || PySet_Check(value) || PyObject_TypeCheck(value, table_type);
}

/* The state that the checks of one command or one actor share (check_value.c). */
struct graph_check {
    struct object_map seen; /* the objects that have been entered, with their shapes as tags */
    PyObject *waiting;      /* shapes and objects, alternating, that were too deep to enter at once */
    size_t levels;          /* how many objects with identity lie on the current path */
    size_t nesting;         /* how many undeclared values without identity lie on it, after the last of those objects */
    size_t nested;          /* how many such values have been met inside the outermost one */
    int stops_at_border;    /* whether it skips the undeclared values that have an owner number (copy_stages.c) */
};

/* Check one object or container, and what it leads to. */
int check_parts(struct check *check, const struct shape *shape, PyObject *value);
/* Check the parts of an undeclared defaultdict's `default_factory`. Any other dict passes. */
int check_factory(struct check *check, const struct shape *shape, PyObject *dict);

/* plain_objects.c */

/* Return the __dict__ of an object, borrowed. The object's class must have one. */
PyObject *attributes_of(PyObject *object);
/* Return the object that a method is bound to, borrowed, or NULL for any other value. */
PyObject *bound_object(PyObject *method);
/* The factory of a defaultdict, borrowed. NULL: it has none, or that is a class or a method of a class, which have no parts. */
PyObject *factory_of(PyObject *dict);
/* Make an instance without attributes or entries. No code of its class runs. */
PyObject *new_empty(PyTypeObject *class);
/* Give a dict an owner number, and log all writes to it from now on. With the owner 0, stop that. */
void watch_dict(PyObject *dict, owner_id owner);
/* Return whether a value is a function that needs a stand-in (closures.py): no module keeps it, and it has defaults
 * or variables of its surroundings. */
int is_closure(PyObject *value);
/* Return whether the rule `more_kinds_stored` applies, even outside of a transaction. This is slow, so it is for
 * rare cases. */
int stores_more_kinds(void);
/* Return the members of any set as a new list, in the order in which a handler's loop would give them. */
PyObject *ordered_members(PyObject *set);
/* Log and make the assignment `object.__dict__ = dict`, for an undeclared object in the state. */
int replace_attributes(struct undo_log *log, PyObject *object, PyObject *dict);
int add_plain_objects(PyObject *module);

/* `visit_parts_of` calls a visitor for each value directly inside another, with its location and its field, which is
 * NULL for an item. It stops at the first call that returns 0. The caller must hold a reference to the outer value. */
typedef int (*part_visitor)(void *context, const struct shape *location, PyObject *part, const struct part *field);
int visit_parts_of(const struct shape *shape, PyObject *value, part_visitor visit, void *context);

/* default_factories.c */

int add_default_factories(PyObject *module);

/* bare_values.c */

/* Fail a handler that gives attributes to a value which is stored without them. */
void keep_bare(PyObject *value);
int is_kept_bare(PyObject *value);
/* Return whether a function is stored by its name alone, because a module keeps it. */
int is_function_of_module(PyObject *function);

static inline int is_kept_by_module(PyObject *value)
{
    return PyFunction_Check(value) ? is_function_of_module(value) : owner_number(value) == CONSTANT;
}

/* Return the owner number of a function that a handler has made, or 0 if no actor holds it yet. Such a function has
 * an identity. */
owner_id owner_of_function(PyObject *function);
int set_owner_of_function(PyObject *function, owner_id owner);
/* Refuse an assignment to the code or the defaults of a stored function. Those are not in its __dict__, so the audit
 * hook reports them. */
int check_function_write(PyObject *function, PyObject *name);
int add_bare_values(PyObject *module);

/* stored_keys.c */

/* Return whether a key in this location may be an object whose hash can change. */
static inline int may_change_as_key(const struct undo_log *log, const struct shape *location, PyObject *key)
{
    return !kind_of(key) && log->keeps_graphs && (location->flags & NEEDS_OWNER || (location->kind == ANYTHING && log->undeclared_dict));
}

/* Record the hashes in a key that a handler is adding to a tracked dict or set. */
int watch_new_key(struct undo_log *log, PyObject *key);
/* Remember the hashes of the mutable objects in a key of the state. */
int note_hashes(PyObject *key);
/* Mark the actor of an adopted key if another key of the container has the same hash (colliding_keys.c). */
void note_collisions(PyObject *container, PyObject *key);
/* Whether a key may have another hash, or equal another key, after this change. Sets no exception. */
int may_misplace_key(const struct change *change);
/* Update the recorded hash of the object that a change has written to. A commit calls this for each change, before
 * the adoption. */
int renew_note(const struct change *change);
/* Return a key of a dict or a set that is not stored under its current hash, or that equals another key. The result
 * is borrowed. Returns NULL if there is none, or with an exception. */
PyObject *misplaced_key(PyObject *container);

/* deep_hashes.c */

/* Mark the owner of an adopted key if its hash reads inside its parts. */
int try_hash(PyObject *key);
/* The kinds of key that make an actor need a full search for conflicts. A mark is never removed. */
enum key_mark { DEEP_KEYS, FROZEN_COLLISIONS, KEY_MARKS_COUNT };
void mark_keys(owner_id owner, enum key_mark mark);
int may_have_keys(owner_id owner, enum key_mark mark);

/* colliding_keys.c */

/* How a key collides with others, in ascending order of danger. FROZEN_COLLISION means that none of the colliding
 * keys can change. */
enum collisions { NO_COLLISION, FROZEN_COLLISION, UNEQUAL_COLLISION, EQUAL_COLLISION };
/* Return whether a key's class refuses assignments. It sets no exception. */
int is_frozen_key(PyObject *key);
/* Return how a key of a dict or a set collides with the other keys that have this hash. It sets no exception. */
enum collisions collisions_of(PyObject *container, PyObject *key, Py_hash_t hash);
int add_colliding_keys(PyObject *module);

/* conflict_search.c */

struct conflict_search;
/* Look for conflicts in a written value. `check_value` calls this instead of checking, if its check has a
 * `conflict_search`. */
int search_written(struct conflict_search *conflict_search, const struct shape *declared, PyObject *value);
/* Like `search_written`, for all that an object holds. */
int search_inside(struct conflict_search *conflict_search, const struct shape *shape, PyObject *object);
/* Search these actors in full, and raise the error for the first conflict. `actors` is a list of (name, shape,
 * instance). */
int check_conflicts(PyObject *actors);
/* Raises the error for a write to an object that is stored by name or by value. */
int fail_for_constant(PyObject *object, PyObject *name);
/* Return 1 if the logged changes are certain to leave these actors without a conflict, 0 if `check_conflicts` has to
 * decide, and -1 with an exception. */
int is_free_of_conflicts(struct undo_log *log, PyObject *const *instances, size_t count);
/* Return whether this actor has to be stored as a serialized graph, since a tree cannot hold it. Returns -1 with an
 * exception. */
int needs_graph_format(const struct shape *shape, PyObject *instance);
int add_conflict_search(PyObject *module);

/* moves.c */

/* What the quick search for conflicts has found in a command that touches several actors. In each map, an entry's
 * owner is the actor that receives the value. */
struct moves {
    struct object_map moved;   /* the objects that another actor had, and that only one may hold; the tag is the shape */
    struct object_map brought; /* all values with parts that are new to their receiver; the tag is the shape */
    /* the values in the written locations; the tag is the object or container that was written to */
    struct object_map locations;
};

/* Return 1 if no former actor can still hold a moved object. Returns 0 if one may, or with an exception. */
int have_left_their_actors(const struct moves *moves, const struct undo_log *log);

/* adopt_graph.c */

/* The state of the running adoption. `end_adoption` resets it. */
extern struct adoption {
    owner_id owner; /* the number of the actor that gets the value; 0 while trees are adopted */
    int is_loading; /* whether the actor was just read, so that nothing outside of it refers to its objects */
    int is_commit;  /* whether it is a commit's, and so may meet garbage that no check has seen */
    /* the shape of any undeclared location, in a commit that gives serials; otherwise NULL */
    const struct shape *undeclared_location;
    owner_id former_owner;          /* the previous number of an actor that is adopted anew; otherwise 0 */
    int keeps_serials; /* whether the objects have their serials already, as after reading or a release's copy */
    int has_unnumbered;             /* whether one of those objects has turned out to lack a serial */
} adoption;

/* What `adopt_value` does for a value with identity. `original` differs from `value` if it was converted. */
int adopt_with_identity(const struct shape *shape, PyObject *original, PyObject *value, size_t depth, PyObject **new_value);
/* Track a value with identity and give it the owner's number, but not its parts. `original` gives the order of a set. */
int claim(const struct shape *shape, PyObject *value, PyObject *original);
int adopt_parts(const struct shape *shape, PyObject *value, size_t depth);
/* Return the copy of this object that the adopting actor has already, borrowed, or NULL. */
PyObject *known_copy(const struct shape *shape, PyObject *original);
int adopt_buffer(PyObject *buffer, PyObject **new_value);
int adopt_method(const struct shape *shape, PyObject *method, size_t depth, PyObject **new_value);
int adopt_attributes(const struct shape *shape, PyObject *object, size_t depth);
/* Adopt the `default_factory` of an undeclared defaultdict, unless it has no parts (`factory_of`). */
int adopt_factory(const struct shape *shape, PyObject *dict);
/* Count a key that a command has added, if it or an earlier one has to be adopted. */
int count_new_key(const struct shape *shape, PyObject *container, PyObject *key);
/* Have `end_adoption` call `note_hashes`. */
int note_after_adoption(PyObject *key);
/* Return whether an adoption can go on after a step with this result. In a commit, it clears an error that garbage
 * has caused. */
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
/* Return a new reference to the buffer that the adopting actor is to hold: this one, or a copy. */
PyObject *adopted_buffer(PyObject *buffer);
/* Return whether any buffers in a list of (buffer, owner) may conflict. With `is_complete`, a conflict raises its
 * error. Returns -1 with an exception. */
int has_buffer_conflict(PyObject *placed, int is_complete);
/* Have the transaction compare the buffers of this owner. `cover_buffer` does that for one buffer that is new. */
int touch_buffers_of(owner_id owner);
int cover_buffer(PyObject *buffer);
/* Log the writes that those buffers have had since they were last compared. No exception may be set. */
int log_buffer_changes(struct undo_log *log);
/* Forget those buffers, at the end of the transaction. */
void forget_touched_buffers(void);
int add_buffers(PyObject *module);

/* serials.c */

/* Whether a pending change has written no object that its actor lacks. */
int brings_nothing_new(struct change *change);
/* Give an instance that an actor is claiming its serial, or queue it for one. The instance is `original` itself, or
 * a copy of it. */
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
/* Return whether a new actor is a graph from the start. Returns -1 with an exception. */
int begins_as_graph(const struct shape *shape, PyObject *instance);
/* Make an actor a graph, outside of a commit. Its wrong values stay as they are, and a conflict raises. */
int adopt_whole(const struct shape *shape, PyObject *instance);

/* unreachable.c */

/* Whether a search for unreachable objects is marking. Each object that is stored anew must then be passed to
 * `note_reached`, since the search may have visited its new location already. */
extern int is_marking;
void note_reached(PyObject *object);
/* Return whether a value is a *link*: a part of a graph that has no owner number, but through which a cycle may
 * lead. Tuples, frozensets and bound methods are links, and so are a record's __dict__ and the dict with a set's
 * order. */
int is_link(PyObject *value);
int add_unreachable(PyObject *module);

/* cache_keys.c */

extern int caches_need_sweep; /* there is a new cache, or a new key that may hold an object */
int add_cache_keys(PyObject *module);

/* addresses.c */

/* Fail if the running code may not call `id()`. */
int check_use_of_id(PyObject *value);
int add_addresses(PyObject *module);
