"""Methods take and return what ordinary functions do, and an actor's class has ordinary constants."""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Final

import attrs
import numpy as np
import pytest
from annotated_types import Gt
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import Actor, App, Folded, Rejected, command, query
from leftfold.actors.fields.arguments import built_from_json
from leftfold.actors.protocol.rules import ORDINARY_VALUES_TAKEN, code_of_a_log
from leftfold.actors.testing import CommandFailed, UpgradeRefused

# ruff: noqa: F811 (tests take that fixture)


@dataclass
class Song:
    title: str


@dataclass
class LicensedSong(Song):
    fee: int


class Limits:
    FLOOR: int = 1


class Playlist(Limits, Actor[str]):
    MAX: int = 5
    RATES: dict[str, int] = {"a": 1}  # noqa: RUF012
    fee: Final = 3
    tax: Final[float] = 0.5
    PLAYS: int = 0
    songs: dict[str, Song] = {}  # noqa: RUF012
    volume: float = 0

    @command
    def add(self, prefix: str, *titles: str, suffix: str = "") -> list[str]:
        self.songs |= {title: Song(prefix + title + suffix) for title in titles}
        return [song.title for song in self.songs.values()]

    @command
    def add_through_self(self) -> list[str]:
        return self.add("<", "a", "b", suffix=">")

    @query
    def total(self, *lengths: Annotated[int, Gt(0)]) -> int:
        return sum(lengths)

    @command
    def pair(self, names: Iterable[str], numbers: Sequence[int] = ()) -> Mapping[str, int]:
        return dict(zip(names, numbers, strict=True))

    @query
    def stored(self) -> Iterable[Song]:
        return self.songs.values()

    @query
    def licensed(self) -> Iterable[Song]:
        return (LicensedSong(title, 99) for title in self.songs)

    @command
    def play(self, count: int) -> float:
        self.PLAYS = np.int64(self.PLAYS) + count
        self.volume = np.mean([self.MAX, Playlist.fee, self.FLOOR])
        return np.float32(self.tax)

    @command
    def play_half(self) -> None:
        self.PLAYS = np.float64(0.5)


app = App(actors=[Playlist])


@pytest.fixture(params=[False, True], ids=["in C", "in Python"])
def fold(request):
    fold = Folded(app, strict=request.param)
    yield fold
    fold.check_replay(every=1)


def test_a_method_takes_any_number_of_arguments(fold):
    mix = fold.at(Playlist, "mix")
    assert mix.add("") == []
    assert mix.add("1", "a", "b", suffix="!") == ["1a!", "1b!"]
    assert mix.add_through_self() == ["<a>", "<b>"]
    assert (mix.total(), mix.total(1), mix.total(1, 2)) == (0, 1, 3)
    with pytest.raises(Rejected, match="must be greater than 0"):
        mix.total(1, 0)
    with pytest.raises(TypeError, match="prefix"):
        mix.add()


def test_json_passes_them_as_one_array():
    text = json.dumps({"prefix": "1", "titles": ["a", "b"]}).encode()
    assert built_from_json(text, Playlist.add.message) == Playlist.add("1", "a", "b")


@attrs.define
class Tip:
    cents: int = attrs.field(converter=lambda euros: euros * 100)
    is_checked: bool = attrs.field(init=False, default=False)


class Jar(Actor[str]):
    @command
    def add(self, tip: Tip) -> Tip:
        return tip


def test_an_attrs_class_is_constructed_once_on_the_way_from_json():
    fold = Folded(App(actors=[Jar]))
    message = built_from_json(b'{"tip": {"cents": 2, "is_checked": true}}', Jar.add.message)
    assert attrs.astuple(fold.ask("a", message)) == (200, False)


def test_any_iterable_arrives_as_a_list(fold):
    mix = fold.at(Playlist, "mix")
    for names in (["a", "b"], iter("ab"), {"a": 0, "b": 0}):
        assert mix.pair(names, range(2)) == {"a": 0, "b": 1}
    mix.add("", "a")
    assert mix.stored() == [Song("a")]


def test_the_items_of_a_generator_are_cut_down_to_their_declared_class(fold):
    fold.at(Playlist, "mix").add("", "a")
    assert fold.at(Playlist, "mix").licensed() == [Song("a")]


def test_a_scalar_of_numpy_is_the_number_that_it_equals(fold):
    assert repr(fold.at(Playlist, "mix").play(np.int32(2))) == "0.5"
    mix = fold.actor(Playlist, "mix")
    assert repr((mix.PLAYS, mix.volume)) == "(2, 3.0)"
    with pytest.raises(CommandFailed, match="Expected `int`, got `float`"):
        fold.at(Playlist, "mix").play_half()


def test_older_entries_refuse_those():
    with pytest.raises(CommandFailed, match="numpy"):
        Folded(app, rules=ORDINARY_VALUES_TAKEN - 1).at(Playlist, "mix").play(2)


def fields_of(app):
    (actor,) = app.schema()["actors"].values()
    return [field["name"] for field in actor["fields"]]


def test_only_what_the_app_assigns_is_a_field():
    assert fields_of(app) == ["PLAYS", "songs", "volume"]
    assert (Playlist.MAX, Playlist.RATES, Playlist.fee, Playlist.tax) == (5, {"a": 1}, 3, 0.5)


FEE = """
class Account(Actor[str]):
    FEE: int = {}

    @command
    def fee(self) -> int: return self.FEE
"""


def test_a_new_value_of_a_constant_reaches_existing_actors(release):
    old, new = release(FEE.format(1)), release(FEE.format(2))
    fold = Folded(old.app)
    assert fold.at(old.Account, "a").fee() == 1
    fold.upgrade(new.app)
    assert fold.at(new.Account, "a").fee() == 2


def test_in_an_older_build_it_stays_a_field(release):
    with code_of_a_log(ORDINARY_VALUES_TAKEN - 1):
        assert fields_of(release(FEE.format(1)).app) == ["FEE"]


ORDER = """
import pydantic

@pydantic.dataclasses.dataclass
class Order:
    units: int = pydantic.Field(gt=0)
    {}

class Account(Actor[str]):
    last: Order | None = None

    @command
    def place(self, order: Order) -> None: self.last = order
"""


def test_a_pydantic_field_gives_stored_objects_its_default(release):
    added = "slip: int = pydantic.Field(default=5, ge=0)"
    old, new = release(ORDER.format("")), release(ORDER.format(added))
    fold = Folded(old.app)
    fold.at(old.Account, "a").place(old.Order(3))
    for lacking in ("Field(ge=0)", "Field(default_factory=int)"):
        with pytest.raises(UpgradeRefused):
            fold.upgrade(release(ORDER.format(f"slip: int = pydantic.{lacking}")).app)
    fold.upgrade(new.app)
    assert vars(fold.actor(new.Account, "a").last) == {"units": 3, "slip": 5}
    fold.check_replay()

    @new.pydantic.dataclasses.dataclass
    class Later(new.Order): ...

    assert Later(1).slip == 5
    with pytest.raises(ValueError, match="greater than or equal to 0"):
        Later(1, slip=-1)
