/* Fails a handler that would learn an object's address from `id()` or `hash()`.
 *
 *     shard = hash(player) % 8  # By default, an object's hash is its address.
 *
 * Addresses differ between replicas, so the replicas would diverge. Yet `def __hash__(self): return id(self)` is
 * common and harmless, as long as only dicts and sets get the result: the order of a dict or a stored set never
 * depends on hashes.
 *
 * So this file follows where an address goes. `has_used_address` is set whenever a hash is computed from one.
 * `id()`, and a `hash()` that has set the flag, fail unless they run inside a `__hash__` that a dict or a set has
 * called.
 *
 * Only the app's own code is checked, and only in an app with undeclared values. own_code.py prepares that code in
 * three ways. It *marks* each module with a global, gives it `checked_hash` under the name `hash`, and has its
 * classes *watched*, which means that `watched_hash` becomes their hash slot. The mark is False in a library that is
 * a part of the build. Such a library gets more freedom: it may ask for the `id()` of anything callable, and of a
 * container that is not in the state.
 *
 * The last part of the file is separate. It lets a release hash some objects by their addresses for a while.
 */
#include "graph.h"

static hashfunc python_hash; /* the slot of any class whose `__hash__` is written in Python */
static size_t hashing_depth; /* how many watched objects are being hashed */
static int has_used_address; /* since the innermost watched hash or `hash()` began */

static int is_app_with_undeclared_running(void) { return active_log && active_log->undeclared_dict; }

/* The mark of the running code, borrowed; or NULL. */
static PyObject *running_mark(void)
{
    PyObject *globals = is_app_with_undeclared_running() ? PyEval_GetGlobals() : NULL;
    return globals ? PyDict_GetItemString(globals, "__refuses_id__") : NULL;
}

/* Watched classes */

/* A `visitproc` that stops at an int which equals `*number`. */
static int is_number(PyObject *value, void *number)
{
    int overflows;
    return PyLong_CheckExact(value) && PyLong_AsLongLongAndOverflow(value, &overflows) == *(Py_hash_t *)number;
}

/* Return whether an object keeps this hash in its __dict__ or in a slot, where a snapshot would store it. */
static int has_attribute_equal_to(PyObject *object, Py_hash_t hash)
{
    if (!PyType_IS_GC(Py_TYPE(object)))
        return 0;
    if (Py_TYPE(object)->tp_dictoffset && PyDict_Type.tp_traverse(attributes_of(object), is_number, &hash))
        return 1;
    return Py_TYPE(object)->tp_traverse(object, is_number, &hash);
}

/* Call an object's `__hash__`, and record whether it has used an address. Fail if the object caches such a hash in
 * an attribute. */
static Py_hash_t watched_hash(PyObject *object)
{
    if (!is_app_with_undeclared_running())
        return python_hash(object);
    int had_used_address = has_used_address;
    has_used_address = 0;
    hashing_depth++;
    Py_hash_t hash = python_hash(object);
    hashing_depth--;
    has_used_address |= hash == Py_HashPointer(object); /* from `super().__hash__()` */
    if (hash != -1 && has_used_address && has_attribute_equal_to(object, hash)) {
        PyErr_Format(PyExc_RuntimeError,
                     "a %s keeps its hash in an attribute, and that hash differs between replicas and after a restart: compute it "
                     "each time, or hash an id or a name",
                     Py_TYPE(object)->tp_name);
        hash = -1;
    }
    has_used_address |= had_used_address;
    return hash;
}

static PyObject *watch_hash(PyObject *Py_UNUSED(module), PyObject *argument)
{
    PyTypeObject *class = (PyTypeObject *)argument;
    if (class->tp_hash != watched_hash)
        python_hash = class->tp_hash;
    class->tp_hash = watched_hash;
    Py_RETURN_NONE;
}

/* Return whether a frame runs the `__hash__` of a class that is not watched. There is no telling who has called
 * that, so it is assumed to be a dict or a set. For a watched class, `hashing_depth` tells. */
static int is_unwatched_hash_method(PyFrameObject *frame)
{
    PyCodeObject *new_code = PyFrame_GetCode(frame);
    int is_hash_method = new_code->co_argcount && PyUnicode_EqualToUTF8(new_code->co_name, "__hash__");
    PyObject *new_self = is_hash_method ? PyFrame_GetVar(frame, PyTuple_GET_ITEM(new_code->co_localsplusnames, 0)) : NULL;
    int is_unwatched = new_self && Py_TYPE(new_self)->tp_hash != watched_hash;
    PyErr_Clear();
    Py_XDECREF(new_self);
    Py_DECREF(new_code);
    return is_unwatched;
}

/* Return whether an object is being hashed. This searches the whole stack, since `__hash__` may have called a
 * helper. */
static int is_hashing(void)
{
    if (hashing_depth)
        return 1;
    PyFrameObject *new_frame = (PyFrameObject *)Py_XNewRef(PyEval_GetFrame());
    while (new_frame && !is_unwatched_hash_method(new_frame))
        Py_SETREF(new_frame, PyFrame_GetBack(new_frame));
    int is_found = new_frame != NULL;
    Py_XDECREF(new_frame);
    return is_found;
}

