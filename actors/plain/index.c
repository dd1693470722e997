/* The index of one field of an actor type: (value, key) of every actor, in order. It is derived from the state.
 *
 * A write to the field costs nothing at once. Before a lookup and before a commit, the indexes catch up with the undo
 * log; their own changes go into that log too, so they roll back with everything else. indexes.py defines the bytes of
 * a value, and this file repeats that for integers and strings.
 */
#include "plain.h"
#include "sorted_entries.h"
#include "tracked.h"

enum { SHORT_BYTES = 128, PRESENT = 0x01 };

struct index {
    PyObject_HEAD
    struct sorted_entries tree;
    PyObject *encode, *refuse; /* the bytes of any value; raises for a duplicate */
    size_t offset;
    unsigned int holds; /* HOLDS_INT or HOLDS_STR, if that is the field's type */
    int is_unique, has_int_keys;
};

/* Entries */

/* An integer key is little-endian and signed. This turns it into bytes that sort, and back. */
static void flip_key(const struct index *self, uint8_t *key, size_t length, int is_sortable)
{
    uint64_t word;
    if (!self->has_int_keys || length != sizeof word)
        return;
    memcpy(&word, key, sizeof word);
    word = __builtin_bswap64(word ^ (is_sortable ? 0x80 : UINT64_C(1) << 63));
    memcpy(key, &word, sizeof word);
}

/* The length of a value that needs no Python; 0: it does. */
static size_t encode_value(const struct index *self, PyObject *value, uint8_t bytes[SHORT_BYTES])
{
    unsigned int kind = kind_of(value) & self->holds;
    if (kind == HOLDS_INT) {
        int overflow;
        int64_t number = PyLong_AsLongLongAndOverflow(value, &overflow);
        /* Its length comes first, so that a small number leaves room for the key. */
        size_t length = number ? (71 - (size_t)__builtin_clzll((uint64_t)(number < 0 ? ~number | 1 : number))) / 8 : 0;
        uint64_t word = __builtin_bswap64((uint64_t)number);
        bytes[0] = (uint8_t)(number < 0 ? 0x80 - length : 0x80 + length);
        memcpy(bytes + 1, (uint8_t *)&word + sizeof word - length, length);
        return overflow ? 0 : 1 + length;
    }
    Py_ssize_t length = 0;
    const char *text = kind == HOLDS_STR ? PyUnicode_AsUTF8AndSize(value, &length) : NULL;
    if (kind == HOLDS_STR && !text)
        PyErr_Clear();
    if (!text || length + 3 > SHORT_BYTES || memchr(text, 0, (size_t)length))
        return 0;
    bytes[0] = PRESENT;
    memcpy(bytes + 1, text, (size_t)length);
    bytes[length + 1] = bytes[length + 2] = 0;
    return (size_t)length + 3;
}

static int entry_of(const struct index *self, PyObject *value, const uint8_t *key, size_t key_length, struct entry *entry)
{
    uint8_t buffer[2 * SHORT_BYTES], *bytes = buffer;
    Py_ssize_t length = (Py_ssize_t)encode_value(self, value, buffer);
    PyObject *new_encoded = length ? NULL : PyObject_Vectorcall(self->encode, &value, 1, NULL);
    const uint8_t *encoded = new_encoded ? bytes_of(new_encoded, &length) : length ? buffer : NULL;
    if (encoded && (size_t)length + key_length > sizeof buffer && !(bytes = malloc((size_t)length + key_length)))
        PyErr_NoMemory();
    int done = encoded && bytes;
    if (done) {
        memmove(bytes, encoded, (size_t)length);
        memcpy(bytes + length, key, key_length);
        flip_key(self, bytes + length, key_length, 0);
        done = make_entry(entry, bytes, (size_t)length + key_length, (size_t)length) || PyErr_NoMemory();
    }
    if (bytes != buffer)
        free(bytes);
    Py_XDECREF(new_encoded);
    return done;
}

static PyObject *key_of_entry(const struct index *self, const struct entry *entry)
{
    uint8_t buffer[ENTRY_INLINE_BYTES], word[8];
    size_t length, value_length;
    const uint8_t *key = entry_bytes(entry, buffer, &length, &value_length);
    key += value_length;
    length -= value_length;
    if (self->has_int_keys && length == sizeof word)
        flip_key(self, (uint8_t *)(key = memcpy(word, key, sizeof word)), length, 1);
    return bytes_from(key, length);
}

