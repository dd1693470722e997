"""An actor that a failed call has deleted and recreated is checked like any other."""

from contextlib import suppress

import pytest

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command


class Box(Actor[str]):
    numbers: list[int] = []  # noqa: RUF012

    @command
    def spoil(self) -> None:
        self.numbers.append("a wrong value")
        with suppress(Rejected):
            self.replace()

    @command
    def replace(self) -> None:
        self.context.delete()
        Box.at("a").numbers.append(1)
        raise Rejected("on purpose")


def test_its_wrong_value_fails_the_command():
    fold = Folded(App(actors=[Box]))
    with pytest.raises(ActorFailed, match="numbers"):
        fold.at(Box, "a").spoil()
    fold.check_replay()


def test_version_6_keeps_the_value():
    fold = Folded(App(actors=[Box]), rules=6, strict=False)
    fold.at(Box, "a").spoil()
    assert fold.actor(Box, "a").numbers == ["a wrong value"]
