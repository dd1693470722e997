/* Adopts the values that have an identity into a graph. adopt_value.c handles all other values, and graph.h gives
 * the overview.
 *
 *     self.hero = self.party[0] = DEFAULTS["hero"]  # Something outside of the state refers to it too.
 *
 * To *adopt* a value is to make it a part of an actor's state, so that later writes to it are logged. A value has an
 * *identity* if all references to it must lead to one object, as with a list or an instance. An *owner number* tells
 * which actor holds an object, and `adoption.owner` is that of the actor that is adopting.
 *
 * If the state held that very object, a write from outside would change this replica alone. But a separate copy for
 * each location would turn one hero into two. So there are three cases:
 *
 * - An object that the actor has already stays as it is.
 * - An object that nothing else refers to is *taken*: it becomes tracked, and gets the actor's owner number.
 * - Any other object is copied, once for each actor. `copies` remembers the copy, so all of the actor's locations
 *   get the same one.
 *
 * Invariant: after an adoption, no cache, constant or message of this process leads to a mutable object of the
 * state.
 *
 * Keys are adopted last. The copy of a key may have another hash than the original, and can only be hashed once its
 * own parts are final. New keys are the newest entries of their dict, so they are popped, adopted and inserted
 * again, which keeps their order.
 *
 * A commit also adopts what a command has written to an object that it then dropped. No check has seen such garbage,
 * so a key's hash may raise there. The commit ignores that error, and goes on with the rest (`may_go_on`).
 *
 * A *shape* describes a type, and a *location* is a field, an item or a key. An adoption has these phases:
 *
 * 1. `adopt_with_identity` chooses among the three cases for a value. `take_over` then *claims* the object or its copy,
 *    which tracks it and gives it the owner number, and adopts its parts in the same way.
 * 2. `adopt_waiting` adopts the parts of the objects that lay too deep for that recursion.
 * 3. `adopt_new_keys` adopts the keys. They have parts too, so phases 1 and 2 run again for them.
 * 4. `end_adoption` records the keys' hashes, and forgets the copies.
 *
 * A function with a parameter `new_value` sets it to the object that the location is to hold instead. It leaves it
 * alone if the value stays.
 */
#include "graph.h"

struct adoption adoption;
/* Maps (original, owner, shape) to the copy that this adoption has made. Under the owner 0, it maps each copy back
 * to its original. */
static struct object_map copies;
/* A list of shapes and objects, alternating. Each object is claimed, but lay too deep for its parts to be adopted at
 * once. */
static PyObject *waiting;
/* A list of the dicts and sets whose newest keys are yet to be adopted. `new_keys` maps each of them to its shape
 * (`value`) and to the count of those keys (`number`). */
static PyObject *containers_with_new_keys;
static struct object_map new_keys;
/* A list of the keys whose hashes are to be recorded (stored_keys.c) once all their parts are adopted. */
static PyObject *keys_to_note;

/* Append to one of the lists above, each of which is NULL while it is empty. */
static int append_to(PyObject **list, PyObject *item)
{
    if (!*list)
        *list = PyList_New(0);
    return *list && PyList_Append(*list, item) == 0;
}

/* Keys */

/* Record that `count` more of a container's newest keys have to be adopted. */
static int add_new_keys(const struct shape *shape, PyObject *container, size_t count)
{
    struct mapped *entry = map_object(&new_keys, container, 0, NULL);
    if (!entry)
        return 0;
    int is_listed = entry->number > 0;
    entry->number += count;
    Py_XSETREF(entry->value, Py_NewRef((PyObject *)shape));
    return is_listed || append_to(&containers_with_new_keys, container);
}

/* A plain leaf, such as a str, needs no adoption. But the keys are popped from the end of the dict, so once an
 * earlier key is queued, every later one has to be counted too. */
int count_new_key(const struct shape *shape, PyObject *container, PyObject *key)
{
    if (is_plain_leaf(shape->parts[0].shape, key) && !find_object(&new_keys, container, 0, NULL))
        return 1;
    return add_new_keys(shape, container, 1);
}

int note_after_adoption(PyObject *key) { return append_to(&keys_to_note, key); }

/* Remove a dict's newest `count` entries, and return them as a list of (key, value), newest first. */
static PyObject *pop_newest(PyObject *dict, size_t count)
{
    PyObject *new_popitem = PyObject_GetAttrString((PyObject *)&PyDict_Type, "popitem");
    PyObject *new_items = new_popitem ? PyList_New(0) : NULL;
    for (; new_items && count && PyDict_GET_SIZE(dict); count--)
        append_or_clear(&new_items, PyObject_CallOneArg(new_popitem, dict));
    Py_XDECREF(new_popitem);
    return new_items;
}

/* Remove from a set the members that `pop_newest` has taken from its order. An undeclared set keeps its order as a
 * dict with the same keys. */
