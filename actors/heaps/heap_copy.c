/* The stages of a round of early_copy.py, which keep a heap's writer and its reader between them.
 *
 * Each entry is an *original* in the writer, and its *counterpart* in the reader. Both keep their number for all rounds, so a
 * counterpart that is filled again stays in all its places. An original that the actor has dropped stays an entry too.
 *
 * Writing an original marks it as COPIED, and a commit that changes it takes that mark off. An undeclared counterpart is checked
 * and adopted on its own. The border is left to the caller, since the shape of a declared value depends on its place.
 */
#include "heap.h"

struct heap_copy {
    PyObject_HEAD
    struct writer writer;
    struct heap reader;
    PyObject *readings;  /* from which the reader borrows */
    struct shape *place; /* an open one of the new build */
    owner_id owner;      /* of the counterparts */
};

static PyObject *original_of(const struct heap_copy *self, size_t number) { return PyList_GET_ITEM(self->writer.entries, number); }

static PyObject *counterpart_of(const struct heap_copy *self, size_t number) { return PyList_GET_ITEM(self->reader.objects, number); }

static int has_counterpart(const struct heap_copy *self, size_t number)
{
    return self->reader.objects && number < (size_t)Py_SIZE(self->reader.objects);
}

/* Writing */

/* The writes to an object's attributes are logged as those to its __dict__. An object without one stands for that too. */
static PyObject *holder_of_attributes(PyObject *original)
{
    return Py_TYPE(original)->tp_dictoffset && !is_tracked(original) ? attributes_of(original) : original;
}

static int is_copied(PyObject *object) { return owner_number(object) && *mark_of(object) & COPIED; }

static void set_copied(PyObject *object)
{
    if (owner_number(object))
        *mark_of(object) |= COPIED;
}

/* No log knows of a write such as `list.append(items, 1)`, so it leaves the mark on. */
static int has_other_length(PyObject *original, PyObject *counterpart)
{
    return is_tracked(original) && PyObject_Size(original) != PyObject_Size(counterpart);
}

static int is_up_to_date(const struct heap_copy *self, size_t number)
{
    if (!has_counterpart(self, number) || !owner_number(counterpart_of(self, number)) || self->reader.entries[number].needs)
        return 0;
    PyObject *original = original_of(self, number);
    return is_copied(original) && is_copied(holder_of_attributes(original)) && !has_other_length(original, counterpart_of(self, number));
}

static int write_original(struct heap_copy *self, size_t number)
{
    PyObject *original = original_of(self, number);
    set_copied(original);
    set_copied(holder_of_attributes(original));
    return write_entry(&self->writer, original);
}

static PyObject *write_changed(PyObject *object, PyObject *arguments)
{
    struct heap_copy *self = (struct heap_copy *)object;
    Py_ssize_t start, end;
    if (!PyArg_ParseTuple(arguments, "nn", &start, &end))
        return NULL;
    PyObject *new_numbers = PyList_New(0);
    for (size_t number = (size_t)start; new_numbers && number < (size_t)end; number++)
        if (!is_up_to_date(self, number))
            append_or_clear(&new_numbers, write_original(self, number) ? PyLong_FromSize_t(number) : NULL);
    return new_numbers;
}

static PyObject *count_entries(PyObject *object, PyObject *Py_UNUSED(unused))
{
    return PyLong_FromSsize_t(Py_SIZE(((struct heap_copy *)object)->writer.entries));
}

static PyObject *list_layouts(PyObject *object, PyObject *Py_UNUSED(unused))
{
    return PyDict_Keys(((struct heap_copy *)object)->writer.layouts);
}

/* Reading */

static PyObject *begin_reading(PyObject *object, PyObject *arguments)
{
    struct heap_copy *self = (struct heap_copy *)object;
    PyObject *readings, *place;
    if (!PyArg_ParseTuple(arguments, "O!O!", &PyTuple_Type, &readings, shape_type, &place))
        return NULL;
    Py_XSETREF(self->readings, Py_NewRef(readings));
    Py_XSETREF(self->place, (struct shape *)Py_NewRef(place));
    struct reader bytes = {self->writer.start, self->writer.at};
    self->writer.at = self->writer.start; /* for the next round */
    return start_reader(&self->reader, bytes, (size_t)Py_SIZE(self->writer.entries), readings) ? Py_NewRef(Py_None) : NULL;
}

