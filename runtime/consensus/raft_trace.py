"""Writes each step of Raft's core (raft/observer.py) as a JSON line: a trace that can be checked
against a specification.

Each replica has one file, to which every start appends; the times are those of the machine's
monotonic clock. A line is complete before its step has any effect outside this process. So after
kill -9 the trace has everything that other processes can have seen. It is for tests and debugging:
consensus writes the file itself, and blocks while it does. This is the only file that consensus
ever opens.

    t_ns what id term vote role commit last durable [first] [voters outgoing learners] [message]

`what` is an `EventKind` of raft/observer.py, or `start`; a start also has `terms`, the (first
index, term) of each term in the log. A message has its type and fields; an entry in it is reduced
to its index, term, kind and the CRC-32 of its body, and a chunk to its length.
"""

import json
import os
import zlib
from pathlib import Path
from typing import Any

import attrs
from attrs import define

from ...raft import Entry, EventKind, Membership, Message, Observation
from ..errors import OperatorError
from ..protocol import slots
from ..replica.clock import Clock


@define
class RaftTrace:
    """An observer of Raft that writes each step to a file."""

    file: int
    clock: Clock

    @classmethod
    def open(cls, path: Path, clock: Clock) -> RaftTrace:
        """Open the file to append to it. Raises OperatorError if that fails."""
        try:
            return cls(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC), clock)
        except OSError as error:
            raise OperatorError(f"Cannot write the trace {path}: {error.strerror}.") from error

    def started(self, id: int, recovered: slots.Recovered, membership: Membership) -> None:
        """Write the start: the log on disk, and the members that it names."""
        fields: dict[str, Any] = {"id": id, "term": recovered.term, "vote": recovered.voted_for}
        fields |= {"commit": recovered.commit, "first": recovered.first, "last": recovered.last}
        terms = [(recovered.first - 1, recovered.origin_term), *recovered.boundaries]
        self._write({"what": "start", **fields, **_members(membership), "terms": terms})

    def observed(self, observation: Observation) -> None:
        """Write one step."""
        fields: dict[str, Any] = {
            "what": observation.what.value,
            "id": observation.id,
            "term": observation.term,
            "vote": observation.voted_for,
            "role": observation.role.value,
            "commit": observation.commit,
            "last": observation.last,
            "durable": observation.durable,
        }
        if observation.first:
            fields["first"] = observation.first
        if observation.what is EventKind.MEMBERSHIP:
            fields |= _members(observation.membership)
        if observation.message is not None:
            fields["message"] = _fields(observation.message)
        self._write(fields)

    def _write(self, fields: dict[str, Any]) -> None:
        line = json.dumps({"t_ns": self.clock.monotonic_ns(), **fields}, separators=(",", ":"))
        os.write(self.file, line.encode() + b"\n")


def _members(membership: Membership) -> dict[str, list[int]]:
    return {
        "voters": sorted(membership.voters),
        "outgoing": sorted(membership.outgoing),
        "learners": sorted(membership.learners),
    }


def _fields(message: Message) -> dict[str, Any]:
    fields: dict[str, Any] = {"type": type(message).__name__}
    for field in attrs.fields(type(message)):
        value: Any = getattr(message, field.name)
        if field.name == "entries":
            value = [_entry(entry) for entry in value]
        fields[field.name] = len(value) if isinstance(value, bytes) else value
    return fields


def _entry(entry: Entry) -> tuple[int, int, int, int]:
    return entry.index, entry.term, entry.kind, zlib.crc32(entry.body)
