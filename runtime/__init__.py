"""One replica, and how to talk to it. Each process of a replica has a folder.

supervisor/  starts the four processes, monitors them, and restarts them
gateway/     process 1: sockets and connections
consensus/   process 2: Raft between the rings
journal/     process 3: the log and the snapshots on disk
logic/       process 4: the application's actors
client/      the asyncio client and the blocking one
public/      the package `leftfold` itself: what applications and clients import
web/         the web server, a process of its own and a client of the replicas
fix/         the FIX acceptor; a client too
worker/      runs effects; a client too
streams/     the exporter and the importer; clients too
builds/      loads the application, and its earlier versions from the log
trackers/    fits an app's error trackers and collectors to replicated handlers
metrics/     what each process counts
replica/     what the processes share: limits, rings, identity, shared memory
protocol/    the bytes that they send each other, and that clients send

Start with a folder's `process.py`. The processes do not import each other: they communicate only
through the slots in their rings. errors.py holds the errors for operators; redaction.py removes
passwords from messages; start_time.py speeds up imports; error_log.py passes an app's exceptions
to its error tracker; missing_packages.py says how to install an optional package.
"""
