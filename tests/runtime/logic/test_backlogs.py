"""Logic reports what waits, and `status` and the metrics show it."""

import pytest
from apps.unheard import User, app

from leftfold import Folded
from leftfold.actors.machine_state.streams import Hold, Source, Tracking
from leftfold.runtime.logic.backlogs import BacklogReports
from leftfold.runtime.replica.certificate_records import DIRECTORY_VARIABLE, record_certificate_end
from leftfold.tools.metrics.backlogs import backlog_metrics
from leftfold.tools.metrics.sample import Reading
from leftfold.tools.replicas.backlog_lines import effect_lines, hold_lines

pytestmark = pytest.mark.filterwarnings("ignore:.*W209")


class Watched:
    """A machine whose reports are paced by its log time."""

    def __init__(self):
        self.fold, self.reports = Folded(app), []
        self.backlogs = BacklogReports(self.reports.append, lambda: self.fold.time_ns)

    def after(self, seconds):
        self.fold.advance(seconds=seconds)
        self.backlogs.poll(self.fold.machine)

    def all(self, kind):
        return [report[kind] for report in self.reports if kind in report]

    @property
    def now_s(self):
        return self.fold.time_ns / 1e9

    def metrics(self, directory, now_s, *, alive=True):
        status = {"backlogs": self.all("backlogs")[-1]}
        reading = Reading(directory, 0, status, {}, {"supervisor": 1} if alive else {})
        samples = (each for family in backlog_metrics(reading, now_s) for each in family.samples)
        return {(s.name.removeprefix("leftfold_"), *s.labels.values()): s.value for s in samples}


def test_the_age_of_effects_grows_without_a_new_report(tmp_path):
    watched = Watched()
    watched.fold.at(User, "ann").mail()
    watched.fold.at(User, "bob").mail()
    watched.after(1)
    watched.after(39)

    [report] = watched.all("backlogs")
    metrics = watched.metrics(tmp_path, watched.now_s)
    assert metrics["effects_pending", "Mail"] == 2 and metrics["effects_pending", "Text"] == 0
    assert metrics["effects_oldest_age_seconds", "Mail"] == pytest.approx(40)
    assert metrics["effects_retry_period_seconds", "Mail"] == 60
    assert [*effect_lines(report, watched.now_s)] == [
        "Mail: 2 pending, the oldest for 40 s; given up after 60 s"
    ]
    assert not watched.metrics(tmp_path, watched.now_s, alive=False)


def test_every_loss_is_counted_and_announced_at_most_once_a_minute(tmp_path):
    watched = Watched()
    ann = watched.fold.at(User, "ann")
    ann.charge()
    for _ in range(3):
        ann.mail()
        watched.after(10)
    for _ in range(10):
        watched.after(10)

    assert watched.all("warning") == [
        "1 Mail effect was given up. `leftfold effects --given-up` lists 1.",
        "2 Mail effects were given up. `leftfold effects --given-up` lists 3.",
    ]
    metrics = watched.metrics(tmp_path, watched.now_s)
    assert metrics["effects_given_up_total", "Mail"] == metrics["effects_kept", "Mail"] == 3
    assert (metrics["effects_given_up_total", "Charge"], metrics["effects_kept", "Charge"]) == (
        1,
        0,
    )


def test_holds_dead_letters_and_the_certificates_of_servers(tmp_path, monkeypatch):
    watched = Watched()
    streams = watched.fold.machine.state.streams
    streams.holds["audit"] = Hold((0, 0, 0), (0, 0, 0))
    streams.sources["orders"] = Source(set_aside=5)
    streams.set_tracking("orders", Tracking(1, 5, 2))
    watched.fold.at(User, "ann").greet()
    watched.after(600)
    monkeypatch.setenv(DIRECTORY_VARIABLE, str(tmp_path))
    written_s = 1_000
    record_certificate_end("web", 1 << 40, written_s)

    metrics = watched.metrics(tmp_path, watched.now_s)
    assert metrics["hold_oldest_age_seconds", "audit"] == pytest.approx(600)
    assert metrics["hold_waiting_bytes", "audit"] > 0 and metrics["dead_letters", "orders"] == 3
    assert [*hold_lines(watched.all("backlogs")[-1], watched.now_s)] == [
        "hold 'audit': an event has waited for 10 min, of at most 7 days"
    ]
    web = "certificate_left_seconds", "web"
    assert watched.metrics(tmp_path, written_s)[web] == (1 << 40) - written_s
    assert web not in watched.metrics(tmp_path, written_s + 600)
