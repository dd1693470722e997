/* The base class of `Actor`. An instance stores its own key, and finds its context in the running transaction.
 *
 * A `struct actors` is the transaction's record of one actor class, with the table of its instances. To *reach* an
 * actor is to make it part of the transaction. `active_log`, the undo log, is set only while a transaction runs.
 *
 * An actor's key is stored as bytes. An object that was made by calling its class has no key, and is not in the state.
 */
#include "plain.h"

static PyObject *bound_to_name, *missing_name;

struct actors *actors_of(struct transaction *transaction, PyObject *instance)
{
    PyObject *class = (PyObject *)Py_TYPE(instance);
    if (!((struct keyed_actor *)instance)->key)
        return NULL;
    return transaction->current && transaction->current->class == class ? transaction->current : actors_for(transaction, class);
}

/* The getter of `key`, which decodes the stored bytes by the class's `__key_type__`. That is a class, or for a tuple or
 * an enum a `TextKey`, which describes how such a key is stored as text. A str, an int and most tuples are decoded in
 * C, and other keys in Python. */
static PyObject *actor_key(PyObject *self, void *unused)
{
    (void)unused;
    static PyObject *key_type_name, *decode_name, *from_bytes_name;
    PyObject *key = ((struct keyed_actor *)self)->key;
    /* Within a handler, an error's text is replicated and cannot be improved, so there are two texts. */
    if (!key && !active_log)
        return PyErr_Format(PyExc_AttributeError, "this object has no key: it was made by calling its class, or is a copy in a reply");
    if (!key)
        return PyErr_Format(PyExc_AttributeError, "this object has no key: get an actor with `at`, and not by calling its class");
    if (!key_type_name)
        key_type_name = PyUnicode_InternFromString("__key_type__");
    if (!key_type_name)
        return NULL;
    PyObject *key_type = PyObject_GetAttr(self, key_type_name);
    if (!key_type)
        return NULL;
    Py_DECREF(key_type); /* the class keeps it */
    if (key_type == (PyObject *)&PyUnicode_Type)
        return PyUnicode_DecodeUTF8(PyBytes_AsString(key), Py_SIZE(key), NULL);
    int64_t number; /* little-endian, like every machine that leftfold runs on */
    if (key_type == (PyObject *)&PyLong_Type && Py_SIZE(key) == sizeof number) {
        memcpy(&number, PyBytes_AsString(key), sizeof number);
        return PyLong_FromLongLong(number);
    }
    if (!from_bytes_name) {
        decode_name = PyUnicode_InternFromString("__decode_key__");
        if (!decode_name)
            return NULL;
        from_bytes_name = PyUnicode_InternFromString("from_bytes");
        if (!from_bytes_name)
            return NULL;
    }
    if (!PyType_Check(key_type)) { /* a TextKey */
        const struct actors *actors = active_log ? actors_of(active_transaction(), self) : NULL;
        PyObject *new_tuple = actors ? decode_tuple_key(actors, key) : NULL;
        return new_tuple ? new_tuple : PyObject_CallMethodObjArgs(key_type, from_bytes_name, key, NULL);
    }
    return PyObject_CallMethodObjArgs(self, decode_name, key_type, key, NULL);
}

static int is_same_key(PyObject *key, PyObject *other)
{
    return key == other || (PyBytes_CheckExact(other) && Py_SIZE(key) == Py_SIZE(other) &&
                            memcmp(PyBytes_AsString(key), PyBytes_AsString(other), (size_t)Py_SIZE(key)) == 0);
}

/* The getter of `context`. The running actor gets the context itself, and any other a view that is bound to it. */
static PyObject *actor_context(PyObject *self, void *unused)
{
    (void)unused;
    struct transaction *transaction = active_transaction();
    if (!transaction)
        return NULL;
    PyObject *key = key_of_actor(transaction, self);
    PyObject *running_key = *context_slot(transaction, transaction->key_at);
    struct actors *actors = actors_of(transaction, self);
    if (!actors)
        return PyErr_Format(PyExc_AttributeError, "this object has no context: get an actor with `at`, and not by calling its class");
    if (actors == transaction->current && is_same_key(key, running_key))
        return Py_NewRef(transaction->context);
    return PyObject_CallMethodObjArgs(transaction->context, bound_to_name, self, NULL);
}

/* Return the transaction's record of this actor class. If the app has no such class, have the context raise the
 * error, and return NULL. */
static struct actors *checked_actors(struct transaction *transaction, PyObject *class)
{
    if (!transaction)
        return NULL;
    if (transaction->current && transaction->current->class == class)
        return transaction->current;
    struct actors *actors = actors_for(transaction, class);
    if (!actors)
        Py_XDECREF(PyObject_CallMethod(transaction->context, "_actor_type", "O", class));
    return actors;
}

