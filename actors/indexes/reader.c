/* The fast path for lookups such as `find` and `count`.
 *
 *     Order.find(status="open", price__lt=100, limit=10)
 *
 * Python makes a *plan* once for each form of lookup (plans.py). It lists the conditions as *terms*, and has an
 * *outline* for each index that could serve them. For each call, reader_ranges.c turns the given values into ranges
 * of those indexes. This file then chooses an index, reads its ranges, and tests each candidate against all
 * conditions.
 *
 * An index is *ordered* if it yields actors in the lookup's order, so that reading can stop at the limit. It is
 * *narrowed* if the conditions select only a part of it. `read_best` weighs the two: it reads a small narrowed range
 * and sorts the result, or reads an ordered index until the page is full.
 *
 * Invariant: this repeats `Lookup._read`, and examines the same actors in the same batches, since a handler may be
 * changing some of them. tests/actors/indexes/test_plans.py compares the two. It declines whatever is unusual: a
 * value of another type, a lookup that examines too many actors, or an order whose ties the index leaves open.
 * Python then starts over.
 *
 * A *span* is the start and the end of a range, as bytes. An outline `is_exact` if each actor in its ranges is a
 * match. A plan `is_direct` if its first outline is exact and has the order, so that there is nothing to choose.
 * `scan_max` is the most actors that a lookup may examine. A function declines by returning 0 or NULL without an
 * exception. `keep` holds a reference until the lookup ends, so the objects that the steps return are borrowed.
 *
 * `reader_find` and `reader_count` are the ways in. Each calls `begin_lookup`, which makes the ranges, and then
 * `read_best`. Below that, `walk_range` reads one range in batches of keys, and `examine` tests a batch's actors. To
 * *reach* an actor is to fetch it by its key for the running transaction. `reader_new` copies a plan from Python.
 */
#include "plan_reader.h"

static PyObject *has_name;

/* Reading */

/* Record a range that a live query has read, as `TrackedIndex` in tracked_lookups.py does. */
static int note_read(const struct reader *reader, const struct outline *outline, struct span span)
{
    if (reader->read_ranges == Py_None)
        return 1;
    PyObject *new_range = PyTuple_Pack(4, reader->type_id, outline->name, span.start, span.end);
    int done = new_range && PyList_Append(reader->read_ranges, new_range) == 0;
    Py_XDECREF(new_range);
    return done;
}

/* Test an actor against all conditions of the lookup. */
static enum finding meets_tests(const struct lookup *lookup, PyObject *actor)
{
    enum finding finding = HOLDS;
    for (Py_ssize_t at = 0; finding == HOLDS && at < lookup->reader->terms_count; at++) {
        const struct test *test = &lookup->tests[at];
        if (lookup->reader->terms[at].select == Py_None) {
            finding = test_actor(&lookup->reader->types, test, actor);
            continue;
        }
        /* This condition is on the key. Its `wanted` is a `KeySet` (keys.py), whose method `has` decides. */
        PyObject *new_key = PyObject_GetAttr(actor, test->field);
        PyObject *new_holds = new_key ? PyObject_CallMethodObjArgs(test->wanted, has_name, new_key, NULL) : NULL;
        finding = new_holds ? new_holds == Py_True : FAILED;
        Py_XDECREF(new_holds);
        Py_XDECREF(new_key);
    }
    return finding;
}

/* Reach the actors with these keys, and append the first `*room` matches to `found`. `is_filtered` says that the
 * index alone does not prove a match. */
