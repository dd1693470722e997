/* *Adopts* a value that has passed the check: makes it a part of the state. shape.h gives the overview.
 *
 *     self.prices = DEFAULT_PRICES  # The field is a dict[str, float], and the constant has ints.
 *
 * After the commit, the field must hold exactly what a restart would give back, or replicas would differ. So the
 * adoption converts each value to its declared class, here the ints to floats. It copies whatever is mutable and has
 * another reference, so that nothing outside of the state can change it. And it makes each container tracked, so
 * that later writes go into the undo log.
 *
 * Reference counts tell what is shared. Values are passed as borrowed references, so a count of 1 means that only
 * the value's location refers to it, and that it can be adopted in place. Copies are shallow: making one gives each
 * part a second reference, so the same rule then copies the parts.
 *
 * Most functions have a parameter `new_value`. It receives a new reference to the value's replacement, or NULL if
 * the value itself stays.
 *
 * Adoption runs while no undo log is active, and cannot be undone. The objects of a graph are handed to
 * adopt_graph.c.
 *
 * `adopt_value` is the center. In order, it deals with a plain scalar, a value of a class that must be converted, a
 * value with an identity in a graph, a tuple or a frozenset, and last a record or a container. `declared` is the
 * shape of a location, and `shape` that of a value. `adoption.owner` is the number of the graph that is being
 * adopted into, or 0 if the actor is a plain tree. A *stand-in* is an object that is stored in place of one that
 * cannot be stored itself. In a *tree*, all values have declared types and one reference each. In a *graph*, objects
 * may be shared, or *undeclared*: of a class that no annotation names. `kind_of` is not 0 for a plain scalar.
 *
 * Unless its comment says otherwise, a function that returns an int returns 1, or 0 with an exception.
 */
#include "graph.h"

#include "handler_calls.h"
#include "module_watch.h"

int ignore_wrong_value(void)
{
    if (!PyErr_ExceptionMatches(PyExc_Exception) || PyErr_ExceptionMatches(PyExc_MemoryError))
        return 0;
    PyErr_Clear();
    return 1;
}

int copies_constants;

int adopt_key(const struct shape *declared, PyObject *key, size_t depth, PyObject **new_key)
{
    /* A key stays shared if it can, since replacing one key means inserting all keys again. */
    int saved_setting = copies_constants;
    copies_constants = 0;
    int done = adopt_value(declared, key, depth, new_key);
    copies_constants = saved_setting;
    return done;
}

/* Adopt each key in a list, and put any replacements into the list. */
static int adopt_listed_keys(const struct shape *declared, PyObject *keys, size_t depth)
{
    for (Py_ssize_t at = 0; at < Py_SIZE(keys); at++) {
        PyObject *new_key;
        if (!adopt_key(declared, PyList_GetItem(keys, at), depth, &new_key))
            return 0;
        if (new_key)
            PyList_SetItem(keys, at, new_key);
    }
    return 1;
}

int adopt_field(PyObject *object, const struct part *field, size_t depth)
{
    PyObject *value = get_field(object, field), *new_value;
    if (!value)
        return 1;
    return adopt_value(field->shape, value, depth, &new_value) && (!new_value || set_field(object, field, new_value));
}

int adopt_items(const struct shape *declared, PyObject *list, Py_ssize_t start, Py_ssize_t end, size_t depth)
{
    for (Py_ssize_t at = start; at < end && at < Py_SIZE(list); at++) {
        PyObject *new_item;
        if (!adopt_value(declared, PyList_GetItem(list, at), depth, &new_item) ||
            (new_item && PyList_SetItem(list, at, new_item) < 0))
            return 0;
    }
    return 1;
}

int adopt_entry(const struct shape *declared, PyObject *mapping, PyObject *key, size_t depth)
{
    int is_dict = PyDict_Check(mapping);
    PyObject *value = is_dict ? Py_XNewRef(PyDict_GetItemWithError(mapping, key)) : table_value(mapping, key), *new_value;
    if (!value)
        return !PyErr_Occurred();
    /* Adoption needs a borrowed reference, so this one is dropped first. A scalar is the exception: a Table keeps a
     * small integer without an object, so this may be its only reference. */
    int is_scalar = kind_of(value) != 0;
    if (!is_scalar)
        Py_DECREF(value);
    int done = adopt_value(declared, value, depth, &new_value);
    if (is_scalar)
        Py_DECREF(value);
    if (done && new_value)
        done = (is_dict ? PyDict_SetItem(mapping, key, new_value) : PyObject_SetItem(mapping, key, new_value)) == 0;
    Py_XDECREF(new_value);
    return done;
}

