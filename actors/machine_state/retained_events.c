/* Keeps the most recent events, so that a subscriber that reconnects can get those it has missed. retained_events.py
 * has the rules.
 *
 * A *slot* is one encoded message, padded to 8 bytes. An EVENT slot holds a `struct event`, whose `tag` is the message
 * id, and then the actor's key, the body, and for a private event the *audience*: the callers who may see it.
 *
 * The events are EVENT slots in the order of their *positions*, which are (entry index, ordinal, number). Their
 * count and their bytes are limited. When the oldest is dropped, its position becomes the *floor*: a subscriber from
 * before that has lost events. A *hold* keeps the events after some position beyond the limits, as for an exporter
 * that is behind.
 *
 * The events are stored in small blocks. One large buffer would have to be copied as it grows. It also could not use
 * the holes that deleted actors leave in the heap, so archiving actors would need more memory than it frees.
 *
 * The first search for a key gives each full block a Bloom filter of its keys, so later searches skip most blocks.
 * Keeping an event costs nothing more for that.
 *
 * The file has three parts: storing events (`keep`, and `put_event`, which also writes the event to the entry's
 * outputs), finding those that a subscriber wants (`events_after`), and the smaller methods of the Python class.
 */
#include "objects.h"
#include "operating_system.h"

#define NO_HOLD UINT64_MAX
enum { BLOCK_BYTES = 16 * 1024, PREFETCH_BYTES = 512, FILTER_BITS = 4096 };

/* A block of consecutive events, of which at least one is still kept. An event that is larger than BLOCK_BYTES has a
 * block to itself. */
struct block {
    uint32_t length, unused; /* as in every slot of a fifo */
    uint64_t offset;         /* of bytes[0] */
    size_t used, capacity;
    uint8_t *bytes;
    uint8_t *key_filter; /* NULL until it is needed */
};

/* Points to an event, or to the end. `block` counts from the oldest block that is still kept. `offset`, like all
 * offsets here, counts the bytes of all events that were ever kept, so dropping events does not change it. */
struct cursor {
    size_t block;
    uint64_t offset;
};

struct position {
    unsigned long long index;
    unsigned int ordinal, number;
};

static struct retained_events *as_events(PyObject *self) { return (struct retained_events *)self; }

static PyObject *events_new(PyTypeObject *type, PyObject *arguments, PyObject *names)
{
    (void)names;
    unsigned long long kept_max, kept_bytes_max;
    if (!PyArg_ParseTuple(arguments, "KK", &kept_max, &kept_bytes_max))
        return NULL;
    struct retained_events *events = new_instance(type);
    if (!events)
        return NULL;
    events->hold_offset = NO_HOLD;
    events->kept_max = kept_max;
    events->kept_bytes_max = kept_bytes_max;
    return (PyObject *)events;
}

static inline struct block *block_at(const struct retained_events *events, size_t number)
{
    return (struct block *)(events->blocks.bytes + events->blocks.start) + number;
}

static inline size_t kept_bytes(const struct retained_events *events) { return events->end_offset - events->first_offset; }

static inline struct cursor first_cursor(const struct retained_events *events)
{
    return (struct cursor){0, events->first_offset};
}

static void free_block(struct block *block)
{
    free(block->bytes);
    free(block->key_filter);
}

/* Return the event at the cursor, and advance the cursor. Returns NULL at the end. */
static inline const uint8_t *next_event(const struct retained_events *events, struct cursor *cursor)
{
    if (cursor->offset == events->end_offset)
        return NULL;
    const struct block *block = block_at(events, cursor->block);
    const uint8_t *slot = block->bytes + (cursor->offset - block->offset);
    cursor->offset += slot_padded(slot_length(slot));
    cursor->block += cursor->offset == block->offset + block->used;
    return slot;
}

