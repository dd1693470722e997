/* Implements the table of timers, and its Python class. timer_table.h states its guarantees.
 *
 * Each timer is one block of memory, which is listed in four structures:
 *
 * - `by_id`, which owns it
 * - the ring of its actor's timers, so that deleting an actor finds them
 * - the count of its *kind*, which is its message id and actor type, so that a release can tell which kinds exist
 * - one of the queues, most of which are heaps by deadline
 *
 * `heap_for` chooses the heap. The app's timers, leftfold's own, those that end an effect's lease or backoff, and the
 * two kinds of *tick* (a timer that recurs soon, ticks.py) each have one. The queue HELD_TIMERS is no heap. A *held*
 * timer is not due until `wake`, as when it has been handed out to fire, or waits for its quarantined actor.
 *
 * A ring is a circular list. `by_actor` points to its oldest timer, whose `previous` is the newest. In all three hash
 * tables, the records from `first` to `end` are in the order of insertion, and a removed one has the value 0.
 *
 * A timer may also carry a *cause*, the identity for the keys of its effects (timer_causes.py). This file only stores
 * those bytes.
 *
 * Invariant: a timer is in all four or in none. `add_timer` undoes its earlier steps if it runs out of memory, and
 * `table_fault` checks all of this.
 */
#include "timer_table.h"

#include "invariant.h"

_Static_assert(offsetof(struct timer, bytes) == offsetof(struct timer, actor_type) + sizeof(uint16_t), "a name has no gap");

static const char *timer_fault(struct timer_table *self, const struct timer *timer);

/* Queues */

static struct timer_queue *queue_of(struct timer_table *self, const struct timer *timer) { return &self->queues[timer->queue]; }

/* Return the heap in which this timer waits while it is not held. */
static uint8_t heap_for(const struct timer_table *self, const struct timer *timer)
{
    if (timer->message_id == EFFECT)
        return ends_lease_or_backoff(timer) ? ATTEMPT_TIMERS : OWN_TIMERS;
    if (timer->tick == TICK_SKIPS)
        return SKIPPING_TICKS;
    for (Py_ssize_t at = 0; at < self->own_ids_count; at++)
        if (self->own_ids[at] == timer->message_id)
            return OWN_TIMERS;
    return timer->tick ? CATCHING_UP_TICKS : APP_TIMERS;
}

static void join_queue(struct timer_table *self, struct timer *timer, uint8_t queue)
{
    timer->queue = queue;
    enqueue_timer(queue_of(self, timer), timer);
    if (queue != HELD_TIMERS)
        note_queue_change(self, timer, 1);
}

static void leave_queue(struct timer_table *self, const struct timer *timer)
{
    dequeue_timer(queue_of(self, timer), timer);
    if (timer->queue != HELD_TIMERS)
        note_queue_change(self, timer, 0);
}

static int move_to_queue(struct timer_table *self, struct timer *timer, uint8_t queue)
{
    if (!reserve_timer_place(&self->queues[queue]))
        return 0;
    leave_queue(self, timer);
    join_queue(self, timer, queue);
    return 1;
}

/* The hash tables */

static struct record *find_id(const struct timer_table *self, const struct timer_id *id, struct key *key)
{
    make_key(key, KEY_BYTES, id, sizeof *id);
    return hash_table_find(&self->by_id, key);
}

/* Return the record of a timer's actor, or NULL. The key is the actor's type and key, which follow each other in a
 * timer. */
static struct record *find_actor(const struct timer_table *self, const struct timer *timer, struct key *key)
{
    make_key(key, KEY_BYTES, (const uint8_t *)timer + offsetof(struct timer, actor_type), sizeof(uint16_t) + timer->key_bytes);
    return hash_table_find(&self->by_actor, key);
}

