/* Decides whether a snapshot can hold a value in the location that it was written to. shape.h gives the overview.
 *
 *     self.quantities["tea"] = "3"  # The field is a dict[str, int].
 *
 * Python allows this write, but the next snapshot could not be decoded. So before a commit, `check_value` walks each
 * written value along the shape of its location, and the command fails if a part does not fit. A value of another
 * class passes if it can be converted without loss (conversion.py). The check only tries that conversion;
 * adopt_value.c stores its result.
 *
 * A *shape* is a type in the form that C uses. A *location* is whatever holds a value: a field, an item or a key. The
 * `parts` of a container's shape are the locations of its items, or of its keys (0) and its values (1). Those of an
 * object's shape are its fields. A shape's `function` is Python code that converts a value for a location, or
 * validates a container or an object. A value is *undeclared* if its location takes values of any class.
 *
 * The cost follows what was written. A container that is in the state already is *tracked*: each write to it is in the
 * undo log, and is checked on its own. So a tracked container of the right shape (`has_shape`) is not entered.
 *
 * Invariant: the outcome is replicated state. It depends only on the value, and on whether its containers were in
 * the state already, which is the same on all replicas.
 *
 * The file begins with the `fits` functions, which are a quick test that never calls Python. They return 1 if a
 * value is certain to pass, and 0 if it takes the full check to tell.
 *
 * The full check begins at `check_root` or `check_value`, at the end of the file, and returns 1, or 0 with an
 * exception. `check_value` picks the shape of the value's class, and `check_inside` goes into its parts, which
 * leads back to `check_value`. `declared` is always the shape of a location, and `shape` that of a value. A value
 * `is_settled` if it is a plain scalar that its location takes as it is.
 *
 * Three members of `struct check` change the walk. With `is_whole`, even what is in the state already is entered.
 * With `graph`, the actor may have shared objects and cycles (graph.h), so each object is entered once. With
 * `conflict_search`, nothing is validated, and the walk only hands the values to `search_written`.
 */
#include "graph.h"
#include "local_times.h"

#include <math.h>

PyObject *unset_value;

/* Return whether a value is a datetime that needs no conversion in this location, since it is in UTC and has no
 * fold. */
static int is_settled_moment(const struct shape *declared, PyObject *value)
{
    return Py_TYPE(value) == declared->type && is_in_utc(value) && !has_fold(value);
}

/* The quick test gives up on anything that is nested more deeply. */
enum { FITTING_DEPTH_MAX = 16 };

/* The quick test for a value that is not a plain scalar of the declared type. */
static int unsettled_fits(const struct shape *declared, PyObject *value, size_t depth)
{
    if (declared->constraint || declared->kind != LOCATION || depth == FITTING_DEPTH_MAX)
        return 0;
    const struct shape *shape = shape_for(declared, value);
    if (!shape)
        return is_settled_moment(declared, value);
    return shape->kind == LEAF || fits_throughout(shape, value, depth + 1);
}

static inline int location_fits(const struct shape *declared, PyObject *value, size_t depth)
{
    return is_settled(declared, value) || unsettled_fits(declared, value, depth);
}

int fits_exactly(const struct shape *declared, PyObject *value) { return location_fits(declared, value, 0); }

/* The quick test for the items of a list or a tuple. It uses indexes, since an iterator would cost more than a few
 * items do. */
static int sequence_fits(const struct shape *shape, PyObject *sequence, size_t depth)
{
    int fits = 1;
    for (Py_ssize_t at = 0; fits && at < Py_SIZE(sequence); at++) {
        PyObject *new_item = Py_NewRef(PySequence_Fast_GET_ITEM(sequence, at));
        fits = location_fits(shape->parts[shape->kind == TUPLE ? at : 0].shape, new_item, depth);
        Py_DECREF(new_item);
    }
    return fits && !PyErr_Occurred();
}

