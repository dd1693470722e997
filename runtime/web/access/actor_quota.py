"""Limits how many actors each caller creates.

The actor that a command addresses, its *target*, is looked up and charged before the command is
sent. The cluster reports what that check cannot see (actors/machine/recording/creation_log.py): the
actors that handlers create, and new targets that were not found missing. These actors are charged
afterwards, so a burst can overdraw the quota. Until the quota has refilled, the caller may not send
any kind of command that has created such actors for it. The same reports name the deleted actors,
which count as new again.

Guarantee: a caller whom a command's guard refuses cannot tell from the quota whether its target exists.

`charge` treats a command's target in one of three ways:

    known to exist      It is free.
    found missing       It is charged now, and counted in `prepaid_targets`, so that the cluster's
                        report does not charge it again.
    not found missing   It passes for free, and is counted in `unpaid_targets`. If a report shows
                        that it was new after all, it is charged then.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Container, Iterable
from contextlib import suppress

from attrs import define, field

from ....actors.schema.routes import Route
from ....actors.system_messages.web_requests import Creations, FindActor, ReadCreations, actor_hash
from ..cluster.cluster_calls import ClusterCalls
from .client import Client
from .quotas import Quota, Quotas

KNOWN_ACTORS_MAX = 100_000
FIND_ACTORS_S = 1.0
"""How long a page's commands wait for the leader to say whether their targets exist."""
END_OF_ENTRY = 2**32 - 1
"""An ordinal that comes after all commands of an entry."""

Address = tuple[int, bytes]
"""An actor's type id and key."""
Position = tuple[int, int]
"""The index of a log entry, and the ordinal of a command within that entry."""
Command = tuple[Route, bytes]
"""A command's route, which names its actor class and its method, and the key of its target."""
Findings = dict[tuple[int, bytes], bool]
"""Whether a command's target was found missing, by message id and key. Unlike a route, an id outlasts
a release."""


