/* Implements the hash table of hash_table.h. Probing is linear, and at most half of the cells are in use.
 *
 * The *records* are an array in the order of insertion. A record's *position* is its number in that array, and a
 * removed record leaves a *hole*, whose value is 0. All records lie from `first` to before `end`. The *index* is an
 * array of *cells*, twice as many as the capacity, which lead from a hash to a position. A table may also have a *row*
 * of fixed size for each record. While `keeps_positions` is set, no record may move, since the rollback of a
 * transaction may restore a removed record at its old position.
 *
 * The hard part is growing without a pause. Rehashing ten million records at once would stall the replica for a long
 * time, so a large table prepares its *next index* in steps:
 *
 * 1. When the table is 7/8 full, `start_growth` allocates the next index.
 * 2. Each insertion then takes one step: it touches one page of that index, or adds one batch of records to it.
 *    Changes to records that the next index already has are made in both indexes.
 * 3. When the table is full, `finish_growth` remaps the records to twice their size, which copies nothing, and
 *    switches the indexes.
 *
 * If over a third of the records are holes, the table is compacted instead of doubled. Each step then also moves its
 * batch of records down. That leaves a *gap* of holes between the moved records and the others, which travels toward
 * the end:
 *
 *     [ moved, and in both indexes ][     gap     ][ not moved yet, and only in the current index ]
 *                                    ^ indexed      ^ gap_end
 *
 * A small table is simply rebuilt in one step.
 *
 * Invariant: lookups use only the current index, which is always complete. The next index may be dropped at any
 * time.
 *
 * The sections of this file are: keys, the index, memory, growth (which includes compaction), and the changes that
 * hash_table.h offers.
 */
#include "operating_system.h"

#include "hash_table.h"

/* The cells that refer to no record. A search ends at an EMPTY cell, but goes on past a REMOVED one. */
#define EMPTY 0u
#define REMOVED UINT32_MAX
#define GOLDEN_RATIO 0x9e3779b97f4a7c15
enum { RECORDS_MIN = 4, RECORDS_MAX = 1 << 30, SMALL_PAGE_BYTES = 4096, HUGE_PAGE_BYTES = 2 << 20, INDEX_BATCH = 32 };
/* The bound of `lead_of`. */
enum { LEAD_MAX = 2048 };
_Static_assert(sizeof(struct record) == 32, "a record never crosses a cache line");

/* The index that a table will have once it has doubled or been compacted. Positions are the same in both indexes:
 * doubling keeps the holes, and compaction corrects the current index as it moves each record. */
struct growth {
    struct hash_table next; /* the next index; only its cells are its own */
    size_t touched_bytes;   /* how much of those cells has been touched, which spreads out their page faults */
    uint32_t indexed;       /* the next index has exactly the records before this position */
    uint32_t gap_end;       /* compaction has left only holes from `indexed` to here */
    uint32_t steps_due;     /* the steps that have had to wait, since no record could move */
    uint64_t forks_seen;    /* the value of `forks` at the last step */
};

size_t large_tables;
uint64_t large_tables_released;
static uint64_t secret[4]; /* random bits in each hash, so that no client can choose keys that collide */
static uint64_t forks;     /* how often this process has forked */

int hash_table_seed(void) { return fill_randomly(secret, sizeof secret); }

/* Keys */

/* Multiply two words to 128 bits, and fold the halves together. */
static uint64_t mix(uint64_t left, uint64_t right)
{
    unsigned __int128 product = (unsigned __int128)left * right;
    return (uint64_t)product ^ (uint64_t)(product >> 64);
}

static uint64_t hash_words(const uint64_t words[3])
{
    uint64_t mixed = mix(mix(words[0] ^ secret[0], words[1] ^ secret[1]) ^ secret[2], words[2] ^ secret[3]);
    return mix(mixed, GOLDEN_RATIO);
}

static uint64_t hash_of(const union stored_key *key)
{
    return is_long(key) ? key->outside.hash : hash_words(key->words);
}

