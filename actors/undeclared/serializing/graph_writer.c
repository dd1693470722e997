/* Writes the objects of an actor as a serialized graph. graph_format.py describes the bytes.
 *
 * Each object that has an identity is an *entry*, and is written once. Wherever it occurs, the writer puts a
 * reference, which is the entry's number. An object that is met for the first time gets the next number, and joins
 * the end of the list of entries that are yet to be written. So the walk is breadth first: a cycle ends by itself,
 * and a long chain needs no stack. A value without identity, such as a tuple, is written in full wherever it occurs.
 *
 * Invariant: the bytes depend only on the actor, and never on addresses or reference counts, since replicas compare
 * their snapshots.
 *
 * Python says how each class is written, by a *form*: the tuple (kind, detail, label). The detail depends on the
 * kind:
 *
 * - for a leaf or a function, it is a function that takes the value apart
 * - for an object, it is the shape
 * - for a container, it is the name of its one stored attribute, such as a deque's `maxlen`, or None
 *
 * A *leaf* is an immutable value such as a date, and a *shape* lists the fields of a class. A *layout* is a label
 * together with a list of attribute names. Each layout is stored once, and a value gives only its number. After the
 * entries come the *serials*, which are the objects' lasting numbers, and the *links*, which say that a dict is the
 * __dict__ of an object.
 *
 * Three functions carry the walk. `write_entry` writes the next entry of the list. `write_whole` writes the parts of
 * one value, each by `write_part`. That writes a scalar or a reference, or calls `write_whole` again for a value
 * without identity.
 *
 * The walk also serves callers that only want to know what an actor holds, and drop the bytes (../converting/). They set
 * the writer's `on_reference`, `values` or `named`, which are NULL for a snapshot.
 */
#include "serialized_graph.h"

#include "msgpack_writer.h"

enum { SCALAR_BYTES_MAX = 9, BUFFER_FIRST = 256 };

/* The attributes of the object that is being written. They are borrowed from that object. `all` points to `few`
 * unless there are more. */
struct attributes {
    struct attribute {
        PyObject *name, *value;
    } *all, few[24];
    size_t count;
};

/* Bytes */

/* Make room for this many more bytes in the buffer. */
static int reserve(struct writer *self, size_t bytes)
{
    if ((size_t)(self->end - self->at) >= bytes)
        return 1;
    size_t length = (size_t)(self->at - self->start), capacity = 2 * length + bytes + BUFFER_FIRST;
    uint8_t *start = realloc(self->start, capacity);
    if (!start) {
        PyErr_NoMemory();
        return 0;
    }
    self->start = start;
    self->at = start + length;
    self->end = start + capacity;
    return 1;
}

/* Write the head of an array and the number of a layout. The caller writes `count` more items. */
static int begin(struct writer *self, size_t layout, size_t count)
{
    if (!reserve(self, 2 * SCALAR_BYTES_MAX))
        return 0;
    return write_array_head(&self->at, self->end, count + 1) && write_positive(&self->at, self->end, layout);
}

/* Write a plain scalar of this `kind_of`. Returns 0 without an exception for an integer beyond 64 bits, which the
 * caller writes as a leaf. */
static int write_scalar(struct writer *self, PyObject *value, unsigned int kind)
{
    Py_ssize_t length = kind == HOLDS_BYTES ? Py_SIZE(value) : 0;
    if (kind == HOLDS_STR && !PyUnicode_AsUTF8AndSize(value, &length))
        return 0;
    return reserve(self, (size_t)length + SCALAR_BYTES_MAX) && write_of_kind(&self->at, self->end, value, kind);
}

/* Classes and layouts */

/* Find the cache entry with the form of a value's class. All constants share the form under None, since they are
 * written by name. */
