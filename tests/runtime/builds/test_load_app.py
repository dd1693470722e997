"""What a user is told about an app that cannot be imported."""

import sys

import pytest

from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.errors import OperatorError

UNTYPED = """\
from leftfold import Actor

class Shelf(Actor[str]):
    books: bytearray
"""


@pytest.mark.parametrize("folder", ["shop", "leftfold"])
def test_a_broken_rule_is_reported_at_the_line_of_the_app(tmp_path, monkeypatch, folder):
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.delitem(sys.modules, "shelves", raising=False)  # That of other tests.
    source = tmp_path / folder / "shelves.py"
    source.parent.mkdir()
    source.write_text(UNTYPED)

    with pytest.raises(OperatorError, match="books: ByteArray is refused") as refused:
        load_app("shelves:app", source.parent)

    assert f"({source}:4)" in str(refused.value)


@pytest.mark.parametrize("module", ["shelves", "mailbox"])
@pytest.mark.parametrize(
    "statement",
    ["class Shelf(Actor[str], version=1): pass", "json.loads('{')", "Fraction(1, 0)"],
)
def test_an_error_is_never_placed_in_the_standard_library(tmp_path, monkeypatch, module, statement):
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.delitem(sys.modules, module, raising=False)
    source = tmp_path / f"{module}.py"
    imports = "import json; from fractions import Fraction; from leftfold import Actor"
    source.write_text(f"{imports}\n{statement}\n")

    with pytest.raises(OperatorError) as refused:
        load_app(f"{module}:app", tmp_path)

    assert f"({source}:2)" in str(refused.value)


SEVERAL = """\
from functools import cached_property
from leftfold import Actor, App, command, event

@event
class Moved:
    to: complex

class Shelf(Actor[str]):
    at: int = 0
    books: bytearray = None
    count: int
    label = ""

    @cached_property
    def size(self) -> int: ...

    @command
    def put(self, book) -> None: ...

    @command
    def take(self) -> bytearray: ...

app = App(actors=[Shelf])
"""


def test_everything_that_is_refused_is_reported_at_once(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", list(sys.path))
    source = tmp_path / "several.py"
    source.write_text(SEVERAL)

    with pytest.raises(OperatorError) as refused:
        load_app("several:app", tmp_path)

    lines = str(refused.value).splitlines()[1:]
    names = [
        "Moved.to",
        *(f"Shelf.{name}" for name in ["size", "label", "books", "at", "put", "take", "count"]),
    ]
    assert [line.split()[0].partition(":")[0] for line in lines] == names
    assert f"({source}:8)" in lines[1]


@pytest.mark.parametrize(
    ("statement", "has_hint"),
    [
        ("class Shelf(Actor[str]): books: bytearray = None", False),
        ("App(actors=[], past_migrations=['fill'])", False),
        ("class Shelf(", False),
        ("{}['SHOP_SETTINGS']", True),
    ],
)
def test_a_mistake_in_a_definition_gets_no_hint(tmp_path, monkeypatch, statement, has_hint):
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.delitem(sys.modules, "shelves", raising=False)
    (tmp_path / "shelves.py").write_text(f"from leftfold import Actor, App\n{statement}\n")

    with pytest.raises(OperatorError, match="cannot be imported") as refused:
        load_app("shelves:app", tmp_path, failure_hint="Check the environment.")

    assert ("Check the environment." in str(refused.value)) == has_hint


@pytest.mark.parametrize(
    ("statement", "advice"),
    [
        ("import lost_prices", "pip install NAME. Otherwise restore its file"),
        ("from .prices import TAX", "needs kiosk.prices, but kiosk has no such module: restore"),
        ("raise ModuleNotFoundError('install a driver')", "install a driver"),
    ],
)
def test_a_missing_module_may_be_the_apps_own(tmp_path, monkeypatch, statement, advice):
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.delitem(sys.modules, "kiosk", raising=False)
    source = tmp_path / "kiosk" / "__init__.py"
    source.parent.mkdir()
    source.write_text(statement)

    with pytest.raises(OperatorError, match=advice) as refused:
        load_app("kiosk:app", tmp_path)

    assert f"({source}:1)" in str(refused.value)
