"""Live queries, with fake pages and a real machine."""

from typing import Any

import pytest
from whispers import CountOf, Say, TimeOf, Total, app

from leftfold import Folded
from leftfold.actors.machine.recording import change_log
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind, SlotType
from leftfold.actors.system_messages.web_requests import Outcome, ReadChanges
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.live.live_queries import (
    CLOCK_S,
    IN_FLIGHT_MAX,
    INTERVAL_S,
    LiveQueries,
    Request,
)


class Pages:
    def __init__(self, count_max: int = 1_000, version: int = 6) -> None:
        self.fold, self.version = Folded(app), version
        self.fold.apply(EntryKind.UPGRADE, BuildRecord("", version).encode())
        self.sent: list[bytes] = []
        self.delivered: list[tuple[tuple[str, int], Any]] = []
        self.live = LiveQueries(b"w" * 16, self.send, self.deliver, count_max)
        self.now_s = 10.0

    def send(self, data: bytes) -> None:
        while data:
            length = int.from_bytes(data[:4], "little")
            self.sent.append(data[:length])
            data = data[length:]

    def deliver(self, page: str, outcomes: dict[int, Outcome], index: int) -> bool:
        for number, outcome in outcomes.items():
            answer = outcome.status or app.decode(outcome.message_id, outcome.body)
            self.delivered.append(((page, number), answer))
        return True

    def watch(self, page: str, key: str, query: object = CountOf(), caller: str = "") -> bool:
        id, body = app.encode(query)
        return self.live.watch(page, 1, Request(id, 0, key.encode(), body, caller))

    def step(self, seconds: float = 1.1 * INTERVAL_S) -> int:
        """Poll, and answer the queries that are due. Returns how many ran."""
        self.now_s += seconds
        machine = self.fold.machine
        index = machine.state.index
        changes = (
            self.fold.ask_system(ReadChanges(self.live.results.index))
            if self.version >= 6
            else None
        )
        self.live.changed(index, changes)
        self.live.share_results(self.live.take_joining())
        self.live.run_due(self.now_s)
        sent, self.sent = self.sent, []
        for frame in sent:
            answer = machine.query(frame, index)
            answer = answer[: int.from_bytes(answer[:4], "little")]
            if self.live.take_unchanged([(SlotType.ANSWER, answer)], self.now_s):
                self.live.take(frames.decode(answer), self.now_s)
        return len(sent)

    def take_counts(self) -> list[tuple[str, int]]:
        delivered, self.delivered = self.delivered, []
        return [(page, getattr(answer, "said", None)) for (page, _), answer in delivered]


def test_pages_of_one_caller_share_a_query_and_get_only_changed_answers() -> None:
    pages = Pages()
    pages.watch("one", "hall")
    pages.watch("two", "hall")
    assert pages.step() == 1
    pages.fold.ask("hall", Say("."))
    assert pages.step() == 1
    pages.fold.ask("other", Say("."))
    assert pages.step(CLOCK_S) == 0
    pages.watch("late", "hall")
    assert pages.step() == 0

    assert pages.take_counts() == [
        ("one", None),
        ("two", None),
        ("one", 1),
        ("two", 1),
        ("late", 1),
    ]


def test_a_new_page_gets_no_shared_answer_from_before_it_asked() -> None:
    pages = Pages()
    pages.watch("one", "hall")
    pages.step()
    pages.take_counts()
    of_earlier_poll = pages.live.take_joining()
    pages.fold.ask("hall", Say("."))
    pages.watch("late", "hall")
    pages.live.share_results(of_earlier_poll)
    assert pages.take_counts() == []

    assert pages.step() == 1
    assert sorted(pages.take_counts()) == [("late", 1), ("one", 1)]


def test_a_new_page_is_answered_if_the_page_that_had_the_answer_leaves() -> None:
    pages = Pages()
    pages.watch("one", "hall")
    pages.step()
    pages.take_counts()
    pages.watch("late", "hall")
    pages.live.unwatch("one", 1)

    assert (pages.step(), pages.take_counts()) == (1, [("late", None)])


def test_a_page_that_joins_a_query_during_each_poll_still_gets_its_other_answers() -> None:
    pages = Pages()
    pages.watch("one", "hall")
    pages.watch("busy", "porch")
    pages.step()
    pages.take_counts()
    id, body = app.encode(CountOf())
    pages.live.watch("busy", 2, Request(id, 0, b"hall", body, ""))
    pages.live.take_joining()
    pages.fold.ask("porch", Say("."))

    assert (pages.step(), pages.take_counts()) == (1, [("busy", 1)])
    assert pages.live.confirm("busy") == -1


