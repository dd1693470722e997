/* Takes and returns the *spares* of message classes: emptied instances that are kept for reuse (message_base.c).
 *
 * Every command takes and returns a spare twice, so the codecs look up their classes once and pass them in.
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

/* What C knows about a message class that it constructs. The struct is never freed, since a codec may point to it. */
struct message_class {
    PyTypeObject *type;
    PyObject *spares[SPARES_MAX]; /* instances without values */
    size_t spares_count;
    int keeps_spares, notes_omissions; /* the latter: its instances are `struct arguments` */
    size_t count, offsets[CODEC_FIELDS_MAX]; /* the number of fields, and where each is in an instance */
};

/* Return the struct of a class, or NULL without an exception if C does not construct the class. */
struct message_class *message_class_of(PyTypeObject *type);
/* Like Py_DECREF, for an object that may be a message. */
void release_message(PyObject *message);

static inline PyObject **message_field(PyObject *message, const struct message_class *class, size_t number)
{
    return (PyObject **)((char *)message + class->offsets[number]);
}

/* Return an instance whose fields are not set. `class` is the struct of `type`, or NULL. */
static inline PyObject *empty_message(struct message_class *class, PyTypeObject *type)
{
    return class && class->spares_count ? class->spares[--class->spares_count] : PyType_GenericAlloc(type, 0);
}

/* Empty an instance and keep it as a spare, or free it. The caller gives up its reference, which must be the only
 * one. */
static inline void keep_spare(struct message_class *class, PyObject *message)
{
    if (class->keeps_spares && !((struct type_object *)class->type)->finalize) {
        for (size_t at = 0; at < class->count; at++)
            Py_CLEAR(*message_field(message, class, at));
        /* If the message is still recorded as a part of an actor's state, drop that record, as freeing the message
         * would. */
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

/* Do what `release_message` does, but faster if the object is of this codec's class. The codec may be NULL. */
static inline void release_message_of(const struct message_codec *codec, PyObject *message)
{
    if (codec && codec->class && Py_TYPE(message) == codec->type && Py_REFCNT(message) == 1)
        keep_spare(codec->class, message);
    else
        release_message(message);
}