/* Return the first 8 bytes as a word, or as many as there are. It uses overlapping loads, since copying the bytes
 * through memory would stall the load that follows. */
static inline uint64_t word_of(const uint8_t *bytes, size_t length)
{
    _Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "the words of a key are its bytes");
    if (length >= 4) {
        size_t high_offset = length < 8 ? length - 4 : 4;
        uint32_t low, high;
        memcpy(&low, bytes, 4);
        memcpy(&high, bytes + high_offset, 4);
        return low | (uint64_t)high << (8 * high_offset);
    }
    uint64_t word = 0;
    while (length--)
        word = word << 8 | bytes[length];
    return word;
}

/* A stored key is three words. Their last byte is the *head*, with the key's kind and its length. A short key has its
 * bytes before the head. A long key has a pointer to its bytes, its hash and its length there, and KEY_IS_LONG in the
 * head. */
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
    /* Hash a long key 16 bytes at a time, with the hash so far as the third word. The last 16 may overlap. */
    uint64_t words[3] = {0, 0, length};
    for (size_t at = 0; at < length; at += 16) {
        memcpy(words, bytes + (at + 16 <= length ? at : length - 16), 16);
        words[2] = hash_words(words);
    }
    stored->outside.bytes = bytes;
    stored->outside.hash = key->hash = words[2];
    stored->words[2] = length | (uint64_t)(kind << KEY_KIND_SHIFT | KEY_IS_LONG) << 56;
}

/* Compare the last two words first. For a long key they are its hash, length and kind, so its bytes are rarely read
 * in vain. */
static int is_equal(const union stored_key *left, const union stored_key *right)
{
    if (left->words[1] != right->words[1] || left->words[2] != right->words[2])
        return 0;
    return is_long(left) ? memcmp(left->outside.bytes, right->outside.bytes, left->outside.length) == 0
                        : left->words[0] == right->words[0];
}

/* Give a long key a copy of its bytes, which its record will own. Returns 0 if there is no memory. */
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

/* Return the *tag* of a hash: the part of it that a cell keeps. The bits of `mask` in a cell hold its record's position
 * plus 1, and the bits above them hold the tag. */
static uint32_t tag_of(const struct hash_table *table, uint64_t hash) { return (uint32_t)(hash >> 32) & ~table->mask; }

/* Return the next record, from the cell `*at` on, whose cell matches the hash, and leave `*at` at that cell. Returns
 * NULL at an empty cell. */
static inline struct record *candidate(const struct hash_table *table, uint64_t hash, uint32_t *at)
{
    for (;; ++*at) {
        *at &= table->mask;
        uint32_t cell = table->cells[*at];
        if (cell == EMPTY)
            return NULL;
        if ((cell & ~table->mask) == tag_of(table, hash) && cell != REMOVED)
            return &table->records[(cell & table->mask) - 1];
    }
}

const struct record *hash_table_guess(const struct hash_table *table, uint64_t hash)
{
    uint32_t at = (uint32_t)hash;
    return candidate(table, hash, &at);
}

struct record *hash_table_find(const struct hash_table *table, const struct key *key)
{
    if (!table->count)
        return NULL; /* it may have no cells at all */
    for (uint32_t at = (uint32_t)key->hash;; at++) {
        struct record *record = candidate(table, key->hash, &at);
        if (!record || is_equal(&record->key, &key->stored))
            return record;
    }
}

/* Enter the record at this position into the index. A cell holds that position plus 1, since 0 means EMPTY. */
static void add_cell(struct hash_table *table, uint64_t hash, uint32_t position)
{
    uint32_t at = (uint32_t)hash & table->mask;
    while (table->cells[at] != EMPTY && table->cells[at] != REMOVED)
        at = (at + 1) & table->mask;
    if (table->cells[at] == EMPTY) /* a REMOVED cell is counted already */
        table->used_cells++;
    table->cells[at] = tag_of(table, hash) | (position + 1);
}

