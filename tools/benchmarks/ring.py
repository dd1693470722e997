"""A ring's throughput between two Python processes, compared with other Python queues.

    python -m leftfold.tools.benchmarks.ring [--messages N] [--native-messages N] [--runs N]
    [--json]

A *ring* is leftfold's lock-free queue in shared memory (shm/), and a *doorbell* is what wakes a
process that waits for one.

Each system sends the same 32-byte messages, built before the clock starts; the receiver reads one
field of every message and checks the sum. The receiver times from the start signal to the last
message. The systems alternate within a run, so that a slow spell of the machine affects them all;
each result is the median of the runs.

A queue is measured in two ways. *Joined*: 256 messages form one bytes object, exactly what the ring
gets, which compares the transports. *Objects*: each message is a separate object, as in typical use
of a queue, which mostly measures pickle.

Each way to send has a pair of functions. `send_...` runs in a new process, and `measure_...`
defines the receiver, which runs in this one. The sender sets the event `ready` once it has built
its messages, and then waits for `go`. In these functions, `run` is a stretch of joined messages.

In the same runs: C processes through a ring, and the Disruptor between Java threads
(tools/benchmarks/rivals/ring_native.py). Latency is measured by
tools/benchmarks/measure/ring_latency.py.
"""

import multiprocessing
import os
import statistics
import struct
import time
from collections.abc import Callable
from importlib.util import find_spec
from multiprocessing.synchronize import Event
from typing import Any

from rich.table import Table
lazy from faster_fifo import Queue  # pyright: ignore

from ...shm import (
    DOORBELL_BYTES,
    Consumer,
    Producer,
    Segment,
    Waiter,
    format_ring,
    remove_leftovers,
    ring_bytes,
)
from ..terminal.console import stdout_console
from ..terminal.progress_bar import Advance
from .measure.report import program
from .rivals import iceoryx, ring_native

MESSAGE = struct.Struct("<IHHQ16x")
"""A message: its length, a type, a tag, its number, and padding."""
FIELD = struct.Struct("<8xQ16x")
"""Reads only the number of a MESSAGE."""
BATCH = 256
RUN_BYTES = BATCH * MESSAGE.size
MESSAGES = 2_000_000
NATIVE_MESSAGES = 100_000_000
CAPACITY = 1 << 20
RING_OFFSET = 4096
"""Where the ring begins in its segment of shared memory. The two doorbells come before it."""
SPIN_NS = 20_000
TIMEOUT_NS = 50_000_000
"""A process that waits for the ring spins for SPIN_NS, and then sleeps for up to TIMEOUT_NS."""
RING = "ring"
ICEORYX = "iceoryx2"
JOINED = "faster-fifo, joined"
MANY = "faster-fifo put_many/get_many"
ONE = "faster-fifo put/get"
STANDARD_JOINED = "multiprocessing.Queue, joined"
STANDARD = "multiprocessing.Queue"
SENT_AS = {
    RING: f"{BATCH} messages joined",
    ICEORYX: f"{BATCH} messages joined",
    JOINED: f"{BATCH} messages joined",
    STANDARD_JOINED: f"{BATCH} messages joined",
    MANY: f"{BATCH} objects at a time",
    ONE: "one object at a time",
    STANDARD: "one object at a time",
}
"""What one call to send is given."""
SPAWN = multiprocessing.get_context("spawn")


def messages_of(count: int) -> list[bytes]:
    """Return the messages, numbered from 1."""
    return [MESSAGE.pack(MESSAGE.size, 7, 0, number) for number in range(1, count + 1)]


def check(total: int, count: int) -> None:
    """Fail if messages were lost or duplicated, which would invalidate the result."""
    assert total == count * (count + 1) // 2, "messages were lost or duplicated"


class RingPlace:
    """A uniquely named segment with a ring and two doorbells."""

    def __init__(self) -> None:
        self.name = f"/leftfold-bench-{os.getpid()}"
        self.segment = Segment.create(self.name, RING_OFFSET + ring_bytes(CAPACITY))
        format_ring(self.segment.memory[RING_OFFSET:], CAPACITY)

    def remove(self) -> None:
        """Unlink the segment."""
        self.segment.unlink()


def bells(segment: Segment) -> tuple[Waiter, Waiter]:
    """Open the producer's and the consumer's doorbells."""
    producer = Waiter(segment.memory[:DOORBELL_BYTES])
    return producer, Waiter(segment.memory[DOORBELL_BYTES:RING_OFFSET])


