/* Creates and deletes actors within a transaction.
 *
 * An actor is created when a message first reaches its key. It enters its Table at once, so that later calls of the
 * same command find it. The Table, the count of actors and the indexes all log their writes, so a rollback removes
 * the actor again, and brings back a deleted one.
 *
 * Every actor is created here. The context (transaction_context.py) is called wherever a creation may be refused, or
 * has to be recorded. It also defines `delete`, of which this file has only the common case.
 *
 * `create_actor` takes these steps in order:
 * 1. If the creation might be refused, it asks the context, which raises the refusal.
 * 2. It makes the instance, and *adopts* its default values, so that writes to them are tracked.
 * 3. It adds the actor to its Table and to the count, records who has created it, and adds it to the indexes.
 * 4. It checks the types of the default values.
 * 5. In a query, or after a deletion, it marks the creation in the undo log for lost_writes.c.
 *
 * A `struct actors` describes one actor type, and a *shape* the declared types of a class. The *target* of a command
 * is the actor to which it is addressed. Creations are recorded with their callers for the quotas of web servers
 * (recording/creation_log.py).
 */
#include "plain.h"
#include "tracked.h"

enum { UUID_BYTES = 16 };
enum { ACTOR, CALLER, CHECK_CREATION, NOTE_CREATION, SESSIONS, SESSION_TABLE, CREATIONS, TARGETS, APPEND, NAMES };
static PyObject *names[NAMES];

static int64_t count_actors(const struct transaction *self) { return read_counter(self->lifetimes.state, self->lifetimes.count_at); }

static int add_to_count(struct transaction *self, int added)
{
    return write_counter(&self->log, self->lifetimes.state, self->lifetimes.count_at, count_actors(self) + added);
}

static PyObject *find_actor(const struct actors *actors, PyObject *key)
{
    return table_object(actors->instances, (uint8_t *)PyBytes_AsString(key), (uint32_t)Py_SIZE(key));
}

/* Creation */

/* Adopt a new actor's default values. Meanwhile, `creation` tells conversion.py which class is being created. */
static int adopt_defaults(struct transaction *self, const struct actors *actors, PyObject *shape, PyObject *instance)
{
    if (PyObject_SetAttr(self->lifetimes.creation, names[ACTOR], actors->class) < 0)
        return 0;
    PyObject *new_none = shape_adopt(shape, instance);
    /* The attribute has to be reset even after an exception, which is set aside meanwhile. */
    PyObject *new_type, *new_error, *new_traceback;
    PyErr_Fetch(&new_type, &new_error, &new_traceback);
    int done = PyObject_SetAttr(self->lifetimes.creation, names[ACTOR], Py_None) == 0 && new_none;
    if (new_type)
        PyErr_Restore(new_type, new_error, new_traceback);
    Py_XDECREF(new_none);
    return done;
}

/* Record who has created an actor. The first actor of a transaction is its message's target, which `note_new_target`
 * records after the commit. */
static int note_creation(struct transaction *self, const struct actors *actors, PyObject *key)
{
    int is_target = self->touched.count == 0;
    if (is_target)
        self->has_new_target = 1;
    PyObject *new_caller = is_target ? Py_NewRef(Py_None) : PyObject_GetAttr(self->context, names[CALLER]);
    if (!new_caller)
        return 0;
    /* Even without a caller, the context has to hear of an actor that can post to another cluster, or whose depth has to
     * be watched. */
    int needs_context = new_caller != Py_None || actors->posts || actors->is_inspected;
    int done = !needs_context || tell_context(self, names[NOTE_CREATION], actors->actor, key, new_caller);
    Py_DECREF(new_caller);
    return done;
}

/* Return a new reference to `object.first.second`, where both are indexes into `names`. */
static PyObject *nested_attribute(PyObject *object, int first, int second)
{
    PyObject *new_first = PyObject_GetAttr(object, names[first]);
    PyObject *new_second = new_first ? PyObject_GetAttr(new_first, names[second]) : NULL;
    Py_XDECREF(new_first);
    return new_second;
}

/* Return a new reference to what `Context.caller` would give. That property is only called for a command that no
 * client has sent. */
static PyObject *running_caller(const struct transaction *self)
{
    /* The context's *cause* says where the running command comes from:
     * - a str is the caller that a client has named (named_callers.c), where "" means nobody;
     * - None stands for an ordinary command of a session, whose caller the table of sessions has;
     * - anything else is left to Python. */
    PyObject *cause = *context_slot(self, self->timers.cause_at);
    if (PyUnicode_CheckExact(cause))
        return Py_NewRef(PyUnicode_GetLength(cause) ? cause : Py_None);
    if (cause != Py_None)
        return PyObject_GetAttr(self->context, names[CALLER]);
    PyObject *new_table = nested_attribute(self->lifetimes.state, SESSIONS, SESSION_TABLE);
    PyObject *new_caller = new_table ? PyObject_GetAttr(new_table, names[CALLER]) : NULL;
    Py_XDECREF(new_table);
    return new_caller;
}