static int look_up_class(struct writer *self, PyObject *value, struct known_class **known)
{
    PyObject *key = is_kept_by_module(value) ? Py_None : (PyObject *)Py_TYPE(value);
    *known = &self->classes[(uintptr_t)key % CLASSES_CACHED];
    if ((*known)->key == key)
        return 1;
    PyObject *form = PyObject_GetItem(self->forms, key);
    if (!form)
        return 0;
    Py_DECREF(form);
    **known = (struct known_class){.key = key, .form = form, .detail = PyTuple_GET_ITEM(form, 1)};
    (*known)->kind = (enum stored_kind)PyLong_AsLong(PyTuple_GET_ITEM(form, 0));
    return 1;
}

/* Return whether these attributes have the same names as the last instance of the class that was written. */
static int has_names(const struct known_class *known, const struct attributes *attributes)
{
    if (!known->names || (size_t)Py_SIZE(known->names) != attributes->count)
        return 0;
    for (size_t at = 0; at < attributes->count; at++)
        if (PyTuple_GET_ITEM(known->names, (Py_ssize_t)at) != attributes->all[at].name)
            return 0;
    return 1;
}

/* Set `known->layout` to the number of the layout with these attribute names, and add that layout if it is new. */
static int find_layout(struct writer *self, struct known_class *known, const struct attributes *attributes)
{
    if (has_names(known, attributes))
        return 1;
    PyObject *new_names = PyTuple_New((Py_ssize_t)attributes->count);
    for (size_t at = 0; new_names && at < attributes->count; at++)
        PyTuple_SET_ITEM(new_names, (Py_ssize_t)at, Py_NewRef(attributes->all[at].name));
    PyObject *new_key = new_names ? PyTuple_Pack(2, PyTuple_GET_ITEM(known->form, 2), new_names) : NULL;
    /* `layouts` maps (label, names) to (number, names). A new layout gets the next number. */
    PyObject *new_layout = new_key ? Py_BuildValue("nO", PyDict_GET_SIZE(self->layouts), new_names) : NULL;
    PyObject *layout = new_layout ? PyDict_SetDefault(self->layouts, new_key, new_layout) : NULL;
    if (layout) {
        known->layout = PyLong_AsSize_t(PyTuple_GET_ITEM(layout, 0));
        known->names = PyTuple_GET_ITEM(layout, 1);
    }
    Py_XDECREF(new_names);
    Py_XDECREF(new_key);
    Py_XDECREF(new_layout);
    return layout != NULL;
}

/* Values */

static int write_part(struct writer *self, PyObject *value);

/* List the fields of an object that are set, and then the items of its __dict__ if that is stored. */
static int list_attributes(const struct shape *shape, PyObject *object, struct attributes *attributes)
{
    PyObject *dict = shape->traits & HAS_ATTRIBUTES ? attributes_of(object) : NULL, *name, *value;
    size_t most = (size_t)(shape->count + (dict ? PyDict_GET_SIZE(dict) : 0));
    attributes->all = most <= Py_ARRAY_LENGTH(attributes->few) ? attributes->few : calloc(most, sizeof *attributes->all);
    if (!attributes->all) {
        PyErr_NoMemory();
        return 0;
    }
    for (const struct part *field = shape->parts; field < shape->parts + shape->count; field++) {
        value = get_field(object, field);
        if (value)
            attributes->all[attributes->count++] = (struct attribute){field->name, value};
    }
    for (Py_ssize_t at = 0; dict && PyDict_Next(dict, &at, &name, &value);)
        attributes->all[attributes->count++] = (struct attribute){name, value};
    return 1;
}

static int write_all(struct writer *self, PyObject *items)
{
    for (Py_ssize_t at = 0; at < Py_SIZE(items); at++)
        if (!write_part(self, PySequence_Fast_GET_ITEM(items, at)))
            return 0;
    return 1;
}

/* Write the keys and values of a dict, a Table or an OrderedDict. */
static int write_keys_and_values(struct writer *self, PyObject *mapping)
{
    if (PyDict_Check(mapping) && !PyODict_Check(mapping)) {
        PyObject *key, *value;
        for (Py_ssize_t at = 0; PyDict_Next(mapping, &at, &key, &value);)
            if (!write_part(self, key) || !write_part(self, value))
                return 0;
        return 1;
    }
    PyObject *new_items = PyMapping_Items(mapping);
    int done = new_items != NULL;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(new_items); at++)
        done = write_all(self, PyList_GET_ITEM(new_items, at));
    Py_XDECREF(new_items);
    return done;
}

