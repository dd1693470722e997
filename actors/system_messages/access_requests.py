"""The queries with which a web server learns who has access now, instead of trusting what it remembers.

They change nothing, so they need no cluster version, but replicas before 0.8.0 do not know them.
machine/requests/access_verdicts.py answers them.
"""

from typing import Annotated

from attrs import field
from msgspec import Meta

from ..access import Admits
from ..message import Command
from ..post import Uint16
from .system_requests import system_message


@system_message()
class AccessRules:
    """The rules of one build, as far as they do not depend on the state."""

    calls: dict[int, Admits]
    """The rule of each command and query, by message id."""
    events: dict[int, Admits]
    """The rule for the events of each actor type."""
    exposed: list[int]
    """The ids of the messages that pages may use."""
    need_key: list[int]
    """The ids of the events that a page may follow only with an actor's key."""
    leaving: list[int]
    """The ids of the commands with `leaves=True`."""
    deny_by_default: bool
    stamp: int = 0
    """The stamp for the requests that these rules admit (machine/withdrawn_methods.py). It is 0
    before cluster version 13."""
    build: int = 0
    """The checksum of the build that has these rules."""
    event_guards: dict[int, dict[int, Admits]] = field(factory=dict[int, dict[int, Admits]])
    """The rules of the events that have their own guard, by actor type and message id."""

    def readers(self, actor_type: int, message_id: int) -> Admits:
        """The rule for one event of a class."""
        return self.event_guards.get(actor_type, {}).get(message_id, self.events[actor_type])


@system_message(170, since=6)
class ReadAccessRules(Command[AccessRules]):
    """A query: the rules of the active build."""


@system_message()
class AdmittedReaders:
    callers: list[list[str]]
    """The admitted callers for each actor of the request."""
    is_outdated: bool = False
    """Whether another build is active, or one of their classes no longer has a function to ask.
    `callers` is then empty."""
    first_events: tuple[tuple[int, int, int] | None, ...] = ()
    """The position of each actor's first event that stores no callers, if it has one."""
    undecided: tuple[int, ...] = ()
    """The numbers of the actors whose audience needs a newer time than the leader can write."""
    obstacle: str = ""
    """Why the leader cannot write a newer time."""
    doubtful: tuple[tuple[int, str], ...] = ()
    """The number of an actor and a caller, where nobody can tell whether the audience still has them."""


@system_message(171, since=6, role="gateway")
class CheckReaders(Command[AdmittedReaders]):
    """A query: which of these callers are in the audience of each actor now."""

    actors: list[tuple[Uint16, bytes, list[str]]]
    """An actor type, a key and the callers."""
    build: int | None = None
    """The checksum of the build whose rules have let the readers subscribe. No other build
    answers."""
    events: tuple[Uint16, ...] = ()
    """The id of each actor's event if that event has its own guard, or else 0."""
    senders: tuple[str | None, ...] = ()
    """The sender that each actor's events store, if they store one. An actor is listed once per
    sender."""


@system_message()
class SessionOwner:
    has_caller: bool
    checks_marks: bool = False
    """Whether the cluster version knows the mark WITHOUT_CALLER."""
    uses_alias: bool = False
    """Whether a guest who chooses this id gets its alias (protocol/guest_sessions.py)."""


@system_message(172, since=6)
class FindSession(Command[SessionOwner]):
    """A query: whether this session is open for a named caller."""

    session: Annotated[bytes, Meta(min_length=16, max_length=16)]
