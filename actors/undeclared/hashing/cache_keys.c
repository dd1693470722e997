/* Tells cached_results.py which keys the app's caches have gained, so that it can drop the results for mutable
 * objects.
 *
 *     @cache
 *     def total(order): ...  # The result is stale once the order has changed.
 *
 * cached_results.py drops such results in a *sweep* before the next transaction. Reading every cache each time would
 * be slow. So a dict watcher looks at each key as it is added. A key is *suspect* if it may hold an object that can
 * change, and only a suspect key asks for a sweep. Most commands add none.
 *
 * A dict keeps its keys in the order of insertion, so a count for each dict is enough to find the new keys again.
 *
 * A mutable object in an actor's state has an *owner*, a number that stands for that actor (owners.h). `is_actors`
 * tells whether a number is some actor's. `kind_of` is nonzero for a plain value, such as an int or a str.
 *
 * Nothing here runs Python code, so no other thread can change a cache meanwhile.
 */
#include "graph.h"

/* A key that is nested more deeply is left to Python. */
enum { KEY_DEPTH_MAX = 8 };

int caches_need_sweep;
/* The id of the dict watcher, or -1 until a cache is watched. */
static int watcher = -1;
static PyObject *watched; /* a set of the addresses of dicts */
/* Maps the address of a watched dict to the number of keys that it has gained since the last sweep, counting from
 * the first suspect one. */
static PyObject *new_key_counts;
/* cached_results.py lists the classes that it has judged in these two dicts, by address. */
static PyObject *fixed_classes;       /* an instance changes only if one of its parts does */
static PyObject *owned_state_classes; /* an instance is state only if it has an owner */

/* The context of `is_suspect_part`. */
struct key_walk {
    PyObject *whole; /* the value whose parts are being visited; NULL for the key itself */
    int depth;
    /* whether new objects have their owners yet, which they get at the end of a transaction or a restore */
    int knows_owners;
};

/* Return an address as a new int. A dict watcher cannot report a failure, and a missed key would let replicas
 * differ, so a lack of memory ends the process. */
static PyObject *address_of(void *object)
{
    PyObject *new_address = PyLong_FromVoidPtr(object);
    if (!new_address)
        Py_FatalError("no memory to note the key of a cache");
    return new_address;
}

static int is_listed(PyTypeObject *class, PyObject *classes)
{
    PyObject *new_address = address_of(class);
    int is_there = PyDict_Contains(classes, new_address) > 0;
    Py_DECREF(new_address);
    return is_there;
}

static int is_attributes_of(PyObject *whole, PyObject *part)
{
    return PyDict_Check(part) && whole && Py_TYPE(whole)->tp_dictoffset && part == attributes_of(whole);
}

/* Return whether a key, or a part of one, may be or hold mutable state. In doubt it says yes, and Python decides.
 * This is a `visitproc`. */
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
    caches_need_sweep = 1;
    PyObject *new_count = PyLong_FromSsize_t(count);
    if (!new_count)
        return 0;
    int status = PyDict_SetItem(new_key_counts, address, new_count);
    Py_DECREF(new_count);
    return status == 0;
}

/* Count a key that the dict at this address is gaining, if this key or an earlier one is suspect. */
static int count_key(PyObject *address, PyObject *key)
{
    PyObject *count = PyDict_GetItem(new_key_counts, address);
    if (count)
        return set_count(address, PyLong_AsSsize_t(count) + 1);
    if (is_suspect_when_added(key))
        return set_count(address, 1);
    return 1;
}

static int forget_dict(PyObject *address)
{
    if (PySet_Discard(watched, address) < 0)
        return 0;
    return PyDict_Pop(new_key_counts, address, NULL) >= 0;
}