/* Drop the oldest event, and raise the floor to its position. */
static inline void drop_first(struct retained_events *events)
{
    struct cursor cursor = first_cursor(events);
    const uint8_t *slot = next_event(events, &cursor);
    struct event oldest;
    memcpy(&oldest, slot, sizeof oldest);
    __builtin_prefetch(slot + PREFETCH_BYTES); /* the oldest events left the CPU cache long ago */
    events->floor_index = oldest.index;
    events->floor_ordinal = oldest.ordinal;
    events->floor_number = oldest.number;
    events->first_offset = cursor.offset;
    events->count--;
    if (cursor.block) { /* that was the last event of its block */
        free_block(block_at(events, 0));
        fifo_drop_first(&events->blocks);
        fifo_trim(&events->blocks);
    }
}

/* Drop events while a limit is exceeded. If there is a hold, the events after it stay, and so do up to
 * `kept_bytes_max` before it. NO_HOLD is so large that the last test is then always true. */
static void drop_oldest(struct retained_events *events)
{
    while ((events->count > events->kept_max || kept_bytes(events) > events->kept_bytes_max) &&
           events->hold_offset - events->first_offset > events->kept_bytes_max)
        drop_first(events);
}

/* Begin a block with room for this many bytes. The one before it gives back what it has not used. */
static struct block *add_block(struct retained_events *events, size_t size)
{
    struct block *last = events->blocks.count ? block_at(events, events->blocks.count - 1) : NULL;
    if (last && last->capacity - last->used > BLOCK_BYTES / 8) {
        uint8_t *shrunk = realloc(last->bytes, last->used);
        if (shrunk) {
            last->bytes = shrunk;
            last->capacity = last->used;
        }
    }
    struct block block = {.length = sizeof block, .offset = events->end_offset};
    block.capacity = size > BLOCK_BYTES ? size : BLOCK_BYTES;
    block.bytes = malloc(block.capacity);
    if (!block.bytes) {
        PyErr_NoMemory();
        return NULL;
    }
    if (!fifo_append(&events->blocks, (const uint8_t *)&block, sizeof block)) {
        free(block.bytes);
        return NULL;
    }
    return block_at(events, events->blocks.count - 1);
}

/* Append an event's slot, and drop what that pushes beyond the limits. */
static int keep(struct retained_events *events, const uint8_t *slot, size_t length)
{
    struct block *last = events->blocks.count ? block_at(events, events->blocks.count - 1) : NULL;
    if (!last || last->capacity - last->used < length) {
        last = add_block(events, length);
        if (!last)
            return 0;
    }
    memcpy(last->bytes + last->used, slot, length);
    last->used += length;
    events->end_offset += length;
    events->count++;
    drop_oldest(events);
    return 1;
}

int put_event(struct slots *slots, struct retained_events *events, struct event *event, const uint8_t *key,
              const uint8_t *body, size_t body_length)
{
    size_t length = EVENT_BYTES + event->key_length + body_length, padded = slot_padded(length);
    if (length > UINT32_MAX) {
        PyErr_SetString(PyExc_OverflowError, "an event is longer than a slot can be");
        return 0;
    }
    uint8_t *room = fifo_room(&slots->run, padded);
    if (!room) {
        PyErr_NoMemory();
        return 0;
    }
    event->length = (uint32_t)length;
    event->type = TYPE_EVENT;
    memset(room + padded - 8, 0, 8); /* the padding lies within the last 8 bytes */
    memcpy(room, event, sizeof *event);
    memcpy(room + EVENT_BYTES, key, event->key_length);
    memcpy(room + EVENT_BYTES + event->key_length, body, body_length);
    fifo_grow(&slots->run, padded);
    return keep(events, room, padded);
}

