"""Limits how many actors each caller creates.

The actor that a command addresses is charged before the command is sent. Those that its handler
creates are charged afterwards, when the cluster reports them (actors/machine/recording/creation_log.py), so a
burst can overdraw the quota. Until that debt is paid, the caller may send none of the commands whose
handlers have created actors for it. The same reports name the deleted actors, which count as new again.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Container, Iterable
from contextlib import suppress

from attrs import define, field

from ...actors.schema.routes import Route
from ...actors.system_messages.web_requests import FindActor, ReadCreations, actor_hash
from .cluster_calls import ClusterCalls
from .quotas import Quota, Quotas

KNOWN_ACTORS_MAX = 100_000
FIND_ACTORS_S = 1.0
END_OF_ENTRY = 2**32 - 1

Address = tuple[int, bytes]
"""An actor's type id and key."""
Sent = tuple[Route, bytes]
"""A command's route and key."""
Denied = set[tuple[int, bytes]]
"""The message ids and keys of the commands over quota. Unlike a route, an id outlasts a release."""


@define(eq=False)
class ActorQuota:
    """Charges callers for new actors."""

    calls: ClusterCalls
    quotas: Quotas
    _known: OrderedDict[int, Address] = field(factory=OrderedDict[int, Address], init=False)
    """By hash: actors that exist, or that a caller has been charged for."""
    _charged_index: int | None = field(default=None, init=False)
    """What handlers have created up to this log index has been charged."""

    def reset(self) -> None:
        """Forget the previous cluster's actors."""
        self._known.clear()
        self._charged_index = None

    def unknown(self, commands: Iterable[Sent]) -> list[Sent]:
        """The commands whose actors `charge` has to look up."""
        return [(route, key) for route, key in commands if not self._knows(route.actor.id, key)]

    def _knows(self, actor_type: int, key: bytes) -> bool:
        """The hash alone is not enough, since a caller can choose keys that collide."""
        return self._known.get(actor_hash(actor_type, key)) == (actor_type, key)

    def _forget(self, deleted: Iterable[int] | None) -> None:
        if deleted is None:
            self._known.clear()
            return
        for each in deleted:
            self._known.pop(each, None)

    async def charge(self, quota: Quota, caller: str, commands: list[Sent]) -> Denied:
        """Charge a caller for the actors that do not exist. Returns the commands over quota.

        One that its guard refuses is free, or the quota would tell whether its actor exists.
        """
        denied: Denied = set()
        lookups = (
            FindActor(route.actor.id, key, route.message_id, caller) for route, key in commands
        )
        answers = await asyncio.gather(*map(self.calls.system_query, lookups))
        now_s = asyncio.get_running_loop().time()
        for (route, key), (_, answer) in zip(commands, answers, strict=True):
            actor = route.actor.id, key
            if self._knows(*actor) or (answer is not None and answer.is_forbidden):
                continue
            if answer is not None and not answer.exists and not quota.actors.take(now_s):
                denied.add((route.message_id, key))
                continue
            self._known[actor_hash(*actor)] = actor
            if len(self._known) > KNOWN_ACTORS_MAX:
                self._known.popitem(last=False)
        return denied

    async def charge_page(
        self, quota: Quota, caller: str, commands: list[Sent], *, has_leader: bool
    ) -> Denied:
        """Like `charge`, but a limited number of commands pass unchecked if the leader does not
        answer soon. A waiting page is not read, so its pings go unanswered and it reconnects."""
        if has_leader:
            with suppress(TimeoutError):
                async with asyncio.timeout(FIND_ACTORS_S):
                    return await self.charge(quota, caller, commands)
        now_s = asyncio.get_running_loop().time()
        if quota.unchecked_actors.available(now_s) < len(commands):
            return await self.charge(quota, caller, commands)
        quota.unchecked_actors.borrow(len(commands), now_s)
        return set()

    @staticmethod
    def is_overdrawn(quota: Quota, route: Route) -> bool:
        """Whether the command's handler has created actors for a caller who may create no more."""
        return route.message_id in quota.creating_commands and quota.actors.is_empty(
            asyncio.get_running_loop().time()
        )

    async def charge_handlers(self, index: int, created_index: int, web: Container[int]) -> None:
        """Charge for what the handlers of the `web` commands have created. The cluster is at
        `index`, and a handler last created or deleted an actor at `created_index`."""
        if self._charged_index is None:
            self._charged_index = index
        if created_index <= self._charged_index:
            return
        after = self._charged_index, END_OF_ENTRY
        while after is not None:
            self._charged_index, answer = await self.calls.system_query(ReadCreations(after))
            if answer is None:
                return
            self._forget(answer.deleted)
            now_s = asyncio.get_running_loop().time()
            for caller, message_id, count in answer.counts:
                if message_id in web and (quota := self.quotas.find(caller)) is not None:
                    quota.actors.borrow(count, now_s)
                    quota.creating_commands.add(message_id)
            after = answer.more_after