static struct record *find_kind(const struct timer_table *self, const struct timer *timer, struct key *key)
{
    make_key(key, KEY_BYTES, (uint16_t[]){timer->message_id, timer->actor_type}, 2 * sizeof(uint16_t));
    return hash_table_find(&self->kinds, key);
}

static int count_kind(struct timer_table *self, const struct timer *timer)
{
    struct key key;
    struct record *record = find_kind(self, timer, &key);
    if (!record)
        return hash_table_append(&self->kinds, &key, 1);
    record->value++;
    return 1;
}

static void uncount_kind(struct timer_table *self, const struct timer *timer)
{
    struct key key;
    struct record *record = find_kind(self, timer, &key);
    if (record->value > 1)
        record->value--;
    else
        hash_table_remove(&self->kinds, record);
}

/* Add a timer to its actor's ring, just before `next`. If that is NULL, the timer goes before the oldest, which in a
 * ring makes it the newest. */
static int link_timer(struct timer_table *self, struct timer *timer, struct timer *next)
{
    struct key key;
    struct record *record = find_actor(self, timer, &key);
    timer->previous = timer->next = timer;
    if (!record)
        return hash_table_append(&self->by_actor, &key, (uintptr_t)timer);
    timer->next = next ? next : timer_in(record);
    timer->previous = timer->next->previous;
    timer->previous->next = timer;
    timer->next->previous = timer;
    return 1;
}

/* The next newer timer of the same actor, or NULL. */
static const struct timer *next_of_actor(const struct timer *timer, const struct timer *oldest)
{
    return timer->next == oldest ? NULL : timer->next;
}

/* Take a timer out of everything but `by_id`, and free it. */
static void release_timer(struct timer_table *self, struct timer *timer)
{
    struct key key;
    struct record *record = find_actor(self, timer, &key);
    if (timer->next == timer)
        hash_table_remove(&self->by_actor, record);
    else if (timer_in(record) == timer)
        record->value = (uintptr_t)timer->next;
    timer->previous->next = timer->next;
    timer->next->previous = timer->previous;
    uncount_kind(self, timer);
    leave_queue(self, timer);
    PyMem_Free(timer);
}

int may_have_effect(const struct timer_table *self, long actor_type, PyObject *key)
{
    const uint8_t *actor_key = (const uint8_t *)PyBytes_AsString(key);
    /* `find_actor` takes a timer, so make a temporary one with this actor's type and key, and an empty body. */
    struct timer *probe = allocate_timer(actor_type, actor_key, (size_t)Py_SIZE(key), actor_key, 0);
    if (!probe) {
        PyErr_Clear();
        return 1;
    }
    struct key table_key;
    const struct timer *oldest = timer_in(find_actor(self, probe, &table_key));
    PyMem_Free(probe);
    const struct timer *timer = oldest;
    while (timer && timer->message_id != EFFECT)
        timer = next_of_actor(timer, oldest);
    return timer != NULL;
}

/* Timers */

struct timer *allocate_timer(long actor_type, const uint8_t *key, size_t key_bytes, const uint8_t *body, size_t body_bytes)
{
    if (actor_type < 0 || actor_type > UINT16_MAX || key_bytes > UINT16_MAX || body_bytes > INT32_MAX) {
        PyErr_SetString(PyExc_ValueError, "a timer's actor or body is out of range");
        return NULL;
    }
    struct timer *timer = PyMem_Malloc(sizeof *timer + key_bytes + body_bytes);
    if (!timer) {
        PyErr_NoMemory();
        return NULL;
    }
    timer->actor_type = (uint16_t)actor_type;
    timer->key_bytes = (uint16_t)key_bytes;
    timer->body_bytes = (uint32_t)body_bytes;
    timer->has_cause = 0;
    timer->tick = NO_TICK;
    memcpy(timer->bytes, key, key_bytes);
    memcpy(timer->bytes + key_bytes, body, body_bytes);
    return timer;
}

