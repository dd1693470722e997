"""A declared defaultdict makes values of its declared type, also once it has moved to an open place."""

from collections import Counter, defaultdict, deque
from typing import Annotated, Any

import pytest
from annotated_types import MaxLen
from samples.object_worlds import restart

from leftfold import Actor, App, Folded, command, query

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
