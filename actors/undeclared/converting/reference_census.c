/* Counts how many references lead to each object of an actor. The result is a *census*.
 *
 * sharing.py takes one census before the upcasters of a release run, and one after. If an object had two references
 * and has fewer now, an upcaster has replaced it in one location, and the sharing would be lost. The tools also use
 * a census to ask whether an actor leads to an object, and which objects, its *holders*, refer to it.
 *
 * To walk the actor, it runs the writer of serialized graphs and drops the bytes. So a census counts exactly the
 * references that a snapshot would store. It keeps alive every object that it has met. It runs only between
 * commands, so no undo log is active.
 *
 * The writer calls each object with an identity an *entry*, and numbers the entries as it meets them. The root is
 * entry 0. A value without identity, such as a tuple, is no entry, and is written as a part of its holder.
 */
#include "serialized_graph.h"

enum { CAPACITY_FIRST = 64 };

/* An instance of `_native.Census`. */
struct census {
    PyObject_HEAD
    struct writer writer;
    struct object_map values; /* the values without identity that it has met; see `struct writer` */
    struct object_map named;  /* the classes and constants that it has met */
    size_t *reference_counts; /* for each entry's number, how many references lead to it */
    size_t count, capacity;   /* the number of entries, and the room in `reference_counts` */
    /* The rest is used only by a census that keeps the holders. */
    int keeps_holders;
    size_t holder; /* the number of the entry that is being walked */
    struct reference {
        size_t holder, target; /* the numbers of two entries */
    } *references; /* in the order of the walk; freed once `holders` exists */
    size_t references_count, references_capacity;
    size_t *holders; /* the numbers of all holders, grouped by the entry that they refer to */
    size_t *ends;    /* for each entry's number, where its group in `holders` ends */
};

/* Record that the entry which is being walked refers to the entry with this number. */
static int note_holder(struct census *self, size_t target)
{
    if (self->references_count == self->references_capacity) {
        size_t capacity = self->references_capacity ? 2 * self->references_capacity : CAPACITY_FIRST;
        struct reference *references = realloc(self->references, capacity * sizeof *references);
        if (!references)
            return PyErr_NoMemory() != NULL;
        self->references = references;
        self->references_capacity = capacity;
    }
    self->references[self->references_count++] = (struct reference){self->holder, target};
    return 1;
}

/* Group the recorded references by their targets. This is a counting sort, so each group keeps the order of the walk. */
static int group_holders(struct census *self)
{
    self->holders = malloc(self->references_count * sizeof *self->holders);
    self->ends = malloc(self->count * sizeof *self->ends);
    if (!self->holders || !self->ends)
        return PyErr_NoMemory() != NULL;
    size_t start = 0;
    for (size_t number = 0; number < self->count; number++) {
        self->ends[number] = start;
        start += self->reference_counts[number];
    }
    /* Each `ends[number]` is the start of its group so far, and advances to the end as the group is filled. */
    for (size_t at = 0; at < self->references_count; at++) {
        struct reference reference = self->references[at];
        self->holders[self->ends[reference.target]] = reference.holder;
        self->ends[reference.target]++;
    }
    free(self->references);
    self->references = NULL;
    return 1;
}

/* Count one reference to the entry with this number. This is the writer's `on_reference`. */
static int count_reference(void *context, size_t number)
{
    struct census *self = context;
    if (number == self->capacity) {
        size_t capacity = self->capacity ? 2 * self->capacity : CAPACITY_FIRST;
        size_t *counts = realloc(self->reference_counts, capacity * sizeof *counts);
        if (!counts)
            return PyErr_NoMemory() != NULL;
        self->reference_counts = counts;
        self->capacity = capacity;
    }
    if (number == self->count) {
        self->reference_counts[number] = 0;
        self->count++;
    }
    self->reference_counts[number]++;
    return !self->keeps_holders || note_holder(self, number);
}

/* Take the census of all that `root` leads to. The object `barrier`, which may be NULL, is counted but not entered. */
static int count_references(struct census *self, PyObject *root, PyObject *forms, PyObject *barrier)
{
    struct writer *writer = &self->writer;
    writer->on_reference = count_reference;
    writer->context = self;
    writer->named = &self->named;
    /* A shared tuple is walked only once, unless each of its holders has to be recorded for the objects in it. */
    writer->values = self->keeps_holders ? NULL : &self->values;
    int done = start_writer(writer, forms, root) && count_reference(self, 0);
    for (Py_ssize_t at = 0; done && at < Py_SIZE(writer->entries); at++) {
        PyObject *entry = PyList_GET_ITEM(writer->entries, at);
        self->holder = (size_t)at;
        done = entry == barrier || write_entry(writer, entry);
        writer->at = writer->start; /* drop the bytes */
    }
    return done && (!self->keeps_holders || group_holders(self));
}

/* Return how many references to an object the census has counted. */
static size_t references_to(const struct census *self, PyObject *object)
{
    const struct mapped *entry = find_object(&self->writer.numbers, object, 0, NULL);
    return entry ? self->reference_counts[entry->number] : 0;
}

