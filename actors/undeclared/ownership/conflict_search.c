/* Finds the objects of a graph that a restart would not restore faithfully. These are the *conflicts*:
 *
 * - an undeclared object that can change, and that two actors hold
 * - a container in two locations whose declared types differ
 * - an object in two locations, one of which is *guarded*: a hook or a validator must see each change to it
 * - a __dict__ that is also in a declared location, or belongs to two objects
 * - buffers that share their memory
 * - a key whose hash has changed
 *
 * For example, `Team.at("b").captain = self.captain` leaves one Player in two actors. Each actor is stored on its
 * own, so there would be two Players after a restart.
 *
 * One breadth-first walk serves four purposes:
 *
 * - A GLANCE is the quick check of each commit. It enters only what the command has brought into an actor. It misses
 *   no conflict, but may suspect one where there is none.
 * - The VERDICT follows if the glance has a suspicion. It enters everything in the touched actors, and raises the
 *   error.
 * - A SURVEY tells whether one actor can be stored as a tree. Here any shared object or undeclared value counts as a
 *   conflict.
 * - A BORDER walk checks the declared part of an actor that ../converting/copy_stages.c has copied. It does not
 *   enter the objects which that file has adopted, and suspects a conflict if one of them is in a declared or
 *   guarded location.
 *
 * Invariant: only the verdict fails a command, and it depends on the actors alone. The glance may use owner numbers
 * and reference counts, which differ between replicas.
 *
 * The static functions return 1 to continue the walk, and 0 to end it because of a conflict or an exception.
 *
 * A *location* is a field, or an item or a key of a container, and a *shape* is a type as C checks it
 * (declared/shape.h). An *owner number* tells which actor holds an object (owners.h), and a new object has none. A
 * value is *undeclared* if no annotation names its class. A value has an *identity* if all references to it still lead
 * to one object after a restart, as with a list, and unlike a tuple. The commit *converts* a value that cannot be stored
 * as it is, such as an `itertools.count`, which it replaces by a *stand-in* (storable/stand_ins.py).
 *
 * The walk goes through these functions, from the outside in:
 *
 * 1. `take_steps` takes the next value from the queue, checks the hashes of its keys, and visits its parts.
 * 2. `search_part` skips a part that cannot conflict, and notes whether its location is guarded.
 * 3. `search_value` finds the part's shape, and converts the part if the commit would.
 * 4. `search_shaped` queues a part without an identity, such as a tuple. Any other goes to `search_object`, which
 *    first compares the part with the objects that the walk has seen.
 *
 * The entry points are `is_free_of_conflicts` (GLANCE), `check_conflicts` (VERDICT), `needs_graph_format` (SURVEY)
 * and `has_sound_border` (BORDER).
 */
#include "graph.h"
#include "handler_calls.h"
#include "stopwatch.h"

enum purpose { GLANCE, VERDICT, SURVEY, BORDER };
/* The kinds of conflict, in the same order as in conflicts.py, which words their errors. */
enum conflict {
    TWO_ACTORS,       /* two actors hold one object */
    TWO_TYPES,        /* two locations give one object different shapes */
    PAST_HOOK,        /* a second reference would let a write bypass a guarded location's hook or validator */
    SHARED_DICT,      /* an object's __dict__ is also stored elsewhere */
    REHASHED,         /* a key's hash has changed, or the key now equals another */
    CHANGED_CONSTANT, /* the command has written to an object that is stored without its attributes */
};
/* A location whose shape has none of these flags cannot hold a conflict, and needs no visit. */
enum { MAY_CONFLICT = IS_MUTABLE | IS_RECURSIVE | HAS_UNDECLARED };
/* The `number` of an entry in `seen` is the index of the object's step, shifted left by STEP_SHIFT. The lowest bit
 * says whether the object was found in a guarded location. */
enum { WAS_GUARDED = 1, STEP_SHIFT = 1 };

/* A value in the walk's queue, whose parts are to be visited. Finished steps stay in the queue, since an error has
 * to say where an object was first found. */
struct step {
    const struct shape *shape;
    PyObject *value;        /* a reference */
    PyObject *actor, *root; /* the name of the actor, and of the field through which the value was reached */
    owner_id owner; /* stands for the actor that is being walked */
    uint32_t depth; /* 0 for the actor itself */
    int is_guarded; /* whether a hook or a validator must see changes to the value */
    int may_repeat; /* whether it lacks an identity, as a tuple does, and so is entered once for each reference */
};