/* Return the cell that refers to a record of the table. */
static uint32_t *cell_of(const struct hash_table *table, uint64_t hash, const struct record *record)
{
    uint32_t at = (uint32_t)hash;
    while (candidate(table, hash, &at) != record)
        at++;
    return &table->cells[at];
}

/* Add the cells of one batch of records, from `at` and before `end`. Returns the position after the batch. */
static uint32_t index_batch(struct hash_table *table, uint32_t at, uint32_t end)
{
    uint64_t hashes[INDEX_BATCH];
    uint32_t count = end - at < INDEX_BATCH ? end - at : INDEX_BATCH;
    const struct record *records = &table->records[at];
    for (uint32_t number = 0; number < count; number++) {
        hashes[number] = hash_of(&records[number].key);
        __builtin_prefetch(&table->cells[hashes[number] & table->mask]);
    }
    for (uint32_t number = 0; number < count; number++)
        if (records[number].value)
            add_cell(table, hashes[number], at + number);
    return at + count;
}

/* Memory
 *
 * A small table is one block. A large one has a mapping each for its records, rows and cells, so that they can grow
 * without being copied, return to the system, and use huge pages, without which each lookup would also miss the TLB.
 */

static size_t cells_bytes(size_t capacity) { return 2 * capacity * sizeof(uint32_t); }

static size_t bytes_for(const struct hash_table *table, size_t capacity)
{
    return capacity * (sizeof(struct record) + table->row_bytes) + cells_bytes(capacity);
}

static int is_mapped(const struct hash_table *table) { return bytes_for(table, capacity_of(table)) >= HUGE_PAGE_BYTES; }

/* Update the global counters of hash_table.h before a table frees or replaces its memory. */
static void count_release(const struct hash_table *table)
{
    if (is_large(table)) {
        large_tables--;
        large_tables_released++;
    }
}

static void *map_array(size_t bytes)
{
    void *array = bytes ? map_pages(bytes) : NULL;
    if (array)
        prefer_huge_pages(array, bytes);
    return array;
}

static void unmap_arrays(const struct hash_table *table)
{
    size_t capacity = capacity_of(table);
    if (table->records)
        unmap_pages(table->records, capacity * sizeof(struct record));
    if (table->rows)
        unmap_pages(table->rows, capacity * table->row_bytes);
    if (table->cells)
        unmap_pages(table->cells, cells_bytes(capacity));
}

/* Allocate an empty table's memory. */
static int allocate(struct hash_table *table, size_t capacity)
{
    struct hash_table made = *table;
    made.mask = (uint32_t)(2 * capacity - 1);
    if (is_mapped(&made)) {
        made.records = map_array(capacity * sizeof(struct record));
        made.rows = map_array(capacity * made.row_bytes);
        made.cells = map_array(cells_bytes(capacity));
        if (!made.records || (made.row_bytes && !made.rows) || !made.cells) {
            unmap_arrays(&made);
            return 0;
        }
    } else {
        made.records = allocate_aligned(sizeof(struct record), bytes_for(&made, capacity));
        if (!made.records)
            return 0;
        memset(made.records, 0, bytes_for(&made, capacity));
        made.rows = (char *)(made.records + capacity);
        made.cells = (uint32_t *)(made.rows + capacity * made.row_bytes);
    }
    *table = made;
    if (is_large(table))
        large_tables++;
    return 1;
}

static void release(const struct hash_table *table)
{
    count_release(table);
    if (is_mapped(table))
        unmap_arrays(table);
    else
        free_aligned(table->records);
}

/* Make a mapped table's records and rows twice as long. If that fails, it returns 0, and both are as long as before,
 * though the rows may have moved. */
static int double_arrays(struct hash_table *table)
{
    size_t capacity = capacity_of(table), rows_bytes = capacity * table->row_bytes;
    char *rows = rows_bytes ? remap_pages(table->rows, rows_bytes, 2 * rows_bytes) : NULL;
    if (rows_bytes && !rows)
        return 0;
    table->rows = rows;
    struct record *records = remap_pages(table->records, capacity * sizeof *records, 2 * capacity * sizeof *records);
    if (records)
        table->records = records;
    else if (rows)
        (void)remap_pages(rows, 2 * rows_bytes, rows_bytes); /* a mapping shrinks where it is */
    return records != NULL;
}

