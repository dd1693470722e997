"""Reading the log and the snapshots of a replica, running or not, and replaying them to any position.

log_reader.py        the log of a directory: its range and its entries
log_tail.py          adds what a running replica has written since
committed.py         how much of that is committed, and whether the cluster has more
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
profiling.py         where the time of one position goes
later_work.py        the effects and timers that each position started or cancelled
batches.py           the steps and events of many entries in columns
cluster_log.py       which replica's log to read in the directory of a local cluster
older_files.py       the log and the snapshots that are kept beyond the journal
history_status.py    how far back that reaches, for `leftfold status`
kept_state.py        the state that is kept from before a release, by the release's name
searching/           the first command after which a condition holds
comparing/           two replays side by side: their states and their answers
"""
