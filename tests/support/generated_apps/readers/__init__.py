"""Everything that shows values, compared with the model once a history has run.

registry.py     the table of readers, and what several of them need
clients.py      `Folded` and the two Python clients
history.py      the commands that read a log: log, state, trace, replay, diff, upgrade --check
sql.py          `leftfold sql`, in each format
mirror.py       `leftfold mirror`
objects.py      the tables of objects, for both of those
console.py      the console's API
operations.py   status, parked, effects, dead-letters, schema
memory.py       `frees=True` and `--forget-after`
fast_paths.py   replays with and without the machine's shortcuts
corrections.py  `leftfold set`
exports.py      each sink of `leftfold export`
web.py          HTTP, server-sent events, the JavaScript client and its TypeScript types
"""

from . import (
    clients,
    console,
    corrections,
    exports,
    fast_paths,
    history,
    memory,
    mirror,
    operations,
    sql,
    web,
)
from .registry import READERS

__all__ = [
    "READERS",
    "clients",
    "console",
    "corrections",
    "exports",
    "fast_paths",
    "history",
    "memory",
    "mirror",
    "operations",
    "sql",
    "web",
]