PyObject *put_event_from_python(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *slots, *events;
    unsigned long long index;
    unsigned int ordinal, number, version;
    unsigned short actor_type, id;
    long long time_ns;
    const char *key, *body;
    Py_ssize_t key_length, body_length;
    /* `version` packs two numbers: the message's version in the low 16 bits, and the audience's length above them. */
    if (!PyArg_ParseTuple(arguments, "O!O!(KII)Hy#HILy#", slots_type, &slots, retained_events_type, &events, &index,
                          &ordinal, &number, &actor_type, &key, &key_length, &id, &version, &time_ns, &body,
                          &body_length))
        return NULL;
    if (key_length > UINT16_MAX) {
        PyErr_SetString(PyExc_OverflowError, "a key is longer than an event can say");
        return NULL;
    }
    struct event event = {
        .tag = id,
        .index = index,
        .ordinal = ordinal,
        .number = number,
        .actor_type = actor_type,
        .key_length = (uint16_t)key_length,
        .version = (uint16_t)version,
        .audience_length = (uint16_t)(version >> 16),
        .time_ns = time_ns,
    };
    if (!put_event((struct slots *)slots, as_events(events), &event, (const uint8_t *)key, (const uint8_t *)body,
                   (size_t)body_length))
        return NULL;
    Py_RETURN_NONE;
}

static PyObject *events_keep(PyObject *self, PyObject *object)
{
    size_t length;
    const uint8_t *slot = slot_of(object, EVENT_BYTES, &length);
    if (!slot)
        return NULL;
    struct event event;
    memcpy(&event, slot, sizeof event);
    if (event.type != TYPE_EVENT || EVENT_BYTES + (size_t)event.key_length + event.audience_length > event.length) {
        PyErr_SetString(PyExc_ValueError, "these bytes are not an event");
        return NULL;
    }
    if (!keep(as_events(self), slot, length))
        return NULL;
    Py_RETURN_NONE;
}

static PyObject *events_all(PyObject *self, PyObject *unused)
{
    (void)unused;
    const struct retained_events *events = as_events(self);
    struct cursor cursor = first_cursor(events);
    PyObject *new_list = PyList_New((Py_ssize_t)events->count);
    for (Py_ssize_t at = 0; new_list && at < (Py_ssize_t)events->count; at++) {
        const uint8_t *slot = next_event(events, &cursor);
        PyObject *new_slot = bytes_from(slot, slot_padded(slot_length(slot)));
        if (!new_slot || PyList_SetItem(new_list, at, new_slot) < 0)
            Py_CLEAR(new_list);
    }
    return new_list;
}

/* A subscriber's event filter. */
struct wanted {
    unsigned int actor_type; /* 0: of any */
    const char *key;         /* of length 0: any */
    Py_ssize_t key_length;
    const char *caller; /* between two separators, as in an audience; NULL: every private event is wanted */
    Py_ssize_t caller_length;
    PyObject *owned_keys; /* None, or the `OwnedKeys` of unguarded_events.py */
};

/* Return the item of `OwnedKeys` for this actor type and message id, borrowed. Returns NULL if there is none, or
 * with an exception. */
static PyObject *owned_key(PyObject *owned_keys, uint16_t actor_type, uint16_t id)
{
    PyObject *new_name = Py_BuildValue("HH", actor_type, id);
    PyObject *owned = new_name ? PyDict_GetItemWithError(owned_keys, new_name) : NULL;
    Py_XDECREF(new_name);
    return owned;
}

/* Return whether a public event has to be kept from this subscriber, because its actor belongs to another caller.
 * Returns -1 with an exception.
 *
 * `owned_keys` has an item for a whole class under the message id 0, which an item for the event's own id overrides.
 * True or a missing item lets all such events through, a key only those of that actor, and anything else none. */
static int is_withheld(PyObject *owned_keys, const struct event *event, const uint8_t *key)
{
    if (event->audience_length || !PyDict_Check(owned_keys))
        return 0;
    PyObject *of_class = owned_key(owned_keys, event->actor_type, 0);
    PyObject *of_event = of_class ? owned_key(owned_keys, event->actor_type, event->tag) : NULL;
    if (PyErr_Occurred())
        return -1;
    PyObject *allowed = of_event ? of_event : of_class;
    if (!allowed || allowed == Py_True)
        return 0;
    int is_owned_actor = PyBytes_Check(allowed) && PyBytes_Size(allowed) == event->key_length &&
                         memcmp(PyBytes_AsString(allowed), key, event->key_length) == 0;
    return !is_owned_actor;
}

/* Return whether an event passes the filter, apart from `owned_keys`. `key` points into the event's slot. A private
 * event has an *audience*, the list of callers who may see it, in the last `audience_length` bytes of that slot. */
