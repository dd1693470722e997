/* Logs the writes to the __dict__ of a declared record that has no slots.
 *
 *     vars(order)["price"] = 0
 *
 * The record's fields have descriptors that log each assignment (tracked_fields.c), but this write bypasses them.
 * And whoever holds the dict can change it in any way. So the class gets its own `__dict__` descriptor, which logs a
 * copy of the whole dict before it hands the dict out. That is an *exposure*. A rollback restores the copy, and a
 * commit checks and adopts all fields of the object.
 *
 * An assignment to an attribute that is not a field is logged in the same way. The commit then fails, since no
 * snapshot would keep that attribute (attributes.py).
 *
 * A *record* is an instance of a class with fields, such as a dataclass. It is *declared* if annotations lead to its
 * class, and its *shape* (declared/shape.h) describes its fields. To *adopt* a value is to make it a part of the state,
 * whose later writes are logged.
 */
#include "graph.h"

static int undo_exposure(struct change *change)
{
    PyObject *new_dict = PyObject_GenericGetDict(change->owner, NULL);
    if (new_dict)
        PyDict_Clear(new_dict);
    int done = new_dict && PyDict_Update(new_dict, change->old) == 0;
    Py_XDECREF(new_dict);
    return done;
}

static int check_exposed(struct check *check, struct change *change)
{
    return check_object(check, class_shape(check->log, Py_TYPE(change->owner)), change->owner, 0);
}

static int adopt_exposed(struct undo_log *log, struct change *change)
{
    const struct shape *shape = class_shape(log, Py_TYPE(change->owner));
    int done = 1;
    for (Py_ssize_t at = 0; done && at < shape->count; at++)
        done = adopt_field(change->owner, &shape->parts[at], 0);
    return done;
}

const struct change_kind dict_exposed = {.undo = undo_exposure, .check = check_exposed, .adopt = adopt_exposed};

/* Log a copy of an object's __dict__, if the object is a declared record and a transaction is running. An undeclared
 * object needs none, since its __dict__ is watched (plain_objects.c). */
static int log_exposure(PyObject *object)
{
    struct undo_log *log = active_log;
    const struct shape *shape = log && log->covers_all_writes ? class_shape(log, Py_TYPE(object)) : NULL;
    if (!shape || shape->traits & IS_UNDECLARED)
        return 1;
    PyObject *new_dict = PyObject_GenericGetDict(object, NULL);
    int done = new_dict != NULL;
    /* An empty dict belongs to an object that is under construction, such as a copy, and is not in the state. */
    if (done && PyDict_Size(new_dict)) {
        /* A class with a `function` has a hook or a validator, and hook_runs.py must hear of the change first. */
        done = !shape->function || touch_object(log, object);
        PyObject *new_copy = done ? PyDict_Copy(new_dict) : NULL;
        struct change *change = new_copy ? log_change(log, &dict_exposed, object) : NULL;
        done = change != NULL;
        if (done) {
            change->old = new_copy;
            set_pending(change, object);
            log->has_exposed = 1;
        } else {
            Py_XDECREF(new_copy);
        }
    }
    Py_XDECREF(new_dict);
    return done;
}

static PyObject *get_dict(PyObject *object, void *unused)
{
    return log_exposure(object) ? PyObject_GenericGetDict(object, unused) : NULL;
}

/* Serve `object.__dict__ = dict`. If the object and its present __dict__ both have owner numbers (owners.h), it is an
 * undeclared object in the state, and `replace_attributes` takes over. */
static int set_dict(PyObject *object, PyObject *dict, void *unused)
{
    if (active_log && active_log->undeclared_dict && owner_number(object) && owner_number(attributes_of(object)))
        return replace_attributes(active_log, object, dict) ? 0 : -1;
    return log_exposure(object) ? PyObject_GenericSetDict(object, dict, unused) : -1;
}

static PyObject *report_undeclared, *check_attributes; /* `is_undeclared` and `check_attributes` of attributes.py */

/* Have attributes.py look at each exposed dict that has more entries than its class has fields. */
int check_exposed_dicts(struct undo_log *log)
{
    for (size_t at = 0; at < log->count; at++) {
        const struct change *change = &log->changes[at];
        if (change->kind != &dict_exposed)
            continue;
        PyObject *new_dict = PyObject_GenericGetDict(change->owner, NULL);
        if (!new_dict)
            return 0;
        int has_others = PyDict_Size(new_dict) > class_shape(log, Py_TYPE(change->owner))->count;
        PyObject *new_none = has_others ? PyObject_CallFunctionObjArgs(check_attributes, change->owner, new_dict, change->old, NULL)
                                        : Py_NewRef(Py_None);
        Py_DECREF(new_dict);
        if (!new_none)
            return 0;
        Py_DECREF(new_none);
    }
    return 1;
}

/* Return whether this name is an attribute of a declared record that is not one of its fields. Returns -1 with an
 * exception. */
static int is_extra_attribute(struct undo_log *log, PyObject *object, PyObject *name)
{
    const struct shape *shape = class_shape(log, Py_TYPE(object));
    if (!shape || shape->traits & IS_UNDECLARED)
        return 0;
    for (Py_ssize_t at = 0; at < shape->count; at++)
        if (shape->parts[at].name == name)
            return 0;
    PyObject *new_verdict = PyObject_CallFunctionObjArgs(report_undeclared, object, name, NULL);
    if (!new_verdict)
        return -1;
    int is_confirmed = new_verdict == Py_True;
    Py_DECREF(new_verdict);
    return is_confirmed;
}

/* The `__setattr__` of a declared record's class. */
static PyObject *set_attribute(PyObject *object, PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2)
        return PyErr_Format(PyExc_TypeError, "expected 2 arguments, got %zd", count);
    PyObject *name = arguments[0], *value = arguments[1];
    int is_extra = active_log ? is_extra_attribute(active_log, object, name) : 0;
    if (is_extra < 0 || (is_extra && !log_exposure(object)))
        return NULL;
    if (PyObject_GenericSetAttr(object, name, value) < 0)
        return NULL;
    Py_RETURN_NONE;
}

static PyObject *track_instance_dicts(PyObject *module, PyObject *arguments)
{
    (void)module;
    static PyGetSetDef dict = {"__dict__", get_dict, set_dict, NULL, NULL};
    static PyMethodDef setter = {"__setattr__", (PyCFunction)(void (*)(void))set_attribute, METH_FASTCALL, NULL};
    PyTypeObject *class;
    PyObject *report, *check;
    if (!PyArg_ParseTuple(arguments, "O!OO", &PyType_Type, &class, &report, &check))
        return NULL;
    Py_XDECREF(check_attributes);
    check_attributes = Py_NewRef(check);
    Py_XDECREF(report_undeclared);
    report_undeclared = Py_NewRef(report);
    /* The descriptor goes straight into the class's namespace, since `setattr` refuses the name `__dict__`. */
    PyObject *new_namespace = PyObject_GenericGetDict((PyObject *)class, NULL), *new_getter = PyDescr_NewGetSet(class, &dict);
    int done = new_namespace && new_getter && PyDict_SetItemString(new_namespace, "__dict__", new_getter) == 0;
    PyType_Modified(class);
    Py_XDECREF(new_namespace);
    Py_XDECREF(new_getter);
    return done ? PyDescr_NewMethod(class, &setter) : NULL;
}

int add_instance_dicts(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"track_instance_dicts", track_instance_dicts, METH_VARARGS,
         "(class, `is_undeclared`, `check_attributes`): log whenever its instances hand out their __dict__. Returns a "
         "__setattr__ for the class."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
