"""Load on a replica of the ledger: transfers per second, and the latency of one.

This speaks the wire protocol itself, without a client. A *frame* is one message of that protocol.
The frames are encoded before the clock starts and the replies are counted in C, so the generator
uses little of the cores that it shares with the replica. All accounts live in one actor, the
ledger. Sessions are closed at the end. Results are plain dicts, for callers to print and compare.
open_loop.py sends the same transfers at a fixed rate.
"""

import secrets
import select
import time
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from attrs import define, field

from ....actors.examples.ledger import Deposit, Transfer
from ....runtime._native import ffi, lib
from ....runtime.client.codec import Call, call
from ....runtime.errors import OperatorError
from ....runtime.protocol import client_frames as frames
from .connection import STALLED_S, LoadConnection, connect_socket

if TYPE_CHECKING:
    from ....runtime._native import CData

APP = "leftfold.tools.benchmarks.load.plain_ledger_app:app"
"""The app that the benchmarks run. The example app `ledger` accepts the same frames."""
LEDGER = "load"
"""The key of the actor that holds the accounts."""
ACCOUNTS = 1000
WINDOW = 1024
"""The most commands that one session has in flight."""
SCATTER = 7
"""How far apart the source accounts of a session's successive transfers are."""
OPENING_CENTS = 10**9
BUFFER_BYTES = 512 * 1024


def opening_cents(number: int) -> int:
    """Return an account's first deposit. The amounts vary, but encode to the same length."""
    return OPENING_CENTS + number * 7_919 % 1_000_003


def account(number: int) -> str:
    """Return the name of an account. All names have the same length."""
    return f"account{number:06}"


def opening(number: int) -> Call:
    """Encode the command that opens the account with this number."""
    return call(LEDGER, Deposit(account(number), opening_cents(number)))


def transfer(source: int, target: int) -> Call:
    """Encode the command that moves a cent between the accounts with these numbers."""
    return call(LEDGER, Transfer(account(source), account(target), 1))


def prepare(host: str, port: int, accounts: int = ACCOUNTS, sessions: int = 8) -> None:
    """Put money into every account, so that no transfer is rejected."""
    send_all(host, port, list(map(opening, range(accounts))), sessions)


def send_all(host: str, port: int, calls: list[Call], sessions: int) -> float:
    """Send equally long commands, which must all succeed; return the replies per second."""
    result = _closed_loop(
        host, port, sessions, lambda connection: calls[connection.index :: sessions], WINDOW
    )
    if result["failures"] or result["refused"]:
        raise OperatorError(f"The ledger refused commands: {result}.")
    return result["per_second"]


def throughput(
    host: str,
    port: int,
    *,
    commands: int = 200_000,
    sessions: int = 8,
    window: int = WINDOW,
    accounts: int = ACCOUNTS,
    prepared: bool = False,
) -> dict[str, Any]:
    """Send transfers from `sessions` connections, each with up to `window` in flight.

    `prepared` says that the accounts have their money already. Returns the reply rate, with the
    failure counts.
    """
    if not prepared:
        prepare(host, port, accounts)
    per_session = commands // sessions
    result = _closed_loop(
        host,
        port,
        sessions,
        lambda connection: transfers(connection.index, per_session, accounts),
        window,
    )
    return {"commands": per_session * sessions, "sessions": sessions, "window": window} | result


def transfers(offset: int, count: int, accounts: int) -> Iterable[Call]:
    """Yield transfers between neighboring accounts, spread over all accounts."""
    for number in range(1, count + 1):
        source = (number * SCATTER + offset) % accounts
        yield transfer(source, (source + 1) % accounts)


