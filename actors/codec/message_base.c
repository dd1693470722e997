/* Implements the base of all message classes, which makes building a message cheap.
 *
 *     return Balance(self.cents)
 *
 * Calling attrs' `__init__` for each reply and event would cost about 8% of a transfer. So when a class is called
 * with all its fields by position, C allocates the instance and fills its slots directly. Any other call, such as
 * one with keywords or defaults, goes to the method that attrs has written, under the name `__attrs_init__`.
 * message.py says which classes are made in this way.
 *
 * Most messages live for one command. So each class keeps two emptied instances, its *spares*, for reuse: a send
 * needs one for the sender and one for the receiver. Invariant: an instance becomes a spare only if nothing else
 * refers to it.
 *
 * The file has two types. `Message` is the base of all message classes, and `set_by_position` registers one of those
 * for construction in C. `Arguments` is the base of the messages that also remember which arguments their caller has
 * omitted, so that a client can mark those (default_marks.c).
 */
#include "message_base.h"

enum { RECENT_CLASSES = 509 };

/* Maps each message class to the address of its `struct message_class`. The dict keeps the classes alive until they
 * are forgotten, so that no other class can get the address of one in `recent_classes`, which is a cache. */
static PyObject *classes;
static struct message_class *recent_classes[RECENT_CLASSES];
static newfunc object_new;       /* `object.__new__` */
static PyObject *argument_names; /* the name of the class attribute that lists a message's arguments */

/* Return the struct of a class, or NULL without an exception if C does not construct it. */
static inline struct message_class *find_class(PyTypeObject *type)
{
    struct message_class **recent = &recent_classes[(uintptr_t)type % RECENT_CLASSES];
    if (*recent && (*recent)->type == type)
        return *recent;
    PyObject *address = classes ? PyDict_GetItem(classes, (PyObject *)type) : NULL;
    if (!address)
        return NULL;
    *recent = PyLong_AsVoidPtr(address);
    return *recent;
}

struct message_class *message_class_of(PyTypeObject *type) { return find_class(type); }

void release_message(PyObject *message)
{
    struct message_class *class = Py_REFCNT(message) == 1 ? find_class(Py_TYPE(message)) : NULL;
    if (class)
        keep_spare(class, message);
    else
        Py_DECREF(message);
}

/* Record which arguments the constructor of a command or a query was not given. `keywords` is the dict of its keyword
 * arguments, or NULL. Returns 0, or -1 with an exception. */
static int note_omissions(PyObject *self, PyObject *arguments, PyObject *keywords)
{
    PyObject *new_names = PyObject_GetAttr(self, argument_names);
    Py_ssize_t count = new_names ? PyTuple_Size(new_names) : -1;
    uint64_t omitted = 0;
    for (Py_ssize_t at = PyTuple_Size(arguments); at < count && at < OMITTED_MAX; at++)
        if (!keywords || !PyDict_GetItem(keywords, PyTuple_GetItem(new_names, at)))
            omitted |= (uint64_t)1 << at;
    ((struct arguments *)self)->omitted = omitted;
    Py_XDECREF(new_names);
    return count < 0 ? -1 : 0;
}

static int init_by_attrs(PyObject *self, PyObject *arguments, PyObject *keywords)
{
    PyObject *new_init = PyObject_GetAttrString(self, "__attrs_init__");
    if (!new_init && PyErr_ExceptionMatches(PyExc_AttributeError))
        PyErr_Format(PyExc_TypeError, "%R is no message yet: put @message(id=...) above its class", Py_TYPE(self));
    PyObject *new_none = new_init ? PyObject_Call(new_init, arguments, keywords) : NULL;
    Py_XDECREF(new_none);
    Py_XDECREF(new_init);
    if (!new_none)
        return -1;
    return PyObject_TypeCheck(self, arguments_type) ? note_omissions(self, arguments, keywords) : 0;
}

/* The `__init__` of every message class. */
static int message_init(PyObject *self, PyObject *arguments, PyObject *keywords)
{
    const struct message_class *class = find_class(Py_TYPE(self));
    if (keywords || !class || (size_t)PyTuple_Size(arguments) != class->count)
        return init_by_attrs(self, arguments, keywords);
    for (size_t at = 0; at < class->count; at++) {
        PyObject **slot = message_field(self, class, at), *before = *slot;
        *slot = Py_NewRef(PyTuple_GetItem(arguments, (Py_ssize_t)at));
        Py_XDECREF(before); /* the slot has a value if `__init__` is called a second time */
    }
    if (class->notes_omissions)
        ((struct arguments *)self)->omitted = 0;
    return 0;
}

/* Call a class in the usual way: `__new__`, and then `__init__`. */
static PyObject *call_as_type(PyObject *type, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    PyObject *new_named, *new_arguments = pack_arguments(NULL, arguments, count, names, &new_named);
    ternaryfunc call = (ternaryfunc)PyType_GetSlot(&PyType_Type, Py_tp_call);
    PyObject *new_message = new_arguments ? call(type, new_arguments, new_named) : NULL;
    Py_XDECREF(new_arguments);
    Py_XDECREF(new_named);
    return new_message;
}

/* The vectorcall slot of a message class. It makes the instance without a tuple of arguments, unless the call is
 * unusual, or `__new__` or `__init__` has been replaced. */
