/* Lets a savepoint cover the containers and objects that have entered the state earlier in the same transaction.
 *
 *     self.rows = []          # A plain list, until the commit makes it tracked.
 *     try: other.fill(...)    # This calls back, appends to the rows, and raises.
 *     except Rejected: ...
 *
 * Rolling back a whole command needs nothing of a new list, since it undoes the write that stored the list. But a
 * rollback to the savepoint of the inner call keeps that write, and has to undo the append. So each savepoint first
 * visits the values that were written since the last one, and tracks their containers *provisionally*: in place,
 * without a declared type, and only until the transaction ends.
 *
 * Each value is visited once, with one exception. In `rows.append([other.call()])`, Python looks up `append` before
 * the call makes `rows` tracked. The plain method then adds the inner list without logging it. Such a bound method
 * holds a reference to its container. So a container with an unexplained reference is *held*, and is visited again
 * at the next savepoint.
 *
 * Invariant: when an inner call begins, every write to anything that the state leads to goes into the undo log.
 *
 * A *savepoint* is a position in the undo log to which a failed inner call rolls back. A container is *tracked* if it
 * has a class that logs its writes. Each savepoint runs `track_new_containers`, which visits in this order:
 *
 * 1. the held containers
 * 2. the new OrderedDicts
 * 3. the values of the changes since the last savepoint
 * 4. the values that were put off because they lie too deep for recursion
 *
 * `track` visits one value, and chooses by its kind: a tuple, a container that can get a tracked class, an
 * OrderedDict, an object whose class has a shape (declared/shape.h), or any other undeclared value.
 * A value is *undeclared* if no annotation gives its type.
 *
 * Four members of the log (undo_log.h) decide how much is visited. `covers_all_writes`, `keeps_graphs` and
 * `follows_builtins` are unset only while a log with older rules is replayed. `undeclared_dict` is NULL if the app has
 * no undeclared values.
 */
#include "graph.h"
#include "transaction_steps.h"

/* A held container with at most this many items is visited again at each savepoint. */
enum { SMALL_MAX = 1024 };

/* The shapes of provisionally tracked containers, which take any value. shapes.py sets one for each class, and NULL
 * ends the array. The shape for Tables is apart, since it also serves their subclasses. */
enum { PROVISIONAL_MAX = 6 };
static struct shape *provisional[PROVISIONAL_MAX + 1], *provisional_table;
PyTypeObject *deque_type;

/* Return the provisional shape for an untracked container, or NULL for any other value. Under older rules, a deque,
 * a defaultdict or a Counter has none, and keeps the writes of a failed call. */
static struct shape *provisional_shape(const struct undo_log *log, PyObject *value)
{
    if (!log->covers_all_writes && !PyList_CheckExact(value) && !PyDict_CheckExact(value) && !PySet_CheckExact(value))
        return NULL;
    for (struct shape **shape = provisional; *shape; shape++)
        if (Py_TYPE(value) == (*shape)->type)
            return *shape;
    return NULL;
}

/* Give a provisionally tracked container its plain class back, at a rollback or at the commit. */
static int stop_tracking(struct change *change)
{
    if (PyObject_TypeCheck(change->owner, table_type))
        set_table_shape(change->owner, NULL);
    else
        set_class(change->owner, shape_of(change->owner)->type);
    return 1;
}

static int track(struct undo_log *log, PyObject *value, size_t depth);

struct member_visit {
    struct undo_log *log;
    size_t depth;
};

/* Track one member of a set. Their order does not matter here, so this is a `visitproc`. */
static int track_member(PyObject *member, void *context)
{
    const struct member_visit *visit = context;
    return track(visit->log, member, visit->depth) ? 0 : -1;
}

