/* One condition of a lookup, as conditions.c tests it. */
#pragma once
#include "plain.h"

/* Besides Py_LT to Py_GE. These repeat `OPERATIONS` in criteria.py. */
enum { OPERATION_IN = 6, OPERATION_CONTAINS, OPERATION_STARTS_WITH, OPERATION_IN_PYTHON };
enum finding { FAILED = -1, DOES_NOT_HOLD, HOLDS, UNDECIDED };

/* `compared_types` in criteria.py. */
struct compared_types {
    PyTypeObject *enum_class, *decimal_class;
    PyObject *plain; /* a frozenset */
};

struct test {
    PyObject *field;
    int operation;
    PyObject *wanted;  /* it is plain, and is no NaN; for OPERATION_IN, a tuple of any values */
    PyObject *members; /* `Domain.members`, or NULL */
};

/* `comparable` in criteria.py, except that a tuple keeps any enum that `members` lacks. That may be NULL. */
PyObject *new_comparable(const struct compared_types *types, PyObject *members, PyObject *value);
/* The same, but only for the enums in `members`. */
PyObject *new_with_known_values(const struct compared_types *types, PyObject *members, PyObject *value);
/* Whether it has a plain type, or is a tuple of such parts as keys have; -1: an exception is set. */
int is_plain_value(const struct compared_types *types, PyObject *value);
/* `is_nan` in sortable.py, for a value of a plain type; -1: an exception is set. */
int is_nan(const struct compared_types *types, PyObject *value);
/* UNDECIDED: it takes `Condition.holds_for`. */
enum finding test_actor(const struct compared_types *types, const struct test *test, PyObject *actor);
