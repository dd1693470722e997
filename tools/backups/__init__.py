"""Backups, their series in a folder or in S3, and the parts of a restore.

manifest.py         what a backup holds, and how it is checked
targets.py          writes a backup to a directory, a tar file or stdout
encryption.py       encrypts a backup in the age format, and decrypts it
remembered_keys.py  a replica's public keys, for `leftfold backup`

histories.py        tells apart the logs of clusters with the same id
series.py           backup names, retention, and which backup a restore uses
stores.py           the folder or the bucket: list, put, get, remove
single_backup.py    makes a folder's single backup the first of a series
schedule.py         when a backup is due, and on which replica
sidecar.py          runs the schedule as a child of `leftfold run`

opening.py          opens a backup or a log, whatever its form
restore_target.py   the directory that a restore fills
restore_point.py    the entry that --to means, in the backup or a later log
restored_build.py   the app's build at the restored point
later_logs.py       the logs that go on after the restored point
forgotten_worker.py replays them
forgotten_effects.py  follows each effect through that replay
forgotten_lines.py  the lines that it writes
forgotten.py        the list of what a restore forgets, and its summary

One backup is written by tools/commands/backup.py, and read by tools/commands/restore.py.
"""
