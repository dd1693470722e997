"""The web server's connection to the cluster: one to the leader, for all browsers.

It finds the leader, and fails over, as any client does. What is sent while there is no
connection is dropped: the listener hears of each new connection, and unanswered requests are
resent. A session's requests are numbered, so the cluster executes none of them twice.

A `_Connection` is one attempt to use one replica, and splits its bytes into frames. It begins with
a *greeting*, which ends with the replica's WELCOME. `ClusterLink.run` makes one connection after
another, and `ClusterLink.received` passes their frames on to the `ClusterListener`. A *departure*
says why a connection has ended, which decides where the next one goes.
"""

import asyncio
from typing import Protocol, cast

from attrs import define, field

from ....actors.protocol.slot_layout import HEADER, SlotType
from ...client.codec import CONNECT_S, DEADLINE_S
from ...client.reconnecting import failover
from ...client.reconnecting.asyncio_lookout import Watcher
from ...client.reconnecting.liveness import Liveness
from ...client.reconnecting.lookout import Lookout
from ...client.reconnecting.outage_log import OutageLog
from ...client.reconnecting.reconnect import Addresses
from ...client.refusals import why
from ...client.transport.asyncio_connection import set_done
from ...client.transport.credentials import ClientTls, Credentials
from ...client.transport.greeting import Greeting
from ...errors import OperatorError
from ...protocol import client_frames as frames
from ...protocol.answer_parts import Joiner

ABOUT_MEMBERS = (SlotType.SECRET, SlotType.ROSTER)
ANSWERS = frozenset((SlotType.REPLY, SlotType.ANSWER))
OUTPUT_BYTES_MAX = 1024 * 1024
"""Once this much is queued for the leader, the server stops reading from browsers."""
BATCH_WRITES_MAX = 32
"""How many requests go out without waiting for the rest, so that the leader can start on them."""
WITHHELD_REASON = "no replica is serving, and the web server prints why if this lasts"


class ClusterListener(Protocol):
    """Receives the connection's frames and state changes."""

    def cluster_connected(self, welcome: frames.Welcome) -> None:
        """Resend the unanswered requests, since there is a new connection."""
        ...

    def cluster_lost(self, reason: str) -> None:
        """Learn that the connection was lost."""
        ...

    def cluster_sent(self, received: list[tuple[int, bytes]]) -> None:
        """Take the frames that have arrived, each with its type."""
        ...

    def cluster_writable(self, writable: bool) -> None:
        """Learn whether the connection can take more requests now."""
        ...


class _Connection(asyncio.Protocol):
    """One connection: it splits the bytes into frames."""

    def __init__(self, link: ClusterLink) -> None:
        self.link = link
        self.transport: asyncio.Transport | None = None
        self.greeting = Greeting()
        self.partial = b""
        """The beginning of a frame whose rest has not arrived."""
        self.joiner = Joiner(frames.FRAME_BYTES_MAX)
        """Joins the parts in which a large answer arrives."""
        self.departure: failover.Departure | None = None
        """Why the connection ends; the first cause takes precedence."""
        self.retries = 0
        """How many rounds of refusals there have been since the last answer."""
        self.retry_at_s = 0.0
        """When the next round of refusals begins. All refusals until then count as one round,
        however many browsers get one."""
        self._loop = asyncio.get_running_loop()
        self.greeted: asyncio.Future[None] = self._loop.create_future()
        self.lost: asyncio.Future[None] = self._loop.create_future()
        self._batch: list[bytes] = []

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.set_write_buffer_limits(high=OUTPUT_BYTES_MAX)
        self.greeting = self.link.greeting()
        self.write(self.greeting.begin())

    def greet(self, frame: bytes) -> bool:
        """Give the greeting a frame. Returns False if the connection ends because of it."""
        try:
            (decoded,) = frames.Decoder().receive(frame)
            self.write(self.greeting.answer(decoded))
        except frames.ProtocolError as error:
            self.leave(failover.on_exception(error))
            return False
        return True

    def ping(self) -> None:
        """Ask for a sign of life."""
        self.write(frames.ping(0))

    def write(self, data: bytes) -> None:
        """Queue data. What is queued in one iteration of the loop is sent together, and so costs
        the leader only one entry and one sync."""
        if not self._batch:
            self._loop.call_soon(self._flush)
        self._batch.append(data)
        if len(self._batch) >= BATCH_WRITES_MAX:
            self._flush()

    def _flush(self) -> None:
        """Send the queued data, or drop it if the connection is closing, where uvloop would
        raise."""
        data = b"".join(self._batch)
        self._batch.clear()
        if data and self.transport is not None and not self.transport.is_closing():
            self.transport.write(data)

    def data_received(self, data: bytes) -> None:
        data = self.partial + data
        batch: list[tuple[int, bytes]] = []
        at, end, header_bytes, part_type = 0, len(data), HEADER.size, SlotType.ANSWER_PART
        while end - at >= header_bytes:
            length, kind, _ = HEADER.unpack_from(data, at)
            if not header_bytes <= length <= frames.FRAME_BYTES_MAX:
                self.leave(failover.TryNext("it is not a leftfold replica"))
                return
            if end - at < length:
                break
            frame = data[at : at + length]
            at += length
            if kind != part_type:
                batch.append((kind, frame))
            elif answer := self.joiner.add(frame):
                batch.append((SlotType.ANSWER, answer))
        self.partial = data[at:]
        if at:
            self.link.received(self, batch)

    def connection_lost(self, exc: Exception | None) -> None:
        if self.departure is None and exc is not None:
            self.departure = failover.on_exception(exc)
        set_done(self.lost)
        set_done(self.greeted)

    def pause_writing(self) -> None:
        self.link.listener.cluster_writable(False)

    def resume_writing(self) -> None:
        self.link.listener.cluster_writable(True)

    def leave(self, departure: failover.Departure) -> None:
        """Close the connection for this reason."""
        self.departure = self.departure or departure
        if self.transport is not None:
            self.transport.abort()


