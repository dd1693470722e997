/* Implements the side tables that owners.h describes: the owner, mark and serial of each object, the notes, and the
 * maps that walks use to remember objects.
 *
 * The tables are indexed by address. An entry that outlived its object would be inherited by the next object at that
 * address, so freeing an object must always clear its entries. `forget_when_freed` arranges that.
 *
 * - An *owner number* tells which actor holds an object. A *mark* has the bits with which unreachable.c finds objects
 *   that their actor no longer leads to. For *serials*, see serials.c.
 * - The tables divide the address space into *regions*, and each region into *grains* of 32 bytes. An object's
 *   entries are those of the grain in which it begins.
 * - A *note* is a Python object that is attached to another object, such as the order of a set's members.
 *
 * The file has three independent parts: the owner numbers with their marks and serials, the notes, and `struct
 * object_map`, a hash map by address. `is_actors` tells whether an owner number stands for an actor, and is not 0 or one
 * of the special numbers of owners.h.
 */
#include "owners.h"

#include "table.h"

/* CAPACITY_FIRST is the capacity of a new object_map. Objects within NEIGHBORHOOD_BYTES get neighboring buckets. */
enum { CAPACITY_FIRST = 32, NEIGHBORHOOD_BYTES = 4096 };

struct region **regions, *newest_region;
uint8_t search_parity;
int has_wide_serials;
/* The number that `new_owner` returned last. */
static owner_id last_owner;
static size_t owned_count; /* how many objects have an actor's number */
/* Maps the address of an object to its note. */
static struct hash_table notes;

/* Owner numbers */

/* Allocate zeroed memory. The callers run in a commit, which cannot be undone, so a failure ends the process. */
static void *zeroed(size_t count, size_t bytes)
{
    void *memory = calloc(count, bytes);
    if (!memory)
        Py_FatalError("no memory for the owners of objects");
    return memory;
}

/* Return the region that covers this address, and create it if there is none yet. */
static struct region *region_for(const void *object)
{
    if (!regions)
        regions = zeroed((size_t)1 << (ADDRESS_BITS - REGION_BITS), sizeof *regions);
    struct region **region = &regions[region_of(object)];
    if (!*region) {
        *region = zeroed(1, sizeof **region);
        (*region)->start = (uintptr_t)object >> REGION_BITS << REGION_BITS;
        (*region)->older = newest_region;
        newest_region = *region;
    }
    return *region;
}

/* The `tp_free` slot of each class whose instances may have entries in the side tables. */
static void free_collected(void *object)
{
    forget_object(object);
    PyObject_GC_Del(object);
}

/* Return the mark for an object that has just joined an actor. unreachable.c turns a mark back into a pointer, so an
 * object gets one only if freeing it is certain to clear the mark, and if the mark can express its address. */
static uint8_t first_mark(PyObject *object)
{
    uintptr_t address = (uintptr_t)object;
    int is_cleared_when_freed = Py_TYPE(object)->tp_free == free_collected || PyDict_Check(object);
    int is_aligned = address % HALF_GRAIN_BYTES == 0;
    if (!is_cleared_when_freed || !is_aligned)
        return 0;
    /* With the current parity, a search that is running counts the object as reached. */
    return (uint8_t)(LISTED | search_parity | (address & HALF_GRAIN_BYTES ? UPPER_HALF : 0));
}

void set_owner(PyObject *object, owner_id owner)
{
    owner_id former = owner_number(object);
    if (former == owner)
        return;
    forget_when_freed(Py_TYPE(object));
    struct region *region = region_for(object);
    size_t grain = grain_of(object);
    region->owners[grain] = owner;
    region->marks[grain] = is_actors(owner) ? first_mark(object) : 0;
    region->are_used[grain / BLOCK_GRAINS] = 1;
    if (is_actors(owner))
        owned_count++;
    if (is_actors(former))
        owned_count--;
}

void set_serial(PyObject *object, uint64_t serial)
{
    if (serial_of(object) == serial || !PyType_IS_GC(Py_TYPE(object)))
        return;
    if (serial)
        forget_when_freed(Py_TYPE(object));
    struct region *region = region_for(object);
    size_t grain = grain_of(object);
    region->lower_serials[grain] = (uint32_t)serial;
    has_wide_serials |= serial > UINT32_MAX;
    if (has_wide_serials)
        region->upper_serials[grain] = (uint32_t)(serial >> 32);
}

void forget_object(PyObject *object)
{
    owner_id former = owner_number(object);
    if (is_actors(former))
        owned_count--;
    if (former) {
        struct region *region = regions[region_of(object)];
        region->owners[grain_of(object)] = 0;
        region->marks[grain_of(object)] = 0;
    }
    set_serial(object, 0);
    set_note(object, NULL);
}

void forget_when_freed(PyTypeObject *class)
{
    /* Built-in containers are left alone, since their tracked subclasses and the dict watcher call `forget_object`.
     * The only built-in class that this changes is SimpleNamespace. */
    int is_built_in_container = !(class->tp_flags & Py_TPFLAGS_HEAPTYPE) && class->tp_iter;
    if (class->tp_free == PyObject_GC_Del && !is_built_in_container)
        class->tp_free = free_collected;
}