static int discard_members(PyObject *set, PyObject *order, PyObject *items)
{
    if (!PyDict_GET_SIZE(order))
        return PySet_Clear(set) == 0;
    for (Py_ssize_t at = 0; at < Py_SIZE(items); at++)
        if (PySet_Discard(set, PyTuple_GET_ITEM(PyList_GET_ITEM(items, at), 0)) < 0)
            return 0;
    return 1;
}

/* Adopt the keys of popped items, and return a list of what the state is to hold for them, oldest first. */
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

/* Insert the popped values again under their adopted keys. `dict` is the container itself, or the order of a set. */
static int put_back(PyObject *container, PyObject *dict, PyObject *keys, PyObject *items)
{
    for (Py_ssize_t at = 0; at < Py_SIZE(keys); at++) {
        PyObject *key = PyList_GET_ITEM(keys, at), *item = PyList_GET_ITEM(items, Py_SIZE(items) - 1 - at);
        if (!append_entry(dict, key, PyTuple_GET_ITEM(item, 1)))
            return 0;
        int is_scalar = kind_of(key) != 0; /* its hash cannot change, and need not be recorded */
        if (!is_scalar && !note_after_adoption(key))
            return 0;
        if (container != dict && PySet_Add(container, key) < 0)
            return 0;
        note_collisions(container, key);
    }
    return 1;
}

/* Pop the queued keys of a dict or a set, adopt them, and insert them again. */
static int adopt_newest_keys(PyObject *container)
{
    struct mapped *entry = find_object(&new_keys, container, 0, NULL);
    const struct shape *shape = (struct shape *)entry->value;
    size_t count = entry->number;
    entry->number = 0;
    adoption.owner = owner_number(container);
    /* A set has no order of its own. Its members are also the keys of a dict, which is its note (owners.h). */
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

/* Adopt a dict's values now. If any key needs adopting, all keys are queued, so that they keep their order. */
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

/* Return a new reference to the dict that replaces a __dict__ which has other references. One of those may be a
 * location in this actor, so the copy is remembered like that of any dict. */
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

/* Watch an object's __dict__, and adopt its values. If anything else refers to the dict, and the actor does not own it
 * yet, the object first gets a copy. */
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
    /* Python writes attributes without calling a subclass's methods, so only the watcher can log them. */
    if (is_tracked(dict))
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

/* Return whether the actor has this member of a set already, and its hash is its address, which cannot change. */
static int is_own_member(PyObject *member)
{
    int is_own = Py_TYPE(member)->tp_hash == PyBaseObject_Type.tp_hash && owner_number(member) == adoption.owner;
    if (is_own && is_marking)
        note_reached(member);
    return is_own;
}

/* Queue all members of an undeclared set if any of them needs adopting, so that they keep their order. */
static int adopt_undeclared_members(const struct shape *shape, PyObject *set)
{
    PyObject *order = note_of(set), *member;
    for (Py_ssize_t at = 0; PyDict_Next(order, &at, &member, NULL);)
        if (!is_own_member(member) && !is_plain_leaf(shape->parts[0].shape, member))
            return add_new_keys(shape, set, (size_t)PySet_GET_SIZE(set));
    return 1;
}

int adopt_factory(const struct shape *shape, PyObject *dict)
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
    default: /* a set */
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

/* Make the writes to a value logged, and give it the actor's owner number. Its parts are left to the caller. `original`
 * is the value itself, or the object of which it is a copy. There are three ways to track a container:
 *
 * - An undeclared set gets a dict that keeps the order of its members.
 * - A dict that has been an object's __dict__ stays a plain dict when its actor is read or copied, and is watched.
 * - Any other container gets the subclass that logs its writes.
 *
 * An instance gets its serial, which is its lasting number within the actor (serials.c). */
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
        set_note(value, NULL); /* any recorded hash is from another owner */
        if (!pass_serial(value, original))
            return 0;
    }
    set_owner(value, adoption.owner);
    return 1;
}

/* Claim a value for the actor, and adopt its parts: at once, or later if the recursion is too deep. */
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

/* Copy what an object has besides its fields: its __dict__, and its entries if it derives from dict. An OrderedDict
 * has an order of its own, so it is asked for its entries. */
