"""A step that is copied as a test asserts all its consequences, and says if it suits only the build
that ran it."""

from decimal import Decimal

import pytest
from imported_modules import imports_undone
from invitations import Host
from paths import APPS
from processes.console_server import console, save_log
from processes.replica import replica
from samples.upgraded_shop import FIRST, NAME, SECOND, write_log, write_sources
from samples.wrong_values import write_wrong_values

from leftfold import BlockingClient
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.load_app import load_app
from leftfold.testing import CommandFailed, Folded, carry
from leftfold.tools.console.trial_run import HANDLER_RAISED, failure_in_directory

pytestmark = pytest.mark.campaign

APP = """
from datetime import timedelta
from decimal import Decimal
from typing import Annotated, Any
from leftfold import Actor, App, Effect, GaveUp, Returned, Unbounded, UsualAudience
from leftfold import command, effect, event, invariant, on_result, returned, timer

@event
class Read:
    values: list[float]
    tags: frozenset[str]
    cost: Decimal

@effect
class Report(Effect[None]):
    value: float

class Meter(Actor[str]):
    last: dict[str, float] = {}

    @command
    def read(
        self, value: Annotated[float, Unbounded], cost: Annotated[Decimal, Unbounded], to: list[str] | None
    ) -> float:
        self.last["value"] = value
        self.context.emit(Read([value], frozenset("abcdef"), cost), to=UsualAudience if to is None else to)
        self.context.start(Report(value))
        self.context.set_timer(Meter.ring(value), after=timedelta(seconds=60))
        self.context.post("far", self.key, Meter.close())
        return value

    @timer
    def ring(self, value: float) -> None:
        self.context.set_timer(Meter.ring(value), at=self.context.due + timedelta(days=1))

    @on_result
    def reported(self, report: Report, result: None | GaveUp) -> None:
        self.context.start(Report(0.0))

    @command(allow="owner")
    def close(self) -> None:
        self.context.delete(cancel_effects=True)

    @returned(close)
    def came_back(self, command: Any, returned: Returned) -> None: ...

@invariant
def no_reading_is_one_and_a_half() -> bool:
    return all(meter.last.get("value") != 1.5 for meter in Meter.all())

app = App(actors=[Meter])
"""
CLUB = """
from leftfold import Actor, App, command

class Club(Actor[str]):
    host: str = "ann"

    @command(allow=lambda club: club.host)
    def hand_over(self, to: str) -> None:
        self.host = to

app = App(actors=[Club])
"""


def exports(running):
    rows = running.api("steps", at=running.indexed()["steps"])["rows"][::-1]
    steps = [row["step"] for row in rows if row["kind"] != "upgrade"]
    return [running.api("pytest", step=step)["source"] for step in steps]


def failure(source):
    return failure_in_directory(source, source.partition("\ndef ")[2].partition("(")[0])


@pytest.mark.long
def test_events_posts_effects_timers_and_deletions_are_asserted(tmp_path, monkeypatch):
    monkeypatch.chdir(write_sources(tmp_path / "code", APP))
    with imports_undone():
        app = load_app(NAME)
        (meter,) = (actor.cls for actor in app.actor_types.values())
        fold = Folded(app)
        fold.at(meter, "a").read(1.5, Decimal(2), None)
        fold.at(meter, "a").read(float("nan"), Decimal("NaN"), ["ann"])
        fold.at(meter, "a").read(2.5, Decimal("sNaN"), [])
        fold.finish(fold.effects[0], None)
        fold.time_ns += 61_000_000_000  # The timers fire a second late.
        fold.apply(EntryKind.TIME, b"")
        other = Folded(app)
        other.at(meter, "a").read(0.5, Decimal(2), None)
        fold.posts.clear()
        carry({"near": other, "far": fold})  # A post is not subject to `allow=`.
        directory = save_log(fold, NAME, tmp_path / "data")

    with console(directory, tmp_path / "code") as running:
        sources = public, private, _, result, late, _, _, deletion = exports(running)

    assert not [source for source in sources if source.startswith("#")]
    assert "[event.message for event in scenario.events] == [Read(values=[1.5], " in public
    assert '[post.to for post in scenario.posts] == ["far"]' in public
    assert "scenario.effects == [Report(value=1.5)]" in public
    assert '== [("a", Meter.ring(value=1.5), timedelta(minutes=1))]' in public
    assert '("ann",))]' in private
    assert "scenario.effects == [Report(value=0.0)]" in result
    assert "timedelta(hours=23, minutes=59, seconds=59)" in late
    assert "ask_trusted" in deletion and "raises(KeyError)" in deletion
    assert failure(private) == ""
    assert failure(private.replace('value=float("nan")', "value=1.0")) == "AssertionError"


