/* Finds the objects of a graph that could not stay what they are; see graph.h. These are the *conflicts*:
 *
 * - an undeclared object that can change, in two actors
 * - a container in two places whose types differ
 * - an object in two places, one of which a hook or a validator has to see
 * - a __dict__ that has a declared place, or belongs to two objects
 * - buffers that share their memory
 * - a key whose hash has changed
 *
 * One walk serves four purposes. A *glance* enters only what a command has brought into an actor. It misses no conflict, but
 * may suspect one in vain (moves.c). The *verdict* then enters everything in the touched actors, in an order that
 * depends only on them. A *survey* tells whether one actor is a tree. A walk along the *border* enters nothing that
 * undeclared/converting/copy_stages.c has adopted, and suspects a conflict where such a value has a declared type or a hook.
 */
#include "graph.h"
#include "handler_calls.h"
#include "stopwatch.h"

enum purpose { GLANCE, VERDICT, SURVEY, BORDER };
enum conflict { TWO_ACTORS, TWO_TYPES, PAST_HOOK, SHARED_DICT, REHASHED, CHANGED_CONSTANT }; /* as in conflicts.py */
/* A place without any of these flags needs no visit. */
enum { MAY_CONFLICT = IS_MUTABLE | IS_RECURSIVE | HAS_UNDECLARED };
/* In the `number` of a seen object, below the position of its step. */
enum { WAS_GUARDED = 1, STEP_SHIFT = 1 };

/* An object whose parts are yet to be visited. The steps are kept, since they say where each object was found. */
struct step {
    const struct shape *shape;
    PyObject *value;        /* a reference */
    PyObject *actor, *root; /* the actor's name, and that of its field */
    owner_id owner;
    uint32_t depth;
    int is_guarded;
    int may_repeat; /* it has no identity, as a tuple has none, so it is entered from each of its places */
};

struct conflict_search {
    enum purpose purpose;
    int has_several_actors;
    int has_found; /* any walk but a verdict has its answer */
    struct step here;
    struct step *steps;
    size_t count, capacity, taken;
    PyObject *buffers;      /* a list of (buffer, owner), or NULL */
    struct moves moves;     /* of a glance at several actors */
    const struct change *change; /* the one that such a glance is at */
    struct object_map seen; /* under an owner: by that actor. Under 0: by any */
};

static PyObject *describe_conflict; /* of conflicts.py */

/* Ends the walk. `first` is where the object was found before. */
static int conflict(struct conflict_search *self, enum conflict kind, PyObject *object, const struct step *first)
{
    self->has_found = 1;
    if (self->purpose != VERDICT)
        return 0;
    const struct step *here = &self->here;
    PyObject *new_error = PyObject_CallFunction(describe_conflict, "iO(OO)(OO)", kind, object, first->actor, first->root, here->actor, here->root);
    if (new_error)
        PyErr_SetRaisedException(new_error);
    return 0;
}

static int add_step(struct conflict_search *self, const struct shape *shape, PyObject *value)
{
    if (self->count == self->capacity) {
        size_t capacity = self->capacity ? 2 * self->capacity : 8;
        struct step *steps = realloc(self->steps, capacity * sizeof *steps);
        if (!steps) {
            PyErr_NoMemory();
            return 0;
        }
        self->steps = steps;
        self->capacity = capacity;
    }
    struct step *step = &self->steps[self->count++];
    *step = self->here;
    step->shape = shape;
    step->value = Py_NewRef(value);
    step->depth++;
    step->may_repeat = !has_identity(shape);
    return 1;
}

/* Note that the next step has this object. */
static int remember(struct conflict_search *self, PyObject *object, owner_id owner)
{
    struct mapped *entry = map_object(&self->seen, object, owner, NULL);
    if (entry)
        entry->number = self->count << STEP_SHIFT | (self->here.is_guarded ? WAS_GUARDED : 0);
    return entry != NULL;
}

static const struct step *step_of(const struct conflict_search *self, const struct mapped *entry) { return &self->steps[entry->number >> STEP_SHIFT]; }

static int check_one_actor(struct conflict_search *self, const struct shape *shape, PyObject *object)
{
    if (!self->has_several_actors || (shape->traits & (IS_UNDECLARED | IS_CHANGELESS)) != IS_UNDECLARED)
        return 1;
    if (self->purpose == GLANCE && is_actors(owner_number(object)) && !map_object(&self->moves.moved, object, self->here.owner, shape))
        return 0;
    const struct mapped *other = find_object(&self->seen, object, 0, NULL);
    return other ? conflict(self, TWO_ACTORS, object, step_of(self, other)) : remember(self, object, 0);
}

static char OWN_DICT; /* the tag of a seen dict that is the __dict__ of the object of its step */

