/* Computes the built-in `sum` with the results of a chosen version of Python, whichever version is running.
 *
 *     sum([0.1] * 10)  # 0.9999999999999999 in Python 3.11, and 1.0 since 3.12.
 *
 * A log must replay with its old results, so the rounding is replicated state. Python 3.11 adds floats one by one.
 * 3.12 also collects the rounding errors (Neumaier's method), and 3.14 does so for integers among floats and for
 * complex numbers too.
 *
 * In each version, the total is first an integer of 64 bits, then a float, and then a complex number. Once it has
 * left that sequence, the rest is added with `+`. This file follows the same stages.
 */
#include "handler_calls.h"

struct items {
    PyObject *iterator;
    iternextfunc next;
    int is_exhausted;
};

static inline PyObject *take(struct items *items)
{
    PyObject *new_item = items->next(items->iterator);
    if (!new_item) {
        items->is_exhausted = 1;
        if (PyErr_Occurred() && PyErr_ExceptionMatches(PyExc_StopIteration))
            PyErr_Clear();
    }
    return new_item;
}

/* Return total + item, and steal both references. The item is NULL at the end of the items, or after an error. */
static PyObject *plus(PyObject *new_total, PyObject *new_item)
{
    if (!new_item && !PyErr_Occurred())
        return new_total;
    PyObject *new_sum = new_total && new_item ? PyNumber_Add(new_total, new_item) : NULL;
    Py_XDECREF(new_total);
    Py_XDECREF(new_item);
    return new_sum;
}

/* `add_integers`, `add_floats` and `add_complex` each run one stage. They add items up to the first that they cannot
 * take, and then add that one with `+`. */

static PyObject *add_integers(long long total, struct items *items)
{
    PyObject *new_item;
    while ((new_item = take(items)) && (PyLong_CheckExact(new_item) || PyBool_Check(new_item))) {
        int is_large;
        long long next;
        if (__builtin_add_overflow(total, PyLong_AsLongLongAndOverflow(new_item, &is_large), &next) || is_large)
            break;
        total = next;
        Py_DECREF(new_item);
    }
    return plus(PyLong_FromLongLong(total), new_item);
}

/* A running sum, and the rounding errors that it has lost. */
struct real {
    double rounded, error;
};

static inline void add_real(struct real *total, double term, int keeps_error)
{
    double before = total->rounded, after = total->rounded = before + term;
    if (keeps_error)
        total->error += fabs(before) < fabs(term) ? (term - after) + before : (before - after) + term;
}

/* Return the sum with its error added back. An error of zero is not added, since that would turn -0.0 into 0.0. Nor
 * is the error of an infinite sum, which is not a number. */
static double value_of(struct real total)
{
    return total.error != 0 && isfinite(total.error) ? total.rounded + total.error : total.rounded;
}

/* Add an integer to a sum of floats. Returns 0 if the integer is left to `+`, which raises if it is too large for a
 * float. */
static int add_integer(struct real *total, PyObject *integer, int version)
{
    int is_large;
    double term = (double)PyLong_AsLongLongAndOverflow(integer, &is_large);
    if (is_large && (version != SUM_3_14 || ((term = PyLong_AsDouble(integer)) == -1 && PyErr_Occurred()))) {
        PyErr_Clear();
        return 0;
    }
    add_real(total, term, version == SUM_3_14);
    return 1;
}

static PyObject *add_floats(double start, struct items *items, int version)
{
    struct real total = {start, 0};
    PyObject *new_item;
    while ((new_item = take(items))) {
        if (PyFloat_CheckExact(new_item))
            add_real(&total, PyFloat_AsDouble(new_item), version != SUM_3_11);
        else if (!PyLong_Check(new_item) || !add_integer(&total, new_item, version))
            break;
        Py_DECREF(new_item);
    }
    return plus(PyFloat_FromDouble(value_of(total)), new_item);
}

static PyObject *add_complex(double real_start, double imaginary_start, struct items *items)
{
    struct real real = {real_start, 0}, imaginary = {imaginary_start, 0};
    PyObject *new_item;
    while ((new_item = take(items))) {
        if (PyComplex_CheckExact(new_item)) {
            add_real(&real, PyComplex_RealAsDouble(new_item), 1);
            add_real(&imaginary, PyComplex_ImagAsDouble(new_item), 1);
        } else if (PyFloat_Check(new_item)) {
            add_real(&real, PyFloat_AsDouble(new_item), 1);
        } else if (!PyLong_Check(new_item) || !add_integer(&real, new_item, SUM_3_14)) {
            break;
        }
        Py_DECREF(new_item);
    }
    return plus(PyComplex_FromDoubles(value_of(real), value_of(imaginary)), new_item);
}

static inline int continues(PyObject *total, const struct items *items) { return total && !items->is_exhausted; }

static inline void replace(PyObject **new_total, PyObject *new_next)
{
    Py_DECREF(*new_total);
    *new_total = new_next;
}

PyObject *portable_sum(PyObject *iterable, PyObject *start, int (*choose_version)(void))
{
    struct items items = {.iterator = PyObject_GetIter(iterable)};
    if (!items.iterator)
        return NULL;
    items.next = (iternextfunc)PyType_GetSlot(Py_TYPE(items.iterator), Py_tp_iternext);
    PyObject *new_total = start ? Py_NewRef(start) : PyLong_FromLong(0);
    if (new_total && PyLong_CheckExact(new_total)) {
        int is_large;
        long long first = PyLong_AsLongLongAndOverflow(new_total, &is_large);
        if (!is_large)
            replace(&new_total, add_integers(first, &items));
    }
    if (continues(new_total, &items) && (PyFloat_CheckExact(new_total) || PyComplex_CheckExact(new_total))) {
        int version = choose_version();
        if (!version)
            Py_CLEAR(new_total);
        else if (PyFloat_CheckExact(new_total))
            replace(&new_total, add_floats(PyFloat_AsDouble(new_total), &items, version));
        if (version == SUM_3_14 && continues(new_total, &items) && PyComplex_CheckExact(new_total))
            replace(&new_total, add_complex(PyComplex_RealAsDouble(new_total), PyComplex_ImagAsDouble(new_total), &items));
    }
    while (continues(new_total, &items))
        new_total = plus(new_total, take(&items));
    Py_DECREF(items.iterator);
    return new_total;
}
