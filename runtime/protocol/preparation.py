"""The messages by which a leader has the replicas prepare their state for a new build.

    links      Preparation    leader ⇄ each    a request, or its reply
    apply      BUILD          the cluster version of the new build; 0 abandons the preparation
    applied    BUILD          logic's reply: a `Progress`

The leader repeats its request until it proposes the build, so any of these may be lost. Replicas
before cluster version 8 close a connection that carries the message, and never get it.
"""

from enum import IntEnum
from struct import Struct

from attrs import frozen

from .build_slots import BUILD_PREPARATION, TEXT_MAX, pack_build
from .slots import HEADER_BYTES

_PROGRESS = Struct("<BB")


class Stage(IntEnum):
    """How far a replica is."""

    PREPARING = 0
    READY = 1
    """It has prepared all but the latest changes, or its state is too small to need that."""
    FAILED = 2
    """The new build cannot read the state as it is now."""
    NO_MEMORY = 3
    """It will convert the whole state at the switch."""
    STOPPED = 4
    """The new build's code hung or crashed while it converted the state."""


@frozen
class Progress:
    """A replica's reply."""

    stage: Stage = Stage.PREPARING
    percent: int = 0
    failure: str = ""


@frozen
class Preparation:
    """A request to prepare for the offered build, or the reply to one."""

    source: int
    target: int
    term: int
    rules: int
    """The cluster version that comes with the build; 0 in a reply."""
    stage: int = 0
    percent: int = 0


def pack_request(rules: int) -> bytes:
    """Consensus asks logic."""
    return pack_build(str(rules), BUILD_PREPARATION)


def unpack_request(slot: memoryview) -> int:
    """The cluster version in a request."""
    return int(bytes(slot[HEADER_BYTES:]))


def pack_progress(progress: Progress) -> bytes:
    """Logic replies."""
    failure = progress.failure.encode(errors="replace")[:TEXT_MAX]
    return pack_build(_PROGRESS.pack(progress.stage, progress.percent) + failure, BUILD_PREPARATION)


def unpack_progress(slot: memoryview) -> Progress:
    """Read logic's reply."""
    stage, percent = _PROGRESS.unpack_from(slot, HEADER_BYTES)
    failure = bytes(slot[HEADER_BYTES + _PROGRESS.size :]).decode(errors="ignore")
    return Progress(Stage(stage), percent, failure)
