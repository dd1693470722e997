"""Clients for tests with real processes. They send raw frames, and share no code with leftfold's
client sessions.

`FrameConnection` is one connection. `CheckingClient` sends commands to a counter of the `counting`
app from its own thread. It retries unanswered commands with the same session and request numbers,
and checks every reply: the reply to request n must hold the sum of the first n amounts and the
count n. A command that was lost or applied twice therefore shows in the next reply.

`leftfold.runtime.client.session` is not used, since it is under test elsewhere.
"""

import contextlib
import json
import os
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec

from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.protocol import client_frames as frames
from processes.replica import DEADLINE_S, RunningReplica, wait_until

TOTAL, ADD, READ, EXIT, DAWDLE, ADD_LATER, DUE, FAIL = range(900, 908)
"""The messages of apps/counting.py."""

RECEIVE_BYTES = 1 << 20
PATIENCE_S = 0.02
WINDOW = 64
REPLIES_COMPARED = 4096


def port_of(directory: Path) -> int | None:
    """The port of the replica in this directory; None while it accepts no clients."""
    try:
        record = json.loads((directory / "replica.json").read_text())
    except OSError, ValueError:
        return None
    port: int | None = record["port"] if record["state"] == "ready" else None
    return port


class FrameConnection:
    """One connection to a gateway, with a session."""

    def __init__(self, port: int, session: bytes | None = None) -> None:
        self.session = session or os.urandom(16)
        self.decoder = frames.Decoder()
        self.received: list[frames.Frame] = []
        self.socket = socket.create_connection(("127.0.0.1", port), DEADLINE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            self.send(frames.hello() + frames.open_session(self.session))
            welcome = self.receive()
            assert isinstance(welcome, frames.Welcome), welcome
            self.opened = self.receive()
        except BaseException:
            self.close()
            raise

    def send(self, data: bytes) -> None:
        """Send all these bytes."""
        self.socket.sendall(data)

    def receive(self) -> frames.Frame:
        """Read the next frame; raises ConnectionError at the end of the stream."""
        while not self.received:
            data = self.socket.recv(RECEIVE_BYTES)
            if not data:
                raise ConnectionError("the gateway closed the connection")
            self.received = self.decoder.receive(data)
        return self.received.pop(0)

    def command(
        self, request: int, message: int, key: str, unanswered: int = 1, **body: Any
    ) -> None:
        """Send one command."""
        encoded = msgspec.msgpack.encode(body)
        self.send(frames.command(message, self.session, request, unanswered, key.encode(), encoded))

    def ask(
        self, request: int, message: int, key: str = "a", unanswered: int = 1, **body: Any
    ) -> frames.Reply:
        """Send one command; returns its reply."""
        self.command(request, message, key, unanswered, **body)
        reply = self.receive()
        assert isinstance(reply, frames.Reply), reply
        assert reply.request == request, reply
        return reply

    def read(self, key: str = "a") -> dict[str, int]:
        """Query a counter's total."""
        self.send(frames.query(READ, self.session, 1, key.encode(), msgspec.msgpack.encode({})))
        answer = self.receive()
        assert isinstance(answer, frames.Answer) and answer.status == Status.OK, answer
        return total_of(answer)

    def close(self) -> None:
        """Close the connection. A stopping gateway waits for clients that stay connected."""
        self.socket.close()


def total_of(reply: frames.Reply | frames.Answer) -> dict[str, int]:
    """The content of a Total."""
    assert reply.status == Status.OK, reply
    total: dict[str, int] = msgspec.msgpack.decode(reply.body)
    return total


@contextlib.contextmanager
def connected(replica: RunningReplica, session: bytes | None = None) -> Iterator[FrameConnection]:
    """A connection to a replica that accepts clients."""
    opened = FrameConnection(replica.port, session)
    try:
        yield opened
    finally:
        opened.close()


class Interrupted(Exception):
    """The connection ended, or was refused: every unanswered request must be sent again."""


class CheckingClient:
    """A client that retries its commands until they are answered, and checks every reply; see the
    module docstring."""

    def __init__(self, port: Callable[[], int | None], key: str, window: int = WINDOW) -> None:
        self.port = port
        self.key = key
        self.window = window
        self.session = os.urandom(16)
        self.sums = [0]
        self.answered = 0
        """All requests up to this number have been answered."""
        self.replies: dict[int, frames.Reply] = {}
        """The most recent replies, to compare with duplicates."""
        self.resent = 0
        self.connection_count = 0
        self.first_answers: list[float] = []
        """The monotonic time of the first reply on each connection."""
        self.connection: FrameConnection | None = None
        self.stopping = threading.Event()
        self.failure: BaseException | None = None
        self.thread = threading.Thread(target=self._run, name=f"client {key}")
        self.thread.start()

    @property
    def asked(self) -> int:
        """The number of the last request that was sent."""
        return len(self.sums) - 1

    @property
    def total(self) -> int:
        """The counter's value if every answered request was applied once."""
        return self.sums[self.answered]

    def finish(self) -> None:
        """Send no new requests; return when all requests have correct replies."""
        self.stopping.set()
        self.thread.join()
        if self.failure is not None:
            raise self.failure
        assert self.answered == self.asked

    def abandon(self) -> None:
        """Stop the thread without waiting for replies."""
        self.stopping.set()
        self.port = lambda: None
        if self.connection is not None:
            with contextlib.suppress(OSError):
                self.connection.socket.shutdown(socket.SHUT_RDWR)
        self.failure = self.failure or Interrupted()
        self.thread.join()

    # The thread

    def _run(self) -> None:
        try:
            last_reply_s = time.monotonic()
            before = 0
            while not (self.stopping.is_set() and self.answered == self.asked):
                if self.failure is not None:
                    return
                with contextlib.suppress(OSError, Interrupted):
                    self._run_connection()
                if self.answered > before:
                    before, last_reply_s = self.answered, time.monotonic()
                waited = time.monotonic() - last_reply_s
                assert waited < DEADLINE_S, f"no answer to {self.answered + 1} for {waited:.0f} s"
                time.sleep(PATIENCE_S)
        except BaseException as error:  # noqa: BLE001 - re-raised by `finish`
            self.failure = self.failure or error

    def _run_connection(self) -> None:
        port = self.port()
        if port is None:
            return
        self.connection_count += 1
        first = True
        self.connection = opened = FrameConnection(port, self.session)
        try:
            self._check_opening(opened.opened)
            sent = self.answered
            self.resent += self.asked - sent
            while not (self.stopping.is_set() and self.answered == self.asked):
                sent = self._send(opened, sent)
                self._take(opened.receive())
                while opened.received:
                    self._take(opened.received.pop(0))
                if first:
                    first = False
                    self.first_answers.append(time.monotonic())
        finally:
            opened.close()

    def _check_opening(self, reply: frames.Frame) -> None:
        if isinstance(reply, frames.Refused | frames.Error):
            raise Interrupted
        if not isinstance(reply, frames.Reply) or reply.request:
            return  # a late reply from the previous connection; the reply to OPEN follows
        assert reply.status == Status.OK, reply
        assert self.answered <= reply.last_request <= self.asked, (
            f"the session is at {reply.last_request}, but {self.answered} were answered"
        )

    def _send(self, opened: FrameConnection, sent: int) -> int:
        out: list[bytes] = []
        while sent < self.answered + self.window:
            if sent == self.asked:
                if self.stopping.is_set():
                    break
                self.sums.append(self.sums[-1] + self._amount(sent + 1))
            sent += 1
            body = msgspec.msgpack.encode({"amount": self._amount(sent)})
            unanswered = sent - self.answered
            out.append(frames.command(ADD, self.session, sent, unanswered, self.key.encode(), body))
        if out:
            opened.send(b"".join(out))
        return sent

    @staticmethod
    def _amount(number: int) -> int:
        return 1 + number * 7919 % 1000

    def _take(self, frame: frames.Frame) -> None:
        if isinstance(frame, frames.Refused | frames.Error):
            raise Interrupted
        assert isinstance(frame, frames.Reply), frame
        number = frame.request
        if number == 0:
            return self._check_opening(frame)
        if number in self.replies:
            if number <= self.answered and frame.status == Status.ANSWER_FORGOTTEN:
                return None
            assert frame == self.replies[number], f"{frame} now, {self.replies[number]} before"
            return None
        if number <= self.answered:
            return None  # too old to compare
        if frame.status in (Status.OUT_OF_ORDER, Status.WINDOW_EXCEEDED):
            assert number > self.answered + 1, f"{frame}: an answered command was lost"
            raise Interrupted
        total = total_of(frame)
        assert total == {"value": self.sums[number], "commands": number}, (
            f"request {number} of {self.key} was answered {total}, "
            f"but the running total is {self.sums[number]}"
        )
        self.replies[number] = frame
        while self.answered + 1 in self.replies:
            self.answered += 1
            self.replies.pop(self.answered - REPLIES_COMPARED, None)
        return None


@contextlib.contextmanager
def checking_clients(
    port: Callable[[], int | None], count: int = 3, window: int = WINDOW
) -> Iterator[list[CheckingClient]]:
    """Several running clients. Call `finish()` for each; those still running at the end are
    abandoned."""
    clients = [CheckingClient(port, f"key {number}", window) for number in range(count)]
    try:
        yield clients
    finally:
        for client in clients:
            client.abandon()


def make_progress(clients: list[CheckingClient], answers: int = 50) -> None:
    """Wait until every client has received this many more replies."""
    goals = [client.answered + answers for client in clients]

    def reached() -> bool:
        for client in clients:
            if client.failure is not None:
                raise client.failure
        return all(client.answered >= goal for client, goal in zip(clients, goals, strict=True))

    wait_until(reached, f"every client gets {answers} more answers")


def check_totals(running: RunningReplica, clients: Sequence[CheckingClient]) -> None:
    """Wait until every client has all its replies, and compare the counters with them."""
    for client in clients:
        client.finish()
    with connected(running) as connection:
        for client in clients:
            assert connection.read(client.key) == {
                "value": client.total,
                "commands": client.asked,
            }
