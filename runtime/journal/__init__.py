"""The journal process, which stores the log and the snapshots on disk. No other process touches
them.

The log is a series of files, called *segments*. A *batch* is what the journal writes with one sync,
and is stored as one *record*. The journal serves two other processes: *consensus*, which runs Raft,
and *logic*, which applies the log to the actors. Labels such as I4 refer to the invariants in
ARCHITECTURE.md.

process.py            the process: it reads its rings, writes batches and reports; start here
startup.py            builds the process from the files on disk
journal.py            the log as a directory of segment files, and its recovery at a start
batch_writer.[ch], .py  writes and syncs common-case batches in C
records.[ch], .py     the format on disk: segment headers, records, and the check of their checksums
segments.py           the segment files, which are allocated and filled before they are needed
direct_io.py          writes whole blocks with O_DIRECT
log_index.py          the positions of the entries on disk, and term, vote and commit
reader.py             reads entries from disk
dropped_batch.py      the record of a log's unreadable end, until the peers have decided it
vote_copy.py          a second copy of term and vote, which survives damage to the log's end
salvage.py            recovers term, vote and the intact part of a damaged log
snapshot_writer.py    the thread that stores the snapshot that logic's child streams
snapshot_receiver.py  stores a snapshot received from the leader
snapshot_sender.py    reads the snapshots that are sent to peers
snapshot_store.py     the directory of snapshots: which are valid, and which are kept
kept_states.py        keeps the state from before a release, and decides when it goes
kept_files.py         the directory of such a state
kept_history.py       decides how much of the older log is kept for the tools
history_files.py      the directory of that log
disk_space.py         decides when the disk is too full for commands
crc32.[ch]            the checksum of records
"""
