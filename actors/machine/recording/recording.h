/* What the tools need for each message of a long log. */
#pragma once
#include "objects.h"

/* slot_columns.c */
int add_slot_columns(PyObject *module);
/* field_changes.c */
int add_field_changes(PyObject *module);
