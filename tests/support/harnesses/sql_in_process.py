"""Runs the SQL worker's function in the test's process, since starting a worker takes a second."""

import json
import os
import sys
import tempfile
from contextlib import contextmanager
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from imported_modules import imports_undone
from paths import APPS

from leftfold.runtime.replica.identity import load_identity
from leftfold.tools.sql import worker
from leftfold.tools.sql.runner import MIB, Job


class Answer(NamedTuple):
    output: bytes
    notes: list[str]

    @property
    def rows(self) -> list[tuple[Any, ...]]:
        """Of JSON output."""
        return [tuple(row.values()) for row in json.loads(self.output, parse_float=Decimal)]


@contextmanager
def _other_apps_hidden(directory: Path):
    """A build includes every loaded module of its folder, and other tests have loaded dozens."""
    own = load_identity(directory).app.partition(":")[0]
    with pytest.MonkeyPatch.context() as patch:
        for name in {file.stem for file in APPS.glob("*.py")} - {own}:
            patch.delitem(sys.modules, name, raising=False)
        yield


def answer_of(
    directory: Path, statement, *, at=None, since=None, format="json", **options
) -> Answer:
    with open(os.devnull, "wb") as reports, tempfile.TemporaryFile() as output:
        files = {"output": output.fileno(), "reports": reports.fileno()}
        job = Job(str(directory), statement, at, since, None, 256 * MIB, format, **files, **options)
        with _other_apps_hidden(directory), imports_undone():
            result = worker.execute(job)
        output.seek(0)
        return Answer(output.read(), result.notes)
