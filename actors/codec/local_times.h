/* Finds the datetimes that are not in UTC; see datetimes.py. */
#pragma once
#include <Python.h>

/* Whether it is a local or a naive datetime. */
int is_outside_utc(PyObject *value);

int add_local_times(PyObject *module);
