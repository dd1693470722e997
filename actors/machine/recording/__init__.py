"""What web servers and tools observe of the machine. None of it is replicated.

observers.py     the metrics, the failures and the tools that are attached to a machine
change_log.py    which actors recent entries have changed
creation_log.py  how many actors recent commands have created, by caller, and which they have deleted
read_log.py      what the running live query has read
witness.py       tells tools about timers, results and commands inside system requests
stopwatch.[ch]   divides the thread's time among methods and other activities, and keeps the slow ones
activities.py    those activities, and the stopwatch's records
handler_times.c  counts the calls of each handler, and times the nested ones
written_objects.c  which objects the commits have written to, for the console and the mirror
slot_columns.c, field_changes.c  what SQL and the console do for each message (recording.h)
"""
