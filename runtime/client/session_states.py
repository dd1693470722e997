"""The states of a client's session, and all transitions between them.

    a new session       NEW → OPEN
    a resumed one       FINDING → REOPENING → RESUMING → OPEN       session_resume.py
    after a silence     OPEN → QUIET → PROBING → OPEN               session_renewal.py
    after its expiry    … → UNOPENED → OPENING → OPEN               the same

Once OPEN has been answered for an id, no transition leads to sending it again: the cluster would
recreate an expired session empty, and run its resent commands twice (I9).

session.py acts on the states. A page has three of them (runtime/web/script/leftfold-session.js).
"""

from enum import Enum, auto


class State(Enum):
    """What the client knows of its session."""

    NEW = auto()
    """The first OPEN has no answer yet."""
    FINDING = auto()
    """A probe asks whether an earlier process's session still exists."""
    REOPENING = auto()
    """The earlier process's session exists, and OPEN asks for its last request."""
    RESUMING = auto()
    """The earlier process's replies are being fetched, and its numbers fenced."""
    OPEN = auto()
    """Commands may be sent."""
    QUIET = auto()
    """The cluster may have forgotten the session. The next command sends a probe."""
    PROBING = auto()
    """The probe of a quiet session is in flight."""
    UNOPENED = auto()
    """The cluster has not confirmed this id. The next command sends OPEN."""
    OPENING = auto()
    """The OPEN of a renewed session is in flight."""
    FAILED = auto()
    """The session ended before it could be used."""
    ENDED = auto()
    """The session ended after it had become usable."""


class Trigger(Enum):
    """What may change the state."""

    ASKED = auto()
    """OPEN or a probe was sent for a waiting command."""
    UNANSWERED = auto()
    """The OPEN or the probe was refused for now, or the connection was lost."""
    NO_ROOM = auto()
    """The OPEN or the probe has failed, because the disk or the table of sessions is full."""
    OPENED = auto()
    """OPEN has succeeded."""
    FOUND = auto()
    """A probe has found the session."""
    FENCED = auto()
    """The outcomes of all of an earlier process's requests are known."""
    DOUBTED = auto()
    """The session may be gone, as after a long silence."""
    REPLACED = auto()
    """The client has left the session for a new id."""
    ENDED = auto()
    """The client was closed, or cannot go on."""


TRANSITIONS: dict[State, dict[Trigger, State]] = {
    State.NEW: {
        Trigger.OPENED: State.OPEN,
        Trigger.NO_ROOM: State.UNOPENED,
        Trigger.ENDED: State.FAILED,
    },
    State.FINDING: {
        Trigger.FOUND: State.REOPENING,
        Trigger.OPENED: State.RESUMING,
        Trigger.ENDED: State.FAILED,
    },
    State.REOPENING: {
        Trigger.OPENED: State.RESUMING,
        Trigger.ENDED: State.FAILED,
    },
    State.RESUMING: {
        Trigger.FENCED: State.OPEN,
        Trigger.ENDED: State.FAILED,
    },
    State.OPEN: {
        Trigger.DOUBTED: State.QUIET,
        Trigger.REPLACED: State.UNOPENED,
        Trigger.ENDED: State.ENDED,
    },
    State.QUIET: {
        Trigger.ASKED: State.PROBING,
        Trigger.FOUND: State.OPEN,
        Trigger.REPLACED: State.UNOPENED,
        Trigger.ENDED: State.ENDED,
    },
    State.PROBING: {
        Trigger.FOUND: State.OPEN,
        Trigger.UNANSWERED: State.QUIET,
        Trigger.NO_ROOM: State.QUIET,
        Trigger.REPLACED: State.UNOPENED,
        Trigger.ENDED: State.ENDED,
    },
    State.UNOPENED: {
        Trigger.ASKED: State.OPENING,
        Trigger.OPENED: State.OPEN,
        Trigger.ENDED: State.ENDED,
    },
    State.OPENING: {
        Trigger.OPENED: State.OPEN,
        Trigger.UNANSWERED: State.UNOPENED,
        Trigger.NO_ROOM: State.UNOPENED,
        Trigger.REPLACED: State.UNOPENED,
        Trigger.ENDED: State.ENDED,
    },
    State.FAILED: {},
    State.ENDED: {},
}
"""A state ignores the triggers that it does not list, such as a second answer to a resent frame."""

AWAITS_OPEN = (State.NEW, State.REOPENING, State.OPENING)
AWAITS_PROBE = (State.FINDING, State.PROBING)
STARTING = (State.NEW, State.FINDING, State.REOPENING, State.RESUMING, State.FAILED)
"""The states in which none of the program's requests has been sent yet."""
UNCONFIRMED = (State.QUIET, State.PROBING, State.UNOPENED, State.OPENING)
"""Commands wait, while queries and subscriptions, which need no session, go on."""
