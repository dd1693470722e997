/* Gives each stored object a *serial*: a number that stays with it for as long as its actor holds it.
 *
 *     self.players = {Player(), Player()}  # In which order does a loop give them?
 *
 * Two objects may have equal attributes, and their addresses differ between replicas. Their serials tell them apart,
 * so sets sort by serials as a last resort, and the tools use serials as ids. Unlike an owner number (owners.h), a
 * serial is replicated state: it is the same on all replicas, and a serialized graph stores it.
 *
 * Only the instances in an actor with an undeclared field have serials, since any other actor may be stored as a
 * tree, which has no room for them. Containers have none. The actor's own serial serves as its counter, and is the
 * next serial to give. It is 0 until the actor is first numbered.
 *
 * Invariant: a commit numbers its new objects in the order in which it adopts them, and that order is the same in
 * every process. This takes two precautions:
 *
 * - The commit also adopts what was written to objects that have left the state. Skipping those would rely on
 *   reference counts, which differ between replicas.
 * - Assigning the very object that is already there is not logged, and whether two equal values are one object may
 *   change with a restart. So replicas may differ in such writes, and the writes that bring no new object are
 *   adopted after all others, where they cannot affect the order.
 */
#include "graph.h"

/* The objects that the running commit has added to an actor, or NULL. They get their serials when it ends, so that sorting
 * sees the same serials whether the commit has taken an object or has copied it. */
static PyObject *arrivals;

/* Commits */

/* Return whether a value may be, or hold, an object that the changed actor does not have yet. This is a `visitproc`,
 * whose context is the change. */
static int is_new_to_owner(PyObject *value, void *context)
{
    const struct change *change = context;
    if (kind_of(value) || owner_number(value) == owner_number(change->owner))
        return 0;
    if (PyTuple_Check(value) || PyFrozenSet_Check(value))
        return Py_TYPE(value)->tp_traverse(value, is_new_to_owner, context);
    const struct shape *shape = undeclared_shape_of(adoption.undeclared_location, value);
    return shape ? has_identity(shape) || shape->kind == METHOD : is_mutable_container(value) || has_stand_in(value);
}

/* Return whether a change can be adopted after all others, as the second precaution above requires. A change to a
 * field that has no value has deleted the field. */
int brings_nothing_new(struct change *change)
{
    if (!is_actors(owner_number(change->owner)))
        return 0;
    return change->value ? !is_new_to_owner(change->value, change) : change->kind == &field_written;
}

int pass_serial(PyObject *object, PyObject *original)
{
    /* An object keeps its serial if the adoption keeps all serials, or if its own actor is being adopted again.
     * Otherwise it is new to its actor, and waits in `arrivals` if this commit gives serials. */
    int stays = adoption.keeps_serials || (adoption.former_owner && owner_number(original) == adoption.former_owner);
    if (stays) {
        set_serial(object, serial_of(original));
        adoption.has_unnumbered |= !serial_of(object);
        return 1;
    }
    if (!adoption.undeclared_location) {
        set_serial(object, 0);
        return 1;
    }
    if (!arrivals)
        arrivals = PyList_New(0);
    return arrivals && PyList_Append(arrivals, object) == 0;
}

/* Give an object its actor's next serial. It gets 0 if `actor` is NULL or is not numbered. */
static void give_next_serial(PyObject *actor, PyObject *object)
{
    uint64_t serial = actor ? serial_of(actor) : 0;
    set_serial(object, serial);
    if (serial)
        set_serial(actor, serial + 1);
}

