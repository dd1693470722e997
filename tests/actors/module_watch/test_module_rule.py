"""Every handler finds the app's modules as their import left them."""

import gc
import sys
import threading
import weakref
from functools import partial

import pytest
from samples import watched_apps
from samples.watched_apps import opened

from leftfold import ActorFailed, Folded, Forbidden
from leftfold.actors.protocol.rules import code_of_a_log
from leftfold.runtime.builds.passed_builds import free_build
from leftfold.testing import AppWarning, UpgradeRefused

MEMO = """
KNOWN = {}
def square(n):
    if n not in KNOWN:
        KNOWN[n] = n * n  # here
    return KNOWN[n]
"""
COUNTER = """
def counter():
    last = 0
    def take():
        nonlocal last
        last += 1
        return last
    return take
X = counter()
"""
CHANGES = {
    "a global": ("X = 0", "global X\nX += 1\nreturn X"),
    "a new global": ("", "global X\nX = 1\nreturn X"),
    "a deleted global": ("X = Y = 0", "global X\ndel X\nreturn 0"),
    "a list": ("X = [1, 2]", "X.append(n)\nreturn X"),
    "a heap": ("import heapq\nX = [1, 2]", "heapq.heappush(X, 0)\nreturn X"),
    "a bound append": ("X = []\nnote = X.append", "note(n)\nreturn X"),
    "a subclass of list": ("class Log(list): pass\nX = Log([0])", "X[0] += 1\nreturn X"),
    "a set": ("X = {1, 9}", "X.add(17)\nreturn X"),
    "a deque": ("X = deque('abc')", "X.rotate()\nreturn X"),
    "a dict's order": ("X = dict(a=1, b=2)", "X['a'] = X.pop('a')\nreturn X"),
    "a cleared dict": ("X = dict(a=1, b=2)", "before = [*X]\nX.clear()\nreturn before"),
    "a dict filled at once": ("X = {}", "before = len(X)\nX.update({1: 2})\nreturn before"),
    "an OrderedDict": ("X = OrderedDict(a=1, b=2)", "X.move_to_end(next(iter(X)))\nreturn X"),
    "a value of an OrderedDict": ("X = OrderedDict(a=1)", "X['a'] += 1\nreturn X"),
    "a bytearray": ("X = bytearray(2)", "X[0] += 1\nreturn X"),
    "a count": ("X = itertools.count()", "return next(X)"),
    "a closure": (COUNTER, "return X()"),
    "a default": ("def X(seen=[]):\n    seen.append(1)\n    return seen", "return X()"),
    "a function's code": ("def X(): return 1", "n = X()\nX.__code__ = (lambda: 2).__code__\nreturn n"),
    "an attribute": ("class Box: n = 0\nX = {'a': (Box(),)}", "X['a'][0].n += 1\nreturn X['a'][0].n"),
    "a slot": ("@dataclass(slots=True)\nclass Box: n: int\nX = Box(0)", "X.n += 1\nreturn X"),
    "a cached result": ("@functools.cache\ndef X(): return [1]", "X().append(n)\nreturn X()"),
    "a bounded cache's result": ("@functools.lru_cache(2)\ndef X(): return {}", "X()[len(X())] = 1\nreturn X()"),
    "a thread's local": ("import threading\nX = threading.local()", "X.n = getattr(X, 'n', 0) + 1\nreturn X.n"),
}  # fmt: skip


@pytest.fixture
def define(tmp_path):
    return partial(watched_apps.define, tmp_path)


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_fails_each_handler_until_it_is_listed_and_is_then_undone(define, change):
    _, shop = opened(define(*CHANGES[change]))
    for call in shop.step, shop.look, shop.step:
        with pytest.raises(
            ActorFailed, match=r'ModuleChanged: .*scratch=\["watched_\d+\.(X|note)"'
        ):
            call(1)

    fold, shop = opened(define(*CHANGES[change], scratch=[".X"]))
    assert len({shop.step(1), shop.look(1), shop.step(1)}) == 1
    fold.check_replay()


def test_the_error_names_each_change_with_its_line(define):
    module = define(f"{MEMO}class Order: last = 0", "Order.last += 1\nreturn square(n)")
    with open(module.__file__) as source:
        line = next(at for at, text in enumerate(source, 1) if "# here" in text)
    name = module.__name__
    expected = rf"A110 .* {name}.Order.last \(at .*\), {name}.KNOWN \(at {name}.py:{line}\)"
    with pytest.raises(ActorFailed, match=expected):
        opened(module)[1].step(2)
    assert (module.KNOWN, module.Order.last) == ({}, 0)


