/* See hash_table.h. Probing is linear, and at most half of the cells are in use. */
#include "operating_system.h"

#include "hash_table.h"

#define EMPTY 0u
#define REMOVED UINT32_MAX
enum { RECORDS_MIN = 4, RECORDS_MAX = 1 << 30, HUGE_PAGE_BYTES = 2 << 20, REBUILD_BATCH = 32 };

_Static_assert(sizeof(struct record) == 32, "a record never crosses a cache line");

size_t large_tables;
uint64_t large_tables_released;
static uint64_t secret[4];

int hash_table_seed(void) { return fill_randomly(secret, sizeof secret); }

/* Keys */

static uint64_t mix(uint64_t left, uint64_t right)
{
    unsigned __int128 product = (unsigned __int128)left * right;
    return (uint64_t)product ^ (uint64_t)(product >> 64);
}

static uint64_t hash_words(const uint64_t words[3])
{
    uint64_t mixed = mix(mix(words[0] ^ secret[0], words[1] ^ secret[1]) ^ secret[2], words[2] ^ secret[3]);
    return mix(mixed, 0x9e3779b97f4a7c15);
}

static uint64_t hash_of(const union stored_key *key)
{
    return is_long(key) ? key->outside.hash : hash_words(key->words);
}

/* The first 8 bytes, or as many as there are. A copy through memory would stall the load that follows it. */
static inline uint64_t word_of(const uint8_t *bytes, size_t length)
{
    _Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "the words of a key are its bytes");
    if (length >= 4) {
        size_t second = length < 8 ? length - 4 : 4;
        uint32_t low, high;
        memcpy(&low, bytes, 4);
        memcpy(&high, bytes + second, 4);
        return low | (uint64_t)high << 8 * second;
    }
    uint64_t word = 0;
    while (length--)
        word = word << 8 | bytes[length];
    return word;
}

void make_key(struct key *key, unsigned int kind, const void *source, uint32_t length)
{
    const uint8_t *bytes = source;
    union stored_key *stored = &key->stored;
    if (length <= KEY_INLINE_BYTES) {
        uint64_t head = kind << KEY_KIND_SHIFT | length;
        stored->words[0] = word_of(bytes, length);
        stored->words[1] = length > 8 ? word_of(bytes + 8, length - 8) : 0;
        stored->words[2] = (length > 16 ? word_of(bytes + 16, length - 16) : 0) | head << 56;
        key->hash = hash_words(stored->words);
        return;
    }
    uint64_t words[3] = {0, 0, length};
    for (size_t at = 0; at < length; at += 16) {
        memcpy(words, bytes + (at + 16 <= length ? at : length - 16), 16);
        words[2] = hash_words(words);
    }
    stored->outside.bytes = bytes;
    stored->outside.hash = key->hash = words[2];
    stored->words[2] = length | (uint64_t)(kind << KEY_KIND_SHIFT | KEY_IS_LONG) << 56;
}

static int is_equal(const union stored_key *left, const union stored_key *right)
{
    if (left->words[1] != right->words[1] || left->words[2] != right->words[2])
        return 0;
    return is_long(left) ? memcmp(left->outside.bytes, right->outside.bytes, left->outside.length) == 0
                        : left->words[0] == right->words[0];
}

/* Give a long key bytes of its own. */
static int own_key(union stored_key *key)
{
    if (!is_long(key))
        return 1;
    uint8_t *bytes = malloc(key->outside.length);
    if (bytes)
        key->outside.bytes = memcpy(bytes, key->outside.bytes, key->outside.length);
    return bytes != NULL;
}

static void make_hole(struct record *record)
{
    if (is_long(&record->key))
        free((void *)record->key.outside.bytes);
    memset(record, 0, sizeof *record);
}

/* The index */

static uint32_t tag_of(const struct hash_table *table, uint64_t hash) { return (uint32_t)(hash >> 32) & ~table->mask; }

/* The next record, starting at cell `*at`, whose cell matches the hash; `*at` is left at that cell. */
static inline struct record *candidate(const struct hash_table *table, uint64_t hash, uint32_t *at)
{
    for (uint32_t cell; (cell = table->cells[*at &= table->mask]) != EMPTY; ++*at)
        if ((cell & ~table->mask) == tag_of(table, hash) && cell != REMOVED)
            return &table->records[(cell & table->mask) - 1];
    return NULL;
}

