/* Finds names in a message that its classes lack; see field_names.py. */
#pragma once
#include <Python.h>

/* Return whether every record in a message's msgpack has only names that the outline allows. */
int follows_outline(const uint8_t *body, size_t length, PyObject *outline);

int add_field_names(PyObject *module);
