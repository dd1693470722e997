/* Reads and writes a snapshot's records of timers, without making a Python object for each timer.
 *
 * A record is a msgpack array of timers. Each is a map whose keys are in alphabetical order, as msgspec writes a
 * `Timer`. This file knows only that layout, with or without a cause. For anything else, such as a tick or an id
 * beyond 64 bits, it returns None, and msgspec handles the whole record (snapshot/reader.py and snapshot/writer.py).
 *
 * Each msgpack value begins with a byte called its *head*. These occur here: 0x80 + n is a map of n fields, 0x90 + n
 * an array of n items, 0xdc an array whose length follows in two bytes, and 0xcf an unsigned 64-bit integer.
 *
 * Invariant: the bytes are the same whichever of the two writes them.
 */
#include "msgpack_reader.h"
#include "msgpack_writer.h"
#include "timer_table.h"

/* The number of fields that this file handles. TIMER_TICK is the index of the last field, and so counts the fields
 * before it. A timer that has that field is a tick, and is left to msgspec. No app has many of those. */
enum { HANDLED_FIELDS = TIMER_TICK };

/* Reading */

/* One timer of a record. The pointers lead into the record. */
struct stored_timer {
    uint64_t numbers[HANDLED_FIELDS]; /* for the key, the body and the cause, their lengths */
    const uint8_t *key, *body;
    const uint8_t *cause; /* NULL: it has none */
};

/* Read one timer. Returns 0 without an exception if it has another layout. */
static int read_stored(struct reader *reader, struct stored_timer *stored)
{
    static const char *const names[HANDLED_FIELDS] = {"id", "deadline_ns", "actor_type", "key", "message_id", "body", "cause"};
    static const int sorted[HANDLED_FIELDS] = {TIMER_ACTOR_TYPE, TIMER_BODY, TIMER_CAUSE, TIMER_DEADLINE, TIMER_ID, TIMER_KEY, TIMER_MESSAGE_ID};
    const uint8_t *head = next(reader, 1);
    if (!head)
        return 0;
    int has_cause = *head == 0x80 + HANDLED_FIELDS;
    if (!has_cause && *head != 0x80 + HANDLED_FIELDS - 1)
        return 0;
    stored->cause = NULL;
#pragma GCC unroll 7 /* so that the names and their lengths are constants */
    for (int at = 0; at < HANDLED_FIELDS; at++) {
        int field = sorted[at];
        if (field == TIMER_CAUSE && !has_cause)
            continue;
        /* Read the field's name, and check it. */
        head = next(reader, 1);
        if (!head)
            return 0;
        uint64_t name_bytes = 0;
        const uint8_t *name = next_str(reader, *head, &name_bytes);
        if (!name || name_bytes != strlen(names[field]) || !are_equal(name, (const uint8_t *)names[field], name_bytes))
            return 0;
        /* Read the value. `*number` becomes the length of its bytes, or the integer, which must not be negative. */
        head = next(reader, 1);
        if (!head)
            return 0;
        uint64_t *number = &stored->numbers[field];
        int is_read;
        if (field == TIMER_KEY) {
            stored->key = next_bytes(reader, *head, number);
            is_read = stored->key != NULL;
        } else if (field == TIMER_BODY) {
            stored->body = next_bytes(reader, *head, number);
            is_read = stored->body != NULL;
        } else if (field == TIMER_CAUSE) {
            stored->cause = next_bytes(reader, *head, number);
            is_read = stored->cause != NULL;
        } else {
            is_read = next_int(reader, *head, number) && (*head == 0xcf || (int64_t)*number >= 0);
        }
        if (!is_read)
            return 0;
    }
    /* A `struct timer` has only 16 bits for each of these three. */
    return (stored->numbers[TIMER_ACTOR_TYPE] | stored->numbers[TIMER_KEY] | stored->numbers[TIMER_MESSAGE_ID]) <= UINT16_MAX;
}

static void prefetch_cell(const struct hash_table *table, const void *bytes, size_t length)
{
    struct key key;
    make_key(&key, KEY_BYTES, bytes, (uint32_t)length);
    if (is_large(table))
        __builtin_prefetch(&table->cells[key.hash & table->mask]);
}

