/* Finds the containers and plain objects that some values lead to, and gives each its barrier; see module_watch.h.
 *
 * A *barrier* reports the writes to an object, so that a handler's changes to the app's modules can be undone.
 *
 * The walk is breadth-first. `visit` gives a new object its entry in the watch and queues it, and `enter` later adds
 * its barrier and visits its parts. The parts are those that the garbage collector sees, so none of the app's code
 * runs. The walk stops at objects of the state, which have their own undo log.
 *
 * A module may hold a million rows, so this part is in C. walk.py takes modules, classes, functions and the objects
 * of libraries apart. It also says once for each class what to do with its instances, which is the class's *plan*.
 *
 * The watch has its entries in two maps: `lasting` for the objects that the modules hold, and `cached` for those that
 * only a cached result holds. `kind_of` is true for an immutable scalar, which needs no watching.
 */
#include "module_watch.h"

#include "graph.h"

uint8_t may_be_watched_class[FILTER_BYTES];

/* One call of `watch_values`. */
struct walk {
    struct module_watch *watch;
    size_t number; /* the flags and the origin that each new entry gets (enum watch_flags) */
    PyObject *waiting; /* a list of the objects whose parts are still to be visited */
    PyObject *for_python; /* a list of the objects that walk.py has to take apart */
    int depth; /* the number of tuples that `visit` is inside of */
};

struct mapped *watched_entry(const struct module_watch *watch, PyObject *object)
{
    struct mapped *entry = find_object(&watch->lasting, object, 0, NULL);
    if (!entry && watch->cached.count)
        entry = find_object(&watch->cached, object, 0, NULL);
    return entry && !(entry->number & IS_IGNORED) ? entry : NULL;
}

static int is_container_class(PyTypeObject *class) { return class == &PyList_Type || class == &PySet_Type || class == deque_type; }

int plan_for(struct module_watch *watch, PyTypeObject *class)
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

/* Give an object its entry and queue it, unless it needs no watching or has an entry already. This is a `visitproc`,
 * so it returns 0 to go on, and -1 with an exception set. */
static int visit(PyObject *value, void *context)
{
    struct walk *walk = context;
    struct module_watch *watch = walk->watch;
    if (kind_of(value))
        return 0;
    /* A tuple cannot change, so it needs no entry. Only a deeply nested one is queued, to bound the recursion. */
    if (PyTuple_CheckExact(value) && walk->depth < TUPLE_DEPTH_MAX) {
        walk->depth++;
        int status = PyTuple_Type.tp_traverse(value, visit, walk);
        walk->depth--;
        return status;
    }
    /* The state consists of containers whose writes the undo log tracks, and of objects that an actor owns. */
    int is_state = is_tracked(value) || is_actors(owner_number(value));
    int plan = is_state ? SKIP : plan_for(watch, unwatched_class_of(value));
    if (plan <= SKIP) /* SKIP is 0, and an error is -1 */
        return plan;
    if (find_object(&watch->lasting, value, 0, NULL) || find_object(&watch->cached, value, 0, NULL))
        return 0;
    struct object_map *entries = walk->number & IS_CACHED ? &watch->cached : &watch->lasting;
    struct mapped *entry = map_object(entries, value, 0, NULL);
    if (!entry)
        return -1;
    entry->number = walk->number;
    /* A write to an instance of a Python class tests these two filters before it looks for an entry. */
    if (PyType_HasFeature(Py_TYPE(value), Py_TPFLAGS_HEAPTYPE))
        may_be_watched[filter_index(value)] = may_be_watched_class[filter_index(Py_TYPE(value))] = 1;
    if (plan == ENTER_AND_MARK && watch->marks_constants)
        set_owner(value, CONSTANT); /* an actor then stores the object by its name, and never a copy */
    return PyList_Append(plan == ASK_PYTHON ? walk->for_python : walk->waiting, value);
}

/* Give an object its barrier, and visit its parts. Unlike `visit`, this returns 0 with an exception set. */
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
    int done = walk.waiting && walk.for_python;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(values); at++)
        done = visit(PySequence_Fast_GET_ITEM(values, at), &walk) == 0;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(walk.waiting); at++)
        done = enter(&walk, PyList_GET_ITEM(walk.waiting, at));
    Py_XDECREF(walk.waiting);
    if (!done)
        Py_CLEAR(walk.for_python);
    return walk.for_python;
}

int mark_if_unique(struct module_watch *watch, PyObject *value)
{
    int plan = kind_of(value) || is_tracked(value) ? SKIP : plan_for(watch, unwatched_class_of(value));
    if (plan == ENTER_AND_MARK && !is_actors(owner_number(value)))
        set_owner(value, CONSTANT);
    return plan >= 0;
}
