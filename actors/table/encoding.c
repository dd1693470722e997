/* Writes a run of a Table's keys and values for a snapshot, as two msgpack arrays, without making Python objects.
 *
 * A snapshot is written by a forked child, which shares its memory with the replica until one of them writes to a
 * page. Even changing a reference count is such a write, so encoding in Python would copy most of the state. This
 * file changes no reference counts.
 *
 * It writes only values that have exactly their declared types, and that nothing else refers to. Scalars and records
 * of scalars are written here, and other values by snapshot/in_place.h. If a run has anything else, it returns None,
 * and snapshot/writer.py writes that run. The `write_` functions return 0 for such a value, or if the buffer is
 * full. They write at `*at`, which they advance, and not beyond `end`.
 *
 * A Table keeps each item in a *record*. The record's value is a small integer, an object, or a *row*, which has the
 * fields of an instance without the instance itself (rows.h). It is 0 where an item was removed. A parameter `holds`
 * is the set of scalar classes that a declared type allows, as HOLDS_ bits.
 */
#include "in_place.h"
#include "key_runs.h"
#include "rows.h"

/* How many records ahead the values are prefetched. */
enum { OBJECTS_AHEAD = 16 };

/* The declared types of a Table's keys and values. */
struct declared {
    unsigned int keys, values;         /* sets of HOLDS_ */
    const struct message_codec *codec; /* for values that are instances; or NULL */
    PyObject *place;                   /* the layout (snapshot/layouts.py) of any other values; or None */
    Py_ssize_t items_max;              /* of a container inside such a value */
};

static int write_key(uint8_t **at, const uint8_t *end, const union stored_key *key, unsigned int holds)
{
    size_t length;
    const uint8_t *bytes = key_bytes(key, &length);
    switch (key->head >> KEY_KIND_SHIFT) {
    case KEY_STR:
        return holds & HOLDS_STR && write_str(at, end, bytes, length);
    case KEY_BYTES:
        return holds & HOLDS_BYTES && write_bytes(at, end, bytes, length);
    case KEY_INT:
        return holds & HOLDS_INT && write_int(at, end, (int64_t)key->words[0]);
    default:
        return 0;
    }
}

static int write_field(uint8_t **at, const uint8_t *end, union row_field field, unsigned int kind, unsigned int holds)
{
    if (kind == FIELD_INT)
        return holds & HOLDS_INT && write_int(at, end, field.integer);
    if (kind == FIELD_FLOAT)
        return holds & HOLDS_FLOAT && write_float(at, end, field.real);
    return field.object && holds & kind_of(field.object) && write_value(at, end, field.object);
}

/* Write a record's value, which is an instance or a row, as a msgpack map of its fields. */
static int write_instance(uint8_t **at, const uint8_t *end, const struct table *table, const struct record *record,
                          const struct message_codec *codec)
{
    PyObject *instance = object_in(record->value);
    if (instance && (Py_TYPE(instance) != codec->type || Py_REFCNT(instance) != 1))
        return 0;
    if (!instance && table->rows->codec != codec)
        return 0;
    const union row_field *row = row_of(&table->items, record);
    int done = write_number(at, end, (uint8_t)(0x80 | codec->count), 0, 0); /* the head of a short msgpack map */
    for (size_t number = 0; done && number < codec->count; number++) {
        const struct codec_field *field = &codec->fields[number];
        if (!write_name(at, end, field))
            return 0;
        if (instance)
            done = write_field(at, end, (union row_field){*field_address(instance, field)}, FIELD_OBJECT, field->holds);
        else
            done = write_field(at, end, row[number], field_kind(record->value, number), field->holds);
    }
    return done;
}

static int write_record_value(uint8_t **at, const uint8_t *end, const struct table *table, const struct record *record,
                              const struct declared *declared)
{
    if (record->value & 1) /* the record holds an integer itself, shifted left by one bit */
        return write_field(at, end, (union row_field){.integer = (int64_t)record->value >> 1}, FIELD_INT, declared->values);
    if (declared->codec)
        return write_instance(at, end, table, record, declared->codec);
    if (declared->place != Py_None) {
        struct in_place walk = {.at = at, .end = end, .items_max = declared->items_max};
        return write_in_place(&walk, declared->place, object_in(record->value), 1);
    }
    return write_field(at, end, (union row_field){object_in(record->value)}, FIELD_OBJECT, declared->values);
}

/* Encode `count` items, beginning at the record `position`. Return the pair of the encoded keys and the encoded values,
 * each of at most `bytes_max` bytes, or None. */
PyObject *table_encode(PyObject *self, PyObject *arguments)
{
    const struct table *table = (struct table *)self;
    struct declared declared;
    unsigned int position, count, bytes_max;
    PyObject *codec;
    if (!PyArg_ParseTuple(arguments, "IIIIIOOn", &position, &count, &bytes_max, &declared.keys, &declared.values, &codec,
                          &declared.place, &declared.items_max))
        return NULL;
    declared.codec = Py_TYPE(codec) == message_codec_type ? (struct message_codec *)codec : NULL;
    uint8_t *keys = malloc(2 * (size_t)bytes_max);
    if (!keys)
        return PyErr_NoMemory();
    /* The first half of the buffer is for the keys, so they end where the values begin. */
    uint8_t *values = keys + bytes_max, *end = values + bytes_max;
    uint8_t *key_at = keys, *value_at = values;
    int done = write_array_head(&key_at, values, count) && write_array_head(&value_at, end, count);
    for (; done && count && position < table->items.end; position++) {
        const struct record *record = &table->items.records[position];
        if (position + OBJECTS_AHEAD < table->items.end && object_in(record[OBJECTS_AHEAD].value))
            __builtin_prefetch(object_in(record[OBJECTS_AHEAD].value));
        if (!record->value)
            continue;
        done = write_key(&key_at, values, &record->key, declared.keys) &&
               write_record_value(&value_at, end, table, record, &declared);
        count--;
    }
    PyObject *new_pair = NULL;
    if (done && !count)
        new_pair = Py_BuildValue("y#y#", keys, key_at - keys, values, value_at - values);
    else if (!PyErr_Occurred())
        new_pair = Py_NewRef(Py_None);
    free(keys);
    return new_pair;
}

/* Return a list of the Table's keys, packed into *runs* of at most `run_keys` each (key_runs.h). The list becomes NULL
 * if that fails, which ends the loop. */
PyObject *table_key_runs(PyObject *self, PyObject *arguments)
{
    const struct hash_table *items = items_of(self);
    unsigned short run_keys;
    if (!PyArg_ParseTuple(arguments, "H", &run_keys))
        return NULL;
    struct key_runs runs = begin_key_runs(run_keys);
    for (uint32_t position = items->first; runs.new_list && position < items->end; position++) {
        size_t length;
        const uint8_t *key = key_bytes(&items->records[position].key, &length);
        if (items->records[position].value)
            add_to_key_runs(&runs, key, length);
    }
    return end_key_runs(&runs);
}
