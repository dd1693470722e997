"""Converts the state for another build (version of the app). A *judge* decides whether that build
may take over (../judge_protocol.py), and the *switch* is the log entry at which it does.

Both judges use this package, and old logs replay through it: what it makes of a state changes only
with a rule in protocol/rules.py.

build_change.py      converts the state; build_change.c repeats its common case, and
                     tests/actors/releases/test_preparation.py compares the two
kept_types.py        which classes need not be encoded
new_zone_rules.py    reloads the actors with local datetimes when time zone rules change
preparation.py       converts the actors in slices before the switch
slice_sizes.py       how a preparation measures its work
leftovers.py         frees the former actors in slices after the switch
findings.py          what a conversion needs of a judge's checks
stored_messages.py   finds the messages in each part of the state
removed_fields.py    takes lost fields out of effects and wills, up to cluster version 10
former_timers.py     sets aside the timers that the new build cannot read
former_state.py      what a migration sees of the previous build
namesakes.py         matches enum members and NamedTuple fields by name, for migrations
rewritten_fields.py  which stored fields an upcaster has changed
lost_fields.py       which fields a class loses, at any depth
timer_successors.py  which timers a migration has set in place of those that it took
"""
