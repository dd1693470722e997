/* Gives a handler the same room on the stack, however deep its caller is; see stack_allowance.c. */
#pragma once
#include "conversions.h"

/* Python's default recursion limit. */
enum { STACK_CALLS_MIN = 1000 };

/* The recursion limit before `allow_stack`, and the one that it has set. Both are 0 if it has set none. */
struct stack_limits {
    int before, allowed;
};

/* Let this many calls nest from here on; 0 changes nothing. */
struct stack_limits allow_stack(int calls);
void restore_stack(struct stack_limits limits);
/* `restore_stack` after the app's code has run. If that has raised the limit, later handlers get as much. */
void end_allowance(struct stack_limits limits);
/* PyObject_Vectorcall between `allow_stack` and `restore_stack`. */
PyObject *call_with_stack(int calls, PyObject *function, PyObject *const *arguments, size_t count);
int add_stack_allowance(PyObject *module);