@define(eq=False)
class ClusterLink:
    """Keeps one connection to the leader for as long as `run` runs."""

    addresses: Addresses
    credentials: Credentials
    listener: ClusterListener
    is_public: bool = field(default=False, kw_only=True)
    """Whether to withhold the reasons for an outage, which name the replicas' addresses."""
    disconnect_reason: str = field(default="it has not been reached yet", init=False)
    """Why there is no connection, or why its replica refuses requests, in words for visitors."""
    cluster: str = field(default="", init=False)
    """The cluster's id; empty until a replica has answered."""
    window: int = field(default=0, init=False)
    """How many commands a session may have in flight."""
    _connection: _Connection | None = field(default=None, init=False)
    _liveness: Liveness = field(factory=Liveness, init=False)
    _watcher: Watcher = field(init=False)
    _lookout: Lookout = field(init=False)
    """Decides when to leave a silent replica, and where to go. `_watcher` makes the checks when
    they are due (runtime/client/reconnecting/)."""
    _waiting: bool = field(default=False, init=False)
    """Whether a request was sent since the last answer."""
    _tls: ClientTls = field(init=False)
    _outage: OutageLog = field(factory=lambda: OutageLog("the web server's requests"), init=False)

    def __attrs_post_init__(self) -> None:
        self._tls = ClientTls(self.credentials)
        self._watcher = Watcher(self._tls.context, self.credentials.token)
        self._lookout = Lookout(self.addresses, self._liveness, self._watcher)

    @property
    def connected(self) -> bool:
        """Whether a replica has answered on the connection."""
        return self._connection is not None

    def greeting(self) -> Greeting:
        """How to begin a connection. A given address may lead to a new cluster, as after a restore."""
        token, has_tls = self.credentials.token, self._tls.context is not None
        return self._lookout.greeting(frames.ANY_CLUSTER, token, has_tls=has_tls)

    def send(self, data: bytes, *, is_answered: bool = True) -> None:
        """Send frames, or drop them if there is no connection. `is_answered` says whether the
        replica is expected to answer them."""
        if self._connection is not None:
            self._connection.write(data)
            self._waiting |= is_answered

    async def run(self) -> None:
        """Connect, and reconnect whenever the connection ends, until cancelled. Raises OperatorError if
        no replica speaks this version of the protocol."""
        try:
            while not self.addresses.none_left:
                self._watcher.tls = self._tls.refreshed()
                connection = _Connection(self)
                try:
                    await self._watcher.use(connection, self._lookout, self._check, CONNECT_S)
                finally:
                    self._left(connection)
        finally:
            self._watcher.close(self._lookout)
        raise OperatorError(f"No replica to talk to: {self.addresses.report()}.")

    def _check(self, now_s: float) -> tuple[failover.Departure | None, bool, float]:
        return self._lookout.check(now_s, waiting=self._waiting, listening=True)

    def _left(self, connection: _Connection) -> None:
        """Record why the connection ended, which determines the next address."""
        was_connected = self._connection is connection
        self._connection = None
        departure = connection.departure or failover.CLOSED
        now_s = asyncio.get_running_loop().time()
        self._lookout.depart(departure, now_s)
        self.disconnect_reason = self._for_visitors(self.addresses.report())
        self._outage.note(now_s, DEADLINE_S, self.addresses.report)
        if was_connected:
            self.listener.cluster_lost(self._for_visitors(departure.reason))

    def _for_visitors(self, reason: str) -> str:
        return WITHHELD_REASON if self.is_public else reason

    def received(self, connection: _Connection, batch: list[tuple[int, bytes]]) -> None:
        """Handle a connection's frames, and pass on the ones that are for the listener.

        Until the WELCOME, every frame also goes to the greeting. After it, only the frames about
        the members do.
        """
        now_s = asyncio.get_running_loop().time()
        self._liveness.heard(now_s)
        # This is a shortcut for the usual batch, which has nothing but answers.
        if batch and self._connection is connection and {kind for kind, _ in batch} <= ANSWERS:
            self._note_answer(connection)
            self.listener.cluster_sent(batch)
            return
        forwarded: list[tuple[int, bytes]] = []
        has_answers = False
        for kind, frame in batch:
            is_about_members = kind in ABOUT_MEMBERS
            is_welcomed = self._connection is connection
            is_for_greeting = is_about_members or not is_welcomed
            if is_for_greeting and not connection.greet(frame):
                return
            if kind in ANSWERS:
                if not has_answers:
                    self._note_answer(connection)
                has_answers = True
                forwarded.append((kind, frame))
                continue
            match kind:
                case SlotType.EVENT:  # Events come first, since they are the most frequent.
                    forwarded.append((kind, frame))
                case SlotType.WELCOME | SlotType.ERROR | SlotType.ROSTER:
                    (decoded,) = frames.Decoder().receive(frame)
                    if isinstance(decoded, frames.Error):
                        connection.leave(failover.on_error(decoded))
                    elif isinstance(decoded, frames.Welcome) and self._connection is None:
                        self._connection = connection
                        self.cluster, self.window = decoded.cluster_id.hex(), decoded.window
                        set_done(connection.greeted)
                        self._lookout.greeted(decoded, now_s)
                        self.listener.cluster_connected(decoded)
                        self._waiting = False
                    elif isinstance(decoded, frames.Roster) and self._connection is connection:
                        self._lookout.take(decoded, now_s)
                case SlotType.REFUSED:
                    if not self._leave_refusing(connection, frame):
                        forwarded.append((kind, _without_hint(frame)))
                case SlotType.QUEUED:
                    self._note_queued(frame)
                    forwarded.append((kind, frame))
                case SlotType.PONG | SlotType.PROOF | SlotType.SECRET:
                    pass
                case _:
                    forwarded.append((kind, frame))
        if forwarded and self._connection is connection:
            self.listener.cluster_sent(forwarded)

    def _note_answer(self, connection: _Connection) -> None:
        self._waiting, connection.retries = False, 0
        self._liveness.answered()
        self.addresses.served()
        self._outage.end()

    def _note_queued(self, frame: bytes) -> None:
        """Handle the leader's notice that requests wait in its queue.

        If they wait for a backlog of timers, the notice counts as an answer, so that the link stays
        with this replica. On another connection, the requests would wait again, and could no longer
        be withdrawn from the queue.
        """
        notice = frames.decode(frame)
        assert isinstance(notice, frames.Queued)
        if notice.is_for_timers:
            self._waiting = False
            self._liveness.answered()

    def _leave_refusing(self, connection: _Connection, frame: bytes) -> bool:
        """Handle a REFUSED frame, and return whether the link leaves the replica because of it.

        If it leaves, the listener resends the request on the next connection. Otherwise the refusal
        must be passed on, so that the request's sender retries it.
        """
        (refused,) = frames.Decoder().receive(frame)
        assert isinstance(refused, frames.Refused)
        decision = failover.on_rejection(
            refused,
            has_alternatives=self.addresses.several,
            retries=connection.retries,
            is_at_successor=self.addresses.is_at_successor,
        )
        if not isinstance(decision, failover.Retry):
            connection.leave(decision)
            return True
        self.disconnect_reason = self._for_visitors(why(refused))
        now_s = asyncio.get_running_loop().time()
        if now_s >= connection.retry_at_s:
            connection.retries += 1
            connection.retry_at_s = now_s + self.addresses.pause_s()
        return False


def _without_hint(refused: bytes) -> bytes:
    """Remove the hint from a REFUSED frame. Pages get refusals too, and a hint may name a replica's
    address or data directory."""
    _, kind, tag = HEADER.unpack_from(refused)
    size = frames.REFUSED.size
    return HEADER.pack(size, kind, tag) + refused[HEADER.size : size]
