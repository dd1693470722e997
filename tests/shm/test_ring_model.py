"""Rings match a deque-based model, step by step. They are so small that every step is a corner
case."""

import random
import struct
from collections import deque

import pytest
from campaign_length import rounds

from leftfold.shm import Consumer, Producer, format_ring, padded, ring_bytes

MASK = 2**64 - 1


class Model:
    """The ring's expected contents: whole runs in a deque, None for padding."""

    def __init__(self, capacity: int, position: int) -> None:
        self.capacity = capacity
        self.tail = self.head = position
        self.slots: deque[tuple[int, bytes | None]] = deque()  # size, bytes

    def space(self, minimum: int, maximum: int) -> int:
        """Return what a claim gets; where it must, publish padding as the ring does."""
        rest = self.capacity - self.tail % self.capacity
        free = self.capacity - (self.tail - self.head)
        padding = rest if rest < minimum else 0
        if free >= padding + minimum:
            return min(maximum, free - padding if padding else min(free, rest))
        if padding and free >= padding:
            self.pad()
        return 0

    def pad(self) -> None:
        rest = self.capacity - self.tail % self.capacity
        self.slots.append((rest, None))
        self.tail += rest

    def publish(self, minimum: int, slots: list[bytes]) -> None:
        if self.capacity - self.tail % self.capacity < minimum:
            self.pad()
        for slot in slots:
            self.slots.append((len(slot), slot))
            self.tail += len(slot)

    def peek(self, maximum: int) -> list[bytes]:
        if self.slots and self.slots[0][1] is None:
            self.head += self.slots.popleft()[0]
        run: list[bytes] = []
        position, size = self.head, 0
        for length, slot in self.slots:
            if slot is None or (run and size + length > maximum):
                break
            if run and position % self.capacity == 0:
                break
            run.append(slot)
            position, size = position + length, size + length
        return run

    def release(self, count: int) -> None:
        for _ in range(count):
            self.head += self.slots.popleft()[0]


def random_slots(rng: random.Random, capacity: int) -> list[bytes]:
    slots: list[bytes] = []
    room = capacity // 2
    for _ in range(rng.randint(1, 5)):
        length = rng.randint(8, capacity // 8)
        slot = padded(struct.pack("<IHH", length, 7, 0) + rng.randbytes(length - 8))
        if sum(map(len, slots)) + len(slot) > room:
            break
        slots.append(slot)
    return slots


def step(rng: random.Random, model: Model, producer: Producer, consumer: Consumer) -> None:
    capacity = model.capacity
    match rng.randrange(6):
        case 0 | 1:
            slots = random_slots(rng, capacity)
            size = sum(map(len, slots))
            fits = model.space(size, size) > 0
            assert producer.write(b"".join(slots)) == fits
            if fits:
                model.publish(size, slots)
        case 2:
            slots = random_slots(rng, capacity)
            minimum = sum(map(len, slots))
            maximum = rng.randrange(minimum, capacity // 2 + 1)
            room = model.space(minimum, maximum // 8 * 8)
            assert producer.claim_upto(minimum, maximum)[1] == room
            if room:
                kept = slots[: rng.randint(0, len(slots))]
                run = b"".join(kept)
                producer.claimed_view()[: len(run)] = run
                producer.commit(len(run))
                if run:
                    model.publish(minimum, kept)
        case _:
            maximum = rng.choice([capacity, capacity, rng.randint(1, capacity)])
            slots = model.peek(maximum)
            assert consumer.peek_bytes(maximum) == b"".join(slots)
            count = rng.randint(0, len(slots))
            consumer.release(sum(len(slot) for slot in slots[:count]))
            model.release(count)
    assert producer.position == model.tail & MASK
    assert producer.used() == model.tail - model.head
    assert consumer.position == model.head & MASK


def compare(seed: int, steps: int, capacity: int) -> None:
    print(f"seed {seed}")
    rng = random.Random(seed)
    position = (rng.choice([0, 2**32, 2**63]) - rng.randrange(0, 1024, 8)) % 2**64
    memory = bytearray(ring_bytes(capacity))
    format_ring(memory, capacity, position)
    model = Model(capacity, position)
    producer, consumer = Producer(memory), Consumer(memory)
    for number in range(steps):
        if number % 97 == 96:  # Sometimes an end is opened again, with new copies of the positions.
            if rng.random() < 0.5:
                producer.close()
                producer = Producer(memory)
            else:
                consumer.close()
                consumer = Consumer(memory)
        step(rng, model, producer, consumer)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("capacity", [64, 128, 256])
def test_a_ring_behaves_like_a_deque(capacity: int) -> None:
    for _ in range(20):
        compare(random.randrange(2**32), 2_000, capacity)


@pytest.mark.long
@pytest.mark.parametrize("capacity", [64, 128, 256, 512])
def test_a_ring_matches_a_deque_for_a_million_steps(capacity: int) -> None:
    for _ in range(rounds(100)):
        compare(random.randrange(2**32), 10_000, capacity)
