"""The queries with which a web server learns who has access now, instead of trusting what it remembers.

They are system requests, as described in system_requests.py. They change nothing, so adding them
took no new cluster version, but replicas before 0.8.0 do not know them.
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
    """The access rules of one build, as far as they do not depend on the state."""

    calls: dict[int, Admits]
    """The rule of each command and query, by message id."""
    events: dict[int, Admits]
    """The rule for the events of each actor type."""
    exposed: list[int]
    """The ids of the messages that pages may use."""
    need_key: list[int]
    """The ids of the events to which a page may subscribe only with an actor's key."""
    leaving: list[int]
    """The ids of the commands with `leaves=True`."""
    deny_by_default: bool
    stamp: int = 0
    """The number that a web server attaches to the requests that it admits by these rules, so that
    the replica can tell which build's rules it has used (machine/withdrawn_methods.py). It is 0
    before cluster version 13."""
    build: int = 0
    """The checksum of the build that has these rules."""
    event_guards: dict[int, dict[int, Admits]] = field(factory=dict[int, dict[int, Admits]])
    """The rules of the events that have their own guard, by actor type and message id."""

    def readers(self, actor_type: int, message_id: int) -> Admits:
        """Return the rule for one event of an actor type: the event's own guard, or else the type's
        rule."""
        return self.event_guards.get(actor_type, {}).get(message_id, self.events[actor_type])


@system_message(170, since=6)
class ReadAccessRules(Command[AccessRules]):
    """A query: the rules of the active build."""


@system_message()
class AdmittedReaders:
    """The answer to `CheckReaders`. An actor's number is its position in that request."""

    callers: list[list[str]]
    """The admitted callers for each actor of the request."""
    is_outdated: bool = False
    """Whether the request is out of date: another build is active, or the class of one of the
    actors no longer names its audience by a function. `callers` is then empty."""
    first_events: tuple[tuple[int, int, int] | None, ...] = ()
    """The position of each actor's first event that stores no callers, if it has one."""
    undecided: tuple[int, ...] = ()
    """The numbers of the actors whose audience could not be decided, because it depends on the time
    and the leader cannot bring log time up to date."""
    obstacle: str = ""
    """Why the leader cannot write a newer time."""
    doubtful: tuple[tuple[int, str], ...] = ()
    """The callers of whom it cannot be told whether they are still in the audience, each with the
    number of its actor."""


@system_message(171, since=6, role="gateway")
class CheckReaders(Command[AdmittedReaders]):
    """A query: which of these callers are in the audience of each actor now."""

    actors: list[tuple[Uint16, bytes, list[str]]]
    """The actors to check, each as its type, its key and the callers."""
    build: int | None = None
    """The checksum of the build whose rules have let the readers subscribe. If another build is
    active, the answer is only `is_outdated`."""
    events: tuple[Uint16, ...] = ()
    """The id of each actor's event if that event has its own guard, or else 0."""
    senders: tuple[str | None, ...] = ()
    """The sender that each actor's events store, if they store one. An actor is listed once per
    sender."""


@system_message()
class SessionOwner:
    """The answer to `FindSession`."""

    has_caller: bool
    checks_marks: bool = False
    """Whether the cluster version knows the flag WITHOUT_CALLER (protocol/slot_layout.py)."""
    uses_alias: bool = False
    """Whether a guest who chooses this id gets its alias (protocol/guest_sessions.py)."""


@system_message(172, since=6)
class FindSession(Command[SessionOwner]):
    """A query: whether this session is open for a named caller."""

    session: Annotated[bytes, Meta(min_length=16, max_length=16)]
