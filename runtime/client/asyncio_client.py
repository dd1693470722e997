"""The asyncio client.

    async with Client.connect("127.0.0.2:7700,127.0.0.3:7700") as client:
        balance = await client.ask("alice", Deposit("alice", 100))

`ask` returns the reply that the command's class promises, or raises one of errors.py. Any number of
tasks may ask at once. Requests are pipelined, up to the window that the cluster grants; beyond it,
`ask` waits.

When the connection breaks, or the replica falls silent or is not the leader, the client connects to
the leader or to another address. It sends the unanswered requests again with their old numbers, so
each command is applied once. If a command has no answer by its deadline, `ask` raises Unknown, and
`resolve(unknown)` waits on for the outcome. A process that was restarted goes on with the session
of the one before: `Client.connect(addresses, session=id)`.

This file has the time and the waiting. asyncio_connection.py has the socket, session.py decides
what is sent, reconnect.py where the client connects, and liveness.py when it gives up.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Awaitable
from types import TracebackType
from typing import Any, Self, TypeVar, cast, overload

from attrs import define, field

from ...actors.message import Command
from ...actors.schema.routes import Key
from ..protocol import client_frames as frames
from ..protocol.client_frames import BEFORE_ALL, Position
from . import failover
from .asyncio_connection import Connection, set_outcome
from .cluster_client import ClusterClient
from .codec import ATTEMPT_S, Call, Event, EventFilter, M, call
from .errors import ClientClosed, ClientError, NotApplied, Unknown, WrongCluster
from .history import Recording
from .reconnect import Address
from .subscriptions import Subscription
from .window_queue import WindowQueue

Reply = TypeVar("Reply")
Outcome = tuple["frames.Reply | frames.Answer | None", Exception | None]

OUTCOMES_KEPT_MAX = 4096


@define(eq=False)
class _Waiting:
    """A call of `ask` or `query`, also after it was given up."""

    client: "Client"
    call: Call
    future: "asyncio.Future[Any]"
    is_query: bool = False
    number: int = 0
    recording: Recording | None = None
    position: Position = BEFORE_ALL
    """Of a query: where in the log its answer was true."""

    def __call__(
        self, reply: "frames.Reply | frames.Answer | None", error: Exception | None
    ) -> None:
        self.client._landed(self, reply, error)  # pyright: ignore[reportPrivateUsage]


@define(eq=False)
class Client(ClusterClient):
    """One session with a cluster, for the tasks of one event loop."""

    _link: Connection | None = field(default=None, init=False)
    _runner: "asyncio.Task[None] | None" = field(default=None, init=False)
    _loop: asyncio.AbstractEventLoop | None = field(default=None, init=False)
    _opened: asyncio.Event = field(factory=asyncio.Event, init=False)
    _commands: WindowQueue = field(init=False)
    _queries: WindowQueue = field(init=False)
    _closing: bool = field(default=False, init=False)
    _flushing: bool = field(default=False, init=False)
    _in_step: bool = field(default=False, init=False)
    _retrying: bool = field(default=False, init=False)
    _outcomes: dict[int, Outcome] = field(factory=dict[int, Outcome], init=False)
    _abandoned: dict[int, _Waiting] = field(factory=dict[int, _Waiting], init=False)

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        self._commands = WindowQueue(self._command_room)
        self._queries = WindowQueue(self._query_room)

    async def __aenter__(self) -> Self:
        self._begin_recording()
        self._loop = asyncio.get_running_loop()
        self._start()
        opened = asyncio.create_task(self._opened.wait())
        try:
            done, _ = await asyncio.wait({opened}, timeout=self.connect_s)
        except BaseException:  # The task was cancelled: nobody will close the client.
            await self.aclose()
            raise
        finally:
            opened.cancel()
        if self.session.dead is not None:
            await self.aclose()
            raise self.session.dead
        if not done:
            unopened = self._unopened()
            await self.aclose()
            raise unopened
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Close the connection, and the session too unless it is kept or a request is unknown."""
        self._closing = True
        link = self._link
        if link is not None and link.transport is not None:
            if not self.keep and self.session.is_settled and not self._outcomes:
                link.transport.write(frames.close_session(self.session.id))
            link.transport.close()
            await asyncio.wait({link.lost}, timeout=self.connect_s)
        if self._runner is not None:
            self._runner.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._runner
            self._runner = None
        if self.session.dead is None:
            self.session.expire(ClientClosed("the client was closed"))
        self._wake_room()
        # Calls that still wait record their end in the next turn of the event loop.
        await asyncio.sleep(0)
        self._stop_recording()

    def _check_loop(self) -> None:
        if self._loop is not None and self._loop is not asyncio.get_running_loop():
            raise RuntimeError(
                "this client was opened in another event loop: open one client in each loop"
            )

    def _command_room(self) -> int:
        return 1 if self.session.dead is not None else self.session.room

    def _query_room(self) -> int:
        return 1 if self.session.dead is not None else self.session.query_room

    def _wake_room(self) -> None:
        """Let waiting calls go on: as many as have room, or all if the session is over, to fail."""
        for turns in (self._commands, self._queries):
            if self.session.dead is not None:
                turns.end()
            else:
                turns.give()

    # Asking

    async def ask(
        self, key: Key, command: Command[Reply], *, deadline_s: float | None = None
    ) -> Reply:
        """Have the actor with this key handle the command, once; return its reply."""
        return await self._ask(self._waiting(key, command), deadline_s)

    async def query(
        self, key: Key, query: Command[Reply], *, deadline_s: float | None = None
    ) -> Reply:
        """Have the actor answer from its state, which includes every command acknowledged
        before."""
        return await self._ask(self._waiting(key, query, is_query=True), deadline_s)

    async def query_with_position(
        self, key: Key, query: Command[Reply], *, deadline_s: float | None = None
    ) -> tuple[Reply, Position]:
        """The answer of `query`, and the position at which it was true: `subscribe(after=position)`
        gives every event that the answer does not know of."""
        waiting = self._waiting(key, query, is_query=True)
        return await self._ask(waiting, deadline_s), waiting.position

    def _waiting(self, key: Key, message: Command[Any], *, is_query: bool = False) -> _Waiting:
        self._check_loop()
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        waiting = _Waiting(self, call(key, message), future, is_query)
        if self._recorder is not None:
            waiting.recording = self._recorder.invoke(key, message)
        return waiting

    async def _ask(self, waiting: _Waiting, deadline_s: float | None) -> Any:
        session, encoded, future = self.session, waiting.call, waiting.future
        is_query = waiting.is_query
        turns, number_it = (
            (self._queries, session.query) if is_query else (self._commands, session.command)
        )

        async def ask() -> Any:
            await turns.take(future)
            try:
                self._begin_step()
                waiting.number = number_it(
                    encoded.message_id,
                    encoded.key,
                    encoded.body,
                    waiting,
                    encoded.version,
                    encoded.key_type,
                )
                self._in_step = False
            except Exception as error:
                if isinstance(error, ClientError):  # Any other is a signal handler's.
                    self._in_step = False
                turns.give()  # The room that was taken is the next caller's.
                raise
            self._flush_soon()
            return await future

        try:
            return await self._within(waiting, ask(), deadline_s)
        finally:
            if is_query and waiting.number:
                session.forget_query(waiting.number)
                turns.give()

    async def resolve(
        self,
        request: "int | Unknown",
        key: Key | None = None,
        command: Command[Any] | None = None,
        *,
        deadline_s: float | None = None,
    ) -> Any:
        """Find out how a request ended that `ask` left Unknown: return its reply, or raise its
        error.

        In the process that asked, the number is enough. In one that has resumed the session, give
        the key and the command again: if the command was applied, its reply is returned; if not, it
        is applied now. Without them, NotApplied is raised.
        """
        self._check_loop()
        number = request.request if isinstance(request, Unknown) else request
        waiting = self._abandoned.pop(number, None)
        if waiting is None:
            return await self._resolve_earlier(number, key, command, deadline_s)
        waiting.future = asyncio.get_running_loop().create_future()

        async def wait() -> Any:
            if number in self._outcomes:
                self._landed(waiting, *self._outcomes.pop(number))
            return await waiting.future

        return await self._within(waiting, wait(), deadline_s)

    async def _resolve_earlier(
        self, number: int, key: Key | None, command: Command[Any] | None, deadline_s: float | None
    ) -> Any:
        try:
            return self._resolved(number, key, command)
        except NotApplied:
            if key is None or command is None:
                raise
        return await self.ask(key, command, deadline_s=deadline_s)

    async def _within(
        self, waiting: _Waiting, outcome: Awaitable[Any], deadline_s: float | None
    ) -> Any:
        """Wait for the outcome until the deadline, and record it. If there is none, keep the
        request for `resolve`."""
        limit_s = self.deadline_s if deadline_s is None else deadline_s
        timer = asyncio.get_running_loop().call_later(limit_s, _time_out, waiting)
        try:
            reply = await outcome
        except BaseException as error:
            if waiting.recording is not None:
                waiting.recording.ended(error)
            raise
        else:
            if waiting.recording is not None:
                waiting.recording.answered(reply)
            return reply
        finally:
            timer.cancel()
            if not waiting.is_query and self.session.waiting_for(waiting.number, waiting):
                self.session.pin(waiting.number, waiting)
                self._abandoned[waiting.number] = waiting

    def _landed(
        self,
        waiting: _Waiting,
        reply: "frames.Reply | frames.Answer | None",
        error: Exception | None,
    ) -> None:
        """The outcome of a request: given to whoever waits for it, else kept for `resolve`."""
        if not waiting.future.done():
            result: Any = None
            wrong = error
            if reply is not None:
                if isinstance(reply, frames.Answer):
                    waiting.position = reply.position
                try:
                    result = waiting.call.decode(reply)
                except Exception as unreadable:  # noqa: BLE001 (a validator may raise anything)
                    wrong = unreadable
            if set_outcome(waiting.future, result, wrong):
                return
        if self._abandoned.get(waiting.number) is waiting:
            self._outcomes[waiting.number] = (reply, error)
            if len(self._outcomes) > OUTCOMES_KEPT_MAX:
                oldest = next(iter(self._outcomes))
                del self._outcomes[oldest], self._abandoned[oldest]

    # Events

    @overload
    def subscribe(
        self,
        *,
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = BEFORE_ALL,
        all_private: bool = False,
    ) -> AsyncGenerator[Event[Any], None]: ...
    @overload
    def subscribe(
        self,
        *,
        message: type[M] | tuple[type[M], ...],
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = BEFORE_ALL,
        all_private: bool = False,
    ) -> AsyncGenerator[Event[M], None]: ...
    def subscribe(
        self,
        *,
        message: type | tuple[type, ...] | None = None,
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = BEFORE_ALL,
        all_private: bool = False,
    ) -> AsyncGenerator[Event[Any], None]:
        """Iterate over events, from behind a position on; None: from this call on, so that the
        events of all that this client asks for later are among them.

        `message`: only events of this class, or of these; type checkers then know the class of
        `event.message`. Every event comes once and in order, also after a reconnect. Raises
        EventsLost if the cluster no longer keeps what was asked for.

        Private events come if they are addressed to this client's caller. `all_private` asks for
        all of them, as a service does that acts for every user.
        """
        self._check_loop()
        wanted = EventFilter.of(actor, key, message)
        came = asyncio.Event()
        subscription = self.session.subscribe(
            wanted.actor_type, wanted.key, after, came.set, all_private=all_private
        )
        self._flush_soon()
        events = self._events(wanted, subscription, came)
        with contextlib.suppress(StopIteration):
            events.__anext__().__await__().send(None)
        return events

    async def _events(
        self, wanted: EventFilter, subscription: Subscription, came: asyncio.Event
    ) -> AsyncGenerator[Event[Any], None]:
        try:
            # Taken by `subscribe`, so that even a subscription that nobody reads is ended.
            yield cast(Any, None)
            while True:
                event = self._next_event(subscription)
                if event is None:
                    came.clear()
                    await came.wait()
                elif wanted.wants(event):
                    yield wanted.event(event)
        finally:
            self.session.subscriptions.unsubscribe(subscription)
            self._flush_soon()

    def _next_event(self, subscription: Subscription) -> "frames.EventFrame | None":
        event = self.session.subscriptions.next_event(subscription)
        if event is None:
            self._flush_soon()  # it may have asked for more
        return event

    # What an exception interrupted

    def _begin_step(self) -> None:
        """Begin to change the session or the connection.

        If the step before never ended, a signal handler's exception interrupted it. Then everything
        unanswered is sent again on another connection, and applied once.
        """
        if self._in_step:
            self._drop()
        self._in_step = True

    def _drop(self) -> None:
        link, self._link = self._link, None
        if link is not None:
            link.leave(failover.TryNext("an exception interrupted the client"))
        self.session.disconnected()

    def _start(self) -> None:
        self._runner = asyncio.create_task(self._run())
        self._runner.add_done_callback(self._ended)

    def _ended(self, runner: "asyncio.Task[None]") -> None:
        """Go on if an exception ended the task that keeps the connection."""
        if runner.cancelled() or self._closing or self.session.dead is not None:
            return
        now_s = asyncio.get_running_loop().time()
        self._addresses.failed(repr(runner.exception()), now_s, timed_out=False)
        self._drop()
        self._start()

    # The connection

    async def _run(self) -> None:
        """Connect, and again whenever the connection ends, until closed or the session is over."""
        now_s = asyncio.get_running_loop().time
        while self.session.dead is None and not self._closing:
            address, pause_s = self._addresses.next(now_s())
            if pause_s:
                await asyncio.sleep(pause_s)
            link = Connection(self)
            try:
                await self._converse(link, address)
            except (OSError, UnicodeError) as error:
                link.leave(failover.on_exception(error))
            finally:
                self._link = None
                link.close()
                if self.session.connected_now:
                    self.session.disconnected()
            self._depart(link.departure or failover.CLOSED, now_s())
        self._opened.set()
        self._wake_room()

    async def _converse(self, link: Connection, address: Address) -> None:
        """Use one connection until it ends."""
        self._liveness.several = self._addresses.several
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(ATTEMPT_S if self._addresses.several else self.connect_s):
            host = None if self._tls is None else address[0]
            await loop.create_connection(
                lambda: link, *address, ssl=self._tls, server_hostname=host
            )
            self._link = link
            self._liveness.began(loop.time())
            self._flush_soon()
            await link.greeted
        while not link.lost.done():
            why, ping, look_s = self._liveness.look(
                loop.time(),
                waiting=self.session.is_waiting,
                listening=len(self.session.subscriptions) > 0,
            )
            if why:
                link.leave(failover.TryNext(why, timed_out=True))
                return
            if ping and link.transport is not None and link.writable:
                link.transport.write(frames.ping(0))
            await asyncio.wait({link.lost}, timeout=look_s)

    def _received(self, link: Connection, received: "list[frames.Frame]") -> None:
        self._begin_step()
        session, replies = self.session, self.session.replies
        self._liveness.heard(asyncio.get_running_loop().time())
        for frame in received:
            if isinstance(frame, frames.Welcome) and not session.connected_now:
                self._welcomed(link, frame)
            elif isinstance(frame, frames.Error):
                link.leave(failover.on_error(frame))
            elif session.connected_now:
                session.receive(frame)
        if session.replies != replies:
            self._addresses.served()
            self._liveness.several = self._addresses.several
            self._liveness.answered()
            link.retries = 0
        if session.opened or session.dead is not None:
            self._opened.set()
        if session.refusal is not None:
            self._refused(link, session.refusal)
        self._wake_room()
        self._in_step = False
        self._flush_soon()

    def _welcomed(self, link: Connection, welcome: frames.Welcome) -> None:
        try:
            self.session.connected(welcome)
        except WrongCluster as error:
            link.leave(failover.Ban(str(error)))
        set_outcome(link.greeted, None)

    def _refused(self, link: Connection, refusal: frames.Refused) -> None:
        """Go to the leader or to another replica, or ask this one again after a pause."""
        decision = failover.on_rejection(
            refusal, has_alternatives=self._addresses.several, retries=link.retries
        )
        if not isinstance(decision, failover.Retry):
            link.leave(decision)
        elif not self._retrying:
            self._retrying = True
            link.retries += 1
            pause_s = self._addresses.pause_s()
            asyncio.get_running_loop().call_later(pause_s, self._retry)

    def _retry(self) -> None:
        self._retrying = False
        self.session.retry()
        self._flush_soon()

    def _flush_soon(self) -> None:
        """Send everything that is asked in this turn of the event loop in one write."""
        if not self._flushing:
            call_soon = asyncio.get_running_loop().call_soon
            call_soon(self._flush)
            call_soon(self._flush_again)
            self._flushing = True

    def _flush(self) -> None:
        self._begin_step()
        link = self._link
        if link is not None and link.transport is not None and link.writable:
            data = self.session.outgoing()
            if data:
                link.transport.write(data)
        self._in_step = self._flushing = False

    def _flush_again(self) -> None:
        if self._flushing:  # An exception interrupted `_flush`.
            self._flush()


def _time_out(waiting: _Waiting) -> None:
    if waiting.future.done():
        return
    client = waiting.client
    overdue = client._overdue(waiting.number, waiting, is_query=waiting.is_query)  # pyright: ignore[reportPrivateUsage]
    set_outcome(waiting.future, None, overdue)
