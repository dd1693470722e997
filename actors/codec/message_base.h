/* Takes and returns the spare instances of message classes (message_base.c).
 *
 * Every command does both twice, so its codecs look up their classes once and pass them in.
 */
#pragma once
#include "message_codec.h"
#include "owners.h"
#include "type_object.h"

enum { SPARES_MAX = 2 };

/* A command or a query that remembers which arguments its constructor was not given (default_marks.h). */
struct arguments {
    PyObject_HEAD
    uint64_t omitted; /* a bit for each name in the `__argument_names__` of its class */
};
enum { OMITTED_MAX = 64 };

extern PyTypeObject *arguments_type;
int add_arguments_type(PyObject *module);

static inline uint64_t omitted_arguments(PyObject *message)
{
    return PyObject_TypeCheck(message, arguments_type) ? ((struct arguments *)message)->omitted : 0;
}

/* It is never freed. */
struct message_class {
    PyTypeObject *type;
    PyObject *spares[SPARES_MAX]; /* instances without values */
    size_t spares_count;
    int keeps_spares, notes_omissions;
    size_t count, offsets[CODEC_FIELDS_MAX];
};

/* NULL, without an exception, if C does not construct this class. */
struct message_class *message_class_of(PyTypeObject *type);
/* Like Py_DECREF, for an object that may be a message. */
void release_message(PyObject *message);

static inline PyObject **message_field(PyObject *message, const struct message_class *class, size_t number)
{
    return (PyObject **)((char *)message + class->offsets[number]);
}

/* An instance whose fields are not set. `class` is that of the type, or NULL. */
static inline PyObject *empty_message(struct message_class *class, PyTypeObject *type)
{
    return class && class->spares_count ? class->spares[--class->spares_count] : PyType_GenericAlloc(type, 0);
}

/* Steals the only reference to an instance of the class. */
static inline void keep_spare(struct message_class *class, PyObject *message)
{
    if (class->keeps_spares && !((struct type_object *)class->type)->finalize) {
        for (size_t at = 0; at < class->count; at++)
            Py_CLEAR(*message_field(message, class, at));
        if (owner_number(message))
            forget_object(message);
        if (class->notes_omissions)
            ((struct arguments *)message)->omitted = 0;
        if (class->spares_count < SPARES_MAX) {
            class->spares[class->spares_count++] = message;
            return;
        }
    }
    Py_DECREF(message);
}

/* `release_message`, for an object that is probably of this codec's class. The codec may be NULL. */
static inline void release_message_of(const struct message_codec *codec, PyObject *message)
{
    if (codec && codec->class && Py_TYPE(message) == codec->type && Py_REFCNT(message) == 1)
        keep_spare(codec->class, message);
    else
        release_message(message);
}
