/* Clears the local variables of the finished frames that an exception refers to.
 *
 * A failed handler's traceback keeps its local variables alive. Freeing one may run a `__del__`, or a generator's
 * `finally`, which may write to the state. That has to happen before the rollback, so that the write is undone too;
 * finalizers.py has the details. The frames keep their files and lines, so the traceback can still be shown.
 */
#include "tracked.h"

/* How far the chain of an exception's causes is followed. It may be a cycle. */
enum { CAUSES_MAX = 32 };

struct search {
    PyTypeObject *type;
    PyObject *found;
};

/* A `visitproc` that stops at the first object of the wanted class. */
static int note_match(PyObject *referent, void *argument)
{
    struct search *search = argument;
    if (Py_TYPE(referent) == search->type)
        search->found = referent;
    return search->found != NULL;
}

/* Return a new reference to the object of this class that `object` refers to, or NULL if there is none. This stands
 * in for reading an attribute such as `tb_frame`, which would call the audit hooks. */
static PyObject *find_referent(PyObject *object, PyTypeObject *type)
{
    struct search search = {type, NULL};
    ((traverseproc)PyType_GetSlot(Py_TYPE(object), Py_tp_traverse))(object, note_match, &search);
    return Py_XNewRef(search.found);
}

static PyTypeObject *frame_type;
static PyObject *name_clear;

/* Clear a frame, unless it is still running, or `may_finalize` says that none of its variables can have a finalizer. */
static int clear_frame(PyObject *frame, PyObject *may_finalize)
{
    PyObject *new_verdict = may_finalize ? PyObject_Vectorcall(may_finalize, &frame, 1, NULL) : Py_NewRef(Py_True);
    Py_XDECREF(new_verdict);
    if (!new_verdict)
        return 0;
    if (new_verdict != Py_True)
        return 1;
    PyObject *new_none = PyObject_CallMethodObjArgs(frame, name_clear, NULL);
    if (!new_none) {
        int is_running = PyErr_ExceptionMatches(PyExc_RuntimeError);
        if (is_running)
            PyErr_Clear();
        return is_running;
    }
    Py_DECREF(new_none);
    PyObject *new_dict = find_referent(frame, &PyDict_Type);
    if (!new_dict)
        return 1;
    Py_DECREF(new_dict);
    /* The frame still refers to a dict, which `locals()` may have made. Reading `f_locals` is meant to empty it too. */
    PyObject *new_locals = PyObject_GetAttrString(frame, "f_locals");
    Py_XDECREF(new_locals);
    return new_locals != NULL;
}

/* Clear the frames of a traceback. This steals the reference to the traceback, which may be NULL. */
static int clear_frames(PyObject *new_traceback, PyObject *may_finalize)
{
    int done = 1;
    while (new_traceback) {
        PyObject *new_frame = find_referent(new_traceback, frame_type);
        done = !new_frame || clear_frame(new_frame, may_finalize);
        Py_XDECREF(new_frame);
        PyObject *new_next = done ? find_referent(new_traceback, &PyTraceBack_Type) : NULL;
        Py_DECREF(new_traceback);
        new_traceback = new_next;
    }
    return done;
}

/* Clear the frames of an exception, and those of the chain of exceptions that have led to it. `may_finalize` is a
 * Python function that chooses the frames, or NULL for all. */
int clear_locals(PyObject *error, PyObject *may_finalize)
{
    int done = clear_frames(PyException_GetTraceback(error), may_finalize);
    PyObject *new_error = Py_NewRef(error);
    for (int count = 0; done && new_error && count < CAUSES_MAX; count++) {
        PyObject *new_cause = PyException_GetContext(new_error);
        if (!new_cause)
            new_cause = PyException_GetCause(new_error);
        Py_DECREF(new_error);
        new_error = new_cause;
        PyObject *new_traceback = new_cause && PyExceptionInstance_Check(new_cause) ? PyException_GetTraceback(new_cause) : NULL;
        if (!new_traceback)
            break;
        /* Skip the first frame, which has caught the cause. It either is in a traceback that was cleared above, or
         * is still running. */
        done = clear_frames(find_referent(new_traceback, &PyTraceBack_Type), may_finalize);
        Py_DECREF(new_traceback);
    }
    Py_XDECREF(new_error);
    return done;
}

static PyObject *clear_locals_from_python(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *error, *may_finalize;
    if (!PyArg_ParseTuple(arguments, "O!O", PyExc_BaseException, &error, &may_finalize))
        return NULL;
    return clear_locals(error, may_finalize == Py_None ? NULL : may_finalize) ? Py_NewRef(Py_None) : NULL;
}

int add_finalizers(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"clear_locals", clear_locals_from_python, METH_VARARGS, "(exception, function that chooses frames or None): clear them."},
        {NULL, NULL, 0, NULL},
    };
    PyObject *new_types = PyImport_ImportModule("types");
    frame_type = new_types ? (PyTypeObject *)PyObject_GetAttrString(new_types, "FrameType") : NULL;
    Py_XDECREF(new_types);
    return frame_type && (name_clear = PyUnicode_InternFromString("clear")) && PyModule_AddFunctions(module, functions) == 0;
}
