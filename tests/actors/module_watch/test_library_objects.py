"""A handler may read the objects of libraries that a module holds, and they stay intact."""

import pytest
from samples import watched_apps
from samples.watched_apps import opened

from leftfold import ActorFailed

RULE = """
from datetime import datetime
from dateutil.rrule import DAILY, rrule, rruleset
X = rrule(DAILY, datetime(2020, 1, 1), count=30, cache=True)
"""
READS = {
    "a compiled class with read-only members": ("import json\nX = json.JSONDecoder()", "X.decode('[1]')"),
    "an attribute that was None": ("import difflib\nX = difflib.SequenceMatcher(None, 'ab', 'ac')", "X.get_opcodes()"),
    "an attribute that was missing": ("import pprint\nX = pprint.PrettyPrinter()", "X.pformat([n])"),
    "a slot that was None": ("from packaging.version import Version\nX = Version('1.0')", "X < Version('2')"),
    "a specifier": ("from packaging.specifiers import SpecifierSet\nX = SpecifierSet('>=1,<3')", "'2.0' in X"),
    "an index": ("from sortedcontainers import SortedList\nX = SortedList(range(3000))", "X[1500]"),
    "a cached hash": ("import attrs\n@attrs.frozen(cache_hash=True)\nclass K: a: int\nX = K(1)", "{X: 2}[K(1)]"),
    "a path": ("from pathlib import Path\nX = Path('/a/b.txt')", "X.suffix, str(X / 'c')"),
    "a recurrence rule with a cache": (RULE, "X[n], X.after(X[15]), X.count()"),
    "one that the import has begun to use": (f"{RULE}\nFIRST = X[0]", "X[25], len([*X])"),
    "a set of such rules": (f"{RULE}\nS = rruleset(cache=True)\nS.rrule(X)", "S[25], S.count()"),
    "one that a function has cached": (f"{RULE}\n@functools.cache\ndef f(): return X.replace()", "f()[25]"),
    "a model that refers to a later one": (
        "from pydantic import BaseModel\nclass M(BaseModel): a: 'N'\nclass N(BaseModel): b: int",
        "M(a={'b': 2})",
    ),
}  # fmt: skip
LIBRARY = """
class Meter:
    def __init__(self): self.count, self.label, self._scale = 0, None, None
    def tick(self): self.count += 1
    def scale(self):
        if self._scale is None: self._scale = [1]
        return self._scale
    @property
    def name(self): return self.label
    @name.setter
    def name(self, name): self.label = name
    def mark(self, other): other.label = 'a'
"""


@pytest.mark.parametrize("read", READS)
def test_a_library_may_fill_in_its_object(tmp_path, read):
    top, expression = READS[read]
    module = watched_apps.define(tmp_path, top, f"return {expression}")
    fold, shop = opened(module)
    replies = [shop.look(1), shop.step(1), shop.step(1)]
    assert replies == [repr(module.work(None, 1))] * 3
    fold.check_replay()


@pytest.mark.parametrize("change", ["X.tick()", "X.label = 'a'", "X.name = 'a'", "Meter().mark(X)"])
def test_a_fill_is_undone_and_any_other_change_fails(tmp_path, monkeypatch, change):
    installed = tmp_path / "site-packages"
    installed.mkdir()
    name = f"meters_{next(watched_apps.NUMBERS)}"
    (installed / f"{name}.py").write_text(LIBRARY)
    monkeypatch.syspath_prepend(installed)
    top = f"from {name} import Meter\nX = Meter()"
    module = watched_apps.define(tmp_path, top, f"if n: {change}\nreturn X.scale()")
    _, shop = opened(module)
    assert shop.step(0) == "[1]"
    with pytest.raises(ActorFailed, match=r"has changed \w+\.X"):
        shop.step(1)
    assert vars(module.X) == {"count": 0, "label": None, "_scale": None}


@pytest.mark.parametrize("scratch", [[], [".S"]])
def test_a_change_to_a_set_of_cached_rules_does_not_last(tmp_path, scratch):
    top = f"{RULE}\nS = rruleset(cache=True)\nS.rrule(X)"
    body = "if n: S.exdate(X[0])\nreturn len([*S])"
    _, shop = opened(watched_apps.define(tmp_path, top, body, scratch=scratch))
    if scratch:
        assert shop.step(1) == "29"
    else:
        with pytest.raises(ActorFailed, match=r"has changed \w+\.S"):
            shop.step(1)
    assert shop.step(0) == "30"


def test_the_error_for_a_listed_generator_says_that_listing_does_not_help(tmp_path):
    top = "X = (n for n in range(9))"
    _, shop = opened(watched_apps.define(tmp_path, top, "next(X)", scratch=[".X"]))
    with pytest.raises(ActorFailed, match="iterator cannot be set back, even if it is listed"):
        shop.step(0)
