/* Counts how many references lead to each object of an actor. The result is a *census*.
 *
 * sharing.py takes one census before the upcasters of a release run, and one after. If an object had two references
 * and has fewer now, an upcaster has replaced it in one location, and the sharing would be lost. The tools also use
 * a census to ask whether an actor leads to an object.
 *
 * To walk the actor, it runs the writer of serialized graphs and drops the bytes. So a census counts exactly the
 * references that a snapshot would store. It keeps alive every object that it has met. It runs only between
 * commands, so no undo log is active.
 */
#include "serialized_graph.h"

enum { CAPACITY_FIRST = 64 };

/* An instance of `_native.Census`. */
struct census {
    PyObject_HEAD
    struct writer writer;
    struct object_map values; /* the values without identity that it has met; see `struct writer` */
    size_t *locations;           /* for each entry's number, how many references lead to it */
    size_t count, capacity;
};

/* Count one reference to the entry with this number. This is the writer's `on_reference`. */
static int count_reference(void *context, size_t number)
{
    struct census *self = context;
    if (number == self->capacity) {
        size_t capacity = self->capacity ? 2 * self->capacity : CAPACITY_FIRST;
        size_t *locations = realloc(self->locations, capacity * sizeof *locations);
        if (!locations)
            return PyErr_NoMemory() != NULL;
        self->locations = locations;
        self->capacity = capacity;
    }
    if (number == self->count) {
        self->locations[number] = 0;
        self->count++;
    }
    self->locations[number]++;
    return 1;
}

/* Take the census of all that `root` leads to. The object `barrier`, which may be NULL, is counted but not entered. */
static int count_references(struct census *self, PyObject *root, PyObject *forms, PyObject *barrier)
{
    struct writer *writer = &self->writer;
    writer->on_reference = count_reference;
    writer->context = self;
    writer->values = &self->values;
    int done = start_writer(writer, forms, root) && count_reference(self, 0);
    for (Py_ssize_t at = 0; done && at < Py_SIZE(writer->entries); at++) {
        PyObject *entry = PyList_GET_ITEM(writer->entries, at);
        done = entry == barrier || write_entry(writer, entry);
        writer->at = writer->start;
    }
    return done;
}

/* Return how many references to an object the census has counted. */
static size_t locations_of(const struct census *self, PyObject *object)
{
    const struct mapped *entry = find_object(&self->writer.numbers, object, 0, NULL);
    return entry ? self->locations[entry->number] : 0;
}

/* For Python */

static PyTypeObject *census_type;

static PyObject *has_met(PyObject *object, PyObject *value)
{
    const struct census *self = (struct census *)object;
    return PyBool_FromLong(locations_of(self, value) || find_object(&self->values, value, 0, NULL));
}

static PyObject *list_entries(PyObject *self, PyObject *Py_UNUSED(unused)) { return PySequence_List(((struct census *)self)->writer.entries); }

static PyObject *displaced_in(PyObject *object, PyObject *arguments)
{
    const struct census *self = (struct census *)object;
    PyObject *later;
    if (!PyArg_ParseTuple(arguments, "O!", census_type, &later))
        return NULL;
    PyObject *new_list = PyList_New(0);
    for (size_t number = 0; new_list && number < self->count; number++) {
        if (self->locations[number] < 2)
            continue;
        PyObject *entry = PyList_GET_ITEM(self->writer.entries, (Py_ssize_t)number);
        size_t left = locations_of((struct census *)later, entry);
        if (left >= self->locations[number])
            continue;
        PyObject *new_pair = Py_BuildValue("On", entry, (Py_ssize_t)(self->locations[number] - left));
        if (!new_pair || PyList_Append(new_list, new_pair) < 0)
            Py_CLEAR(new_list);
        Py_XDECREF(new_pair);
    }
    return new_list;
}

static PyObject *new_census(PyTypeObject *class, PyObject *arguments, PyObject *Py_UNUSED(names))
{
    PyObject *root, *forms, *barrier = NULL;
    if (!PyArg_ParseTuple(arguments, "OO!|O", &root, &PyDict_Type, &forms, &barrier))
        return NULL;
    PyObject *new_object = PyType_GenericAlloc(class, 0);
    if (new_object && !count_references((struct census *)new_object, root, forms, barrier))
        Py_CLEAR(new_object);
    return new_object;
}

static void end_census(PyObject *object)
{
    struct census *self = (struct census *)object;
    end_writer(&self->writer);
    free_objects(&self->values);
    free(self->locations);
    end_instance(object);
}

int add_reference_census(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"has", has_met, METH_O, "(value that is no leaf): whether the root leads to it."},
        {"entries", list_entries, METH_NOARGS, "The objects with an identity, in the order of a serialized graph."},
        {"displaced_in", displaced_in, METH_VARARGS, "(later census): the shared entries that have lost references, each with how many."},
        {NULL, NULL, 0, NULL},
    };
    static PyType_Slot slots[] = {
        {Py_tp_doc, "(root, forms by class, barrier=None): of all that the root leads to, without entering the barrier. It raises what `write_graph` would."},
        {Py_tp_new, new_census},
        {Py_tp_dealloc, end_census},
        {Py_tp_methods, methods},
        {0, NULL},
    };
    static PyType_Spec spec = {.name = "leftfold.actors._native.Census", .basicsize = sizeof(struct census), .slots = slots};
    census_type = (PyTypeObject *)PyType_FromSpec(&spec);
    return census_type && PyModule_AddType(module, census_type) == 0;
}
