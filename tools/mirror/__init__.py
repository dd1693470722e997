"""`leftfold mirror`: keeps PostgreSQL tables equal to the state, from beside a replica.

It replays the replica's log on a copy of the state, and has one operation: make the rows of some
actors equal to that state, and store its position, in one transaction. After a start, a release or
any doubt, "some" is "all". So nothing is ever resumed or repaired, and no table is replaced.

process.py      the loop: catch up, write or stand by, report; begin here
follower.py     the state at a committed position, checked against the replica's
freshness.py    up to which moment that state is known to be complete
selection.py    the classes and fields that the user has named, across renames
layout.py       the tables and columns of a build
column_types.py the type of each column, and its values as text for COPY
rows.py         the rows of some actors
object_layouts.py the tables of stored objects, and what `omit` hides among them
object_copy.py  follows those objects, at a cost that depends on what has changed
object_rows.py  their rows, and the types of their columns
statements.py   the SQL that stores them
constraints.py  the foreign keys, unique indexes and policies that this SQL must allow for
writer.py       one batch: whose tables these are, their position, and their rows
alterations.py  changes the stored tables into those of a build
dependents.py   what users have built on a column, and whether that needs its values
views.py        creates views again around a change of type
table_locks.py  takes a batch's locks first, and spares the readers
remedies.py     the cause and the remedy of each error of PostgreSQL's
backoff.py      when to try a failed batch again
claim.py        which of several mirrors writes
session.py      the connection, directly or through a pooler
release_check.py what a release would do to the tables, for `leftfold upgrade --check`
target.py       where the tables are

psycopg is the extra `postgresql`, and release_check.py works without it. The record behind
`leftfold status` and the metrics is in tools/replicas/mirror_record.py.
"""
