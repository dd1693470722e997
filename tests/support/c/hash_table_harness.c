/* hash_table_harness: grows a table of actors/table/hash_table.c outside Python, under sanitizers.
 *
 *   hash_table_harness SEED RECORDS ROW_BYTES REMOVALS_PERCENT FAILING_REMAP
 *
 * Random transactions add and remove keys, and a quarter of them roll back. The table is compared with a plain array,
 * most often while its next index is being built. Remap number FAILING_REMAP finds no memory; 0: none.
 * The output is the most records that one call hashed, the number hashed in all, and the comparisons during growth.
 */
#include "operating_system.h"

#include <assert.h>
#include <stdio.h>

static long hashed, most_hashed, remaps, failing_remap;

/* The table prefetches one cell for each record that it hashes again. */
#define __builtin_prefetch(cell) ((void)(cell), hashed++)
#define remap_pages(...) (++remaps == failing_remap ? NULL : remap_pages(__VA_ARGS__))
#include "hash_table.c"

#define COUNTED(call)                      \
    do {                                   \
        long before = hashed;              \
        call;                              \
        if (hashed - before > most_hashed) \
            most_hashed = hashed - before; \
    } while (0)

enum { CHANGES_MAX = 8 };

static struct hash_table table;
static uint8_t *is_present; /* by key; keys are added in ascending order, and each is its own value and row */
static uint64_t newest;

static struct key key_for(uint64_t number)
{
    static uint64_t words[4];
    struct key key;
    words[0] = number;
    make_key(&key, 0, words, number % 16 ? sizeof number : sizeof words);
    return key;
}

static struct record *find(uint64_t number)
{
    struct key key = key_for(number);
    return hash_table_find(&table, &key);
}

/* A negative position appends. */
static void add(uint64_t number, long position)
{
    struct key key = key_for(number);
    COUNTED(assert(position < 0 ? hash_table_append(&table, &key, number)
                                : hash_table_restore(&table, &key, number, (uint32_t)position)));
    if (table.row_bytes)
        memcpy(row_of(&table, find(number)), &number, sizeof number);
    is_present[number] = 1;
}

static long remove_key(uint64_t number)
{
    struct record *record = find(number);
    long position = record - table.records;
    COUNTED(hash_table_remove(&table, record));
    is_present[number] = 0;
    return position;
}

static void transact(int removals_percent)
{
    uint64_t numbers[CHANGES_MAX];
    long positions[CHANGES_MAX];
    int count = 0, is_commit = random() % 4 != 0;
    for (int left = 1 + random() % CHANGES_MAX; left--;) {
        uint64_t back = (uint64_t)random() % (random() % 2 ? 64 : newest + 1);
        if (random() % 100 >= removals_percent) {
            add(numbers[count] = ++newest, -1);
            positions[count++] = -1;
        } else if (back < newest && is_present[newest - back]) {
            table.keeps_positions = 1;
            numbers[count] = newest - back;
            positions[count++] = remove_key(newest - back);
        }
    }
    while (!is_commit && count--) {
        if (positions[count] < 0)
            remove_key(numbers[count]);
        else
            add(numbers[count], positions[count]);
    }
    if (table.keeps_positions)
        COUNTED(hash_table_release_positions(&table, is_commit));
}

static void compare(void)
{
    const struct record *previous = NULL;
    uint32_t count = 0, used_cells = 0, live_cells = 0;
    for (uint64_t number = 1; number <= newest; number++) {
        const struct record *record = find(number);
        assert(!record == !is_present[number]);
        if (!record)
            continue;
        assert(record->value == number && (!previous || record > previous));
        assert(record >= table.records + table.first && record < table.records + table.end);
        assert(!table.row_bytes || memcmp(row_of(&table, record), &number, sizeof number) == 0);
        previous = record;
        count++;
    }
    for (uint32_t at = 0; at <= table.mask; at++) {
        used_cells += table.cells[at] != EMPTY;
        live_cells += table.cells[at] != EMPTY && table.cells[at] != REMOVED;
    }
    assert(count == table.count && count == live_cells && used_cells == table.used_cells);
    assert(large_tables == (size_t)is_large(&table));
}

int main(int count, char **arguments)
{
    assert(count == 6);
    srandom((unsigned int)atol(arguments[1]));
    for (int at = 0; at < 4; at++)
        secret[at] = (uint64_t)random() << 32 ^ (uint64_t)random();
    uint32_t records = (uint32_t)atol(arguments[2]);
    assert(hash_table_add_rows(&table, (uint32_t)atol(arguments[3])));
    failing_remap = atol(arguments[5]);
    is_present = calloc(records, 16);
    long during_growth = 0;
    /* It ends during a growth, which clearing must free. */
    while (table.count < records || !table.growth) {
        struct hash_table before = table;
        uint64_t released = large_tables_released;
        transact(atoi(arguments[4]));
        assert(!is_large(&before) || table.cells == before.cells || released != large_tables_released);
        if (!is_mapped(&before))
            most_hashed = 0; /* a small table is rebuilt in one step */
        if (table.mask != before.mask || (table.growth && random() % (table.mask / 128) == 0)) {
            during_growth += table.growth != NULL;
            compare();
        }
    }
    compare();
    hash_table_clear(&table);
    assert(!large_tables);
    free(is_present);
    printf("%ld %ld %ld\n", most_hashed, hashed, during_growth);
    return 0;
}