/* Record in the context's log of creations that this caller's command has created its target. */
static int append_target(const struct transaction *self, PyObject *caller)
{
    const uint64_t *position = self->timers.position.buf;
    unsigned long long ordinal = position[1], message_id = position[2];
    PyObject *new_target = Py_BuildValue("((OK)OK)", *context_slot(self, self->timers.index_at), ordinal, caller, message_id);
    PyObject *new_targets = new_target ? nested_attribute(self->context, CREATIONS, TARGETS) : NULL;
    PyObject *new_none = new_targets ? PyObject_CallMethodObjArgs(new_targets, names[APPEND], new_target, NULL) : NULL;
    Py_XDECREF(new_target);
    Py_XDECREF(new_targets);
    Py_XDECREF(new_none);
    return new_none != NULL;
}

int note_new_target(const struct transaction *self)
{
    PyObject *new_caller = running_caller(self);
    int done = new_caller && (new_caller == Py_None || append_target(self, new_caller));
    Py_XDECREF(new_caller);
    return done;
}

/* Make the commit check all fields of a new actor, by writing each again. This is for an actor with a wrong or
 * missing default, which the handler may still replace. The valid fields are written too, because the number of a
 * command's changes is replicated state. */
static int recheck_fields(const struct actors *actors, PyObject *instance)
{
    PyObject *new_placeholder = PyType_GenericAlloc(&PyBaseObject_Type, 0);
    int done = new_placeholder != NULL;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(actors->field_names); at++) {
        PyObject *name = PyTuple_GetItem(actors->field_names, at);
        PyObject *new_value = PyObject_GetAttr(instance, name);
        /* Writing the identical object is not logged, so the placeholder goes in between. */
        done = new_value && PyObject_GenericSetAttr(instance, name, new_placeholder) == 0 &&
               PyObject_GenericSetAttr(instance, name, new_value) == 0;
        Py_XDECREF(new_value);
    }
    Py_XDECREF(new_placeholder);
    return done;
}

/* Check the types of a new actor's default values. A wrong one is no error yet: it is checked again at the commit. */
static int check_defaults(const struct actors *actors, const struct shape *shape, PyObject *instance)
{
    struct check check = {.validates = 1, .is_whole = 1, .is_new = 1};
    if (check_root(&check, shape, instance))
        return 1;
    if (!PyErr_ExceptionMatches(PyExc_TypeError))
        return 0;
    PyErr_Clear();
    return recheck_fields(actors, instance);
}

/* Return whether a key that is stored as JSON may fail to decode. */
static int may_be_malformed(const struct actors *actors, PyObject *key)
{
    if (!actors->has_text_keys)
        return 0;
    PyObject *new_tuple = decode_tuple_key(actors, key);
    Py_XDECREF(new_tuple);
    return !new_tuple;
}

static int is_ascii(PyObject *key)
{
    const uint8_t *bytes = (uint8_t *)PyBytes_AsString(key);
    for (Py_ssize_t at = 0; at < Py_SIZE(key); at++)
        if (bytes[at] >= 0x80)
            return 0;
    return 1;
}

int can_surely_create(const struct transaction *self, const struct actors *actors, PyObject *key)
{
    if (count_actors(self) >= self->lifetimes.actors_max || PyDict_Size(self->quarantined) || Py_SIZE(key) > self->key_bytes_max)
        return 0;
    /* The rest checks cheaply that the key's bytes are valid for its type. */
    if (actors->has_text_keys)
        return !may_be_malformed(actors, key);
    if (actors->key_type == &PyUnicode_Type)
        return is_ascii(key);
    if (actors->key_type == &PyLong_Type)
        return Py_SIZE(key) == sizeof(int64_t);
    return actors->key_type == &PyBytes_Type || Py_SIZE(key) == UUID_BYTES;
}

int create_actor(struct transaction *self, const struct actors *actors, PyObject *key)
{
    int may_be_refused = count_actors(self) >= self->lifetimes.actors_max || may_be_malformed(actors, key) ||
                         PyDict_Size(self->quarantined) || find_actor(actors, key);
    if (may_be_refused && !tell_context(self, names[CHECK_CREATION], actors->actor, key, NULL))
        return 0;
    size_t first_change = self->log.count;
    struct shape *shape = class_shape(&self->log, (PyTypeObject *)actors->class);
    PyObject *new_instance = call_in_mode(self->command_times->mode, actors->create, NULL, 0, NULL);
    int done = new_instance && adopt_defaults(self, actors, (PyObject *)shape, new_instance);
    done = done && PyObject_SetItem(actors->instances, key, new_instance) == 0 && add_to_count(self, 1);
    done = done && note_creation(self, actors, key);
    if (done && Py_SIZE(actors->indexes)) {
        if (!((struct keyed_actor *)new_instance)->key)
            ((struct keyed_actor *)new_instance)->key = Py_NewRef(key);
        done = index_actor(self, new_instance, 1);
    }
    done = done && check_defaults(actors, shape, new_instance);
    /* `fails_lost_calls` is false under the older cluster versions that do not look for lost writes. */
    if (done && self->fails_lost_calls && (self->is_read_only || self->has_deleted))
        done = mark_lifetime(self, &actor_created, new_instance, first_change);
    Py_XDECREF(new_instance);
    return done;
}

