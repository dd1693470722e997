"""Converts the state for another build. Whether that build may take over is for a judge to say.

build_change.py      converts the state; build_change.c has the common case
kept_types.py        which classes need not be encoded
preparation.py       converts the actors in slices before the switch
findings.py          what a judge has found in them meanwhile
removed_fields.py    takes the fields that are gone out of effects and wills
former_state.py      what a migration sees of the previous build
lost_fields.py       which fields a class loses, at any depth
timer_successors.py  which timers a migration has set in place of those that it took
"""
