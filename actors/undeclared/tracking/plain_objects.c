/* Logs the writes to undeclared objects, and visits the parts of any stored value. graph.h gives the overview.
 *
 *     player.gold += 1
 *     vars(player)["gold"] += 1
 *
 * Player is the app's own plain class, and a failed command must undo both of these writes. Both end in the object's
 * __dict__. So the __dict__ of each stored object has a dict watcher, which Python calls before each change, by
 * whatever route it comes. The class needs no descriptors, and its instances outside of the state cost nothing.
 *
 * Two assignments bypass the __dict__, and are logged separately here: `player.__dict__ = ...`, and
 * `player.__class__ = ...`, which Python reports to an audit hook.
 *
 * Invariant: the __dict__ of every undeclared object in the state is watched, and has its actor's owner number.
 *
 * An *undeclared* value is one whose type no field declares. An *owner number* says which actor holds an object, and is
 * CONSTANT for an object that a module holds. A *shape* describes a type, and a *location* is a field, an item or a
 * key. A location has a shape too, which says what it may hold, and a parameter called `location` is that shape. A
 * *stand-in* is an instance of one of leftfold's classes that is stored instead of a value that cannot be tracked, such
 * as a closure.
 *
 * The first half of the file has the helpers that all C for graphs uses:
 *
 * - Shapes: `undeclared_shape_of` finds the shape of an undeclared value.
 * - Stand-ins: which values need one, and how it is made.
 * - Rules: whether the cluster version allows the kinds of values that became storable later.
 * - Objects: an object's __dict__, a defaultdict's factory, and a set's members.
 * - Parts: `visit_parts_of` calls a function for each value directly inside another.
 *
 * The second half logs the writes: first by the watcher, and then the assignments to __dict__ and to __class__.
 */
#include "graph.h"

#include "module_watch.h"
#include "transaction.h"

/* The id of the dict watcher, or -1 before `prepare_graphs`. */
static int watcher = -1;
static PyObject *order_members; /* lists a set's members in their replicated order (codec/member_order.py) */

/* Shapes */

PyObject *bound_object(PyObject *method)
{
    if (PyMethod_Check(method))
        return PyMethod_GET_SELF(method);
    PyObject *object = PyCFunction_Check(method) ? PyCFunction_GET_SELF(method) : NULL;
    return object && !PyModule_Check(object) ? object : NULL;
}

/* Return the shape of an undeclared class, borrowed from `shapes`, or NULL if the class has none. An exception is
 * cleared: a value without a shape goes on to be checked in Python, which raises the exception again. */
static struct shape *look_up_shape(PyObject *shapes, PyTypeObject *class)
{
    PyObject *shape = PyObject_GetItem(shapes, (PyObject *)class);
    if (!shape) {
        PyErr_Clear();
        return NULL;
    }
    Py_DECREF(shape);
    return shape == Py_None ? NULL : (struct shape *)shape;
}

int is_closure(PyObject *value)
{
    if (!PyFunction_Check(value) || is_kept_by_module(value) || owner_of_function(value))
        return 0;
    PyObject *defaults = PyFunction_GET_DEFAULTS(value), *keywords = PyFunction_GET_KW_DEFAULTS(value);
    return PyFunction_GET_CLOSURE(value) || (defaults && Py_SIZE(defaults)) || (keywords && PyDict_GET_SIZE(keywords));
}

/* Return the shape of a value in an undeclared location, borrowed. Returns NULL, without an exception, in these cases:
 *
 * - A module keeps the value, so it is stored by name.
 * - The value is a closure, which first has to be replaced by its stand-in.
 * - The value's class has no shape.
 * - The value has the class of a method, but is bound to no object, like the built-in function `len`.
 *
 * A container whose writes are logged has a subclass of leftfold's, so the lookup uses its original class. */
struct shape *undeclared_shape_of(const struct shape *location, PyObject *value)
{
    if (is_kept_by_module(value) || is_closure(value))
        return NULL;
    PyTypeObject *class = is_tracked(value) ? shape_of(value)->type : unwatched_class_of(value);
    struct cached_shape *cached = &location->undeclared_cache[(uintptr_t)class % UNDECLARED_CACHE_SIZE];
    if (cached->type != class) {
        struct shape *shape = look_up_shape(location->undeclared_shapes, class);
        if (!shape)
            return NULL;
        *cached = (struct cached_shape){class, shape};
    }
    return cached->shape->kind == METHOD && !bound_object(value) ? NULL : cached->shape;
}

