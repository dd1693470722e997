/* One condition of a lookup, such as `cents >= 100`, in the form in which conditions.c tests it.
 *
 * A *plain* value is one whose comparison in Python gives the same result as its order in an index. C decides only
 * about those.
 */
#pragma once
#include "plain.h"

/* The operations of a test. The numbers below these are Python's own comparisons, Py_LT to Py_GE. They repeat
 * `OPERATIONS` in criteria.py. */
enum { OPERATION_IN = 6, OPERATION_CONTAINS, OPERATION_STARTS_WITH, OPERATION_IN_PYTHON };
/* The result of a test. FAILED means that an exception is set, and UNDECIDED that Python has to decide. */
enum finding { FAILED = -1, DOES_NOT_HOLD, HOLDS, UNDECIDED };

/* The classes that a test has to recognize, from `compared_types` in criteria.py. */
struct compared_types {
    PyTypeObject *enum_class, *decimal_class;
    PyObject *plain; /* a frozenset of the classes of plain values */
};

struct test {
    PyObject *field;
    int operation;
    PyObject *wanted;  /* a plain value other than NaN; for OPERATION_IN, a tuple of any values */
    PyObject *members; /* maps the `id` of each enum member to its value (`Domain.members`); or NULL */
};

/* Return a value in the form in which it is compared: an enum member is replaced by its value. This repeats
 * `comparable` in criteria.py, except that inside of a tuple, it replaces only the members that `members` lists.
 * `members` may be NULL. */
PyObject *new_comparable(const struct compared_types *types, PyObject *members, PyObject *value);
/* Like `new_comparable`, but even outside of a tuple, replace only the members that `members` lists. */
PyObject *new_with_known_values(const struct compared_types *types, PyObject *members, PyObject *value);
/* Return whether a value has a plain type, or is a tuple of such parts as keys have. Returns -1 with an exception
 * set. */
int is_plain_value(const struct compared_types *types, PyObject *value);
/* Return whether a value of a plain type is a NaN, as `is_nan` in sortable.py does, or -1 with an exception set. */
int is_nan(const struct compared_types *types, PyObject *value);
/* Test one actor. After UNDECIDED, the caller has to ask `Condition.holds_for`. */
enum finding test_actor(const struct compared_types *types, const struct test *test, PyObject *actor);
