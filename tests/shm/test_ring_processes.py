"""A ring loses nothing when its processes are killed, stopped and restarted at any labelled step.

One side is Python with the shipped module. The other is the same C code in the harness, where it
can be killed between two instructions. The harness waits without a timeout, so a lost wake-up hangs
the test.
"""

import contextlib
import os
import random
import signal
import subprocess
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
from campaign_length import rounds
from harnesses.ring_harness import SharedRing, compile_harness, message, sequences

from leftfold.shm import Consumer, Producer, Reason, Waiter

CAPACITY = 256
TIMEOUT_NS = 50_000_000  # of each wait here, as in the processes of a replica
PRODUCER_LABELS = [
    "space checked",
    "mid-copy",
    "before tail",
    "after tail",
    "flag seen",
    "flag taken",
    "sleeping",
    "woken",
]
CONSUMER_LABELS = [
    "copied",
    "before head",
    "after head",
    "flag seen",
    "flag taken",
    "sleeping",
    "woken",
]


@pytest.fixture(scope="module")
def harness(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Compile the harness once."""
    return compile_harness(tmp_path_factory.mktemp("harness"))


@pytest.fixture
def shared() -> Iterator[SharedRing]:
    """A tiny ring whose position starts just before 2^32."""
    shared = SharedRing.create(CAPACITY, 2**32 - 128)
    yield shared
    shared.end()


def bell_of(end: Producer | Consumer) -> Waiter:
    assert end.own_bell is not None
    return end.own_bell


def receive(consumer: Consumer, expected: int, until: int) -> int:
    """Receive and check messages up to `until`; return the next sequence."""
    ends = (consumer,)
    while expected < until:
        bell_of(consumer).wait(ends, 0, TIMEOUT_NS)
        expected = receive_available(consumer, expected)
    return expected


def receive_available(consumer: Consumer, expected: int) -> int:
    while run := consumer.peek_bytes():
        for sequence in sequences(run):
            assert sequence == expected
            expected += 1
        consumer.release(len(run))
    return expected


def send(producer: Producer, first: int, until: int) -> None:
    ends = (producer,)
    for sequence in range(first, until):
        while not producer.write(message(sequence)):
            bell_of(producer).wait(ends, 0, TIMEOUT_NS)


def finish(process: subprocess.Popen[str]) -> dict[str, int]:
    """Wait for a harness to exit, and return the counts that it prints."""
    output, _ = process.communicate()
    assert process.returncode == 0
    words = output.split()
    return dict(zip(words[::2], map(int, words[1::2]), strict=True))


def finish_killed(process: subprocess.Popen[str]) -> None:
    process.communicate()
    assert process.returncode == -signal.SIGKILL


@pytest.mark.long
def test_two_processes_in_a_tiny_ring_lose_duplicate_and_reorder_nothing(
    harness: Path, shared: SharedRing
) -> None:
    count = 300_000
    consumer = shared.start(harness, "consume", 0, count)
    producer = shared.start(harness, "produce", 0, count)

    assert finish(producer) == {"next": count, "rescues": 0}
    assert finish(consumer) == {"next": count, "rescues": 0}


def test_python_sends_to_another_process_without_a_rescue(
    harness: Path, shared: SharedRing
) -> None:
    process = shared.start(harness, "consume", 0, 20_000)
    producer = shared.producer()
    send(producer, 0, 20_000)

    assert finish(process) == {"next": 20_000, "rescues": 0}
    assert bell_of(producer).counts().timeout_rescues == 0


def test_python_receives_from_another_process_without_a_rescue(
    harness: Path, shared: SharedRing
) -> None:
    consumer = shared.consumer()
    process = shared.start(harness, "produce", 0, 20_000)

    assert receive(consumer, 0, 20_000) == 20_000
    assert finish(process) == {"next": 20_000, "rescues": 0}
    assert bell_of(consumer).counts().timeout_rescues == 0


def receive_until_killed(
    consumer: Consumer, process: subprocess.Popen[str], expected: int, *, sleeps: bool
) -> int:
    """Receive until the producer has exited. `sleeps` decides which steps the producer reaches."""
    ends = (consumer,)
    while process.poll() is None:
        if sleeps:
            bell_of(consumer).wait(ends, 0, TIMEOUT_NS)
        expected = receive_available(consumer, expected)
    return receive_available(consumer, expected)


@pytest.mark.campaign
@pytest.mark.parametrize("nth", [1, 2, 7, 40])
@pytest.mark.parametrize("label", PRODUCER_LABELS)
def test_a_producer_killed_at_any_instant_leaves_a_strict_prefix(
    harness: Path, shared: SharedRing, label: str, nth: int
) -> None:
    """A new producer continues with the next sequence number, and has nothing to repair."""
    consumer = shared.consumer()
    if label in ("sleeping", "woken"):  # The producer sleeps only if the ring is full.
        process = shared.start(harness, "produce", 0, 2**40, (label, nth, signal.SIGKILL))
        bell = shared.bell("producer")
        expected = 0
        while process.poll() is None:
            while not bell.armed() and process.poll() is None:
                os.sched_yield()
            expected = receive_available(consumer, expected)
    else:
        process = shared.start(harness, "produce", 0, 2**40, (label, nth, signal.SIGKILL))
        expected = receive_until_killed(consumer, process, 0, sleeps=True)
    finish_killed(process)
    expected = receive_available(consumer, expected)
    assert consumer.used() == 0, "nothing half written is visible"

    process = shared.start(harness, "produce", expected, 1_000)
    assert receive(consumer, expected, expected + 1_000) == expected + 1_000
    assert finish(process)["next"] == expected + 1_000


def send_until_killed(producer: Producer, process: subprocess.Popen[str]) -> int:
    """Send until the consumer has exited; return the next sequence to send."""
    ends, sequence = (producer,), 0
    while process.poll() is None:
        if producer.write(message(sequence)):
            sequence += 1
        else:
            bell_of(producer).wait(ends, 0, TIMEOUT_NS)
    return sequence


@pytest.mark.campaign
@pytest.mark.parametrize("nth", [1, 2, 7, 40])
@pytest.mark.parametrize("label", CONSUMER_LABELS)
def test_a_consumer_killed_at_any_instant_is_replaced_and_loses_nothing(
    harness: Path, shared: SharedRing, label: str, nth: int
) -> None:
    """A new consumer receives the messages that the old one had not released, in order from the
    ring's head."""
    producer = shared.producer()
    process = shared.start(harness, "consume", 0, 2**40, (label, nth, signal.SIGKILL))
    if label in ("sleeping", "woken"):  # The consumer sleeps only if the ring is empty.
        bell, sent = shared.bell("consumer"), 0
        while process.poll() is None:
            if bell.armed() and producer.write(message(sent)):
                sent += 1
    else:
        sent = send_until_killed(producer, process)
    finish_killed(process)

    consumer = shared.consumer()
    first = next(sequences(consumer.peek_bytes()), sent)
    assert first <= sent
    process = shared.start(harness, "consume", first, sent - first + 1_000)
    send(producer, sent, sent + 1_000)
    assert finish(process)["next"] == sent + 1_000


def test_a_producer_killed_in_its_sleep_costs_its_wakers_nothing(
    harness: Path, shared: SharedRing
) -> None:
    consumer = shared.consumer()
    process = shared.start(harness, "produce", 0, 10_000)
    bell = shared.bell("producer")
    while not bell.armed():
        os.sched_yield()
    process.kill()
    finish_killed(process)

    expected = receive_available(consumer, 0)
    process = shared.start(harness, "produce", expected, 500)
    assert receive(consumer, expected, expected + 500) == expected + 500
    finish(process)


def test_a_consumer_killed_in_its_sleep_costs_its_wakers_nothing(
    harness: Path, shared: SharedRing
) -> None:
    producer = shared.producer()
    process = shared.start(harness, "consume", 0, 10_000)
    bell = shared.bell("consumer")
    while not bell.armed():
        os.sched_yield()
    process.kill()
    finish_killed(process)

    producer.write(message(0))
    assert not bell.armed(), "one post to nobody, and then no more"
    process = shared.start(harness, "consume", 0, 500)
    send(producer, 1, 500)
    assert finish(process)["next"] == 500


@pytest.mark.parametrize("label", ["mid-copy", "before tail", "after tail", "flag taken"])
def test_a_producer_stopped_longer_than_every_timeout_corrupts_nothing(
    harness: Path, shared: SharedRing, label: str
) -> None:
    consumer = shared.consumer()
    process = shared.start(harness, "produce", 0, 2**40, (label, 9, signal.SIGSTOP))
    ends, expected = (consumer,), 0
    # os.waitid reports that the process has stopped.
    while not os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT):
        bell_of(consumer).wait(ends, 0, 1_000_000)
        expected = receive_available(consumer, expected)
    expected = receive_available(consumer, expected)
    for _ in range(3):
        assert bell_of(consumer).wait(ends, 0, TIMEOUT_NS) is Reason.TIMED_OUT
        assert receive_available(consumer, expected) == expected
    process.send_signal(signal.SIGCONT)

    assert receive(consumer, expected, expected + 2_000) >= expected + 2_000
    process.kill()
    finish_killed(process)