def test_a_page_is_outdated_while_it_waits_to_share_an_answer() -> None:
    pages = Pages()
    pages.watch("one", "hall")
    pages.step()
    pages.watch("late", "hall")
    assert [*pages.live.outdated_pages(pages.now_s)] == [("late", 0)]

    pages.step()
    assert [*pages.live.outdated_pages(pages.now_s)] == []


def test_a_new_page_shares_no_answer_that_depends_on_the_time() -> None:
    pages = Pages()
    pages.fold.ask("hall", Say("."))
    pages.watch("one", "hall", TimeOf())
    pages.step()
    pages.watch("late", "hall", TimeOf())

    assert pages.step() == 1


def test_a_query_is_rerun_for_every_actor_that_it_has_read_or_missed() -> None:
    pages = Pages()
    pages.fold.ask("hall", Say("."))
    pages.watch("one", "hall", Total(["attic"]))
    pages.step()
    runs = []
    for room in ("cellar", "attic", "attic"):
        pages.fold.ask(room, Say("."))
        runs.append(pages.step())

    assert runs == [0, 1, 1]
    assert pages.take_counts() == [("one", 1), ("one", 2), ("one", 3)]


def test_no_change_is_missed_when_there_are_too_many_to_report(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(change_log, "REPORTED_MAX", 2)
    monkeypatch.setattr(change_log, "BATCHES_MAX", 1)
    pages = Pages()
    pages.watch("one", "hall")
    pages.step()
    for room in ("hall", "attic", "cellar"):
        pages.fold.ask(room, Say("."))
    pages.step()
    for room in ("hall", "attic", "cellar"):  # Another web server polls more often.
        pages.fold.ask(room, Say("."))
        pages.fold.ask_system(ReadChanges(0))
    pages.step()

    assert pages.take_counts() == [("one", None), ("one", 1), ("one", 2)]


def test_callers_do_not_share_an_answer_that_has_read_the_caller() -> None:
    pages = Pages()
    pages.fold.ask("hall", Say("."))
    for name in ("ann", "bob"):
        pages.watch(name, "hall", caller=name)
    pages.step(), pages.step()

    assert [(page, answer.asker) for (page, _), answer in pages.delivered] == [
        ("ann", "ann"),
        ("bob", "bob"),
    ]


def test_a_query_runs_at_most_once_in_an_interval_and_is_stale_meanwhile() -> None:
    pages = Pages()
    pages.watch("one", "hall")
    pages.step()
    pages.fold.ask("hall", Say("."))
    index = pages.fold.machine.state.index

    assert pages.step(INTERVAL_S / 2) == 0
    assert pages.live.confirm("one") < index
    assert pages.step() == 1
    assert pages.live.confirm("one") == index


def test_a_query_that_reads_the_time_runs_every_second() -> None:
    pages = Pages()
    pages.fold.ask("hall", Say("."))
    pages.watch("one", "hall", TimeOf())

    assert [pages.step(), pages.step(), pages.step(CLOCK_S)] == [1, 0, 1]


def test_the_number_of_queries_in_flight_is_limited() -> None:
    pages = Pages()
    for number in range(IN_FLIGHT_MAX + 5):
        pages.watch(str(number), str(number))
    assert pages.step() < 10  # Their cost is not known yet.
    while pages.step():
        pass
    pages.live.restart()

    assert [pages.step(), pages.step()] == [IN_FLIGHT_MAX, 5]


def test_a_batch_that_has_no_time_left_still_takes_the_pages_that_share_its_runs() -> None:
    pages = Pages()
    for number in range(50):
        pages.watch(str(number), str(number))
    pages.watch("last", "0")
    pages.step()

    answered = dict(pages.take_counts())
    assert "last" in answered and "49" not in answered


def test_queries_run_again_on_a_new_connection() -> None:
    pages = Pages()
    pages.watch("one", "hall")
    pages.live.run_due(pages.now_s)
    pages.sent.clear()
    pages.live.restart()

    assert (pages.step(), pages.take_counts()) == (1, [("one", None)])


def test_with_an_older_cluster_every_change_reruns_every_query() -> None:
    pages = Pages(version=5)
    pages.watch("one", "hall")
    pages.step(), pages.step()
    pages.fold.ask("hall", Say("."))
    pages.step()

    assert pages.take_counts() == [("one", None), ("one", 1)]


def test_a_query_ends_with_its_last_page() -> None:
    pages = Pages(1)
    assert pages.watch("one", "hall")
    assert not pages.watch("two", "other")
    pages.step()
    pages.live.unwatch("one", 1)
    pages.fold.ask("hall", Say("."))

    assert (len(pages.live), pages.step()) == (0, 0)
    assert pages.watch("two", "other")
