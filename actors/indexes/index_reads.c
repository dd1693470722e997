/* Lists and counts the entries in a range of an index. index.h gives the overview.
 *
 * Invariant: a read sees the running transaction's own writes. Each begins with `open_range`, which applies the
 * writes in the undo log, and then the *moves* of actors from one entry to another that index_moves.c has queued.
 *
 * An *entry* is the bytes of an indexed value, followed by those of an actor's key. A *span* is a range of entries,
 * given as two byte strings, of which the end is excluded.
 */
#include "index.h"
#include "key_runs.h"

/* Add one to the prefix's last byte. A byte that is END (0xff) cannot grow, so trailing ones are dropped first. */
PyObject *new_prefix_end(PyObject *prefix)
{
    Py_ssize_t length;
    const uint8_t *bytes = bytes_of(prefix, &length);
    if (!bytes)
        return NULL;
    while (length && bytes[length - 1] == END)
        length--;
    if (!length)
        return PyErr_Format(PyExc_ValueError, "nothing is greater than this prefix");
    PyObject *new_end = PyBytes_FromStringAndSize(NULL, length);
    if (!new_end)
        return NULL;
    uint8_t *end = (uint8_t *)PyBytes_AsString(new_end);
    memcpy(end, bytes, (size_t)length);
    end[length - 1]++;
    return new_end;
}

static int make_bound(struct entry *entry, PyObject *bound)
{
    if (!make_entry(entry, (uint8_t *)PyBytes_AsString(bound), (size_t)Py_SIZE(bound), 0))
        return raise_no_memory();
    return 1;
}

/* Bring the index up to date, and make entries of two bounds, which the caller frees. */
static int open_range(struct index *self, struct span span, struct entry *low, struct entry *high)
{
    struct transaction *transaction = active_transaction();
    /* An odd `rest` marks an entry that owns no memory, so both can be freed even after a failure. */
    *low = *high = (struct entry){.rest = 1};
    if (!transaction)
        return 0;
    if (!update_indexes(transaction, 0))
        return 0;
    if (!catch_up(self))
        return 0;
    if (!make_bound(low, span.start))
        return 0;
    return make_bound(high, span.end);
}

static int append_key(const struct index *self, PyObject *keys, const struct entry *entry)
{
    PyObject *new_key = key_of_entry(self, entry);
    if (!new_key)
        return 0;
    int status = PyList_Append(keys, new_key);
    Py_DECREF(new_key);
    return status == 0;
}

PyObject *new_keys_in(struct index *self, struct span span, int is_backward, Py_ssize_t count, PyObject **new_last)
{
    struct entry low, high;
    PyObject *new_keys = NULL;
    if (open_range(self, span, &low, &high))
        new_keys = PyList_New(0);
    struct cursor cursor = find_cursor(&self->tree, is_backward ? &high : &low);
    while (new_keys && Py_SIZE(new_keys) < count) {
        if (is_backward && !step_back(&self->tree, &cursor))
            break;
        const struct entry *entry = entry_at(&self->tree, cursor);
        if (!entry)
            break;
        int is_beyond = is_backward ? compare_entries(entry, &low) < 0 : compare_entries(entry, &high) >= 0;
        if (is_beyond)
            break;
        if (!append_key(self, new_keys, entry)) {
            Py_CLEAR(new_keys);
        } else if (new_last && Py_SIZE(new_keys) == count) {
            *new_last = bytes_of_entry(entry);
            if (!*new_last)
                Py_CLEAR(new_keys);
        }
        if (!is_backward)
            step_forward(&self->tree, &cursor);
    }
    free_entry(&low);
    free_entry(&high);
    return new_keys;
}

Py_ssize_t count_in(struct index *self, struct span span, Py_ssize_t enough)
{
    struct entry low, high;
    Py_ssize_t count = open_range(self, span, &low, &high) ? 0 : -1;
    if (!count && compare_entries(&low, &high) < 0) {
        struct cursor first = find_cursor(&self->tree, &low);
        struct cursor last = find_cursor(&self->tree, &high);
        count = count_between(&self->tree, first, last, enough);
    }
    free_entry(&low);
    free_entry(&high);
    return count < enough ? count : enough;
}

PyObject *index_keys(PyObject *self, PyObject *arguments)
{
    struct span span;
    Py_ssize_t count;
    int is_backward;
    if (!PyArg_ParseTuple(arguments, "SSpn", &span.start, &span.end, &is_backward, &count))
        return NULL;
    return new_keys_in((struct index *)self, span, is_backward, count, NULL);
}

PyObject *index_page(PyObject *self, PyObject *arguments)
{
    struct span span;
    Py_ssize_t count;
    int is_backward;
    if (!PyArg_ParseTuple(arguments, "SSpn", &span.start, &span.end, &is_backward, &count))
        return NULL;
    PyObject *new_last = NULL;
    PyObject *new_keys = new_keys_in((struct index *)self, span, is_backward, count, &new_last);
    PyObject *new_page = new_keys ? PyTuple_Pack(2, new_keys, new_last ? new_last : Py_None) : NULL;
    Py_XDECREF(new_keys);
    Py_XDECREF(new_last);
    return new_page;
}

PyObject *index_key_runs(PyObject *object, PyObject *arguments)
{
    struct index *self = (struct index *)object;
    struct span span;
    unsigned short run_keys;
    struct entry low, high;
    if (!PyArg_ParseTuple(arguments, "SSH", &span.start, &span.end, &run_keys))
        return NULL;
    struct key_runs runs = {0};
    if (open_range(self, span, &low, &high))
        runs = begin_key_runs(run_keys);
    /* `runs.new_list` is NULL after any failure, above or in the loop. `end_key_runs` then returns NULL. */
    for (struct cursor cursor = find_cursor(&self->tree, &low); runs.new_list; step_forward(&self->tree, &cursor)) {
        const struct entry *entry = entry_at(&self->tree, cursor);
        if (!entry || compare_entries(entry, &high) >= 0)
            break;
        uint8_t buffer[ENTRY_INLINE_BYTES];
        size_t length;
        const uint8_t *key = key_in_entry(self, entry, buffer, &length);
        add_to_key_runs(&runs, key, length);
    }
    free_entry(&low);
    free_entry(&high);
    return end_key_runs(&runs);
}

PyObject *index_count(PyObject *self, PyObject *arguments)
{
    struct span span;
    Py_ssize_t enough;
    if (!PyArg_ParseTuple(arguments, "SSn", &span.start, &span.end, &enough))
        return NULL;
    Py_ssize_t count = count_in((struct index *)self, span, enough);
    return PyErr_Occurred() ? NULL : PyLong_FromSsize_t(count);
}