@pytest.mark.long
def test_a_step_of_another_build_says_so_if_it_fails_on_the_current_code(tmp_path):
    first, second = write_sources(tmp_path / "1", FIRST), write_sources(tmp_path / "2", SECOND)
    with imports_undone():
        log, names = write_log(tmp_path / "data", first, second)
    log.close()

    with console(log.directory, second) as running:
        old, new, _, _ = exports(running)
        (second / "upgraded_shop_app.py").write_text(FIRST + "print('edited meanwhile')")
        old_again, _, refund, _ = exports(running)

    assert old.startswith(f"# This test was written for build {names[0]} of the app")
    assert "#     AssertionError\n" in old and "leftfold replay DIR --to 3.0 --pdb" in old
    assert new.startswith("from ") and old_again.startswith("from ")
    assert f"build {names[1]}" in refund and "cannot import name 'Refund'" in refund


@pytest.mark.long
def test_a_delay_that_a_setting_may_have_changed_is_not_asserted(tmp_path):
    text = APP.replace("seconds=60", "seconds=DELAY_S").replace(
        "@event", "from leftfold import setting\nDELAY_S = setting('delay-s', 60)\n@event"
    )
    code = write_sources(tmp_path / "code", text)
    config = {"app_directory": str(code), "app_settings": {"delay-s": "5"}}
    with replica(tmp_path / "data", NAME, **config) as running, imports_undone():
        (meter,) = (actor.cls for actor in load_app(NAME, code).actor_types.values())
        with BlockingClient.connect(f"127.0.0.1:{running.port}") as client:
            client.ask("a", meter.read(1.5, Decimal(2), None))

    with console(tmp_path / "data", code) as running:
        source = exports(running)[0]

    assert source.startswith(("import ", "from "))
    assert 'scenario.timers] == [("a", Meter.ring(value=1.5))]' in source


def test_a_fixed_handler_is_no_failure_but_a_crash_is():
    assert failure(f"\ndef test():\n    {HANDLER_RAISED}\n    pass") == ""
    assert failure("import os\ndef test():\n    os._exit(1)") == "its process crashed"


@pytest.mark.long
def test_a_step_whose_timer_has_a_wrong_value_is_exported(tmp_path):
    directory = write_wrong_values(tmp_path)

    with console(directory, tmp_path / "code") as running:
        running.indexed()
        timer = running.api("pytest", **running.api("locate", position="3.0"))["source"]

    assert "Meter.wrong_timer()" in timer and "scenario.timers" not in timer


@pytest.mark.long
def test_a_forbidden_command_is_given_the_actor_that_its_guard_read(tmp_path, monkeypatch):
    monkeypatch.chdir(write_sources(tmp_path / "code", CLUB))
    with imports_undone():
        app = load_app(NAME)
        (club,) = (actor.cls for actor in app.actor_types.values())
        fold = Folded(app)
        fold.ask("a", club.hand_over("bob"), caller="ann")
        with pytest.raises(CommandFailed):
            fold.ask("a", club.hand_over("cy"), caller="ann")
        directory = save_log(fold, NAME, tmp_path / "data")

    with console(directory, tmp_path / "code") as running:
        _, forbidden = exports(running)

    assert 'scenario.given("a", Club(host="bob"))' in forbidden
    assert failure(forbidden) == ""


@pytest.mark.long
def test_a_step_gets_its_secret_uuids_and_not_their_key(tmp_path):
    with replica(tmp_path / "data", "invitations:app") as running:
        with BlockingClient(port=running.port) as client:
            code = client.ask("acme", Host.invite())
        assert running.stop() == 0

    with console(tmp_path / "data", APPS) as running:
        (source,) = exports(running)

    (given,) = (line for line in source.splitlines() if "given_uuids" in line)
    assert str(code) in given and not source.startswith("#")
