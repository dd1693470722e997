/* A method of a plain actor (a subclass of `Actor`), which has two roles.
 *
 * With an actor as its first argument, as in `account.deposit(5)`, it is a call. The function then runs with that
 * actor's context, and under a savepoint, so that its changes are undone if it raises. With any other arguments, as
 * in `Account.deposit(5)`, it builds the message that stands for such a call.
 *
 * An `unpacking` is the way back: it takes such a message, and calls the function with the message's fields. If the
 * function returns a plain value, that is put into a *box*, a message with the one field `value`.
 */
#include "plain.h"

#include <structmember.h>

enum { ARGUMENTS_MAX = 64, LINES_NOTED_MAX = 1000 };

/* An instance of `_native.Method`. */
struct method {
    PyObject_HEAD
    PyObject *(*call)(PyObject *, PyObject *const *, size_t, PyObject *);
    PyObject *function;
    PyObject *message;    /* the class of its messages */
    PyObject *bind;       /* `types.MethodType`, which binds it to an actor */
    PyObject *attributes; /* its __dict__ */
    int is_query;
    int lines_noted; /* for how many messages `build_message` has found the line */
};

/* Raise, and return 0, if the actor has been removed from the state: a command on it would succeed, and its writes
 * would be lost. An actor that has deleted itself may still finish its running command. */
static int check_in_state(struct transaction *transaction, struct actors *actors, PyObject *instance)
{
    /* Only a deletion or a rollback removes an actor, and after a deletion the table `keeps_positions`. */
    if (!items_of(actors->instances)->keeps_positions && !transaction->has_rolled_back)
        return 1;
    PyObject *key = ((struct keyed_actor *)instance)->key;
    if (table_object(actors->instances, (uint8_t *)PyBytes_AsString(key), (uint32_t)Py_SIZE(key)) == instance ||
        is_running_actor(transaction, actors, key))
        return 1;
    Py_XDECREF(PyObject_CallMethod(transaction->context, "_is_gone", "OO", actors->actor, key));
    return 0;
}

/* Build the method's message. A handler that builds a message and never sends it gets an error, which names the line
 * that built it. Finding that line is slow, so it is done only for a method's first LINES_NOTED_MAX messages. In a
 * migration it is always done, because the text of that error is replicated. */
static PyObject *build_message(struct method *self, PyObject *const *arguments, size_t count, PyObject *names)
{
    PyObject *new_message = PyObject_Vectorcall(self->message, arguments, count, names);
    struct transaction *transaction = new_message && active_log ? active_transaction() : NULL;
    if (transaction && transaction->fails_lost_calls) {
        int is_among_first = self->lines_noted != LINES_NOTED_MAX;
        if (is_among_first)
            self->lines_noted++;
        transaction->has_just_called = 0;
        int notes_line = is_among_first || transaction->timers.is_witnessed; /* a migration is witnessed */
        note_built(transaction, new_message, notes_line);
    }
    return new_message;
}

/* Call the method if the first argument is an actor, and otherwise build its message.
 *
 * A call within a transaction first passes three checks: a command's actor must still be in the state, a method that
 * creates its actor must not get an existing one, and a nested query may have to pass its guard. The *route* describes
 * the method to the transaction.
 *
 * `has_just_called` notes that a command has returned None. That reveals a call that was passed where its message was
 * meant, as in `for_each(..., then=self.finish())`. */