struct timer *append_cause(struct timer *timer, const uint8_t *cause, size_t cause_bytes)
{
    uint32_t length = (uint32_t)cause_bytes;
    size_t at = timer->key_bytes + timer->body_bytes;
    struct timer *longer = PyMem_Realloc(timer, sizeof *timer + at + sizeof length + length);
    if (!longer) {
        PyMem_Free(timer);
        PyErr_NoMemory();
        return NULL;
    }
    longer->has_cause = 1;
    memcpy(longer->bytes + at, &length, sizeof length);
    memcpy(longer->bytes + at + sizeof length, cause, length);
    return longer;
}

static PyObject *cause_object(const struct timer_table *self, const struct timer *timer)
{
    uint32_t length;
    const uint8_t *cause = timer_cause(timer, &length);
    return cause ? bytes_from(cause, length) : Py_NewRef(self->unset);
}

/* Read the `tick` field of a `Timer`. It sets an exception if the field holds no `Tick`. */
static long read_tick(const struct timer_table *self, PyObject *field)
{
    if (field == self->unset)
        return NO_TICK;
    long tick = PyLong_AsLong(field);
    if (!PyErr_Occurred() && tick != TICK_CATCHES_UP && tick != TICK_SKIPS)
        PyErr_SetString(PyExc_ValueError, "a timer is of no known kind of tick");
    return tick;
}

/* Make a new C timer from a Python `Timer`. Returns NULL with an exception. */
static struct timer *read_timer(const struct timer_table *self, PyObject *object)
{
    int is_timer = Py_TYPE(object) == self->timer_type;
    for (int field = 0; is_timer && field < TIMER_FIELDS; field++)
        is_timer = timer_field(self, object, field) != NULL;
    if (!is_timer) {
        PyErr_SetString(PyExc_TypeError, "it takes a Timer");
        return NULL;
    }
    /* A deadline may exceed 64 bits, as an id may, so it is read in the same way, and capped below. Once a step has set
     * an exception, the steps that check for one are skipped. */
    struct timer_id id, deadline;
    int has_id = read_timer_id(timer_field(self, object, TIMER_ID), &id);
    int has_deadline = read_timer_id(timer_field(self, object, TIMER_DEADLINE), &deadline);
    long message_id = PyLong_AsLong(timer_field(self, object, TIMER_MESSAGE_ID));
    long actor_type = PyLong_AsLong(timer_field(self, object, TIMER_ACTOR_TYPE));
    if (!PyErr_Occurred() && (!has_id || !has_deadline || message_id < 0 || message_id > UINT16_MAX))
        PyErr_SetString(PyExc_ValueError, "a timer's id, deadline or message id is out of range");
    long tick = PyErr_Occurred() ? NO_TICK : read_tick(self, timer_field(self, object, TIMER_TICK));
    Py_ssize_t key_bytes, body_bytes, cause_bytes = 0;
    const uint8_t *cause = NULL;
    if (!PyErr_Occurred() && timer_field(self, object, TIMER_CAUSE) != self->unset)
        cause = bytes_of(timer_field(self, object, TIMER_CAUSE), &cause_bytes);
    if (PyErr_Occurred())
        return NULL;
    const uint8_t *key = bytes_of(timer_field(self, object, TIMER_KEY), &key_bytes);
    const uint8_t *body = key ? bytes_of(timer_field(self, object, TIMER_BODY), &body_bytes) : NULL;
    if (!body)
        return NULL;
    struct timer *timer = allocate_timer(actor_type, key, (size_t)key_bytes, body, (size_t)body_bytes);
    if (timer && cause)
        timer = append_cause(timer, cause, (size_t)cause_bytes);
    if (!timer)
        return NULL;
    timer->id = id;
    timer->deadline_ns = deadline.high ? UINT64_MAX : deadline.low;
    timer->message_id = (uint16_t)message_id;
    timer->tick = (uint8_t)tick;
    return timer;
}

