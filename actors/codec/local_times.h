/* Finds the datetimes that are not in UTC, which need more than a msgpack timestamp; see datetimes.py. */
#pragma once
#include <Python.h>

/* Return whether a value is a datetime that is naive, or has a zone other than UTC. */
int is_outside_utc(PyObject *value);
/* Return whether a value is a datetime in UTC. */
int is_in_utc(PyObject *value);
/* Return whether a value's class is exactly datetime, or exactly time. */
int is_datetime(PyObject *value);
int is_time_of_day(PyObject *value);
/* Return the `fold` of a value that must be a datetime. */
int has_fold(PyObject *moment);

int add_local_times(PyObject *module);