/* Track the items of any container or tuple. */
static int track_items(struct undo_log *log, PyObject *items, size_t depth)
{
    int done = 1;
    if (PyDict_Check(items)) {
        PyObject *key, *item;
        for (Py_ssize_t at = 0; done && PyDict_Next(items, &at, &key, &item);)
            done = track(log, item, depth) && (!log->keeps_graphs || track(log, key, depth));
    } else if (PyList_Check(items) || PyTuple_Check(items)) {
        for (Py_ssize_t at = 0; done && at < Py_SIZE(items); at++)
            done = track(log, PySequence_Fast_GET_ITEM(items, at), depth);
    } else if (is_tracked(items) && shape_of(items)->kind == DEQUE) {
        PyObject *new_items = PySequence_List(items);
        done = new_items && track_items(log, new_items, depth);
        Py_XDECREF(new_items);
    } else if (PyAnySet_Check(items)) {
        if (log->undeclared_dict) {
            struct member_visit visit = {log, depth};
            done = PySet_Type.tp_traverse(items, track_member, &visit) == 0;
        }
    } else { /* a Table */
        const struct hash_table *table = items_of(items);
        for (uint32_t at = table->first; done && at < table->end; at++)
            done = track(log, object_in(table->records[at].value), depth);
    }
    return done;
}

/* Have the next savepoint visit this container again. `references` counts those that the state and the log explain.
 * If too many are held, the oldest is dropped. */
static void hold(struct undo_log *log, PyObject *container, size_t tracked_at, Py_ssize_t references)
{
    if (log->held_count == HELD_MAX) {
        log->held_count--;
        memmove(log->held, log->held + 1, log->held_count * sizeof *log->held);
    }
    log->held[log->held_count++] =
        (struct held){.container = container, .tracked_at = tracked_at, .references = references, .length = PyObject_Size(container)};
}

/* The objects of graphs. These may form cycles, so a visit has to mark them. An object in the state has an *owner
 * number*, which stands for its actor (owners.h). A visited new object gets the special number PROVISIONAL, and `track`
 * stops at anything that has a number. */

static PyObject *too_deep; /* a list of values that `track_too_deep` has yet to visit, or NULL */

static int unmark(struct change *change)
{
    if (PyDict_Check(change->owner))
        watch_dict(change->owner, 0);
    forget_object(change->owner);
    return 1;
}

/* `log_uncounted` has put the address of the log into the change's `at`. */
static int undo_marking(struct change *change)
{
    ((struct undo_log *)change->at)->uncounted--;
    return unmark(change);
}

/* Give an object the number PROVISIONAL until the transaction ends. If it is a dict, its writes are watched. */
static int mark_provisional(struct undo_log *log, PyObject *object)
{
    static const struct change_kind marked = {.undo = undo_marking, .finish = unmark};
    if (!log_uncounted(log, &marked, object))
        return 0;
    if (PyDict_Check(object))
        watch_dict(object, PROVISIONAL);
    else
        set_owner(object, PROVISIONAL);
    return 1;
}

/* A new OrderedDict can change its order where no dict watcher sees it. So each inner call begins by logging a copy
 * of its items. */

/* Return whether an OrderedDict has exactly these keys and values, in this order. Returns -1 with an exception. */
static int has_items(PyObject *ordered, PyObject *items)
{
    PyObject *new_items = PyMapping_Items(ordered);
    int is_same = new_items ? Py_SIZE(new_items) == Py_SIZE(items) : -1;
    for (Py_ssize_t at = 0; is_same > 0 && at < Py_SIZE(items); at++) {
        PyObject *now = PyList_GET_ITEM(new_items, at), *before = PyList_GET_ITEM(items, at);
        is_same = PyTuple_GET_ITEM(now, 0) == PyTuple_GET_ITEM(before, 0) && PyTuple_GET_ITEM(now, 1) == PyTuple_GET_ITEM(before, 1);
    }
    Py_XDECREF(new_items);
    return is_same;
}

/* Give an OrderedDict its logged items back. An unchanged one is left alone, since the caller may be in a loop over
 * it. */
static int restore_order(struct change *change)
{
    int is_unchanged = has_items(change->owner, change->old);
    if (is_unchanged)
        return is_unchanged > 0;
    PyObject *new_none = PyObject_CallMethod(change->owner, "clear", NULL);
    if (new_none)
        Py_SETREF(new_none, PyObject_CallMethod(change->owner, "update", "(O)", change->old));
    Py_XDECREF(new_none);
    return new_none != NULL;
}

