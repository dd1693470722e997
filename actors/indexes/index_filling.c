/* Indexes a whole Table of actors, or removes them from an index. index.h gives the overview.
 *
 * Indexes are not stored, so they are filled after each restore and each release. That happens outside of any
 * transaction, and nothing is logged.
 *
 * `index_fill` makes all entries, sorts them, and appends them to an empty tree, which is much faster than inserting
 * each. `index_update` adds or removes a batch of actors in a tree that has others. Neither fails for a duplicate in
 * a unique index. Both return the pairs of keys, and leave the verdict to the caller.
 *
 * An *entry* is the bytes of an indexed value and of an actor's key. A *row* is the value, or the tuple of values, that
 * one entry is made from. An actor has one row, or one for each item if an indexed field is a collection.
 */
#include "index.h"

/* Return whether an entry's value may occur twice even in a unique index, because it is or contains None. */
static int is_exempt(const struct index *self, PyObject *instances, const struct entry *entry)
{
    uint8_t buffer[ENTRY_INLINE_BYTES];
    size_t length, value_length;
    if (!entry_bytes(entry, buffer, &length, &value_length)[0])
        return 1; /* it begins with None, which is common enough for a shortcut */
    PyObject *new_key = key_of_entry(self, entry);
    PyObject *new_instance = new_key ? PyObject_GetItem(instances, new_key) : NULL;
    PyObject *new_value = new_instance ? new_value_of(self, new_instance) : NULL;
    int result = !new_value || has_none(self, new_value);
    Py_XDECREF(new_value);
    Py_XDECREF(new_instance);
    Py_XDECREF(new_key);
    return result;
}

/* The entries that `fill` has made so far. */
struct filling {
    struct entry *entries;
    size_t count, capacity;
    const struct record *record; /* of the actor whose turn it is */
};

static int collect_entry(struct index *self, PyObject *row, void *argument)
{
    struct filling *filling = argument;
    if (filling->count == filling->capacity) {
        size_t capacity = 2 * filling->capacity;
        struct entry *entries = capacity <= UINT32_MAX ? realloc(filling->entries, capacity * sizeof *entries) : NULL;
        if (!entries)
            return raise_no_memory();
        filling->entries = entries;
        filling->capacity = capacity;
    }
    size_t length;
    const uint8_t *key = key_bytes(&filling->record->key, &length);
    if (!entry_of(self, row, key, length, &filling->entries[filling->count]))
        return 0;
    filling->count++;
    return 1;
}

/* Remove the duplicates from sorted entries, and return how many are left. An actor has duplicates if its indexed
 * tuple holds an item twice. */
static size_t drop_repeated(struct entry *entries, size_t count)
{
    size_t kept = 0;
    for (size_t at = 0; at < count; at++) {
        if (kept && compare_entries(&entries[kept - 1], &entries[at]) == 0)
            free_entry(&entries[at]);
        else
            entries[kept++] = entries[at];
    }
    return kept;
}

/* Make the entries of all actors, in order. */
static int collect_entries(struct index *self, const struct hash_table *items, struct filling *filling)
{
    filling->capacity = (size_t)items->count + 1;
    filling->entries = malloc(filling->capacity * sizeof *filling->entries);
    if (!filling->entries)
        return raise_no_memory();
    for (uint32_t at = items->first; at < items->end; at++) {
        filling->record = &items->records[at];
        PyObject *instance = object_in(filling->record->value);
        if (instance && !visit_rows(self, instance, collect_entry, filling))
            return 0;
    }
    sort_entries(filling->entries, (uint32_t)filling->count, 0);
    if (has_collection(self))
        filling->count = drop_repeated(filling->entries, filling->count);
    return 1;
}

/* Append the keys of two entries to a list, as a pair. */
static int append_pair(const struct index *self, PyObject *pairs, const struct entry *first, const struct entry *second)
{
    PyObject *new_pair = Py_BuildValue("NN", key_of_entry(self, first), key_of_entry(self, second));
    if (!new_pair)
        return 0;
    int status = PyList_Append(pairs, new_pair);
    Py_DECREF(new_pair);
    return status == 0;
}