@contextlib.contextmanager
def on_one_core() -> Generator[None]:
    """This process and its child take turns, so the ring becomes full and empty again and again."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cores)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def kill_a_producer_at_random(rng: random.Random, harness: Path, shared: SharedRing) -> None:
    label, nth = rng.choice(PRODUCER_LABELS[:6]), rng.randint(1, 300)
    consumer = shared.consumer()
    process = shared.start(harness, "produce", 0, 2**40, (label, nth, signal.SIGKILL))
    # The flag of a consumer that never sleeps is not set.
    sleeps = label.startswith("flag") or rng.random() < 0.8
    expected = receive_until_killed(consumer, process, 0, sleeps=sleeps)
    finish_killed(process)
    process = shared.start(harness, "produce", expected, 200)
    assert receive(consumer, expected, expected + 200) == expected + 200
    finish(process)


def kill_a_consumer_at_random(rng: random.Random, harness: Path, shared: SharedRing) -> None:
    label, nth = rng.choice(CONSUMER_LABELS[:5]), rng.randint(1, 300)
    producer = shared.producer()
    # A consumer sees the flag only if the producer sleeps, and with a core of its own the consumer
    # is too fast for that.
    with on_one_core() if label.startswith("flag") else contextlib.nullcontext():
        process = shared.start(harness, "consume", 0, 2**40, (label, nth, signal.SIGKILL))
        sent = send_until_killed(producer, process)
    finish_killed(process)
    first = next(sequences(shared.consumer().peek_bytes()), sent)
    process = shared.start(harness, "consume", first, sent - first + 200)
    send(producer, sent, sent + 200)
    assert finish(process)["next"] == sent + 200


@pytest.mark.campaign
@pytest.mark.timeout(1800)
def test_a_thousand_producers_and_consumers_killed_at_random(harness: Path) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    for _ in range(rounds(1_000)):
        shared = SharedRing.create(CAPACITY, rng.randrange(0, 2**63, 8))
        try:
            kill = rng.choice([kill_a_producer_at_random, kill_a_consumer_at_random])
            kill(rng, harness, shared)
        finally:
            shared.end()


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("capacity", [256, 4096, 2**20])
def test_a_long_soak_loses_duplicates_and_reorders_nothing(harness: Path, capacity: int) -> None:
    shared, messages = SharedRing.create(capacity), rounds(50_000_000)
    try:
        consumer = shared.start(harness, "consume", 0, messages)
        producer = shared.start(harness, "produce", 0, messages)

        assert finish(producer) == {"next": messages, "rescues": 0}
        assert finish(consumer) == {"next": messages, "rescues": 0}
    finally:
        shared.end()
