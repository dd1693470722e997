/* Tests an actor against the conditions of a lookup. It repeats `Condition.holds_for` in criteria.py for values that
 * Python compares directly, and leaves every other value, and every error, to that method.
 * tests/actors/indexes/test_plans.py compares the two.
 */
#include "plain.h"

/* Besides Py_LT to Py_GE. These repeat `OPERATIONS` in criteria.py. */
enum { OPERATION_IN = 6, OPERATION_IN_PYTHON = 7 };
enum { TEST_FIELD, TEST_OPERATION, TEST_WANTED, TEST_CONDITION, TEST_ITEMS };
enum finding { FAILED = -1, DOES_NOT_HOLD, HOLDS, UNDECIDED };

static PyObject *value_name, *holds_for_name;

/* `wanted` has one of the `plain` types, or is a tuple for OPERATION_IN. */
static enum finding compare(PyObject *value, int operation, PyObject *wanted, PyObject *plain)
{
    int is_alike = operation != OPERATION_IN && Py_TYPE(value) == Py_TYPE(wanted);
    int is_plain = is_alike ? 1 : PySet_Contains(plain, (PyObject *)Py_TYPE(value));
    if (is_plain <= 0)
        return is_plain ? FAILED : UNDECIDED;
    if (operation == OPERATION_IN) /* `in` would find a NaN by its identity. */
        return PyFloat_CheckExact(value) ? UNDECIDED : PySequence_Contains(wanted, value);
    if (value == Py_None || wanted == Py_None)
        return operation == Py_EQ && value == wanted;
    if (!is_alike)
        return UNDECIDED;
    PyObject *new_result = PyObject_RichCompare(value, wanted, operation);
    if (!new_result && PyErr_ExceptionMatches(PyExc_TypeError)) { /* Only one of two datetimes has a time zone. */
        PyErr_Clear();
        return UNDECIDED;
    }
    enum finding finding = new_result ? new_result == Py_True : FAILED;
    Py_XDECREF(new_result);
    return finding;
}

static enum finding decide(PyObject *test, PyObject *actor, PyTypeObject *enum_class, PyObject *plain)
{
    int operation = (int)PyLong_AsLong(PyTuple_GetItem(test, TEST_OPERATION));
    if (operation < Py_LT || operation >= OPERATION_IN_PYTHON)
        return PyErr_Occurred() ? FAILED : UNDECIDED;
    PyObject *wanted = PyTuple_GetItem(test, TEST_WANTED);
    PyObject *new_value = PyObject_GetAttr(actor, PyTuple_GetItem(test, TEST_FIELD));
    if (new_value && Py_TYPE(new_value) != Py_TYPE(wanted) && PyObject_TypeCheck(new_value, enum_class)) {
        PyObject *new_member = new_value;
        new_value = PyObject_GetAttr(new_member, value_name);
        Py_DECREF(new_member);
    }
    enum finding finding = new_value ? compare(new_value, operation, wanted, plain) : FAILED;
    Py_XDECREF(new_value);
    return finding;
}

static PyObject *meets_all(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 4 || !PyType_Check(arguments[0]) || !PyFrozenSet_Check(arguments[1]) || !PyTuple_Check(arguments[2]))
        return PyErr_Format(PyExc_TypeError, "it takes a class, a frozenset, a tuple and an actor");
    PyObject *tests = arguments[2], *actor = arguments[3];
    enum finding finding = HOLDS;
    for (Py_ssize_t at = 0; finding == HOLDS && at < Py_SIZE(tests); at++) {
        PyObject *test = PyTuple_GetItem(tests, at);
        if (!PyTuple_Check(test) || Py_SIZE(test) != TEST_ITEMS)
            return PyErr_Format(PyExc_TypeError, "a test is a tuple of %d items", TEST_ITEMS);
        finding = decide(test, actor, (PyTypeObject *)arguments[0], arguments[1]);
        if (finding == UNDECIDED) {
            PyObject *new_holds = PyObject_CallMethodObjArgs(PyTuple_GetItem(test, TEST_CONDITION), holds_for_name, actor, NULL);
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
         "(Enum, the plain types, (field, operation, wanted value, condition) for each test, actor)"},
        {NULL, NULL, 0, NULL},
    };
    return (value_name = PyUnicode_InternFromString("value")) && (holds_for_name = PyUnicode_InternFromString("holds_for")) &&
           PyModule_AddFunctions(module, functions) == 0;
}
