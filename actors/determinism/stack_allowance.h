/* Gives a handler the same room on the stack, however deep its caller is; see stack_allowance.c. */
#pragma once
#include "conversions.h"

/* Python's default recursion limit. */
enum { STACK_CALLS_MIN = 1000 };

/* Let this many calls nest from here on; 0 changes nothing. Returns the limit to pass to `restore_stack`. */
int allow_stack(int calls);
void restore_stack(int limit);
/* PyObject_Vectorcall between the two. */
PyObject *call_with_stack(int calls, PyObject *function, PyObject *const *arguments, size_t count);
int add_stack_allowance(PyObject *module);
