"""The worker: a process of its own and a client of the replicas, which runs effects.

process.py          leases effects, calls their functions, and reports how they ended
slots.py            shares the concurrency between effect classes and hosts
webhook.py          the function of the effect that comes with leftfold
webhook_secrets.py  the keys that sign a webhook, by its receiver
"""