PyObject *timer_object(const struct timer_table *self, const struct timer *timer)
{
    PyObject *new_values[TIMER_FIELDS] = {
        timer_id_object(&timer->id),
        PyLong_FromUnsignedLongLong(timer->deadline_ns),
        PyLong_FromLong(timer->actor_type),
        bytes_from(timer->bytes, timer->key_bytes),
        PyLong_FromLong(timer->message_id),
        bytes_from(timer->bytes + timer->key_bytes, timer->body_bytes),
        cause_object(self, timer),
        tick_object(self, timer->tick),
    };
    /* Store the values straight into the slots of a new `Timer`, without running its `__init__`. */
    PyObject *new_timer = PyErr_Occurred() ? NULL : PyType_GenericAlloc(self->timer_type, 0);
    for (int field = 0; field < TIMER_FIELDS; field++) {
        if (new_timer)
            *(PyObject **)((char *)new_timer + self->offsets[field]) = new_values[field];
        else
            Py_XDECREF(new_values[field]);
    }
    return new_timer;
}

struct timer *timer_with_id(const struct timer_table *self, const struct timer_id *id)
{
    struct key key;
    return timer_in(find_id(self, id, &key));
}

struct timer *find_timer(struct timer_table *self, PyObject *id_object)
{
    struct timer_id id;
    return read_timer_id(id_object, &id) > 0 ? timer_with_id(self, &id) : NULL;
}

static int is_of_same_actor(const struct timer *left, const struct timer *right)
{
    return left->actor_type == right->actor_type && left->key_bytes == right->key_bytes &&
           are_equal(left->bytes, right->bytes, left->key_bytes);
}

/* Put a timer into everything but `by_id`. After a failure, it is in nothing. */
static int index_timer(struct timer_table *self, struct timer *timer, struct timer *next_in_ring)
{
    uint8_t heap = heap_for(self, timer);
    if (!reserve_timer_place(&self->queues[heap]) || !count_kind(self, timer))
        return 0;
    if (!link_timer(self, timer, next_in_ring)) {
        uncount_kind(self, timer);
        return 0;
    }
    join_queue(self, timer, heap);
    return 1;
}

int add_timer(struct timer_table *self, struct timer *timer)
{
    struct key key;
    struct record *record = find_id(self, &timer->id, &key);
    struct timer *replaced = timer_in(record);
    /* A replacement joins the ring right after the timer that it replaces, and so takes over its position. */
    struct timer *next_in_ring = NULL;
    if (replaced && is_of_same_actor(replaced, timer))
        next_in_ring = replaced->next;
    if (!index_timer(self, timer, next_in_ring)) {
        PyMem_Free(timer);
        PyErr_NoMemory();
        return 0;
    }
    if (replaced) {
        record->value = (uintptr_t)timer;
        release_timer(self, replaced);
    } else if (!hash_table_append(&self->by_id, &key, (uintptr_t)timer)) {
        release_timer(self, timer);
        PyErr_NoMemory();
        return 0;
    }
    INVARIANT(!timer_fault(self, timer) && count_queued(self) == self->by_id.count);
    return 1;
}

int put_timer(struct timer_table *self, PyObject *object)
{
    struct timer *timer = read_timer(self, object);
    return timer && add_timer(self, timer);
}

void remove_timer(struct timer_table *self, struct timer *timer)
{
    struct key key;
    INVARIANT(!timer_fault(self, timer));
    hash_table_remove(&self->by_id, find_id(self, &timer->id, &key));
    release_timer(self, timer);
}

/* Invariants. Each function describes one that does not hold, or returns NULL. */

