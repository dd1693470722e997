"""The process of `leftfold fix`, the *acceptor*: one event loop, its port, and the cluster's client
that all connections share.

A *member* is a counterparty that logs on, and its *session* is the actor in the cluster that keeps
its sequence numbers. The client follows the leader, so a failover only delays the members'
messages. One subscription brings the events of all sessions, and each event goes to the connection
that it names.

If this process dies, the sessions must learn that their connections have ended. So every connection
leaves *wills* with the cluster: commands that end it in its session. The acceptor regularly reports
which connections are still present, and the cluster runs the wills of those that are no longer
reported.

`Acceptor.run` opens the port, and runs a few tasks beside those of the connections. The main one,
`_follow_cluster`, keeps three clients of the cluster open: for the members' messages and the
sessions' events, for those reports of presence, and for heartbeats.
"""

import asyncio
import contextlib
import secrets
import time
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from ...actors.app import App
from ...actors.fix.records import NOBODY, FixHangUp, FixOutgoing
from ...actors.message import Command, message_names
from ...actors.post import EncodedCommand
from ...actors.system_messages.system_requests import NO_KEY, ReadIds
from ...actors.system_messages.web_requests import OWNER_BYTES, KeepPresent, SetWill
from ..client import (
    Client,
    ClientError,
    Disconnected,
    EventsLost,
    Forbidden,
    SessionExpired,
    WrongCluster,
)
from ..client.cluster_client import inherit_addresses
from ..client.codec import Event, EventFilter, call
from ..client.eager_client import EagerClient
from ..client.service_client import Outage
from ..errors import OperatorError
from ..metrics.server_metrics import ServerMetrics
from ..protocol.client_frames import ANY_CLUSTER
from ..replica.host_address import address_text
from ..replica.server_socket import ANY_HOST, server_socket
from ..serving.certificate import Certificate
from ..serving.reports import keep_reporting, reported_grace_ns
from ..serving.token_bucket import Bucket
from .config import FixConfig
from .connection import LINGER_S, Connection
from .conversation import Conversation
from .dictionary import Dictionary
from .members import Members
from .message_log import MessageLog
from .requests import Translator, session_class

Report = Callable[..., None]
"""A function that takes the name of an event, a sentence for the operator, and any further
fields."""

TICK_S, RELOAD_S = 0.1, 1.0
READ_BYTES = 32 << 10
"""The most bytes that are read from one member in one turn of the event loop."""
ID_BITS = 53
"""The size of a connection's random id. A JSON number holds no more bits exactly."""
OWNERS_PER_REPORT = 4_096


