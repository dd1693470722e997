"""State outside the fields that the App has not refused is reported with its line."""

import importlib.util
import sys

import pytest

from leftfold import Folded
from leftfold.actors.checks.notices.app_warnings import Listener
from leftfold.runtime.logic.failure_reports import FailureReports
from leftfold.testing import AppWarning

SOURCE = """
import functools, itertools, logging, random, time, uuid
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import ClassVar
from leftfold import Actor, App, command, query
{module}
class Shop(Actor[str]):
    sold: int = 0
    {member}
    @command
    def step(self) -> None:
        {handler}
app = App(actors=[Shop])
"""


@pytest.fixture
def load(tmp_path, monkeypatch):
    def load(module="", member="", handler="pass"):
        path = tmp_path / "hiding_shop.py"
        path.write_text(SOURCE.format(module=module, member=member, handler=handler))
        spec = importlib.util.spec_from_file_location(path.stem, path)
        monkeypatch.setitem(sys.modules, path.stem, importlib.util.module_from_spec(spec))
        spec.loader.exec_module(sys.modules[path.stem])
        return sys.modules[path.stem], path.read_text().splitlines()

    return load


HIDDEN = [
    ("W109 .*NEXT of the class", "", "NEXT: ClassVar[int] = 0", "type(self).NEXT += 1  # here"),
    ("W109 .*SEEN of", "", "SEEN: ClassVar[list] = []", "self.SEEN.append(1)  # here"),
    ("W109 .*last of", "", "", "Shop.last = 1  # here"),
    ("W109 .*global hiding_shop.SEEN", "SEEN = {'a': []}", "", "SEEN['a'].append(1)  # here"),
    ("W109 .*BOX", "class Box: pass\nBOX = Box()", "", "BOX.count = 1  # here"),
    ("W109 .*default argument", "def note(seen=[]): seen.append(1)", "", "note()  # here"),
    (
        "W109 .*closure",
        "def make():\n n = 0\n def add():\n  nonlocal n; n += 1  # here\n return add\nadd = make()",
        "",
        "add()",
    ),
]


@pytest.mark.parametrize(("message", "module", "member", "handler"), HIDDEN)
def test_it_is_reported_with_its_line(load, message, module, member, handler):
    shop, lines = load(module, member, handler)
    with pytest.warns(AppWarning, match=message) as caught:
        Folded(shop.app).at(shop.Shop, "s").step()

    assert [lines[each.lineno - 1][-6:] for each in caught] == ["# here"]


@pytest.mark.filterwarnings("error::leftfold.testing.AppWarning")
@pytest.mark.parametrize(
    ("module", "member", "handler"),
    [
        ("PRICES = {'a': [float('nan')]}", "", "self.sold = len(PRICES['a'])"),
        ("log = logging.getLogger('shop')", "", "log.debug('sold')"),
        ("@functools.cache\ndef square(n): return n * n", "", "square(self.sold)"),
        ("", "@staticmethod\n    @functools.cache\n    def one(): return 1", "self.one()"),
        ("START = time.time()", "@query\n    def up(self) -> float: return START", "START = 1"),
        ("", "made: datetime = datetime(2020, 1, 1, tzinfo=UTC)", "self.made = self.context.now"),
    ],
)
def test_constants_and_pure_caches_are_not(load, module, member, handler):
    shop, _ = load(module, member, handler)
    fold = Folded(shop.app)
    fold.at(shop.Shop, "s").step()
    getattr(shop, "PRICES", {})["b"] = []  # A test may do that.
    fold.at(shop.Shop, "s").step()
    fold.check_replay()


def test_a_replica_reports_it(load):
    shop, _ = load("", "N: ClassVar[int] = 0", "Shop.N += 1")
    fold = Folded(shop.app, strict=False)
    said, clock_ns = [], iter(range(0, 10**12, 10**9))
    reports = FailureReports(said.append, lambda: next(clock_ns))
    listener = Listener()
    for _ in range(3):
        with listener:
            reports.poll(fold.machine)
        fold.at(shop.Shop, "s").step()

    assert [fields["warning"][:4] for fields in said] == ["W109"]
