/* Adds the values with identity to a graph; see graph.h, and adopt_value.c for all others.
 *
 * An actor keeps its own objects. It takes any other if nothing else refers to that. Otherwise it gets one copy for all its
 * places, so no cache, constant or message of this process can lead into the state.
 *
 * Keys come last, since a copy may have another hash than its original.
 *
 * A commit also adopts what a command has written to an object that it has dropped, where a key's hash may raise. Whatever
 * leads to such a key is garbage, or the check would have found it. So the commit ignores the error, and goes on with the rest.
 */
#include "graph.h"

struct adoption adoption;
/* By original, owner and shape: the copy. Under the owner 0: the original of each copy. */
static struct object_map copies;
/* Shapes and objects, alternating, whose parts were too deep to adopt at once. */
static PyObject *waiting;
/* The dicts and sets whose newest keys have to be adopted, in order; and for each its shape and the number of those. */
static PyObject *keyed;
static struct object_map new_keys;
/* The keys whose hashes are noted once all their parts are adopted. */
static PyObject *unnoted;

static int append_to(PyObject **list, PyObject *item)
{
    if (!*list)
        *list = PyList_New(0);
    return *list && PyList_Append(*list, item) == 0;
}

/* Keys */

static int add_new_keys(const struct shape *shape, PyObject *container, size_t count)
{
    struct mapped *entry = map_object(&new_keys, container, 0, NULL);
    if (!entry)
        return 0;
    int is_listed = entry->number > 0;
    entry->number += count;
    Py_XSETREF(entry->value, Py_NewRef((PyObject *)shape));
    return is_listed || append_to(&keyed, container);
}

int count_new_key(const struct shape *shape, PyObject *container, PyObject *key)
{
    if (is_plain_leaf(shape->parts[0].shape, key) && !find_object(&new_keys, container, 0, NULL))
        return 1;
    return add_new_keys(shape, container, 1);
}

int note_after_adoption(PyObject *key) { return append_to(&unnoted, key); }

/* A list of the newest (key, value), newest first, which the dict has lost. */
static PyObject *pop_newest(PyObject *dict, size_t count)
{
    PyObject *new_items = PyList_New(0);
    for (; new_items && count && PyDict_GET_SIZE(dict); count--)
        append_or_clear(&new_items, PyObject_CallMethod((PyObject *)&PyDict_Type, "popitem", "O", dict));
    return new_items;
}

/* `items` has the keys that the order of a set has lost. */
static int discard_members(PyObject *set, PyObject *order, PyObject *items)
{
    if (!PyDict_GET_SIZE(order))
        return PySet_Clear(set) == 0;
    for (Py_ssize_t at = 0; at < Py_SIZE(items); at++)
        if (PySet_Discard(set, PyTuple_GET_ITEM(PyList_GET_ITEM(items, at), 0)) < 0)
            return 0;
    return 1;
}

/* The keys of `items` as the state is to hold them, oldest first. */
static PyObject *adopted_keys(const struct shape *location, PyObject *items)
{
    PyObject *new_adopted = PyList_New(0);
    for (Py_ssize_t at = Py_SIZE(items) - 1; new_adopted && at >= 0; at--) {
        PyObject *key = PyTuple_GET_ITEM(PyList_GET_ITEM(items, at), 0), *new_key;
        if (adopt_key(location, key, 0, &new_key))
            append_or_clear(&new_adopted, new_key ? new_key : Py_NewRef(key));
        else
            Py_CLEAR(new_adopted);
    }
    if (new_adopted && !adopt_waiting())
        Py_CLEAR(new_adopted);
    return new_adopted;
}

/* `dict` is the container, or the order of a set. */
static int put_back(PyObject *container, PyObject *dict, PyObject *keys, PyObject *items)
{
    for (Py_ssize_t at = 0; at < Py_SIZE(keys); at++) {
        PyObject *key = PyList_GET_ITEM(keys, at), *item = PyList_GET_ITEM(items, Py_SIZE(items) - 1 - at);
        if (!append_entry(dict, key, PyTuple_GET_ITEM(item, 1)) || !(kind_of(key) || note_after_adoption(key)))
            return 0;
        if (container != dict && PySet_Add(container, key) < 0)
            return 0;
        note_collisions(container, key);
    }
    return 1;
}