@pytest.mark.parametrize(
    ("top", "body", "reply"),
    [
        ("X = []", "X.append(n)\nreturn X.pop()", "1"),
        ("X = {1: 2}", "X[3] = n\nreturn X.pop(3)", "1"),
        ("import re\nX = re.compile('a').match", "return X('a')[0]", "'a'"),
        ("import ctypes\nX = ctypes.PyDLL(None)", "return X.abs(-n)", "1"),
        ("X = [1, 2]", "X.sort()\nreturn X", "[1, 2]"),
        ("X = defaultdict(list)", "return X[n], len(X)", "([], 1)"),
        ("@functools.cache\ndef rows(n): return [[n]]", "return rows(n)", "[[1]]"),
        ("class T:\n @functools.cached_property\n def rows(self): return [1]\nX = T()", "return X.rows", "[1]"),
        ("class Right(Flag):\n A = 1\n B = 2", "return (Right.A | Right.B) is Right(3)", "True"),
        ("lazy from colorsys import ONE_THIRD", "return ONE_THIRD < 1", "True"),
        ("X = {2}, deque([1], 3)", "return X, copy.deepcopy(X) == X", "(({2}, deque([1], maxlen=3)), True)"),
    ],
)  # fmt: skip
def test_what_leaves_no_change_needs_no_listing(define, top, body, reply):
    fold, shop = opened(define(top, body))
    assert [shop.look(1), shop.step(1), shop.step(1)] == [reply] * 3
    fold.check_replay()


def test_a_tuple_with_slots_in_a_module_leaves_its_class_intact(define):
    top = "from urllib.parse import urlsplit\nX = urlsplit('https://a.example/b')"
    _, shop = opened(define(top, "return X.scheme, urlsplit(f'ftp://c.example/{n}').scheme"))

    assert shop.step(1) == "('https', 'ftp')"


def test_an_undo_keeps_the_order_of_a_set(define):
    module = define(
        "X = {*range(40)}\nX -= {*range(40)} - {1, 8}", "X.update(range(100))\nX.clear()"
    )
    order = [*module.X]
    with pytest.raises(ActorFailed):
        opened(module)[1].look(0)
    assert [*module.X] == order != [*{*order}]


def test_a_memo_whose_key_has_changed_its_hash_is_still_restored(define):
    top = "@dataclass(unsafe_hash=True)\nclass Key: n: int\nX = {0: 0}"
    module = define(top, "key = Key(1)\nX[key] = 1\nkey.n = 2", scratch=[".X"])
    opened(module)[1].step(0)
    assert module.X == {0: 0}


def test_an_attribute_of_an_object_can_be_listed_alone(define):
    top = "class Rates:\n    def __init__(self): self.memo, self.all = {}, []\nX = Rates()"
    _, shop = opened(define(top, "X.memo[n] = 1\nif n: X.all.append(n)", scratch=[".X.memo"]))
    shop.step(0)
    with pytest.raises(ActorFailed):
        shop.step(1)


def test_a_listed_memo_of_the_clock_gets_the_time_of_the_log(define):
    module = define(MEMO.replace("n * n", "time.time()"), "return square(n)", scratch=[".KNOWN"])
    fold, shop = opened(module)
    shop.look(1)
    fold.advance(seconds=5)
    assert float(shop.step(1)) == pytest.approx(fold.time_ns / 1e9, abs=0.001)


def test_a_stored_cache_gets_the_time_of_the_log(define):
    body = (
        "shop.kept = shop.kept or cachetools.TTLCache(9, 2)\nshop.kept[n] = 1\nreturn [*shop.kept]"
    )
    fold, shop = opened(define("import cachetools", body, packages=["cachetools"]))
    assert [shop.step(1), shop.step(2)] == ["[1]", "[1, 2]"]
    fold.advance(seconds=3)
    assert shop.step(3) == "[3]"
    fold.check_replay()


def test_an_array_is_read_only_in_handlers_unless_it_is_listed(define):
    code = "import numpy\nX = numpy.zeros(2)", "X[0] += 1\nreturn float(X[0])"
    module = define(*code)
    with pytest.raises(ActorFailed, match=r"read-only.*scratch="):
        opened(module)[1].step(0)
    assert module.X.flags.writeable
    _, shop = opened(define(*code, scratch=[".X"]))
    assert [shop.step(0), shop.step(0)] == ["1.0", "1.0"]


def test_what_an_unchecked_block_or_a_logging_handler_writes_stays(define):
    top = """
        import logging
        CALLS, IDS, LINES = {"n": 0}, itertools.count(), []
        class Keeper(logging.Handler):
            def emit(self, record): LINES.append(record.msg)
        LOG = logging.Logger("shop")
        LOG.addHandler(Keeper())
    """
    module = define(top, "with unchecked():\n    CALLS['n'] = next(IDS) + 1\nLOG.warning('sold')")
    _, shop = opened(module)
    shop.step(1), shop.look(1)
    assert (module.CALLS, module.LINES) == ({"n": 2}, ["sold"] * 2)


