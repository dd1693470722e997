"""Comparing two replays of a log: at two positions, or under two builds or Pythons.

comparison.py         two replays side by side, each in a worker process
worker.py             starts a worker process with the replica's hash seed and the given sources
fold_worker.py  check_worker.py  digest_worker.py      the programs that such processes run
state_difference.py   how two states of an actor differ
pair_lists.py         finds the dicts that JSON shows as lists, so that they are compared by key
change_counts.py      what an upgrade does to the stored actors, by class and field
release_changes.py    what a past release has done to them, from the state that is kept
field_alignment.py    leaves renamed fields and new defaults out of such comparisons
member_names.py       shows the members of enums by name in them
actor_digests.py      which actors two states may differ in
outcomes.py           what a replayed command has led to
agreement.py          passes over the entries and states in which two builds have the same bytes
answer_difference.py  which commands two builds answer differently
answer_groups.py      sums up those that differ in the same way
build_difference.py   what another build of the app would have answered, in logs without sources
upgrade_check.py      what new code would change, before it is rolled out
query_trial.py        the queries that it would make fail
release_trial.py      what follows its activation; trial_worker.py is the program for that
backfill_trial.py     runs its backfills on the copy
invariant_trial.py    which invariants it breaks
replay_check.py       whether this Python and its libraries reproduce what clients received
"""
