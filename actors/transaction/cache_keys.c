/* Tells cached_results.py which *suspect* keys the caches have gained: those that may hold an object which can change.
 * So a sweep need not ask each cache, and most commands need no sweep.
 *
 * Nothing here runs Python code, so no other thread can change a cache meanwhile. */
#include "graph.h"

/* A key that is nested more deeply is left to Python. */
enum { KEY_DEPTH_MAX = 8 };

int caches_need_sweep;
static int watcher = -1;
static PyObject *watched; /* a set of the addresses of dicts */
/* By such an address: how many keys the dict has gained since the last sweep, starting with the first suspect one. */
static PyObject *new_key_counts;
/* cached_results.py lists the classes that it has judged in these dicts, by address. */
static PyObject *fixed_classes, *owned_state_classes;

struct key_walk {
    PyObject *whole; /* whose parts it visits; NULL for the key itself */
    int depth;
    int knows_owners; /* a new object gets its owner only at the end of a transaction or a restore */
};

static int is_listed(PyTypeObject *class, PyObject *classes)
{
    PyObject *new_address = PyLong_FromVoidPtr(class);
    if (!new_address)
        Py_FatalError("no memory to judge the key of a cache");
    int is_there = PyDict_Contains(classes, new_address) > 0;
    Py_DECREF(new_address);
    return is_there;
}

static int is_attributes_of(PyObject *whole, PyObject *part)
{
    return PyDict_Check(part) && whole && Py_TYPE(whole)->tp_dictoffset && part == attributes_of(whole);
}

static int is_suspect_part(PyObject *part, void *key_walk)
{
    const struct key_walk *walk = key_walk;
    PyTypeObject *class = Py_TYPE(part);
    /* A typed cache adds classes to a key, and a bare `object` precedes the keyword arguments. */
    if (kind_of(part) || PyType_Check(part) || class == &PyBaseObject_Type)
        return 0;
    if (class != &PyTuple_Type && is_listed(class, owned_state_classes))
        return PyType_IS_GC(class) && (!walk->knows_owners || is_actors(owner_number(part)));
    int is_fixed = class == &PyTuple_Type || is_attributes_of(walk->whole, part) || is_listed(class, fixed_classes);
    if (!is_fixed || !PyType_IS_GC(class) || walk->depth == KEY_DEPTH_MAX)
        return 1;
    struct key_walk inner = {part, walk->depth + 1, walk->knows_owners};
    return class->tp_traverse(part, is_suspect_part, &inner);
}

static int is_suspect_when_added(PyObject *key) { return is_suspect_part(key, &(struct key_walk){.knows_owners = 0}); }
static int is_suspect_at_sweep(PyObject *key) { return is_suspect_part(key, &(struct key_walk){.knows_owners = 1}); }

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
    return !is_suspect_when_added(key) || set_count(address, 1);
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

/* The suspect ones among the last `count` keys. */
static PyObject *newest_keys(PyObject *entries, Py_ssize_t count)
{
    PyObject *new_keys = PyList_New(0);
    PyObject *new_iterator = new_keys ? PyObject_CallMethod((PyObject *)&PyDict_Type, "__reversed__", "O", entries) : NULL;
    int done = new_iterator != NULL;
    for (Py_ssize_t left = Py_MIN(count, PyDict_GET_SIZE(entries)); done && left; left--) {
        PyObject *new_key = PyIter_Next(new_iterator);
        done = new_key && (!is_suspect_at_sweep(new_key) || PyList_Append(new_keys, new_key) == 0);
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
        {"take_new_keys", take_new_keys, METH_NOARGS, "[(dict, its new suspect keys)], since the last call."},
        {"ask_for_sweep", ask_for_sweep, METH_NOARGS, "Before the next transaction. True if a machine that sweeps is running one."},
        {NULL, NULL, 0, NULL},
    };
    watched = PySet_New(NULL);
    new_key_counts = PyDict_New();
    fixed_classes = PyDict_New();
    owned_state_classes = PyDict_New();
    if (!watched || !new_key_counts || !fixed_classes || !owned_state_classes)
        return 0;
    if (PyModule_AddObjectRef(module, "fixed_classes", fixed_classes) < 0)
        return 0;
    if (PyModule_AddObjectRef(module, "owned_state_classes", owned_state_classes) < 0)
        return 0;
    return PyModule_AddFunctions(module, functions) == 0;
}
