/* A set in the state. `add` and `discard` are logged here, and tracked.py builds the other methods from them. */
#include "tracked.h"

/* By the address of a set: (the members that have entered it since its last `pop`, its order in set_pop.py). */
static PyObject *pop_orders;

/* A failure only costs the order. `member` is NULL if the order is no longer valid. */
static void update_pop_order(PyObject *set, PyObject *member)
{
    if (!pop_orders || !PyDict_Size(pop_orders))
        return;
    PyObject *type, *value, *traceback;
    PyErr_Fetch(&type, &value, &traceback);
    PyObject *new_address = PyLong_FromVoidPtr(set), *known = new_address ? PyDict_GetItem(pop_orders, new_address) : NULL;
    PyObject *added = known ? PyTuple_GetItem(known, 0) : NULL;
    if (!new_address)
        PyDict_Clear(pop_orders);
    else if (added && (!member || Py_SIZE(added) > PySet_Size(set) || PyList_Append(added, member) < 0))
        PyDict_DelItem(pop_orders, new_address);
    Py_XDECREF(new_address);
    PyErr_Restore(type, value, traceback);
}

void forget_pop_order(PyObject *set) { update_pop_order(set, NULL); }

int add_member(PyObject *set, PyObject *member)
{
    update_pop_order(set, member);
    return PySet_Add(set, member) == 0;
}

/* A set has no method that returns its own member for an equal value. A probe has that value's hash, so a lookup compares
 * it with that member, and it keeps what it was compared with. */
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
    return (probe_type = (PyTypeObject *)PyType_FromSpec(&spec)) && (pop_orders = PyDict_New()) &&
           PyModule_AddObjectRef(module, "POP_ORDERS", pop_orders) == 0;
}

static int undo_addition(struct change *change) { return PySet_Discard(change->owner, change->key) >= 0; }
static int undo_removal(struct change *change) { return add_member(change->owner, change->key); }

static int check_member(struct check *check, struct change *change)
{
    const struct shape *shape = shape_of(change->owner);
    int is_present = change->added ? PySet_Contains(change->owner, change->key) : 0;
    return is_present >= 0 && (!is_present || check_value(check, shape->parts[0].shape, change->key, 0)) &&
           check_container(check, shape, change->owner);
}

static int adopt_member(struct undo_log *log, struct change *change)
{
    (void)log;
    PyObject *set = change->owner, *new_member = NULL;
    int done = !change->added || !is_tracked(set) || adopt_key(shape_of(set)->parts[0].shape, change->key, 0, &new_member);
    int was_present = new_member ? PySet_Discard(set, change->key) : 0;
    done = done && was_present >= 0 && (!was_present || add_member(set, new_member));
    Py_XDECREF(new_member);
    return done;
}

static const struct change_kind added = {.undo = undo_addition, .check = check_member, .adopt = adopt_member};
static const struct change_kind removed = {.undo = undo_removal, .check = check_member, .adopt = adopt_member};

static PyObject *set_add(PyObject *self, PyObject *member)
{
    int is_present = PySet_Contains(self, member);
    if (!is_present && active_log) {
        const struct shape *shape = shape_of(self);
        struct change *change = log_change(active_log, &added, self);
        if (!change)
            return NULL;
        change->key = Py_NewRef(member);
        change->added = 1;
        change->is_pending = !is_settled(shape->parts[0].shape, member) || is_limited(shape);
    }
    return is_present >= 0 && (is_present || add_member(self, member)) ? Py_NewRef(Py_None) : NULL;
}

/* Whether every value of this place that equals this one is the same in all respects. 1.0 equals 1, for example. */
static int is_canonical(const struct shape *declared, PyObject *value)
{
    if (kind_of(value) & declared->holds & (HOLDS_NONE | HOLDS_STR | HOLDS_BYTES))
        return 1;
    if (PyLong_CheckExact(value))
        return (declared->holds & (HOLDS_INT | HOLDS_BOOL | HOLDS_FLOAT)) == HOLDS_INT && !declared->count;
    const struct shape *shape = declared->kind == PLACE ? shape_for(declared, value) : NULL;
    if (shape && shape->kind == TUPLE && Py_SIZE(value) == shape->count) {
        for (Py_ssize_t at = 0; at < shape->count; at++)
            if (!is_canonical(shape->parts[at].shape, PyTuple_GetItem(value, at)))
                return 0;
        return 1;
    }
    return shape && shape->kind == LEAF && shape->holds;
}

/* The member that equals this value, as a new reference. NULL, without an exception: its `__eq__` does not defer to
 * strangers. */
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

/* The same for any member. */
static PyObject *stored_member(PyObject *set, PyObject *value)
{
    if (is_canonical(shape_of(set)->parts[0].shape, value))
        return Py_NewRef(value);
    PyObject *new_found = probed_member(set, value);
    if (new_found)
        return new_found;
    /* The base's iterator does not sort. */
    PyObject *new_iterator = PyObject_CallMethod((PyObject *)&PySet_Type, "__iter__", "O", set), *new_member = NULL;
    while (new_iterator && (new_member = PyIter_Next(new_iterator)) && !PyObject_RichCompareBool(new_member, value, Py_EQ))
        Py_DECREF(new_member);
    Py_XDECREF(new_iterator);
    if (PyErr_Occurred())
        Py_CLEAR(new_member);
    return new_member || PyErr_Occurred() ? new_member : Py_NewRef(value);
}

static PyObject *set_discard(PyObject *self, PyObject *value)
{
    int is_present = PySet_Contains(self, value);
    if (is_present > 0 && active_log) {
        PyObject *new_member = stored_member(self, value);
        struct change *change = new_member ? log_change(active_log, &removed, self) : NULL;
        if (!change) {
            Py_XDECREF(new_member);
            return NULL;
        }
        change->key = new_member;
        change->is_pending = is_limited(shape_of(self));
    }
    return is_present >= 0 && PySet_Discard(self, value) >= 0 ? Py_NewRef(Py_None) : NULL;
}

PyObject *new_set_class(struct shape *shape)
{
    static const PyMethodDef methods[] = {
        {"add", set_add, METH_O, NULL},
        {"discard", set_discard, METH_O, NULL},
        {NULL, NULL, 0, NULL},
    };
    PyType_Slot slots[4] = {{0, NULL}};
    return new_tracked_class(shape, slots, 0, methods);
}
