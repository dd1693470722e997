/* Implements the class `_native.Shape`, and makes the tracked classes of containers. shape.h explains shapes.
 *
 *     items = self.items = []
 *     items.append(1)  # In a later command, this must be logged.
 *
 * A list, a dict or a set becomes *tracked* in place: its class is replaced by a subclass with the same memory
 * layout, whose methods log each write. So nothing is copied, the container takes no more memory, and other
 * references to it stay valid. To programs, the subclass looks like its base, except under `type()`.
 *
 * Each shape of a container has its own subclass. That is how a container knows its declared type without any room
 * for a pointer: `shape_of` gets from the class to the shape.
 *
 * A *location* is the shape of something that holds a value, such as a field, and its `parts` are the shapes of the
 * values that it may hold. To *adopt* a value is to make it a part of the state, which tracks its containers
 * (adopt_value.c). An actor is a *tree* of declared values, or a *graph*, whose objects may be shared or
 * undeclared. All objects of a graph carry the same *owner* number, and those of a tree have none (graph.h).
 *
 * The file has three parts. "Tracked classes" makes the subclasses and swaps them in. "Lookups" finds the shape of a
 * class or of a value. "The methods of Shape" mostly pass their arguments on to check_value.c, adopt_value.c and
 * deviations.c; the table `methods` at the end describes them.
 */
#include "graph.h"

#include "module_watch.h"
#include "type_object.h"

/* Tracked classes */

/* The getter of `__class__`, which hides the tracked class. */
static PyObject *plain_class(PyObject *self, void *unused)
{
    (void)unused;
    return Py_NewRef((PyObject *)shape_of(self)->type);
}

PyGetSetDef tracked_attributes[] = {{"__class__", plain_class, NULL, NULL, NULL}, {NULL, NULL, NULL, NULL, NULL}};

/* The constructor of a tracked class. `type(items)()` returns a plain container, since only a commit makes tracked
 * ones. */
static PyObject *new_plain(PyTypeObject *type, PyObject *arguments, PyObject *names)
{
    return PyObject_Call(PyType_GetSlot(type, Py_tp_base), arguments, names);
}

/* Add methods to a tracked class one by one. They cannot be listed in the shape's own method table, since a bound
 * method reads its definition when it is freed, which may be after the shape. */
static int add_methods(PyObject *class, const PyMethodDef *methods)
{
    for (const PyMethodDef *method = methods; method->ml_name; method++) {
        PyObject *new_method = PyDescr_NewMethod((PyTypeObject *)class, (PyMethodDef *)method);
        int done = new_method && PyObject_SetAttrString(class, method->ml_name, new_method) == 0;
        Py_XDECREF(new_method);
        if (!done)
            return 0;
    }
    return 1;
}

PyObject *new_tracked_class(struct shape *shape, PyType_Slot *slots, size_t count, const PyMethodDef *methods)
{
    if (!require_known_layouts())
        return NULL;
    slots[count++] = (PyType_Slot){Py_tp_methods, shape->methods};
    slots[count++] = (PyType_Slot){Py_tp_getset, tracked_attributes};
    slots[count++] = (PyType_Slot){Py_tp_new, new_plain};
    PyType_Spec spec = {.name = "builtins.tracked", .flags = Py_TPFLAGS_DEFAULT, .slots = slots};
    PyObject *new_class = PyType_FromSpecWithBases(&spec, (PyObject *)shape->type);
    if (new_class && PyObject_SetAttrString(new_class, "__shape__", (PyObject *)shape) < 0)
        Py_CLEAR(new_class);
    if (new_class)
        forget_when_freed((PyTypeObject *)new_class);
    if (new_class && !add_methods(new_class, methods))
        Py_CLEAR(new_class);
    /* A loop that began before the class was replaced goes on through this slot, which is not inherited. */
    if (new_class)
        layout_of((PyTypeObject *)new_class)->next_item = layout_of(shape->type)->next_item;
    return new_class;
}

/* Move a container's attributes into a separate dict, before it changes its class. A Counter has room for attributes
 * inside the object, and only its original class knows how large that room is. */
