"""The asyncio client's interface in front of a `Folded`, for tests of a service.

A `Folded` runs an app in the test's own process, without a cluster (actors/testing.py).

Replies, errors and events are those of a healthy cluster: test_folded_client.py compares them with a
real client's. There is no session or connection, so no call times out unless the test asks for that.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterable, Iterable
from typing import Any, Self

from attrs import define, field

from ...actors.errors import Rejected
from ...actors.fields.text_keys import Key
from ...actors.folded.events import CLUSTER
from ...actors.folded.events import Event as FoldedEvent
from ...actors.schema.routes import key_and_message
from ...actors.testing import CommandFailed, Folded
from ..protocol.client_frames import END_OF_INDEX, OLDEST_RETAINED, EventFrame, Position
from .batch import Item
from .callers import OWN_CALLER, other_caller
from .codec import Event, EventFilter, call
from .errors import ClientClosed, ClientError, EventsLost, Unknown, UnknownMessage
from .positions import ClusterPosition, check_position, position_in
from .transport.asyncio_batch import Replies

POLL_S = 0.005
"""Subscriptions poll, because a test often drives its `Folded` from outside the service's event loop."""


@define
class _Batch:
    """The outcomes of one `ask_many`. No command is ever in flight."""

    outcomes: list[Any] = field(factory=list[Any])
    is_stopped: bool = False

    def close(self) -> list[Any]:
        return self.outcomes


