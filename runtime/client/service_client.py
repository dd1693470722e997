"""The client of a process that runs for as long as its cluster: a worker, an exporter, an importer.

When the cluster is unreachable, it reports that, opens a new session and resends the request, as it
does after SessionExpired. So it suits only idempotent requests, such as those in
actors/system_messages/system_requests.py. It stays with the first cluster that answers.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from math import inf
from typing import Self, TypeVar

from attrs import define, field

from ...actors.errors import Rejected
from ...actors.limits import MESSAGE_BYTES_MAX, OUTSIDE_BYTES_MAX
from ...actors.message import Command
from ...actors.protocol.slot_layout import FRAME_BYTES_MAX, SessionKind
from ...actors.system_messages.system_requests import NO_KEY
from ..errors import OperatorError
from ..protocol.client_frames import ANY_CLUSTER
from ..redaction import redact
from .asyncio_client import Client, long_poll
from .cluster_client import inherit_addresses
from .codec import DEADLINE_S
from .errors import (
    BadRequest,
    ClientError,
    DiskFull,
    Forbidden,
    NoSuchActor,
    Overloaded,
    QueryOverloaded,
    SessionExpired,
    UnknownMessage,
    WrongCluster,
)
from .transport.credentials import Credentials

Reply = TypeVar("Reply")
Report = Callable[[str, str], None]
"""A function that shows the operator a message, given the level ("info" or "warning") and the
text."""

RETRY_S = 0.25
PAUSED_S = 2.0
"""A request that times out this late shows that the process was paused, and not that the cluster is
gone."""
POLL_FIRST_S, POLL_MAX_S = 0.002, 0.05


def _ignore_report(level: str, message: str) -> None:
    pass


def _raise_if_cancelled() -> None:
    """Raise if this task was cancelled. A stream's library may swallow the cancellation, and the
    process would then ignore SIGTERM."""
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError


@define
class Poll:
    """Paces the polls for work: they follow each other closely after work, and less so when idle.

    The time for which a server holds a poll counts toward the pause. So only a server that answers
    at once causes a sleep.
    """

    _pause_s: float = POLL_FIRST_S
    _began_s: float = field(factory=lambda: time.monotonic())

    async def wait(self, *, found_work: bool) -> None:
        """Pause, unless there was work."""
        _raise_if_cancelled()
        if found_work:
            self._pause_s = POLL_FIRST_S
        else:
            await asyncio.sleep(self._began_s + self._pause_s - time.monotonic())
            self._pause_s = min(2 * self._pause_s, POLL_MAX_S)
        self._began_s = time.monotonic()


@define
class Outage:
    """Reports once that a server is unreachable, and once that it is back."""

    what: str
    report: Report
    patience_s: float = inf
    _reason: str = ""
    """The last failure that was reported; empty while the server is reachable."""
    _since_s: float = 0.0

    async def wait(self, error: BaseException) -> None:
        """Report a failure of the server, and pause before the retry. Raises OperatorError after
        too long."""
        _raise_if_cancelled()
        reason = redact(" ".join(str(error).split())).rstrip(".") or type(error).__name__
        if not self._reason:
            self._since_s = time.monotonic()
        if time.monotonic() - self._since_s >= self.patience_s:
            raise OperatorError(f"Gave up waiting for {self.what}: {reason}.")
        if reason != self._reason:
            self.report("warning", f"Waiting for {self.what}: {reason}.")
        self._reason = reason
        await asyncio.sleep(RETRY_S)

    def end(self) -> None:
        """Record that the server has answered."""
        if self._reason:
            self.report("info", f"Connected to {self.what}.")
        self._reason = ""


@define(eq=False)
class ServiceClient:
    """A client that retries until the cluster answers. Any tasks of one event loop may share it."""

    addresses: str
    report: Report
    patience_s: float = inf
    """How long the process waits for an unreachable server."""
    credentials: Credentials = field(factory=Credentials.from_environment)
    _client: Client | None = field(default=None, init=False)
    _last: Client | None = field(default=None, init=False)
    """The last client that was open, which knows the current members."""
    _main: ServiceClient | None = field(default=None, init=False)
    """The client whose `with_own_session` has created this one, if any. This client first learns
    the cluster and its members from it."""
    cluster_id: bytes = field(default=ANY_CLUSTER, init=False)
    _connecting: asyncio.Lock = field(factory=asyncio.Lock, init=False)
    _outage: Outage = field(init=False)
    _awaits_space: bool = field(default=False, init=False)
    """Whether a command was refused because the disk is full. The cluster still answers queries
    then, so an answered query does not end the outage."""

    async def __aenter__(self) -> Self:
        self._outage = self.outage_of("the cluster")
        return self

    @property
    def message_bytes_max(self) -> int:
        """How large a result or an imported command may be, under the cluster's version."""
        client = self._client or self._last
        # A cluster of an older version announces a lower limit for frames.
        is_enlarged = client is not None and client.session.frame_bytes_max >= FRAME_BYTES_MAX
        return MESSAGE_BYTES_MAX if is_enlarged else OUTSIDE_BYTES_MAX

    def with_own_session(self) -> ServiceClient:
        """Create another client of the same cluster, for any event loop. Only this client reports
        outages."""
        other = ServiceClient(self.addresses, _ignore_report, self.patience_s, self.credentials)
        other._main = self
        return other

    def outage_of(self, server: str) -> Outage:
        """Create the object that reports this server's outages."""
        return Outage(server, self.report, self.patience_s)

    async def __aexit__(self, *raised: object) -> None:
        if self._client is not None:
            await self._client.aclose()

    async def query(self, request: Command[Reply]) -> Reply:
        """Send a query, and return its answer. A query with `wait_ms` is a long poll: the replica
        may hold it for that long."""
        return await self._send(request, is_query=True)

    async def ask(self, request: Command[Reply]) -> Reply:
        """Send a command, and return its reply. Raises Rejected, or OperatorError."""
        return await self._send(request, is_query=False)

    async def ask_or_end(self, request: Command[Reply]) -> Reply:
        """Send a command that the process cannot do without, and raise OperatorError if it is
        rejected."""
        try:
            return await self.ask(request)
        except Rejected as rejected:
            raise OperatorError(f"The cluster refuses: {rejected.reason}.") from None

    async def ask_all(self, requests: Sequence[Command[Reply]]) -> list[Reply]:
        """Send the commands pipelined, and return their replies, as `ask_or_end` does for one.

        After a failure the list is shorter: the failed request is sent again, and the outcome of
        the later ones is unknown.
        """
        client = self._client or await self._connect()
        replies: list[Reply] = []
        with suppress(ClientError):
            for outcome in await client.ask_many((NO_KEY, request) for request in requests):
                if isinstance(outcome, Exception):
                    break
                replies.append(outcome)
        if len(replies) < len(requests):
            replies.append(await self.ask_or_end(requests[len(replies)]))
        return replies

    async def ask_each(self, requests: Sequence[Command[Reply]]) -> list[Reply]:
        """Send the commands pipelined, and return their replies, as `ask` does for one.

        Only the commands that fail are sent again, so their order must not matter.
        """
        if len(requests) < 2:  # A batch has a higher fixed cost.
            return [await self.ask(request) for request in requests]
        client = self._client or await self._connect()
        try:
            outcomes = await client.ask_many((NO_KEY, request) for request in requests)
        except ClientError as error:
            outcomes = [error] * len(requests)
        return [
            await self.ask(request) if isinstance(outcome, Exception) else outcome
            for request, outcome in zip(requests, outcomes, strict=True)
        ]

    async def _send(self, request: Command[Reply], *, is_query: bool) -> Reply:
        """Send a request until the cluster answers it, reconnecting as needed. Raises OperatorError
        for the errors that a retry cannot cure."""
        while True:
            client = self._client or await self._connect()
            deadline_s = time.monotonic() + DEADLINE_S
            try:
                if wait_ms := getattr(request, "wait_ms", 0):
                    reply = await long_poll(client, request, wait_ms / 1e3)
                else:
                    send = client.query if is_query else client.ask
                    reply = await send(NO_KEY, request)
            except (UnknownMessage, NoSuchActor, BadRequest) as error:
                raise OperatorError(
                    f"The cluster does not understand this leftfold ({error}): restart all its "
                    "replicas with this release first."
                ) from None
            except Forbidden as error:
                raise OperatorError(
                    f"The cluster refuses: {error}. Set LEFTFOLD_TOKEN to one with the role worker."
                ) from None
            except Overloaded, QueryOverloaded:
                await asyncio.sleep(RETRY_S)  # The cluster is there, so this is no outage.
            # Keep the connection. A new one would be accepted, and fare no better.
            except DiskFull as error:
                if not is_query:
                    self._awaits_space = True
                await self._outage.wait(error)
            except ClientError as error:
                if isinstance(error, SessionExpired) and client.session.dead is None:
                    continue  # The client has a new session, and the cluster is there.
                # Several tasks may see the same client fail. Only the first closes it.
                if client is self._client:
                    self._client = None
                    was_paused = time.monotonic() > deadline_s + PAUSED_S
                    await client.aclose()
                    if not was_paused:
                        await self._outage.wait(error)
            else:
                if not is_query:
                    self._awaits_space = False
                if not self._awaits_space:
                    self._outage.end()
                return reply

    async def _connect(self) -> Client:
        async with self._connecting:
            # The new connection starts from the cluster id and the addresses that `guide` has
            # learned. That is this client, unless it has never connected and has a main client.
            guide = self._main if self._last is None and self._main is not None else self
            while self._client is None:
                try:
                    client = Client.connect(
                        self.addresses,
                        cluster=guide.cluster_id,
                        authority=self.credentials.authority,
                        token=self.credentials.token,
                    )
                    client.session.kind = SessionKind.SERVICE
                    inherit_addresses(client, guide._last, as_copy=guide is not self)
                    self._client = self._last = await client.__aenter__()
                    self.cluster_id = client.cluster_id
                except (WrongCluster, ValueError) as error:
                    raise OperatorError(f"{str(error).rstrip('.')}.") from None
                except ClientError as error:
                    await self._outage.wait(error)
            return self._client
