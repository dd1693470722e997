"""What logic tells consensus about builds of the application, in BUILD slots: the one that this
replica was started with, and the active one.

*Logic* is the process that applies committed log entries to the actors. *Consensus* is the process
that runs Raft. A *build* is one version of the app's code. A *slot* is one message in a ring, the
shared-memory queue between two processes. A *cluster version* (`rules` in the code) fixes
leftfold's own replicated behavior. A build's *record* names it and holds its sources.
"""

import json
from collections.abc import Iterable
from itertools import accumulate

from attrs import asdict, evolve, field, frozen

from .slots import BUILD, HEADER_BYTES, pack_text

BUILD_OFFERED, BUILD_PART, BUILD_ACTIVE, BUILD_PREPARATION, BUILD_OUTDATED = range(5)
"""The tags of BUILD. BUILD_OFFERED carries the record of the build that this replica was started
with (actors/protocol/build_record.py), after any BUILD_PARTs of a long one. BUILD_ACTIVE names the
active build. If its cluster version is too old to serve, BUILD_OUTDATED comes first and carries its
record in the same way. For BUILD_PREPARATION, see preparation.py."""

TEXT_MAX = 1_000
"""Longer strings are truncated: an app's error can hold anything, and the ring is small."""
MORE_WARNINGS = "The replicas' output has the rest."


def pack_build(build: str | bytes, tag: int = BUILD_OFFERED) -> bytes:
    """Pack the slot in which logic tells consensus which build of the app it was started with."""
    return pack_text(BUILD, tag, build)


def pack_record(record: bytes, bytes_max: int, tag: int = BUILD_OFFERED) -> list[bytes]:
    """Split the record of a build into slots of at most `bytes_max` bytes."""
    size = bytes_max - HEADER_BYTES
    parts = [record[at : at + size] for at in range(0, len(record), size)] or [b""]
    return [*(pack_build(part, BUILD_PART) for part in parts[:-1]), pack_build(parts[-1], tag)]


def _ids(ids: Iterable[int]) -> tuple[int, ...]:
    return tuple(ids)


@frozen
class ActiveBuild:
    """Which build applies the entries now, and what became of others."""

    names: str = ""
    """All names of the build; empty if the log has named none."""
    rules: int = 0
    has_previous: bool = False
    """Whether the log has a build before it and its sources, so that a rollback is possible."""
    withdrawn: str = ""
    """The first name of the build that was rolled back, aborted or refused."""
    refused: str = ""
    """The first name of the build that failed to load the state."""
    refusal: str = field(default="", kw_only=True)
    """Why the refused build failed to load the state."""
    dropped: str = field(default="", kw_only=True)
    """The data that the active build dropped when it took over, with an operator's consent."""
    warnings: list[str] = field(factory=list[str], kw_only=True, hash=False)
    """What operators should know about the build's activation, if that has just happened."""
    objection: str = field(default="", kw_only=True)
    """Why the build that this replica offers should not replace the active one; empty if no reason
    is known."""
    no_way_back: str = ""
    """Why the previous build can no longer be imported here; empty if it can."""
    previous_rules: int = field(default=0, kw_only=True)
    """The cluster version after a rollback."""
    is_first: bool = False
    """Whether this is the first build that the log names, after entries whose build it does not
    keep. A snapshot must cover those entries before other code can start here."""
    has_sources: bool = False
    """Whether the log has the build's sources. If not, each replica applies the entries with its
    own code."""
    since: int = 0
    """The entry at which this build replaced other code. It is 0 if the build replaced none, or
    came with a snapshot."""
    frees: tuple[int, ...] = field(default=(), converter=_ids)
    """The ids of the build's commands that are marked `frees=True`, because they free memory."""
    frees_by_name: dict[str, int] = field(factory=dict[str, int], kw_only=True, hash=False)
    """The ids of those commands in `frees` that a request may identify by name, keyed by that
    name."""
    cache_id: int = 0
    """The id of the message that carries the cache's commands; 0 if it has no cache."""
    cache_reads: str = ""
    """The names of the cache's commands that only read, separated by spaces."""


def pack_active_build(build: ActiveBuild) -> bytes:
    """Pack the slot in which logic tells consensus which build is active. It is sent after each
    change."""
    short = evolve(
        build,
        refusal=_shortened(build.refusal, TEXT_MAX // 2),
        dropped=_shortened(build.dropped, TEXT_MAX // 2),
        warnings=_first_warnings(build.warnings),
        objection=_shortened(build.objection, TEXT_MAX // 2),
        no_way_back=_shortened(build.no_way_back, TEXT_MAX // 2 if build.objection else TEXT_MAX),
    )
    return pack_build(json.dumps(asdict(short)), BUILD_ACTIVE)


def _first_warnings(warnings: list[str]) -> list[str]:
    """Return as many warnings as fit into TEXT_MAX, and a note if anything is missing."""
    shown: list[str] = []
    for warning in warnings:
        start = _shortened(warning, TEXT_MAX // 2)
        shown.append(warning if start == warning else f"{start}...")
    while len(json.dumps(shown)) > TEXT_MAX:
        shown.pop()
    return shown if shown == warnings else [*shown, MORE_WARNINGS]


def _shortened(text: str, bytes_max: int) -> str:
    """Return as much of a text as fits into `bytes_max` bytes of JSON, where a character takes up
    to 12 bytes."""
    # The 2 is for the quotes that `dumps` adds.
    prefix_sizes = accumulate(len(json.dumps(character)) - 2 for character in text[:bytes_max])
    fitting_count = sum(1 for size in prefix_sizes if size <= bytes_max)
    return text[:fitting_count]


def unpack_active_build(slot: memoryview) -> ActiveBuild:
    """Read a BUILD slot with the tag BUILD_ACTIVE."""
    return ActiveBuild(**json.loads(bytes(slot[HEADER_BYTES:])))
