/* The stages in which early_copy.py copies a huge actor for another build, while commands go on changing it.
 *
 * The copy pairs a writer of serialized graphs with a reader. Each object of the actor is an *original* in the
 * writer, and has a *counterpart* of the new build's class in the reader. Both have the same entry number, and keep
 * it. So a counterpart can be emptied and filled again, and all references to it stay valid.
 *
 * There are two *rounds*: a long one before the switch to the new build, and a short one at the switch. Each round
 * takes these stages, and Python calls each stage for one range of entries at a time:
 *
 * 1. write: serialize each object that the actor leads to. An entry is *stale* unless its bytes are the same as in
 *    the round before. The later stages skip all other entries.
 * 2. empty: create or empty the counterpart.
 * 3. fill: read the counterpart's attributes and items.
 * 4. claim: make an undeclared counterpart tracked, and give it the copy's owner number.
 * 5. adopt: check and adopt its parts.
 * 6. confirm: make sure that no declared value was adopted along the way.
 *
 * Invariant: staleness is found by comparing bytes, so no change can be missed, not even one that no undo log has
 * seen.
 *
 * The *border* is the actor itself and the values that its fields declare. It is left to the caller, since the shape
 * of a declared value depends on its location. Any exception here only makes early_copy.py give up.
 *
 * An object is *undeclared* if no annotation gives its type, and *tracked* if its writes are logged. Its *owner
 * number* tells which actor holds it (ownership/owners.h). To *adopt* a value is to make it, and all that it holds, a
 * tracked part of that actor. A *layout* is a class together with the names of the attributes that an entry
 * stores, and a *reading* tells the reader how to build the objects of one layout in the new build.
 *
 * The file has the stages in their order, each as a function for one entry, and then the methods that Python calls.
 */
#include "serialized_graph.h"

enum { CAPACITY_FIRST = 64 };

/* What the copy knows about one entry. */
struct progress {
    size_t offset, length; /* where the entry's bytes were in the buffer when it was last stale */
    uint8_t round;         /* the last round that has met it */
    uint8_t is_stale;
    uint8_t is_claimed; /* whether its counterpart is tracked, and has the copy's owner number */
};

/* An instance of `_native.GraphCopy`. */
struct graph_copy {
    PyObject_HEAD
    struct writer writer;
    struct graph_reader reader;
    uint8_t *bytes;            /* the buffer that the reader was given last */
    PyObject *readings;        /* the tuple that the reader's layouts borrow from */
    struct shape *location;       /* the shape of an undeclared location in the new build */
    owner_id owner;            /* the owner number of the counterparts */
    uint8_t round;             /* 1 or 2; 0 before the first round */
    struct progress *progress; /* by entry number */
    uint32_t *met;             /* the numbers that this round has met, in order */
    /* the entries met in this round, those met in any round, and the room in both arrays */
    size_t met_count, known_count, capacity;
};

/* Runs one stage for one entry. Returns 0 with an exception. */
typedef int (*stage)(struct graph_copy *self, size_t number);

static PyObject *original_of(const struct graph_copy *self, size_t number) { return PyList_GET_ITEM(self->writer.entries, number); }

static PyObject *counterpart_of(const struct graph_copy *self, size_t number) { return PyList_GET_ITEM(self->reader.objects, number); }

static int has_counterpart(const struct graph_copy *self, size_t number)
{
    return self->reader.objects && number < (size_t)Py_SIZE(self->reader.objects);
}

/* Return whether the actor no longer leads to this entry. */
static int is_dropped(const struct graph_copy *self, size_t number) { return self->progress[number].round != self->round; }

/* Writing */

static int grow(struct graph_copy *self)
{
    size_t capacity = self->capacity ? 2 * self->capacity : CAPACITY_FIRST;
    struct progress *progress = realloc(self->progress, capacity * sizeof *progress);
    if (!progress)
        return PyErr_NoMemory() != NULL;
    self->progress = progress;
    uint32_t *met = realloc(self->met, capacity * sizeof *met);
    if (!met)
        return PyErr_NoMemory() != NULL;
    self->met = met;
    self->capacity = capacity;
    return 1;
}