void free_alike(PyTypeObject *class, PyTypeObject *other)
{
    if (class->tp_free == free_collected || other->tp_free == free_collected) {
        forget_when_freed(class);
        forget_when_freed(other);
    }
}

/* Owner numbers wrap around. These are the ones that were in use at the last wrap, in ascending order, which
 * `new_owner` must skip. `passed` counts those that lie below `last_owner`. */
static struct {
    owner_id *all;
    size_t count, passed;
} in_use;

static int by_number(const void *a, const void *b)
{
    owner_id left = *(const owner_id *)a, right = *(const owner_id *)b;
    return (left > right) - (left < right);
}

/* Append the owner numbers in one block of a region to `in_use`. The list may have duplicates. */
static void list_block(const struct region *region, size_t start)
{
    for (const owner_id *owner = region->owners + start; owner < region->owners + start + BLOCK_GRAINS; owner++) {
        int is_repeated = in_use.count && in_use.all[in_use.count - 1] == *owner;
        if (is_actors(*owner) && !is_repeated && in_use.count < owned_count)
            in_use.all[in_use.count++] = *owner;
    }
}

/* Wrap around, so that the next number is the lowest free one. This reads all regions, but happens only once in four
 * billion new graphs. */
static void wrap_owner_numbers(void)
{
    free(in_use.all);
    in_use.all = zeroed(owned_count + 1, sizeof *in_use.all);
    in_use.count = 0;
    in_use.passed = 0;
    for (const struct region *region = newest_region; region; region = region->older)
        for (size_t start = 0; start < REGION_GRAINS; start += BLOCK_GRAINS)
            if (region->are_used[start / BLOCK_GRAINS])
                list_block(region, start);
    qsort(in_use.all, in_use.count, sizeof *in_use.all, by_number);
    last_owner = 0;
}

owner_id new_owner(void)
{
    for (;;) {
        if (last_owner == OWNER_MAX)
            wrap_owner_numbers();
        last_owner++;
        while (in_use.passed < in_use.count && in_use.all[in_use.passed] < last_owner)
            in_use.passed++;
        int is_taken = in_use.passed < in_use.count && in_use.all[in_use.passed] == last_owner;
        if (!is_taken)
            return last_owner;
    }
}

/* Notes */

/* Return the record of an object's note, or NULL. `key` receives the key for adding one. */
static struct record *find_note(const void *object, struct key *key)
{
    make_key(key, KEY_INT, &object, sizeof object);
    return hash_table_find(&notes, key);
}

/* Return whether an object has a note, or shares its grain with one that has. Only objects with the garbage
 * collector's header get notes, so a grain has at most one. */
static int may_have_note(const void *object)
{
    const struct region *region = regions ? regions[region_of(object)] : NULL;
    return region && region->are_noted[grain_of(object)];
}

PyObject *note_of(const void *object)
{
    struct key key;
    const struct record *record = may_have_note(object) ? find_note(object, &key) : NULL;
    return record ? object_in(record->value) : NULL;
}

int set_note(const void *object, PyObject *new_note)
{
    if (!new_note && !may_have_note(object))
        return 1;
    struct key key;
    struct record *record = find_note(object, &key);
    PyObject *former = record ? object_in(record->value) : NULL;
    if (record && new_note) {
        record->value = (uintptr_t)new_note;
    } else if (record) {
        hash_table_remove(&notes, record);
    } else if (new_note && !hash_table_append(&notes, &key, (uintptr_t)new_note)) {
        Py_DECREF(new_note);
        PyErr_NoMemory();
        return 0;
    }
    if (record || new_note)
        region_for(object)->are_noted[grain_of(object)] = new_note != NULL;
    Py_XDECREF(former);
    return 1;
}

/* Maps */

/* The memory of a small map that was freed, kept for the next map. Each commit needs a few small maps, one after the
 * other, and so allocates none. */
static struct object_map spare;

static size_t buckets_count(const struct object_map *map) { return 2 * map->capacity; }

/* Hash an object and an owner. Neighbors in memory get buckets near each other, since a walk tends to meet them
 * together. The multiplier is 2^64 divided by the golden ratio (Fibonacci hashing). */
static uint32_t hash_of(PyObject *object, owner_id owner)
{
    uint64_t address = (uintptr_t)object;
    uint64_t mixed = (address / NEIGHBORHOOD_BYTES + ((uint64_t)owner << 32)) * UINT64_C(0x9e3779b97f4a7c15);
    return (uint32_t)(mixed >> 32) + (uint32_t)(address % NEIGHBORHOOD_BYTES / HALF_GRAIN_BYTES);
}

/* Return the bucket that has this entry, or else the free bucket that would get it. The map uses linear probing.
 *
 * `all` has the entries in the order of their insertion. A bucket's `rank` is its entry's index in `all` plus 1, so
 * that 0 means a free bucket. */
