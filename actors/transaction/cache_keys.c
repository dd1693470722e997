/* Tells cached_results.py which caches have new keys that may hold an object, so that it need not ask each of them. */
#include "graph.h"

static int watcher = -1;
/* By the address of a watched dict: how many keys it has gained, from the first such key on. Python takes them out. */
static PyObject *new_key_counts;

static int has_only_scalars(PyObject *key)
{
    if (!PyTuple_CheckExact(key))
        return kind_of(key) != 0;
    for (Py_ssize_t at = 0; at < Py_SIZE(key); at++)
        if (!kind_of(PyTuple_GET_ITEM(key, at)))
            return 0;
    return 1;
}

static int count_key(PyObject *address, PyObject *key)
{
    PyObject *count = PyDict_GetItem(new_key_counts, address);
    if (!count && has_only_scalars(key))
        return 1;
    Py_ssize_t before = count ? PyLong_AsSsize_t(count) : 0;
    PyObject *new_count = PyLong_FromSsize_t(before + 1);
    int done = new_count && PyDict_SetItem(new_key_counts, address, new_count) == 0;
    Py_XDECREF(new_count);
    return done;
}

static int on_cache_event(PyDict_WatchEvent event, PyObject *dict, PyObject *key, PyObject *Py_UNUSED(value))
{
    if (event != PyDict_EVENT_ADDED)
        return 0;
    PyObject *new_address = PyLong_FromVoidPtr(dict);
    if (!new_address || !count_key(new_address, key))
        Py_FatalError("no memory to note the key of a cache");
    Py_DECREF(new_address);
    return 0;
}

static PyObject *count_new_keys(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *entries, *counts;
    if (!PyArg_ParseTuple(arguments, "O!O!", &PyDict_Type, &entries, &PyDict_Type, &counts))
        return NULL;
    Py_XSETREF(new_key_counts, Py_NewRef(counts));
    if (watcher < 0)
        watcher = PyDict_AddWatcher(on_cache_event);
    if (watcher < 0 || PyDict_Watch(watcher, entries) < 0)
        return NULL;
    Py_RETURN_NONE;
}

int add_cache_keys(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"count_new_keys", count_new_keys, METH_VARARGS, "(dict of a cache, the one dict of all counts): count its new keys under its id."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
