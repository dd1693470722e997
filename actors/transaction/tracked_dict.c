/* Logs the writes to a dict in the state. That is either a dict with a tracked class, or a *watched* one: the
 * __dict__ of an undeclared object (plain_objects.c). tracked.py adds the methods whose speed does not matter.
 *
 *     del self.orders["b"]  # The keys were a, b and c.
 *     raise Rejected(...)
 *
 * Inserting "b" again would give a, c, b, and a later loop would notice. So a rollback has to put a deleted key back
 * at its position, and a write must still cost amortized O(1). There are three ways:
 *
 * - In a small dict, the deletion searches for the key's rank. The undo inserts the key, and moves the later keys
 *   behind it.
 * - In a larger dict, the key goes back into the hole that it has left in the dict's memory (dict_positions.c).
 * - That fails if the dict has been compacted since. For this case, a large dict gets a *key order* at its first
 *   deletion: a list of its keys, to which each later insertion appends. The last occurrence of a key gives its
 *   position. Filling the dict again from that list costs O(n), but so did the compaction.
 *
 * Invariant: a rollback restores the same keys in the same order, whichever way it takes. Key orders are no state,
 * and replicas need not agree on which dicts have one.
 *
 * The members of a `struct change` have these meanings here:
 *
 *     old      the former value, or NULL if the key is new; for a `clear`, a copy of the dict
 *     added    whether the key is new
 *     at       of a deletion: where the key was (see WAS_LAST)
 *     removed  of a deletion: the address of the log
 *              of an insertion: whether the key order has got a reference to the key
 *
 * A key's *rank* is its index among the dict's keys. Its *position* is its index in the dict's memory, where the
 * holes count too. A change is *pending* if the commit has to check and adopt what it wrote, and a value is *settled*
 * if it needs neither. Of a dict's shape (declared/shape.h), `parts[0]` describes the keys and `parts[1]` the values.
 * A dict is *limited* if it has a constraint or a limit on its length, so that even a removal needs a check.
 * `kind_of` is nonzero for a scalar, such as an int or a str. A variable named `new_...` owns a reference.
 *
 * The file has four parts:
 *
 * 1. Key orders: starting, using and dropping them.
 * 2. Changes: how a write, a deletion and a `clear` are undone, checked and adopted, and then how they are logged.
 * 3. Watched dicts: `log_dict_event` logs what CPython's dict watcher announces. CPython then makes the write.
 * 4. Methods: those of a tracked dict, which log each write and then make it. `note_lookup` (used_items.h) records
 *    which items the running command has used.
 */
#include "graph.h"
#include "type_object.h"
#include "used_items.h"

#define FAST(function) ((PyCFunction)(void (*)(void))(function))

/* A dict counts as small if it has at most SMALL_MAX keys, and the deleted key lies within its first
 * SPARSE_POSITIONS positions, which include holes. */
enum { SMALL_MAX = 16, SPARSE_POSITIONS = 64 };
/* The `at` of a deletion is the key's rank in a small dict, or one of these. WAS_LAST: it was the newest key.
 * IN_KEY_ORDER: only the key order knows. IN_HOLE minus a position: it has left a hole at that position. */
enum { WAS_LAST = -1, IN_KEY_ORDER = -2, IN_HOLE = -3 };

/* Return the shape of a dict whose writes are logged. One without a tracked class is watched, and so is undeclared. */
static const struct shape *dict_shape(const struct undo_log *log, PyObject *dict) { return is_tracked(dict) ? shape_of(dict) : log->undeclared_dict; }

/* Key orders */

static struct hash_table key_orders; /* maps the address of a dict to its key order */
static PyObject *disordered;         /* during a rollback: the dicts that need `reorder`, by address; or NULL */

static struct record *find_key_order(PyObject *dict, struct key *key)
{
    make_key(key, KEY_INT, &dict, sizeof dict);
    return hash_table_find(&key_orders, key);
}

