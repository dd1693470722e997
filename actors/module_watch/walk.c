/* Finds the containers and plain objects that some values lead to, and gives each its barrier; see module_watch.h.
 *
 * A module may hold a million rows, so this part is in C. walk.py takes modules, classes, functions and the objects of
 * libraries apart, and says once for each class what to do with its instances.
 */
#include "module_watch.h"

#include "graph.h"

/* Tuples up to this depth are entered at once, and need no entry. */
enum { TUPLE_DEPTH_MAX = 4 };

struct walk {
    struct module_watch *watch;
    size_t number;
    PyObject *waiting; /* a list of the objects whose parts are still to be visited */
    PyObject *others;  /* a list of the objects for Python */
    int depth;
};

struct mapped *watched_entry(const struct module_watch *watch, PyObject *object)
{
    struct mapped *entry = find_object(&watch->lasting, object, 0, NULL);
    if (!entry && watch->cached.count)
        entry = find_object(&watch->cached, object, 0, NULL);
    return entry && !(entry->number & IS_IGNORED) ? entry : NULL;
}

static int is_container_class(PyTypeObject *class) { return class == &PyList_Type || class == &PySet_Type || class == deque_type; }

/* Negative: an exception is set. */
static int plan_for(struct module_watch *watch, PyTypeObject *class)
{
    if (class == &PyDict_Type || class == &PyTuple_Type || class == &PyFrozenSet_Type || is_container_class(class))
        return ENTER;
    struct mapped *entry = find_object(&watch->plans, (PyObject *)class, 0, NULL);
    if (entry)
        return (int)entry->number;
    PyObject *new_plan = ask_watch(watch, "plan_for", PyTuple_Pack(1, class));
    if (!new_plan)
        return -1;
    int plan = PyLong_AsInt(new_plan);
    Py_DECREF(new_plan);
    if (plan < 0 || !(entry = map_object(&watch->plans, (PyObject *)class, 0, NULL)))
        return -1;
    entry->number = (size_t)plan;
    return plan;
}

/* A `visitproc`, which returns 0 to go on. */
static int visit(PyObject *value, void *context)
{
    struct walk *walk = context;
    struct module_watch *watch = walk->watch;
    if (kind_of(value))
        return 0;
    if (PyTuple_CheckExact(value) && walk->depth < TUPLE_DEPTH_MAX) {
        walk->depth++;
        int status = PyTuple_Type.tp_traverse(value, visit, walk);
        walk->depth--;
        return status;
    }
    int is_state = is_tracked(value) || is_actors(owner_number(value));
    int plan = is_state ? SKIP : plan_for(watch, unwatched_class_of(value));
    if (plan <= SKIP)
        return plan;
    if (find_object(&watch->lasting, value, 0, NULL) || find_object(&watch->cached, value, 0, NULL))
        return 0;
    struct mapped *entry = map_object(walk->number & IS_CACHED ? &watch->cached : &watch->lasting, value, 0, NULL);
    if (!entry)
        return -1;
    entry->number = walk->number;
    if (plan == ENTER_AND_MARK && watch->marks_constants)
        set_owner(value, CONSTANT);
    return PyList_Append(plan == ASK_PYTHON ? walk->others : walk->waiting, value);
}

static int enter(struct walk *walk, PyObject *value)
{
    PyTypeObject *class = unwatched_class_of(value);
    if (PyDict_Check(value))
        add_dict_barrier(value);
    else if (is_container_class(class))
        add_container_barrier(value);
    if (class->tp_dictoffset && visit(attributes_of(value), walk) < 0)
        return 0;
    return !class->tp_traverse || class->tp_traverse(value, visit, walk) == 0;
}

