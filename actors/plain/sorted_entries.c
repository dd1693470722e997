/* See sorted_entries.h. */
#include "sorted_entries.h"

#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

/* Entries */

static int is_short(const struct entry *entry) { return entry->rest & 1; }

int make_entry(struct entry *entry, const uint8_t *bytes, size_t length, size_t value_length)
{
    memset(entry->words, 0, sizeof entry->words);
    memcpy(entry->words, bytes, length < ENTRY_INLINE_BYTES ? length : ENTRY_INLINE_BYTES);
    for (int at = 0; at < 3; at++)
        entry->words[at] = __builtin_bswap64(entry->words[at]);
    entry->rest = length << 16 | value_length << 1 | 1;
    if (length <= ENTRY_INLINE_BYTES)
        return 1;
    struct long_entry *whole = malloc(sizeof *whole + length);
    entry->rest = whole ? (uintptr_t)whole : 1;
    if (whole) {
        *whole = (struct long_entry){(uint32_t)length, (uint32_t)value_length};
        memcpy(whole->bytes, bytes, length);
    }
    return whole != NULL;
}

void free_entry(struct entry *entry)
{
    if (!is_short(entry))
        free((void *)entry->rest);
    entry->rest = 1;
}

static size_t length_of(const struct entry *entry)
{
    return is_short(entry) ? entry->rest >> 16 : ((struct long_entry *)entry->rest)->length;
}

const uint8_t *entry_bytes(const struct entry *entry, uint8_t buffer[ENTRY_INLINE_BYTES], size_t *length, size_t *value_length)
{
    *length = length_of(entry);
    if (!is_short(entry)) {
        *value_length = ((struct long_entry *)entry->rest)->value_length;
        return ((struct long_entry *)entry->rest)->bytes;
    }
    *value_length = (entry->rest & 0xffff) >> 1;
    for (int at = 0; at < 3; at++)
        memcpy(buffer + 8 * at, &(uint64_t){__builtin_bswap64(entry->words[at])}, 8);
    return buffer;
}

static inline int compare(const struct entry *one, const struct entry *other)
{
    for (int at = 0; at < 3; at++)
        if (one->words[at] != other->words[at])
            return one->words[at] < other->words[at] ? -1 : 1;
    size_t left = length_of(one), right = length_of(other);
    int order = is_short(one) || is_short(other) ? 0
                                                 : memcmp(((struct long_entry *)one->rest)->bytes,
                                                          ((struct long_entry *)other->rest)->bytes, left < right ? left : right);
    return order ? order : (left > right) - (left < right);
}

int compare_entries(const struct entry *one, const struct entry *other) { return compare(one, other); }

/* Places */

/* Load the rest of a leaf at once: a search would wait for one cache line after another, and a change moves them anyway. */
static inline __attribute__((always_inline)) void prefetch_leaf(const struct leaf *leaf, size_t start)
{
    for (size_t at = start; at <= leaf->count && at < LEAF_ENTRIES_MAX; at += 2)
        __builtin_prefetch(&leaf->entries[at]);
}

/* The first leaf of the group to which this word belongs. It prefetches the group. */
static inline size_t guess_group(const struct sorted_entries *tree, uint64_t word)
{
    size_t group = 0;
    for (size_t count = (tree->count + GROUP_LEAVES - 1) / GROUP_LEAVES, half; (half = count / 2); count -= half)
        group += half & -(size_t)(tree->groups[group + half] < word);
    size_t first = group * GROUP_LEAVES;
    for (size_t number = first; number <= first + GROUP_LEAVES && number < tree->count; number += 2)
        __builtin_prefetch(&tree->leaves[number]);
    return first;
}