static int copy_undeclared_parts(const struct shape *shape, PyObject *object, PyObject *copy)
{
    PyObject *attributes = shape->traits & HAS_ATTRIBUTES ? attributes_of(object) : NULL;
    /* The __dict__ is shared, so `adopt_attributes` makes the one copy for all its references. */
    if (attributes && Py_REFCNT(attributes) > 1 && attributes != object) {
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

/* Return whether the actor that is adopting holds this value already, and with this shape. */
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

/* Return the original of a copy that this adoption has made, or else the value itself. One actor may be given both
 * an object and another actor's copy of it, and must end up with a single object. */
static PyObject *original_of(PyObject *value)
{
    const struct mapped *entry = find_object(&copies, value, 0, NULL);
    return entry ? entry->value : value;
}

/* Return the object that the adopting actor already has for this value, borrowed, or NULL. That is the actor's copy of
 * the value, or the actor's own original if the value is another actor's copy of it. */
PyObject *known_copy(const struct shape *shape, PyObject *value)
{
    PyObject *original = original_of(value);
    if (original != value && is_own(shape, original))
        return original;
    const struct mapped *entry = find_object(&copies, original, adoption.owner, shape);
    return entry ? entry->value : NULL;
}

/* Add an entry to `copies`. */
static int remember(PyObject *object, owner_id owner, const struct shape *shape, PyObject *value)
{
    struct mapped *entry = map_object(&copies, object, owner, shape);
    if (entry)
        Py_XSETREF(entry->value, Py_NewRef(value));
    return entry != NULL;
}

/* Return whether the actor may keep this very object instead of a copy. */
static int can_be_taken(const struct shape *shape, PyObject *value)
{
    /* A handler's function is always copied, which drops what a restart would drop, such as its annotations. */
    if (PyFunction_Check(value))
        return adoption.is_loading && !owner_of_function(value);
    if (shape->kind == OBJECT && Py_TYPE(value) != shape->type)
        return 0;
    if (PyDict_CheckExact(value) && is_actors(owner_number(value))) /* a former __dict__ is watched, and would log each write twice */
        return 0;
    /* A single reference is that of the value's location. Nothing outside of a freshly read actor refers to its objects. */
    return Py_REFCNT(value) == 1 || (adoption.is_loading && !owner_number(value));
}

/* Choose among the three cases at the top of this file. `original` is what the handler has stored. `value` differs
 * from it if it was converted, and is then a new object, which needs no further copy. */
int adopt_with_identity(const struct shape *shape, PyObject *original, PyObject *value, size_t depth, PyObject **new_value)
{
    int is_converted = original != value;
    if (!is_converted && is_own(shape, value)) {
        if (is_marking) /* a search for garbage is running, and may have passed this location (unreachable.c) */
            note_reached(value);
        return 1;
    }
    PyObject *known = known_copy(shape, original);
    if (known) {
        *new_value = Py_NewRef(known);
        return 1;
    }
    if (!is_converted && can_be_taken(shape, value))
        return take_over(shape, value, value, depth);
    *new_value = is_converted ? Py_NewRef(value) : shallow_copy(shape, value);
    int done = *new_value != NULL;
    /* Remember the copy in both directions. A conversion counts as a copy only if the original's identity matters. */
    if (done && (!is_converted || is_mutable_container(original) || has_stand_in(original))) {
        original = original_of(original);
        done = remember(original, adoption.owner, shape, *new_value) && remember(*new_value, 0, NULL, original);
    }
    if (done && take_over(shape, *new_value, value, depth))
        return 1;
    Py_CLEAR(*new_value);
    return 0;
}

/* Adopt a bytearray or a NumPy array. buffers.py decides whether it is copied, and `copies` remembers the copy. */
int adopt_buffer(PyObject *buffer, PyObject **new_value)
{
    const struct mapped *known = find_object(&copies, original_of(buffer), adoption.owner, NULL);
    PyObject *new_stored = known ? Py_NewRef(known->value) : adopted_buffer(buffer);
    if (!new_stored) /* it was written to an object that has left the state since */
        return ignore_wrong_value();
    int is_new_copy = !known && new_stored != buffer;
    int done = is_new_copy ? remember(original_of(buffer), adoption.owner, NULL, new_stored) : 1;
    if (done && new_stored != buffer)
        *new_value = new_stored;
    else
        Py_DECREF(new_stored);
    return done;
}

/* A bound method is made anew for the adopted object. A built-in one is looked up again, since the container's
 * tracked class may have its own version. */
int adopt_method(const struct shape *shape, PyObject *method, size_t depth, PyObject **new_value)
{
    PyObject *object = bound_object(method), *new_object;
    /* Whoever else holds the method can reach its object. The extra reference makes the adoption copy that object. */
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
    for (Py_ssize_t at = 0; done && containers_with_new_keys && at < Py_SIZE(containers_with_new_keys); at++)
        done = may_go_on(adopt_newest_keys(PyList_GET_ITEM(containers_with_new_keys, at))) && adopt_waiting();
    Py_CLEAR(containers_with_new_keys);
    return done;
}

int end_adoption(int done)
{
    done = done && adopt_new_keys();
    for (Py_ssize_t at = 0; done && keys_to_note && at < Py_SIZE(keys_to_note); at++)
        done = note_hashes(PyList_GET_ITEM(keys_to_note, at));
    adoption = (struct adoption){0};
    Py_CLEAR(keys_to_note);
    Py_CLEAR(waiting);
    Py_CLEAR(containers_with_new_keys);
    clear_objects(&new_keys);
    clear_objects(&copies);
    return done;
}
