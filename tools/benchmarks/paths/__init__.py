"""The groups of paths that breadth.py measures. Each has a `measure`, which yields rows.

tools.py          the commands that read, copy and check a replica's data, and `leftfold dev`
releases.py       those that read the log, after many releases
subscriptions.py  thousands of subscriptions by key
testing.py        `Folded` and `simulate`

apps.py           the two apps on which tools.py and testing.py run
release_log.py    writes the log of many releases
console_start.py  times the console
costs.py          times a command
"""