static void move_attributes_out(PyObject *container)
{
    PyObject *new_inside = PyObject_GenericGetDict(container, NULL), *new_dict = PyDict_New();
    if (!new_inside || !new_dict || PyDict_Update(new_dict, new_inside) < 0 || PyObject_GenericSetDict(container, new_dict, NULL) < 0)
        Py_FatalError("no memory for the attributes of a container");
    Py_DECREF(new_inside);
    Py_DECREF(new_dict);
}

void set_class(PyObject *container, PyTypeObject *to_class)
{
    PyTypeObject *from_class = Py_TYPE(container);
    int becomes_tracked = to_class->tp_getset == tracked_attributes; /* the test that `is_tracked` makes */
    int has_inline_attributes = (from_class->tp_flags & Py_TPFLAGS_INLINE_VALUES) != 0;
    if (has_inline_attributes && from_class != to_class && (is_tracked(container) || becomes_tracked))
        move_attributes_out(container);
    if (PyType_GetFlags(to_class) & Py_TPFLAGS_HEAPTYPE)
        Py_INCREF((PyObject *)to_class);
    if (PyDict_Check(container) && is_tracked(container))
        forget_key_order(container);
    else if (PySet_Check(container) && is_tracked(container))
        forget_set_orders(container);
    if (owner_number(container) && is_tracked(container) && !becomes_tracked)
        forget_object(container);
    Py_SET_TYPE(container, to_class);
    if (PyType_GetFlags(from_class) & Py_TPFLAGS_HEAPTYPE)
        Py_DECREF((PyObject *)from_class);
}

/* Lookups */

struct shape *find_class_shape(struct undo_log *log, PyTypeObject *type)
{
    struct shape *shape = (struct shape *)PyDict_GetItem(log->classes, (PyObject *)type);
    if (!shape && log->undeclared_dict) {
        /* The class is not declared. The keys of an undeclared dict are an undeclared location, and such a location
         * has the map from other classes to their shapes. */
        const struct shape *location = log->undeclared_dict->parts[0].shape;
        PyObject *undeclared = PyDict_GetItem(location->undeclared_shapes, (PyObject *)type);
        if (undeclared && undeclared != Py_None && ((struct shape *)undeclared)->kind == OBJECT)
            shape = (struct shape *)undeclared;
    }
    if (shape) {
        size_t at = (uintptr_t)type % CLASS_CACHE_SIZE;
        log->class_cache[at].type = type;
        log->class_cache[at].shape = shape;
    }
    return shape;
}

struct shape *find_shape_for(const struct shape *declared, PyObject *value)
{
    PyTypeObject *type = unwatched_class_of(value);
    /* The parts after `declared_count` are subclasses that the annotation does not name. Only graphs admit them. */
    Py_ssize_t count = active_log && !active_log->keeps_graphs ? declared->declared_count : declared->count;
    for (Py_ssize_t at = 0; at < count; at++) {
        struct shape *shape = declared->parts[at].shape;
        /* CONSTANT marks an object of the app's modules, which the state may refer to only by name. */
        if (shape->traits & IS_UNDECLARED && owner_number(value) == CONSTANT)
            return NULL;
        /* The value must have the part's class, or be a container of that class that any shape tracks. */
        int has_class = shape->type == type || shape->tracked == type ||
                        (shape->tracked && is_tracked(value) && shape_of(value)->type == shape->type);
        if (!has_class)
            continue;
        /* the `function` of a Literal's leaf is the set of its values */
        if (shape->kind != LEAF || !shape->function || PySet_Contains(shape->function, value) == 1)
            return shape;
    }
    return NULL;
}

int is_declared_in(const struct shape *location, const struct shape *part)
{
    for (Py_ssize_t at = 0; at < location->declared_count; at++)
        if (location->parts[at].shape == part)
            return 1;
    return 0;
}

int set_dict_field(PyObject *object, PyObject *name, PyObject *new_value)
{
    PyObject *new_fields = PyObject_GenericGetDict(object, NULL);
    int done = new_fields && (new_value ? PyDict_SetItem(new_fields, name, new_value) : PyDict_DelItem(new_fields, name)) == 0;
    Py_XDECREF(new_fields);
    Py_XDECREF(new_value);
    return done;
}

/* The methods of Shape */