static int examine(struct lookup *lookup, PyObject *keys, int is_filtered, PyObject *found, Py_ssize_t *room)
{
    for (Py_ssize_t at = 0, fetched = 0; at < Py_SIZE(keys); at++) {
        if (at == fetched)
            fetched = prefetch_actors(lookup->actors, keys, at);
        PyObject *actor = reach_actor(lookup->transaction, lookup->actors, PyList_GetItem(keys, at), NULL);
        if (!actor)
            return 0;
        /* The rest of a batch is reached even when the page is full, as it is in Python, but is not tested. */
        if (!*room)
            continue;
        enum finding finding = is_filtered ? meets_tests(lookup, actor) : HOLDS;
        if (finding == FAILED || finding == UNDECIDED)
            return 0;
        if (finding == HOLDS) {
            if (PyList_Append(found, actor) < 0)
                return 0;
            *room -= 1;
        }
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

/* Return a list of the first `count` keys of a span, and shrink the span to what is left of it. */
static PyObject *take_keys(struct lookup *lookup, const struct walk *walk, struct span *span, Py_ssize_t count)
{
    PyObject *new_last = NULL;
    PyObject *keys = keep(lookup, new_keys_in(walk->outline->index, *span, walk->is_backward, count, &new_last));
    PyObject *last = keep(lookup, new_last);
    if (!keys || (new_last && !last))
        return NULL;
    /* `covered` becomes the part of the span that was read. Without a `last` entry, that is all of it. */
    struct span covered = *span;
    if (!last) {
        span->start = span->end;
    } else if (walk->is_backward) {
        span->end = covered.start = last;
    } else {
        span->start = covered.end = bound_after(lookup, last);
        if (!span->start)
            return NULL;
    }
    return note_read(lookup->reader, walk->outline, covered) ? keys : NULL;
}

/* Read one range until the limit is reached, in batches that double, as `_pages` in index_paths.py does. It
 * declines, and sets `is_exhausted`, if that would examine more than `examined_max` actors. */
static int walk_range(struct lookup *lookup, const struct walk *walk, struct span span, PyObject *found)
{
    Py_ssize_t room = walk->limit; /* how many more matches the page takes */
    Py_ssize_t batch = walk->limit == NO_LIMIT ? lookup->reader->first_batch : walk->limit;
    while (room && is_less(span.start, span.end)) {
        Py_ssize_t budget = lookup->examined_max - lookup->examined;
        Py_ssize_t count = batch < budget ? batch : budget;
        if (!budget)
            count = 1; /* only to learn whether the range has more */
        PyObject *keys = take_keys(lookup, walk, &span, count);
        lookup->is_exhausted = keys && Py_SIZE(keys) && !budget;
        if (!keys || lookup->is_exhausted)
            return 0;
        if (!examine(lookup, keys, walk->is_filtered, found, &room))
            return 0;
        if (batch < NO_LIMIT / 2)
            batch *= 2;
    }
    return 1;
}

/* Sort the matches, and return the first `limit` after the cursor, which may be None. */
static PyObject *sorted_page(struct lookup *lookup, PyObject *found, PyObject *cursor)
{
    if (lookup->reader->sort == Py_None) /* for a count */
        return found;
    PyObject *sorted = keep(lookup, PyObject_CallFunctionObjArgs(lookup->reader->sort, found, cursor, NULL));
    return sorted ? keep(lookup, PyList_GetSlice(sorted, 0, lookup->limit)) : NULL;
}

/* Read the ordered index of the outline with this number. Each range yields up to a page, and several are merged by
 * sorting. */
static PyObject *read_in_order(struct lookup *lookup, int number, Py_ssize_t examined_max)
{
    const struct outline *outline = &lookup->reader->outlines[number];
    const struct walk walk = {
        .outline = outline, .is_backward = lookup->reader->is_backward, .is_filtered = !outline->is_exact, .limit = lookup->limit};
    PyObject *ranges = lookup->ranges[number];
    /* Without the whole order, ties would have to be sorted. `found` is then NULL, which declines the lookup. */
    PyObject *found = outline->has_order ? keep(lookup, PyList_New(0)) : NULL;
    lookup->examined = lookup->is_exhausted = 0;
    lookup->examined_max = examined_max;
    for (Py_ssize_t at = 0; found && at < Py_SIZE(ranges); at += RANGE_ITEMS) {
        struct span span = span_at(ranges, at);
        if (lookup->cursor != Py_None && !skip_to_cursor(lookup, outline, PyList_GetItem(ranges, at + RANGE_BASE), &span))
            return NULL;
        if (!walk_range(lookup, &walk, span, found))
            return NULL;
    }
    /* `ranges` is a flat list with RANGE_ITEMS items for each range. A single range is in order already. */
    return !found || Py_SIZE(ranges) == RANGE_ITEMS ? found : sorted_page(lookup, found, Py_None);
}

/* Read all ranges of the outline with this number, and sort the matches. */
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

/* Test every actor of the type, for a lookup that no index serves. It declines a live query, a state with quarantined
 * actors, and a scan beyond the limit. */
static PyObject *scan_all(struct lookup *lookup)
{
    PyObject *instances = lookup->actors->instances;
    if (lookup->reader->read_ranges != Py_None || PyDict_Size(lookup->transaction->quarantined) ||
        PyObject_Size(instances) > lookup->reader->scan_max)
        return NULL;
    Py_ssize_t room = NO_LIMIT;
    PyObject *keys = keep(lookup, PySequence_List(instances));
    if (!keys)
        return NULL;
    PyObject *found = keep(lookup, PyList_New(0));
    if (!found || !examine(lookup, keys, 1, found, &room))
        return NULL;
    return sorted_page(lookup, found, lookup->cursor);
}

/* The choice of an index */

/* Count the entries in an outline's ranges, up to `enough`. Returns -1 with an exception. */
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

/* The number of the chosen outline, or NO_OUTLINE, and how many entries its ranges have. */
struct choice {
    int outline;
    Py_ssize_t size;
};

/* Find the outline with the fewest entries among some, as `smallest_of` in index_paths.py does. Counting stops at
 * `enough`. */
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

/* Choose how to read the lookup, and return the list of its matches.
 *
 * `smallest` is the narrowed outline with the fewest entries, and `in_order` the ordered one with the fewest. The
 * first of these routes that works is taken:
 *
 * 1. If there is no choice, read the one ordered index.
 * 2. If every narrowed index has more than `few` entries, try to fill the page from about `few` actors in order.
 * 3. Read in order if `in_order` is no larger than `smallest`, or if `smallest` is too large to be read.
 * 4. Try to fill the page in order, but examine no more actors than `smallest` has.
 * 5. If no index is narrowed, test every actor.
 * 6. Read all of `smallest`, and sort the matches.
 *
 * Routes 2 and 4 need a limit. A try that runs out of its budget sets `is_exhausted`.
 */
static PyObject *read_best(struct lookup *lookup)
{
    const struct reader *reader = lookup->reader;
    const Py_ssize_t scan_max = reader->scan_max;
    int has_limit = lookup->limit != NO_LIMIT;
    int has_one_ordered = reader->ordered.count == 1;
    int are_lists_equal = are_same(reader->ordered, reader->narrowed);
    /* Route 1 */
    if (reader->is_direct)
        return read_in_order(lookup, 0, scan_max);
    if (has_one_ordered && (are_lists_equal || !reader->narrowed.count))
        return read_in_order(lookup, reader->ordered.all[0], scan_max);
    /* Counting a large range takes long, so first count only up to `few`. If all ranges are larger, try whether a
     * few actors in order fill the page (route 2), before counting further. */
    Py_ssize_t enough = (reader->few < scan_max ? reader->few : scan_max) + 1;
    struct choice smallest, in_order;
    if (!choose(lookup, reader->narrowed, enough, &smallest))
        return NULL;
    if (smallest.size == enough && enough <= scan_max) {
        if (has_limit && has_one_ordered) {
            PyObject *found = read_in_order(lookup, reader->ordered.all[0], enough);
            if (found && lookup->examined < enough)
                return found;
            if (!found && !lookup->is_exhausted) /* it has failed or declined */
                return NULL;
        }
        enough = scan_max + 1;
        if (!choose(lookup, reader->narrowed, enough, &smallest))
            return NULL;
    }
    in_order = smallest;
    if (!are_lists_equal && !choose(lookup, reader->ordered, enough, &in_order))
        return NULL;
    /* Routes 3 and 4 */
    int can_read_in_order = in_order.outline != NO_OUTLINE;
    int is_over_limit = smallest.size > scan_max;
    if (can_read_in_order && (is_over_limit || in_order.size <= smallest.size))
        return read_in_order(lookup, in_order.outline, scan_max);
    if (can_read_in_order && smallest.size > reader->few && has_limit) {
        PyObject *found = read_in_order(lookup, in_order.outline, smallest.size);
        if (!lookup->is_exhausted)
            return found;
    }
    /* Routes 5 and 6 */
    if (smallest.outline == NO_OUTLINE)
        return scan_all(lookup);
    if (is_over_limit)
        return NULL; /* Python raises the error */
    return read_and_sort(lookup, smallest.outline);
}

/* The class */

/* Prepare one call: make its tests, and the ranges of each outline. */
static int begin_lookup(struct lookup *lookup, PyObject *object, PyObject *filters)
{
    const struct reader *reader = lookup->reader = (struct reader *)object;
    lookup->examined = lookup->is_exhausted = 0;
    lookup->new_kept = PyList_New(0);
    if (!lookup->new_kept)
        return 0;
    lookup->transaction = active_transaction();
    if (!lookup->transaction || !PyDict_Check(filters))
        return 0;
    lookup->actors = actors_for(lookup->transaction, reader->class);
    if (!lookup->actors || !make_tests(lookup, filters))
        return 0;
    for (Py_ssize_t at = 0; at < reader->outlines_count; at++) {
        lookup->ranges[at] = ranges_of(lookup, &reader->outlines[at]);
        if (!lookup->ranges[at])
            return 0;
    }
    return 1;
}

/* Return what a call gives Python when it has no result: NULL after an exception, and None if it was declined. */
static PyObject *failed_or_declined(void) { return PyErr_Occurred() ? NULL : Py_NewRef(Py_None); }

/* Free what a call has made. Returns (result, number of examined actors), or None if the call was declined. */
static PyObject *end_lookup(struct lookup *lookup, PyObject *result)
{
    PyObject *examined = result ? keep(lookup, PyLong_FromSsize_t(lookup->examined)) : NULL;
    PyObject *new_outcome = examined ? PyTuple_Pack(2, result, examined) : failed_or_declined();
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
    /* Decline a limit that is not a positive integer, or that would be mistaken for NO_LIMIT. */
    if (lookup.limit <= 0 || (lookup.limit == NO_LIMIT && arguments[1] != Py_None))
        Py_RETURN_NONE;
    PyObject *found = begin_lookup(&lookup, self, arguments[0]) ? read_best(&lookup) : NULL;
    return end_lookup(&lookup, found);
}

/* Count the matches. An index that serves the lookup directly gives the count without reaching any actor. Returns -1
 * if the call is declined, or with an exception. */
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

static PyObject *reader_ranges(PyObject *self, PyObject *filters)
{
    struct lookup lookup;
    int is_usual = begin_lookup(&lookup, self, filters) && lookup.reader->is_direct;
    PyObject *new_ranges = is_usual ? Py_NewRef(lookup.ranges[0]) : failed_or_declined();
    Py_XDECREF(lookup.new_kept);
    return new_ranges;
}

static int are_below(struct positions positions, Py_ssize_t end)
{
    for (Py_ssize_t at = 0; at < positions.count; at++)
        if (positions.all[at] >= end)
            return 0;
    return 1;
}

/* Copy the terms and outlines from the tuples that readers.py has made, and check each position in them. A direct
 * plan needs at least one outline. */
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
    {"ranges", reader_ranges, METH_O, "(conditions by name): the base, start and end of each range of a direct plan; or None."},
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
    PyObject *new_type = prepare_bounds() && (has_name = PyUnicode_InternFromString("has")) ? PyType_FromSpec(&reader_spec) : NULL;
    int done = new_type && PyModule_AddType(module, (PyTypeObject *)new_type) == 0;
    Py_XDECREF(new_type);
    return done && PyModule_AddIntMacro(module, READER_PARTS_MAX) == 0;
}
