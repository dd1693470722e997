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
 * builds can share.
 */
#include "graph.h"
#include "table.h"
#include "transaction.h"

/* Where a field of a new object takes its value from. */
struct origin {
    struct part field, old_field;
    int is_plain;    /* it holds no object of the app's classes */
    PyObject *value; /* of a field that the old class lacks; otherwise NULL */
};

/* How the instances of one old class are converted. */
struct class_plan {
    PyTypeObject *type;
    PyObject *members;      /* of an enum: the new member, by the address of the old one */
    struct origin *origins; /* of any other class */
    Py_ssize_t count;
};

struct plans {
    PyObject *numbers; /* of the plans, by old class */
    struct class_plan *all;
    Py_ssize_t count;
    int moves; /* whether containers that hold no object of the app's classes pass to the new actor without a copy */
};

/* Return the offset of a slot that a class has or inherits, or 0 with an exception. */
static size_t find_slot(PyTypeObject *type, const char *name)
{
    size_t offset;
    while (!(offset = slot_offset(type, name)) && (type = PyType_GetSlot(type, Py_tp_base)))
        PyErr_Clear();
    return offset;
}

/* Find where objects keep a field. `owner` is a class that has it as a slot, or the shape of any class. */
static int find_field(struct part *field, PyObject *owner, PyObject *name)
{
    if (PyType_Check(owner)) {
        const char *text = PyUnicode_AsUTF8AndSize(name, NULL);
        return text && (field->offset = find_slot((PyTypeObject *)owner, text));
    }
    const struct shape *shape = Py_TYPE(owner) == shape_type ? (struct shape *)owner : NULL;
    for (Py_ssize_t at = 0; shape && at < shape->count; at++) {
        if (PyUnicode_Compare(shape->parts[at].name, name) == 0) {
            *field = shape->parts[at];
            return 1;
        }
    }
    PyErr_SetObject(PyExc_ValueError, name);
    return 0;
}

/* Read one plan of kept_types.py. That of an enum is a dict of its members. Any other is (new class, old owner, new
 * owner, fields), where the owners are as in `find_field`. A field is (name, is_plain), and has its value as a third
 * item if the old class lacks it. */
static int read_plan(struct class_plan *plan, PyObject *described)
{
    PyObject *old_owner, *owner, *fields, *name;
    if (PyDict_Check(described))
        return (plan->members = described) != NULL;
    if (!PyArg_ParseTuple(described, "O!OOO!", &PyType_Type, &plan->type, &old_owner, &owner, &PyTuple_Type, &fields))
        return 0;
    if (!(plan->origins = calloc((size_t)Py_SIZE(fields) + 1, sizeof *plan->origins)))
        return PyErr_NoMemory() != NULL;
    for (; plan->count < Py_SIZE(fields); plan->count++) {
        struct origin *origin = &plan->origins[plan->count];
        if (!PyArg_ParseTuple(PyTuple_GetItem(fields, plan->count), "Up|O", &name, &origin->is_plain, &origin->value) ||
            !find_field(&origin->field, owner, name) || (!origin->value && !find_field(&origin->old_field, old_owner, name)))
            return 0;
    }
    return 1;
}

static int read_plans(struct plans *plans, PyObject *by_class)
{
    PyObject *class, *described;
    plans->all = calloc((size_t)PyDict_Size(by_class) + 1, sizeof *plans->all);
    int done = plans->all ? (plans->numbers = PyDict_New()) != NULL : PyErr_NoMemory() != NULL;
    for (Py_ssize_t at = 0; done && PyDict_Next(by_class, &at, &class, &described);) {
        PyObject *new_number = PyLong_FromSsize_t(plans->count);
        done = new_number && PyDict_SetItem(plans->numbers, class, new_number) == 0 && read_plan(&plans->all[plans->count++], described);
        Py_XDECREF(new_number);
    }
    return done;
}

static void free_plans(struct plans *plans)
{
    while (plans->count)
        free(plans->all[--plans->count].origins);
    free(plans->all);
    Py_XDECREF(plans->numbers);
}

/* Values. Each function returns a new reference. */

static PyObject *converted(const struct plans *plans, PyObject *value, size_t depth);

static PyObject *converted_object(const struct plans *plans, const struct class_plan *plan, PyObject *old, size_t depth)
{
    PyObject *new_object = PyType_GenericAlloc(plan->type, 0);
    for (Py_ssize_t at = 0; new_object && at < plan->count; at++) {
        const struct origin *origin = &plan->origins[at];
        PyObject *value = origin->value ? origin->value : get_field(old, &origin->old_field);
        int stays = origin->value || (origin->is_plain && plans->moves);
        PyObject *new_value = !value  ? PyErr_Format(PyExc_AttributeError, "a field was deleted")
                              : stays ? Py_NewRef(value)
                                      : converted(plans, value, depth);
        if (!new_value || !set_field(new_object, &origin->field, new_value))
            Py_CLEAR(new_object);
    }
    return new_object;
}

