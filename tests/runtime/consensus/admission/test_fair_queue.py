"""Each request leaves the queue once and in its session's order, and time is shared fairly."""

import random
from collections import Counter, defaultdict

import pytest

from leftfold.actors.protocol.slot_layout import COMMAND, SlotType, padded
from leftfold.runtime._native import ffi, lib
from leftfold.runtime.client.refusals import NOT_READY, OVERLOADED
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.shm_functions import SHM_TABLE
from leftfold.shm.counters import HISTOGRAM_WORDS

MS = 1_000_000
ROOM_BYTES = 1 << 20
OWN, CHEAP, EXPENSIVE = 0, 1, 2
COSTS_NS = {OWN: MS, CHEAP: MS // 10, EXPENSIVE: 10 * MS}


def session(number):
    return bytes([number]) * 16


def command(who, number, id=CHEAP):
    return padded(frames.command(id, session(who), number, 1, b"key", b""))


def query(who, number):
    return padded(frames.query(CHEAP, session(who), number, b"key", b""))


class Queue:
    def __init__(self, bytes_max=1 << 30):
        self.costs = ffi.new("struct request_costs *")
        for id, cost_ns in COSTS_NS.items():
            self.costs.kinds[lib.request_kind(command(1, 1, id))] = cost_ns, 1 << 40, 0
        self.native = ffi.gc(lib.fair_queue_new(self.costs, bytes_max, 7), lib.fair_queue_free)
        self.buffers = [ffi.new("uint8_t[]", ROOM_BYTES) for _ in range(2)]

    def take(self, *requests):
        """Returns the bytes that it has left in the ring."""
        run = ffi.from_buffer("uint8_t[]", b"".join(requests))
        split = ffi.new("struct wire_split *", {"run": run, "run_bytes": len(run)})
        assert lib.fair_queue_take(self.native, split, 0) == 0
        return len(run) - split.consumed_bytes

    def give(self, room_ns, count_max=ROOM_BYTES, now_ns=0):
        """Returns (type, session, number) of each request."""
        split = ffi.new("struct wire_split *", {"body_count_max": count_max})
        split.body, split.queries = self.buffers
        split.body_bytes_max = split.queries_bytes_max = ROOM_BYTES
        lib.fair_queue_give(self.native, split, ffi.new("struct work *"), room_ns, now_ns)
        run = ffi.buffer(split.body, split.body_bytes)[:]
        run += ffi.buffer(split.queries, split.queries_bytes)[:]
        heads = [COMMAND.unpack_from(slot) for _, _, slot in slots.slots_of(memoryview(run))]
        return [(kind, id[0], number) for _, kind, _, id, number, *_ in heads]

    def refusals(self):
        return self._frames(lib.fair_queue_refusals(self.native, self.buffers[0], ROOM_BYTES))

    def notices(self, now_ms):
        notice, to = ffi.new("struct queue_notice *", (60, 3000, True)), self.buffers[0]
        return self._frames(lib.fair_queue_notices(self.native, notice, to, 4096, now_ms * MS))

    def _frames(self, size):
        return frames.Decoder().receive(ffi.buffer(self.buffers[0], size)[:])


def test_the_wait_of_each_request_is_recorded():
    queue, histogram = Queue(), ffi.new("uint64_t[]", HISTOGRAM_WORDS)
    queue.native.wait_ns, queue.native.calls = histogram, SHM_TABLE
    queue.take(command(1, 1), query(2, 1))
    queue.give(1 << 60, now_ns=300 * MS)

    max_ns, sum_ns = histogram[0:2]
    assert (max_ns, sum_ns) == (300 * MS, 600 * MS)


@pytest.mark.parametrize("seed", range(5))
def test_each_request_leaves_once_and_in_order(seed):
    rng, queue, waiting = random.Random(seed), Queue(), defaultdict(list)

    def give(*limits):
        for kind, who, number in queue.give(*limits):
            assert waiting[kind, who].pop(0) == number

    for number in range(3000):
        kind, who = rng.choice((SlotType.COMMAND, SlotType.QUERY)), rng.randint(1, 9)
        if rng.random() < 0.8:
            id = rng.choice((OWN, CHEAP, EXPENSIVE))
            queue.take(query(who, number) if kind == SlotType.QUERY else command(who, number, id))
            waiting[kind, who].append(number)
        elif rng.random() < 0.5:
            give(rng.randint(-MS, 20 * MS), rng.randrange(9))
        else:
            first = max(0, number - rng.randrange(200))
            queue.take(frames.recall(kind, session(who), first, first + 100))
            recalled = [each for each in waiting[kind, who] if first <= each <= first + 100]
            expected = [frames.Refused(OVERLOADED, kind, session(who), n, "") for n in recalled]
            assert queue.refusals() == expected
            waiting[kind, who] = [each for each in waiting[kind, who] if each not in recalled]
    give(1 << 60)
    assert not any(waiting.values())
    assert queue.native.count == queue.native.bytes == 0


def test_own_requests_get_half_of_the_time_and_clients_share_the_rest():
    queue, ids = Queue(), {1: OWN, 2: CHEAP, 3: EXPENSIVE, 4: EXPENSIVE, 5: CHEAP}
    for who, id in ids.items():
        queue.take(*(command(who, number, id) for number in range(3000)))
    counts = Counter(who for _, who, _ in queue.give(1600 * MS))
    times_ms = [counts[who] * COSTS_NS[id] / MS for who, id in ids.items()]
    assert times_ms == pytest.approx([800, 200, 200, 200, 200], rel=0.1)


def test_cheap_newcomers_do_not_wait_for_a_whole_round():
    queue, light = Queue(), range(201, 206)
    queue.take(*(command(who, 1, EXPENSIVE) for who in range(1, 201)))
    queue.give(100 * MS)
    for number in range(100):
        queue.take(*(command(who, number) for who in light))
        assert {who for _, who, _ in queue.give(10 * MS)} > {*light}


def test_cheap_newcomers_starve_nobody():
    queue, idle, expensive_count = Queue(), range(101, 256), 0
    queue.take(*(command(who, number, EXPENSIVE) for who in range(1, 101) for number in range(9)))
    spent_ns = 0
    while spent_ns < 3000 * MS:
        queue.take(*(command(who, 1) for who in idle))
        ((_, who, _),) = queue.give(1)
        idle = [who] if who > 100 else []
        expensive_count += not idle
        spent_ns += COSTS_NS[CHEAP if idle else EXPENSIVE]
    assert expensive_count * COSTS_NS[EXPENSIVE] > 0.6 * spent_ns


def test_a_full_queue_leaves_the_rest_in_the_ring():
    queue, requests = Queue(bytes_max=1000), [command(1, number) for number in range(100)]
    left = queue.take(*requests) // len(requests[0])
    assert queue.native.bytes < 1100
    assert 0 < len(queue.give(1 << 60)) == 100 - left


def test_abandoned_queries_do_not_pile_up():
    queue = Queue()
    queue.take(command(1, 1), *(query(1, number) for number in range(8194)))
    assert [(r.reason, r.request) for r in queue.refusals()] == [(NOT_READY, 0), (NOT_READY, 1)]


def test_a_session_is_told_of_its_wait_at_intervals():
    queue = Queue()
    queue.take(command(1, 1), command(1, 2))
    notices = [notice for now_ms in range(0, 200, 25) for notice in queue.notices(now_ms)]
    assert notices == [frames.Queued(session(1), waited, 60, 3000, True) for waited in (50, 150)]


def in_share(name, who):
    return b"shr/" + name + session(who)[:8]


def command_of(id, number=1):
    return padded(frames.command(CHEAP, id, number, 1, b"key", b""))


def test_the_sessions_of_one_share_count_as_one():
    queue = Queue()
    for name in (b"east", b"west"):
        queue.take(*(command_of(in_share(name, who)) for who in range(200)))
    queue.take(*(command(1, number) for number in range(200)))
    assert Counter(who for _, who, _ in queue.give(30 * MS)) == {1: 100, ord("s"): 200}


def test_recalls_and_notices_concern_one_session_of_a_share():
    queue, first, second = Queue(), in_share(b"east", 1), in_share(b"east", 2)
    queue.take(command_of(first), command_of(second), frames.recall(SlotType.COMMAND, first, 1))
    assert [refusal.session for refusal in queue.refusals()] == [first]
    assert [notice.session for notice in queue.notices(50)] == [second]