PyObject *key_order_of(PyObject *dict)
{
    struct key key;
    const struct record *record = key_orders.count ? find_key_order(dict, &key) : NULL;
    return record ? object_in(record->value) : NULL;
}

void forget_key_order(PyObject *dict)
{
    struct key key;
    struct record *record = key_orders.count ? find_key_order(dict, &key) : NULL;
    if (record) {
        PyObject *keys = object_in(record->value);
        hash_table_remove(&key_orders, record);
        Py_DECREF(keys);
    }
}

int move_key_to_end(PyObject *dict, PyObject *key, PyObject *replacement)
{
    PyObject *new_value = Py_XNewRef(PyDict_GetItemWithError(dict, key));
    if (!new_value)
        return !PyErr_Occurred();
    int done = PyDict_DelItem(dict, key) == 0 && PyDict_SetItem(dict, replacement, new_value) == 0;
    Py_DECREF(new_value);
    return done;
}

int append_entry(PyObject *dict, PyObject *key, PyObject *value)
{
    if (PyDict_SetItem(dict, key, value) < 0)
        return 0;
    PyObject *keys = key_order_of(dict);
    return !keys || PyList_Append(keys, key) == 0;
}

/* Fill a dict again, in the order of the last occurrences of its keys in its key order. */
static int reorder(PyObject *dict)
{
    PyObject *keys = key_order_of(dict);
    if (!keys)
        return 1;
    /* Work on a copy, since a key's `__hash__` can run any code, which may drop the key order. */
    PyObject *new_keys = PyList_AsTuple(keys);
    if (!new_keys)
        return 0;
    PyObject *new_items = PyList_New(0);
    int done = new_items != NULL;
    /* Move the entries out, newest first. `new_items` gets each value, followed by its key. */
    for (Py_ssize_t at = Py_SIZE(new_keys) - 1; done && at >= 0 && PyDict_Size(dict); at--) {
        PyObject *key = PyTuple_GetItem(new_keys, at), *value = PyDict_GetItemWithError(dict, key);
        if (value)
            done = PyList_Append(new_items, value) == 0 && PyList_Append(new_items, key) == 0 && PyDict_DelItem(dict, key) == 0;
        else /* the key was deleted, or a later occurrence of it has moved it out already */
            done = !PyErr_Occurred();
    }
    if (done && !PyDict_Size(dict))
        PyDict_Clear(dict); /* frees the positions of the deleted keys */
    /* Put the entries back, oldest first, by reading the pairs from the end. */
    for (Py_ssize_t at = done ? Py_SIZE(new_items) - 1 : 0; done && at > 0; at -= 2)
        done = PyDict_SetItem(dict, PyList_GetItem(new_items, at), PyList_GetItem(new_items, at - 1)) == 0;
    Py_XDECREF(new_items);
    Py_DECREF(new_keys);
    return done;
}

/* Reorder the dicts in `disordered`. This is the log's `after_rollback`, so each dict is filled only once. */
static int reorder_all(void)
{
    PyObject *address, *dict, *new_dicts = disordered;
    int done = 1;
    disordered = NULL;
    for (Py_ssize_t at = 0; done && new_dicts && PyDict_Next(new_dicts, &at, &address, &dict);)
        done = reorder(dict);
    Py_XDECREF(new_dicts);
    return done;
}

static const struct change_kind written, deleted, cleared;

/* Return whether the rest of the log has no deletion from this dict. To stay cheap, it returns 0 without looking if
 * the log is longer than the dict. */
static int has_lost_no_key(const struct undo_log *log, PyObject *dict)
{
    if (log->count > (size_t)PyDict_GET_SIZE(dict))
        return 0;
    for (const struct change *change = log->changes; change < log->changes + log->count; change++)
        if (change->owner == dict && (change->kind == &deleted || change->kind == &cleared))
            return 0;
    return 1;
}

/* Undo the start of a key order. The order is kept if possible, or each failing command would list all keys again.
 * It has to go if an older deletion is still to be undone, since it lacks that key.
 *
 * `log_uncounted` has put the address of the log into the change's `at`. */