int log_new_orders(struct undo_log *log)
{
    static const struct change_kind copied = {.undo = restore_order};
    for (Py_ssize_t at = 0; log->new_orders && at < Py_SIZE(log->new_orders); at++) {
        PyObject *ordered = PyList_GET_ITEM(log->new_orders, at), *new_items = PyMapping_Items(ordered);
        struct change *change = new_items ? log_change(log, &copied, ordered) : NULL;
        if (!change) {
            Py_XDECREF(new_items);
            return 0;
        }
        change->old = new_items;
    }
    return 1;
}

static int track_ordered(struct undo_log *log, PyObject *ordered, size_t depth)
{
    if (!log->new_orders)
        log->new_orders = PyList_New(0);
    for (Py_ssize_t at = 0; log->new_orders && at < Py_SIZE(log->new_orders); at++)
        if (PyList_GET_ITEM(log->new_orders, at) == ordered)
            return 1;
    return log->new_orders && PyList_Append(log->new_orders, ordered) == 0 && track_items(log, ordered, depth);
}

/* Track the fields, attributes and entries of an object. An object that may be part of a cycle first gets the
 * number PROVISIONAL, at which `track` stops when it meets the object again. */
static int track_object(struct undo_log *log, const struct shape *shape, PyObject *object, size_t depth)
{
    int may_recur = shape->flags & IS_RECURSIVE || depth == RECURSION_MAX;
    if (log->keeps_graphs && may_recur && !mark_provisional(log, object))
        return 0;
    for (Py_ssize_t at = 0; at < shape->count; at++)
        if (!track(log, get_field(object, &shape->parts[at]), depth))
            return 0;
    PyObject *attributes = shape->traits & HAS_ATTRIBUTES ? attributes_of(object) : NULL;
    if (attributes && !owner_number(attributes)) {
        if (!mark_provisional(log, attributes) || !track_items(log, attributes, depth))
            return 0;
    }
    /* An object has entries if its class derives from dict. */
    return !(shape->traits & HAS_ENTRIES) || track_items(log, object, depth);
}

/* Track the parts of a value that the commit will replace by a *stand-in*, an equivalent object of one of our classes
 * (stand_ins.py). An example is a `functools.partial`, whose parts are its arguments. A temporary stand-in is made
 * here to get at those parts.
 *
 * A new `itertools.count` or Random has its state in C, and cannot be set back. So after a rollback it skips the
 * numbers that the failed call has drawn. */
static int track_parts_of_stand_in(struct undo_log *log, PyObject *original, size_t depth)
{
    if (PyFunction_Check(original) && !mark_provisional(log, original)) /* a closure may hold itself */
        return 0;
    PyObject *new_object = new_stand_in(original);
    int done = new_object ? track_items(log, attributes_of(new_object), depth) : ignore_wrong_value();
    Py_XDECREF(new_object);
    return done;
}

/* Track any other undeclared value: a frozenset, a buffer such as a bytearray, a value that gets a stand-in, a bound
 * method, or an object. The writes to a buffer are found later by comparing it, which `cover_buffer` arranges. */
static int track_undeclared(struct undo_log *log, PyObject *value, size_t depth)
{
    if (PyFrozenSet_CheckExact(value))
        return track_items(log, value, depth);
    const struct shape *shape = undeclared_shape_of(log->undeclared_dict->parts[0].shape, value);
    if (!shape && is_buffer(value))
        return !log->follows_builtins || cover_buffer(value);
    if (!shape && has_stand_in(value) && (log->follows_builtins || !PyFunction_Check(value)))
        return track_parts_of_stand_in(log, value, depth);
    if (shape && shape->kind == METHOD)
        return track(log, bound_object(value), depth);
    return !shape || shape->kind != OBJECT || track_object(log, shape, value, depth);
}

/* Any value */

