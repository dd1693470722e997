/* Finds names in a message that its classes lack; see field_names.py. */
#pragma once
#include <Python.h>

int add_field_names(PyObject *module);