def send_through_ring(name: str, count: int, ready: Event, go: Event) -> None:
    """Run the sender's process."""
    segment = Segment.attach(name)
    own, peer = bells(segment)
    producer = Producer(segment.memory[RING_OFFSET:], own, peer)
    ends = (producer,)  # The ends of rings that this process waits for.
    messages = messages_of(count)
    ready.set()
    go.wait()
    for first in range(0, count, BATCH):
        run = b"".join(messages[first : first + BATCH])
        while not producer.write(run):
            own.wait(ends, SPIN_NS, TIMEOUT_NS)


def measure_ring(count: int) -> float:
    """Return messages per second through a ring."""
    ring = RingPlace()
    try:
        peer, own = bells(ring.segment)
        consumer = Consumer(ring.segment.memory[RING_OFFSET:], own, peer)
        ends = (consumer,)

        def receive() -> None:
            total = received = 0
            while received < count:
                run = consumer.peek()
                if not run:
                    own.wait(ends, SPIN_NS, TIMEOUT_NS)
                    continue
                for (number,) in FIELD.iter_unpack(run):
                    total += number
                received += len(run) // MESSAGE.size
                consumer.release(len(run))
            check(total, count)

        return measure(receive, count, send_through_ring, ring.name)
    finally:
        ring.remove()


def send_in_batches(queue: Any, count: int, ready: Event, go: Event) -> None:
    """Run the sender's process of a queue that gets the same batches as the ring."""
    messages = messages_of(count)
    ready.set()
    go.wait()
    for first in range(0, count, BATCH):
        queue.put(b"".join(messages[first : first + BATCH]))


def measure_in_batches(queue: Any, count: int) -> float:
    """Return messages per second through a queue that carries joined messages."""

    def receive() -> None:
        total = received = 0
        while received < count:
            run = queue.get()
            for (number,) in FIELD.iter_unpack(run):
                total += number
            received += len(run) // MESSAGE.size
        check(total, count)

    return measure(receive, count, send_in_batches, queue)