def test_a_test_or_another_thread_may_write(define):
    module = define("SEEN, PAUSE = [], None", "PAUSE()\nreturn SEEN")
    _, shop = opened(module, strict=False)
    go, done = threading.Event(), threading.Event()
    module.PAUSE = lambda: (go.set(), done.wait(30))
    module.SEEN.append(0)
    thread = threading.Thread(target=lambda: (go.wait(30), module.SEEN.append(1), done.set()))
    thread.start()
    assert shop.step(1) == "[0, 1]"
    thread.join()
    assert module.SEEN == [0, 1]


@pytest.mark.parametrize("strict", [False, True])
def test_a_guard_that_counts_admits_nobody(define, strict):
    top = "TRIES = []\ndef admins(shop):\n    TRIES.append(1)\n    return ['ann']"
    module = define(top, members="@command(allow=admins)\ndef close(self) -> None: ...")
    fold, _ = opened(module, strict=strict)
    with pytest.warns(AppWarning, match="TRIES"), pytest.raises(Forbidden):
        fold.at(module.Shop, "main", caller="ann").close()


@pytest.mark.parametrize("kind", ["command", "query"])
def test_the_hook_of_an_argument_is_under_the_rule(define, kind):
    top = f"{MEMO}@dataclass\nclass Size:\n    n: int\n    def __post_init__(self): square(self.n)"
    module = define(top, members=f"@{kind}\ndef take(self, size: Size) -> None: ...")
    size = module.Size(2)
    module.KNOWN.clear()
    with pytest.raises(ActorFailed, match="KNOWN"):
        opened(module)[1].take(size)
    assert module.KNOWN == {}


@pytest.mark.filterwarnings("ignore:In a new Shop")
def test_an_upcaster_is_under_the_rule(define):
    members = """
        @upcast(from_version=0)
        @staticmethod
        def number(old):
            Ids.last += 1
            return {"kept": Ids.last}
    """
    new = partial(define, "class Ids: last = 0", members=members, name="upcasting", version=1)
    old = define("", name="upcasting")
    fold, _ = opened(old)
    fold.at(old.Shop, "other").open()
    with pytest.raises(UpgradeRefused, match=r"upcasting\.Ids\.last"):
        fold.upgrade(new().app)

    listed = new(scratch=[".Ids"])
    fold.upgrade(listed.app)
    assert [fold.actor(listed.Shop, key).kept for key in ("main", "other")] == [1, 1]


@pytest.mark.parametrize(
    ("body", "late"),
    [("late.SEEN.append(n)", "SEEN = []"), ("pass", "import host\nhost.PLUGINS.append(1)")],
)
def test_a_module_that_a_handler_imports_is_under_the_rule_each_time(define, body, late):
    module = define("PLUGINS = []", f"import late\n{body}", name="host", files={"late": late})
    _, shop = opened(module)
    for call in shop.look, shop.step:
        with pytest.raises(ActorFailed, match="ModuleChanged"):
            call(1)


def test_a_listed_package_is_watched_unless_it_is_named_as_a_whole(define):
    library = {
        "lazily": "COMPILED = []\ndef run():\n    COMPILED.append(1)\n    return len(COMPILED)"
    }
    app = partial(
        define, "import lazily", "return lazily.run()", files=library, packages=["lazily"]
    )
    with pytest.raises(ActorFailed, match=r'a library, write App\(scratch=\["lazily"\]\)'):
        opened(app())[1].step(0)
    _, shop = opened(app(scratch=["lazily"]))
    assert [shop.step(0), shop.step(0)] == ["1", "2"]


def test_a_process_without_a_machine_keeps_plain_containers(define):
    assert type(define("X = [1]").X) is list


def test_the_results_that_a_cache_has_dropped_are_freed(define):
    top = "class Row: pass\n@functools.lru_cache(2)\ndef row(n): return Row()"
    module = define(top, "for at in range(n): row(at)")
    _, shop = opened(module)
    first = weakref.ref(module.row(-1))
    shop.step(1_000), shop.step(0)
    assert first() is None


def test_the_watch_keeps_no_build_alive(define):
    module = define("class Row: pass\nX = [Row()]")
    opened(module)
    row = weakref.ref(module.X[0])
    classes = [*module.app.messages.values()]
    opened(define(""))
    del sys.modules[module.__name__], module
    free_build(classes)
    del classes
    gc.collect()
    assert row() is None


def test_an_older_build_keeps_its_memos_until_the_app_says_scratch(define):
    build = partial(define, MEMO, "return square(n)", name="released")
    with code_of_a_log(17):
        old = build()
    fold = Folded(old.app)
    for _ in range(2):  # The rollback closes the gate again.
        assert fold.at(old.Shop, "main").step(2) == "4"
        assert old.KNOWN == {2: 4}
        with pytest.raises(UpgradeRefused, match=r"App\(scratch=\[\]\)"):
            fold.upgrade(build().app)
        new = build(scratch=[".KNOWN"])
        fold.upgrade(new.app)
        assert (fold.at(new.Shop, "main").step(3), new.KNOWN) == ("9", {})
        fold.roll_back()
