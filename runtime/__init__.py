"""One replica, and how to talk to it. Each process of a replica has a folder.

supervisor/  starts the four processes, watches them, starts them again
gateway/     process 1: sockets and connections
consensus/   process 2: Raft between the rings
journal/     process 3: the log and the snapshots on disk
logic/       process 4: the application's actors
client/      the asyncio client and the blocking one
public/      the package `leftfold` itself: what applications and clients import
web/         the web server, a process of its own and a client of the replicas
worker/      runs effects; a client too
streams/     the exporter and the importer; clients too
metrics/     what each process counts
replica/     what the processes share: limits, rings, identity, shared memory
protocol/    the bytes that they send each other, and that clients send

Begin with the `process.py` of a folder. The processes import nothing of each other: they know each
other by the slots in their rings. errors.py holds the errors for operators; redaction.py removes
passwords from messages; start_time.py makes imports quicker;
blocking_client.py and failures.py pass on names of client/, and clock.py of replica/.
"""
