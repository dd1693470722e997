/* Makes sets and frozensets give their members in sorted order while a handler runs in the mode SORTED_SETS.
 * codec/set_order.py has the rules.
 *
 *     winner = next(iter({"ann", "bob"}))
 *
 * The order of a plain set depends on hashes, addresses and its history, so this line could pick another winner on
 * each replica. This file replaces the slot by which a set is iterated, so that a loop gets a sorted list instead.
 *
 * That is not enough, since whatever makes a list of a set reads its table directly. So the slots for
 * `list(members)`, `items += members`, the assignment to a slice and `repr` are replaced too, and handler_calls.c
 * does the same for built-in functions. The instruction for `*members` has no slot, and stays an exception.
 *
 * Outside of that mode, each replacement calls the original slot. The modes are bits of `running_mode()`, which says
 * how the running handler is to behave (handler_calls.h).
 */
#include "handler_calls.h"
#include "tracked.h"
#include "type_object.h"

/* Python's functions that put a list of members in order, or in reverse for a test. NULL until they are installed. */
static PyObject *sort_members, *reverse_members;
/* CPython's own slots. */
static struct {
    getiterfunc iterate;
    reprfunc repr;
    PyObject *(*call_list)(PyObject *, PyObject *const *, size_t, PyObject *);
    binaryfunc concatenate;
    objobjargproc assign;
} original;

PyObject *members_in_table_order(PyObject *set)
{
    const setentry *entry = ((PySetObject *)set)->table;
    PyObject *new_members = PyList_New(PySet_GET_SIZE(set));
    for (Py_ssize_t count = 0; new_members && count < Py_SIZE(new_members); entry++)
        if (entry->key && entry->hash != -1) /* it is neither free nor removed */
            PyList_SET_ITEM(new_members, count++, Py_NewRef(entry->key));
    return new_members;
}

PyObject *sorted_members(PyObject *set)
{
    if (!sort_members)
        return PySequence_List(set);
    /* A copy of a stored set inherits that set's order (local_sets.c), except while a value is being encoded. */
    PyObject *new_members = running_mode() & ENCODING ? NULL : in_local_order(set);
    if (new_members || PyErr_Occurred())
        return new_members;
    new_members = members_in_table_order(set);
    if (!new_members || Py_SIZE(new_members) < 2)
        return new_members;
    return call_unintercepted(sort_members, Py_BuildValue("(N)", new_members), NULL);
}

static int needs_sorting(PyObject *items) { return PyAnySet_CheckExact(items) && running_mode() & SORTED_SETS; }

PyObject *list_of_items(PyObject *items) { return needs_sorting(items) ? sorted_members(items) : PySequence_List(items); }

PyObject *in_reading_order(PyObject *items)
{
    if (!needs_sorting(items))
        return Py_NewRef(items);
    return running_mode() & TABLE_ORDER ? members_in_table_order(items) : sorted_members(items);
}

/* The slots of sets */

/* Return whether a test has asked for unsorted sets to be read backward, to reveal a handler that depends on their
 * order. */
static int may_be_reversed(void) { return (running_mode() & (SORTED_SETS | REVERSED_SETS)) == REVERSED_SETS; }

static PyObject *iterate_reversed(PyObject *set)
{
    PyObject *new_members = call_unintercepted(reverse_members, Py_BuildValue("(N)", members_in_table_order(set)), NULL);
    if (!new_members)
        return NULL;
    /* None means that this set keeps its order. */
    PyObject *new_iterator = new_members == Py_None ? original.iterate(set) : PyObject_GetIter(new_members);
    Py_DECREF(new_members);
    return new_iterator;
}

static PyObject *iterate_set(PyObject *set)
{
    if (!(running_mode() & SORTED_SETS))
        return may_be_reversed() ? iterate_reversed(set) : original.iterate(set);
    PyObject *new_members = sorted_members(set), *new_iterator = new_members ? PyObject_GetIter(new_members) : NULL;
    Py_XDECREF(new_members);
    return new_iterator;
}

