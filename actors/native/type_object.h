/* Where CPython keeps some parts of a class, which the stable ABI can read and cannot write.
 *
 * Code that writes one must first check that the value here matches what the ABI reports.
 */
#pragma once
#include "conversions.h"

struct function_object {
    PyObject_HEAD
    PyMethodDef *definition;
};

struct number_methods {
    void *before[5];
    ternaryfunc power;
};

struct sequence_methods {
    void *before[8];
    binaryfunc concatenate_in_place;
};

struct type_object {
    PyObject_VAR_HEAD
    const char *name;
    Py_ssize_t instance_bytes;
    void *before_call_offset[2];
    Py_ssize_t call_offset; /* where an instance keeps its `call` */
    void *before_number[4];
    struct number_methods *number;
    struct sequence_methods *sequence;
    void *mapping;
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
};