/* The state of one walk. */
struct conflict_search {
    enum purpose purpose;
    int has_several_actors;
    int has_found; /* whether the walk has ended at a conflict */
    struct step here; /* the step whose parts are being visited */
    struct step *steps;
    size_t count, capacity, taken; /* of `steps`; the first `taken` have been visited */
    PyObject *buffers;      /* a list of (buffer, owner), or NULL */
    struct moves moves;     /* what a glance at several actors collects for moves.c */
    const struct change *change; /* the change that a glance is looking at */
    struct object_map seen; /* the objects met so far; see `remember` */
};

static PyObject *describe_conflict; /* `error_for` in conflicts.py */

/* End the walk at a conflict, and return 0. Only a verdict raises an error, so the other walks may pass any kind,
 * and NULL for the rest. `first` is the step in which the object was found before. */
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

/* Queue a value, so that its parts are visited later. */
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

/* Enter an object into `seen`, with the index of the step that the caller is about to add for it. An entry under an
 * actor's owner number serves to find a second reference within that actor. An entry under the owner 0 is common to
 * all actors, and serves to find an object that two of them hold. */
static int remember(struct conflict_search *self, PyObject *object, owner_id owner)
{
    struct mapped *entry = map_object(&self->seen, object, owner, NULL);
    if (entry)
        entry->number = self->count << STEP_SHIFT | (self->here.is_guarded ? WAS_GUARDED : 0);
    return entry != NULL;
}

static const struct step *step_of(const struct conflict_search *self, const struct mapped *entry) { return &self->steps[entry->number >> STEP_SHIFT]; }

/* Check that no other actor of this walk holds the object. That concerns only undeclared objects that can change,
 * since the commit gives each actor its own copy of any other. An object that has an owner already is also recorded
 * for moves.c, since its former actor may still hold it. */
static int check_one_actor(struct conflict_search *self, const struct shape *shape, PyObject *object)
{
    if (!self->has_several_actors)
        return 1;
    if (!(shape->traits & IS_UNDECLARED) || shape->traits & IS_CHANGELESS)
        return 1;
    int is_moved = self->purpose == GLANCE && is_actors(owner_number(object));
    if (is_moved && !map_object(&self->moves.moved, object, self->here.owner, shape))
        return 0;
    const struct mapped *in_other_actor = find_object(&self->seen, object, 0, NULL);
    if (in_other_actor)
        return conflict(self, TWO_ACTORS, object, step_of(self, in_other_actor));
    return remember(self, object, 0);
}

static char OWN_DICT; /* the tag of a seen dict that is the __dict__ of the object of its step */

/* Return whether a location with this shape may hold the __dict__ of an object. Only an undeclared dict may, and
 * only under the rule `more_kinds_stored`. */
static int may_hold_attributes(const struct shape *shape) { return shape == shape->undeclared_dict && stores_more_kinds(); }

/* Check that an object's __dict__ belongs to no other object, and is in no location that may not hold it. */
static int check_own_dict(struct conflict_search *self, PyObject *object)
{
    PyObject *dict = attributes_of(object);
    if (dict == object)
        return conflict(self, SHARED_DICT, object, &self->here);
    if (Py_REFCNT(dict) == 1)
        return 1;
    /* A new object has taken a dict that an actor holds already. The verdict has to find out where. */
    if (self->purpose == GLANCE && is_actors(owner_number(dict)) && !is_actors(owner_number(object)))
        return conflict(self, SHARED_DICT, object, NULL);
    const struct mapped *seen_as_attributes = find_object(&self->seen, dict, self->here.owner, &OWN_DICT);
    if (seen_as_attributes)
        return conflict(self, SHARED_DICT, object, step_of(self, seen_as_attributes));
    const struct mapped *seen_in_location = find_object(&self->seen, dict, self->here.owner, NULL);
    if (seen_in_location && !may_hold_attributes(step_of(self, seen_in_location)->shape))
        return conflict(self, SHARED_DICT, object, step_of(self, seen_in_location));
    struct mapped *entry = map_object(&self->seen, dict, self->here.owner, &OWN_DICT);
    if (entry)
        entry->number = self->count << STEP_SHIFT;
    return entry != NULL;
}