def _closed_loop(
    host: str,
    port: int,
    sessions: int,
    calls_for: Callable[[FramesConnection], Iterable[Call]],
    window: int,
) -> dict[str, Any]:
    """Send everything, with up to `window` commands of each session in flight."""
    connections, replies = connect_frames(host, port, sessions)
    try:
        for connection in connections:
            connection.load(calls_for(connection), min(window, connection.window))
        started_ns = time.perf_counter_ns()
        _drive(connections, replies)
        elapsed_s = (time.perf_counter_ns() - started_ns) / 1e9
    finally:
        for connection in connections:
            connection.close()
    return {
        "failures": replies.tally.failures,
        "refused": replies.tally.refused,
        "elapsed_s": elapsed_s,
        "per_second": sum(connection.count for connection in connections) / elapsed_s,
    }


@define(eq=False)
class Replies:
    """Counts the replies, by session."""

    sessions: int
    highest: CData = field(init=False)
    """The number of the last answered request of each session, by the index of its connection."""
    tally: CData = field(init=False)
    """The C struct with the totals: `replies`, `failures` and `refused`."""

    def __attrs_post_init__(self) -> None:
        self.highest = ffi.new("uint64_t[]", self.sessions)
        fields = {"highest": self.highest, "sessions": self.sessions}
        self.tally = ffi.new("struct wire_tally *", fields)


def connect_frames(host: str, port: int, sessions: int) -> tuple[list[FramesConnection], Replies]:
    """Open one connection per session; also return their reply counter."""
    prefix = secrets.token_bytes(8)
    names = [prefix + number.to_bytes(8, "little") for number in range(sessions)]
    connections = [
        FramesConnection.connect(host, port, name, index) for index, name in enumerate(names)
    ]
    return connections, Replies(sessions)


def latency(
    host: str,
    port: int,
    *,
    commands: int = 5_000,
    warm_up: int = 200,
    accounts: int = ACCOUNTS,
    prepared: bool = False,
) -> dict[str, Any]:
    """Send transfers one at a time; return round-trip times in microseconds."""
    if not prepared:
        prepare(host, port, accounts)
    session = secrets.token_bytes(16)
    connection = FramesConnection.connect(host, port, session, 0)
    took_ns: list[int] = []
    try:
        connection.load(transfers(0, commands + warm_up, accounts), 1)
        connection.link.setblocking(True)
        connection.link.settimeout(STALLED_S)
        for number in range(commands + warm_up):
            frame = connection.commands[
                number * connection.frame_bytes : (number + 1) * connection.frame_bytes
            ]
            started_ns = time.perf_counter_ns()
            connection.link.send(frame)
            connection.receive_reply(number + 1)
            took_ns.append(time.perf_counter_ns() - started_ns)
    finally:
        connection.close()
    measured = sorted(took_ns[warm_up:])

    def percentile_us(percent: float) -> float:
        return measured[min(len(measured) - 1, int(len(measured) * percent / 100))] / 1e3

    return {
        "commands": commands,
        "p50_us": percentile_us(50),
        "p99_us": percentile_us(99),
        "p999_us": percentile_us(99.9),
        "max_us": measured[-1] / 1e3,
        "mean_us": sum(measured) / len(measured) / 1e3,
    }


