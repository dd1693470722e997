/* Finds how a message deviates from its declared types, so that its encoder runs only the searches that it needs.
 *
 * A message may hold a record of another class than its field declares, an extra attribute, or a datetime with a
 * time zone. Python has a slow search for each of these, but nearly all messages have none. This file walks the
 * message once along its shape, and returns a bit set of what it may contain (see `deviations_of` in shape.h). If
 * the set is empty, Python skips all of its searches.
 *
 * Only classes count here: no validator, constraint or other code of the app runs.
 *
 * Invariant: the answer never omits a deviation in the locations that were asked for. It may name one that the
 * message lacks, which only costs time.
 *
 * A *shape* describes a declared type (shape.h). A *location* is the shape of something that holds a value, such as a
 * field or a list's item, and its parts are the shapes that the value may have. The walk repeats three steps:
 * `search_location` skips what needs no search, `search_value` finds the shape that the value has, and `search_inside`
 * goes through the locations within that value.
 * `declared` is the shape of a location, and `shape` that of a value. `kind_of` is not 0 for a plain scalar.
 *
 * The bits are OTHER_VALUE (a value may have a class that is not declared), OTHER_RECORD (that value may stand for a
 * record), OTHER_ATTRIBUTE (a record has more than its fields) and LOCAL_TIME (a datetime is not in UTC). The loops
 * stop at OTHER_RECORD. That bit always comes with OTHER_VALUE, which says that the message may hide anything.
 */
#include "local_times.h"
#include "shape.h"

/* The state of one walk. */
struct search {
    unsigned int flags; /* it enters the locations that have one of these flags, or all locations if this is 0 */
    unsigned int found; /* the deviations so far */
};

static void search_inside(struct search *search, const struct shape *shape, PyObject *value, size_t depth);

/* Return all deviations that a value in this location could hide, for when the search cannot look into it. */
static unsigned int possible_deviations(const struct shape *declared)
{
    /* ANYTHING is the shape of a key that a TypedDict does not declare. */
    int may_be_record = declared->flags & HAS_RECORDS || declared->kind == ANYTHING;
    return OTHER_VALUE | (may_be_record ? OTHER_RECORD : 0);
}

static int is_array(enum shape_kind kind)
{
    return kind == LIST || kind == SET || kind == FROZENSET || kind == TUPLE || kind == SEQUENCE || kind == DEQUE;
}

/* Return the shape of the one container that a location declares, if this value is encoded in the same way, as a
 * tuple is like a list. Otherwise return NULL. */
static const struct shape *container_like(const struct shape *declared, PyObject *value)
{
    if (declared->count != 1)
        return NULL;
    const struct shape *shape = declared->parts[0].shape;
    if (PyList_CheckExact(value) || PyTuple_CheckExact(value) || PyAnySet_CheckExact(value))
        return is_array(shape->kind) ? shape : NULL;
    int are_dicts = PyDict_Check(value) && shape->kind == DICT && !is_typed_dict(shape);
    return are_dicts ? shape : NULL;
}

/* Return whether a value is right although it has no shape. That holds for a time of day, and for a subclass of str
 * or int, such as a StrEnum, in a location for scalars. */
static int is_shapeless(const struct shape *declared, PyObject *value)
{
    return is_time_of_day(value) || (!declared->count && (PyUnicode_Check(value) || PyLong_Check(value)));
}

static void search_value(struct search *search, const struct shape *declared, PyObject *value, size_t depth)
{
    const struct shape *shape = shape_for(declared, value);
    if (!shape && is_datetime(value)) {
        search->found |= is_in_utc(value) ? 0 : LOCAL_TIME;
        return;
    }
    int is_declared_scalar = shape ? shape->kind == LEAF : is_shapeless(declared, value);
    if (is_declared_scalar)
        return;
    if (!shape)
        shape = container_like(declared, value);
    if (!shape || shape->traits & IS_UNDECLARED || depth == DEPTH_MAX) {
        search->found |= possible_deviations(declared);
        return;
    }
    Py_INCREF(value); /* an allocation may run finalizers, which could drop the value */
    search_inside(search, shape, value, depth + 1);
    Py_DECREF(value);
}

static inline int is_sought(const struct search *search, const struct shape *declared)
{
    return !search->flags || declared->flags & search->flags;
}