/* Replace each of a container's `keys` by the key at the same index of `adopted_keys`. A replacement would go to the
 * end of a dict, so every key is removed and inserted again, which keeps their order. */
static int replace_keys(const struct shape *shape, PyObject *container, PyObject *keys, PyObject *adopted_keys)
{
    int done = 1;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(keys); at++) {
        PyObject *key = PyList_GetItem(keys, at), *adopted = PyList_GetItem(adopted_keys, at);
        if (shape->kind == SET)
            done = PySet_Discard(container, key) >= 0 && add_member(container, adopted);
        else
            done = move_key_to_end(container, key, adopted);
    }
    return done;
}

/* The keys are adopted in a separate list, and the values in the container. Only then, and rarely, does the container
 * get other keys. */
int adopt_keys(const struct shape *shape, PyObject *container, size_t depth)
{
    PyObject *new_keys = PySequence_List(container);
    PyObject *new_adopted_keys = new_keys ? PySequence_List(new_keys) : NULL;
    int done = new_adopted_keys != NULL;
    if (done && shape->kind != TABLE)
        done = adopt_listed_keys(shape->parts[0].shape, new_adopted_keys, depth);
    int has_replaced_key = 0;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(new_keys); at++) {
        PyObject *key = PyList_GetItem(new_keys, at);
        has_replaced_key |= key != PyList_GetItem(new_adopted_keys, at);
        if (shape->kind != SET)
            done = adopt_entry(value_location(shape, key), container, key, depth);
    }
    if (done && has_replaced_key)
        done = replace_keys(shape, container, new_keys, new_adopted_keys);
    Py_XDECREF(new_keys);
    Py_XDECREF(new_adopted_keys);
    return done;
}

/* Return a new object with the same fields. No constructor runs. */
static PyObject *copy_object(const struct shape *shape, PyObject *object)
{
    PyObject *new_copy = shape->traits & HAS_ENTRIES ? new_empty(shape->type) : PyType_GenericAlloc(shape->type, 0);
    for (Py_ssize_t at = 0; new_copy && at < shape->count; at++) {
        PyObject *value = get_field(object, &shape->parts[at]);
        if (value && !set_field(new_copy, &shape->parts[at], Py_NewRef(value)))
            Py_CLEAR(new_copy);
    }
    return new_copy;
}

PyObject *copy_of(const struct shape *shape, PyObject *value)
{
    switch (shape->kind) {
    case LIST:
        return PyList_GetSlice(value, 0, PY_SSIZE_T_MAX);
    case DICT:
        return shape->type == &PyDict_Type ? PyDict_Copy(value) : PyObject_CallMethod(value, "copy", NULL);
    case DEQUE:
        return PyObject_CallMethod(value, "copy", NULL);
    case SET:
        return PySet_New(value);
    case TABLE:
        return table_copy(value, NULL);
    case LEAF: /* a function */
        return PyFunction_New(PyFunction_GET_CODE(value), PyFunction_GET_GLOBALS(value));
    default:
        return copy_object(shape, value);
    }
}

/* Adopt a frozenset. It is always built again from its members in order, as decoding would build it, since the order
 * of a loop over it depends on that. */
static int adopt_frozenset(const struct shape *shape, PyObject *value, size_t depth, PyObject **new_value)
{
    PyObject *new_members = shape->traits & IS_UNDECLARED ? ordered_members(value) : sorted_members(value);
    int done = new_members && adopt_listed_keys(shape->parts[0].shape, new_members, depth) &&
               (*new_value = PyFrozenSet_New(new_members));
    Py_XDECREF(new_members);
    if (done && adoption.owner && shape->traits & IS_UNDECLARED && !note_after_adoption(*new_value)) {
        Py_CLEAR(*new_value);
        return 0;
    }
    return done;
}

/* Adopt a tuple. It may have cached its hash, so it is never changed in place. It is replaced if an item was
 * replaced, or may have been converted in place. The shape's kind is TUPLE if each position has its own type, as in
 * `tuple[int, str]`, and SEQUENCE for `tuple[int, ...]`. */
