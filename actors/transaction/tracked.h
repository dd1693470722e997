/* Declares the *tracked* fields and containers: those whose writes go into the undo log (undo_log.h).
 *
 * Each kind has its own file, which explains how it logs a write and how it undoes one. A container becomes tracked
 * by getting a subclass with logging methods as its class; shape.c explains that. The `new_..._class` functions
 * below make those subclasses.
 */
#pragma once
#include "shape.h"

/* tracked_list.c */

PyObject *new_list_class(struct shape *shape);
/* Before a check: move the ranges of pending changes to where later changes have shifted their items. */
int follow_shifts(struct undo_log *log);

/* The two kinds of change that a list or a deque logs. A *splice* replaces a run of items. A *range* undoes nothing,
 * and only tells the commit which items to check. */
struct splice_kinds {
    struct change_kind splice, range;
};

extern const struct splice_kinds list_kinds;

/* Log that `added` items will replace `removed` others, which `new_old` holds; it is stolen. `written` is the new item, or
 * a list of them; NULL if there are none, or if the items are only reordered. */
int log_sequence_splice(struct undo_log *log, const struct splice_kinds *kinds, PyObject *sequence, Py_ssize_t at,
                        Py_ssize_t removed, PyObject *new_old, Py_ssize_t added, PyObject *written, int is_single);
int undo_nothing(struct change *change);
/* Like `log_sequence_splice`, for a list, whose removed items it copies itself. Outside of a transaction, it does
 * nothing. */
int log_splice(PyObject *list, Py_ssize_t at, Py_ssize_t removed, Py_ssize_t added, PyObject *written, int is_single);
/* Have the commit check and adopt the item that has come to this position. */
int log_moved_item(struct undo_log *log, PyObject *list, Py_ssize_t at, PyObject *item);
/* These two write to a list, and log that. `items` may be NULL, to delete the slice. */
int set_item(PyObject *list, Py_ssize_t at, PyObject *item);
int set_slice(PyObject *list, Py_ssize_t start, Py_ssize_t end, PyObject *items);

/* priority_queues.c */

int add_list_functions(PyObject *module);
/* Run the function of heapq with this name as it ran before the rule `builtins_followed`. Returns NULL without an
 * exception if the caller has to run it on a copy. */
PyObject *call_former_heapq(const char *name, PyObject *heap, PyObject *item, Py_ssize_t count);

/* tracked_dict.c */

PyObject *new_dict_class(struct shape *shape);
/* Drop the order that a large dict keeps of its keys, because the dict is no longer tracked or has changed outside
 * of the log. */
void forget_key_order(PyObject *dict);
/* Put the value of `key` under `replacement`, as the newest item. */
int move_key_to_end(PyObject *dict, PyObject *key, PyObject *replacement);
/* Add a key outside of the log, and keep the dict's key order. */
int append_entry(PyObject *dict, PyObject *key, PyObject *value);
/* Log the change that a watched dict (plain_objects.c) is about to make. */
int log_dict_event(struct undo_log *log, PyDict_WatchEvent event, PyObject *dict, PyObject *key, PyObject *value);
/* Return the shape of the dict or the undeclared set to which this change has added a key, or NULL for any other
 * change. */
const struct shape *shape_gaining_key(const struct undo_log *log, const struct change *change);
/* Return whether a container is a dict whose keys and values are all scalars of their declared types. */
int has_only_settled_entries(const struct shape *shape, PyObject *container);
/* The dicts whose keys the changes from `mark` on have added or removed, by address. NULL: there are none, or an
 * exception is set. */
PyObject *dicts_rearranged_since(const struct undo_log *log, size_t mark);

/* The list in which a large dict keeps the order of its keys, borrowed; or NULL. */
PyObject *key_order_of(PyObject *dict);
/* Whether that list surely refers to the very key that this change has added or deleted. */
int is_in_key_order(const struct change *change);

/* dict_positions.c */

/* Return the position of the entry with this key and this value in a dict's memory, or -1 if it is not known.
 * `stored` receives the dict's own key object. */
Py_ssize_t position_of(PyObject *dict, PyObject *key, Py_hash_t hash, PyObject *value, PyObject **stored);
/* Move the entry that was added last into the hole at this position. Returns 0 without an exception if there is no
 * hole. */
int move_newest_to(PyObject *dict, Py_ssize_t hole);
/* After the newest entry was deleted. */
void drop_final_hole(PyObject *dict);
/* Where a forward and a backward iterator begin, in a dict that is not empty. */
Py_ssize_t first_position(PyObject *dict);
Py_ssize_t last_position(PyObject *dict);
/* A watched dict is about to lose a key. */
void note_key_deletion(PyObject *dict);
int add_dict_positions(PyObject *module);

