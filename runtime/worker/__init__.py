"""The worker: a separate process that runs effects, as a client of the replicas.

process.py          leases effects, calls their functions, and reports how they ended
functions.py        finds the functions that are marked with @runs
leased_effects.py   reads an effect with this worker's classes, and refuses one that does not fit
missing_functions.py  warns of effects that wait, and that this worker cannot run
cancellations.py    tells running attempts that their effects were cancelled
slots.py            shares the concurrency between effect classes and hosts
lease_timer.py      cancels a coroutine when its lease expires, and notices a call that goes on
threads.py          the pool of threads for `def` functions
hung_calls.py       which calls have lost their slots, and when the worker must restart
places.py           the function and the line where a call waits
watchdog.py         ends the process if its event loop is blocked, or if it cannot exit
trials.py          when an effect that may kill workers runs alone
webhook.py          the function of the effect that comes with leftfold
webhook_secrets.py  the keys that sign a webhook, by its receiver
"""
