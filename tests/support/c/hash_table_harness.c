/* hash_table_harness: grows a table of actors/table/hash_table.c outside Python, under sanitizers.
 *
 *   hash_table_harness SEED RECORDS ROW_BYTES REMOVALS_PERCENT FAILING_REMAP [KEPT VICTIMS]
 *
 * Random transactions add and remove keys, and a quarter of them roll back. The table is compared with a plain array,
 * most often while its next index is being built. Remap number FAILING_REMAP finds no memory; 0: none.
 * With KEPT, the table then drops to that many records, and replaces the `oldest`, `newest` or `random` ones until it
 * has been compacted twice, or is too small for that.
 * The output is the most cells that one call fetched, the number fetched in all, the comparisons during growth or, with
 * KEPT, during compaction, and the final capacity.
 */
#include "operating_system.h"

#include <assert.h>
#include <stdio.h>

static long hashed, most_hashed, remaps, failing_remap;

/* The table prefetches one cell for each record that it hashes again, and two for each that it compacts. */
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

enum { CHANGES_MAX = 8, KEYS_MAX = 1 << 23 };
/* Often enough that growth would never end if every fork restarted the touching. */
enum { FORK_EVERY = 100 };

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
    if (number % FORK_EVERY == 0)
        hash_table_note_fork();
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

static uint64_t random_key(void) { return newest - (uint64_t)random() % (random() % 2 ? 64 : newest + 1); }
static uint64_t oldest_key(void) { return table.count ? table.records[table.first].value : 0; }
static uint64_t newest_key(void) { return table.count ? table.records[table.end - 1].value : 0; }

static uint64_t present_key(void)
{
    for (int tries = 0; table.count && tries < 16; tries++) {
        uint64_t number = table.records[table.first + (uint32_t)random() % (table.end - table.first)].value;
        if (number)
            return number;
    }
    return oldest_key();
}

/* Only the newest would leave no holes. */
static uint64_t mostly_newest_key(void) { return random() % 2 ? newest_key() : present_key(); }

static void transact(int removals_percent, uint64_t (*victim)(void))
{
    uint64_t numbers[CHANGES_MAX];
    long positions[CHANGES_MAX];
    int count = 0, is_commit = random() % 4 != 0;
    for (int left = 1 + random() % CHANGES_MAX; left--;) {
        uint64_t number = victim();
        if (random() % 100 >= removals_percent) {
            assert(++newest < KEYS_MAX);
            add(numbers[count] = newest, -1);
            positions[count++] = -1;
        } else if (number <= newest && is_present[number]) {
            table.keeps_positions = 1;
            numbers[count] = number;
            positions[count++] = remove_key(number);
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

/* Returns the comparisons during compaction. */
static long churn(uint32_t kept, const char *victims)
{
    uint64_t (*victim)(void) = *victims == 'o' ? oldest_key : *victims == 'n' ? mostly_newest_key : present_key;
    long comparisons = 0;
    while (table.count > kept)
        remove_key(victim());
    for (int compactions = 0; compactions < 2 && next_capacity(&table);) {
        struct hash_table before = table;
        int was_compacting = is_compacting(&table);
        uint64_t released = large_tables_released;
        transact(table.count > kept ? 60 : 40, victim);
        int has_switched = table.cells != before.cells;
        assert(!is_large(&before) || !has_switched || released != large_tables_released);
        compactions += has_switched && was_compacting;
        int is_due = !was_compacting || random() % (table.mask / 2048) == 0;
        if (has_switched || (is_compacting(&table) && is_due)) {
            comparisons += is_compacting(&table);
            compare();
        }
    }
    return comparisons;
}

int main(int count, char **arguments)
{
    assert(count == 6 || count == 8);
    srandom((unsigned int)atol(arguments[1]));
    for (int at = 0; at < 4; at++)
        secret[at] = (uint64_t)random() << 32 ^ (uint64_t)random();
    uint32_t records = (uint32_t)atol(arguments[2]);
    assert(hash_table_add_rows(&table, (uint32_t)atol(arguments[3])));
    failing_remap = atol(arguments[5]);
    is_present = calloc(KEYS_MAX, 1);
    long during_growth = 0;
    /* It ends during a growth, which clearing must free. */
    while (table.count < records || !table.growth) {
        struct hash_table before = table;
        uint64_t released = large_tables_released;
        transact(atoi(arguments[4]), random_key);
        assert(!is_large(&before) || table.cells == before.cells || released != large_tables_released);
        if (!is_mapped(&before))
            most_hashed = 0; /* a small table is rebuilt in one step */
        if (table.mask != before.mask || (table.growth && random() % (table.mask / 128) == 0)) {
            during_growth += table.growth != NULL;
            compare();
        }
    }
    if (count == 8)
        during_growth = churn((uint32_t)atol(arguments[6]), arguments[7]);
    compare();
    uint32_t capacity = capacity_of(&table);
    hash_table_clear(&table);
    assert(!large_tables);
    free(is_present);
    printf("%ld %ld %ld %u\n", most_hashed, hashed, during_growth, capacity);
    return 0;
}
