"""Finds bugs in an App by running random histories on the production machine, in memory.

scenario.py    `Scenario`: a `Folded` that checks invariants, restarts and upgrades
steps.py       the steps of a history: how each runs, and how it reads in a test
run.py         one history as it is taken, and the ids that its steps produce
app_code.py    the lines of the App that have run, and the constants of its handlers
guidance.py    steers histories toward code that they have not reached
edges.py       the extreme values of each type
generation.py  random histories; messages come from Hypothesis strategies for the App's schema
shrinking.py   the shortest and simplest history that still fails
source.py      values as Python source

Everything here is deterministic. `simulate` itself, which starts processes and writes files, is in
tools/simulation/.
"""
