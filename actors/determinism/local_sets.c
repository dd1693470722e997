/* The fast paths for the order of *local* sets, those that a handler uses without storing them in an actor. See
 * codec/local_sets.py and codec/member_order.py.
 *
 * `pop` must take the same member on every replica. So a set that is popped gets a *queue*, a list of its members in
 * order, and the queue must learn of members that are added later. CPython has no way to watch a set, so the methods
 * that add members are replaced by ones that report them. Removals need no report, since `pop` skips the members
 * that have left.
 *
 * A set's `LocalOrder` has four lists. `queue` has the member to pop next at its end. `added` has the members that
 * were reported since the last pop. `heap` replaces the queue once a member cannot be sorted into the queue, and only
 * Python changes it. `inherited` has the order of a stored set of which this is a copy.
 *
 * `pop_local_set` takes the least member of a small set that has no queue, or else the end of the queue. All other
 * cases go to Python. A *serial* is a number that a stored object has on every replica alike, unlike its address.
 *
 * The parts of the file:
 *
 * - "Additions" replaces the methods that add members.
 * - "Comparing the common members in C" and "`pop`" are the fast path of `pop`.
 * - "Sorting by serials" and "Sorting by attributes" speed up member_order.py when it sorts a set of objects.
 */
#include "plain.h"
#include "graph.h"
#include "handler_calls.h"
#include "type_object.h"

/* A `LocalOrder` by the address of each set that has one. */
static PyObject *local_orders;
static PyObject *queue_name, *heap_name, *added_name, *inherited_name, *pop_in_python;

/* Return a borrowed reference to the set's `LocalOrder`, or NULL if it has none. This sets no exception. */
static PyObject *local_order_of(PyObject *set)
{
    if (!PyDict_GET_SIZE(local_orders))
        return NULL;
    PyObject *new_address = PyLong_FromVoidPtr(set);
    if (!new_address)
        Py_FatalError("no memory to look for the order of a set");
    PyObject *order = PyDict_GetItem(local_orders, new_address);
    Py_DECREF(new_address);
    return order;
}

void forget_local_orders(void)
{
    if (PyDict_GET_SIZE(local_orders))
        PyDict_Clear(local_orders);
}

PyObject *in_local_order(PyObject *set)
{
    PyObject *new_order = Py_XNewRef(local_order_of(set));
    PyObject *new_method = new_order ? PyObject_GetAttrString(new_order, "arranged") : NULL;
    PyObject *new_members = new_method ? call_unintercepted(new_method, Py_BuildValue("(N)", members_in_table_order(set)), NULL) : NULL;
    Py_XDECREF(new_method);
    Py_XDECREF(new_order);
    return new_members;
}

/* One of the order's lists, which the order keeps alive. */
static PyObject *list_in(PyObject *order, PyObject *name)
{
    PyObject *new_list = PyObject_GetAttr(order, name);
    if (!new_list || !PyList_CheckExact(new_list))
        Py_FatalError("the order of a set lacks a list");
    Py_DECREF(new_list);
    return new_list;
}

/* Return the borrowed order of a set that has a queue, because it has been popped. Otherwise return NULL. */
static PyObject *order_with_queue(PyObject *set)
{
    PyObject *order = local_order_of(set);
    return order && (Py_SIZE(list_in(order, queue_name)) || Py_SIZE(list_in(order, heap_name))) ? order : NULL;
}

/* Additions */

static struct {
    /* CPython's own functions. To *toggle* is `symmetric_difference_update`, or `^=`. */
    PyCFunction add, toggle;
    PyCFunctionFast update;
    binaryfunc unite_in_place, toggle_in_place;
} original;

int report_addition(PyObject *set, PyObject *member)
{
    PyObject *order = order_with_queue(set);
    return !order || PyList_Append(list_in(order, added_name), member) == 0;
}

