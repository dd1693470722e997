/* Tests an actor against the conditions of a lookup.
 *
 * An index narrows a lookup down by some of its conditions, and each actor that it yields is then tested against the
 * rest. This file repeats `Condition.holds_for` in criteria.py for values that Python compares directly. It leaves
 * every other value, and every error, to that method. tests/actors/indexes/test_plans.py compares the two.
 *
 * A value is *plain* if C may compare it directly: its class is in `COMPARED_IN_C` (criteria.py), or it is a tuple of
 * suitable parts. A test gives a *finding*: HOLDS, DOES_NOT_HOLD, FAILED with an exception, or UNDECIDED, which leaves
 * the test to Python. The first three equal the 1, 0 and -1 of Python's C API, whose results are returned as they are.
 */
#include "conditions.h"
#include "local_times.h"

/* The items of the tuple in which Python passes a test, and their number. */
enum { TEST_FIELD, TEST_OPERATION, TEST_WANTED, TEST_CONDITION, TEST_ITEMS };

static PyObject *value_name, *holds_for_name, *is_nan_name;

/* Return whether a value is a member of an enum. `kind_of` (plain.h) is a HOLDS_ bit for the common built-in scalars,
 * and 0 for any other value, so it rules out most values quickly. */
static int is_member(const struct compared_types *types, PyObject *value)
{
    return !kind_of(value) && PyObject_TypeCheck(value, types->enum_class);
}

/* Return the value of an enum member that `members` lists, and anything else as it is. `members` maps the `id` of
 * each member to its value, which saves reading the attribute `value`. It may be NULL. */
static PyObject *new_known_value(const struct compared_types *types, PyObject *members, PyObject *value)
{
    if (!members || !is_member(types, value))
        return Py_NewRef(value);
    PyObject *new_id = PyLong_FromVoidPtr(value);
    if (!new_id)
        return NULL;
    PyObject *known = PyDict_GetItem(members, new_id);
    Py_DECREF(new_id);
    return Py_NewRef(known ? known : value);
}

PyObject *new_with_known_values(const struct compared_types *types, PyObject *members, PyObject *value)
{
    if (!members || !PyTuple_CheckExact(value) || !PyDict_GET_SIZE(members))
        return new_known_value(types, members, value);
    PyObject *new_parts = PyTuple_New(Py_SIZE(value));
    for (Py_ssize_t at = 0; new_parts && at < Py_SIZE(value); at++) {
        PyObject *new_part = new_known_value(types, members, PyTuple_GET_ITEM(value, at));
        if (new_part)
            PyTuple_SET_ITEM(new_parts, at, new_part);
        else
            Py_CLEAR(new_parts);
    }
    return new_parts;
}

PyObject *new_comparable(const struct compared_types *types, PyObject *members, PyObject *value)
{
    PyObject *new_value = new_with_known_values(types, members, value);
    if (new_value == value && is_member(types, value))
        Py_SETREF(new_value, PyObject_GetAttr(value, value_name));
    return new_value;
}

int is_nan(const struct compared_types *types, PyObject *value)
{
    if (Py_TYPE(value) != types->decimal_class)
        return PyFloat_CheckExact(value) && isnan(PyFloat_AsDouble(value));
    PyObject *new_answer = PyObject_CallMethodObjArgs(value, is_nan_name, NULL);
    int answer = new_answer ? new_answer == Py_True : -1;
    Py_XDECREF(new_answer);
    return answer;
}

/* Return whether a value is plain, or -1 with an exception set. A datetime outside of UTC is not: an index goes by
 * its instant alone, which Python's comparison does not always do. */
static int is_plain_scalar(const struct compared_types *types, PyObject *value)
{
    return is_outside_utc(value) ? 0 : PySet_Contains(types->plain, (PyObject *)Py_TYPE(value));
}

int is_plain_value(const struct compared_types *types, PyObject *value)
{
    if (!PyTuple_CheckExact(value))
        return is_plain_scalar(types, value);
    /* A tuple is plain if it has only parts that a tuple key may have, such as ints, strings, dates and UUIDs. */
    int is_plain = 1;
    for (Py_ssize_t at = 0; is_plain > 0 && at < Py_SIZE(value); at++) {
        PyObject *part = PyTuple_GetItem(value, at);
        if (kind_of(part))
            is_plain = (kind_of(part) & (HOLDS_INT | HOLDS_STR)) != 0;
        else
            is_plain = Py_TYPE(part) == types->decimal_class ? 0 : is_plain_scalar(types, part);
    }
    return is_plain;
}