PyObject *create_from_python(PyObject *module, PyObject *arguments)
{
    (void)module;
    struct transaction *self = active_transaction();
    PyObject *class, *key;
    if (!self || !PyArg_ParseTuple(arguments, "OS", &class, &key))
        return NULL;
    const struct actors *actors = actors_for(self, class);
    if (!actors)
        return PyErr_Format(PyExc_TypeError, "it takes an actor class of the app");
    return create_actor(self, actors, key) ? Py_NewRef(Py_None) : NULL;
}

/* Deletion */

/* Return whether the running command may have started an effect. The context keeps the (index, ordinal) of the last
 * command that did. */
static int may_have_started_effect(const struct transaction *self)
{
    PyObject *last_start = *context_slot(self, self->lifetimes.starts_position_at);
    const uint64_t *position = self->timers.position.buf;
    int64_t running_ordinal = (int64_t)position[1];
    if (PyLong_AsLongLong(PyTuple_GetItem(last_start, 1)) != running_ordinal)
        return 0;
    PyObject *running_index = *context_slot(self, self->timers.index_at);
    return PyObject_RichCompareBool(PyTuple_GetItem(last_start, 0), running_index, Py_EQ) != 0;
}

/* Return whether the running actor may have a pending effect, in which case Python decides whether it may be
 * deleted. */
static int may_have_effects(const struct transaction *self, PyObject *key)
{
    if (!self->fails_lost_calls || !PyObject_Size(self->effects.by_key))
        return 0;
    return may_have_effect((struct timer_table *)self->timers.by_id, PyLong_AsLong(self->current->id), key);
}

/* Implement `Context.delete`. Python gets a call with arguments, a call in strict mode (`is_watched`), and the deletion
 * of an actor that may have effects or is gone already. */
PyObject *delete_actor(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords)
{
    struct transaction *self = count || keywords ? NULL : ready_for_output(context);
    PyObject *key = self ? *context_slot(self, self->key_at) : NULL;
    int is_common = self && !self->is_watched && !may_have_started_effect(self) && !may_have_effects(self, key);
    PyObject *instance = is_common ? find_actor(self->current, key) : NULL;
    if (!instance)
        return call_context_method(context, "_delete", arguments, count, keywords);
    const struct actors *actors = self->current;
    size_t first_change = self->log.count;
    /* This output has the commit end the actor's timers and the like (lifetimes.py). It is (actor type, key, begins). */
    int done = add_output(self, &self->lifetimes.lifetime, (PyObject *[]){Py_NewRef(actors->id), Py_NewRef(key), Py_NewRef(Py_False)});
    if (done && Py_SIZE(actors->indexes))
        done = index_actor(self, instance, 0); /* 0: take it out of the indexes */
    done = done && PyObject_DelItem(actors->instances, key) == 0 && add_to_count(self, -1);
    if (done && self->fails_lost_calls)
        done = mark_lifetime(self, &actor_deleted, instance, first_change); /* the log keeps the instance alive */
    return done ? Py_NewRef(Py_None) : NULL;
}

int read_lifetime_calls(struct lifetime_calls *self, PyObject *described, PyTypeObject *context_type)
{
    static const char *strings[NAMES] = {"actor", "caller",     "_check_creation", "_note_creation", "sessions",
                                         "table", "_creations", "targets",         "append"};
    static char *parameters[] = {"state", "creation", "unset", "lifetime", "actors_max", NULL};
    for (int at = 0; at < NAMES; at++)
        if (!names[at] && !(names[at] = PyUnicode_InternFromString(strings[at])))
            return 0;
    return parse_named(described, "OOOO!n", parameters, &self->state, &self->creation, &unset_value, &PyType_Type,
                       &self->lifetime.type, &self->actors_max) &&
           find_output_fields(&self->lifetime, (const char *[]){"actor_type", "key", "begins", NULL}) &&
           (self->count_at = slot_offset(Py_TYPE(self->state), "actors_count")) &&
           (self->starts_position_at = slot_offset(PyType_GetSlot(context_type, Py_tp_base), "_starts_position"));
}
