"""The asyncio client's interface in front of a `Folded`, for tests of a service.

Replies, errors and events are those of a healthy cluster: test_folded_client.py compares them with a
real client's. There is no session or connection, so no call times out, and no outcome is unknown.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterable, Coroutine, Generator, Iterable
from typing import Any, Self

from attrs import evolve

from ...actors.errors import Rejected
from ...actors.fields.text_keys import Key
from ...actors.schema.routes import key_and_message
from ...actors.testing import CLUSTER, CommandFailed, Folded
from ...actors.testing import Event as FoldedEvent
from ..protocol.client_frames import END_OF_INDEX, OLDEST_RETAINED, Position
from .batch import Item
from .codec import Event, EventFilter, call
from .errors import ClientClosed, ClientError, UnknownMessage
from .outcomes import attach
from .positions import ClusterPosition, position_in

POLL_S = 0.005
"""Subscriptions poll, because a test often drives its `Folded` from outside the service's event loop."""


class FoldedClient:
    """Stands in for the asyncio `Client` in a test, and sends its calls to a `Folded`.

        fold = Folded(app)
        async with FoldedClient(fold) as client:
            await client.ask("alice", Account.deposit(100))
        assert fold.actor(Account, "alice").cents == 100

    Its `ask`, `ask_many`, `query`, `query_with_position`, `subscribe` and `aclose` are those of a
    client. Use the `Folded` to advance time and to finish effects.
    """

    def __init__(self, fold: Folded, *, caller: str = "") -> None:
        """`caller` is the user for whom it acts, unless a call names another."""
        self.caller = caller
        self._fold = fold
        self._is_closed = False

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
        caller: str | None = None,
    ) -> Any:
        return await self._call(key, command, caller, is_query=False)

    async def query(
        self,
        key: Any,
        query: Any = None,
        *,
        deadline_s: float | None = None,
        caller: str | None = None,
    ) -> Any:
        return await self._call(key, query, caller, is_query=True)

    async def query_with_position(
        self,
        key: Any,
        query: Any = None,
        *,
        deadline_s: float | None = None,
        caller: str | None = None,
    ) -> tuple[Any, ClusterPosition]:
        return await self.query(key, query, caller=caller), self._position()

    def ask_many(
        self,
        pairs: Iterable[Item[Any]] | AsyncIterable[Item[Any]],
        *,
        deadline_s: float | None = None,
        caller: str | None = None,
    ) -> "_Replies":
        return _Replies(self._outcomes(pairs, caller))

    def subscribe(
        self,
        *,
        message: type | tuple[type, ...] | None = None,
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = OLDEST_RETAINED,
        all_private: bool = False,
    ) -> AsyncGenerator[Event[Any], None]:
        wanted = EventFilter.of(actor, key, message)
        start = self._position() if after is None else after

        def is_wanted(event: FoldedEvent) -> bool:
            if actor not in (None, event.actor):
                return False
            if key is not None and self._encoded_key(event) != wanted.key:
                return False
            is_new = start == OLDEST_RETAINED or event.position > start
            is_visible = all_private or event.to is None or self.caller in event.to
            return is_new and is_visible and (not message or type(event.message) in wanted.classes)

        def as_decoded(event: FoldedEvent) -> FoldedEvent:
            """A client can decode only what the subscription's classes describe."""
            return evolve(
                event,
                key=event.key if actor else self._encoded_key(event),
                message=event.message if wanted.classes else None,
            )

        return (as_decoded(event) async for event in self._all_events() if is_wanted(event))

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
        return self._fold.ask(key, message, caller=self.caller if caller is None else caller)

    async def _outcomes(
        self, pairs: Iterable[Any] | AsyncIterable[Any], caller: str | None
    ) -> AsyncGenerator[Any, None]:
        async for item in pairs if isinstance(pairs, AsyncIterable) else _as_async(pairs):
            pair: Any = (item,) if hasattr(item, "__message_id__") else item
            try:
                outcome = await self.ask(*pair, caller=caller)
            except (Rejected, ClientError, CommandFailed, TypeError) as error:
                outcome = error
            yield outcome

    async def _all_events(self) -> AsyncGenerator[FoldedEvent, None]:
        taken = 0
        while True:
            self._check_open()
            if taken < len(self._fold.events):
                yield self._fold.events[taken]
                taken += 1
            else:
                await asyncio.sleep(POLL_S)

    def _encoded_key(self, event: FoldedEvent) -> bytes:
        return self._fold.app.actor_types[event.actor_type].encode_key(event.key)

    def _position(self) -> ClusterPosition:
        return position_in(CLUSTER, (self._fold.machine.state.index, END_OF_INDEX, END_OF_INDEX))

    def _check_open(self) -> None:
        if self._is_closed:
            raise ClientClosed("the client was closed")


class _Replies(Coroutine[Any, Any, list[Any]]):
    """Can be awaited, iterated or made a task, like those of transport/asyncio_batch.py."""

    def __init__(self, stream: AsyncGenerator[Any, None]) -> None:
        self._stream = stream
        self._list = self._collect()

    async def _collect(self) -> list[Any]:
        outcomes: list[Any] = []
        try:
            async for outcome in self._stream:
                outcomes.append(outcome)
        except BaseException as error:
            attach(error, outcomes)
            raise
        return outcomes

    def __aiter__(self) -> AsyncGenerator[Any, None]:
        self._list.close()
        return self._stream

    async def stop(self) -> list[Any]:
        """No command is sent ahead of the reader, so no outcome is left."""
        await self._stream.aclose()
        return []

    def __await__(self) -> Generator[Any, None, list[Any]]:
        return self._list.__await__()

    def send(self, value: Any, /) -> Any:
        return self._list.send(value)

    def throw(self, *error: Any) -> Any:  # pyright: ignore[reportIncompatibleMethodOverride]
        return self._list.throw(*error)

    def close(self) -> None:
        self._list.close()


async def _as_async(items: Iterable[Any]) -> AsyncGenerator[Any, None]:
    for item in items:
        yield item