static int adopt_tuple(const struct shape *shape, PyObject *tuple, size_t depth, PyObject **new_value)
{
    if (shape->kind == TUPLE && Py_SIZE(tuple) != shape->count)
        return 1;
    int is_shared = Py_REFCNT(tuple) > 1, done = 1;
    /* After a restart, each location has its own tuple, and `is` could tell the difference. So a shared tuple is
     * copied if it is undeclared or a NamedTuple. Declared plain tuples stay shared. */
    int is_named = shape->type != &PyTuple_Type && Py_SIZE(tuple);
    int needs_copy = is_shared && (shape->traits & IS_UNDECLARED || (is_named && (copies_constants || is_of_current_build(tuple))));
    if (needs_copy) {
        *new_value = PyTuple_New(Py_SIZE(tuple));
        if (!*new_value)
            return 0;
    }
    for (Py_ssize_t at = 0, filled = 0; done && at < Py_SIZE(tuple); at++) {
        PyObject *new_item, *item = PyTuple_GetItem(tuple, at);
        /* The items of a shared tuple are shared too. The extra reference makes the adoption treat them so. */
        PyObject *new_second_reference = is_shared ? Py_NewRef(item) : NULL;
        int may_change = Py_REFCNT(item) == 1 && !kind_of(item);
        done = adopt_value(shape->parts[shape->kind == TUPLE ? at : 0].shape, item, depth, &new_item);
        Py_XDECREF(new_second_reference);
        if (done && !*new_value && (new_item || may_change)) {
            *new_value = PyTuple_New(Py_SIZE(tuple));
            done = *new_value != NULL;
        }
        /* The replacement may have been made just now, so fill it up to this item. */
        for (; done && *new_value && filled <= at; filled++) {
            PyObject *stored = filled == at && new_item ? new_item : PyTuple_GetItem(tuple, filled);
            PyTuple_SetItem(*new_value, filled, Py_NewRef(stored));
        }
        Py_XDECREF(new_item);
    }
    if (done && *new_value && shape->type != &PyTuple_Type) { /* give the replacement its NamedTuple class */
        PyObject *new_items = *new_value;
        *new_value = PyObject_CallMethod((PyObject *)&PyTuple_Type, "__new__", "OO", shape->type, new_items);
        done = *new_value != NULL;
        Py_DECREF(new_items);
    }
    if (!done)
        Py_CLEAR(*new_value);
    return done;
}

/* Empty a Counter's __dict__, and keep it empty. `Counter[str]()` leaves its type there, which a snapshot does not
 * hold. */
static void strip_counter(PyObject *counter)
{
    PyDict_Clear(attributes_of(counter));
    keep_bare(counter);
}

int set_factory(PyObject *dict, PyObject *factory)
{
    PyObject *new_name = PyUnicode_InternFromString("default_factory");
    int done = new_name && PyObject_GenericSetAttr(dict, new_name, factory) == 0;
    Py_XDECREF(new_name);
    return done;
}

void set_tracked(const struct shape *shape, PyObject *container, int tracks)
{
    if (shape->kind == TABLE)
        set_table_shape(container, tracks ? (struct shape *)shape : NULL);
    else if (shape->tracked)
        set_class(container, tracks ? shape->tracked : shape->type);
    if (tracks && shape->traits & STAYS_BARE)
        strip_counter(container);
    if (tracks && shape->factory && !set_factory(container, shape->factory))
        Py_FatalError("no memory for the factory of a defaultdict");
}

/* Adopt the parts of an object or a container that only its location refers to, and make a container tracked. A
 * container that is tracked with this shape already has nothing left to adopt. */
static int adopt_inside(const struct shape *shape, PyObject *value, size_t depth)
{
    int done = 1;
    if (shape->kind == OBJECT) {
        for (Py_ssize_t at = 0; done && at < shape->count; at++)
            done = adopt_field(value, &shape->parts[at], depth);
        return done;
    }
    int has_this_shape = shape->kind == TABLE ? ((struct table *)value)->shape == shape : Py_TYPE(value) == shape->tracked;
    if (has_this_shape)
        return 1;
    set_tracked(shape, value, 0); /* it may come from a location of another type, and be tracked with that shape */
    if (shape->kind == LIST)
        done = adopt_items(shape->parts[0].shape, value, 0, PY_SSIZE_T_MAX, depth);
    else if (shape->kind == DEQUE)
        done = adopt_deque_items(shape->parts[0].shape, value, 0, PY_SSIZE_T_MAX, depth);
    else if (!has_only_settled_entries(shape, value))
        done = adopt_keys(shape, value, depth);
    set_tracked(shape, value, 1);
    return done;
}

/* Return whether an immutable object is already what a snapshot would give back, so that it may stay shared. Returns
 * -1 with an exception. */