/* Judge a second reference to an object within one actor. It is allowed if both locations give the object the same
 * shape, and neither is guarded. */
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

/* Return whether an object that an actor holds already is stored with this shape. An instance always has the shape of
 * its class. A container has the shape with which it is tracked, and a __dict__ counts as an undeclared dict. */
static int is_stored_with(const struct shape *shape, PyObject *object)
{
    if (shape->kind == OBJECT || has_shape(shape, object))
        return 1;
    return is_attributes_as(shape, object) && stores_more_kinds();
}

/* Check an object that has an identity, and queue it if the walk meets it for the first time. `object` is what the
 * location holds, and `value` is what the commit will store. They differ if the object has to be converted. */
static int search_object(struct conflict_search *self, const struct shape *shape, PyObject *object, PyObject *value)
{
    /* The actor held this object before the command, so only the new reference to it needs a check. */
    if (self->purpose == GLANCE && owner_number(object) == self->here.owner) {
        int is_same_type = object == value && is_stored_with(shape, object);
        return is_same_type && !self->here.is_guarded ? 1 : conflict(self, TWO_TYPES, object, NULL);
    }
    /* `search_value` has skipped the adopted objects that are undeclared. Any other adopted object is suspect. */
    if (self->purpose == BORDER && owner_number(object))
        return conflict(self, TWO_TYPES, object, NULL);
    /* One reference is from the object's location, and one from this walk. An object without others cannot be met
     * again, so the walks of a single actor need not remember it. */
    int has_one_reference = Py_REFCNT(object) <= 2 && !self->here.may_repeat;
    if (has_one_reference && (self->purpose == SURVEY || self->purpose == BORDER))
        return add_step(self, shape, value);
    const struct mapped *seen_as_attributes = PyDict_Check(object) ? find_object(&self->seen, object, self->here.owner, &OWN_DICT) : NULL;
    if (seen_as_attributes && !may_hold_attributes(shape)) {
        const struct step *holder = step_of(self, seen_as_attributes);
        return conflict(self, SHARED_DICT, holder->value, holder);
    }
    const struct mapped *seen_in_location = find_object(&self->seen, object, self->here.owner, NULL);
    if (seen_in_location)
        return search_again(self, shape, object, seen_in_location);
    /* A dict that has an owner but no tracked class is, or was, the __dict__ of an object. */
    if (self->purpose == GLANCE && shape->kind == DICT && is_actors(owner_number(object)) && !is_tracked(object))
        return conflict(self, SHARED_DICT, object, NULL);
    if (!check_one_actor(self, shape, object) || !remember(self, object, self->here.owner))
        return 0;
    if (shape->traits & HAS_ATTRIBUTES && !check_own_dict(self, value))
        return 0;
    return add_step(self, shape, value);
}

static int search_part(void *context, const struct shape *location, PyObject *value, const struct part *field);

/* Visit a value whose shape is known. See `search_object` for `object` and `value`. */
static int search_shaped(struct conflict_search *self, const struct shape *shape, PyObject *object, PyObject *value)
{
    if (shape->kind == LEAF)
        return 1;
    /* A glance begins at a written value, and has not passed the fields above it. So it goes by the shapes, which tell
     * whether such a value may be guarded. */
    if (self->purpose == GLANCE)
        self->here.is_guarded = shape->traits & IS_GUARDED || (shape->undeclared_dict && shape->undeclared_dict->traits & IS_GUARDED);
    int is_converted = object != value;
    int keeps_identity = is_converted ? is_mutable_container(object) || has_stand_in(object) : has_identity(shape);
    if (keeps_identity)
        return search_object(self, shape, object, value);
    return add_step(self, shape, value);
}

/* Record a bytearray or an array. `are_buffers_apart` compares all of them at the end of the walk. */
static int search_buffer(struct conflict_search *self, PyObject *buffer)
{
    if (!self->buffers)
        self->buffers = PyList_New(0);
    append_or_clear(&self->buffers, self->buffers ? Py_BuildValue("OI", buffer, self->here.owner) : NULL);
    return self->buffers != NULL;
}

