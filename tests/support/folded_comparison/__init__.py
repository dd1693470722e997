"""Checks that `Folded` tells the truth about time.

A seed writes an app with timers, schedules, jobs and effects, and runs it on a simulated cluster under
faults. A `Folded` then gets the same requests at the same log times, through its public methods. Both
must reach the same state.

apps.py       writes the app
running.py    runs it on the cluster, with clients, a worker and faults
requests.py   reads the requests and the outages from the cluster's log
comparing.py  gives them to a `Folded`, and compares the states
"""
