"""What web servers and tools observe of the machine. None of it is replicated.

observers.py     the metrics, the failures and the tools that are attached to a machine
change_log.py    which actors recent entries have changed
creation_log.py  how many actors recent handlers have created, by caller
read_log.py      what the running live query has read
witness.py       tells tools about timers, results and commands inside system requests
handler_times.c  how often each handler ran, and how long
slot_columns.c, field_changes.c  what SQL and the console do for each message (recording.h)
"""
