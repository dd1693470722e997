"""The asyncio client.

    async with Client.connect("127.0.0.2:7700,127.0.0.3:7700") as client:
        balance = await client.ask("alice", Deposit("alice", 100))

`ask` returns the reply that the command's class promises, or raises one of errors.py. Any number of
tasks may call it at once. Requests are pipelined, up to the window that the cluster grants; beyond it,
`ask` waits. `ask_many` sends any number of commands from one task.

When the connection breaks, or the replica falls silent or is not the leader, the client connects to
the leader or to another address. It sends the unanswered requests again with their old numbers, so
each command is applied once. If a command has no answer by its deadline, `ask` raises Unknown, and
`resolve(unknown)` keeps waiting for the outcome. A restarted process can resume its predecessor's
session: `Client.connect(addresses, session=id)`. Outside of `async with`, the client connects on
first use, so a service can start while the cluster is down.

This file handles time and waiting. asyncio_connection.py owns the socket, session.py decides
what is sent, reconnect.py where the client connects, and lookout.py when it moves.

The way of a call:

1. `_submit` encodes the request, gives it to the session, and schedules a `_flush`. The task then
   awaits the request.
2. `_flush` sends everything that was submitted in this iteration of the event loop, in one write.
3. `_received` passes the replica's bytes to the session, which settles the requests and lists them
   in `session.woken`.
4. `_pass_on` calls `_flush`, which resumes those tasks, and at once sends what they have submitted
   next.

Meanwhile the task `_run` keeps a connection open. The base class, in cluster_client.py, has the
methods that do not depend on asyncio, such as `_take`, `_request` and `_outcome`.

A signal handler may raise an exception between any two lines here, which we call an *interrupt*.
So each change of the session or the connection is a *step*, during which `_in_step` is set. If the
flag is still set when the next step begins, the client drops the connection, and resends what is
unanswered (`_begin_step`). Likewise, `_flush_again` repeats a `_flush` that has not finished.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterable, Iterable
from functools import partial
from math import inf
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar, overload

from attrs import define, field

from ...actors._native import encode_request, set_deadlines, wake
from ...actors.fields.text_keys import Key
from ...actors.message import Command
from ..protocol import client_frames as frames
from ..protocol.client_frames import OLDEST_RETAINED, Position
from .batch import Item
from .callers import OWN_CALLER, other_caller
from .cluster_client import ClusterClient
from .codec import Event, EventFilter, M, position_of
from .errors import ClientClosed, NotApplied, Unknown
from .positions import ClusterPosition
from .reconnecting import failover
from .reconnecting.asyncio_lookout import Watcher
from .request import Request
from .transport.asyncio_batch import Replies, send_all
from .transport.asyncio_connection import Connection, set_done
from .transport.asyncio_events import stream_events
from .transport.deadlines import Deadlines
from .unserved import unopened

Reply = TypeVar("Reply")

WAKE_CHUNK = 256
"""How many tasks are resumed between two writes, so that the cluster works in the meantime."""


@define(eq=False)
class Client(ClusterClient):
    """An asyncio client, which holds one session with a cluster. Tasks on the same event loop may
    share it.

        async with Client.connect("127.0.0.1:7700") as client:
            await client.ask("alice", Account.deposit(100))

    It follows the leader through failovers, and each command is applied exactly once.
    """

    _link: Connection | None = field(default=None, init=False)
    """The current connection, or None between connections."""
    _runner: asyncio.Task[None] | None = field(default=None, init=False)
    """The task that connects and reconnects."""
    _reaction: asyncio.Task[Any] | None = field(default=None, init=False)
    """The task of an async `on_restore`. The event loop holds only a weak reference to it."""
    _loop: asyncio.AbstractEventLoop | None = field(default=None, init=False)
    _opened: asyncio.Event = field(factory=asyncio.Event, init=False)
    """Is set once the session has opened, or has failed for good."""
    _deadlines: Deadlines = field(init=False, repr=False)
    _watcher: Watcher = field(init=False, repr=False)
    _closing: bool = field(default=False, init=False)
    _flushing: bool = field(default=False, init=False)
    """Whether a `_flush` is scheduled or running, so that no other needs to be scheduled."""
    _has_new_commands: bool = field(default=False, init=False)
    """Whether `ask` was called since the last write. The client checks whether its session has been
    idle only before the first of these commands and before their write, so the other commands need
    not read the clock for that."""
    _in_step: bool = field(default=False, init=False)
    """Whether a change of the session or the connection is under way: see `_begin_step`."""
    _retrying: bool = field(default=False, init=False)
    """Whether a retry of refused requests is scheduled."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        self._deadlines = Deadlines(lambda: self.session.waiting())
        self._watcher = self._lookout.io = Watcher(self._tls.context, self.token)

    async def __aenter__(self) -> Self:
        self._running_loop()
        opened = asyncio.create_task(self._opened.wait())
        try:
            done, _ = await asyncio.wait({opened}, timeout=self.connect_s)
        except BaseException:  # The task was cancelled, and nobody else will close the client.
            await self.aclose()
            raise
        finally:
            opened.cancel()
        failure = self.session.dead or self.session.open_failure
        if failure is not None:
            await self.aclose()
            raise failure
        if not done:
            failure = unopened(self.session, self._addresses)
            await self.aclose()
            raise failure
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Close the connection. Also close the session, unless `keep` is set or a command's
        outcome is unknown."""
        self._closing = True
        link = self._link
        if link is not None and link.transport is not None:
            if self._may_close_session:
                link.write(frames.close_session(self.session.id))
            link.transport.close()
        # Do this before the first await, which a cancelled task never gets past.
        if self.session.dead is None:
            self.session.expire(ClientClosed("the client was closed"))
        self._deadlines.set(inf)
        runner, self._runner = self._runner, None
        try:
            if link is not None and link.transport is not None:
                await asyncio.wait({link.lost}, timeout=self.connect_s)
        finally:
            if runner is not None:
                runner.cancel()
            # Pending calls record their outcome in the event loop's next iteration.
            asyncio.get_running_loop().call_soon(self._stop_recording)
        if runner is None:
            await asyncio.sleep(0)
        else:
            await asyncio.wait({runner})

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        """Return the client's event loop. The first call chooses it, and begins to connect."""
        self._check_process()
        loop = asyncio.get_running_loop()
        if self._loop is None:
            if not self._has_begun_recording:
                self._begin_recording()
            self._loop = loop
            self._start()
        elif loop is not self._loop:
            raise RuntimeError(
                "this client was opened in another event loop: open one client in each loop"
            )
        return loop

    # Asking

    if not TYPE_CHECKING:  # A type checker could not see that a proxy's methods must be awaited.

        @property
        def at(self):
            raise AttributeError(
                "only BlockingClient has `at`; with the asyncio client, write "
                '`await client.ask("alice", Account.deposit(100))`, or `client.query` for a query'
            )

    @overload
    async def ask(
        self,
        key: Key,
        command: Command[Reply],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Reply: ...
    @overload
    async def ask(
        self,
        key: Command[Reply],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Reply: ...
    async def ask(
        self,
        key: Any,
        command: Any = None,
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Any:
        """Execute the command exactly once on the actor with this key, and return its reply:
        `cents = await client.ask("alice", Account.deposit(100))`. Pass `caller` to this or any call
        to act as that user."""
        request = self._submit(key, command, False, deadline_s, caller)
        del key, command  # Freeing them is cheaper now, while they are in the CPU cache.
        try:  # This repeats `_wait`, to save the cost of a second coroutine.
            await request
        except BaseException as error:
            self._interrupted(request, error)
            raise
        return request.outcome() if request.is_ready else self._outcome(request)

    def ask_many(
        self,
        pairs: Iterable[Item[Reply]] | AsyncIterable[Item[Reply]],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Replies[Reply]:
        """Send many commands, pipelined. The replies come in order; a failed command's reply is its
        exception.

        `await client.ask_many(pairs)` returns a list, and the deadline applies to the whole call.
        `async for reply in client.ask_many(pairs)` streams in constant memory, and the deadline
        applies to each command. If the call itself raises an exception, pass it to `outcomes_of` to
        learn what happened to each command.
        """
        limit_s = self.deadline_s if deadline_s is None else deadline_s

        # `Replies` calls this once it knows whether it is awaited, or iterated (`per_command`).
        def start(per_command: bool) -> AsyncGenerator[None]:
            loop = self._running_loop()
            batch.deadline_s = inf if per_command else loop.time() + limit_s

            def watch(requests: list[Request]) -> None:
                due_s = loop.time() + limit_s if per_command else batch.deadline_s
                set_deadlines(requests, due_s)
                self._watch(due_s)

            return send_all(batch, pairs, watch)

        batch = self._batch(caller)
        return Replies(batch, start)

    @overload
    async def query(
        self,
        key: Key,
        query: Command[Reply],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Reply: ...
    @overload
    async def query(
        self,
        key: Command[Reply],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Reply: ...
    async def query(
        self,
        key: Any,
        query: Any = None,
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Any:
        """Run a linearizable query, which sees every command acknowledged before it:
        `cents = await client.query("alice", Account.balance())`."""
        request = self._submit(key, query, True, deadline_s, caller)
        del key, query
        try:  # See `ask`.
            await request
        except BaseException as error:
            self._interrupted(request, error)
            raise
        return request.outcome() if request.is_ready else self._outcome(request)

    @overload
    async def query_with_position(
        self,
        key: Key,
        query: Command[Reply],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> tuple[Reply, ClusterPosition]: ...
    @overload
    async def query_with_position(
        self,
        key: Command[Reply],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> tuple[Reply, ClusterPosition]: ...
    async def query_with_position(
        self,
        key: Any,
        query: Any = None,
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> tuple[Any, ClusterPosition]:
        """Like `query`, but also return the log position of the answer.

        `subscribe(after=position)` yields exactly the events emitted since that answer.
        """
        request = self._submit(key, query, True, deadline_s, caller)
        return await self._wait(request), position_of(request, self.cluster_id)

    def _submit(
        self,
        key: Key,
        message: Command[Any],
        is_query: bool,
        deadline_s: float | None,
        caller: str | None = OWN_CALLER,
    ) -> Request:
        """Encode a call, and queue it for the next write. The caller then awaits the request."""
        loop = asyncio.get_running_loop()
        # `_running_loop` checks for a fork, which takes a system call. While a flush is scheduled,
        # skip it, so that the check is made only once per write.
        if loop is not self._loop or not self._flushing:
            self._running_loop()
        caller = None if caller is OWN_CALLER else other_caller(caller, self.caller)
        routes = self._codec.routes if caller is None else self._codec.routes_for_callers
        # Try C first, which is the common case of `_request` without the cost of two calls. C
        # returns None if it cannot encode the message.
        request = None
        if not self._is_observed:
            request = encode_request(routes, key, message, is_query, caller)
        if request is None:
            request = self._request(key, message, is_query, True, caller)
        if not self._has_new_commands and not is_query:
            self._notice_idleness()
            self._has_new_commands = True
        due_s = loop.time() + (self.deadline_s if deadline_s is None else deadline_s)
        self.session.submit_timed(request, loop, due_s)
        if due_s < self._deadlines.due_s or not self._flushing:
            self._watch(due_s)
        return request

    def _watch(self, due_s: float) -> None:
        """Start the timer and schedule a write, after requests with this deadline were
        submitted."""
        if due_s < self._deadlines.due_s:
            self._deadlines.set(due_s)
        self._flush_soon()

    async def _wait(self, request: Request) -> Any:
        try:
            await request
        except BaseException as error:
            self._interrupted(request, error)
            raise
        return self._outcome(request)

    def _abandon(self, request: Request, error: BaseException) -> None:
        """End a call, and schedule a write if a withdrawn query has made room in the window."""
        made_room = request.is_query and not request.settled
        super()._abandon(request, error)
        if made_room and not request.loop.is_closed():
            request.loop.call_soon(self._flush_soon)

    async def resolve(
        self,
        request: int | Unknown,
        key: Key | None = None,
        command: Command[Any] | None = None,
        *,
        deadline_s: float | None = None,
    ) -> Any:
        """Find the outcome of a request that raised Unknown: return its reply, or raise its error.

        In the process that sent the request, pass just the request number. In a process that
        resumed the session, pass the key and the command too. If the command was already applied,
        you get its stored reply; otherwise it is applied now. If you pass only the number in a
        resumed session, an unapplied request raises NotApplied.
        """
        loop = self._running_loop()
        number, unresolved = self._take_unresolved(request)
        if unresolved is None:
            return await self._resolve_earlier(number, key, command, deadline_s)
        due_s = loop.time() + (self.deadline_s if deadline_s is None else deadline_s)
        unresolved.loop, unresolved.overdue, unresolved.deadline_s = loop, False, due_s
        self._watch(due_s)
        return await self._wait(unresolved)

    async def _resolve_earlier(
        self, number: int, key: Key | None, command: Command[Any] | None, deadline_s: float | None
    ) -> Any:
        """Resolve a request of the process whose session this client resumes. If the command was
        not applied, and the caller has passed it, send it now."""
        if self._is_resuming:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self.deadline_s if deadline_s is None else deadline_s):
                    await self._opened.wait()
        try:
            return self._resolved(number, key, command)
        except NotApplied:
            if key is None or command is None:
                raise
        return await self.ask(key, command, deadline_s=deadline_s)

    # Events

    @overload
    def subscribe(
        self,
        *,
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = OLDEST_RETAINED,
        all_private: bool = False,
    ) -> AsyncGenerator[Event[Any]]: ...
    @overload
    def subscribe(
        self,
        *,
        message: type[M] | tuple[type[M], ...],
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = OLDEST_RETAINED,
        all_private: bool = False,
    ) -> AsyncGenerator[Event[M]]: ...
    def subscribe(
        self,
        *,
        message: type | tuple[type, ...] | None = None,
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = OLDEST_RETAINED,
        all_private: bool = False,
    ) -> AsyncGenerator[Event[Any]]:
        """Iterate over the events after a position, each once and in order, even across reconnects:
        `async for event in client.subscribe(actor=Account, key="alice"): ...`.

        `after=None` starts from now: you get the events of any command that this client sends
        afterwards. `message` selects a class or a tuple of classes, and gives `event.message` its
        static type. Raises EventsLost if the requested events are no longer retained, or if the
        cluster was restored to a point earlier than `after`.

        Private events arrive only if they are addressed to this client's caller. `all_private`
        requests every private event, for a service that acts on behalf of every user.
        """
        self._running_loop()
        wanted = EventFilter.of(actor, key, message, all_private=all_private)
        return stream_events(self.session, wanted, after, self._flush_soon, all_private=all_private)

    # Recovery from interrupts and forks

    def _leave_parent(self) -> None:
        # A forked child shares the parent's selector, so dropping the connection now would remove
        # it for the parent too. Setting `_in_step` makes the next step drop it instead, and that
        # step comes only if this process runs the inherited loop.
        self._in_step = self._link is not None
        super()._leave_parent()
        if self._closing:
            self.session.expire(ClientClosed("the client was closed"))

    def _begin_step(self) -> None:
        """Begin to change the session or the connection.

        If the previous step never ended, a signal handler's exception interrupted it. Then everything
        unanswered is sent again on another connection, and applied once.
        """
        self._check_process()
        if self._in_step:
            self._drop()
        self._in_step = True

    def _drop(self) -> None:
        """Abandon the connection after an interrupt, so that everything unanswered is sent
        again."""
        link, self._link = self._link, None
        if link is not None:
            link.leave(failover.TryNext("an exception interrupted the client"))
        self.session.disconnected()

    def _start(self) -> None:
        self._runner = asyncio.create_task(self._run())
        self._runner.add_done_callback(self._ended)

    def _ended(self, runner: asyncio.Task[None]) -> None:
        """Restart the connection task if an exception ended it."""
        if runner.cancelled() or self._closing or self.session.dead is not None:
            return
        now_s = asyncio.get_running_loop().time()
        self._addresses.failed(repr(runner.exception()), now_s, timed_out=False)
        self._drop()
        self._start()

    # The connection

    async def _run(self) -> None:
        """Connect and reconnect until the client is closed or the session ends. Each round of the
        loop lasts as long as one connection."""
        clock = asyncio.get_running_loop().time
        try:
            while self.session.dead is None and not self._closing:
                self._watcher.tls = self._tls.refreshed()
                link = Connection(self)
                try:
                    adopt = partial(self._adopt, link)
                    leave = partial(self._leave_unclosed, link)
                    await self._watcher.use(
                        link, self._lookout, self._check, self.connect_s, adopt, leave
                    )
                finally:
                    self._link = None
                    if self.session.connected_now:
                        self.session.disconnected()
                self._depart(link.departure or failover.CLOSED, clock())
                reaction = self._report_restore()
                if asyncio.iscoroutine(reaction):
                    self._reaction = asyncio.create_task(reaction)
        finally:
            self._watcher.close(self._lookout)
        self._opened.set()

    def _adopt(self, link: Connection) -> None:
        """Begin to use a connection whose socket has just connected."""
        self._link = link
        self._flush_soon()

    def _leave_unclosed(self, link: Connection) -> None:
        """Close the session if nobody needs it, because the event loop is ending and has cancelled
        the connection's task."""
        if self.session.connected_now and self._may_close_session_unasked:
            link.write(frames.close_session(self.session.id))

    def _received(self, connection: Connection, count: int) -> None:
        """Handle `count` bytes that a connection has read into its buffer."""
        self._begin_step()
        session, loop = self.session, connection.loop
        # A departure is a reason to leave the replica. Once there is one, the input is ignored.
        if connection.departure is None:
            departure = self._take(connection.link, count, loop.time())
            # The replica has refused a request. Either leave it, or retry here after a pause.
            if departure is None and session.refusal is not None:
                departure = self._rejected(connection.link, session.refusal)
                if departure is None and not self._retrying:
                    loop.call_later(self._addresses.pause_s(), self._retry)
                    self._retrying = True
                    connection.link.retries += 1
            if departure is not None:
                connection.leave(departure)
        if session.connected_now and not connection.greeted.done():
            set_done(connection.greeted)
        if self.session.opened or self.session.dead is not None:
            self._opened.set()
        self._in_step = False
        self._pass_on()

    def _pass_on(self) -> None:
        """Wake the tasks and subscribers that wait for what the last socket read has brought."""
        if self.session.woken and not self._flushing:
            # Resume the tasks now: their next requests leave one loop iteration earlier.
            try:
                self._flushing = True
                self._flush()
            except (KeyboardInterrupt, SystemExit) as error:
                # The error must stop the event loop, but uvloop would only log it and close the
                # transport.
                asyncio.get_running_loop().call_soon(_raise, error)
            finally:
                self._flush_again()
        else:
            self._flush_soon()

    def _retry(self) -> None:
        self._retrying = False
        self.session.retry()
        self._flush_soon()

    def _flush_soon(self) -> None:
        """Send all requests from this iteration of the event loop in one write."""
        if not self._flushing:
            call_soon = asyncio.get_running_loop().call_soon
            call_soon(self._flush)
            call_soon(self._flush_again)  # This is only needed if `_flush` is interrupted.
            self._flushing = True

    def _flush(self) -> None:
        """Resume the tasks whose replies have arrived, and send the pending output."""
        woken = self.session.woken
        while True:
            wake(woken, WAKE_CHUNK)
            self._begin_step()
            if self._has_new_commands:
                self._notice_idleness()
                self._has_new_commands = False
            # While the leader is overloaded, the session must regularly adjust how much it sends
            # (throttle.py).
            if self.session.throttle.is_active and self.session.dead is None:
                self._deadlines.call_after_pace(self._flush_soon)
                self.session.pace(asyncio.get_running_loop().time())
            link = self._link
            if link is not None and link.is_writable:
                data = self.session.outgoing()
                if data:
                    link.write(data)
            self._in_step = False
            if not woken:
                break
        self._flushing = False

    def _flush_again(self) -> None:
        """Schedule another flush if an exception has interrupted the last one."""
        if self._flushing:
            self._flushing = False
            self._flush_soon()


async def long_poll(client: Client, query: Command[Reply], wait_s: float) -> Reply:
    """Return the answer to a system query that the replica may hold for `wait_s`.

    Meanwhile the client watches its replica as a subscriber does, and does not take the lack of an
    answer for a fault.
    """
    polls = client.session.long_polls
    request = client._submit(b"", query, True, None)  # pyright: ignore[reportPrivateUsage]
    polls.add(request)
    # After `wait_s`, the answer is due like that of any other query.
    timer = request.loop.call_later(wait_s, polls.discard, request)
    try:
        return await client._wait(request)  # pyright: ignore[reportPrivateUsage]
    finally:
        timer.cancel()
        polls.discard(request)


def _raise(error: BaseException) -> None:
    raise error
