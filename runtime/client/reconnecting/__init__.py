"""When a client leaves a replica, where it goes next, and what it sends again.

failover.py         what to do after a rejection or a disconnect; no I/O
reconnect.py        which address to try next, and after what pause
liveness.py         whether the replica still responds
lookout.py          asks the other replicas whether to leave it; no I/O
asyncio_lookout.py  the connections that it chooses, and its timer, under asyncio
outage_log.py       warns a subscriber that no replica serves it
"""
