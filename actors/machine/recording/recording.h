/* What the tools need for each message of a long log. */
#pragma once
#include "objects.h"

/* slot_columns.c */
int add_slot_columns(PyObject *module);
/* field_changes.c */
int add_field_changes(PyObject *module);
/* written_objects.c */
struct undo_log;
/* Call it before a commit. 0: an exception is set. */
int note_written_objects(const struct undo_log *log);
int add_written_objects(PyObject *module);