/* Fill a part from a `Part` of definitions.py: (shape, the field's name, the class that has its slot or None). */
static int read_part(struct part *part, PyObject *description)
{
    PyObject *slot_class;
    if (!PyArg_ParseTuple(description, "O!UO", shape_type, &part->shape, &part->name, &slot_class))
        return 0;
    if (slot_class == Py_None)
        return 1;
    const char *name = PyUnicode_AsUTF8AndSize(part->name, NULL);
    if (!name)
        return 0;
    part->offset = slot_offset((PyTypeObject *)slot_class, name);
    return part->offset != 0;
}

/* Define a shape. This is separate from creating it, since the shape of a recursive class has to refer to itself. */
static PyObject *shape_define(PyObject *object, PyObject *arguments)
{
    struct shape *self = (struct shape *)object;
    PyObject *type, *function, *parts;
    if (self->owned)
        return PyErr_Format(PyExc_ValueError, "the shape is defined already");
    if (!PyArg_ParseTuple(arguments, "iIOOnnO!", &self->kind, &self->holds, &type, &function, &self->length_min,
                          &self->length_max, &PyTuple_Type, &parts))
        return NULL;
    self->owned = Py_NewRef(arguments); /* this keeps alive all that the shape borrows from them */
    self->type = PyType_Check(type) ? (PyTypeObject *)type : NULL;
    self->function = function == Py_None ? NULL : function;
    if (!(self->parts = calloc((size_t)PyTuple_Size(parts) + 1, sizeof *self->parts)))
        return PyErr_NoMemory();
    for (; self->count < PyTuple_Size(parts); self->count++) {
        self->parts[self->count].rank = self->count + 1;
        if (!read_part(&self->parts[self->count], PyTuple_GetItem(parts, self->count)))
            return NULL;
    }
    self->declared_count = self->count;
    if (self->kind == LIST)
        self->tracked = (PyTypeObject *)new_list_class(self);
    else if (self->kind == DICT)
        self->tracked = (PyTypeObject *)new_dict_class(self);
    else if (self->kind == SET)
        self->tracked = (PyTypeObject *)new_set_class(self);
    else if (self->kind == DEQUE)
        self->tracked = (PyTypeObject *)new_deque_class(self);
    else
        Py_RETURN_NONE;
    return Py_XNewRef((PyObject *)self->tracked);
}