@define(eq=False)
class FramesConnection(LoadConnection):
    """One connection with one session."""

    session: bytes
    decoder: frames.Decoder = field(factory=frames.Decoder, init=False)
    received: CData | None = field(default=None, init=False)
    """The buffer for replies, as C sees it."""
    view: memoryview = field(default=memoryview(b""), init=False)
    """The buffer for replies, as Python sees it."""
    partial_bytes: int = field(default=0, init=False)
    """The length of an incomplete frame at the start of that buffer."""

    @classmethod
    def connect(cls, host: str, port: int, session: bytes, index: int) -> FramesConnection:
        """Connect, exchange HELLO and WELCOME, and open the session."""
        connected = connect_socket(host, port)
        connection = cls(connected, index, 0, session)
        connected.sendall(frames.hello())
        welcome = connection.next_frame()
        if not isinstance(welcome, frames.Welcome):
            raise OperatorError(f"{host}:{port} does not serve leftfold's clients: {welcome}.")
        connection.window = welcome.window
        connected.sendall(frames.open_session(session))
        opened = connection.next_frame()
        if not isinstance(opened, frames.Reply) or opened.status:
            raise OperatorError(f"The cluster did not open a session: {opened}.")
        return connection

    def next_frame(self) -> frames.Frame:
        """Wait for one frame."""
        while True:
            data = self.link.recv(65536)
            if not data:
                raise OperatorError("The replica closed the connection.")
            received = self.decoder.receive(data)
            if received:
                return received[0]

    def load(self, calls: Iterable[Call], window: int) -> None:
        """Encode all commands in advance. A command has to say how many of its session's commands
        are unanswered. That is not known yet, so each says `window`, a safe upper bound."""
        self.window = window
        encoded = [
            frames.command(
                call.message_id, self.session, number, min(number, window), call.key, call.body
            )
            for number, call in enumerate(calls, 1)
        ]
        self.count = len(encoded)
        self.frame_bytes = len(encoded[0])
        assert all(len(frame) == self.frame_bytes for frame in encoded)
        self.commands = memoryview(b"".join(encoded))
        buffer = bytearray(BUFFER_BYTES)
        self.view = memoryview(buffer)
        self.received = ffi.from_buffer("uint8_t[]", buffer, require_writable=True)

    def send(self, replied: int) -> bool:
        """Send what the window allows; return whether the socket accepted it all."""
        return self.send_upto(min(self.count, replied + self.window))

    def receive(self, replies: Replies) -> None:
        """Count the replies that have arrived."""
        assert self.received is not None
        size = self.link.recv_into(self.view[self.partial_bytes :])
        if not size:
            raise OperatorError("The replica closed the connection under load.")
        filled = self.partial_bytes + size
        consumed = lib.wire_tally_frames(replies.tally, self.received, filled)
        if consumed < 0:
            raise OperatorError("The replica sent bytes that are not a frame.")
        self.partial_bytes = filled - consumed
        if consumed and self.partial_bytes:  # Move the incomplete frame to the buffer's start.
            self.view[: self.partial_bytes] = bytes(self.view[consumed:filled])

    def receive_reply(self, number: int) -> None:
        """Wait for the reply to this request."""
        reply = self.next_frame()
        if not isinstance(reply, frames.Reply) or reply.request != number or reply.status:
            raise OperatorError(f"The cluster answered a transfer with {reply}.")

    def close(self) -> None:
        """Close the session and the connection."""
        try:
            self.link.setblocking(True)
            self.link.settimeout(1.0)
            self.link.send(frames.close_session(self.session))
        except OSError:
            pass  # the session expires by itself
        self.link.close()


def _drive(connections: list[FramesConnection], replies: Replies) -> None:
    """Keep every connection's window full until the last reply, or the first refusal."""
    poller = select.epoll()
    by_fd = {connection.link.fileno(): connection for connection in connections}
    # While a socket's send buffer is full, wait for room in it as well as for replies.
    read_or_write = select.EPOLLIN | select.EPOLLOUT
    try:
        for connection in connections:
            connection.link.setblocking(False)
            full = not connection.send(0)
            poller.register(connection.link, read_or_write if full else select.EPOLLIN)
        unfinished = len(connections)
        while unfinished and not replies.tally.refused:
            ready = poller.poll(STALLED_S)
            if not ready:
                raise OperatorError(
                    f"No reply for {STALLED_S:.0f} s, after {replies.tally.replies} replies."
                )
            for fd, events in ready:
                connection = by_fd[fd]
                replied_before = replies.highest[connection.index]
                if events & ~select.EPOLLOUT:
                    connection.receive(replies)
                replied = replies.highest[connection.index]
                # Count the connection as finished if this read has brought its last reply.
                if replied == connection.count and replied_before < replied:
                    unfinished -= 1
                full = not connection.send(replied)
                poller.modify(fd, read_or_write if full else select.EPOLLIN)
    finally:
        poller.close()
