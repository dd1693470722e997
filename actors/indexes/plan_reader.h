/* Declares a lookup's plan as C keeps it, and the state of one call. reader.c explains plans, terms and outlines,
 * and reader_ranges.c explains ranges.
 *
 * A function here that returns 0 or NULL without an exception has *declined* the lookup, which Python then runs
 * itself.
 */
#pragma once
#include "conditions.h"
#include "index_reads.h"

enum { READER_PARTS_MAX = 16, NO_OUTLINE = -1 };
#define NO_LIMIT PY_SSIZE_T_MAX

/* A list of indexes into a reader's terms or outlines. */
struct positions {
    const uint8_t *all;
    Py_ssize_t count;
};

/* One condition of a plan, such as `price__lt`, without its value. */
struct term {
    PyObject *name, *field;
    int operation;
    PyObject *classes, *choices, *members; /* of the field's `Domain`; None if it has none */
    PyObject *select;                      /* for a condition on the key: makes its `KeySet`, or None. Otherwise None */
};

/* How one index can serve a plan. */
struct outline {
    struct index *index;
    PyObject *name;
    Py_ssize_t fields_count;
    /* the terms that fix its leading fields, that limit the next field, and that concern the key */
    struct positions fixed, limits, on_keys;
    int is_exact; /* whether every actor in its ranges is a match */
    int has_order; /* whether it gives the lookup's whole order, in one direction */
};

/* An instance of `_native.Reader`, which runs the lookups of one plan. */
struct reader {
    PyObject_HEAD
    PyObject *owned; /* everything below points into this */
    struct compared_types types;
    PyObject *class, *type_id;
    PyObject *sort, *span_of_key; /* `Order.sorted` and `KeyOrder.span` */
    PyObject *read_ranges;        /* `Reads.ranges` of live queries, or None */
    Py_ssize_t order_fields_count, scan_max, few, first_batch, ranges_max;
    int is_backward, is_direct;
    struct positions ordered, narrowed;
    Py_ssize_t terms_count, outlines_count;
    struct term terms[READER_PARTS_MAX];
    struct outline outlines[READER_PARTS_MAX];
};

/* The state of one call. */
struct lookup {
    const struct reader *reader;
    struct transaction *transaction;
    struct actors *actors;
    PyObject *cursor; /* a `Cursor`, or None */
    Py_ssize_t limit;
    Py_ssize_t examined, examined_max;
    int is_exhausted;
    PyObject *new_kept; /* a list that owns whatever the call makes */
    PyObject *values[READER_PARTS_MAX];
    struct test tests[READER_PARTS_MAX];
    PyObject *ranges[READER_PARTS_MAX]; /* for each outline, a list with the items below for each range */
};

enum { RANGE_BASE, RANGE_START, RANGE_END, RANGE_ITEMS };

/* Have the lookup own a new reference until the call ends, and return the object. It passes NULL on. */
static inline PyObject *keep(struct lookup *lookup, PyObject *new_object)
{
    int is_kept = new_object && PyList_Append(lookup->new_kept, new_object) == 0;
    Py_XDECREF(new_object);
    return is_kept ? new_object : NULL;
}

static inline int is_less(PyObject *first, PyObject *second) { return PyObject_RichCompareBool(first, second, Py_LT) > 0; }

static inline struct span span_at(PyObject *ranges, Py_ssize_t at)
{
    return (struct span){PyList_GetItem(ranges, at + RANGE_START), PyList_GetItem(ranges, at + RANGE_END)};
}

/* reader_ranges.c */

int prepare_bounds(void);
/* Fill in `values` and `tests`. */
int make_tests(struct lookup *lookup, PyObject *filters);
/* Return the list of an outline's ranges. At most one of its fixed fields may have several values. */
PyObject *ranges_of(struct lookup *lookup, const struct outline *outline);
/* Cut off what the cursor has passed. The order's fields must be those of the index that are not fixed. */
int skip_to_cursor(struct lookup *lookup, const struct outline *outline, PyObject *base, struct span *span);
/* The least bound that is greater than an entry. */
PyObject *bound_after(struct lookup *lookup, PyObject *entry);