/* Return a new list of the pairs of keys that break the index's uniqueness. */
static PyObject *list_duplicates(const struct index *self, PyObject *instances, const struct filling *filling)
{
    PyObject *new_pairs = PyList_New(0);
    if (!new_pairs || !self->is_unique)
        return new_pairs;
    for (size_t at = 0; at + 1 < filling->count; at++) {
        const struct entry *entry = &filling->entries[at];
        if (!are_duplicates(entry, entry + 1))
            continue;
        if (!is_exempt(self, instances, entry))
            append_pair(self, new_pairs, entry, entry + 1);
        if (PyErr_Occurred()) {
            Py_DECREF(new_pairs);
            return NULL;
        }
    }
    return new_pairs;
}

PyObject *index_fill(PyObject *object, PyObject *instances)
{
    struct index *self = (struct index *)object;
    if (!PyObject_TypeCheck(instances, table_type))
        return PyErr_Format(PyExc_TypeError, "it takes a Table");
    clear_index(self);
    struct filling filling = {0};
    PyObject *new_duplicates = NULL;
    if (collect_entries(self, items_of(instances), &filling))
        new_duplicates = list_duplicates(self, instances, &filling);
    for (size_t at = 0; at < filling.count; at++) {
        if (new_duplicates && add_entry(&self->tree, &filling.entries[at], last_leaf(&self->tree)) < 0) {
            PyErr_NoMemory();
            Py_CLEAR(new_duplicates);
        }
        if (!new_duplicates) /* after a failure, the tree takes no more of them */
            free_entry(&filling.entries[at]);
    }
    free(filling.entries);
    self->had_duplicates = !new_duplicates || Py_SIZE(new_duplicates);
    return new_duplicates;
}

/* Add the keys of an entry and of a neighbor with the same value to a list, if there is one. */
static int note_duplicate(struct index *self, const struct entry *entry, PyObject *pairs)
{
    const struct entry *other = find_duplicate(self, entry, find_cursor(&self->tree, entry));
    if (!other)
        return 1;
    return append_pair(self, pairs, other, entry);
}

/* The context of `add_row` and `remove_row`. */
struct update {
    const struct record *record; /* of the actor whose turn it is */
    PyObject *pairs;             /* of keys that break the index's uniqueness */
};

static int add_row(struct index *self, PyObject *row, void *argument)
{
    const struct update *update = argument;
    size_t length;
    const uint8_t *key = key_bytes(&update->record->key, &length);
    struct entry entry;
    if (!entry_of(self, row, key, length, &entry))
        return 0;
    int added = add_entry(&self->tree, &entry, NO_GUESS);
    int done = 1;
    if (added < 0)
        done = raise_no_memory();
    else if (self->is_unique && !has_none(self, row))
        done = note_duplicate(self, &entry, update->pairs);
    if (added <= 0) /* otherwise the tree owns it */
        free_entry(&entry);
    return done;
}

static int remove_row(struct index *self, PyObject *row, void *argument)
{
    const struct update *update = argument;
    size_t length;
    const uint8_t *key = key_bytes(&update->record->key, &length);
    struct entry entry;
    if (!entry_of(self, row, key, length, &entry))
        return ignore_wrong_value(); /* such a value was never in the index */
    remove_entry(&self->tree, &entry, NO_GUESS);
    free_entry(&entry);
    return 1;
}

PyObject *index_update(PyObject *object, PyObject *arguments)
{
    struct index *self = (struct index *)object;
    PyObject *instances;
    int adds;
    if (!PyArg_ParseTuple(arguments, "O!p", table_type, &instances, &adds))
        return NULL;
    if (!catch_up(self))
        return NULL;
    const struct hash_table *items = items_of(instances);
    PyObject *new_pairs = PyList_New(0);
    for (uint32_t at = items->first; new_pairs && at < items->end; at++) {
        if (!adds && !self->tree.count)
            break;
        PyObject *instance = object_in(items->records[at].value);
        if (!instance)
            continue;
        struct update update = {&items->records[at], new_pairs};
        int done = visit_rows(self, instance, adds ? add_row : remove_row, &update);
        if (!done && !adds)
            done = ignore_wrong_value();
        if (!done)
            Py_CLEAR(new_pairs);
    }
    return new_pairs;
}