/* dict_loops.c */

int watch_dict_loops(void);

/* dict_iterators.c */

/* Put each iterator over these dicts back at its key, after a rollback. `dicts` is from `dicts_rearranged_since`. */
int resume_dict_iterators(PyObject *dicts);

/* tracked_set.c */

PyObject *new_set_class(struct shape *shape);
/* Add a member to a tracked set without logging it, and keep the set's orders right, which PySet_Add would not. */
int add_member(PyObject *set, PyObject *member);
/* Drop the orders of a set that is no longer tracked. */
void forget_set_orders(PyObject *set);
extern const struct change_kind member_added;
/* Make a set tracked with an undeclared shape. `members` is a list of its members, in the order that it is to keep. */
int start_order(const struct shape *shape, PyObject *set, PyObject *members);
/* Like `start_order`, with the order of `original`, which may be the set itself. */
int keep_order_of(const struct shape *shape, PyObject *set, PyObject *original);
int add_pop_orders(PyObject *module);

/* determinism/local_sets.c */

/* The members of a set in the order that the transaction keeps for it, as a new list. NULL without an exception: it keeps none. */
PyObject *in_local_order(PyObject *set);
/* Tell the order that the transaction keeps for a set that it has gained a member. */
int report_addition(PyObject *set, PyObject *member);
/* Drop all those orders, at the end of the transaction. */
void forget_local_orders(void);
/* Return whether all members of a set are stored objects of one actor that are sorted by their serials. */
int has_only_objects_of_one_actor(PyObject *set);
int add_local_sets(PyObject *module);

/* undeclared/storable/random_draws.c */

int add_random_draws(PyObject *module);

/* tracked_deque.c */

/* Raise the TypeError for wrong arguments to a method, by passing them to the Python method of this name, which has
 * the right signature (signatures.py). Returns NULL. */
PyObject *refuse_arguments(PyObject *self, const char *signature, PyObject *const *arguments, Py_ssize_t count, PyObject *names);
/* Return whether a method has got exactly the expected number of arguments, and none by name. */
static inline int is_called_with(Py_ssize_t expected, Py_ssize_t count, PyObject *names) { return count == expected && (!names || !Py_SIZE(names)); }
PyObject *new_deque_class(struct shape *shape);
/* Like a list's, the range of a pending change follows the shifts of its items. */
extern const struct splice_kinds deque_kinds;
int adopt_deque_items(const struct shape *declared, PyObject *deque, Py_ssize_t at, Py_ssize_t count, size_t depth);

/* tracked_fields.c */

extern const struct change_kind field_written, field_read;
/* Tell hook_runs.py that a handler is about to change an object whose class has a hook or a validator. */
int touch_object(struct undo_log *log, PyObject *object);
/* A slot of the machine's own that holds a count. It is logged like a field, but has no declared type to check. */
static inline int64_t read_counter(PyObject *object, size_t offset) { return natural_number(*(PyObject **)((char *)object + offset)); }
int write_counter(struct undo_log *log, PyObject *object, size_t offset, int64_t count);
int add_tracked_fields(PyObject *module);

/* instance_dicts.c */

extern const struct change_kind dict_exposed;
/* Fail if an object whose __dict__ was handed out has got an attribute that is not a field. */
int check_exposed_dicts(struct undo_log *log);
int add_instance_dicts(PyObject *module);

/* savepoint.c */

extern PyTypeObject *deque_type;
/* Track the containers that have entered the state in this transaction, so that a rollback to here covers them. */
int track_new_containers(struct undo_log *log);
/* Log copies of the new OrderedDicts that it has found. They belong behind the savepoint. */
int log_new_orders(struct undo_log *log);
/* Track the new containers and objects in one value at once, as `track_new_containers` would. */
int track_provisionally(struct undo_log *log, PyObject *value);
/* Log the writes to a dict that is about to become the __dict__ of an object. */
int watch_provisionally(struct undo_log *log, PyObject *dict);
/* Make an empty dict that logs its writes, and takes any value. */
PyObject *new_logged_dict(void);
int add_savepoint_functions(PyObject *module);

/* trial_rollback.c */

int add_trial_rollback(PyObject *module);

/* finalizers.c */

/* Clear the local variables of an exception's finished frames. `may_finalize` chooses the frames, and NULL means
 * all. */
int clear_locals(PyObject *error, PyObject *may_finalize);
int add_finalizers(PyObject *module);
