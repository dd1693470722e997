"""Cluster version 5 samples the values in a field, and fails the command that stored one of the
wrong type."""

from decimal import Decimal
from typing import Literal

import attrs
import pytest

from leftfold import App, Command, Context, Folded, Table, actor, handler, message
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import CALLS_CHECKED
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.testing import CommandFailed


@message(id=1)
class Run(Command[None]):
    code: str
    name: str = "ann"


@attrs.define
class Link:
    size: int = 0
    next: "Link | None" = None


@actor(id=1, key=str)
class Store:
    rows: list[list[int]] = attrs.field(factory=list)
    cents: dict[str, int] = attrs.field(factory=dict)
    table: Table[str, int] = attrs.field(factory=Table)
    pair: tuple[float, Literal["a", "b"]] = (0.0, "a")
    link: Link = attrs.field(factory=Link)
    price: Decimal | None = None

    @handler
    def run(self, command: Run, context: Context) -> None:
        exec(f"self.{command.code}")  # noqa: S102


def folded() -> Folded:
    return Folded(App(actors=[Store]), strict=False, rules=5)


@pytest.mark.parametrize(
    ("code", "right", "wrong"),
    [
        ("rows.append(%s)", "[1]", "(1,)"),
        ("rows += [[n] for n in range(99)] + [[%s, 2]]", "2**70", "True"),
        ("cents[%s] = 1", "'a'", "1"),
        ("cents |= {str(n): n for n in range(99)} | {'ann': %s}", "1", "0.5"),
        ("table['ann'] = %s", "2**70", "0.5"),
        ("pair = %s", "(1.0, 'b')", "(1.0,)"),
        ("link.next = Link(1, Link(%s))", "1", "None"),
        ("price = %s", "Decimal(1)", "1.0"),
    ],
)
def test_a_nested_value_of_the_wrong_type_fails_the_command(
    code: str, right: str, wrong: str
) -> None:
    fold = folded()
    fold.ask("a", Run(code % right))
    for key in ("a", "new"):  # In C, and in Python.
        with pytest.raises(CommandFailed, match=rf"{code[:4]}\w* holds a value of type"):
            fold.ask(key, Run(code % wrong))
    fold.check_replay()


def test_the_next_build_releases_the_actor_with_its_state() -> None:
    fold = folded()
    with pytest.raises(CommandFailed, match="A101"):
        fold.ask("a", Run("rows += [[1], (2,)]"))
    fold.apply(EntryKind.UPGRADE, BuildRecord("new", CALLS_CHECKED).encode())
    fold.ask("a", Run("rows.append([3])"))
    assert fold.actor(Store, "a").rows == [[1], [2], [3]]
    fold.check_replay()


def test_the_check_is_bounded() -> None:
    fold = folded()
    fold.ask("a", Run("link.next = self.link"))
    fold.ask("a", Run("cents = {str(n): n for n in range(1000)}"))
    fold.ask("a", Run("cents, [*map(self.cents.pop, map(str, range(998)))]"))
    cents = fold.actor(Store, "a").cents
    assert list(cents) == ["998", "999"] and cents.__sizeof__() < 1000


@pytest.mark.parametrize("later", ["old", "renamed by the new release"])
def test_a_build_that_predates_the_check_is_exempt(later: str) -> None:
    fold = folded()
    for name, rules in (("old", CALLS_CHECKED - 1), (later, CALLS_CHECKED)):
        fold.apply(EntryKind.UPGRADE, BuildRecord(name, rules).encode())
        fold.ask("a", Run("rows.append((1,))"))
