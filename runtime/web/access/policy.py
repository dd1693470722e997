"""Decides what a *principal* (an accepted login) may call and receive under one build of the app.
The gate (gate.py) asks here.

Guarantees: the rules come from the cluster's active build, even if this web server cannot import
that build. Equal policies give equal verdicts. So the pages and streams that one policy has
admitted must be closed if, and only if, an unequal policy replaces it. A verdict that depends on
the state is left to a replica. A build that was made with leftfold 0.10.0 or earlier may expose a
message without a guard. No page may use such a message.

A *rule* (`Admits`) says whom a guard admits, as far as that can be told without the state: anyone,
all users, the actor's owner, or the callers that a function returns. It is UNDECLARED if there is
no guard. An event's *audience* is the callers who may read it (actors/access/private_events.py).
"""

from enum import Enum, auto
from typing import NamedTuple

from attrs import evolve, field, frozen

from ....actors.access import Admits
from ....actors.access.private_events import (
    CURRENT_AUDIENCE,
    FROM_CLASS,
    NOBODY,
    encode_audience,
    is_from_class,
    may_receive,
)
from ....actors.machine.requests.web_rules import access_rules
from ....actors.protocol.slot_layout import Status
from ....actors.system_messages.access_requests import AccessRules
from ...protocol.client_frames import EventFrame
from ..messages.exposure import Exposure
from .own_list import stamps_for_own_list, unguarded_emitters, with_own_list
from .principal import Principal

READ_ONLY = "this token has the role read, so it may send no commands"
LOGIN_NEEDED = "These events are for users who are logged in."
KEY_NEEDED = "These events can be followed only with the key of an actor."


class Verdict(Enum):
    """What the web server can say by itself about a caller's access."""

    ALLOWED = auto()
    REFUSED = auto()
    UP_TO_REPLICA = auto()


class Refusal(NamedTuple):
    """Why a request is not passed on."""

    status: int
    """A Status, or 429 for a limit of the web server."""
    reason: str
    retry_s: int = 0
    """After a 429, how long an HTTP client should wait."""