static int is_wanted(const struct wanted *wanted, const struct event *event, const uint8_t *key)
{
    if (wanted->actor_type && event->actor_type != wanted->actor_type)
        return 0;
    const uint8_t *audience = key - EVENT_BYTES + event->length - event->audience_length;
    if (event->audience_length && wanted->caller &&
        !memmem(audience, event->audience_length, wanted->caller, (size_t)wanted->caller_length))
        return 0;
    return !wanted->key_length ||
           (event->key_length == wanted->key_length && memcmp(key, wanted->key, event->key_length) == 0);
}

static int is_after(const uint8_t *slot, const struct position *position)
{
    struct event event;
    memcpy(&event, slot, sizeof event);
    if (event.index != position->index)
        return event.index > position->index;
    if (event.ordinal != position->ordinal)
        return event.ordinal > position->ordinal;
    return event.number > position->number;
}

/* Return a cursor at the first event after this position. A hold may keep millions, so a binary search finds the
 * block first. */
static struct cursor cursor_after(const struct retained_events *events, const struct position *position)
{
    struct cursor cursor = first_cursor(events);
    for (size_t low = 1, high = events->blocks.count; low < high;) {
        size_t middle = low + (high - low) / 2;
        const struct block *block = block_at(events, middle);
        if (is_after(block->bytes, position)) {
            high = middle;
        } else {
            cursor = (struct cursor){middle, block->offset};
            low = middle + 1;
        }
    }
    for (;;) {
        struct cursor next = cursor;
        const uint8_t *slot = next_event(events, &next);
        if (!slot || is_after(slot, position))
            return cursor;
        cursor = next;
    }
}

/* The bit of a key in a block's filter, by the hash FNV-1a. Keys that collide only make a search
 * read more blocks. */
static uint32_t filter_bit(const uint8_t *key, size_t length)
{
    uint32_t hash = 2166136261u;
    for (size_t at = 0; at < length; at++)
        hash = (hash ^ key[at]) * 16777619u;
    return (hash ^ hash >> 16) % FILTER_BITS;
}

/* Make the Bloom filter of a block's keys, or return NULL if there is no memory. */
static uint8_t *new_key_filter(const struct block *block)
{
    uint8_t *filter = calloc(FILTER_BITS / 8, 1);
    struct event event;
    for (size_t at = 0; filter && at < block->used; at += slot_padded(event.length)) {
        memcpy(&event, block->bytes + at, sizeof event);
        uint32_t bit = filter_bit(block->bytes + at + EVENT_BYTES, event.key_length);
        filter[bit / 8] |= 1 << bit % 8;
    }
    return filter;
}

/* Move the cursor past the blocks that have no key with this bit. The last block still grows, so it has no filter. */
static void skip_blocks_without(const struct retained_events *events, struct cursor *cursor, uint32_t bit)
{
    while (cursor->block + 1 < events->blocks.count) {
        struct block *block = block_at(events, cursor->block);
        if (!block->key_filter)
            block->key_filter = new_key_filter(block);
        if (!block->key_filter || block->key_filter[bit / 8] & 1 << bit % 8)
            return;
        *cursor = (struct cursor){cursor->block + 1, block->offset + block->used};
    }
}

/* Return the wanted events after a position as (their slots, their count, whether more were left out because of
 * `bytes_max`). */
