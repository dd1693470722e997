/* Tells when a result of the C library is already the portable one; see nearest_float.c. */
#pragma once
#include "conversions.h"

struct float_function;

extern const struct float_function *const FLOAT_POWER;
/* By its name in `math`; NULL if there is no proof for it. */
const struct float_function *float_function_named(const char *name);
/* Returns 0, without an exception, unless these are one or two floats, or integers that a float holds exactly. */
int read_floats(PyObject *const *arguments, Py_ssize_t count, double floats[static 2]);
/* 0 means that it could not be proved. */
int is_nearest(const struct float_function *function, const double *arguments, Py_ssize_t count, double result);
int add_nearest_float(PyObject *module);