@frozen
class Policy:
    """The rules for all that is exposed."""

    exposure: Exposure = field(eq=False)
    commands: dict[int, Admits]
    queries: dict[int, Admits]
    """Who may send each query, by message id. `commands` has the same for commands."""
    readers: dict[int, Admits]
    """Who may receive the events of each actor type."""
    event_guards: dict[tuple[int, int], Admits]
    """Who may receive each event that has its own guard, by actor type and message id."""
    needs_key: dict[tuple[int, int], bool]
    """Whether a subscription to each event needs a key, by actor type and message id."""
    leaving: frozenset[int] = field(eq=False)
    """The commands with `leaves=True`, which guests may send despite the users' reserve."""
    stamps: dict[int, int] = field(eq=False)
    """The *stamp* of each message, by id. A request carries its stamp, so that a replica can refuse
    a message that a release has withdrawn meanwhile."""

    @classmethod
    def of(
        cls,
        exposure: Exposure,
        active: AccessRules | None = None,
        *,
        has_own_list: bool = False,
    ) -> Policy:
        """Build the policy for the messages in `exposure`.

        `active` has the rules of the cluster's active build, if they are known. A message is served
        only if those rules expose it too. The exception is a web server that `has_own_list`: it
        runs another App than the replicas, and adds the messages that this App lists (own_list.py).
        """
        own = access_rules(exposure.app)
        active = active or own
        # This web server's code may have messages and classes that the active build lacks.
        active = evolve(active, calls=own.calls | active.calls, events=own.events | active.events)
        stamps = dict.fromkeys(own.calls, active.stamp)
        unguarded: set[tuple[int, int]] = set()
        if has_own_list:
            unguarded = unguarded_emitters(exposure, own, active)
            active = with_own_list(exposure, own, active, unguarded)
            stamps |= stamps_for_own_list(exposure, own)
        calls = active.calls
        readers = active.events
        exposed = set(active.exposed)
        # This has an item for every event that is served, so its keys also act as their list.
        needs_key: dict[tuple[int, int], bool] = {}
        for actor_type, id in exposure.events.values():
            if id in exposed and (actor_type, id) not in unguarded:
                needs_key[actor_type, id] = (
                    id in active.need_key or active.readers(actor_type, id) is Admits.CURRENT
                )
        return cls(
            exposure,
            commands={id: calls[id] for id in exposure.commands if id in exposed},
            queries={id: calls[id] for id in exposure.queries if id in exposed},
            readers={actor_type: readers[actor_type] for actor_type, _ in needs_key},
            event_guards={
                (actor_type, id): active.readers(actor_type, id)
                for actor_type, id in needs_key
                if id in active.event_guards.get(actor_type, ())
            },
            needs_key=needs_key,
            leaving=frozenset(active.leaving),
            stamps=stamps,
        )

    # Verdicts

    def may_call(self, principal: Principal, id: int) -> Verdict:
        """Whether the principal may send this command or query."""
        if id in self.queries:
            return self._verdict(principal, self.queries[id])
        if id in self.commands and principal.may_write:
            return self._verdict(principal, self.commands[id])
        return Verdict.REFUSED

    def may_receive(self, principal: Principal, actor_type: int, id: int = 0) -> Verdict:
        """Whether the principal is in the audience of this class's actors, for the event `id`."""
        if actor_type not in self.readers:
            return Verdict.REFUSED
        rule = self._readers_of(actor_type, id)
        if rule is Admits.UNDECLARED and self.exposure.app.actor_types[actor_type].is_keyless:
            return Verdict.ALLOWED  # Each event of a function names its own receivers.
        return self._verdict(principal, rule)

    def own_guard_of(self, actor_type: int, id: int) -> int:
        """Return the number that tells a replica which guard to ask: the event's id if the event
        has a guard of its own, or else 0 for the guard of its class."""
        return id if (actor_type, id) in self.event_guards else 0

    def _readers_of(self, actor_type: int, id: int) -> Admits:
        return self.event_guards.get((actor_type, id), self.readers[actor_type])

    def closed_to_guests(self) -> list[str]:
        """The names of the commands and queries that need a caller."""
        return [
            ".".join(names)
            for names, route in self.exposure.routes.items()
            if self.may_call(Principal(""), route.message_id) is Verdict.REFUSED
        ]

    def withheld(self) -> list[str]:
        """The names of the messages that the web server's App exposes, but the cluster's rules do not."""
        served = {*self.commands, *self.queries, *(id for _, id in self.needs_key)}
        return sorted(map(self.exposure.name_of, self.exposure.app.web_ids - served))

    def _verdict(self, principal: Principal, rule: Admits) -> Verdict:
        if rule is Admits.UNDECLARED:
            return Verdict.REFUSED
        if rule is Admits.ANYONE:
            return Verdict.ALLOWED
        if not principal.caller:
            return Verdict.REFUSED
        return Verdict.ALLOWED if rule is Admits.USERS else Verdict.UP_TO_REPLICA

    # Requests

    def check_call(self, principal: Principal, id: int, *, is_command: bool) -> Refusal | None:
        """The refusal of a request; None if it goes on to the cluster."""
        rules = self.commands if is_command else self.queries
        if id not in rules:
            return self._unexposed("command" if is_command else "query", id)
        if is_command and not principal.may_write:
            return Refusal(Status.FORBIDDEN, READ_ONLY)
        if rules[id] is Admits.UNDECLARED:
            return self._unguarded(id)
        # Only a replica can refuse a user who is logged in.
        if principal.caller or self.may_call(principal, id) is not Verdict.REFUSED:
            return None
        routes = self.exposure.commands if is_command else self.exposure.queries
        name = routes[id].method.name
        return Refusal(Status.FORBIDDEN, f"{name} needs a caller who is logged in")

    def check_subscription(
        self, principal: Principal, actor_type: int, id: int, key: bytes | None
    ) -> Refusal | None:
        """The refusal of a subscription; None if `audience_of` decides about each event."""
        if (actor_type, id) not in self.needs_key:
            return self._unexposed("event", id)
        rule = self._readers_of(actor_type, id)
        is_refused = self.may_receive(principal, actor_type, id) is Verdict.REFUSED
        if is_refused and rule is Admits.UNDECLARED:
            return self._unguarded(id)
        if is_refused and not rule.names_callers:
            return Refusal(Status.FORBIDDEN, LOGIN_NEEDED)
        has_keys = not self.exposure.app.actor_types[actor_type].is_keyless
        if key is None and has_keys and self.needs_key[actor_type, id]:
            return Refusal(Status.FORBIDDEN, KEY_NEEDED)
        return None

    def _unguarded(self, id: int) -> Refusal:
        problem = f"{self.exposure.name_of(id)} has no guard in the active build of the app"
        return Refusal(Status.FORBIDDEN, f"{problem}: release a build that gives it `allow=`.")

    def _unexposed(self, what: str, id: int) -> Refusal:
        problem = f"The app does not expose the {what} {self.exposure.name_of(id)}"
        remedy = "give it web=True, or list it in App(web=[...])"
        return Refusal(Status.UNKNOWN_MESSAGE, f"{problem}: {remedy}.")

    # Events

    def audience_of(self, event: EventFrame) -> bytes | None:
        """Return an event's stored audience, narrowed by this build's rule.

        An audience that the actor's class has named is stored with the mark FROM_CLASS. The result
        keeps that mark only if a replica has to check the readers. The first case that applies is:

        - The event has named its audience itself, with `to=`. That audience stays.
        - A function lists the readers now (LISTED or CURRENT). The stored audience stays. If the
          event was public when it was emitted, the result is None, since nobody can tell whom the
          function would have named then.
        - The event has left its readers to a function that is now gone (CURRENT_AUDIENCE), or the
          class has no rule. Nobody gets the event.
        - The rule is OWNER. Only the caller whose name is the actor's key remains.
        - The rule admits anyone, or all users. The stored audience stays, without the mark.
        """
        stored, rule = event.audience, self._readers_of(event.actor_type, event.message_id)
        if stored and not is_from_class(stored):
            return stored
        if rule in (Admits.LISTED, Admits.CURRENT):
            return stored or None
        if stored == CURRENT_AUDIENCE or rule is Admits.UNDECLARED:
            return NOBODY
        if rule is Admits.OWNER:
            owner = str(self.exposure.app.decode_key(event.actor_type, event.key))
            return encode_audience([owner]) if may_receive(stored, owner.encode()) else NOBODY
        return stored.removeprefix(FROM_CLASS)
