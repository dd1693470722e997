/* Packs the values of a large Table into rows, and unpacks them when they are read. rows.h explains rows.
 *
 * A *row* holds the fields of a value beside its record, in place of an instance. All rows of a Table belong to one
 * class, whose *codec* lists its fields. An object's *owner number* says which actor holds it (owners.h).
 *
 * A ring keeps the positions of the 32 values that were unpacked or written last. Each new one pushes the oldest
 * out, which is then packed if nothing else refers to it. The emptied instance is reused for the row that is being
 * unpacked, so a read allocates no instance. A value that was still in use when it left the ring stays an object,
 * until `sweep` comes by.
 */
#include "rows.h"

#include "owners.h"

#include <math.h>

/* Fewer objects than ROWS_MIN stay in the CPU cache, and are faster than rows. A Table considers switching to rows at
 * every CONSIDER_EVERY-th record. Each sweep looks at SWEEP_STEPS records, and runs only while more than one in
 * SWEEP_FROM_ONE_IN values is unpacked, not counting those in the ring. */
enum { ROWS_MIN = 32768, CONSIDER_EVERY = 4096, SWEEP_STEPS = 2, SWEEP_FROM_ONE_IN = 16 };

/* Turn the value at this position into a row. Returns its instance, without fields, as a new reference. Returns NULL
 * if the value has to stay an object: it is of another class, has another reference, has another owner than the
 * Table, or has a field that is not a scalar. */
static PyObject *pack(struct table *table, uint32_t position)
{
    if (position < table->items.first || position >= table->items.end)
        return NULL;
    const struct message_codec *codec = table->rows->codec;
    struct record *record = &table->items.records[position];
    PyObject *instance = object_in(record->value);
    if (!instance || Py_TYPE(instance) != codec->type || Py_REFCNT(instance) != 1 || owner_number(instance) != owner_number(table))
        return NULL;
    union row_field *row = row_of(&table->items, record);
    /* The first loop fills the row, and may still give up. It notes each field's kind in `value`, in two bits for each
     * field. The second loop then empties the instance, whose references to objects pass to the row. */
    uint64_t value = VALUE_IS_ROW;
    for (size_t at = 0; at < codec->count; at++) {
        PyObject *field = *field_address(instance, &codec->fields[at]);
        unsigned int kind = field ? kind_of(field) : 0;
        if (!kind)
            return NULL;
        int stays_object = 1;
        if (kind == HOLDS_INT) {
            row[at].integer = PyLong_AsLongLongAndOverflow(field, &stays_object); /* it stays one if it overflows */
        } else if (kind == HOLDS_FLOAT) {
            row[at].real = PyFloat_AsDouble(field);
            stays_object = isnan(row[at].real); /* lists and tuples compare a NaN by its identity */
        }
        if (stays_object)
            row[at].object = field;
        else
            value |= (uint64_t)(kind == HOLDS_INT ? FIELD_INT : FIELD_FLOAT) << 2 * (at + 1);
    }
    for (size_t at = 0; at < codec->count; at++) {
        PyObject **field = field_address(instance, &codec->fields[at]);
        if (field_kind(value, at) != FIELD_OBJECT)
            Py_DECREF(*field);
        *field = NULL;
    }
    record->value = value;
    table->rows->count++;
    return instance;
}

static PyObject *empty_instance(PyTypeObject *class)
{
    /* A collection could run a finalizer that changes the table. */
    int was_collecting = PyGC_Disable();
    PyObject *new_empty = PyType_GenericAlloc(class, 0);
    if (was_collecting)
        PyGC_Enable();
    return new_empty;
}

/* Turn a row into an instance. This steals `new_empty`, which is a result of `pack` and may be NULL. Returns 0 if
 * there is no memory, and the row then stays. */
