"""Finds bugs in an App by running random histories on the production machine, in memory.

scenario.py    `Scenario`: a `Folded` that checks invariants, restarts and upgrades
idle_schedules.py  skips the runs of a poll in a long pause
steps.py       the steps of a history: how each runs, and how it reads in a test
run.py         one history as it is taken, and the ids that its steps produce
fixtures.py    the steps that a prepared `Folded` has taken
renaming.py    an earlier step, with the ids of another history
caching.py     the lookups of invariants, while their results still hold
app_code.py    the lines of the App that have run, and the constants and comparisons of its handlers
written_times.py  the durations and dates that handlers write out, as in `timedelta(days=30)`
survey.py      what each actor holds, and what kind of state it is in
prospects.py   which steps lead toward rare states
landmarks.py   the shortest way to everything that has been reached
shortening.py  removes unneeded steps from the way to newly reached code
guidance.py    which step is promising, and which command has yet to succeed
values.py      values of any type, from Hypothesis strategies for the App's schema
edges.py       the extreme values of each type
arguments.py   the next command, with its key, its arguments and its caller
pauses.py      how long time passes
walk.py        the new steps of a history
beginnings.py  the first steps of a history, which follow, vary or combine known ways
logins.py      a caller who may send a command that has always been refused
repetitions.py known ways, with a step or an item twice
openings.py    the steps that have succeeded while timers were pending
lateness.py    histories that repeat an opening after an outage, so that its timers are late
generation.py  random histories
shortfalls.py  what has cut a search short
shrinking.py   the shortest and simplest history that still fails
remedies.py    what usually cures a failure that needs an outage
source.py      values as Python source
saved_actors.py an actor as a block of text, if it is too large for that

A *history* is a sequence of steps, such as commands, pauses and restarts. A *landmark* is something
that a history has reached, such as a line of the App. The *way* to a landmark is that history,
without the steps that the landmark does not depend on. As in a coverage-guided fuzzer, most
histories begin with a known way, and continue from there at random.

Everything here is deterministic. `simulate` itself, which starts processes and writes files, is in
tools/simulation/.
"""
