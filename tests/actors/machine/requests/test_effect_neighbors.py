"""Groups take turns, and rates and pauses hold through snapshots, releases and rollbacks."""

import random
import sys
import types
from contextlib import suppress
from decimal import Decimal
from uuid import UUID

import pytest
from apps import neighbors
from apps.neighbors import Mail, Team, Text
from harnesses.general_paths import general_paths, replayed
from paths import APPS

from leftfold import (
    Actor,
    App,
    DefinitionError,
    Effect,
    Folded,
    GaveUp,
    Rejected,
    RetryAfter,
    command,
    effect,
    on_result,
)
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine_state import effect_index, effect_throttles
from leftfold.actors.machine_state.effect_groups import receiver_of
from leftfold.actors.machine_state.pending_effects import Outcome, PendingEffect
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import EFFECTS_THROTTLED, PAUSES_RESUME_NEAR_LIMIT
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages import system_requests as requests
from leftfold.actors.webhook import Webhook
from leftfold.testing import SimulationFailed, simulate

SECOND = 10**9
URL = "https://hooks.test/a"


@pytest.fixture
def fold():
    return Folded(neighbors.app)


@pytest.fixture
def release(monkeypatch):
    """Returns the app with a change to its source."""

    def changed(old, new):
        module = types.ModuleType("next_neighbors")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        source = (APPS / "neighbors.py").read_text()
        assert old in source
        exec(source.replace(old, new), vars(module))  # noqa: S102
        return module.app

    return changed


def offered(fold, cls, full=()):
    """The keys of each group, by its name without the class."""
    request = requests.ReadyEffects([neighbors_id(fold, cls)], 1_000, [*full], with_suspects=True)
    groups = {}
    for group in fold.ask_system(request).groups:
        groups.setdefault(group.host.rpartition("=")[2], []).extend(group.keys)
    return groups


def offer(fold, cls, passed=()):
    ids = [neighbors_id(fold, cls)]
    return fold.ask_system(requests.ReadyEffects(ids, 1_000, [], passed=passed))


def pass_over(fold, groups):
    """The next offer of webhooks."""
    return offer(fold, Webhook, tuple((group.message_id, group.receiver) for group in groups))


def neighbors_id(fold, cls):
    return next(id for id, each in fold.app.messages.items() if each.__name__ == cls.__name__)


def lease(fold, *keys):
    """Those that were granted."""
    return [key for key in keys if fold.ask_system(requests.LeaseEffect(key)).effect]


def work(fold, cls):
    """Lease all that is offered, until nothing is."""
    leased = []
    while keys := [key for keys in offered(fold, cls).values() for key in keys]:
        leased += lease(fold, *keys)
    return leased


def refuse(fold, key, others, seconds):
    assert lease(fold, key)
    pause_ns = seconds * SECOND
    fold.ask_system(requests.FailEffect(key, 1, "429", 50_000 * SECOND, False, others, pause_ns))


def restored(fold):
    machine = fold.machine
    return Machine.restore(fold.app, machine.limits, machine.seed, machine.snapshot())


# Groups


def test_a_single_mail_is_offered_beside_another_teams_mailing(fold):
    mailing, single = fold.at(Team, "acme").mail(900), fold.at(Team, "other").mail()

    assert offered(fold, Mail) == {"acme": mailing[:500], "other": single}
    lease(fold, mailing[0])
    assert [*offered(fold, Mail)] == ["other", "acme"]
    groups = restored(fold).state.timers.effects.ready[neighbors_id(fold, Mail)]
    assert sorted(groups[name].effects for name in groups) == [1, 899]


def test_any_value_names_a_group_briefly_and_within_its_class():
    def name(value, id=7):
        return receiver_of(PendingEffect("", id, 0, encode_body({"team": value}), 0, 0), "team")

    values = ["a", "b", 1, None, UUID(int=1), Decimal("1.5"), ("a", 1), "x" * 999, "x" * 998]
    names = {*map(name, values), name("a", id=8)}
    assert len(names) == len(values) + 1 and max(map(len, names)) < 50