const struct record *hash_table_guess(const struct hash_table *table, uint64_t hash)
{
    uint32_t at = (uint32_t)hash;
    return candidate(table, hash, &at);
}

struct record *hash_table_find(const struct hash_table *table, const struct key *key)
{
    struct record *record;
    for (uint32_t at = (uint32_t)key->hash; table->count && (record = candidate(table, key->hash, &at)); at++)
        if (is_equal(&record->key, &key->stored))
            return record;
    return NULL;
}

static void add_cell(struct hash_table *table, uint64_t hash, uint32_t number)
{
    uint32_t at = (uint32_t)hash & table->mask;
    while (table->cells[at] != EMPTY && table->cells[at] != REMOVED)
        at = (at + 1) & table->mask;
    table->used_cells += table->cells[at] == EMPTY;
    table->cells[at] = tag_of(table, hash) | (number + 1);
}

/* Memory */

static size_t bytes_for(const struct hash_table *table, size_t capacity)
{
    return capacity * (2 * sizeof(uint32_t) + sizeof(struct record) + table->row_bytes);
}

/* One block holds the records, then their rows, then the cells. The records come first so that it can grow in place. */
static void lay_out(struct hash_table *table, void *block, size_t capacity)
{
    table->records = block;
    table->mask = (uint32_t)(2 * capacity - 1);
    table->cells = (uint32_t *)((char *)(table->records + capacity) + capacity * table->row_bytes);
    large_tables += is_large(table);
}

static void count_release(const struct hash_table *table)
{
    large_tables -= is_large(table);
    large_tables_released += is_large(table);
}

static int is_mapped(const struct hash_table *table) { return bytes_for(table, capacity_of(table)) >= HUGE_PAGE_BYTES; }

/* Allocate an empty table's memory. A large block is mapped, so that it can be returned to the system and can use huge
 * pages, without which each lookup would also miss the TLB. */
static int allocate(struct hash_table *table, size_t capacity)
{
    size_t bytes = bytes_for(table, capacity);
    void *block;
    if (bytes < HUGE_PAGE_BYTES) {
        if (!(block = allocate_aligned(sizeof(struct record), bytes)))
            return 0;
        memset(block, 0, bytes);
    } else {
        if (!(block = map_pages(bytes)))
            return 0;
        prefer_huge_pages(block, bytes);
    }
    lay_out(table, block, capacity);
    return 1;
}

static void release(const struct hash_table *table)
{
    count_release(table);
    if (is_mapped(table))
        unmap_pages(table->records, bytes_for(table, capacity_of(table)));
    else
        free_aligned(table->records);
}

/* Give `rebuilt` the mapped block of `table`, at least as large as before and with empty cells. Copying the records to
 * fresh pages would take most of a rebuild's time in page faults. `table` still describes where records and rows are. */
static int remap(struct hash_table *rebuilt, struct hash_table *table, size_t capacity)
{
    size_t before = capacity_of(table), bytes = bytes_for(table, before);
    char *block = remap_pages(table->records, bytes, bytes_for(table, capacity));
    if (!block)
        return 0;
    count_release(table);
    lay_out(rebuilt, block, capacity);
    memset(block + bytes - 2 * before * sizeof(uint32_t), 0, 2 * before * sizeof(uint32_t));
    if (capacity > before) {
        char *rows = (char *)(rebuilt->records + before), *moved_rows = (char *)(rebuilt->records + capacity);
        size_t rows_bytes = before * table->row_bytes, gap = (size_t)(moved_rows - rows);
        memmove(moved_rows, rows, rows_bytes);
        memset(rows, 0, rows_bytes < gap ? rows_bytes : gap);
    }
    table->records = rebuilt->records;
    table->mask = rebuilt->mask;
    return 1;
}

