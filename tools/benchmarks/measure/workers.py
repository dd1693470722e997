"""Runs one measurement in a process and a directory of its own."""

import json
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from ....runtime.errors import OperatorError


def measured_by(module: str, parent: Path | None, name: str, *numbers: int) -> Any:
    """Run a module with a measurement's name and numbers, and return the JSON that it prints."""
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        worker = subprocess.run(
            [sys.executable, "-P", "-m", module, name, *map(str, numbers)],
            cwd=directory,
            stdout=subprocess.PIPE,
            check=False,
        )
    if worker.returncode:
        raise OperatorError(f"The measurement `{name}` has failed.")
    return json.loads(worker.stdout)
