/* Runs the lookups of one plan (plans.py): encodes their values, chooses among the plan's indexes, reads the ranges and
 * tests the candidates.
 *
 * It repeats `Outline.filled`, and `Lookup._read` with all that it calls. It examines the same actors in the same
 * batches, since a handler may be changing some of them. It declines whatever is unusual: a value of another type, a
 * lookup that reaches its limit, or an order whose ties the index leaves open. Python then starts over, so a function
 * that returns 0 or NULL without an exception has declined. tests/actors/indexes/test_plans.py compares the two.
 */
#include "conditions.h"
#include "index_reads.h"

enum { READER_PARTS_MAX = 16, NO_OUTLINE = -1 };
#define NO_LIMIT PY_SSIZE_T_MAX

/* Positions among the terms or the outlines. */
struct positions {
    const uint8_t *all;
    Py_ssize_t count;
};

struct term {
    PyObject *name, *field;
    int operation;
    PyObject *classes, *choices, *members; /* of the field's `Domain`; None if it has none */
    PyObject *select;                      /* for a condition on the key: makes its `KeySet`, or None. Otherwise None */
};

struct outline {
    struct index *index;
    PyObject *name;
    Py_ssize_t fields_count;
    struct positions fixed, limits, on_keys;
    int is_exact;
    int has_order; /* the whole order, and in one direction */
};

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

/* One call. */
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
enum { CURSOR_VALUES, CURSOR_KEY };
enum { KEY_SET_SPANS = 1 };

static PyObject *empty_bytes, *zero_byte, *present_byte, *end_byte, *has_name;

/* Returns the object as a reference that lasts until the end of the call. */
static PyObject *keep(struct lookup *lookup, PyObject *new_object)
{
    int is_kept = new_object && PyList_Append(lookup->new_kept, new_object) == 0;
    Py_XDECREF(new_object);
    return is_kept ? new_object : NULL;
}

/* Bounds. These functions pass a NULL on. */

static PyObject *joined(struct lookup *lookup, PyObject *first, PyObject *second)
{
    if (!first || !second)
        return NULL;
    return first == empty_bytes ? second : keep(lookup, PySequence_Concat(first, second));
}

static PyObject *prefix_end(struct lookup *lookup, PyObject *prefix) { return prefix ? keep(lookup, new_prefix_end(prefix)) : NULL; }

static int is_less(PyObject *first, PyObject *second) { return PyObject_RichCompareBool(first, second, Py_LT) > 0; }

/* Intersect a span with another. */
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

/* Values */

/* The `comparable` of a value that C can compare, and that gives no cause for a warning. */
static PyObject *usual_value(struct lookup *lookup, const struct term *term, PyObject *given)
{
    const struct compared_types *types = &lookup->reader->types;
    PyObject *value = keep(lookup, new_comparable(types, term->members == Py_None ? NULL : term->members, given));
    if (!value || PySet_Contains(types->plain, (PyObject *)Py_TYPE(value)) <= 0 || is_nan(types, value))
        return NULL;
    if (term->operation != Py_EQ && term->operation != OPERATION_IN)
        return value == Py_None ? NULL : value;
    if (term->classes == Py_None)
        return value;
    int may_be_held = PySet_Contains(term->classes, (PyObject *)Py_TYPE(value));
    return (may_be_held ? may_be_held : PySet_Contains(term->choices, value)) > 0 ? value : NULL;
}

