"""A live query with a large answer is rerun less often, and misses no change that overtakes it."""

from boards import Board, app

from leftfold import Folded
from leftfold.actors.system_messages.web_requests import ReadChanges
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.live import live_queries, live_results
from leftfold.runtime.web.live.live_queries import LiveQueries, Request
from leftfold.runtime.web.wire.browser_protocol import TOO_MANY_REQUESTS


class Server:
    def __init__(self, size, debt_s=0.0):
        self.fold, self.sent, self.statuses, self.charged = Folded(app), [], [], []

        def charge(page, size):
            self.charged.append(size)
            return debt_s

        def deliver(page, outcomes, index):
            self.statuses.append(outcomes[1].status)
            return True

        self.live = LiveQueries(b"w" * 16, self.sent.append, deliver, 10, charge=charge)
        self.resize("launch", size)
        self.watch("launch")

    def watch(self, key):
        id, body = self.fold.app.encode(Board.show())
        self.live.watch(key, 1, Request(id, 0, key.encode(), body, ""))

    def resize(self, key, size):
        self.fold.at(Board, key).resize(size)
        changes = self.fold.ask_system(ReadChanges(self.live.results.index))
        self.live.changed(self.fold.machine.state.index, changes)

    def run(self, now_s):
        """The answer to the query that is due, if any."""
        self.live.run_due(now_s)
        if not self.sent:
            return None
        slot = self.fold.machine.query(self.sent.pop(), self.fold.machine.state.index)
        return frames.decode(slot[: int.from_bytes(slot[:4], "little")])


def test_a_large_answer_is_charged_and_delays_the_next_run():
    # Such an answer runs once in each interval of 1.6 s.
    for debt_s, due_s in ((0, 11.2), (5, 16)):
        server = Server(4_180, debt_s)
        server.live.take(server.run(10), 10)
        server.resize("launch", 4_181)

        assert server.run(due_s - 0.1) is None
        assert server.run(due_s + 0.1) is not None
        assert [size >> 10 for size in server.charged] == [4_094]


def test_an_overtaken_answer_is_rerun_only_if_a_report_may_concern_it():
    for changed, is_stale in (
        (["other"], False),
        (["launch", "other"], True),
        (["other"] * (live_results.REPORTS_KEPT + 1), True),
    ):
        server = Server(100)
        answer = server.run(10)
        for key in changed:
            server.resize(key, 1)
        server.live.take(answer, 10)

        assert server.live.has_stale == is_stale


def test_the_answers_that_are_kept_have_a_limit(monkeypatch):
    monkeypatch.setattr(live_queries, "KEPT_BYTES_MAX", 150_000)
    server = Server(100)
    server.live.take(server.run(10), 10)
    server.resize("second", 100)
    server.watch("second")
    server.live.take(server.run(11), 11)
    server.live.unwatch("launch", 1)
    server.live.take(server.run(60), 60)

    assert server.statuses == [0, TOO_MANY_REQUESTS, 0]
