/* Gives every ZoneInfo the log's rules; see logged_zones.py. */
#pragma once
#include <Python.h>

int add_logged_zones(PyObject *module);