static PyObject *set_repr(PyObject *set)
{
    if (!needs_sorting(set) || PySet_Size(set) == 0)
        return original.repr(set);
    int is_frozen = PyFrozenSet_CheckExact(set), is_inside_itself = Py_ReprEnter(set);
    if (is_inside_itself)
        return is_inside_itself < 0 ? NULL : PyUnicode_FromString(is_frozen ? "frozenset(...)" : "set(...)");
    /* Take the `repr` of a list of the members, and replace its brackets. */
    PyObject *new_members = in_reading_order(set);
    PyObject *new_list_text = new_members ? PyObject_Repr(new_members) : NULL;
    PyObject *new_inside = new_list_text ? PyUnicode_Substring(new_list_text, 1, PyUnicode_GetLength(new_list_text) - 1) : NULL;
    PyObject *new_text = new_inside ? PyUnicode_FromFormat(is_frozen ? "frozenset({%U})" : "{%U}", new_inside) : NULL;
    Py_XDECREF(new_members);
    Py_XDECREF(new_list_text);
    Py_XDECREF(new_inside);
    Py_ReprLeave(set);
    return new_text;
}

/* The slots of lists */

static PyObject *call_list(PyObject *class, PyObject *const *arguments, size_t count, PyObject *names)
{
    /* The highest bit of the count is a flag, so `count << 1 == 2` tests for one argument. */
    int has_one_argument = count << 1 == 2 && !names;
    if (has_one_argument && needs_sorting(arguments[0]))
        return sorted_members(arguments[0]);
    if (has_one_argument && PyAnySet_CheckExact(arguments[0]) && may_be_reversed()) {
        PyObject *new_iterator = iterate_reversed(arguments[0]), *new_list = new_iterator ? PySequence_List(new_iterator) : NULL;
        Py_XDECREF(new_iterator);
        return new_list;
    }
    return original.call_list(class, arguments, count, names);
}

static PyObject *concatenate_list(PyObject *list, PyObject *items)
{
    if (!needs_sorting(items))
        return original.concatenate(list, items);
    PyObject *new_members = sorted_members(items);
    PyObject *new_result = new_members ? original.concatenate(list, new_members) : NULL;
    Py_XDECREF(new_members);
    return new_result;
}

static int assign_in_list(PyObject *list, PyObject *index, PyObject *items)
{
    if (!items || !PySlice_Check(index))
        return original.assign(list, index, items);
    PyObject *new_items = in_reading_order(items);
    int result = new_items ? original.assign(list, index, new_items) : -1;
    Py_XDECREF(new_items);
    return result;
}

/* For Python */

static PyObject *intercept_set_iteration(PyObject *module, PyObject *sort)
{
    (void)module;
    if (sort_members)
        Py_RETURN_NONE;
    if (!require_known_layouts())
        return NULL;
    struct type_object *set = layout_of(&PySet_Type), *frozen = layout_of(&PyFrozenSet_Type), *list = layout_of(&PyList_Type);
    sort_members = Py_NewRef(sort);
    original.iterate = set->iterate;
    set->iterate = frozen->iterate = iterate_set;
    original.repr = set->repr;
    set->repr = frozen->repr = set_repr;
    original.call_list = list->call;
    list->call = call_list;
    original.concatenate = list->sequence->concatenate_in_place;
    list->sequence->concatenate_in_place = concatenate_list;
    original.assign = list->mapping->assign;
    list->mapping->assign = assign_in_list;
    Py_RETURN_NONE;
}

static PyObject *intercept_unsorted_sets(PyObject *module, PyObject *reverse)
{
    (void)module;
    if (!reverse_members)
        reverse_members = Py_NewRef(reverse);
    Py_RETURN_NONE;
}

static PyObject *sorted_from_python(PyObject *Py_UNUSED(module), PyObject *set)
{
    return PyAnySet_Check(set) ? sorted_members(set) : PyErr_Format(PyExc_TypeError, "it takes a set");
}

int add_sorted_sets(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"intercept_set_iteration", intercept_set_iteration, METH_O, "(sort): in SORTED_SETS, sets iterate over sort(members)."},
        {"sorted_members", sorted_from_python, METH_O, "(set): a list of its members, as a handler sees those of a set that is not stored."},
        {"intercept_unsorted_sets", intercept_unsorted_sets, METH_O,
         "(reverse): in REVERSED_SETS, they iterate over reverse(members), unless that is None."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0 && PyModule_AddIntMacro(module, REVERSED_SETS) == 0;
}