@define(eq=False)
class ActorQuota:
    """Charges callers for new actors."""

    calls: ClusterCalls
    quotas: Quotas
    _known: OrderedDict[int, Address] = field(factory=OrderedDict[int, Address], init=False)
    """The actors that exist, or that a caller has been charged for, by hash."""
    _charged: tuple[Position, Position] | None = field(default=None, init=False)
    """The log positions up to which callers have been charged: one for the actors that handlers
    have created, and one for new targets."""
    _has_news: asyncio.Event = field(factory=asyncio.Event, init=False)
    """Set when the cluster may have created or deleted actors after the positions in `_charged`."""

    def reset(self) -> None:
        """Forget the previous cluster's actors."""
        self._known.clear()
        self._charged = None

    def _knows(self, actor_type: int, key: bytes) -> bool:
        """Whether this actor is known to exist. The hash alone is not enough, since a caller can
        choose keys that collide."""
        return self._known.get(actor_hash(actor_type, key)) == (actor_type, key)

    def _remember(self, actor_type: int, key: bytes) -> None:
        self._known[actor_hash(actor_type, key)] = actor_type, key
        if len(self._known) > KNOWN_ACTORS_MAX:
            self._known.popitem(last=False)

    def _forget(self, deleted: Iterable[int] | None) -> None:
        """Forget the actors with these hashes, which were deleted. None means that any actor may
        have been."""
        if deleted is None:
            self._known.clear()
            return
        for deleted_hash in deleted:
            self._known.pop(deleted_hash, None)

    # Before a command is sent

    def needs_lookup(self, route: Route, key: bytes, findings: Findings) -> bool:
        """Whether the leader has to be asked about a command's target."""
        return not self._knows(route.actor.id, key) and (route.message_id, key) not in findings

    async def look_up(self, client: Client, commands: list[Command], has_leader: bool) -> Findings:
        """Ask the leader whether these commands' targets exist.

        An HTTP request waits for the answer. A page (a browser's WebSocket) should not wait long:
        it is not read meanwhile, so its pings would go unanswered and it would reconnect. So if the
        leader does not answer soon, a page's commands pass unchecked, for as long as the caller's
        allowance of `unchecked_actors` lasts.
        """
        caller, unchecked = client.principal.caller, client.quota.unchecked_actors
        commands = [*dict.fromkeys(commands)]
        if not client.is_page:
            return await self._find(caller, commands)
        if has_leader:
            with suppress(TimeoutError):
                async with asyncio.timeout(FIND_ACTORS_S):
                    return await self._find(caller, commands)
        if unchecked.available(_now_s()) < len(commands):
            return await self._find(caller, commands)
        unchecked.borrow(len(commands), _now_s())
        return {(route.message_id, key): False for route, key in commands}

    async def _find(self, caller: str, commands: list[Command]) -> Findings:
        """Ask the leader about each target. If the command's guard refuses the caller, the target
        counts as not found missing, so that the quota does not show whether it exists."""
        lookups = (
            FindActor(route.actor.id, key, route.message_id, caller) for route, key in commands
        )
        answers = await asyncio.gather(*map(self.calls.system_query, lookups))
        findings: Findings = {}
        for (route, key), (_, answer) in zip(commands, answers, strict=True):
            if answer is None or answer.is_forbidden:
                findings[route.message_id, key] = False
                continue
            findings[route.message_id, key] = not answer.exists
            if answer.exists:
                self._remember(route.actor.id, key)
        return findings

    def charge(self, client: Client, route: Route, key: bytes, findings: Findings) -> bool:
        """Charge for a command's target if it is missing. Returns whether the command may be sent."""
        quota, message_id = client.quota, route.message_id
        if self.is_overdrawn(quota, message_id):
            return False
        if self._knows(route.actor.id, key):
            return True
        was_found_missing = findings.get((message_id, key))
        if not was_found_missing:
            quota.unpaid_targets[message_id] += 1
            return True
        if not quota.actors.take(_now_s()):
            return False
        prepaid = quota.prepaid_targets[message_id] + 1
        quota.prepaid_targets[message_id] = min(prepaid, int(quota.actors.size))
        self._remember(route.actor.id, key)
        return True

    @staticmethod
    def is_overdrawn(quota: Quota, message_id: int) -> bool:
        """Whether the command has created unforeseen actors for a caller who may create no more."""
        return message_id in quota.creating_commands and quota.actors.is_empty(_now_s())

    # Afterwards

    def note_poll(self, index: int, created_index: int) -> None:
        """Take a poll's result: the cluster is at `index`, and last created or deleted an actor at
        `created_index`."""
        if self._charged is None:
            self._charged = (index, END_OF_ENTRY), (index, END_OF_ENTRY)
        if (created_index, END_OF_ENTRY) > min(self._charged):
            self._has_news.set()

    async def charge_reported(self, web: Callable[[], Container[int]]) -> None:
        """Fetch the cluster's reports of new actors, and charge their creators, until cancelled.

        `web` returns the ids of the commands that are exposed to the web. Many callers can keep
        this loop busy for any length of time, so it is not part of the web server's regular poll.
        """
        while True:
            await self._has_news.wait()
            self._has_news.clear()
            if (charged := self._charged) is None:
                continue
            index, report = await self.calls.system_query(ReadCreations(*charged))
            if self._charged is not charged:  # The answer is from another cluster.
                continue
            report = report or Creations([], None)
            # An incomplete report says where to continue. A complete one covers all of `index`.
            end = index, END_OF_ENTRY
            self._charged = report.more_after or end, report.more_targets_after or end
            if report.more_after or report.more_targets_after:
                self._has_news.set()
            self._forget(report.deleted)
            self._charge_for_handlers(report, web())
            self._charge_for_targets(report)

    def _charge_for_handlers(self, report: Creations, web: Container[int]) -> None:
        """Charge callers for the actors that the handlers of their `web` commands have created."""
        for caller, message_id, count in report.counts:
            if message_id in web and (quota := self.quotas.find(caller)) is not None:
                _overdraw(quota, message_id, count)

    def _charge_for_targets(self, report: Creations) -> None:
        """Charge callers for the actors that their commands have created by addressing them.

        A report also covers the commands of other web servers and of back ends. So a caller is
        charged for at most as many targets as this web server has let pass for free.
        """
        for caller, message_id, count in report.targets:
            if (quota := self.quotas.find(caller)) is None:
                continue
            prepaid = min(count, quota.prepaid_targets[message_id])
            quota.prepaid_targets[message_id] -= prepaid
            if missed := min(count - prepaid, quota.unpaid_targets[message_id]):
                quota.unpaid_targets[message_id] -= missed
                _overdraw(quota, message_id, missed)


def _overdraw(quota: Quota, message_id: int, count: int) -> None:
    """Charge a caller for actors that a command has already created, even beyond the quota, and
    remember that this command creates actors."""
    quota.actors.borrow(count, _now_s())
    quota.creating_commands.add(message_id)


def _now_s() -> float:
    return asyncio.get_running_loop().time()