static int is_adopted(const struct shape *shape, PyObject *object, size_t depth)
{
    for (Py_ssize_t at = 0; at < shape->count; at++) {
        /* The extra reference keeps the adoption from changing the field's value in place. */
        PyObject *new_field = Py_XNewRef(get_field(object, &shape->parts[at])), *new_replacement = NULL;
        int done = !new_field || adopt_value(shape->parts[at].shape, new_field, depth, &new_replacement);
        Py_XDECREF(new_field);
        Py_XDECREF(new_replacement);
        if (!done)
            return -1;
        if (new_replacement) /* the field's value would have to be replaced */
            return 0;
    }
    return 1;
}

/* Adopt a value whose class its location does not take, by converting it or by making its stand-in. */
static int adopt_converted(const struct shape *declared, PyObject *value, size_t depth, PyObject **new_value)
{
    PyObject *new_converted = declared->undeclared_shapes ? new_stand_in(value) : convert_value(declared, value);
    if (!new_converted) /* the check has converted all that stays in the state, so this value is garbage */
        return ignore_wrong_value();
    if (new_converted == value) {
        Py_DECREF(new_converted);
        return 1;
    }
    const struct shape *shape = shape_for(declared, new_converted);
    int done = 1;
    if (shape && adoption.owner && has_identity(shape))
        done = adopt_with_identity(shape, value, new_converted, depth, new_value);
    else if (shape)
        done = adopt_value(declared, new_converted, depth, new_value);
    if (done && !*new_value)
        *new_value = new_converted;
    else
        Py_DECREF(new_converted);
    return done;
}

/* Adopt a value that is stored without its __dict__, such as a subclass of str. A shared one is copied. Its __dict__
 * is about to be watched, and watching a module's own object would make writes to that fail until the next restart,
 * and succeed afterwards. */
static int adopt_bare_leaf(const struct shape *shape, PyObject *leaf, PyObject **new_value)
{
    int loses_nothing = is_kept_bare(leaf) || !PyDict_GET_SIZE(attributes_of(leaf));
    if (loses_nothing && Py_REFCNT(leaf) == 1)
        return 1;
    *new_value = PyObject_CallOneArg(shape->function, leaf); /* this checks the value, and may copy it */
    return *new_value || ignore_wrong_value();
}

/* Adopt a *bare* value, whose __dict__ is not stored (bare_values.c): a function, a subclass of a scalar, or a subclass
 * of tuple. `keep_bare` watches that __dict__ from now on. */
static int adopt_bare(const struct shape *shape, PyObject *value, size_t depth, PyObject **new_value)
{
    if (PyFunction_Check(value))
        return !adoption.owner || adopt_with_identity(shape, value, value, depth, new_value);
    int done = shape->kind == LEAF ? adopt_bare_leaf(shape, value, new_value) : adopt_tuple(shape, value, depth + 1, new_value);
    if (done)
        keep_bare(*new_value ? *new_value : value);
    return done;
}

/* Adopt a record or a mutable container: in place if only its location refers to it, and otherwise as a copy. A shared
 * record needs no copy if it can never change, and holds only what a snapshot would give back. */
static inline int adopt_record_or_container(const struct shape *shape, PyObject *value, size_t depth, PyObject **new_value)
{
    /* `copies_constants` asks for copies of frozen records too. It spares a record whose __dict__ is encoded, since a
     * copy would lack what a hook has put there. */
    int needs_copy = shape->flags & (IS_MUTABLE | IS_RECURSIVE) || (copies_constants && !(shape->flags & HAS_ENCODED_DICT));
    /* A module's constant is always copied, even as a key or a default, since a restart would not give a declared
     * location the module's own object. */
    int is_constant = Py_REFCNT(value) > 1 && shape->kind == OBJECT && is_of_current_build(value);
    if (Py_REFCNT(value) > 1 && !needs_copy && !is_constant) {
        int may_stay_shared = is_adopted(shape, value, depth);
        if (may_stay_shared < 0)
            return 0;
        if (may_stay_shared)
            return 1;
    }
    if (Py_REFCNT(value) > 1) {
        *new_value = copy_of(shape, value);
        if (!*new_value)
            return 0;
    }
    int done = 1;
    if (is_constant && shape->flags & HAS_ENCODED_DICT) /* the copy has only the fields, so add the other attributes */
        done = PyDict_Merge(attributes_of(*new_value), attributes_of(value), 0) == 0;
    if (done && adopt_inside(shape, *new_value ? *new_value : value, depth))
        return 1;
    Py_CLEAR(*new_value);
    return 0;
}

