/* Finds names in a message that its classes lack; see field_names.py. */
#pragma once
#include <Python.h>

/* Whether no record in this body has a name that the outline lacks. */
int follows_outline(const uint8_t *body, size_t length, PyObject *outline);

int add_field_names(PyObject *module);