/* Record that this round has reached an entry, so that its stages include it. This is the writer's `on_reference`. */
static int meet(void *context, size_t number)
{
    struct graph_copy *self = context;
    if (number == self->known_count) {
        if (number == self->capacity && !grow(self))
            return 0;
        self->progress[number] = (struct progress){0};
        self->known_count++;
    }
    if (self->progress[number].round != self->round) {
        self->progress[number].round = self->round;
        self->met[self->met_count] = (uint32_t)number;
        self->met_count++;
    }
    return 1;
}

/* Return whether an entry's counterpart is complete, and was read from these same bytes. An entry with `needs` is not
 * complete: the reader has put off adding its keys until they can be hashed (`hash_keys`). */
static int is_up_to_date(const struct graph_copy *self, size_t number, const uint8_t *bytes, size_t length)
{
    if (!has_counterpart(self, number) || self->reader.entries[number].needs)
        return 0;
    const struct progress *progress = &self->progress[number];
    return progress->length == length && memcmp(self->bytes + progress->offset, bytes, length) == 0;
}

/* Write one original, and decide whether it is stale. Only the bytes of stale entries stay in the writer's buffer. */
static int write_original(struct graph_copy *self, size_t number)
{
    struct writer *writer = &self->writer;
    size_t offset = (size_t)(writer->at - writer->start);
    if (is_watched_dict(original_of(self, number))) { /* something refers directly to an object's __dict__ */
        PyErr_SetString(PyExc_TypeError, "the __dict__ of an object has a place of its own");
        return 0;
    }
    if (!write_entry(writer, original_of(self, number)))
        return 0;
    uint8_t *bytes = writer->start + offset;
    size_t length = (size_t)(writer->at - bytes);
    struct progress *progress = &self->progress[number];
    progress->is_stale = !is_up_to_date(self, number, bytes, length);
    if (progress->is_stale) {
        progress->offset = offset;
        progress->length = length;
    } else {
        writer->at = bytes;
    }
    return 1;
}

/* Reading */

/* Clear a counterpart that is a container. It stops being tracked, and so has to be claimed again. */
static int empty_container(struct graph_copy *self, size_t number)
{
    PyObject *container = counterpart_of(self, number);
    if (is_tracked(container))
        set_tracked(shape_of(container), container, 0);
    self->progress[number].is_claimed = 0;
    PyObject *new_none = PyObject_CallMethod(container, "clear", NULL);
    Py_XDECREF(new_none);
    return new_none != NULL;
}

/* Unset the attributes that an object got from this layout. If the object is also a dict, filling it removes its
 * entries. A layout without a shape has a function that replaces all attributes itself. */
static int remove_attributes(const struct layout *layout, PyObject *object)
{
    for (Py_ssize_t at = 0; layout->shape && at < layout->shape->count; at++)
        if (!set_field(object, &layout->shape->parts[at], NULL))
            return 0;
    return 1;
}

/* Give a stale entry an empty counterpart. A counterpart from the round before is reused, since others refer to it.
 * That is impossible if the original has got another class, or is a function, so the copy then fails. */
static int empty_counterpart(struct graph_copy *self, size_t number)
{
    struct graph_reader *reader = &self->reader;
    if (!self->progress[number].is_stale)
        return 1;
    if (!has_counterpart(self, number))
        return make_empty(reader, number);
    const struct layout *former = &reader->layouts[reader->entries[number].layout];
    if (!locate_entry(reader, number)) /* this updates the entry from the bytes of this round */
        return 0;
    const struct layout *current = &reader->layouts[reader->entries[number].layout];
    if (current->class != former->class || former->kind == A_FUNCTION) {
        PyErr_SetString(PyExc_TypeError, "an object has got another class or name");
        return 0;
    }
    return former->kind == AN_OBJECT ? remove_attributes(former, counterpart_of(self, number)) : empty_container(self, number);
}

