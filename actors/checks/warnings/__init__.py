"""Warns about code that may not do what its author expects. Nothing here changes the state or a
reply.

declaration_warnings.py  declared types that do not mean what they appear to
broken_guards.py         `allow` functions that raise
missed_runs.py           schedules that make up many runs at once
shared_counts.py         timers, actors and sessions beyond half of their limit
unanswered_effects.py    for tests: effects that are given up because time has passed
issuing.py               for tests: turns warnings into Python warnings
strict_mode.py           for tests: state that no snapshot would keep
strict_schedule.py       when a large actor gets the checks of strict mode
"""
