/* Converts the ids of timers to and from Python's ints. An id begins with the index of a log entry, and under older
 * cluster versions may need up to 128 bits.
 */
#include "timer_table.h"

/* Read an id of more than 63 bits. Returns 1, or 0 if no timer can have this id, or -1 with an exception set. */
static int read_long_id(PyObject *number, struct timer_id *id)
{
    PyObject *new_shift = PyLong_FromLong(64);
    PyObject *new_high = new_shift ? PyNumber_Rshift(number, new_shift) : NULL;
    int overflow = 0;
    long long high = new_high ? PyLong_AsLongLongAndOverflow(new_high, &overflow) : -1;
    Py_XDECREF(new_shift);
    Py_XDECREF(new_high);
    if (PyErr_Occurred())
        return -1;
    *id = (struct timer_id){PyLong_AsUnsignedLongLongMask(number), (uint64_t)high};
    return high >= 0;
}

/* Read a timer id from any object, as `read_long_id` does from an int. Objects are treated as the keys of
 * a dict would be: a number that equals an int, such as 5.0, is accepted as that int, and an unhashable object
 * raises. */
int read_timer_id(PyObject *object, struct timer_id *id)
{
    if (PyLong_Check(object)) {
        int overflow;
        long long number = PyLong_AsLongLongAndOverflow(object, &overflow);
        *id = (struct timer_id){(uint64_t)number, 0};
        return overflow > 0 ? read_long_id(object, id) : number >= 0;
    }
    if (PyObject_Hash(object) == -1)
        return -1;
    PyObject *new_number = PyNumber_Check(object) ? PyNumber_Long(object) : NULL;
    PyErr_Clear();
    int is_equal = new_number ? PyObject_RichCompareBool(new_number, object, Py_EQ) : 0;
    int result = is_equal > 0 ? read_timer_id(new_number, id) : is_equal;
    Py_XDECREF(new_number);
    return result;
}

PyObject *timer_id_object(const struct timer_id *id)
{
    if (!id->high)
        return PyLong_FromUnsignedLongLong(id->low);
    char digits[33];
    PyOS_snprintf(digits, sizeof digits, "%llx%016llx", (unsigned long long)id->high, (unsigned long long)id->low);
    return PyLong_FromString(digits, NULL, 16);
}
