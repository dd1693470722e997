/* Turns the values of one lookup into tests, and into ranges of its plan's indexes, for reader.c.
 *
 *     Order.find(status="open", price__lt=100)  # With an index on (status, price).
 *
 * An index's entries sort by their bytes, so the matches lie in a *span* between two byte strings, its bounds. The
 * leading fields that the lookup *fixes* give a common prefix, the *base*: here the bytes of "open". The conditions
 * on the next field *limit* the span within that base. An `in` condition gives one base, and so one range, for each
 * of its values.
 *
 * This repeats `path_of` in index_paths.py, and how that file applies a cursor and a condition on the key. It
 * declines any value that would need a conversion, a warning or an error.
 *
 * The objects that these functions return are owned by the lookup (`keep` in plan_reader.h). Most of them return
 * NULL if they are given NULL, so that calls can be nested. To *decline* is to return 0 or NULL without an exception,
 * which leaves the lookup to Python.
 *
 * A *term* is a condition without its value, and an *outline* lists the terms that one index serves (plan_reader.h).
 * For each call, `make_tests` joins the terms with the given values, and `ranges_of` then computes each outline's
 * ranges. In an entry, None is a zero byte, other values begin with PRESENT or more, and END is above them all.
 */
#include "plan_reader.h"

/* The positions of fields in two NamedTuples: `Cursor` (criteria.py) and `KeySet` (keys.py). */
enum { CURSOR_VALUES, CURSOR_KEY };
enum { KEY_SET_SPANS = 1 };

static PyObject *empty_bytes, *zero_byte, *present_byte, *end_byte;

int prepare_bounds(void)
{
    return (empty_bytes = bytes_from((uint8_t[]){0}, 0)) && (zero_byte = bytes_from((uint8_t[]){0}, 1)) &&
           (present_byte = bytes_from((uint8_t[]){PRESENT}, 1)) && (end_byte = bytes_from((uint8_t[]){END}, 1));
}

/* Bounds */

/* Concatenate two byte strings. */
static PyObject *joined(struct lookup *lookup, PyObject *first, PyObject *second)
{
    if (!first || !second)
        return NULL;
    return first == empty_bytes ? second : keep(lookup, PySequence_Concat(first, second));
}

/* Return the least bound that is greater than all entries with this prefix. */
static PyObject *prefix_end(struct lookup *lookup, PyObject *prefix) { return prefix ? keep(lookup, new_prefix_end(prefix)) : NULL; }

/* Intersect a span with the one from `start` to `end`. */
static int narrow(struct span *span, PyObject *start, PyObject *end)
{
    if (!start || !end)
        return 0;
    if (is_less(span->start, start))
        span->start = start;
    if (is_less(end, span->end))
        span->end = end;
    return 1;
}

static int read_span(PyObject *pair, struct span *span) { return pair && PyArg_ParseTuple(pair, "SS", &span->start, &span->end); }

PyObject *bound_after(struct lookup *lookup, PyObject *entry) { return joined(lookup, entry, zero_byte); }

/* Values */

/* Return the value's class, or for a tuple the classes of its parts. */
static PyObject *classes_of(struct lookup *lookup, PyObject *value)
{
    if (!PyTuple_CheckExact(value))
        return (PyObject *)Py_TYPE(value);
    PyObject *classes = keep(lookup, PyTuple_New(Py_SIZE(value)));
    for (Py_ssize_t at = 0; classes && at < Py_SIZE(value); at++)
        PyTuple_SetItem(classes, at, Py_NewRef((PyObject *)Py_TYPE(PyTuple_GetItem(value, at))));
    return classes;
}

/* Return a given value in the form in which it is compared. It declines unless C can compare the value, and its
 * field can hold it (domains.py). */
static PyObject *usual_value(struct lookup *lookup, const struct term *term, PyObject *given)
{
    const struct compared_types *types = &lookup->reader->types;
    PyObject *value = keep(lookup, new_with_known_values(types, term->members == Py_None ? NULL : term->members, given));
    if (!value || is_plain_value(types, value) <= 0 || is_nan(types, value))
        return NULL;
    /* An equality or an `in` compares the whole value, and only those may be given None. For them and for `contains`,
     * the field must be able to hold the value: either its class is in `classes`, or the value is in `choices`. */
    int is_whole = term->operation == Py_EQ || term->operation == OPERATION_IN;
    if (!is_whole && value == Py_None)
        return NULL;
    if (term->classes == Py_None || !(is_whole || term->operation == OPERATION_CONTAINS))
        return value;
    PyObject *classes = classes_of(lookup, PyTuple_CheckExact(given) ? given : value);
    if (!classes)
        return NULL;
    int may_be_held = PySet_Contains(term->classes, classes);
    if (may_be_held == 0)
        may_be_held = PySet_Contains(term->choices, value);
    return may_be_held > 0 ? value : NULL;
}

