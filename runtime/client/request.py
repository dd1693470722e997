"""A request of a session, from when it is asked until it has an outcome. session.py sends it."""

from typing import Any, Protocol

from attrs import define

from ..protocol import client_frames as frames


class Settle(Protocol):
    """Is called with the outcome of a request: (reply, None) or (None, error)."""

    def __call__(
        self, reply: frames.Reply | frames.Answer | None, error: Exception | None, /
    ) -> Any: ...


@define(eq=False)
class Request:
    """One command or query that waits for its answer."""

    number: int
    message_id: int
    key: bytes
    body: bytes
    settle: Settle
    version: int = 0
    """Of the message in the body."""
    key_type: str = ""
    """Of its key, as long as the replica has to be asked about it (key_checks.py)."""
    in_flight: bool = False
    why: str = ""
    raw: bool = False
    """The session's own request: `settle` gets the reply itself, whatever its status."""
    filler: bool = False
    """It only uses up a number, so that there is no gap."""
    exposed: bool = False
    """Its number must stay its own: it may be in a log, or the caller knows the number."""
    full: str = ""
    """Why it was refused last, if a disk was full."""
