"""SQL over a replica's directory: its actors, commands and events at any position of the log.

runner.py        `run_sql` and `export_sql`: start a worker, and enforce its limits; begin here
worker.py        the process that replays the log and runs one statement in DuckDB
statement.py     which tables and columns a statement needs
actor_tables.py  a table for each actor type, and one for each of its dicts
log_tables.py    the tables `commands` and `events`
columns.py       Python values as Arrow arrays
formats.py       a result as JSON, CSV or Parquet

Only the worker imports DuckDB and pyarrow, which are the extra `sql`.
"""

from .runner import Column, Result, SqlLimits, export_sql, run_sql

__all__ = ["Column", "Result", "SqlLimits", "export_sql", "run_sql"]
