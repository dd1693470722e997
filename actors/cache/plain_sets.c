/* Executes `SET key value`, the cache's most common write, with the same result as strings.py.
 *
 * A client often pipelines many such commands, and a Python call for each would cost more than its assignment. So
 * `Cache.run` first passes the whole list here. Each command is a list of *words*: its name and its arguments.
 *
 * This file stops before the first command that needs more than an assignment: another command, options, a value that
 * is too long, or a key that has a deadline. Python continues from there. Invariant: the commands that were executed
 * are a prefix of the list, and the reply to each of them is OK.
 */
#include "table.h"

/* The number of commands whose keys are prefetched together. */
enum { AHEAD = 16 };

/* Return whether a command's words are exactly SET, a key, and a value that is short enough. */
static int is_plain_set(PyObject *words, Py_ssize_t value_bytes_max)
{
    if (!PyList_CheckExact(words) || PyList_Size(words) != 3)
        return 0;
    PyObject *name = PyList_GetItem(words, 0), *key = PyList_GetItem(words, 1), *value = PyList_GetItem(words, 2);
    return PyBytes_CheckExact(name) && PyBytes_Size(name) == 3 && memcmp(PyBytes_AsString(name), "SET", 3) == 0 &&
           PyBytes_CheckExact(key) && PyBytes_CheckExact(value) && PyBytes_Size(value) <= value_bytes_max;
}

/* Bring the table's memory for the next AHEAD keys into the CPU's cache. machine/prefetch.c does that for other
 * messages, and explains the method, but it cannot find the keys inside a list of Redis commands. */
static void fetch_keys(const struct hash_table *table, PyObject *commands, Py_ssize_t first)
{
    struct key keys[AHEAD];
    const struct record *records[AHEAD];
    int count = 0;
    for (; is_large(table) && count < AHEAD && first + count < PyList_Size(commands); count++) {
        PyObject *words = PyList_GetItem(commands, first + count);
        PyObject *key = PyList_CheckExact(words) && PyList_Size(words) > 1 ? PyList_GetItem(words, 1) : NULL;
        if (!key || !PyBytes_CheckExact(key))
            break;
        make_key(&keys[count], KEY_BYTES, PyBytes_AsString(key), (uint32_t)PyBytes_Size(key));
        __builtin_prefetch(&table->cells[keys[count].hash & table->mask]);
    }
    for (int at = 0; at < count; at++)
        __builtin_prefetch(records[at] = hash_table_guess(table, keys[at].hash));
    for (int at = 0; at < count; at++)
        if (records[at])
            __builtin_prefetch(object_in(records[at]->value));
}

/* plain_sets(commands, values, deadlines, done_max, keys_max, value_bytes_max): execute the first commands of the
 * list on the mapping `values`, and return how many that were. */
PyObject *plain_sets(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    (void)module;
    if (count != 6 || !PyList_Check(arguments[0]) || !PyDict_Check(arguments[2]))
        return PyErr_Format(PyExc_TypeError, "plain_sets takes a list, a mapping, a dict and three limits");
    PyObject *commands = arguments[0], *values = arguments[1], *deadlines = arguments[2];
    Py_ssize_t done = 0, done_max = PyLong_AsSsize_t(arguments[3]), keys_max = PyLong_AsSsize_t(arguments[4]),
               value_bytes_max = PyLong_AsSsize_t(arguments[5]);
    if (PyErr_Occurred())
        return NULL;
    for (; done < done_max && done < PyList_Size(commands) && PyObject_Size(values) < keys_max; done++) {
        PyObject *words = PyList_GetItem(commands, done);
        if (!is_plain_set(words, value_bytes_max))
            break;
        if (done % AHEAD == 0 && done + 1 < PyList_Size(commands) && PyObject_TypeCheck(values, table_type))
            fetch_keys(items_of(values), commands, done);
        PyObject *key = PyList_GetItem(words, 1);
        if ((PyDict_Size(deadlines) && PyDict_Contains(deadlines, key)) ||
            PyObject_SetItem(values, key, PyList_GetItem(words, 2)) < 0)
            break;
    }
    return PyErr_Occurred() ? NULL : PyLong_FromSsize_t(done);
}