static int are_buffers_apart(const struct conflict_search *self) { return !self->buffers || has_buffer_conflict(self->buffers, self->purpose == VERDICT) == 0; }

/* `kind_of` is nonzero for a plain scalar, such as an int or a str. */
static int may_conflict(const struct shape *location, PyObject *value) { return !kind_of(value) && location->flags & MAY_CONFLICT; }

/* Visit the value in one location. A value that the commit will convert is converted here too, since the conversion
 * may keep its parts. */
static int search_value(struct conflict_search *self, const struct shape *location, PyObject *value)
{
    const struct shape *shape = shape_for(location, value);
    int is_undeclared_location = location->undeclared_shapes != NULL;
    /* A tree does not store classes, so it can hold only the very class that a location declares. */
    if (self->purpose == SURVEY && (is_undeclared_location || (shape && !is_declared_in(location, shape))))
        return conflict(self, TWO_TYPES, value, NULL);
    /* copy_stages.c has checked this object already, so the walk does not enter it. */
    if (self->purpose == BORDER && shape && shape->traits & IS_UNDECLARED && owner_number(value))
        return self->here.is_guarded ? conflict(self, PAST_HOOK, value, NULL) : 1;
    if (shape)
        return search_shaped(self, shape, value, value);
    /* The value has no shape in this location. It matters only if it is a buffer, or is converted to a value with parts. */
    if (is_undeclared_location && is_buffer(value))
        return search_buffer(self, value);
    int has_parts = is_undeclared_location ? has_stand_in(value) : is_mutable_container(value) || PyTuple_Check(value) || PyFrozenSet_Check(value);
    if (!has_parts)
        return 1;
    PyObject *new_converted = is_undeclared_location ? new_stand_in(value) : convert_value(location, value);
    if (!new_converted) /* it was written to an object that has left the state since */
        return ignore_wrong_value();
    shape = shape_for(location, new_converted);
    int done = !shape || search_shaped(self, shape, value, new_converted);
    Py_DECREF(new_converted);
    return done;
}

/* Visit one part of the current step. This is a `part_visitor` (graph.h). */
static int search_part(void *context, const struct shape *location, PyObject *value, const struct part *field)
{
    struct conflict_search *self = context;
    if (!may_conflict(location, value))
        return 1;
    int was_guarded = self->here.is_guarded;
    if (field && self->here.depth == 0) /* a field of the actor itself */
        self->here.root = field->name;
    if (field && field->is_guarded)
        self->here.is_guarded = 1;
    int done = search_value(self, location, value);
    self->here.is_guarded = was_guarded;
    return done;
}

/* Check that each key of a dict or a set can still be found under its hash. */
static int check_hashes(struct conflict_search *self, const struct shape *shape, PyObject *container)
{
    int has_keys = shape->traits & HAS_ENTRIES || shape->kind == DICT || shape->kind == SET || shape->kind == FROZENSET;
    if (self->purpose == SURVEY || !has_keys)
        return 1;
    /* An object that derives from dict may have any keys. For a container, `parts[0]` is the location of its keys. */
    int may_keys_change = shape->kind == OBJECT || shape->parts[0].shape->flags & MAY_CONFLICT;
    if (!may_keys_change)
        return 1;
    PyObject *key = misplaced_key(container);
    return key ? conflict(self, REHASHED, key, &self->here) : !PyErr_Occurred();
}

/* Return whether the declared types of a value's parts rule out any conflict inside it. */
static int holds_only_leaves(const struct shape *shape)
{
    for (Py_ssize_t at = 0; at < shape->count; at++)
        if (shape->parts[at].shape->flags & MAY_CONFLICT)
            return 0;
    return !(shape->traits & IS_UNDECLARED);
}

/* Call `search_part` for each part of a value. `visit_parts_of` sorts the members of a set, so that all replicas
 * report the same conflict first. A glance reports none, and saves that work. */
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

/* Visit the parts of each queued value, until the queue is empty. */
static int take_steps(struct conflict_search *self)
{
    while (self->taken < self->count) {
        self->here = self->steps[self->taken++];
        const struct shape *shape = self->here.shape;
        PyObject *value = self->here.value;
        if (self->purpose == SURVEY && self->here.depth > DEPTH_MAX)
            return conflict(self, TWO_TYPES, value, NULL);
        if (holds_only_leaves(shape))
            continue;
        if (!check_hashes(self, shape, value) || !search_parts(self, shape, value))
            return 0;
    }
    return 1;
}