static PyObject *call_method(PyObject *object, PyObject *const *arguments, size_t flagged_count, PyObject *names)
{
    struct method *self = (struct method *)object;
    /* The top bit is PY_VECTORCALL_ARGUMENTS_OFFSET. Below, `kind_of` quickly rules out an int, a str and the like. */
    size_t count = flagged_count & (SIZE_MAX >> 1);
    if (!count || kind_of(arguments[0]) || !PyObject_TypeCheck(arguments[0], actor_base_type))
        return build_message(self, arguments, count, names);
    struct transaction *transaction = active_log ? active_transaction() : NULL;
    struct actors *actors = transaction ? actors_of(transaction, arguments[0]) : NULL;
    if (!actors) /* a standalone object, in a unit test for example */
        return PyObject_Vectorcall(self->function, arguments, count, names);
    if (!self->is_query && !check_in_state(transaction, actors, arguments[0]))
        return NULL;
    const struct route *route = route_for(transaction, self->message); /* there is none for a base class */
    PyObject *key = key_of_actor(transaction, arguments[0]);
    if (route && route->creates && !is_running_actor(transaction, actors, key)) /* through `self`, it is a regular method */
        return PyObject_CallMethod(transaction->context, "_exists_already", "OO", actors->actor, key);
    int is_checked = route && route->actors == actors && is_guard_checked(transaction, route);
    if (is_checked && !check_nested_query(transaction, route, key, self->message))
        return NULL;
    struct savepoint savepoint;
    if (!begin_call(transaction, &savepoint, actors, key, self->is_query))
        return NULL;
    PyObject *new_reply = route ? call_handler(transaction->times, route->row, self->function, arguments, count, names)
                                : PyObject_Vectorcall(self->function, arguments, count, names);
    transaction->has_just_called |= new_reply == Py_None && !self->is_query;
    return end_call(transaction, &savepoint, new_reply, self->is_query);
}

static PyObject *method_get(PyObject *self, PyObject *instance, PyObject *class)
{
    (void)class;
    return instance && instance != Py_None ? PyObject_CallFunctionObjArgs(((struct method *)self)->bind, self, instance, NULL)
                                           : Py_NewRef(self);
}

static PyObject *method_new(PyTypeObject *type, PyObject *arguments, PyObject *names)
{
    (void)names;
    PyObject *function, *message, *bind;
    int is_query;
    if (!PyArg_ParseTuple(arguments, "OOpO", &function, &message, &is_query, &bind))
        return NULL;
    struct method *self = new_instance(type);
    if (self) {
        self->call = call_method;
        self->function = Py_NewRef(function);
        self->message = Py_NewRef(message);
        self->bind = Py_NewRef(bind);
        self->is_query = is_query;
    }
    return (PyObject *)self;
}

static PyObject *method_repr(PyObject *self) { return PyType_GetQualName((PyTypeObject *)((struct method *)self)->message); }

/* Methods have no `tp_clear`, since every cycle through one also passes through a function or a class. */
static int method_traverse(PyObject *object, visitproc visit, void *arg)
{
    struct method *self = (struct method *)object;
    Py_VISIT(Py_TYPE(object));
    Py_VISIT(self->function);
    Py_VISIT(self->message);
    Py_VISIT(self->attributes);
    return 0;
}

static void method_end(PyObject *object)
{
    struct method *self = (struct method *)object;
    PyObject_GC_UnTrack(object);
    Py_XDECREF(self->function);
    Py_XDECREF(self->message);
    Py_XDECREF(self->bind);
    Py_XDECREF(self->attributes);
    end_instance(object);
}

static PyMemberDef members[] = {
    {"function", T_OBJECT, offsetof(struct method, function), READONLY, "The function as it was written."},
    {"message", T_OBJECT, offsetof(struct method, message), READONLY, "The class of its messages."},
    {"__vectorcalloffset__", T_PYSSIZET, offsetof(struct method, call), READONLY, NULL},
    {"__dictoffset__", T_PYSSIZET, offsetof(struct method, attributes), READONLY, NULL},
    {NULL, 0, 0, 0, NULL},
};

static PyGetSetDef attributes[] = {{"__dict__", PyObject_GenericGetDict, NULL, NULL, NULL}, {NULL, NULL, NULL, NULL, NULL}};

static PyType_Slot parts[] = {
    {Py_tp_doc, "(function, message class, is_query, types.MethodType): a method of a plain actor."},
    {Py_tp_new, method_new},
    {Py_tp_dealloc, method_end},
    {Py_tp_traverse, method_traverse},
    {Py_tp_call, PyVectorcall_Call},
    {Py_tp_descr_get, method_get},
    {Py_tp_repr, method_repr},
    {Py_tp_members, members},
    {Py_tp_getset, attributes},
    {0, NULL},
};