static int undo_key_order(struct change *change)
{
    struct undo_log *log = (struct undo_log *)change->at;
    log->uncounted--;
    if (has_lost_no_key(log, change->owner))
        return 1;
    int done = reorder(change->owner);
    forget_key_order(change->owner);
    return done;
}

/* Give a dict a key order. Other replicas may have made theirs at another time, so the change is uncounted. */
static int start_key_order(struct undo_log *log, PyObject *dict)
{
    static const struct change_kind started = {.undo = undo_key_order};
    struct key key;
    PyObject *new_keys = PyDict_Keys(dict);
    if (!new_keys)
        return 0;
    struct change *change = log_uncounted(log, &started, dict);
    find_key_order(dict, &key);
    if (change && hash_table_append(&key_orders, &key, (uintptr_t)new_keys))
        return 1;
    Py_DECREF(new_keys);
    if (change) /* so it is the hash table that has failed, and no exception is set yet */
        PyErr_NoMemory();
    return 0;
}

/* After a commit, drop a key order of which more than half is out of date. The dict is compacted then, so that its
 * holes do not pile up. */
static int limit_key_order(struct change *change)
{
    PyObject *dict = change->owner, *keys = key_order_of(dict);
    if (!keys || Py_SIZE(keys) <= 2 * PyDict_Size(dict) + SMALL_MAX)
        return 1;
    forget_key_order(dict);
    if (!is_tracked(dict)) /* a subclass may iterate in another order */
        return 1;
    PyObject *new_copy = PyDict_Copy(dict);
    if (new_copy)
        PyDict_Clear(dict);
    int done = new_copy && PyDict_Update(dict, new_copy) == 0;
    Py_XDECREF(new_copy);
    return done;
}

/* Changes */

/* Restore a key's former value. If the key was new, it is the newest by now, since changes are undone newest first.
 * So remove it from the dict, and from the end of the key order. */
static int undo_write(struct change *change)
{
    if (change->old)
        return PyDict_SetItem(change->owner, change->key, change->old) == 0;
    if (PyDict_DelItem(change->owner, change->key) < 0)
        return 0;
    drop_final_hole(change->owner);
    PyObject *keys = key_order_of(change->owner);
    return !keys || PyList_SetSlice(keys, Py_SIZE(keys) - 1, Py_SIZE(keys), NULL) == 0;
}

/* Check the value that the changed key has by now, then the key itself if it is new, and then the dict as a whole.
 * After a deletion or a `clear`, there may be only the whole to check. */
static int check_entry(struct check *check, struct change *change)
{
    if (!is_tracked(change->owner) && !is_actors(owner_number(change->owner)))
        return 1; /* its object is new, and is checked whole by the write that has stored it */
    const struct shape *shape = dict_shape(check->log, change->owner);
    PyObject *value = change->key ? PyDict_GetItemWithError(change->owner, change->key) : NULL;
    if (value) {
        int is_instance_dict = PyDict_CheckExact(change->owner); /* it has no tracked class, so it is an object's __dict__ */
        if (is_instance_dict && !PyUnicode_CheckExact(change->key)) {
            PyErr_SetNone(PyExc_TypeError); /* the key is no attribute name; a later check of the whole actor words the error */
            return 0;
        }
        if (!check_value(check, value_location(shape, change->key), value, 0))
            return 0;
        if (change->added && !check_value(check, shape->parts[0].shape, change->key, 0))
            return 0;
        if (!change->added && shape->traits & IS_UNDECLARED && is_plain_leaf(shape->parts[1].shape, value))
            change->is_pending = 0; /* neither the key nor the value needs adopting */
    }
    return !PyErr_Occurred() && check_container(check, shape, change->owner);
}

/* Replace a new key by its converted form, at the same position. The keys after it are new too, so they are few.
 * They are popped and inserted again. */
