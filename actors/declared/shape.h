/* A *shape* is a type in the form in which C checks values against it. shapes.py builds the shapes from an app's
 * annotations.
 *
 *     orders: dict[str, Order | None]
 *
 * A *location* is anything that holds a value: a field, or an item or a key of a container. Shapes of locations
 * alternate with shapes of values. The field above is a LOCATION with one part, a DICT. That has two parts, the
 * LOCATIONs of its keys and of its values. The second has the OBJECT for Order as its part, whose parts are the
 * LOCATIONs of Order's fields. Scalars such as str and None need no part: they are bits in the location's `holds`.
 *
 * A written value enters the state in two steps:
 *
 * 1. `check_value` says whether a snapshot can hold it. It changes nothing, so the command can still fail.
 * 2. `adopt_value` makes it what a snapshot would give back. It converts values of another class than the declared
 *    one, copies what is mutable and has a second reference, and makes lists, dicts, sets and Tables tracked.
 *
 * Invariant: after a commit, no handler can tell the state from one that was restored from a snapshot. Replicas may
 * differ in their reference counts, and so in what they copy, since shared_objects.c has already dealt with every
 * object whose copying a later command could notice.
 */
#pragma once
#include "message_codec.h"
#include "undo_log.h"

/* The maximum depth of containers and objects within an actor. It is replicated state: changing it requires a new
 * rule. Windows runs no replicas, and its stack is a quarter the size. */
#ifndef _WIN32
enum { DEPTH_MAX = 8000 };
#else
enum { DEPTH_MAX = 1600 };
#endif

/* What a shape describes:
 *
 * - ANYTHING: a location whose values are never checked
 * - LOCATION: a field, an item or a key. Its parts are the shapes of the values that it may hold.
 * - LEAF: a value that has no parts to visit, such as a Decimal
 * - TUPLE and SEQUENCE: a tuple with one part for each item, and a tuple of any length with one part for all
 * - OBJECT: an actor, a record or an undeclared object, with one part for each field
 * - METHOD: a bound method, whose part is its object
 * - DICT and TABLE: the first part is for the keys, and the second for the values
 * - the other containers: their one part is for the items
 */
enum shape_kind { ANYTHING, LOCATION, LEAF, LIST, DICT, SET, FROZENSET, TABLE, TUPLE, SEQUENCE, OBJECT, DEQUE, METHOD };

/* The `flags` of a shape. Most of them also cover everything inside it, so that a walk can skip whole branches. */
enum {
    IS_MUTABLE = 1,     /* it or something inside can change */
    HAS_CONTAINERS = 2, /* it or something inside has to be tracked */
    IS_RECURSIVE = 4,   /* it contains a recursive class, so its depth is unbounded */
    HAS_RECORDS = 8,    /* it or something inside is an object or a TypedDict */
    HAS_ENCODED_DICT = 16, /* it is an object, and an encoder writes whatever is in its __dict__ */
    IS_FROZEN = 32,     /* it is an object whose own fields cannot change */
    HAS_UNDECLARED = 64, /* it or something inside may be of a class that its location does not name */
    NEEDS_OWNER = 128,   /* an actor that holds it is always a graph (graph.h) */
    HAS_DATETIMES = 256, /* it or something inside is declared as a datetime */
    /* Each class of objects is given one of the higher bits, which several classes may share. The bit says that the
     * value, or something inside, may be of that class. */
};

/* The `traits` of a shape. Unlike flags, they say nothing of what is inside it. */
enum {
    IS_UNDECLARED = 1,  /* it is the shape of a class, for the values in undeclared locations */
    HAS_ATTRIBUTES = 2, /* it is an undeclared object with a __dict__ */
    HAS_ENTRIES = 4,    /* it is an undeclared object that derives from dict */
    IS_CHANGELESS = 8,  /* it is an undeclared object that is frozen */
    STAYS_BARE = 16,    /* its __dict__ is not stored (bare_values.c) */
    IS_GUARDED = 32,    /* it may lie in a field that a record's hook or validator sees */
    HAS_NO_PARTS = 64,  /* it is a value that the garbage collector tracks, although it refers to no object */
    HAS_FACTORY = 128,  /* it is an undeclared defaultdict, whose factory is stored */
    IS_TOTAL = 256,     /* it is a LEAF that stays bare, and any value without attributes can be stored */
    HAS_SERIALS = 512,  /* it is an actor with an undeclared field, whose objects are numbered (serials.c) */
};

