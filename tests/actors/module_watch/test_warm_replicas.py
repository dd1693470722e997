"""A handler's outcome does not depend on what its process has cached or imported before."""

import gc
import sys
from functools import partial

import pytest
from samples import watched_apps
from samples.watched_apps import opened

from leftfold import ActorFailed, Rejected

CACHES = {
    "cache": "@functools.cache\ndef rate(n): return miss()",
    "lru_cache": "@functools.lru_cache(2)\ndef rate(n): return miss()",
    "cached_property": (
        "class Rates:\n @functools.cached_property\n def one(self): return miss()\n"
        "RATES = Rates()\ndef rate(n): return RATES.one"
    ),
}
COUNTERS = {
    "barrier": "MISSES = []\ndef miss(): MISSES.append(1)",
    "comparison": "MISSES = itertools.count()\ndef miss(): next(MISSES)",
}


@pytest.fixture
def define(tmp_path):
    return partial(watched_apps.define, tmp_path)


@pytest.mark.parametrize("cache", CACHES)
@pytest.mark.parametrize("counter", COUNTERS)
def test_a_cached_function_that_changes_a_module_fails_each_time(define, cache, counter):
    body = "rate(1)\nif n: raise Rejected('no')"
    _, shop = opened(define(f"{COUNTERS[counter]}\n{CACHES[cache]}", body))
    with pytest.raises(Rejected):
        shop.step(1)
    for call in shop.look, shop.step, shop.step:
        with pytest.raises(ActorFailed, match="MISSES"):
            call(0)


def test_a_cache_loses_only_the_results_of_a_handler_that_leaves_a_change(define):
    top = "STACK, IDS = [], itertools.count()\n@functools.lru_cache(3)\ndef row(n): return [n]"
    module = define(top, "STACK.append(n)\nrow(n)\nif n > 0: STACK.pop()")
    _, shop = opened(module)
    shop.step(1)
    first = module.row(1)
    with pytest.raises(ActorFailed):
        shop.step(-1)
    assert module.row.cache_info().currsize == 1
    assert module.row(1) is first

    for n in range(2, 9):
        shop.step(n)
    assert module.row.cache_info().currsize == 3


def test_a_module_that_is_imported_after_a_harmless_write_is_watched_at_once(define):
    body = "SCORES[n]\nimport late_log\nlate_log.SEEN.append(n)"
    _, shop = opened(define("SCORES = defaultdict(int)", body, files={"late_log": "SEEN = []"}))
    for call in shop.look, shop.step:
        with pytest.raises(ActorFailed, match=r"late_log\.SEEN"):
            call(1)


def test_a_nested_defaultdict_can_be_read_and_not_changed(define):
    top = "X = defaultdict(lambda: defaultdict(int))"
    _, shop = opened(define(top, "if n: X[n][n] += 1\nreturn X[n][n]"))
    assert shop.step(0) == "0"
    with pytest.raises(ActorFailed, match="ModuleChanged"):
        shop.step(1)


MEMOS = {
    "dict": "X = {}\ndef miss(): X[1] = 1",
    "dict with entries": "X = {0: 0}\ndef miss(): X[1] = 1",
    "list": "X = []\ndef miss(): X.append(1)",
    "set": "X = {0}\ndef miss(): X.add(1)",
    "OrderedDict": "X = OrderedDict()\ndef miss(): X[1] = 1",
}


@pytest.mark.parametrize("cache", CACHES)
@pytest.mark.parametrize("memo", MEMOS)
def test_a_cached_function_fills_a_listed_memo_in_each_handler(define, cache, memo):
    top = f"{MEMOS[memo]}\n{CACHES[cache]}"
    fold, shop = opened(define(top, "rate(1), rate(1)\nreturn [*X].count(1)", scratch=[".X"]))
    assert [shop.look(0), shop.step(0), shop.step(0)] == ["1"] * 3
    fold.check_replay()


def test_a_function_that_uses_such_a_result_runs_in_each_handler_too(define):
    top = f"{MEMOS['list']}\n{CACHES['cache']}\n@functools.cache\ndef outer(): return rate(1)"
    _, shop = opened(define(top, "if n: rate(1)\nouter()\nreturn X", scratch=[".X"]))
    assert [shop.step(1), shop.step(0)] == ["[1]"] * 2


def test_a_function_that_is_called_by_its_special_method_runs_in_each_handler_too(define):
    top = f"{MEMOS['list']}\n{CACHES['cache']}"
    _, shop = opened(define(top, "rate.__call__(1)\nreturn X", scratch=[".X"]))
    assert [shop.step(0), shop.step(0)] == ["[1]"] * 2