static int items_fit(const struct shape *shape, PyObject *container, size_t depth)
{
    Py_ssize_t count = PyObject_Size(container);
    int fits = count >= shape->length_min && count <= shape->length_max;
    if (PyList_CheckExact(container) || PyTuple_CheckExact(container))
        return fits && sequence_fits(shape, container, depth);
    if (shape->kind == DICT) {
        PyObject *key, *value;
        for (Py_ssize_t at = 0; fits && PyDict_Next(container, &at, &key, &value);)
            fits = location_fits(shape->parts[0].shape, key, depth) && location_fits(shape->parts[1].shape, value, depth);
        return fits;
    }
    PyObject *new_iterator = fits ? PyObject_GetIter(container) : NULL, *new_item;
    for (Py_ssize_t at = 0; fits && new_iterator && (new_item = PyIter_Next(new_iterator)); at++) {
        fits = location_fits(shape->parts[shape->kind == TUPLE ? at : 0].shape, new_item, depth);
        Py_DECREF(new_item);
    }
    Py_XDECREF(new_iterator);
    return fits && !PyErr_Occurred();
}

/* The quick test for a TypedDict. The shape does not say which keys are required, so only a dict with all keys
 * passes. */
static int typed_dict_fits(const struct shape *shape, PyObject *dict, size_t depth)
{
    /* two parts are for the keys and for unknown values; each other part is a field */
    int fits = PyDict_GET_SIZE(dict) == shape->count - 2;
    PyObject *key, *value;
    for (Py_ssize_t at = 0; fits && PyDict_Next(dict, &at, &key, &value);)
        fits = PyUnicode_CheckExact(key) && location_fits(value_location(shape, key), value, depth);
    return fits;
}

int fits_throughout(const struct shape *shape, PyObject *value, size_t depth)
{
    if (is_typed_dict(shape) && !shape->constraint)
        return typed_dict_fits(shape, value, depth);
    if (shape->function || shape->constraint || shape->kind == TABLE || shape->traits & IS_UNDECLARED)
        return 0;
    if (shape->kind != OBJECT)
        return items_fit(shape, value, depth);
    int fits = 1;
    PyObject *new_fields = NULL;
    for (Py_ssize_t at = 0; fits && at < shape->count; at++) {
        PyObject *new_field = Py_XNewRef(next_field(value, &shape->parts[at], &new_fields));
        fits = new_field && location_fits(shape->parts[at].shape, new_field, depth);
        Py_XDECREF(new_field);
    }
    Py_XDECREF(new_fields);
    return fits;
}

PyObject *convert_value(const struct shape *declared, PyObject *value)
{
    if (is_settled_moment(declared, value))
        return Py_NewRef(value);
    /* A scalar of the declared type gets here if its location has a constraint, and needs no conversion. */
    int is_constrained_scalar = declared->constraint && kind_of(value) & declared->holds;
    if (is_constrained_scalar && (!PyUnicode_CheckExact(value) || is_utf8(value)))
        return Py_NewRef(value);
    int is_int_for_float = PyLong_CheckExact(value) && declared->holds & HOLDS_FLOAT && !(declared->holds & HOLDS_INT);
    if (is_int_for_float) {
        double number = PyLong_AsDouble(value);
        if (number == -1 && PyErr_Occurred())
            return NULL;
        if (fabs(number) < 0x1p53) /* a larger int may have been rounded, so Python decides */
            return PyFloat_FromDouble(number);
    }
    return PyObject_Vectorcall(declared->function, &value, 1, NULL);
}

/* Run the shape's constraint on a value, if it has one. The constraint raises if the value breaks it. */
static int meets_constraint(const struct check *check, const struct shape *shape, PyObject *value)
{
    if (!shape->constraint)
        return 1;
    PyObject *new_none = PyObject_CallFunctionObjArgs(shape->constraint, value, check->is_whole ? Py_True : Py_False, NULL);
    Py_XDECREF(new_none);
    return new_none != NULL;
}