/* Stand-ins */

static PyObject *stand_ins; /* maps a class to the class that stands in for it */

int has_stand_in(PyObject *value)
{
    if (!stand_ins)
        return 0;
    /* All functions have one class, but only a closure needs a stand-in. */
    if (PyFunction_Check(value))
        return is_closure(value);
    return PyDict_GetItem(stand_ins, (PyObject *)Py_TYPE(value)) && owner_number(value) != CONSTANT;
}

PyObject *new_stand_in(PyObject *value) { return PyObject_CallOneArg(PyDict_GetItem(stand_ins, (PyObject *)Py_TYPE(value)), value); }

static PyObject *set_stand_ins(PyObject *Py_UNUSED(module), PyObject *by_class)
{
    if (!PyDict_Check(by_class))
        return PyErr_Format(PyExc_TypeError, "it takes a dict");
    Py_XSETREF(stand_ins, Py_NewRef(by_class));
    Py_RETURN_NONE;
}

/* Rules */

static PyObject *running_entry; /* RUNNING_ENTRY of protocol/entry_rules.py */

/* Return whether the running entry has the rule `more_kinds_stored`. That rule has made further values storable, such
 * as locks, paths and an object's __dict__. A log that was written without the rule must replay without it. */
int stores_more_kinds(void)
{
    PyObject *new_rules = running_entry ? PyObject_GetAttrString(running_entry, "rules") : NULL;
    PyObject *new_answer = new_rules ? PyObject_GetAttrString(new_rules, "more_kinds_stored") : NULL;
    if (running_entry && !new_answer)
        Py_FatalError("the rules of the running entry cannot be read");
    int answer = new_answer == Py_True;
    Py_XDECREF(new_answer);
    Py_XDECREF(new_rules);
    return answer;
}

static PyObject *follow_rules_of(PyObject *Py_UNUSED(module), PyObject *entry)
{
    Py_XSETREF(running_entry, Py_NewRef(entry));
    Py_RETURN_NONE;
}

static PyObject *is_closure_from_python(PyObject *Py_UNUSED(module), PyObject *value) { return PyBool_FromLong(is_closure(value)); }

/* Objects */

PyObject *attributes_of(PyObject *object)
{
    PyObject *new_dict = PyObject_GenericGetDict(object, NULL);
    if (!new_dict)
        Py_FatalError("no memory for the attributes of an object");
    Py_DECREF(new_dict);
    return new_dict;
}

/* Return the factory of a defaultdict, borrowed, if a walk has to visit it. Returns NULL if there is none, or if it is
 * a class or a method of a class, since those hold no state. */
PyObject *factory_of(PyObject *dict)
{
    PyObject *factory;
    if (PyObject_GetOptionalAttrString(dict, "default_factory", &factory) < 0)
        Py_FatalError("no memory to read the factory of a defaultdict");
    Py_XDECREF(factory); /* the dict holds it */
    if (!factory || factory == Py_None)
        return NULL;
    PyObject *object = bound_object(factory);
    return PyType_Check(object ? object : factory) ? NULL : factory;
}

PyObject *new_empty(PyTypeObject *class)
{
    if (PyType_IsSubtype(class, &PyDict_Type))
        return PyDict_Type.tp_new(class, Py_GetConstantBorrowed(Py_CONSTANT_EMPTY_TUPLE), NULL);
    return PyType_GenericAlloc(class, 0);
}

PyObject *ordered_members(PyObject *set)
{
    if (is_tracked(set) && shape_of(set)->traits & IS_UNDECLARED)
        return PySequence_List(set);
    return PySet_GET_SIZE(set) ? PyObject_CallOneArg(order_members, set) : PyList_New(0);
}

/* Parts */

/* Visit a part, unless it is NULL. This holds a reference meanwhile, since the visit may run code of the app that
 * drops the part. */
static int visit_held(part_visitor visit, void *context, const struct shape *location, PyObject *part, const struct part *field)
{
    if (!part)
        return 1;
    Py_INCREF(part);
    int done = visit(context, location, part, field);
    Py_DECREF(part);
    return done;
}