LIST = "X = []\n", "X.append(1)", ".X"
CACHE = "@functools.cache\ndef "
READERS = {
    "global": (*LIST, f"{CACHE}f(): return len(X)", "f()"),
    "helper": (*LIST, f"def g(): return len(X)\n{CACHE}f(): return g()", "f()"),
    "inner cache": (*LIST, f"{CACHE}g(): return len(X)\n{CACHE}f(): return g()", "(g(), f())[1]"),
    "table": (*LIST, f"T = {{1: (X,)}}\n{CACHE}f(): return len(T[1][0])", "f()"),
    "default": (*LIST, f"{CACHE}f(x=X): return len(x)", "f()"),
    "closure": (*LIST, "f = (lambda x: functools.lru_cache(2)(lambda: len(x)))(X)", "f()"),
    "method": (*LIST, f"class K:\n def g(self): return len(X)\n{CACHE}f(): return K().g()", "f()"),
    "special method": (*LIST, f"class K:\n def __len__(self): return len(X)\n{CACHE}f(): return len(K())", "f()"),
    "static method": (*LIST, f"class K:\n @staticmethod\n def g(): return len(X)\n{CACHE}f(): return K.g()", "f()"),
    "plain property": (*LIST, f"class K:\n @property\n def g(self): return len(X)\n{CACHE}f(): return K().g", "f()"),
    "computed name": (*LIST, f"class K: x = X\n{CACHE}f(a): return len(getattr(K, a))", "f('x')"),
    "argument": (*LIST, f"def g(): return len(X)\n{CACHE}f(h): return h()", "f(h=g)"),
    "constant": (*LIST, f"class K: pass\nC = K()\nC.x = X\n{CACHE}f(c): return len(c.x)", "f(C)"),
    "import": (*LIST, f"{CACHE}f():\n import host\n return len(host.X)", "f()"),
    "dispatch": (*LIST, f"g = functools.singledispatch(abs)\ng.register(int, lambda _: len(X))\n{CACHE}f(): return g(0)", "f()"),
    "factory": (*LIST, f"import attrs\n@attrs.define\nclass K:\n n: int = attrs.Factory(lambda: len(X))\n{CACHE}f(): return K().n", "f()"),
    "enum": (*LIST, f"import enum\nclass E(enum.Enum):\n A, B = 0, 1\n @classmethod\n def _missing_(cls, _): return cls(len(X))\n{CACHE}f(): return E(7).value", "f()"),
    "property": (*LIST, "class K:\n @functools.cached_property\n def p(self): return len(X)\nC = K()", "C.p"),
    "number": ("X = 0\n", "globals()['X'] = 1", ".X", f"{CACHE}f(): return X", "f()"),
    "whole module": ("X = 0\n", "globals()['X'] = 1", "host", f"{CACHE}f(): return X", "f()"),
    "attribute": ("class K: pass\nX = K()\nX.n = 0\n", "X.n = 1", ".X.n", f"{CACHE}f(): return X.n", "f()"),
    "class attribute": ("class K: n = 0\n", "K.n = 1", ".K.n", f"{CACHE}f(): return K().n", "f()"),
    "bytearray": ("X = bytearray()\n", "X.append(1)", ".X", f"T = [X]\n{CACHE}f(): return len(T[0])", "f()"),
    "OrderedDict": ("X = OrderedDict()\n", "X[1] = 1", ".X", f"{CACHE}f(): return len(X)", "f()"),
}  # fmt: skip


@pytest.mark.parametrize("reader", READERS)
def test_no_result_that_depends_on_a_listed_object_outlasts_its_handler(define, reader):
    memo, write, listed, function, call = READERS[reader]
    body = f"if n: {write}\nreturn {call}"
    _, shop = opened(define(memo + function, body, name="host", scratch=[listed]), strict=False)
    assert [shop.look(1), shop.step(0), shop.step(1)] == ["1", "0", "1"]


def test_a_lazy_import_may_lead_a_later_call_to_a_listed_object(define):
    late = f"import functools\nlazy from memos import X\n{CACHE}f(reads): return reads and len(X)"
    body = "import late, memos\nlate.f(False)\nif n: memos.X.append(1)\nreturn late.f(True)"
    module = define("", body, files={"late": late, "memos": "X = []"}, scratch=["memos.X"])
    _, shop = opened(module, strict=False)
    assert [shop.look(1), shop.step(0), shop.step(1)] == ["1", "0", "1"]


def test_an_import_from_an_outer_package_may_lead_to_a_listed_object(define):
    files = {
        "outer/__init__": "",
        "outer/memos": "X = []",
        "outer/inner/__init__": (
            f"import functools\n{CACHE}f():\n from ..memos import X\n return len(X)"
        ),
    }
    top, body = "from outer import inner, memos", "if n: memos.X.append(1)\nreturn inner.f()"
    _, shop = opened(define(top, body, files=files, scratch=["outer.memos.X"]), strict=False)
    assert [shop.look(1), shop.step(0), shop.step(1)] == ["1", "0", "1"]


