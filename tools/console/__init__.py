"""`leftfold console`: a read-only page over a replica's directory.

    browser ── HTTP ──► server ── reads ──► the index (SQLite) ◄── writes ── indexer
                           └──── asks ───► checkpoints ◄──────── forks ─────┘

The indexer replays the log once and records every step (a command, timer or result) and every field that
it changed. What the index cannot hold, such as a trace or a large Table, is replayed on demand from
the nearest checkpoint.

server.py        HTTP on loopback; checks the secret, Host and Origin
secret.py        the secret in the console's link
queries.py       the page's queries, answered from the index and the checkpoints
replicas.py      which replica's log and metrics are shown
live.py          one replica's metrics, for the live tab
index_lag.py     whether the index is behind a running replica
index_files.py   the layout of the index, and the copy of the log's entries next to it
indexer.py       the process that replays the log and follows it
field_changes.py which fields each step has changed
jobs.py          a job as one row
index_writer.py  inserts the indexer's rows
checkpoints.py   forks of the indexer that keep the machine of an earlier position
time_travel.py   the requests that a checkpoint serves
tracing.py       the calls, lines and local values of one step
reproduction.py  one step as a pytest function
trial_run.py     runs that function, with the step's build and with the current code
values.py        state as rows of text
object_texts.py  the same for shared and undeclared objects, with their numbers
object_views.py  such objects around one step: their parts, who refers to them, and what changed
step_changes.py  finds those changes
last_write.py    the last step that changed a value among such objects
object_source.py such objects as the statements of a test
ordering.py      the order of a column in the grid of actors
page/            the page itself; it loads nothing from elsewhere
"""
