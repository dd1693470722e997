/* Finds the datetimes that are not in UTC; see datetimes.py. */
#pragma once
#include <Python.h>

/* Whether it is a local or a naive datetime. */
int is_outside_utc(PyObject *value);
/* Whether it is a datetime in UTC. */
int is_in_utc(PyObject *value);
/* Whether its class is exactly datetime, or exactly time. */
int is_datetime(PyObject *value);
int is_time_of_day(PyObject *value);
/* Of a datetime. */
int has_fold(PyObject *moment);

int add_local_times(PyObject *module);
