"""What both clients have in common: a session with a cluster, the cluster's addresses, the
handling of received bytes, and the outcome of a call.

asyncio_client.py and blocking_client.py add the sockets, clocks and waiting.

A `Departure` is a reason to leave the current replica, and says where to go next
(reconnecting/failover.py). A *roster* is a replica's list of the members and the leader.

The class has three parts. "The connection" greets a replica, handles its frames (`_take`), and
decides when to leave it. "Recording" sets up the history file and tracing. "A call and its outcome"
encodes a call (`_request`), and turns the end of its wait into a reply or an error.

A request is *settled* once it has a reply or an error. Every wait for one ends in one of two ways:

- `_outcome`, if the request is settled or its deadline has passed.
- `_interrupted` or `_withdraw`, if the call ends for another reason, such as a cancellation.

Unless there is a reply, both lead to `_abandon`. A command that has a number but no outcome may
still be applied, so it stays in the session, and in `_unresolved`. Any other request is dropped.
"""

import logging
import time
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any, Self

from attrs import define, field

from ...actors.fields.text_keys import Key
from ...actors.message import Command
from ...actors.schema.routes import key_and_message
from ..protocol import client_frames as frames
from ..protocol.restore_point import restore_point
from . import tracing
from .batch import Batch
from .callers import encoded_caller, other_caller, request_for
from .codec import CONNECT_S, DEADLINE_S, Codec, call
from .errors import (
    ClientClosed,
    ClientError,
    Disconnected,
    SessionExpired,
    TimedOut,
    Unknown,
    WrongCluster,
    overloaded,
)
from .history import Recorder
from .outcomes import attach
from .ownership import Ownership
from .pickling import recipe_for
from .reconnecting import reconnect as addresses
from .reconnecting.failover import (
    FORBIDDEN,
    Ban,
    Departure,
    Retry,
    TryNext,
    on_error,
    on_exception,
    on_rejection,
)
from .reconnecting.liveness import PATIENCE_S, Liveness
from .reconnecting.lookout import Lookout
from .reconnecting.outage_log import OutageLog
from .reconnecting.reconnect import Address, Addresses
from .refusals import why
from .request import Request
from .restores import RESTORED, end_session
from .session import Session
from .session_renewal import RESOLUTION_S, Idleness, LogReplaced
from .session_resume import Resumption
from .transport.blocking_socket import ScoutThreads
from .transport.credentials import ClientTls, Credentials
from .transport.greeting import Greeting, Trust
from .unserved import why_unserved

NOT_SENT = "earlier requests kept the client busy until the deadline: the command was not sent"
RECEIVE_BYTES = 64 * 1024
UNRESOLVED_MAX = 4096
"""How many commands a client remembers for `resolve`, in addition to a full window."""
LOG_REPLACED = (
    "the cluster has lost this session along with the end of its log, as when all of its data "
    "directories are new: check the cluster, and then connect anew"
)

_logger = logging.getLogger("leftfold.client")


@define(eq=False)
class Link:
    """The state of one connection, apart from its socket."""

    buffer: memoryview = field(factory=lambda: memoryview(bytearray(RECEIVE_BYTES)))
    """Reused for every read: a new buffer of this size costs more than the read itself."""
    decoder: frames.Decoder = field(factory=frames.Decoder)
    retries: int = 0
    """How often refused requests were sent again since the replica last answered."""
    has_served: bool = False
    """Whether the replica has answered any request on this connection."""
    greeting: Greeting = field(factory=Greeting)
    unsent: bytes = field(default=b"", repr=False)
    """The rest of the greeting, which the client sends after `_take`."""


