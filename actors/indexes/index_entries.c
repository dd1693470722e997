/* Encodes an actor's value and key as an entry of an index, and reads the key back. index.h gives the overview.
 *
 * An entry is the value's bytes followed by the key's bytes. Both are encoded so that comparing bytes gives the
 * order of the originals, and so the tree needs no Python to compare entries.
 *
 * sortable.py defines the encoding. This file repeats it for the common types: integers, booleans, short strings,
 * and constants such as enum members. Any other value takes a call of its field's *reducer*, or of `encode` in
 * Python. Invariant: all these ways give the same bytes for the same value.
 *
 * A reducer is a function that turns a value into its bytes, or into an integer that sorts as the value does. A *row*
 * is the value, or the tuple of values, that one entry is made from. `entry_of` makes an entry from a row and a key,
 * and `key_in_entry` reads the key back. The functions after those visit an actor's rows, and find duplicates.
 */
#include "index.h"

/* Convert an integer key between its stored form, which is signed and little-endian, and a form whose bytes sort:
 * big-endian, with the sign bit inverted. `is_sortable` says which form it has now. */
static void flip_key(const struct index *self, uint8_t *key, size_t length, int is_sortable)
{
    uint64_t word;
    if (!self->has_int_keys || length != sizeof word)
        return;
    memcpy(&word, key, sizeof word);
    /* Read as a little-endian word, the sortable form has its sign bit in the lowest byte. */
    word = __builtin_bswap64(word ^ (is_sortable ? 0x80 : UINT64_C(1) << 63));
    memcpy(key, &word, sizeof word);
}

/* Look up the bytes of a value such as None or an enum member, by its identity. Returns their length, or 0 if it is
 * not listed. */
static size_t encode_constant(PyObject *constants, PyObject *value, uint8_t bytes[SHORT_BYTES])
{
    PyObject *new_id = PyLong_FromVoidPtr(value);
    if (!new_id) {
        PyErr_Clear();
        return 0;
    }
    PyObject *encoded = PyDict_GetItem(constants, new_id);
    Py_DECREF(new_id);
    if (!encoded || Py_SIZE(encoded) > SHORT_BYTES)
        return 0;
    memcpy(bytes, PyBytes_AsString(encoded), (size_t)Py_SIZE(encoded));
    return (size_t)Py_SIZE(encoded);
}

/* Encode a value by its reducer, which returns either its bytes or an integer that sorts as the value does. Returns
 * the length, or 0. */
static size_t encode_reduced(PyObject *reducer, PyObject *value, uint8_t bytes[SHORT_BYTES])
{
    PyObject *new_reduced = PyObject_Vectorcall(reducer, &value, 1, NULL);
    size_t length = 0;
    if (!new_reduced) {
        ignore_wrong_value(); /* `encode` says what is wrong with it. */
    } else if (PyLong_CheckExact(new_reduced)) {
        int overflow;
        int64_t number = PyLong_AsLongLongAndOverflow(new_reduced, &overflow);
        length = overflow ? 0 : encode_integer(number, bytes);
    } else if (PyBytes_CheckExact(new_reduced) && Py_SIZE(new_reduced) <= SHORT_BYTES) {
        length = (size_t)Py_SIZE(new_reduced);
        memcpy(bytes, PyBytes_AsString(new_reduced), length);
    }
    Py_XDECREF(new_reduced);
    return length;
}

/* Encode the value of one field, and return the length. Returns 0 if that takes `encode` in Python, or with an
 * exception. */
static inline size_t encode_field(const struct index *self, Py_ssize_t field, PyObject *value, uint8_t bytes[SHORT_BYTES])
{
    unsigned int kind = kind_of(value) & self->holds[field];
    if (kind == HOLDS_INT || kind == HOLDS_BOOL) {
        int overflow;
        int64_t number = PyLong_AsLongLongAndOverflow(value, &overflow);
        return overflow ? 0 : encode_integer(number, bytes);
    }
    if (kind & HOLDS_STR)
        return encode_text(value, bytes);
    if ((PyObject *)Py_TYPE(value) == self->kinds[field])
        return encode_reduced(self->reducers[field], value, bytes);
    return encode_constant(self->constants[field], value, bytes);
}

