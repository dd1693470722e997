/* The body of a heap, which heap_format.py describes. Python says how each class is stored, and C does the rest. */
#pragma once
#include "graph.h"

/* As `Kind` in graphs/kinds.py. The first four are written where they occur, and the others are entries. */
enum stored_kind { A_LEAF, A_TUPLE, A_FROZENSET, A_VALUE, AN_OBJECT, A_LIST, A_DEQUE, A_SET, AN_ORDERED_SET, A_DICT, A_TABLE, A_FUNCTION, KINDS_COUNT };

/* A reference to an entry is a msgpack extension of this type, with the entry's number in four bytes. */
enum { REFERENCE_HEAD = 0xd6, REFERENCE_TYPE = 0 };

int add_heap_writer(PyObject *module);
int add_heap_reader(PyObject *module);
