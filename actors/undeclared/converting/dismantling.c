/* Frees a huge actor that a release has replaced, in slices between which commands run.
 *
 * Just dropping the actor would pause the replica: its objects would be freed in one cascade, and the garbage
 * collector would have to visit all of its cycles at once. So this file empties one object at a time, with
 * `tp_clear`. It first puts the object's parts on a list, which keeps them alive until their own turn.
 *
 * This destroys the objects, whoever else refers to them. It is safe only for an actor that has passed to the new
 * build as a serialized graph, since the state then shares none of its objects.
 *
 * Each mutable object of an actor has that actor's *owner number* (owners.h), and `is_actors` tells whether a number
 * is some actor's. That is how the actor's own objects are told from classes, constants and the like.
 */
#include "serialized_graph.h"

/* The state of one slice. */
struct dismantling {
    PyObject *waiting; /* a list of the objects that are yet to be emptied */
    Py_ssize_t steps; /* what is left of the slice's budget; each object and each reference costs one */
};

/* Put a part of the actor on the list, or the parts inside a tuple or a method. The part loses its owner number, so
 * that it is listed only once. This is a `visitproc`. */
static int add_part(PyObject *part, void *context)
{
    struct dismantling *self = context;
    self->steps--;
    if (is_actors(owner_number(part))) {
        forget_object(part);
        return PyList_Append(self->waiting, part);
    }
    /* A *link*, such as a tuple, has no owner number, but may lead to objects that have one. */
    if (is_link(part) && !PyDict_Check(part))
        return Py_TYPE(part)->tp_traverse(part, add_part, self);
    return 0;
}

/* List an object's parts, and drop its references to them. An actor that something else still refers to is left
 * whole. */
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