static const char *timer_fault(struct timer_table *self, const struct timer *timer)
{
    struct key key;
    const struct timer_queue *queue = queue_of(self, timer);
    if (timer_with_id(self, &timer->id) != timer)
        return "a timer is not found by its id";
    if (timer->place >= queue->count || queued_at(queue, timer->place)->timer != timer)
        return "a timer is not at its place in its queue";
    if (timer->queue != HELD_TIMERS && timer->queue != heap_for(self, timer))
        return "a timer is in the wrong heap";
    if (timer->next->previous != timer || !is_of_same_actor(timer, timer->next))
        return "an actor's ring is broken";
    if (!find_actor(self, timer, &key) || !find_kind(self, timer, &key))
        return "a timer's actor or kind is not listed";
    return NULL;
}

static const char *counts_fault(const struct timer_table *self)
{
    uint64_t in_kinds = 0;
    for (uint32_t at = self->kinds.first; at < self->kinds.end; at++)
        in_kinds += self->kinds.records[at].value;
    if (in_kinds != self->by_id.count)
        return "the counts of the kinds do not add up";

    uint64_t in_rings = 0;
    for (uint32_t at = self->by_actor.first; at < self->by_actor.end; at++) {
        const struct timer *oldest = timer_in(&self->by_actor.records[at]);
        for (const struct timer *timer = oldest; timer; timer = next_of_actor(timer, oldest))
            in_rings++;
    }
    if (in_rings != self->by_id.count)
        return "the actors' rings do not hold each timer once";

    if (count_queued(self) != self->by_id.count)
        return "the queues do not hold each timer once";
    return NULL;
}

static const char *table_fault(struct timer_table *self)
{
    const char *fault = NULL;
    for (int queue = 0; !fault && queue < TIMER_QUEUES; queue++)
        fault = timer_queue_fault(&self->queues[queue]);
    for (uint32_t at = self->by_id.first; !fault && at < self->by_id.end; at++)
        if (self->by_id.records[at].value)
            fault = timer_fault(self, timer_in(&self->by_id.records[at]));
    return fault ? fault : counts_fault(self);
}

/* The class */

static struct timer_table *table_of(PyObject *self) { return (struct timer_table *)self; }

static PyObject *timers_get(PyObject *self, PyObject *const *arguments, Py_ssize_t count)
{
    if (count < 1 || count > 2)
        return PyErr_Format(PyExc_TypeError, "it takes an id, and perhaps a default");
    const struct timer *timer = find_timer(table_of(self), arguments[0]);
    if (timer)
        return timer_object(table_of(self), timer);
    return PyErr_Occurred() ? NULL : Py_NewRef(count == 2 ? arguments[1] : Py_None);
}

static PyObject *timers_item(PyObject *self, PyObject *id)
{
    const struct timer *timer = find_timer(table_of(self), id);
    if (!timer && !PyErr_Occurred())
        PyErr_SetObject(PyExc_KeyError, id);
    return timer ? timer_object(table_of(self), timer) : NULL;
}

static int timers_contain(PyObject *self, PyObject *id)
{
    if (find_timer(table_of(self), id))
        return 1;
    return PyErr_Occurred() ? -1 : 0;
}

static PyObject *timers_put(PyObject *self, PyObject *timer) { return put_timer(table_of(self), timer) ? Py_NewRef(Py_None) : NULL; }

static PyObject *timers_take(PyObject *self, PyObject *id)
{
    struct timer *timer = find_timer(table_of(self), id);
    if (!timer)
        return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
    PyObject *new_timer = timer_object(table_of(self), timer);
    if (new_timer)
        remove_timer(table_of(self), timer);
    return new_timer;
}

static PyObject *timers_page(PyObject *self, PyObject *arguments)
{
    const struct hash_table *by_id = &table_of(self)->by_id;
    unsigned int at, count;
    if (!PyArg_ParseTuple(arguments, "II", &at, &count))
        return NULL;
    PyObject *new_page = PyList_New(0);
    if (at < by_id->first)
        at = by_id->first;
    for (; new_page && Py_SIZE(new_page) < count && at < by_id->end; at++)
        if (by_id->records[at].value)
            append_or_clear(&new_page, timer_object(table_of(self), timer_in(&by_id->records[at])));
    return new_page ? Py_BuildValue("NI", new_page, at) : NULL;
}