/* Growth */

/* Return whether this many records would leave no room for half as many again. */
static int is_crowded(size_t capacity, size_t records) { return capacity <= records + records / 2; }

/* Return whether at most `room` positions are left, or at most that many of the cells that may be used. */
static int is_nearly_full(const struct hash_table *table, uint32_t room)
{
    uint32_t limit = capacity_of(table) - room;
    return table->end >= limit || table->used_cells >= limit;
}

/* Return by how many insertions this table grows, and touches new memory, ahead of need. Each large table gets
 * another lead, derived from its address. A virtual machine can take 10 ms to supply a huge page, and tables that
 * are filled together would otherwise all ask for one in the same command. */
static uint32_t lead_of(const struct hash_table *table)
{
    return is_large(table) ? (uint32_t)(mix((uintptr_t)table, GOLDEN_RATIO) % LEAD_MAX) : 0;
}

/* Take the page fault now, if a huge page begins at this unused position. */
static void touch_position(struct hash_table *table, uint32_t position)
{
    uintptr_t address = (uintptr_t)table->records + (size_t)position * sizeof(struct record);
    if (address % HUGE_PAGE_BYTES == 0 && position < capacity_of(table))
        ((volatile struct record *)address)->value = 0;
}

/* Return the capacity that the table is to have next, or 0 if it has to be rebuilt in one step.
 *
 * A crowded table doubles. Any other is full of holes and is compacted, to the smallest capacity that is still
 * mapped and not crowded. `expected` allows for the records that arrive during the compaction. */
static size_t next_capacity(const struct hash_table *table)
{
    size_t capacity = capacity_of(table), expected = table->count + capacity / 16;
    if (!CAN_REMAP_PAGES || !is_mapped(table))
        return 0;
    if (is_crowded(capacity, table->count))
        return capacity < RECORDS_MAX ? 2 * capacity : 0;
    if (bytes_for(table, capacity / 2) < HUGE_PAGE_BYTES)
        return 0; /* it may have to become a small table */
    while (bytes_for(table, capacity / 2) >= HUGE_PAGE_BYTES && !is_crowded(capacity / 2, expected))
        capacity /= 2;
    return capacity;
}

/* Allocate the next index. Returns 0 if the table cannot grow in steps. */
static int start_growth(struct hash_table *table)
{
    size_t capacity = next_capacity(table);
    struct growth *growth = capacity ? calloc(1, sizeof *growth) : NULL;
    uint32_t *cells = growth ? map_array(cells_bytes(capacity)) : NULL;
    if (!cells) {
        free(growth);
        return 0;
    }
    growth->next = (struct hash_table){.records = table->records, .cells = cells, .mask = (uint32_t)(2 * capacity - 1)};
    table->growth = growth;
    return 1;
}

static int is_compacting(const struct hash_table *table) { return table->growth && table->growth->next.mask <= table->mask; }

static int is_in_gap(const struct hash_table *table, uint32_t position)
{
    return table->growth && table->growth->indexed <= position && position < table->growth->gap_end;
}

/* Free the next index, if there is one. This abandons a growth that is not complete. */
static void end_growth(struct hash_table *table)
{
    if (!table->growth)
        return;
    unmap_pages(table->growth->next.cells, cells_bytes(capacity_of(&table->growth->next)));
    free(table->growth);
    table->growth = NULL;
}

/* Exchange the index for the next one, which is complete. */
static void switch_index(struct hash_table *table)
{
    count_release(table);
    struct hash_table next = table->growth->next;
    table->growth->next = *table; /* so that `end_growth` frees the old cells */
    table->cells = next.cells;
    table->mask = next.mask;
    table->used_cells = next.used_cells;
    if (is_large(table))
        large_tables++;
    end_growth(table);
}

