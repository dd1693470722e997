"""An attrs class whose fields have no types is stored as what it is, and refused in a message."""

import attr
import pytest
from samples.object_worlds import restart

from leftfold import Actor, App, DefinitionError, Folded, Rejected, command, event


@attr.s
class Boat:
    name = attr.ib(default="Ark")
    crew = attr.ib(factory=list)


class Berth(Actor[str]):
    boat: Boat = attr.Factory(Boat)

    @command
    def board(self, who: str) -> None:
        self.boat.crew.append(who)
        if not who:
            raise Rejected("no name")


def test_its_writes_are_undone_and_kept():
    fold = Folded(App(actors=[Berth]))
    fold.at(Berth, "k").board("ann")
    with pytest.raises(Rejected):
        fold.at(Berth, "k").board("")
    restart(fold)
    assert fold.actor(Berth, "k").boat == Boat("Ark", ["ann"])


def test_a_message_needs_its_types():
    with pytest.raises(DefinitionError, match=r"Boat\.name has no annotation"):

        @event
        class Launched:
            boat: Boat
