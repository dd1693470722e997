/* Implements the queues in which the table of timers keeps their order (timer_queue.h).
 *
 * A queue is an array in pages, and a *place* is an index into that array. It is either a heap or an unordered list.
 *
 * A heap has four children for each node. To add a timer, or to fill the hole that a removed one leaves,
 * `fill_place` moves a *vacant* position up or down until the timer fits there. A list skips that step.
 *
 * Invariant: each timer's `place` is its position in its queue, so removing any timer needs no search.
 */
#include "timer_table.h"

#include "invariant.h"

/* Empty pages are kept up to this number, so that a count near a page's edge does not allocate again and again. */
enum { SPARE_PAGES = 2 };

int fires_before(const struct queued_timer *left, const struct queued_timer *right)
{
    if (left->deadline_ns != right->deadline_ns)
        return left->deadline_ns < right->deadline_ns;
    if (left->timer->id.high != right->timer->id.high)
        return left->timer->id.high < right->timer->id.high;
    return left->timer->id.low < right->timer->id.low;
}

static void set_place(struct timer_queue *queue, uint32_t place, struct queued_timer queued)
{
    *queued_at(queue, place) = queued;
    queued.timer->place = place;
}

static uint32_t parent_of(uint32_t place) { return (place - 1) / TIMER_CHILDREN; }

/* Move a vacant place up, past the timers that fire after `queued`. Returns where it ends. */
static uint32_t sift_up(struct timer_queue *queue, uint32_t vacant, const struct queued_timer *queued)
{
    while (vacant > 0) {
        uint32_t parent = parent_of(vacant);
        if (!fires_before(queued, queued_at(queue, parent)))
            break;
        set_place(queue, vacant, *queued_at(queue, parent));
        vacant = parent;
    }
    return vacant;
}

/* Move a vacant place down, past the timers that fire before `queued`. Returns where it ends. */
static uint32_t sift_down(struct timer_queue *queue, uint32_t vacant, const struct queued_timer *queued)
{
    for (;;) {
        uint64_t first_child = (uint64_t)vacant * TIMER_CHILDREN + 1;
        if (first_child >= queue->count)
            return vacant;
        uint32_t earliest = (uint32_t)first_child;
        for (uint32_t child = earliest + 1; child < first_child + TIMER_CHILDREN && child < queue->count; child++)
            if (fires_before(queued_at(queue, child), queued_at(queue, earliest)))
                earliest = child;
        if (!fires_before(queued_at(queue, earliest), queued))
            return vacant;
        set_place(queue, vacant, *queued_at(queue, earliest));
        vacant = earliest;
    }
}

/* Whether the timer at this place fires neither before its parent, nor after one of its children. */
static int is_in_order(const struct timer_queue *queue, uint32_t place)
{
    const struct queued_timer *queued = queued_at(queue, place);
    uint64_t first_child = (uint64_t)place * TIMER_CHILDREN + 1;
    for (uint64_t child = first_child; child < first_child + TIMER_CHILDREN && child < queue->count; child++)
        if (fires_before(queued_at(queue, (uint32_t)child), queued))
            return 0;
    return place == 0 || !fires_before(queued, queued_at(queue, parent_of(place)));
}

static void fill_place(struct timer_queue *queue, uint32_t vacant, struct queued_timer queued)
{
    if (queue->is_heap) {
        vacant = sift_up(queue, vacant, &queued);
        vacant = sift_down(queue, vacant, &queued);
    }
    set_place(queue, vacant, queued);
    INVARIANT(vacant < queue->count && (!queue->is_heap || is_in_order(queue, vacant)));
}

int reserve_timer_place(struct timer_queue *queue)
{
    if (queue->count < queue->pages_count * PAGE_TIMERS)
        return 1;
    struct queued_timer **pages = realloc(queue->pages, (queue->pages_count + 1) * sizeof *pages);
    if (!pages) {
        PyErr_NoMemory();
        return 0;
    }
    queue->pages = pages;
    struct queued_timer *page = malloc(PAGE_TIMERS * sizeof *page);
    if (!page) {
        PyErr_NoMemory();
        return 0;
    }
    pages[queue->pages_count++] = page;
    return 1;
}

void enqueue_timer(struct timer_queue *queue, struct timer *timer)
{
    INVARIANT(queue->count < queue->pages_count * PAGE_TIMERS); /* its place was reserved */
    uint32_t last = queue->count++;
    fill_place(queue, last, (struct queued_timer){timer->deadline_ns, timer});
}

void dequeue_timer(struct timer_queue *queue, const struct timer *timer)
{
    INVARIANT(timer->place < queue->count && queued_at(queue, timer->place)->timer == timer);
    INVARIANT(queued_at(queue, timer->place)->deadline_ns == timer->deadline_ns);
    uint32_t last = --queue->count;
    if (timer->place < last)
        fill_place(queue, timer->place, *queued_at(queue, last));
    uint32_t free_places = queue->pages_count * PAGE_TIMERS - queue->count;
    if (free_places > SPARE_PAGES * PAGE_TIMERS)
        free(queue->pages[--queue->pages_count]);
}

void clear_timer_queue(struct timer_queue *queue)
{
    while (queue->pages_count)
        free(queue->pages[--queue->pages_count]);
    free(queue->pages);
    queue->pages = NULL;
    queue->count = 0;
}

const char *timer_queue_fault(const struct timer_queue *queue)
{
    if (queue->count > queue->pages_count * PAGE_TIMERS)
        return "a queue has more timers than places";
    for (uint32_t place = 0; place < queue->count; place++) {
        const struct queued_timer *queued = queued_at(queue, place);
        if (queued->deadline_ns != queued->timer->deadline_ns)
            return "a timer is queued with another deadline than its own";
        if (queue->is_heap && place > 0 && fires_before(queued, queued_at(queue, parent_of(place))))
            return "a timer fires before its parent in the heap";
    }
    return NULL;
}
