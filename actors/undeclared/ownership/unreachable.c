/* Finds the objects of graphs that no actor leads to any more, in slices between which commands run.
 *
 *     self.tree = None  # Its nodes refer to their parents, so no reference count reaches 0.
 *
 * Only Python's garbage collector can free such a cycle. But a full collection visits the whole state at once, which
 * would pause the replica for too long. So this file runs an incremental mark and sweep of its own, called a
 * *search*:
 *
 * 1. It marks everything that the actors reach. The marks are in the side table of owners.h. A commit that stores
 *    another reference to an object marks that object too (`note_reached`), since the search may have passed the
 *    location.
 * 2. It sweeps the table for unmarked objects, and moves them into the collector's youngest generation. Collecting
 *    that generation is quick.
 *
 * Invariant: this file frees nothing. The collector decides what is garbage, so a wrong guess only costs time.
 * Between slices, the search holds no references.
 *
 * machine/dropped_cycles.py drives the search, and gives each slice a budget of *steps*. A step reads one reference
 * or a few marks. A slice exceeds its budget to finish a container, or all that one unmarked object leads to.
 *
 * The side table divides memory into *regions*, and those into *grains* of 32 bytes, each with one mark. A *link* is a
 * value without a mark that may lead to marked objects, such as a tuple or an object's __dict__. A mark has these bits:
 *
 *     LISTED       an actor's object begins in this grain
 *     UPPER_HALF   the object begins in the grain's second half, so that the mark gives its exact address
 *     PARITY       equals `search_parity` if the current search has seen the object, by reaching or by sweeping it
 *     TRIED        the search has swept the object, and so has offered it to the collector
 *
 * A search calls `begin_search`, `mark_actors` and `follow_reached` for step 1, and then `begin_sweep` and
 * `sweep_unreached` for step 2.
 */
#include "graph.h"

enum { MARKS_PER_STEP = 8, WAITING_FIRST = 1024 };

int is_marking;

/* A stack with the addresses of the reached objects whose parts are yet to be visited. An object may have been freed
 * since it was pushed, so its mark is read again before it is used. */
static struct {
    uintptr_t *all;
    size_t count, capacity;
} waiting;

static struct {
    struct region *region; /* the region that is being swept; NULL once the sweep has ended */
    size_t grain;          /* the next one to sweep */
} cursor;

static uint8_t *mark_of(const void *object) { return &regions[region_of(object)]->marks[grain_of(object)]; }

/* Return whether an object belongs to an actor and has a mark, so that the search deals with it. */
static int is_listed(PyObject *object) { return is_actors(owner_number(object)) && *mark_of(object) & LISTED; }

/* Return whether this search has neither reached nor swept the object with this mark. Each search flips
 * `search_parity`, which makes all objects unseen at once. */
static int is_unseen(uint8_t mark) { return mark & LISTED && (mark & PARITY) != search_parity; }

/* Mark an object as seen by this search. `how` is 0 if it was reached, and TRIED if it was swept. */
static void set_seen(uint8_t *mark, uint8_t how) { *mark = (uint8_t)((*mark & (LISTED | UPPER_HALF)) | search_parity | how); }

/* Return the listed object that begins in the same grain as this address. */
static PyObject *object_near(uintptr_t address)
{
    uintptr_t start = address >> GRAIN_BITS << GRAIN_BITS;
    return (PyObject *)(*mark_of((void *)address) & UPPER_HALF ? start + HALF_GRAIN_BYTES : start);
}

int is_link(PyObject *value)
{
    int may_be = PyTuple_Check(value) || PyDict_Check(value) || PyFrozenSet_Check(value) || bound_object(value);
    return may_be && !owner_number(value) && PyObject_GC_IsTracked(value);
}

/* Marking */