/* Like `encode_field`, for all fields of the index. With several, `value` is a tuple of them. */
static size_t encode_value(const struct index *self, PyObject *value, uint8_t bytes[2 * SHORT_BYTES])
{
    if (self->fields_count == 1)
        return encode_field(self, 0, value, bytes);
    if (self->fields_count == 0) {
        bytes[0] = PRESENT; /* this keeps every entry below END */
        return 1;
    }
    size_t total = 0;
    for (Py_ssize_t at = 0; at < self->fields_count; at++) {
        if (total > SHORT_BYTES)
            return 0;
        size_t length = encode_field(self, at, PyTuple_GetItem(value, at), bytes + total);
        if (!length)
            return 0;
        total += length;
    }
    return total;
}

/* Make an entry of an encoded value and a key. The value may already be in `buffer`. */
static inline int join_bytes(const struct index *self, uint8_t buffer[2 * SHORT_BYTES], const uint8_t *value,
                             size_t value_length, const uint8_t *key, size_t key_length, struct entry *entry)
{
    size_t length = value_length + key_length;
    uint8_t *bytes = length <= 2 * SHORT_BYTES ? buffer : malloc(length);
    if (!bytes)
        return raise_no_memory();
    if (bytes != value)
        memcpy(bytes, value, value_length);
    memcpy(bytes + value_length, key, key_length);
    flip_key(self, bytes + value_length, key_length, 0);
    int done = make_entry(entry, bytes, length, value_length);
    if (bytes != buffer)
        free(bytes);
    return done ? 1 : raise_no_memory();
}

/* Encode a value, in C if possible and otherwise in Python, and make an entry of it and a key. */
static int join_entry(const struct index *self, PyObject *value, const uint8_t *key, size_t key_length, struct entry *entry)
{
    uint8_t buffer[2 * SHORT_BYTES];
    size_t short_length = encode_value(self, value, buffer);
    if (short_length)
        return join_bytes(self, buffer, buffer, short_length, key, key_length, entry);
    if (PyErr_Occurred())
        return 0;
    PyObject *new_encoded = PyObject_Vectorcall(self->encode, &value, 1, NULL);
    if (!new_encoded)
        return 0;
    Py_ssize_t length;
    const uint8_t *encoded = bytes_of(new_encoded, &length);
    int done = 0;
    if (encoded)
        done = join_bytes(self, buffer, encoded, (size_t)length, key, key_length, entry);
    Py_DECREF(new_encoded);
    return done;
}

/* Have Python compute the *rank* of a tuple key, which is a form of it whose bytes sort. The caller frees the
 * result, which has room for what `entry_of_tuple` appends. */
static uint8_t *rank_in_python(const struct index *self, const uint8_t *key, size_t key_length, Py_ssize_t *length)
{
    PyObject *new_rank = PyObject_CallFunction(self->rank, "y#", key, (Py_ssize_t)key_length);
    if (!new_rank)
        return NULL;
    const uint8_t *rank = bytes_of(new_rank, length);
    uint8_t *bytes = NULL;
    if (rank) {
        /* The 3 is for the zero byte and the two bytes of the key's length. */
        bytes = malloc((size_t)*length + key_length + 3);
        if (bytes)
            memcpy(bytes, rank, (size_t)*length);
        else
            PyErr_NoMemory();
    }
    Py_DECREF(new_rank);
    return bytes;
}

/* Make the entry for an actor with a tuple key. Such a key is stored as JSON, which does not sort. So the entry has
 * its rank, a zero byte, the JSON, and the length of the JSON in two bytes. */
static int entry_of_tuple(const struct index *self, PyObject *value, const uint8_t *key, size_t key_length, struct entry *entry)
{
    uint8_t buffer[2 * SHORT_BYTES + 3], *bytes = buffer;
    Py_ssize_t length = key_length <= SHORT_BYTES ? (Py_ssize_t)rank_of_parts(key, key_length, buffer) : 0;
    if (!length)
        bytes = rank_in_python(self, key, key_length, &length);
    if (!bytes)
        return 0;
    uint16_t stored_length = (uint16_t)key_length;
    bytes[length++] = 0;
    memcpy(bytes + length, key, key_length);
    memcpy(bytes + length + key_length, &stored_length, sizeof stored_length);
    int done = join_entry(self, value, bytes, (size_t)length + key_length + sizeof stored_length, entry);
    if (bytes != buffer)
        free(bytes);
    return done;
}

int entry_of(const struct index *self, PyObject *value, const uint8_t *key, size_t key_length, struct entry *entry)
{
    if (self->rank == Py_None)
        return join_entry(self, value, key, key_length, entry);
    return entry_of_tuple(self, value, key, key_length, entry);
}