/* Move a record and its row down into a hole, and correct its cell in the current index. */
static void move_record(struct hash_table *table, uint64_t hash, uint32_t from, uint32_t to)
{
    struct record *source = &table->records[from], *target = &table->records[to];
    *cell_of(table, hash, source) = tag_of(table, hash) | (to + 1);
    *target = *source;
    if (table->row_bytes)
        memcpy(row_of(table, target), row_of(table, source), table->row_bytes);
    memset(source, 0, sizeof *source);
    if (to < table->first)
        table->first = to;
}

/* Return whether another batch could make the next index too full. Removed records use up its cells too. */
static int is_next_exhausted(const struct hash_table *table)
{
    const struct growth *growth = table->growth;
    uint32_t capacity = capacity_of(&growth->next), used = growth->next.used_cells;
    if (is_compacting(table))
        return used + INDEX_BATCH >= capacity || growth->indexed + INDEX_BATCH >= capacity;
    return used >= capacity_of(table) + growth->indexed;
}

/* Move one batch of records down across the gap, and add them to the next index. Returns 1 if that was the last
 * batch, and the table has room again. */
static int compact_batch(struct hash_table *table)
{
    struct growth *growth = table->growth;
    if (is_next_exhausted(table)) {
        end_growth(table);
        return 0;
    }
    uint64_t hashes[INDEX_BATCH];
    uint32_t positions[INDEX_BATCH], count = 0;
    /* Collect the records that follow the gap, and prefetch their cells in both indexes. */
    uint32_t at = growth->gap_end > table->first ? growth->gap_end : table->first;
    for (uint32_t left = INDEX_BATCH; left && at < table->end; left--, at++) {
        if (!table->records[at].value)
            continue;
        uint64_t hash = hash_of(&table->records[at].key);
        hashes[count] = hash;
        positions[count++] = at;
        __builtin_prefetch(&table->cells[hash & table->mask]);
        __builtin_prefetch(&growth->next.cells[hash & growth->next.mask]);
    }
    for (uint32_t number = 0; number < count; number++) {
        if (positions[number] != growth->indexed)
            move_record(table, hashes[number], positions[number], growth->indexed);
        add_cell(&growth->next, hashes[number], growth->indexed++);
    }
    growth->gap_end = at;
    if (growth->gap_end < table->end)
        return 0;
    /* The gap has reached the end. Cut it off, shrink the mappings, and switch to the next index. */
    if (table->end > growth->indexed)
        table->end = growth->indexed;
    if (!table->count)
        table->first = table->end;
    size_t capacity = capacity_of(table), new_capacity = capacity_of(&growth->next);
    (void)remap_pages(table->records, capacity * sizeof(struct record), new_capacity * sizeof(struct record));
    if (table->row_bytes)
        (void)remap_pages(table->rows, capacity * table->row_bytes, new_capacity * table->row_bytes);
    switch_index(table);
    return 1;
}

void hash_table_note_fork(void) { forks++; }

/* After a fork, the first write to each page faults again, and a step writes to as many pages as it indexes records.
 * So a table that doubles touches the pages once more, if it can still finish before it is 15/16 full. A compaction
 * would gain little, since it also writes all over the current index. */
static void retouch_after_fork(struct hash_table *table)
{
    struct growth *growth = table->growth;
    size_t capacity = capacity_of(table);
    size_t pages = cells_bytes(capacity_of(&growth->next)) / SMALL_PAGE_BYTES;
    size_t steps = pages + (capacity - growth->indexed) / INDEX_BATCH;
    size_t used = table->end > table->used_cells ? table->end : table->used_cells;
    if (!is_compacting(table) && used + steps < capacity - capacity / 16)
        growth->touched_bytes = 0;
    growth->forks_seen = forks;
}

/* Write to one more page of the next index without changing it, to take its page fault now. */
static void touch_next_page(struct growth *growth)
{
    volatile uint32_t *cell = &growth->next.cells[growth->touched_bytes / sizeof(uint32_t)];
    *cell = growth->next.used_cells ? *cell : EMPTY; /* to read a fresh page first would take a second fault */
    growth->touched_bytes += SMALL_PAGE_BYTES;
}