static PyObject *shape_set_flags(PyObject *self, PyObject *flags)
{
    ((struct shape *)self)->flags = (unsigned int)PyLong_AsUnsignedLong(flags);
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

static PyObject *shape_constrain(PyObject *object, PyObject *constraint)
{
    struct shape *self = (struct shape *)object;
    if (self->constraint)
        return PyErr_Format(PyExc_ValueError, "the shape is constrained already");
    self->constraint = Py_NewRef(constraint);
    Py_RETURN_NONE;
}

/* Make a location undeclared. `shapes` maps any class to its shape. */
static int make_undeclared(struct shape *self, PyObject *shapes)
{
    if (self->undeclared_shapes) {
        PyErr_SetString(PyExc_ValueError, "the place is undeclared already");
        return 0;
    }
    self->undeclared_cache = calloc(UNDECLARED_CACHE_SIZE, sizeof *self->undeclared_cache);
    if (!self->undeclared_cache) {
        PyErr_NoMemory();
        return 0;
    }
    self->undeclared_shapes = Py_NewRef(shapes);
    return 1;
}

/* Set the members that only some shapes have (shape.h). `guarded_field` is the index of a field that the record's hook
 * or validator sees. */
static PyObject *shape_extend(PyObject *object, PyObject *arguments, PyObject *named)
{
    static char *parameters[] = {"traits", "undeclared_shapes", "undeclared_dict", "declared_count", "guarded_field", "factory", NULL};
    struct shape *self = (struct shape *)object;
    PyObject *undeclared_shapes = NULL, *undeclared_dict = NULL, *factory = NULL;
    unsigned int traits = 0;
    Py_ssize_t declared_count = self->declared_count, guarded_field = -1;
    if (!PyArg_ParseTupleAndKeywords(arguments, named, "|$IO!O!nnO", parameters, &traits, &PyDict_Type, &undeclared_shapes, shape_type,
                                     &undeclared_dict, &declared_count, &guarded_field, &factory))
        return NULL;
    if (declared_count < 0 || declared_count > self->count || guarded_field >= self->count)
        return PyErr_Format(PyExc_ValueError, "the shape has no such part");
    self->traits |= traits;
    self->declared_count = declared_count;
    if (guarded_field >= 0)
        self->parts[guarded_field].is_guarded = 1;
    if (factory)
        Py_XSETREF(self->factory, Py_NewRef(factory));
    if (undeclared_shapes && !make_undeclared(self, undeclared_shapes))
        return NULL;
    /* The shape of an undeclared dict is its own `undeclared_dict`, and that reference is not counted. */
    if (undeclared_dict && undeclared_dict != object)
        Py_INCREF(undeclared_dict);
    if (undeclared_dict)
        self->undeclared_dict = (struct shape *)undeclared_dict;
    Py_RETURN_NONE;
}

/* Return 1 if the object has exactly the shape's class, and otherwise 0 with a TypeError. */
static int require_instance(const struct shape *self, PyObject *object)
{
    if (self->kind == OBJECT && Py_TYPE(object) == self->type)
        return 1;
    PyErr_SetString(PyExc_TypeError, "an object of another class");
    return 0;
}

static PyObject *shape_check(PyObject *object, PyObject *arguments)
{
    struct shape *self = (struct shape *)object;
    struct check check = {.validates = 1, .is_whole = 1};
    PyObject *value;
    if (!PyArg_ParseTuple(arguments, "O|O!", &value, &PyList_Type, &check.path))
        return NULL;
    int is_valid = (self->kind == LOCATION || require_instance(self, value)) && check_root(&check, self, value);
    return is_valid ? PyLong_FromSize_t(check.height) : NULL;
}

static PyObject *shape_fits(PyObject *object, PyObject *instance)
{
    struct shape *self = (struct shape *)object;
    int fits = self->kind == OBJECT && Py_TYPE(instance) == self->type && fits_throughout(self, instance, 0);
    return PyErr_Occurred() ? NULL : PyBool_FromLong(fits);
}

static PyObject *deviations_in(PyObject *object, PyObject *message, unsigned int flags)
{
    unsigned int found = deviations_of((struct shape *)object, message, flags);
    return PyErr_Occurred() ? NULL : PyLong_FromUnsignedLong(found);
}

static PyObject *shape_deviations(PyObject *object, PyObject *message) { return deviations_in(object, message, 0); }

static PyObject *shape_deviations_of_checked(PyObject *object, PyObject *message)
{
    return deviations_in(object, message, HAS_RECORDS | HAS_DATETIMES);
}

/* Adopt the fields of an actor. With `is_graph`, an actor that has no owner number yet becomes a graph. */
static int adopt_actor(const struct shape *shape, PyObject *instance, int is_graph)
{
    if (is_graph && !owner_number(instance))
        return adopt_whole(shape, instance);
    int done = 1;
    adoption.owner = owner_number(instance);
    for (Py_ssize_t at = 0; done && at < shape->count; at++)
        done = adopt_field(instance, &shape->parts[at], 0);
    if (!adoption.owner) /* a tree */
        return done;
    return end_adoption(done && adopt_waiting());
}

PyObject *shape_adopt(PyObject *object, PyObject *instance)
{
    struct shape *self = (struct shape *)object;
    if (!require_instance(self, instance))
        return NULL;
    struct undo_log *log = active_log;
    active_log = NULL; /* the writes of an adoption are not logged */
    int may_be_graph = log ? log->keeps_graphs : (self->flags & HAS_UNDECLARED) != 0;
    int is_graph = may_be_graph && !owner_number(instance) ? begins_as_graph(self, instance) : 0; /* -1 for an error */
    int done = is_graph >= 0 && adopt_actor(self, instance, is_graph);
    active_log = log;
    return done ? Py_NewRef(Py_None) : NULL;
}

/* Make an actor a graph after it was read from a serialized graph, or converted by a release. `is_unshared` says
 * that nothing else refers to its objects, so that none has to be copied. */
static PyObject *adopt_decoded_graph(struct shape *self, PyObject *instance, int is_unshared)
{
    if (!require_instance(self, instance))
        return NULL;
    struct undo_log *log = active_log;
    active_log = NULL;
    adoption.is_loading = is_unshared;
    owner_id owner = owner_number(instance); /* an actor that a release has copied in advance has one already */
    adoption.keeps_serials = 1; /* the objects keep their serial numbers (serials.c) */
    int done = adopt_as_graph(self, instance, owner ? owner : new_owner()) && adopt_new_keys();
    int has_unnumbered = adoption.has_unnumbered;
    done = end_adoption(done) && complete_serials(self, instance, has_unnumbered);
    active_log = log;
    return done ? Py_NewRef(Py_None) : NULL;
}

static PyObject *shape_adopt_loaded(PyObject *object, PyObject *instance) { return adopt_decoded_graph((struct shape *)object, instance, 1); }

static PyObject *shape_adopt_anew(PyObject *object, PyObject *instance) { return adopt_decoded_graph((struct shape *)object, instance, 0); }

static PyObject *shape_check_graph(PyObject *object, PyObject *arguments)
{
    struct shape *self = (struct shape *)object;
    struct graph_check graph = {0};
    struct check check = {.is_whole = 1, .graph = &graph};
    PyObject *instance;
    if (!PyArg_ParseTuple(arguments, "OO!", &instance, &PyList_Type, &check.path))
        return NULL;
    int is_valid = require_instance(self, instance) && check_object(&check, self, instance, 0);
    free_objects(&graph.seen);
    return is_valid ? Py_NewRef(Py_None) : NULL;
}

/* Raise for a *conflict*: a shared object whose identity a restart would not preserve (conflict_search.c). */
static PyObject *shape_check_conflicts(PyObject *object, PyObject *instance)
{
    if (!require_instance((struct shape *)object, instance))
        return NULL;
    PyObject *new_actors = Py_BuildValue("[(OOO)]", Py_TYPE(instance), object, instance);
    int done = new_actors && check_conflicts(new_actors);
    Py_XDECREF(new_actors);
    return done ? Py_NewRef(Py_None) : NULL;
}

static PyObject *shape_needs_graph_format(PyObject *object, PyObject *instance)
{
    int result = require_instance((struct shape *)object, instance) ? needs_graph_format((struct shape *)object, instance) : -1;
    return result < 0 ? NULL : PyBool_FromLong(result);
}

/* Check and adopt each actor in a Table. Return a list of the keys of those that fail the check, which stay as they
 * are. */
static PyObject *shape_adopt_all(PyObject *object, PyObject *instances)
{
    if (!PyObject_TypeCheck(instances, table_type))
        return PyErr_Format(PyExc_TypeError, "it takes a Table");
    const struct hash_table *items = items_of(instances);
    PyObject *new_wrong_keys = PyList_New(0);
    for (uint32_t at = items->first; new_wrong_keys && at < items->end; at++) {
        struct check check = {.validates = 1, .is_whole = 1};
        PyObject *instance = object_in(items->records[at].value);
        if (!instance)
            continue;
        if (require_instance((struct shape *)object, instance) && check_root(&check, (struct shape *)object, instance)) {
            PyObject *new_none = shape_adopt(object, instance);
            if (!new_none)
                Py_CLEAR(new_wrong_keys);
            Py_XDECREF(new_none);
        } else if (ignore_wrong_value()) {
            PyObject *new_key = key_object(&items->records[at].key);
            if (!new_key || PyList_Append(new_wrong_keys, new_key) < 0)
                Py_CLEAR(new_wrong_keys);
            Py_XDECREF(new_key);
        } else {
            Py_CLEAR(new_wrong_keys);
        }
    }
    return new_wrong_keys;
}

/* Start or stop tracking an actor's containers. A release stops it for a tree whose containers pass to the next
 * build. A graph is left as it is, since it was tracked when it was read, and passes to another build only as a
 * copy. A graph without an owner number was not read, and is adopted now. */
static int track_actor(const struct shape *shape, PyObject *instance, int tracks)
{
    int may_be_graph = owner_number(instance) || shape->flags & HAS_UNDECLARED;
    int is_graph = may_be_graph ? needs_graph_format(shape, instance) : 0;
    if (is_graph < 0)
        return 0;
    if (!is_graph)
        return set_tracking(shape, instance, tracks, 0);
    return owner_number(instance) || adopt_whole(shape, instance);
}

static PyObject *shape_track(PyObject *object, PyObject *arguments)
{
    struct shape *self = (struct shape *)object;
    PyObject *instances;
    int tracks;
    if (!PyArg_ParseTuple(arguments, "O!p", table_type, &instances, &tracks))
        return NULL;
    const struct hash_table *items = items_of(instances);
    for (uint32_t at = items->first; self->flags & (HAS_CONTAINERS | HAS_UNDECLARED) && at < items->end; at++) {
        PyObject *instance = object_in(items->records[at].value);
        if (instance && !(require_instance(self, instance) && track_actor(self, instance, tracks)))
            return NULL;
    }
    Py_RETURN_NONE;
}

static int shape_traverse(PyObject *object, visitproc visit, void *arg)
{
    struct shape *self = (struct shape *)object;
    Py_VISIT(Py_TYPE(object));
    Py_VISIT(self->owned);
    Py_VISIT(self->constraint);
    Py_VISIT(self->undeclared_shapes);
    Py_VISIT(self->factory);
    if (self->undeclared_dict != self)
        Py_VISIT((PyObject *)self->undeclared_dict);
    Py_VISIT((PyObject *)self->tracked);
    return 0;
}

/* Free a shape. Shapes have no `tp_clear`, since clearing the classes breaks their cycles. The garbage collector may
 * thus free a shape before its containers, so freeing a container must never read its shape. */
static void shape_dealloc(PyObject *object)
{
    struct shape *self = (struct shape *)object;
    PyObject_GC_UnTrack(object);
    free(self->parts);
    Py_XDECREF(self->owned);
    Py_XDECREF(self->constraint);
    Py_XDECREF(self->undeclared_shapes);
    Py_XDECREF(self->factory);
    free(self->undeclared_cache);
    if (self->undeclared_dict != self)
        Py_XDECREF((PyObject *)self->undeclared_dict);
    Py_XDECREF((PyObject *)self->tracked);
    end_instance(object);
}

static PyMethodDef methods[] = {
    {"define", shape_define, METH_VARARGS,
     "(kind, holds, class, function, least length, greatest length, ((shape, name, class with its slot), ...)): the "
     "tracked class, if it has one."},
    {"set_flags", shape_set_flags, METH_O, "What is known of everything inside."},
    {"constrain", shape_constrain, METH_O, "(function of a value and of whether a whole actor is checked): it may raise."},
    {"extend", (PyCFunction)(void (*)(void))shape_extend, METH_VARARGS | METH_KEYWORDS, "What graphs need to know; see shape.h."},
    {"check_graph", shape_check_graph, METH_VARARGS, "(actor, list for the path): check its values, and run no validator."},
    {"check_conflicts", shape_check_conflicts, METH_O, "(actor): raise for a conflict in it."},
    {"needs_graph_format", shape_needs_graph_format, METH_O, "(actor): whether it is more than a tree of declared types."},
    {"adopt_loaded", shape_adopt_loaded, METH_O, "(actor): adopt one that was read from a serialized graph."},
    {"adopt_anew", shape_adopt_anew, METH_O, "(actor): the same, with copies of what anything else may refer to."},
    {"check", shape_check, METH_VARARGS, "(value[, list for the path]): its height; raises if no snapshot can hold it."},
    {"fits", shape_fits, METH_O, "Whether this object can surely be decoded; False if only decoding it can tell."},
    {"deviations", shape_deviations, METH_O, "How a message, or the value of a location, may deviate from its declared types, as a bit set."},
    {"deviations_of_checked", shape_deviations_of_checked, METH_O,
     "The same for one that can be decoded, so only the locations of its records and datetimes count."},
    {"adopt", shape_adopt, METH_O, "Adopt the fields of an actor."},
    {"adopt_all", shape_adopt_all, METH_O, "(actors by key): check and adopt each; the keys of the wrong ones."},
    {"track", shape_track, METH_VARARGS, "(actors by key, whether): track their containers as they are, or stop."},
    {NULL, NULL, 0, NULL},
};

static PyType_Slot shape_slots[] = {
    {Py_tp_doc, "A declared type."},
    {Py_tp_new, PyType_GenericNew},
    {Py_tp_dealloc, shape_dealloc},
    {Py_tp_traverse, shape_traverse},
    {Py_tp_methods, methods},
    {0, NULL},
};

PyTypeObject *shape_type;
PyType_Spec shape_spec = {
    .name = "leftfold.actors._native.Shape",
    .basicsize = sizeof(struct shape),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_GC | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = shape_slots,
};