/* Add the remedy to the current exception as a note. It cannot go into the text, which is
 * replicated in a hook or an upcaster. */
static PyObject *note_remedy(void)
{
    PyObject *new_type, *new_error, *new_traceback;
    PyErr_Fetch(&new_type, &new_error, &new_traceback);
    PyErr_NormalizeException(&new_type, &new_error, &new_traceback);
    Py_XDECREF(PyObject_CallMethod(new_error, "add_note", "s",
                                   "Outside of a handler, write fold.at(Class, key) for a Folded, or client.at(Class, key)."));
    PyErr_Restore(new_type, new_error, new_traceback);
    return NULL;
}

/* Implement `Actor.at`: return the actor with this key, which joins the transaction. A key that C cannot encode is left
 * to the context. A missing actor is created, unless its class has a command that creates it. The result is then a
 * stand-in (missing_actor.py). */
static PyObject *actor_at(PyObject *class, PyObject *key)
{
    struct transaction *transaction = active_transaction();
    if (!transaction)
        return note_remedy();
    struct actors *actors = checked_actors(transaction, class);
    if (!actors)
        return NULL;
    PyObject *new_key = encode_key(transaction, actors, key);
    if (!new_key)
        new_key = PyObject_CallMethod(transaction->context, "_encode_key", "OO", actors->actor, key);
    if (!new_key)
        return NULL;
    int is_missing = actors->is_created_explicitly &&
                     !table_object(actors->instances, (uint8_t *)PyBytes_AsString(new_key), (uint32_t)Py_SIZE(new_key));
    PyObject *new_actor = is_missing ? PyObject_CallMethodObjArgs(transaction->context, missing_name, class, key, NULL)
                                     : Py_XNewRef(reach_actor(transaction, actors, new_key, NULL));
    Py_DECREF(new_key);
    return new_actor;
}

/* Call the class directly. This bypasses its metaclass, which refuses such a call in a handler. */
static PyObject *construct(PyObject *class, PyObject *arguments, PyObject *named)
{
    return ((ternaryfunc)PyType_GetSlot(&PyType_Type, Py_tp_call))(class, arguments, named);
}

static void actor_end(PyObject *self)
{
    Py_CLEAR(((struct keyed_actor *)self)->key);
    end_instance(self);
}

static PyMethodDef methods[] = {
    {"at", actor_at, METH_O | METH_CLASS, "The actor with this key; see actor_class.py."},
    {"__construct__", (PyCFunction)(void (*)(void))construct, METH_VARARGS | METH_KEYWORDS | METH_CLASS, "A new instance."},
    {NULL, NULL, 0, NULL},
};

static PyGetSetDef attributes[] = {
    {"key", actor_key, NULL, "The key of this actor.", NULL},
    {"context", actor_context, NULL, "The context of the running command, for this actor.", NULL},
    {NULL, NULL, NULL, NULL, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "The base of leftfold.Actor."},
    {Py_tp_dealloc, actor_end},
    {Py_tp_methods, methods},
    {Py_tp_getset, attributes},
    {0, NULL},
};

PyTypeObject *actor_base_type;
PyType_Spec actor_base_spec = {
    .name = "leftfold.actors._native.ActorBase",
    .basicsize = sizeof(struct keyed_actor),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_BASETYPE,
    .slots = parts,
};

/* Functions */

static PyObject *active_context(PyObject *module, PyObject *unused)
{
    (void)module, (void)unused;
    struct transaction *transaction = active_transaction();
    return transaction ? Py_NewRef(transaction->context) : NULL;
}

/* Implement `Actor.exists`. The rare cases are left to the context in Python: a base class, an unusual key, and a
 * query whose reads are recorded. */
static PyObject *actor_exists(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    (void)module;
    struct transaction *transaction = active_transaction();
    if (!transaction)
        return NULL;
    int is_common = count == 2 && *context_slot(transaction, transaction->reads_at) == Py_None;
    const struct actors *actors = is_common ? actors_for(transaction, arguments[0]) : NULL;
    PyObject *new_key = actors ? encode_key(transaction, actors, arguments[1]) : NULL;
    if (!new_key)
        return call_context_method(transaction->context, "_exists", arguments, count, NULL);
    int exists = table_object(actors->instances, (uint8_t *)PyBytes_AsString(new_key), (uint32_t)Py_SIZE(new_key)) != NULL;
    Py_DECREF(new_key);
    return PyBool_FromLong(exists);
}