void note_reached(PyObject *object)
{
    if (!is_listed(object) || !is_unseen(*mark_of(object)))
        return;
    if (waiting.count == waiting.capacity) {
        size_t capacity = waiting.capacity ? 2 * waiting.capacity : WAITING_FIRST;
        uintptr_t *all = realloc(waiting.all, capacity * sizeof *all);
        if (!all) /* The object stays unmarked, which only makes the sweep offer it to the collector. */
            return;
        waiting.all = all;
        waiting.capacity = capacity;
    }
    set_seen(mark_of(object), 0);
    waiting.all[waiting.count] = (uintptr_t)object;
    waiting.count++;
}

/* The state of one slice of marking. */
struct marking {
    Py_ssize_t steps; /* what is left of the budget */
    size_t depth; /* how many links (see `is_link` in graph.h) lie between the marked object and the visited part */
};

/* Mark one part of a reached object. A link has no mark, so its own parts are followed at once. A dict is followed
 * only directly below the object, where it is the object's __dict__. This is a `visitproc`. */
static int reach_part(PyObject *part, void *context)
{
    struct marking *self = context;
    self->steps--;
    if (owner_number(part)) {
        note_reached(part);
    } else if (is_link(part) && self->depth <= (PyDict_Check(part) ? 0 : NESTING_MAX)) {
        self->depth++;
        Py_TYPE(part)->tp_traverse(part, reach_part, self);
        self->depth--;
    }
    return 0;
}

static PyObject *begin_search(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    search_parity ^= PARITY;
    is_marking = 1;
    Py_RETURN_NONE;
}

/* Mark some actors of one Table, and return the position at which to go on, or 0. It goes backward, since a Table
 * that closes its gaps between two slices moves its records toward the start, and a forward scan would miss some. */
static PyObject *mark_actors(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *instances;
    Py_ssize_t end, steps;
    if (!PyArg_ParseTuple(arguments, "O!nn", table_type, &instances, &end, &steps))
        return NULL;
    const struct hash_table *items = items_of(instances);
    for (end = Py_MIN(end, (Py_ssize_t)items->end); end > (Py_ssize_t)items->first && steps > 0; steps--) {
        end--;
        PyObject *instance = object_in(items->records[end].value);
        if (instance)
            note_reached(instance);
    }
    return PyLong_FromSsize_t(end > (Py_ssize_t)items->first ? end : 0);
}

/* Mark the parts of waiting objects, within the budget. Return whether any objects still wait. */
static PyObject *follow_reached(PyObject *Py_UNUSED(module), PyObject *steps)
{
    struct marking self = {.steps = PyLong_AsSsize_t(steps)};
    for (; waiting.count && self.steps > 0; self.steps--) {
        waiting.count--;
        uintptr_t address = waiting.all[waiting.count];
        if (*mark_of((void *)address) & LISTED) {
            PyObject *object = object_near(address);
            Py_TYPE(object)->tp_traverse(object, reach_part, &self);
        }
    }
    return PyErr_Occurred() ? NULL : PyBool_FromLong(waiting.count > 0);
}

/* Making objects young */

/* The objects that one slice moves into the youngest generation. The collector frees a cycle only if all of it is
 * young, so a batch takes everything that its objects lead to. */
struct batch {
    struct object_map objects; /* also the queue of a breadth-first walk */
    size_t young;   /* how many of `objects` have been moved */
    size_t most;    /* the limit of their number */
    size_t retried; /* how many of them have survived an earlier batch of this search */
    Py_ssize_t steps; /* what is left of the budget */
    int is_of_search; /* whether to leave out the objects that the search has reached */
};

/* Add a listed object or a link to the batch, unless it is known to be in use. This is a `visitproc`. */
static int add_to_batch(PyObject *object, void *context)
{
    struct batch *self = context;
    self->steps--;
    int has_mark = is_listed(object);
    if (!has_mark && !is_link(object))
        return 0;
    int is_full = self->objects.count == self->most;
    if (is_full || find_object(&self->objects, object, 0, NULL))
        return 0;
    if (has_mark && self->is_of_search) {
        uint8_t *mark = mark_of(object);
        int was_seen = !is_unseen(*mark);
        int was_reached = was_seen && !(*mark & TRIED);
        if (was_reached)
            return 0;
        if (was_seen) /* an earlier batch has had it */
            self->retried++;
        set_seen(mark, TRIED);
    }
    return map_object(&self->objects, object, 0, NULL) ? 0 : -1;
}

