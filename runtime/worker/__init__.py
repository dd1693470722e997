"""The worker: a separate process that runs effects, as a client of the replicas.

process.py          leases effects, calls their functions, and reports how they ended
attempts.py         the record of one attempt, and its phases
functions.py        finds the functions that are marked with @runs
leased_effects.py   reads an effect with this worker's classes, and refuses one that does not fit
missing_functions.py  warns of effects that wait, and that this worker cannot run
standing.py         what it may run for a restored cluster, and with which keys
cancellations.py    tells running attempts that their effects were cancelled
slots.py            shares the concurrency between effect classes and groups
lease_timer.py      cancels a coroutine when its lease expires, and notices a call that goes on
held_leases.py      renews leases, and hands them back when the grace period is over
results.py          sends results, and keeps their leases while they wait for timers
threads.py          the pool of threads for `def` functions
hung_calls.py       which calls have lost their slots, and when the worker must restart
places.py           the function and the line where a call waits
watchdog.py         ends the process if its event loop is blocked, or if it cannot exit in time
trials.py           runs an effect that may kill workers in a second process
webhook.py          the function of the effect that comes with leftfold
plain_http.py       its HTTP client
fast_http.py        the same, but faster, if aiohttp is installed
destinations.py     the addresses to which those may connect
transcripts.py      finds the status in a response that the clients refuse
webhook_secrets.py  the keys that sign a webhook, by its receiver

A worker is stateless: a pending effect is stored as a timer of its actor. The worker's requests have
message id 0, and the machine handles them itself (actors/machine/requests/system.py), so leases and
results are in the log.

An idle worker sends a long poll (runtime/logic/long_polls.py), and repeats it when the roster names
another leader. The answer is only a hint, since a lease goes through the log.
"""