static int empty_container(PyObject *container)
{
    if (is_tracked(container))
        set_tracked(shape_of(container), container, 0);
    PyObject *new_none = PyObject_CallMethod(container, "clear", NULL);
    Py_XDECREF(new_none);
    return new_none != NULL;
}

/* If it is a dict too, filling it removes its entries. */
static int remove_attributes(const struct layout *layout, PyObject *object)
{
    for (Py_ssize_t at = 0; at < layout->count; at++)
        if (!set_field(object, &layout->shape->parts[at], NULL))
            return 0;
    return 1;
}

static int empty_counterpart(struct heap_copy *self, size_t number)
{
    struct heap *reader = &self->reader;
    if (!has_counterpart(self, number))
        return make_empty(reader, number);
    const struct layout *former = &reader->layouts[reader->entries[number].layout];
    if (!locate_entry(reader, number))
        return 0;
    if (reader->layouts[reader->entries[number].layout].class != former->class) {
        PyErr_SetString(PyExc_TypeError, "an object has got another class");
        return 0;
    }
    PyObject *counterpart = counterpart_of(self, number);
    return former->kind == AN_OBJECT ? remove_attributes(former, counterpart) : empty_container(counterpart);
}

static int fill_counterpart(struct heap_copy *self, size_t number) { return fill_entry(&self->reader, number, 0); }

static PyObject *hash_keys(PyObject *object, PyObject *Py_UNUSED(unused))
{
    struct heap *reader = &((struct heap_copy *)object)->reader;
    if (!meet_needs(reader, (size_t)Py_SIZE(reader->objects)))
        return NULL;
    return reader->has_misplaced_key ? PyErr_Format(PyExc_ValueError, "a key is not found") : Py_NewRef(Py_None);
}

/* Adopting. All undeclared counterparts are claimed first, so that the check and the adoption of one lead to no other. */

static int is_declared_container(PyObject *value)
{
    return PyObject_TypeCheck(value, table_type) || (is_tracked(value) && !(shape_of(value)->traits & IS_UNDECLARED));
}

/* NULL for a part of the border. */
static const struct shape *undeclared_shape(const struct heap_copy *self, size_t number)
{
    if (number == 0 || is_declared_container(original_of(self, number)))
        return NULL;
    const struct shape *shape = open_shape_of(self->place, counterpart_of(self, number));
    return shape && shape->traits & IS_UNDECLARED ? shape : NULL;
}

static int is_claimed(const struct shape *shape, PyObject *counterpart)
{
    return owner_number(counterpart) && (shape->kind == OBJECT || has_shape(shape, counterpart));
}

static int claim_counterpart(struct heap_copy *self, size_t number)
{
    PyObject *counterpart = counterpart_of(self, number);
    const struct shape *shape = undeclared_shape(self, number);
    if (!shape || is_claimed(shape, counterpart))
        return 1;
    struct check check = {.is_whole = 1}; /* once a container is tracked, a check skips its own conditions */
    return (shape->kind == OBJECT || check_container(&check, shape, counterpart)) && claim(shape, counterpart, counterpart);
}

static int adopt_counterpart(struct heap_copy *self, size_t number)
{
    PyObject *counterpart = counterpart_of(self, number);
    const struct shape *shape = undeclared_shape(self, number);
    if (!shape || !is_claimed(shape, counterpart))
        return 1;
    struct graph_check graph = {.stops_at_border = 1};
    struct check check = {.is_whole = 1, .graph = &graph};
    int is_valid = check_parts(&check, shape, counterpart);
    free_objects(&graph.seen);
    return is_valid && adopt_parts(shape, counterpart, 0) && adopt_waiting();
}

/* The caller's walks along the border would not get to a part of it that lies inside of an undeclared object. */
static int confirm_border(struct heap_copy *self, size_t number)
{
    if (undeclared_shape(self, number) || !owner_number(counterpart_of(self, number)))
        return 1;
    PyErr_SetString(PyExc_TypeError, "an undeclared object holds a declared one");
    return 0;
}

/* For Python */

static PyObject *run_stage(PyObject *object, PyObject *numbers, int (*stage)(struct heap_copy *, size_t))
{
    struct heap_copy *self = (struct heap_copy *)object;
    adoption = (struct adoption){.owner = self->owner, .is_loading = 1};
    int done = 1;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(numbers); at++)
        done = stage(self, PyLong_AsSize_t(PyList_GET_ITEM(numbers, at)));
    return end_adoption(done) ? Py_NewRef(Py_None) : NULL;
}