int adopt_value(const struct shape *declared, PyObject *value, size_t depth, PyObject **new_value)
{
    *new_value = NULL;
    if (is_settled(declared, value) || declared->kind == ANYTHING || depth >= DEPTH_MAX)
        return 1;
    const struct shape *shape = shape_for(declared, value);
    if (!shape && declared->undeclared_shapes && is_buffer(value))
        return !adoption.owner || adopt_buffer(value, new_value);
    if (!shape) {
        /* An undeclared location converts only to a stand-in, and only in a graph. */
        int needs_conversion = declared->undeclared_shapes ? adoption.owner && has_stand_in(value) : !is_placeholder(value);
        return !needs_conversion || adopt_converted(declared, value, depth, new_value);
    }
    if (shape->traits & STAYS_BARE && !has_identity(shape))
        return adopt_bare(shape, value, depth, new_value);
    /* Hide a value that refers to no object, such as a Decimal, from the garbage collector. It cannot be in a cycle,
     * and each visit of the collector would cost a cache miss. */
    if (shape->traits & HAS_NO_PARTS && Py_TYPE(value) == shape->type)
        PyObject_GC_UnTrack(value);
    if (shape->kind == LEAF || (shape->traits & IS_UNDECLARED && !adoption.owner))
        return 1;
    if (adoption.owner && has_identity(shape))
        return adopt_with_identity(shape, value, value, depth, new_value);
    if (shape->kind == METHOD)
        return adopt_method(shape, value, depth + 1, new_value);
    if (shape->kind == TUPLE || shape->kind == SEQUENCE)
        return adopt_tuple(shape, value, depth + 1, new_value);
    if (shape->kind == FROZENSET)
        return adopt_frozenset(shape, value, depth + 1, new_value);
    return adopt_record_or_container(shape, value, depth + 1, new_value);
}

/* Tracking without adopting, for values that have their declared types already, as after decoding */

/* Start or stop tracking the containers within the value of a location. `value` is NULL if there is none. */
static int track_value(const struct shape *declared, PyObject *value, int tracks, size_t depth)
{
    if (!value || !(declared->flags & HAS_CONTAINERS))
        return 1;
    const struct shape *shape = shape_for(declared, value);
    if (!shape || shape->traits & IS_UNDECLARED || depth >= DEPTH_MAX)
        return 1;
    return set_tracking(shape, value, tracks, depth + 1);
}

/* Return whether the items of a container, or the values of a mapping, may hold containers. Their location is the
 * shape's last part. Only a TypedDict has more than two parts, and is assumed to hold some. */
static int may_hold_containers(const struct shape *shape)
{
    if (shape->count > 2)
        return 1;
    return shape->count && shape->parts[shape->count - 1].shape->flags & HAS_CONTAINERS;
}

int set_tracking(const struct shape *shape, PyObject *value, int tracks, size_t depth)
{
    int done = 1;
    set_tracked(shape, value, tracks);
    if (shape->kind == OBJECT) {
        for (Py_ssize_t at = 0; done && at < shape->count; at++)
            done = track_value(shape->parts[at].shape, get_field(value, &shape->parts[at]), tracks, depth);
    } else if (shape->kind == TUPLE) {
        for (Py_ssize_t at = 0; done && at < shape->count && at < Py_SIZE(value); at++)
            done = track_value(shape->parts[at].shape, PyTuple_GetItem(value, at), tracks, depth);
    } else if (!may_hold_containers(shape)) {
        return 1;
    } else if (shape->kind == DICT) {
        PyObject *key, *item;
        for (Py_ssize_t at = 0; done && PyDict_Next(value, &at, &key, &item);)
            done = track_value(value_location(shape, key), item, tracks, depth);
    } else if (shape->kind == DEQUE) {
        PyObject *new_items = PySequence_List(value);
        done = new_items != NULL;
        for (Py_ssize_t at = 0; done && at < Py_SIZE(new_items); at++)
            done = track_value(shape->parts[0].shape, PyList_GetItem(new_items, at), tracks, depth);
        Py_XDECREF(new_items);
    } else if (shape->kind == TABLE) {
        const struct hash_table *items = items_of(value);
        for (uint32_t at = items->first; done && at < items->end; at++)
            done = track_value(shape->parts[1].shape, object_in(items->records[at].value), tracks, depth);
    } else if (shape->kind == LIST || shape->kind == SEQUENCE) {
        for (Py_ssize_t at = 0; done && at < Py_SIZE(value); at++)
            done = track_value(shape->parts[0].shape,
                               shape->kind == LIST ? PyList_GetItem(value, at) : PyTuple_GetItem(value, at), tracks, depth);
    }
    return done;
}
