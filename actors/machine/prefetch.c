/* Prefetches into the CPU cache what the next commands of an entry will most likely read.
 *
 * With a million keys, a handler spends most of its time waiting for memory. It follows a chain of four cache
 * misses: the cell of the hash table, the record, the object that the record refers to, and the values of its
 * fields. Each address is known only when the previous line has arrived.
 *
 * So `prefetch` runs a pipeline ahead of the command loop. Each step asks for the cells of four commands, for the
 * records of the four before them, and so on. The lines arrive while handlers run.
 *
 * The guess is simple: a command reads its actor, and its fields are keys, either of other actors of that type or in
 * the actor's Tables.
 *
 * `prefetch_block` serves tables of medium size. A thousand actors fit in the cache, but leave it whenever the core
 * does something else. A table of that size may move while a handler runs, so no pointer into it can be kept.
 * Instead, a block of commands takes all steps at once, and waits for its lines in parallel.
 *
 * `prefetch_actors` takes the same steps for a list of keys.
 *
 * A *lookup* is one guessed access: a table and the hash of a key. Each of `fetch_cells`, `fetch_records`,
 * `fetch_objects` and `fetch_fields` takes one step for a group of lookups. The commands are *slots*, which follow each
 * other in the buffer `slots`, and a command's *target* has what is known about its message id.
 *
 * Invariant: nothing is changed and no Python runs, so a wrong guess only costs time.
 */
#include "command_loop.h"
#include "plain.h"
#include "type_object.h"

enum { SLOTS_AHEAD_BYTES = 1024, LINE_BYTES = 64, OTHER_ACTORS_MAX = 2, FIELDS_MAX = 3, MEDIUM_ACTORS_MIN = 256 };

/* The large tables of the actor that the last command was for. */
struct actor_tables {
    const struct target *target;
    const uint8_t *key;
    size_t key_length, count;
    const struct hash_table *all[TARGET_TABLES_MAX];
};

/* A command or a query that comes later in the run. */
struct coming {
    const struct target *target; /* NULL: nothing is fetched for it */
    const uint8_t *key, *body;
    uint16_t key_length;
    size_t body_bytes, slot_bytes;
};

/* Follow a path of fields from an actor to a Table. Returns NULL if the actor does not have the expected classes
 * along it. */
static const struct hash_table *table_at(PyObject *object, const struct table_path *path)
{
    for (size_t at = 0; object && at < path->depth; at++)
        object = Py_TYPE(object) == path->classes[at] ? *(PyObject **)((char *)object + path->offsets[at]) : NULL;
    return object && PyObject_TypeCheck(object, table_type) ? items_of(object) : NULL;
}

/* Make `tables` list the large Tables of the actor with this key, unless it does already. */
static void find_tables(struct actor_tables *tables, const struct target *target, const uint8_t *key, uint16_t length)
{
    if (tables->target == target && tables->key_length == length && are_equal(tables->key, key, length))
        return;
    *tables = (struct actor_tables){.target = target, .key = key, .key_length = length};
    PyObject *actor = table_object(target->instances, key, length);
    for (size_t at = 0; at < target->tables_count; at++) {
        const struct hash_table *table = table_at(actor, &target->tables[at]);
        if (table && is_large(table) && table->count)
            tables->all[tables->count++] = table;
    }
}

/* Add a lookup if there is room. `actors` is NULL unless the table's values are actors, whose fields are then fetched. */
static void add_lookup(struct lookups *lookups, const struct hash_table *table, uint64_t hash, const struct actors *actors)
{
    if (lookups->count < PREFETCH_LOOKUPS_MAX)
        lookups->all[lookups->count++] = (struct lookup){table, hash, NULL, actors};
}

static inline void add_actor(struct lookups *lookups, const struct coming *command)
{
    const struct target *target = command->target;
    struct key actor_key;
    make_key(&actor_key, KEY_BYTES, command->key, command->key_length);
    add_lookup(lookups, items_of(target->instances), actor_key.hash, target->route ? target->route->actors : NULL);
}

/* Add lookups for the command's actor, and for the actors that its fields may name. */
static void add_actors(struct lookups *lookups, const struct coming *command)
{
    const struct target *target = command->target;
    const struct actors *actors = target->route ? target->route->actors : NULL;
    add_actor(lookups, command);
    if (!target->may_name_actors)
        return;
    uint64_t hashes[CODEC_FIELDS_MAX];
    size_t count = codec_hashes(target->codec, command->body, command->body_bytes, target->key_kind, KEY_BYTES, hashes);
    for (size_t number = 0; number < count && number < OTHER_ACTORS_MAX; number++)
        add_lookup(lookups, items_of(target->instances), hashes[number], actors);
}

