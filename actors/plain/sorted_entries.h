/* Byte strings in sorted order: a B+ tree without inner keys of its own, in two levels.
 *
 * An entry is a value followed by an actor's key, both in an encoding whose bytes sort as they do. Its first 24 bytes are
 * in the entry, so most comparisons read nothing else. Where the leaves are divided depends on the history, and cannot be
 * seen from outside. This file does not use Python.
 */
#pragma once
#include <stddef.h>
#include <stdint.h>

enum { ENTRY_INLINE_BYTES = 24, LEAF_ENTRIES_MAX = 64, GROUP_LEAVES = 16 };

struct entry {
    uint64_t words[3]; /* its first bytes, as big-endian numbers; zeros follow a shorter one */
    uintptr_t rest;    /* odd: its lengths. Even: a struct long_entry, which it owns while it is in a tree */
};

struct long_entry {
    uint32_t length, value_length;
    uint8_t bytes[];
};

struct leaf {
    uint64_t word; /* the first word of its first entry */
    struct entry *entries;
    size_t count;
};

struct sorted_entries {
    struct leaf *leaves;  /* none is empty */
    struct entry *firsts; /* a copy of each leaf's first entry, for when its word does not decide */
    uint64_t *groups;     /* the word of the first leaf in each group: few enough to stay in the CPU cache */
    size_t count, capacity;
    void **blocks; /* the memory of the leaves, which is freed when the tree becomes empty */
    size_t blocks_count;
    void *unused; /* memory for one leaf, which begins with a pointer to the next such piece; or NULL */
};

struct place {
    size_t leaf, at; /* after the last entry: leaf == count */
};

/* 0: no memory. */
int make_entry(struct entry *entry, const uint8_t *bytes, size_t length, size_t value_length);
void free_entry(struct entry *entry);
/* `buffer` is used for a short one. */
const uint8_t *entry_bytes(const struct entry *entry, uint8_t buffer[ENTRY_INLINE_BYTES], size_t *length, size_t *value_length);
int compare_entries(const struct entry *one, const struct entry *other);

#define NO_GUESS ((struct place){SIZE_MAX, 0})
/* Guess a place shortly before each of two entries, in two steps that each prefetch what the next one reads. Two at a
 * time, so that their cache misses overlap. The tree may change between the steps. */
void guess_groups(const struct sorted_entries *tree, const struct entry entries[2], struct place guesses[2]);
void refine_guesses(const struct sorted_entries *tree, const struct entry entries[2], struct place guesses[2]);
/* The position of the first entry that is not less than this one. A wrong guess only costs time. */
struct place find_place(const struct sorted_entries *tree, const struct entry *entry, struct place guess);
/* NULL: it is after the last. */
static inline struct entry *entry_at(const struct sorted_entries *tree, struct place place)
{
    return place.leaf < tree->count ? &tree->leaves[place.leaf].entries[place.at] : NULL;
}
void step_forward(const struct sorted_entries *tree, struct place *place);
/* 0: it was the first. */
int step_back(const struct sorted_entries *tree, struct place *place);

/* The tree takes ownership of the entry. 0: no memory. */
int insert_entry(struct sorted_entries *tree, struct place place, struct entry entry);
/* The caller takes ownership. */
struct entry remove_entry(struct sorted_entries *tree, struct place place);
void clear_entries(struct sorted_entries *tree);
