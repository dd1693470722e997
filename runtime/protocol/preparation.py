"""The messages by which a leader has the replicas prepare their state for a new build.

A *build* is one version of the app's code. *Logic* is the process that applies committed log
entries to the actors. To *prepare* is to convert a copy of the state for the new build in the
background (runtime/consensus/preparations.py). The first column says what carries a message: the
connections between replicas, or a ring (a queue in shared memory) to or from logic.

    links      PreparationMessage    leader ⇄ each    a request, or its reply
    apply      BUILD                 the new build's cluster version (0 abandons it), and a `Goal`
    applied    BUILD                 logic's reply: a `Progress`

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
    """How far a replica has come in preparing its state."""

    PREPARING = 0
    READY = 1
    """The replica has prepared all but the latest changes, or its state is too small to need
    that."""
    FAILED = 2
    """The new build cannot read the state as it is now."""
    NO_MEMORY = 3
    """The replica lacks memory for a copy, and will convert the whole state at the switch."""
    STOPPED = 4
    """The new build's code hung or crashed while it converted the state."""


class Goal(IntEnum):
    """What the state is prepared for."""

    ROLLOUT = 0
    """The offered build, which the leader activates by itself."""
    NOW = 1
    """The offered build, at an operator's request."""
    BACK = 2
    """The previous build, at an operator's request. It has its own cluster version."""


@frozen
class Progress:
    """A replica's reply."""

    stage: Stage = Stage.PREPARING
    percent: int = 0
    failure: str = ""
    forecast: str = ""
    """Why the switch would be refused without an operator's consent. Only one reply has it."""


@frozen
class PreparationMessage:
    """A request to prepare for a build, or the reply to one."""

    source: int
    target: int
    term: int
    rules: int
    """The cluster version that comes with the build; 0 in a reply."""
    stage: int = 0
    percent: int = 0
    goal: int = Goal.ROLLOUT


def pack_request(rules: int, goal: Goal = Goal.ROLLOUT) -> bytes:
    """Pack the request that consensus sends to logic."""
    return pack_build(f"{rules} {goal:d}", BUILD_PREPARATION)


def unpack_request(slot: memoryview) -> tuple[int, Goal]:
    """Return the cluster version and the goal in a request."""
    rules, goal = map(int, bytes(slot[HEADER_BYTES:]).split())
    return rules, Goal(goal)


def pack_progress(progress: Progress) -> bytes:
    """Pack logic's reply to a request."""
    failure = progress.failure.encode(errors="replace")[:TEXT_MAX]
    forecast = progress.forecast.encode(errors="replace")
    # Drop a forecast that is too long, since an operator must not consent to a loss whose
    # description was cut off.
    if len(forecast) > TEXT_MAX:
        forecast = b""
    head = _PROGRESS.pack(progress.stage, progress.percent)
    return pack_build(head + (failure or forecast), BUILD_PREPARATION)


def unpack_progress(slot: memoryview) -> Progress:
    """Read logic's reply."""
    stage, percent = _PROGRESS.unpack_from(slot, HEADER_BYTES)
    text = bytes(slot[HEADER_BYTES + _PROGRESS.size :]).decode(errors="ignore")
    # The slot has one text: the forecast while the replica prepares, and otherwise the failure.
    if stage == Stage.PREPARING:
        return Progress(Stage.PREPARING, percent, forecast=text)
    return Progress(Stage(stage), percent, text)