static PyObject *timers_of_actor(PyObject *self, PyObject *arguments)
{
    long actor_type;
    const uint8_t *actor_key;
    Py_ssize_t key_bytes;
    if (!PyArg_ParseTuple(arguments, "ly#", &actor_type, &actor_key, &key_bytes))
        return NULL;
    /* This is a temporary timer for `find_actor`, as in `may_have_effect`. */
    struct timer *probe = allocate_timer(actor_type, actor_key, (size_t)key_bytes, actor_key, 0);
    if (!probe)
        return NULL;
    struct key table_key;
    const struct timer *oldest = timer_in(find_actor(table_of(self), probe, &table_key));
    PyMem_Free(probe);
    PyObject *new_list = PyList_New(0);
    for (const struct timer *timer = oldest; new_list && timer; timer = next_of_actor(timer, oldest))
        append_or_clear(&new_list, timer_object(table_of(self), timer));
    return new_list;
}

/* Return up to `count` due timers in order, and move them to HELD_TIMERS, so that they are not returned again. */
static PyObject *timers_hold_due(PyObject *object, PyObject *arguments)
{
    struct timer_table *self = table_of(object);
    unsigned long long now_ns;
    Py_ssize_t count;
    if (!PyArg_ParseTuple(arguments, "Kn", &now_ns, &count))
        return NULL;
    PyObject *new_due = PyList_New(0);
    while (new_due && Py_SIZE(new_due) < count) {
        struct timer *timer = first_timer(self, 0);
        if (!timer || timer->deadline_ns > now_ns)
            break;
        int is_moved = move_to_queue(self, timer, HELD_TIMERS);
        append_or_clear(&new_due, is_moved ? timer_object(self, timer) : NULL);
    }
    return new_due;
}

static PyObject *timers_hold(PyObject *self, PyObject *id)
{
    struct timer *timer = find_timer(table_of(self), id);
    if (!timer && !PyErr_Occurred())
        PyErr_SetObject(PyExc_KeyError, id);
    return timer && move_to_queue(table_of(self), timer, HELD_TIMERS) ? Py_NewRef(Py_None) : NULL;
}

/* Move all held timers back to their heaps. */
static PyObject *timers_wake(PyObject *object, PyObject *unused)
{
    (void)unused;
    struct timer_table *self = table_of(object);
    const struct timer_queue *held = &self->queues[HELD_TIMERS];
    while (held->count) {
        struct timer *timer = queued_at(held, held->count - 1)->timer;
        if (!move_to_queue(self, timer, heap_for(self, timer)))
            return NULL;
    }
    Py_RETURN_NONE;
}

static PyObject *timer_or_none(PyObject *self, const struct timer *timer)
{
    return timer ? timer_object(table_of(self), timer) : Py_NewRef(Py_None);
}

static PyObject *timers_first(PyObject *self, PyObject *ticks_give_way)
{
    return timer_or_none(self, first_timer(table_of(self), ticks_give_way == Py_True));
}

static PyObject *timers_first_of_attempts(PyObject *self, PyObject *unused)
{
    (void)unused;
    return timer_or_none(self, first_queued(&table_of(self)->queues[ATTEMPT_TIMERS]));
}

