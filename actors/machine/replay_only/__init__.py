"""The frozen behavior of earlier cluster versions, for the entries that older releases wrote.

No leader serves under these versions (runtime/consensus/version_floor.py). A difference of only a few
lines is a branch on a rule instead, next to today's behavior. The verdicts on builds are in releases/frozen/.

listed_timers.py     fires the timers of an entry of versions 1 to 14
former_shortcuts.py  lookups of versions 7 to 9, for a field with a name like `x__gt`
former_heapq.c       heapq for a stored list up to version 17, which logged each swap

The rest is the executor for versions 1 to 5, which have no rollback. Its messages are replicated
state: do not reword them.

quarantining.py   runs a command, and quarantines its actors if it fails
context.py        the context of its handlers, without what came later
shared_limits.py  undoes a command that finds no room for a timer or a hold
nested_values.py  samples the values in lists, dicts and nested objects; with nested_values.c
"""