def test_a_release_regroups_the_waiting_effects_in_slices(fold, release, monkeypatch):
    monkeypatch.setattr(effect_index, "REGROUPED_MAX", 3)
    east, west = (fold.at(Team, "acme").mail(10, region) for region in ("east", "west"))
    fold.upgrade(release('@effect(group="team")', '@effect(group="region")'))

    assert "acme" in offered(fold, Mail)
    while fold.machine.state.timers.regroup_effects():
        assert sum(map(len, offered(fold, Mail).values())) == 20
    assert offered(fold, Mail) == {"east": east, "west": west}
    fold.roll_back()
    while fold.machine.state.timers.regroup_effects():
        pass
    assert [*offered(fold, Mail)] == ["acme"]


def test_the_receivers_of_a_host_take_turns_and_the_host_has_only_one(fold):
    team = fold.at(Team, "acme")
    busy, [single] = team.call(URL, {}, 500), team.call(f"{URL}b", {})
    [elsewhere] = team.call("https://other.test/", {})
    first, *others = offer(fold, Webhook).groups

    assert first.keys == busy[: len(first.keys)]
    assert [group.keys for group in others] == [[elsewhere], [single]]
    assert offered(fold, Webhook, [first.receiver])["hooks.test"] == [single]


@pytest.mark.parametrize("url", ["https://dead-{}/", "https://hooks.test/dead-{}"])
def test_receivers_that_were_passed_over_hide_no_other_and_keep_their_turns(fold, url):
    team = fold.at(Team, "acme")
    dead = {key for number in range(250) for key in team.call(url.format(number), {})}
    answer = pass_over(fold, offer(fold, Webhook).groups)
    while answer.has_advanced:
        answer = pass_over(fold, answer.groups)
    healthy, seen = team.call(URL, {}), set()

    for _ in range(3):
        answer = pass_over(fold, [group for group in answer.groups if group.keys != healthy])
        assert answer.groups[0].keys == healthy and not answer.has_advanced
        seen.update(key for group in answer.groups for key in group.keys)
    assert seen >= dead


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"group": "tenant"}, "must name one of its fields: team"),
        *(({"per_second": rate}, "must be a number") for rate in (0, -1, True, "1", float("nan"))),
    ],
)
def test_a_wrong_option_is_refused(options, problem):
    with pytest.raises(DefinitionError, match=problem):

        @effect(**options)
        class Wrong(Effect[None]):
            team: str


@pytest.mark.campaign
def test_simulate_delivers_the_results_of_effects_with_these_options(tmp_path):
    @effect(group="team", per_second=0.001, lease_s=60, heartbeat_timeout_s=3)
    class Report(Effect[None]):
        team: str

    class Office(Actor[str]):
        @command
        def order(self) -> None:
            self.context.start(Report(self.key))

        @on_result
        def reported(self, report: Report, result: GaveUp | None) -> None:
            if result is None:
                raise KeyError("the planted bug")

    with pytest.raises(SimulationFailed, match="the planted bug"):
        simulate(App(actors=[Office]), histories=50, determinism=False, directory=str(tmp_path))


def test_a_wrong_pause_is_refused():
    with pytest.raises(ValueError, match='"class" or "group"'):
        RetryAfter(1, pause="host")


# Rates


@pytest.mark.parametrize(("rules", "count"), [(EFFECTS_THROTTLED - 1, 30), (EFFECTS_THROTTLED, 10)])
def test_a_rate_holds_since_effects_throttled(rules, count):
    fold = Folded(neighbors.app, rules=rules)
    keys = fold.at(Team, "acme").text(30)

    assert offered(fold, Text) == {"acme": keys[:count]}
    assert lease(fold, *keys) == keys[:count]


