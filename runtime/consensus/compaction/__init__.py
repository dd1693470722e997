"""When snapshots are taken, and the log before them is deleted.

snapshot_schedule.py    when a snapshot is due
log_compaction.py       takes snapshots, compacts the log, and handles a full disk
forgetting_schedule.py  sweeps and snapshots by time, so that deleted data is gone within a period
"""
