/* A queue of timers: either a heap by (deadline, id), or a list in no order.
 *
 * It grows and shrinks by a page at a time, so it never copies its content. Each timer knows its *place*, its index in
 * the queue, so it can be removed without a search. The queue does not own its timers; timer_table.h does.
 */
#pragma once
#include <stdint.h>

/* A page has 16 KiB: little for an app with one timer, and a million timers need only a thousand pages. */
enum { PAGE_TIMERS = 1024 };
/* Four children take the space of one cache line, and make the heap half as deep as a binary one. */
enum { TIMER_CHILDREN = 4 };

struct queued_timer {
    uint64_t deadline_ns; /* a copy, so that most comparisons need not read the timer */
    struct timer *timer;
};

struct timer_queue {
    struct queued_timer **pages;
    uint32_t count, pages_count;
    int is_heap;
};

static inline struct queued_timer *queued_at(const struct timer_queue *queue, uint32_t place)
{
    return &queue->pages[place / PAGE_TIMERS][place % PAGE_TIMERS];
}

/* The top of a heap, or NULL. */
static inline struct timer *first_queued(const struct timer_queue *queue) { return queue->count ? queued_at(queue, 0)->timer : NULL; }

/* Whether `left` comes first in the order of (deadline, id). */
int fires_before(const struct queued_timer *left, const struct queued_timer *right);
/* Make room for one more timer. Returns 0, with an exception set, if there is no memory. */
int reserve_timer_place(struct timer_queue *queue);
/* Add a timer, for which a place was reserved. */
void enqueue_timer(struct timer_queue *queue, struct timer *timer);
void dequeue_timer(struct timer_queue *queue, const struct timer *timer);
void clear_timer_queue(struct timer_queue *queue);
/* Describe an invariant of the queue that does not hold, or return NULL. */
const char *timer_queue_fault(const struct timer_queue *queue);