class FoldedClient:
    """Stands in for the asyncio `Client` in a test, and sends its calls to a `Folded`.

        fold = Folded(app)
        async with FoldedClient(fold) as client:
            await client.ask("alice", Account.deposit(100))
        assert fold.actor(Account, "alice").cents == 100

    Its `ask`, `ask_many`, `query`, `query_with_position`, `resolve`, `subscribe` and `aclose` work
    as on a real client. Use the `Folded` to advance time and to finish effects.
    """

    def __init__(self, fold: Folded, *, caller: str = "") -> None:
        """`caller` is the default user; each call can override it."""
        self.caller = caller
        self._fold = fold
        self._is_closed = False
        self._loses_reply = False
        self._last_request = 0
        self._unresolved: dict[int, Any] = {}
        """The replies and errors that were lost on purpose, by request number."""

    def lose_next_reply(self) -> None:
        """Drop the next command's reply: the command runs, but the call raises `Unknown`. Use
        `resolve` to get the outcome."""
        self._loses_reply = True

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        self._is_closed = True

    async def ask(
        self,
        key: Any,
        command: Any = None,
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Any:
        self._last_request = number = self._last_request + 1
        is_lost, self._loses_reply = self._loses_reply, False
        pending_call = self._call(key, command, caller, is_query=False)
        if not is_lost:
            return await pending_call
        try:
            self._unresolved[number] = await pending_call
        except (Rejected, CommandFailed) as error:
            self._unresolved[number] = error
        raise Unknown(number)

    async def resolve(
        self,
        request: int | Unknown,
        key: Key | None = None,
        command: Any = None,
        *,
        deadline_s: float | None = None,
    ) -> Any:
        self._check_open()
        number = request.request if isinstance(request, Unknown) else request
        if number not in self._unresolved:
            raise ValueError(f"request {number} did not raise Unknown, or is already resolved")
        outcome = self._unresolved.pop(number)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async def query(
        self,
        key: Any,
        query: Any = None,
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Any:
        return await self._call(key, query, caller, is_query=True)

    async def query_with_position(
        self,
        key: Any,
        query: Any = None,
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> tuple[Any, ClusterPosition]:
        return await self.query(key, query, caller=caller), self._position()

    def ask_many(
        self,
        pairs: Iterable[Item[Any]] | AsyncIterable[Item[Any]],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Replies[Any]:
        batch = _Batch()
        other_caller(caller, self.caller)  # A bad caller fails the whole call, and not one command.
        return Replies(batch, lambda _: self._send_all(batch, pairs, caller))

    def subscribe(
        self,
        *,
        message: type | tuple[type, ...] | None = None,
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = OLDEST_RETAINED,
        all_private: bool = False,
    ) -> AsyncGenerator[Event[Any]]:
        check_position(after)
        wanted = EventFilter.of(actor, key, message, all_private=all_private)
        now = self._position()
        start = now if after is None else after

        def is_visible(event: FoldedEvent, frame: EventFrame) -> bool:
            # `event.to` lists the callers who may read a private event. It is None for a public
            # one.
            if all_private or event.to is None:
                return True
            if self.caller not in event.to:
                return False
            # The caller is in the event's audience. But if the event is older than the
            # subscription, and its audience came from the actor's class, the machine decides
            # whether the caller may still read it.
            if event.position > now or not event.is_from_class:
                return True
            audience = frame.actor_type, frame.key, frame.message_id, event.stored_sender
            with self._fold.machine.turn():
                verdict = self._fold.machine.may_read(self.caller, *audience)
            # If the machine cannot tell, the event can be neither delivered nor skipped.
            if verdict is None:
                raise EventsLost(event.position)
            return verdict

        def is_wanted(event: FoldedEvent, frame: EventFrame) -> bool:
            actor_type = wanted.take_ids(self._fold.machine.state.ids)  # An upgrade may add ids.
            if actor is not None and frame.actor_type != actor_type:
                return False
            if key is not None and frame.key != wanted.key:
                return False
            is_new = start == OLDEST_RETAINED or event.position > start
            return is_new and is_visible(event, frame) and wanted.wants(frame)

        async def events() -> AsyncGenerator[Event[Any]]:
            async for event in self._all_events():
                if is_wanted(event, frame := _frame_of(event)):
                    yield wanted.event(frame, CLUSTER)

        return events()

    async def _call(self, key: Any, message: Any, caller: str | None, *, is_query: bool) -> Any:
        await asyncio.sleep(0)  # Other tasks run during a real call, and may race with this one.
        self._check_open()
        key, message = key_and_message(key, message)
        if self._fold.app.is_query(message.__class__) != is_query:
            kind, method = ("command", "ask") if is_query else ("query", "query")
            raise UnknownMessage(
                f"{message.__class__.__qualname__} is a {kind}: send it with `{method}`"
            )
        call(key, message)  # Raises a client's own errors for what it could not send.
        caller = other_caller(caller, self.caller)
        return self._fold.ask(key, message, caller=self.caller if caller is None else caller)

    async def _send_all(
        self, batch: _Batch, pairs: Iterable[Any] | AsyncIterable[Any], caller: str | None
    ) -> AsyncGenerator[None]:
        if batch.is_stopped:
            return
        async for item in pairs if isinstance(pairs, AsyncIterable) else _as_async(pairs):
            # An item is a key and a command, or only a command if that needs no key.
            arguments: Any = (item,) if hasattr(item, "__message_id__") else item
            try:
                outcome = await self.ask(*arguments, caller=caller)
            except (Rejected, ClientError, CommandFailed, TypeError) as error:
                outcome = error
            batch.outcomes.append(outcome)
            yield
            if batch.is_stopped:
                return

    async def _all_events(self) -> AsyncGenerator[FoldedEvent]:
        taken = 0
        while True:
            self._check_open()
            if taken < len(self._fold.events):
                yield self._fold.events[taken]
                taken += 1
            else:
                await asyncio.sleep(POLL_S)

    def _position(self) -> ClusterPosition:
        """Return the position that follows all events of the last applied entry."""
        return position_in(CLUSTER, (self._fold.machine.state.index, END_OF_INDEX, END_OF_INDEX))

    def _check_open(self) -> None:
        if self._is_closed:
            raise ClientClosed("the client was closed")


def _frame_of(event: FoldedEvent) -> EventFrame:
    """The event as a replica sends it, to be decoded with the subscriber's own classes."""
    key = EventFilter.of(event.actor, event.key).key
    header = event.message_id, event.position, event.actor_type, event.time_ns
    return EventFrame(*header, key, event.body, event.version)


async def _as_async(items: Iterable[Any]) -> AsyncGenerator[Any]:
    for item in items:
        yield item
