"""The replicated state: all that a snapshot holds.

state.py             `State`: the actors, and everything below
sessions.py, .c      clients' sessions; each request is applied at most once
session_table.c      the table of sessions as a Python object
timers.py            messages that wait for their time
pending_effects.py   effects that have no result yet
streams.py           the holds of exporters, the positions of importers
receipts.py          replies by idempotency key
wills.py             commands that run when a user has left
retained_events.py, .c   the last events, for subscribers that come late
fifo.h               slots in one piece of memory, first in, first out
"""