PyTypeObject *method_type;
PyType_Spec method_spec = {
    .name = "leftfold.actors._native.Method",
    .basicsize = sizeof(struct method),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_GC | Py_TPFLAGS_IMMUTABLETYPE | Py_TPFLAGS_METHOD_DESCRIPTOR | Py_TPFLAGS_HAVE_VECTORCALL,
    .slots = parts,
};

/* From a message to a call */

/* An instance of `_native.Unpacking`, which is the handler for one method's messages. */
struct unpacking {
    PyObject_HEAD
    PyObject *(*call)(PyObject *, PyObject *const *, size_t, PyObject *);
    PyObject *owned;                           /* the arguments of `new_unpacking`, which keep everything below alive */
    PyObject *function, *keywords, *box_reply; /* keywords: the names of the last arguments, or NULL */
    PyTypeObject *message, *box;               /* box: the class whose one field carries the reply, or NULL */
    struct message_class *box_class;
    size_t box_offset;                    /* where a box stores its one field */
    size_t count, offsets[ARGUMENTS_MAX]; /* how many fields the message has, and where it stores each */
    unsigned int holds;           /* the replies that need no check, as bits that `kind_of` returns */
    const struct shape *declared; /* of the box's field; NULL if only `box_reply` can check it */
    int takes_actor, takes_context;
};

/* Call the method with a message's fields as its arguments, and box its reply. `passed` is (actor, message,
 * context).
 *
 * A reply that is plainly of the declared type is boxed here. Any other goes to `box_reply`, which checks it in Python. */
PyObject *call_unpacked(PyObject *self, PyObject *const *passed, size_t flagged_count, PyObject *names)
{
    const struct unpacking *unpacking = (struct unpacking *)self;
    if ((flagged_count & (SIZE_MAX >> 1)) != 3 || names || Py_TYPE(passed[1]) != unpacking->message)
        return PyErr_Format(PyExc_TypeError, "it takes an actor, its message and a context");
    PyObject *arguments[ARGUMENTS_MAX + 1];
    size_t total = 0;
    if (unpacking->takes_actor)
        arguments[total++] = passed[0];
    else if (unpacking->takes_context)
        arguments[total++] = passed[2];
    for (size_t at = 0; at < unpacking->count; at++) {
        PyObject *field = *(PyObject **)((char *)passed[1] + unpacking->offsets[at]);
        if (!field)
            return PyErr_Format(PyExc_TypeError, "the message lacks a field");
        arguments[total++] = field;
    }
    size_t positional_count = total - (unpacking->keywords ? (size_t)Py_SIZE(unpacking->keywords) : 0);
    PyObject *new_reply = PyObject_Vectorcall(unpacking->function, arguments, positional_count, unpacking->keywords);
    if (!new_reply || !unpacking->box)
        return new_reply;
    int is_plain = kind_of(new_reply) & unpacking->holds;
    if (!is_plain && unpacking->declared)
        is_plain = fits_exactly(unpacking->declared, new_reply);
    if (!is_plain && PyErr_Occurred()) {
        Py_DECREF(new_reply);
        return NULL;
    }
    PyObject *new_box = is_plain ? empty_message(unpacking->box_class, unpacking->box)
                                 : PyObject_Vectorcall(unpacking->box_reply, &new_reply, 1, NULL);
    if (is_plain && new_box)
        *(PyObject **)((char *)new_box + unpacking->box_offset) = new_reply;
    else
        Py_DECREF(new_reply);
    return new_box;
}

static int unpacking_traverse(PyObject *object, visitproc visit, void *arg)
{
    Py_VISIT(Py_TYPE(object));
    Py_VISIT(((struct unpacking *)object)->owned);
    return 0;
}

static void unpacking_end(PyObject *object)
{
    PyObject_GC_UnTrack(object);
    Py_XDECREF(((struct unpacking *)object)->owned);
    end_instance(object);
}

