/* Tells cached_results.py which keys the caches have gained that may hold an object, so that it need not ask each cache.
 *
 * Nothing here runs Python code, so no other thread can change a cache meanwhile. */
#include "graph.h"

enum { TUPLE_DEPTH_MAX = 4 };

int caches_need_sweep;
static int watcher = -1;
static PyObject *watched; /* a set of the addresses of dicts */
/* By such an address: how many keys the dict has gained, from the first that may hold an object on. */
static PyObject *new_key_counts;

/* A bare `object` precedes the keyword arguments, and a typed cache adds classes. */
static int may_hold_object(PyObject *key, int depth)
{
    if (!PyTuple_CheckExact(key) || depth == TUPLE_DEPTH_MAX)
        return !kind_of(key) && !PyType_Check(key) && !Py_IS_TYPE(key, &PyBaseObject_Type);
    for (Py_ssize_t at = 0; at < Py_SIZE(key); at++)
        if (may_hold_object(PyTuple_GET_ITEM(key, at), depth + 1))
            return 1;
    return 0;
}

static int set_count(PyObject *address, Py_ssize_t count)
{
    PyObject *new_count = PyLong_FromSsize_t(count);
    int done = new_count && PyDict_SetItem(new_key_counts, address, new_count) == 0;
    Py_XDECREF(new_count);
    caches_need_sweep = 1;
    return done;
}

static int count_key(PyObject *address, PyObject *key)
{
    PyObject *count = PyDict_GetItem(new_key_counts, address);
    if (count)
        return set_count(address, PyLong_AsSsize_t(count) + 1);
    return !may_hold_object(key, 0) || set_count(address, 1);
}

static int forget_dict(PyObject *address)
{
    return PySet_Discard(watched, address) >= 0 && PyDict_Pop(new_key_counts, address, NULL) >= 0;
}

static int on_cache_event(PyDict_WatchEvent event, PyObject *dict, PyObject *key, PyObject *Py_UNUSED(value))
{
    if (event != PyDict_EVENT_ADDED && event != PyDict_EVENT_DEALLOCATED)
        return 0;
    PyObject *raised = PyErr_GetRaisedException(); /* a dict may be freed while one passes */
    PyObject *new_address = PyLong_FromVoidPtr(dict);
    if (!new_address || !(event == PyDict_EVENT_ADDED ? count_key(new_address, key) : forget_dict(new_address)))
        Py_FatalError("no memory to note the key of a cache");
    Py_DECREF(new_address);
    PyErr_SetRaisedException(raised);
    return 0;
}

static int start_watching(PyObject *address, PyObject *entries)
{
    if (watcher < 0)
        watcher = PyDict_AddWatcher(on_cache_event);
    if (watcher < 0 || PyDict_Watch(watcher, entries) < 0 || PySet_Add(watched, address) < 0)
        return 0;
    return !PyDict_GET_SIZE(entries) || set_count(address, PyDict_GET_SIZE(entries));
}

static PyObject *watch_keys(PyObject *Py_UNUSED(module), PyObject *entries)
{
    if (!PyDict_Check(entries))
        return PyErr_Format(PyExc_TypeError, "it takes a dict");
    PyObject *new_address = PyLong_FromVoidPtr(entries);
    int is_watched = new_address ? PySet_Contains(watched, new_address) : -1;
    int done = is_watched > 0 || (is_watched == 0 && start_watching(new_address, entries));
    Py_XDECREF(new_address);
    return done ? Py_NewRef(Py_None) : NULL;
}

/* Those among this many of the newest that may hold an object. */
static PyObject *newest_keys(PyObject *entries, Py_ssize_t count)
{
    PyObject *new_keys = PyList_New(0);
    PyObject *new_iterator = new_keys ? PyObject_CallMethod((PyObject *)&PyDict_Type, "__reversed__", "O", entries) : NULL;
    int done = new_iterator != NULL;
    for (Py_ssize_t left = Py_MIN(count, PyDict_GET_SIZE(entries)); done && left; left--) {
        PyObject *new_key = PyIter_Next(new_iterator);
        done = new_key && (!may_hold_object(new_key, 0) || PyList_Append(new_keys, new_key) == 0);
        Py_XDECREF(new_key);
    }
    Py_XDECREF(new_iterator);
    if (!done)
        Py_CLEAR(new_keys);
    return new_keys;
}

static PyObject *take_new_keys(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    PyObject *new_list = PyList_New(0), *address, *count;
    for (Py_ssize_t at = 0; new_list && PyDict_Next(new_key_counts, &at, &address, &count);) {
        PyObject *entries = PyLong_AsVoidPtr(address);
        PyObject *new_pair = Py_BuildValue("ON", entries, newest_keys(entries, PyLong_AsSsize_t(count)));
        if (!new_pair || PyList_Append(new_list, new_pair) < 0)
            Py_CLEAR(new_list);
        Py_XDECREF(new_pair);
    }
    if (new_list)
        PyDict_Clear(new_key_counts);
    return new_list;
}

static PyObject *ask_for_sweep(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    caches_need_sweep = 1;
    return PyBool_FromLong(active_log && active_log->sweep_caches);
}

int add_cache_keys(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"watch_keys", watch_keys, METH_O, "(dict of a cache): note its new keys. At first, all of them count as new."},
        {"take_new_keys", take_new_keys, METH_NOARGS, "[(dict, its new keys that may hold an object)], since the last call."},
        {"ask_for_sweep", ask_for_sweep, METH_NOARGS, "Before the next transaction. True if a machine that sweeps is running one."},
        {NULL, NULL, 0, NULL},
    };
    watched = PySet_New(NULL);
    new_key_counts = PyDict_New();
    return watched && new_key_counts && PyModule_AddFunctions(module, functions) == 0;
}
