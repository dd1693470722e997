/* Declares the C for *plain* actors, which are subclasses of `Actor` whose methods are their messages (see
 * __init__.py), and for their indexes. */
#pragma once
#include "transaction.h"

/* prefetch.c: load into the CPU cache the actors for the next few keys of a list, from the index `at` on. Returns
 * the index at which it stopped. */
Py_ssize_t prefetch_actors(const struct actors *actors, PyObject *keys, Py_ssize_t at);

/* tuple_key_decoding.c: decode a key as a new tuple. NULL without an exception means that Python has to decode it. */
PyObject *decode_tuple_key(const struct actors *actors, PyObject *key);

extern PyTypeObject *actor_base_type, *method_type, *index_type;
extern PyType_Spec actor_base_spec, method_spec, index_spec;

int add_actor_functions(PyObject *module);
int add_method_functions(PyObject *module);
int add_index_functions(PyObject *module);
int add_condition_functions(PyObject *module);
int add_reader(PyObject *module);
int add_reducers(PyObject *module);
/* With `adds`, add an actor that was just created to its indexes. Without, remove one that is about to be deleted. */
int index_actor(struct transaction *transaction, PyObject *instance, int adds);

/* Return the transaction's record of this instance's class, if the instance is or was an actor of the state.
 * Otherwise return NULL without an exception. */
struct actors *actors_of(struct transaction *transaction, PyObject *instance);

/* Return an actor's key, borrowed. For the first and the last actor that the transaction has touched, this returns the
 * transaction's equal copy of the key, which is already in the CPU cache. */
static inline PyObject *key_of_actor(const struct transaction *transaction, PyObject *instance)
{
    const struct visits *touched = &transaction->touched;
    if (touched->count && touched->all[0].object == instance)
        return touched->all[0].key;
    if (touched->count && touched->all[touched->count - 1].object == instance)
        return touched->all[touched->count - 1].key;
    return ((struct keyed_actor *)instance)->key;
}