static int adopt_newest_keys(PyObject *container)
{
    struct mapped *entry = find_object(&new_keys, container, 0, NULL);
    const struct shape *shape = (struct shape *)entry->value;
    size_t count = entry->number;
    entry->number = 0;
    adoption.owner = owner_number(container);
    PyObject *dict = PyDict_Check(container) ? container : note_of(container);
    if (!is_actors(adoption.owner) || !dict)
        return 1;
    PyObject *new_items = pop_newest(dict, count);
    int done = new_items && (dict == container || discard_members(container, dict, new_items));
    PyObject *new_adopted = done ? adopted_keys(shape->parts[0].shape, new_items) : NULL;
    done = new_adopted && put_back(container, dict, new_adopted, new_items);
    Py_XDECREF(new_items);
    Py_XDECREF(new_adopted);
    return done;
}

/* The parts of an object that the actor has taken */

static int adopt_entries(const struct shape *shape, PyObject *dict, size_t depth)
{
    PyObject *key, *value;
    int has_final_keys = 1;
    for (Py_ssize_t at = 0; PyDict_Next(dict, &at, &key, &value);) {
        PyObject *new_value;
        has_final_keys = has_final_keys && is_plain_leaf(shape->parts[0].shape, key);
        int done = adopt_value(value_location(shape, key), value, depth, &new_value);
        if (done && new_value)
            done = PyDict_SetItem(dict, key, new_value) == 0;
        Py_XDECREF(new_value);
        if (!done)
            return 0;
    }
    return has_final_keys || add_new_keys(shape, dict, (size_t)PyDict_GET_SIZE(dict));
}

static int remember(PyObject *object, owner_id owner, const struct shape *shape, PyObject *value);

/* What becomes the __dict__ of an object whose own has another reference, as a new reference. That may be a place in the actor. */
static PyObject *adopted_attributes(const struct shape *shape, PyObject *dict)
{
    PyObject *known = known_copy(shape->undeclared_dict, dict);
    if (known)
        return Py_NewRef(known);
    PyObject *new_copy = PyDict_Copy(dict);
    if (new_copy && !remember(dict, adoption.owner, shape->undeclared_dict, new_copy))
        Py_CLEAR(new_copy);
    return new_copy;
}

int adopt_attributes(const struct shape *shape, PyObject *object, size_t depth)
{
    PyObject *dict = attributes_of(object);
    if (Py_REFCNT(dict) > 1 && owner_number(dict) != adoption.owner) {
        PyObject *new_dict = adopted_attributes(shape, dict);
        int done = new_dict && PyObject_GenericSetDict(object, new_dict, NULL) == 0;
        Py_XDECREF(new_dict);
        if (!done)
            return 0;
        dict = new_dict;
    }
    if (is_tracked(dict)) /* Python writes attributes past the methods of a subclass */
        set_class(dict, &PyDict_Type);
    watch_dict(dict, adoption.owner);
    return adopt_entries(shape->undeclared_dict, dict, depth);
}

static int adopt_object(const struct shape *shape, PyObject *object, size_t depth)
{
    for (Py_ssize_t at = 0; at < shape->count; at++)
        if (!adopt_field(object, &shape->parts[at], depth))
            return 0;
    if (shape->traits & HAS_ATTRIBUTES && !adopt_attributes(shape, object, depth))
        return 0;
    if (!(shape->traits & HAS_ENTRIES))
        return 1;
    watch_dict(object, adoption.owner);
    return adopt_entries(shape->undeclared_dict, object, depth);
}

/* Whether the actor has this member already, and nothing can change its hash. */
static int is_own_member(PyObject *member)
{
    int is_own = Py_TYPE(member)->tp_hash == PyBaseObject_Type.tp_hash && owner_number(member) == adoption.owner;
    if (is_own && is_marking)
        note_reached(member);
    return is_own;
}

static int adopt_undeclared_members(const struct shape *shape, PyObject *set)
{
    PyObject *member;
    for (Py_ssize_t at = 0; PyDict_Next(note_of(set), &at, &member, NULL);)
        if (!is_own_member(member) && !is_plain_leaf(shape->parts[0].shape, member))
            return add_new_keys(shape, set, (size_t)PySet_GET_SIZE(set));
    return 1;
}

static int adopt_factory(const struct shape *shape, PyObject *dict)
{
    PyObject *factory = factory_of(dict), *new_copy = NULL;
    int done = !factory || adopt_value(shape->parts[1].shape, factory, 0, &new_copy);
    done = done && (!new_copy || set_factory(dict, new_copy));
    Py_XDECREF(new_copy);
    return done;
}