def send_through_iceoryx(channel: tuple[str, Event], count: int, ready: Event, go: Event) -> None:
    """Run the publisher's process, which owns the samples until they are received."""
    name, received = channel
    service = iceoryx.open_service(name, CAPACITY // RUN_BYTES)
    publisher = iceoryx.publisher_of(service, RUN_BYTES)
    messages = messages_of(count)
    ready.set()
    go.wait()
    for first in range(0, count, BATCH):
        iceoryx.publish(publisher, b"".join(messages[first : first + BATCH]))
    received.wait()


def measure_iceoryx(count: int) -> float:
    """Return messages per second through iceoryx2, which gets the same batches as the ring."""
    name = f"leftfold-bench-{os.getpid()}-iceoryx-"
    try:
        return receive_through_iceoryx(name, count)
    finally:
        remove_leftovers(name)


def receive_through_iceoryx(name: str, count: int) -> float:
    """Run the subscriber, whose service ends with this call."""
    done = SPAWN.Event()
    service = iceoryx.open_service(name, CAPACITY // RUN_BYTES)
    runs = iceoryx.payloads(service.subscriber_builder().create())

    def receive() -> None:
        total = 0
        for _ in range(0, count, BATCH):
            for (number,) in FIELD.iter_unpack(next(runs)):
                total += number
        check(total, count)
        done.set()

    return measure(receive, count, send_through_iceoryx, (name, done))


def send_one_by_one(queue: Any, count: int, ready: Event, go: Event) -> None:
    """Run the sender's process of a queue with put()."""
    messages = messages_of(count)
    ready.set()
    go.wait()
    for message in messages:
        queue.put(message)


def measure_one_by_one(queue: Any, count: int) -> float:
    """Return messages per second through a queue with put() and get()."""

    def receive() -> None:
        total = 0
        for _ in range(count):
            total += FIELD.unpack(queue.get())[0]
        check(total, count)

    return measure(receive, count, send_one_by_one, queue)


def send_many(queue: Any, count: int, ready: Event, go: Event) -> None:
    """Run the sender's process of a faster-fifo with put_many()."""
    messages = messages_of(count)
    ready.set()
    go.wait()
    for first in range(0, count, BATCH):
        queue.put_many(messages[first : first + BATCH])


def measure_many(queue: Any, count: int) -> float:
    """Return messages per second through a faster-fifo with put_many() and get_many()."""

    def receive() -> None:
        total = received = 0
        while received < count:
            messages = queue.get_many(max_messages_to_get=CAPACITY // MESSAGE.size)
            for message in messages:
                total += FIELD.unpack(message)[0]
            received += len(messages)
        check(total, count)

    return measure(receive, count, send_many, queue)


def measure(
    receive: Callable[[], None], count: int, send: Callable[..., None], channel: object
) -> float:
    """Start the sender, wait until it is ready, and time the receiver in this process."""
    ready, go = SPAWN.Event(), SPAWN.Event()
    sender = SPAWN.Process(target=send, args=(channel, count, ready, go), daemon=True)
    sender.start()
    ready.wait()
    start_ns = time.monotonic_ns()
    go.set()
    receive()
    elapsed_ns = time.monotonic_ns() - start_ns
    sender.join()
    return count / elapsed_ns * 1e9


def faster_fifo() -> Any:
    """Make a faster-fifo of the ring's capacity."""
    return Queue(max_size_bytes=CAPACITY)  # pyright: ignore


def systems() -> dict[str, tuple[Callable[[int], float], int]]:
    """Return each system's measuring function, and the divisor of its message count."""
    available: dict[str, tuple[Callable[[int], float], int]] = {RING: (measure_ring, 1)}
    if find_spec(ICEORYX):
        available[ICEORYX] = (measure_iceoryx, 1)
    if find_spec("faster_fifo"):
        available[JOINED] = (lambda count: measure_in_batches(faster_fifo(), count), 1)
    available[STANDARD_JOINED] = (lambda count: measure_in_batches(SPAWN.Queue(), count), 1)
    if find_spec("faster_fifo"):
        available[MANY] = (lambda count: measure_many(faster_fifo(), count), 5)
        available[ONE] = (lambda count: measure_one_by_one(faster_fifo(), count), 20)
    available[STANDARD] = (lambda count: measure_one_by_one(SPAWN.Queue(), count), 20)
    return available


def run(
    messages: int = MESSAGES,
    runs: int = 3,
    native_messages: int = NATIVE_MESSAGES,
    *,
    done: Advance = lambda at: None,
) -> dict[str, Any]:
    """Measure every system `runs` times: messages per second, and how much faster the ring is.

    The slower systems get a fifth or a twentieth of the messages, to keep a run short.
    """
    rates: dict[str, list[float]] = {}
    native: dict[str, list[float]] = {}
    missing: dict[str, str] = {}
    for at in range(runs):
        for name, (measure_system, divisor) in systems().items():
            count = max(BATCH, messages // divisor)
            rates.setdefault(name, []).append(measure_system(count))
        samples, missing = ring_native.measure(native_messages)
        for name, rate in samples.items():
            native.setdefault(name, []).append(rate)
        done(at + 1)
    medians = {name: statistics.median(samples) for name, samples in rates.items()}
    return {
        "message_bytes": MESSAGE.size,
        "batch": BATCH,
        "messages": messages,
        "runs": runs,
        "messages_per_s": medians,
        "messages_per_s_runs": rates,
        "ring_is_faster_by": {
            name: medians[RING] / rate for name, rate in medians.items() if name != RING
        },
        "absent": [
            name for name in ("faster-fifo", ICEORYX) if not find_spec(name.replace("-", "_"))
        ],
        "native": {
            "message_bytes": 8,
            "batch": ring_native.BATCH,
            "messages": native_messages,
            "messages_per_s": {
                name: statistics.median(samples) for name, samples in native.items()
            },
            "messages_per_s_runs": native,
            "absent": missing,
        },
    }


def show(results: dict[str, Any]) -> None:
    """Print the results as tables."""
    table = Table("Python to Python", "sent as", "messages/s", "the ring is faster by")
    for name, rate in results["messages_per_s"].items():
        ratio = results["ring_is_faster_by"].get(name)
        faster = "" if ratio is None else f"{ratio:.1f} times"
        is_same_work = SENT_AS[name] == SENT_AS[RING]
        table.add_row(
            name, SENT_AS[name], f"{rate:,.0f}", faster if is_same_work else "(other work)"
        )
    console = stdout_console()
    console.print(table)
    for name in results["absent"]:
        console.print(f"not measured: {name} is not installed: pip install {name}")
    native = results["native"]
    table = Table(f"8 bytes in batches of {native['batch']}", "messages/s")
    for name, rate in native["messages_per_s"].items():
        table.add_row(name, f"{rate:,.0f}")
    console.print(table)
    for name, reason in native["absent"].items():
        console.print(f"not measured: {name}: {reason}")


main = program(run, show)

if __name__ == "__main__":
    main()