static PyMemberDef unpacking_members[] = {
    {"__vectorcalloffset__", T_PYSSIZET, offsetof(struct unpacking, call), READONLY, NULL},
    {NULL, 0, 0, 0, NULL},
};

static PyType_Slot unpacking_parts[] = {
    {Py_tp_doc, "A plain method as a handler: (actor, message, context)."},
    {Py_tp_dealloc, unpacking_end},
    {Py_tp_traverse, unpacking_traverse},
    {Py_tp_call, PyVectorcall_Call},
    {Py_tp_members, unpacking_members},
    {0, NULL},
};

PyTypeObject *unpacking_type;
static PyType_Spec unpacking_spec = {
    .name = "leftfold.actors._native.Unpacking",
    .basicsize = sizeof(struct unpacking),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_GC | Py_TPFLAGS_IMMUTABLETYPE | Py_TPFLAGS_DISALLOW_INSTANTIATION | Py_TPFLAGS_HAVE_VECTORCALL,
    .slots = unpacking_parts,
};

static PyObject *new_unpacking(PyObject *module, PyObject *arguments)
{
    (void)module;
    struct unpacking unpacking = {.call = call_unpacked, .owned = arguments};
    PyObject *names, *box, *shape;
    if (!PyArg_ParseTuple(arguments, "OppO!O!O!OIOO", &unpacking.function, &unpacking.takes_actor, &unpacking.takes_context,
                          &PyType_Type, &unpacking.message, &PyTuple_Type, &names, &PyTuple_Type, &unpacking.keywords, &box,
                          &unpacking.holds, &unpacking.box_reply, &shape))
        return NULL;
    if (Py_SIZE(names) > ARGUMENTS_MAX || Py_SIZE(unpacking.keywords) > Py_SIZE(names))
        return PyErr_Format(PyExc_ValueError, "too many arguments");
    for (; unpacking.count < (size_t)Py_SIZE(names); unpacking.count++) {
        const char *name = PyUnicode_AsUTF8AndSize(PyTuple_GetItem(names, (Py_ssize_t)unpacking.count), NULL);
        size_t offset = name ? slot_offset(unpacking.message, name) : 0;
        if (!offset)
            return NULL;
        unpacking.offsets[unpacking.count] = offset;
    }
    if (!Py_SIZE(unpacking.keywords))
        unpacking.keywords = NULL;
    if (PyType_Check(box)) {
        unpacking.box = (PyTypeObject *)box;
        unpacking.box_offset = slot_offset(unpacking.box, "value");
        if (!unpacking.box_offset)
            return NULL;
        unpacking.box_class = message_class_of(unpacking.box);
    }
    if (unpacking.box && shape != Py_None) {
        if (Py_TYPE(shape) != shape_type || ((struct shape *)shape)->count != 1)
            return PyErr_Format(PyExc_TypeError, "a box needs its shape");
        unpacking.declared = ((struct shape *)shape)->parts[0].shape;
    }
    struct unpacking *self = new_instance(unpacking_type);
    if (self) {
        unpacking.ob_base = self->ob_base; /* so that the copy keeps the new object's header */
        *self = unpacking;
        Py_INCREF(self->owned);
    }
    return (PyObject *)self;
}

static PyObject *has_just_called(PyObject *module, PyObject *unused)
{
    (void)module, (void)unused;
    const struct transaction *transaction = active_transaction();
    return transaction ? PyBool_FromLong(transaction->has_just_called) : NULL;
}

int add_method_functions(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"has_just_called", has_just_called, METH_NOARGS, "Whether a method has returned None since a message was built."},
        {"unpacking", new_unpacking, METH_VARARGS,
         "(function, takes the actor, takes the context, message class, its fields, those of them that go by keyword, class "
         "of the boxed reply or None, plain replies, function that checks and boxes the others, shape of the box): the "
         "function as a handler."},
        {NULL, NULL, 0, NULL},
    };
    unpacking_type = (PyTypeObject *)PyType_FromSpec(&unpacking_spec);
    return unpacking_type && PyModule_AddFunctions(module, functions) == 0 && PyModule_AddIntMacro(module, ARGUMENTS_MAX) == 0;
}
