/* Lets the results of `functools.cache`, `lru_cache` and `cached_property` outlast a section; see module_watch.h.
 *
 * A *section* is one run of the app's code, whose writes to the modules are undone when it ends. Undoing the writes of
 * caches too would make them useless, so their results stay. But one replica may then have a result that another lacks.
 *
 * A handler must not be able to tell whether its process has a result already. So:
 *
 * - A result is watched like the rest of the modules.
 * - The result of a function that has written to the modules is *fleeting*: it is forgotten when that write is undone.
 *   The function runs again in the next section, as it would on a replica that has restarted.
 * - The result of a function that may read a *listed* object is fleeting too (inputs.py). An object is listed if
 *   App(scratch=...) lets handlers change it.
 * - The result of a property stays out of its object's __dict__, from where a copy of the object would take it along.
 *
 * The file has three parts. "Results" watches what a cache stores, and decides what is fleeting. "Cached functions"
 * and "Cached properties" replace the entry points of the two kinds of cache. The `number` of a watched object
 * combines flags with the object's origin (module_watch.h). `kind_of` is true for an immutable scalar, which needs no
 * watching.
 */
#include "module_watch.h"

#include "graph.h"
#include "type_object.h"

static ternaryfunc original_cache_call;
static PyObject *original_property_get, *run_property;

/* Results */

/* Watch a cached value and its parts. They inherit the `number` of the cache's dict, apart from the flags that describe
 * only that dict. */
static int watch_cached(struct module_watch *watch, PyObject *value, size_t number)
{
    if (kind_of(value))
        return 1;
    number &= ~(size_t)(IS_NAMESPACE | IS_CACHE | HAS_SAVED_CONTENT | HAS_SAVED_ORDER | IS_COMPARED);
    PyObject *new_values = PyTuple_Pack(1, value);
    PyObject *new_for_python = new_values ? watch_values(watch, new_values, number) : NULL;
    Py_XDECREF(new_values);
    if (!new_for_python)
        return 0;
    /* The watch keeps results alive that their caches have dropped. Once it has too many, the section has to take its
     * slow steps, which rebuild the map of cached objects. */
    watch->has_chores |= watch->cached.count > watch->cached_max;
    /* `watch_values` has returned the objects that only Python can take apart. */
    PyObject *new_none;
    if (Py_SIZE(new_for_python))
        new_none = ask_watch(watch, "enter_all", Py_BuildValue("(On)", new_for_python, (Py_ssize_t)number));
    else
        new_none = Py_NewRef(Py_None);
    Py_DECREF(new_for_python);
    Py_XDECREF(new_none);
    return new_none != NULL;
}

/* Return whether a key is *lasting*, or -1 with an exception. A lasting key holds no object that a handler has made.
 *
 * Only the results for lasting keys are watched. A result may refer to its key, so watching any other result could put
 * a handler's object under the watch. That would happen only on a replica whose cache lacked the result, and replicas
 * would differ. */
static int is_lasting_key(struct module_watch *watch, PyObject *key, int depth)
{
    if (kind_of(key) || PyType_Check(key) || find_object(&watch->lasting, key, 0, NULL))
        return 1;
    if (!PyTuple_Check(key)) {
        int plan = plan_for(watch, Py_TYPE(key));
        return plan < 0 ? -1 : plan == SKIP; /* the watch ignores the instances of such a class */
    }
    int is_lasting = depth < TUPLE_DEPTH_MAX;
    for (Py_ssize_t at = 0; is_lasting > 0 && at < Py_SIZE(key); at++)
        is_lasting = is_lasting_key(watch, PyTuple_GET_ITEM(key, at), depth + 1);
    return is_lasting;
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
    /* A cache with a `maxsize` also keeps its links in a list, by their last use, and that list holds a reference. So a
     * link with two references, ours and the list's, has to be taken out of the list too. */
    if (found > 0 && is_cache_link(new_entry) && Py_REFCNT(new_entry) == 2) {
        struct cache_link *link = (struct cache_link *)new_entry;
        link->previous->next = link->next;
        link->next->previous = link->previous;
        Py_DECREF(new_entry);
    }
    Py_XDECREF(new_entry);
    return found >= 0;
}

/* Watch the result in one entry of a cache's dict, unless it is a scalar or its key is not lasting. Returns 0 with
 * an exception. */