static int replace_key(PyObject *dict, PyObject *key, PyObject *replacement)
{
    PyObject *new_popped = PyList_New(0); /* the popped (key, value) pairs, newest first; the last is that of `key` */
    int is_found = 0;                     /* -1 with an exception */
    forget_key_order(dict);
    while (new_popped && !is_found) {
        PyObject *new_item = PyObject_CallMethod((PyObject *)&PyDict_Type, "popitem", "O", dict);
        if (!new_item)
            break;
        is_found = PyObject_RichCompareBool(PyTuple_GetItem(new_item, 0), key, Py_EQ);
        if (is_found < 0 || PyList_Append(new_popped, new_item) < 0)
            is_found = -1;
        Py_DECREF(new_item);
    }
    int done = is_found == 1;
    Py_ssize_t last = done ? Py_SIZE(new_popped) - 1 : -1;
    for (Py_ssize_t at = last; done && at >= 0; at--) {
        PyObject *item = PyList_GetItem(new_popped, at);
        PyObject *inserted_key = at == last ? replacement : PyTuple_GetItem(item, 0);
        done = PyDict_SetItem(dict, inserted_key, PyTuple_GetItem(item, 1)) == 0;
    }
    Py_XDECREF(new_popped);
    return done;
}

/* Adopt the value of a changed key, and the key too if it is new. Adopting a key may convert it, and the converted
 * key then replaces it. The change of a `clear` has no key, and nothing to adopt. */
static int adopt_written(struct undo_log *log, struct change *change)
{
    /* `adoption.owner` is set if the actor is a graph of objects, whose keys adopt_graph.c adopts later. */
    if (adoption.owner)
        return !change->key || adopt_entry(value_location(dict_shape(log, change->owner), change->key), change->owner, change->key, 0);
    if (!change->key || !is_tracked(change->owner))
        return 1;
    const struct shape *shape = shape_of(change->owner);
    PyObject *new_key = NULL;
    int done = adopt_entry(value_location(shape, change->key), change->owner, change->key, 0) &&
               (!change->added || adopt_key(shape->parts[0].shape, change->key, 0, &new_key));
    if (done && new_key && PyDict_Contains(change->owner, change->key) == 1)
        done = replace_key(change->owner, change->key, new_key);
    Py_XDECREF(new_key);
    return done && !PyErr_Occurred();
}

/* Add a dict to `*dicts`, which maps addresses to dicts, and is created here if it is NULL. */
static int add_by_address(PyObject **dicts, PyObject *dict)
{
    PyObject *new_address = PyLong_FromVoidPtr(dict);
    if (!new_address)
        return 0;
    if (!*dicts)
        *dicts = PyDict_New();
    int done = *dicts && PyDict_SetItem(*dicts, new_address, dict) == 0;
    Py_DECREF(new_address);
    return done;
}

/* Insert a key at this rank in a small dict: append the key, and then move the keys from that rank on behind it. */
static int insert_at_rank(PyObject *dict, PyObject *key, PyObject *value, Py_ssize_t rank)
{
    PyObject *new_keys = PyDict_Keys(dict);
    if (!new_keys)
        return 0;
    int done = PyDict_SetItem(dict, key, value) == 0;
    for (Py_ssize_t at = rank; done && at < Py_SIZE(new_keys); at++) {
        PyObject *later_key = PyList_GetItem(new_keys, at);
        done = move_key_to_end(dict, later_key, later_key);
    }
    Py_DECREF(new_keys);
    return done;
}

/* Insert a deleted key again, and move it back to its position in one of the three ways that the top of this file
 * lists. */
static int undo_deletion(struct change *change)
{
    PyObject *dict = change->owner;
    if (change->at >= 0)
        return insert_at_rank(dict, change->key, change->old, change->at);
    if (PyDict_SetItem(dict, change->key, change->old) != 0)
        return 0;
    if (change->at == WAS_LAST)
        return 1;
    if (change->at <= IN_HOLE && move_newest_to(dict, IN_HOLE - change->at))
        return 1;
    /* The hole is gone or unknown, so the dict is reordered once all changes are undone. */
    struct undo_log *log = (struct undo_log *)change->removed;
    log->after_rollback = reorder_all;
    return add_by_address(&disordered, dict);
}

