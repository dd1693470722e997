/* A declared type, in the form in which C checks values against it; shapes.py builds these from the classes.
 *
 * A value enters the state in two steps. `check_value` says whether a snapshot can hold it, and changes nothing.
 * `adopt_value` then makes it what a snapshot would give back: it converts values whose type differs from the declared
 * one, copies what is mutable and has a second reference, and makes lists, dicts, sets and Tables tracked.
 *
 * A command that would notice a copy fails before (shared_objects.c), so replicas may count references differently.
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

/* A LOCATION is a field, an item or a key: its parts are the kinds of values that it may hold. */
enum shape_kind { ANYTHING, LOCATION, LEAF, LIST, DICT, SET, FROZENSET, TABLE, TUPLE, SEQUENCE, OBJECT, DEQUE, METHOD };

enum {
    IS_MUTABLE = 1,     /* it or something inside can change */
    HAS_CONTAINERS = 2, /* it or something inside has to be tracked */
    IS_RECURSIVE = 4,   /* it contains a recursive class, so its depth is unbounded */
    HAS_RECORDS = 8,    /* it or something inside is an object or a TypedDict */
    HAS_ENCODED_DICT = 16, /* it is an object, and an encoder writes whatever is in its __dict__ */
    IS_FROZEN = 32,     /* it is an object whose own fields cannot change */
    HAS_UNDECLARED = 64, /* it or something inside may be of a class that its place does not name */
    NEEDS_OWNER = 128,   /* an actor that holds it is always a graph (graph.h) */
    HAS_DATETIMES = 256, /* it or something inside is declared as one */
    /* Each class of objects has one of the higher bits, which it may share with others: it or something inside is one. */
};

/* The traits of a shape say nothing of what is inside it. */
enum {
    IS_UNDECLARED = 1,  /* it is the shape of a class, for the values in open places */
    HAS_ATTRIBUTES = 2, /* it is such an object, with a __dict__ */
    HAS_ENTRIES = 4,    /* it is such an object, and derives from dict */
    IS_CHANGELESS = 8,  /* it is such an object, and is frozen */
    STAYS_BARE = 16,    /* its __dict__ is not stored. The function of such a LEAF checks one, and may copy it (bare_values.py) */
    IS_GUARDED = 32,    /* it may lie in a field that a record's hook or validator sees */
    HAS_NO_PARTS = 64,  /* it is a value that the garbage collector tracks, although it refers to no object */
    HAS_FACTORY = 128,  /* it is a defaultdict in an open place, whose factory is stored */
    IS_TOTAL = 256,     /* it is a LEAF that stays bare, and any value without attributes can be stored */
    HAS_SERIALS = 512,  /* it is an actor with an open field, whose objects are numbered (serials.c) */
};

/* So large that an app's classes rarely displace each other. */
enum { UNDECLARED_CACHE_SIZE = 251 };

struct shape {
    PyObject_HEAD
    enum shape_kind kind;
    unsigned int flags;
    unsigned int holds;    /* of a LOCATION: the plain values that need no further check (message_codec.h). OBJECT: its flag */
    PyTypeObject *type;    /* the class of the values, as a snapshot gives them back. LOCATION: datetime, or NULL */
    PyTypeObject *tracked; /* the class of a list, dict or set while it is in the state */
    PyObject *function;    /* LOCATION: converts a value, or raises. LEAF: the allowed values, or see STAYS_BARE. Others: validates one */
    PyObject *constraint;  /* of a LOCATION or a container: a StateCheck (fields/constraints.py), or NULL */
    unsigned int traits;
    PyObject *undeclared_shapes;   /* of an open LOCATION: the shapes by class, or NULL */
    struct cached_shape *undeclared_cache; /* UNDECLARED_CACHE_SIZE of those, which never change */
    PyObject *factory;       /* of a declared defaultdict: the one that it gets when it is stored, or NULL */
    struct shape *undeclared_dict; /* of an undeclared value: the shape of a dict in an open place, or NULL */
    Py_ssize_t declared_count; /* of a LOCATION: its parts after these are subclasses that it does not name */
    Py_ssize_t length_min, length_max, count;
    struct part {
        struct shape *shape;
        PyObject *name; /* of a field */
        size_t offset;  /* of its slot; 0: it is in the object's __dict__ */
        Py_ssize_t rank; /* see get_dict_field */
        int is_guarded;  /* a hook or a validator of its record sees it */
    } *parts;
    PyObject *owned;                           /* everything above points into this */
    PyMethodDef methods[1]; /* the empty method table of `tracked`, by whose address it finds its shape */
};

