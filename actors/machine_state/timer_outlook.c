/* Tells the leader when the app's next timer is due, and from when on more timers will be due than one entry can
 * fire.
 *
 * If a million timers are due at noon, the leader has to write many entries for them, and holds back the requests
 * that must not overtake them (runtime/replica/timer_outlook.h). It should know that in advance. So the *forecast*
 * goes through the timers in the order of their deadlines, and finds `full_ns`: the deadline of the first timer that
 * would not fit into one entry. An entry has a *room*, of which each timer takes a *size* that depends on its method.
 * A *tick* is a timer that recurs within a second (ticks.py). Ticks that skip missed runs do not count, since an entry
 * may leave them out.
 *
 * The table keeps its timers in several heaps, which the forecast must read in order without changing them. So it has
 * a small heap of *candidates*: the top of each heap, and then the children of each timer that it has counted. The
 * first candidate is always the earliest timer that has not been counted.
 *
 * A forecast reads at most one entry's worth of timers, and is kept until about half as many have been added or
 * removed. So it costs a constant time for each timer. It can be out of date by half an entry, which an entry with
 * twice the room makes up for.
 *
 * None of this is replicated. It only decides what a leader writes.
 */
#include "timer_table.h"

#include "entry_source.h"

/* A timer whose parent in the heap has been counted. */
struct candidate {
    uint64_t deadline_ns;
    const struct timer_queue *queue;
    uint32_t place; /* its index in that queue */
};

/* A binary heap of candidates, by deadline. */
struct frontier {
    struct candidate *candidates;
    size_t count;
};

/* Return how much of an entry's room a timer with this message id takes. */
static uint32_t size_of(const struct timer_forecast *forecast, uint16_t message_id)
{
    for (uint32_t at = 0; at < forecast->sizes_count; at++)
        if (forecast->sizes[at].message_id == message_id)
            return forecast->sizes[at].size;
    return forecast->unlisted_size;
}

static void add_candidate(struct frontier *frontier, const struct timer_queue *queue, uint64_t place)
{
    if (place >= queue->count)
        return;
    struct candidate added = {queued_at(queue, (uint32_t)place)->deadline_ns, queue, (uint32_t)place};
    size_t vacant = frontier->count++;
    while (vacant > 0 && added.deadline_ns < frontier->candidates[(vacant - 1) / 2].deadline_ns) {
        frontier->candidates[vacant] = frontier->candidates[(vacant - 1) / 2];
        vacant = (vacant - 1) / 2;
    }
    frontier->candidates[vacant] = added;
}

static struct candidate take_earliest(struct frontier *frontier)
{
    struct candidate *candidates = frontier->candidates;
    struct candidate earliest = candidates[0];
    frontier->count--;
    struct candidate last = candidates[frontier->count];
    size_t vacant = 0;
    for (size_t child = 1; child < frontier->count; child = 2 * vacant + 1) {
        if (child + 1 < frontier->count && candidates[child + 1].deadline_ns < candidates[child].deadline_ns)
            child++;
        if (last.deadline_ns <= candidates[child].deadline_ns)
            break;
        candidates[vacant] = candidates[child];
        vacant = child;
    }
    candidates[vacant] = last;
    return earliest;
}

/* Go through the timers in the order of their deadlines, until one finds the entry full. */
static int renew_forecast(struct timer_table *self)
{
    struct timer_forecast *forecast = &self->forecast;
    size_t counted_max = forecast->count_max < self->by_id.count ? forecast->count_max : self->by_id.count;
    size_t candidates_max = TIMER_CHILDREN * counted_max + TIMER_QUEUES;
    struct frontier frontier = {PyMem_Malloc(candidates_max * sizeof(struct candidate)), 0};
    if (!frontier.candidates) {
        PyErr_NoMemory();
        return 0;
    }
    for (int heap = 0; heap < SKIPPING_TICKS; heap++)
        add_candidate(&frontier, &self->queues[heap], 0);
    uint64_t used = 0;
    uint32_t counted = 0;
    for (; frontier.count && used < forecast->room && counted < counted_max; counted++) {
        struct candidate next = take_earliest(&frontier);
        used += size_of(forecast, queued_at(next.queue, next.place)->timer->message_id);
        for (int child = 1; child <= TIMER_CHILDREN; child++)
            add_candidate(&frontier, next.queue, (uint64_t)next.place * TIMER_CHILDREN + child);
    }
    forecast->full_ns = frontier.count ? frontier.candidates[0].deadline_ns : UINT64_MAX;
    forecast->changes_left = counted / 2 + 1;
    forecast->added_size = 0;
    PyMem_Free(frontier.candidates);
    return 1;
}