static PyObject *add_reported(PyObject *set, PyObject *member)
{
    Py_ssize_t size = PySet_GET_SIZE(set);
    PyObject *new_none = original.add(set, member);
    if (new_none && PySet_GET_SIZE(set) > size && !report_addition(set, member))
        Py_CLEAR(new_none);
    return new_none;
}

/* Add the items one by one, so that each new member is reported. */
static int add_each(PyObject *set, PyObject *items)
{
    PyObject *new_items = PyAnySet_Check(items) ? members_in_table_order(items) : Py_NewRef(items);
    PyObject *new_iterator = new_items ? PyObject_GetIter(new_items) : NULL, *new_item;
    while (new_iterator && !PyErr_Occurred() && (new_item = PyIter_Next(new_iterator))) {
        Py_XDECREF(add_reported(set, new_item));
        Py_DECREF(new_item);
    }
    Py_XDECREF(new_iterator);
    Py_XDECREF(new_items);
    return !PyErr_Occurred();
}

static PyObject *update_reported(PyObject *set, PyObject *const *others, Py_ssize_t count)
{
    if (!order_with_queue(set))
        return original.update(set, others, count);
    for (Py_ssize_t at = 0; at < count; at++)
        if (!add_each(set, others[at]))
            return NULL;
    Py_RETURN_NONE;
}

static PyObject *unite_reported(PyObject *set, PyObject *other)
{
    if (!PyAnySet_Check(other) || !order_with_queue(set))
        return original.unite_in_place(set, other);
    return add_each(set, other) ? Py_NewRef(set) : NULL;
}

/* Discard the set's queue after a method that may have added unknown members, and pass on that method's result. */
static PyObject *without_queue(PyObject *set, PyObject *new_result)
{
    PyObject *order = new_result ? order_with_queue(set) : NULL;
    PyObject *new_none = order ? PyObject_CallMethod(order, "forget_queue", NULL) : NULL;
    if (order && !new_none)
        Py_CLEAR(new_result);
    Py_XDECREF(new_none);
    return new_result;
}

static PyObject *toggle_reported(PyObject *set, PyObject *other) { return without_queue(set, original.toggle(set, other)); }

static PyObject *toggle_in_place_reported(PyObject *set, PyObject *other) { return without_queue(set, original.toggle_in_place(set, other)); }

/* Return the entry in the method table of `set` that has this name and this calling convention, or NULL. */
static PyMethodDef *method_of_sets(const char *name, int flags)
{
    for (PyMethodDef *method = PySet_Type.tp_methods; method->ml_name; method++)
        if (strcmp(method->ml_name, name) == 0 && method->ml_flags == flags)
            return method;
    return NULL;
}

static PyObject *watch_local_sets(PyObject *Py_UNUSED(module), PyObject *pop)
{
    if (pop_in_python)
        Py_RETURN_NONE;
    PyMethodDef *add = method_of_sets("add", METH_O), *update = method_of_sets("update", METH_FASTCALL);
    PyMethodDef *toggle = method_of_sets("symmetric_difference_update", METH_O);
    if (!add || !update || !toggle) {
        refuse_python("the methods of its sets take their arguments in an unknown way");
        return NULL;
    }
    PyNumberMethods *operators = PySet_Type.tp_as_number;
    pop_in_python = Py_NewRef(pop);
    original.add = add->ml_meth;
    original.toggle = toggle->ml_meth;
    original.update = (PyCFunctionFast)(void (*)(void))update->ml_meth;
    original.unite_in_place = operators->nb_inplace_or;
    original.toggle_in_place = operators->nb_inplace_xor;
    add->ml_meth = add_reported;
    toggle->ml_meth = toggle_reported;
    update->ml_meth = (PyCFunction)(void (*)(void))update_reported;
    operators->nb_inplace_or = unite_reported;
    operators->nb_inplace_xor = toggle_in_place_reported;
    Py_RETURN_NONE;
}

/* Comparing the common members in C */