/* The size of a location's cache of shapes. It is large enough that an app's classes rarely displace each other. */
enum { UNDECLARED_CACHE_SIZE = 251 };

/* An instance of `_native.Shape`. The meaning of some members depends on the kind. */
struct shape {
    PyObject_HEAD
    enum shape_kind kind;
    unsigned int flags;
    /* For a LOCATION: the HOLDS_ bits (message_codec.h) of the scalars that need no further check. For an OBJECT:
     * the bit of its class in `flags`. */
    unsigned int holds;
    PyTypeObject *type;    /* the class of the values, as a snapshot gives them back. LOCATION: datetime, or NULL */
    PyTypeObject *tracked; /* the class of a list, dict or set while it is in the state */
    /* A Python object, or NULL. For a LOCATION: a function that converts a value, or raises. For a LEAF: the set of
     * allowed values, or if it STAYS_BARE, a function that checks a value and may copy it. For the others: a
     * function that validates a value. */
    PyObject *function;
    PyObject *constraint;  /* of a LOCATION or a container: a StateCheck (fields/constraints.py), or NULL */
    unsigned int traits;
    PyObject *undeclared_shapes;   /* for an undeclared LOCATION: maps any class to its shape; otherwise NULL */
    struct cached_shape *undeclared_cache; /* UNDECLARED_CACHE_SIZE entries of that map, which never change */
    PyObject *factory;       /* for a declared defaultdict: the factory that it gets when it is stored; or NULL */
    struct shape *undeclared_dict; /* for an undeclared value: the shape of an undeclared dict; otherwise NULL */
    Py_ssize_t declared_count; /* for a LOCATION: the parts from here on are subclasses that its type does not name */
    Py_ssize_t length_min, length_max, count; /* the allowed lengths of a container; the number of parts */
    struct part {
        struct shape *shape;
        PyObject *name; /* the name of a field */
        size_t offset;  /* the offset of the field's slot, or 0 if the field is in the object's __dict__ */
        Py_ssize_t rank; /* see get_dict_field */
        int is_guarded;  /* whether a hook or a validator of the record sees this field */
    } *parts;
    PyObject *owned; /* the arguments of `define`, which keep `type`, `function` and the parts alive */
    /* The method table of the class `tracked`. It is empty, and only serves to get from that class to this shape. */
    PyMethodDef methods[1];
};

extern PyTypeObject *shape_type;
extern PyType_Spec shape_spec;

/* Return the shape of a list, a dict, a set or a deque that is known to be tracked. */
static inline struct shape *shape_of(PyObject *container)
{
    return (struct shape *)((char *)Py_TYPE(container)->tp_methods - offsetof(struct shape, methods));
}

/* Every tracked class has this table as its `tp_getset`, and no other class does, which is how `is_tracked` tells. */
extern PyGetSetDef tracked_attributes[];

static inline int is_tracked(PyObject *value) { return Py_TYPE(value)->tp_getset == tracked_attributes; }

/* Make the class of a container's shape. `slots` has room for three more; `methods` is static, and ends with NULL. */
PyObject *new_tracked_class(struct shape *shape, PyType_Slot *slots, size_t count, const PyMethodDef *methods);
/* Give a list, dict or set another class with the same layout. */
void set_class(PyObject *container, PyTypeObject *type);

/* Return whether a str can be encoded. It cannot if it has a lone surrogate. */
static inline int is_utf8(PyObject *text)
{
    if (PyUnicode_IS_ASCII(text) || PyUnicode_AsUTF8AndSize(text, NULL))
        return 1;
    PyErr_Clear();
    return 0;
}

extern PyObject *unset_value; /* `UNSET` of fields/required_fields.py; None turns `is_placeholder` off, for a test */

/* Return whether this value only marks a new actor's field as not set yet. No type takes it, so nothing need try to
 * convert it. */
static inline int is_placeholder(PyObject *value)
{
    return (value == unset_value || Py_IS_TYPE(value, &PyBaseObject_Type)) && unset_value != Py_None;
}

