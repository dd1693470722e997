"""Recovery time with a long log: from kill -9 of a replica's process to the first reply.

    python -m leftfold.tools.benchmarks.recovery [--commands N]

One replica of the ledger gets N commands (a million by default). Then each of the five processes is
killed in turn, and a client retries a command until it is answered. A killed supervisor is
restarted at once, as a service manager would do. If LEFTFOLD_FIGURES names a directory, the results
are also written to recovery.json there.
"""

import contextlib
import json
import os
import signal
import socket
import tempfile
import time
from collections.abc import Generator
from pathlib import Path
from typing import Annotated, Any

from rich.console import Console
from rich.table import Table

from ...actors.ledger import Account, Deposit
from ...actors.ledger import app as ledger
from ...actors.protocol.slot_layout import Status
from ...runtime.protocol import client_frames as frames
from ...runtime.replica.topology import PROCESSES
from ...runtime.supervisor.supervisor import read_status
from ..replicas.child_process import Child
from .load.frames_load import APP
from .measure.report import Flag, program

WINDOW = 2048
ACCOUNTS = 1000
RECEIVE_BYTES = 1 << 20
RETRY_S = 0.002
VICTIMS = ("supervisor", *PROCESSES)


@contextlib.contextmanager
def connection(port: int) -> Generator[tuple[socket.socket, frames.Decoder]]:
    """A connection that has sent HELLO; WELCOME is still to be received."""
    with socket.create_connection(("127.0.0.1", port)) as opened:
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        opened.sendall(frames.hello())
        yield opened, frames.Decoder()


def replies_on(opened: socket.socket, decoder: frames.Decoder) -> list[frames.Reply]:
    """Wait for bytes, and return the replies that are complete. Raises ConnectionError if the
    connection is closed.
    """
    data = opened.recv(RECEIVE_BYTES)
    if not data:
        raise ConnectionError("the gateway closed the connection")
    return [frame for frame in decoder.receive(data) if isinstance(frame, frames.Reply)]


def deposit(session: bytes, number: int, unanswered: int) -> bytes:
    """A deposit of one cent into one of the accounts."""
    name = f"account {number % ACCOUNTS}"
    message_id, body = ledger.encode(Deposit(name, 1))
    key = ledger.encode_key(Account, name)
    return frames.command(message_id, session, number, unanswered, key, body)


def fill(port: int, session: bytes, count: int) -> None:
    """Send this many commands, and wait until all are applied."""
    answered = sent = 0
    with connection(port) as (opened, decoder):
        opened.sendall(frames.open_session(session))
        while answered < count:
            burst = range(sent + 1, min(count, answered + WINDOW) + 1)
            if burst:
                opened.sendall(b"".join(deposit(session, n, n - answered) for n in burst))
                sent = burst[-1]
            for reply in replies_on(opened, decoder):
                assert reply.status == Status.OK, frames.failure_text(reply.body)
                answered += reply.request > 0


def first_answer(port: int, session: bytes, number: int) -> float:
    """Retry this command until it is answered; return the monotonic time of the reply."""
    while True:
        try:
            with connection(port) as (opened, decoder):
                opened.sendall(deposit(session, number, 1))
                while True:
                    for reply in replies_on(opened, decoder):
                        assert reply.status == Status.OK, frames.failure_text(reply.body)
                        return time.monotonic()
        except OSError:
            time.sleep(RETRY_S)


def pid_of(directory: Path, victim: str) -> int:
    """The process to kill. The first answer may come a moment before the supervisor has recorded
    the new processes, so wait for that.
    """
    while (status := read_status(directory))["state"] != "ready":
        time.sleep(RETRY_S)
    return status["pids"][victim]


def measure(directory: Path, commands: int) -> dict[str, float]:
    """The seconds from the kill to the first answer, for each process."""
    seconds: dict[str, float] = {}
    session = os.urandom(16)
    child = Child(APP, directory)
    child.start()
    try:
        fill(child.port, session, commands)
        for number, victim in enumerate(VICTIMS, commands + 1):
            pid = pid_of(directory, victim)
            killed = time.monotonic()
            os.kill(pid, signal.SIGKILL)
            if victim == "supervisor":
                child.kill()
                child = Child(APP, directory)
                child.start()
            seconds[victim] = first_answer(child.port, session, number) - killed
    finally:
        child.kill()
    return seconds


def run(commands: Annotated[int, Flag("how long the log is")] = 1_000_000) -> dict[str, Any]:
    """Seconds from each process's death to the first answer."""
    with tempfile.TemporaryDirectory() as scratch:
        results = {"commands": commands, "seconds": measure(Path(scratch) / "replica", commands)}
    if folder := os.environ.get("LEFTFOLD_FIGURES"):
        Path(folder, "recovery.json").write_text(json.dumps(results, indent=2) + "\n")
    return results


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    title = f"{results['commands']:,} commands in the log"
    table = Table("killed", "to the first answer", title=title)
    for victim, duration in results["seconds"].items():
        table.add_row(victim, f"{duration:.2f} s")
    Console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
