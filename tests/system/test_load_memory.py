"""The commands that load a file need no more memory for a large one than for a small one."""

import json
import subprocess
import sys

import pytest
from processes.replica import replica

from leftfold import BlockingClient
from leftfold.tools.benchmarks.load.file_loads import APP
from leftfold.tools.benchmarks.load.statement_app import Customer

SMALL, LARGE = 8_000, 40_000
"""Rows. The small file fills every buffer, and the large one has 16 MB more."""
KEYS = [f"{number:x>250}" for number in range(SMALL + LARGE)]
TEXT = "x" * 250
GROWTH_MAX_KIB = 4 << 10
# A child's ru_maxrss is at least that of its parent.
PROGRAM = """
import re, sys
from leftfold.tools.cli import call
assert call(sys.argv[1:]) == 0
print(re.search(r"VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1])
"""


def table(column):
    return lambda keys: [f"key,{column}", *(f"{key},{TEXT}" for key in keys)]


def messages(keys):
    message = {"message": "Customer.enroll", "fields": {"branch": TEXT}}
    return [json.dumps(message | {"key": key}) for key in keys]


def objects(keys):
    return [json.dumps([{"key": key, "remark": TEXT} for key in keys])]


IMPORT_TABLE = "import", APP, "--command", "Customer.enroll"
SET = "set", "Customer", "--reason", "a trial", "--yes"
WAYS = {
    "import CSV": (table("branch"), IMPORT_TABLE),
    "import JSON Lines": (messages, ("import", APP, "--once")),
    "import --dry-run": (table("branch"), (*IMPORT_TABLE, "--dry-run")),
    "set CSV": (table("remark"), SET),
    "set JSON": (objects, SET),
}


@pytest.mark.later_cases_long
@pytest.mark.parametrize("way", WAYS)
def test_memory_does_not_grow_with_the_file(tmp_path, way):
    lines, command = WAYS[way]

    def peak_kib(keys, port):
        path = tmp_path / f"rows-{len(keys)}"
        path.write_text("\n".join(lines(keys)))
        options = "--from", path, "--connect", f"127.0.0.1:{port}"
        program = [sys.executable, "-c", PROGRAM, *command, *options]
        return int(subprocess.check_output(program, cwd=tmp_path).split()[-1])

    with replica(tmp_path / "replica", APP) as running:
        if command == SET:
            with BlockingClient("127.0.0.1", running.port) as client:
                client.ask_many((key, Customer.enroll("")) for key in KEYS)
        small_kib = peak_kib(KEYS[:SMALL], running.port)
        large_kib = peak_kib(KEYS[SMALL:], running.port)

    assert large_kib - small_kib < GROWTH_MAX_KIB