static int watch_cache_entry(struct module_watch *watch, PyObject *key, PyObject *entry, size_t number)
{
    PyObject *result = is_cache_link(entry) ? ((struct cache_link *)entry)->result : entry;
    if (kind_of(result))
        return 1;
    int is_lasting = is_lasting_key(watch, key, 0);
    if (is_lasting < 0)
        return 0;
    return !is_lasting || watch_cached(watch, result, number | IS_CACHED);
}

/* Return whether a call may have read an object that App(scratch=...) lists, or -1 with an exception. */
static int may_read_listed(struct module_watch *watch, const struct cached_call *call)
{
    if (!watch->lists_objects)
        return 0;
    PyObject *new_arguments = PyTuple_Pack(3, call->function, call->arguments, call->names ? call->names : Py_None);
    PyObject *new_answer = ask_watch(watch, "may_read_listed", new_arguments);
    int answer = new_answer ? new_answer == Py_True : -1;
    Py_XDECREF(new_answer);
    return answer;
}

int note_result(struct module_watch *watch, PyObject *dict, PyObject *key, PyObject *entry, size_t number)
{
    /* `call` is NULL only if a sweep of the caches (cached_results.py) is putting an old result back. */
    const struct cached_call *call = watch->call;
    /* A result is fleeting if anything has changed since its function was called. The writes to an object without a
     * barrier are not counted, so any change to a listed one of those may be the function's.
     *
     * All later results of the section are then fleeting too. Their functions may have got the fleeting result from
     * its cache, and would have made the same write if that cache had been empty. */
    int has_written = call && watch->changes_count > call->changes_count;
    watch->has_fleeting |= has_written || has_changed_compared(watch, 1); /* 1 selects the listed objects */
    int is_fleeting = watch->has_fleeting;
    if (!is_fleeting && call)
        is_fleeting = may_read_listed(watch, call);
    if (is_fleeting < 0)
        return 0;
    return save_result(watch, dict, key, is_fleeting) && watch_cache_entry(watch, key, entry, number);
}

int watch_results(struct module_watch *watch, PyObject *dict)
{
    size_t number = watched_entry(watch, dict)->number;
    PyObject *key, *entry;
    for (Py_ssize_t at = 0; PyDict_Next(dict, &at, &key, &entry);)
        if (!watch_cache_entry(watch, key, entry, number))
            return 0;
    return 1;
}

/* Cached functions */

/* Replace the `tp_call` of all cached functions, to note the arguments and the count of changes when a call begins.
 * `note_result` needs both, but runs only at the end of the call, when the result enters the cache's dict.
 * `attentive_watch` is NULL if no watch cares about this thread's writes right now. */
static PyObject *call_cache(PyObject *cache, PyObject *arguments, PyObject *names)
{
    struct module_watch *watch = attentive_watch();
    if (!watch)
        return original_cache_call(cache, arguments, names);
    const struct cached_call *outer_call = watch->call, call = {cache, arguments, names, watch->changes_count};
    watch->call = &call;
    Py_INCREF(watch);
    PyObject *new_result = original_cache_call(cache, arguments, names);
    watch->call = outer_call;
    Py_DECREF(watch);
    return new_result;
}

/* Cached properties */

/* Make the dict `results` the cache for the properties of a watched object. Its keys are the addresses of the
 * properties. It is watched like the dict of a cached function, so each new result goes through `note_result`. */
static int keep_results(struct module_watch *watch, PyObject *object, PyObject *results)
{
    size_t origin = watched_entry(watch, object)->number >> ORIGIN_SHIFT;
    struct mapped *entry = map_object(&watch->cached, results, 0, NULL);
    if (!entry)
        return 0;
    entry->number = origin << ORIGIN_SHIFT | IS_CACHE | IS_CACHED;
    add_dict_barrier(results);
    if (!(entry = map_object(&watch->properties, object, 0, NULL)))
        return 0;
    Py_XSETREF(entry->value, Py_NewRef(results));
    return 1;
}

/* Return the dict of an object's cached properties, and create it if need be. The reference is borrowed from the
 * watch. */
static PyObject *results_of(struct module_watch *watch, PyObject *object)
{
    const struct mapped *entry = find_object(&watch->properties, object, 0, NULL);
    if (entry)
        return entry->value;
    PyObject *new_results = PyDict_New();
    int done = new_results && keep_results(watch, object, new_results);
    Py_XDECREF(new_results);
    return done ? new_results : NULL;
}