int check_container(const struct check *check, const struct shape *shape, PyObject *container)
{
    if (check->conflict_search)
        return 1;
    /* A container that is in the state already has been validated. Only a TypedDict can become invalid later, by
     * losing a key. */
    if (shape->function && (Py_TYPE(container) != shape->tracked || is_typed_dict(shape))) {
        PyObject *new_none = PyObject_Vectorcall(shape->function, &container, 1, NULL);
        if (!new_none)
            return 0;
        Py_DECREF(new_none);
    }
    if (!meets_constraint(check, shape, container))
        return 0;
    if (!shape->length_min && shape->length_max == PY_SSIZE_T_MAX)
        return 1;
    Py_ssize_t length = PyObject_Size(container);
    if (length >= shape->length_min && length <= shape->length_max)
        return 1;
    PyErr_Format(PyExc_TypeError, "its declared type does not allow %zd items", length);
    return 0;
}

int validate_object(struct check *check, const struct shape *shape, PyObject *object)
{
    if (!shape->function || !check->validates)
        return 1;
    PyObject *new_none = PyObject_Vectorcall(shape->function, &object, 1, NULL);
    Py_XDECREF(new_none);
    return new_none != NULL;
}

/* Add one step to the path of an invalid value, if the caller wants the path, and return 0. The arguments are as for
 * Py_BuildValue. A step is the name of a field, or a tuple that holds a key or an index. The pending exception stays
 * as it is. */
static int failed_at(struct check *check, const char *format, ...)
{
    if (!check->path)
        return 0;
    PyObject *new_type, *new_error, *new_traceback;
    PyErr_Fetch(&new_type, &new_error, &new_traceback);
    va_list values;
    va_start(values, format);
    PyObject *new_step = Py_VaBuildValue(format, values);
    va_end(values);
    if (!new_step || PyList_Append(check->path, new_step) < 0)
        PyErr_Clear();
    Py_XDECREF(new_step);
    PyErr_Restore(new_type, new_error, new_traceback);
    return 0;
}

/* Check the keys and values of an undeclared dict, without running any code of its class. `are_attributes` says that
 * it is the __dict__ of an object. */
static int check_undeclared_entries(struct check *check, const struct shape *shape, PyObject *dict, int are_attributes)
{
    PyObject *key, *value;
    for (Py_ssize_t at = 0; PyDict_Next(dict, &at, &key, &value);) {
        if (are_attributes && !PyUnicode_CheckExact(key)) {
            const char *remedy = stores_more_kinds() ? ": keep other keys in a dict, and store that in an attribute" : "";
            PyErr_Format(PyExc_TypeError, "the name of an attribute must be a str%s", remedy);
            return 0;
        }
        if (!check_value(check, shape->parts[0].shape, key, 0) || !check_value(check, shape->parts[1].shape, value, 0))
            return failed_at(check, are_attributes ? "O" : "(O)", key);
    }
    return 1;
}

/* Check an undeclared object: with its shape's function, and then its slots, its __dict__, and its entries if it
 * derives from dict. */
static int check_undeclared_object(struct check *check, const struct shape *shape, PyObject *object)
{
    if (shape->function && !check->conflict_search) {
        PyObject *new_none = PyObject_CallOneArg(shape->function, object);
        if (!new_none)
            return 0;
        Py_DECREF(new_none);
    }
    for (const struct part *field = shape->parts; field < shape->parts + shape->count; field++) {
        PyObject *value = get_field(object, field);
        if (value && !check_value(check, field->shape, value, 0))
            return failed_at(check, "O", field->name);
    }
    if (shape->traits & HAS_ATTRIBUTES && !check_undeclared_entries(check, shape->undeclared_dict, attributes_of(object), 1))
        return 0;
    return !(shape->traits & HAS_ENTRIES) || check_undeclared_entries(check, shape->undeclared_dict, object, 0);
}

