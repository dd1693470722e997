"""A declared defaultdict makes values of its declared type, also once it has moved to an undeclared location."""

from collections import Counter, defaultdict, deque
from typing import Annotated, Any

import pytest
from annotated_types import MaxLen
from samples.object_worlds import restart

from leftfold import Actor, App, Folded, command, query
from leftfold.actors.protocol.rules import code_of_a_log

type Tallies = defaultdict[str, Counter[str]]
type Recent = defaultdict[str, Annotated[deque[int], MaxLen(2)]]
type Cube = defaultdict[str, defaultdict[str, defaultdict[str, int]]]
type Optionals = defaultdict[str, int | None]


def make_app():
    class Archive(Actor[str]):
        kept: Any = None

        @command
        def keep(self, tallies: Tallies, recent: Recent, cube: Cube) -> None:
            self.kept = [tallies, recent, cube]

        @query
        def use(self) -> str:
            tallies, recent, cube = (each.copy() for each in self.kept)
            tallies["a"].update("xx")
            recent["a"].extend([1, 2, 3])
            cube["a"]["b"]["c"] += 1
            return repr((tallies["a"], recent["a"], cube["a"]["b"]))

        @query
        def show(self) -> str:
            return repr(self.kept)

    return Archive, App(actors=[Archive], name="archive")


@pytest.mark.parametrize("is_released", [False, True])
def test_its_factory_outlasts_a_restart_and_a_release(is_released):
    cls, app = make_app()
    fold = Folded(app)
    archive = fold.at(cls, "k")
    archive.keep(defaultdict(), defaultdict(), defaultdict(None, old={"b": {"c": 1}}))
    shown = archive.show()
    if is_released:
        cls, app = make_app()
        fold.upgrade(app)
    restart(fold)

    archive = fold.at(cls, "k")
    used = Counter(x=2), deque([2, 3], maxlen=2), defaultdict(int, c=1)
    assert (archive.use(), archive.show()) == (repr(used), shown)
    fold.check_replay()


class Memo(Actor[str]):
    kept: Any = None

    @command
    def keep(self, flat: Optionals, nested: defaultdict[str, Optionals]) -> None:
        self.kept = flat, nested

    @command
    def use(self) -> tuple[int | None, int | None]:
        flat, nested = self.kept
        return flat["a"], nested["a"]["b"]


def test_one_of_optional_values_makes_none():
    fold = Folded(App(actors=[Memo]))
    fold.at(Memo, "m").keep(defaultdict(), defaultdict())
    restart(fold)
    assert fold.at(Memo, "m").use() == (None, None)
    fold.check_replay()


ZERO = lambda: 0


class Pairs(Actor[str]):
    kept: Any = None

    @command
    def keep(self, tallies: Tallies, others: Tallies, recent: Recent, cube: Cube) -> None:
        self.kept = [tallies, tallies.copy(), others, recent, cube, cube["a"], cube["b"]]

    @command
    def compare(self, new: Tallies) -> list[tuple[bool, bool]]:
        factories = [each.default_factory for each in (*self.kept, new)]
        return [(one == other, one is other) for one in factories for other in factories]

    @command
    def keep_named(self) -> None:
        self.kept = ZERO, defaultdict(ZERO)

    @command
    def compare_named(self) -> bool:
        return self.kept[0] is self.kept[1].default_factory is ZERO


def test_factories_compare_alike_after_a_restart():
    fold = Folded(App(actors=[Pairs]), strict=False)
    pairs = fold.at(Pairs, "p")
    pairs.keep(defaultdict(), defaultdict(), defaultdict(), defaultdict())
    before = pairs.compare(defaultdict())
    restart(fold)
    assert pairs.compare(defaultdict()) == before
    assert (before[1], before[3]) == ((True, True), (False, False))


@pytest.mark.parametrize(("version", "are_equal"), [(16, False), (17, True)])
def test_in_an_older_build_each_annotation_has_its_own_factory(version, are_equal):
    with code_of_a_log(version):

        class Twins(Actor[str]):
            @command
            def compare(self, one: Tallies, other: Tallies) -> bool:
                return one.default_factory == other.default_factory

        app = App(actors=[Twins])
    twins = Folded(app, rules=version).at(Twins, "t")
    assert twins.compare(defaultdict(), defaultdict()) == are_equal


def test_a_lambda_that_its_module_names_is_itself_after_a_restart():
    fold = Folded(App(actors=[Pairs]), strict=False)
    fold.at(Pairs, "p").keep_named()
    restart(fold)
    assert fold.at(Pairs, "p").compare_named()
