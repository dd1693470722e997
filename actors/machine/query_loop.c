/* Answers the queries at the start of a run of slots, with one call from Python for all of them.
 *
 * For each query, it does the same as `QueryGuard.answer_one` (runtime/logic/query_guard.py), and a test compares
 * the two. It stops at the first query that needs Python, or when it has used up its time or its room for answers.
 *
 * A query may hang or crash the process. So before one runs, it is copied to shared memory, and a word there says
 * that it is running. The supervisor can then interrupt it, or name it after a crash.
 */
#include "command_loop.h"

#include <time.h>

/* The arguments and the state of one call of `answer_queries`. */
struct query_loop {
    Py_buffer run, running, copy; /* the slots; the supervisor's word; the supervisor's copy of the running query */
    unsigned long long index, querying; /* the log index that the answers name; the value of that word while a query runs */
    Py_ssize_t answers_bytes_max;
    long long due_ns; /* the monotonic time at which to stop */
    size_t at; /* the offset of the next slot in `run` */
    struct fifo answers;
};

static int is_due(const struct query_loop *loop)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * INT64_C(1000000000) + now.tv_nsec >= loop->due_ns;
}

/* Return the length of the next slot, or 0 if that is not a whole query. */
static size_t next_length(const struct query_loop *loop)
{
    struct command query;
    if (loop->at + COMMAND_BYTES > (size_t)loop->run.len)
        return 0;
    memcpy(&query, (const uint8_t *)loop->run.buf + loop->at, sizeof query);
    int fits = query.length >= COMMAND_BYTES && query.length <= (size_t)loop->run.len - loop->at &&
               query.length <= (size_t)loop->copy.len;
    return query.type == TYPE_QUERY && fits ? query.length : 0;
}

/* Answer queries until one of the limits is reached. After an exception, `at` and the supervisor's word still name
 * the query that has raised it. */
static void answer_all(struct command_loop *self, struct query_loop *loop)
{
    struct prefetch ahead = {0};
    uint64_t *running = loop->running.buf;
    for (size_t count = 0, length; (length = next_length(loop)); count++) {
        const uint8_t *slot = (const uint8_t *)loop->run.buf + loop->at;
        int is_alone = count == 0 && slot_padded(length) >= (size_t)loop->run.len; /* then there is nothing to fetch ahead */
        if (count % PREFETCH_COMMANDS == 0 && !is_alone)
            prefetch(self, &ahead, loop->run.buf, (size_t)loop->run.len);
        memcpy(loop->copy.buf, slot, length);
        __atomic_store_n(running, loop->querying, __ATOMIC_RELEASE);
        PyObject *new_answer = answer_slot(self, slot, length, loop->index);
        if (!new_answer)
            return;
        __atomic_store_n(running, 0, __ATOMIC_RELEASE);
        /* None means that the query needs Python. */
        int appended = new_answer != Py_None &&
                       fifo_append(&loop->answers, (uint8_t *)PyBytes_AsString(new_answer), (size_t)Py_SIZE(new_answer));
        if (appended)
            stopwatch_note_answer(stopwatch_of(self), (size_t)Py_SIZE(new_answer));
        Py_DECREF(new_answer);
        if (!appended)
            return;
        loop->at += slot_padded(length);
        if (fifo_bytes(&loop->answers) >= (size_t)loop->answers_bytes_max || is_due(loop))
            return;
    }
}

/* Implement `Machine.answer_queries`. Returns the answers, the offset of the first unanswered slot, and the exception
 * that this slot has raised, or None. */
PyObject *answer_queries(PyObject *object, PyObject *arguments)
{
    struct command_loop *self = (struct command_loop *)object;
    struct query_loop loop = {0};
    if (!PyArg_ParseTuple(arguments, "y*K(w*Kw*)nL", &loop.run, &loop.index, &loop.running, &loop.querying, &loop.copy,
                          &loop.answers_bytes_max, &loop.due_ns))
        return NULL;
    if (loop.running.len != sizeof(uint64_t)) {
        PyErr_SetString(PyExc_ValueError, "expected one word");
    } else if (self->executor && self->transaction != Py_None && !self->slow) {
        struct handler_thread *thread = &((struct transaction *)self->transaction)->query_times->thread;
        *thread = begin_handlers();
        struct stack_limits limits = allow_stack(((struct handler_times *)self->handlers)->calls_max);
        answer_all(self, &loop);
        stopwatch_enter(stopwatch_of(self), ACTIVITY_OVERHEAD);
        end_allowance(limits);
        end_handlers(thread);
    }
    PyObject *new_error = PyErr_Occurred() ? take_raised() : Py_NewRef(Py_None);
    size_t bytes = fifo_bytes(&loop.answers);
    PyObject *new_result = Py_BuildValue("y#nN", bytes ? (const char *)fifo_first(&loop.answers) : "", (Py_ssize_t)bytes,
                                         (Py_ssize_t)loop.at, new_error);
    fifo_free(&loop.answers);
    PyBuffer_Release(&loop.run);
    PyBuffer_Release(&loop.running);
    PyBuffer_Release(&loop.copy);
    return new_result;
}