static int write_object(struct writer *self, struct known_class *known, PyObject *object)
{
    const struct shape *shape = (struct shape *)known->detail;
    struct attributes attributes;
    attributes.count = 0;
    size_t entries = shape->traits & HAS_ENTRIES ? (size_t)PyDict_GET_SIZE(object) : 0;
    int done = list_attributes(shape, object, &attributes) && find_layout(self, known, &attributes) &&
               begin(self, known->layout, attributes.count + 2 * entries);
    for (size_t at = 0; done && at < attributes.count; at++)
        done = write_part(self, attributes.all[at].value);
    if (attributes.all != attributes.few)
        free(attributes.all);
    return done && (!entries || write_keys_and_values(self, object));
}

/* Write the head of a container with `count` items, and its one attribute if it has one. */
static int begin_container(struct writer *self, struct known_class *known, PyObject *container, size_t count)
{
    struct attribute attribute = {.name = known->detail};
    struct attributes attributes = {.all = &attribute, .count = known->detail != Py_None};
    if (!find_layout(self, known, &attributes) || !begin(self, known->layout, attributes.count + count))
        return 0;
    if (!attributes.count)
        return 1;
    PyObject *new_value = PyObject_GetAttr(container, attribute.name);
    int done = new_value && write_part(self, new_value);
    Py_XDECREF(new_value);
    return done;
}

static int write_items(struct writer *self, struct known_class *known, PyObject *container)
{
    PyObject *new_items;
    if (known->kind == A_LIST || known->kind == A_TUPLE)
        new_items = Py_NewRef(container);
    else
        new_items = known->kind == A_DEQUE ? PySequence_List(container) : ordered_members(container);
    int done = new_items && begin_container(self, known, container, (size_t)Py_SIZE(new_items)) && write_all(self, new_items);
    Py_XDECREF(new_items);
    return done;
}

static int write_leaf(struct writer *self, struct known_class *known, PyObject *leaf)
{
    static const struct attributes none;
    PyObject *take_apart = known->detail;
    if (!find_layout(self, known, &none) || !begin(self, known->layout, 1))
        return 0;
    PyObject *new_parts = PyObject_CallOneArg(take_apart, leaf);
    struct object_map *values = self->values;
    self->values = NULL; /* These parts were just made, so `values` must not record them. */
    int done = new_parts && write_part(self, new_parts);
    self->values = values;
    Py_XDECREF(new_parts);
    return done;
}

/* Write a value with all its parts. `known` is valid only until the first part is written, since the part's class
 * may take its slot in the cache. */
static int write_whole(struct writer *self, struct known_class *known, PyObject *value)
{
    switch (known->kind) {
    case A_LEAF:
    case A_FUNCTION:
        return write_leaf(self, known, value);
    case A_VALUE:
    case AN_OBJECT:
        return write_object(self, known, value);
    case A_DICT:
    case A_TABLE:
        return begin_container(self, known, value, 2 * (size_t)PyObject_Size(value)) && write_keys_and_values(self, value);
    default:
        return write_items(self, known, value);
    }
}

/* Write the number of an entry, and make the object an entry if it is none yet.
 *
 * An object with a single reference cannot be met again, so it is not entered into `numbers`, which saves most of
 * that map. This does not hold inside a tuple or another value without identity: that value may occur several times,
 * and is written each time.
 */