static PyObject *converted_member(const struct class_plan *plan, PyObject *member)
{
    PyObject *new_address = PyLong_FromVoidPtr(member);
    PyObject *new_member = new_address ? PyObject_GetItem(plan->members, new_address) : NULL;
    Py_XDECREF(new_address);
    return new_member;
}

static PyObject *converted_sequence(const struct plans *plans, PyObject *old, int is_list, size_t depth)
{
    PyObject *new_items = (is_list ? PyList_New : PyTuple_New)(Py_SIZE(old));
    for (Py_ssize_t at = 0; new_items && at < Py_SIZE(old); at++) {
        PyObject *new_item = converted(plans, (is_list ? PyList_GetItem : PyTuple_GetItem)(old, at), depth);
        if (!new_item || (is_list ? PyList_SetItem : PyTuple_SetItem)(new_items, at, new_item) < 0)
            Py_CLEAR(new_items);
    }
    return new_items;
}

static PyObject *converted_set(const struct plans *plans, PyObject *old, size_t depth)
{
    PyObject *new_members = PySequence_List(old);
    PyObject *new_converted = new_members ? converted_sequence(plans, new_members, 1, depth) : NULL;
    PyObject *new_set = new_converted ? PySet_New(new_converted) : NULL;
    Py_XDECREF(new_converted);
    Py_XDECREF(new_members);
    return new_set;
}

static int put_converted(const struct plans *plans, PyObject *mapping, PyObject *key, PyObject *value, size_t depth)
{
    PyObject *new_key = converted(plans, key, depth), *new_value = new_key ? converted(plans, value, depth) : NULL;
    int done = new_value && PyObject_SetItem(mapping, new_key, new_value) == 0;
    Py_XDECREF(new_key);
    Py_XDECREF(new_value);
    return done;
}

static PyObject *converted_dict(const struct plans *plans, PyObject *old, size_t depth)
{
    PyObject *new_dict = PyDict_New(), *key, *value;
    for (Py_ssize_t at = 0; new_dict && PyDict_Next(old, &at, &key, &value);)
        if (!put_converted(plans, new_dict, key, value, depth))
            Py_CLEAR(new_dict);
    return new_dict;
}

static PyObject *converted_table(const struct plans *plans, PyObject *old, size_t depth)
{
    struct hash_table *items = items_of(old);
    PyObject *new_table = new_instance(Py_TYPE(old));
    for (uint32_t at = items->first; new_table && at < items->end; at++) {
        if (!items->records[at].value)
            continue;
        PyObject *new_key = key_object(&items->records[at].key), *new_value = new_key ? record_value(old, &items->records[at]) : NULL;
        if (!new_value || !put_converted(plans, new_table, new_key, new_value, depth))
            Py_CLEAR(new_table);
        Py_XDECREF(new_key);
        Py_XDECREF(new_value);
    }
    return new_table;
}

static PyObject *converted(const struct plans *plans, PyObject *value, size_t depth)
{
    if (kind_of(value))
        return Py_NewRef(value);
    if (depth++ > DEPTH_MAX)
        return PyErr_Format(PyExc_RecursionError, "an actor is nested too deeply");
    PyObject *number = PyDict_GetItem(plans->numbers, (PyObject *)Py_TYPE(value));
    const struct class_plan *plan = number ? &plans->all[PyLong_AsSsize_t(number)] : NULL;
    if (plan)
        return plan->members ? converted_member(plan, value) : converted_object(plans, plan, value, depth);
    if (PyList_Check(value) || PyTuple_Check(value))
        return converted_sequence(plans, value, PyList_Check(value), depth);
    if (PyDict_Check(value))
        return converted_dict(plans, value, depth);
    if (PySet_Check(value))
        return converted_set(plans, value, depth);
    return PyObject_TypeCheck(value, table_type) ? converted_table(plans, value, depth) : Py_NewRef(value);
}

