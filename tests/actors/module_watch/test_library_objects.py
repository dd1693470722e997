"""A handler may read the objects of libraries that a module holds, and they stay intact."""

import pytest
from samples import watched_apps
from samples.watched_apps import opened

from leftfold import ActorFailed

READS = {
    "a compiled class with read-only members": ("import json\nX = json.JSONDecoder()", "X.decode('[1]')"),
    "an attribute that was None": ("import difflib\nX = difflib.SequenceMatcher(None, 'ab', 'ac')", "X.get_opcodes()"),
    "an attribute that was missing": ("import pprint\nX = pprint.PrettyPrinter()", "X.pformat([n])"),
    "a slot that was None": ("from packaging.version import Version\nX = Version('1.0')", "X < Version('2')"),
    "a specifier": ("from packaging.specifiers import SpecifierSet\nX = SpecifierSet('>=1,<3')", "'2.0' in X"),
    "an index": ("from sortedcontainers import SortedList\nX = SortedList(range(3000))", "X[1500]"),
    "a cached hash": ("import attrs\n@attrs.frozen(cache_hash=True)\nclass K: a: int\nX = K(1)", "{X: 2}[K(1)]"),
    "a path": ("from pathlib import Path\nX = Path('/a/b.txt')", "X.suffix, str(X / 'c')"),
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
