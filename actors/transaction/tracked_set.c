/* Logs the writes to a set in the state. Only `add` and `discard` are here; tracked.py builds the other methods from
 * them.
 *
 * The order of a plain set depends on hashes and on its history, and would differ between replicas. So a loop over a
 * tracked set follows an order of our own, which the set keeps as its *note*, an object that owners.h
 * attaches to it:
 *
 * - A declared set is looped over in sorted order. Its note is the sorted list, which is only a cache, and is
 *   dropped at the next change.
 * - An undeclared set is looped over in the order in which its members were added. Its note is a dict with the
 *   members as keys, and is state. That dict logs its own writes, so a rollback restores the order.
 *
 * Invariant: a rollback puts back the very member that was removed. `discard(1.0)` may remove the int 1, so the log
 * needs the set's own member and not the argument (`stored_member`).
 *
 * A set is *declared* if an annotation gives the type of its members. Each write appends a *change* to the undo log
 * (undo_log.h). A change is *pending* if the commit has to check and adopt what it wrote. That is needless for a
 * *settled* member, which is a scalar of the right type, unless the whole set has a limit (`is_limited`).
 *
 * The file first has the orders, then the probe that finds a set's own member, then the changes, and last `add` and
 * `discard`. A set's *shape* (declared/shape.h) has the *location* of its members in `parts[0]`, which says what types
 * they may have.
 */
#include "graph.h"

/* A smaller set keeps no sorted list, and is sorted for each loop. */
enum { SORTED_KEPT_MIN = 8 };

/* The orders that set_pop.py keeps for `pop`. Maps the address of a set to a pair: a list of the members that it has
 * gained since its last `pop`, and the order. */
static PyObject *pop_orders;

/* Tell set_pop.py that a set has gained a member, or with NULL, that its order is no longer valid. On any failure
 * the order is dropped, which only costs sorting the set again.
 *
 * The order is also dropped once the list of gained members is longer than the set, so that the list stays bounded. */
static void update_pop_order(PyObject *set, PyObject *member)
{
    if (!pop_orders || !PyDict_Size(pop_orders))
        return;
    PyObject *type, *value, *traceback;
    PyErr_Fetch(&type, &value, &traceback);
    PyObject *new_address = PyLong_FromVoidPtr(set);
    PyObject *pair = new_address ? PyDict_GetItem(pop_orders, new_address) : NULL;
    PyObject *added = pair ? PyTuple_GetItem(pair, 0) : NULL;
    if (!new_address)
        PyDict_Clear(pop_orders);
    else if (added && (!member || Py_SIZE(added) > PySet_Size(set) || PyList_Append(added, member) < 0))
        PyDict_DelItem(pop_orders, new_address);
    Py_XDECREF(new_address);
    PyErr_Restore(type, value, traceback);
}

void forget_set_orders(PyObject *set)
{
    update_pop_order(set, NULL);
    set_note(set, NULL);
}

/* Return the dict with the order of an undeclared set, or NULL for a declared set. The result is borrowed. */
static PyObject *insertions_of(PyObject *set)
{
    PyObject *note = note_of(set);
    return note && PyDict_Check(note) ? note : NULL;
}

static void forget_sorted(PyObject *set)
{
    PyObject *note = note_of(set);
    if (note && PyList_Check(note))
        set_note(set, NULL);
}

int add_member(PyObject *set, PyObject *member)
{
    update_pop_order(set, member);
    forget_sorted(set);
    return PySet_Add(set, member) == 0 && report_addition(set, member);
}

/* Remove a member without logging it. Returns what PySet_Discard returns. */
static int discard_member(PyObject *set, PyObject *member)
{
    forget_sorted(set);
    return PySet_Discard(set, member);
}

