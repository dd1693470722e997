/* Reads the keys of a dict or a Table from any position, without iterating up to it.
 *
 * A scan of the cache returns a few keys at a time, and commands change the dict in between. The caller keeps only a
 * number, and must still get every key that stays for the whole scan.
 *
 * A dict keeps its keys in the order of insertion, and PyDict_Next can start at any position in that order. A
 * position is empty if its key was removed. When the dict is compacted, its keys keep their order and only move to
 * earlier positions. So the scan runs backward, from the last position to the first: a key that moves may be
 * returned twice, but is never missed. The same holds for the records of a Table.
 */
#include "message_codec.h"

/* The number of positions beyond which a step of the search stops growing. */
enum { WIDTH_MAX = 1 << 20 };

/* Return a position after all keys. A dict does not tell how many positions it uses, so this probes in growing
 * steps. */
static Py_ssize_t end_of(PyObject *dict)
{
    PyObject *key, *value;
    Py_ssize_t at = PyDict_Size(dict), more = 1;
    while (PyDict_Next(dict, &at, &key, &value)) {
        at += more;
        more *= 2;
    }
    return at;
}

/* Do the work of `keys_before` for a Table. */
static PyObject *table_keys_before(const struct hash_table *table, Py_ssize_t end, Py_ssize_t count)
{
    PyObject *keys = PyList_New(0);
    if (end < 0 || end > table->end)
        end = table->end;
    while (keys && end > table->first && PyList_Size(keys) < count) {
        if (!table->records[--end].value)
            continue;
        PyObject *new_key = key_object(&table->records[end].key);
        if (!new_key || PyList_Append(keys, new_key) < 0)
            Py_CLEAR(keys);
        Py_XDECREF(new_key);
    }
    if (keys)
        PyList_Reverse(keys);
    return keys ? Py_BuildValue("Nn", keys, end > table->first ? end : 0) : NULL;
}

/* keys_before(dict, end, count): return a list of about `count` keys from the positions before `end`, and the `end`
 * for the next call, which is 0 once the scan is complete. To begin a scan, pass -1. */
PyObject *keys_before(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *dict, *key, *value;
    Py_ssize_t end, count;
    if (!PyArg_ParseTuple(arguments, "Onn", &dict, &end, &count))
        return NULL;
    if (count < 1) {
        PyErr_SetString(PyExc_ValueError, "count is at least 1");
        return NULL;
    }
    if (PyObject_TypeCheck(dict, table_type))
        return table_keys_before(items_of(dict), end, count);
    if (!PyDict_Check(dict))
        return PyErr_Format(PyExc_TypeError, "keys_before takes a dict or a Table");
    if (end < 0)
        end = end_of(dict);
    PyObject *keys = PyList_New(0);
    /* Where nearly all keys were removed, the steps become longer. */
    for (Py_ssize_t width = count; keys && end > 0 && PyList_Size(keys) == 0;) {
        Py_ssize_t start = end > width ? end - width : 0;
        for (Py_ssize_t at = start; PyDict_Next(dict, &at, &key, &value) && at <= end;) {
            if (PyList_Append(keys, key) != 0) {
                Py_DECREF(keys);
                return NULL;
            }
        }
        end = start;
        width = width < WIDTH_MAX ? 2 * width : width;
    }
    return keys ? Py_BuildValue("Nn", keys, end) : NULL;
}