extern PyTypeObject *shape_type;
extern PyType_Spec shape_spec;

/* Of a list, dict or set that is known to be tracked. */
static inline struct shape *shape_of(PyObject *container)
{
    return (struct shape *)((char *)Py_TYPE(container)->tp_methods - offsetof(struct shape, methods));
}

/* All tracked classes have these, and no other class does. */
extern PyGetSetDef tracked_attributes[];

static inline int is_tracked(PyObject *value) { return Py_TYPE(value)->tp_getset == tracked_attributes; }

/* Make the class of a container's shape. `slots` has room for three more; `methods` is static, and ends with NULL. */
PyObject *new_tracked_class(struct shape *shape, PyType_Slot *slots, size_t count, const PyMethodDef *methods);
/* Give a list, dict or set another class with the same layout. */
void set_class(PyObject *container, PyTypeObject *type);

static inline int is_utf8(PyObject *text)
{
    if (PyUnicode_IS_ASCII(text) || PyUnicode_AsUTF8AndSize(text, NULL))
        return 1;
    PyErr_Clear();
    return 0;
}

extern PyObject *unset_value; /* `UNSET` of fields/required_fields.py; None turns `is_placeholder` off, for a test */

/* Whether a field of a new actor holds this in place of a value. No type takes it, so nothing need try to convert it. */
static inline int is_placeholder(PyObject *value)
{
    return (value == unset_value || Py_IS_TYPE(value, &PyBaseObject_Type)) && unset_value != Py_None;
}

/* Whether a commit has nothing to do for this value in this place. */
static inline int is_settled(const struct shape *declared, PyObject *value)
{
    unsigned int kind = kind_of(value) & declared->holds;
    return kind && !declared->constraint && (kind != HOLDS_STR || is_utf8(value));
}

/* Whether a change to a container has to be checked, even if it writes no value that does. */
static inline int is_limited(const struct shape *shape)
{
    return shape->length_min || shape->length_max != PY_SSIZE_T_MAX || shape->constraint;
}

/* A TypedDict has a named part for each key, after the two of every dict. */
static inline int is_typed_dict(const struct shape *shape) { return shape->kind == DICT && shape->count > 2; }

/* The place of the value under this key. */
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

/* NULL: the class is not part of the state. */
struct shape *find_class_shape(struct undo_log *log, PyTypeObject *type);

static inline struct shape *class_shape(struct undo_log *log, PyTypeObject *type)
{
    size_t at = (uintptr_t)type % CLASS_CACHE_SIZE;
    return log->class_cache[at].type == type ? log->class_cache[at].shape : find_class_shape(log, type);
}

/* Adopt the fields of an actor, outside of the log. Returns None. */
PyObject *shape_adopt(PyObject *shape, PyObject *instance);

struct shape *find_shape_for(const struct shape *declared, PyObject *value);
/* For a value in an open place. NULL, never with an exception: the place's function has to look at it. */
struct shape *undeclared_shape_of(const struct shape *location, PyObject *value);
/* Whether an open place replaces this value with an object of another class (undeclared/storable/stand_ins.py). */
int has_stand_in(PyObject *value);
/* That object. It has the parts, and the value has the identity until the commit. */
PyObject *new_stand_in(PyObject *value);
/* Whether a place names this part of it. */
int is_declared_in(const struct shape *location, const struct shape *part);

/* The part of a place that describes this value; NULL: it has to be converted. */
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

