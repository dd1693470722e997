/* The private layouts of CPython on which this module relies; ARCHITECTURE.md lists what it does with them.
 *
 * Each struct mirrors the beginning of one of CPython's. A member called `before...` only skips fields that are not
 * needed here. The public API can read most of the other fields, but can write none, and leftfold has to write them to
 * intercept calls. A wrong layout would corrupt memory, so code that uses one calls `require_known_layouts` first,
 * unless an earlier step has.
 */
#pragma once
#include "conversions.h"

#include <structmember.h>

/* The minor version of Python 3 on which the test suite has passed. */
enum { PYTHON_MINOR = 15 };

/* PyCFunctionObject: a built-in function. */
struct function_object {
    PyObject_HEAD
    PyMethodDef *definition;
};

/* PyMemberDescrObject: the descriptor of a member of `__slots__`. */
struct member_descriptor {
    PyObject_HEAD
    PyTypeObject *owner;
    PyObject *name, *qualified_name;
    PyMemberDef *member;
};

/* dictiterobject: an iterator over a dict's keys, values or items, in either direction. */
struct dict_iterator {
    PyObject_HEAD
    PyObject *dict;
    Py_ssize_t size, position;
    PyObject *item;
    Py_ssize_t remaining;
};

/* PyDictKeysObject: the table of a dict. `slots` is the hash table, which holds indexes into the array of entries
 * that follows it. */
struct dict_keys {
    Py_ssize_t references;
    uint8_t log2_slots, log2_slots_bytes, kind;
    uint32_t version;
    Py_ssize_t usable, entries_count;
    char slots[];
};

struct number_methods {
    void *before[5];
    ternaryfunc power;
};

struct sequence_methods {
    void *before[8];
    binaryfunc concatenate_in_place;
};

struct mapping_methods {
    void *before[2];
    objobjargproc assign;
};

/* PyTypeObject. */
struct type_object {
    PyObject_VAR_HEAD
    const char *name;
    Py_ssize_t instance_bytes;
    void *before_call_offset[2];
    Py_ssize_t call_offset; /* where an instance keeps its `call` */
    void *before_repr[3];
    reprfunc repr;
    struct number_methods *number;
    struct sequence_methods *sequence;
    struct mapping_methods *mapping;
    hashfunc hash;
    void *before_iterate[11];
    getiterfunc iterate;
    void *before_set[7];
    descrsetfunc set;
    Py_ssize_t dict_offset;
    initproc init;
    allocfunc allocate;
    newfunc new;
    void *before_finalize[9];
    destructor finalize;
    PyObject *(*call)(PyObject *class, PyObject *const *arguments, size_t count, PyObject *names); /* PEP 590 */
    void *before_next_item;
    void *next_item; /* how a loop advances without an iterator */
};

static inline struct type_object *layout_of(PyTypeObject *type)
{
    void *volatile hidden = type; /* the compiler must assume nothing about what it points to */
    return hidden;
}

/* Compare these layouts with what the public API reports. 0 with RuntimeError: this Python differs. */
int require_known_layouts(void);
/* Raise the RuntimeError that names the supported version, and return 0. */
int refuse_python(const char *reason);
/* Make a special method of a compiled class, such as `__next__`, call the function that replaces its slot. The method has
 * its own pointer to the original function. 0 with RuntimeError: the class has no such method. */
int redirect_special_method(PyTypeObject *class, const char *name, void *replacement);
int add_python_versions(PyObject *module);