static int undo_clear(struct change *change) { return PyDict_Update(change->owner, change->old) == 0; }

static const struct change_kind written = {.undo = undo_write, .check = check_entry, .adopt = adopt_written};
static const struct change_kind deleted = {.undo = undo_deletion, .check = check_entry, .adopt = adopt_written, .finish = limit_key_order};
static const struct change_kind cleared = {.undo = undo_clear, .check = check_entry, .adopt = adopt_written, .finish = limit_key_order};

/* The next four functions tell other files about changes. Their declarations in the headers say what they return. */

PyObject *dicts_rearranged_since(const struct undo_log *log, size_t mark)
{
    PyObject *new_dicts = NULL;
    for (const struct change *change = log->changes + mark; change < log->changes + log->count; change++) {
        int adds_key = change->kind == &written && !change->old;
        int removes_keys = change->kind == &deleted || change->kind == &cleared;
        if ((adds_key || removes_keys) && !add_by_address(&new_dicts, change->owner)) {
            Py_XDECREF(new_dicts);
            return NULL;
        }
    }
    return new_dicts;
}

int is_in_key_order(const struct change *change)
{
    /* Only a deletion that has found the key's position is sure to have logged the dict's own key object. */
    int is_listed_deletion = change->kind == &deleted && change->at <= IN_HOLE;
    int is_listed_insertion = change->kind == &written && change->removed;
    return (is_listed_deletion || is_listed_insertion) && key_order_of(change->owner);
}

const struct shape *shape_gaining_key(const struct undo_log *log, const struct change *change)
{
    if (change->kind == &written)
        return dict_shape(log, change->owner);
    if (change->kind == &member_added && shape_of(change->owner)->traits & IS_UNDECLARED)
        return shape_of(change->owner);
    return NULL;
}

int has_only_settled_entries(const struct shape *shape, PyObject *container)
{
    if (shape->kind != DICT) /* any other container qualifies only while it is empty */
        return !PyObject_Size(container);
    PyObject *key, *value;
    for (Py_ssize_t at = 0; PyDict_Next(container, &at, &key, &value);)
        if (!is_settled(shape->parts[0].shape, key) || !is_settled(shape->parts[1].shape, value))
            return 0;
    return 1;
}

/* Return whether a new key of an object's __dict__ is no str, so that no snapshot could hold the object. Older rules
 * missed such a key if both it and its value were scalars. */
static int is_wrong_name(PyObject *dict, PyObject *key) { return PyDict_CheckExact(dict) && !PyUnicode_CheckExact(key) && stores_more_kinds(); }

/* Log a write to one key. `old` is the key's present value, or NULL if the key is new. */
static inline int log_entry(struct undo_log *log, PyObject *dict, PyObject *key, PyObject *old, PyObject *value)
{
    const struct shape *shape = dict_shape(log, dict);
    /* If the hash of a new key could change while the key is in the dict, stored_keys.c has to know. */
    if (!old && may_change_as_key(log, shape->parts[0].shape, key) && !watch_new_key(log, key))
        return 0;
    struct change *change = log_change(log, &written, dict);
    if (!change)
        return 0;
    change->key = Py_NewRef(key);
    change->old = Py_XNewRef(old);
    change->added = !old;
    change->removed = !old && !kind_of(key) && key_order_of(dict); /* for `is_in_key_order` */
    /* The commit has work if the value needs a check or the whole dict has a constraint. A new key may also need a
     * check itself, or take the dict past a limit. */
    int needs_check = !is_settled(value_location(shape, key), value) || shape->constraint;
    if (!needs_check && !old)
        needs_check = !is_settled(shape->parts[0].shape, key) || is_limited(shape) || is_wrong_name(dict, key);
    if (needs_check)
        set_pending(change, value);
    return 1;
}