static int on_cache_event(PyDict_WatchEvent event, PyObject *dict, PyObject *key, PyObject *Py_UNUSED(value))
{
    if (event != PyDict_EVENT_ADDED && event != PyDict_EVENT_DEALLOCATED)
        return 0;
    PyObject *raised = PyErr_GetRaisedException(); /* a dict may be freed while an exception is on its way */
    PyObject *new_address = address_of(dict);
    int done = event == PyDict_EVENT_ADDED ? count_key(new_address, key) : forget_dict(new_address);
    if (!done)
        Py_FatalError("no memory to note the key of a cache");
    Py_DECREF(new_address);
    PyErr_SetRaisedException(raised);
    return 0;
}

/* Watch a cache's dict, unless it is watched already. The keys that it has by now count as new. */
static int start_watching(PyObject *address, PyObject *entries)
{
    int is_watched = PySet_Contains(watched, address);
    if (is_watched)
        return is_watched > 0;
    if (watcher < 0)
        watcher = PyDict_AddWatcher(on_cache_event);
    if (watcher < 0)
        return 0;
    if (PyDict_Watch(watcher, entries) < 0)
        return 0;
    if (PySet_Add(watched, address) < 0)
        return 0;
    return PyDict_GET_SIZE(entries) ? set_count(address, PyDict_GET_SIZE(entries)) : 1;
}

static PyObject *watch_keys(PyObject *Py_UNUSED(module), PyObject *entries)
{
    if (!PyDict_Check(entries))
        return PyErr_Format(PyExc_TypeError, "it takes a dict");
    PyObject *new_address = address_of(entries);
    int done = start_watching(new_address, entries);
    Py_DECREF(new_address);
    return done ? Py_NewRef(Py_None) : NULL;
}

/* Return a new list of the suspect keys among a dict's last `count`. */
static PyObject *newest_suspects(PyObject *entries, Py_ssize_t count)
{
    /* A subclass's own method might run Python code, or give another order. */
    PyObject *new_iterator = PyObject_CallMethod((PyObject *)&PyDict_Type, "__reversed__", "O", entries);
    if (!new_iterator)
        return NULL;
    PyObject *new_keys = PyList_New(0);
    for (Py_ssize_t left = Py_MIN(count, PyDict_GET_SIZE(entries)); new_keys && left; left--) {
        PyObject *new_key = PyIter_Next(new_iterator);
        int done = new_key != NULL;
        if (done && is_suspect_at_sweep(new_key))
            done = PyList_Append(new_keys, new_key) == 0;
        Py_XDECREF(new_key);
        if (!done)
            Py_CLEAR(new_keys);
    }
    Py_DECREF(new_iterator);
    return new_keys;
}

/* Append the pair of a dict and its new suspect keys to a list, if there are any. */
static int append_suspects(PyObject *list, PyObject *entries, Py_ssize_t count)
{
    PyObject *new_keys = newest_suspects(entries, count);
    if (!new_keys)
        return 0;
    if (!PyList_GET_SIZE(new_keys)) {
        Py_DECREF(new_keys);
        return 1;
    }
    PyObject *new_pair = Py_BuildValue("ON", entries, new_keys);
    if (!new_pair)
        return 0;
    int status = PyList_Append(list, new_pair);
    Py_DECREF(new_pair);
    return status == 0;
}

static PyObject *take_new_keys(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    PyObject *new_list = PyList_New(0), *address, *count;
    for (Py_ssize_t at = 0; new_list && PyDict_Next(new_key_counts, &at, &address, &count);)
        if (!append_suspects(new_list, PyLong_AsVoidPtr(address), PyLong_AsSsize_t(count)))
            Py_CLEAR(new_list);
    if (new_list)
        PyDict_Clear(new_key_counts);
    return new_list;
}

/* Have the caches swept before the next transaction. Returns True if a transaction is running now, and its cluster
 * version is one that sweeps caches. */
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
        {"ask_for_sweep", ask_for_sweep, METH_NOARGS, "Sweep before the next transaction. True inside one whose rules sweep."},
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