/* Walk one actor. `name` is for errors, and `owner` tells this actor from the walk's others. */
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

/* Glance at one value that the current change has written to a location with the shape `declared`. */
int search_written(struct conflict_search *self, const struct shape *declared, PyObject *value)
{
    if (!may_conflict(declared, value))
        return 1;
    const struct change *change = self->change;
    /* A value that this actor did not hold may be moving here from another touched actor. moves.c gets the value,
     * and the object to which it was written. It finds the keys in the log by itself. */
    int may_be_move = self->has_several_actors && value != change->key && owner_number(value) != self->here.owner;
    if (may_be_move && !map_object(&self->moves.locations, value, self->here.owner, change->owner))
        return 0;
    return search_value(self, declared, value);
}

/* Glance at all that an object holds, after the command has replaced its __dict__. */
int search_inside(struct conflict_search *self, const struct shape *shape, PyObject *object)
{
    return check_own_dict(self, object) && add_step(self, shape, object);
}

/* Glance at what one change has written. The change's own `check` function finds the written values, and passes them
 * to `search_written`. */
static int search_change(struct conflict_search *self, struct undo_log *log, struct change change)
{
    if (may_misplace_key(&change))
        return conflict(self, REHASHED, NULL, NULL);
    self->here = (struct step){.owner = owner_number(change.owner), .depth = 1};
    /* Skip a write that needs no check, such as that of an int, and a write to anything but a part of a graph. */
    if (!change.is_pending || !is_actors(self->here.owner))
        return 1;
    struct check check = {.log = log, .conflict_search = self};
    self->change = &change;
    int done = change.kind->check(&check, &change);
    self->change = NULL;
    return done && take_steps(self);
}

/* Give moves.c all values that the glance has entered. */
static int list_brought(struct conflict_search *self)
{
    for (const struct step *step = self->steps; step < self->steps + self->count; step++)
        if (!map_object(&self->moves.brought, step->value, step->owner, step->shape))
            return 0;
    return 1;
}

/* Run the glance over the logged changes and the touched actors. Returns 1 if there is certainly no conflict, 0 if the
 * verdict has to decide, and -1 with an exception. */
int is_free_of_conflicts(struct undo_log *log, PyObject *const *instances, size_t count)
{
    struct conflict_search self = {.purpose = GLANCE, .has_several_actors = count > 1};
    int done = 1;
    for (size_t at = 0; done && at < log->count; at++)
        done = search_change(&self, log, log->changes[at]);
    /* A tree has no number by which to recognize its changes, so all of it is walked, under a temporary number. */
    for (size_t at = 0; done && at < count; at++) {
        PyObject *instance = instances[at];
        if (is_actors(owner_number(instance)))
            continue;
        owner_id temporary_owner = OWNER_MAX + 1 + (owner_id)at;
        done = search_actor(&self, NULL, class_shape(log, Py_TYPE(instance)), instance, temporary_owner);
    }
    done = done && are_buffers_apart(&self);
    /* If objects have moved between actors, moves.c counts references to prove that their former actors have dropped
     * them. The walk has to end before that, or its own references would look like those of a former actor. */
    int has_moves = self.moves.moved.count > 0;
    if (done && has_moves)
        done = list_brought(&self);
    end_search(&self);
    if (done && has_moves)
        done = have_left_their_actors(&self.moves, log);
    if (self.has_several_actors) {
        free_objects(&self.moves.moved);
        free_objects(&self.moves.brought);
        free_objects(&self.moves.locations);
    }
    if (!done && PyErr_Occurred() && !ignore_wrong_value())
        return -1;
    return done;
}

/* The survey */

int needs_graph_format(const struct shape *shape, PyObject *instance)
{
    struct conflict_search self = {.purpose = SURVEY};
    int done = search_actor(&self, NULL, shape, instance, 1);
    end_search(&self);
    if (self.has_found)
        return 1;
    return done ? 0 : -1;
}

/* For Python */

/* Return whether the declared part of a copied actor is certain to have no wrong value and no conflict. */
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