/* Find the leaf, then interpolate between its word and the next leaf's. The margin covers the scatter of random values. */
static inline struct place guess_in_group(const struct sorted_entries *tree, size_t number, uint64_t word)
{
    enum { MARGIN_ENTRIES = 6 };
    size_t remaining = tree->count - number;
    for (size_t count = remaining < GROUP_LEAVES ? remaining : GROUP_LEAVES, half; (half = count / 2); count -= half)
        number += half & -(size_t)(tree->leaves[number + half].word < word);
    uint64_t low = tree->leaves[number].word, high = number + 1 < tree->count ? tree->leaves[number + 1].word : low;
    size_t at = low < word && word < high ? (word - low) / ((high - low) / tree->leaves[number].count + 1) : 0;
    return (struct place){number, at > MARGIN_ENTRIES ? at - MARGIN_ENTRIES : 0};
}

void guess_groups(const struct sorted_entries *tree, const struct entry entries[2], struct place guesses[2])
{
    guesses[0] = (struct place){guess_group(tree, entries[0].words[0]), 0};
    guesses[1] = (struct place){guess_group(tree, entries[1].words[0]), 0};
}

void refine_guesses(const struct sorted_entries *tree, const struct entry entries[2], struct place guesses[2])
{
    if (guesses[0].leaf >= tree->count || guesses[1].leaf >= tree->count)
        return;
    guesses[0] = guess_in_group(tree, guesses[0].leaf, entries[0].words[0]);
    guesses[1] = guess_in_group(tree, guesses[1].leaf, entries[1].words[0]);
    __builtin_prefetch(tree->leaves[guesses[1].leaf].entries + guesses[1].at); /* so that the two TLB misses overlap too */
    prefetch_leaf(&tree->leaves[guesses[0].leaf], guesses[0].at);
    prefetch_leaf(&tree->leaves[guesses[1].leaf], guesses[1].at);
}

/* The last leaf whose first entry is not greater than this one, or else the first leaf. */
static size_t find_leaf(const struct sorted_entries *tree, const struct entry *entry, size_t guess)
{
    uint64_t word = entry->words[0];
    if (guess < tree->count && tree->leaves[guess].word < word && (guess + 1 == tree->count || word < tree->leaves[guess + 1].word))
        return guess;
    size_t low = 0, high = tree->count;
    while (high - low > 1) {
        size_t middle = low + (high - low) / 2;
        uint64_t first = tree->leaves[middle].word;
        int is_after = first == word ? compare(&tree->firsts[middle], entry) > 0 : first > word;
        high = is_after ? middle : high;
        low = is_after ? low : middle;
    }
    prefetch_leaf(&tree->leaves[low], 0);
    return low;
}

struct place find_place(const struct sorted_entries *tree, const struct entry *entry, struct place guess)
{
    if (!tree->count)
        return (struct place){0, 0};
    size_t number = find_leaf(tree, entry, guess.leaf), at = number == guess.leaf ? guess.at : 0;
    const struct leaf *leaf = &tree->leaves[number];
    if (at && (at >= leaf->count || leaf->entries[at].words[0] >= entry->words[0])) { /* the guess was too high */
        at = 0;
        prefetch_leaf(leaf, 0);
    }
    /* The first word usually decides, and comparing it needs no branch. */
    for (size_t count = leaf->count - at, half; (half = count / 2); count -= half)
        at += half & -(size_t)(leaf->entries[at + half].words[0] < entry->words[0]);
    at += leaf->entries[at].words[0] < entry->words[0];
    size_t end = at < leaf->count && compare(&leaf->entries[at], entry) < 0 ? leaf->count : at;
    while (at < end) {
        size_t middle = at + (end - at) / 2;
        int is_less = compare(&leaf->entries[middle], entry) < 0;
        at = is_less ? middle + 1 : at;
        end = is_less ? end : middle;
    }
    return at < leaf->count ? (struct place){number, at} : (struct place){number + 1, 0};
}

void step_forward(const struct sorted_entries *tree, struct place *place)
{
    if (++place->at == tree->leaves[place->leaf].count)
        *place = (struct place){place->leaf + 1, 0};
}

