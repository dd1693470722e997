"""An app can raise its limits, is warned at half of each, and is told what to do at the limit."""

import warnings
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta

import pytest

from leftfold import Actor, App, Effect, Folded, Rejected, command, effect, event, query, timer
from leftfold.actors import _native, cache
from leftfold.actors.checks.warnings import shared_counts
from leftfold.actors.errors import DefinitionError
from leftfold.actors.limits import Limits
from leftfold.actors.machine_state.streams import Source
from leftfold.actors.machine_state.wills import WillOwner
from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.client.errors import failure
from leftfold.testing import AppWarning, CommandFailed

SMALL = Limits(outputs_per_command_max=10, timers_max=4, timers_per_entry=1, actors_max=20)


@contextmanager
def without_warnings():
    with warnings.catch_warnings(record=True, action="always") as issued:
        yield
    assert issued == []


@event
class Said:
    text: str


@effect
class Fetch(Effect[str]):
    pass


@dataclass
class Link:
    next: "Link | None"


class Page(Actor[str]):
    first: Link | None = None

    @command
    def write(self, text: str) -> None: ...

    @query
    def search(self, text: str) -> None: ...

    @command
    def lengthen(self, links: int) -> None:
        for _ in range(links):
            self.first = Link(self.first)


class Customer(Actor[int]):
    renewal: int = 0

    @command
    def visit(self, key_length: int) -> None:
        Page.at("x" * key_length)

    @command
    def forward(self, length: int) -> None:
        self.context.send("home", Page.write("x" * length))

    @command
    def pass_on(self, sends: int) -> None:
        if sends:
            self.context.send(0, Customer.pass_on(sends - 1))

    @command
    def descend(self, calls: int) -> None:
        if calls:
            Customer.at(self.key + 1).descend(calls - 1)

    @command
    def churn(self, changes: int) -> None:
        page = Page.at("home")
        for number in range(changes // 2):
            self.renewal, page.first = number + 1, None if number % 2 else END

    @command
    def fetch(self) -> None:
        self.context.start(Fetch())

    @command
    def say(self, times: int, length: int = 1) -> None:
        for _ in range(times):
            self.context.emit(Said("x" * length))

    @command
    def announce(self, users: int, parts: int = 1) -> None:
        for part in range(parts):
            self.context.emit(Said(""), to=[f"{n:098}" for n in range(part, users, parts)])

    @command
    def relay(self, times: int) -> None:
        for _ in range(times):
            self.context.send(0, Customer.say(1))

    @command
    def reply(self, length: int) -> str:
        return "x" * length

    @query
    def read(self, length: int) -> str:
        return "x" * length

    @command
    def renew_in(self, days: int, timers: int = 1) -> None:
        self.context.cancel_timer(self.renewal)
        for _ in range(timers):
            self.renewal = self.context.set_timer(Customer.renew(), after=timedelta(days=days))

    @timer
    def renew(self) -> None: ...


END = Link(None)
app = App(actors=[Customer, Page])


@pytest.fixture(params=[True, False], ids=["python", "c"])
def fold(request):
    return Folded(app, limits=SMALL, strict=request.param)


@pytest.mark.parametrize(
    ("below", "above", "text"),
    [
        (Customer.say(5), Customer.say(6), r"Customer.say has reached 6 sends.* of 10\. Use cont"),
        (Customer.relay(2), Customer.relay(3), "Customer.relay has reached 6 sends"),
        (Customer.say(1, 131_000), Customer.say(1, 132_000), r"Customer.say .* bytes in Said"),
        (Customer.announce(300), Customer.announce(340), "Customer.announce .* of the audience"),
        (Customer.reply(131_000), Customer.reply(132_000), r"Customer.reply .* bytes in a reply"),
        (Customer.say(0), Customer.read(5 << 20), "Customer.read .* bytes in an answer"),
        (Customer.renew_in(1, 2), Customer.renew_in(1, 2), "Customer.renew has reached 3 pending"),
    ],
)
def test_the_warning_comes_after_half_of_a_limit_and_names_the_method(fold, below, above, text):
    with without_warnings():
        fold.ask(1, below)
    with pytest.warns(AppWarning, match=f"W501 {text}"):
        fold.ask(1, above)


@pytest.mark.parametrize("strict", [True, False], ids=["python", "c"])
@pytest.mark.parametrize(
    ("call", "half", "text", "remedy"),
    [
        (lambda n: (1, Customer.visit(n)), 512, "Customer.visit .* 513 bytes in a key", "an id"),
        (lambda n: ("x" * n, Page.write("")), 512, "Page.write .* 513 bytes in a key", "an id"),
        (lambda n: (1, Customer.pass_on(n)), 8, "Customer.pass_on .* 9 nested sends", "a loop"),
        (lambda n: (1, Customer.descend(n)), 32, "Customer.descend .* 33 nested calls", "a loop"),
        (
            lambda n: (1, Customer.forward(n * 1_000)),
            131,
            "Customer.forward .* bytes in",
            "its key",
        ),
        (lambda n: ("a", Page.write("x" * n * 1_000)), 131, "Page.write .* its arguments", None),
        (lambda n: ("a", Page.search("x" * n * 1_000)), 131, "Page.search .* its arguments", None),
    ],
)
def test_keys_nesting_and_arguments_warn_after_half_and_fail_with_a_remedy(
    strict, call, half, text, remedy
):
    fold = Folded(app, strict=strict)
    fold.at(Page, "a").write("")
    with without_warnings():
        fold.ask(*call(half))
    with pytest.warns(AppWarning, match=f"W501 {text}"):
        fold.ask(*call(half + 1))
    if remedy:  # A client refuses to send too large a request.
        with warnings.catch_warnings(action="ignore"), pytest.raises(CommandFailed, match=remedy):
            fold.ask(*call(2 * half + 2))


def test_under_version_16_a_state_that_grows_deeper_warns_soon_after_half():
    page, step = Folded(app, strict=False, rules=16).at(Page, "a"), _native.DEPTH_MAX // 40
    with without_warnings():
        for _ in range(19):
            page.lengthen(step)
    with pytest.warns(AppWarning, match=r"W501 Page.lengthen .* levels of nesting"):
        page.lengthen(4 * step)
    with pytest.raises(CommandFailed, match=r"levels deep.*link them by their keys"):
        page.lengthen(20 * step)


@pytest.mark.long
def test_the_warning_about_changes():
    with pytest.warns(AppWarning, match=r"W501 Customer.churn .* changes in one command"):
        Folded(app, strict=False).at(Customer, 1).churn(_native.CHANGES_MAX // 2 + 10)


@pytest.mark.parametrize(("size", "share"), [(1_023, "over half of"), (1_024, "which is")])
def test_the_warning_says_when_the_limit_itself_is_reached(size, share):
    with pytest.warns(AppWarning, match=f"{size:,} bytes in a key, {share} the limit of 1,024"):
        Folded(app).at(Page, "x" * size).write("")


def test_the_warning_about_a_result_names_its_effect(fold):
    for _ in range(2):
        fold.at(Customer, 1).fetch()
    with without_warnings():
        fold.finish(Fetch(), "x" * 131_000)
    with pytest.warns(AppWarning, match=r"W501 Fetch .* bytes in its result"):
        fold.finish(Fetch(), "x" * 132_000)


def test_the_caches_full_batches_are_no_reason_for_a_warning():
    commands = [[b"SET", b"key", b"x" * 140_000], [b"GET", b"key"]]
    with without_warnings():
        assert Folded(cache.app).ask(0, cache.Execute(commands)).done == 2


def test_the_warning_about_sources(fold):
    fold.machine.state.streams.sources |= {f"source {n}": Source() for n in range(8_193)}
    with pytest.warns(AppWarning, match=r"8,?193 sources of imports.*streams --forget"):
        fold.at(Customer, 1).say(0)


def test_an_audience_that_is_too_large_fits_in_parts(fold):
    with without_warnings():
        fold.at(Customer, 1).announce(700, parts=3)

    assert sum(len(event.to) for event in fold.events) == 700


def test_the_warning_about_commands_for_leaving(fold, monkeypatch):
    monkeypatch.setattr(shared_counts, "OWNERS_MAX", 2)
    for owner in b"a", b"b":
        fold.machine.state.wills.restore(WillOwner(owner, "", 2**62, []))
    with pytest.warns(AppWarning, match="2 users and pages with commands for leaving"):
        fold.at(Customer, 1).say(0)


def test_sessions_warn_after_half_and_a_client_without_one_is_told_what_to_do():
    fold = Folded(app, limits=Limits(sessions_max=4))
    fold.ask(1, Customer.say(0), caller="ann")
    with pytest.warns(AppWarning, match="3 sessions.*Share one client"):
        fold.ask(1, Customer.say(0), caller="bob")
    assert "share one client" in str(failure(Status.TOO_MANY_SESSIONS, b"too many sessions", 1, 0))


def test_the_warning_about_actors_names_the_largest_class(fold):
    with without_warnings():
        for key in range(10):
            fold.at(Customer, key).say(0)
    with pytest.warns(AppWarning, match="Customer has reached 11 actors"):
        fold.at(Customer, 10).say(0)
    with without_warnings():
        fold.at(Customer, 11).say(0)


def test_where_warnings_are_errors_it_is_shown_once_and_fails_nothing(fold):
    with warnings.catch_warnings(record=True, action="error") as shown:
        for times in 6, 7:
            fold.at(Customer, 1).say(times)

    assert [each.message.code for each in shown] == ["W501"]
    assert len(fold.events) == 13


@pytest.mark.parametrize(
    ("message", "remedy"),
    [
        (Customer.say(11), r"use context.for_each, or raise App\(outputs_per_command_max"),
        (Customer.say(1, 270_000), "keep the data in an actor"),
        (Customer.announce(700), "a part of the audience"),
        (Customer.reply(270_000), "return less"),
    ],
)
def test_errors_name_a_remedy_from_cluster_version_8_on(fold, message, remedy):
    with pytest.raises(CommandFailed, match=remedy):
        fold.ask(1, message)
    with pytest.raises(CommandFailed, match=r"(and timers|are allowed|\d bytes)$"):
        Folded(app, limits=SMALL, rules=7).ask(1, message)


def test_before_version_13_an_audience_counts_toward_its_event():
    with pytest.raises(CommandFailed, match=r"61440 are allowed: .* a part of the audience"):
        Folded(app, rules=12).ask(1, Customer.announce(630))


def test_a_timer_can_be_moved_at_the_limit_but_not_added(fold):
    older = Folded(app, limits=SMALL, rules=7)
    for key in range(4):
        fold.at(Customer, key).renew_in(30)
        older.at(Customer, key).renew_in(30)

    fold.at(Customer, 0).renew_in(60)

    for key, timers in (0, 2), (9, 1):
        with pytest.raises(Rejected, match=r"or raise App\(timers_max"):
            fold.at(Customer, key).renew_in(60, timers)
    with pytest.raises(Rejected, match=r"try again later$"):
        older.at(Customer, 0).renew_in(60)
    assert len(fold.machine.state.timers.by_id) == 4


def test_a_build_raises_the_limits_of_a_cluster_that_exists(fold):
    for key in range(4):
        fold.at(Customer, key).renew_in(30)

    with without_warnings():
        fold.upgrade(App(actors=[Customer, Page], outputs_per_command_max=100, timers_max=100))
        fold.at(Customer, 9).renew_in(30, timers=40)

    assert len(fold.machine.state.timers.by_id) == 44
    with pytest.raises(CommandFailed, match="at most 100 sends"):
        fold.at(Customer, 1).say(101)
    fold.check_replay()


def test_timers_beyond_the_bits_of_their_command_get_distinct_ids():
    fold = Folded(App(actors=[Customer], outputs_per_command_max=50_000), strict=False)
    fold.at(Customer, 1).renew_in(1, timers=20_000)
    fold.at(Customer, 2).renew_in(1)

    assert len(fold.machine.state.timers.by_id) == 20_001


@pytest.mark.parametrize("value", [0, 1e6, True, 10**12])
def test_a_limit_must_be_a_sensible_integer(value):
    with pytest.raises(DefinitionError, match="give an integer from 1 to"):
        App(actors=[Customer], timers_max=value)


@pytest.mark.filterwarnings("ignore:W501")
def test_the_limit_on_timers_can_be_lowered_by_itself():
    fold = Folded(app, limits=Limits(timers_max=100))
    fold.at(Customer, 1).renew_in(1, timers=100)
    with pytest.raises(Rejected, match="timers_max"):
        fold.at(Customer, 2).renew_in(1)
    fold.advance(timedelta(days=1))
    assert not fold.machine.state.timers.by_id


@pytest.mark.parametrize(
    ("limits", "text"),
    [
        ({"actors_max": 0}, "actors_max must be positive"),
        ({"key_bytes_max": 65_536}, "at most 65,535"),
        ({"snapshot_chunk_bytes": 100}, "at least 4,096"),
        ({"reply_bytes_max": 100}, "is 512: raise reply_bytes_max, or lower reason_bytes_max"),
        ({"session_replies_bytes_max": 100}, "or lower reply_bytes_max"),
        ({"events_kept_bytes_max": 100}, "or lower message_bytes_max"),
    ],
)
def test_inconsistent_limits_say_what_to_change(limits, text):
    with pytest.raises(ValueError, match=text):
        Limits(**limits)