/* The watch has just forgotten all cached objects. Watch the results of properties again, but only for the objects that
 * are still watched. An object may itself be the result of a property. It then comes after that property's object in
 * the map, so one pass in order finds all that are still in use. */
int renew_properties(struct module_watch *watch)
{
    struct object_map former = watch->properties;
    watch->properties = (struct object_map){0};
    int done = 1;
    watch->is_busy++;
    for (size_t at = 0; done && at < former.count; at++) {
        const struct mapped *entry = &former.all[at];
        if (watched_entry(watch, entry->object))
            done = keep_results(watch, entry->object, entry->value) && watch_results(watch, entry->value);
    }
    free_objects(&former);
    watch->is_busy--;
    return done;
}

/* Return whether no handler may change an object's attributes. Only such an object keeps its cached properties across
 * sections. Those of any other object are undone with its changes. */
static int is_constant(const struct module_watch *watch, PyObject *object)
{
    if (!watched_entry(watch, object) || !Py_TYPE(object)->tp_dictoffset || PyType_Check(object))
        return 0;
    const struct mapped *attributes = watched_entry(watch, attributes_of(object));
    /* The `value` of a dict's entry is the set of its listed keys, if it has any. */
    return attributes && !(attributes->number & IS_LISTED) && !attributes->value;
}

/* Run a property, and add its result to `results`. The result never passes through the object's __dict__, since that
 * would disturb a loop over `vars(object)`, and only on a replica that lacks the result. */
static PyObject *compute_property(struct module_watch *watch, PyObject *property, PyObject *object, PyObject *results, PyObject *key)
{
    const struct cached_call *outer_call = watch->call, call = {property, object, NULL, watch->changes_count};
    watch->call = &call;
    PyObject *new_result = PyObject_CallFunctionObjArgs(run_property, property, object, NULL);
    if (new_result && PyDict_SetItem(results, key, new_result) < 0)
        Py_CLEAR(new_result);
    watch->call = outer_call;
    return new_result;
}

/* Replace `cached_property.__get__`. This is in C so that it adds no frame to the stack, which the checks of a
 * handler's calls inspect. */
static PyObject *get_property(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    struct module_watch *watch = attentive_watch();
    if (!watch || !watch->is_open || count < 2 || !is_constant(watch, arguments[1]))
        return PyObject_Vectorcall(original_property_get, arguments, (size_t)count, names);
    PyObject *property = arguments[0], *object = arguments[1], *new_result = NULL;
    PyObject *results = results_of(watch, object);
    PyObject *new_key = results ? PyLong_FromVoidPtr(property) : NULL;
    if (new_key && PyDict_GetItemRef(results, new_key, &new_result) == 0)
        new_result = compute_property(watch, property, object, results, new_key);
    Py_XDECREF(new_key);
    return new_result;
}

/* For Python */

static PyObject *intercept_caches(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    static PyMethodDef definition = {"__get__", (PyCFunction)(void (*)(void))get_property, METH_FASTCALL | METH_KEYWORDS, NULL};
    PyTypeObject *cache_class;
    PyObject *property_class;
    if (!PyArg_ParseTuple(arguments, "O!O!O", &PyType_Type, &cache_class, &PyType_Type, &property_class, &run_property))
        return NULL;
    Py_INCREF(run_property);
    if (!(original_property_get = PyObject_GetAttrString(property_class, "__get__")))
        return NULL;
    PyObject *new_function = PyCFunction_New(&definition, NULL);
    PyObject *new_method = new_function ? PyInstanceMethod_New(new_function) : NULL;
    int done = new_method && PyObject_SetAttrString(property_class, "__get__", new_method) == 0;
    Py_XDECREF(new_function);
    Py_XDECREF(new_method);
    if (!done)
        return NULL;
    original_cache_call = cache_class->tp_call;
    cache_class->tp_call = call_cache;
    return redirect_special_method(cache_class, "__call__", (void *)call_cache) ? Py_NewRef(Py_None) : NULL;
}

int add_cache_hooks(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"intercept_caches", intercept_caches, METH_VARARGS, "(class of cached functions, cached_property, function that runs one): call it once."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