int step_back(const struct sorted_entries *tree, struct place *place)
{
    if (!place->at && !place->leaf)
        return 0;
    if (!place->at)
        place->at = tree->leaves[--place->leaf].count;
    place->at--;
    return 1;
}

/* Memory */

enum { LEAF_BYTES = LEAF_ENTRIES_MAX * sizeof(struct entry), HUGE_PAGE_BYTES = 2 << 20 };

static void release_leaf(struct sorted_entries *tree, void *memory)
{
    memcpy(memory, &tree->unused, sizeof tree->unused);
    tree->unused = memory;
}

/* A small tree grows by one leaf. A large one grows by a huge page, without which each write would miss the TLB twice. */
static int add_block(struct sorted_entries *tree)
{
    void **blocks = realloc(tree->blocks, (tree->blocks_count + 1) * sizeof *blocks);
    if (!blocks)
        return 0;
    tree->blocks = blocks;
    int is_large = tree->count * LEAF_BYTES >= HUGE_PAGE_BYTES;
    size_t bytes = is_large ? HUGE_PAGE_BYTES : LEAF_BYTES;
    char *block = is_large ? aligned_alloc(bytes, bytes) : malloc(bytes);
    if (!block)
        return 0;
    if (is_large)
        (void)madvise(block, bytes, MADV_HUGEPAGE);
    blocks[tree->blocks_count++] = block;
    for (; bytes; bytes -= LEAF_BYTES)
        release_leaf(tree, block + bytes - LEAF_BYTES);
    return 1;
}

static struct entry *allocate_leaf(struct sorted_entries *tree)
{
    void *memory = tree->unused || add_block(tree) ? tree->unused : NULL;
    if (memory)
        memcpy(&tree->unused, memory, sizeof tree->unused);
    return memory;
}

static void free_blocks(struct sorted_entries *tree)
{
    while (tree->blocks_count)
        free(tree->blocks[--tree->blocks_count]);
    tree->unused = NULL;
}

/* Changes */

static void note_first(struct sorted_entries *tree, size_t number)
{
    struct leaf *leaf = &tree->leaves[number];
    tree->firsts[number] = leaf->entries[0];
    leaf->word = leaf->entries[0].words[0];
    if (number % GROUP_LEAVES == 0)
        tree->groups[number / GROUP_LEAVES] = leaf->word;
}

/* The leaves from this one on have moved. */
static void regroup(struct sorted_entries *tree, size_t number)
{
    for (size_t group = number / GROUP_LEAVES; group * GROUP_LEAVES < tree->count; group++)
        tree->groups[group] = tree->leaves[group * GROUP_LEAVES].word;
}

static int add_leaf(struct sorted_entries *tree, size_t number)
{
    if (tree->count == tree->capacity) {
        size_t capacity = tree->capacity ? 2 * tree->capacity : 4;
        struct leaf *leaves = realloc(tree->leaves, capacity * sizeof *leaves);
        tree->leaves = leaves ? leaves : tree->leaves;
        struct entry *firsts = leaves ? realloc(tree->firsts, capacity * sizeof *firsts) : NULL;
        tree->firsts = firsts ? firsts : tree->firsts;
        uint64_t *groups = firsts ? realloc(tree->groups, (capacity / GROUP_LEAVES + 1) * sizeof *groups) : NULL;
        if (!groups)
            return 0;
        tree->groups = groups;
        tree->capacity = capacity;
    }
    struct entry *entries = allocate_leaf(tree);
    if (!entries)
        return 0;
    memmove(tree->leaves + number + 1, tree->leaves + number, (tree->count - number) * sizeof *tree->leaves);
    memmove(tree->firsts + number + 1, tree->firsts + number, (tree->count - number) * sizeof *tree->firsts);
    tree->leaves[number] = (struct leaf){.entries = entries};
    tree->count++;
    regroup(tree, number);
    return 1;
}