/* Whether two entries have the same value, other than None. */
static int are_duplicates(const struct entry *one, const struct entry *other)
{
    uint8_t buffers[2][ENTRY_INLINE_BYTES];
    size_t length, left, right;
    if (!one || !other)
        return 0;
    const uint8_t *first = entry_bytes(one, buffers[0], &length, &left), *second = entry_bytes(other, buffers[1], &length, &right);
    return first[0] && left == right && memcmp(first, second, left) == 0;
}

/* Changes. Each has the index as its owner, the actor's key, and the value as `old`. */

/* Takes ownership of the entry. 1: done; 0: nothing had to change; -1: an exception is set. */
static int change_entry(struct index *self, struct entry entry, struct place guess, int adds)
{
    struct place place = find_place(&self->tree, &entry, guess);
    const struct entry *found = entry_at(&self->tree, place);
    int is_there = found && compare_entries(found, &entry) == 0;
    if (adds && !is_there && insert_entry(&self->tree, place, entry))
        return 1;
    free_entry(&entry);
    if (adds && !is_there) {
        PyErr_NoMemory();
        return -1;
    }
    if (adds || !is_there)
        return 0;
    entry = remove_entry(&self->tree, place);
    free_entry(&entry);
    return 1;
}

static int undo_entry(struct change *change)
{
    struct index *self = (struct index *)change->owner;
    struct entry entry;
    return entry_of(self, change->old, (uint8_t *)PyBytes_AsString(change->key), (size_t)Py_SIZE(change->key), &entry) &&
           change_entry(self, entry, NO_GUESS, !change->added) >= 0;
}

static const struct change_kind entry_changed = {.undo = undo_entry};

/* Takes ownership of the entry. */
static int log_entry(struct undo_log *log, struct index *self, PyObject *value, PyObject *key, struct entry entry, struct place guess, int adds)
{
    if ((log->count == log->capacity || log->count >= CHANGES_MAX) && !grow_log(log)) { /* so that logging cannot fail afterwards */
        free_entry(&entry);
        return 0;
    }
    int changed = change_entry(self, entry, guess, adds);
    struct change *change = changed > 0 ? log_change(log, &entry_changed, (PyObject *)self) : NULL;
    if (change) {
        change->key = Py_NewRef(key);
        change->old = Py_NewRef(value);
        change->added = adds;
    }
    return !changed || change;
}

/* Remove the actor's entry for one value and add that for another. Either value may be NULL. */
static int replace_entry(struct undo_log *log, struct index *self, PyObject *key, PyObject *removed, PyObject *added)
{
    PyObject *values[2] = {removed, added};
    struct entry entries[2] = {{.rest = 1}, {.rest = 1}};
    struct place guesses[2] = {NO_GUESS, NO_GUESS};
    const uint8_t *bytes = (uint8_t *)PyBytes_AsString(key);
    int done = 1;
    for (int adds = 0; done && adds < 2; adds++) {
        if (!values[adds] || entry_of(self, values[adds], bytes, (size_t)Py_SIZE(key), &entries[adds]))
            continue;
        values[adds] = NULL; /* a value of the wrong type was never in the index, and the commit will refuse it */
        done = ignore_wrong_value();
        log->has_unindexed |= done && adds;
    }
    if (values[0] && values[1])
        guess_places(&self->tree, entries, guesses);
    for (int adds = 0; adds < 2; adds++) {
        if (done && values[adds])
            done = log_entry(log, self, values[adds], key, entries[adds], guesses[adds], adds);
        else
            free_entry(&entries[adds]);
    }
    return done;
}

static int undo_update(struct change *change)
{
    ((struct undo_log *)change->at)->indexed = (size_t)change->removed;
    return 1;
}

static PyObject *field_value(const struct index *self, PyObject *instance) { return *(PyObject **)((char *)instance + self->offset); }

/* The index of the field that a change has written, if it has one and its actor is in the state. */
static struct index *index_of_change(struct transaction *transaction, const struct change *change)
{
    int is_actor = change->kind == &field_written && PyObject_TypeCheck(change->owner, actor_base_type);
    const struct actors *actors = is_actor ? actors_of(transaction, change->owner) : NULL;
    for (Py_ssize_t at = 0; actors && at < Py_SIZE(actors->indexes); at++) {
        struct index *index = (struct index *)PyTuple_GetItem(actors->indexes, at);
        PyObject *key = key_of_actor(transaction, change->owner);
        if (index->offset == (size_t)change->at)
            return table_object(actors->instances, (uint8_t *)PyBytes_AsString(key), (uint32_t)Py_SIZE(key)) == change->owner ? index : NULL;
    }
    return NULL;
}