static int may_hold_attributes(const struct shape *shape) { return shape == shape->undeclared_dict && stores_more_kinds(); }

/* A __dict__ with another reference may be in the state itself. */
static int check_own_dict(struct conflict_search *self, PyObject *object)
{
    PyObject *dict = attributes_of(object);
    if (dict == object)
        return conflict(self, SHARED_DICT, object, &self->here);
    if (Py_REFCNT(dict) == 1)
        return 1;
    if (self->purpose == GLANCE && is_actors(owner_number(dict)) && !is_actors(owner_number(object)))
        return conflict(self, SHARED_DICT, object, NULL);
    const struct mapped *other = find_object(&self->seen, dict, self->here.owner, &OWN_DICT);
    const struct mapped *placed = find_object(&self->seen, dict, self->here.owner, NULL);
    if (other || (placed && !may_hold_attributes(step_of(self, placed)->shape)))
        return conflict(self, SHARED_DICT, object, step_of(self, other ? other : placed));
    struct mapped *entry = map_object(&self->seen, dict, self->here.owner, &OWN_DICT);
    if (entry)
        entry->number = self->count << STEP_SHIFT;
    return entry != NULL;
}

static int search_again(struct conflict_search *self, const struct shape *shape, PyObject *object, const struct mapped *entry)
{
    const struct step *first = step_of(self, entry);
    if (self->purpose == SURVEY)
        return conflict(self, TWO_TYPES, object, first);
    if (first->shape != shape)
        return conflict(self, TWO_TYPES, object, first);
    int is_guarded = self->here.is_guarded || (self->purpose != GLANCE && entry->number & WAS_GUARDED);
    return is_guarded ? conflict(self, PAST_HOOK, object, first) : 1;
}

/* `object` has the identity, and `value` the parts. They differ if it has to be converted. */
static int search_object(struct conflict_search *self, const struct shape *shape, PyObject *object, PyObject *value)
{
    if (self->purpose == GLANCE && owner_number(object) == self->here.owner) {
        int is_same_type = object == value && (shape->kind == OBJECT || has_shape(shape, object));
        is_same_type = is_same_type || (object == value && is_attributes_as(shape, object) && stores_more_kinds());
        return is_same_type && !self->here.is_guarded ? 1 : conflict(self, TWO_TYPES, object, NULL);
    }
    if (self->purpose == BORDER && owner_number(object))
        return conflict(self, TWO_TYPES, object, NULL);
    int has_one_reference = Py_REFCNT(object) <= 2 && !self->here.may_repeat; /* from its place, and from this walk */
    if (has_one_reference && (self->purpose == SURVEY || self->purpose == BORDER))
        return add_step(self, shape, value);
    const struct mapped *entry = PyDict_Check(object) ? find_object(&self->seen, object, self->here.owner, &OWN_DICT) : NULL;
    if (entry && !may_hold_attributes(shape))
        return conflict(self, SHARED_DICT, step_of(self, entry)->value, step_of(self, entry));
    entry = find_object(&self->seen, object, self->here.owner, NULL);
    if (entry)
        return search_again(self, shape, object, entry);
    if (self->purpose == GLANCE && shape->kind == DICT && is_actors(owner_number(object)) && !is_tracked(object))
        return conflict(self, SHARED_DICT, object, NULL);
    if (!check_one_actor(self, shape, object) || !remember(self, object, self->here.owner))
        return 0;
    if (shape->traits & HAS_ATTRIBUTES && !check_own_dict(self, value))
        return 0;
    return add_step(self, shape, value);
}

static int search_part(void *context, const struct shape *location, PyObject *value, const struct part *field);

static int search_shaped(struct conflict_search *self, const struct shape *shape, PyObject *object, PyObject *value)
{
    if (shape->kind == LEAF)
        return 1;
    if (self->purpose == GLANCE)
        self->here.is_guarded = shape->traits & IS_GUARDED || (shape->undeclared_dict && shape->undeclared_dict->traits & IS_GUARDED);
    if (object == value ? has_identity(shape) : is_mutable_container(object) || has_stand_in(object))
        return search_object(self, shape, object, value);
    return add_step(self, shape, value);
}

static int search_buffer(struct conflict_search *self, PyObject *buffer)
{
    if (!self->buffers)
        self->buffers = PyList_New(0);
    append_or_clear(&self->buffers, self->buffers ? Py_BuildValue("OI", buffer, self->here.owner) : NULL);
    return self->buffers != NULL;
}

static int are_buffers_apart(const struct conflict_search *self) { return !self->buffers || has_buffer_conflict(self->buffers, self->purpose == VERDICT) == 0; }