/* Fill the counterpart of a stale entry. Every counterpart, stale or not, gets its original's serial number
 * (serials.c). */
static int fill_counterpart(struct graph_copy *self, size_t number)
{
    set_serial(counterpart_of(self, number), serial_of(original_of(self, number)));
    return !self->progress[number].is_stale || fill_entry(&self->reader, number, 0);
}

/* Adopting. All undeclared counterparts are claimed first. Checking or adopting one of them then stops at the
 * others, which keeps each step short. */

static int is_declared_container(PyObject *value)
{
    return PyObject_TypeCheck(value, table_type) || (is_tracked(value) && !(shape_of(value)->traits & IS_UNDECLARED));
}

/* Claim a counterpart if it is undeclared. Entry 0 is the actor. A function is left for the object that holds it to
 * adopt. */
static int claim_counterpart(struct graph_copy *self, size_t number)
{
    struct progress *progress = &self->progress[number];
    if (number == 0 || !progress->is_stale || progress->is_claimed || is_declared_container(original_of(self, number)))
        return 1;
    PyObject *counterpart = counterpart_of(self, number);
    const struct shape *shape = undeclared_shape_of(self->location, counterpart);
    if (!shape || !(shape->traits & IS_UNDECLARED) || shape->kind == LEAF)
        return 1;
    struct check check = {.is_whole = 1};
    /* Check it now, since a tracked container is checked less thoroughly. */
    if (shape->kind != OBJECT && !check_container(&check, shape, counterpart))
        return 0;
    progress->is_claimed = 1;
    return claim(shape, counterpart, counterpart);
}

/* Check and adopt the parts of a stale, claimed counterpart. */
static int adopt_counterpart(struct graph_copy *self, size_t number)
{
    if (!self->progress[number].is_stale || !self->progress[number].is_claimed)
        return 1;
    PyObject *counterpart = counterpart_of(self, number);
    const struct shape *shape = undeclared_shape_of(self->location, counterpart);
    struct graph_check graph = {.stops_at_border = 1};
    struct check check = {.is_whole = 1, .graph = &graph};
    int is_valid = check_parts(&check, shape, counterpart);
    free_objects(&graph.seen);
    return is_valid && adopt_parts(shape, counterpart, 0) && adopt_waiting();
}

/* Fail if adopting an undeclared object has also adopted a declared value inside it. The caller's check of the
 * border does not enter undeclared objects, and would miss that value. */
static int confirm_border(struct graph_copy *self, size_t number)
{
    if (self->progress[number].is_claimed || !owner_number(counterpart_of(self, number)))
        return 1;
    PyErr_SetString(PyExc_TypeError, "an undeclared object holds a declared one");
    return 0;
}

/* Empty the counterparts that the actor no longer leads to, and end the reader. Their cycles are too old for the
 * garbage collector's usual visits, and would stay. */
static void free_dropped_counterparts(struct graph_copy *self)
{
    for (size_t number = 0; has_counterpart(self, number); number++) {
        PyObject *counterpart = counterpart_of(self, number);
        if (is_dropped(self, number) && Py_TYPE(counterpart)->tp_clear)
            Py_TYPE(counterpart)->tp_clear(counterpart);
    }
    end_reader(&self->reader);
}

/* For Python */

/* Run a stage for the entries from `start` to `end`, in the order in which this round has met them. */
static PyObject *run_stage(PyObject *object, PyObject *arguments, stage run)
{
    struct graph_copy *self = (struct graph_copy *)object;
    Py_ssize_t start, end;
    if (!PyArg_ParseTuple(arguments, "nn", &start, &end))
        return NULL;
    adoption = (struct adoption){.owner = self->owner, .is_loading = 1, .keeps_serials = 1};
    int done = 1;
    for (size_t at = (size_t)start; done && at < (size_t)end && at < self->met_count; at++)
        done = run(self, self->met[at]);
    return end_adoption(done) ? Py_NewRef(Py_None) : NULL;
}