/* Prefetch the cells of the two hash tables that adding this timer will use, which would otherwise be two cache misses
 * in a row. A long key is cut short, and so prefetches the wrong cell, which only costs time. */
static void prefetch_cells(const struct timer_table *self, const struct stored_timer *stored)
{
    struct {
        uint16_t type;
        uint8_t key[64];
    } actor = {.type = (uint16_t)stored->numbers[TIMER_ACTOR_TYPE]};
    size_t key_bytes = stored->numbers[TIMER_KEY] < sizeof actor.key ? stored->numbers[TIMER_KEY] : sizeof actor.key;
    memcpy(actor.key, stored->key, key_bytes);
    prefetch_cell(&self->by_actor, &actor, sizeof actor.type + key_bytes);
    prefetch_cell(&self->by_id, &(struct timer_id){stored->numbers[TIMER_ID], 0}, sizeof(struct timer_id));
}

/* Return whether the record is exactly one array of timers in the known layout, and leave the reader at the first.
 * All are read once before any is added, so that a record is never left half loaded. */
static int is_known(const struct timer_table *self, struct reader *reader)
{
    const uint8_t *head = next(reader, 1);
    if (!head)
        return 0;
    uint64_t count = 0;
    if ((*head & 0xf0) == 0x90)
        count = *head & 0x0f;
    else if (*head != 0xdc || !next_number(reader, 2, &count))
        return 0;
    struct reader trial = *reader;
    struct stored_timer stored;
    for (; count && read_stored(&trial, &stored); count--)
        prefetch_cells(self, &stored);
    return !count && trial.at == trial.end;
}

static struct timer *add_stored(struct timer_table *self, const struct stored_timer *stored)
{
    const uint64_t *numbers = stored->numbers;
    struct timer *timer = allocate_timer((long)numbers[TIMER_ACTOR_TYPE], stored->key, numbers[TIMER_KEY], stored->body, numbers[TIMER_BODY]);
    if (timer && stored->cause)
        timer = append_cause(timer, stored->cause, numbers[TIMER_CAUSE]);
    if (!timer)
        return NULL;
    timer->id = (struct timer_id){numbers[TIMER_ID], 0};
    timer->deadline_ns = numbers[TIMER_DEADLINE];
    timer->message_id = (uint16_t)numbers[TIMER_MESSAGE_ID];
    return add_timer(self, timer) ? timer : NULL;
}

/* Add a record's timers to the table. Returns a list of the *unusual* ones for Python to look at, or None if the record
 * is left to msgspec. A timer is usual if its message id is in the set `usual`, which holds the ids of the messages
 * that are stored in the app's current version. */
PyObject *load_timers(PyObject *object, PyObject *arguments)
{
    struct timer_table *self = (struct timer_table *)object;
    Py_buffer payload;
    PyObject *usual;
    if (!PyArg_ParseTuple(arguments, "y*O!", &payload, &PySet_Type, &usual))
        return NULL;
    struct reader reader = {payload.buf, (const uint8_t *)payload.buf + payload.len};
    if (!is_known(self, &reader)) {
        PyBuffer_Release(&payload);
        Py_RETURN_NONE;
    }
    PyObject *new_unusual = PyList_New(0); /* an error makes it NULL */
    struct stored_timer stored;
    /* The id that was last found in `usual`, so that a series of timers with that id needs no Python objects. */
    int last_usual = -1;
    while (new_unusual && read_stored(&reader, &stored)) {
        const struct timer *timer = add_stored(self, &stored);
        if (timer && timer->message_id == last_usual)
            continue;
        PyObject *new_timer = timer ? timer_object(self, timer) : NULL;
        int is_usual = new_timer ? PySet_Contains(usual, timer_field(self, new_timer, TIMER_MESSAGE_ID)) : -1;
        if (is_usual > 0)
            last_usual = timer->message_id;
        else if (is_usual < 0 || PyList_Append(new_unusual, new_timer) < 0)
            Py_CLEAR(new_unusual);
        Py_XDECREF(new_timer);
    }
    PyBuffer_Release(&payload);
    return new_unusual;
}

/* Writing */