static int write_reference(struct writer *self, PyObject *object)
{
    size_t number = (size_t)Py_SIZE(self->entries);
    int is_new = 1;
    int may_be_met_again = Py_REFCNT(object) > 1 || self->inline_depth;
    if (may_be_met_again || self->on_reference) {
        size_t count = self->numbers.count;
        struct mapped *entry = map_object(&self->numbers, object, 0, NULL);
        if (!entry)
            return 0;
        is_new = self->numbers.count > count;
        if (is_new)
            entry->number = number;
        number = entry->number;
    }
    if ((is_new && PyList_Append(self->entries, object) < 0) || !reserve(self, SCALAR_BYTES_MAX))
        return 0;
    if (self->on_reference && !self->on_reference(self->context, number))
        return 0;
    *self->at++ = REFERENCE_HEAD;
    return write_number(&self->at, self->end, REFERENCE_TYPE, number, 4);
}

/* Write one attribute, item, key or value. */
static int write_part(struct writer *self, PyObject *value)
{
    unsigned int kind = kind_of(value);
    if (kind && write_scalar(self, value, kind))
        return 1;
    /* A scalar that was declined without an exception is a huge integer, which goes on as a leaf. */
    if (kind && PyErr_Occurred())
        return 0;
    struct known_class *known;
    if (!look_up_class(self, value, &known))
        return 0;
    /* The kinds from AN_OBJECT on are those with an identity. */
    if (known->kind >= AN_OBJECT)
        return write_reference(self, value);
    /* A caller that sets `values` collects the values without identity, and one that sets `named` collects the classes
     * and constants. Either wants each of them visited only once. */
    struct object_map *visited = known->kind != A_LEAF ? self->values : NULL;
    if (self->named && (known->key == Py_None || PyType_Check(value)))
        visited = self->named;
    if (visited) {
        if (find_object(visited, value, 0, NULL))
            return 1;
        if (!map_object(visited, value, 0, NULL))
            return 0;
    }
    if (Py_EnterRecursiveCall(" while writing a heap"))
        return 0;
    self->inline_depth++;
    int done = write_whole(self, known, value);
    self->inline_depth--;
    Py_LeaveRecursiveCall();
    return done;
}

/* Write one entry with all its parts.
 *
 * A *stand-in* is an object of leftfold's that the state holds instead of one that it cannot track, such as an
 * `itertools.count`. A stored object has been replaced already. But an upcaster may just have made such an object, and
 * its stand-in is then made here, and written instead. */
int write_entry(struct writer *self, PyObject *entry)
{
    struct known_class *known;
    if (!look_up_class(self, entry, &known))
        return 0;
    int is_of_other_class = known->kind == AN_OBJECT && ((struct shape *)known->detail)->type != Py_TYPE(entry);
    if (is_of_other_class && has_stand_in(entry)) {
        PyObject *new_object = new_stand_in(entry);
        int done = new_object && write_whole(self, known, new_object);
        Py_XDECREF(new_object);
        return done;
    }
    /* A __dict__ that the actor also holds as a dict is written twice: as the object's attributes, and as an entry.
     * So a value in it is met twice although it has one reference, as in a tuple. Raising `inline_depth` tells
     * `write_reference` so. */
    int has_attributes = known->kind == AN_OBJECT && ((struct shape *)known->detail)->traits & HAS_ATTRIBUTES;
    int has_shared_dict = has_attributes && Py_REFCNT(attributes_of(entry)) > 1;
    /* The list `entries` and the dict's location are two references, so a third may be an object's __dict__. */
    int may_repeat = has_shared_dict || (PyDict_CheckExact(entry) && Py_REFCNT(entry) > 2);
    self->has_shared_dicts |= has_shared_dict;
    self->has_watched_dicts |= is_watched_dict(entry);
    if (may_repeat)
        self->inline_depth++;
    int done = write_whole(self, known, entry);
    if (may_repeat)
        self->inline_depth--;
    return done;
}

int start_writer(struct writer *self, PyObject *forms, PyObject *actor)
{
    self->forms = Py_NewRef(forms);
    self->layouts = PyDict_New();
    self->entries = PyList_New(0);
    return self->layouts && self->entries && PyList_Append(self->entries, actor) == 0 && map_object(&self->numbers, actor, 0, NULL);
}

void end_writer(struct writer *self)
{
    free(self->start);
    free_objects(&self->numbers);
    Py_XDECREF(self->forms);
    Py_XDECREF(self->layouts);
    Py_XDECREF(self->entries);
    *self = (struct writer){0};
}

