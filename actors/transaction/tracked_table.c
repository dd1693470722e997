/* Logs the writes to a Table in the state. table/table.c calls this file before each change.
 *
 * A Table keeps its order, so undoing a removal has to put the record back at its old position. To make that O(1), a
 * removed record leaves a hole, and the Table keeps all records at their positions until the transaction ends.
 *
 * The members of a `struct change` have these meanings here:
 *
 *     old      the former value, or NULL if there was none or it was a small integer
 *     added    such a small integer, in the form in which a record holds it (shifted left, with the lowest bit set); or 0
 *     at       of a removal: the record's position
 *     removed  of a write: whether the key has the wrong type
 *              of a removal: whether it was the Table's first, which has frozen the positions
 *
 * A change is *pending* if the commit has to check what it wrote, and *adopt* it into the state. A Table's *shape*
 * (declared/shape.h) describes its keys in `parts[0]` and its values in `parts[1]`, and may have a `constraint` on the
 * Table as a whole.
 */
#include "shape.h"

void set_table_shape(PyObject *table, struct shape *shape)
{
    PyObject *before = (PyObject *)((struct table *)table)->shape;
    ((struct table *)table)->shape = (struct shape *)Py_XNewRef((PyObject *)shape);
    Py_XDECREF(before);
}

/* Return a new reference to the value that a change has replaced or removed. */
static PyObject *old_value(const struct change *change)
{
    return change->old ? Py_NewRef(change->old) : PyLong_FromLongLong((int64_t)change->added >> 1);
}

static int undo_write(struct change *change)
{
    if (!change->old && !change->added) /* the key was new */
        return PyObject_DelItem(change->owner, change->key) == 0;
    PyObject *new_value = old_value(change);
    int done = new_value && PyObject_SetItem(change->owner, change->key, new_value) == 0;
    Py_XDECREF(new_value);
    return done;
}

/* Check the Table as a whole after a removal. A removal leaves nothing to adopt, so the change stops being pending. */
static int check_constraint(struct check *check, struct change *change)
{
    change->is_pending = 0;
    return check_container(check, ((struct table *)change->owner)->shape, change->owner);
}

static int check_entry(struct check *check, struct change *change)
{
    const struct shape *shape = ((struct table *)change->owner)->shape;
    PyObject *new_value = table_value(change->owner, change->key);
    int is_valid = new_value ? check_value(check, shape->parts[1].shape, new_value, 0) : !PyErr_Occurred();
    Py_XDECREF(new_value);
    int has_wrong_key = change->removed != 0;
    if (new_value && is_valid && has_wrong_key) {
        PyErr_SetString(PyExc_TypeError, "a key has another type than declared");
        return 0;
    }
    return is_valid && check_container(check, shape, change->owner);
}

static int adopt_written(struct undo_log *log, struct change *change)
{
    (void)log;
    const struct shape *shape = ((struct table *)change->owner)->shape;
    return !shape || adopt_entry(shape->parts[1].shape, change->owner, change->key, 0);
}

/* After a commit, let the Table close its holes again. */
static int release_positions(struct change *change)
{
    hash_table_release_positions(items_of(change->owner), 1);
    hash_table_shrink(items_of(change->owner));
    return 1;
}

static int undo_removal(struct change *change)
{
    PyObject *new_value = old_value(change);
    int done = new_value && table_restore(change->owner, change->key, new_value, (uint32_t)change->at);
    Py_XDECREF(new_value);
    if (done && change->removed) /* this was the first removal, so no other needs the positions */
        hash_table_release_positions(items_of(change->owner), 0);
    return done;
}

static int undo_clear(struct change *change)
{
    table_swap(change->owner, change->old);
    return 1;
}

static const struct change_kind written = {.undo = undo_write, .check = check_entry, .adopt = adopt_written};
static const struct change_kind removed = {.undo = undo_removal, .check = check_constraint, .finish = release_positions};
static const struct change_kind cleared = {.undo = undo_clear, .check = check_constraint};

/* Log a change to one key, with the value of its record. `record` is NULL if the key is new. */
static struct change *log_record(const struct change_kind *kind, PyObject *table, PyObject *key, struct record *record)
{
    int needs_object = record && !(record->value & 1); /* a small integer needs none */
    PyObject *new_old = needs_object ? record_value(table, record) : NULL;
    if (needs_object && !new_old)
        return NULL;
    struct change *change = log_change(active_log, kind, table);
    if (!change) {
        Py_XDECREF(new_old);
        return NULL;
    }
    change->key = Py_NewRef(key);
    change->old = new_old;
    change->added = record && !new_old ? (Py_ssize_t)record->value : 0;
    return change;
}

int log_table_write(PyObject *table, PyObject *key, unsigned int key_kind, struct record *record, PyObject *value)
{
    static const unsigned int kinds[] = {
        [KEY_STR] = HOLDS_STR, [KEY_BYTES] = HOLDS_BYTES, [KEY_INT] = HOLDS_INT, [KEY_LARGE_INT] = HOLDS_INT};
    if (record && object_in(record->value) == value)
        return 1;
    const struct shape *shape = ((struct table *)table)->shape;
    struct change *change = log_record(&written, table, key, record);
    if (!change)
        return 0;
    change->removed = !(kinds[key_kind] & shape->parts[0].shape->holds); /* the key is wrong */
    if (change->removed || shape->constraint || !is_settled(shape->parts[1].shape, value))
        set_pending(change, value);
    return 1;
}

int log_table_removal(PyObject *table, PyObject *key, struct record *record)
{
    struct hash_table *items = items_of(table);
    struct change *change = log_record(&removed, table, key, record);
    if (!change)
        return 0;
    change->at = record - items->records;
    change->removed = !items->keeps_positions; /* it is the first */
    change->is_pending = ((struct table *)table)->shape->constraint != NULL;
    items->keeps_positions = 1;
    return 1;
}

int log_table_clear(PyObject *table)
{
    PyObject *new_before = new_instance(Py_TYPE(table));
    struct change *change = new_before ? log_change(active_log, &cleared, table) : NULL;
    if (!change) {
        Py_XDECREF(new_before);
        return 0;
    }
    change->is_pending = ((struct table *)table)->shape->constraint != NULL;
    change->old = new_before;
    table_swap(table, new_before); /* the log gets all records, and the Table is empty */
    return 1;
}