/* Return whether a value is a scalar that this location takes as it is, so that a commit has nothing to do for it. */
static inline int is_settled(const struct shape *declared, PyObject *value)
{
    unsigned int kind = kind_of(value) & declared->holds;
    return kind && !declared->constraint && (kind != HOLDS_STR || is_utf8(value));
}

/* Return whether a container has a constraint or a limit on its length. Each change to it then needs a check, even a
 * removal. */
static inline int is_limited(const struct shape *shape)
{
    return shape->length_min || shape->length_max != PY_SSIZE_T_MAX || shape->constraint;
}

/* A TypedDict has a named part for each key, after the two of every dict. */
static inline int is_typed_dict(const struct shape *shape) { return shape->kind == DICT && shape->count > 2; }

/* Return the location of the value under this key of a dict. Only a TypedDict has different ones for different keys. */
static inline const struct shape *value_location(const struct shape *shape, PyObject *key)
{
    for (Py_ssize_t at = 2; at < shape->count; at++)
        if (shape->parts[at].name == key) /* most keys are interned */
            return shape->parts[at].shape;
    for (Py_ssize_t at = 2; at < shape->count && PyUnicode_Check(key); at++)
        if (PyUnicode_Compare(shape->parts[at].name, key) == 0)
            return shape->parts[at].shape;
    return shape->parts[1].shape;
}

/* Return the shape of a class of objects, or NULL if the class is no part of the state. `class_shape` is the cached
 * version. */
struct shape *find_class_shape(struct undo_log *log, PyTypeObject *type);

static inline struct shape *class_shape(struct undo_log *log, PyTypeObject *type)
{
    size_t at = (uintptr_t)type % CLASS_CACHE_SIZE;
    return log->class_cache[at].type == type ? log->class_cache[at].shape : find_class_shape(log, type);
}

/* Adopt the fields of an actor, outside of the log. Returns None. */
PyObject *shape_adopt(PyObject *shape, PyObject *instance);

/* The slow path of `shape_for`. */
struct shape *find_shape_for(const struct shape *declared, PyObject *value);
/* Return the shape of a value in an undeclared location. Returns NULL, never with an exception, if the location's
 * function has to look at the value. */
struct shape *undeclared_shape_of(const struct shape *location, PyObject *value);
/* Return whether an undeclared location replaces this value by a *stand-in* of another class (stand_ins.py). */
int has_stand_in(PyObject *value);
/* Make the stand-in for a value. Until the commit, a walk takes the parts from the stand-in, and the identity from
 * the value. */
PyObject *new_stand_in(PyObject *value);
/* Return whether a location's declared type names this part, as opposed to a base class of it. */
int is_declared_in(const struct shape *location, const struct shape *part);

/* Return the part of a location that describes this value, or NULL if the value has to be converted. */
static inline struct shape *shape_for(const struct shape *declared, PyObject *value)
{
    if (!declared->count)
        return declared->undeclared_shapes ? undeclared_shape_of(declared, value) : NULL;
    struct shape *first = declared->parts[0].shape;
    return first->type == Py_TYPE(value) && !first->function ? first : find_shape_for(declared, value);
}

/* Whether an adoption leaves this value as it is, and need not look inside. */
static inline int is_plain_leaf(const struct shape *location, PyObject *value)
{
    if (is_settled(location, value))
        return 1;
    const struct shape *shape = shape_for(location, value);
    return shape && shape->kind == LEAF && !(shape->traits & STAYS_BARE);
}

/* Return a field's value, borrowed. Returns NULL without an exception if the field is not set. */
static inline PyObject *get_field(PyObject *object, const struct part *field)
{
    return field->offset ? *(PyObject **)((char *)object + field->offset) : get_dict_field(object, field->name, field->rank);
}

/* Like `get_field`, but faster in a loop over all fields. See `next_dict_field` for `new_fields`. */
static inline PyObject *next_field(PyObject *object, const struct part *field, PyObject **new_fields)
{
    return field->offset ? get_field(object, field) : next_dict_field(object, field->name, field->rank, new_fields);
}

int set_dict_field(PyObject *object, PyObject *name, PyObject *new_value);