int adopt_parts(const struct shape *shape, PyObject *value, size_t depth)
{
    switch (shape->kind) {
    case OBJECT:
        return adopt_object(shape, value, depth);
    case LIST:
        return adopt_items(shape->parts[0].shape, value, 0, PY_SSIZE_T_MAX, depth);
    case DEQUE:
        return adopt_deque_items(shape->parts[0].shape, value, 0, PY_SSIZE_T_MAX, depth);
    case DICT:
        return (!(shape->traits & HAS_FACTORY) || adopt_factory(shape, value)) && adopt_entries(shape, value, depth);
    default:
        return shape->traits & IS_UNDECLARED ? adopt_undeclared_members(shape, value) : adopt_keys(shape, value, depth);
    }
}

int may_go_on(int done) { return done || (adoption.is_commit && ignore_wrong_value()); }

int adopt_waiting(void)
{
    int done = 1;
    for (Py_ssize_t at = 0; done && waiting && at < Py_SIZE(waiting); at += 2)
        done = may_go_on(adopt_parts((struct shape *)PyList_GET_ITEM(waiting, at), PyList_GET_ITEM(waiting, at + 1), 0));
    Py_CLEAR(waiting);
    return done;
}

int claim(const struct shape *shape, PyObject *value, PyObject *original)
{
    if (shape->kind == SET && shape->traits & IS_UNDECLARED) {
        if (!keep_order_of(shape, value, original))
            return 0;
    } else if (adoption.keeps_serials && shape == shape->undeclared_dict && is_watched_dict(original)) {
        watch_dict(value, adoption.owner);
    } else if (shape->kind != OBJECT && !has_shape(shape, value)) {
        set_tracked(shape, value, 1);
    }
    if (shape->kind == OBJECT) {
        set_note(value, NULL); /* its hash was tried for another owner */
        if (!pass_serial(value, original))
            return 0;
    }
    set_owner(value, adoption.owner);
    return 1;
}

static int take_over(const struct shape *shape, PyObject *value, PyObject *original, size_t depth)
{
    if (PyFunction_Check(value))
        return set_owner_of_function(value, adoption.owner);
    if (!claim(shape, value, original))
        return 0;
    if (depth < RECURSION_MAX)
        return adopt_parts(shape, value, depth + 1);
    return append_to(&waiting, (PyObject *)shape) && append_to(&waiting, value);
}

/* Copies */

static int copy_entries(PyObject *from, PyObject *to)
{
    PyObject *key, *value;
    for (Py_ssize_t at = 0; PyDict_Next(from, &at, &key, &value);)
        if (PyDict_SetItem(to, key, value) < 0)
            return 0;
    return 1;
}

/* An OrderedDict lists its entries itself. */
static int copy_undeclared_parts(const struct shape *shape, PyObject *object, PyObject *copy)
{
    PyObject *attributes = shape->traits & HAS_ATTRIBUTES ? attributes_of(object) : NULL;
    if (attributes && Py_REFCNT(attributes) > 1 && attributes != object) { /* `adopt_attributes` copies it once for all its places */
        if (PyObject_GenericSetDict(copy, attributes, NULL) < 0)
            return 0;
    } else if (attributes && !copy_entries(attributes, attributes_of(copy))) {
        return 0;
    }
    if (!(shape->traits & HAS_ENTRIES))
        return 1;
    return PyODict_Check(object) ? PyDict_Merge(copy, object, 1) == 0 : copy_entries(object, copy);
}

static PyObject *shallow_copy(const struct shape *shape, PyObject *value)
{
    PyObject *new_copy = copy_of(shape, value);
    if (new_copy && shape->kind == OBJECT && !copy_undeclared_parts(shape, value, new_copy))
        Py_CLEAR(new_copy);
    return new_copy;
}

static int is_own(const struct shape *shape, PyObject *value)
{
    if (PyFunction_Check(value))
        return owner_of_function(value) == adoption.owner;
    if (owner_number(value) != adoption.owner)
        return 0;
    if (shape->kind == OBJECT || has_shape(shape, value))
        return 1;
    /* Under older rules, a commit copies a __dict__ whose object it has dropped. */
    return is_attributes_as(shape, value) && (!adoption.is_commit || stores_more_kinds());
}

/* Another actor of this command may have got a copy of an object, and this one both that copy and the original. */
static PyObject *original_of(PyObject *value)
{
    const struct mapped *entry = find_object(&copies, value, 0, NULL);
    return entry ? entry->value : value;
}