@pytest.mark.parametrize("scratch", [[".X"], [".X", ".rows"], ["host"]])
def test_a_result_stays_cached_if_only_unused_methods_read_a_listed_object(define, scratch):
    top = """
        X = []
        class Row:
            def __init__(self, n): self.n = n
            def size(self): return len(X)
        @functools.cache
        def rows(n): return [Row(n), *rows(n - 1)] if n else []
    """
    module = define(top, "X.append(n)\nreturn rows(1)[0].size()", name="host", scratch=scratch)
    _, shop = opened(module, strict=False)
    assert [shop.step(0), shop.step(0)] == ["1"] * 2
    assert module.rows.cache_info().misses == 2


def test_a_result_stays_cached_if_only_its_caller_has_written(define):
    top = "X = []\n@functools.cache\ndef rate(n): return [n]"
    module = define(top, "X.append(n)\nrate(1)\nX.append(n)", scratch=[".X"])
    _, shop = opened(module, strict=False)
    shop.step(0), shop.step(0)
    assert module.rate.cache_info().misses == 1


def test_a_result_stays_cached_when_that_of_a_stored_object_is_dropped(define):
    top = "X = []\nclass Row: pass\n@functools.cache\ndef rate(key): return 1"
    body = "X.append(n)\nshop.kept = shop.kept or Row()\nrate(shop.kept), rate(1)"
    module = define(top, body, scratch=[".X"])
    _, shop = opened(module, strict=False)
    shop.step(0), shop.step(0)
    assert module.rate.cache_info().hits == 1


@pytest.mark.parametrize("memo", MEMOS)
def test_no_handler_finds_what_its_import_has_put_into_a_listed_memo(define, memo):
    body = """
        X.clear() if n else None
        import late
        shop.kept = shop.kept or late.Plan()
        return [*X], type(shop.kept) is late.Plan
    """
    late = "import host\nhost.miss()\nclass Plan: pass"
    module = define(MEMOS[memo], body, name="host", files={"late": late}, scratch=[".X"])
    fold, shop = opened(module)
    assert [shop.step(1), shop.step(1)] == ["([], True)"] * 2
    assert shop.step(0) == repr(([0] if "{0" in MEMOS[memo] else [], True))
    fold.check_replay()


@pytest.mark.parametrize("counter", COUNTERS)
def test_an_import_that_changes_a_module_fails_each_time(define, counter):
    late = {"late": "import host\nhost.miss()"}
    _, shop = opened(define(COUNTERS[counter], "import late", name="host", files=late))
    for call in shop.look, shop.step, shop.step:
        advice = ".*imported at the top" if counter == "barrier" else ""
        with pytest.raises(ActorFailed, match=f"MISSES{advice}"):
            call(0)


@pytest.mark.parametrize("way_back", ["import late", "from late import rate"])
def test_a_circular_import_passes_at_once_and_is_watched_afterwards(define, way_back):
    files = {"late": "def rate(): pass\nimport later\nSEEN = []", "later": way_back}
    body = "import late\nif n: late.SEEN.append(n)\nreturn late.SEEN"
    _, shop = opened(define("", body, files=files))
    assert [shop.step(0), shop.step(0)] == ["[]"] * 2
    with pytest.raises(ActorFailed, match=r"late\.SEEN"):
        shop.step(1)


CYCLES = {
    "one fills its own table": {
        "one": "TABLE = {}\nimport two\nTABLE[1] = 2",
        "two": "from one import TABLE",
    },
    "one fills the table of the other": {
        "one": "TABLE = {}\nimport two",
        "two": "import one\none.TABLE[1] = 2",
    },
    "a third joins them": {
        "one": "TABLE = {}\nimport two, three\nTABLE[1] = 2",
        "two": "import one",
        "three": "import two",
    },
}


@pytest.mark.parametrize("first", [0, 1])
@pytest.mark.parametrize("cycle", CYCLES)
def test_the_modules_of_a_cycle_complete_each_other_in_any_order(define, cycle, first):
    body = "if n == 1: import two\nimport one\nif n == 2: one.TABLE.clear()\nreturn one.TABLE"
    _, shop = opened(define("", body, files=CYCLES[cycle]), strict=False)
    assert [shop.look(first), shop.step(0), shop.step(1)] == ["{1: 2}"] * 3
    with pytest.raises(ActorFailed, match="TABLE"):
        shop.step(2)
    assert not sys.modules["two"].__spec__._initializing