/* Number a list of new objects, each from the counter of the actor that has adopted it. */
static int number_listed(PyObject *objects, PyObject *const *actors, size_t count)
{
    /* Maps each owner number to its actor's index in `actors`. The map's keys need an object, so all have None. With
     * a single actor, the map stays empty, and the index is 0. */
    struct object_map actor_indexes = {0};
    int done = 1;
    for (size_t at = 0; done && count > 1 && at < count; at++) {
        struct mapped *entry = map_object(&actor_indexes, Py_None, owner_number(actors[at]), NULL);
        done = entry != NULL;
        if (entry)
            entry->number = at;
    }
    for (Py_ssize_t at = 0; done && count && at < Py_SIZE(objects); at++) {
        PyObject *object = PyList_GET_ITEM(objects, at);
        const struct mapped *entry = find_object(&actor_indexes, Py_None, owner_number(object), NULL);
        PyObject *actor = actors[entry ? entry->number : 0];
        /* The command may have deleted the object's actor. */
        give_next_serial(owner_number(actor) == owner_number(object) ? actor : NULL, object);
    }
    free_objects(&actor_indexes);
    return done;
}

int number_arrivals(int done, PyObject *const *actors, size_t count)
{
    done = done && (!arrivals || number_listed(arrivals, actors, count));
    Py_CLEAR(arrivals);
    return done;
}

/* Whole actors */

/* Add a part to the map `found` if it has an identity, with its shape as the tag. The map keeps its order, and so
 * serves as the queue of a breadth-first walk. This is a `part_visitor`. */
static int find_part(void *found, const struct shape *location, PyObject *part, const struct part *Py_UNUSED(field))
{
    const struct shape *shape = kind_of(part) ? NULL : shape_for(location, part);
    if (!shape || shape->kind == LEAF)
        return 1;
    /* A value without identity is entered at once, each time that it is met. Listing it would make the order depend
     * on whether equal values are one object, which differs between processes. */
    if (!has_identity(shape))
        return visit_parts_of(shape, part, find_part, found);
    return map_object(found, part, 0, shape) != NULL;
}

/* Number all objects of an actor in breadth-first order. With `keeps_serials`, only those without a serial get one.
 * If the actor's counter is 0, this takes all serials away. */
static int renumber(const struct shape *shape, PyObject *actor, int keeps_serials)
{
    struct object_map found = {0};
    int done = map_object(&found, actor, 0, shape) != NULL;
    for (size_t at = 0; done && at < found.count; at++) {
        struct mapped entry = found.all[at];
        const struct shape *entry_shape = entry.tag;
        int is_inner_instance = at > 0 && entry_shape->kind == OBJECT; /* the first entry is the actor */
        int keeps_its_serial = keeps_serials && serial_of(entry.object);
        if (is_inner_instance && !keeps_its_serial)
            give_next_serial(actor, entry.object);
        done = visit_parts_of(entry_shape, entry.object, find_part, &found);
    }
    free_objects(&found);
    return done;
}

int begin_serials(const struct shape *shape, PyObject *actor)
{
    if (!(shape->traits & HAS_SERIALS) || serial_of(actor))
        return 1;
    set_serial(actor, 1);
    return renumber(shape, actor, 0);
}

/* Fit the serials of an actor that was just read to its class. A release may have added objects, which are numbered
 * now. Or it may have removed the last undeclared field, and then all serials are taken away. */
int complete_serials(const struct shape *shape, PyObject *actor, int has_unnumbered)
{
    if (!serial_of(actor))
        return 1;
    if (shape->traits & HAS_SERIALS)
        return !has_unnumbered || renumber(shape, actor, 1);
    set_serial(actor, 0);
    return renumber(shape, actor, 0);
}

/* For Python */

static PyObject *serial_from_python(PyObject *Py_UNUSED(module), PyObject *object) { return PyLong_FromUInt64(serial_of(object)); }

static PyObject *begin_from_python(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    struct shape *shape;
    PyObject *actor;
    if (!PyArg_ParseTuple(arguments, "O!O", shape_type, &shape, &actor))
        return NULL;
    if (shape->kind != OBJECT || Py_TYPE(actor) != shape->type)
        return PyErr_Format(PyExc_TypeError, "an object of another class");
    return begin_serials(shape, actor) ? Py_NewRef(Py_None) : NULL;
}

int add_serials(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"serial_of", serial_from_python, METH_O, "(stored object): its lasting number within its actor, or 0."},
        {"begin_serials", begin_from_python, METH_VARARGS, "(shape, actor): number its objects, unless they have serials."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
