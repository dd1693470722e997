/* The __dict__ of a record without slots, through which a handler can write past the descriptors of its fields.
 *
 * Whoever gets hold of that dict, with `vars` for example, may change it in any way. So a copy of it is logged first,
 * and the commit checks the whole object. The same happens before an assignment to an attribute that is not a field.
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

static int log_exposure(PyObject *object)
{
    struct undo_log *log = active_log;
    const struct shape *shape = log && log->covers_all_writes ? class_shape(log, Py_TYPE(object)) : NULL;
    if (!shape || shape->traits & IS_UNDECLARED)
        return 1;
    PyObject *new_dict = PyObject_GenericGetDict(object, NULL);
    int done = new_dict != NULL;
    /* An empty one belongs to an object under construction, such as a copy. */
    if (done && PyDict_Size(new_dict)) {
        PyObject *new_copy = !shape->function || touch_object(log, object) ? PyDict_Copy(new_dict) : NULL;
        struct change *change = new_copy ? log_change(log, &dict_exposed, object) : NULL;
        if ((done = change != NULL)) {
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

static int set_dict(PyObject *object, PyObject *dict, void *unused)
{
    if (active_log && active_log->undeclared_dict && owner_number(object) && owner_number(attributes_of(object)))
        return replace_attributes(active_log, object, dict) ? 0 : -1;
    return log_exposure(object) ? PyObject_GenericSetDict(object, dict, unused) : -1;
}

static PyObject *report_undeclared, *check_attributes; /* of attributes.py */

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

static int is_undeclared(struct undo_log *log, PyObject *object, PyObject *name)
{
    const struct shape *shape = class_shape(log, Py_TYPE(object));
    if (shape && shape->traits & IS_UNDECLARED)
        return 0;
    for (Py_ssize_t at = 0; shape && at < shape->count; at++)
        if (shape->parts[at].name == name)
            return 0;
    PyObject *new_verdict = shape ? PyObject_CallFunctionObjArgs(report_undeclared, object, name, NULL) : Py_NewRef(Py_False);
    Py_XDECREF(new_verdict);
    return new_verdict ? new_verdict == Py_True : -1;
}

static PyObject *set_attribute(PyObject *object, PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2)
        return PyErr_Format(PyExc_TypeError, "expected 2 arguments, got %zd", count);
    int undeclared = active_log ? is_undeclared(active_log, object, arguments[0]) : 0;
    if (undeclared < 0 || (undeclared && !log_exposure(object)) || PyObject_GenericSetAttr(object, arguments[0], arguments[1]) < 0)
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
    /* `setattr` cannot give a class this one attribute, since it names the class's own namespace too. */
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