/* Take the steps that are due. A compaction waits while positions are kept. Beginning at 7/8 full with one step for
 * each insertion, the work is done before a commit asks for room at 15/16. */
static void advance_growth(struct hash_table *table)
{
    while (table->growth && table->growth->steps_due && !(table->keeps_positions && is_compacting(table))) {
        struct growth *growth = table->growth;
        growth->steps_due--;
        if (growth->forks_seen != forks)
            retouch_after_fork(table);
        if (growth->touched_bytes < cells_bytes(capacity_of(&growth->next))) {
            touch_next_page(growth);
        } else if (is_compacting(table)) {
            (void)compact_batch(table);
        } else if (growth->indexed + INDEX_BATCH <= table->end) {
            growth->indexed = index_batch(&growth->next, growth->indexed, table->end);
        }
    }
}

/* Take all steps that are left. Returns 0 if the table has no more room than before. */
static int finish_growth(struct hash_table *table)
{
    if (!table->growth) {
        /* Only a doubling is begun this late. A table that is full of holes is left to `rebuild`. */
        if (!is_crowded(capacity_of(table), table->count) || !start_growth(table))
            return 0;
    }
    while (is_compacting(table) && !table->keeps_positions)
        if (compact_batch(table))
            return 1;
    if (!table->growth || is_compacting(table))
        return 0; /* the compaction was abandoned, or may not move records now */
    if (!double_arrays(table))
        return 0;
    struct growth *growth = table->growth;
    growth->next.records = table->records;
    while (growth->indexed < table->end)
        growth->indexed = index_batch(&growth->next, growth->indexed, table->end);
    switch_index(table);
    return 1;
}

/* In one step, make room for half as many records again, and close the holes unless positions are kept. */
static int rebuild(struct hash_table *table, uint32_t row_bytes)
{
    size_t keeps_positions = table->keeps_positions;
    size_t needed = keeps_positions ? table->end : table->count;
    size_t capacity = keeps_positions ? capacity_of(table) : RECORDS_MIN;
    while (is_crowded(capacity, needed))
        capacity *= 2;
    struct hash_table rebuilt = {
        .count = table->count, .row_bytes = row_bytes, .keeps_positions = keeps_positions,
        .has_kept_holes = keeps_positions, .changes = table->changes};
    if (capacity > RECORDS_MAX)
        return 0;
    end_growth(table);
    /* If the size stays the same, reuse the memory. Copying the records to fresh pages would take most of the time in
     * page faults. */
    int is_in_place = is_mapped(table) && capacity == capacity_of(table) && row_bytes == table->row_bytes;
    if (is_in_place) {
        rebuilt.records = table->records;
        rebuilt.rows = table->rows;
        rebuilt.cells = memset(table->cells, 0, cells_bytes(capacity));
        rebuilt.mask = table->mask;
        if (is_large(table))
            large_tables_released++;
    } else if (!allocate(&rebuilt, capacity)) {
        return 0;
    }
    for (uint32_t at = table->first; at < table->end; at++) {
        struct record *source = &table->records[at];
        if (!source->value)
            continue;
        struct record *target = &rebuilt.records[keeps_positions ? at : rebuilt.end++];
        if (target == source)
            continue;
        *target = *source;
        if (table->row_bytes)
            memcpy(row_of(&rebuilt, target), row_of(table, source), row_bytes);
        if (is_in_place)
            memset(source, 0, sizeof *source);
    }
    if (keeps_positions) {
        rebuilt.first = table->first;
        rebuilt.end = table->end;
    }
    for (uint32_t at = rebuilt.first; at < rebuilt.end;)
        at = index_batch(&rebuilt, at, rebuilt.end);
    if (!is_in_place)
        release(table);
    *table = rebuilt;
    return 1;
}

static int make_room(struct hash_table *table) { return finish_growth(table) || rebuild(table, table->row_bytes); }

