"""`leftfold log stat`: what fills a log, by message type, by actor type and by session.

Every byte of the journal's batches is counted once. The *body* of a command is what the application
encoded. Everything else is *overhead*: the command's header, its key, the padding to 8 bytes, the
headers of its entry and batch, and entries that hold no commands. Segment headers and preallocated
zeros are not counted.

The journal is a sequence of *batches* (its records), each with any number of log *entries*. An
entry of commands is a sequence of *slots*, each a command or the opening or closing of a session.
"""

import sys
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any

import msgspec
from attrs import define, field
from cyclopts import Parameter
from rich.console import Console
from rich.table import Table

from ...actors import App
from ...actors.machine.requests.system import inner_command
from ...actors.protocol.plain_text import json_for_terminals
from ...actors.protocol.slot_layout import COMMAND, EntryKind, SlotType
from ...actors.system_messages.system_requests import SYSTEM
from ...runtime.errors import OperatorError
from ...runtime.journal.records import RECORD_HEADER_BYTES
from ...runtime.protocol.slots import ENTRY_HEADER_BYTES, padded, slots_of
from ..history.cluster_log import choose_replica
from ..history.decoding import NAMES, NOT_DECODED, SESSION_KINDS, actor_name, decoders_of
from ..history.log_position import parse_position
from ..history.log_reader import BEGINNING, History, open_history
from ..terminal.console import stdout_console
from ..terminal.progress_bar import progress

ROWS_SHOWN = 20


def stat(
    directory: Path | None = None,
    /,
    *,
    from_: Annotated[str | None, Parameter(name="--from")] = None,
    to: str | None = None,
    app: str | None = None,
    raw: bool = False,
    json: bool = False,
) -> None:
    """Show what fills a replica's log: by message type, by actor type and by session.

    The replica may be running; nothing is written to its directory.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`.
        Default: the project's.
    from_
        The INDEX of the first entry to count. Default: the oldest retained entry.
    to
        The INDEX of the last entry to count. Default: the last.
    app
        The app that supplies the names of message and actor types, as module:attribute. Default:
        the last build recorded in the log.
    raw
        Show the types as numbers, which needs no app.
    json
        Print one JSON object, which lists all sessions, not just the largest.
    """
    directory = choose_replica(directory)
    history = open_history(directory, parse_position(from_)[0] if from_ else BEGINNING)
    first = parse_position(from_)[0] if from_ else history.first
    last = parse_position(to)[0] if to else history.last
    history.require_from(first if from_ else None, history.first)
    decoders = None if raw else decoders_of(history, app, last, last)
    last_app = None if decoders is None else decoders.at(last)
    ids = None if last_app is None else last_app.ids
    usage = count(history, max(first, history.first), min(last, history.last), ids)
    report = usage.report(last_app)
    if json:
        sys.stdout.buffer.write(json_for_terminals(msgspec.json.encode(report)) + b"\n")
        sys.stdout.buffer.flush()
    else:
        _print(report)
    if last_app is None and usage.messages and not raw:
        raise OperatorError(NOT_DECODED)


@define
class Share:
    """The number and size of the commands of one kind."""

    count: int = 0
    body_bytes: int = 0
    slot_bytes: int = 0
    """The size of the whole slots: header, key, body and padding."""

    def add(self, body_bytes: int, slot_bytes: int) -> None:
        """Count one more."""
        self.count += 1
        self.body_bytes += body_bytes
        self.slot_bytes += slot_bytes

    def merge(self, other: Share) -> None:
        """Add the counts of another share."""
        self.count += other.count
        self.body_bytes += other.body_bytes
        self.slot_bytes += other.slot_bytes

    def line(self, log_bytes: int) -> dict[str, Any]:
        """The counts as plain values; `share` is the fraction of the log's bytes."""
        return {
            "commands": self.count,
            "body_bytes": self.body_bytes,
            "overhead_bytes": self.slot_bytes - self.body_bytes,
            "share": round(self.slot_bytes / log_bytes, 6) if log_bytes else 0.0,
        }


