"""Collects the steps and the events of many log entries in columns, for tools that read a whole
log.

A *step* is one call of a handler (steps.py). Making a Python object for each step would dominate
the time of such a tool. A *batch* has one list for each attribute instead, which C fills, and which
a tool converts with one call for the whole list.

A batch holds its messages undecoded, and they must be decoded by the build of the app that was
active at their entries. So the owner of a batch empties it before each entry that may change the
build: any entry that is not of RUN_KINDS.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import Any, NamedTuple, TypeVar

from attrs import define, field

from ...actors import App
from ...actors.protocol.slot_layout import EntryKind
from ...actors.schema.routes import ActorType, Route, decode_key
from ...runtime.protocol.slots import EntryHeader
lazy from .steps import Step

T = TypeVar("T")
RUN_KINDS = frozenset((int(EntryKind.COMMANDS), int(EntryKind.TIME)))
"""The entries that run handlers, and never change the build."""
BATCH_BYTES = 1 << 19
"""A batch is full once its entries and their outputs have this size. The memory of a larger one
would go back to the kernel after each batch, and fetching it again costs more than filling it."""
BATCH_OTHERS = 4_096
"""A batch is also full with this many `Other` steps. Timers take no room in their entry, so
BATCH_BYTES alone would not limit their number."""
VERSION_SHIFT = 16
"""The columns `kind` and `reply_kind` hold a message's id in this many low bits, and its version
above them."""


class Commands(NamedTuple):
    """Commands that came straight from clients, and succeeded. slot_columns.c fills the lists."""

    log_index: list[int]
    time_ns: list[int]
    ordinal: list[int]
    kind: list[int]
    key: list[bytes]
    body: list[bytes]
    reply_kind: list[int]
    reply: list[bytes]
    session: list[bytes]
    request: list[int]
    caller: list[str | None]


class Events(NamedTuple):
    """The events of a batch, including events that carry posts. slot_columns.c fills the lists."""

    log_index: list[int]
    time_ns: list[int]
    ordinal: list[int]
    number: list[int]
    actor_type: list[int]
    key: list[bytes]
    kind: list[int]
    body: list[bytes]
    audience: list[bytes]


def empty(columns: type[T]) -> T:
    """Return a `Commands` or an `Events` without rows."""
    return columns(*(list[Any]() for _ in columns.__annotations__))


class Other(NamedTuple):
    """A step that does not fit into `Commands`, such as a timer or a command that has failed."""

    after: int
    """How many of the batch's `commands` precede this step."""
    entry: EntryHeader
    step: Step


@define
class StepBatch:
    """Steps in log order; `Steps.collect` adds them."""

    commands: Commands = field(factory=lambda: empty(Commands))
    others: list[Other] = field(factory=list[Other])

    def __len__(self) -> int:
        return len(self.commands.kind) + len(self.others)

    def merged(self, of_commands: Iterable[Any], of_others: Iterable[Any]) -> list[Any]:
        """Merge the values for the commands and for the other steps into one column, in log
        order."""
        column = list[Any]()
        command_values = iter(of_commands)
        commands_taken = 0
        for other, value in zip(self.others, of_others, strict=True):
            if other.after > commands_taken:
                column += islice(command_values, other.after - commands_taken)
                commands_taken = other.after
            column.append(value)
        column += islice(command_values, len(self.commands.kind) - commands_taken)
        return column

    def by_route(self, app: App, read: Callable[[Route], T]) -> list[T]:
        """Return `read(route)` for each row of `commands`, where the route is that of the command's
        handler."""
        return by_value(self.commands.kind, lambda kind: read(app.commands[id_of(kind)]))

    def key_texts(self, app: App) -> list[str]:
        """Return the `Step.key_text` of each row of `commands`."""
        return by_group(
            self.commands.kind,
            self.commands.key,
            lambda kind, keys: key_texts(app.commands[id_of(kind)].actor, keys),
        )


def id_of(kind: int) -> int:
    """Return the message id within a value of the column `kind`."""
    return kind & ((1 << VERSION_SHIFT) - 1)


def key_texts(actor: ActorType, keys: Sequence[bytes]) -> Iterable[str]:
    """Return encoded keys of this actor type as text, with bytes in hexadecimal. The keys must be
    valid."""
    if actor.key in (str, bytes):
        return map(bytes.decode if actor.key is str else bytes.hex, keys)
    return by_value(keys, lambda key: str(decode_key(actor.key, key)))


def by_value(values: Sequence[Any], convert: Callable[[Any], T]) -> list[T]:
    """Convert each value, with only one call of `convert` for each distinct value."""
    converted = {value: convert(value) for value in set(values)}
    if len(converted) == 1:
        return [*converted.values()] * len(values)
    return list(map(converted.__getitem__, values))


def by_group(
    groups: Sequence[int], values: list[Any], convert: Callable[[int, list[Any]], Iterable[T]]
) -> list[T]:
    """Convert the values with one call of `convert` for each group, and keep their order.
    `groups[i]` is the group of `values[i]`."""
    if groups and groups.count(groups[0]) == len(groups):
        return list(convert(groups[0], values))
    members = defaultdict[int, list[Any]](list)
    # Append each value to the list of its group, without a loop in Python.
    deque(map(list[Any].append, map(members.__getitem__, groups), values), maxlen=0)
    converted = {group: iter(convert(group, of_group)) for group, of_group in members.items()}
    # Restore the order: for each position, take the next converted value of its group.
    return list(map(next, map(converted.__getitem__, groups)))
