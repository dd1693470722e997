"""Logic reports what waits, and `status` and the metrics show it."""

import pytest
from apps import neighbors
from apps.unheard import User, app

from leftfold import Folded
from leftfold.actors.machine_state.streams import Hold, Source, Tracking
from leftfold.actors.system_messages.system_requests import FailEffect, LeaseEffect, ListEffects
from leftfold.runtime.logic.backlogs import BacklogReports
from leftfold.runtime.replica.certificate_records import DIRECTORY_VARIABLE, record_certificate_end
from leftfold.tools.metrics.backlogs import backlog_metrics
from leftfold.tools.metrics.sample import Reading
from leftfold.tools.replicas.backlog_lines import effect_lines, hold_lines

pytestmark = pytest.mark.filterwarnings("ignore:.*W209")


class Watched:
    """A machine whose reports are paced by its log time."""

    def __init__(self, app=app):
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


def test_pauses_are_counted_and_explained_without_their_names(tmp_path):
    watched = Watched(neighbors.app)
    fold = watched.fold
    refused, _ = fold.at(neighbors.Team, "acme").mail(2)
    for team in "ann", "bob":
        fold.at(neighbors.Team, team).mail()
    fold.ask_system(LeaseEffect(refused))
    fold.ask_system(FailEffect(refused, 1, "429", 99 * 10**9, False, "group", 60 * 10**9))
    watched.after(1)

    rows = fold.ask_system(ListEffects()).rows
    assert [row.held_by for row in rows] == ["", "group", "", ""]
    assert rows[1].held_until_ns == fold.time_ns + 59 * 10**9
    assert [*effect_lines(watched.all("backlogs")[-1], watched.now_s)][1:] == [
        "Mail: 2 groups take turns",
        "Mail: 1 held back by 1 pause: see `leftfold effects`",
    ]
    metrics = watched.metrics(tmp_path, watched.now_s)
    assert (metrics["effects_paused", "Mail"], metrics["effects_waiting_groups", "Mail"]) == (1, 2)
    assert "acme" not in repr((metrics, watched.reports))


def test_a_queue_counts_as_rate_limited_only_while_it_moves_and_nothing_fails(tmp_path):
    def is_limited(leased):
        watched.fold.advance(seconds=1)
        for key in leased:
            watched.fold.ask_system(LeaseEffect(key))
        watched.after(0)
        return watched.metrics(tmp_path, watched.now_s)["effects_rate_limited", "Text"]

    watched = Watched(neighbors.app)
    keys = watched.fold.at(neighbors.Team, "acme").text(40)
    assert not is_limited(keys[:1]), "a slow worker is the cause"

    assert is_limited(keys[1:11])
    assert watched.fold.ask_system(ListEffects()).rows[11].held_by == "rate"
    assert not watched.metrics(tmp_path, watched.now_s + 60)["effects_rate_limited", "Text"]
    watched.fold.ask_system(FailEffect(keys[0], 1, "closed"))
    assert not is_limited(keys[11:21])


def test_a_queue_that_will_outlast_its_retry_period_is_announced(tmp_path):
    watched = Watched(neighbors.app)
    team = watched.fold.at(neighbors.Team, "acme")
    for _ in range(12):
        team.text(1_000)
    watched.after(1)
    assert not watched.all("warning")
    team.text(200)
    watched.after(1)
    watched.after(1)

    [warning] = watched.all("warning")
    assert warning.startswith("12,200 Text effects take 610 s at 20 a second, so some will be")
    assert watched.metrics(tmp_path, watched.now_s)["effects_backlog_seconds", "Text"] == 610
    *_, line = effect_lines(watched.all("backlogs")[-1], watched.now_s)
    assert (
        line == "Text: at 20 a second, they take at least 10 min, so some will be given up untried"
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
