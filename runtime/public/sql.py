"""What a program that makes reports imports: `from leftfold.sql import run_sql`."""

from leftfold.runtime.errors import OperatorError
from leftfold.tools.sql import Column, Result, SqlLimits, export_sql, run_sql

__all__ = ["Column", "OperatorError", "Result", "SqlLimits", "export_sql", "run_sql"]