def _shares() -> defaultdict[Any, Share]:
    return defaultdict(Share)


@define
class Usage:
    """The totals over a range of entries."""

    first: int
    last: int
    entries: dict[str, int] = field(factory=dict[str, int], init=False)
    """The number of entries, by kind."""
    messages: defaultdict[int, Share] = field(factory=_shares, init=False)
    """Commands, by message id."""
    sessions: defaultdict[bytes, Share] = field(factory=_shares, init=False)
    """The commands, by session id."""
    openings: defaultdict[str, Share] = field(factory=_shares, init=False)
    """Session opens and closes, which are not commands."""
    key_bytes: int = field(default=0, init=False)
    padding_bytes: int = field(default=0, init=False)
    other_bytes: int = field(default=0, init=False)
    """The bodies of entries that hold no commands."""
    batches: int = field(default=0, init=False)
    state_bytes: int = field(default=0, init=False)
    """Term, vote and commit records, and overwritten entries. Known only for a whole log."""

    @property
    def commands(self) -> Share:
        """All commands together."""
        total = Share()
        for share in self.messages.values():
            total.merge(share)
        return total

    def breakdown(self) -> dict[str, int]:
        """The bytes by purpose; every byte is counted once."""
        commands = self.commands
        return {
            "body": commands.body_bytes,
            "command_heads": commands.count * COMMAND.size,
            "keys": self.key_bytes,
            "padding": self.padding_bytes,
            "session_openings": sum(share.slot_bytes for share in self.openings.values()),
            "entry_heads": sum(self.entries.values()) * ENTRY_HEADER_BYTES,
            "other_entries": self.other_bytes,
            "batch_heads": self.batches * RECORD_HEADER_BYTES,
            "term_vote_commit": self.state_bytes,
        }

    def report(self, app: App | None) -> dict[str, Any]:
        """Everything as plain values, the largest first."""
        parts = self.breakdown()
        log_bytes, commands = sum(parts.values()), self.commands
        actors: defaultdict[str, Share] = defaultdict(Share)
        messages: list[dict[str, Any]] = []
        for message_id, share in _largest(self.messages):
            route = None if app is None else app.commands.get(message_id)
            message = f"message {message_id}" if route is None else route.message.__name__
            actor = "unknown" if route is None else actor_name(route.actor) or "(functions)"
            if message_id == SYSTEM:
                message, actor = "effects and streams", "leftfold"
            actors[actor].merge(share)
            messages.append({"message": message, "actor": actor} | share.line(log_bytes))
        per_command = {
            name: round(size / max(1, commands.count), 3) for name, size in parts.items()
        }
        return {
            "first": self.first,
            "last": self.last,
            "entries": self.entries,
            "batches": self.batches,
            "commands": commands.count,
            "bytes": log_bytes,
            "bytes_by_purpose": parts,
            "bytes_per_command": per_command,
            "bytes_per_command_over_the_body": round(
                (log_bytes - commands.body_bytes) / max(1, commands.count), 3
            ),
            "messages": messages,
            "actors": [{"actor": name} | share.line(log_bytes) for name, share in _largest(actors)],
            "sessions": [
                {"session": session.hex()} | share.line(log_bytes)
                for session, share in _largest(self.sessions)
            ],
        }


def _largest(shares: defaultdict[Any, Share]) -> list[tuple[Any, Share]]:
    return sorted(shares.items(), key=lambda item: (-item[1].slot_bytes, item[0]))