/* Log and make a write to one key. See `log_entry` for `old`. */
static int write_entry(PyObject *dict, PyObject *key, PyObject *old, PyObject *value)
{
    struct undo_log *log = active_log;
    if (!log) {
        forget_key_order(dict);
        return PyDict_SetItem(dict, key, value) == 0;
    }
    if (old == value)
        return 1;
    if (!log_entry(log, dict, key, old, value))
        return 0;
    return old ? PyDict_SetItem(dict, key, value) == 0 : append_entry(dict, key, value);
}

/* Log the deletion of a key. `where` becomes the change's `at`: a rank, or one of the codes at WAS_LAST. */
static int log_deletion(struct undo_log *log, PyObject *dict, PyObject *key, PyObject *value, Py_ssize_t where)
{
    struct change *change = log_change(log, &deleted, dict);
    if (change) {
        change->key = Py_NewRef(key);
        change->old = Py_NewRef(value);
        change->at = where;
        change->removed = (Py_ssize_t)log;
        change->is_pending = is_limited(dict_shape(log, dict));
    }
    return change != NULL;
}

/* Find where a key is, and log its deletion. The key is in the dict, with this value. The log gets the dict's own
 * key object if that can be found, since the argument may only be equal to it.
 *
 * A small dict without a key order is searched for the key's rank. Any other dict gets a key order if it has none,
 * and the change has the key's position if that can be found. */
static int locate_and_log_deletion(struct undo_log *log, PyObject *dict, PyObject *key, PyObject *value)
{
    if (!key_order_of(dict)) {
        PyObject *stored_key, *stored_value;
        Py_ssize_t position = 0;
        int is_small = PyDict_Size(dict) <= SMALL_MAX;
        for (Py_ssize_t rank = 0; is_small && PyDict_Next(dict, &position, &stored_key, &stored_value); rank++) {
            if (position >= SPARSE_POSITIONS)
                break;
            if (stored_value != value) /* this is cheaper than comparing the keys, which may run Python code */
                continue;
            int is_equal = PyObject_RichCompareBool(stored_key, key, Py_EQ);
            if (is_equal < 0)
                return 0;
            if (is_equal)
                return log_deletion(log, dict, stored_key, value, rank);
        }
        if (!start_key_order(log, dict))
            return 0;
    }
    PyObject *stored_key = NULL;
    Py_hash_t hash = PyObject_Hash(key);
    if (hash == -1 && !ignore_wrong_value())
        return 0;
    Py_ssize_t position = hash == -1 ? -1 : position_of(dict, key, hash, value, &stored_key);
    if (position < 0)
        return log_deletion(log, dict, key, value, IN_KEY_ORDER);
    return log_deletion(log, dict, stored_key, value, IN_HOLE - position);
}

static int delete_entry(PyObject *dict, PyObject *key, PyObject *value)
{
    if (!active_log)
        forget_key_order(dict);
    else if (!locate_and_log_deletion(active_log, dict, key, value))
        return 0;
    return PyDict_DelItem(dict, key) == 0;
}

/* Watched dicts */

/* Log that a watched dict is about to gain a key, and append the key to its key order. */
static int log_addition(struct undo_log *log, PyObject *dict, PyObject *key, PyObject *value)
{
    if (!log_entry(log, dict, key, NULL, value))
        return 0;
    PyObject *keys = key_order_of(dict);
    return !keys || PyList_Append(keys, key) == 0;
}

/* Log that a watched dict is being cleared, as a deletion of each key from the newest to the oldest. */
static int log_clearing(struct undo_log *log, PyObject *dict)
{
    PyObject *new_items = PyDict_Items(dict);
    int done = new_items != NULL;
    for (Py_ssize_t at = done ? Py_SIZE(new_items) - 1 : -1; done && at >= 0; at--) {
        PyObject *item = PyList_GET_ITEM(new_items, at);
        done = log_deletion(log, dict, PyTuple_GET_ITEM(item, 0), PyTuple_GET_ITEM(item, 1), WAS_LAST);
    }
    Py_XDECREF(new_items);
    return done;
}

/* Return whether this write needs no change of its own. That holds for a scalar that is written to the same
 * attribute as the last change, as in a counting loop. The last change must not lie before the innermost savepoint
 * (`floor`), since a rollback to that savepoint would then miss this write. */