/* Besides its key, body and cause, a timer takes at most 53 bytes for its map and names, and 9 for the head of each value. */
enum { STORED_TIMER_BYTES_MAX = 53 + HANDLED_FIELDS * 9, ARRAY_HEAD_BYTES_MAX = 3 };

static inline int write_field_name(uint8_t **at, const uint8_t *end, const char *name) { return write_str(at, end, name, strlen(name)); }

/* Write one timer. Returns 0 if it is one of the rare timers that are left to msgspec. */
static int write_timer(uint8_t **at, const uint8_t *end, const struct timer *timer)
{
    if (timer->id.high || timer->tick)
        return 0;
    uint32_t cause_bytes;
    const uint8_t *cause = timer_cause(timer, &cause_bytes);
    uint8_t map_head = cause ? 0x80 + HANDLED_FIELDS : 0x80 + HANDLED_FIELDS - 1;
    return write_number(at, end, map_head, 0, 0) &&
           write_field_name(at, end, "actor_type") && write_positive(at, end, timer->actor_type) &&
           write_field_name(at, end, "body") && write_bytes(at, end, timer->bytes + timer->key_bytes, timer->body_bytes) &&
           (!cause || (write_field_name(at, end, "cause") && write_bytes(at, end, cause, cause_bytes))) &&
           write_field_name(at, end, "deadline_ns") && write_positive(at, end, timer->deadline_ns) &&
           write_field_name(at, end, "id") && write_positive(at, end, timer->id.low) &&
           write_field_name(at, end, "key") && write_bytes(at, end, timer->bytes, timer->key_bytes) &&
           write_field_name(at, end, "message_id") && write_positive(at, end, timer->message_id);
}

/* Return the first timer from this position on, or NULL, and move the position past it. A *position* is an index into
 * the records of `by_id`, which has holes where timers were removed. */
static const struct timer *next_timer(const struct hash_table *by_id, unsigned int *position)
{
    if (*position < by_id->first)
        *position = by_id->first;
    while (*position < by_id->end) {
        const struct timer *timer = timer_in(&by_id->records[(*position)++]);
        if (timer)
            return timer;
    }
    return NULL;
}

PyObject *timer_positions(PyObject *self, PyObject *arguments)
{
    unsigned int position, count;
    if (!PyArg_ParseTuple(arguments, "II", &position, &count))
        return NULL;
    PyObject *new_positions = PyList_New(0);
    for (; new_positions && count && next_timer(&((struct timer_table *)self)->by_id, &position); count--) {
        PyObject *new_position = PyLong_FromUnsignedLong(position - 1);
        if (!new_position || PyList_Append(new_positions, new_position) < 0)
            Py_CLEAR(new_positions);
        Py_XDECREF(new_position);
    }
    return new_positions;
}

/* Return the record of `count` timers from the position `first` on, or None if it is left to msgspec. */
PyObject *encode_timers(PyObject *self, PyObject *arguments)
{
    const struct hash_table *by_id = &((struct timer_table *)self)->by_id;
    unsigned int first, count;
    if (!PyArg_ParseTuple(arguments, "II", &first, &count))
        return NULL;
    size_t bytes_max = ARRAY_HEAD_BYTES_MAX;
    for (unsigned int position = first, left = count; left; left--) {
        const struct timer *timer = next_timer(by_id, &position);
        if (!timer)
            return PyErr_Format(PyExc_IndexError, "there are too few timers after this position");
        uint32_t cause_bytes;
        timer_cause(timer, &cause_bytes);
        bytes_max += (size_t)STORED_TIMER_BYTES_MAX + timer->key_bytes + timer->body_bytes + cause_bytes;
    }
    uint8_t *buffer = PyMem_Malloc(bytes_max);
    if (!buffer)
        return PyErr_NoMemory();
    uint8_t *at = buffer;
    int is_written = write_array_head(&at, buffer + bytes_max, count);
    for (unsigned int position = first, left = count; is_written && left; left--)
        is_written = write_timer(&at, buffer + bytes_max, next_timer(by_id, &position));
    PyObject *new_record = is_written ? bytes_from(buffer, (size_t)(at - buffer)) : Py_NewRef(Py_None);
    PyMem_Free(buffer);
    return new_record;
}