/* Move an object, and all that it leads to, into the youngest generation. Untracking an object and tracking it again
 * does that. */
static int make_young_from(struct batch *self, PyObject *first)
{
    int done = add_to_batch(first, self) == 0;
    while (done && self->young < self->objects.count) {
        PyObject *object = self->objects.all[self->young].object;
        self->young++;
        if (PyObject_GC_IsTracked(object)) {
            PyObject_GC_UnTrack(object);
            PyObject_GC_Track(object);
        }
        /* The collector cannot see a dict's key order, and would take its references for ones from living objects. */
        if (PyDict_Check(object))
            forget_key_order(object);
        done = Py_TYPE(object)->tp_traverse(object, add_to_batch, self) == 0;
    }
    return done;
}

/* Move at most `most` objects of one actor into the youngest generation, without a search. Return how many were
 * moved. */
static PyObject *make_young(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *instance;
    Py_ssize_t most;
    if (!PyArg_ParseTuple(arguments, "On", &instance, &most))
        return NULL;
    struct batch self = {.most = (size_t)most};
    int done = make_young_from(&self, instance);
    free_objects(&self.objects);
    return done ? PyLong_FromSize_t(self.young) : NULL;
}

/* Sweeping */

static PyObject *begin_sweep(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    is_marking = 0;
    free(waiting.all);
    memset(&waiting, 0, sizeof waiting);
    cursor.region = newest_region;
    cursor.grain = 0;
    Py_RETURN_NONE;
}

/* Sweep the next few marks, or skip a whole block that has never had one. */
static int sweep_step(struct batch *self)
{
    struct region *region = cursor.region;
    int is_used = region->are_used[cursor.grain / BLOCK_GRAINS], done = 1;
    for (size_t at = cursor.grain; done && is_used && at < cursor.grain + MARKS_PER_STEP; at++)
        if (is_unseen(region->marks[at]))
            done = make_young_from(self, object_near(region->start + (at << GRAIN_BITS)));
    self->steps--;
    cursor.grain += is_used ? MARKS_PER_STEP : BLOCK_GRAINS;
    if (cursor.grain == REGION_GRAINS) {
        cursor.region = region->older;
        cursor.grain = 0;
    }
    return done;
}

/* Sweep one slice, and return whether any marks are left.
 *
 * Garbage survives a collection while older garbage refers to it, and is then moved again with that. To keep a long
 * chain of cycles from taking quadratic time, a slice goes on until at least half of its objects are new ones.
 */
static PyObject *sweep_unreached(PyObject *Py_UNUSED(module), PyObject *steps)
{
    struct batch self = {.most = SIZE_MAX, .steps = PyLong_AsSsize_t(steps), .is_of_search = 1};
    int done = !PyErr_Occurred();
    while (done && cursor.region && (self.steps > 0 || 2 * self.retried > self.young))
        done = sweep_step(&self);
    free_objects(&self.objects);
    return done ? PyBool_FromLong(cursor.region != NULL) : NULL;
}

int add_unreachable(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"begin_search", begin_search, METH_NOARGS, "From now on, no object of a graph counts as reached, except for new ones."},
        {"mark_actors", mark_actors, METH_VARARGS, "(actors by key, end, steps): reach some before this position. Returns the next end, or 0."},
        {"follow_reached", follow_reached, METH_O, "(steps): reach the parts of reached objects. Returns whether any are left."},
        {"begin_sweep", begin_sweep, METH_NOARGS, "All actors were reached and followed."},
        {"sweep_unreached", sweep_unreached, METH_O, "(steps): make some unreached objects young. Returns whether any may be left."},
        {"make_young", make_young, METH_VARARGS, "(actor, most): do that to at most so many of its objects. Returns their number; 0 for a tree."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