static PyObject *convert_instances(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *instances, *by_class;
    struct plans plans = {0};
    if (!PyArg_ParseTuple(arguments, "O!O!p", table_type, &instances, &PyDict_Type, &by_class, &plans.moves))
        return NULL;
    int was_collecting = PyGC_Disable(); /* it would walk over the new objects again and again */
    PyObject *new_instances = read_plans(&plans, by_class) ? table_copy(instances, NULL) : NULL;
    for (uint32_t at = 0; new_instances && at < items_of(new_instances)->end; at++) {
        struct record *record = &items_of(new_instances)->records[at];
        PyObject *old = object_in(record->value), *new_actor = old ? converted(&plans, old, 0) : NULL;
        if (new_actor) {
            record->value = (uintptr_t)new_actor;
            Py_DECREF(old);
        } else if (old) {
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

static void count_inside(const struct shape *shape, PyObject *value, Py_ssize_t *left, size_t depth);

static void count_in_place(const struct shape *declared, PyObject *value, Py_ssize_t *left, size_t depth)
{
    const struct shape *shape = value && depth < DEPTH_MAX ? shape_for(declared, value) : NULL;
    if (shape && shape->count)
        count_inside(shape, value, left, depth + 1);
}

/* Subtract the number of a value's fields and items, at any depth, from `*left`. It stops once none is left. */
static void count_inside(const struct shape *shape, PyObject *value, Py_ssize_t *left, size_t depth)
{
    *left -= shape->kind == OBJECT ? shape->count : PyObject_Size(value);
    PyObject *key, *item;
    for (Py_ssize_t at = 0; *left > 0 && shape->kind == OBJECT && at < shape->count; at++)
        count_in_place(shape->parts[at].shape, get_field(value, &shape->parts[at]), left, depth);
    for (Py_ssize_t at = 0; *left > 0 && shape->kind == LIST && at < Py_SIZE(value); at++)
        count_in_place(shape->parts[0].shape, PyList_GetItem(value, at), left, depth);
    for (Py_ssize_t at = 0; *left > 0 && shape->kind == DICT && PyDict_Next(value, &at, &key, &item);)
        count_in_place(value_location(shape, key), item, left, depth);
    for (uint32_t at = 0; *left > 0 && shape->kind == TABLE && at < items_of(value)->end; at++)
        count_in_place(shape->parts[1].shape, object_in(items_of(value)->records[at].value), left, depth);
}

/* In a graph, each object counts once. */
struct counting {
    Py_ssize_t left;
    struct object_map seen;
    PyObject *waiting; /* shapes and values, alternating */
};

static int count_part(void *context, const struct shape *place, PyObject *value, const struct part *Py_UNUSED(field))
{
    struct counting *self = context;
    const struct shape *shape = kind_of(value) ? NULL : shape_for(place, value);
    if (shape && shape->kind != LEAF && !find_object(&self->seen, value, 0, NULL)) {
        if (!map_object(&self->seen, value, 0, NULL))
            return 0;
        if (PyList_Append(self->waiting, (PyObject *)shape) < 0 || PyList_Append(self->waiting, value) < 0)
            return 0;
    }
    return --self->left > 0;
}

static Py_ssize_t left_after_graph(const struct shape *shape, PyObject *instance, Py_ssize_t enough)
{
    struct counting self = {.left = enough, .waiting = PyList_New(0)};
    int goes_on = self.waiting && visit_parts_of(shape, instance, count_part, &self);
    for (Py_ssize_t at = 0; goes_on && at < Py_SIZE(self.waiting); at += 2)
        goes_on = visit_parts_of((struct shape *)PyList_GET_ITEM(self.waiting, at), PyList_GET_ITEM(self.waiting, at + 1), count_part, &self);
    free_objects(&self.seen);
    Py_XDECREF(self.waiting);
    return self.left;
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
    Py_ssize_t left = enough;
    if (owner_number(instance))
        left = left_after_graph(shape, instance, enough);
    else
        count_inside(shape, instance, &left, 0);
    return PyErr_Occurred() ? NULL : PyLong_FromSsize_t(left > 0 ? enough - left : enough);
}

/* Changes */

/* Return whether no earlier visit of this transaction has the same key. Only the first is certain to have met the
 * actor that existed before. A later one may have met an actor that was created by a call which was then rolled
 * back. */
static int is_first_visit(const struct transaction *self, const struct visit *visit)
{
    for (const struct visit *earlier = self->touched.all; self->has_rolled_back && earlier < visit; earlier++)
        if (earlier->actors == visit->actors && PyObject_RichCompareBool(earlier->key, visit->key, Py_EQ) == 1)
            return 0;
    return 1;
}

/* Add each actor that the transaction has touched to one of its type's two tables, which are (changed, deleted). An
 * actor that was deleted and created again counts as deleted, since its place in the order of creation has changed. */
int mark_touched(struct transaction *self)
{
    for (size_t at = 0; at < self->touched.count; at++) {
        const struct visit *visit = &self->touched.all[at];
        PyObject *marks = PyDict_GetItem(self->marks, visit->actors->id);
        PyObject *present = table_object(visit->actors->instances, (uint8_t *)PyBytes_AsString(visit->key), (uint32_t)Py_SIZE(visit->key));
        int is_deleted = !present || (present != visit->object && is_first_visit(self, visit));
        if (marks && PyObject_SetItem(PyTuple_GetItem(marks, is_deleted), visit->key, Py_None) < 0)
            return 0;
    }
    return 1;
}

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
