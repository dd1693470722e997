/* Converts the actors of one build to the classes of another, by copying them field by field.
 *
 * A new build defines new classes, so every stored object has to be made again, even if its class looks the same.
 * Encoding and decoding an object takes about a microsecond, and copying its fields about 100 ns. kept_types.py says
 * for which classes that gives the same result, and makes a *plan* for each: the new class, and where each of its
 * fields comes from. The old actors are only read, so a release that is refused leaves them intact.
 *
 * The rest of the file serves preparation.py, which converts a few actors at a time while commands go on. It lists
 * the next keys, estimates the size of an actor, and marks the actors that commits have changed since.
 *
 * A *shape* describes a declared type to C (declared/shape.h). Its `parts` are the fields of a class, the item of a
 * list, or the key and the value of a dict. `kind_of` is not 0 for a plain value such as an int or a str, which both
 * builds can share. A *graph* is an actor whose objects may be shared or form cycles, and only a graph has an
 * `owner_number`. In a Table, a record without a value is a gap that a deletion has left.
 */
#include "graph.h"
#include "table.h"
#include "transaction.h"

/* Where a field of a new object takes its value from. */
struct origin {
    struct part field, old_field; /* where the new and the old object keep the field */
    int is_plain;                 /* the field holds no object of the app's classes */
    PyObject *default_value;      /* the value for a field that the old class lacks; otherwise NULL */
};

/* How the instances of one old class are converted. */
struct class_plan {
    PyTypeObject *type;
    PyObject *members;      /* of an enum: the new member, by the address of the old one */
    struct origin *origins; /* of any other class */
    Py_ssize_t count;
};

struct plans {
    PyObject *indexes_by_class; /* a dict from each old class to the index of its plan in `all` */
    struct class_plan *all;
    Py_ssize_t count;
    int shares_plain_containers; /* whether containers that hold no object of the app's classes pass to the new actor without a copy */
};

/* Return the offset of a slot that a class has or inherits, or 0 with an exception. */
static size_t find_slot(PyTypeObject *type, const char *name)
{
    size_t offset;
    while (!(offset = slot_offset(type, name))) {
        type = PyType_GetSlot(type, Py_tp_base);
        if (!type)
            return 0;
        PyErr_Clear();
    }
    return offset;
}

/* Find where objects keep a field. `layout` is a class that has it as a slot, or the shape of any class. */
static int find_field(struct part *field, PyObject *layout, PyObject *name)
{
    if (PyType_Check(layout)) {
        const char *text = PyUnicode_AsUTF8AndSize(name, NULL);
        if (!text)
            return 0;
        field->offset = find_slot((PyTypeObject *)layout, text);
        return field->offset != 0;
    }
    const struct shape *shape = Py_TYPE(layout) == shape_type ? (struct shape *)layout : NULL;
    for (Py_ssize_t at = 0; shape && at < shape->count; at++) {
        if (PyUnicode_Compare(shape->parts[at].name, name) == 0) {
            *field = shape->parts[at];
            return 1;
        }
    }
    PyErr_SetObject(PyExc_ValueError, name);
    return 0;
}

/* Read one plan of kept_types.py. That of an enum is a dict of its members. Any other is (new class, old layout, new
 * layout, fields), where the layouts are as in `find_field`. A field is (name, is_plain), and has its value as a third
 * item if the old class lacks it. */
static int read_plan(struct class_plan *plan, PyObject *description)
{
    PyObject *old_layout, *layout, *fields, *name;
    if (PyDict_Check(description)) {
        plan->members = description;
        return 1;
    }
    if (!PyArg_ParseTuple(description, "O!OOO!", &PyType_Type, &plan->type, &old_layout, &layout, &PyTuple_Type, &fields))
        return 0;
    plan->origins = calloc((size_t)Py_SIZE(fields) + 1, sizeof *plan->origins);
    if (!plan->origins) {
        PyErr_NoMemory();
        return 0;
    }
    for (; plan->count < Py_SIZE(fields); plan->count++) {
        struct origin *origin = &plan->origins[plan->count];
        if (!PyArg_ParseTuple(PyTuple_GetItem(fields, plan->count), "Up|O", &name, &origin->is_plain, &origin->default_value))
            return 0;
        if (!find_field(&origin->field, layout, name))
            return 0;
        if (!origin->default_value && !find_field(&origin->old_field, old_layout, name))
            return 0;
    }
    return 1;
}

