"""The blocking client: like asyncio_client.py, but without an event loop.

    with BlockingClient.connect("127.0.0.2:7700,127.0.0.3:7700") as client:
        balance = client.ask("alice", Deposit("alice", 100))
        replies = client.ask_many((name, Deposit(name, 1)) for name in names)

`ask_many` fills the window, so it is as fast as many tasks. Threads may share a client: they take
turns, and the active thread also sends the requests of the waiting ones. One client per thread is
still faster. A thread that waits for events may delay the others by 50 ms. A forked child gets its
own session.

The client uses its connection only inside calls. After a long silence the gateway may have closed
it, and the next call reconnects.

There is no thread for the connection. A call takes its *turn*, which is the client's lock, and
repeats `_pump` until its request is settled. Each `_pump` connects if necessary, sends, and
receives, for all threads. A `deadline` is a time on the monotonic clock.

In `turns.run(action, deadline, otherwise, ...)`, the third argument runs instead of the action if
the turn does not come. An optional fourth tells that the turn is no longer needed, as when another
thread has received the reply. An optional fifth is called once before the thread begins to wait.

The way of a call is `ask`, `_call`, `_wait`, `_pump`, `_exchange` and `_receive`. The base class,
in cluster_client.py, has the methods that do no I/O: `_request` encodes the call, `_take` handles
the received bytes, and `_outcome` returns the reply or raises the error.
"""

import socket
import ssl
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable
from functools import partial
from math import inf
from types import TracebackType
from typing import Any, Self, TypeVar, cast, overload

from attrs import define, field

from ...actors._native import set_deadlines
from ...actors.fields.text_keys import Key
from ...actors.message import Command
from ...actors.plain.proxy import ActorType, proxy
from ..protocol import client_frames as frames
from ..protocol.client_frames import OLDEST_RETAINED, Position
from .batch import CHUNK, Item
from .callers import OWN_CALLER, other_caller
from .cluster_client import ClusterClient, Link
from .codec import ATTEMPT_S, Event, EventFilter, M, position_of
from .errors import ClientClosed, NotApplied, TimedOut, Unknown
from .outcomes import attach
from .pickling import shared_copy
from .positions import ClusterPosition
from .reconnecting import failover
from .reconnecting.liveness import SILENCE_S
from .request import Request
from .subscriptions import Subscription, Subscriptions
from .throttle import PACE_S
from .transport.blocking_socket import ScoutThreads, Wait, open_socket, waiter
from .transport.turns import HOLD_S, Turns
from .unserved import unopened

Reply = TypeVar("Reply")

NOT_YET = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
"""The exceptions with which a non-blocking socket says that it is not ready."""
HANDOVER_S = 0.0001
"""How long a thread leaves the client to the others after its turn."""
SCOUT_POLL_S = 0.005
"""How often a client that doubts its replica checks what the other replicas have said
(reconnecting/lookout.py)."""


A = TypeVar("A")
K = TypeVar("K")


def _nothing() -> None:
    pass


def _is_silent(subscription: Subscription, deadline: float) -> bool:
    """Return whether the deadline has passed, and no other thread has received anything for the
    subscription's reader."""
    has_news = subscription.events or subscription.behind or subscription.error
    return time.monotonic() >= deadline and not has_news


class _Leave(Exception):
    """Raised to drop the connection."""

    def __init__(self, departure: failover.Departure) -> None:
        self.departure = departure


