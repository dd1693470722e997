/* Declares the writer and the reader of serialized graphs. graph_format.py describes the bytes, and graph_writer.c
 * and graph_reader.c explain the algorithms. Python says how each class is stored, and C walks the objects.
 *
 * An *entry* is an object with an identity, which is stored once and referred to by its number. A *layout* is a
 * class together with the attribute names that some of its instances have.
 */
#pragma once
#include "graph.h"
#include "msgpack_reader.h"

/* How a value is stored; the same as `Kind` in ../storable/kinds.py. The first four kinds are written wherever they
 * occur, and the others are entries. */
enum stored_kind { A_LEAF, A_TUPLE, A_FROZENSET, A_VALUE, AN_OBJECT, A_LIST, A_DEQUE, A_SET, AN_ORDERED_SET, A_DICT, A_TABLE, A_FUNCTION, KINDS_COUNT };

/* A reference to an entry is a msgpack extension of this type, with the entry's number in four bytes. */
enum { REFERENCE_HEAD = 0xd6, REFERENCE_TYPE = 0 };

/* graph_writer.c */

enum { CLASSES_CACHED = 61 };

/* An entry of the writer's cache: the form of a class (graph_writer.c), and the layout of its instance that was
 * written last. */
struct known_class {
    PyObject *key, *form; /* borrowed from `forms` */
    enum stored_kind kind;
    PyObject *detail;
    PyObject *names; /* that layout's attribute names, borrowed from `layouts`; NULL if there is none yet */
    size_t layout; /* that layout's number */
};

/* The state of writing one actor. */
struct writer {
    uint8_t *start, *at, *end; /* the buffer, and the position in it */
    PyObject *forms;           /* maps each class to its form, and None to that of constants */
    PyObject *layouts;         /* maps (label, attribute names) to (number, attribute names) */
    PyObject *entries;         /* a list of the entries, in the order of their numbers */
    struct object_map numbers; /* maps the entries that may be met again to their numbers */
    size_t inline_depth;       /* how many values without identity, such as tuples, are being written */
    int has_shared_dicts;      /* whether the __dict__ of any entry has another reference */
    int has_watched_dicts;     /* an entry is the __dict__ of an object, or has been */
    /* Called for each reference to an entry, unless it is NULL. With it, `numbers` has all entries. */
    int (*on_reference)(void *context, size_t number);
    void *context;
    /* Unless this is NULL, it receives the tuples, frozensets and records without identity, and each is written only
     * once. */
    struct object_map *values;
    /* The same for classes and constants. A caller that drops the bytes sets it, since finding a name calls Python. */
    struct object_map *named;
    struct known_class classes[CLASSES_CACHED];
};

/* Start a writer, which must be all zeros. The actor becomes its first entry. */
int start_writer(struct writer *self, PyObject *forms, PyObject *actor);
/* Append the bytes of one entry. The objects that it refers to become entries, if they are none yet. */
int write_entry(struct writer *self, PyObject *entry);
void end_writer(struct writer *self);
int add_graph_writer(PyObject *module);

/* graph_reader.c */

/* How to read the values of one layout. It borrows from a `Reading` of loading.py. */
struct layout {
    enum stored_kind kind;
    PyTypeObject *class;
    Py_ssize_t count;    /* of stored attributes */
    struct shape *shape; /* a part for each of those, and then for each new field; or that of an ordered set; or NULL */
    PyObject *function;  /* makes a leaf, a tuple or a function from its parts, or is given an object and its attributes; or NULL */
    PyObject *defaults;  /* a tuple of functions, which make the values of the new fields; or NULL */
    const char *is_dropped; /* a flag for each stored attribute, which then has no part in `shape`; or NULL */
};

/* What had to be left out of an entry, since it would have hashed another entry too early. */
enum need { NOTHING, FROZENSETS = 1, KEYS = 2 };

/* Where an entry's bytes are, and how far it has been read. */
struct entry {
    const uint8_t *start; /* of its first part; NULL: it is the __dict__ of another entry, and is filled with that */
    uint32_t layout, count; /* the number of its layout, and how many parts it has */
    unsigned int needs; /* the bits of `enum need` */
    int has_keys; /* whether `fill_keys` has filled it */
};

/* The state of reading one actor. */
struct graph_reader {
    struct reader bytes;
    struct layout *layouts;
    size_t layouts_count;
    struct entry *entries;
    PyObject *objects;    /* a list with the object of each entry */
    PyObject *frozensets; /* a list of the frozensets that hold entries; NULL while none may be made yet */
    size_t references;    /* how many references to entries have been read */
    unsigned int needs;   /* of the entry that is being filled */
    int has_misplaced_key; /* whether `meet_needs` has left a key that is not found; conflict_search.c judges that */
};

/* Start a reader, which is all zeros or has objects from an earlier round. It borrows from `layouts`, a tuple. */
int start_reader(struct graph_reader *self, struct reader bytes, size_t count, PyObject *layouts);
/* Note where the next entry is, and skip it. */
int locate_entry(struct graph_reader *self, size_t number);
/* Like `locate_entry`, for a new entry, which also gets its empty object. */
int make_empty(struct graph_reader *self, size_t number);
/* Give an entry its attributes and items. Unless `may_hash` is set, the keys that hold other entries are left out. */
int fill_entry(struct graph_reader *self, size_t number, int may_hash);
/* Add everything that `fill_entry` has left out, once all entries are otherwise filled. */
int meet_needs(struct graph_reader *self, size_t count);
void end_reader(struct graph_reader *self);
int add_graph_reader(PyObject *module);

/* copy_stages.c */

int add_copy_stages(PyObject *module);

/* reference_census.c */

int add_reference_census(PyObject *module);

/* dismantling.c */

int add_dismantling(PyObject *module);