/* Count a timer that was added or removed against the forecast. A timer after `full_ns` cannot affect it. A
 * `changes_left` of 0 means that the forecast is outdated, and is renewed when it is next needed. */
void note_queue_change(struct timer_table *self, const struct timer *timer, int is_added)
{
    struct timer_forecast *forecast = &self->forecast;
    if (!forecast->changes_left || timer->queue == SKIPPING_TICKS || timer->deadline_ns > forecast->full_ns)
        return;
    forecast->changes_left--;
    if (is_added)
        forecast->added_size += size_of(forecast, timer->message_id);
    if (forecast->added_size > forecast->room / 2)
        forecast->changes_left = 0;
}

static int64_t as_log_time(uint64_t deadline_ns) { return deadline_ns < INT64_MAX ? (int64_t)deadline_ns : INT64_MAX; }

static int64_t earlier(int64_t left_ns, int64_t right_ns) { return left_ns < right_ns ? left_ns : right_ns; }

static int64_t first_deadline_ns(const struct timer_table *self, int heap)
{
    const struct timer_queue *queue = &self->queues[heap];
    return queue->count ? as_log_time(queued_at(queue, 0)->deadline_ns) : INT64_MAX;
}

/* Find the four times that the leader needs (entry_source.h). INT64_MAX means never.
 *
 *     holding_ns   the first deadline among the app's timers that are no ticks
 *     ordered_ns   the first deadline among those and the ticks that catch up on missed runs
 *     due_ns       the first deadline among those and the ticks that skip missed runs
 *     backlog_ns   when the due timers no longer fit into one entry
 */
int find_timer_outlook(struct timer_table *self, struct timer_deadlines *deadlines)
{
    struct timer_forecast *forecast = &self->forecast;
    int64_t holding_ns = first_deadline_ns(self, APP_TIMERS);
    int64_t ordered_ns = earlier(holding_ns, first_deadline_ns(self, CATCHING_UP_TICKS));
    int64_t due_ns = earlier(ordered_ns, first_deadline_ns(self, SKIPPING_TICKS));
    *deadlines = (struct timer_deadlines){due_ns, ordered_ns, holding_ns, INT64_MAX};
    /* The last entry had no room for a timer that is still waiting, so the backlog has begun and needs no
     * forecast. */
    if (forecast->overrun_ns && ordered_ns <= forecast->overrun_ns) {
        deadlines->backlog_ns = ordered_ns;
        return 1;
    }
    if (ordered_ns == INT64_MAX || !forecast->room)
        return 1;
    if (!forecast->changes_left && !renew_forecast(self))
        return 0;
    int64_t full_ns = as_log_time(forecast->full_ns);
    deadlines->backlog_ns = full_ns > ordered_ns ? full_ns : ordered_ns;
    return 1;
}

PyObject *timers_outlook(PyObject *self, PyObject *unused)
{
    (void)unused;
    struct timer_deadlines found;
    if (!find_timer_outlook((struct timer_table *)self, &found))
        return NULL;
    return Py_BuildValue("LLLL", (long long)found.due_ns, (long long)found.ordered_ns, (long long)found.holding_ns,
                         (long long)found.backlog_ns);
}

PyObject *timers_note_overrun(PyObject *self, PyObject *time)
{
    long long time_ns = PyLong_AsLongLong(time);
    if (PyErr_Occurred())
        return NULL;
    ((struct timer_table *)self)->forecast.overrun_ns = time_ns;
    Py_RETURN_NONE;
}

/* Set what one entry can fire, which discards the forecast. Sizes beyond the first TIMER_SIZES_MAX are ignored. */
PyObject *timers_set_entry_room(PyObject *self, PyObject *arguments)
{
    struct timer_forecast *current = &((struct timer_table *)self)->forecast;
    struct timer_forecast forecast = {.overrun_ns = current->overrun_ns};
    PyObject *sizes, *message_id, *size;
    if (!PyArg_ParseTuple(arguments, "IIO!I", &forecast.room, &forecast.count_max, &PyDict_Type, &sizes, &forecast.unlisted_size))
        return NULL;
    for (Py_ssize_t at = 0; forecast.sizes_count < TIMER_SIZES_MAX && PyDict_Next(sizes, &at, &message_id, &size);) {
        forecast.sizes[forecast.sizes_count].message_id = (uint16_t)PyLong_AsLong(message_id);
        forecast.sizes[forecast.sizes_count].size = (uint32_t)PyLong_AsLong(size);
        forecast.sizes_count++;
    }
    if (PyErr_Occurred())
        return NULL;
    *current = forecast;
    Py_RETURN_NONE;
}
