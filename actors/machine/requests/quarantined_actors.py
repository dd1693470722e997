"""An operator's requests about quarantined actors: to list them, and to put one back into service.

A *quarantined* actor is out of service, since its state may be wrong.

A new build releases only the actors whose state is certain (quarantines.py). For the others, the
operator decides whether the actor continues with the state that it has, or is deleted.
"""
# pyright: reportPrivateUsage=false

from typing import cast

import msgspec
from attrs import define

from ...app import App
from ...codec.json_values import STATE, to_plain
from ...context import Lifetime
from ...errors import Rejected
from ...indexes import indexes
from ...machine_state.state import Quarantine, State
from ...protocol.failure import shortened
from ...schema.routes import ActorType, decode_key
from ...system_messages import system_requests as requests
from .. import lifetimes
from ..execution import Executor
from ..transaction_context import TransactionContext
from .pages import page_of


@define(eq=False)
class QuarantinedActors:
    """Lists and releases quarantined actors."""

    app: App
    state: State
    executor: Executor

    def rows(self, request: requests.ListQuarantined) -> requests.QuarantinedRows:
        """Return a page of the quarantined actors."""
        quarantined = self.state.quarantined
        page = page_of(quarantined.items(), request.skip)
        rows = [self._row(*name, quarantine) for name, quarantine in page]
        return requests.QuarantinedRows(rows, len(quarantined))

    def release(self, request: requests.ReleaseActor) -> requests.Done:
        """End the quarantine, unless another one has begun since the operator looked. With
        `request.deletes`, the actor is deleted as well."""
        state, address = self.state, (request.actor_type, request.key)
        quarantine = state.quarantined.get(address)
        if quarantine is None or quarantine.index != request.index:
            return requests.Done(False)
        actor = self.app.actor_types[request.actor_type]
        if request.deletes:
            existed = state.actors[actor.id].pop(request.key, None) is not None
            if existed:
                state.actors_count -= 1
            # End what belongs to the actor, such as its timers, as any deletion does.
            position = self.executor.context.position
            lifetimes.apply(state, Lifetime(*address, begins=False), position)
            if self._context._rules.dropped_orphans_refused:
                state.timers.orphan_dropped(address)
            if self._context._rules.admissions_end_with_actor:
                lifetimes.end_admissions(self.app, state, address)
        del state.quarantined[address]
        if not self._index(actor, request.key):
            # Take the actor out of the indexes again, and put it back into quarantine.
            indexes.index_one(self._context._indexes, state, address, adds=False)
            state.quarantined[address] = quarantine
            self._refill(actor)
            raise Rejected("its state does not fit its indexes, so it can only be deleted")
        state.timers.wake()  # The actor's timers have been waiting for the end of the quarantine.
        self.executor.change_log.forget()
        return requests.Done(True)

    @property
    def _context(self) -> TransactionContext:
        return cast(TransactionContext, self.executor.context)

    def _index(self, actor: ActorType, key: bytes) -> bool:
        """Add an actor to the indexes. Returns whether it fits: another may have taken its unique
        value meanwhile."""
        try:
            self._refill(actor)
            return indexes.index_one(self._context._indexes, self.state, (actor.id, key), adds=True)
        except TypeError:
            return False

    def _refill(self, actor: ActorType) -> None:
        """Rebuild an actor type's indexes under older rules, where they may hold what quarantined
        actors had before."""
        if not self._context._rules.quarantined_unindexed:
            instances = indexes.in_service(actor, self.state)
            for index in self._context._indexes[actor.id].values():
                index.fill(instances)

    def _row(self, id: int, key: bytes, quarantine: Quarantine) -> requests.QuarantinedRow:
        actor = self.app.actor_types[id]
        plain = to_plain(decode_key(actor.key, key), STATE)
        text = plain if isinstance(plain, str) else msgspec.json.encode(plain).decode()
        return requests.QuarantinedRow(
            id, key, actor.name, text, quarantine.index, quarantine.code, shortened(str(quarantine))
        )
