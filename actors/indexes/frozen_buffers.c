/* Replaces a bytearray or a memoryview in an indexed field by bytes, under the rule `indexed_buffers_frozen`.
 *
 *     self.code = buffer = bytearray(b"a")
 *     Item.find(code=b"a")  # The index reads the field.
 *     buffer[0] = 98        # No assignment tells the index.
 *
 * An index learns of a change only when the field is assigned. So the field becomes bytes as soon as an index reads
 * it, and not just at the commit. A later write to the buffer would then be lost, so the commit compares the two,
 * and fails the command if they differ.
 */
#include "index_reads.h"
#include "tracked.h"

static PyObject **written_slot(const struct change *change) { return (PyObject **)((char *)change->owner + change->at); }

/* The change that records a frozen buffer. Its `old` is the buffer, and its `key` the bytes. */
const struct change_kind buffer_frozen = {.undo = undo_nothing};

int freeze_buffer(struct undo_log *log, const struct change *write)
{
    PyObject **slot = written_slot(write), *buffer = *slot;
    if (!buffer || !(PyByteArray_CheckExact(buffer) || PyMemoryView_Check(buffer)))
        return 1;
    PyObject *new_bytes = PyBytes_FromObject(buffer);
    struct change *note = new_bytes ? log_change(log, &buffer_frozen, write->owner) : NULL;
    if (!note) {
        Py_XDECREF(new_bytes);
        return 0;
    }
    note->at = write->at;
    note->old = Py_NewRef(buffer);
    note->key = new_bytes;

    struct change *replacement = log_change(log, &field_written, write->owner);
    if (!replacement)
        return 0;
    replacement->at = write->at;
    replacement->old = buffer;
    *slot = Py_NewRef(new_bytes);
    set_pending(replacement, new_bytes);
    return 1;
}

int check_frozen_buffer(const struct change *note)
{
    if (*written_slot(note) != note->key) /* the field was assigned again */
        return 1;
    PyObject *new_bytes = PyBytes_FromObject(note->old);
    int is_same = new_bytes ? PyObject_RichCompareBool(new_bytes, note->key, Py_EQ) : -1;
    Py_XDECREF(new_bytes);
    if (!is_same)
        PyErr_SetString(PyExc_TypeError, "a buffer was changed after it was assigned to an indexed field: assign it when it is complete");
    return is_same > 0;
}