/* Track one value and all that it leads to, unless it is in the state or was visited already. `depth` is 0 for a
 * value that a change holds.
 *
 * `kind_of` is nonzero for a scalar, and a value with an owner number is in the state or was visited. A container
 * that is tracked already has no provisional shape, since its class is no longer the plain one. */
static int track(struct undo_log *log, PyObject *value, size_t depth)
{
    static const struct change_kind tracked = {.undo = stop_tracking, .finish = stop_tracking};
    if (!value || kind_of(value) || owner_number(value))
        return 1;
    if (log->keeps_graphs && depth == RECURSION_MAX) {
        if (!too_deep)
            too_deep = PyList_New(0);
        return too_deep && PyList_Append(too_deep, value) == 0;
    }
    depth++;
    if (depth > DEPTH_MAX) {
        PyErr_Format(PyExc_OverflowError, "the state is nested more than %d levels deep, or holds itself", DEPTH_MAX);
        return 0;
    }
    if (PyTuple_Check(value))
        return track_items(log, value, depth);
    int is_table = PyObject_TypeCheck(value, table_type) && !((struct table *)value)->shape;
    struct shape *shape = is_table ? provisional_table : provisional_shape(log, value);
    if (shape) {
        if (!log_change(log, &tracked, value))
            return 0;
        if (is_table)
            set_table_shape(value, shape);
        else
            set_class(value, shape->tracked);
        /* Two references to the container are explained: one from where it is stored, and one from the change just
         * logged. Unless it is nested in another new value, the change that stored it has a third. */
        Py_ssize_t references = depth == 1 ? 3 : 2;
        size_t tracked_at = log->count - 1;
        if (!track_items(log, value, depth))
            return 0;
        /* A subclass of dict may be a defaultdict, whose factory may lead to further values. */
        int may_have_factory = log->follows_builtins && log->undeclared_dict && shape->kind == DICT && shape->type != &PyDict_Type;
        if (may_have_factory && !track(log, factory_of(value), depth))
            return 0;
        if (log->covers_all_writes && !is_table && !PyAnySet_Check(value) && Py_REFCNT(value) > references)
            hold(log, value, tracked_at, references);
        return 1;
    }
    if (log->undeclared_dict && PyODict_CheckExact(value)) /* `class_shape` would give the shape of its stand-in */
        return track_ordered(log, value, depth);
    shape = class_shape(log, Py_TYPE(value));
    if (shape)
        return track_object(log, shape, value, depth);
    return !log->undeclared_dict || track_undeclared(log, value, depth);
}

/* Visit the values that were put off, and drop their list. `done` is the result so far: if it is 0, they are only
 * dropped. The list may grow during the loop. */
static int track_too_deep(struct undo_log *log, int done)
{
    for (Py_ssize_t at = 0; done && too_deep && at < Py_SIZE(too_deep); at++)
        done = track(log, PyList_GET_ITEM(too_deep, at), 1);
    Py_CLEAR(too_deep);
    return done;
}

int track_provisionally(struct undo_log *log, PyObject *value) { return track_too_deep(log, track(log, value, 1)); }

int watch_provisionally(struct undo_log *log, PyObject *dict) { return track_too_deep(log, mark_provisional(log, dict) && track_items(log, dict, 1)); }

/* Return an empty dict that logs its writes and takes any value. */
PyObject *new_logged_dict(void)
{
    PyObject *new_dict = PyDict_New();
    for (struct shape **shape = provisional; new_dict && *shape; shape++)
        if ((*shape)->type == &PyDict_Type)
            set_class(new_dict, (*shape)->tracked);
    return new_dict;
}

/* Visit the held containers again, and stop holding those whose references are all explained by now. A large one is
 * visited only if its length has changed without a logged write, so that a loop which fills it stays linear. */
