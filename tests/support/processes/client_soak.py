"""A soak test that misuses many clients in one process, in one of four modes.

    python -m processes.client_soak MODE PORT RECORD CLIENTS SECONDS SEED

    tasks        asyncio clients whose calls are cancelled or given too short a deadline
    threads      blocking clients, each shared by three threads
    interrupts   blocking clients whose calls a signal handler interrupts at any line
    forks        blocking clients that forked children also use

Every mode also sends invalid requests. Each command goes to a unique key (apps/once.py), and adds a
line to RECORD that says whether it was applied, as far as the client knows: `yes KEY NUMBER`, `no
KEY NUMBER`, or `perhaps KEY NUMBER` if the caller abandoned it. `fault ...` records an unexpected
reply or error, and `fit CLIENT` means that the client still worked at the end.
"""

import asyncio
import itertools
import os
import random
import signal
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from once import Do, Look, Seen, Unheard

from leftfold import BlockingClient, Client, ClientError, Unknown

CALL_S = 120.0
"""The deadline of a normal call, long enough for a heavily loaded machine."""

INVALID_REQUESTS: list[tuple[Any, Any]] = [
    (None, Do(1)),
    (5, Do(1)),
    ("k" * 2000, Do(1)),
    ("k", Do(1, "x" * 280_000)),
    ("k", Do("one")),  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    ("k", Unheard()),
    ("k", Seen(1, 1)),
    ("nobody", Look()),
]


class Record:
    """The known outcome of each command. Several threads and processes may write at once."""

    def __init__(self, path: str, name: str) -> None:
        self.fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        self.name = name
        self.numbers = itertools.count(1)

    def next(self) -> tuple[str, int]:
        """Return a unique key and a number for the next command."""
        number = next(self.numbers)
        return f"{self.name}-{os.getpid()}-{number}", number

    def write(self, *words: object) -> None:
        os.write(self.fd, (" ".join(map(str, words)) + "\n").encode())

    def answered(self, key: str, number: int, reply: Seen) -> None:
        """Check that the reply belongs to the command."""
        if reply != Seen(number, 1):
            self.write("fault", key, number, "was answered", reply)
        self.write("yes", key, number)

    def failed(self, key: str, number: int, error: Exception) -> None:
        """Record a failed command. The error must guarantee that it was not applied."""
        if getattr(error, "applied", None) is not False:
            self.write("fault", key, number, "raised", repr(error))
        self.write("no", key, number)

    def refused(self, request: tuple[Any, Any], error: Exception | None) -> None:
        """Check that an invalid request raised a definite error, not `Unknown`."""
        if error is None or isinstance(error, Unknown):
            self.write("fault", repr(request)[:80], "raised", repr(error))


# One call of a blocking client


def ask(client: BlockingClient, record: Record, rng: random.Random) -> None:
    """Send a normal command, a command with too short a deadline, or an invalid request."""
    if rng.random() < 0.1:
        request = rng.choice(INVALID_REQUESTS)
        error = None
        try:
            (client.query if isinstance(request[1], Look) else client.ask)(*request)
        except Exception as refusal:  # noqa: BLE001 - any but Unknown will do
            error = refusal
        record.refused(request, error)
        return
    key, number = record.next()
    try:
        try:
            hurried = rng.random() < 0.1
            reply = client.ask(key, Do(number), deadline_s=0.001 if hurried else CALL_S)
        except Unknown as unknown:
            reply = client.resolve(unknown, deadline_s=CALL_S)
    except Exception as error:  # noqa: BLE001 - it goes into the record
        record.failed(key, number, error)
    else:
        record.answered(key, number, reply)