/* Set the message ids of leftfold's own timers. If they have changed, move each timer to the heap that now suits it. */
static PyObject *timers_set_own_ids(PyObject *object, PyObject *packed)
{
    struct timer_table *self = table_of(object);
    Py_ssize_t bytes;
    const uint8_t *ids = bytes_of(packed, &bytes);
    if (!ids)
        return NULL;
    Py_ssize_t count = bytes / (Py_ssize_t)sizeof(uint16_t);
    if (count == self->own_ids_count && (!count || memcmp(ids, self->own_ids, (size_t)bytes) == 0))
        Py_RETURN_NONE;
    uint16_t *own_ids = PyMem_Realloc(self->own_ids, (size_t)bytes);
    if (!own_ids)
        return PyErr_NoMemory();
    memcpy(own_ids, ids, (size_t)bytes);
    self->own_ids = own_ids;
    self->own_ids_count = count;
    for (uint32_t at = self->by_id.first; at < self->by_id.end; at++) {
        struct timer *timer = timer_in(&self->by_id.records[at]);
        if (!timer || timer->queue == HELD_TIMERS)
            continue;
        uint8_t heap = heap_for(self, timer);
        if (heap != timer->queue && !move_to_queue(self, timer, heap))
            return NULL;
    }
    Py_RETURN_NONE;
}

static PyObject *timers_next_deadline(PyObject *self, PyObject *unused)
{
    (void)unused;
    const struct timer *first = first_timer(table_of(self), 0);
    return first ? PyLong_FromUnsignedLongLong(first->deadline_ns) : Py_NewRef(Py_None);
}

static PyObject *timers_kinds(PyObject *self, PyObject *unused)
{
    (void)unused;
    const struct hash_table *kinds = &table_of(self)->kinds;
    PyObject *new_list = PyList_New(0);
    for (uint32_t at = kinds->first; new_list && at < kinds->end; at++) {
        uint16_t kind[2];
        memcpy(kind, kinds->records[at].key.bytes, sizeof kind);
        if (kinds->records[at].value)
            append_or_clear(&new_list, Py_BuildValue("HH", kind[0], kind[1]));
    }
    return new_list;
}

static PyObject *timers_bytes(PyObject *object, PyObject *unused)
{
    (void)unused;
    const struct timer_table *self = table_of(object);
    size_t records = (size_t)capacity_of(&self->by_id) + capacity_of(&self->by_actor);
    size_t places = 0;
    for (int queue = 0; queue < TIMER_QUEUES; queue++)
        places += (size_t)self->queues[queue].pages_count * PAGE_TIMERS;
    return PyLong_FromSize_t(sizeof *self + records * sizeof(struct record) + places * sizeof(struct queued_timer) +
                             self->by_id.count * sizeof(struct timer));
}

static PyObject *timers_check(PyObject *self, PyObject *unused)
{
    (void)unused;
    const char *fault = table_fault(table_of(self));
    if (fault)
        return PyErr_Format(PyExc_AssertionError, "%s", fault);
    Py_RETURN_NONE;
}

static void clear_timers(struct timer_table *self)
{
    for (uint32_t at = self->by_id.first; at < self->by_id.end; at++)
        PyMem_Free(timer_in(&self->by_id.records[at]));
    hash_table_clear(&self->by_id);
    hash_table_clear(&self->by_actor);
    hash_table_clear(&self->kinds);
    for (int queue = 0; queue < TIMER_QUEUES; queue++)
        clear_timer_queue(&self->queues[queue]);
    self->forecast.changes_left = 0;
}

static PyObject *timers_clear(PyObject *self, PyObject *unused)
{
    (void)unused;
    clear_timers(table_of(self));
    Py_RETURN_NONE;
}

static PyObject *timers_new(PyTypeObject *type, PyObject *arguments, PyObject *names)
{
    (void)names;
    static const char *fields[TIMER_FIELDS] = {"id", "deadline_ns", "actor_type", "key", "message_id", "body", "cause", "tick"};
    PyObject *timer_type, *unset;
    struct timer_table *self = PyArg_ParseTuple(arguments, "O!O", &PyType_Type, &timer_type, &unset) ? new_instance(type) : NULL;
    if (!self)
        return NULL;
    for (int heap = 0; heap < HELD_TIMERS; heap++)
        self->queues[heap].is_heap = 1;
    self->timer_type = (PyTypeObject *)Py_NewRef(timer_type);
    self->unset = Py_NewRef(unset);
    for (int field = 0; self && field < TIMER_FIELDS; field++)
        if (!(self->offsets[field] = slot_offset(self->timer_type, fields[field])))
            Py_CLEAR(self);
    return (PyObject *)self;
}