/* Add the lookups that a command will probably make in large tables. */
static void add_lookups(struct lookups *lookups, struct actor_tables *tables, const struct coming *command)
{
    const struct target *target = command->target;
    if (is_large(items_of(target->instances))) {
        add_actors(lookups, command);
        return;
    }
    if (!target->tables_count || !target->codec)
        return;
    find_tables(tables, target, command->key, command->key_length);
    for (size_t at = 0; at < tables->count; at++) {
        const struct hash_table *table = tables->all[at];
        uint64_t hashes[CODEC_FIELDS_MAX];
        /* Guess that all keys of this Table are of the same kind as its first, such as str or int. */
        unsigned int kind = table->records[table->first].key.head >> KEY_KIND_SHIFT;
        size_t count = codec_hashes(target->codec, command->body, command->body_bytes, kind, kind, hashes);
        for (size_t number = 0; number < count; number++)
            add_lookup(lookups, table, hashes[number], NULL);
    }
}

/* Describe the slot at `at`, or the message inside it if it is wrapped for a named caller. Returns 0 if there is no
 * whole slot. */
static inline int read_command(struct command_loop *self, const uint8_t *slots, size_t at, size_t bytes, struct coming *coming)
{
    struct command head;
    if (at + COMMAND_BYTES > bytes)
        return 0;
    memcpy(&head, slots + at, sizeof head);
    size_t body_at = COMMAND_BYTES + (size_t)head.key_length;
    if (head.length < body_at || head.length > bytes - at)
        return 0;
    *coming = (struct coming){
        .key = slots + at + COMMAND_BYTES,
        .key_length = head.key_length,
        .body = slots + at + body_at,
        .body_bytes = head.length - body_at,
        .slot_bytes = slot_padded(head.length),
    };
    if (head.type != TYPE_COMMAND && head.type != TYPE_QUERY)
        return 1;
    /* The tag is the message id. It is 0 for a system request, which may wrap a message for a named caller. */
    if (head.tag) {
        coming->target = target_of(self, head.tag);
        return 1;
    }
    struct execution wrapper = {.command = &head, .body = coming->body, .body_bytes = coming->body_bytes};
    struct execution inner;
    struct command inner_head;
    const struct target *target = unwrap(self, &wrapper, &inner, &inner_head);
    if (target)
        *coming = (struct coming){target, inner.key, inner.body, inner_head.key_length, inner.body_bytes, coming->slot_bytes};
    return 1;
}

/* Take the first step for the next few commands from `at` on: guess their lookups, and ask for the cells. Returns
 * the offset after those commands. */
static size_t fetch_cells(struct command_loop *self, struct lookups *lookups, const uint8_t *slots, size_t at,
                          size_t bytes)
{
    struct actor_tables tables = {0};
    lookups->count = 0;
    for (int number = 0; number < PREFETCH_COMMANDS; number++) {
        if (at + SLOTS_AHEAD_BYTES + LINE_BYTES < bytes) { /* the slots themselves were written by another core */
            __builtin_prefetch(slots + at + SLOTS_AHEAD_BYTES);
            __builtin_prefetch(slots + at + SLOTS_AHEAD_BYTES + LINE_BYTES);
        }
        struct coming command;
        if (!read_command(self, slots, at, bytes, &command))
            break;
        if (command.target)
            add_lookups(lookups, &tables, &command);
        at += command.slot_bytes;
    }
    /* Back to back, so that the CPU looks up their pages in parallel. */
    for (const struct lookup *lookup = lookups->all; lookup < lookups->all + lookups->count; lookup++)
        __builtin_prefetch(&lookup->table->cells[lookup->hash & lookup->table->mask]);
    return at;
}

static inline void fetch_records(struct lookups *lookups)
{
    for (struct lookup *lookup = lookups->all; lookup < lookups->all + lookups->count; lookup++)
        lookup->record = hash_table_guess(lookup->table, lookup->hash);
    for (const struct lookup *lookup = lookups->all; lookup < lookups->all + lookups->count; lookup++) {
        __builtin_prefetch(lookup->record);
        if (lookup->record && lookup->table->row_bytes) {
            const char *row = row_of(lookup->table, lookup->record);
            __builtin_prefetch(row);
            __builtin_prefetch(row + lookup->table->row_bytes - 1);
        }
    }
}