static int has_serials(const struct writer *self)
{
    for (Py_ssize_t at = 0; at < Py_SIZE(self->entries); at++)
        if (serial_of(PyList_GET_ITEM(self->entries, at)))
            return 1;
    return 0;
}

static int write_serials(struct writer *self)
{
    for (Py_ssize_t at = 0; at < Py_SIZE(self->entries); at++)
        if (!reserve(self, SCALAR_BYTES_MAX) || !write_positive(&self->at, self->end, serial_of(PyList_GET_ITEM(self->entries, at))))
            return 0;
    return 1;
}

/* Return the entry that is this entry's __dict__, or NULL if the actor does not hold that dict elsewhere. */
static const struct mapped *linked_dict(const struct writer *self, PyObject *entry)
{
    int has_dict = self->has_shared_dicts && Py_TYPE(entry)->tp_dictoffset && !PyFunction_Check(entry) && !is_tracked(entry);
    return has_dict ? find_object(&self->numbers, attributes_of(entry), 0, NULL) : NULL;
}

/* Write a link, which is the numbers of an object and of its __dict__. The links follow the serials, so this first
 * writes the serials, unless `are_serials_written` says that they are there. */
static int write_link(struct writer *self, int *are_serials_written, size_t holder, size_t dict)
{
    if ((!*are_serials_written && !write_serials(self)) || !reserve(self, 2 * SCALAR_BYTES_MAX))
        return 0;
    *are_serials_written = 1;
    return write_positive(&self->at, self->end, holder) && write_positive(&self->at, self->end, dict);
}

/* Write the serials and the links. A reader finds the links behind the serials, so a graph with links gets serials
 * even if all are 0. */
static int write_ending(struct writer *self)
{
    struct object_map linked = {0};
    int are_serials_written = has_serials(self);
    int done = are_serials_written ? write_serials(self) : 1;
    /* Link each object to its __dict__, if that is an entry too. `linked` collects those dicts. */
    for (Py_ssize_t at = 0; done && self->has_shared_dicts && at < Py_SIZE(self->entries); at++) {
        const struct mapped *dict = linked_dict(self, PyList_GET_ITEM(self->entries, at));
        if (dict)
            done = map_object(&linked, dict->object, 0, NULL) && write_link(self, &are_serials_written, (size_t)at, dict->number);
    }
    /* A __dict__ whose object has left the actor is linked to itself. It has to stay a plain dict after a restart, while
     * any other stored dict gets a tracked class, and `type` would show the difference. */
    for (Py_ssize_t at = 0; done && self->has_watched_dicts && at < Py_SIZE(self->entries); at++) {
        PyObject *entry = PyList_GET_ITEM(self->entries, at);
        if (is_watched_dict(entry) && !find_object(&linked, entry, 0, NULL))
            done = write_link(self, &are_serials_written, (size_t)at, (size_t)at);
    }
    free_objects(&linked);
    return done;
}

static PyObject *write_graph_from_python(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    struct writer self = {0};
    PyObject *actor, *forms, *new_result = NULL;
    if (!PyArg_ParseTuple(arguments, "OO!", &actor, &PyDict_Type, &forms))
        return NULL;
    struct undo_log *log = active_log;
    active_log = NULL;
    int done = start_writer(&self, forms, actor);
    for (Py_ssize_t at = 0; done && at < Py_SIZE(self.entries); at++)
        done = write_entry(&self, PyList_GET_ITEM(self.entries, at));
    done = done && write_ending(&self);
    if (done)
        new_result = Py_BuildValue("NON", PyDict_Keys(self.layouts), self.entries, bytes_from(self.start, (size_t)(self.at - self.start)));
    active_log = log;
    end_writer(&self);
    return new_result;
}

int add_graph_writer(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"write_graph", write_graph_from_python, METH_VARARGS, "(actor, forms by class): ([(label, names), ...], the entries, their bytes)."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