static void drop_leaf(struct sorted_entries *tree, size_t number)
{
    release_leaf(tree, tree->leaves[number].entries);
    if (!--tree->count)
        free_blocks(tree);
    memmove(tree->leaves + number, tree->leaves + number + 1, (tree->count - number) * sizeof *tree->leaves);
    memmove(tree->firsts + number, tree->firsts + number + 1, (tree->count - number) * sizeof *tree->firsts);
    regroup(tree, number);
}

/* Move entries from a full leaf to the next one, if that has room. A split would have to shift the whole array of leaves. */
static int spill(struct sorted_entries *tree, size_t number)
{
    struct leaf *full = &tree->leaves[number];
    size_t moved = number + 1 < tree->count ? (LEAF_ENTRIES_MAX - full[1].count) / 2 : 0;
    if (moved < 2)
        return 0;
    memmove(full[1].entries + moved, full[1].entries, full[1].count * sizeof(struct entry));
    memcpy(full[1].entries, full->entries + (full->count -= moved), moved * sizeof(struct entry));
    full[1].count += moved;
    note_first(tree, number + 1);
    return 1;
}

static int split(struct sorted_entries *tree, size_t number, size_t kept)
{
    if (!add_leaf(tree, number + 1))
        return 0;
    struct leaf *full = &tree->leaves[number];
    full[1].count = LEAF_ENTRIES_MAX - kept;
    memcpy(full[1].entries, full->entries + kept, full[1].count * sizeof(struct entry));
    full->count = kept;
    note_first(tree, number + 1);
    return 1;
}

int insert_entry(struct sorted_entries *tree, struct place place, struct entry entry)
{
    if (!tree->count && !add_leaf(tree, 0))
        return 0;
    int is_last = place.leaf == tree->count;
    if (is_last)
        place = (struct place){place.leaf - 1, tree->leaves[place.leaf - 1].count};
    if (tree->leaves[place.leaf].count == LEAF_ENTRIES_MAX) {
        /* Entries that arrive in order leave the leaves three quarters full. */
        if (!spill(tree, place.leaf) && !split(tree, place.leaf, is_last ? LEAF_ENTRIES_MAX * 3 / 4 : LEAF_ENTRIES_MAX / 2))
            return 0;
        size_t kept = tree->leaves[place.leaf].count;
        if (place.at > kept)
            place = (struct place){place.leaf + 1, place.at - kept};
    }
    struct leaf *leaf = &tree->leaves[place.leaf];
    memmove(leaf->entries + place.at + 1, leaf->entries + place.at, (leaf->count++ - place.at) * sizeof entry);
    leaf->entries[place.at] = entry;
    if (!place.at)
        note_first(tree, place.leaf);
    return 1;
}

struct entry remove_entry(struct sorted_entries *tree, struct place place)
{
    struct leaf *leaf = &tree->leaves[place.leaf];
    struct entry entry = leaf->entries[place.at];
    memmove(leaf->entries + place.at, leaf->entries + place.at + 1, (--leaf->count - place.at) * sizeof entry);
    if (place.leaf + 1 < tree->count && leaf->count + leaf[1].count <= LEAF_ENTRIES_MAX / 2) {
        memcpy(leaf->entries + leaf->count, leaf[1].entries, leaf[1].count * sizeof entry);
        leaf->count += leaf[1].count;
        drop_leaf(tree, place.leaf + 1);
    }
    if (!leaf->count)
        drop_leaf(tree, place.leaf);
    else if (!place.at)
        note_first(tree, place.leaf);
    return entry;
}

void clear_entries(struct sorted_entries *tree)
{
    for (size_t number = 0; number < tree->count; number++)
        for (size_t at = 0; at < tree->leaves[number].count; at++)
            free_entry(&tree->leaves[number].entries[at]);
    free_blocks(tree);
    free(tree->blocks);
    free(tree->leaves);
    free(tree->firsts);
    free(tree->groups);
    *tree = (struct sorted_entries){0};
}