/* This must be inlined, since GCC removes the call of a function that only prefetches. */
static inline __attribute__((always_inline)) void fetch_objects(const struct lookups *lookups)
{
    for (size_t number = 0; number < lookups->count; number++) {
        const struct record *record = lookups->all[number].record;
        if (record && is_long(&record->key))
            __builtin_prefetch(record->key.outside.bytes);
        if (record && object_in(record->value)) {
            __builtin_prefetch(object_in(record->value));
            __builtin_prefetch(object_in(record->value) + 1); /* its first fields may begin the next line */
        }
    }
}

/* Ask for the values in each actor's first slots. `with_keys` includes the actor's key, which `key_for` in
 * execution.c uses. */
static inline __attribute__((always_inline)) void fetch_fields(const struct lookups *lookups, int with_keys)
{
    for (const struct lookup *lookup = lookups->all; lookup < lookups->all + lookups->count; lookup++) {
        PyObject *actor = lookup->actors && lookup->record ? object_in(lookup->record->value) : NULL;
        if (!actor)
            continue;
        /* The slots follow the object's header. If the actor keeps its key, that is in the first slot. */
        void **slot = (void **)(actor + 1);
        if (lookup->actors->keeps_key && !with_keys)
            slot++;
        void **end = (void **)((char *)actor + ((struct type_object *)Py_TYPE(actor))->instance_bytes);
        for (int count = 0; count < FIELDS_MAX && slot < end; count++, slot++)
            __builtin_prefetch(*slot);
    }
}

/* Fetch the actors of the next commands from the offset `at` on. Returns the offset at which to call this again. */
size_t prefetch_block(struct command_loop *self, const uint8_t *slots, size_t at, size_t bytes)
{
    struct lookups lookups;
    struct coming command;
    lookups.count = 0;
    for (int number = 0; number < PREFETCH_LOOKUPS_MAX && read_command(self, slots, at, bytes, &command); number++) {
        const struct hash_table *table = command.target ? items_of(command.target->instances) : NULL;
        if (table && table->count >= MEDIUM_ACTORS_MIN && !is_large(table))
            add_actor(&lookups, &command);
        else if (number == 0) /* the first command needs nothing, and the next ones are probably alike, so skip some */
            return at + SLOTS_AHEAD_BYTES;
        at += command.slot_bytes;
    }
    fetch_records(&lookups);
    fetch_objects(&lookups);
    fetch_fields(&lookups, 1);
    return at;
}

Py_ssize_t prefetch_actors(const struct actors *actors, PyObject *keys, Py_ssize_t at)
{
    const struct hash_table *table = items_of(actors->instances);
    struct lookups lookups;
    if (table->count < MEDIUM_ACTORS_MIN || Py_SIZE(keys) == 1)
        return Py_SIZE(keys);
    for (lookups.count = 0; lookups.count < PREFETCH_LOOKUPS_MAX && at < Py_SIZE(keys); at++) {
        PyObject *stored = PyList_GetItem(keys, at);
        struct key key;
        if (!PyBytes_CheckExact(stored))
            continue;
        make_key(&key, KEY_BYTES, PyBytes_AsString(stored), (uint32_t)Py_SIZE(stored));
        add_lookup(&lookups, table, key.hash, actors);
        __builtin_prefetch(&table->cells[key.hash & table->mask]);
    }
    fetch_records(&lookups);
    fetch_objects(&lookups);
    fetch_fields(&lookups, 1);
    return at;
}

void prefetch(struct command_loop *self, struct prefetch *ahead, const uint8_t *slots, size_t bytes)
{
    struct lookups *stages = ahead->stages;
    /* If a large table has freed its memory since the last step, the pointers in the pipeline may dangle. */
    if (ahead->released != large_tables_released)
        for (size_t at = 0; at < PREFETCH_STAGES; at++)
            stages[at].count = 0;
    ahead->released = large_tables_released;
    /* The first call takes enough steps to fill the pipeline, and each later call takes one. */
    do {
        /* `stages` is a ring of four groups of lookups. Each group gets its cells in one step, its records in the
         * next, then its objects, and then its fields. So `step + 3` is the group that the last step has filled,
         * `step + 1` is the oldest, and `step` is free for the next commands. */
        size_t step = ahead->steps++;
        fetch_fields(&stages[(step + 1) % PREFETCH_STAGES], 0);
        fetch_objects(&stages[(step + 2) % PREFETCH_STAGES]);
        fetch_records(&stages[(step + 3) % PREFETCH_STAGES]);
        ahead->at = fetch_cells(self, &stages[step % PREFETCH_STAGES], slots, ahead->at, bytes);
    } while (ahead->steps <= PREFETCH_STAGES);
}
