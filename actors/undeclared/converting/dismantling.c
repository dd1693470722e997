/* Frees a huge actor that a release has replaced, in slices. The garbage collector would have to visit all of it at once.
 *
 * The actor must have passed to the new build as a heap, so that the state shares none of its objects.
 */
#include "serialized_graph.h"

struct dismantling {
    PyObject *waiting; /* a list of the objects that are yet to be emptied. Since it holds them, no long chain is freed at once */
    Py_ssize_t steps;
};

/* A `visitproc`. An object loses its number, and so is met only once. */
static int add_part(PyObject *part, void *context)
{
    struct dismantling *self = context;
    self->steps--;
    if (is_actors(owner_number(part))) {
        forget_object(part);
        return PyList_Append(self->waiting, part);
    }
    return is_link(part) && !PyDict_Check(part) ? Py_TYPE(part)->tp_traverse(part, add_part, self) : 0;
}

static int empty_object(struct dismantling *self, PyObject *object)
{
    PyTypeObject *class = Py_TYPE(object);
    int is_actor = owner_number(object) != 0; /* `add_part` has taken the numbers of all others */
    if (is_actor && Py_REFCNT(object) > 1) /* something still uses it */
        return 1;
    if (class->tp_traverse(object, add_part, self) < 0)
        return 0;
    if (class->tp_clear)
        class->tp_clear(object);
    return 1;
}

static PyObject *dismantle(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    struct dismantling self;
    if (!PyArg_ParseTuple(arguments, "O!n", &PyList_Type, &self.waiting, &self.steps))
        return NULL;
    int done = 1;
    for (; done && Py_SIZE(self.waiting) && self.steps > 0; self.steps--) {
        Py_ssize_t last = Py_SIZE(self.waiting) - 1;
        PyObject *new_object = Py_NewRef(PyList_GET_ITEM(self.waiting, last));
        done = PyList_SetSlice(self.waiting, last, last + 1, NULL) == 0 && empty_object(&self, new_object);
        Py_DECREF(new_object);
    }
    return done ? Py_NewRef(Py_None) : NULL;
}

int add_dismantling(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"dismantle", dismantle, METH_VARARGS, "(list of actors, steps): free some of their objects. The list has the rest."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