static PyObject *write_some(PyObject *object, PyObject *arguments) { return run_stage(object, arguments, write_original); }
static PyObject *empty_some(PyObject *object, PyObject *arguments) { return run_stage(object, arguments, empty_counterpart); }
static PyObject *fill_some(PyObject *object, PyObject *arguments) { return run_stage(object, arguments, fill_counterpart); }
static PyObject *claim_some(PyObject *object, PyObject *arguments) { return run_stage(object, arguments, claim_counterpart); }
static PyObject *adopt_some(PyObject *object, PyObject *arguments) { return run_stage(object, arguments, adopt_counterpart); }
static PyObject *confirm_some(PyObject *object, PyObject *arguments) { return run_stage(object, arguments, confirm_border); }

static PyObject *begin_round(PyObject *object, PyObject *Py_UNUSED(unused))
{
    struct graph_copy *self = (struct graph_copy *)object;
    assert(self->round < 2); /* a third would need the bytes of both others */
    self->round++;
    self->met_count = 0;
    return meet(self, 0) ? Py_NewRef(Py_None) : NULL;
}

static PyObject *count_met(PyObject *object, PyObject *Py_UNUSED(unused)) { return PyLong_FromSize_t(((struct graph_copy *)object)->met_count); }

static PyObject *list_originals(PyObject *object, PyObject *Py_UNUSED(unused))
{
    const struct graph_copy *self = (struct graph_copy *)object;
    PyObject *new_list = PyList_New((Py_ssize_t)self->met_count);
    for (size_t at = 0; new_list && at < self->met_count; at++)
        PyList_SET_ITEM(new_list, (Py_ssize_t)at, Py_NewRef(original_of(self, self->met[at])));
    return new_list;
}

static PyObject *list_layouts(PyObject *object, PyObject *Py_UNUSED(unused)) { return PyDict_Keys(((struct graph_copy *)object)->writer.layouts); }

/* End the write stage of a round: hand the writer's buffer over to the reader. The buffer of the round before was
 * kept until now, since the write stage compares with it. */
static PyObject *begin_reading(PyObject *object, PyObject *arguments)
{
    struct graph_copy *self = (struct graph_copy *)object;
    PyObject *readings, *location;
    if (!PyArg_ParseTuple(arguments, "O!O!", &PyTuple_Type, &readings, shape_type, &location))
        return NULL;
    Py_XSETREF(self->readings, Py_NewRef(readings));
    Py_XSETREF(self->location, (struct shape *)Py_NewRef(location));
    struct reader bytes = {self->writer.start, self->writer.at};
    free(self->bytes);
    self->bytes = self->writer.start;
    self->writer.start = self->writer.at = self->writer.end = NULL;
    return start_reader(&self->reader, bytes, self->known_count, readings) ? Py_NewRef(Py_None) : NULL;
}

/* Add the keys that the reader has postponed (graph_reader.c). That is only done in the last round, when all objects
 * are from the same moment: a hash that mixed the states of different moments could be wrong. An entry's `needs` say
 * what it has postponed, and the entries that the actor no longer leads to need nothing any more. */
static PyObject *hash_keys(PyObject *object, PyObject *Py_UNUSED(unused))
{
    struct graph_copy *self = (struct graph_copy *)object;
    struct graph_reader *reader = &self->reader;
    unsigned int all_needs = NOTHING;
    for (size_t number = 0; number < self->known_count; number++) {
        if (is_dropped(self, number))
            reader->entries[number].needs = NOTHING;
        all_needs |= reader->entries[number].needs;
    }
    /* A `__hash__` may cache something in any object, which then has to be adopted again. */
    for (size_t number = 0; all_needs && number < self->known_count; number++)
        self->progress[number].is_stale = 1;
    if (!meet_needs(reader, self->known_count))
        return NULL;
    return reader->has_misplaced_key ? PyErr_Format(PyExc_ValueError, "a key is not found") : Py_NewRef(Py_None);
}