static int revisit_held(struct undo_log *log)
{
    struct held before[HELD_MAX];
    size_t count = log->held_count;
    memcpy(before, log->held, count * sizeof *before);
    log->held_count = 0;
    for (struct held *held = before; held < before + count; held++) {
        /* Each new change to the container explains one more reference. */
        for (size_t at = log->covered; at < log->count; at++)
            if (log->changes[at].owner == held->container) {
                held->references++;
                held->was_written = 1;
            }
        if (Py_REFCNT(held->container) > held->references)
            hold(log, held->container, held->tracked_at, held->references);
    }
    for (const struct held *held = before; held < before + count; held++) {
        Py_ssize_t length = PyObject_Size(held->container);
        int has_unlogged_resize = length != held->length && !held->was_written;
        if ((length <= SMALL_MAX || has_unlogged_resize) && !track_items(log, held->container, 1))
            return 0;
    }
    return 1;
}

int track_new_containers(struct undo_log *log)
{
    int done = !log->held_count || revisit_held(log);
    Py_ssize_t ordered_dicts_count = log->new_orders ? Py_SIZE(log->new_orders) : 0;
    for (Py_ssize_t at = 0; done && at < ordered_dicts_count; at++)
        done = track_items(log, PyList_GET_ITEM(log->new_orders, at), 1);
    /* `covered` is the first change that no savepoint has visited. Tracking may reallocate the log, so the value and
     * the key are both read from the change first. */
    while (done && log->covered < log->count) {
        const struct change *change = &log->changes[log->covered];
        PyObject *value = change->value;
        PyObject *key = log->undeclared_dict && change->is_pending ? change->key : NULL;
        done = track(log, value, 0) && track(log, key, 1);
        if (done)
            log->covered++;
    }
    if (too_deep)
        done = track_too_deep(log, done);
    return done && log_buffer_changes(log);
}

/* Savepoints for hook_runs.py, which tries a hook and may undo its writes. A hook calls no handler. */

static PyObject *mark_log(PyObject *module, PyObject *unused)
{
    (void)module, (void)unused;
    if (!active_transaction() || !track_new_containers(active_log))
        return NULL;
    active_log->floor = active_log->count;
    return PyLong_FromSize_t(active_log->count);
}

static PyObject *written_since(PyObject *module, PyObject *mark)
{
    (void)module;
    return active_transaction() ? list_written(active_log, PyLong_AsSize_t(mark)) : NULL;
}

static PyObject *undo_since(PyObject *module, PyObject *mark)
{
    (void)module;
    struct transaction *transaction = active_transaction();
    if (!transaction || !roll_back(transaction, PyLong_AsSize_t(mark), Py_SIZE(transaction->outputs)))
        return NULL;
    Py_RETURN_NONE;
}

/* Register the provisional shape for one class of containers, in place of any earlier shape for that class. */
static PyObject *set_provisional_shape(PyObject *module, PyObject *shape)
{
    (void)module;
    struct shape *given = Py_TYPE(shape) == shape_type ? (struct shape *)shape : NULL;
    struct shape **slot = provisional;
    while (given && *slot && (*slot)->type != given->type)
        slot++;
    int has_room = slot != provisional + PROVISIONAL_MAX;
    int is_usable = given && (given->kind == TABLE || (given->tracked && has_room));
    if (!is_usable)
        return PyErr_Format(PyExc_TypeError, "it takes the shape of a mutable container");
    if (given->kind == DEQUE)
        deque_type = given->type;
    if (given->kind == TABLE)
        slot = &provisional_table;
    *slot = (struct shape *)Py_NewRef(shape);
    Py_RETURN_NONE;
}

static PyObject *track_table(PyObject *module, PyObject *table)
{
    (void)module;
    if (!PyObject_TypeCheck(table, table_type))
        return PyErr_Format(PyExc_TypeError, "it takes a Table");
    set_table_shape(table, provisional_table);
    Py_RETURN_NONE;
}

int add_savepoint_functions(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"set_provisional_shape", set_provisional_shape, METH_O, "The shape of new containers of its class."},
        {"mark_log", mark_log, METH_NOARGS, "The position in the undo log, to which it can be rolled back."},
        {"written_since", written_since, METH_O, "(mark): the objects that were changed since, with repetitions."},
        {"undo_since", undo_since, METH_O, "(mark): undo the changes since."},
        {"track_table", track_table, METH_O, "Log the writes to a Table of the machine's own, and check none."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
