/* Finds the first due timers of some methods, for an entry that lets all other timers wait (machine/due_timers.py).
 *
 * It walks each heap from the top, and stops below any timer that is not due. Matches are collected in a buffer for
 * twice as many as are wanted. Whenever that is full, it is sorted and cut back, and the last match that is kept
 * then limits the rest of the walk.
 *
 * Invariant: the result depends only on which timers exist and are not held. It does not depend on their positions
 * in the heaps, which differ between replicas.
 *
 * The search may read every due timer of the other methods, so it is used only while memory is full.
 */
#include "timer_table.h"

struct search {
    uint64_t now_ns;
    const uint8_t *is_wanted; /* by message id */
    size_t ids_count;
    struct queued_timer *found; /* with room for twice `count_max` */
    size_t count, count_max;
    struct queued_timer last; /* once enough are found, no timer after this one matters */
};

static int compare_timers(const void *left, const void *right) { return fires_before(right, left) - fires_before(left, right); }

/* Sort the matches, and keep only the first `count_max`. */
static void keep_first(struct search *search)
{
    qsort(search->found, search->count, sizeof *search->found, compare_timers);
    if (search->count >= search->count_max) {
        search->count = search->count_max;
        search->last = search->found[search->count - 1];
    }
}

/* Search the timer at this index of a heap, and those below it. */
static void search_from(struct search *search, const struct timer_queue *heap, uint64_t index)
{
    if (index >= heap->count)
        return;
    const struct queued_timer *queued = queued_at(heap, (uint32_t)index);
    if (queued->deadline_ns > search->now_ns || (search->last.timer && fires_before(&search->last, queued)))
        return;
    uint16_t message_id = queued->timer->message_id;
    if (message_id < search->ids_count && search->is_wanted[message_id])
        search->found[search->count++] = *queued;
    if (search->count == 2 * search->count_max)
        keep_first(search);
    for (uint64_t child = 1; child <= TIMER_CHILDREN; child++)
        search_from(search, heap, index * TIMER_CHILDREN + child);
}

PyObject *timers_due_among(PyObject *object, PyObject *arguments)
{
    const struct timer_table *self = (struct timer_table *)object;
    unsigned long long now_ns;
    const uint8_t *is_wanted;
    Py_ssize_t ids_count;
    unsigned int count_max;
    if (!PyArg_ParseTuple(arguments, "Ky#I", &now_ns, &is_wanted, &ids_count, &count_max))
        return NULL;
    if (!count_max)
        return PyList_New(0);
    struct search search = {.now_ns = now_ns, .is_wanted = is_wanted, .ids_count = (size_t)ids_count, .count_max = count_max};
    search.found = PyMem_Calloc(count_max, 2 * sizeof *search.found);
    if (!search.found)
        return PyErr_NoMemory();

    for (int heap = 0; heap < HELD_TIMERS; heap++)
        search_from(&search, &self->queues[heap], 0);
    keep_first(&search);

    PyObject *new_due = PyList_New((Py_ssize_t)search.count);
    for (size_t at = 0; new_due && at < search.count; at++) {
        PyObject *new_timer = timer_object(self, search.found[at].timer);
        if (!new_timer || PyList_SetItem(new_due, (Py_ssize_t)at, new_timer) < 0)
            Py_CLEAR(new_due);
    }
    PyMem_Free(search.found);
    return new_due;
}
