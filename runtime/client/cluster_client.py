"""What both clients have in common: a session with a cluster, the cluster's addresses, and the
errors of a call.

asyncio_client.py and blocking_client.py add the sockets, the time and the waiting.
"""

import ssl
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Self

from attrs import define, field

from ...actors.message import Command
from ...actors.schema.routes import Key
from ..protocol import client_frames as frames
from ..protocol.client_frames import CALLER_BYTES_MAX
from . import reconnect as addresses
from .codec import CONNECT_S, DEADLINE_S, call
from .credentials import Credentials
from .errors import ClientError, Disconnected, DiskFull, TimedOut, Unknown, WrongCluster
from .failover import Departure, depart
from .history import Recorder
from .liveness import PATIENCE_S, Liveness
from .reconnect import Address, Addresses
from .session import DISK_FULL, Session, Settle, why
from .session_resume import Resumption


@define(eq=False)
class ClusterClient:
    """One session with a cluster. `Client` and `BlockingClient` inherit from it."""

    host: str = "127.0.0.1"
    port: int = 7700
    others: tuple[Address, ...] = ()
    session: Session = field(factory=Session, kw_only=True)
    deadline_s: float = field(default=DEADLINE_S, kw_only=True)
    connect_s: float = field(default=CONNECT_S, kw_only=True)
    patience_s: float = field(default=PATIENCE_S, kw_only=True)
    """How long a replica may be silent before another one is tried."""
    keep: bool = field(default=False, kw_only=True)
    """Leave the session open in the cluster when the client is closed, to resume it later."""
    authority: "Path | str | None" = field(default=None, kw_only=True)
    """PEM file of the authority that signed the replicas' certificates. With it, the client uses
    TLS."""
    token: str = field(default="", kw_only=True, repr=False)
    """The token that the replicas ask for, if they ask for one."""
    caller: str = field(default="", kw_only=True)
    """Who is asking: handlers see it as `context.caller`."""
    history: "Recorder | Path | str | None" = field(default=None, kw_only=True)
    """Where to record all calls (history.py)."""
    _recorder: Recorder | None = field(default=None, init=False)
    _addresses: Addresses = field(init=False)
    _liveness: Liveness = field(init=False)
    _tls: ssl.SSLContext | None = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._addresses = Addresses([(self.host, self.port), *self.others])
        self._liveness = Liveness(self.patience_s)
        self._tls = Credentials(self.authority, self.token).context()
        self.session.caller = self.caller.encode()
        if len(self.session.caller) > CALLER_BYTES_MAX:
            raise ValueError(f"the name of a caller has at most {CALLER_BYTES_MAX} bytes")

    @classmethod
    def connect(
        cls,
        to: "str | Iterable[str | Address]" = "127.0.0.1:7700",
        *,
        session: bytes | None = None,
        cluster: bytes = frames.ANY_CLUSTER,
        **options: Any,
    ) -> Self:
        """A client of the cluster at these addresses, to be entered with `with` or `async with`.

        `session`: go on with the session of an earlier process, which must have ended;
        SessionExpired is raised if it is gone. `resolve` tells how requests ended that it left
        unknown. `cluster`: the only cluster to be talked to.
        """
        first, *others = addresses.parse(to)
        given = Session(cluster_id=cluster)
        if session is not None:
            given = Session(session, cluster_id=cluster, resumption=Resumption())
        return cls(*first, tuple(others), session=given, **options)

    @property
    def session_id(self) -> bytes:
        """The id with which another process can resume the session."""
        return self.session.id

    @property
    def cluster_id(self) -> bytes:
        """The cluster that answered."""
        return self.session.cluster_id

    @property
    def last_request(self) -> int:
        """The highest request number in use."""
        return self.session.last_request

    @property
    def applied_before(self) -> int:
        """Of a resumed session: the last request of the earlier process that was applied."""
        return self.session.resumption.applied if self.session.resumption else 0

    def _depart(self, departure: Departure, now_s: float) -> None:
        """The connection has ended. If no address is left to try, so has the session."""
        depart(self._addresses, departure, now_s)
        if self._addresses.none_left and self.session.dead is None:
            self.session.expire(WrongCluster(f"No replica to talk to: {self._addresses.report()}"))

    # Recording

    def _begin_recording(self) -> None:
        if self.history is not None:
            given = self.history
            self._recorder = given if isinstance(given, Recorder) else Recorder(Path(given))

    def _stop_recording(self) -> None:
        """Close the record, unless the caller made it."""
        if self._recorder is not None and self._recorder is not self.history:
            self._recorder.close()

    # What a call can end with instead of a reply

    def _unopened(self) -> ClientError:
        """No session was opened in time."""
        refusal = self.session.hindrance
        if refusal is None:
            return Disconnected(f"No leftfold answers at {self._addresses.report()}")
        failure = DiskFull if refusal.reason == DISK_FULL else Disconnected
        return failure(f"No session was opened at {self._addresses.report()}: {why(refusal)}")

    def _overdue(self, number: int, settle: Settle, *, is_query: bool) -> ClientError:
        """A call's time is over; 0 is the number of a command that was never given one."""
        if is_query:
            return TimedOut("the query was not answered in time")
        if number:
            return Unknown(number, self.session.pin(number, settle))
        return Disconnected("no room in the window came in time: the command was not sent")

    def _resolved(self, number: int, key: Key | None, command: Command[Any] | None) -> Any:
        """How a request of an earlier process ended. Raises NotApplied if it was not applied."""
        if self.session.resumption is None:
            raise ValueError(f"request {number} is not one that this client left unknown")
        reply = self.session.resumption.outcome(number)
        if key is None or command is None:
            raise ValueError("the command says which reply it was promised: give it and its key")
        return call(key, command).result(reply)
