/* A hash table that keeps the order of insertion, and grows without a pause. It is the core of `Table`, and of the
 * table of timers.
 *
 * Like a Python dict, it has two arrays:
 *
 *     records  [value, key][value, key][ hole ][value, key]   in the order of insertion, 32 bytes each
 *     cells    [ ][3][ ][1][ ][ ][0][ ]                       the index by hash, 4 bytes each
 *
 * A record holds its key, unless that is long. A cell has the position of a record in its low bits, and a part of
 * the hash in the others, so the records of other keys are rarely read. A lookup thus reads two cache lines, and
 * both can be prefetched from the hash alone. A removed record leaves a *hole* until the table is compacted.
 *
 * On Linux, a large table grows or is compacted in small steps, one for each insertion (hash_table.c). So any
 * insertion may move records, and a pointer to a record is valid only until the next change.
 *
 * Invariant: neither the holes nor the hash's secret can be seen from outside, so replicas need not agree on them.
 *
 * A zeroed table is empty, and owns no memory. This file does not use Python; table.c says what keys and values
 * mean.
 */
#pragma once
#include <stddef.h>
#include <stdint.h>

enum { KEY_INLINE_BYTES = 23, KEY_IS_LONG = 31, KEY_KIND_SHIFT = 5 };
/* With fewer records than this a table stays in the CPU cache, and nothing is prefetched. */
enum { TABLE_LARGE = 16384 };

/* A key as a record holds it: inline if it has at most KEY_INLINE_BYTES, and otherwise `outside`. */
union stored_key {
    struct {
        uint8_t bytes[KEY_INLINE_BYTES]; /* zeros follow the key */
        uint8_t head;                    /* its kind, and its length or KEY_IS_LONG */
    };
    struct {
        const uint8_t *bytes; /* a record owns them */
        uint64_t hash;
        uint32_t length;
    } outside;
    uint64_t words[3];
};

/* A key with its hash, ready for a lookup. */
struct key {
    union stored_key stored;
    uint64_t hash;
};

struct record {
    uint64_t value; /* 0: a hole */
    union stored_key key;
};

struct hash_table {
    struct record *records;
    uint32_t *cells;
    char *rows;
    uint32_t mask;       /* the number of cells minus one; there is room for half as many records */
    uint32_t first, end; /* the oldest record, and the position after the newest */
    uint32_t count;
    uint32_t used_cells; /* including those of removed records */
    uint32_t row_bytes;  /* further bytes of each record, in `rows` */
    uint16_t keeps_positions; /* a removed record may come back, so the holes stay */
    uint16_t has_kept_holes; /* it grew while holes were kept */
    uint64_t changes;    /* insertions and removals so far */
    struct growth *growth; /* the next index, or NULL */
};

/* How many tables of this process are large. */
extern size_t large_tables;
/* How often a large table has freed or moved its memory. While this stays the same, pointers into large tables are valid. */
extern uint64_t large_tables_released;

static inline int is_large(const struct hash_table *table) { return table->mask >= 2 * TABLE_LARGE; }
static inline int is_long(const union stored_key *key) { return (key->head & KEY_IS_LONG) == KEY_IS_LONG; }
static inline uint32_t capacity_of(const struct hash_table *table) { return (table->mask + 1) / 2; }

static inline const uint8_t *key_bytes(const union stored_key *key, size_t *length)
{
    *length = is_long(key) ? key->outside.length : key->head & KEY_IS_LONG;
    return is_long(key) ? key->outside.bytes : key->bytes;
}

static inline void *row_of(const struct hash_table *table, const struct record *record)
{
    return table->rows + (size_t)(record - table->records) * table->row_bytes;
}

/* Generate the hash secret, so that no client can choose keys that collide. 0: it failed, and errno is set. */
int hash_table_seed(void);
/* Call this after a fork, so that the tables that are growing spread out the page faults that follow. */
void hash_table_note_fork(void);
/* Make a key of one of 8 kinds. Keys of different kinds are never equal. A long key refers to the bytes, and does
 * not copy them. */
void make_key(struct key *key, unsigned int kind, const void *bytes, uint32_t length);

/* Return the record with this key, or NULL. */
struct record *hash_table_find(const struct hash_table *table, const struct key *key);
/* Append a key that is not there, with a value that is not 0. 0: no memory, and nothing has changed. */
int hash_table_append(struct hash_table *table, const struct key *key, uint64_t value);
void hash_table_remove(struct hash_table *table, struct record *record);
/* Put a removed record back at its position, while positions are kept. 0: no memory. */
int hash_table_restore(struct hash_table *table, const struct key *key, uint64_t value, uint32_t position);
/* Stop keeping the holes: no removed record will be restored. Records may move. */
void hash_table_release_positions(struct hash_table *table, int is_commit);
/* Return the memory of a large table that is nearly empty, in one step. Records may move. */
void hash_table_shrink(struct hash_table *table);
/* Give each record a row, which moves with it; the table has none so far. 0: no memory, and nothing has changed. */
int hash_table_add_rows(struct hash_table *table, uint32_t row_bytes);
/* Fill an empty table with the same keys and values, without rows. 0: no memory, and it stays empty. */
int hash_table_copy(struct hash_table *copy, const struct hash_table *table);
void hash_table_clear(struct hash_table *table);
/* Return the record that most likely has this hash, judging by the index alone, or NULL if none has it. The table
 * must have cells. */
const struct record *hash_table_guess(const struct hash_table *table, uint64_t hash);