PyObject *watch_values(struct module_watch *watch, PyObject *values, size_t number)
{
    struct walk walk = {watch, number, PyList_New(0), PyList_New(0), 0};
    int done = walk.waiting && walk.others;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(values); at++)
        done = visit(PySequence_Fast_GET_ITEM(values, at), &walk) == 0;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(walk.waiting); at++)
        done = enter(&walk, PyList_GET_ITEM(walk.waiting, at));
    Py_XDECREF(walk.waiting);
    if (!done)
        Py_CLEAR(walk.others);
    return walk.others;
}

int mark_if_unique(struct module_watch *watch, PyObject *value)
{
    int plan = kind_of(value) || is_tracked(value) ? SKIP : plan_for(watch, unwatched_class_of(value));
    if (plan == ENTER_AND_MARK && !is_actors(owner_number(value)))
        set_owner(value, CONSTANT);
    return plan >= 0;
}

/* Cached results */

int watch_cached(struct module_watch *watch, PyObject *value, size_t number)
{
    if (kind_of(value))
        return 1;
    number &= ~(size_t)(IS_NAMESPACE | IS_CACHE | HAS_SAVED_CONTENT | HAS_SAVED_ORDER | IS_COMPARED);
    PyObject *new_values = PyTuple_Pack(1, value);
    PyObject *new_others = new_values ? watch_values(watch, new_values, number) : NULL;
    Py_XDECREF(new_values);
    if (!new_others)
        return 0;
    watch->has_chores |= watch->cached.count > watch->cached_max;
    PyObject *new_none = Py_SIZE(new_others) ? ask_watch(watch, "enter_all", Py_BuildValue("(On)", new_others, (Py_ssize_t)number)) : Py_NewRef(Py_None);
    Py_DECREF(new_others);
    Py_XDECREF(new_none);
    return new_none != NULL;
}

/* Whether a key holds no object of a handler. A result may refer to its key, and only a replica with a cold cache would
 * then watch that object. Negative: an exception is set. */
static int is_lasting_key(struct module_watch *watch, PyObject *key, int depth)
{
    if (kind_of(key) || PyType_Check(key) || find_object(&watch->lasting, key, 0, NULL))
        return 1;
    if (!PyTuple_Check(key)) {
        int plan = plan_for(watch, Py_TYPE(key));
        return plan < 0 ? -1 : plan == SKIP;
    }
    int result = depth < TUPLE_DEPTH_MAX;
    for (Py_ssize_t at = 0; result > 0 && at < Py_SIZE(key); at++)
        result = is_lasting_key(watch, PyTuple_GET_ITEM(key, at), depth + 1);
    return result;
}

/* A cache with a `maxsize` keeps each result in such a link, which the garbage collector does not see. */
struct cache_link {
    PyObject_HEAD
    struct cache_link *previous, *next;
    Py_hash_t hash;
    PyObject *key, *result;
};

static int is_cache_link(PyObject *entry)
{
    PyTypeObject *class = Py_TYPE(entry);
    return class->tp_basicsize == sizeof(struct cache_link) && strcmp(class->tp_name, "functools._lru_list_elem") == 0;
}

int forget_result(PyObject *dict, PyObject *key)
{
    PyObject *new_entry;
    int found = PyDict_Pop(dict, key, &new_entry);
    if (found > 0 && is_cache_link(new_entry) && Py_REFCNT(new_entry) == 2) { /* the other reference is that of the cache's ring */
        struct cache_link *link = (struct cache_link *)new_entry;
        link->previous->next = link->next;
        link->next->previous = link->previous;
        Py_DECREF(new_entry);
    }
    Py_XDECREF(new_entry);
    return found >= 0;
}

int watch_cache_entry(struct module_watch *watch, PyObject *key, PyObject *entry, size_t number)
{
    PyObject *result = is_cache_link(entry) ? ((struct cache_link *)entry)->result : entry;
    int is_lasting = kind_of(result) ? 0 : is_lasting_key(watch, key, 0);
    return is_lasting > 0 ? watch_cached(watch, result, number | IS_CACHED) : is_lasting == 0;
}
