/* C libraries differ in the last bit of functions such as `exp`, so handlers get the float nearest to the exact value,
 * which is slow to compute. These functions tell when the library's result is that float; see nearest_float.c. */
#pragma once
#include "conversions.h"

struct float_function;

/* The function `pow`, for the operator `**`. */
extern const struct float_function *const FLOAT_POWER;
/* Find a function by its name in `math`. Returns NULL if there is no proof for it. */
const struct float_function *float_function_named(const char *name);
/* Convert one or two arguments to doubles. Returns 0, without an exception, unless each is a float or an integer
 * that a float holds exactly. */
int read_floats(PyObject *const *arguments, Py_ssize_t count, double floats[static 2]);
/* Whether the result is proved to be the float nearest to the exact value. It may be so even if this returns 0. */
int is_nearest(const struct float_function *function, const double *arguments, Py_ssize_t count, double result);
int add_nearest_float(PyObject *module);
