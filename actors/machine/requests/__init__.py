"""Requests that the machine answers itself, without running a handler of the application.

system.py         dispatches them, and handles holds and assigned ids
effects.py        leases and results, for workers
lease_grace.py    how long workers have to report after an outage
effect_offers.py  which effects a worker should lease next
effect_rows.py    effects as operators see them, one by one or counted by class
given_up_effects.py  lists, retries and discards the effects that were given up
restores.py       whether a restored cluster is a replacement or a copy
excerpts.py       one value of an actor, without the objects that it shares
event_classes.py  describes the classes that an exporter's code lacks
imports.py        stream positions and dead letters, for importers
origins.py        where each source was read, and what it held
web_requests.py   idempotency keys, presence and recent changes, for web servers
tracked_queries.py  runs a live query, and reports what it has read
pages.py          pages of an operator's lists
access_verdicts.py  whether a page's user may call an actor, or receive its events
web_rules.py        the rules of access, as web servers need them
parked_timers.py  lists, retries and discards timers and results that have failed
jobs.py           lists, starts, cancels and retries jobs
quarantined_actors.py  lists and releases quarantined actors
operator_commands.py  corrections, calls of internal commands, and calls that name their caller
terminal_queries.py   encodes what an operator has typed, and shows the replies
places.py         follows a path into an actor, for corrections and inspections
undeclared_paths.py  follows a path inside an undeclared value
row_queries.py    turns the rows of a file into corrections
cell_values.py    reads a cell of such a file
typed_keys.py     reads a key that an operator has typed
inspection.py     one actor as plain values, for people
"""