/* For Python */

static PyTypeObject *census_type;

static PyObject *has_met(PyObject *object, PyObject *value)
{
    const struct census *self = (struct census *)object;
    return PyBool_FromLong(references_to(self, value) || find_object(&self->values, value, 0, NULL));
}

static PyObject *count_of(PyObject *self, PyObject *value) { return PyLong_FromSize_t(references_to((struct census *)self, value)); }

static PyObject *number_of(PyObject *self, PyObject *value)
{
    const struct mapped *entry = find_object(&((struct census *)self)->writer.numbers, value, 0, NULL);
    return entry ? PyLong_FromSize_t(entry->number) : Py_NewRef(Py_None);
}

static PyObject *holders_of(PyObject *object, PyObject *value)
{
    const struct census *self = (struct census *)object;
    if (!self->keeps_holders)
        return PyErr_Format(PyExc_TypeError, "this census has not kept the holders");
    const struct mapped *entry = find_object(&self->writer.numbers, value, 0, NULL);
    if (!entry)
        return PyList_New(0);
    /* The first reference to the root is the census's own, and has no holder. */
    size_t count = self->reference_counts[entry->number];
    if (entry->number == 0)
        count--;
    const size_t *holders = self->holders + self->ends[entry->number] - count;
    PyObject *new_list = PyList_New((Py_ssize_t)count);
    for (size_t at = 0; new_list && at < count; at++)
        PyList_SET_ITEM(new_list, (Py_ssize_t)at, Py_NewRef(PyList_GET_ITEM(self->writer.entries, (Py_ssize_t)holders[at])));
    return new_list;
}

static PyObject *list_entries(PyObject *self, PyObject *Py_UNUSED(unused)) { return PySequence_List(((struct census *)self)->writer.entries); }

/* List the shared entries that have fewer references in a later census, as pairs (object, references lost). */
static PyObject *displaced_in(PyObject *object, PyObject *arguments)
{
    const struct census *self = (struct census *)object;
    PyObject *later;
    if (!PyArg_ParseTuple(arguments, "O!", census_type, &later))
        return NULL;
    PyObject *new_list = PyList_New(0);
    for (size_t number = 0; new_list && number < self->count; number++) {
        if (self->reference_counts[number] < 2)
            continue;
        PyObject *entry = PyList_GET_ITEM(self->writer.entries, (Py_ssize_t)number);
        size_t left = references_to((struct census *)later, entry);
        if (left >= self->reference_counts[number])
            continue;
        PyObject *new_pair = Py_BuildValue("On", entry, (Py_ssize_t)(self->reference_counts[number] - left));
        if (!new_pair || PyList_Append(new_list, new_pair) < 0)
            Py_CLEAR(new_list);
        Py_XDECREF(new_pair);
    }
    return new_list;
}

static PyObject *new_census(PyTypeObject *class, PyObject *arguments, PyObject *Py_UNUSED(names))
{
    PyObject *root, *forms, *barrier = NULL;
    int keeps_holders = 0;
    if (!PyArg_ParseTuple(arguments, "OO!|Op", &root, &PyDict_Type, &forms, &barrier, &keeps_holders))
        return NULL;
    PyObject *new_object = PyType_GenericAlloc(class, 0);
    if (!new_object)
        return NULL;
    ((struct census *)new_object)->keeps_holders = keeps_holders;
    if (!count_references((struct census *)new_object, root, forms, barrier))
        Py_CLEAR(new_object);
    return new_object;
}

static void end_census(PyObject *object)
{
    struct census *self = (struct census *)object;
    end_writer(&self->writer);
    free_objects(&self->values);
    free_objects(&self->named);
    free(self->reference_counts);
    free(self->references);
    free(self->holders);
    free(self->ends);
    end_instance(object);
}

int add_reference_census(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"has", has_met, METH_O, "(value that is no leaf): whether the root leads to it."},
        {"count_of", count_of, METH_O, "(object): how many references lead to it."},
        {"number_of", number_of, METH_O, "(object): its position among the entries, or None."},
        {"holders_of", holders_of, METH_O, "(object): the entry that holds each reference to it, in the order of the entries."},
        {"entries", list_entries, METH_NOARGS, "The objects with an identity, in the order of a serialized graph."},
        {"displaced_in", displaced_in, METH_VARARGS, "(later census): the shared entries that have lost references, each with how many."},
        {NULL, NULL, 0, NULL},
    };
    static PyType_Slot slots[] = {
        {Py_tp_doc, "(root, forms by class, barrier=None, keeps_holders=False): of all that the root leads to, without entering the barrier. It raises what `write_graph` would."},
        {Py_tp_new, new_census},
        {Py_tp_dealloc, end_census},
        {Py_tp_methods, methods},
        {0, NULL},
    };
    static PyType_Spec spec = {.name = "leftfold.actors._native.Census", .basicsize = sizeof(struct census), .slots = slots};
    census_type = (PyTypeObject *)PyType_FromSpec(&spec);
    return census_type && PyModule_AddType(module, census_type) == 0;
}