static int unpack(struct table *table, struct record *record, PyObject *new_empty)
{
    const struct message_codec *codec = table->rows->codec;
    const union row_field *row = row_of(&table->items, record);
    PyObject *instance = new_empty ? new_empty : empty_instance(codec->type);
    for (size_t at = 0; instance && at < codec->count; at++) {
        unsigned int kind = field_kind(record->value, at);
        if (kind == FIELD_OBJECT)
            continue;
        PyObject *new_number = kind == FIELD_INT ? PyLong_FromLongLong(row[at].integer) : PyFloat_FromDouble(row[at].real);
        *field_address(instance, &codec->fields[at]) = new_number;
        if (!new_number)
            Py_CLEAR(instance);
    }
    if (!instance)
        return 0;
    /* Nothing can fail any more, so the row's references now pass to the instance. */
    for (size_t at = 0; at < codec->count; at++) {
        if (field_kind(record->value, at) != FIELD_OBJECT)
            continue;
        *field_address(instance, &codec->fields[at]) = row[at].object;
        __builtin_prefetch(row[at].object); /* `pack` will read its class */
    }
    set_owner(instance, owner_number(table));
    record->value = (uintptr_t)instance;
    table->rows->count--;
    return 1;
}

/* Put a record into the ring, and pack the oldest one there. Returns what `pack` returns. */
static PyObject *rotate_recent(struct table *table, const struct record *record)
{
    uint32_t *slot = &table->rows->recent[table->rows->next_recent++ % ROWS_RECENT];
    uint32_t oldest = *slot;
    *slot = (uint32_t)(record - table->items.records);
    return pack(table, oldest);
}

/* Pack a few values if too many are objects, as after `sorted(table.values())`. Each access to the Table calls this. */
static void sweep(struct table *table)
{
    struct rows *rows = table->rows;
    size_t unpacked = table->objects - rows->count; /* `objects` includes the rows */
    if (unpacked <= ROWS_RECENT + table->objects / SWEEP_FROM_ONE_IN)
        return;
    if (rows->sweep < table->items.first || rows->sweep >= table->items.end)
        rows->sweep = table->items.first;
    for (int step = 0; step < SWEEP_STEPS; step++)
        Py_XDECREF(pack(table, rows->sweep++));
}

PyObject *rows_read(struct table *table, struct record *record)
{
    sweep(table);
    if (is_row(record->value) && !unpack(table, record, rotate_recent(table, record)))
        return NULL;
    return Py_NewRef(object_in(record->value));
}

void rows_written(struct table *table, const struct record *record)
{
    sweep(table);
    Py_XDECREF(rotate_recent(table, record));
}

void rows_pack(struct table *table, size_t count)
{
    for (uint32_t at = table->items.end; count && at > table->items.first; count--)
        Py_XDECREF(pack(table, --at));
}

int rows_unpack(struct table *table)
{
    for (uint32_t at = table->items.first; at < table->items.end; at++)
        if (is_row(table->items.records[at].value) && !unpack(table, &table->items.records[at], NULL))
            return 0;
    return 1;
}

void rows_release(struct table *table, const struct record *record)
{
    const union row_field *row = row_of(&table->items, record);
    for (size_t at = 0; at < table->rows->codec->count; at++)
        if (field_kind(record->value, at) == FIELD_OBJECT)
            Py_DECREF(row[at].object);
    table->rows->count--;
}

/* Return a new reference to the codec that @state has recorded for exactly this class, or NULL without an exception. */
static struct message_codec *codec_of(PyTypeObject *class)
{
    if (!PyType_CheckExact((PyObject *)class))
        return NULL;
    int was_collecting = PyGC_Disable();
    PyObject *new_codec = PyObject_GetAttrString((PyObject *)class, "__row_codec__");
    PyErr_Clear();
    if (was_collecting)
        PyGC_Enable();
    if (new_codec && (Py_TYPE(new_codec) != message_codec_type || ((struct message_codec *)new_codec)->type != class))
        Py_CLEAR(new_codec);
    return (struct message_codec *)new_codec;
}

void rows_consider(struct table *table, PyObject *value)
{
    if (table->objects < ROWS_MIN || table->items.end % CONSIDER_EVERY)
        return;
    struct message_codec *new_codec = codec_of(Py_TYPE(value));
    struct rows *rows = new_codec ? calloc(1, sizeof *rows) : NULL;
    if (!rows || !hash_table_add_rows(&table->items, (uint32_t)(new_codec->count * sizeof(union row_field)))) {
        free(rows);
        Py_XDECREF((PyObject *)new_codec);
        return;
    }
    rows->codec = new_codec;
    table->rows = rows;
    rows_pack(table, table->items.count);
}