static int read_plans(struct plans *plans, PyObject *by_class)
{
    PyObject *class, *description;
    plans->all = calloc((size_t)PyDict_Size(by_class) + 1, sizeof *plans->all);
    if (!plans->all) {
        PyErr_NoMemory();
        return 0;
    }
    plans->indexes_by_class = PyDict_New();
    int done = plans->indexes_by_class != NULL;
    for (Py_ssize_t at = 0; done && PyDict_Next(by_class, &at, &class, &description);) {
        PyObject *new_index = PyLong_FromSsize_t(plans->count);
        done = new_index && PyDict_SetItem(plans->indexes_by_class, class, new_index) == 0;
        if (done) {
            plans->count++; /* before the plan is read, so that `free_plans` also frees one that fails halfway */
            done = read_plan(&plans->all[plans->count - 1], description);
        }
        Py_XDECREF(new_index);
    }
    return done;
}

static void free_plans(struct plans *plans)
{
    while (plans->count)
        free(plans->all[--plans->count].origins);
    free(plans->all);
    Py_XDECREF(plans->indexes_by_class);
}

/* Values. Each function returns a new reference. */

static PyObject *copy_value(const struct plans *plans, PyObject *value, size_t depth);

static PyObject *copy_object(const struct plans *plans, const struct class_plan *plan, PyObject *old, size_t depth)
{
    PyObject *new_object = PyType_GenericAlloc(plan->type, 0);
    for (Py_ssize_t at = 0; new_object && at < plan->count; at++) {
        const struct origin *origin = &plan->origins[at];
        PyObject *value = origin->default_value ? origin->default_value : get_field(old, &origin->old_field);
        PyObject *new_value;
        if (!value)
            new_value = PyErr_Format(PyExc_AttributeError, "a field was deleted");
        else if (origin->default_value || (origin->is_plain && plans->shares_plain_containers))
            new_value = Py_NewRef(value);
        else
            new_value = copy_value(plans, value, depth);
        if (!new_value || !set_field(new_object, &origin->field, new_value))
            Py_CLEAR(new_object);
    }
    return new_object;
}

static PyObject *new_enum_member(const struct class_plan *plan, PyObject *member)
{
    PyObject *new_address = PyLong_FromVoidPtr(member);
    PyObject *new_member = new_address ? PyObject_GetItem(plan->members, new_address) : NULL;
    Py_XDECREF(new_address);
    return new_member;
}

static PyObject *copy_sequence(const struct plans *plans, PyObject *old, int is_list, size_t depth)
{
    PyObject *new_items = (is_list ? PyList_New : PyTuple_New)(Py_SIZE(old));
    for (Py_ssize_t at = 0; new_items && at < Py_SIZE(old); at++) {
        PyObject *new_item = copy_value(plans, (is_list ? PyList_GetItem : PyTuple_GetItem)(old, at), depth);
        if (!new_item || (is_list ? PyList_SetItem : PyTuple_SetItem)(new_items, at, new_item) < 0)
            Py_CLEAR(new_items);
    }
    return new_items;
}

static PyObject *copy_set(const struct plans *plans, PyObject *old, size_t depth)
{
    PyObject *new_members = PySequence_List(old);
    PyObject *new_converted = new_members ? copy_sequence(plans, new_members, 1, depth) : NULL;
    PyObject *new_set = new_converted ? PySet_New(new_converted) : NULL;
    Py_XDECREF(new_converted);
    Py_XDECREF(new_members);
    return new_set;
}