PyObject *known_copy(const struct shape *shape, PyObject *value)
{
    PyObject *original = original_of(value);
    if (original != value && is_own(shape, original))
        return original;
    const struct mapped *entry = find_object(&copies, original, adoption.owner, shape);
    return entry ? entry->value : NULL;
}

static int remember(PyObject *object, owner_id owner, const struct shape *shape, PyObject *value)
{
    struct mapped *entry = map_object(&copies, object, owner, shape);
    if (entry)
        Py_XSETREF(entry->value, Py_NewRef(value));
    return entry != NULL;
}

static int can_be_taken(const struct shape *shape, PyObject *value)
{
    if (PyFunction_Check(value)) /* a copy lacks what a restart would drop, such as its annotations */
        return adoption.is_loading && !owner_of_function(value);
    if (shape->kind == OBJECT && Py_TYPE(value) != shape->type)
        return 0;
    if (PyDict_CheckExact(value) && is_actors(owner_number(value))) /* a former __dict__ is watched, and would log each write twice */
        return 0;
    return Py_REFCNT(value) == 1 || (adoption.is_loading && !owner_number(value));
}

int adopt_with_identity(const struct shape *shape, PyObject *original, PyObject *value, size_t depth, PyObject **new_value)
{
    if (original == value && is_own(shape, value)) {
        if (is_marking)
            note_reached(value);
        return 1;
    }
    PyObject *known = known_copy(shape, original);
    if (known) {
        *new_value = Py_NewRef(known);
        return 1;
    }
    if (original == value && can_be_taken(shape, value))
        return take_over(shape, value, value, depth);
    *new_value = original == value ? shallow_copy(shape, value) : Py_NewRef(value);
    int done = *new_value != NULL;
    if (done && (original == value || is_mutable_container(original) || has_stand_in(original))) {
        original = original_of(original);
        done = remember(original, adoption.owner, shape, *new_value) && remember(*new_value, 0, NULL, original);
    }
    if (done && take_over(shape, *new_value, value, depth))
        return 1;
    Py_CLEAR(*new_value);
    return 0;
}

int adopt_buffer(PyObject *buffer, PyObject **new_value)
{
    const struct mapped *known = find_object(&copies, original_of(buffer), adoption.owner, NULL);
    PyObject *new_stored = known ? Py_NewRef(known->value) : adopted_buffer(buffer);
    if (!new_stored) /* it was written to an object that has left the state since */
        return ignore_wrong_value();
    int done = known || new_stored == buffer || remember(original_of(buffer), adoption.owner, NULL, new_stored);
    if (done && new_stored != buffer)
        *new_value = new_stored;
    else
        Py_DECREF(new_stored);
    return done;
}

/* A method of a container is looked up again, since the tracked class may have its own. */
int adopt_method(const struct shape *shape, PyObject *method, size_t depth, PyObject **new_value)
{
    PyObject *object = bound_object(method), *new_object;
    PyObject *new_second_reference = Py_REFCNT(method) > 1 ? Py_NewRef(object) : NULL;
    int done = adopt_value(shape->parts[0].shape, object, depth, &new_object);
    Py_XDECREF(new_second_reference);
    if (!done)
        return 0;
    if (PyMethod_Check(method))
        *new_value = PyMethod_New(PyMethod_GET_FUNCTION(method), new_object ? new_object : object);
    else
        *new_value = PyObject_GetAttrString(new_object ? new_object : object, ((PyCFunctionObject *)method)->m_ml->ml_name);
    Py_XDECREF(new_object);
    return *new_value != NULL;
}

/* Whole actors */

int adopt_as_graph(const struct shape *shape, PyObject *instance, owner_id owner)
{
    adoption.owner = owner;
    set_owner(instance, adoption.owner);
    return adopt_parts(shape, instance, 0) && adopt_waiting();
}

int adopt_new_keys(void)
{
    int done = 1;
    for (Py_ssize_t at = 0; done && keyed && at < Py_SIZE(keyed); at++)
        done = may_go_on(adopt_newest_keys(PyList_GET_ITEM(keyed, at))) && adopt_waiting();
    Py_CLEAR(keyed);
    return done;
}

int end_adoption(int done)
{
    done = done && adopt_new_keys();
    for (Py_ssize_t at = 0; done && unnoted && at < Py_SIZE(unnoted); at++)
        done = note_hashes(PyList_GET_ITEM(unnoted, at));
    adoption = (struct adoption){0};
    Py_CLEAR(unnoted);
    Py_CLEAR(waiting);
    Py_CLEAR(keyed);
    clear_objects(&new_keys);
    clear_objects(&copies);
    return done;
}