@define(eq=False)
class BlockingClient(ClusterClient):
    """A synchronous client, which holds one session with a cluster. Threads may share it.

        with BlockingClient.connect("127.0.0.1:7700") as client:
            client.at(Account, "alice").deposit(100)

    It follows the leader through failovers, and each command is applied exactly once.
    """

    _socket: socket.socket | None = field(default=None, init=False)
    _wait_for_socket: Wait | None = field(default=None, init=False)
    _link: Link = field(factory=Link, init=False, repr=False)
    _greet_by_s: float | None = field(default=None, init=False)
    """When the gateway must have sent its greeting; None once it has."""
    _unsent: bytes = field(default=b"", init=False)
    """Output that the socket has not accepted yet."""
    _turns: Turns = field(factory=Turns, init=False)
    _closing: bool = field(default=False, init=False)
    _in_step: bool = field(default=False, init=False)
    """Whether a change of the session or the connection is under way: see `_begin_step`."""
    _pumped_s: float = field(default=0.0, init=False)
    """When `_pump` last finished. Between its calls, nobody reads the socket."""
    _waiting: set[Request] = field(factory=set[Request], init=False)
    """Requests of threads that wait for the lock. The active thread sends them too."""

    def __reduce__(self) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        create, _ = super().__reduce__()
        return shared_copy, (self.session.first_id, create)

    def __enter__(self) -> Self:
        self._check_process()
        self._begin_recording()
        deadline = time.monotonic() + self.connect_s
        try:
            while not self.session.opened:
                self._check_alive()
                if not self._pump(deadline):
                    raise unopened(self.session, self._addresses)
            if self.session.open_failure is not None:
                raise self.session.open_failure
        except BaseException:
            self._since_draw = None  # The next attempt to open the session draws a new id.
            self._drop()
            self._lookout.end_scouts()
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

    def __del__(self) -> None:
        # No call is under way, so this needs no lock, and cannot deadlock during a garbage
        # collection.
        try:
            if self._may_close_session_unasked:
                self._close_session()
            if self._socket is not None:
                self._drop()
        except AttributeError, TypeError:
            pass  # `__init__` has failed, or the interpreter has already cleared the modules.

    def close(self) -> None:
        """Close the connection. Also close the session, unless `keep` is set or a command's
        outcome is unknown. Calls still waiting in other threads raise ClientClosed."""
        turns = self._thread_turns()
        self._closing = True  # The thread whose turn it is sees this, and closes the client.
        # That thread may be stuck in the input of `ask_many`, though, so the wait has a limit.
        turns.run(self._close, self._deadline(self.connect_s), self._close)
        self._stop_recording()

    def _close(self) -> None:
        if self._socket is not None:
            if self._may_close_session:
                self._close_session()
            self._drop()
        self._lookout.end_scouts()
        if self.session.dead is None:
            self.session.expire(ClientClosed("the client was closed"))

    def _close_session(self) -> None:
        if self._socket is not None and not self._unsent:
            try:
                self._socket.send(frames.close_session(self.session.id))
            except OSError:
                pass  # The session will expire by itself.

    # Asking

    def at(self, actor: ActorType[K, A], key: K, *, caller: str | None = OWN_CALLER) -> A:
        """Return a proxy for a plain actor, which sends each method call to the cluster:
        `client.at(Account, "alice").deposit(100)`."""
        if other_caller(caller, self.caller) is None:
            return proxy(actor, key, self.ask, self.query)
        ask, query = cast(Any, (self.ask, self.query))
        return proxy(actor, key, partial(ask, caller=caller), partial(query, caller=caller))

    @overload
    def ask(
        self,
        key: Key,
        command: Command[Reply],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Reply: ...
    @overload
    def ask(
        self,
        key: Command[Reply],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Reply: ...
    def ask(
        self,
        key: Any,
        command: Any = None,
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Any:
        """Execute the command exactly once on the actor with this key, and return its reply:
        `cents = client.ask("alice", Account.deposit(100))`. Pass `caller` to this or any call to
        act as that user."""
        return self._outcome(self._call(key, command, False, deadline_s, caller))

    def ask_many(
        self,
        pairs: Iterable[Item[Reply]],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> list[Reply | Exception]:
        """Send many commands, pipelined. Return their replies in order, or exceptions for failures:
        `replies = client.ask_many((name, Account.deposit(1)) for name in names)`. If an
        exception ends the call, see `outcomes_of`."""
        turns, deadline = self._thread_turns(), self._deadline(deadline_s)
        # If the turn does not come by the deadline, every command fails unsent.
        return turns.run(
            lambda: self._ask_many(pairs, deadline, caller),
            deadline,
            lambda: [self._unsent_error() for _ in pairs],
        )

    def _ask_many(
        self, pairs: Iterable[Item[Any]], deadline: float, caller: str | None
    ) -> list[Any]:
        # Each round takes as many commands from `pairs` as there is room for, exchanges bytes, and
        # collects the outcomes. After the deadline, the rest of `pairs` is still read, so that
        # every command gets an outcome.
        batch = self._batch(caller)
        batch.deadline_s = deadline
        has_more = in_time = True
        try:
            with batch.traced():
                unread = iter(pairs)
                while has_more or batch.requests:
                    if has_more:
                        count = batch.room if in_time else CHUNK
                        added = batch.add(unread, count)
                        set_deadlines(added, deadline)
                        has_more = len(added) == count
                    if in_time and batch.requests and not batch.requests[0].settled:
                        can_add_more = has_more and batch.room > 0
                        in_time = self._pump(deadline, wait=not can_add_more)
                    batch.take(overdue=not in_time)
                if batch.input_error is not None:
                    raise batch.input_error
        except BaseException as error:
            attach(error, batch.close())
            raise
        return batch.outcomes

    @overload
    def query(
        self,
        key: Key,
        query: Command[Reply],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Reply: ...
    @overload
    def query(
        self,
        key: Command[Reply],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Reply: ...
    def query(
        self,
        key: Any,
        query: Any = None,
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> Any:
        """Run a linearizable query, which sees every command acknowledged before it:
        `cents = client.query("alice", Account.balance())`."""
        return self._outcome(self._call(key, query, True, deadline_s, caller))

    @overload
    def query_with_position(
        self,
        key: Key,
        query: Command[Reply],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> tuple[Reply, ClusterPosition]: ...
    @overload
    def query_with_position(
        self,
        key: Command[Reply],
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> tuple[Reply, ClusterPosition]: ...
    def query_with_position(
        self,
        key: Any,
        query: Any = None,
        *,
        deadline_s: float | None = None,
        caller: str | None = OWN_CALLER,
    ) -> tuple[Any, ClusterPosition]:
        """Like `query`, but also return the log position of the answer.

        `events(after=position)` yields exactly the events emitted since that answer.
        """
        request = self._call(key, query, True, deadline_s, caller)
        return self._outcome(request), position_of(request, self.cluster_id)

    def _call(
        self,
        key: Key,
        message: Command[Any],
        is_query: bool,
        deadline_s: float | None,
        caller: str | None = OWN_CALLER,
    ) -> Request:
        """Send a request, and wait until it is settled or overdue.

        If no other thread uses the client, this thread submits the request and waits for the reply
        itself. Otherwise it leaves the request in the session's backlog, where the active thread
        finds it. It then waits either for its own turn, or until that thread has got the reply.
        """
        turns, deadline = self._thread_turns(), self._deadline(deadline_s)
        caller = None if caller is OWN_CALLER else other_caller(caller, self.caller)
        request = self._request(key, message, is_query, True, caller)
        request.deadline_s = deadline
        if not is_query:
            self._notice_idleness()

        def leave_to_active_thread() -> None:
            """Let whichever thread uses the connection next send this request too."""
            self._waiting.add(request)
            self.session.defer(request)

        def send_and_wait() -> None:
            if request in self._waiting:  # It has been put into the backlog already.
                self._waiting.discard(request)
                self.session.admit()
            else:
                self.session.submit(request)
            self._wait(request, deadline)

        try:
            try:
                turns.run(
                    send_and_wait,
                    deadline,
                    _nothing,
                    lambda: request.settled,
                    leave_to_active_thread,
                )
            finally:
                # A request without a number has not been sent. Its call is ending, so no other
                # thread may send it later.
                if not request.number:
                    self.session.retract(request)
                if self._waiting:
                    self._waiting.discard(request)
                    time.sleep(HANDOVER_S)  # Otherwise this thread would retake the lock at once.
        except BaseException as error:
            self._interrupted(request, error)
            raise
        return request

    def _make_room(self, request: Request) -> None:
        # Changing the session takes a turn, and the deadline 0.0 means not to wait for one. If
        # another thread is active, a withdrawn query keeps its slot in the window until it is
        # answered.
        self._turns.run(partial(super()._make_room, request), 0.0, _nothing)

    def resolve(
        self,
        request: int | Unknown,
        key: Key | None = None,
        command: Command[Any] | None = None,
        *,
        deadline_s: float | None = None,
    ) -> Any:
        """Find the outcome of a request that raised Unknown. See Client.resolve."""
        turns, deadline = self._thread_turns(), self._deadline(deadline_s)
        number, unresolved = self._take_unresolved(request)
        if unresolved is None:
            # This client has not sent the request, so it must be from the process whose session the
            # client resumes. If it was not applied, and the caller has passed it, send it now.
            if self._is_resuming:
                turns.run(partial(self._wait_for_resumption, deadline), deadline, _nothing)
            try:
                return self._resolved(number, key, command)
            except NotApplied:
                if key is None or command is None:
                    raise
            return self.ask(key, command, deadline_s=deadline_s)
        try:
            wait = partial(self._wait, unresolved, deadline)
            turns.run(wait, deadline, _nothing, lambda: unresolved.settled)
        except BaseException as error:
            self._interrupted(unresolved, error)
            raise
        return self._outcome(unresolved)

    @overload
    def events(
        self,
        *,
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = OLDEST_RETAINED,
        all_private: bool = False,
        silence_s: float | None = None,
    ) -> Generator[Event[Any]]: ...
    @overload
    def events(
        self,
        *,
        message: type[M] | tuple[type[M], ...],
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = OLDEST_RETAINED,
        all_private: bool = False,
        silence_s: float | None = None,
    ) -> Generator[Event[M]]: ...
    def events(
        self,
        *,
        message: type | tuple[type, ...] | None = None,
        actor: type | None = None,
        key: Key | None = None,
        after: Position | None = OLDEST_RETAINED,
        all_private: bool = False,
        silence_s: float | None = None,
    ) -> Generator[Event[Any]]:
        """Iterate over the events after a position (`after=None` yields only new events):
        `for event in client.events(actor=Account, key="alice"): ...`.

        The iteration ends after `silence_s` seconds without an event. For the other arguments,
        see Client.subscribe.
        """
        turns, deadline = self._thread_turns(), self._deadline(silence_s)
        wanted = EventFilter.of(actor, key, message, all_private=all_private)

        def subscribe() -> Generator[Event[Any]]:
            subscription = self.session.subscribe(
                wanted.actor_type,
                wanted.key,
                after,
                _nothing,
                all_private=all_private,
                named=wanted,
            )
            events = self._events(wanted, subscription, silence_s)
            next(events)  # This skips a placeholder: see `_events`.
            while subscription.number in self.session.subscriptions.starting:
                if not self._pump(deadline):
                    self._since_draw = None
                    break  # The subscription will begin as soon as there is a connection.
            return events

        # Wait for the turn beyond `silence_s`: a short one is no reason to fail while another
        # thread uses the client.
        events = turns.run(subscribe, max(deadline, self._deadline(None)), _nothing)
        if events is None:
            raise TimedOut("other threads kept the client busy until the deadline")
        return events

    def _events(
        self, wanted: EventFilter, subscription: Subscription, silence_s: float | None
    ) -> Generator[Event[Any]]:
        """Yield a subscription's events, taking a turn for each batch. `deadline` is the end of the
        permitted silence. Each event resets it to None, so that the reader's own time does not
        count."""
        subscriptions = self.session.subscriptions
        try:
            # `events` consumes this value. That enters the `try`, so even a stream that is never
            # read is cleaned up.
            yield cast(Any, None)
            deadline = None
            while True:
                if not deadline:
                    deadline = time.monotonic() + (inf if silence_s is None else silence_s)
                receive = partial(self._next_events, subscriptions, subscription, deadline)
                is_silent = partial(_is_silent, subscription, deadline)
                received = self._thread_turns().run(receive, inf, _nothing, is_silent)
                if received is None:
                    return
                if not received:
                    time.sleep(HANDOVER_S)  # Let another thread take a turn.
                for event in wanted.events(received, subscriptions.cluster_id):
                    yield event
                    deadline = None
        finally:
            subscriptions.unsubscribe(subscription)

    def _next_events(
        self, subscriptions: Subscriptions, subscription: Subscription, deadline: float
    ) -> deque[frames.EventFrame] | None:
        """Return the events that arrive within one turn, which may be none. Return None if there
        are none and the deadline has passed."""
        received = subscriptions.next_events(subscription)
        if not received:
            now_s = time.monotonic()
            if now_s >= deadline:
                return None
            # Limit the wait to one turn only while connected. A backoff or a handshake may take
            # longer than a turn, and would then never finish.
            is_being_served = self._socket is not None and self.session.refusal is None
            self._pump(min(deadline, now_s + HOLD_S) if is_being_served else deadline)
            received = subscriptions.next_events(subscription)
        # Prefetch the next page, unless the session has ended: `_pump` could then raise its error
        # before these events are yielded.
        if received and subscriptions.out and self.session.dead is None:
            self._pump(time.monotonic() + HOLD_S, wait=False)
        return received

    def _deadline(self, limit_s: float | None) -> float:
        return time.monotonic() + (self.deadline_s if limit_s is None else limit_s)

    def _thread_turns(self) -> Turns:
        """Return the lock by which the threads that share this client take turns."""
        self._check_process()
        return self._turns

    def _leave_parent(self) -> None:
        self._turns = Turns()  # A thread of the parent may hold the inherited lock.
        self._drop()
        self._lookout.end_scouts()
        self._waiting.clear()
        self._closing = False
        super()._leave_parent()

    def _begin_step(self) -> None:
        """Begin to change the session or the connection.

        If the previous step never ended, a signal's exception interrupted it, and may have left a
        frame half sent or half read. Then everything unanswered is sent again on another
        connection, and applied once.
        """
        if self._in_step:
            self._drop()
        self._in_step = True

    def _check_alive(self) -> None:
        if self.session.dead is not None:
            raise self.session.dead

    def _wait(self, request: Request, deadline: float) -> None:
        """Wait until the request is settled, or the deadline has passed."""
        while not request.settled and self._pump(deadline):
            pass

    def _wait_for_resumption(self, deadline: float) -> None:
        while self._is_resuming and self._pump(deadline):
            pass

    # The connection

    def _pump(self, deadline: float, *, wait: bool = True) -> bool:
        """Send pending output and receive input. Returns False once the deadline has passed.

        Without `wait`, receive only what has arrived already.
        """
        if self._closing and self.session.dead is None:
            self._close()
            return True
        now_s = time.monotonic()
        if deadline <= now_s:
            return False
        self._begin_step()
        # Nobody has read the socket since the last call. If that was long ago, restart the
        # measuring of silence, so that the pause is not held against the gateway.
        if now_s - self._pumped_s > self.patience_s / 3:
            self._liveness.began(now_s)
        try:
            if self._socket is None:
                self._check_alive()
                if not self._connect(deadline):
                    # Either the deadline has passed, or the client is closing. In the second case,
                    # True makes the caller pump again, which closes it and fails the requests.
                    return self._closing
            if self.session.refusal is not None:
                self._refused(self.session.refusal, deadline)
            self._exchange(deadline - time.monotonic() if wait else 0.0)
        except _Leave as leave:
            self._drop()
            self._depart(leave.departure, time.monotonic())
        except (OSError, UnicodeError) as error:
            self._drop()
            departure = failover.on_exception(error)
            address = self._addresses.current
            if departure.timed_out and time.monotonic() >= deadline and address:
                # Keep the previous reason, which says more than an attempt that the deadline has
                # cut short.
                reason = self._addresses.reasons.get(address, departure.reason)
                departure = failover.TryNext(reason, timed_out=True)
            self._depart(departure, time.monotonic())
        self._pumped_s = time.monotonic()
        self._in_step = False
        if self._has_moved:  # The client has moved to a cluster that was restored from a backup.
            self._report_restore()
        return True

    def _connect(self, deadline: float) -> bool:
        """Connect to the next address, after any backoff. Returns False if the deadline has passed,
        or the client is closing."""
        tls = self._tls.refreshed()
        if tls is not None:
            self._lookout.io = ScoutThreads(tls, self.token)
        address, pause_s = self._lookout.next(time.monotonic())
        self._pause(pause_s, deadline)
        if self._closing:
            return False
        if deadline <= time.monotonic():
            return False
        attempt_s = ATTEMPT_S if self._addresses.several else min(self.connect_s, SILENCE_S)
        self._socket = open_socket(address, tls, attempt_s, deadline)
        if self._closing:  # `close` may have given up waiting for this turn.
            self._drop()
            return False
        self._wait_for_socket = waiter(self._socket)
        self._link = Link()
        self._unsent = self._greet(self._link)
        self._greet_by_s = time.monotonic() + attempt_s
        return True

    def _exchange(self, left_s: float) -> None:
        """Send what is pending, and receive what arrives within `left_s`.

        A signal handler that closes or uses the client may drop the connection at any point, so the
        socket is checked again before each use.
        """
        sock, wait_for_socket, link = self._socket, self._wait_for_socket, self._link
        if sock is None or wait_for_socket is None:
            return
        if self.session.throttle.is_active:
            self.session.pace(time.monotonic())
            left_s = min(left_s, PACE_S)
        if not self._unsent:
            self._unsent = self.session.outgoing()
        if self._unsent:
            try:
                # Keep only the bytes that the socket has not accepted.
                self._unsent = self._unsent[sock.send(self._unsent) :]
            except NOT_YET:
                pass
        timeout_s = max(0.0, min(left_s, self._check_liveness(), HOLD_S))
        has_input = sock is self._socket and wait_for_socket(bool(self._unsent), timeout_s)
        while has_input and sock is self._socket:
            self._receive(sock, link)
            # `poll` does not see what TLS has buffered.
            has_input = isinstance(sock, ssl.SSLSocket) and sock.pending()

    def _check_liveness(self) -> float:
        """Ping the replica if that is due, and return how long to wait for data. Raises _Leave if
        the replica has been silent for too long."""
        now_s = time.monotonic()
        if self._greet_by_s is not None:
            if now_s >= self._greet_by_s:
                raise _Leave(failover.NO_GREETING)
            return self._greet_by_s - now_s
        departure, ping, check_s = self._check(now_s)
        if departure is not None:
            raise _Leave(departure)
        if ping and not self._unsent:
            self._unsent = frames.ping(0)
            return 0.0
        return SCOUT_POLL_S if self._lookout.is_scouting else check_s

    def _receive(self, sock: socket.socket, link: Link) -> None:
        try:
            count = sock.recv_into(link.buffer)
        except NOT_YET:
            return  # A TLS record is still incomplete.
        if sock is not self._socket:
            return
        departure = self._take(link, count, time.monotonic()) if count else failover.CLOSED
        if departure is not None:
            raise _Leave(departure)
        if self.session.connected_now:
            self._greet_by_s = None
        else:
            # The greeting is still under way, and `_take` may have left its next part to send.
            self._unsent += link.unsent
            link.unsent = b""

    def _refused(self, refusal: frames.Refused, deadline: float) -> None:
        """Go to the leader or to another replica, or retry this one after a pause."""
        if departure := self._rejected(self._link, refusal):
            raise _Leave(departure)
        self._link.retries += 1
        self._pause(self._addresses.pause_s(), deadline)
        self.session.retry()

    def _pause(self, pause_s: float, deadline: float) -> None:
        """Sleep, but not past the deadline or the client's closing."""
        end_s = min(time.monotonic() + pause_s, deadline)
        while not self._closing and (left_s := end_s - time.monotonic()) > 0:
            time.sleep(min(left_s, HOLD_S))

    def _drop(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket = None
        self._unsent = b""
        self._greet_by_s = None
        self.session.disconnected()