static int copy_entry(const struct plans *plans, PyObject *mapping, PyObject *key, PyObject *value, size_t depth)
{
    PyObject *new_key = copy_value(plans, key, depth), *new_value = new_key ? copy_value(plans, value, depth) : NULL;
    int done = new_value && PyObject_SetItem(mapping, new_key, new_value) == 0;
    Py_XDECREF(new_key);
    Py_XDECREF(new_value);
    return done;
}

static PyObject *copy_dict(const struct plans *plans, PyObject *old, size_t depth)
{
    PyObject *new_dict = PyDict_New(), *key, *value;
    for (Py_ssize_t at = 0; new_dict && PyDict_Next(old, &at, &key, &value);)
        if (!copy_entry(plans, new_dict, key, value, depth))
            Py_CLEAR(new_dict);
    return new_dict;
}

static PyObject *copy_table(const struct plans *plans, PyObject *old, size_t depth)
{
    struct hash_table *items = items_of(old);
    PyObject *new_table = new_instance(Py_TYPE(old));
    for (uint32_t at = items->first; new_table && at < items->end; at++) {
        if (!items->records[at].value)
            continue;
        PyObject *new_key = key_object(&items->records[at].key), *new_value = new_key ? record_value(old, &items->records[at]) : NULL;
        if (!new_value || !copy_entry(plans, new_table, new_key, new_value, depth))
            Py_CLEAR(new_table);
        Py_XDECREF(new_key);
        Py_XDECREF(new_value);
    }
    return new_table;
}

/* Return a value as the new build holds it. An object or an enum member follows its class's plan, a container is
 * copied with its items, and anything else is immutable and is shared. */
static PyObject *copy_value(const struct plans *plans, PyObject *value, size_t depth)
{
    if (kind_of(value))
        return Py_NewRef(value);
    if (depth++ > DEPTH_MAX)
        return PyErr_Format(PyExc_RecursionError, "an actor is nested too deeply");
    PyObject *index = PyDict_GetItem(plans->indexes_by_class, (PyObject *)Py_TYPE(value));
    const struct class_plan *plan = index ? &plans->all[PyLong_AsSsize_t(index)] : NULL;
    if (plan)
        return plan->members ? new_enum_member(plan, value) : copy_object(plans, plan, value, depth);
    if (PyList_Check(value) || PyTuple_Check(value))
        return copy_sequence(plans, value, PyList_Check(value), depth);
    if (PyDict_Check(value))
        return copy_dict(plans, value, depth);
    if (PySet_Check(value))
        return copy_set(plans, value, depth);
    return PyObject_TypeCheck(value, table_type) ? copy_table(plans, value, depth) : Py_NewRef(value);
}

/* Return a new Table with the converted actors. It begins as a copy of the old Table, which keeps the keys and their
 * order, and each actor in it is then replaced. */
static PyObject *convert_instances(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *instances, *by_class;
    struct plans plans = {0};
    if (!PyArg_ParseTuple(arguments, "O!O!p", table_type, &instances, &PyDict_Type, &by_class, &plans.shares_plain_containers))
        return NULL;
    int was_collecting = PyGC_Disable(); /* the garbage collector would walk over the new objects again and again */
    PyObject *new_instances = read_plans(&plans, by_class) ? table_copy(instances, NULL) : NULL;
    for (uint32_t at = 0; new_instances && at < items_of(new_instances)->end; at++) {
        struct record *record = &items_of(new_instances)->records[at];
        PyObject *old = object_in(record->value);
        if (!old)
            continue;
        PyObject *new_actor = copy_value(&plans, old, 0);
        if (new_actor) {
            record->value = (uintptr_t)new_actor;
            Py_DECREF(old);
        } else {
            Py_CLEAR(new_instances);
        }
    }
    free_plans(&plans);
    if (was_collecting)
        PyGC_Enable();
    return new_instances;
}