static int may_conflict(const struct shape *location, PyObject *value) { return !kind_of(value) && location->flags & MAY_CONFLICT; }

static int search_value(struct conflict_search *self, const struct shape *location, PyObject *value)
{
    const struct shape *shape = shape_for(location, value);
    if (self->purpose == SURVEY && (location->undeclared_shapes || (shape && !is_declared_in(location, shape))))
        return conflict(self, TWO_TYPES, value, NULL);
    if (self->purpose == BORDER && shape && shape->traits & IS_UNDECLARED && owner_number(value))
        return !self->here.is_guarded || conflict(self, PAST_HOOK, value, NULL);
    if (shape)
        return search_shaped(self, shape, value, value);
    if (location->undeclared_shapes && is_buffer(value))
        return search_buffer(self, value);
    int has_parts = location->undeclared_shapes ? has_stand_in(value) : is_mutable_container(value) || PyTuple_Check(value) || PyFrozenSet_Check(value);
    if (!has_parts)
        return 1;
    PyObject *new_converted = location->undeclared_shapes ? new_stand_in(value) : convert_value(location, value);
    if (!new_converted) /* it was written to an object that has left the state since */
        return ignore_wrong_value();
    shape = shape_for(location, new_converted);
    int done = !shape || search_shaped(self, shape, value, new_converted);
    Py_DECREF(new_converted);
    return done;
}

static int search_part(void *context, const struct shape *location, PyObject *value, const struct part *field)
{
    struct conflict_search *self = context;
    if (!may_conflict(location, value))
        return 1;
    int was_guarded = self->here.is_guarded;
    if (field && !self->here.depth)
        self->here.root = field->name;
    self->here.is_guarded |= field && field->is_guarded;
    int done = search_value(self, location, value);
    self->here.is_guarded = was_guarded;
    return done;
}

static int check_hashes(struct conflict_search *self, const struct shape *shape, PyObject *container)
{
    int has_keys = shape->traits & HAS_ENTRIES || shape->kind == DICT || shape->kind == SET || shape->kind == FROZENSET;
    if (self->purpose == SURVEY || !has_keys || !(shape->kind == OBJECT || shape->parts[0].shape->flags & MAY_CONFLICT))
        return 1;
    PyObject *key = misplaced_key(container);
    return key ? conflict(self, REHASHED, key, &self->here) : !PyErr_Occurred();
}

static int holds_only_leaves(const struct shape *shape)
{
    for (Py_ssize_t at = 0; at < shape->count; at++)
        if (shape->parts[at].shape->flags & MAY_CONFLICT)
            return 0;
    return !(shape->traits & IS_UNDECLARED);
}

/* The answer of a glance does not depend on the order, so it need not sort a set. */
static int search_parts(struct conflict_search *self, const struct shape *shape, PyObject *value)
{
    if (self->purpose != GLANCE || shape->kind != SET)
        return visit_parts_of(shape, value, search_part, self);
    PyObject *new_members = members_in_table_order(value);
    int done = new_members != NULL;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(new_members); at++)
        done = search_part(self, shape->parts[0].shape, PyList_GET_ITEM(new_members, at), NULL);
    Py_XDECREF(new_members);
    return done;
}

static int take_steps(struct conflict_search *self)
{
    while (self->taken < self->count) {
        self->here = self->steps[self->taken++];
        const struct shape *shape = self->here.shape;
        PyObject *value = self->here.value;
        if (self->purpose == SURVEY && self->here.depth > DEPTH_MAX)
            return conflict(self, TWO_TYPES, value, NULL);
        if (!holds_only_leaves(shape) && !(check_hashes(self, shape, value) && search_parts(self, shape, value)))
            return 0;
    }
    return 1;
}

static int search_actor(struct conflict_search *self, PyObject *name, const struct shape *shape, PyObject *instance, owner_id owner)
{
    self->here = (struct step){.actor = name, .owner = owner};
    return visit_parts_of(shape, instance, search_part, self) && take_steps(self);
}

static void end_search(struct conflict_search *self)
{
    for (size_t at = 0; at < self->count; at++)
        Py_DECREF(self->steps[at].value);
    free(self->steps);
    Py_CLEAR(self->buffers);
    free_objects(&self->seen);
}

/* The verdict */

int check_conflicts(PyObject *actors)
{
    struct conflict_search self = {.purpose = VERDICT, .has_several_actors = Py_SIZE(actors) > 1};
    int done = 1;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(actors); at++) {
        PyObject *name, *instance;
        struct shape *shape;
        done = PyArg_ParseTuple(PyList_GET_ITEM(actors, at), "OO!O", &name, shape_type, &shape, &instance);
        done = done && search_actor(&self, name, shape, instance, (owner_id)at + 1);
    }
    done = done && are_buffers_apart(&self);
    running_costs[COST_VISITED_OBJECTS] += self.count;
    end_search(&self);
    return done;
}