enum {
    UNDECIDED = 2,              /* the result of a comparison that has to be left to Python */
    FEW_MEMBERS_MAX = 8,        /* a set of up to this size is popped without a queue */
    SORTED_QUEUE_MAX = 1 << 16, /* from this length on, an insertion into the queue is slower than one into a heap */
    COMPARED_DEPTH_MAX = 4,     /* of nested tuples */
};

/* Return the serial by which a member is sorted, or 0 if it is sorted in another way. A member is sorted by its serial
 * if it is hashed by its address, and is not an actor. */
static uint64_t sorting_serial(PyObject *member)
{
    uint64_t serial = Py_TYPE(member)->tp_hash == PyBaseObject_Type.tp_hash ? serial_of(member) : 0;
    return serial && !PyObject_TypeCheck(member, actor_base_type) ? serial : 0;
}

/* Compare two ints, strs, stored objects or tuples of those, in the order of member_order.py. Returns -1 if `left` comes
 * first, 1 if `right` does, and 0 if they are interchangeable. Any other pair is UNDECIDED. No code of the app runs. */
static int compare_members(PyObject *left, PyObject *right, size_t depth)
{
    if (PyLong_CheckExact(left) && PyLong_CheckExact(right)) {
        if (PyObject_RichCompareBool(left, right, Py_LT))
            return -1;
        return PyObject_RichCompareBool(left, right, Py_NE);
    }
    if (PyUnicode_CheckExact(left) && PyUnicode_CheckExact(right))
        return PyUnicode_Compare(left, right);
    if (PyTuple_CheckExact(left) && PyTuple_CheckExact(right)) {
        if (Py_SIZE(left) != Py_SIZE(right) || depth >= COMPARED_DEPTH_MAX)
            return UNDECIDED;
        /* The first difference decides, but a later pair that cannot be compared still makes it UNDECIDED. */
        int first_difference = 0;
        for (Py_ssize_t at = 0; at < Py_SIZE(left); at++) {
            int item_order = compare_members(PyTuple_GET_ITEM(left, at), PyTuple_GET_ITEM(right, at), depth + 1);
            if (item_order == UNDECIDED)
                return UNDECIDED;
            if (!first_difference)
                first_difference = item_order;
        }
        return first_difference;
    }
    uint64_t left_serial = sorting_serial(left), right_serial = sorting_serial(right);
    int is_tie = left_serial == right_serial && left != right; /* objects of different actors may have the same serial */
    if (!left_serial || !right_serial || is_tie)
        return UNDECIDED;
    return (left_serial > right_serial) - (left_serial < right_serial);
}

/* Return the least member of a small set, borrowed, or NULL if Python has to find it. Whether Python is needed must not
 * depend on the order of the set's hash table, which differs between replicas. So all pairs are compared. */
static PyObject *least_of_few(PyObject *set)
{
    const PySetObject *table = (PySetObject *)set;
    if (table->used > FEW_MEMBERS_MAX)
        return NULL;
    PyObject *members[FEW_MEMBERS_MAX], *least = NULL;
    Py_ssize_t count = 0;
    for (const setentry *entry = table->table; count < table->used; entry++) {
        if (!entry->key || entry->hash == -1) /* it is free, or was removed */
            continue;
        for (Py_ssize_t at = 0; at < count; at++)
            if (compare_members(entry->key, members[at], 0) == UNDECIDED)
                return NULL;
        members[count++] = entry->key;
        if (!least || compare_members(entry->key, least, 0) < 0)
            least = entry->key;
    }
    return least;
}

/* Return the position at which a member belongs in a queue, or -1 if only Python can compare it. The queue is in
 * descending order, and is not empty. */
