"""The states of a client's session, and all transitions between them.

    a new session       NEW → OPEN
    a resumed one       FINDING → REOPENING → RESUMING → OPEN       session_resume.py
    after a silence     OPEN → QUIET → PROBING → OPEN               session_renewal.py
    after its expiry    … → UNOPENED → OPENING → OPEN               session_renewal.py

OPEN is the name of a state, and also of the request that creates a session in the cluster. A
*probe* is a request that only asks whether the session still exists.

Once the OPEN request for a session id has been answered, no transition leads to sending it again.
If the session had expired, the cluster would recreate it empty, and would run its resent commands a
second time.

session.py acts on the states. The client in a web browser needs only UNOPENED, OPENING and OPEN
(runtime/web/script/leftfold-session.js).
"""

from enum import Enum, auto


class State(Enum):
    """What the client knows of its session."""

    NEW = auto()
    """The first OPEN request has no answer yet."""
    FINDING = auto()
    """A probe asks whether an earlier process's session still exists."""
    REOPENING = auto()
    """The earlier process's session exists. An OPEN request asks for the number of the last request
    that it applied."""
    RESUMING = auto()
    """The client fetches the replies to the earlier process's requests. It also *fences* that
    process: it uses up the request numbers that may still be in flight, so that no late request can
    run."""
    OPEN = auto()
    """Commands may be sent."""
    QUIET = auto()
    """The cluster may have forgotten the session. Before the next command, the client sends a
    probe."""
    PROBING = auto()
    """The probe of a quiet session is in flight."""
    UNOPENED = auto()
    """The cluster has not confirmed this session id. Before the next command, the client sends
    OPEN."""
    OPENING = auto()
    """The OPEN request of a renewed session is in flight."""
    FAILED = auto()
    """The session ended before it could be used."""
    ENDED = auto()
    """The session ended after it had become usable."""


class Trigger(Enum):
    """An event that may change the state. In this class, OPEN names the request and not the
    state."""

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
    """The fence is complete, so the outcomes of all of an earlier process's requests are known."""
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
"""The states in which none of the program's requests has been sent yet. That includes FAILED, in
which the session has ended without ever being usable."""
UNCONFIRMED = (State.QUIET, State.PROBING, State.UNOPENED, State.OPENING)
"""The states in which commands wait. Queries and subscriptions need no session, and go on."""
