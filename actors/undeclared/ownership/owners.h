/* Records which actor holds each object, in side tables that are indexed by the object's address.
 *
 *     self.leader = player
 *
 * To judge this write, a commit has to know whether the player is new, is in this actor already, or belongs to
 * another. Searching the actors would be slow, and an object of the app's own class has no room for a pointer. So
 * each actor that is a graph (graph.h) has an *owner number*, and each of its mutable objects has that number in a
 * side table. Trees have no numbers.
 *
 * The table works like a sanitizer's shadow memory. The address space is divided into *regions* of 256 MiB, and
 * those into *grains* of 32 bytes. At most one object with the garbage collector's header begins in a grain. Each
 * grain has an owner number, a *mark* for unreachable.c, and a serial (serials.c). The kernel provides the table's
 * pages only when they are written. Freeing an object clears its grain.
 *
 * Invariant: owner numbers are no state. Replicas differ in them, and in which trees have become graphs. They only
 * save work, and no outcome of a command depends on them.
 *
 * This header also declares two helpers: *notes*, which attach a Python object to another object, and `struct
 * object_map`.
 */
#pragma once
#include "objects.h"

typedef uint32_t owner_id;
/* Two numbers stand for no actor. PROVISIONAL is for a new object whose writes a savepoint has to log. CONSTANT is
 * for an object that no handler may change, such as one of a module. */
#define PROVISIONAL UINT32_MAX
#define CONSTANT (UINT32_MAX - 1)
/* The greatest number of an actor. conflict_search.c lends those above it to the trees that a command has touched. */
#define OWNER_MAX (UINT32_MAX - (1u << 26))

enum { ADDRESS_BITS = 48, REGION_BITS = 28, GRAIN_BITS = 5 };
enum { REGION_GRAINS = 1 << (REGION_BITS - GRAIN_BITS), BLOCK_GRAINS = 4096, HALF_GRAIN_BYTES = 1 << (GRAIN_BITS - 1) };

/* The bits of a grain's mark. */
enum mark {
    LISTED = 1,     /* an actor's object begins in this grain, and unreachable.c may visit it */
    UPPER_HALF = 2, /* it begins in the upper half of the grain */
    PARITY = 4,     /* the parity of the last search that has seen it */
    TRIED = 8,      /* that search did not reach it, and has offered it to the garbage collector */
};

/* The side tables for one region. Each array is indexed by `grain_of`. */
struct region {
    owner_id owners[REGION_GRAINS];
    uint8_t marks[REGION_GRAINS];
    /* The halves of each serial (serials.c). The pages of the upper halves take no memory until a serial needs them. */
    uint32_t lower_serials[REGION_GRAINS], upper_serials[REGION_GRAINS];
    uint8_t are_noted[REGION_GRAINS]; /* whether the object has a note; it saves searching the notes for most objects */
    uint8_t are_used[REGION_GRAINS / BLOCK_GRAINS]; /* for each block of grains, whether any has ever had an owner */
    uintptr_t start; /* the region's first address */
    struct region *older; /* links all regions, beginning at `newest_region` */
};

/* The regions, indexed by `region_of`. The array and each region are NULL until an object in them gets a number. */
extern struct region **regions, *newest_region;
/* The parity of the current search of unreachable.c: 0 or PARITY. A new object gets it, and so counts as reached. */
extern uint8_t search_parity;
/* Whether any serial has needed more than 32 bits. */
extern int has_wide_serials;

static inline size_t region_of(const void *object) { return (uint64_t)(uintptr_t)object % (UINT64_C(1) << ADDRESS_BITS) >> REGION_BITS; }
static inline size_t grain_of(const void *object) { return (uintptr_t)object % (1 << REGION_BITS) >> GRAIN_BITS; }

/* Return an object's owner number, or 0 if it has none. Only an object with the garbage collector's header can have
 * one. Any other, such as a float, is small enough to share a grain with a neighbor, and must not get the neighbor's
 * number. */
static inline owner_id owner_number(const void *object)
{
    const struct region *region = regions ? regions[region_of(object)] : NULL;
    owner_id owner = region ? region->owners[grain_of(object)] : 0;
    return owner && PyType_IS_GC(Py_TYPE((PyObject *)object)) ? owner : 0;
}

/* Return an object's serial, or 0 if it has none. */
static inline uint64_t serial_of(const void *object)
{
    const struct region *region = regions ? regions[region_of(object)] : NULL;
    if (!region || !PyType_IS_GC(Py_TYPE((PyObject *)object)))
        return 0;
    uint64_t upper = has_wide_serials ? region->upper_serials[grain_of(object)] : 0;
    return upper << 32 | region->lower_serials[grain_of(object)];
}

/* Set the serial of an instance. Freeing the instance clears it. */
void set_serial(PyObject *object, uint64_t serial);

/* Return whether this number stands for an actor. */
static inline int is_actors(owner_id owner) { return owner && owner < CONSTANT; }

/* Set an object's owner number. Freeing the object must clear the number. This function arranges that for instances,
 * and the classes of containers do it themselves. */
void set_owner(PyObject *object, owner_id owner);
/* Clear an object's number, mark, serial and note, because it is being freed or is no longer tracked. */
void forget_object(PyObject *object);
/* From now on, freeing an instance of this class calls `forget_object`. */
void forget_when_freed(PyTypeObject *class);
/* If either class calls `forget_object`, make both do so. Python allows an assignment to `__class__` only between
 * classes that free their instances alike. */
void free_alike(PyTypeObject *class, PyTypeObject *other);

/* Return an owner number that no object has. */
owner_id new_owner(void);

/* Return an object's note, borrowed, or NULL. What a note means depends on the object: the order of a set, or the
 * hash of a key, for example. */
PyObject *note_of(const void *object);
/* Set an object's note, and steal the reference to it. NULL removes the note, and that cannot fail. */
int set_note(const void *object, PyObject *new_note);

/* A hash map for walks over objects, which keeps the order of insertion. A key is an object's identity, an owner and
 * a tag, of which the last two may be 0. The map holds a reference to each object, so that no address is reused. All
 * zeros is an empty map. */
struct object_map {
    struct mapped {
        PyObject *object;
        const void *tag;
        owner_id owner;
        PyObject *value; /* for the caller: a reference, or NULL */
        size_t number; /* for the caller; it begins as 0 */
    } *all; /* in the order in which they were added */
    size_t count, capacity;
    /* There are twice as many buckets as `capacity`. They are kept small, since a walk over a large graph reads them
     * in random order. */
    struct map_bucket {
        uint32_t hash;
        uint32_t rank; /* the index of its entry plus 1, or 0 if the bucket is free */
    } *buckets;
};

/* Return the entry with this key, or NULL if there is none. */
struct mapped *find_object(const struct object_map *map, PyObject *object, owner_id owner, const void *tag);
/* Return the entry with this key, and add it if it is missing. The pointer is valid until the next entry is added.
 * Returns NULL with an exception. */
struct mapped *map_object(struct object_map *map, PyObject *object, owner_id owner, const void *tag);
/* Empty a map for reuse. A small map keeps its memory. */
void clear_objects(struct object_map *map);
void free_objects(struct object_map *map);

int add_owners(PyObject *module);
