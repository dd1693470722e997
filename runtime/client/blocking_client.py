"""The blocking client: like asyncio_client.py, but without an event loop.

    with BlockingClient.connect("127.0.0.2:7700,127.0.0.3:7700") as client:
        balance = client.ask("alice", Deposit("alice", 100))
        replies = client.ask_many((name, Deposit(name, 1)) for name in names)

`ask_many` fills the window, so it is as fast as many tasks. Threads may share a client: they take
turns, and the one that has its turn also sends the requests of those that wait. So eight threads do
nearly as much with one client as with eight. While a thread waits for events, the others may have
to wait for 50 ms. A forked child gets a session of its own.

The client uses its connection only inside calls. After a long silence the gateway may have closed
it, and the next call connects again.
"""

import os
import select
import socket
import ssl
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable
from contextlib import AbstractContextManager
from threading import RLock
from types import TracebackType
from typing import Any, Self, TypeVar, cast, overload

from attrs import define, field

from ...actors.message import Command
from ...actors.schema.routes import Key
from ..protocol import client_frames as frames
from ..protocol.client_frames import BEFORE_ALL, Position
from . import failover
from .cluster_client import ClusterClient
from .codec import ATTEMPT_S, Call, Event, EventFilter, M, call
from .errors import ClientClosed, ClientError, NotApplied, Unknown, WrongCluster
from .history import Recording
from .session import Session
from .subscriptions import Subscription

Reply = TypeVar("Reply")

RECEIVE_BYTES = 256 * 1024
NOT_YET = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
UNRESOLVED_MAX = 4096
TURN_S = 0.05
HANDOVER_S = 0.0001
"""How long a thread that waits for events has the client for itself, and leaves it to others."""


class _Leave(Exception):
    """Raised to give up the connection."""

    def __init__(self, departure: failover.Departure) -> None:
        self.departure = departure


@define(eq=False)
class _Asked:
    """One request, and its outcome once there is one."""

    call: Call | None
    """None: it could not be encoded."""
    is_query: bool = False
    recording: Recording | None = None
    number: int = 0
    """-1 while it is given one."""
    reply: "frames.Reply | frames.Answer | None" = None
    error: Exception | None = None
    done: bool = False

    def __call__(
        self, reply: "frames.Reply | frames.Answer | None", error: Exception | None
    ) -> None:
        self.reply, self.error, self.done = reply, error, True

    def result(self) -> Any:
        """The reply object, or the error raised."""
        if self.error is not None:
            raise self.error
        assert self.reply is not None and self.call is not None
        return self.call.decode(self.reply)