/* Set a field without logging it. This steals the reference to the value, and NULL unsets the field. */
static inline int set_field(PyObject *object, const struct part *field, PyObject *new_value)
{
    if (!field->offset)
        return set_dict_field(object, field->name, new_value);
    PyObject **slot = (PyObject **)((char *)object + field->offset), *before = *slot;
    *slot = new_value;
    Py_XDECREF(before);
    return 1;
}

/* deviations.c */

enum {
    OTHER_VALUE = 1,     /* a value may have a class that its location does not declare, and may hide anything */
    OTHER_RECORD = 2,    /* such a value may stand for a record or a TypedDict; the search ends there */
    OTHER_ATTRIBUTE = 4, /* an encoder would write more than the fields of a record */
    LOCAL_TIME = 8,      /* a datetime is not in UTC */
};

/* Return the bits above for a message, or for the value of a location. It enters only the locations that have one of
 * `flags`, or all if that is 0. It may leave an exception set. */
unsigned int deviations_of(const struct shape *shape, PyObject *value, unsigned int flags);

/* check_value.c */

/* Check that a snapshot can hold this value in the location `declared`. If it cannot, raise the error for the
 * command. */
int check_value(struct check *check, const struct shape *declared, PyObject *value, size_t depth);
/* Return whether `check_value` is certain to accept the value without calling Python. A result of 0 proves nothing. */
int fits_exactly(const struct shape *declared, PyObject *value);
/* Whether everything in this object or container has exactly its declared type, so that it can surely be decoded. It runs
 * no code of the app, and returns 0 wherever only that or a conversion could tell. */
int fits_throughout(const struct shape *shape, PyObject *value, size_t depth);
/* Check what concerns a container as a whole, such as its length, but not its items. */
int check_container(const struct check *check, const struct shape *shape, PyObject *container);
/* Check an actor, or the value of a LOCATION, that may be a whole graph. */
int check_root(struct check *check, const struct shape *shape, PyObject *value);
/* Check the fields of an object, and run its validators. */
int check_object(struct check *check, const struct shape *shape, PyObject *object, size_t depth);
int validate_object(struct check *check, const struct shape *shape, PyObject *object);
/* Return a new reference to the value as a snapshot would give it back, or raise if it cannot be converted. */
PyObject *convert_value(const struct shape *declared, PyObject *value);

/* adopt_value.c */

/* Whether a shared frozen record or NamedTuple is copied too, so that `is` says the same as after a restore. */
extern int copies_constants;
/* Clear the exception and return 1 if a value may have caused it. Return 0, and leave it set, if it concerns the
 * process, as MemoryError and KeyboardInterrupt do. */
int ignore_wrong_value(void);
/* Adopt a value, which is borrowed from its location. `*new_value` receives its replacement, or NULL if it stays. A
 * wrong value stays as it is. */
int adopt_value(const struct shape *declared, PyObject *value, size_t depth, PyObject **new_value);
/* Like `adopt_value`, for a key or a member of a set. It stays shared if it can, since replacing it may cost O(n). */
int adopt_key(const struct shape *declared, PyObject *key, size_t depth, PyObject **new_key);
int adopt_field(PyObject *object, const struct part *field, size_t depth);
int adopt_items(const struct shape *declared, PyObject *list, Py_ssize_t start, Py_ssize_t end, size_t depth);
/* Adopt the value that a dict or a Table has under this key, if it has one. */
int adopt_entry(const struct shape *declared, PyObject *mapping, PyObject *key, size_t depth);
/* Adopt the keys and values of a dict or a Table, or the members of a set. */
int adopt_keys(const struct shape *shape, PyObject *container, size_t depth);
/* Return a shallow copy of a container, of an object's fields, or of a function. */
PyObject *copy_of(const struct shape *shape, PyObject *value);
/* Set the `default_factory` of a defaultdict without logging it. */
int set_factory(PyObject *dict, PyObject *factory);
/* Start or stop logging the writes to one container. */
void set_tracked(const struct shape *shape, PyObject *container, int tracks);
/* Track the containers in an object that was just decoded, or stop tracking those of one in the state. */
int set_tracking(const struct shape *shape, PyObject *value, int tracks, size_t depth);