/* Test `value OPERATION wanted`. No condition holds for a NaN, and None only equals None. */
static enum finding compare(const struct compared_types *types, PyObject *value, int operation, PyObject *wanted)
{
    if (!kind_of(value) && is_outside_utc(value))
        return UNDECIDED;
    /* A value of the same class as the wanted one needs no lookup among the plain classes. Only a tuple then still
     * has its parts checked. */
    int is_same_class = operation != OPERATION_IN && Py_TYPE(value) == Py_TYPE(wanted);
    int is_plain;
    if (is_same_class)
        is_plain = !PyTuple_CheckExact(value) || is_plain_value(types, value) > 0;
    else
        is_plain = PySet_Contains(types->plain, (PyObject *)Py_TYPE(value));
    if (is_plain < 0)
        return FAILED;
    if (!is_plain)
        return UNDECIDED;
    int has_no_order = is_nan(types, value);
    if (has_no_order)
        return has_no_order < 0 ? FAILED : DOES_NOT_HOLD;
    if (operation == OPERATION_IN)
        return PySequence_Contains(wanted, value);
    if (value == Py_None || wanted == Py_None)
        return operation == Py_EQ && value == wanted;
    int holds = PyObject_RichCompareBool(value, wanted, operation);
    if (holds < 0 && PyErr_ExceptionMatches(PyExc_TypeError)) {
        PyErr_Clear();
        return UNDECIDED;
    }
    return holds;
}

/* Test whether a collection has an item that equals `wanted`. */
static enum finding contains(const struct compared_types *types, PyObject *value, PyObject *wanted)
{
    if (!PyTuple_CheckExact(value) && !PyFrozenSet_CheckExact(value) && !PyList_Check(value))
        return UNDECIDED;
    PyObject *new_items = PySequence_Tuple(value);
    enum finding finding = new_items ? DOES_NOT_HOLD : FAILED;
    for (Py_ssize_t at = 0; finding == DOES_NOT_HOLD && at < Py_SIZE(new_items); at++)
        finding = compare(types, PyTuple_GetItem(new_items, at), Py_EQ, wanted);
    Py_XDECREF(new_items);
    return finding;
}

static enum finding starts_with(PyObject *value, PyObject *prefix)
{
    if (PyUnicode_CheckExact(value) && PyUnicode_CheckExact(prefix))
        return (enum finding)PyUnicode_Tailmatch(value, prefix, 0, PY_SSIZE_T_MAX, -1);
    return value == Py_None ? DOES_NOT_HOLD : UNDECIDED;
}

enum finding test_actor(const struct compared_types *types, const struct test *test, PyObject *actor)
{
    if (test->operation < Py_LT || test->operation >= OPERATION_IN_PYTHON)
        return UNDECIDED;
    PyObject *new_stored = PyObject_GetAttr(actor, test->field);
    PyObject *new_value = new_stored ? new_comparable(types, test->members, new_stored) : NULL;
    enum finding finding;
    if (!new_value)
        finding = FAILED;
    else if (test->operation == OPERATION_CONTAINS)
        finding = contains(types, new_value, test->wanted);
    else if (test->operation == OPERATION_STARTS_WITH)
        finding = starts_with(new_value, test->wanted);
    else
        finding = compare(types, new_value, test->operation, test->wanted);
    Py_XDECREF(new_value);
    Py_XDECREF(new_stored);
    return finding;
}

/* meets_all(enum_class, decimal_class, plain, tests, actor): return whether an actor passes all tests. This calls
 * Python for each one that C cannot decide. */
static PyObject *meets_all(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 5 || !PyType_Check(arguments[0]) || !PyType_Check(arguments[1]) || !PyFrozenSet_Check(arguments[2]) ||
        !PyTuple_Check(arguments[3]))
        return PyErr_Format(PyExc_TypeError, "it takes two classes, a frozenset, a tuple and an actor");
    const struct compared_types types = {(PyTypeObject *)arguments[0], (PyTypeObject *)arguments[1], arguments[2]};
    PyObject *tests = arguments[3], *actor = arguments[4];
    enum finding finding = HOLDS;
    for (Py_ssize_t at = 0; finding == HOLDS && at < Py_SIZE(tests); at++) {
        PyObject *items = PyTuple_GetItem(tests, at);
        if (!PyTuple_Check(items) || Py_SIZE(items) != TEST_ITEMS)
            return PyErr_Format(PyExc_TypeError, "a test is a tuple of %d items", TEST_ITEMS);
        const struct test test = {
            .field = PyTuple_GetItem(items, TEST_FIELD),
            .operation = (int)natural_number(PyTuple_GetItem(items, TEST_OPERATION)),
            .wanted = PyTuple_GetItem(items, TEST_WANTED),
        };
        finding = test_actor(&types, &test, actor);
        if (finding == UNDECIDED) {
            PyObject *new_holds = PyObject_CallMethodObjArgs(PyTuple_GetItem(items, TEST_CONDITION), holds_for_name, actor, NULL);
            finding = new_holds ? PyObject_IsTrue(new_holds) : FAILED;
            Py_XDECREF(new_holds);
        }
    }
    return finding == FAILED ? NULL : PyBool_FromLong(finding);
}

int add_condition_functions(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"meets_all", (PyCFunction)(void (*)(void))meets_all, METH_FASTCALL,
         "(Enum, Decimal, the plain types, (field, operation, wanted value, condition) for each test, actor)"},
        {NULL, NULL, 0, NULL},
    };
    return (value_name = PyUnicode_InternFromString("value")) && (holds_for_name = PyUnicode_InternFromString("holds_for")) &&
           (is_nan_name = PyUnicode_InternFromString("is_nan")) && PyModule_AddFunctions(module, functions) == 0;
}