int start_order(const struct shape *shape, PyObject *set, PyObject *members)
{
    PyObject *new_order = new_logged_dict();
    for (Py_ssize_t at = 0; new_order && at < Py_SIZE(members); at++)
        if (PyDict_SetItem(new_order, PyList_GET_ITEM(members, at), Py_None) < 0)
            Py_CLEAR(new_order);
    if (!new_order)
        return 0;
    set_class(set, shape->tracked);
    return set_note(set, new_order);
}

int keep_order_of(const struct shape *shape, PyObject *set, PyObject *original)
{
    if (has_shape(shape, set) && insertions_of(set))
        return 1;
    PyObject *new_members = ordered_members(original);
    int done = new_members && start_order(shape, set, new_members);
    Py_XDECREF(new_members);
    return done;
}

static PyObject *known_order(PyObject *Py_UNUSED(module), PyObject *set)
{
    PyObject *note = PySet_Check(set) ? note_of(set) : NULL;
    int is_stale = note && PyList_Check(note) && Py_SIZE(note) != PySet_GET_SIZE(set); /* after a write past the log */
    return Py_NewRef(note && !is_stale ? note : Py_None);
}

/* Cache a set's sorted members, if that is safe and worth it. It is not worth it outside of a transaction, since a
 * snapshot reads each set once. It is not safe for mutable members, or for a set that is new in this transaction,
 * whose writes may bypass the log. */
static PyObject *keep_sorted(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *set, *members;
    if (!PyArg_ParseTuple(arguments, "O!O!", &PySet_Type, &set, &PyList_Type, &members))
        return NULL;
    const struct shape *location = active_log && is_tracked(set) ? shape_of(set)->parts[0].shape : NULL;
    int is_kept = location && location->kind == LOCATION && !(location->flags & IS_MUTABLE) && Py_SIZE(members) >= SORTED_KEPT_MIN;
    if (is_kept && !set_note(set, Py_NewRef(members)))
        return NULL;
    Py_RETURN_NONE;
}

/* A set has no method that returns its own member for an equal value. So a *probe* with that value's hash is looked
 * up. Python compares the probe with the member, and the probe keeps it. */
struct probe {
    PyObject_HEAD
    PyObject *value, *found; /* references; `found` may be NULL */
};
static PyTypeObject *probe_type;

static Py_hash_t probe_hash(PyObject *self) { return PyObject_Hash(((struct probe *)self)->value); }

static PyObject *probe_compare(PyObject *object, PyObject *other, int operation)
{
    struct probe *self = (struct probe *)object;
    int is_equal = operation == Py_EQ && !self->found ? PyObject_RichCompareBool(other, self->value, Py_EQ) : 0;
    if (is_equal > 0)
        self->found = Py_NewRef(other);
    return is_equal < 0 ? NULL : PyBool_FromLong(is_equal);
}

static void probe_end(PyObject *self)
{
    Py_XDECREF(((struct probe *)self)->value);
    Py_XDECREF(((struct probe *)self)->found);
    end_instance(self);
}

int add_pop_orders(PyObject *module)
{
    static PyType_Slot parts[] = {{Py_tp_hash, probe_hash}, {Py_tp_richcompare, probe_compare}, {Py_tp_dealloc, probe_end}, {0, NULL}};
    static PyType_Spec spec = {"leftfold.actors._native.Probe", sizeof(struct probe), 0, Py_TPFLAGS_DEFAULT, parts};
    static PyMethodDef functions[] = {
        {"known_order", known_order, METH_O, "(set): a list or a dict of its members in their order, or None."},
        {"keep_sorted", keep_sorted, METH_VARARGS, "(set, sorted list): `known_order` may return it until the set changes."},
        {NULL, NULL, 0, NULL},
    };
    probe_type = (PyTypeObject *)PyType_FromSpec(&spec);
    if (!probe_type)
        return 0;
    pop_orders = PyDict_New();
    return pop_orders && PyModule_AddObjectRef(module, "POP_ORDERS", pop_orders) == 0 && PyModule_AddFunctions(module, functions) == 0;
}