static int visit_entries(const struct shape *shape, PyObject *dict, part_visitor visit, void *context)
{
    PyObject *key, *value;
    int done = 1;
    for (Py_ssize_t at = 0; done && PyDict_Next(dict, &at, &key, &value);) {
        const struct shape *location = value_location(shape, key);
        Py_INCREF(value);
        done = visit_held(visit, context, shape->parts[0].shape, key, NULL) && visit(context, location, value, NULL);
        Py_DECREF(value);
    }
    return done;
}

static int visit_object(const struct shape *shape, PyObject *object, part_visitor visit, void *context)
{
    for (const struct part *field = shape->parts; field < shape->parts + shape->count; field++)
        if (!visit_held(visit, context, field->shape, get_field(object, field), field))
            return 0;
    if (shape->traits & HAS_ATTRIBUTES && !visit_entries(shape->undeclared_dict, attributes_of(object), visit, context))
        return 0;
    return !(shape->traits & HAS_ENTRIES) || visit_entries(shape->undeclared_dict, object, visit, context);
}

/* Visit the values of a Table. Its keys, and the values that it packs into rows, are scalars and need no visit. */
static int visit_table(const struct shape *shape, PyObject *table, part_visitor visit, void *context)
{
    const struct hash_table *items = items_of(table);
    for (uint32_t at = items->first; at < items->end; at++)
        if (!visit_held(visit, context, shape->parts[1].shape, object_in(items->records[at].value), NULL))
            return 0;
    return 1;
}

static int visit_items(const struct shape *shape, PyObject *container, part_visitor visit, void *context)
{
    PyObject *new_items;
    if (PyList_Check(container) || PyTuple_Check(container))
        new_items = Py_NewRef(container);
    else
        new_items = PyAnySet_Check(container) ? ordered_members(container) : PySequence_List(container);
    int done = new_items != NULL;
    /* A tuple of fixed length has a location for each position. In any other container, all items share one. */
    int has_positions = shape->kind == TUPLE;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(new_items); at++) {
        if (has_positions && at >= shape->count)
            break;
        const struct shape *location = shape->parts[has_positions ? at : 0].shape;
        done = visit_held(visit, context, location, PySequence_Fast_GET_ITEM(new_items, at), NULL);
    }
    Py_XDECREF(new_items);
    return done;
}

/* Call `visit` for each value directly inside this one, until a call returns 0. In the shape of a mapping, `parts[0]`
 * is the location of the keys, and `parts[1]` that of the values. */
int visit_parts_of(const struct shape *shape, PyObject *value, part_visitor visit, void *context)
{
    switch (shape->kind) {
    case LEAF:
        return 1;
    case OBJECT:
        return visit_object(shape, value, visit, context);
    case METHOD:
        return visit_held(visit, context, shape->parts[0].shape, bound_object(value), NULL);
    case DICT:
        if (shape->traits & HAS_FACTORY && !visit_held(visit, context, shape->parts[1].shape, factory_of(value), NULL))
            return 0;
        return visit_entries(shape, value, visit, context);
    case TABLE:
        return visit_table(shape, value, visit, context);
    default:
        return visit_items(shape, value, visit, context);
    }
}

/* The watcher */

/* Log a change to a watched dict. A watcher cannot refuse a write, so it logs one even beyond the limit of changes,
 * and the commit fails afterwards. */
static int on_dict_event(PyDict_WatchEvent event, PyObject *dict, PyObject *key, PyObject *value)
{
    if (event == PyDict_EVENT_DEALLOCATED) {
        forget_key_order(dict);
        forget_object(dict);
        return 0;
    }
    if (event == PyDict_EVENT_DELETED)
        note_key_deletion(dict);
    struct undo_log *log = active_log;
    /* Nothing is logged outside of a transaction, in an app without undeclared values, or for a constant's dict that
     * belongs to the modules. */
    if (!log || !log->undeclared_dict || (owner_number(dict) == CONSTANT && is_of_modules(dict)))
        return 0;
    log->is_unlimited++;
    int done = log_dict_event(log, event, dict, key, value);
    log->is_unlimited--;
    if (!done)
        Py_FatalError("a write to a stored object could not be logged");
    return 0;
}

