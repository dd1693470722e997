/* Keeps addresses, which differ between replicas, from the handlers of an app with open places.
 *
 * The default `repr` leaves the address out there, and `id()` fails in the modules that plain/app_shapes.py has marked.
 */
#include "graph.h"

static reprfunc plain_repr;

static int is_open_app_running(void) { return active_log && active_log->open_dict; }

static PyObject *repr_without_address(PyObject *object)
{
    if (!is_open_app_running())
        return plain_repr(object);
    PyObject *new_name = PyType_GetQualName(Py_TYPE(object));
    PyObject *new_text = new_name ? PyUnicode_FromFormat("<%U object>", new_name) : NULL;
    Py_XDECREF(new_name);
    return new_text;
}

/* Each class has its own copy of an inherited slot. */
static int replace_repr(PyTypeObject *class)
{
    if (class->tp_repr == plain_repr)
        class->tp_repr = repr_without_address;
    PyObject *new_subclasses = PyObject_CallMethod((PyObject *)&PyType_Type, "__subclasses__", "O", class);
    int done = new_subclasses != NULL;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(new_subclasses); at++)
        done = replace_repr((PyTypeObject *)PyList_GET_ITEM(new_subclasses, at));
    Py_XDECREF(new_subclasses);
    return done;
}

int hide_addresses(void)
{
    PyObject *new_wrapper = PyObject_GetAttrString((PyObject *)&PyBaseObject_Type, "__repr__");
    if (!new_wrapper)
        return 0;
    plain_repr = PyBaseObject_Type.tp_repr;
    if (Py_IS_TYPE(new_wrapper, &PyWrapperDescr_Type)) /* later classes get their slot from it */
        ((PyWrapperDescrObject *)new_wrapper)->d_wrapped = (void *)(uintptr_t)repr_without_address;
    Py_DECREF(new_wrapper);
    return replace_repr(&PyBaseObject_Type);
}

int check_use_of_id(void)
{
    PyObject *globals = is_open_app_running() ? PyEval_GetGlobals() : NULL;
    if (!globals || !PyDict_GetItemString(globals, "__refuses_id__"))
        return 1;
    PyCodeObject *new_code = PyFrame_GetCode(PyEval_GetFrame());
    int is_harmless = PyUnicode_EqualToUTF8(new_code->co_name, "__hash__") || PyUnicode_EqualToUTF8(new_code->co_name, "__deepcopy__");
    Py_DECREF(new_code);
    if (!is_harmless)
        PyErr_SetString(PyExc_TypeError, "id() differs between replicas and after a restart: use the object itself as a key, "
                                         "compare with `is`, or give it a number");
    return is_harmless;
}