/* Changes. The member is in `key`, and `added` tells an addition from a removal. */

static int undo_addition(struct change *change) { return discard_member(change->owner, change->key) >= 0; }
static int undo_removal(struct change *change) { return add_member(change->owner, change->key); }

static int check_member(struct check *check, struct change *change)
{
    const struct shape *shape = shape_of(change->owner);
    int is_present = change->added ? PySet_Contains(change->owner, change->key) : 0;
    if (is_present < 0)
        return 0;
    if (is_present && !check_value(check, shape->parts[0].shape, change->key, 0))
        return 0;
    return check_container(check, shape, change->owner);
}

/* Adopt an added member. If that converts it, and it is still in the set, replace it by its converted form. */
static int adopt_member(struct undo_log *log, struct change *change)
{
    (void)log;
    PyObject *set = change->owner, *new_member = NULL;
    if (insertions_of(set)) /* adopt_graph.c adopts the members of an undeclared set */
        return 1;
    int done = !change->added || !is_tracked(set) || adopt_key(shape_of(set)->parts[0].shape, change->key, 0, &new_member);
    int was_present = new_member ? discard_member(set, change->key) : 0;
    done = done && was_present >= 0 && (!was_present || add_member(set, new_member));
    Py_XDECREF(new_member);
    return done;
}

const struct change_kind member_added = {.undo = undo_addition, .check = check_member, .adopt = adopt_member};
static const struct change_kind removed = {.undo = undo_removal, .check = check_member, .adopt = adopt_member};

static PyObject *set_add(PyObject *self, PyObject *member)
{
    int is_present = PySet_Contains(self, member);
    if (is_present < 0)
        return NULL;
    if (is_present)
        Py_RETURN_NONE;
    if (active_log) {
        const struct shape *shape = shape_of(self);
        if (may_change_as_key(active_log, shape->parts[0].shape, member) && !watch_new_key(active_log, member))
            return NULL;
        struct change *change = log_change(active_log, &member_added, self);
        if (!change)
            return NULL;
        change->key = Py_NewRef(member);
        change->added = 1;
        change->is_pending = !is_settled(shape->parts[0].shape, member) || is_limited(shape);
    }
    PyObject *order = insertions_of(self);
    if (order && PyObject_SetItem(order, member, Py_None) < 0)
        return NULL;
    return add_member(self, member) ? Py_NewRef(Py_None) : NULL;
}

/* Return whether this value can stand for any equal member of a set whose members have the location `declared`. An
 * equal str can. The int 1 cannot if the location also takes floats or bools, since the member may be 1.0 or True.
 * `holds` has a bit for each kind of scalar that the location takes, and `count` is the number of its other types. */
static int is_canonical(const struct shape *declared, PyObject *value)
{
    if (kind_of(value) & declared->holds & (HOLDS_NONE | HOLDS_STR | HOLDS_BYTES))
        return 1;
    if (PyLong_CheckExact(value))
        return (declared->holds & (HOLDS_INT | HOLDS_BOOL | HOLDS_FLOAT)) == HOLDS_INT && !declared->count;
    const struct shape *shape = declared->kind == LOCATION ? shape_for(declared, value) : NULL;
    if (shape && shape->kind == TUPLE && Py_SIZE(value) == shape->count) {
        for (Py_ssize_t at = 0; at < shape->count; at++)
            if (!is_canonical(shape->parts[at].shape, PyTuple_GetItem(value, at)))
                return 0;
        return 1;
    }
    return shape && shape->kind == LEAF && shape->holds;
}

/* Return a new reference to the member that equals this value. Returns NULL without an exception if the probe fails,
 * as when the member's `__eq__` returns False for other classes instead of NotImplemented. */