/* Like `usual_value`, for the collection of an `in` condition. Returns a tuple, and replaces `*given` by a tuple
 * too. It declines any iterable but a list, a tuple or a set, since reading an iterator here would leave nothing
 * for Python, should the lookup be declined later. */
static PyObject *usual_values(struct lookup *lookup, const struct term *term, PyObject **given)
{
    if (!PyList_CheckExact(*given) && !PyTuple_CheckExact(*given) && !PyAnySet_CheckExact(*given))
        return NULL;
    if (PyObject_Size(*given) > lookup->reader->ranges_max)
        return NULL;
    *given = keep(lookup, PySequence_Tuple(*given));
    if (!*given)
        return NULL;
    PyObject *values = keep(lookup, PyTuple_New(Py_SIZE(*given)));
    for (Py_ssize_t at = 0; values && at < Py_SIZE(*given); at++) {
        PyObject *value = usual_value(lookup, term, PyTuple_GetItem(*given, at));
        if (!value)
            return NULL;
        PyTuple_SetItem(values, at, Py_NewRef(value));
    }
    return values;
}

/* Return the `KeySet` for a condition on the key. It declines a value that is wrong for a key. */
static PyObject *key_set(struct lookup *lookup, const struct term *term, PyObject *given)
{
    PyObject *keys = keep(lookup, PyObject_Vectorcall(term->select, &given, 1, NULL));
    return keys == Py_None ? NULL : keys;
}

int make_tests(struct lookup *lookup, PyObject *filters)
{
    for (Py_ssize_t at = 0; at < lookup->reader->terms_count; at++) {
        const struct term *term = &lookup->reader->terms[at];
        PyObject **given = &lookup->values[at];
        *given = PyDict_GetItemWithError(filters, term->name);
        if (!*given)
            return 0;
        PyObject *wanted;
        if (term->select != Py_None)
            wanted = key_set(lookup, term, *given);
        else if (term->operation == OPERATION_IN)
            wanted = usual_values(lookup, term, given);
        else
            wanted = usual_value(lookup, term, *given);
        if (!wanted)
            return 0;
        lookup->tests[at] = (struct test){term->field, term->operation, wanted, term->members == Py_None ? NULL : term->members};
    }
    return 1;
}

/* Ranges */

static PyObject *encoded(struct lookup *lookup, const struct outline *outline, Py_ssize_t field, PyObject *value)
{
    return keep(lookup, new_encoding(outline->index, field, value));
}

/* Return the prefix of all entries whose string begins with the string that has this encoding. */
static PyObject *text_start(struct lookup *lookup, PyObject *encoding)
{
    return encoding ? keep(lookup, PySequence_GetSlice(encoding, 0, Py_SIZE(encoding) - TEXT_END_BYTES)) : NULL;
}

/* Find the span that the conditions allow for the first field after the fixed ones. */
static int find_limits(struct lookup *lookup, const struct outline *outline, struct span *limits)
{
    *limits = (struct span){outline->fields_count ? empty_bytes : present_byte, end_byte};
    for (Py_ssize_t at = 0; at < outline->limits.count; at++) {
        int term = outline->limits.all[at], operation = lookup->tests[term].operation;
        PyObject *bound = encoded(lookup, outline, outline->fixed.count, lookup->values[term]);
        if (operation == OPERATION_STARTS_WITH) {
            bound = PyUnicode_CheckExact(lookup->values[term]) ? text_start(lookup, bound) : NULL;
            if (!narrow(limits, bound, prefix_end(lookup, bound)))
                return 0;
            continue;
        }
        /* For `>` and `<=`, the bound lies after all entries with this value, and otherwise before them. An upper
         * limit also moves the start to PRESENT, which leaves out the entries for None. */
        if (operation == Py_GT || operation == Py_LE)
            bound = prefix_end(lookup, bound);
        int is_lower_limit = operation == Py_GT || operation == Py_GE;
        int done = is_lower_limit ? narrow(limits, bound, end_byte) : narrow(limits, present_byte, bound);
        if (!done)
            return 0;
    }
    return 1;
}