/* `value` is NULL for a field that is not set. */
static inline void search_location(struct search *search, const struct shape *declared, PyObject *value, size_t depth)
{
    if (!value || declared->kind == ANYTHING)
        search->found |= possible_deviations(declared);
    else if (!kind_of(value) && is_sought(search, declared))
        search_value(search, declared, value, depth);
}

static void search_entries(struct search *search, const struct shape *shape, PyObject *dict, size_t depth)
{
    PyObject *key, *value;
    for (Py_ssize_t at = 0; !(search->found & OTHER_RECORD) && PyDict_Next(dict, &at, &key, &value);) {
        const struct shape *declared = value_location(shape, key);
        Py_INCREF(value);
        search_location(search, shape->parts[0].shape, key, depth);
        search_location(search, declared, value, depth);
        Py_DECREF(value);
    }
}

static void search_sequence(struct search *search, const struct shape *shape, PyObject *sequence, size_t depth)
{
    for (Py_ssize_t at = 0; !(search->found & OTHER_RECORD) && at < Py_SIZE(sequence); at++) {
        if (shape->kind == TUPLE && at == shape->count) { /* it has more items than its type */
            search->found |= possible_deviations(shape);
            return;
        }
        search_location(search, shape->parts[shape->kind == TUPLE ? at : 0].shape, PySequence_Fast_GET_ITEM(sequence, at), depth);
    }
}

static void search_collection(struct search *search, const struct shape *shape, PyObject *collection, size_t depth)
{
    PyObject *new_iterator = PyObject_GetIter(collection), *new_item;
    while (new_iterator && !(search->found & OTHER_RECORD) && (new_item = PyIter_Next(new_iterator))) {
        search_location(search, shape->parts[0].shape, new_item, depth);
        Py_DECREF(new_item);
    }
    Py_XDECREF(new_iterator);
    if (PyErr_Occurred())
        search->found |= OTHER_VALUE | OTHER_RECORD;
}

/* Return whether an object's __dict__ holds nothing but its declared fields. */
static int has_only_fields(const struct shape *shape, PyObject *object)
{
    PyObject *new_attributes = PyObject_GenericGetDict(object, NULL);
    if (!new_attributes)
        return 0;
    Py_ssize_t extra_count = PyDict_Size(new_attributes);
    for (Py_ssize_t at = 0; at < shape->count; at++)
        if (!shape->parts[at].offset && PyDict_GetItem(new_attributes, shape->parts[at].name))
            extra_count--;
    Py_DECREF(new_attributes);
    return !extra_count;
}

static void search_fields(struct search *search, const struct shape *shape, PyObject *object, size_t depth)
{
    PyObject *new_fields = NULL;
    for (Py_ssize_t at = 0; !(search->found & OTHER_RECORD) && at < shape->count; at++) {
        const struct part *field = &shape->parts[at];
        if (is_sought(search, field->shape))
            search_location(search, field->shape, next_field(object, field, &new_fields), depth);
    }
    Py_XDECREF(new_fields);
    if (shape->flags & HAS_ENCODED_DICT && !has_only_fields(shape, object))
        search->found |= OTHER_ATTRIBUTE;
}

static void search_inside(struct search *search, const struct shape *shape, PyObject *value, size_t depth)
{
    if (!is_sought(search, shape))
        return;
    if (shape->kind == OBJECT)
        search_fields(search, shape, value, depth);
    else if (shape->kind == DICT)
        search_entries(search, shape, value, depth);
    else if (PyList_Check(value) || PyTuple_Check(value))
        search_sequence(search, shape, value, depth);
    else if (shape->kind == TABLE || shape->kind == TUPLE)
        search->found |= possible_deviations(shape);
    else
        search_collection(search, shape, value, depth);
}

unsigned int deviations_of(const struct shape *shape, PyObject *value, unsigned int flags)
{
    struct search search = {.flags = flags};
    if (shape->kind == LOCATION)
        search_location(&search, shape, value, 0);
    else if (shape->kind == OBJECT && Py_TYPE(value) == shape->type)
        search_fields(&search, shape, value, 0);
    else
        return OTHER_VALUE | OTHER_RECORD;
    return search.found;
}