static int is_repeated(const struct undo_log *log, PyObject *dict, PyObject *key, PyObject *value)
{
    const struct change *last = log->count > log->floor && log->follows_builtins ? &log->changes[log->count - 1] : NULL;
    if (!last || last->kind != &written || last->owner != dict || last->key != key || last->is_pending)
        return 0;
    return value && is_settled(dict_shape(log, dict)->parts[1].shape, value);
}

/* Log that a watched dict is about to replace a key's value, or with NULL, to delete the key. The lookup can miss
 * only if the app's `__hash__` or `__eq__` gives another result than it gave Python a moment ago. */
static int log_replacement(struct undo_log *log, PyObject *dict, PyObject *key, PyObject *value)
{
    if (is_repeated(log, dict, key, value))
        return 1;
    PyObject *old = PyDict_GetItemWithError(dict, key);
    if (!old)
        return !PyErr_Occurred() || ignore_wrong_value();
    if (!value)
        return locate_and_log_deletion(log, dict, key, old);
    return old == value || log_entry(log, dict, key, old, value);
}

int log_dict_event(struct undo_log *log, PyDict_WatchEvent event, PyObject *dict, PyObject *key, PyObject *value)
{
    switch (event) {
    case PyDict_EVENT_ADDED:
        return log_addition(log, dict, key, value);
    case PyDict_EVENT_CLEARED:
        return log_clearing(log, dict);
    case PyDict_EVENT_CLONED: {
        /* The empty dict is being filled from another one, which CPython passes in place of the key. */
        PyObject *source = key;
        for (Py_ssize_t at = 0; PyDict_Next(source, &at, &key, &value);)
            if (!log_addition(log, dict, key, value))
                return 0;
        return 1;
    }
    default:
        return log_replacement(log, dict, key, event == PyDict_EVENT_MODIFIED ? value : NULL);
    }
}

/* Methods */

static binaryfunc plain_subscript;

static PyObject *dict_subscript(PyObject *self, PyObject *key)
{
    PyObject *new_value = plain_subscript(self, key);
    note_lookup(self, key, 0, new_value);
    return new_value;
}

/* Raise the error for wrong arguments to `get`. dict's own method raises it, since the text may become a reply, and
 * must be the same as for a plain dict. */
static PyObject *refuse_get(PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    PyObject *new_dict = PyDict_New();
    PyObject *new_method = new_dict ? PyObject_GetAttrString(new_dict, "get") : NULL;
    if (new_method)
        Py_XDECREF(PyObject_Vectorcall(new_method, arguments, (size_t)count, names));
    Py_XDECREF(new_method);
    Py_XDECREF(new_dict);
    return NULL;
}

static PyObject *dict_get(PyObject *self, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    if (count < 1 || count > 2 || (names && Py_SIZE(names)))
        return refuse_get(arguments, count, names);
    PyObject *value = PyDict_GetItemWithError(self, arguments[0]);
    note_lookup(self, arguments[0], 0, value);
    if (value || PyErr_Occurred())
        return Py_XNewRef(value);
    return Py_NewRef(count == 2 ? arguments[1] : Py_None);
}

/* Serve `dict[key] = value`, and with a `value` of NULL, `del dict[key]`. */
static int dict_assign(PyObject *self, PyObject *key, PyObject *value)
{
    PyObject *old = PyDict_GetItemWithError(self, key);
    if (!old && PyErr_Occurred())
        return -1;
    if (!old && !value) { /* The base class deletes a missing key: a dict raises KeyError, and a Counter does nothing. */
        PyObject *new_none = PyObject_CallMethod((PyObject *)shape_of(self)->type, "__delitem__", "OO", self, key);
        Py_XDECREF(new_none);
        return new_none ? 0 : -1;
    }
    int done = value ? write_entry(self, key, old, value) : delete_entry(self, key, old);
    return done ? 0 : -1;
}