static struct map_bucket *bucket_for(const struct object_map *map, PyObject *object, owner_id owner, const void *tag)
{
    uint32_t hash = hash_of(object, owner);
    for (size_t at = hash;; at++) {
        struct map_bucket *bucket = &map->buckets[at & (buckets_count(map) - 1)];
        if (!bucket->rank)
            return bucket;
        const struct mapped *entry = &map->all[bucket->rank - 1];
        if (bucket->hash == hash && entry->object == object && entry->owner == owner && entry->tag == tag)
            return bucket;
    }
}

struct mapped *find_object(const struct object_map *map, PyObject *object, owner_id owner, const void *tag)
{
    uint32_t rank = map->count ? bucket_for(map, object, owner, tag)->rank : 0;
    return rank ? &map->all[rank - 1] : NULL;
}

static void put_bucket(struct object_map *map, struct map_bucket bucket)
{
    size_t mask = buckets_count(map) - 1, at = bucket.hash & mask;
    while (map->buckets[at].rank)
        at = (at + 1) & mask;
    map->buckets[at] = bucket;
}

static int grow_map(struct object_map *map)
{
    if (!map->capacity && spare.capacity) {
        *map = spare;
        spare = (struct object_map){0};
        return 1;
    }
    struct object_map grown = {.count = map->count, .capacity = map->capacity ? 2 * map->capacity : CAPACITY_FIRST};
    grown.buckets = grown.capacity <= UINT32_MAX / 2 ? calloc(buckets_count(&grown), sizeof *grown.buckets) : NULL;
    grown.all = grown.buckets ? realloc(map->all, grown.capacity * sizeof *grown.all) : NULL;
    if (!grown.all) {
        free(grown.buckets);
        PyErr_NoMemory();
        return 0;
    }
    for (size_t at = 0; at < buckets_count(map); at++)
        if (map->buckets[at].rank)
            put_bucket(&grown, map->buckets[at]);
    free(map->buckets);
    *map = grown;
    return 1;
}

struct mapped *map_object(struct object_map *map, PyObject *object, owner_id owner, const void *tag)
{
    if (map->count == map->capacity && !grow_map(map))
        return NULL;
    struct map_bucket *bucket = bucket_for(map, object, owner, tag);
    if (!bucket->rank) {
        map->all[map->count++] = (struct mapped){.object = Py_NewRef(object), .tag = tag, .owner = owner};
        *bucket = (struct map_bucket){hash_of(object, owner), (uint32_t)map->count};
    }
    return &map->all[bucket->rank - 1];
}

/* Drop the references that the entries hold, and leave the map without entries. */
static void release_entries(struct object_map *map)
{
    size_t count = map->count;
    map->count = 0;
    for (size_t at = 0; at < count; at++) {
        Py_DECREF(map->all[at].object);
        Py_XDECREF(map->all[at].value);
    }
}

/* Empty a map for reuse. Only a map of the first capacity keeps its memory. */
void clear_objects(struct object_map *map)
{
    if (map->capacity > CAPACITY_FIRST) {
        free_objects(map);
    } else if (map->count) {
        memset(map->buckets, 0, buckets_count(map) * sizeof *map->buckets);
        release_entries(map);
    }
}

/* Empty a map and give up its memory. A small map's memory becomes the spare if there is none, which is why its
 * buckets are cleared too. */
void free_objects(struct object_map *map)
{
    if (map->capacity == CAPACITY_FIRST)
        clear_objects(map);
    else
        release_entries(map);
    if (map->capacity == CAPACITY_FIRST && !spare.capacity) {
        spare = *map;
    } else {
        free(map->all);
        free(map->buckets);
    }
    *map = (struct object_map){0};
}

/* For Python */

static PyObject *has_owner(PyObject *Py_UNUSED(module), PyObject *object) { return PyBool_FromLong(is_actors(owner_number(object))); }

static PyObject *any_has_owner(PyObject *Py_UNUSED(module), PyObject *instances)
{
    if (!PyObject_TypeCheck(instances, table_type))
        return PyErr_Format(PyExc_TypeError, "it takes a Table");
    const struct hash_table *items = items_of(instances);
    for (uint32_t at = items->first; regions && at < items->end; at++) {
        PyObject *instance = object_in(items->records[at].value);
        if (instance && owner_number(instance))
            Py_RETURN_TRUE;
    }
    Py_RETURN_FALSE;
}

static PyObject *count_owned(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused)) { return PyLong_FromSize_t(owned_count); }

static PyObject *exhaust_owners(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    last_owner = OWNER_MAX;
    Py_RETURN_NONE;
}

int add_owners(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"has_owner", has_owner, METH_O, "(object): whether it is a graph, or a part of one."},
        {"any_has_owner", any_has_owner, METH_O, "(actors by key): whether one of them is a graph."},
        {"count_owned", count_owned, METH_NOARGS, "How many objects are in graphs, or were and are not freed yet."},
        {"exhaust_owners", exhaust_owners, METH_NOARGS, "For tests: the numbers of graphs begin again with the next one."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
