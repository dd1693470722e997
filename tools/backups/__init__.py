"""A series of backups in a folder or in S3.

series.py     backup names, retention, and which backup a restore uses
stores.py     the folder or the bucket: list, put, get, remove
encryption.py encrypts a backup in the age format, and decrypts it
schedule.py   when a backup is due, and on which replica
remembered_keys.py  a replica's public keys, for `leftfold backup`
restore_target.py   the directory that a restore fills
sidecar.py    runs the schedule as a child of `leftfold run`

One backup is written by tools/commands/backup.py, and read by tools/commands/restore.py.
"""
