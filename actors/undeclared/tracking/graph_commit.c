/* The steps at the end of a transaction that has touched a graph. machine/transaction.c calls them, and graph.h
 * gives the overview.
 *
 * `check_graphs` looks for conflicts, and may still fail the command. `commit_graphs` then adopts what was written,
 * and turns each touched tree into a graph. Adoption cannot be undone, so everything that can fail a command must be
 * found by the check.
 *
 * The last part of the file decides whether a new actor begins as a graph, and makes it one.
 *
 * A *graph* is an actor whose objects may be shared or undeclared, and any other actor is a *tree*. Only a graph has an
 * *owner number*, which its objects share (owners.h). A *conflict* is a state that a restart would not restore, such as
 * one object in two actors (conflict_search.c). To *adopt* a value is to make it a tracked part of its actor
 * (adopt_graph.c). A *constant* is an object that no handler may change, and has the owner number CONSTANT.
 */
#include "graph.h"
#include "module_watch.h"
#include "stopwatch.h"

#include "transaction_steps.h"

/* The touched actors that still exist, each once. They are borrowed from the transaction, between its check and its commit. */
static struct {
    const struct visit **visits;
    PyObject **instances;
    size_t count, capacity;
} live;

/* Make `live` large enough for `count` actors. Its contents are lost. */
static int make_room(size_t count)
{
    if (count <= live.capacity)
        return 1;
    free(live.visits);
    free(live.instances);
    live.visits = calloc(count, sizeof *live.visits);
    live.instances = calloc(count, sizeof *live.instances);
    live.capacity = live.visits && live.instances ? count : 0;
    if (!live.capacity)
        PyErr_NoMemory();
    return live.capacity != 0;
}

/* Return whether a touched actor is still in the state. The command may have deleted or replaced it. */
static int is_still_stored(const struct visit *visit)
{
    const uint8_t *key = (uint8_t *)PyBytes_AS_STRING(visit->key);
    return table_object(visit->actors->instances, key, (uint32_t)Py_SIZE(visit->key)) == visit->object;
}

/* Fill `live` from the transaction's visits, which may name an actor several times. */
static int list_live_actors(const struct visits *touched)
{
    struct object_map listed = {0};
    int done = make_room(touched->count);
    live.count = 0;
    for (const struct visit *visit = touched->all; done && visit < touched->all + touched->count; visit++) {
        if (!is_still_stored(visit) || find_object(&listed, visit->object, 0, NULL))
            continue;
        if (touched->count > 1) /* a single visit cannot be repeated */
            done = map_object(&listed, visit->object, 0, NULL) != NULL;
        live.visits[live.count] = visit;
        live.instances[live.count++] = visit->object;
    }
    free_objects(&listed);
    return done;
}

/* The check */

/* Return whether a logged change to a constant is no reason to fail the command here. That holds in two cases, and
 * only while the app's modules are watched, as they are since cluster version 18:
 *
 * - The change writes nothing, as when a key's hash is recorded. Such a change has the log's address in `at`.
 * - The object belongs to a module, so module_watch/ judges the write.
 */
static int is_harmless(const struct undo_log *log, const struct change *change)
{
    return is_section_open() && (change->at == (Py_ssize_t)log || is_of_modules(change->owner));
}

int check_constants(const struct undo_log *log)
{
    for (const struct change *change = log->changes; change < log->changes + log->count; change++)
        if (owner_number(change->owner) == CONSTANT && !is_harmless(log, change))
            return fail_for_constant(change->owner, change->key ? change->key : Py_None);
    return 1;
}

/* Search the live actors in full, and fail the command if they have a conflict. */
static int give_verdict(struct transaction *self)
{
    PyObject *new_actors = PyList_New(0);
    /* `running_costs` counts the reasons for this slow search. */
    if (self->log.has_new_class)
        running_costs[COST_NEW_CLASSES]++;
    for (size_t at = 0; new_actors && at < live.count; at++) {
        const struct visit *visit = live.visits[at];
        if (may_have_keys(owner_number(visit->object), DEEP_KEYS))
            running_costs[COST_DEEP_KEYS]++;
        struct shape *shape = class_shape(&self->log, Py_TYPE(visit->object));
        append_or_clear(&new_actors, Py_BuildValue("((OO)OO)", visit->actors->actor, visit->key, shape, visit->object));
    }
    int done = new_actors && check_conflicts(new_actors);
    Py_XDECREF(new_actors);
    return done;
}

int check_graphs(struct transaction *self)
{
    struct undo_log *log = &self->log;
    log->has_graphs = 1;
    if (!list_live_actors(&self->touched))
        return 0;
    active_log = NULL; /* the walks only read, and may call the app's `__hash__` */
    /* The quick check looks only at the written values, which is not enough once an object has changed its class. */
    int result = log->has_new_class ? 0 : is_free_of_conflicts(log, live.instances, live.count);
    if (!result)
        result = give_verdict(self);
    active_log = log;
    return result > 0;
}

/* The commit */

/* Bring the recorded hashes up to date (stored_keys.c), and count the keys that the command has added, which are
 * adopted last. */