/* A tuple of them. `*given` becomes a tuple too. Any other iterable could be read only once. */
static PyObject *usual_values(struct lookup *lookup, const struct term *term, PyObject **given)
{
    if (!PyList_CheckExact(*given) && !PyTuple_CheckExact(*given) && !PyAnySet_CheckExact(*given))
        return NULL;
    if (PyObject_Size(*given) > lookup->reader->ranges_max || !(*given = keep(lookup, PySequence_Tuple(*given))))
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

static PyObject *key_set(struct lookup *lookup, const struct term *term, PyObject *given)
{
    PyObject *keys = keep(lookup, PyObject_Vectorcall(term->select, &given, 1, NULL));
    return keys == Py_None ? NULL : keys;
}

static int make_tests(struct lookup *lookup, PyObject *filters)
{
    for (Py_ssize_t at = 0; at < lookup->reader->terms_count; at++) {
        const struct term *term = &lookup->reader->terms[at];
        PyObject **given = &lookup->values[at];
        if (!(*given = PyDict_GetItemWithError(filters, term->name)))
            return 0;
        PyObject *wanted = term->select != Py_None           ? key_set(lookup, term, *given)
                           : term->operation == OPERATION_IN ? usual_values(lookup, term, given)
                                                             : usual_value(lookup, term, *given);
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

/* What the conditions allow of the field after the fixed ones. */
static int find_limits(struct lookup *lookup, const struct outline *outline, struct span *limits)
{
    *limits = (struct span){outline->fields_count ? empty_bytes : present_byte, end_byte};
    for (Py_ssize_t at = 0; at < outline->limits.count; at++) {
        int term = outline->limits.all[at], operation = lookup->tests[term].operation;
        PyObject *bound = encoded(lookup, outline, outline->fixed.count, lookup->values[term]);
        if (operation == Py_GT || operation == Py_LE)
            bound = prefix_end(lookup, bound);
        if (!(operation == Py_GT || operation == Py_GE ? narrow(limits, bound, end_byte) : narrow(limits, present_byte, bound)))
            return 0;
    }
    return 1;
}

/* Add the range whose fixed fields have these bytes, unless it is empty. */
static int add_range(struct lookup *lookup, const struct outline *outline, PyObject *ranges, PyObject *base, struct span limits)
{
    int is_complete = outline->fields_count && outline->fixed.count == outline->fields_count;
    struct span span = {joined(lookup, base, limits.start), NULL}, keys;
    if (!span.start || !(span.end = is_complete ? prefix_end(lookup, base) : joined(lookup, base, limits.end)))
        return 0;
    if (!outline->fields_count)
        base = present_byte;
    for (Py_ssize_t at = 0; at < outline->on_keys.count; at++) {
        PyObject *spans = PyTuple_GetItem(lookup->tests[outline->on_keys.all[at]].wanted, KEY_SET_SPANS);
        if (!spans || !read_span(PyList_GetItem(spans, 0), &keys) ||
            !narrow(&span, joined(lookup, base, keys.start), joined(lookup, base, keys.end)))
            return 0;
    }
    return !is_less(span.start, span.end) ||
           (PyList_Append(ranges, base) == 0 && PyList_Append(ranges, span.start) == 0 && PyList_Append(ranges, span.end) == 0);
}

/* The different encodings of a tuple's values, in order. */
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

/* At most one of the fixed fields has several values. */
static PyObject *ranges_of(struct lookup *lookup, const struct outline *outline)
{
    PyObject *before = empty_bytes, *points = NULL, *after = empty_bytes;
    for (Py_ssize_t field = 0; field < outline->fixed.count; field++) {
        int term = outline->fixed.all[field];
        PyObject **part = points ? &after : &before, *value = lookup->values[term];
        if (lookup->tests[term].operation == OPERATION_IN ? !(points = points_of(lookup, outline, field, value))
                                                          : !(*part = joined(lookup, *part, encoded(lookup, outline, field, value))))
            return NULL;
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

static struct span span_at(PyObject *ranges, Py_ssize_t at)
{
    return (struct span){PyList_GetItem(ranges, at + RANGE_START), PyList_GetItem(ranges, at + RANGE_END)};
}

/* Cut off what the cursor has passed. The order's fields are those of the index that are not fixed. */
static int skip_to_cursor(struct lookup *lookup, const struct outline *outline, PyObject *base, struct span *span)
{
    const struct reader *reader = lookup->reader;
    PyObject *values = PyTuple_GetItem(lookup->cursor, CURSOR_VALUES), *key = PyTuple_GetItem(lookup->cursor, CURSOR_KEY);
    if (!values || !key || outline->fixed.count + reader->order_fields_count != outline->fields_count)
        return 0;
    for (Py_ssize_t at = 0; base && at < reader->order_fields_count; at++) {
        PyObject *value = keep(lookup, PySequence_GetItem(values, at));
        base = value ? joined(lookup, base, encoded(lookup, outline, outline->fixed.count + at, value)) : NULL;
    }
    struct span place;
    if (!base || !read_span(keep(lookup, PyObject_Vectorcall(reader->span_of_key, &key, 1, NULL)), &place))
        return 0;
    return reader->is_backward ? narrow(span, span->start, joined(lookup, base, place.start))
                               : narrow(span, joined(lookup, base, place.end), span->end);
}

/* Reading */

/* As `TrackedIndex` in tracked_lookups.py does. */
static int note_read(const struct reader *reader, const struct outline *outline, struct span span)
{
    if (reader->read_ranges == Py_None)
        return 1;
    PyObject *new_range = PyTuple_Pack(4, reader->type_id, outline->name, span.start, span.end);
    int done = new_range && PyList_Append(reader->read_ranges, new_range) == 0;
    Py_XDECREF(new_range);
    return done;
}

static enum finding meets_tests(const struct lookup *lookup, PyObject *actor)
{
    enum finding finding = HOLDS;
    for (Py_ssize_t at = 0; finding == HOLDS && at < lookup->reader->terms_count; at++) {
        const struct test *test = &lookup->tests[at];
        if (lookup->reader->terms[at].select == Py_None) {
            finding = test_actor(&lookup->reader->types, test, actor);
            continue;
        }
        PyObject *new_key = PyObject_GetAttr(actor, test->field);
        PyObject *new_holds = new_key ? PyObject_CallMethodObjArgs(test->wanted, has_name, new_key, NULL) : NULL;
        finding = new_holds ? new_holds == Py_True : FAILED;
        Py_XDECREF(new_holds);
        Py_XDECREF(new_key);
    }
    return finding;
}

/* Reach the actors with these keys, and add the first `*room` that match to `found`. */
static int examine(struct lookup *lookup, PyObject *keys, int is_filtered, PyObject *found, Py_ssize_t *room)
{
    for (Py_ssize_t at = 0, fetched = 0; at < Py_SIZE(keys); at++) {
        if (at == fetched)
            fetched = prefetch_actors(lookup->actors, keys, at);
        PyObject *actor = reach_actor(lookup->transaction, lookup->actors, PyList_GetItem(keys, at), NULL);
        enum finding finding = !actor ? FAILED : !*room ? DOES_NOT_HOLD : is_filtered ? meets_tests(lookup, actor) : HOLDS;
        if (finding == FAILED || finding == UNDECIDED || (finding == HOLDS && PyList_Append(found, actor) < 0))
            return 0;
        *room -= finding == HOLDS;
    }
    lookup->examined += Py_SIZE(keys);
    return 1;
}

/* How a range is read. */
struct walk {
    const struct outline *outline;
    int is_backward, is_filtered;
    Py_ssize_t limit;
};

/* The first keys of a span, which then becomes what is left of it. */
static PyObject *take_keys(struct lookup *lookup, const struct walk *walk, struct span *span, Py_ssize_t count)
{
    PyObject *new_last = NULL;
    PyObject *keys = keep(lookup, new_keys_in(walk->outline->index, *span, walk->is_backward, count, &new_last));
    PyObject *last = keep(lookup, new_last);
    if (!keys || (new_last && !last))
        return NULL;
    struct span covered = *span;
    if (!last)
        span->start = span->end;
    else if (walk->is_backward)
        span->end = covered.start = last;
    else if (!(span->start = covered.end = joined(lookup, last, zero_byte)))
        return NULL;
    return note_read(lookup->reader, walk->outline, covered) ? keys : NULL;
}

/* As `_pages` in index_paths.py. */
static int walk_range(struct lookup *lookup, const struct walk *walk, struct span span, PyObject *found)
{
    Py_ssize_t room = walk->limit, batch = room == NO_LIMIT ? lookup->reader->first_batch : room;
    for (; room && is_less(span.start, span.end); batch = batch < NO_LIMIT / 2 ? 2 * batch : batch) {
        Py_ssize_t budget = lookup->examined_max - lookup->examined;
        PyObject *keys = take_keys(lookup, walk, &span, !budget ? 1 : batch < budget ? batch : budget);
        lookup->is_exhausted = keys && Py_SIZE(keys) && !budget;
        if (!keys || lookup->is_exhausted || !examine(lookup, keys, walk->is_filtered, found, &room))
            return 0;
    }
    return 1;
}

/* The first actors after a cursor, which may be None. */
static PyObject *sorted_page(struct lookup *lookup, PyObject *found, PyObject *cursor)
{
    if (lookup->reader->sort == Py_None) /* for a count */
        return found;
    PyObject *sorted = keep(lookup, PyObject_CallFunctionObjArgs(lookup->reader->sort, found, cursor, NULL));
    return sorted ? keep(lookup, PyList_GetSlice(sorted, 0, lookup->limit)) : NULL;
}

static PyObject *read_in_order(struct lookup *lookup, int number, Py_ssize_t examined_max)
{
    const struct outline *outline = &lookup->reader->outlines[number];
    const struct walk walk = {outline, lookup->reader->is_backward, !outline->is_exact, lookup->limit};
    PyObject *ranges = lookup->ranges[number], *found = outline->has_order ? keep(lookup, PyList_New(0)) : NULL;
    lookup->examined = lookup->is_exhausted = 0;
    lookup->examined_max = examined_max;
    for (Py_ssize_t at = 0; found && at < Py_SIZE(ranges); at += RANGE_ITEMS) {
        struct span span = span_at(ranges, at);
        if (lookup->cursor != Py_None && !skip_to_cursor(lookup, outline, PyList_GetItem(ranges, at + RANGE_BASE), &span))
            return NULL;
        if (!walk_range(lookup, &walk, span, found))
            return NULL;
    }
    return !found || Py_SIZE(ranges) == RANGE_ITEMS ? found : sorted_page(lookup, found, Py_None);
}

static PyObject *read_and_sort(struct lookup *lookup, int number)
{
    const struct walk walk = {&lookup->reader->outlines[number], .is_filtered = 1, .limit = NO_LIMIT};
    PyObject *ranges = lookup->ranges[number], *found = keep(lookup, PyList_New(0));
    lookup->examined = 0;
    lookup->examined_max = lookup->reader->scan_max;
    for (Py_ssize_t at = 0; found && at < Py_SIZE(ranges); at += RANGE_ITEMS)
        if (!walk_range(lookup, &walk, span_at(ranges, at), found))
            return NULL;
    return found ? sorted_page(lookup, found, lookup->cursor) : NULL;
}

static PyObject *scan_all(struct lookup *lookup)
{
    PyObject *instances = lookup->actors->instances;
    if (lookup->reader->read_ranges != Py_None || PyDict_Size(lookup->transaction->quarantined) ||
        PyObject_Size(instances) > lookup->reader->scan_max)
        return NULL;
    Py_ssize_t room = NO_LIMIT;
    PyObject *keys = keep(lookup, PySequence_List(instances)), *found = keys ? keep(lookup, PyList_New(0)) : NULL;
    return found && examine(lookup, keys, 1, found, &room) ? sorted_page(lookup, found, lookup->cursor) : NULL;
}

/* The choice of an index */

/* -1: an exception is set. */
static Py_ssize_t size_of(const struct lookup *lookup, int number, Py_ssize_t enough)
{
    Py_ssize_t size = 0;
    for (Py_ssize_t at = 0; at < Py_SIZE(lookup->ranges[number]); at += RANGE_ITEMS) {
        Py_ssize_t count = count_in(lookup->reader->outlines[number].index, span_at(lookup->ranges[number], at), enough - size);
        if (count < 0)
            return -1;
        size += count;
    }
    return size;
}

struct choice {
    int outline;
    Py_ssize_t size;
};

/* `smallest_of` in index_paths.py. */
static int choose(const struct lookup *lookup, struct positions among, Py_ssize_t enough, struct choice *choice)
{
    *choice = (struct choice){NO_OUTLINE, enough};
    for (Py_ssize_t at = 0; at < among.count; at++) {
        Py_ssize_t size = size_of(lookup, among.all[at], choice->size);
        if (size < 0)
            return 0;
        if (size < choice->size || choice->outline == NO_OUTLINE)
            *choice = (struct choice){among.all[at], size};
    }
    return 1;
}

static int are_same(struct positions first, struct positions second)
{
    return first.count == second.count && memcmp(first.all, second.all, (size_t)first.count) == 0;
}

static PyObject *read_best(struct lookup *lookup)
{
    const struct reader *reader = lookup->reader;
    const Py_ssize_t scan_max = reader->scan_max;
    int are_alike = are_same(reader->ordered, reader->narrowed), has_limit = lookup->limit != NO_LIMIT;
    if (reader->is_direct || (reader->ordered.count == 1 && (are_alike || !reader->narrowed.count)))
        return read_in_order(lookup, reader->is_direct ? 0 : reader->ordered.all[0], scan_max);
    /* Counting a large range takes long. It is needless if another is small, or if a few actors fill the page. */
    Py_ssize_t enough = (reader->few < scan_max ? reader->few : scan_max) + 1;
    struct choice smallest, in_order;
    if (!choose(lookup, reader->narrowed, enough, &smallest))
        return NULL;
    if (smallest.size == enough && enough <= scan_max) {
        if (has_limit && reader->ordered.count == 1) {
            PyObject *found = read_in_order(lookup, reader->ordered.all[0], enough);
            if (found ? lookup->examined < enough : !lookup->is_exhausted)
                return found;
        }
        if (!choose(lookup, reader->narrowed, enough = scan_max + 1, &smallest))
            return NULL;
    }
    in_order = smallest;
    if (!are_alike && !choose(lookup, reader->ordered, enough, &in_order))
        return NULL;
    if (in_order.outline != NO_OUTLINE && (smallest.size > scan_max || in_order.size <= smallest.size))
        return read_in_order(lookup, in_order.outline, scan_max);
    if (in_order.outline != NO_OUTLINE && smallest.size > reader->few && has_limit) {
        PyObject *found = read_in_order(lookup, in_order.outline, smallest.size);
        if (!lookup->is_exhausted)
            return found;
    }
    if (smallest.outline == NO_OUTLINE)
        return scan_all(lookup);
    return smallest.size > scan_max ? NULL : read_and_sort(lookup, smallest.outline);
}

/* The class */

static int begin_lookup(struct lookup *lookup, PyObject *object, PyObject *filters)
{
    const struct reader *reader = lookup->reader = (struct reader *)object;
    lookup->examined = lookup->is_exhausted = 0;
    if (!(lookup->new_kept = PyList_New(0)) || !(lookup->transaction = active_transaction()))
        return 0;
    if (!PyDict_Check(filters) || !(lookup->actors = actors_for(lookup->transaction, reader->class)) || !make_tests(lookup, filters))
        return 0;
    for (Py_ssize_t at = 0; at < reader->outlines_count; at++)
        if (!(lookup->ranges[at] = ranges_of(lookup, &reader->outlines[at])))
            return 0;
    return 1;
}

static PyObject *end_lookup(struct lookup *lookup, PyObject *result)
{
    PyObject *examined = result ? keep(lookup, PyLong_FromSsize_t(lookup->examined)) : NULL;
    PyObject *new_outcome = examined ? PyTuple_Pack(2, result, examined) : PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
    Py_XDECREF(lookup->new_kept);
    return new_outcome;
}

static PyObject *reader_find(PyObject *self, PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 3)
        return PyErr_Format(PyExc_TypeError, "it takes the conditions, a limit and a cursor");
    struct lookup lookup;
    lookup.limit = arguments[1] == Py_None ? NO_LIMIT : (Py_ssize_t)natural_number(arguments[1]);
    lookup.cursor = arguments[2];
    if (lookup.limit <= 0 || (lookup.limit == NO_LIMIT && arguments[1] != Py_None))
        Py_RETURN_NONE;
    return end_lookup(&lookup, begin_lookup(&lookup, self, arguments[0]) ? read_best(&lookup) : NULL);
}

/* An index that serves a count directly need not reach any actor. -1: there is no result. */
static Py_ssize_t count_matches(struct lookup *lookup)
{
    if (!lookup->reader->is_direct) {
        PyObject *found = read_best(lookup);
        return found ? Py_SIZE(found) : -1;
    }
    for (Py_ssize_t at = 0; at < Py_SIZE(lookup->ranges[0]); at += RANGE_ITEMS)
        if (!note_read(lookup->reader, &lookup->reader->outlines[0], span_at(lookup->ranges[0], at)))
            return -1;
    return size_of(lookup, 0, PyObject_Size(lookup->actors->instances));
}

static PyObject *reader_count(PyObject *self, PyObject *filters)
{
    struct lookup lookup;
    lookup.limit = NO_LIMIT;
    lookup.cursor = Py_None;
    Py_ssize_t count = begin_lookup(&lookup, self, filters) ? count_matches(&lookup) : -1;
    return end_lookup(&lookup, count < 0 ? NULL : keep(&lookup, PyLong_FromSsize_t(count)));
}

static int are_below(struct positions positions, Py_ssize_t end)
{
    for (Py_ssize_t at = 0; at < positions.count; at++)
        if (positions.all[at] >= end)
            return 0;
    return 1;
}

static int read_parts(struct reader *self, PyObject *terms, PyObject *outlines)
{
    self->terms_count = Py_SIZE(terms);
    self->outlines_count = Py_SIZE(outlines);
    int is_valid = self->terms_count <= READER_PARTS_MAX && self->outlines_count <= READER_PARTS_MAX &&
                   self->is_direct <= self->outlines_count && are_below(self->ordered, self->outlines_count) &&
                   are_below(self->narrowed, self->outlines_count);
    for (Py_ssize_t at = 0; is_valid && at < self->terms_count; at++) {
        struct term *term = &self->terms[at];
        is_valid = PyArg_ParseTuple(PyTuple_GetItem(terms, at), "UUiOOOO", &term->name, &term->field, &term->operation, &term->classes,
                                    &term->choices, &term->members, &term->select);
    }
    for (Py_ssize_t at = 0; is_valid && at < self->outlines_count; at++) {
        struct outline *outline = &self->outlines[at];
        is_valid = PyArg_ParseTuple(PyTuple_GetItem(outlines, at), "O!Uny#y#y#pp", index_type, &outline->index, &outline->name,
                                    &outline->fields_count, &outline->fixed.all, &outline->fixed.count, &outline->limits.all,
                                    &outline->limits.count, &outline->on_keys.all, &outline->on_keys.count, &outline->is_exact,
                                    &outline->has_order) &&
                   are_below(outline->fixed, self->terms_count) && are_below(outline->limits, self->terms_count) &&
                   are_below(outline->on_keys, self->terms_count);
    }
    if (!is_valid && !PyErr_Occurred())
        PyErr_SetString(PyExc_ValueError, "the plan has too many parts, or names one that it lacks");
    return is_valid;
}

static int make_constants(void)
{
    return (empty_bytes = bytes_from((uint8_t[]){0}, 0)) && (zero_byte = bytes_from((uint8_t[]){0}, 1)) &&
           (present_byte = bytes_from((uint8_t[]){PRESENT}, 1)) && (end_byte = bytes_from((uint8_t[]){END}, 1)) &&
           (has_name = PyUnicode_InternFromString("has"));
}

static PyObject *reader_new(PyTypeObject *type, PyObject *Py_UNUSED(arguments), PyObject *fields)
{
    static char *names[] = {
        "types", "cls", "type_id", "terms", "outlines", "is_direct", "ordered", "narrowed", "sort", "order_fields_count",
        "is_backward", "span_of_key", "read_ranges", "scan_max", "few", "first_batch", "ranges_max", NULL,
    };
    if (!fields)
        return PyErr_Format(PyExc_TypeError, "it takes keywords");
    struct reader *self = new_instance(type);
    PyObject *terms, *outlines;
    if (self && (self->owned = PyDict_Copy(fields)) &&
        parse_named(self->owned, "(O!O!O!)OOO!O!py#y#OnpOOnnnn", names, &PyType_Type, &self->types.enum_class, &PyType_Type,
                    &self->types.decimal_class, &PyFrozenSet_Type, &self->types.plain, &self->class, &self->type_id, &PyTuple_Type,
                    &terms, &PyTuple_Type, &outlines, &self->is_direct, &self->ordered.all, &self->ordered.count, &self->narrowed.all,
                    &self->narrowed.count, &self->sort, &self->order_fields_count, &self->is_backward, &self->span_of_key,
                    &self->read_ranges, &self->scan_max, &self->few, &self->first_batch, &self->ranges_max) &&
        read_parts(self, terms, outlines))
        return (PyObject *)self;
    Py_XDECREF(self);
    return NULL;
}

static void reader_end(PyObject *self)
{
    Py_XDECREF(((struct reader *)self)->owned);
    end_instance(self);
}

static PyMethodDef methods[] = {
    {"find", (PyCFunction)(void (*)(void))reader_find, METH_FASTCALL,
     "(conditions by name, limit, cursor): the actors, and how many it has examined; None if it declines."},
    {"count", reader_count, METH_O, "(conditions by name): the same, with the number of the actors."},
    {NULL, NULL, 0, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "Runs the lookups of one plan; see `reader_for` in readers.py."},
    {Py_tp_new, reader_new},
    {Py_tp_dealloc, reader_end},
    {Py_tp_methods, methods},
    {0, NULL},
};

static PyType_Spec reader_spec = {
    .name = "leftfold.actors._native.Reader",
    .basicsize = sizeof(struct reader),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = parts,
};

int add_reader(PyObject *module)
{
    PyObject *new_type = make_constants() ? PyType_FromSpec(&reader_spec) : NULL;
    int done = new_type && PyModule_AddType(module, (PyTypeObject *)new_type) == 0;
    Py_XDECREF(new_type);
    return done && PyModule_AddIntMacro(module, READER_PARTS_MAX) == 0;
}
