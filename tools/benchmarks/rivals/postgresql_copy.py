"""PostgreSQL's COPY: the least that it costs to get rows into a table with a primary key.

The lines are prepared beforehand, so only the server's work is measured.
"""

import time
from collections.abc import Iterable
from importlib import import_module
from pathlib import Path

from attrs import frozen

from ..measure.cpu_time import tree_cpu_ns


@frozen
class CopyCost:
    """The cost of one COPY, with its commit."""

    cpu_s: float
    elapsed_s: float


def server_pid(url: str) -> int:
    """Return the pid of a local server's main process, which is the parent of all its others."""
    with import_module("psycopg").connect(url) as connection:
        status = Path(f"/proc/{connection.info.backend_pid}/status").read_text()
    return int(status.split("PPid:")[1].split()[0])


def copy_cost(url: str, columns: str, lines: Iterable[str]) -> CopyCost:
    """Load lines in COPY's text format into a new table with these columns, and drop it again."""
    content, server = "".join(f"{line}\n" for line in lines).encode(), server_pid(url)
    with import_module("psycopg").connect(url, autocommit=True) as connection:
        connection.execute(f"CREATE TABLE copied ({columns})")
        began_s, cpu_ns = time.perf_counter(), tree_cpu_ns(server)
        with connection.cursor().copy("COPY copied FROM STDIN") as copy:
            copy.write(content)
        cost = CopyCost((tree_cpu_ns(server) - cpu_ns) / 1e9, time.perf_counter() - began_s)
        connection.execute("DROP TABLE copied")
    return cost