/* The garbage collector breaks a dropped cycle by emptying its dicts, which the watcher would log as a write. So the
 * `tp_clear` slots of dict and OrderedDict are replaced by functions that end the watch first. These are the
 * original slots. */
static inquiry plain_dict_clear, plain_ordered_clear;

static void unwatch_garbage(PyObject *dict)
{
    if (owner_number(dict))
        PyDict_Unwatch(watcher, dict);
    forget_key_order(dict);
    forget_object(dict);
}

static int clear_garbage(PyObject *dict)
{
    unwatch_garbage(dict);
    return plain_dict_clear(dict);
}

static int clear_ordered_garbage(PyObject *dict)
{
    unwatch_garbage(dict);
    return plain_ordered_clear(dict);
}

void watch_dict(PyObject *dict, owner_id owner)
{
    if (owner) {
        set_owner(dict, owner);
        PyDict_Watch(watcher, dict);
    } else {
        forget_key_order(dict);
        forget_object(dict);
        PyDict_Unwatch(watcher, dict);
    }
}

/* Assignments to __dict__ */

/* The next three functions are the steps of this kind of change. `change->owner` is the object, and `change->old`
 * its former __dict__. */
static int undo_replaced_attributes(struct change *change) { return PyObject_GenericSetDict(change->owner, change->old, NULL) == 0; }

static int check_replaced_attributes(struct check *check, struct change *change)
{
    const struct shape *shape = class_shape(check->log, Py_TYPE(change->owner));
    if (!shape || !is_actors(owner_number(change->owner)))
        return 1;
    return check->conflict_search ? search_inside(check->conflict_search, shape, change->owner) : check_object(check, shape, change->owner, 0);
}

static int adopt_replaced_attributes(struct undo_log *log, struct change *change)
{
    const struct shape *shape = class_shape(log, Py_TYPE(change->owner));
    return !shape || adopt_attributes(shape, change->owner, 0);
}

/* Log and make the assignment `object.__dict__ = dict`. */
int replace_attributes(struct undo_log *log, PyObject *object, PyObject *dict)
{
    static const struct change_kind replaced = {undo_replaced_attributes, check_replaced_attributes, adopt_replaced_attributes, NULL};
    if (dict == attributes_of(object))
        return 1;
    if (!dict || !PyDict_CheckExact(dict) || owner_number(dict)) {
        PyErr_Format(PyExc_TypeError, "a stored %s needs a __dict__ of its own: assign a copy", Py_TYPE(object)->tp_name);
        return 0;
    }
    /* The new dict joins the actor only in the commit, but the writes to it have to be logged from now on. */
    if (!watch_provisionally(log, dict))
        return 0;
    struct change *change = log_change(log, &replaced, object);
    if (!change)
        return 0;
    change->old = Py_NewRef(attributes_of(object));
    change->is_pending = 1;
    return PyObject_GenericSetDict(object, dict, NULL) == 0;
}

/* Assignments to __class__ */

static int undo_replaced_class(struct change *change)
{
    set_class(change->owner, (PyTypeObject *)change->old);
    return 1;
}

/* Log that an object is about to get another class, if the object may be a part of the state. */
static int log_class(struct undo_log *log, PyObject *object, PyTypeObject *class)
{
    static const struct change_kind class_replaced = {.undo = undo_replaced_class};
    if (!log->keeps_graphs) /* the cluster version is from before graphs */
        return 1;
    /* The records of a tree have no owner number, so any instance of a declared class may be stored. */
    int may_be_stored = owner_number(object) || PyDict_GetItem(log->classes, (PyObject *)Py_TYPE(object));
    if (!may_be_stored)
        return 1;
    if (PyDict_GetItem(active_transaction()->actors_numbers, (PyObject *)Py_TYPE(object))) {
        PyErr_SetString(PyExc_TypeError, "an actor cannot change its class: keep its stage in a field");
        return 0;
    }
    if (log->undeclared_dict) { /* Making the new class's shape also makes writes to its slots logged. */
        PyObject *new_shape = PyObject_GetItem(log->undeclared_dict->parts[0].shape->undeclared_shapes, (PyObject *)class);
        if (!new_shape)
            return 0;
        Py_DECREF(new_shape);
    }
    struct change *change = log_change(log, &class_replaced, object);
    if (!change)
        return 0;
    change->old = Py_NewRef(Py_TYPE(object));
    log->has_new_class = 1;
    return 1;
}

