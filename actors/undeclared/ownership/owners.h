/* Which actor holds an object, so that a commit can tell a second place in one actor from a place in another.
 *
 * Most actors are trees of declared types, and have no number. One that is a *graph* has a number, and so has everything in
 * it that can change. The numbers are kept in a map with four bytes for each 32 of the address space, whose pages exist only
 * where such objects are. Freeing an object clears its number. A fifth byte is its *mark*, for unreachable.c.
 *
 * The numbers are no state. Replicas differ in them, and in which trees have become graphs, so they only save work: no
 * verdict depends on them.
 */
#pragma once
#include "objects.h"

typedef uint32_t owner_id;
/* For a new object whose writes a savepoint needs, and for an object of a module, which no handler may change. */
#define PROVISIONAL UINT32_MAX
#define CONSTANT (UINT32_MAX - 1)
/* The numbers above it are left for a check, which gives one to each tree that a command has touched. */
#define OWNER_MAX (UINT32_MAX - (1u << 26))

enum { ADDRESS_BITS = 48, REGION_BITS = 28, GRAIN_BITS = 5 };
enum { REGION_GRAINS = 1 << (REGION_BITS - GRAIN_BITS), BLOCK_GRAINS = 4096, HALF_GRAIN_BYTES = 1 << (GRAIN_BITS - 1) };

enum mark {
    LISTED = 1,     /* an actor's object is here, and the garbage collector can visit it */
    UPPER_HALF = 2, /* of the grain is where it begins */
    PARITY = 4,     /* that of the last search that has seen it */
    TRIED = 8,      /* that search did not reach it */
};

struct region {
    owner_id owners[REGION_GRAINS];
    uint8_t marks[REGION_GRAINS];
    /* The halves of each serial (serials.c). The pages of the upper halves take no memory until a serial needs them. */
    uint32_t lower_serials[REGION_GRAINS], upper_serials[REGION_GRAINS];
    uint8_t are_used[REGION_GRAINS / BLOCK_GRAINS]; /* whether a block has ever had a mark */
    uintptr_t start;
    struct region *older;
};

/* By `region_of`. NULL until an object gets a number. */
extern struct region **regions, *newest_region;
/* 0 or PARITY. A new object counts as reached. */
extern uint8_t search_parity;
/* Whether any serial has needed more than 32 bits. */
extern int has_wide_serials;

static inline size_t region_of(const void *object) { return (uint64_t)(uintptr_t)object % (UINT64_C(1) << ADDRESS_BITS) >> REGION_BITS; }
static inline size_t grain_of(const void *object) { return (uintptr_t)object % (1 << REGION_BITS) >> GRAIN_BITS; }

/* 0: it has none. Only objects with the garbage collector's header have one, and no two of those begin in one grain. Any other,
 * such as a float, may begin in the grain of its neighbor. */
static inline owner_id owner_number(const void *object)
{
    const struct region *region = regions ? regions[region_of(object)] : NULL;
    owner_id owner = region ? region->owners[grain_of(object)] : 0;
    return owner && PyType_IS_GC(Py_TYPE((PyObject *)object)) ? owner : 0;
}

/* 0: it has none. */
static inline uint64_t serial_of(const void *object)
{
    const struct region *region = regions ? regions[region_of(object)] : NULL;
    if (!region || !PyType_IS_GC(Py_TYPE((PyObject *)object)))
        return 0;
    uint64_t upper = has_wide_serials ? region->upper_serials[grain_of(object)] : 0;
    return upper << 32 | region->lower_serials[grain_of(object)];
}

/* For an instance. Freeing it clears the serial. */
void set_serial(PyObject *object, uint64_t serial);

static inline int is_actors(owner_id owner) { return owner && owner < CONSTANT; }

/* Freeing the object must clear it. This arranges that for instances, and the classes of containers do it themselves. */
void set_owner(PyObject *object, owner_id owner);
/* The object is being freed, or is no longer tracked. This also drops its note and its serial. */
void forget_object(PyObject *object);
/* From now on, freeing an instance of this class calls `forget_object`. */
void forget_when_freed(PyTypeObject *class);
/* The same for both classes if it holds for one, since Python compares them before it assigns to `__class__`. */
void free_alike(PyTypeObject *class, PyTypeObject *other);

/* A number that no object has. */
owner_id new_owner(void);

/* A *note* is an object that is kept for another, which has no room for a pointer. Borrowed, or NULL. */
PyObject *note_of(const void *object);
/* Steals the note. NULL removes it, and cannot fail. */
int set_note(const void *object, PyObject *new_note);

/* Values by an object, an owner and a tag. It has a reference to each object, so that no address is reused. */
struct object_map {
    struct mapped {
        PyObject *object;
        const void *tag;
        owner_id owner;
        PyObject *value; /* a reference, or NULL */
        size_t number;
    } *all; /* in the order in which they were added */
    size_t count, capacity;
    /* Twice as many as `capacity`. They are small, since a walk over a large graph reads them in random order. */
    struct map_bucket {
        uint32_t hash;
        uint32_t rank; /* of its entry, from 1; 0: it is free */
    } *buckets;
};

/* NULL: it is not there. */
struct mapped *find_object(const struct object_map *map, PyObject *object, owner_id owner, const void *tag);
/* The entry, which is added if it is missing. It is valid until the next is added. NULL: an exception is set. */
struct mapped *map_object(struct object_map *map, PyObject *object, owner_id owner, const void *tag);
/* A small map keeps its memory. */
void clear_objects(struct object_map *map);
void free_objects(struct object_map *map);

int add_owners(PyObject *module);