/* Borrowed; NULL, without an exception: the field is not set. */
static inline PyObject *get_field(PyObject *object, const struct part *field)
{
    return field->offset ? *(PyObject **)((char *)object + field->offset) : get_dict_field(object, field->name, field->rank);
}

/* The same in a loop over the fields; see next_dict_field. */
static inline PyObject *next_field(PyObject *object, const struct part *field, PyObject **new_fields)
{
    return field->offset ? get_field(object, field) : next_dict_field(object, field->name, field->rank, new_fields);
}

int set_dict_field(PyObject *object, PyObject *name, PyObject *new_value);

/* Steals the reference. */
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
    OTHER_VALUE = 1,     /* a value that is not plain may have a class that its place does not declare, and hide anything */
    OTHER_RECORD = 2,    /* one such value may stand for a record or a TypedDict. The search ends there */
    OTHER_ATTRIBUTE = 4, /* an encoder would write more than the fields of a record */
    LOCAL_TIME = 8,      /* a datetime is not in UTC */
};

/* A set of the above, for a message or the value of a place. It enters only the places that have one of these flags, or
 * all if there are none. It may leave an exception set. */
unsigned int deviations_of(const struct shape *shape, PyObject *value, unsigned int flags);

/* check_value.c */

int check_value(struct check *check, const struct shape *declared, PyObject *value, size_t depth);
/* Whether `check_value` would accept the value without calling Python. It may say no to any value. */
int fits_exactly(const struct shape *declared, PyObject *value);
/* Whether everything in this object or container has exactly its declared type, so that it can surely be decoded. It runs
 * no code of the app, and returns 0 wherever only that or a conversion could tell. */
int fits_throughout(const struct shape *shape, PyObject *value, size_t depth);
/* What concerns a container as a whole, such as its length. */
int check_container(const struct check *check, const struct shape *shape, PyObject *container);
/* The same as `check_object`, or as `check_value` for a LOCATION, for what may be a whole graph. */
int check_root(struct check *check, const struct shape *shape, PyObject *value);
/* The fields of an object, and its validators. */
int check_object(struct check *check, const struct shape *shape, PyObject *object, size_t depth);
int validate_object(struct check *check, const struct shape *shape, PyObject *object);
/* The value as a snapshot would give it back, as a new reference. */
PyObject *convert_value(const struct shape *declared, PyObject *value);

/* adopt_value.c */

/* Whether a shared frozen record or NamedTuple is copied too, so that `is` says the same as after a restore. */
extern int copies_constants;
/* Clear the exception, unless it concerns the process and not the value. */
int ignore_wrong_value(void);
/* `value` is borrowed from its place. Sets `*new_value` if that is to replace it. A wrong value stays as it is. */
int adopt_value(const struct shape *declared, PyObject *value, size_t depth, PyObject **new_value);
/* The same for a key or the member of a set. It stays shared if it can, since replacing it may cost O(n). */
int adopt_key(const struct shape *declared, PyObject *key, size_t depth, PyObject **new_key);
int adopt_field(PyObject *object, const struct part *field, size_t depth);
int adopt_items(const struct shape *declared, PyObject *list, Py_ssize_t start, Py_ssize_t end, size_t depth);
/* What a dict or a Table has under this key, if anything. */
int adopt_entry(const struct shape *declared, PyObject *mapping, PyObject *key, size_t depth);
/* The keys and values of a dict or a Table, or the members of a set. */
int adopt_keys(const struct shape *shape, PyObject *container, size_t depth);
/* A shallow copy of a container, of an object's fields, or of a function. */
PyObject *copy_of(const struct shape *shape, PyObject *value);
/* Of a defaultdict, even if it is tracked. */
int set_factory(PyObject *dict, PyObject *factory);
void set_tracked(const struct shape *shape, PyObject *container, int tracks);
/* Track the containers in an object that was just decoded, or stop tracking those of one in the state. */
int set_tracking(const struct shape *shape, PyObject *value, int tracks, size_t depth);