@pytest.mark.parametrize(
    ("last_line", "error"), [("host.SEEN.append(1)", "SEEN"), ("1 / 0", "ZeroDivisionError")]
)
def test_no_module_of_a_cycle_stays_imported_if_another_fails(define, last_line, error):
    files = {"one": f"import host, two\n{last_line}", "two": "import one"}
    body = "if n: import one\nimport two"
    _, shop = opened(define("SEEN = []", body, name="host", files=files), strict=False)
    for n in 1, 0, 0:
        with pytest.raises(ActorFailed, match=error):
            shop.step(n)


def test_no_submodule_stays_imported_if_its_package_changes_a_module(define, tmp_path, monkeypatch):
    (tmp_path / "plans").mkdir()
    (tmp_path / "plans/__init__.py").write_text("import host, plans.gold\nhost.SEEN.append(1)")
    (tmp_path / "plans/gold.py").write_text("PRICE = 1")
    monkeypatch.syspath_prepend(tmp_path)
    _, shop = opened(define("SEEN = []", "from plans.gold import PRICE", name="host"), strict=False)
    for call in shop.look, shop.step:
        with pytest.raises(ActorFailed, match="SEEN"):
            call(0)


def test_a_module_stays_imported_after_a_harmless_write(define):
    body = "SCORES[n]\nimport late\nshop.kept = shop.kept or late.Plan()\nreturn type(shop.kept) is late.Plan"
    _, shop = opened(define("SCORES = defaultdict(int)", body, files={"late": "class Plan: pass"}))
    assert [shop.step(0), shop.step(0)] == ["True"] * 2


def test_a_module_that_a_stored_name_imports_is_watched(define):
    late = {"late": "SEEN = []\nclass Plan: pass"}
    module = define("", "import late\nlate.SEEN.append(n)", files=late)
    _, shop = opened(module)
    module.app.shapes.names.find("late:Plan")  # A replica does this when it reads a snapshot.
    with pytest.raises(ActorFailed, match=r"late\.SEEN"):
        shop.step(0)


TEMPLATE = """
RUNS = []
class Row: pass
class Plan:
    def __init__(self): self.size = 1
    @functools.cached_property
    def rows(self):
        with unchecked(): RUNS.append(1)
        return [Row() for _ in range(self.size)]
    @functools.cached_property
    def count(self): return len(self.rows)
X = Plan()
"""


@pytest.mark.parametrize("copied", ["copy.copy(X)", "copy.deepcopy(X)"])
def test_a_copy_of_a_constant_lacks_the_results_of_its_properties(define, copied):
    body = f"if n: return X.count\nshop.kept = {copied}\nshop.kept.size = 2\nreturn shop.kept.count"
    fold, shop = opened(define(TEMPLATE, body))
    assert [shop.step(0), shop.look(1), shop.step(0)] == ["2", "1", "2"]
    fold.check_replay()


def test_a_loop_over_the_attributes_of_a_constant_may_read_its_properties(define):
    _, shop = opened(define(TEMPLATE, "return [(name, X.count) for name in vars(X)]"), strict=False)
    assert [shop.step(0), shop.step(0)] == ["[('size', 1)]"] * 2


def test_the_property_of_a_constant_in_a_table_passes_alike_when_cold_and_warm(define):
    top = """
        class Plan:
            @functools.cached_property
            def is_timed(self): return getattr(time, "perf_" + "counter")() > 0
        PLANS = [Plan()]
    """
    _, shop = opened(define(top, "return PLANS[0].is_timed"), strict=False)
    with pytest.warns(match="W401"):
        assert [shop.step(0), shop.step(0)] == ["True"] * 2


def test_the_property_of_a_constant_runs_once_and_its_result_is_watched(define):
    top = TEMPLATE + "@functools.lru_cache(2)\ndef row(n): return Row()"
    module = define(top, "for at in range(n): row(at)\nif n < 0: X.rows.clear()\nreturn X.count")
    _, shop = opened(module)
    assert [shop.look(0), shop.step(1_000), shop.step(0)] == ["1"] * 3
    with pytest.raises(ActorFailed, match=r"has changed \w+\.X"):
        shop.step(-1)
    assert module.RUNS == [1]


def test_a_handler_that_keeps_failing_leaks_no_result_of_a_property(define):
    top = TEMPLATE.replace("self.size = 1", "self.size = 100") + "LOG = []"
    module = define(top, "LOG.append(n)\nX.rows")
    _, shop = opened(module, strict=False)
    for _ in range(20):
        with pytest.raises(ActorFailed):
            shop.step(0)
    gc.collect(1)
    assert len(module.RUNS) == 20
    assert sys.getrefcount(module.Row) < 500  # Each instance refers to its class.