static int prepare_keys(const struct undo_log *log)
{
    for (const struct change *change = log->changes; change < log->changes + log->count; change++) {
        if (!renew_note(change))
            return 0;
        if (!change->added || !is_actors(owner_number(change->owner)))
            continue;
        const struct shape *shape = shape_gaining_key(log, change);
        /* After a change of class, the whole actor is adopted anew, with all its keys. */
        if (shape && !log->has_new_class && !count_new_key(shape, change->owner, change->key))
            return 0;
    }
    return 1;
}

/* Return the union of the flags of a shape's parts. */
static unsigned int flags_inside(const struct shape *shape)
{
    unsigned int flags = 0;
    for (Py_ssize_t at = 0; at < shape->count; at++)
        flags |= shape->parts[at].shape->flags;
    return flags;
}

int commit_graphs(struct transaction *self)
{
    struct undo_log *log = &self->log;
    int has_new_class = log->has_new_class, gives_serials = log->gives_serials && log->undeclared_dict;
    adoption.is_commit = 1;
    adoption.undeclared_location = gives_serials ? log->undeclared_dict->parts[0].shape : NULL;
    /* First adopt what the command has written. */
    int done = prepare_keys(log);
    done = commit_changes(log) && done;
    /* Then adopt a whole actor if it was a tree, which has no owner number, or if an object has changed its class. */
    copies_constants = 1; /* this makes adopt_value.c copy frozen records too */
    for (size_t at = 0; done && at < live.count; at++) {
        PyObject *instance = live.instances[at];
        const struct shape *shape = class_shape(log, Py_TYPE(instance));
        adoption.former_owner = owner_number(instance);
        int was_tree = !adoption.former_owner;
        if (has_new_class || was_tree)
            done = adopt_as_graph(shape, instance, new_owner());
        if (done && has_new_class)
            done = adopt_new_keys();
        if (!(flags_inside(shape) & (IS_MUTABLE | NEEDS_OWNER))) /* it could never be more than a tree */
            forget_object(instance);
        adoption.former_owner = 0;
    }
    /* Finally give serials (serials.c) to the new objects, and to all objects of an actor that has none yet. */
    done = end_adoption(done);
    done = number_arrivals(done, live.instances, live.count);
    copies_constants = 0;
    for (size_t at = 0; done && gives_serials && at < live.count; at++)
        done = begin_serials(class_shape(log, Py_TYPE(live.instances[at])), live.instances[at]);
    return done;
}

/* New actors */

/* Return whether a new actor may hold a mutable record. If it holds none, it needs no search for shared objects. */
static int has_records(const struct shape *shape, PyObject *instance)
{
    for (const struct part *field = shape->parts; field < shape->parts + shape->count; field++) {
        PyObject *value = get_field(instance, field);
        if (!value || kind_of(value)) /* unset, or a scalar */
            continue;
        if (!(field->shape->flags & IS_MUTABLE) || !(field->shape->flags & HAS_RECORDS))
            continue;
        int is_empty_container = is_mutable_container(value) && PyObject_Size(value) == 0;
        if (!is_empty_container)
            return 1;
    }
    return 0;
}

int begins_as_graph(const struct shape *shape, PyObject *instance)
{
    if (shape->flags & NEEDS_OWNER)
        return 1;
    return has_records(shape, instance) ? needs_graph_format(shape, instance) : 0;
}

/* Unset the fields whose values cannot be stored. Return a list with one item for each field: a 1-tuple with the
 * removed value, or None. */
static PyObject *take_out_wrong_values(const struct shape *shape, PyObject *instance)
{
    PyObject *new_values = PyList_New(0);
    for (const struct part *field = shape->parts; new_values && field < shape->parts + shape->count; field++) {
        struct graph_check graph = {0};
        struct check check = {.is_whole = 1, .is_new = 1, .graph = &graph};
        PyObject *value = get_field(instance, field);
        int is_valid = !value || check_value(&check, field->shape, value, 0);
        free_objects(&graph.seen);
        PyObject *new_item = NULL;
        if (is_valid)
            new_item = Py_NewRef(Py_None);
        else if (ignore_wrong_value())
            new_item = PyTuple_Pack(1, value);
        append_or_clear(&new_values, new_item);
        if (new_values && !is_valid && !set_field(instance, field, NULL))
            Py_CLEAR(new_values);
    }
    return new_values;
}

/* Make an actor a graph, outside of a commit. A field may still have a *wrong* value, which does not fit its type or
 * cannot be stored. The wrong values are taken out during the adoption, and put back afterwards. They get no owner
 * number, so the commit still checks them if the handler has not replaced them. */
int adopt_whole(const struct shape *shape, PyObject *instance)
{
    PyObject *new_wrong = take_out_wrong_values(shape, instance);
    if (!new_wrong)
        return 0;
    PyObject *new_actors = Py_BuildValue("[(OOO)]", Py_TYPE(instance), shape, instance);
    int done = new_actors && check_conflicts(new_actors);
    Py_XDECREF(new_actors);
    done = end_adoption(done && adopt_as_graph(shape, instance, new_owner()));
    for (Py_ssize_t at = 0; at < shape->count; at++) {
        PyObject *wrong = PyList_GET_ITEM(new_wrong, at);
        if (wrong != Py_None)
            done &= set_field(instance, &shape->parts[at], Py_NewRef(PyTuple_GET_ITEM(wrong, 0)));
    }
    Py_DECREF(new_wrong);
    return done;
}