static PyObject *events_after(PyObject *self, PyObject *arguments)
{
    const struct retained_events *events = as_events(self);
    unsigned long long bytes_max;
    struct position after;
    struct wanted wanted = {.owned_keys = Py_None};
    if (!PyArg_ParseTuple(arguments, "KIIIy#K|z#O", &after.index, &after.ordinal, &after.number, &wanted.actor_type,
                          &wanted.key, &wanted.key_length, &bytes_max, &wanted.caller, &wanted.caller_length,
                          &wanted.owned_keys))
        return NULL;
    struct fifo run = {0};
    int has_more = 0;
    uint32_t key_bit = filter_bit((const uint8_t *)wanted.key, (size_t)wanted.key_length);
    struct cursor cursor = cursor_after(events, &after);
    for (;;) {
        if (wanted.key_length)
            skip_blocks_without(events, &cursor, key_bit);
        const uint8_t *slot = next_event(events, &cursor);
        if (!slot)
            break;
        struct event event;
        memcpy(&event, slot, sizeof event);
        size_t length = slot_padded(event.length);
        if (!is_wanted(&wanted, &event, slot + EVENT_BYTES))
            continue;
        int withheld = is_withheld(wanted.owned_keys, &event, slot + EVENT_BYTES);
        if (withheld > 0)
            continue;
        /* The first event is taken whatever its size, so that the subscriber always advances. */
        if (!withheld && run.count && fifo_bytes(&run) + length > bytes_max) {
            has_more = 1;
            break;
        }
        if (withheld < 0 || !fifo_append(&run, slot, length)) {
            fifo_free(&run);
            return NULL;
        }
    }
    PyObject *result = Py_BuildValue("y#nO", run.count ? (const char *)fifo_first(&run) : "",
                                    (Py_ssize_t)fifo_bytes(&run), (Py_ssize_t)run.count, has_more ? Py_True : Py_False);
    fifo_free(&run);
    return result;
}

/* Add an event's position to a dict, by its message id. */
static int add_position(PyObject *positions, const uint8_t *slot)
{
    struct event event;
    memcpy(&event, slot, sizeof event);
    PyObject *new_id = PyLong_FromLong(event.tag);
    PyObject *new_position = Py_BuildValue("KII", event.index, event.ordinal, event.number);
    int done = new_id && new_position && PyDict_SetItem(positions, new_id, new_position) == 0;
    Py_XDECREF(new_id);
    Py_XDECREF(new_position);
    return done;
}

/* Return a dict with the position of the last public event of each message id, among this actor type's events. */
static PyObject *events_last_public(PyObject *self, PyObject *value)
{
    const struct retained_events *events = as_events(self);
    long actor_type = PyLong_AsLong(value);
    if (actor_type == -1 && PyErr_Occurred())
        return NULL;
    const uint8_t **last = calloc(UINT16_MAX + 1, sizeof *last); /* by message id */
    if (!last)
        return PyErr_NoMemory();
    struct event event;
    const uint8_t *slot;
    for (struct cursor cursor = first_cursor(events); (slot = next_event(events, &cursor));) {
        memcpy(&event, slot, sizeof event);
        if (event.actor_type == actor_type && !event.audience_length)
            last[event.tag] = slot;
    }
    PyObject *new_positions = PyDict_New();
    for (size_t id = 0; new_positions && id <= UINT16_MAX; id++)
        if (last[id] && !add_position(new_positions, last[id]))
            Py_CLEAR(new_positions);
    free(last);
    return new_positions;
}

static int parse_position(PyObject *value, struct position *position)
{
    return PyArg_Parse(value, "(KII)", &position->index, &position->ordinal, &position->number);
}

static PyObject *events_hold(PyObject *self, PyObject *value)
{
    struct retained_events *events = as_events(self);
    struct position position = {0};
    if (value != Py_None && !parse_position(value, &position))
        return NULL;
    events->hold_offset = value == Py_None ? NO_HOLD : cursor_after(events, &position).offset;
    drop_oldest(events);
    Py_RETURN_NONE;
}

static int64_t oldest_time_ns(const struct retained_events *events)
{
    struct event oldest = {0};
    struct cursor cursor = first_cursor(events);
    if (events->count)
        memcpy(&oldest, next_event(events, &cursor), sizeof oldest);
    return oldest.time_ns;
}

static PyObject *events_expire(PyObject *self, PyObject *value)
{
    /* The events from `hold_offset` on are held, and stay whatever their age. */
    struct retained_events *events = as_events(self);
    int64_t time_ns = PyLong_AsLongLong(value);
    if (time_ns == -1 && PyErr_Occurred())
        return NULL;
    while (events->count && events->first_offset < events->hold_offset && oldest_time_ns(events) <= time_ns)
        drop_first(events);
    Py_RETURN_NONE;
}