@define(eq=False)
class ClusterClient:
    """One session with a cluster. `Client` and `BlockingClient` inherit from it."""

    host: str = "127.0.0.1"
    port: int = 7700
    others: tuple[Address, ...] = ()
    session: Session = field(factory=Session, kw_only=True)
    deadline_s: float = field(default=DEADLINE_S, kw_only=True)
    """How long a call may take, including its retries, unless it has a deadline of its own."""
    connect_s: float = field(default=CONNECT_S, kw_only=True)
    """The timeout for establishing the first connection."""
    patience_s: float = field(default=PATIENCE_S, kw_only=True)
    """How long a replica may be silent before another one is tried."""
    keep: bool = field(default=False, kw_only=True)
    """Leave the session open in the cluster when the client is closed, to resume it later."""
    authority: Path | str | None = field(default=None, kw_only=True)
    """The PEM file of the CA that signed the replicas' certificates. Setting it enables TLS."""
    token: str = field(default="", kw_only=True, repr=False)
    """The token, if the replicas require one."""
    caller: str = field(default="", kw_only=True)
    """The caller's identity, which handlers see as `context.caller`. A call may override it."""
    history: Recorder | Path | str | None = field(default=None, kw_only=True)
    """A file in which to record all calls as JSON lines, for a consistency checker."""
    on_restore: Callable[[], object] | None = field(default=None, kw_only=True)
    """Set this callback to let the client reconnect after the cluster is restored from a backup. It
    is called once the client has reconnected."""
    _recorder: Recorder | None = field(default=None, init=False)
    _has_begun_recording: bool = field(default=False, init=False, repr=False)
    """Whether this process has begun to record. It begins at its first call, since it may set a
    tracer provider until then."""
    _is_traced: bool = field(default=False, init=False, repr=False)
    _is_observed: bool = field(default=False, init=False, repr=False)
    """Whether calls are recorded or traced, so that C cannot make them alone."""
    _codec: Codec = field(init=False, repr=False)
    _unresolved: dict[tuple[bytes, int], Request] = field(
        factory=dict[tuple[bytes, int], Request], init=False, repr=False
    )
    """Commands whose callers stopped waiting, by session and number."""
    _idleness: Idleness = field(
        factory=lambda: Idleness(time.time(), time.monotonic()), init=False, repr=False
    )
    """Tells whether the session has been unused for so long that it may have expired."""
    _since_draw: Idleness | None = field(default=None, init=False, repr=False)
    """The clocks' readings when the session's random id was drawn; None if the next attempt to open
    the session must draw a new id.

    A process's memory may be saved as an image, from which many copies are then started, and no two
    of them may use one id. A pause since these readings suggests such a start. A call that fails
    resets this to None, since the image may be saved next."""
    _ownership: Ownership = field(factory=Ownership, init=False, repr=False)
    _has_moved: bool = field(default=False, init=False, repr=False)
    """Whether the client has moved to a restored cluster, and has yet to call `on_restore`."""
    _liveness: Liveness = field(init=False)
    _lookout: Lookout = field(init=False, repr=False)
    _outage: OutageLog = field(factory=OutageLog, init=False, repr=False)
    _tls: ClientTls = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        trust = Trust()
        addresses = Addresses([(self.host, self.port), *self.others], trust=trust)
        self._liveness = Liveness(self.patience_s)
        # A worker may read the file again, from another working directory.
        authority = Path(self.authority).absolute() if self.authority else None
        self._tls = ClientTls(Credentials(authority, self.token))
        scouts = ScoutThreads(self._tls.context, self.token)
        self._lookout = Lookout(addresses, self._liveness, scouts)
        self._adopt_session(self.session)

    def _adopt_session(self, session: Session) -> None:
        """Make this the client's session. It gets a new codec, since the message ids that a codec
        caches belong to one cluster."""
        codec = Codec()
        codec.ids = session.ids
        session.on_new_ids = codec.drop_routes_without_ids
        session.caller, session.kind = encoded_caller(self.caller), self.session.kind
        self.session, self._codec = session, codec
        self._since_draw = None

    def _check_process(self) -> None:
        """In a forked child, start a new session: the inherited one belongs to the parent."""
        if self._ownership.is_inherited:
            self._ownership.take_over(self._leave_parent)

    def _leave_parent(self) -> None:
        inherited = self.session
        inherited.expire(ClientClosed("the request was made by the parent process"))
        self._unresolved.clear()
        self._adopt_session(Session(cluster_id=inherited.cluster_id))
        self._begin_recording()

    def __reduce__(self) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        return recipe_for(self, self._tls.credentials.authority), ()

    @classmethod
    def connect(
        cls,
        to: str | Iterable[str | Address] = "127.0.0.1:7700",
        *,
        session: bytes | None = None,
        cluster: bytes = frames.ANY_CLUSTER,
        **options: Any,
    ) -> Self:
        """Create a client for the replicas at these addresses. It connects at the start of `with`
        or `async with`, or else on first use.

        Pass `session` to resume the session of an earlier process, which must have exited. If the
        session has expired, the client raises SessionExpired. Call `resolve` for the earlier
        process's unanswered requests. With `cluster`, the client connects only to the cluster with
        that id.
        """
        first, *others = addresses.parse(to)
        initial = Session(cluster_id=cluster)
        if session is not None:
            initial = Session(session, cluster_id=cluster, resumption=Resumption())
        return cls(*first, tuple(others), session=initial, **options)

    @property
    def session_id(self) -> bytes:
        """The id with which another process can resume the session. If the session expires, the
        client opens a new session with a new id. Whenever you save a request number, save the
        current id too."""
        self._check_process()
        self._ownership.reveal_id()
        return self.session.id

    @property
    def cluster_id(self) -> bytes:
        """The id of the connected cluster."""
        return self.session.cluster_id

    @property
    def last_request(self) -> int:
        """The highest request number in use."""
        self._check_process()
        return self.session.last_request

    @property
    def applied_before(self) -> int:
        """The number of the last request that was applied before you resumed the session."""
        self._check_process()
        return self.session.resumption.applied if self.session.resumption else 0

    # The connection

    @property
    def _addresses(self) -> Addresses:
        return self._lookout.addresses

    def _avoid_shared_session(self) -> None:
        """Make sure that no other process has this session's id. Call this on each new connection.

        This process may be one of many that were started from one memory image, and each needs an
        id of its own (session_renewal.py).
        """
        session = self.session
        if self._is_resumable:
            return
        if not session.opened:
            # Keep the id unless the process was paused, since an unanswered OPEN may already have
            # created its session.
            clocks = time.time(), time.monotonic()
            since_draw = self._since_draw
            if since_draw is None or since_draw.shows_pause(*clocks):
                session.draw_id()
                self._since_draw = Idleness(*clocks)
        elif session.is_settled and not self.keep:
            # No command is pending, so the session can be given up safely. Do that if it has been
            # idle for long (`is_unconfirmed`), which is how a start from an image appears.
            self._notice_idleness()
            if session.is_unconfirmed:
                # If an Unknown names the session, leave it open: another process may yet resolve
                # the command there.
                is_named = any(id == session.id for id, _ in list(self._unresolved))
                session.start_over(close=not is_named)

    @property
    def _is_resumable(self) -> bool:
        """Whether the program knows the session's id, so that another process may resume it."""
        return self._ownership.is_id_known or self.session.is_id_given

    @property
    def _may_close_session(self) -> bool:
        """Whether nobody needs the session once the client is closed."""
        is_needed = self.keep or self._unresolved or self._ownership.is_inherited
        return self.session.is_settled and not is_needed

    @property
    def _may_close_session_unasked(self) -> bool:
        """Whether to close the session although the program has not closed the client.

        The session would otherwise take up room in the cluster for an hour. But the process may be
        crashing, so a session that can be resumed stays open.
        """
        return self._may_close_session and not self._is_resumable

    def _check(self, now_s: float) -> tuple[Departure | None, bool, float]:
        """Return the reason to leave the replica or None, whether to ping it, and the seconds until
        the next check."""
        lookout, session = self._lookout, self.session
        if lookout.is_scouting and lookout.is_leaderless:
            self._note_outage(now_s, lambda: "the replica cannot reach a leader")
        listening = len(session.subscriptions) > 0 or bool(session.long_polls)
        return lookout.check(now_s, waiting=session.is_waiting, listening=listening)

    def _greet(self, link: Link) -> bytes:
        """Return the first bytes to send on a new connection."""
        has_tls = self._tls.context is not None
        # A restored cluster has another id, so a client that follows restores must not insist on
        # its own cluster here. `_take` checks the id in the replica's welcome instead.
        cluster_id = frames.ANY_CLUSTER if self.on_restore else self.session.cluster_id
        link.greeting = self._lookout.greeting(cluster_id, self.token, has_tls=has_tls)
        return link.greeting.begin()

    def _take(self, link: Link, count: int, now_s: float) -> Departure | None:
        """Handle `count` bytes that were read into the link's buffer. Return the reason to leave
        this replica, if there is one."""
        session = self.session
        replies_before = session.replies
        self._liveness.heard(now_s)
        try:
            # `session.take` handles the ordinary replies and events in C. Only the other frames
            # come out of this loop.
            for frame in link.decoder.remaining(link.buffer[:count], session.take):
                link.unsent += link.greeting.answer(frame)
                if isinstance(frame, frames.Welcome) and not session.connected_now:
                    is_own_cluster = session.cluster_id in (frames.ANY_CLUSTER, frame.cluster_id)
                    if self.on_restore and not is_own_cluster:
                        return self._meet_other_cluster(frame, now_s)
                    if is_own_cluster:
                        self._ownership.lock.run(self._avoid_shared_session)
                    session.connected(frame)  # This raises WrongCluster for another cluster.
                    self._lookout.greeted(frame, now_s)
                elif isinstance(frame, frames.Roster) and session.connected_now:
                    self._lookout.take(frame, now_s)
                    if self._lookout.is_at_follower:
                        session.repeat_long_polls()
                    if frame.leader and link.has_served:
                        self._outage.end()
                elif isinstance(frame, frames.Queued) and session.connected_now:
                    # The leader is overloaded, and reports that our requests are waiting.
                    session.take_queued(frame, now_s)
                    if frame.is_leader_advancing:
                        self._liveness.answered()
                elif isinstance(frame, frames.Error):
                    # A forbidden subscription ends the connection, but not the use of this address.
                    if frame.code == FORBIDDEN and session.connected_now:
                        session.subscriptions.forbid(frame.text)
                        return TryNext(frame.text)
                    return on_error(frame)
                elif session.connected_now:
                    session.receive(frame)
        except frames.ProtocolError as error:
            return on_exception(error)
        except WrongCluster as error:
            return Ban(str(error))
        except LogReplaced:  # The cluster has the same id, but has lost the end of its log.
            if self.on_restore:
                return self._move_to(session.cluster_id)
            session.expire(SessionExpired(LOG_REPLACED))
        # The replica has answered something. So the window may have room, and the replica works.
        if session.replies != replies_before:
            session.admit()
            self._liveness.answered()
            if link.retries or not link.has_served:
                self._addresses.served()
                self._outage.end()
                link.retries, link.has_served = 0, True
        return None

    def _meet_other_cluster(self, welcome: frames.Welcome, now_s: float) -> Departure:
        """Handle a greeting from another cluster.

        Move to that cluster if it was restored from a backup. Otherwise try another address, since
        a restore may yet follow.
        """
        # The id of a restored cluster names its origin. Never move back to the cluster from which
        # this client's own was restored.
        own_restore = restore_point(self.cluster_id)
        is_origin = own_restore is not None and welcome.cluster_id.startswith(own_restore.origin)
        if is_origin or restore_point(welcome.cluster_id) is None:
            return TryNext("it belongs to another cluster, which was not restored from a backup")
        self._lookout.greeted(welcome, now_s)
        return self._move_to(welcome.cluster_id)

    def _move_to(self, cluster_id: bytes) -> Departure:
        """Start over with a cluster whose log is not the one that the session was in."""
        ended = self.session
        end_session(ended, cluster_id)
        self._adopt_session(Session(cluster_id=cluster_id))
        self.session.woken.extend(ended.woken)  # Their tasks have yet to be resumed.
        self._has_moved = True
        return TryNext(RESTORED)

    def _report_restore(self) -> object:
        """Call `on_restore` if that is due, and return its result. It may use the client, so this
        must not be called while the session or the connection is being changed."""
        has_moved, self._has_moved = self._has_moved, False
        try:
            return self.on_restore() if has_moved and self.on_restore else None
        except Exception:
            _logger.exception("The client's `on_restore` has raised an exception.")
            return None

    def _rejected(self, link: Link, refusal: frames.Refused) -> Departure | None:
        """Return the reason to leave the replica after this refusal, or None to retry there after a
        pause."""
        decision = on_rejection(
            refusal,
            has_alternatives=self._addresses.several,
            retries=link.retries,
            is_at_successor=self._addresses.is_at_successor,
        )
        if not isinstance(decision, Retry):
            return decision
        self._note_outage(time.monotonic(), lambda: why(refusal))
        return None

    def _note_outage(self, now_s: float, reason: Callable[[], str]) -> None:
        """Tell the outage log that the cluster is not serving, if the client has subscriptions.
        Unlike a call, a subscription has no deadline at which it would report that."""
        if self.session.subscriptions and self.session.dead is None:
            self._outage.note(now_s, self.deadline_s, reason)

    def _depart(self, departure: Departure, now_s: float) -> None:
        """Record that the connection has ended. If no address is left to try, end the session
        too."""
        self._lookout.depart(departure, now_s)
        self._note_outage(now_s, self._addresses.report)
        if self._addresses.none_left and self.session.dead is None:
            self.session.expire(WrongCluster(f"No replica to talk to: {self._addresses.report()}"))

    # Recording

    def _begin_recording(self) -> None:
        if self.history is not None:
            history = self.history
            self._recorder = history if isinstance(history, Recorder) else Recorder(Path(history))
        self._is_traced = tracing.is_on()
        self._is_observed = self._is_traced or self._recorder is not None
        self._has_begun_recording = True

    def _stop_recording(self) -> None:
        """Close the recorder, unless the caller created it."""
        if self._recorder is not None and self._recorder is not self.history:
            self._recorder.close()

    # A call and its outcome

    def _notice_idleness(self) -> None:
        """Make the next command wait for a *probe*, if the session may have expired meanwhile. A
        probe asks whether the session still exists (session_renewal.py)."""
        now_s, session = time.time(), self.session
        if abs(now_s - self._idleness.checked_s) > RESOLUTION_S:
            monotonic_s = time.monotonic()
            progress = session.answered, session.confirmations
            if self._idleness.needs_probe(now_s, monotonic_s, progress):
                session.doubt()  # This sets `is_unconfirmed`, which holds commands back.
            # This comes last, so that neither an interrupt nor another thread can miss a
            # suspension.
            self._idleness.note_check(now_s, monotonic_s)

    def _request(
        self,
        key: Key,
        message: Any,
        is_query: bool,
        is_single: bool = True,
        caller: str | None = None,
    ) -> Request:
        """Encode a call, and begin to record and trace it. `is_single` is false within `ask_many`,
        whose commands share one span."""
        if not self._has_begun_recording:
            self._begin_recording()
        if message is None:  # The call has no key, so its message was passed as `key`.
            key, message = key_and_message(key, message)
        if caller is None:
            request = self._codec.request(key, message, is_query)
        else:
            request = request_for(self._codec, caller, key, message, is_query)
        if self._recorder is not None:
            request.recording = self._recorder.invoke(key, message)
        if self._is_traced and is_single:
            tracing.trace_call(request, message, self._addresses.current)
        return request

    def _batch(self, caller: str | None) -> Batch:
        if not self._has_begun_recording:
            self._begin_recording()
        self._check_process()
        caller = other_caller(caller, self.caller)
        routes = self._codec.routes if caller is None else self._codec.routes_for_callers
        if self._recorder is not None:
            routes = {}  # Without routes, C leaves every command to `_request`, which records it.
        encode = partial(self._request, is_single=False, caller=caller)
        return Batch(
            self.session,
            encode,
            self._outcome,
            self._withdraw,
            routes,
            self._is_traced,
            caller,
            self._notice_idleness,
        )

    def _outcome(self, request: Request) -> Any:
        """Return the reply or raise the error of a request whose wait is over, and record that
        outcome."""
        try:
            if not request.settled:
                raise self._overdue(request)
            reply = request.outcome()
        except BaseException as error:
            self._abandon(request, error)
            raise
        if request.recording is not None:
            request.recording.answered(reply)
        return reply

    def _abandon(self, request: Request, error: BaseException) -> None:
        """End a call with this error. A command that may still be applied is kept for `resolve`,
        and any other request is withdrawn."""
        self._since_draw = None
        if request.recording is not None:
            request.recording.ended(error)
        # Another thread may have settled the request just after it was found overdue. The caller
        # has got Unknown, so the request is kept all the same.
        is_resolvable = isinstance(error, Unknown) and error.session_id == self.session.id
        if request.settled and not is_resolvable:
            return
        if request.number and not request.is_query:
            # The caller learns the command's number, which must therefore never be used again.
            self.session.pin(request.number, request)
            unknown = error if isinstance(error, Unknown) else self._unknown(request)
            self._unresolved[unknown.session_id, unknown.request] = request
            if len(self._unresolved) > UNRESOLVED_MAX + self.session.window:
                oldest = next(iter(self._unresolved))
                del self._unresolved[oldest]
            return
        # Calling a request settles it, here with an error.
        request(None, Disconnected("the request was withdrawn"))
        self._make_room(request)

    def _make_room(self, request: Request) -> None:
        """Give a withdrawn request's slot in the window to the next request."""
        self.session.forget_query(request.number)
        self.session.admit()

    def _withdraw(self, request: Request) -> Any:
        """Return what is known of a command whose call ends without returning its outcome."""
        if request.settled:
            try:
                return self._outcome(request)
            except Exception as failure:  # noqa: BLE001 - It is the outcome.
                return failure
        unsent = Disconnected("the call ended before the command was sent")
        outcome = self._unknown(request) if request.number else unsent
        self._abandon(request, outcome)
        return outcome

    def _interrupted(self, request: Request, error: BaseException) -> None:
        """Give up on a single call that a cancellation or a signal has ended."""
        if request.is_query:
            self._abandon(request, error)
        else:
            attach(error, [self._withdraw(request)])  # The caller reads it with `outcomes_of`.

    def _overdue(self, request: Request) -> ClientError:
        """Return the error for a call whose deadline has passed."""
        cause = why_unserved(self.session, self._addresses)
        if request.is_query and self.session.throttle.is_active and not cause:
            return overloaded(is_query=True)
        if request.is_query:
            return TimedOut("the query was not answered in time" + (f". {cause}" if cause else ""))
        if request.number:
            return self._unknown(request, cause)
        return self._unsent_error()

    def _unknown(self, request: Request, cause: str = "") -> Unknown:
        unknown = Unknown(request.number, request.reason or cause)
        unknown.session_id = self.session.id
        return unknown

    def _unsent_error(self) -> ClientError:
        """Return the error for a command whose deadline passed before it was sent."""
        cause = why_unserved(self.session, self._addresses)
        if self.session.throttle.is_active and not cause:
            return overloaded(is_query=False)
        return Disconnected(f"the command was not sent. {cause}" if cause else NOT_SENT)

    def _take_unresolved(self, request: int | Unknown) -> tuple[int, Request | None]:
        """Return the number of the request that `resolve` was given. If this client has sent that
        command, also return it, and stop keeping it."""
        number = request.request if isinstance(request, Unknown) else request
        if isinstance(request, Unknown) and request.session_id:
            found = self._unresolved.pop((request.session_id, number), None)
            # A session that expires is *renewed* under a new id. `first_id` is its id from before
            # any renewal. If the client has resumed an earlier process's session, that is its id.
            if found is None and request.session_id not in (self.session.id, self.session.first_id):
                raise SessionExpired(f"request {number} belongs to a session that has ended")
            if found is None and request.session_id != self.session.first_id:
                # The request was made after a renewal, so it cannot be one of a resumed session's.
                raise _not_unresolved(number)
            return number, found
        # Only the number is known, so look for it in all sessions that this client has had.
        keys = [key for key in list(self._unresolved) if key[1] == number]
        if len(keys) > 1:
            raise ValueError(
                f"several of this client's sessions had a request {number} with an unknown outcome: "
                "pass the Unknown exception instead of its number"
            )
        if not keys:
            return number, None
        return number, self._unresolved.pop(keys[0], None)

    @property
    def _is_resuming(self) -> bool:
        """Whether the outcomes of an earlier process's requests are still to be learned."""
        session = self.session
        return session.resumption is not None and not session.opened and session.dead is None

    def _resolved(self, number: int, key: Key | None, command: Command[Any] | None) -> Any:
        """Return the reply to a request of an earlier process, or raise its error. Raises
        NotApplied if it was not applied."""
        if self.session.resumption is None:
            raise _not_unresolved(number)
        if not self.session.opened:
            unknown = Unknown(number, why_unserved(self.session, self._addresses))
            unknown.session_id = self.session.id
            raise self.session.dead or unknown
        reply = self.session.resumption.outcome(number)
        if key is None or command is None:
            raise ValueError(
                "pass the key and the command too: its class defines how to decode the reply"
            )
        return call(key, command).result(reply)


def _not_unresolved(number: int) -> ValueError:
    return ValueError(
        f"request {number} is not among this client's requests with an unknown outcome"
    )


def inherit_addresses(
    client: ClusterClient, earlier: ClusterClient | None, *, as_copy: bool = False
) -> None:
    """Let a client that is not open yet use the addresses that an earlier client has learned.

    Nothing is passed on if the earlier client has found another cluster at every address. Pass
    `as_copy` if it runs in another thread.
    """
    if earlier is not None and not earlier._addresses.none_left:  # pyright: ignore[reportPrivateUsage]
        addresses = earlier._addresses  # pyright: ignore[reportPrivateUsage]
        client._lookout.addresses = addresses.copy() if as_copy else addresses  # pyright: ignore[reportPrivateUsage]