int check_object(struct check *check, const struct shape *shape, PyObject *object, size_t depth)
{
    if (shape->traits & IS_UNDECLARED)
        return check_undeclared_object(check, shape, object);
    for (Py_ssize_t at = 0; at < shape->count; at++) {
        const struct part *field = &shape->parts[at];
        PyObject *value = get_field(object, field);
        /* __init__ leaves the default of a field with init=False on the class. Reading it stores it in the instance. */
        if (!value && !field->offset && PyObject_HasAttr(object, field->name))
            value = get_field(object, field);
        if (!value) {
            PyErr_Format(PyExc_TypeError, "the field %U is missing", field->name);
            return 0;
        }
        if (!check_value(check, field->shape, value, depth))
            return failed_at(check, "O", field->name);
    }
    return validate_object(check, shape, object);
}

/* Check the items of a list, a tuple or a set, or the keys and values of a dict or a Table. */
static int check_items(struct check *check, const struct shape *shape, PyObject *container, size_t depth)
{
    int is_mapping = shape->kind == DICT || shape->kind == TABLE, is_valid = 1;
    PyObject *new_iterator = PyObject_GetIter(container), *new_item;
    for (Py_ssize_t at = 0; is_valid && new_iterator && (new_item = PyIter_Next(new_iterator)); at++) {
        const struct shape *declared = shape->parts[shape->kind == TUPLE ? at : 0].shape;
        is_valid = check_value(check, declared, new_item, depth);
        if (is_valid && is_mapping) {
            PyObject *new_value = PyObject_GetItem(container, new_item);
            is_valid = new_value && check_value(check, value_location(shape, new_item), new_value, depth);
            Py_XDECREF(new_value);
        }
        /* The path names a key or an index. A member of a set has neither. */
        if (!is_valid && is_mapping)
            failed_at(check, "(O)", new_item);
        else if (!is_valid && !PyAnySet_Check(container))
            failed_at(check, "(n)", at);
        Py_DECREF(new_item);
    }
    Py_XDECREF(new_iterator);
    return !PyErr_Occurred();
}

/* Check the `default_factory` of an undeclared defaultdict, which is stored with the dict. */
int check_factory(struct check *check, const struct shape *shape, PyObject *dict)
{
    if (!(shape->traits & HAS_FACTORY))
        return 1;
    /* The shape's function checks a factory that is stored by its name. `check_container` runs it only for a new dict,
     * but the running command may have given a stored dict another factory (default_factories.c). */
    int may_be_replaced = active_log && !check->conflict_search && has_shape(shape, dict) && stores_more_kinds();
    if (may_be_replaced) {
        PyObject *new_none = PyObject_CallOneArg(shape->function, dict);
        if (!new_none)
            return 0;
        Py_DECREF(new_none);
    }
    PyObject *factory = factory_of(dict);
    if (factory && !check_value(check, shape->parts[1].shape, factory, 0))
        return failed_at(check, "s", "default_factory");
    return 1;
}

/* Check the members of an undeclared set. They must also have an order that is the same on all replicas, so
 * `ordered_members` raises if it cannot sort them. */
static int check_undeclared_members(struct check *check, const struct shape *shape, PyObject *set)
{
    /* Objects that an actor holds already were checked before. They also have an order, since each has a serial number
     * that is unique within that actor. */
    if (!check->is_whole && has_only_objects_of_one_actor(set))
        return 1;
    PyObject *new_members = ordered_members(set);
    int is_valid = new_members != NULL;
    for (Py_ssize_t at = 0; is_valid && at < Py_SIZE(new_members); at++)
        is_valid = check_value(check, shape->parts[0].shape, PyList_GET_ITEM(new_members, at), 0);
    Py_XDECREF(new_members);
    return is_valid;
}

int check_parts(struct check *check, const struct shape *shape, PyObject *value)
{
    if (shape->kind == OBJECT)
        return check_object(check, shape, value, 0);
    if (!check_container(check, shape, value))
        return 0;
    if (shape->kind == METHOD)
        return check_value(check, shape->parts[0].shape, bound_object(value), 0);
    if (shape->kind == DICT && shape->traits & IS_UNDECLARED)
        return check_factory(check, shape, value) && check_undeclared_entries(check, shape, value, 0);
    if (shape->kind == SET && shape->traits & IS_UNDECLARED)
        return check_undeclared_members(check, shape, value);
    return check_items(check, shape, value, 0);
}