/* Batches */

/* Return a list of up to `count` keys of a Table that follow the key `last`, or of its first keys if that is None. */
static PyObject *keys_after(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *instances, *last;
    Py_ssize_t count;
    if (!PyArg_ParseTuple(arguments, "O!On", table_type, &instances, &last, &count))
        return NULL;
    const struct hash_table *items = items_of(instances);
    uint32_t at = items->first;
    if (PyBytes_Check(last)) {
        struct key key;
        make_key(&key, KEY_BYTES, PyBytes_AsString(last), (uint32_t)Py_SIZE(last));
        const struct record *record = hash_table_find(items, &key);
        if (!record)
            return PyErr_Format(PyExc_KeyError, "%R", last);
        at = (uint32_t)(record - items->records) + 1;
    }
    PyObject *new_keys = PyList_New(0);
    for (; new_keys && Py_SIZE(new_keys) < count && at < items->end; at++) {
        if (!items->records[at].value)
            continue;
        PyObject *new_key = key_object(&items->records[at].key);
        if (!new_key || PyList_Append(new_keys, new_key) < 0)
            Py_CLEAR(new_keys);
        Py_XDECREF(new_key);
    }
    return new_keys;
}

static void count_inside(const struct shape *shape, PyObject *value, Py_ssize_t *budget, size_t depth);

static void count_in_location(const struct shape *declared, PyObject *value, Py_ssize_t *budget, size_t depth)
{
    const struct shape *shape = value && depth < DEPTH_MAX ? shape_for(declared, value) : NULL;
    if (shape && shape->count)
        count_inside(shape, value, budget, depth + 1);
}

/* Subtract the number of a value's fields and items, at any depth, from `*budget`. It stops once the budget
 * is used up. */
static void count_inside(const struct shape *shape, PyObject *value, Py_ssize_t *budget, size_t depth)
{
    *budget -= shape->kind == OBJECT ? shape->count : PyObject_Size(value);
    PyObject *key, *item;
    for (Py_ssize_t at = 0; *budget > 0 && shape->kind == OBJECT && at < shape->count; at++)
        count_in_location(shape->parts[at].shape, get_field(value, &shape->parts[at]), budget, depth);
    for (Py_ssize_t at = 0; *budget > 0 && shape->kind == LIST && at < Py_SIZE(value); at++)
        count_in_location(shape->parts[0].shape, PyList_GetItem(value, at), budget, depth);
    for (Py_ssize_t at = 0; *budget > 0 && shape->kind == DICT && PyDict_Next(value, &at, &key, &item);)
        count_in_location(value_location(shape, key), item, budget, depth);
    for (uint32_t at = 0; *budget > 0 && shape->kind == TABLE && at < items_of(value)->end; at++)
        count_in_location(shape->parts[1].shape, object_in(items_of(value)->records[at].value), budget, depth);
}

/* The state of a count over a graph. An object may be reached by several paths there, but is entered only once. */
struct counting {
    Py_ssize_t budget;
    struct object_map seen;
    PyObject *waiting; /* a list of the objects that are still to be entered, each after its shape */
};

/* Count one field or item of a graph. Returns 0 to end the walk, if the budget is used up or after an error. */
static int count_part(void *context, const struct shape *location, PyObject *value, const struct part *Py_UNUSED(field))
{
    struct counting *self = context;
    const struct shape *shape = kind_of(value) ? NULL : shape_for(location, value);
    if (shape && shape->kind != LEAF && !find_object(&self->seen, value, 0, NULL)) {
        if (!map_object(&self->seen, value, 0, NULL))
            return 0;
        if (PyList_Append(self->waiting, (PyObject *)shape) < 0 || PyList_Append(self->waiting, value) < 0)
            return 0;
    }
    return --self->budget > 0;
}