@define(eq=False)
class BlockingClient(ClusterClient):
    """One session with a cluster."""

    _socket: socket.socket | None = field(default=None, init=False)
    _poll: "select.poll | None" = field(default=None, init=False)
    _decoder: frames.Decoder = field(factory=frames.Decoder, init=False)
    _greet_by_s: float | None = field(default=None, init=False)
    """When the gateway must have sent its greeting; None once it has."""
    _unsent: bytes = field(default=b"", init=False)
    _retries: int = field(default=0, init=False)
    _lock: AbstractContextManager[Any] = field(factory=RLock, init=False)
    _in_step: bool = field(default=False, init=False)
    _process: int = field(factory=os.getpid, init=False)
    """The process to which the session belongs."""
    _child_locks: dict[int, Any] = field(factory=dict[int, Any], init=False)
    """The lock of a forked child, by its process id."""
    _pumped_s: float = field(default=0.0, init=False)
    _unresolved: dict[int, _Asked] = field(factory=dict[int, _Asked], init=False)
    _joining: deque[_Asked] = field(factory=deque[_Asked], init=False)
    """Requests of threads that wait for their turn. The thread that has it sends them as well."""
    _waiting: set[_Asked] = field(factory=set[_Asked], init=False)
    """All requests of threads that wait for their turn, also those that were sent."""

    def __enter__(self) -> Self:
        self._begin_recording()
        self._check_process()
        deadline = time.monotonic() + self.connect_s
        try:
            while not self.session.opened:
                self._check_alive()
                if not self._pump(deadline):
                    raise self._unopened()
        except BaseException:
            self._drop()
            self._stop_recording()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection, and the session too unless it is kept or a request is unknown."""
        self._check_process()
        if self._socket is not None:
            if (
                not self.keep
                and self.session.is_settled
                and not self._unresolved
                and not self._unsent
            ):
                try:
                    self._socket.send(frames.close_session(self.session.id))
                except OSError:
                    pass  # it expires by itself
            self._drop()
        if self.session.dead is None:
            self.session.expire(ClientClosed("the client was closed"))
        self._stop_recording()

    # Asking

    def ask(self, key: Key, command: Command[Reply], *, deadline_s: float | None = None) -> Reply:
        """Have the actor with this key handle the command, once; return its reply."""
        return self._ask(key, command, deadline_s)

    def ask_many(
        self,
        pairs: Iterable[tuple[Key, Command[Reply]]],
        *,
        deadline_s: float | None = None,
    ) -> list[Reply | Exception]:
        """Ask them all, pipelined. Returns the replies in order; an exception stands for a
        failure."""
        replies: list[Reply | Exception] = []
        with self._one_thread():
            deadline = self._deadline(deadline_s)
            asked = [self._send(key, command, deadline) for key, command in pairs]
            for one in asked:
                try:
                    replies.append(self._outcome(one, deadline))
                except Exception as error:
                    if not one.done and not isinstance(error, ClientError):
                        raise  # It is a signal handler's, and no outcome.
                    replies.append(error)
        return replies

    def query(self, key: Key, query: Command[Reply], *, deadline_s: float | None = None) -> Reply:
        """Have the actor answer from its state, which includes every command acknowledged
        before."""
        return self._ask(key, query, deadline_s, is_query=True)

    def query_with_position(
        self, key: Key, query: Command[Reply], *, deadline_s: float | None = None
    ) -> tuple[Reply, Position]:
        """The answer of `query`, and the position at which it was true: `events(after=position)`
        gives every event that the answer does not know of."""
        with self._one_thread():
            deadline = self._deadline(deadline_s)
            asked = self._send(key, query, deadline, is_query=True)
            reply = self._outcome(asked, deadline)
        assert isinstance(asked.reply, frames.Answer)
        return reply, asked.reply.position

    def _ask(
        self,
        key: Key,
        message: Command[Any],
        deadline_s: float | None,
        *,
        is_query: bool = False,
    ) -> Any:
        lock, deadline = self._one_thread(), self._deadline(deadline_s)
        # While another thread waits for its answer, that one may send this request too.
        joined = self._join(key, message, is_query=is_query) if self._in_step else None
        try:
            with lock:
                if joined is None:
                    asked = self._send(key, message, deadline, is_query=is_query)
                else:
                    asked = joined
                    self._waiting.discard(asked)
                    self._await_number(asked, deadline)
                return self._outcome(asked, deadline)
        finally:
            if joined is not None:
                self._waiting.discard(joined)
            if self._waiting:
                time.sleep(HANDOVER_S)  # Else this thread would have the lock again at once.

    def _join(self, key: Key, message: Command[Any], *, is_query: bool) -> _Asked:
        asked = _Asked(call(key, message), is_query)
        if self._recorder is not None:
            asked.recording = self._recorder.invoke(key, message)
        self._waiting.add(asked)
        self._joining.append(asked)
        return asked

    def _await_number(self, asked: _Asked, deadline: float) -> None:
        """Wait until a request of `_joining` has its number. If it gets none, the error is its
        outcome."""
        try:
            while asked.number <= 0 and not asked.done:
                self._check_alive()
                if not self._pump(deadline):
                    asked.number = self.session.number_of(asked)
                    if not asked.number:
                        raise self._overdue(0, asked, is_query=asked.is_query)
        except ClientError as error:
            asked(None, error)

    def _take_joining(self) -> None:
        """Number the requests of other threads, as far as there is room."""
        session, joining = self.session, self._joining
        while joining and (session.query_room if joining[0].is_query else session.room) > 0:
            asked = joining[0]
            if not asked.done:
                # An exception may have interrupted this when it was half done.
                number = session.number_of(asked) if asked.number else 0
                asked.number = number or -1
                if not number:
                    self._number(asked)
            joining.popleft()

    def resolve(
        self,
        request: "int | Unknown",
        key: Key | None = None,
        command: Command[Any] | None = None,
        *,
        deadline_s: float | None = None,
    ) -> Any:
        """Find out how a request ended that was left Unknown; see Client.resolve."""
        number = request.request if isinstance(request, Unknown) else request
        with self._one_thread():
            asked = self._unresolved.pop(number, None)
            if asked is not None:
                return self._outcome(asked, self._deadline(deadline_s))
            try:
                return self._resolved(number, key, command)
            except NotApplied:
                if key is None or command is None:
                    raise
            return self.ask(key, command, deadline_s=deadline_s)

    @overload
    def events(
        self,
        *,
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = BEFORE_ALL,
        all_private: bool = False,
        silence_s: float | None = None,
    ) -> Generator[Event[Any], None, None]: ...
    @overload
    def events(
        self,
        *,
        message: type[M] | tuple[type[M], ...],
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = BEFORE_ALL,
        all_private: bool = False,
        silence_s: float | None = None,
    ) -> Generator[Event[M], None, None]: ...
    def events(
        self,
        *,
        message: type | tuple[type, ...] | None = None,
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = BEFORE_ALL,
        all_private: bool = False,
        silence_s: float | None = None,
    ) -> Generator[Event[Any], None, None]:
        """Iterate over the events after a position; None: from this call on. End after a silence.

        `message`: only events of this class, or of these. See Client.subscribe.
        """
        with self._one_thread():
            wanted = EventFilter.of(actor, key, message)
            subscription = self.session.subscribe(
                wanted.actor_type, wanted.key, after, lambda: None, all_private=all_private
            )
            events = self._events(wanted, subscription, silence_s)
            next(events)
            deadline = self._deadline(silence_s)
            while subscription.number in self.session.subscriptions.starting:
                if not self._pump(deadline):
                    break  # It begins as soon as there is a connection.
        return events

    def _events(
        self, wanted: EventFilter, subscription: Subscription, silence_s: float | None
    ) -> Generator[Event[Any], None, None]:
        subscriptions = self.session.subscriptions
        try:
            yield cast(Any, None)  # Taken by `events`, so that even one that nobody reads is ended.
            while True:
                deadline = time.monotonic() + (1e9 if silence_s is None else silence_s)
                event = None
                while event is None or not wanted.wants(event):
                    with self._one_thread():
                        event = subscriptions.next_event(subscription)
                        if event is None:
                            now_s = time.monotonic()
                            if now_s >= deadline:
                                return
                            self._pump(min(deadline, now_s + TURN_S))
                            event = subscriptions.next_event(subscription)
                    if event is None:
                        time.sleep(HANDOVER_S)
                yield wanted.event(event)
        finally:
            subscriptions.unsubscribe(subscription)

    def _deadline(self, given_s: float | None) -> float:
        return time.monotonic() + (self.deadline_s if given_s is None else given_s)

    def _one_thread(self) -> AbstractContextManager[Any]:
        """Threads that share the client take turns."""
        self._check_process()
        return self._lock

    def _check_process(self) -> None:
        """In a forked child, begin with a session and a connection of its own: those that it has
        are its parent's."""
        process = os.getpid()
        if self._process == process:
            return
        # A thread of the parent may hold its lock. All threads of the child get the same new one.
        self._lock = self._child_locks.setdefault(process, RLock())
        with self._lock:
            if self._process != process:
                self._leave_parent()
                self._process = process  # Last, so that an interrupted change is made again.

    def _leave_parent(self) -> None:
        parents = self.session
        self._drop()
        parents.expire(ClientClosed("the request was made by the parent process"))
        self._unresolved.clear()
        self._joining.clear()
        self._waiting.clear()
        self.session = Session(cluster_id=parents.cluster_id, caller=parents.caller)
        if self._recorder is not None:
            self._begin_recording()

    def _begin_step(self) -> None:
        """Begin to change the session or the connection.

        If the step before never ended, a signal's exception interrupted it, and may have left a
        frame half sent or half read. Then everything unanswered is sent again on another
        connection, and applied once.
        """
        if self._in_step:
            self._drop()
        self._in_step = True

    def _check_alive(self) -> None:
        if self.session.dead is not None:
            raise self.session.dead

    def _send(
        self, key: Key, message: Command[Any], deadline: float, *, is_query: bool = False
    ) -> _Asked:
        """Number the request once there is room. If it cannot be sent, the error is its outcome."""
        asked = _Asked(None, is_query)
        try:
            asked.call = call(key, message)
        except Exception as error:  # noqa: BLE001 - raised where the outcome is asked for
            asked(None, error)
            return asked
        if self._recorder is not None:
            asked.recording = self._recorder.invoke(key, message)
        session = self.session
        try:
            while (session.query_room if is_query else session.room) <= 0:
                self._check_alive()
                if not self._pump(deadline):
                    raise self._overdue(0, asked, is_query=is_query)
            self._number(asked)
        except ClientError as error:
            asked(None, error)
        return asked

    def _number(self, asked: _Asked) -> None:
        """Queue a request, for which there is room. If it is refused, the error is its outcome."""
        encoded, session = asked.call, self.session
        assert encoded is not None
        number_it: Callable[..., int] = session.query if asked.is_query else session.command
        self._begin_step()
        try:
            id, key, body = encoded.message_id, encoded.key, encoded.body
            asked.number = number_it(id, key, body, asked, encoded.version, encoded.key_type)
        except ClientError as error:  # Any other is a signal handler's: _begin_step repairs that.
            asked(None, error)
        self._in_step = False

    def _outcome(self, asked: _Asked, deadline: float) -> Any:
        """Return the reply or raise the error, and record it."""
        try:
            self._await(asked, deadline)
            reply = asked.result()
        except BaseException as error:
            if asked.recording is not None:
                asked.recording.ended(error)
            raise
        if asked.recording is not None:
            asked.recording.answered(reply)
        return reply

    def _await(self, asked: _Asked, deadline: float) -> None:
        try:
            while not asked.done:
                if not self._pump(deadline):
                    raise self._overdue(asked.number, asked, is_query=asked.is_query)
        finally:
            if not asked.done and asked.is_query:
                self.session.forget_query(asked.number)
            elif not asked.done:
                self.session.pin(asked.number, asked)
                self._unresolved[asked.number] = asked
                if len(self._unresolved) > UNRESOLVED_MAX:
                    del self._unresolved[next(iter(self._unresolved))]

    # The connection

    def _pump(self, deadline: float) -> bool:
        """Send what is to be sent, and receive what comes. False when the time is over."""
        now_s = time.monotonic()
        if deadline <= now_s:
            return False
        if self._joining:
            self._take_joining()
        self._begin_step()
        if now_s - self._pumped_s > self.patience_s / 3:
            self._liveness.began(now_s)  # nobody looked: that is no silence of the gateway's
        try:
            if self._socket is None:
                self._check_alive()
                if not self._connect(deadline):
                    return False
            if self.session.refusal is not None:
                self._refused(self.session.refusal, deadline)
            self._exchange(deadline - time.monotonic())
        except _Leave as leave:
            self._drop()
            self._depart(leave.departure, time.monotonic())
        except (OSError, UnicodeError, frames.ProtocolError) as error:
            self._drop()
            departure, current = failover.on_exception(error), self._addresses.current
            if departure.timed_out and time.monotonic() >= deadline and current:
                # An attempt that the deadline cut short says less than the one before it.
                reason = self._addresses.why.get(current, departure.reason)
                departure = failover.TryNext(reason, timed_out=True)
            self._depart(departure, time.monotonic())
        self._pumped_s = time.monotonic()
        self._in_step = False
        return True

    def _connect(self, deadline: float) -> bool:
        """Connect to the next address, after the pause that is due. False when the time is over."""
        address, pause_s = self._addresses.next(time.monotonic())
        time.sleep(max(0.0, min(pause_s, deadline - time.monotonic())))
        attempt_s = ATTEMPT_S if self._addresses.several else self.connect_s
        left_s = min(attempt_s, deadline - time.monotonic())
        if left_s <= 0:
            return False
        self._socket = socket.create_connection(address, left_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._tls is not None:
            self._socket = self._tls.wrap_socket(self._socket, server_hostname=address[0])
        self._socket.setblocking(False)
        self._poll = select.poll()
        self._poll.register(self._socket, select.POLLIN)
        self._decoder = frames.Decoder()
        self._unsent = frames.hello(self.session.cluster_id, self.token)
        self._retries = 0
        now_s = time.monotonic()
        self._greet_by_s = now_s + attempt_s
        self._liveness.several = self._addresses.several
        self._liveness.began(now_s)
        return True

    def _exchange(self, left_s: float) -> None:
        assert self._socket is not None and self._poll is not None
        if not self._unsent:
            self._unsent = self.session.outgoing()
        if self._unsent:
            try:
                self._unsent = self._unsent[self._socket.send(self._unsent) :]
            except NOT_YET:
                pass
        wanted = select.POLLIN | (select.POLLOUT if self._unsent else 0)
        self._poll.modify(self._socket, wanted)
        ready = self._poll.poll(max(0.0, min(left_s, self._look())) * 1000)
        for _, events in ready:
            if events & ~select.POLLOUT:
                self._receive(self._socket)
                while isinstance(self._socket, ssl.SSLSocket) and self._socket.pending():
                    self._receive(self._socket)  # `poll` does not see what TLS holds.

    def _look(self) -> float:
        """How long to wait for data. Raises _Leave if the replica has been silent for too long."""
        now_s = time.monotonic()
        if self._greet_by_s is not None:
            if now_s >= self._greet_by_s:
                raise _Leave(failover.NO_GREETING)
            return self._greet_by_s - now_s
        why, ping, look_s = self._liveness.look(
            now_s, waiting=self.session.is_waiting, listening=len(self.session.subscriptions) > 0
        )
        if why:
            raise _Leave(failover.TryNext(why, timed_out=True))
        if ping and not self._unsent:
            self._unsent = frames.ping(0)
            return 0.0
        return look_s

    def _receive(self, connected: socket.socket) -> None:
        session, replies = self.session, self.session.replies
        try:
            data = connected.recv(RECEIVE_BYTES)
        except NOT_YET:
            return  # A record of TLS is not whole yet.
        self._liveness.heard(time.monotonic())
        if not data:
            raise _Leave(failover.CLOSED)
        for frame in self._decoder.receive(data):
            if isinstance(frame, frames.Welcome) and not session.connected_now:
                self._greet_by_s = None
                try:
                    session.connected(frame)
                except WrongCluster as error:
                    raise _Leave(failover.Ban(str(error))) from error
            elif isinstance(frame, frames.Error):
                raise _Leave(failover.on_error(frame))
            elif session.connected_now:
                session.receive(frame)
        if session.replies != replies:
            self._addresses.served()
            self._liveness.several = self._addresses.several
            self._liveness.answered()
            self._retries = 0

    def _refused(self, refusal: frames.Refused, deadline: float) -> None:
        """Go to the leader or to another replica, or ask this one again after a pause."""
        decision = failover.on_rejection(
            refusal, has_alternatives=self._addresses.several, retries=self._retries
        )
        if not isinstance(decision, failover.Retry):
            raise _Leave(decision)
        self._retries += 1
        time.sleep(max(0.0, min(self._addresses.pause_s(), deadline - time.monotonic())))
        self.session.retry()

    def _drop(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket = None
        self._unsent = b""
        self._greet_by_s = None
        self.session.disconnected()