static PyObject *take_actor(PyObject *object, PyObject *Py_UNUSED(unused))
{
    struct graph_copy *self = (struct graph_copy *)object;
    PyObject *new_actor = Py_NewRef(counterpart_of(self, 0));
    set_owner(new_actor, self->owner);
    free_dropped_counterparts(self);
    return new_actor;
}

static PyObject *new_graph_copy(PyTypeObject *class, PyObject *arguments, PyObject *Py_UNUSED(names))
{
    PyObject *actor, *forms;
    if (!PyArg_ParseTuple(arguments, "OO!", &actor, &PyDict_Type, &forms))
        return NULL;
    struct graph_copy *new_copy = (struct graph_copy *)PyType_GenericAlloc(class, 0);
    if (!new_copy)
        return NULL;
    new_copy->owner = new_owner();
    new_copy->writer.on_reference = meet;
    new_copy->writer.context = new_copy;
    if (!start_writer(&new_copy->writer, forms, actor))
        Py_CLEAR(new_copy);
    return (PyObject *)new_copy;
}

static void end_graph_copy(PyObject *object)
{
    struct graph_copy *self = (struct graph_copy *)object;
    self->round = 0; /* so all counterparts that were not taken count as dropped */
    free_dropped_counterparts(self);
    end_writer(&self->writer);
    free(self->bytes);
    free(self->progress);
    free(self->met);
    Py_XDECREF(self->readings);
    Py_XDECREF(self->location);
    end_instance(object);
}

int add_copy_stages(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"begin_round", begin_round, METH_NOARGS, "It has met only the actor so far."},
        {"count", count_met, METH_NOARGS, "How many entries this round has met. Each stage takes a range of those."},
        {"originals", list_originals, METH_NOARGS, "The entries that this round has met, as the former build has them."},
        {"layouts", list_layouts, METH_NOARGS, "Those of all rounds, as `write_graph` lists them."},
        {"write", write_some, METH_VARARGS, "(start, end): write them, and meet those that they refer to."},
        {"begin_reading", begin_reading, METH_VARARGS, "(a reading for each layout, an undeclared location): all entries are written."},
        {"empty", empty_some, METH_VARARGS, "(start, end): give each stale one an empty counterpart. Call it in order."},
        {"fill", fill_some, METH_VARARGS, "(start, end): fill those, except for the keys that hold an entry."},
        {"hash_keys", hash_keys, METH_NOARGS, "Add all such keys, in the last round."},
        {"claim", claim_some, METH_VARARGS, "(start, end): track the undeclared ones."},
        {"adopt", adopt_some, METH_VARARGS, "(start, end): check and adopt their parts."},
        {"confirm", confirm_some, METH_VARARGS, "(start, end): raise if that has adopted a part of the border."},
        {"take", take_actor, METH_NOARGS, "The actor's counterpart, for `adopt_loaded`. It ends the last round."},
        {NULL, NULL, 0, NULL},
    };
    static PyType_Slot slots[] = {
        {Py_tp_doc, "(actor, forms by class): its copy for another build."},
        {Py_tp_new, new_graph_copy},
        {Py_tp_dealloc, end_graph_copy},
        {Py_tp_methods, methods},
        {0, NULL},
    };
    static PyType_Spec spec = {.name = "leftfold.actors._native.GraphCopy", .basicsize = sizeof(struct graph_copy), .slots = slots};
    PyObject *new_class = PyType_FromSpec(&spec);
    int done = new_class && PyModule_AddType(module, (PyTypeObject *)new_class) == 0;
    Py_XDECREF(new_class);
    return done;
}