const uint8_t *key_in_entry(const struct index *self, const struct entry *entry, uint8_t buffer[ENTRY_INLINE_BYTES], size_t *length)
{
    size_t value_length;
    const uint8_t *key = entry_bytes(entry, buffer, length, &value_length);
    key += value_length;
    *length -= value_length;
    if (self->rank != Py_None) {
        /* This is a tuple key. Its JSON comes just before its length, which ends the entry (`entry_of_tuple`). */
        uint16_t stored_length;
        const uint8_t *end = key + *length - sizeof stored_length;
        memcpy(&stored_length, end, sizeof stored_length);
        *length = stored_length;
        return end - stored_length;
    }
    if (self->has_int_keys && *length == sizeof(int64_t)) {
        memmove(buffer, key, sizeof(int64_t));
        flip_key(self, buffer, sizeof(int64_t), 1);
        return buffer;
    }
    return key;
}

PyObject *key_of_entry(const struct index *self, const struct entry *entry)
{
    uint8_t buffer[ENTRY_INLINE_BYTES];
    size_t length;
    const uint8_t *key = key_in_entry(self, entry, buffer, &length);
    return bytes_from(key, length);
}

PyObject *bytes_of_entry(const struct entry *entry)
{
    uint8_t buffer[ENTRY_INLINE_BYTES];
    size_t length, value_length;
    const uint8_t *bytes = entry_bytes(entry, buffer, &length, &value_length);
    return bytes_from(bytes, length);
}

/* Call `visit` with one row for each item of the indexed collection. */
static int visit_items(struct index *self, PyObject *value, row_visitor visit, void *argument)
{
    PyObject *new_rows = new_item_rows(value, self->fields_count, self->collection_at, self->get_items);
    if (!new_rows)
        return 0;
    int done = 1;
    for (Py_ssize_t at = 0; done && at < Py_SIZE(new_rows); at++)
        done = visit(self, PyList_GetItem(new_rows, at), argument);
    Py_DECREF(new_rows);
    return done;
}

int visit_rows(struct index *self, PyObject *instance, row_visitor visit, void *argument)
{
    PyObject *new_value = new_value_of(self, instance);
    if (!new_value)
        return !PyErr_Occurred();
    int done = has_collection(self) ? visit_items(self, new_value, visit, argument) : visit(self, new_value, argument);
    Py_DECREF(new_value);
    return done;
}

int are_duplicates(const struct entry *entry, const struct entry *neighbor)
{
    uint8_t buffers[2][ENTRY_INLINE_BYTES];
    size_t length, value_lengths[2];
    if (!entry || !neighbor)
        return 0;
    const uint8_t *first = entry_bytes(entry, buffers[0], &length, &value_lengths[0]);
    const uint8_t *second = entry_bytes(neighbor, buffers[1], &length, &value_lengths[1]);
    return value_lengths[0] == value_lengths[1] && memcmp(first, second, value_lengths[0]) == 0;
}

const struct entry *find_duplicate(struct index *self, const struct entry *entry, struct cursor cursor)
{
    struct cursor after = cursor;
    step_forward(&self->tree, &after);
    const struct entry *next = entry_at(&self->tree, after);
    if (are_duplicates(entry, next))
        return next;
    if (!step_back(&self->tree, &cursor))
        return NULL;
    const struct entry *previous = entry_at(&self->tree, cursor);
    return are_duplicates(entry, previous) ? previous : NULL;
}

PyObject *new_encoding(const struct index *self, Py_ssize_t field, PyObject *value)
{
    uint8_t bytes[SHORT_BYTES];
    size_t length = field < self->fields_count ? encode_field(self, field, value, bytes) : 0;
    if (length)
        return bytes_from(bytes, length);
    /* `encode_field` also gives up on a text that is long or has a zero byte. The field's reducer can encode that. */
    int is_text = PyBytes_CheckExact(value) || (PyUnicode_CheckExact(value) && is_utf8(value));
    if (!is_text || PyErr_Occurred() || field >= self->fields_count || (PyObject *)Py_TYPE(value) != self->kinds[field])
        return NULL;
    return PyObject_Vectorcall(self->reducers[field], &value, 1, NULL);
}

PyObject *index_encoding(PyObject *object, PyObject *arguments)
{
    struct index *self = (struct index *)object;
    unsigned char field;
    PyObject *value;
    if (!PyArg_ParseTuple(arguments, "bO", &field, &value))
        return NULL;
    uint8_t bytes[SHORT_BYTES];
    size_t length = field < self->fields_count ? encode_field(self, field, value, bytes) : 0;
    if (length)
        return bytes_from(bytes, length);
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}