/* Make room for half as many records again, and close the holes unless positions are kept. */
static int rebuild(struct hash_table *table, uint32_t row_bytes)
{
    size_t keeps = table->keeps_positions, needed = keeps ? table->end : table->count;
    size_t capacity = keeps ? capacity_of(table) : RECORDS_MIN;
    while (capacity <= needed + needed / 2)
        capacity *= 2;
    struct hash_table rebuilt = {
        .count = table->count, .row_bytes = row_bytes, .keeps_positions = keeps,
        .has_kept_holes = keeps, .changes = table->changes};
    if (capacity > RECORDS_MAX)
        return 0;
    int is_in_place =
        is_mapped(table) && capacity >= capacity_of(table) && row_bytes == table->row_bytes && remap(&rebuilt, table, capacity);
    if (!is_in_place && !allocate(&rebuilt, capacity))
        return 0;
    for (uint32_t at = table->first; at < table->end;) {
        uint64_t hashes[REBUILD_BATCH];
        uint32_t positions[REBUILD_BATCH], count = 0;
        for (; at < table->end && count < REBUILD_BATCH; at++) {
            struct record *source = &table->records[at], *target = &rebuilt.records[keeps ? at : rebuilt.end];
            if (!source->value)
                continue;
            if (target != source) {
                *target = *source;
                if (table->row_bytes)
                    memcpy(row_of(&rebuilt, target), row_of(table, source), row_bytes);
                if (is_in_place)
                    memset(source, 0, sizeof *source);
            }
            positions[count] = keeps ? at : rebuilt.end++;
            hashes[count] = hash_of(&target->key);
            __builtin_prefetch(&rebuilt.cells[hashes[count++] & rebuilt.mask]);
        }
        for (uint32_t number = 0; number < count; number++)
            add_cell(&rebuilt, hashes[number], positions[number]);
    }
    if (keeps) {
        rebuilt.first = table->first;
        rebuilt.end = table->end;
    }
    if (!is_in_place)
        release(table);
    *table = rebuilt;
    return 1;
}

/* Changes */

int hash_table_add_rows(struct hash_table *table, uint32_t row_bytes) { return rebuild(table, row_bytes); }

int hash_table_append(struct hash_table *table, const struct key *key, uint64_t value)
{
    struct record record = {value, key->stored};
    int is_full = table->end == capacity_of(table) || table->used_cells == capacity_of(table);
    if (!own_key(&record.key))
        return 0;
    if (is_full && !rebuild(table, table->row_bytes)) {
        make_hole(&record);
        return 0;
    }
    table->records[table->end] = record;
    add_cell(table, key->hash, table->end++);
    table->count++;
    table->changes++;
    return 1;
}

void hash_table_remove(struct hash_table *table, struct record *record)
{
    uint64_t hash = hash_of(&record->key);
    uint32_t at = (uint32_t)hash;
    while (candidate(table, hash, &at) != record)
        at++;
    table->cells[at] = REMOVED;
    make_hole(record);
    table->count--;
    table->changes++;
    while (table->end > table->first && !table->records[table->end - 1].value)
        table->end--;
    while (table->first < table->end && !table->records[table->first].value)
        table->first++;
}

int hash_table_restore(struct hash_table *table, const struct key *key, uint64_t value, uint32_t position)
{
    struct record record = {value, key->stored};
    if ((table->used_cells == capacity_of(table) && !rebuild(table, table->row_bytes)) || !own_key(&record.key))
        return 0;
    table->records[position] = record;
    add_cell(table, key->hash, position);
    if (!table->count || position < table->first)
        table->first = position;
    if (!table->count || position >= table->end)
        table->end = position + 1;
    table->count++;
    table->changes++;
    return 1;
}

void hash_table_release_positions(struct hash_table *table, int is_commit)
{
    /* A table that both loses and gains keys in each transaction would otherwise fill up within one, and grow twice.
     * A rollback leaves that to the next commit, so that it takes constant time. */
    uint32_t nearly_full = capacity_of(table) - capacity_of(table) / 16;
    table->keeps_positions = 0;
    int makes_room = is_commit && (table->end >= nearly_full || table->used_cells >= nearly_full);
    if (table->cells && (table->has_kept_holes || makes_room))
        (void)rebuild(table, table->row_bytes);
}

int hash_table_copy(struct hash_table *copy, const struct hash_table *table)
{
    if (!table->count)
        return 1;
    if (!allocate(copy, capacity_of(table)))
        return 0;
    memcpy(copy->cells, table->cells, ((size_t)table->mask + 1) * sizeof *table->cells);
    memcpy(copy->records, table->records, table->end * sizeof *table->records);
    copy->count = table->count;
    copy->used_cells = table->used_cells;
    for (copy->first = copy->end = table->first; copy->end < table->end; copy->end++) {
        if (!own_key(&copy->records[copy->end].key)) {
            hash_table_clear(copy);
            return 0;
        }
    }
    return 1;
}

void hash_table_clear(struct hash_table *table)
{
    for (uint32_t at = table->first; at < table->end; at++)
        if (is_long(&table->records[at].key))
            make_hole(&table->records[at]);
    release(table);
    *table = (struct hash_table){0};
}