static int update_indexes(struct transaction *transaction, int is_final)
{
    static const struct change_kind updated = {.undo = undo_update};
    struct undo_log *log = &transaction->log;
    size_t first = log->indexed, end = log->count;
    if (first == end)
        return 1;
    /* A rollback to a savepoint undoes this update, also for the writes before that savepoint. */
    struct change *mark = is_final ? NULL : log_change(log, &updated, Py_None);
    if (mark) {
        mark->at = (Py_ssize_t)log;
        mark->removed = (Py_ssize_t)first;
    } else if (!is_final) {
        return 0;
    }
    for (size_t at = first; at < end; at++) {
        struct change change = log->changes[at]; /* the log may move */
        struct index *index = index_of_change(transaction, &change);
        PyObject *key = index ? key_of_actor(transaction, change.owner) : NULL, *value = index ? field_value(index, change.owner) : NULL;
        if (index && !replace_entry(log, index, key, change.old, value))
            return 0;
    }
    log->indexed = log->count;
    return 1;
}

/* Raise if the actor has a value that the index cannot hold, or that another actor has too. */
static int check_entry(struct index *self, PyObject *value, PyObject *key)
{
    struct entry entry;
    if (!entry_of(self, value, (uint8_t *)PyBytes_AsString(key), (size_t)Py_SIZE(key), &entry))
        return 0;
    struct place place = find_place(&self->tree, &entry, NO_GUESS), before = place;
    const struct entry *found = entry_at(&self->tree, place);
    int is_there = found && compare_entries(found, &entry) == 0;
    free_entry(&entry);
    if (!is_there || !self->is_unique)
        return 1;
    step_forward(&self->tree, &place);
    if (are_duplicates(found, entry_at(&self->tree, place)) ||
        (step_back(&self->tree, &before) && are_duplicates(found, entry_at(&self->tree, before))))
        Py_XDECREF(PyObject_CallNoArgs(self->refuse));
    return !PyErr_Occurred();
}

/* A shortcut for a common case: all changes are writes to actors of the current type, and that type has no index. */
static int wrote_only_unindexed(const struct transaction *transaction)
{
    const struct actors *actors = transaction->current;
    const struct undo_log *log = &transaction->log;
    if (!actors || Py_SIZE(actors->indexes))
        return 0;
    for (size_t at = 0; at < log->count; at++)
        if (log->changes[at].kind != &field_written || (PyObject *)Py_TYPE(log->changes[at].owner) != actors->class)
            return 0;
    return 1;
}

int prepare_indexes(struct transaction *transaction)
{
    struct undo_log *log = &transaction->log;
    if (wrote_only_unindexed(transaction))
        return 1;
    if (!update_indexes(transaction, 1))
        return 0;
    for (size_t at = 0; at < log->count; at++) {
        struct change change = log->changes[at];
        struct index *index = log->has_unindexed ? index_of_change(transaction, &change) : NULL;
        if (index && field_value(index, change.owner) &&
            !check_entry(index, field_value(index, change.owner), ((struct keyed_actor *)change.owner)->key))
            return 0;
        index = (struct index *)change.owner;
        if (change.kind == &entry_changed && change.added && index->is_unique && !check_entry(index, change.old, change.key))
            return 0;
    }
    return 1;
}

/* Functions */

static PyObject *index_actor(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *instance;
    int adds;
    struct transaction *transaction = active_transaction();
    if (!transaction || !PyArg_ParseTuple(arguments, "O!p", actor_base_type, &instance, &adds) ||
        (!adds && !update_indexes(transaction, 0)))
        return NULL;
    const struct actors *actors = actors_of(transaction, instance);
    for (Py_ssize_t at = 0; actors && at < Py_SIZE(actors->indexes); at++) {
        struct index *index = (struct index *)PyTuple_GetItem(actors->indexes, at);
        PyObject *value = field_value(index, instance);
        if (!replace_entry(&transaction->log, index, ((struct keyed_actor *)instance)->key, adds ? NULL : value, adds ? value : NULL))
            return NULL;
    }
    Py_RETURN_NONE;
}

int add_index_functions(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"index_actor", index_actor, METH_VARARGS, "(actor, adds): it was just created, or is about to be deleted."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}

/* The class */

static int by_bytes(const void *one, const void *other) { return compare_entries(one, other); }