static PyObject *probed_member(PyObject *set, PyObject *value)
{
    struct probe *new_probe = new_instance(probe_type);
    PyObject *new_member = NULL;
    if (new_probe) {
        new_probe->value = Py_NewRef(value);
        if (PySet_Contains(set, (PyObject *)new_probe) > 0)
            new_member = Py_XNewRef(new_probe->found);
        Py_DECREF((PyObject *)new_probe);
    }
    PyErr_Clear();
    return new_member;
}

/* Return a new reference to the member that equals this value, which is in the set. It tries the cheapest way first,
 * and scans the set as a last resort. */
static PyObject *stored_member(PyObject *set, PyObject *value)
{
    const struct shape *location = shape_of(set)->parts[0].shape;
    int is_hashed_by_address = Py_TYPE(value)->tp_hash == PyBaseObject_Type.tp_hash;
    if (is_hashed_by_address || (!location->undeclared_shapes && is_canonical(location, value)))
        return Py_NewRef(value);
    PyObject *new_found = probed_member(set, value);
    if (new_found)
        return new_found;
    /* Scan with the iterator of a plain set, since that of a tracked set would sort the members first. */
    PyObject *new_iterator = PyObject_CallMethod((PyObject *)&PySet_Type, "__iter__", "O", set);
    PyObject *new_member = NULL;
    while (new_iterator) {
        new_member = PyIter_Next(new_iterator);
        if (!new_member || PyObject_RichCompareBool(new_member, value, Py_EQ) != 0) /* the end, a match or an error */
            break;
        Py_DECREF(new_member);
    }
    Py_XDECREF(new_iterator);
    if (PyErr_Occurred()) {
        Py_XDECREF(new_member);
        return NULL;
    }
    return new_member ? new_member : Py_NewRef(value);
}

static PyObject *set_discard(PyObject *self, PyObject *value)
{
    /* A set cannot be hashed, so `members.discard({1})` means `members.discard(frozenset({1}))`, as for a plain set. */
    if (PySet_Check(value) && Py_TYPE(value)->tp_hash == PyObject_HashNotImplemented && (!active_log || active_log->follows_builtins)) {
        PyObject *new_frozen = PyFrozenSet_New(value);
        PyObject *new_none = new_frozen ? set_discard(self, new_frozen) : NULL;
        Py_XDECREF(new_frozen);
        return new_none;
    }
    int is_present = PySet_Contains(self, value);
    if (is_present < 0)
        return NULL;
    if (!is_present)
        Py_RETURN_NONE;
    if (active_log) {
        PyObject *new_member = stored_member(self, value);
        struct change *change = new_member ? log_change(active_log, &removed, self) : NULL;
        if (!change) {
            Py_XDECREF(new_member);
            return NULL;
        }
        change->key = new_member;
        change->is_pending = is_limited(shape_of(self));
    }
    PyObject *order = insertions_of(self);
    int is_listed = order ? PyDict_Contains(order, value) : 0; /* `pop` takes it out of the order first */
    if (is_listed < 0 || (is_listed && PyObject_DelItem(order, value) < 0))
        return NULL;
    return discard_member(self, value) >= 0 ? Py_NewRef(Py_None) : NULL;
}

/* Show the garbage collector the set's note too. The note refers to the members, and would otherwise keep a cycle
 * through a member alive. */
static int set_traverse(PyObject *self, visitproc visit, void *arg)
{
    PyObject *note = note_of(self);
    Py_VISIT(note);
    Py_VISIT(Py_TYPE(self));
    return PySet_Type.tp_traverse(self, visit, arg);
}

PyObject *new_set_class(struct shape *shape)
{
    static const PyMethodDef methods[] = {
        {"add", set_add, METH_O, NULL},
        {"discard", set_discard, METH_O, NULL},
        {NULL, NULL, 0, NULL},
    };
    PyType_Slot slots[4] = {{0, NULL}};
    PyObject *new_class = new_tracked_class(shape, slots, 0, methods);
    if (new_class)
        ((PyTypeObject *)new_class)->tp_traverse = set_traverse;
    return new_class;
}