/* hash() */

/* Set `has_used_address` if a value, or a part of a tuple or a frozenset, is hashed by its address. This is a
 * `visitproc`, and returns -1 with an exception.
 *
 * A watched object normally sets the flag itself, when Python hashes it. But Python does not hash the parts of a
 * frozenset again, nor those of a tuple that has cached its hash. `caching_holder` is such a container around the
 * value, or NULL if there is none. Inside one, the watched objects are hashed here. */
static int note_addresses(PyObject *value, void *caching_holder)
{
    hashfunc hash = Py_TYPE(value)->tp_hash;
    if (hash == PyTuple_Type.tp_hash) {
        int has_cached_hash = ((PyTupleObject *)value)->ob_hash != -1;
        return PyTuple_Type.tp_traverse(value, note_addresses, has_cached_hash ? value : caching_holder);
    }
    if (hash == PyFrozenSet_Type.tp_hash)
        return PyFrozenSet_Type.tp_traverse(value, note_addresses, value);
    if (hash == PyBaseObject_Type.tp_hash || PyMethod_Check(value) || PyCFunction_Check(value))
        has_used_address = 1;
    if (hash != watched_hash || !caching_holder)
        return 0;
    Py_hash_t result = watched_hash(value); /* only for its effect on the flag */
    return result == -1 ? -1 : 0;
}

/* The `hash` of the app's modules. Its error is a RuntimeError, since code that catches TypeError would take that to
 * mean "unhashable". */
static PyObject *checked_hash(PyObject *Py_UNUSED(module), PyObject *value)
{
    int had_used_address = has_used_address;
    has_used_address = 0;
    int status = is_app_with_undeclared_running() ? note_addresses(value, NULL) : 0;
    Py_hash_t hash = status != 0 ? -1 : PyObject_Hash(value);
    int is_address = has_used_address;
    has_used_address |= had_used_address;
    if (hash == -1)
        return NULL;
    if (!is_address || is_hashing())
        return PyLong_FromSsize_t(hash);
    return PyErr_Format(PyExc_RuntimeError, "hash() of an object that is hashed by its address, or by that of a part, differs between "
                                            "replicas and after a restart: use the object itself as a key, or hash its id or its name");
}

/* id() */

/* Return whether the running function is a `__deepcopy__`, which needs `id()` as the key of its memo. */
static int is_copying(void)
{
    PyCodeObject *new_code = PyFrame_GetCode(PyEval_GetFrame());
    int is_copying = PyUnicode_EqualToUTF8(new_code->co_name, "__deepcopy__");
    Py_DECREF(new_code);
    return is_copying;
}

/* Return whether a value is callable, or is a list, dict or set outside of the state. A container in the state fails
 * one of the two tests: it has a subclass that logs its writes, or it has the owner number of an actor (owners.h). */
static int is_code_or_local_container(PyObject *value)
{
    int is_container = PyList_CheckExact(value) || PyDict_CheckExact(value) || PySet_CheckExact(value);
    return PyCallable_Check(value) || (is_container && !is_actors(owner_number(value)));
}

/* Raise TypeError and return 0 if the running code may not call `id(value)`. */
int check_use_of_id(PyObject *value)
{
    PyObject *mark = running_mark();
    if (!mark)
        return 1;
    has_used_address = 1;
    if ((mark == Py_False && is_code_or_local_container(value)) || is_hashing() || is_copying())
        return 1;
    PyErr_SetString(PyExc_TypeError, "id() differs between replicas and after a restart: use the object itself as a key, "
                                     "compare with `is`, or give it a number");
    return 0;
}

/* Releases. A stored object may be the key of a dict, and its new `__hash__` may read an attribute that an upcaster has
 * yet to give it. serializing/codec.py then loads the actor with such objects hashed by address, and hashes them
 * properly afterwards. */

/* Call a function while the first `count` of these classes hash their instances by address. Each level of the
 * recursion replaces one class's hash slot, and restores it afterwards. */
static PyObject *call_hashing_by_address(PyObject *function, PyObject *classes, Py_ssize_t count)
{
    if (!count)
        return PyObject_CallNoArgs(function);
    PyTypeObject *class = (PyTypeObject *)PyTuple_GET_ITEM(classes, count - 1);
    hashfunc own_hash = class->tp_hash;
    if (own_hash != PyObject_HashNotImplemented)
        class->tp_hash = PyBaseObject_Type.tp_hash;
    PyObject *new_result = call_hashing_by_address(function, classes, count - 1);
    class->tp_hash = own_hash;
    return new_result;
}

static PyObject *with_default_hashes(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *function, *classes;
    if (!PyArg_ParseTuple(arguments, "OO!", &function, &PyTuple_Type, &classes))
        return NULL;
    return call_hashing_by_address(function, classes, Py_SIZE(classes));
}

int add_addresses(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"hash", checked_hash, METH_O, "hash($module, obj, /)\n--\n\nLike the built-in, but it fails a handler that would get an address."},
        {"watch_hash", watch_hash, METH_O, "(class whose __hash__ is a Python function): notice when that uses an address."},
        {"with_default_hashes", with_default_hashes, METH_VARARGS, "(function, classes): call it while their instances are hashed by address."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
