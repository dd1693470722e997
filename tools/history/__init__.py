"""Reading the log and the snapshots of a replica, running or not, and replaying them to any position.

log_reader.py        the log of a directory: its range and its entries
open_files.py        files kept open, so that a running replica cannot remove them meanwhile
start_point.py       the nearest snapshot from which a replay can begin
fold.py              the machine at a position of the log
checked_replay.py    whether its results are those that clients received
builds.py            the code that replays it: the builds of the app that the log names
refused_builds.py    which of those builds never became active
log_position.py      INDEX and INDEX.ORDINAL as people write them
moment.py            an index or a time, as `--from` and `--to` take it
decoding.py          commands as plain values        outputs.py   replies and events as plain values
steps.py             what each position of an entry ran, however it arrived, and how that ended
later_work.py        the effects and timers that each position started or cancelled
batches.py           the steps and events of many entries in columns
cluster_log.py       which replica's log to read in the directory of a local cluster
kept_state.py        the state that is kept from before a release, by the release's name
condition.py         the expression of `replay --until`
value_names.py       the types that it can name
search.py            the first command after which it holds
narrowing.py         checks a costly condition at intervals, and narrows down where it became true
comparison.py        two replays side by side, each in a worker process
worker.py            starts a worker process with the replica's hash seed and the given sources
fold_worker.py  check_worker.py  digest_worker.py      the programs that such processes run
state_difference.py  how two states of an actor differ
change_counts.py     what an upgrade does to the stored actors, by class and field
release_changes.py   what a past release has done to them, from the state that is kept
field_alignment.py   leaves renamed fields and new defaults out of such comparisons
actor_digests.py      which actors two states may differ in
answer_difference.py  which commands two builds answer differently
answer_groups.py     sums up those that differ in the same way
build_difference.py  what another build of the app would have answered, in logs without sources
upgrade_check.py     what new code would change, before it is rolled out
replay_check.py      whether this Python and its libraries reproduce what clients received
"""