class Acceptor:
    """What all connections share."""

    def __init__(self, config: FixConfig, app: App, report: Report, metrics: ServerMetrics) -> None:
        """Set up the acceptor, or raise OperatorError if its files cannot be used."""
        self.config, self.limits, self._report = config, config.limits, report
        dictionary = None if config.dictionary is None else Dictionary.read(config.dictionary)
        self.translator = Translator(session_class(app), config.comp_id, dictionary)
        self.members = Members(config.members)
        self.counters = Counter[str]()
        self.metrics = metrics
        self.buffer = memoryview(bytearray(READ_BYTES))
        """The buffer into which every connection reads. Each copies its bytes out at once."""
        self.connections: dict[int, Connection] = {}
        self.by_member: dict[str, Connection] = {}
        """Each member's connection, from its admission until its session has heard of its end."""
        self._strangers: dict[int, Connection] = {}
        """The connections that have not been admitted, oldest first. The oldest is dropped when
        there are too many connections."""
        self.client: EagerClient | None = None
        """The client for the members' messages, or None until the cluster can take them."""
        self.prompter: Client | None = None
        """The client for heartbeats, which must not wait behind the members' messages."""
        self._ids: dict[str, int] = {}
        """The message ids that the cluster has assigned to the commands of the wills, by name."""
        self._changed = asyncio.Event()
        """Set and replaced when there is a client, and when a connection has ended."""
        # These limit the lines for the operator. Each has the size of a burst, and a rate per
        # second.
        self._warnings = Bucket(20, 1)
        self._notices = Bucket(config.limits.connections_max, 20)
        self.message_log: MessageLog | None = None
        if config.message_log is not None:
            self.message_log = MessageLog(config.message_log, config.message_log_days)
        self._grace_ns = reported_grace_ns(config.grace_s)
        """How long the cluster waits for a report of presence before it runs the wills."""

    def warn(self, sentence: str) -> None:
        """Tell the operator, but not so often that members could fill the log."""
        if self._warnings.take(time.monotonic()):
            self._report("warning", sentence)

    def logged_on_members(self) -> list[str]:
        """The CompIDs of the members that are logged on."""
        return sorted(
            id for id, connection in self.by_member.items() if connection.conversation.is_logged_on
        )

    # Methods that the connections call.

    def opened(self, connection: Connection) -> None:
        """Register a socket that was accepted."""
        self.connections[connection.id] = self._strangers[connection.id] = connection
        is_full = len(self.connections) > self.limits.connections_max
        if is_full or len(self._strangers) > self.limits.strangers_max:
            oldest_id = next(iter(self._strangers))
            self._strangers.pop(oldest_id).drop("There are too many connections")

    def admitted(self, connection: Connection, comp_id: str) -> None:
        """Register a connection whose Logon has the right password."""
        self._strangers.pop(connection.id, None)
        self.by_member[comp_id] = connection

    def logged_on(self, connection: Connection) -> None:
        """Count and report a Logon that the session has accepted."""
        member, address = connection.conversation.member, connection.address
        self.counters["logons"] += 1
        self._report("logon", f"{member} logged on from {address}.", member=member, address=address)

    def ended(self, connection: Connection) -> None:
        """Record that a connection sends no more commands."""
        member = connection.conversation.member
        if self.by_member.get(member) is connection:
            del self.by_member[member]
        self._announce_change()

    def closed(self, connection: Connection) -> None:
        """Forget a connection whose socket has closed, and report why it ended."""
        self.ended(connection)
        del self.connections[connection.id]
        self._strangers.pop(connection.id, None)
        conversation = connection.conversation
        member, reason = conversation.member, conversation.reason.rstrip(".")
        if conversation.has_logged_on:
            self._report("logout", f"{member} left: {reason}.", member=member, reason=reason)
        elif conversation.has_spoken:  # Load balancers connect just to check the port.
            self.counters["refused"] += 1
            self.warn(f"Refused {member or 'a connection'} from {connection.address}: {reason}.")

    async def wait_for_end(self, connection: Connection) -> None:
        """Wait until the connection sends no more commands."""
        while not (connection.conversation.is_over or connection.task.done()):
            await self._changed.wait()

    def _announce_change(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    async def leave_wills(self, conversation: Conversation) -> Client:
        """Register the connection's wills, and return the client for its commands. Raises
        ClientError or Rejected."""
        # If the cluster is not connected just now, wait for it as long as a Logon may take.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self.limits.logon_s):
                while self.client is None:
                    await self._changed.wait()
        if (client := self.client) is None:
            raise Disconnected("there is no connection to it")
        wills = [
            SetWill(
                _owner(conversation.id), self._grace_ns, self._encode(conversation.member, will)
            )
            for will in self._wills(conversation.id)
        ]
        try:
            await _ask_all(client, wills)
        # The client now has a new session. Try again: it does no harm if a will is set twice.
        except SessionExpired:
            await _ask_all(client, wills)
        return client

    def _wills(self, id: int) -> list[Command[int]]:
        """Return a connection's two wills. The second acts only if the first fails, and neither
        acts if the connection has already ended."""
        session = self.translator.session
        return [session.fix_disconnect(id, "The acceptor fell silent"), session.fix_abandon(id)]

    def _encode(self, member: str, command: Command[int]) -> EncodedCommand:
        """Encode a command for the member's session as the cluster stores it in a will. "str" is
        the type of the session's key."""
        encoded = call(member, command)
        message_id = self._ids[message_names(type(command))[0]]
        return EncodedCommand("str", encoded.key, message_id, encoded.version, encoded.body)

    # The cluster

    async def _follow_cluster(self) -> None:
        """Keep a client open. It renews its session by itself, and is replaced only if it fails."""
        outage, cluster = Outage("the cluster", self._report), ANY_CLUSTER
        credentials = self.config.credentials
        options: dict[str, Any] = {"authority": credentials.authority, "token": credentials.token}
        # Each new client must reach the same cluster as the previous one, and starts with the
        # replicas' addresses that the previous one has learned.
        previous: Client | None = None
        while True:
            try:
                client = EagerClient.connect(self.config.connect, cluster=cluster, **options)
                inherit_addresses(client, previous)
                async with client:
                    cluster, previous = client.cluster_id, client
                    # The reports of presence have a client of their own. Otherwise they would wait
                    # behind the members' messages during an overload, and the wills would
                    # disconnect everybody.
                    reporter = Client.connect(self.config.connect, cluster=cluster, **options)
                    prompter = Client.connect(self.config.connect, cluster=cluster, **options)
                    inherit_addresses(reporter, client)
                    inherit_addresses(prompter, client)
                    async with reporter, prompter:
                        await self._serve_with(client, reporter, prompter, outage)
            except Forbidden as error:
                raise OperatorError(
                    f"The cluster refuses: {error}. Set LEFTFOLD_TOKEN to one with the role gateway."
                ) from None
            except (WrongCluster, ValueError) as error:
                raise OperatorError(f"{str(error).rstrip('.')}.") from None
            except ClientError as error:
                await outage.wait(error)

    async def _serve_with(
        self, client: EagerClient, reporter: Client, prompter: Client, outage: Outage
    ) -> None:
        """Let the connections use these clients, and deliver the sessions' events, until the client
        fails."""
        # A will names its command by the id that the cluster has assigned, so ask for those ids.
        # Only the classes of the wills matter here, so any connection id will do. The events are
        # then followed from the query's position in the log.
        names = [message_names(type(will))[0] for will in self._wills(1)]
        ids, position = await client.query_with_position(NO_KEY, ReadIds(names))
        if any(name not in ids.assigned for name in names):
            raise Disconnected(f"its active build has no {self.translator.session.__name__}")
        outage.end()
        self.client, self.prompter, self._ids = client, prompter, ids.assigned
        self._announce_change()
        reports = asyncio.create_task(
            keep_reporting(lambda: self._report_presence(reporter), self.config.grace_s)
        )
        try:
            while True:
                wanted = EventFilter.of(self.translator.session, None, (FixOutgoing, FixHangUp))
                try:
                    await client.listen(wanted, position, self._deliver)
                except EventsLost as lost:
                    position = lost.floor  # Go on with the events that the cluster still has.
                    for connection in self.by_member.values():
                        connection.conversation.events_lost()
        finally:
            reports.cancel()
            self.client = self.prompter = None
            for connection in self.by_member.values():
                connection.drop("The acceptor has lost its session with the cluster")

    def _deliver(self, events: Iterable[Event[Any]]) -> None:
        """Pass events to their connections. All events for one connection leave in one write."""
        addressed: dict[int, Connection] = {}
        try:
            for event in events:
                message = event.message
                if (connection := self.connections.get(message.connection)) is not None:
                    connection.write(message, event.time_ns)
                    addressed[connection.id] = connection
                elif message.connection == NOBODY and isinstance(message, FixHangUp):
                    # A hang-up for no connection is how a session sends the operator a notice.
                    self._notify(str(event.key), message.reason)
        finally:
            for connection in addressed.values():
                connection.flush()

    def _notify(self, member: str, sentence: str) -> None:
        """Pass a session's notice on to the operator. The limit on these allows for a large burst,
        since all sessions may send one at the end of a day."""
        if self._notices.take(time.monotonic()):
            self._report("notice", f"{sentence}.", member=member)

    async def _report_presence(self, client: Client) -> None:
        """Tell the cluster which connections still exist, so that it does not run their wills."""
        owners = [_owner(connection.id) for connection in self.by_member.values()]
        starts = range(0, len(owners), OWNERS_PER_REPORT)
        parts = (b"".join(owners[at : at + OWNERS_PER_REPORT]) for at in starts)
        # If the reports keep failing, the wills disconnect the members.
        with contextlib.suppress(ClientError):
            await client.ask_many([(NO_KEY, KeepPresent(part, self._grace_ns)) for part in parts])

    # Running

    async def _keep_time(self) -> None:
        while True:
            await asyncio.sleep(TICK_S)
            now_s = time.monotonic()
            for connection in [*self.connections.values()]:
                connection.tick(now_s)

    async def _watch_message_log(self, log: MessageLog) -> None:
        while True:
            await asyncio.sleep(RELOAD_S)
            self.counters["unlogged"] = log.lost
            for event, sentence in log.take_news():
                self._report(event, sentence)

    async def _follow_members(self) -> None:
        while True:
            await asyncio.sleep(RELOAD_S)
            try:
                if not self.members.reload():
                    continue
            except OperatorError as error:
                self._report("warning", f"The old list of members stays in use: {error}")
                continue
            self._report("notice", f"Reloaded the members in {self.members.path}.")
            for connection in self.by_member.values():
                connection.check_admission()

    async def run(self, ready: Callable[[str, int], None]) -> None:
        """Serve until cancelled, and then log the members out. Raises OperatorError."""
        config = self.config
        tls = handshake_s = None
        loops = [self._follow_cluster, self._keep_time, self._follow_members]
        if config.tls_certificate:
            authority = Path(config.tls_client_authority) if config.tls_client_authority else None
            certificate = Certificate(
                Path(config.tls_certificate), Path(config.tls_key), authority, server="fix"
            )
            tls, handshake_s = certificate.context, self.limits.logon_s
            loops.append(certificate.follow)
        if (log := self.message_log) is not None:
            loops.append(lambda: self._watch_message_log(log))
        try:
            where: dict[str, Any] = {"host": config.host, "port": config.port}
            if config.host == ANY_HOST:
                where = {"sock": server_socket(config.host, config.port)}
            server = await asyncio.get_running_loop().create_server(
                self._accept, **where, backlog=1024, ssl=tls, ssl_handshake_timeout=handshake_s
            )
        except OSError as error:
            address = address_text((config.host, config.port))
            raise OperatorError(
                f"Cannot listen on {address}: {error.strerror}. Choose another port with --port."
            ) from None
        tasks = [asyncio.create_task(loop()) for loop in loops]
        try:
            if log is not None:
                log.start()
            self.metrics.listening()
            ready(config.host, server.sockets[0].getsockname()[1])
            # These tasks end only by an error, which `result` raises.
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            done.pop().result()
        finally:
            server.close()
            for connection in self.connections.values():
                connection.close("The acceptor is stopping", log_out=True, at_once=True)
            if ending := [connection.task for connection in self.connections.values()]:
                await asyncio.wait(ending, timeout=LINGER_S)
            for task in (*tasks, *ending):
                task.cancel()
            await asyncio.wait((*tasks, *ending))
            if log is not None:
                log.stop()

    def _accept(self) -> Connection:
        return Connection(self, secrets.randbits(ID_BITS) or 1)


async def _ask_all(client: Client, wills: list[SetWill]) -> None:
    for outcome in await client.ask_many((NO_KEY, will) for will in wills):
        if isinstance(outcome, Exception):
            raise outcome


def _owner(id: int) -> bytes:
    """Return the name under which the cluster keeps the wills of the connection with this id."""
    return id.to_bytes(OWNER_BYTES)