static Py_ssize_t budget_after_graph(const struct shape *shape, PyObject *instance, Py_ssize_t enough)
{
    struct counting self = {.budget = enough, .waiting = PyList_New(0)};
    int goes_on = self.waiting && visit_parts_of(shape, instance, count_part, &self);
    for (Py_ssize_t at = 0; goes_on && at < Py_SIZE(self.waiting); at += 2)
        goes_on = visit_parts_of((struct shape *)PyList_GET_ITEM(self.waiting, at), PyList_GET_ITEM(self.waiting, at + 1), count_part, &self);
    free_objects(&self.seen);
    Py_XDECREF(self.waiting);
    return self.budget;
}

/* Return how many values an actor holds, or `enough` if it has at least that many. */
static PyObject *count_values(PyObject *module, PyObject *arguments)
{
    (void)module;
    struct shape *shape;
    PyObject *instance;
    Py_ssize_t enough;
    if (!PyArg_ParseTuple(arguments, "O!On", shape_type, &shape, &instance, &enough))
        return NULL;
    if (shape->kind != OBJECT || Py_TYPE(instance) != shape->type)
        return PyErr_Format(PyExc_TypeError, "an object of another class");
    Py_ssize_t budget = enough;
    if (owner_number(instance))
        budget = budget_after_graph(shape, instance, enough);
    else
        count_inside(shape, instance, &budget, 0);
    return PyErr_Occurred() ? NULL : PyLong_FromSsize_t(budget > 0 ? enough - budget : enough);
}

/* Changes */

/* A *visit* is a transaction's record that it has used an actor. Return whether no earlier visit of this transaction has
 * the same key. Only the first visit is certain to have met the actor that existed before the transaction. A later one
 * may have met an actor that was created by a call which was then rolled back. */
static int is_first_visit(const struct transaction *self, const struct visit *visit)
{
    for (const struct visit *earlier = self->touched.all; self->has_rolled_back && earlier < visit; earlier++)
        if (earlier->actors == visit->actors && PyObject_RichCompareBool(earlier->key, visit->key, Py_EQ) == 1)
            return 0;
    return 1;
}

/* Tell a preparation which actors a transaction has touched, so that it converts them again. `self->marks` maps each
 * actor type to a pair of Tables, (changed, deleted), which serve as sets of keys. An actor that was deleted and created
 * again counts as deleted, since its position in the order of creation has changed. */
int mark_touched(struct transaction *self)
{
    for (size_t at = 0; at < self->touched.count; at++) {
        const struct visit *visit = &self->touched.all[at];
        PyObject *marks = PyDict_GetItem(self->marks, visit->actors->id);
        PyObject *current_actor = table_object(visit->actors->instances, (uint8_t *)PyBytes_AsString(visit->key), (uint32_t)Py_SIZE(visit->key));
        int is_deleted = !current_actor || (current_actor != visit->object && is_first_visit(self, visit));
        if (marks && PyObject_SetItem(PyTuple_GetItem(marks, is_deleted), visit->key, Py_None) < 0)
            return 0;
    }
    return 1;
}

/* Give a transaction the tables for `mark_touched`. An empty dict ends the marking. */
PyObject *mark_changes(PyObject *object, PyObject *marks)
{
    struct transaction *self = (struct transaction *)object;
    if (!PyDict_Check(marks))
        return PyErr_Format(PyExc_TypeError, "it takes a dict");
    Py_XDECREF(self->marks);
    self->marks = PyDict_Size(marks) ? Py_NewRef(marks) : NULL;
    Py_RETURN_NONE;
}

int add_build_change(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"convert_instances", convert_instances, METH_VARARGS,
         "(instances by key, plans by old class, whether plain containers are shared): the new build's instances, by key."},
        {"keys_after", keys_after, METH_VARARGS, "(instances by key, a key or None, count): the keys that follow it."},
        {"count_values", count_values, METH_VARARGS, "(shape, instance, enough): its fields and items at any depth, up to `enough`."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
