from typing import Any

from leftfold.actors.protocol.slot_layout import REPLY, SlotType
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.browser_protocol import LIVE
from leftfold.runtime.web.live_queries import ASKED_PER_TURN_MAX, PATIENCE_S, PROBE_S, LiveQueries

OWN, BROWSER = b"w" * 16, b"b" * 16


class Asked:
    """Live queries between a cluster and browsers that are lists."""

    def __init__(self, count_max: int = 100) -> None:
        self.sent: list[int] = []
        self.given: list[tuple[Any, int, bytes]] = []
        self.queries = LiveQueries(OWN, self.send, self.give, count_max)

    def send(self, frame: bytes) -> None:
        assert frame[8:24] == OWN
        assert frame[4] == SlotType.QUERY
        self.sent.append(int.from_bytes(frame[24:32], "little"))

    def give(self, browser: Any, number: int, frame: bytes) -> None:
        assert (frame[4], len(frame)) == (LIVE, int.from_bytes(frame[:4], "little"))
        self.given.append((browser, number, frame[REPLY.size :]))

    def answer(self, number: int, index: int, body: bytes) -> None:
        head = REPLY.pack(REPLY.size + len(body), SlotType.ANSWER, 7, OWN, number, index, 0, 0, 0)
        self.queries.answered(head + body)


def query(key: bytes, number: int = 1) -> bytes:
    return frames.query(3, BROWSER, number, key, b"body")


def test_browsers_that_ask_the_same_share_a_query_and_hear_of_changes_only() -> None:
    asked = Asked()
    asked.queries.watch(("ann", 1), query(b"BTC"))
    asked.queries.watch(("bob", 5), query(b"BTC", 5))
    asked.queries.turn(0.0)
    asked.answer(1, 10, b"one")
    asked.queries.index = 11
    asked.queries.turn(0.1)
    asked.answer(1, 11, b"one")
    asked.queries.watch(("eve", 2), query(b"BTC", 2))

    assert asked.sent == [1, 1]
    assert asked.given == [("ann", 1, b"one"), ("bob", 5, b"one"), ("eve", 2, b"one")]


def test_a_cluster_at_rest_is_asked_one_query_now_and_then() -> None:
    asked = Asked()
    for number in range(1, 4):
        asked.queries.watch(("ann", number), query(b"%d" % number))
    asked.queries.turn(0.0)
    for number in range(1, 4):
        asked.answer(number, 10, b"")
    asked.sent.clear()
    asked.queries.turn(PROBE_S / 2)
    assert asked.sent == []
    asked.queries.turn(PROBE_S)
    assert asked.sent == [1]

    asked.answer(1, 12, b"")  # Something has happened.
    asked.queries.turn(PROBE_S + 0.05)

    assert asked.sent == [1, 2, 3]


def test_a_busy_cluster_is_asked_a_limited_number_in_turn() -> None:
    asked = Asked(1000)
    for number in range(2 * ASKED_PER_TURN_MAX):
        asked.queries.watch(("ann", number), query(b"%d" % number))
    asked.queries.turn(0.0)
    asked.queries.turn(0.05)

    assert sorted(asked.sent) == list(range(1, 2 * ASKED_PER_TURN_MAX + 1))


def test_a_query_without_an_answer_is_asked_again() -> None:
    asked = Asked()
    asked.queries.watch(("ann", 1), query(b"BTC"))
    asked.queries.turn(0.0)
    asked.queries.turn(PATIENCE_S / 2)
    asked.queries.disconnected()
    asked.queries.turn(PATIENCE_S / 2)
    asked.queries.turn(2 * PATIENCE_S)

    assert asked.sent == [1, 1, 1]


def test_nobody_is_told_who_has_left_and_the_query_ends_with_the_last() -> None:
    asked = Asked(1)
    assert asked.queries.watch(("ann", 1), query(b"BTC"))
    assert not asked.queries.watch(("bob", 1), query(b"ETH"))
    asked.queries.unwatch(("ann", 1))

    assert len(asked.queries) == 0
    assert asked.queries.watch(("bob", 1), query(b"ETH"))