/* Check the objects that lay too deep to be entered at once. `waiting` has each object's shape, followed by the object,
 * and may grow during the loop. The path to these objects is lost, so an error shows ".." for it. */
static int check_waiting(struct check *check)
{
    PyObject **waiting = &check->graph->waiting;
    for (Py_ssize_t at = 0; *waiting && at < Py_SIZE(*waiting); at += 2)
        if (!check_parts(check, (struct shape *)PyList_GET_ITEM(*waiting, at), PyList_GET_ITEM(*waiting, at + 1)))
            return failed_at(check, "s", "..");
    return 1;
}

static int leave_for_later(struct graph_check *graph, const struct shape *shape, PyObject *value)
{
    if (!graph->waiting)
        graph->waiting = PyList_New(0);
    return graph->waiting && PyList_Append(graph->waiting, (PyObject *)shape) == 0 && PyList_Append(graph->waiting, value) == 0;
}

/* Check an object or a container of a graph. Each is entered only once, so a cycle ends. One that the graph has
 * already is skipped, since the writes to it are in the log. */
static int check_with_identity(struct check *check, const struct shape *shape, PyObject *value)
{
    struct graph_check *graph = check->graph;
    /* Each mutable object of a graph records which actor owns it. */
    if (!check->is_whole && is_actors(owner_number(value)) && (shape->kind == OBJECT || has_shape(shape, value)))
        return 1;
    /* A copy that is made in stages (copy_stages.c) does not look into the undeclared values that have an owner. */
    if (graph->stops_at_border && shape->traits & IS_UNDECLARED && owner_number(value))
        return 1;
    size_t seen_count = graph->seen.count, outer_nesting = graph->nesting, outer_nested = graph->nested;
    if (!map_object(&graph->seen, value, 0, shape))
        return 0;
    int was_seen = graph->seen.count == seen_count;
    if (was_seen)
        return 1;
    if (graph->levels == RECURSION_MAX)
        return leave_for_later(graph, shape, value);
    graph->levels++;
    /* `levels` counts the objects that are being entered, and `nesting` the tuples within the innermost of them.
     * The outermost object also checks those that were left for later. */
    graph->nesting = 0;
    int is_valid = check_parts(check, shape, value);
    if (graph->levels == 1) {
        is_valid = is_valid && check_waiting(check);
        Py_CLEAR(graph->waiting);
    }
    graph->levels--;
    graph->nesting = outer_nesting;
    graph->nested = outer_nested;
    return is_valid;
}

/* Check a value that may be a part of a cycle or of a long chain. Values without identity, such as tuples, are
 * stored inside each other, so two things are limited: `nesting` is their depth, and `nested` is how many of them lie
 * inside the outermost one. */
static int check_in_graph(struct check *check, const struct shape *shape, PyObject *value)
{
    if (has_identity(shape))
        return check_with_identity(check, shape, value);
    if (check->graph->nesting == NESTING_MAX) {
        PyErr_Format(PyExc_OverflowError, "tuples are nested more than %d levels deep: use lists or objects", NESTING_MAX);
        return 0;
    }
    check->graph->nested = check->graph->nesting ? check->graph->nested + 1 : 0;
    if (check->graph->nested > NESTED_MAX) {
        PyErr_Format(PyExc_OverflowError, "a tuple holds more than %d tuples, each counted in all its places: use lists or objects", NESTED_MAX);
        return 0;
    }
    check->graph->nesting++;
    int is_valid = check_parts(check, shape, value);
    check->graph->nesting--;
    return is_valid;
}

/* Check a *bare* value: one that has a __dict__, but is stored without it. Nothing may be in the __dict__ that would be
 * lost (bare_values.c). */
