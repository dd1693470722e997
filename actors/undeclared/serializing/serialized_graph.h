/* The body of a heap, which graph_format.py describes. Python says how each class is stored, and C does the rest. */
#pragma once
#include "graph.h"
#include "msgpack_reader.h"

/* As `Kind` in undeclared/storable/kinds.py. The first four are written where they occur, and the others are entries. */
enum stored_kind { A_LEAF, A_TUPLE, A_FROZENSET, A_VALUE, AN_OBJECT, A_LIST, A_DEQUE, A_SET, AN_ORDERED_SET, A_DICT, A_TABLE, A_FUNCTION, KINDS_COUNT };

/* A reference to an entry is a msgpack extension of this type, with the entry's number in four bytes. */
enum { REFERENCE_HEAD = 0xd6, REFERENCE_TYPE = 0 };

/* graph_writer.c */

enum { CLASSES_CACHED = 61 };

/* A class, and the layout of the instance that was written last. */
struct known_class {
    PyObject *key, *form; /* borrowed from `forms` */
    enum stored_kind kind;
    PyObject *detail;
    PyObject *names; /* borrowed from `layouts`; NULL: there is none yet */
    size_t layout;
};

struct writer {
    uint8_t *start, *at, *end;
    PyObject *forms;           /* by class, and under None for constants */
    PyObject *layouts;         /* their numbers, by (form, names) */
    PyObject *entries;         /* a list */
    struct object_map numbers; /* of the entries */
    size_t inline_depth;       /* how many values without identity, such as tuples, are being written */
    int has_shared_dicts;      /* the __dict__ of an entry has another reference */
    int has_watched_dicts;     /* an entry is the __dict__ of an object, or has been */
    /* If it is not NULL, `numbers` has all entries, even those with a single place. */
    int (*on_reference)(void *context, size_t number);
    void *context;
    /* If it is not NULL, it gets the tuples, frozensets and records without identity, and each is written only once. */
    struct object_map *values;
    struct known_class classes[CLASSES_CACHED];
};

/* The writer is all zeros. The actor becomes its first entry. */
int start_writer(struct writer *self, PyObject *forms, PyObject *actor);
/* Append its bytes. The objects that it refers to become entries, unless they are. */
int write_entry(struct writer *self, PyObject *entry);
void end_writer(struct writer *self);
int add_graph_writer(PyObject *module);

/* graph_reader.c */

/* Python's tuple for one layout. */
struct layout {
    enum stored_kind kind;
    PyTypeObject *class;
    Py_ssize_t count;    /* of stored attributes */
    struct shape *shape; /* a part for each of those, and then for each new field; or that of an ordered set; or NULL */
    PyObject *function;  /* makes a leaf, a tuple or a function from its parts, or is given an object and its attributes; or NULL */
    PyObject *defaults;  /* a tuple of functions, which make the values of the new fields; or NULL */
    const char *is_dropped; /* a flag for each stored attribute, which then has no part in `shape`; or NULL */
};

enum need { NOTHING, FROZENSETS = 1, KEYS = 2 };

struct entry {
    const uint8_t *start; /* of its first part; NULL: it is the __dict__ of another entry, and is filled with that */
    uint32_t layout, count;
    unsigned int needs; /* what was left out when it was filled */
    int has_keys; /* whether `fill_keys` has filled it */
};

struct graph_reader {
    struct reader bytes;
    struct layout *layouts;
    size_t layouts_count;
    struct entry *entries;
    PyObject *objects;    /* a list, with one for each entry */
    PyObject *frozensets; /* a list of those with entries in them; NULL while none may be made */
    size_t references;    /* how many have been read */
    unsigned int needs;   /* of the entry that is being filled */
    int has_misplaced_key; /* after `meet_needs`, which leaves the verdict on that to conflict_search.c */
};

/* The heap is all zeros, or keeps the objects that it has read before. It borrows from `layouts`, a tuple. */
int start_reader(struct graph_reader *self, struct reader bytes, size_t count, PyObject *layouts);
/* Note where the next entry is, and skip it. */
int locate_entry(struct graph_reader *self, size_t number);
/* The same for a new entry, which also gets its object. */
int make_empty(struct graph_reader *self, size_t number);
int fill_entry(struct graph_reader *self, size_t number, int may_hash);
/* Fill in whatever hashes an entry, once all are filled otherwise. */
int meet_needs(struct graph_reader *self, size_t count);
void end_reader(struct graph_reader *self);
int add_graph_reader(PyObject *module);

/* copy_stages.c */

int add_copy_stages(PyObject *module);

/* reference_census.c */

int add_reference_census(PyObject *module);

/* dismantling.c */

int add_dismantling(PyObject *module);
