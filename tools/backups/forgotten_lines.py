"""The JSON lines that forgotten_worker.py writes, most of which are also lines of the final list.

A restore returns the cluster to an earlier point, and the entries after that point are the *lost
log*. Some of those entries had consequences outside the cluster, which the restored state knows
nothing about. The list tells an operator of them. forgotten.py assembles it, and
docs/operations/restoring.md describes its lines. A line's `kind` is its tag.
"""

from typing import Any, Literal, TypedDict

import msgspec
from msgspec import Struct

Fate = Literal["runs_again", "gives_up", "same_key", "new_key"]
"""What the restored cluster does with an effect. FATES in forgotten.py explains each value."""
Outcome = Literal["completed", "abandoned", "removed", "unknown"]
"""What became of an effect in the lost log: it got a result, was given up, disappeared without a
result, or none of these as far as that log shows."""


class Line(Struct, tag_field="kind", kw_only=True):
    """The base of all lines."""


class Subject(TypedDict):
    """The fields of a `MessageLine`, to pass on as keyword arguments."""

    actor: str | None
    key: Any
    message: str
    fields: Any
    position: str
    time_ns: int


class MessageLine(Line, kw_only=True):
    """A message of an actor, and a position in the lost log."""

    actor: str | None
    key: Any
    message: str
    fields: Any
    position: str
    time_ns: int


class Cause(Struct, kw_only=True):
    """The command, timer or result whose handler has started an effect."""

    via: str
    actor: str | None
    key: Any
    message: str
    fields: Any


class Effect(MessageLine, tag="effect", kw_only=True):
    """An effect, and what became of it in the lost log. `fate` is what the restored cluster will do
    with it. The worker leaves that field to forgotten.py, which knows the restored point.
    """

    effect_key: str
    fate: Fate | None = None
    outcome: Outcome = "unknown"
    result: Any = None
    command: Cause | None = None
    caller: str | None = None


class PostSent(MessageLine, tag="post_sent", kw_only=True):
    """A post, which is a command for an actor in another cluster."""

    post: str | None
    cluster: str
    to: Any


class PostReceived(MessageLine, tag="post_received", kw_only=True):
    """A post from another cluster."""

    post: str | None
    cluster: str
    outcome: Literal["applied", "returned", "failed"]
    reason: str | None


class ReturnReceived(PostReceived, tag="return_received", kw_only=True):
    """A post that has come back."""


class StreamMoved(Line, kw_only=True):
    """A stream's position before and after."""

    name: str
    start: str | None = msgspec.field(name="from")
    end: str = msgspec.field(name="to")


class Exported(StreamMoved, tag="export", kw_only=True):
    """An exporter has written events."""


class Imported(StreamMoved, tag="import", kw_only=True):
    """An importer has consumed messages."""


class Release(Line, tag="release", kw_only=True):
    """Another build of the app has become active, by an upgrade or a rollback."""

    build: str
    previous: str
    migrations: list[str]
    index: int
    time_ns: int


# Only between the worker and forgotten.py


class RetryPeriod(Struct, kw_only=True):
    """The retry period of an effect which was pending before the replay's first entry."""

    started_ns: int
    give_up_ns: int


class EffectEvent(Line, tag="effect_event", kw_only=True):
    """An effect has started, has changed without ending, as by a lease, or has ended."""

    stage: Literal["start", "change", "end"]
    effect: Effect
    period: RetryPeriod | None = None


class EntryDone(Line, tag="entry", kw_only=True):
    """The last line of an entry."""

    index: int
    time_ns: int
    commands: int


class ReplayWarning(Line, tag="warning", kw_only=True):
    """The replay may not be what really happened."""

    text: str


WorkerLine = (
    EffectEvent
    | PostSent
    | PostReceived
    | ReturnReceived
    | Exported
    | Imported
    | Release
    | EntryDone
    | ReplayWarning
)
_decoder = msgspec.json.Decoder[WorkerLine](WorkerLine)


def decode_line(text: bytes) -> WorkerLine:
    """Decode one line of the worker."""
    return _decoder.decode(text)


def encode_line(line: object) -> bytes:
    """Encode a line, with its newline."""
    return msgspec.json.encode(line) + b"\n"
