/* Declares the C that records what commands do, for tools such as the console and the mirror. They replay long logs,
 * so their work for each message has to be fast. */
#pragma once
#include "objects.h"

/* slot_columns.c */
int add_slot_columns(PyObject *module);
/* field_changes.c */
int add_field_changes(PyObject *module);
/* written_objects.c */
struct undo_log;
/* A dict that maps the address of each written object to a list of the written keys, or to None if any part may have
 * been written. It is NULL unless a tool asks for it. */
extern PyObject *written_objects;
/* Add the writes of this transaction to that dict, which must exist. Call it before the commit. 0: an exception is set. */
int note_written_objects(const struct undo_log *log);
int add_written_objects(PyObject *module);