/* The audit hook. It sees each call of `id()`, and each assignment to an object's `__class__` or to a function's
 * code or defaults. Returns 0, or -1 with an exception, which prevents the operation. */
static int on_audit_event(const char *event, PyObject *arguments, void *Py_UNUSED(unused))
{
    if (strcmp(event, "builtins.id") == 0) /* its argument is the address, and the caller holds the object */
        return check_use_of_id(PyLong_AsVoidPtr(PyTuple_GET_ITEM(arguments, 0))) ? 0 : -1;
    if (strcmp(event, "object.__setattr__") != 0 || PyTuple_GET_SIZE(arguments) != 3)
        return 0;
    PyObject *object = PyTuple_GET_ITEM(arguments, 0), *name = PyTuple_GET_ITEM(arguments, 1), *class = PyTuple_GET_ITEM(arguments, 2);
    if (PyFunction_Check(object))
        return check_function_write(object, name) && before_function_write(object, name) ? 0 : -1;
    if (!PyType_Check(class) || !PyUnicode_Check(name) || !PyUnicode_EqualToUTF8(name, "__class__"))
        return 0;
    /* Python refuses the assignment unless both classes free their instances by the same function, and owners.c may
     * have replaced that function in one of them. */
    free_alike(Py_TYPE(object), (PyTypeObject *)class);
    return !active_log || log_class(active_log, object, (PyTypeObject *)class) ? 0 : -1;
}

/* For Python */

static PyObject *prepare_graphs(PyObject *Py_UNUSED(module), PyObject *function)
{
    if (order_members)
        Py_RETURN_NONE;
    watcher = PyDict_AddWatcher(on_dict_event);
    if (watcher < 0 || PySys_AddAuditHook(on_audit_event, NULL) < 0)
        return NULL;
    plain_dict_clear = PyDict_Type.tp_clear;
    plain_ordered_clear = PyODict_Type.tp_clear;
    PyDict_Type.tp_clear = clear_garbage;
    PyODict_Type.tp_clear = clear_ordered_garbage;
    order_members = Py_NewRef(function);
    Py_RETURN_NONE;
}

static PyObject *runs_app_with_undeclared(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    return PyBool_FromLong(active_log && active_log->undeclared_dict);
}

static PyObject *is_undeclared_container(PyObject *Py_UNUSED(module), PyObject *value)
{
    return PyBool_FromLong(is_tracked(value) && shape_of(value)->traits & IS_UNDECLARED);
}

static PyObject *is_plain_object(PyObject *Py_UNUSED(module), PyObject *value)
{
    int has_dict = is_actors(owner_number(value)) && Py_TYPE(value)->tp_dictoffset;
    return PyBool_FromLong(has_dict && owner_number(attributes_of(value)));
}

static PyObject *attributes_from_python(PyObject *Py_UNUSED(module), PyObject *value)
{
    return Py_TYPE(value)->tp_dictoffset ? PyObject_GenericGetDict(value, NULL) : PyDict_New();
}

int add_plain_objects(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"prepare_graphs", prepare_graphs, METH_O, "(function that lists a set's members in order): install the hooks."},
        {"follow_rules_of", follow_rules_of, METH_O, "(RUNNING_ENTRY)"},
        {"is_closure", is_closure_from_python, METH_O, "(value): whether it is a function that needs a stand-in."},
        {"set_stand_ins", set_stand_ins, METH_O, "(dict): the classes whose instances replace those of others in the state."},
        {"is_undeclared_container", is_undeclared_container, METH_O, "(value): whether it is a container in an undeclared location."},
        {"is_plain_object", is_plain_object, METH_O, "(value): whether it is stored as its __dict__, and not as declared fields."},
        {"attributes_of", attributes_from_python, METH_O, "(object): its __dict__, past any descriptor; or an empty dict."},
        {"runs_app_with_undeclared", runs_app_with_undeclared, METH_NOARGS, "Whether a handler of an app with undeclared locations is running."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0 && add_bare_values(module) && add_buffers(module) && add_default_factories(module);
}
