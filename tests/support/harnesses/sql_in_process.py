"""Runs the SQL worker's function in the test's process, since starting a worker takes a second."""

import json
import os
import tempfile
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple

from imported_modules import imports_undone

from leftfold.tools.sql import worker
from leftfold.tools.sql.runner import MIB, Job


class Answer(NamedTuple):
    output: bytes
    notes: list[str]

    @property
    def rows(self) -> list[tuple[Any, ...]]:
        """Of JSON output."""
        return [tuple(row.values()) for row in json.loads(self.output, parse_float=Decimal)]


def answer_of(directory: Path, statement, *, at=None, since=None, format="json") -> Answer:
    with open(os.devnull, "wb") as reports, tempfile.TemporaryFile() as output:
        files = {"output": output.fileno(), "reports": reports.fileno()}
        job = Job(str(directory), statement, at, since, None, 256 * MIB, format, **files)
        with imports_undone():
            result = worker.execute(job)
        output.seek(0)
        return Answer(output.read(), result.notes)
