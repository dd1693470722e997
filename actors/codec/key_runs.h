/* Packs many actors' keys into a list of msgpack arrays, as a job stores them (machine_state/jobs.py). A job is a
 * command that is sent to many actors. Each array is a *run*, and ends at a number of keys or of bytes.
 *
 * It creates no object for a key, so a million take a few milliseconds. Where the runs are divided depends only on the keys.
 */
#pragma once
#include "msgpack_writer.h"

enum { KEY_RUN_BYTES = 128 * 1024, KEY_RUN_HEAD_BYTES = 3, MSGPACK_ARRAY_16 = 0xdc };

struct key_runs {
    PyObject *new_list; /* the finished runs, or NULL if an exception is set */
    uint8_t *buffer, *at; /* the current run, and where its next key goes */
    size_t count, count_max; /* how many keys the current run has, and may have */
};

static inline struct key_runs begin_key_runs(unsigned short count_max)
{
    uint8_t *buffer = malloc(KEY_RUN_BYTES);
    return (struct key_runs){buffer ? PyList_New(0) : PyErr_NoMemory(), buffer, buffer ? buffer + KEY_RUN_HEAD_BYTES : NULL, 0, count_max};
}

/* Write the current run's header, append the run to the list, and begin an empty run. */
static inline void end_key_run(struct key_runs *runs)
{
    uint8_t *head = runs->buffer;
    write_number(&head, head + KEY_RUN_HEAD_BYTES, MSGPACK_ARRAY_16, runs->count, 2);
    PyObject *new_run = PyBytes_FromStringAndSize((char *)runs->buffer, runs->at - runs->buffer);
    if (!new_run || PyList_Append(runs->new_list, new_run) < 0)
        Py_CLEAR(runs->new_list);
    Py_XDECREF(new_run);
    runs->at = head;
    runs->count = 0;
}

/* Add a key. A key has less than 64 KiB, and a run ends once it fills half of the buffer, so there is always room. */
static inline void add_to_key_runs(struct key_runs *runs, const uint8_t *key, size_t length)
{
    write_bytes(&runs->at, runs->buffer + KEY_RUN_BYTES, key, length);
    if (++runs->count == runs->count_max || runs->at - runs->buffer >= KEY_RUN_BYTES / 2 - 8)
        end_key_run(runs);
}

/* Free the buffer, and return the list of runs, or NULL with an exception. */
static inline PyObject *end_key_runs(struct key_runs *runs)
{
    if (runs->new_list && runs->count)
        end_key_run(runs);
    free(runs->buffer);
    return runs->new_list;
}