static PyObject *empty_all(PyObject *object, PyObject *numbers) { return run_stage(object, numbers, empty_counterpart); }
static PyObject *fill_all(PyObject *object, PyObject *numbers) { return run_stage(object, numbers, fill_counterpart); }
static PyObject *claim_all(PyObject *object, PyObject *numbers) { return run_stage(object, numbers, claim_counterpart); }
static PyObject *adopt_all(PyObject *object, PyObject *numbers) { return run_stage(object, numbers, adopt_counterpart); }
static PyObject *confirm_all(PyObject *object, PyObject *numbers) { return run_stage(object, numbers, confirm_border); }

static PyObject *take_actor(PyObject *object, PyObject *Py_UNUSED(unused))
{
    struct heap_copy *self = (struct heap_copy *)object;
    PyObject *new_actor = Py_NewRef(counterpart_of(self, 0));
    set_owner(new_actor, self->owner);
    end_reader(&self->reader);
    return new_actor;
}

static PyObject *new_heap_copy(PyTypeObject *class, PyObject *arguments, PyObject *Py_UNUSED(names))
{
    PyObject *actor, *forms;
    if (!PyArg_ParseTuple(arguments, "OO!", &actor, &PyDict_Type, &forms))
        return NULL;
    struct heap_copy *new_copy = (struct heap_copy *)PyType_GenericAlloc(class, 0);
    if (!new_copy)
        return NULL;
    new_copy->owner = new_owner();
    new_copy->writer.may_rewrite = 1;
    if (!start_writer(&new_copy->writer, forms, actor))
        Py_CLEAR(new_copy);
    return (PyObject *)new_copy;
}

/* Unless they were taken, the counterparts are garbage whose cycles no collection would find: they are too old. */
static void end_heap_copy(PyObject *object)
{
    struct heap_copy *self = (struct heap_copy *)object;
    for (size_t number = 0; has_counterpart(self, number); number++) {
        PyObject *counterpart = counterpart_of(self, number);
        if (Py_TYPE(counterpart)->tp_clear)
            Py_TYPE(counterpart)->tp_clear(counterpart);
    }
    end_reader(&self->reader);
    end_writer(&self->writer);
    Py_XDECREF(self->readings);
    Py_XDECREF(self->place);
    end_instance(object);
}

int add_heap_copy(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"count", count_entries, METH_NOARGS, "How many entries have been found."},
        {"layouts", list_layouts, METH_NOARGS, "Those that have been found, as `write_heap` lists them."},
        {"write", write_changed, METH_VARARGS, "(start, end): write those of these entries that are not up to date. Returns their numbers."},
        {"begin_reading", begin_reading, METH_VARARGS, "(a reading for each layout, an open place): all entries are written."},
        {"empty", empty_all, METH_O, "(numbers, as they were written): give each an empty counterpart."},
        {"fill", fill_all, METH_O, "(numbers): fill their counterparts, except for keys that hold an entry."},
        {"hash_keys", hash_keys, METH_NOARGS, "Add all such keys, in the last round."},
        {"claim", claim_all, METH_O, "(numbers): track their undeclared counterparts."},
        {"adopt", adopt_all, METH_O, "(numbers): check and adopt the parts of those."},
        {"confirm", confirm_all, METH_O, "(numbers): raise if that has adopted a part of the border."},
        {"take", take_actor, METH_NOARGS, "The actor's counterpart, for `adopt_loaded`. It ends the last round."},
        {NULL, NULL, 0, NULL},
    };
    static PyType_Slot slots[] = {
        {Py_tp_doc, "(actor, forms by class): its copy for another build."},
        {Py_tp_new, new_heap_copy},
        {Py_tp_dealloc, end_heap_copy},
        {Py_tp_methods, methods},
        {0, NULL},
    };
    static PyType_Spec spec = {.name = "leftfold.actors._native.HeapCopy", .basicsize = sizeof(struct heap_copy), .slots = slots};
    PyObject *new_class = PyType_FromSpec(&spec);
    int done = new_class && PyModule_AddType(module, (PyTypeObject *)new_class) == 0;
    Py_XDECREF(new_class);
    return done;
}