/* Append the range with this base to a list, as three items (see RANGE_BASE), unless it is empty. */
static int add_range(struct lookup *lookup, const struct outline *outline, PyObject *ranges, PyObject *base, struct span limits)
{
    int are_all_fixed = outline->fields_count && outline->fixed.count == outline->fields_count;
    struct span span = {joined(lookup, base, limits.start), NULL};
    if (!span.start)
        return 0;
    span.end = are_all_fixed ? prefix_end(lookup, base) : joined(lookup, base, limits.end);
    if (!span.end)
        return 0;
    if (!outline->fields_count)
        base = present_byte; /* in an index without fields, each entry begins with it */
    /* The key follows the base, so the conditions on the key narrow the span further. In a plan, each of them is a
     * range or a prefix, and so has a single span. */
    for (Py_ssize_t at = 0; at < outline->on_keys.count; at++) {
        PyObject *spans = PyTuple_GetItem(lookup->tests[outline->on_keys.all[at]].wanted, KEY_SET_SPANS);
        struct span keys;
        if (!spans || !read_span(PyList_GetItem(spans, 0), &keys))
            return 0;
        if (!narrow(&span, joined(lookup, base, keys.start), joined(lookup, base, keys.end)))
            return 0;
    }
    if (!is_less(span.start, span.end))
        return 1;
    return PyList_Append(ranges, base) == 0 && PyList_Append(ranges, span.start) == 0 && PyList_Append(ranges, span.end) == 0;
}

/* Return the distinct encodings of a tuple's values, as a sorted list. */
static PyObject *points_of(struct lookup *lookup, const struct outline *outline, Py_ssize_t field, PyObject *values)
{
    PyObject *points = keep(lookup, PyDict_New());
    for (Py_ssize_t at = 0; points && at < Py_SIZE(values); at++) {
        PyObject *point = encoded(lookup, outline, field, PyTuple_GetItem(values, at));
        if (!point || PyDict_SetItem(points, point, Py_None) < 0)
            return NULL;
    }
    points = points ? keep(lookup, PyDict_Keys(points)) : NULL;
    return points && PyList_Sort(points) == 0 ? points : NULL;
}

/* Return the ranges of one index that hold a lookup's matches. At most one fixed field has an `in` condition, and
 * `points` are the encodings of its values. `before` and `after` are the joined encodings of the fixed fields on
 * either side of that field. So each base is `before`, one point, and `after`. Without an `in`, the only base is
 * `before`. */
PyObject *ranges_of(struct lookup *lookup, const struct outline *outline)
{
    PyObject *before = empty_bytes, *points = NULL, *after = empty_bytes;
    for (Py_ssize_t field = 0; field < outline->fixed.count; field++) {
        int term = outline->fixed.all[field];
        PyObject *value = lookup->values[term];
        if (lookup->tests[term].operation == OPERATION_IN) {
            points = points_of(lookup, outline, field, value);
            if (!points)
                return NULL;
        } else {
            PyObject **side = points ? &after : &before;
            *side = joined(lookup, *side, encoded(lookup, outline, field, value));
            if (!*side)
                return NULL;
        }
    }
    struct span limits;
    PyObject *ranges = find_limits(lookup, outline, &limits) ? keep(lookup, PyList_New(0)) : NULL;
    for (Py_ssize_t at = 0; ranges && at < (points ? Py_SIZE(points) : 1); at++) {
        PyObject *base = points ? joined(lookup, joined(lookup, before, PyList_GetItem(points, at)), after) : before;
        if (!base || !add_range(lookup, outline, ranges, base, limits))
            return NULL;
    }
    return ranges;
}

/* Narrow a span to the entries that come after the cursor, which is the last actor of the page before. Its entry in
 * the index is the base, then its values for the order's fields, and then its key. */
int skip_to_cursor(struct lookup *lookup, const struct outline *outline, PyObject *base, struct span *span)
{
    const struct reader *reader = lookup->reader;
    PyObject *values = PyTuple_GetItem(lookup->cursor, CURSOR_VALUES), *key = PyTuple_GetItem(lookup->cursor, CURSOR_KEY);
    if (!values || !key || outline->fixed.count + reader->order_fields_count != outline->fields_count)
        return 0;
    for (Py_ssize_t at = 0; base && at < reader->order_fields_count; at++) {
        PyObject *value = keep(lookup, PySequence_GetItem(values, at));
        base = value ? joined(lookup, base, encoded(lookup, outline, outline->fixed.count + at, value)) : NULL;
    }
    struct span key_span;
    if (!base || !read_span(keep(lookup, PyObject_Vectorcall(reader->span_of_key, &key, 1, NULL)), &key_span))
        return 0;
    return reader->is_backward ? narrow(span, span->start, joined(lookup, base, key_span.start))
                               : narrow(span, joined(lookup, base, key_span.end), span->end);
}