static PyObject *index_fill(PyObject *object, PyObject *instances)
{
    struct index *self = (struct index *)object;
    if (!PyObject_TypeCheck(instances, table_type))
        return PyErr_Format(PyExc_TypeError, "it takes a Table");
    const struct hash_table *items = items_of(instances);
    struct entry *entries = malloc(((size_t)items->count + 1) * sizeof *entries);
    PyObject *new_duplicates = entries ? PyList_New(0) : PyErr_NoMemory();
    size_t count = 0, length;
    clear_entries(&self->tree);
    for (uint32_t at = items->first; new_duplicates && at < items->end; at++) {
        PyObject *instance = object_in(items->records[at].value), *value = instance ? field_value(self, instance) : NULL;
        const uint8_t *key = key_bytes(&items->records[at].key, &length);
        if (value && entry_of(self, value, key, length, &entries[count]))
            count++;
        else if (value)
            Py_CLEAR(new_duplicates);
    }
    if (new_duplicates)
        qsort(entries, count, sizeof *entries, by_bytes);
    for (size_t at = 0; new_duplicates && self->is_unique && at + 1 < count; at++) {
        PyObject *new_pair = are_duplicates(&entries[at], &entries[at + 1])
                                 ? Py_BuildValue("NN", key_of_entry(self, &entries[at]), key_of_entry(self, &entries[at + 1]))
                                 : NULL;
        if (new_pair ? PyList_Append(new_duplicates, new_pair) < 0 : PyErr_Occurred() != NULL)
            Py_CLEAR(new_duplicates);
        Py_XDECREF(new_pair);
    }
    for (size_t at = 0; at < count; at++) {
        if (new_duplicates && !insert_entry(&self->tree, (struct place){self->tree.count, 0}, entries[at])) {
            PyErr_NoMemory();
            Py_CLEAR(new_duplicates);
        }
        if (!new_duplicates)
            free_entry(&entries[at]);
    }
    free(entries);
    return new_duplicates;
}

static PyObject *index_keys(PyObject *object, PyObject *arguments)
{
    struct index *self = (struct index *)object;
    struct transaction *transaction = active_transaction();
    const char *start, *end;
    Py_ssize_t start_length, end_length, count;
    int is_backward;
    if (!transaction || !PyArg_ParseTuple(arguments, "y#y#pn", &start, &start_length, &end, &end_length, &is_backward, &count) ||
        !update_indexes(transaction, 0))
        return NULL;
    struct entry low = {.rest = 1}, high = {.rest = 1};
    PyObject *new_keys = make_entry(&low, (uint8_t *)start, (size_t)start_length, 0) && make_entry(&high, (uint8_t *)end, (size_t)end_length, 0)
                             ? PyList_New(0)
                             : PyErr_NoMemory();
    struct place place = find_place(&self->tree, is_backward ? &high : &low, NO_GUESS);
    while (new_keys && Py_SIZE(new_keys) < count && (!is_backward || step_back(&self->tree, &place))) {
        const struct entry *entry = entry_at(&self->tree, place);
        if (!entry || compare_entries(entry, &low) < 0 || compare_entries(entry, &high) >= 0)
            break;
        PyObject *new_key = key_of_entry(self, entry);
        if (!new_key || PyList_Append(new_keys, new_key) < 0)
            Py_CLEAR(new_keys);
        Py_XDECREF(new_key);
        if (!is_backward)
            step_forward(&self->tree, &place);
    }
    free_entry(&low);
    free_entry(&high);
    return new_keys;
}

static PyObject *index_new(PyTypeObject *type, PyObject *arguments, PyObject *names)
{
    (void)names;
    struct index found = {0};
    PyTypeObject *owner;
    const char *name;
    if (!PyArg_ParseTuple(arguments, "O!sIppOO", &PyType_Type, &owner, &name, &found.holds, &found.is_unique, &found.has_int_keys,
                          &found.encode, &found.refuse) ||
        !(found.offset = slot_offset(owner, name)))
        return NULL;
    struct index *self = new_instance(type);
    if (self) {
        found.ob_base = self->ob_base;
        *self = found;
        Py_INCREF(self->encode);
        Py_INCREF(self->refuse);
    }
    return (PyObject *)self;
}

static void index_end(PyObject *object)
{
    struct index *self = (struct index *)object;
    clear_entries(&self->tree);
    Py_XDECREF(self->encode);
    Py_XDECREF(self->refuse);
    end_instance(object);
}

static PyMethodDef methods[] = {
    {"fill", index_fill, METH_O, "(actors by key): index them; the pairs of keys that break its uniqueness."},
    {"keys", index_keys, METH_VARARGS, "(start, end, is_backward, count): the keys of the entries from start to before end."},
    {NULL, NULL, 0, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "(class with the slot, field, plain kind, is_unique, has_int_keys, encode, refuse): an index."},
    {Py_tp_new, index_new},
    {Py_tp_dealloc, index_end},
    {Py_tp_methods, methods},
    {0, NULL},
};

PyTypeObject *index_type;
PyType_Spec index_spec = {
    .name = "leftfold.actors._native.Index",
    .basicsize = sizeof(struct index),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = parts,
};
