"""The console follows a model's objects through timers, a release and the actor's deletion."""

import sys

import pytest
from imported_modules import imports_undone
from processes.console_server import console
from samples.upgraded_shop import NAME, record_of, write_sources
from samples.written_log import WrittenLog

from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.load_app import load_app

FIRST = """
from dataclasses import field
from datetime import timedelta
from leftfold import Actor, App, command, migration, timer

class Plant:
    def __init__(self):
        self.height, self.water = 1, 0

class Garden(Actor[str]):
    plants: list[Plant] = field(default_factory=list)

    @command
    def sow(self) -> None:
        self.plants += Plant(), Plant()
        for number in 0, 1:
            self.context.set_timer(Garden.grow(number), after=timedelta(0))

    @timer
    def grow(self, number: int) -> None:
        self.plants[number].height += 1

    @command
    def clear(self) -> None:
        self.context.delete()

app = App(actors=[Garden])
"""
SECOND = FIRST.replace(
    "app = App(actors=[Garden])",
    """@migration
def water() -> None:
    Garden.at("g").plants[1].water = 7

app = App(actors=[Garden])""",
)


@pytest.mark.long
def test_each_kind_of_step_shows_its_changes_and_is_found_as_the_last_change(tmp_path):
    first, second = write_sources(tmp_path / "1", FIRST), write_sources(tmp_path / "2", SECOND)
    with imports_undone():
        app = load_app(NAME, first)
        garden = sys.modules["upgraded_shop_app"].Garden
        log = WrittenLog(tmp_path / "data", app, NAME)
        log.append(EntryKind.TERM_START, [record_of(first)])
        log.commands(log.open_session())
        log.commands(log.command("g", garden.sow()))
        log.append(EntryKind.TIME, [])
        log.append(EntryKind.UPGRADE, [record_of(second)])
        log.commands(log.command("g", garden.clear()))
    log.close()

    with console(log.directory, second) as running:
        assert running.indexed()["steps"] == 5
        changes = [running.api("explain", step=step)["changes"] for step in range(1, 6)]
        named = {"at": 4, "actor": "Garden", "key": "g"}
        paths = ["0", "height"], ["1", "height"], ["1", "water"], ["0", "water"]
        last = [running.api("change", path=["plants", *path], **named)["step"] for path in paths]
        rows = running.api("actor", path=["plants"], **named)["rows"]

    plants = "[Plant #1, Plant #2]"
    assert [[(row["path"][-1], row["was"], row["text"]) for row in each] for each in changes] == [
        [("plants", None, plants)],
        [("height", "1", "2")],
        [("height", "1", "2")],
        [("water", "0", "7")],
        [("plants", plants, None)],
    ]
    assert last == [2, 3, 4, 1]
    assert [row["changed"] for row in rows] == [False, True]
