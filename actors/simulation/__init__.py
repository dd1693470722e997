"""Finds bugs in an App by running random histories on the production machine, in memory.

scenario.py    `Scenario`: a `Folded` that checks invariants, restarts and upgrades
steps.py       the steps of a history: how each runs, and how it reads in a test
run.py         one history as it is taken, and the ids that its steps produce
caching.py     the lookups of invariants, while their results still hold
app_code.py    the lines of the App that have run, and the constants and comparisons of its handlers
survey.py      what each actor holds, and what kind of state it is in
prospects.py   which steps lead toward rare states
guidance.py    which step is promising, and from where a history continues
values.py      values of any type, from Hypothesis strategies for the App's schema
edges.py       the extreme values of each type
arguments.py   the next command, with its key, its arguments and its caller
generation.py  random histories
shrinking.py   the shortest and simplest history that still fails
source.py      values as Python source

Everything here is deterministic. `simulate` itself, which starts processes and writes files, is in
tools/simulation/.
"""