static PyObject *set_key(PyObject *module, PyObject *arguments)
{
    (void)module;
    struct keyed_actor *instance;
    PyObject *key;
    if (!PyArg_ParseTuple(arguments, "O!S", actor_base_type, &instance, &key))
        return NULL;
    if (!instance->key)
        instance->key = Py_NewRef(key);
    Py_RETURN_NONE;
}

static PyObject *stored_key(PyObject *module, PyObject *instance)
{
    (void)module;
    if (!PyObject_TypeCheck(instance, actor_base_type) || !((struct keyed_actor *)instance)->key)
        return PyErr_Format(PyExc_TypeError, "it takes an actor that has a key");
    return Py_NewRef(((struct keyed_actor *)instance)->key);
}

static PyObject *reach_actors(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *class, *keys;
    struct transaction *transaction = active_transaction();
    if (!transaction || !PyArg_ParseTuple(arguments, "OO!", &class, &PyList_Type, &keys))
        return NULL;
    struct actors *actors = checked_actors(transaction, class);
    PyObject *new_instances = actors ? PyList_New(0) : NULL;
    for (Py_ssize_t at = 0, fetched = 0; new_instances && at < Py_SIZE(keys); at++) {
        if (at == fetched)
            fetched = prefetch_actors(actors, keys, at);
        PyObject *instance = reach_actor(transaction, actors, PyList_GetItem(keys, at), NULL);
        if (!instance || PyList_Append(new_instances, instance) < 0)
            Py_CLEAR(new_instances);
    }
    return new_instances;
}

/* Call a function as if it were a command of this actor, behind a savepoint. The arguments are the actor, the
 * function, and the function's own. */
static PyObject *call_as(PyObject *module, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    (void)module;
    struct transaction *transaction = active_transaction();
    if (!transaction)
        return NULL;
    struct actors *actors = NULL;
    if (count >= 2 && PyObject_TypeCheck(arguments[0], actor_base_type))
        actors = actors_of(transaction, arguments[0]);
    if (!actors)
        return PyErr_Format(PyExc_TypeError, "it takes an actor and a function");
    struct savepoint savepoint;
    if (!begin_call(transaction, &savepoint, actors, ((struct keyed_actor *)arguments[0])->key, 0))
        return NULL;
    PyObject *new_result = PyObject_Vectorcall(arguments[1], arguments + 2, (size_t)count - 2, names);
    return end_call(transaction, &savepoint, new_result, 0);
}

/* Call a guard's function as if it were a query of the actor with this class and key. Its writes are rolled back. */
static PyObject *read_as(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *class, *key, *function;
    struct transaction *transaction = active_transaction();
    if (!transaction || !PyArg_ParseTuple(arguments, "OSO", &class, &key, &function))
        return NULL;
    struct actors *actors = checked_actors(transaction, class);
    struct savepoint savepoint;
    if (!actors || !begin_call(transaction, &savepoint, actors, key, 1))
        return NULL;
    savepoint.is_guard = 1;
    return end_call(transaction, &savepoint, PyObject_CallNoArgs(function), 1);
}

static PyObject *fails_lost_calls(PyObject *module, PyObject *unused)
{
    (void)module, (void)unused;
    return PyBool_FromLong(active_log && active_transaction()->fails_lost_calls);
}

int add_actor_functions(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"active_context", active_context, METH_NOARGS, "The context of the running transaction."},
        {"fails_lost_calls", fails_lost_calls, METH_NOARGS, "Whether a transaction runs under the rule `lost_calls_fail`."},
        {"actor_exists", (PyCFunction)(void (*)(void))actor_exists, METH_FASTCALL, "(class, key): Actor.exists"},
        {"set_key", set_key, METH_VARARGS, "(actor, key as bytes): for one that no transaction has reached."},
        {"stored_key", stored_key, METH_O, "(actor): its key as bytes."},
        {"reach_actors", reach_actors, METH_VARARGS, "(class, keys as bytes): as `at` for each."},
        {"call_as", (PyCFunction)(void (*)(void))call_as, METH_FASTCALL | METH_KEYWORDS,
         "(actor, function, its arguments): call it while the context is that actor's."},
        {"read_as", read_as, METH_VARARGS, "(class, key as bytes, function): call it as a nested query of that actor."},
        {NULL, NULL, 0, NULL},
    };
    bound_to_name = PyUnicode_InternFromString("_bound_to");
    if (!bound_to_name)
        return 0;
    missing_name = PyUnicode_InternFromString("_missing");
    return missing_name && PyModule_AddFunctions(module, functions) == 0;
}
