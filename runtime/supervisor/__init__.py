"""The supervisor starts the four processes of a replica, watches them, and restarts them.

supervisor.py     the supervisor itself, which `leftfold run` starts; begin here
child.py          one of the four processes, and the pipes that it writes to
reports.py        passes on what they report
status_record.py  writes and reads `replica.json`
progress_rate.py  the rate and the remaining time of a replay or a restore
forked_process.py starts the template, and makes its forks children of the supervisor
started_code.py   keeps the code that the replica was started with, for use after a crash
offered_build.py  loads that code within a process
template.py       imports what the four processes need, and forks them
child_main.py     the main function of each of the four processes
crash_counter.py  counts how often one command has crashed logic, and parks the replica
stalls.py         finds a command or a query that hangs
slow_log.py       logs what has held up a process
slow_requests.py  finds the slow requests that none of its other lines explains
watchdog.py       finds a process that hangs
audit_log.py      records who made each operator's request
sd_notify.py      readiness and the watchdog, for systemd

The four are the *gateway*, which owns the sockets; *consensus*, which runs Raft; the *journal*,
which writes the log to disk; and *logic*, which runs the app's actors. They are always started
together, and each such start is a *generation*.
"""