/* Return the next index if it has got past this position, and so has to learn of a change there. Otherwise return
 * NULL. */
static struct hash_table *next_index(const struct hash_table *table, size_t position)
{
    return table->growth && position < table->growth->indexed ? &table->growth->next : NULL;
}

/* Enter a new or restored record into the index, and into the next index if necessary. */
static inline void index_record(struct hash_table *table, uint64_t hash, uint32_t position)
{
    add_cell(table, hash, position);
    if (is_in_gap(table, position)) /* the gap may hold only holes, so it now ends before this record */
        table->growth->gap_end = position;
    struct hash_table *next = next_index(table, position);
    if (!next)
        return;
    add_cell(next, hash, position);
    if (is_next_exhausted(table))
        end_growth(table);
}

/* Changes */

int hash_table_add_rows(struct hash_table *table, uint32_t row_bytes) { return rebuild(table, row_bytes); }

int hash_table_append(struct hash_table *table, const struct key *key, uint64_t value)
{
    struct record record = {value, key->stored};
    uint32_t lead = lead_of(table);
    if (!own_key(&record.key))
        return 0;
    if (is_nearly_full(table, lead) && !make_room(table)) {
        make_hole(&record);
        return 0;
    }
    if (lead)
        touch_position(table, table->end + lead);
    table->records[table->end] = record;
    index_record(table, key->hash, table->end++);
    table->count++;
    table->changes++;
    if (!table->growth && is_nearly_full(table, capacity_of(table) / 8 + lead))
        (void)start_growth(table);
    if (table->growth) {
        table->growth->steps_due++;
        advance_growth(table);
    }
    return 1;
}

void hash_table_remove(struct hash_table *table, struct record *record)
{
    uint64_t hash = hash_of(&record->key);
    struct hash_table *next = next_index(table, (size_t)(record - table->records));
    *cell_of(table, hash, record) = REMOVED;
    if (next)
        *cell_of(next, hash, record) = REMOVED;
    make_hole(record);
    table->count--;
    table->changes++;
    /* Move both bounds inward past the holes. The gap of a compaction is skipped in one step. */
    while (table->end > table->first && !table->records[table->end - 1].value) {
        if (is_in_gap(table, table->end - 1) && table->first < table->growth->indexed)
            table->end = table->growth->indexed;
        else
            table->end--;
    }
    while (table->first < table->end && !table->records[table->first].value)
        table->first = is_in_gap(table, table->first) ? table->growth->gap_end : table->first + 1;
}

int hash_table_restore(struct hash_table *table, const struct key *key, uint64_t value, uint32_t position)
{
    struct record record = {value, key->stored};
    if (table->used_cells == capacity_of(table) && !make_room(table))
        return 0;
    if (!own_key(&record.key))
        return 0;
    table->records[position] = record;
    index_record(table, key->hash, position);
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
    /* A commit makes room as soon as the table is 15/16 full. A table that both loses and gains keys in each
     * transaction would otherwise fill up within a transaction. It would then be rebuilt twice: once with its holes,
     * since no record may move, and once more here to close them. A rollback leaves the making of room to the next
     * commit, so that it takes constant time. */
    table->keeps_positions = 0;
    if (is_commit)
        advance_growth(table);
    if (table->has_kept_holes)
        (void)rebuild(table, table->row_bytes);
    else if (table->cells && is_commit && is_nearly_full(table, capacity_of(table) / 16))
        (void)make_room(table);
}

void hash_table_shrink(struct hash_table *table)
{
    /* Rebuilding makes a copy. With so few records, that copy is small enough to fit even when memory is short. */
    if (is_mapped(table) && table->count < capacity_of(table) / 16)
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
    /* `end` passes a record only once the copy owns its key, so that clearing the copy frees none of the original's. */
    copy->first = table->first;
    for (copy->end = table->first; copy->end < table->end; copy->end++) {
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
    end_growth(table);
    release(table);
    *table = (struct hash_table){0};
}
