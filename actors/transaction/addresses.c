/* Keeps addresses, which differ between replicas, from the handlers of an app with open places.
 *
 * The default `repr` leaves the address out there, and `id()` and a `hash()` of an address fail in the modules that
 * plain/app_shapes.py has marked.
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

static int is_marked_code_running(void)
{
    PyObject *globals = is_open_app_running() ? PyEval_GetGlobals() : NULL;
    return globals && PyDict_GetItemString(globals, "__refuses_id__");
}

/* A `visitproc`. Python has just hashed the value, so it is not nested too deeply. */
static int is_hashed_by_address(PyObject *value, void *unused)
{
    hashfunc hash = Py_TYPE(value)->tp_hash;
    if (hash == PyTuple_Type.tp_hash)
        return PyTuple_Type.tp_traverse(value, is_hashed_by_address, unused);
    if (hash == PyFrozenSet_Type.tp_hash)
        return PyFrozenSet_Type.tp_traverse(value, is_hashed_by_address, unused);
    return hash == PyBaseObject_Type.tp_hash;
}

/* It may have called a helper. */
static int is_hash_method_running(void)
{
    int is_found = 0;
    PyFrameObject *new_frame = (PyFrameObject *)Py_XNewRef(PyEval_GetFrame());
    while (new_frame && !is_found) {
        PyCodeObject *new_code = PyFrame_GetCode(new_frame);
        is_found = PyUnicode_EqualToUTF8(new_code->co_name, "__hash__");
        Py_DECREF(new_code);
        Py_SETREF(new_frame, PyFrame_GetBack(new_frame));
    }
    Py_XDECREF(new_frame);
    return is_found;
}

/* It raises no TypeError, which would pass for "unhashable". */
static PyObject *hash_without_address(PyObject *Py_UNUSED(module), PyObject *value)
{
    Py_hash_t hash = PyObject_Hash(value);
    if (hash == -1)
        return NULL;
    if (!is_open_app_running() || !is_hashed_by_address(value, NULL) || !is_marked_code_running() || is_hash_method_running())
        return PyLong_FromSsize_t(hash);
    return PyErr_Format(PyExc_RuntimeError, "hash() of an object without a __hash__ of its own differs between replicas and after a "
                                            "restart: use the object itself as a key, or hash its id or its name");
}

static PyMethodDef checked;
static Py_hash_t hash_of_plain;
static hashfunc hash_of_others;

/* A built-in function is hashed by the address of its code, and `hash` may be in a set already. */
static Py_hash_t hash_of_function(PyObject *function)
{
    return ((PyCFunctionObject *)function)->m_ml == &checked ? hash_of_plain : hash_of_others(function);
}

/* The function stays the same object, so earlier references to it get the check too. */
static int replace_hash(void)
{
    PyObject *new_function = PyImport_ImportModuleAttrString("builtins", "hash");
    if (!new_function)
        return 0;
    if (PyCFunction_Check(new_function) && PyCFunction_GET_FLAGS(new_function) == METH_O) {
        hash_of_plain = PyObject_Hash(new_function);
        hash_of_others = PyCFunction_Type.tp_hash;
        PyCFunction_Type.tp_hash = hash_of_function;
        checked = *((PyCFunctionObject *)new_function)->m_ml;
        checked.ml_meth = hash_without_address;
        ((PyCFunctionObject *)new_function)->m_ml = &checked;
    }
    Py_DECREF(new_function);
    return 1;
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
    return replace_repr(&PyBaseObject_Type) && replace_hash();
}

int check_use_of_id(void)
{
    if (!is_marked_code_running())
        return 1;
    PyCodeObject *new_code = PyFrame_GetCode(PyEval_GetFrame());
    int is_harmless = PyUnicode_EqualToUTF8(new_code->co_name, "__hash__") || PyUnicode_EqualToUTF8(new_code->co_name, "__deepcopy__");
    Py_DECREF(new_code);
    if (!is_harmless)
        PyErr_SetString(PyExc_TypeError, "id() differs between replicas and after a restart: use the object itself as a key, "
                                         "compare with `is`, or give it a number");
    return is_harmless;
}