static PyObject *dict_setdefault(PyObject *self, PyObject *const *arguments, Py_ssize_t count)
{
    if (count < 1 || count > 2)
        return PyErr_Format(PyExc_TypeError, "setdefault takes a key, and may take a default");
    PyObject *value = PyDict_GetItemWithError(self, arguments[0]);
    note_lookup(self, arguments[0], 0, value);
    if (value || PyErr_Occurred())
        return Py_XNewRef(value);
    value = count == 2 ? arguments[1] : Py_None;
    return write_entry(self, arguments[0], NULL, value) ? Py_NewRef(value) : NULL;
}

static PyObject *dict_pop(PyObject *self, PyObject *const *arguments, Py_ssize_t count)
{
    if (count < 1 || count > 2)
        return PyErr_Format(PyExc_TypeError, "pop takes a key, and may take a default");
    PyObject *new_value = Py_XNewRef(PyDict_GetItemWithError(self, arguments[0]));
    if (!new_value && !PyErr_Occurred() && count == 2)
        return Py_NewRef(arguments[1]);
    if (!new_value && !PyErr_Occurred())
        PyDict_DelItem(self, arguments[0]); /* for its KeyError */
    if (new_value && !delete_entry(self, arguments[0], new_value))
        Py_CLEAR(new_value);
    return new_value;
}

static PyObject *dict_popitem(PyObject *self, PyObject *unused)
{
    (void)unused;
    struct undo_log *log = active_log;
    if (!log)
        forget_key_order(self);
    else if (!grow_log(log)) /* so that logging cannot fail afterwards */
        return NULL;
    PyObject *new_item = PyObject_CallMethod((PyObject *)&PyDict_Type, "popitem", "O", self);
    if (new_item && log && !log_deletion(log, self, PyTuple_GetItem(new_item, 0), PyTuple_GetItem(new_item, 1), WAS_LAST))
        Py_CLEAR(new_item);
    return new_item;
}

static PyObject *dict_clear(PyObject *self, PyObject *unused)
{
    (void)unused;
    if (!active_log) {
        forget_key_order(self);
    } else if (PyDict_Size(self)) {
        PyObject *new_copy = PyDict_Copy(self);
        struct change *change = new_copy ? log_change(active_log, &cleared, self) : NULL;
        if (!change) {
            Py_XDECREF(new_copy);
            return NULL;
        }
        change->old = new_copy;
        change->is_pending = is_limited(shape_of(self));
    }
    PyDict_Clear(self);
    Py_RETURN_NONE;
}

/* Free a tracked dict. It first gets its plain class back, which drops its key order and its owner number. */
static void dict_end(PyObject *self)
{
    /* The garbage collector may have freed the shape already, so the plain class is taken from the tracked class. */
    PyTypeObject *plain = PyType_GetSlot(Py_TYPE(self), Py_tp_base);
    PyObject_GC_UnTrack(self);
    set_class(self, plain);
    ((destructor)PyType_GetSlot(plain, Py_tp_dealloc))(self);
}

PyObject *new_dict_class(struct shape *shape)
{
    static const PyMethodDef methods[] = {
        {"get", FAST(dict_get), METH_FASTCALL | METH_KEYWORDS, NULL},
        {"setdefault", FAST(dict_setdefault), METH_FASTCALL, NULL},
        {"pop", FAST(dict_pop), METH_FASTCALL, NULL},
        {"popitem", dict_popitem, METH_NOARGS, NULL},
        {"clear", dict_clear, METH_NOARGS, NULL},
        {NULL, NULL, 0, NULL},
    };
    PyType_Slot slots[7] = {
        {Py_mp_ass_subscript, dict_assign},
        {Py_mp_subscript, dict_subscript},
        {Py_tp_dealloc, dict_end},
    };
    if (!require_known_layouts() || !watch_dict_loops())
        return NULL;
    plain_subscript = (binaryfunc)PyType_GetSlot(&PyDict_Type, Py_mp_subscript);
    return new_tracked_class(shape, slots, 3, methods);
}