static Py_ssize_t position_in_queue(PyObject *queue, PyObject *member)
{
    Py_ssize_t low = 0, high = Py_SIZE(queue);
    /* Members of different types are sorted by those types, so the two ends show whether the queue has only one. */
    if (compare_members(member, PyList_GET_ITEM(queue, 0), 0) == UNDECIDED || compare_members(member, PyList_GET_ITEM(queue, high - 1), 0) == UNDECIDED)
        return -1;
    while (low < high) {
        Py_ssize_t middle = (low + high) / 2;
        int result = compare_members(member, PyList_GET_ITEM(queue, middle), 0);
        if (result == UNDECIDED)
            return -1;
        if (result < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Move members from the start of `added` into the queue, each to its sorted position. This stops at a member that C
 * cannot compare, or when the queue is too long. The members that remain in `added` are for Python's heap. Returns 0
 * with an exception. */
static int queue_added(PyObject *queue, PyObject *added)
{
    Py_ssize_t count = 0;
    for (; count < Py_SIZE(added) && Py_SIZE(queue) && Py_SIZE(queue) < SORTED_QUEUE_MAX; count++) {
        PyObject *member = PyList_GET_ITEM(added, count);
        Py_ssize_t position = position_in_queue(queue, member);
        if (position < 0)
            break;
        /* Append the member, and then move it to its position. */
        if (PyList_Append(queue, member) < 0)
            return 0;
        PyObject **items = PySequence_Fast_ITEMS(queue);
        memmove(items + position + 1, items + position, (size_t)(Py_SIZE(queue) - 1 - position) * sizeof *items);
        items[position] = member;
    }
    return PyList_SetSlice(added, 0, count, NULL) == 0;
}

/* `pop` */

/* Remove and return the next member of the queue that is still in the set. NULL without an exception means that the
 * queue has run out. */
static PyObject *pop_from_queue(PyObject *set, PyObject *queue)
{
    while (Py_SIZE(queue)) {
        /* Shortening the list takes over its reference to the last member. */
        PyObject *new_member = PyList_GET_ITEM(queue, Py_SIZE(queue) - 1);
        Py_SET_SIZE(queue, Py_SIZE(queue) - 1);
        int was_present = PySet_Discard(set, new_member);
        if (was_present > 0)
            return new_member;
        Py_DECREF(new_member);
        if (was_present < 0)
            return NULL;
    }
    return NULL;
}

/* Pop the least member of a small set. NULL without an exception means that Python has to pop instead. */
static PyObject *pop_one_of_few(PyObject *set)
{
    /* This needs a running transaction, under the rule `builtins_followed` (protocol/rules.py). */
    if (!active_log || !active_log->follows_builtins)
        return NULL;
    PyObject *new_member = Py_XNewRef(least_of_few(set));
    if (new_member && PySet_Discard(set, new_member) < 0)
        Py_CLEAR(new_member);
    return new_member;
}

/* Pop from a set that has a `LocalOrder`. NULL without an exception means that Python has to pop instead. */
static PyObject *pop_with_order(PyObject *set, PyObject *order)
{
    PyObject *queue = list_in(order, queue_name), *added = list_in(order, added_name);
    if (!Py_SIZE(queue)) {
        int is_blank = !Py_SIZE(added) && !Py_SIZE(list_in(order, heap_name)) && !Py_SIZE(list_in(order, inherited_name));
        return is_blank ? pop_one_of_few(set) : NULL;
    }
    if (Py_SIZE(added)) {
        if (Py_SIZE(list_in(order, inherited_name))) /* the queue is then not in sorted order */
            return NULL;
        if (!queue_added(queue, added))
            return NULL;
        if (Py_SIZE(added)) /* some members are left for the heap */
            return NULL;
    }
    Py_INCREF(queue); /* a member's `__eq__` may replace it */
    PyObject *new_member = pop_from_queue(set, queue);
    Py_DECREF(queue);
    return new_member;
}

/* Run in place of a handler's `members.pop()`. The argument is that bound method. */
static PyObject *pop_local_set(PyObject *Py_UNUSED(module), PyObject *bound_pop)
{
    PyObject *set = PyCFunction_Check(bound_pop) ? PyCFunction_GET_SELF(bound_pop) : NULL;
    PyObject *new_member = NULL;
    if (set && PySet_CheckExact(set)) {
        PyObject *order = local_order_of(set);
        new_member = order ? pop_with_order(set, order) : pop_one_of_few(set);
    }
    if (new_member || PyErr_Occurred())
        return new_member;
    return PyObject_CallOneArg(pop_in_python, bound_pop);
}

/* Sorting by serials */

struct numbered {
    uint64_t serial;
    PyObject *member;
};

/* Sort members by their serials. This is a radix sort, which is several times faster than `qsort`. `all` has room for
 * twice the count, and each pass copies from one half to the other by one byte of the serials. The passes end at the
 * highest byte in which any serials differ. Returns the half that has the result. */
static struct numbered *sort_numbered(struct numbered *all, size_t count)
{
    uint64_t differing = 0;
    for (size_t at = 1; at < count; at++)
        differing |= all[at].serial ^ all[0].serial;
    struct numbered *from = all, *to = all + count;
    for (unsigned int shift = 0; shift < 64 && differing >> shift; shift += CHAR_BIT) {
        size_t starts[UINT8_MAX + 2] = {0};
        for (size_t at = 0; at < count; at++)
            starts[(uint8_t)(from[at].serial >> shift) + 1]++;
        for (size_t digit = 0; digit <= UINT8_MAX; digit++)
            starts[digit + 1] += starts[digit];
        for (size_t at = 0; at < count; at++)
            to[starts[(uint8_t)(from[at].serial >> shift)]++] = from[at];
        struct numbered *sorted = to;
        to = from;
        from = sorted;
    }
    return from;
}

/* Return the sorted members as a list, or None if two have the same serial. */
static PyObject *list_numbered(const struct numbered *sorted, size_t count)
{
    for (size_t at = 1; at < count; at++)
        if (sorted[at].serial == sorted[at - 1].serial)
            Py_RETURN_NONE;
    PyObject *new_list = PyList_New((Py_ssize_t)count);
    for (size_t at = 0; new_list && at < count; at++)
        PyList_SET_ITEM(new_list, (Py_ssize_t)at, Py_NewRef(sorted[at].member));
    return new_list;
}

/* Split a list of members into a pair: those that are sorted by a serial, as `list_numbered` returns them, and a list
 * of the others. */
static PyObject *split_by_serials(PyObject *Py_UNUSED(module), PyObject *members)
{
    if (!PyList_Check(members))
        return PyErr_Format(PyExc_TypeError, "it takes a list");
    struct numbered *all = malloc((2 * (size_t)Py_SIZE(members) + 1) * sizeof *all);
    PyObject *new_others = all ? PyList_New(0) : PyErr_NoMemory();
    size_t count = 0;
    for (Py_ssize_t at = 0; new_others && at < Py_SIZE(members); at++) {
        PyObject *member = PyList_GET_ITEM(members, at);
        all[count] = (struct numbered){sorting_serial(member), member};
        if (all[count].serial)
            count++;
        else
            append_or_clear(&new_others, Py_NewRef(member));
    }
    PyObject *new_pair = NULL;
    if (new_others) {
        const struct numbered *sorted = sort_numbered(all, count);
        new_pair = Py_BuildValue("NO", list_numbered(sorted, count), new_others);
    }
    Py_XDECREF(new_others);
    free(all);
    return new_pair;
}

/* Return 0 if a member is sorted by its serial, and belongs to the actor with the number `*owner`. The first member
 * sets that number. This is a `visitproc`, so any other result ends the traversal of the set. */
static int differs_in_owner(PyObject *member, void *context)
{
    owner_id *owner = context;
    if (!*owner)
        *owner = owner_number(member);
    return !sorting_serial(member) || !is_actors(*owner) || owner_number(member) != *owner;
}

int has_only_objects_of_one_actor(PyObject *set)
{
    owner_id owner = 0;
    return !PySet_Type.tp_traverse(set, differs_in_owner, &owner);
}

/* Sorting by attributes */

/* Return a new list with the attribute of this name from each member's __dict__. Returns NULL without an exception if
 * a member lacks it, or has another number of attributes than `count`. */
static PyObject *attribute_column(PyObject *members, PyObject *name, Py_ssize_t count)
{
    PyObject *new_column = PyList_New(Py_SIZE(members));
    for (Py_ssize_t at = 0; new_column && at < Py_SIZE(members); at++) {
        PyObject *attributes = attributes_of(PyList_GET_ITEM(members, at));
        PyObject *value = PyDict_GET_SIZE(attributes) == count ? PyDict_GetItemWithError(attributes, name) : NULL;
        if (value)
            PyList_SET_ITEM(new_column, at, Py_NewRef(value));
        else
            Py_CLEAR(new_column);
    }
    return new_column;
}

/* Map the name of each attribute to its values in all members. The result is empty unless all members have the same
 * names. `members` is a list of instances of one class that has a __dict__. */
static PyObject *attribute_columns(PyObject *Py_UNUSED(module), PyObject *members)
{
    if (!PyList_Check(members) || !Py_SIZE(members) || !Py_TYPE(PyList_GET_ITEM(members, 0))->tp_dictoffset)
        return PyErr_Format(PyExc_TypeError, "it takes a list of objects with attributes");
    PyObject *new_names = PyDict_Keys(attributes_of(PyList_GET_ITEM(members, 0)));
    PyObject *new_columns = new_names ? PyDict_New() : NULL;
    int is_complete = new_columns != NULL;
    for (Py_ssize_t at = 0; is_complete && at < Py_SIZE(new_names); at++) {
        PyObject *name = PyList_GET_ITEM(new_names, at), *new_column = attribute_column(members, name, Py_SIZE(new_names));
        is_complete = new_column && PyDict_SetItem(new_columns, name, new_column) == 0;
        Py_XDECREF(new_column);
    }
    Py_XDECREF(new_names);
    if (is_complete)
        return new_columns;
    Py_XDECREF(new_columns);
    return PyErr_Occurred() ? NULL : PyDict_New();
}

/* For Python */

static PyObject *serial_from_python(PyObject *Py_UNUSED(module), PyObject *member) { return PyLong_FromUInt64(sorting_serial(member)); }

static PyObject *unsorted_members(PyObject *Py_UNUSED(module), PyObject *set)
{
    return PyAnySet_Check(set) ? members_in_table_order(set) : PyErr_Format(PyExc_TypeError, "it takes a set");
}

static PyObject *keeps_local_orders(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    return PyBool_FromLong(active_log && active_log->follows_builtins && pop_in_python);
}

int add_local_sets(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"watch_local_sets", watch_local_sets, METH_O, "(substitute for set.pop): report the additions to sets that have a queue."},
        {"pop_local_set", pop_local_set, METH_O, "(bound set.pop): pop from the set's queue, or call that substitute."},
        {"keeps_local_orders", keeps_local_orders, METH_NOARGS, "Whether a transaction is running whose local sets may have an order."},
        {"unsorted_members", unsorted_members, METH_O, "(set): a list of its members, in an order that depends on the process."},
        {"sorting_serial", serial_from_python, METH_O, "(member): its serial if it is hashed by its address, or else 0."},
        {"attribute_columns", attribute_columns, METH_O, "(objects of one class): the values of each attribute by its name, or {} if their names differ."},
        {"split_by_serials", split_by_serials, METH_O, "(members): those with such a serial in order, or None after a tie; and the others."},
        {NULL, NULL, 0, NULL},
    };
    local_orders = PyDict_New();
    queue_name = PyUnicode_InternFromString("queue");
    heap_name = PyUnicode_InternFromString("heap");
    added_name = PyUnicode_InternFromString("added");
    inherited_name = PyUnicode_InternFromString("inherited");
    return local_orders && queue_name && heap_name && added_name && inherited_name && PyModule_AddObjectRef(module, "LOCAL_ORDERS", local_orders) == 0 &&
           PyModule_AddFunctions(module, functions) == 0;
}