def use_in_threads(clients: list[BlockingClient], record: Record, until_s: float) -> None:
    def use(client: BlockingClient, seed: float) -> None:
        rng = random.Random(seed)
        while time.monotonic() < until_s:
            ask(client, record, rng)
            time.sleep(rng.random())

    threads = [
        threading.Thread(target=use, args=(client, random.random()))
        for client in clients
        for _ in range(3)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


class Alarm(Exception):
    """An exception that a program's signal handler might raise."""


def interrupt_calls(clients: list[BlockingClient], record: Record, until_s: float) -> None:
    armed = False

    def on_alarm(number: int, frame: object) -> None:
        if armed:
            raise random.choice((Alarm, KeyboardInterrupt))

    signal.signal(signal.SIGALRM, on_alarm)
    while time.monotonic() < until_s:
        client = random.choice(clients)
        key, number = record.next()
        reply = None
        try:
            armed = True
            signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-5, 3e-3))
            reply = client.ask(key, Do(number), deadline_s=CALL_S)
            armed = False
        except Alarm, KeyboardInterrupt:
            armed = False
        if reply is None:
            record.write("perhaps", key, number)
        else:
            record.answered(key, number, reply)
        ask(client, record, random.Random())
        time.sleep(0.01)


def fork_with_clients(clients: list[BlockingClient], record: Record, until_s: float) -> None:
    while time.monotonic() < until_s:
        client = random.choice(clients)
        ask(client, record, random.Random())
        child = os.fork()
        if not child:
            try:
                for _ in range(3):
                    ask(client, record, random.Random())
                if random.random() < 0.5:
                    client.close()
            finally:
                os._exit(0)
        for _ in range(3):
            ask(client, record, random.Random())
        os.waitpid(child, 0)


# asyncio


async def use_in_tasks(client: Client, record: Record, until_s: float) -> None:
    """One of the tasks that share a client."""
    while time.monotonic() < until_s:
        await asyncio.sleep(random.random())
        roll = random.random()
        if roll < 0.1:
            request, error = random.choice(INVALID_REQUESTS), None
            try:
                await (client.query if isinstance(request[1], Look) else client.ask)(*request)
            except Exception as refusal:  # noqa: BLE001 - any but Unknown will do
                error = refusal
            record.refused(request, error)
            continue
        key, number = record.next()
        deadline_s = 0.001 if roll < 0.2 else CALL_S
        task = asyncio.create_task(client.ask(key, Do(number), deadline_s=deadline_s))
        if roll > 0.8:
            await asyncio.sleep(random.uniform(0, 3e-3))
            task.cancel()
        try:
            try:
                reply = await task
            except Unknown as unknown:
                reply = await client.resolve(unknown, deadline_s=CALL_S)
        except asyncio.CancelledError:
            record.write("perhaps", key, number)
        except Exception as error:  # noqa: BLE001 - it goes into the record
            record.failed(key, number, error)
        else:
            record.answered(key, number, reply)


async def run_tasks(port: int, count: int, record: Record, seconds: float) -> None:
    async def run(name: int) -> None:
        async with Client("127.0.0.1", port, connect_s=CALL_S) as client:
            until_s = time.monotonic() + seconds
            await asyncio.gather(*[use_in_tasks(client, record, until_s) for _ in range(2)])
            key, number = record.next()
            record.answered(key, number, await client.ask(key, Do(number), deadline_s=CALL_S))
            record.write("fit", name)

    await asyncio.gather(*[run(name) for name in range(count)])


MODES: dict[str, Callable[[list[BlockingClient], Record, float], None]] = {
    "threads": use_in_threads,
    "interrupts": interrupt_calls,
    "forks": fork_with_clients,
}


def main(mode: str, port: int, path: str, count: int, seconds: float, seed: int) -> None:
    """Run clients in one mode for `seconds`, then check that each still works."""
    random.seed(seed)
    record = Record(path, mode)
    if mode == "tasks":
        asyncio.run(run_tasks(port, count, record, seconds))
        return
    clients = [
        BlockingClient("127.0.0.1", port, connect_s=CALL_S).__enter__() for _ in range(count)
    ]
    MODES[mode](clients, record, time.monotonic() + seconds)
    for name, client in enumerate(clients):
        key, number = record.next()
        record.answered(key, number, client.ask(key, Do(number), deadline_s=CALL_S))
        record.write("fit", name)
        client.close()


if __name__ == "__main__":
    _, mode, port, path, count, seconds, seed = sys.argv
    try:
        main(mode, int(port), path, int(count), float(seconds), int(seed))
    except ClientError as error:
        sys.exit(f"{mode}: {error!r}")