def test_teams_share_the_rate_by_turns_and_the_log_wakes_up_for_each(fold):
    acme, other = fold.at(Team, "acme").text(100), fold.at(Team, "other").text(100)
    leased = work(fold, Text)
    for _ in range(40):
        assert fold.machine.next_deadline_ns == fold.time_ns + SECOND // 20
        fold.advance(ns=SECOND // 20)
        leased += work(fold, Text)

    assert {*leased} == {*acme[:25], *other[:25]}
    assert restored(fold).state_digest() == fold.machine.state_digest()


def test_an_idle_class_saves_up_only_one_burst(fold):
    fold.at(Team, "acme").text(40)
    work(fold, Text)
    fold.advance(seconds=20)

    assert len(work(fold, Text)) == 10


@pytest.mark.parametrize(("instead", "count"), [("per_second=2, ", 1), ("", 9)])
def test_a_release_ends_the_wait_for_a_former_rate(release, instead, count):
    slow = release("per_second=20", "per_second=0.001")
    fold = Folded(slow)
    fold.at(sys.modules["next_neighbors"].Team, "acme").text(10)
    assert len(work(fold, Text)) == 1
    fold.upgrade(release("per_second=20, ", instead))
    fold.advance(seconds=0.5)

    assert len(work(fold, Text)) == count


# Pauses


@pytest.mark.parametrize(
    ("rules", "others", "running"),
    [
        (EFFECTS_THROTTLED, None, 3),
        (EFFECTS_THROTTLED, "group", 1),
        (EFFECTS_THROTTLED, "class", 0),
        (EFFECTS_THROTTLED - 1, "class", 3),
    ],
)
def test_a_failure_pauses_what_it_names_since_effects_throttled(rules, others, running):
    fold = Folded(neighbors.app, rules=rules)
    refused, waiting = fold.at(Team, "acme").mail(2)
    refuse(fold, refused, others, 60)
    keys = [*fold.at(Team, "other").mail(), waiting, *fold.at(Team, "acme").mail()]

    assert sum(map(len, offered(fold, Mail).values())) == running
    assert lease(fold, *keys) == keys[:running]
    assert lease(fold, *fold.at(Team, "acme").text())


def test_a_receivers_pause_spares_other_urls_and_credentials(fold):
    team = fold.at(Team, "acme")
    refused, *waiting = team.call(URL, {"X-Key": "ann-secret", "X-Request-Id": "1"}, count=900)
    waiting += team.call(URL, {"x-key": "ann-secret", "X-Request-Id": "2"})
    spared = team.call(URL, {"X-Key": "bob"}) + team.call(f"{URL}b", {"X-Key": "ann-secret"})
    refuse(fold, refused, "url", 120)

    assert work(fold, Webhook) == spared
    assert "secret" not in repr([*fold.machine.state.timers.throttles.all_pauses()])
    assert {fold.machine.state.timers.effect_with(key).attempts for key in waiting} == {0}


def test_a_paused_receiver_leaves_its_host_at_once_and_waits_for_both_pauses(fold):
    team = fold.at(Team, "acme")
    refused, first, *_ = team.call(URL, {}, count=900)
    other, *spared = team.call(f"{URL}b", {}, count=2)
    refuse(fold, refused, "url", 10)
    assert offered(fold, Webhook) == {"hooks.test": [other, *spared]}

    refuse(fold, other, "group", 20)
    fold.advance(seconds=15)
    assert not offered(fold, Webhook) and not lease(fold, first)
    fold.advance(seconds=5)
    assert len(work(fold, Webhook)) == 1


def test_replicas_compare_rates_and_pauses(fold):
    refuse(fold, fold.at(Team, "acme").text()[0], "group", 60)
    for lose in (
        (lambda each: each.not_before_ns.clear()),
        (lambda each: each.end([*each.all_pauses()])),
    ):
        other = restored(fold)
        assert other.comparable_digest() == fold.machine.comparable_digest()
        lose(other.state.timers.throttles)
        assert other.comparable_digest() != fold.machine.comparable_digest()


@pytest.mark.parametrize("others", ["class", "group", "url"])
def test_a_pause_is_bounded_and_then_the_attempts_double(fold, others):
    refused, *_ = fold.at(Team, "acme").call(URL, {}, count=21)
    refuse(fold, refused, others, 9_999)
    fold.advance(seconds=299)
    counts = []
    for _ in range(6):
        counts.append(len(work(fold, Webhook)))
        fold.advance(seconds=1)

    assert counts == [0, 1, 2, 4, 8, 5]
    assert not fold.machine.state.timers.throttles.pauses


def allowed_in_steps(fold, steps):
    """The keys that are leased in each of the next seconds."""
    leased = []
    for _ in range(steps):
        fold.advance(seconds=1)
        leased.append(work(fold, Mail))
    return leased


def refuse_two_of_32(fold):
    refuse(fold, fold.at(Team, "acme").mail(600)[0], "group", 1)
    for key in allowed_in_steps(fold, 6)[-1][:2]:
        fold.ask_system(requests.FailEffect(key, 1, "429", 999 * SECOND, False, "group", SECOND))


@pytest.mark.parametrize(
    ("rules", "counts"),
    [
        (PAUSES_RESUME_NEAR_LIMIT - 1, [1, 2, 4, 8, 16, 32, 64, 128]),
        (PAUSES_RESUME_NEAR_LIMIT, [30, 30, 31, 33, 37, 45, 64, 128]),
    ],
)
def test_what_was_accepted_counts_since_pauses_resume_near_limit(rules, counts):
    fold = Folded(neighbors.app, rules=rules)
    refuse_two_of_32(fold)

    assert [*restored(fold).state.timers.throttles.all_pauses()] == [
        *fold.machine.state.timers.throttles.all_pauses()
    ]
    assert [*map(len, allowed_in_steps(fold, 8))] == counts


@pytest.mark.parametrize(("first", "second"), [(-1, 0), (0, -1)])
def test_a_pause_goes_on_doubling_after_a_change_of_the_cluster_version(first, second):
    fold = Folded(neighbors.app, rules=PAUSES_RESUME_NEAR_LIMIT + first)
    refuse_two_of_32(fold)
    fold.apply(EntryKind.UPGRADE, BuildRecord("", PAUSES_RESUME_NEAR_LIMIT + second).encode())

    assert b"ramp" not in encode_body([*fold.machine.state.timers.throttles.all_pauses()])
    assert [*map(len, allowed_in_steps(fold, 3))] == [1, 2, 4]


def test_an_operators_retry_ends_the_pause(fold):
    refused, waiting = fold.at(Team, "acme").mail(2)
    refuse(fold, refused, "group", 60)
    fold.ask_system(requests.RetryEffect(refused))

    assert work(fold, Mail) == [waiting, refused]


def test_beyond_the_limit_only_the_refused_effect_waits(fold, monkeypatch):
    monkeypatch.setattr(effect_throttles, "PAUSES_MAX", 1)
    for team in "ab":
        refuse(fold, fold.at(Team, team).mail(2)[0], "group", 60)

    assert [*offered(fold, Mail)] == ["b"]


def test_an_older_cluster_version_has_neither_rates_nor_pauses(fold):
    refuse(fold, fold.at(Team, "acme").text(30)[0], "group", 60)
    fold.apply(EntryKind.UPGRADE, BuildRecord("", EFFECTS_THROTTLED - 1).encode())

    throttles = fold.machine.state.timers.throttles
    assert not throttles.pauses and not throttles.not_before_ns
    assert len(work(fold, Text)) == 29


@pytest.mark.parametrize("seed", range(2))
def test_random_histories_agree_in_python_and_after_any_snapshot(seed):
    fold, rng, keys = Folded(neighbors.app, strict=False), random.Random(seed), ["none"]
    for _ in range(250):
        team, key = fold.at(Team, rng.choice("ab")), rng.choice(keys[-12:])
        others, pause_ns = rng.choice([None, "class", "group", "url"]), rng.randrange(SECOND)
        match rng.randrange(12):
            case 0:
                keys += team.mail(2) + team.text(2) + team.call(URL + rng.choice("ab"), {}, 2)
            case 1:
                fold.ask_system(requests.FailEffect(key, 1, "429", 1, False, others, pause_ns))
            case 2:
                with suppress(Rejected):  # A webhook needs a response.
                    fold.ask_system(requests.FinishEffect(key, Outcome(0, 0, b"")))
            case 3:
                fold.ask_system(requests.RetryEffect(key))
            case 6:
                pass_over(fold, offer(fold, Webhook).groups[:1])
            case 4 | 5:
                fold.advance(seconds=rng.random())
            case _:
                lease(fold, key)
        index, throttles = fold.machine.state.timers.effects, fold.machine.state.timers.throttles
        steps = [(each.until_ns, each.message_id, each.name) for each in throttles.all_pauses()]
        assert throttles._steps == sorted(steps), "none is left over for a later entry to discard"
        for groups in *index.ready.values(), *index.held.values():
            assert groups.effects == sum(groups[name].effects for name in groups)
            for group in map(groups.__getitem__, groups):
                assert 0 < group.effects == sum(len(group[name]) for name in group)

    fold.check_replay(every=5)
    with general_paths():
        assert replayed(fold) == [*(each.egress for each in fold.log), fold.machine.state_digest()]
