"""The replicated state: everything that a snapshot holds.

state.py             `State`: the actors, and everything below
sessions.py, .c      clients' sessions; each request is applied at most once
session_table.c      the table of sessions as a Python object
timers.py            messages scheduled for later
timer_causes.py      what identifies a timer in the keys of its effects
dead_letter_queue.py dropped timers and results, and given-up effects
ticks.py             which timers recur so often that requests do not wait for them
timer_table.c        finds timers by id, actor and deadline
timer_ids.c          converts their ids
timer_queue.c        keeps them in the order of their deadlines
timer_outlook.c      foresees a backlog of them
timer_search.c       finds the due timers of some methods
effect_timers.c      tells which timers of effects end a lease or a backoff
timer_records.c      reads them from a snapshot
pending_effects.py   effects that have no result yet
effect_groups.py     names the effects that take turns, or pause together
effect_turns.py      the order in which they take turns
effect_index.py      finds effects, and queues those that are ready
effect_throttles.py  the rates and pauses of effects
creations.py         when the actors that can post were created
jobs.py              commands for many actors, and who has yet to get them
streams.py           exporters' retention holds and importers' positions
receipts.py          replies by idempotency key
forgetting.py        the period after which deleted data is gone, and how far that has got
wills.py             commands that run when a user has left
restores.py              whether a restored cluster replaces its original, or is a copy
returned_posts.py        which posts have come back, so that a restore repeats none
retained_events.py, .c   the last events, for subscribers that come late
unguarded_events.py  who gets those from before their class had `allow=`
first_events.py      which of those that store no callers belong to the actors that exist now
fifo.h               a FIFO queue of slots in one buffer
"""
