"""What a protocol gives the gate (gate.py), and the verdicts that it gets back.

The records of each call are Structs, since msgspec constructs Structs in C.
"""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from enum import Enum, auto
from typing import ClassVar, Generic, TypeVar

from msgspec import Struct

from ....actors.schema.routes import Route
from .actor_quota import Findings
from .client import Client
from .policy import Policy

T = TypeVar("T")


class Purpose(Enum):
    """What a call is to do with its method."""

    QUERY = auto()
    COMMAND = auto()
    WILL = auto()
    """Register a command that runs when the caller has left."""
    CANCEL_WILL = auto()


class Call(Struct):
    """One use of a method of the app."""

    purpose: Purpose
    message_id: int
    key: bytes = b""
    size_bytes: int = 0
    unanswered: int = 1
    """How many commands of its session have no confirmed reply, including this one."""


class Permit(Struct):
    """The permission to send a call now. `stamp` lets a replica refuse the call if a release has
    withdrawn its method meanwhile (actors/machine/withdrawn_methods.py)."""

    route: Route
    stamp: int


class GateRequest(ABC, Generic[T]):
    """An HTTP request, a batch of a page's frames, or a subscription, on its way through the gate.

    `read` and `look_up` may wait, and run again if the policy changes meanwhile. So they must charge
    nothing twice, and may refuse the request but never allow it. `send` runs once, and cannot wait.
    """

    needs_leader: ClassVar[bool] = True
    """Whether a leader must have confirmed the policy. A subscription need not wait for that: no event
    arrives until then, and a different policy ends it."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.calls: Sequence[Call] = ()
        """The request's calls. The list is complete after `read`."""
        self.findings: Findings = {}
        """What the gate has learned about the calls' actors, for `Gate.judge`."""

    @abstractmethod
    async def read(self, policy: Policy) -> None:
        """Decode the request, as this policy's build declares it."""

    async def look_up(self) -> None:
        """Ask the cluster whatever else `send` has to know."""

    @abstractmethod
    def send(self) -> T:
        """Have the gate judge the request, and act on the verdict."""