static PyObject *events_oldest(PyObject *self, void *unused)
{
    (void)unused;
    return PyLong_FromLongLong(oldest_time_ns(as_events(self)));
}

static PyObject *events_bytes_after(PyObject *self, PyObject *value)
{
    struct position position;
    if (!parse_position(value, &position))
        return NULL;
    return PyLong_FromSize_t(as_events(self)->end_offset - cursor_after(as_events(self), &position).offset);
}

static PyObject *events_size(PyObject *self, void *unused)
{
    (void)unused;
    return PyLong_FromSize_t(kept_bytes(as_events(self)));
}

static PyObject *events_floor(PyObject *self, void *unused)
{
    (void)unused;
    struct retained_events *events = as_events(self);
    return Py_BuildValue("KII", (unsigned long long)events->floor_index, events->floor_ordinal, events->floor_number);
}

static int events_set_floor(PyObject *self, PyObject *value, void *unused)
{
    (void)unused;
    unsigned long long index;
    unsigned int ordinal, number;
    if (!value || !PyTuple_Check(value)) {
        PyErr_SetString(PyExc_TypeError, "the floor is a position");
        return -1;
    }
    if (!PyArg_ParseTuple(value, "KII", &index, &ordinal, &number))
        return -1;
    struct retained_events *events = as_events(self);
    events->floor_index = index;
    events->floor_ordinal = ordinal;
    events->floor_number = number;
    return 0;
}

static PyObject *events_memory(PyObject *self, void *unused)
{
    (void)unused;
    size_t bytes = 0;
    for (size_t at = 0; at < as_events(self)->blocks.count; at++)
        bytes += block_at(as_events(self), at)->capacity;
    return PyLong_FromSize_t(bytes);
}

static Py_ssize_t events_count(PyObject *self) { return (Py_ssize_t)as_events(self)->count; }

static void events_dealloc(PyObject *self)
{
    for (size_t at = 0; at < as_events(self)->blocks.count; at++)
        free_block(block_at(as_events(self), at));
    fifo_free(&as_events(self)->blocks);
    end_instance(self);
}

static PyMethodDef methods[] = {
    {"keep", events_keep, METH_O, "Append an EVENT slot and evict the oldest beyond the limits; ValueError."},
    {"all", events_all, METH_NOARGS, "Every kept event, oldest first."},
    {"hold", events_hold, METH_O, "Keep all events after this past position; None releases the hold."},
    {"expire", events_expire, METH_O, "Drop the events up to this log time, except those after the hold."},
    {"bytes_after", events_bytes_after, METH_O, "The size of the kept events after a position."},
    {"after", events_after, METH_VARARGS,
     "(index, ordinal, number, actor type or 0, key or b'', bytes_max, caller or None, owned keys or None): the kept "
     "events after that position that match, as a run of at most bytes_max, one at least; how many; whether any were "
     "left out."},
    {"last_public", events_last_public, METH_O, "(actor type): by message id, the position of its last public event."},
    {NULL, NULL, 0, NULL},
};

static PyGetSetDef properties[] = {
    {"floor", events_floor, events_set_floor, "The position of the newest event that is no longer kept.", NULL},
    {"oldest_ns", events_oldest, NULL, "The log time of the oldest kept event; 0 if there is none.", NULL},
    {"size_bytes", events_size, NULL, "The size of the kept events.", NULL},
    {"memory_bytes", events_memory, NULL, "The memory used by the kept events.", NULL},
    {NULL, NULL, NULL, NULL, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "(kept_max, kept_bytes_max): the retained events; see retained_events.py."},
    {Py_tp_new, events_new},
    {Py_tp_dealloc, events_dealloc},
    {Py_tp_methods, methods},
    {Py_tp_getset, properties},
    {Py_sq_length, events_count},
    {0, NULL},
};

PyTypeObject *retained_events_type;
PyType_Spec retained_events_spec = {
    .name = "leftfold.actors._native.RetainedEvents",
    .basicsize = sizeof(struct retained_events),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = parts,
};
