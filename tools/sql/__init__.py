"""SQL over a replica's directory: its actors, commands and events at any position of the log.

runner.py        `run_sql` and `export_sql`: start a worker, and enforce its limits; begin here
worker.py        the process that replays the log and runs one statement in DuckDB
statement.py     which tables and columns a statement needs
actor_tables.py  a table for each actor type, and one for each of its dicts
actor_rows.py    the rows of those tables
object_tables.py a table for each class of stored objects, and one for each container in them
log_tables.py    the tables `commands` and `events`
timer_table.py   the table `timers`
message_json.py  their messages as JSON
names.py         names that DuckDB can tell apart
declared_types.py what a field's type means for its column
columns.py       Python values as Arrow arrays
numbers.py       the same for integers and Decimals, whose type depends on their size
rounding.py      where a statement would round a DECIMAL without asking for that
stored_places.py keeps the places of the Decimals that a statement only lists
stored_copies.py the same for those that it also joins, filters or sorts by
text_table.py    a result as a table for people
formats.py       a result as JSON or CSV
parquet.py       a result as Parquet
xlsx.py          a result as an Excel workbook
nested_types.py  converts the values inside a result's lists, maps and structs

Only the worker imports DuckDB, pyarrow and XlsxWriter, which are the extra `sql`.
"""

from .runner import Column, Result, SqlLimits, export_sql, run_sql

__all__ = ["Column", "Result", "SqlLimits", "export_sql", "run_sql"]