static int check_bare(const struct shape *shape, PyObject *value)
{
    if (shape->kind == DICT) /* it is a Counter, which `check_container` checks */
        return 1;
    if (is_kept_bare(value)) /* a write to it has been logged */
        return 1;
    int is_empty = !PyDict_GET_SIZE(attributes_of(value));
    /* IS_TOTAL says that the shape's function accepts every value that has no attributes. */
    if (is_empty && (!shape->function || shape->traits & IS_TOTAL))
        return 1;
    if (shape->function) {
        PyObject *new_result = PyObject_CallOneArg(shape->function, value);
        Py_XDECREF(new_result);
        return new_result != NULL;
    }
    PyErr_Format(PyExc_TypeError, "a %s is stored without attributes, and this one has some: keep them in another object",
                 Py_TYPE(value)->tp_name);
    return 0;
}

/* Check the parts of a value whose own class is right. */
static int check_inside(struct check *check, const struct shape *shape, PyObject *value, size_t depth)
{
    if (shape->traits & STAYS_BARE && !check_bare(shape, value))
        return 0;
    if (shape->kind == LEAF)
        return 1;
    if (check->graph && shape->flags & IS_RECURSIVE)
        return check_in_graph(check, shape, value);
    if (++depth > DEPTH_MAX) {
        PyErr_Format(PyExc_OverflowError, "the state is nested more than %d levels deep, or holds itself", DEPTH_MAX);
        return 0;
    }
    if (depth > check->height)
        check->height = depth;
    if (shape->kind == OBJECT)
        return check_object(check, shape, value, depth);
    /* A tracked container has been checked. One of a recursive type is still entered, to measure its depth here. */
    if (!check->is_whole && !(shape->flags & IS_RECURSIVE) && has_shape(shape, value))
        return 1;
    return check_container(check, shape, value) && check_items(check, shape, value, depth);
}

int check_value(struct check *check, const struct shape *declared, PyObject *value, size_t depth)
{
    if (is_settled(declared, value) || declared->kind == ANYTHING)
        return 1;
    if (check->conflict_search)
        return search_written(check->conflict_search, declared, value);
    check->has_mutable |= declared->flags & IS_MUTABLE;
    const struct shape *shape = shape_for(declared, value); /* NULL if the value has to be converted first */
    /* A field of a new actor may not be set yet. The caller expects that, so the error needs no text. */
    if (!shape && check->is_new && is_placeholder(value)) {
        PyErr_SetNone(PyExc_TypeError);
        return 0;
    }
    if (!shape && check->graph && declared->undeclared_shapes && is_closure(value)) {
        /* A closure is converted into an object that stands for it, and each conversion makes a new one. So the closure
         * itself is marked as seen. Otherwise the walk of a closure that holds itself would never end. */
        if (find_object(&check->graph->seen, value, 0, NULL))
            return meets_constraint(check, declared, value);
        if (!map_object(&check->graph->seen, value, 0, NULL))
            return 0;
    }
    /* Hold a reference, since a validator may replace the value in its location. */
    PyObject *new_value = shape ? Py_NewRef(value) : convert_value(declared, value);
    if (!new_value)
        return 0;
    if (!shape)
        shape = shape_for(declared, new_value);
    int is_valid = !shape || check_inside(check, shape, new_value, depth); /* a scalar has no shape, and no parts */
    if (is_valid)
        is_valid = meets_constraint(check, declared, new_value);
    Py_DECREF(new_value);
    return is_valid;
}

int check_root(struct check *check, const struct shape *shape, PyObject *value)
{
    struct graph_check graph = {0};
    /* A value that has an owner is in a graph. For any other, a running transaction knows whether its cluster version
     * has graphs. Outside of a transaction, the shape decides. */
    int allows_graphs = active_log ? active_log->keeps_graphs : (shape->flags & HAS_UNDECLARED) != 0;
    int may_be_graph = owner_number(value) || allows_graphs;
    check->graph = may_be_graph && shape->flags & NEEDS_OWNER ? &graph : NULL;
    int is_valid = shape->kind == LOCATION ? check_value(check, shape, value, 0) : check_object(check, shape, value, 0);
    check->graph = NULL;
    if (graph.seen.all)
        free_objects(&graph.seen);
    return is_valid;
}