int fail_for_constant(PyObject *object, PyObject *name)
{
    struct conflict_search self = {.purpose = VERDICT, .here = {.actor = Py_None, .root = name}};
    return conflict(&self, CHANGED_CONSTANT, object, &self.here);
}

/* The glance */

int search_written(struct conflict_search *conflict_search, const struct shape *declared, PyObject *value)
{
    if (!may_conflict(declared, value))
        return 1;
    const struct change *change = conflict_search->change;
    int may_be_move = conflict_search->has_several_actors && value != change->key && owner_number(value) != conflict_search->here.owner;
    if (may_be_move && !map_object(&conflict_search->moves.locations, value, conflict_search->here.owner, change->owner))
        return 0;
    return search_value(conflict_search, declared, value);
}

int search_inside(struct conflict_search *conflict_search, const struct shape *shape, PyObject *object)
{
    return check_own_dict(conflict_search, object) && add_step(conflict_search, shape, object);
}

static int search_change(struct conflict_search *self, struct undo_log *log, struct change change)
{
    if (may_misplace_key(&change))
        return conflict(self, REHASHED, NULL, NULL);
    self->here = (struct step){.owner = owner_number(change.owner), .depth = 1};
    if (!change.is_pending || !is_actors(self->here.owner))
        return 1;
    struct check check = {.log = log, .conflict_search = self};
    self->change = &change;
    int done = change.kind->check(&check, &change);
    self->change = NULL;
    return done && take_steps(self);
}

static int list_brought(struct conflict_search *self)
{
    for (const struct step *step = self->steps; step < self->steps + self->count; step++)
        if (!map_object(&self->moves.brought, step->value, step->owner, step->shape))
            return 0;
    return 1;
}

int is_free_of_conflicts(struct undo_log *log, PyObject *const *instances, size_t count)
{
    struct conflict_search self = {.purpose = GLANCE, .has_several_actors = count > 1};
    int done = 1;
    for (size_t at = 0; done && at < log->count; at++)
        done = search_change(&self, log, log->changes[at]);
    for (size_t at = 0; done && at < count; at++)
        if (!is_actors(owner_number(instances[at]))) /* nothing says which changes are its own */
            done = search_actor(&self, NULL, class_shape(log, Py_TYPE(instances[at])), instances[at], OWNER_MAX + 1 + (owner_id)at);
    done = done && are_buffers_apart(&self);
    done = done && (!self.moves.moved.count || list_brought(&self));
    end_search(&self); /* its references would count as those of the former actor */
    done = done && (!self.moves.moved.count || have_left_their_actors(&self.moves, log));
    if (self.has_several_actors) {
        free_objects(&self.moves.moved);
        free_objects(&self.moves.brought);
        free_objects(&self.moves.locations);
    }
    return !done && PyErr_Occurred() && !ignore_wrong_value() ? -1 : done;
}

/* The survey */

int needs_graph_format(const struct shape *shape, PyObject *instance)
{
    struct conflict_search self = {.purpose = SURVEY};
    int done = search_actor(&self, NULL, shape, instance, 1);
    end_search(&self);
    return done || self.has_found ? self.has_found : -1;
}

/* For Python */

static PyObject *has_sound_border(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    struct shape *shape;
    PyObject *instance;
    if (!PyArg_ParseTuple(arguments, "O!O", shape_type, &shape, &instance))
        return NULL;
    if (shape->kind != OBJECT || Py_TYPE(instance) != shape->type)
        return PyErr_Format(PyExc_TypeError, "an object of another class");
    struct graph_check graph = {.stops_at_border = 1};
    struct check check = {.is_whole = 1, .graph = &graph};
    int is_sound = check_object(&check, shape, instance, 0);
    free_objects(&graph.seen);
    struct conflict_search self = {.purpose = BORDER};
    is_sound = is_sound && search_actor(&self, NULL, shape, instance, 1);
    end_search(&self);
    return PyErr_Occurred() && !ignore_wrong_value() ? NULL : PyBool_FromLong(is_sound);
}

static PyObject *describe_conflicts_with(PyObject *Py_UNUSED(module), PyObject *function)
{
    Py_XSETREF(describe_conflict, Py_NewRef(function));
    Py_RETURN_NONE;
}

int add_conflict_search(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"describe_conflicts_with", describe_conflicts_with, METH_O, "(function of a conflict, its object and two places): it makes the error."},
        {"has_sound_border", has_sound_border, METH_VARARGS, "(shape, actor): whether its declared places surely have no wrong value and no conflict."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