static void timers_end(PyObject *self)
{
    clear_timers(table_of(self));
    PyMem_Free(table_of(self)->own_ids);
    Py_XDECREF((PyObject *)table_of(self)->timer_type);
    Py_XDECREF(table_of(self)->unset);
    end_instance(self);
}

static PyMethodDef methods[] = {
    {"get", (PyCFunction)(void (*)(void))timers_get, METH_FASTCALL, "(id, default=None)"},
    {"put", timers_put, METH_O, "Add a timer, or replace the one with its id."},
    {"positions", timer_positions, METH_VARARGS, "(position, count): the positions of the timers that `page` would return."},
    {"encode", encode_timers, METH_VARARGS, "(position, count): those timers as a snapshot's record. None: msgspec has to write it."},
    {"load", load_timers, METH_VARARGS,
     "(a snapshot's record, set of message ids): add its timers, and return those with other messages. None: nothing was added."},
    {"take", timers_take, METH_O, "(id): remove and return a timer; None if there is none."},
    {"page", timers_page, METH_VARARGS, "(position, count): the next timers in the order of insertion, and the position after them."},
    {"of_actor", timers_of_actor, METH_VARARGS, "(actor type, key): its timers, oldest first."},
    {"hold_due", timers_hold_due, METH_VARARGS, "(now_ns, count): the first that are due. They are not due again until `wake`."},
    {"due_among", timers_due_among, METH_VARARGS, "(now_ns, a flag for each message id, count): the first of those that are due."},
    {"hold", timers_hold, METH_O, "(id): this timer is not due again until `wake`."},
    {"wake", timers_wake, METH_NOARGS, "Make the held timers due again."},
    {"next_deadline_ns", timers_next_deadline, METH_NOARGS, "The first deadline of those that are not held, or None."},
    {"first", timers_first, METH_O, "(whether skipping ticks give way): the timer that fires next, or None."},
    {"first_of_attempts", timers_first_of_attempts, METH_NOARGS, "The first timer that ends a lease or a backoff, or None."},
    {"set_own_ids", timers_set_own_ids, METH_O, "(message ids, as native u16s): the timers that are leftfold's own, like effects."},
    {"set_entry_room", timers_set_entry_room, METH_VARARGS,
     "(room, most timers, sizes by message id, size of the others): what `outlook` takes one entry to fire."},
    {"note_overrun", timers_note_overrun, METH_O, "(time_ns): an entry of this time had no room for all due timers. 0: it had."},
    {"outlook", timers_outlook, METH_NOARGS, "The fields of `struct timer_deadlines`."},
    {"kinds", timers_kinds, METH_NOARGS, "Each (message id, actor type) that a timer has."},
    {"check", timers_check, METH_NOARGS, "Raise AssertionError unless the table's invariants hold."},
    {"clear", timers_clear, METH_NOARGS, "Remove all timers."},
    {"__sizeof__", timers_bytes, METH_NOARGS, "Its bytes, without the keys, bodies and causes."},
    {NULL, NULL, 0, NULL},
};

static PyType_Slot parts[] = {
    {Py_tp_doc, "(the class Timer, the value of a field that is not set): timers by id."},
    {Py_tp_new, timers_new},
    {Py_tp_dealloc, timers_end},
    {Py_tp_methods, methods},
    {Py_mp_length, count_timers},
    {Py_mp_subscript, timers_item},
    {Py_sq_contains, timers_contain},
    {0, NULL},
};

PyTypeObject *timer_table_type;
PyType_Spec timer_table_spec = {
    .name = "leftfold.actors._native.TimerTable",
    .basicsize = sizeof(struct timer_table),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_BASETYPE | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = parts,
};