def count(history: History, first: int, last: int, ids: Mapping[str, int] | None = None) -> Usage:
    """Count the entries from `first` to `last`. `ids` has the ids that the log has assigned."""
    usage = Usage(first, last)
    entry_bytes = 0
    with progress("counting", max(0, last - first + 1), "entries") as advance:
        for entry, body in history.entries(first, last):
            kind = NAMES.get(EntryKind(entry.kind), "commands")
            usage.entries[kind] = usage.entries.get(kind, 0) + 1
            entry_bytes += ENTRY_HEADER_BYTES + padded(len(body))
            if entry.kind == EntryKind.COMMANDS:
                _count_commands(usage, body, ids or {})
            else:
                usage.other_bytes += padded(len(body))
            advance(entry.index - first)
    batches_bytes = 0
    for first_of_batch, last_of_batch, size in history.records():
        batches_bytes += size
        # Count the batches that overlap the range. One without entries has 0 as its first index.
        if (first_of_batch or last_of_batch) <= last and last_of_batch >= first:
            usage.batches += 1
    # If the whole log is counted, the batches' bytes beyond those of the entries are Raft's own
    # state, or entries that were overwritten.
    if (first, last) == (history.first, history.last):
        usage.batches = sum(1 for _ in history.records())
        usage.state_bytes = batches_bytes - entry_bytes
    return usage


def _count_commands(usage: Usage, body: memoryview, ids: Mapping[str, int]) -> None:
    for kind, tag, slot in slots_of(body):
        _, _, _, session, _, _, key_bytes, version = COMMAND.unpack_from(slot)
        size = len(slot)
        if kind != SlotType.COMMAND:
            usage.openings[SESSION_KINDS[SlotType(kind)]].add(0, padded(size))
            continue
        body_bytes = size - COMMAND.size - key_bytes
        # A command's tag is its message id. If a system request wraps a command of the app, count
        # it as that command.
        message_id = tag
        if tag == SYSTEM:
            request = bytes(slot[size - body_bytes :])
            if inner := inner_command(tag, version, request, ids):
                message_id = inner.message_id
        usage.messages[message_id].add(body_bytes, padded(size))
        usage.sessions[session].add(body_bytes, padded(size))
        usage.key_bytes += key_bytes
        usage.padding_bytes += padded(size) - size


def _print(report: dict[str, Any]) -> None:
    console = stdout_console(soft_wrap=True)
    entries: dict[str, int] = report["entries"]
    kinds = ", ".join(f"{number:,} {kind}" for kind, number in entries.items()) or "none"
    console.print(f"entries   {report['first']} to {report['last']}: {kinds}")
    console.print(f"bytes     {report['bytes']:,} in {report['batches']:,} batches")
    console.print(
        f"commands  {report['commands']:,}, each "
        f"{report['bytes_per_command']['body']:.1f} bytes of body and "
        f"{report['bytes_per_command_over_the_body']:.1f} bytes of overhead"
    )
    overhead = {name: size for name, size in report["bytes_per_command"].items() if name != "body"}
    shown = [f"{name.replace('_', ' ')} {size:.1f}" for name, size in overhead.items() if size]
    console.print(f"          overhead: {', '.join(shown) or 'none'}")
    for name in ("messages", "actors", "sessions"):
        _print_table(console, name, report[name])


def _print_table(console: Console, name: str, lines: list[dict[str, Any]]) -> None:
    if not lines:
        return
    table = Table(box=None, pad_edge=False, header_style="bold")
    # The columns of text, such as "message" and "actor", say what each row is about.
    labels = [label for label in lines[0] if isinstance(lines[0][label], str)]
    for label in labels:
        table.add_column(label, overflow="fold")
    for heading in ("commands", "body bytes", "overhead", "share"):
        table.add_column(heading, justify="right")
    for line in lines[:ROWS_SHOWN]:
        numbers = (line["commands"], line["body_bytes"], line["overhead_bytes"])
        table.add_row(
            *(line[label] for label in labels),
            *(f"{number:,}" for number in numbers),
            f"{100 * line['share']:.1f} %",
        )
    console.print()
    console.print(table)
    if len(lines) > ROWS_SHOWN:
        console.print(f"and {len(lines) - ROWS_SHOWN:,} more {name}; --json has them all.")
