"""The parts of `Folded`, which runs an app inside one process for tests. ../testing.py defines the
class.

errors.py    the exceptions that it raises
events.py    the events that it collects
rehearsal.py tries a release on a copy, forward and back
replay.py    `check_replay`: the log again, with restarts
requests.py  its sessions, and the slots of its commands and queries
"""
