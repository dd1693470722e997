/* An index lets a lookup find the actors of one type by the values of their fields.
 *
 *     class Order(Actor[int]):
 *         status: str = index("open")
 *
 * The index has an *entry* (value, key) for every actor, in sorted order (sorted_entries.h). The value of a
 * *compound* index is a tuple of its fields. An index without fields orders the actors by key alone. If a field is a
 * collection, an actor has an entry for each item (item_rows.c). sortable.py defines the bytes of a value.
 *
 * A write to an indexed field costs nothing at once. Before a lookup and before a commit, the indexes catch up with
 * the undo log (index_updates.c). Their own changes go into that log too, so they are rolled back with everything
 * else. A small transaction leaves the moves of a non-unique index in a queue (index_moves.c).
 *
 * Invariant: an index is derived from the state, and is never stored. A lookup gives the same result as in an index
 * that was just filled.
 *
 * Only the files named below include this header. Unless its comment says otherwise, a function fails by returning 0
 * or NULL with an exception set.
 */
#pragma once
#include "index_reads.h"
#include "sorted_entries.h"
#include "tracked.h"

enum { INDEX_FIELDS_MAX = 8, NO_COLLECTION = -1 };
/* The queue holds one batch for each step, and the one that is being collected. Any transaction may complete a batch. */
enum { SMALL_TRANSACTION_CHANGES = 16, BATCH_MOVES = 4, DEFERRED_MAX = 128 };
_Static_assert(DEFERRED_MAX >= (GUESS_STEPS + 1) * (BATCH_MOVES + SMALL_TRANSACTION_CHANGES), "the queue cannot overflow");

/* The move of an actor within an index. Each array has the entry to remove at 0, and the entry to add at 1. */
struct move {
    struct entry entries[2];
    size_t guesses[2]; /* the guessed number of each entry's leaf */
    int has_entry[2];
};

/* An instance of `_native.Index`. */
struct index {
    PyObject_HEAD
    struct sorted_entries tree;
    PyObject *encode, *refuse; /* Python functions: one returns the bytes of any value, and one raises for a duplicate */
    PyObject *rank;            /* the function that ranks a tuple key (keys.py); None if the keys sort as they are stored */
    PyObject *changes;         /* a set that collects the entries which are added or removed; NULL until a live query reads it */
    Py_ssize_t changes_max;
    Py_ssize_t fields_count;
    Py_ssize_t collection_at; /* the position of the field that is a collection, or NO_COLLECTION */
    PyObject *get_items;      /* that field's `IndexedField.items` */
    size_t offsets[INDEX_FIELDS_MAX]; /* of each field's slot in an actor */
    unsigned int holds[INDEX_FIELDS_MAX]; /* one of HOLDS_, if the field's type is plain */
    PyObject *constants[INDEX_FIELDS_MAX]; /* `IndexedField.constants` */
    PyObject *kinds[INDEX_FIELDS_MAX];     /* the type of the field's values */
    PyObject *reducers[INDEX_FIELDS_MAX];  /* turns such a value into its bytes, or into an integer that sorts as it does */
    int is_unique, has_int_keys;
    int had_duplicates; /* whether it had any when it was filled; no commit adds one */
    /* Positions in the queue, which only grow: how many moves were ever deferred, how many are committed, how many
     * have passed each step of prefetching, and how many are applied. */
    size_t end, committed, guessed[GUESS_STEPS], applied;
    struct move deferred[DEFERRED_MAX];
};

static inline int raise_no_memory(void)
{
    PyErr_NoMemory();
    return 0;
}

static inline int has_collection(const struct index *self) { return self->collection_at != NO_COLLECTION; }

static inline PyObject *field_value(const struct index *self, PyObject *instance, Py_ssize_t at)
{
    return *(PyObject **)((char *)instance + self->offsets[at]);
}

/* Return a new reference to the value by which an actor is indexed. Returns NULL without an exception if one of the
 * fields has no value yet. */
static inline PyObject *new_value_of(const struct index *self, PyObject *instance)
{
    if (self->fields_count == 1)
        return Py_XNewRef(field_value(self, instance, 0));
    for (Py_ssize_t at = 0; at < self->fields_count; at++)
        if (!field_value(self, instance, at))
            return NULL;
    PyObject *new_values = PyTuple_New(self->fields_count);
    for (Py_ssize_t at = 0; new_values && at < self->fields_count; at++)
        PyTuple_SetItem(new_values, at, Py_NewRef(field_value(self, instance, at)));
    return new_values;
}

/* Return whether a value is or contains None. Such a value may occur twice even in a unique index. */
static inline int has_none(const struct index *self, PyObject *value)
{
    for (Py_ssize_t at = 0; self->fields_count > 1 && at < self->fields_count; at++)
        if (PyTuple_GetItem(value, at) == Py_None)
            return 1;
    return value == Py_None;
}

/* index_entries.c */

/* Make the entry for a row and a key. The caller frees it. */
int entry_of(const struct index *self, PyObject *value, const uint8_t *key, size_t key_length, struct entry *entry);
/* Return the actor's key in an entry, in its stored form. It points into `buffer` or into the entry. */
const uint8_t *key_in_entry(const struct index *self, const struct entry *entry, uint8_t buffer[ENTRY_INLINE_BYTES], size_t *length);
PyObject *key_of_entry(const struct index *self, const struct entry *entry);
PyObject *bytes_of_entry(const struct entry *entry);
/* Whether two entries have the same value. */
int are_duplicates(const struct entry *entry, const struct entry *neighbor);
/* Return a neighbor of the entry at `cursor` that has the same value, or NULL. */
const struct entry *find_duplicate(struct index *self, const struct entry *entry, struct cursor cursor);
typedef int (*row_visitor)(struct index *self, PyObject *row, void *argument);
/* Call `visit` with each of an actor's *rows*, which are the values that its entries are made from. Without a
 * collection, there is one. */
int visit_rows(struct index *self, PyObject *instance, row_visitor visit, void *argument);
PyObject *index_encoding(PyObject *object, PyObject *arguments);

/* index_moves.c */

extern const struct change_kind entry_changed;
/* Move an actor from the entries for `values[0]` to those for `values[1]`. Either may be NULL. */
int apply_move(struct undo_log *log, struct index *self, PyObject *key, PyObject *const values[2]);
/* Queue such a move. The index must not be unique, or have a collection. */
int defer_move(struct undo_log *log, struct index *self, PyObject *key, PyObject *const values[2]);
/* Apply the queued moves that are committed. This must precede every other use of the tree. */
int catch_up(struct index *self);
void clear_index(struct index *self);

/* index_updates.c */

/* Apply the writes since the last update to the indexes. `is_final` says that the commit comes next. */
int update_indexes(struct transaction *transaction, int is_final);

/* index_filling.c and index_reads.c: methods of the class, which index.c describes. */

PyObject *index_fill(PyObject *object, PyObject *instances);
PyObject *index_update(PyObject *object, PyObject *arguments);
PyObject *index_keys(PyObject *self, PyObject *arguments);
PyObject *index_page(PyObject *self, PyObject *arguments);
PyObject *index_key_runs(PyObject *object, PyObject *arguments);
PyObject *index_count(PyObject *self, PyObject *arguments);