static PyObject *call_class(PyObject *type, PyObject *const *arguments, size_t count, PyObject *keyword_names)
{
    const struct type_object *layout = (struct type_object *)type;
    struct message_class *class = find_class((PyTypeObject *)type);
    count &= SIZE_MAX >> 1; /* the highest bit is a flag of the vectorcall protocol */
    if (keyword_names || !class || count != class->count || layout->init != message_init || layout->new != object_new)
        return call_as_type(type, arguments, (Py_ssize_t)count, keyword_names);
    PyObject *new_message = empty_message(class, class->type);
    for (size_t at = 0; new_message && at < count; at++)
        *message_field(new_message, class, at) = Py_NewRef(arguments[at]);
    return new_message;
}

/* Return whether `call_class` may construct a class. One with an __init__ or __new__ of its own is called like any
 * other. */
static int has_plain_constructor(PyTypeObject *type)
{
    object_new = (newfunc)PyType_GetSlot(&PyBaseObject_Type, Py_tp_new);
    /* The first test is that the class's metaclass looks for a vectorcall slot where `call_class` is to be put. */
    return layout_of(Py_TYPE((PyObject *)type))->call_offset == offsetof(struct type_object, call) &&
           layout_of(type)->init == message_init && layout_of(type)->new == object_new;
}

/* Register a class for construction in C. The arguments are the class, and the names of its fields in the order of its
 * constructor. */
PyObject *set_by_position(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *names;
    struct message_class parsed = {0};
    if (!require_known_layouts() || !PyArg_ParseTuple(arguments, "O!O!", &PyType_Type, &parsed.type, &PyTuple_Type, &names))
        return NULL;
    parsed.count = (size_t)PyTuple_Size(names);
    if (parsed.count > CODEC_FIELDS_MAX) {
        PyErr_SetString(PyExc_ValueError, "too many fields");
        return NULL;
    }
    for (size_t at = 0; at < parsed.count; at++) {
        const char *name = PyUnicode_AsUTF8AndSize(PyTuple_GetItem(names, (Py_ssize_t)at), NULL);
        if (!name || !(parsed.offsets[at] = slot_offset(parsed.type, name)))
            return NULL;
    }
    struct message_class *class = malloc(sizeof *class);
    PyObject *new_address = class ? PyLong_FromVoidPtr(class) : PyErr_NoMemory();
    if (new_address && !classes)
        classes = PyDict_New();
    int failed = !new_address || !classes || PyDict_SetItem(classes, (PyObject *)parsed.type, new_address) < 0;
    Py_XDECREF(new_address);
    if (failed) {
        free(class);
        return NULL;
    }
    *class = parsed;
    class->notes_omissions = PyType_IsSubtype(parsed.type, arguments_type);
    if (has_plain_constructor(parsed.type)) {
        struct type_object *layout = (struct type_object *)parsed.type;
        layout->call = call_class;
        size_t base_bytes = class->notes_omissions ? sizeof(struct arguments) : sizeof(PyObject);
        /* An instance can be reused only if it has no storage besides its fields, such as a __dict__. */
        class->keeps_spares = (size_t)layout->instance_bytes == base_bytes + parsed.count * sizeof(PyObject *);
    }
    Py_RETURN_NONE;
}

static PyObject *message_classes(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    return classes ? PyDict_Keys(classes) : PyList_New(0);
}

/* Stop constructing a class in C, so that it can be freed. Its struct is never freed, since a codec may still point
 * to it. */
static PyObject *forget_message_class(PyObject *Py_UNUSED(module), PyObject *type)
{
    struct message_class *class = PyType_Check(type) ? find_class((PyTypeObject *)type) : NULL;
    if (!class)
        Py_RETURN_NONE;
    class->keeps_spares = 0;
    while (class->spares_count)
        Py_DECREF(class->spares[--class->spares_count]);
    recent_classes[(uintptr_t)type % RECENT_CLASSES] = NULL;
    return PyDict_DelItem(classes, type) < 0 ? NULL : Py_NewRef(Py_None);
}

static PyType_Slot message_slots[] = {
    {Py_tp_doc, "What every message class inherits."},
    {Py_tp_init, message_init},
    {0, NULL},
};

PyTypeObject *message_type;

/* A handler's failure may show this name, so it is part of a reply and must not change. */
PyType_Spec message_spec = {
    .name = "leftfold.actors._fold.Message",
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_BASETYPE,
    .slots = message_slots,
};

static PyObject *get_omitted_arguments(PyObject *Py_UNUSED(module), PyObject *message)
{
    return PyLong_FromUnsignedLongLong(omitted_arguments(message));
}

PyTypeObject *arguments_type;

int add_arguments_type(PyObject *module)
{
    static PyType_Slot slots[] = {{Py_tp_doc, "A message that remembers which arguments were omitted."}, {0, NULL}};
    static PyType_Spec spec = {
        .name = "leftfold.actors._native.Arguments",
        .basicsize = sizeof(struct arguments),
        .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_BASETYPE,
        .slots = slots,
    };
    static PyMethodDef functions[] = {
        {"omitted_arguments", get_omitted_arguments, METH_O, "(message): a bit for each argument that its constructor was not given."},
        {"message_classes", message_classes, METH_NOARGS, "The classes whose instances C constructs."},
        {"forget_message_class", forget_message_class, METH_O, "(class): leave its construction to attrs, so that it can be freed."},
        {NULL, NULL, 0, NULL},
    };
    argument_names = PyUnicode_InternFromString("__argument_names__");
    arguments_type = argument_names ? (PyTypeObject *)PyType_FromSpecWithBases(&spec, (PyObject *)message_type) : NULL;
    return arguments_type && PyModule_AddType(module, arguments_type) == 0 && PyModule_AddFunctions(module, functions) == 0;
}
