"""A nondeterministic call made through another module fails the command, with the same message in
every process. Calls that are deterministic, or that only log, are allowed."""

import gc
import io
import math
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import attrs
import pytest

from leftfold import App, Command, Context, Folded, actor, handler, message, on_timer, query
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import CALLS_CHECKED, FLOATS_PORTABLE
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.testing import CommandFailed

HELPERS = """\
def work():
    return {body}
import copy, datetime, functools, io, logging, math, os, random, re, secrets, signal, socket, sqlite3
import subprocess, tempfile, threading, time, uuid, zoneinfo
from pathlib import Path
from time import perf_counter as now
from leftfold import unchecked
{more}
"""
helpers: dict[str, Any] = {}


@message(id=1)
class Result:
    text: str


@message(id=2)
class Work(Command[Result]):
    pass


@message(id=3)
class Peek(Command[Result]):
    pass


@message(id=4)
class Begin(Command[None]):
    then: str = ""


@message(id=5)
class Due:
    pass


class Other:
    """Holds the function of the other module."""

    work: Callable[[], object]


@actor(id=1, key=str)
class Worker:
    @handler
    def work(self, command: Work, context: Context) -> Result:
        return Result(str(Other.work()))

    @handler
    def begin(self, command: Begin, context: Context) -> None:
        if command.then == "send":
            context.send("other", Work())
        elif command.then == "timer":
            context.set_timer(Due(), after_ns=1)

    @on_timer
    def due(self, due: Due, context: Context) -> None:
        Other.work()

    @query
    def peek(self, query: Peek) -> Result:
        return Result(str(Other.work()))


app = App(actors=[Worker])


def folded(body: str, more: str = "", file: str = "helpers.py", strict: bool = False) -> Folded:
    """An app in which actor "a" exists and calls another module to evaluate `body`."""
    helpers.clear()
    helpers["__name__"] = "helpers"
    exec(compile(HELPERS.format(body=body, more=more), file, "exec"), helpers)  # noqa: S102
    Other.work = helpers["work"]
    fold = Folded(app, strict=strict)
    fold.ask("a", Begin())
    return fold


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "rates").write_text("7")
    monkeypatch.chdir(tmp_path)


REFUSED = {
    "the clock.*context.(time_ns|now)": (*("time.thread_time()", "now()", "time.asctime()"),),
    "randomness.*context.rng": (
        *("random.gauss()", "random.Random()", "os.urandom(16)"),
        *("secrets.token_hex()", "random.SystemRandom().random()"),
    ),
    "a thread.*set_timer": ("threading.Thread(target=int, daemon=True).start()",),
    "I/O.*effect": (
        *("open('new', 'w')", "Path('rates').read_text()", "Path('none').exists()", "os.listdir()"),
        *(
            "os.remove('rates')",
            "socket.socket()",
            "subprocess.run('true')",
            "sqlite3.connect('new')",
        ),
    ),
    "the environment.*setting": ("os.getenv('N')", "list(os.environ)", "os.getpid()"),
    "": ("uuid.uuid1()",),
}


@pytest.mark.parametrize(
    ("body", "reason"), [(body, reason) for reason, bodies in REFUSED.items() for body in bodies]
)
def test_the_command_fails_with_line_and_remedy(body: str, reason: str) -> None:
    for strict in (False, True):  # In C, and in Python.
        fold = folded(body, strict=strict)
        pattern = (
            rf"A110.* work uses {reason}.* at helpers.py:2, called from .*test_handler_calls.py:\d+"
        )
        with pytest.raises(CommandFailed, match=pattern):
            fold.ask("a", Work())
        fold.ask("b", Begin())
    fold.check_replay()
    assert os.listdir() == ["rates"]


def test_sends_timers_and_defaults_are_checked_and_queries_are_not() -> None:
    fold = folded("now()")
    assert float(fold.ask("a", Peek()).text) > 0
    with pytest.raises(CommandFailed, match="uses the clock"):
        fold.ask("a", Begin("send"))
    fold.ask("b", Begin("timer"))
    with pytest.raises(CommandFailed, match=r"perf_counter\(\) at helpers.py:2"):
        fold.advance(seconds=1)

    @actor(id=1, key=str)
    class Stamped:
        made: float = attrs.field(factory=lambda: Other.work())

        @handler
        def begin(self, command: Begin, context: Context) -> None: ...

    with pytest.raises(CommandFailed, match="uses the clock"):
        Folded(App(actors=[Stamped])).ask("a", Begin())


def test_the_command_fails_even_if_the_error_is_caught() -> None:
    more = "def careful():\n  try: return now()\n  except BaseException: return 0"
    with pytest.raises(CommandFailed, match="careful uses the clock"):
        folded("careful()", more).ask("a", Work())


def test_the_state_does_not_depend_on_file_names_or_comments() -> None:
    digests = set()
    for body, file in (("now()", "/srv/helpers.py"), ("(  # Why.\nnow())", "build-1/tools.py")):
        fold = folded(body, file=file)
        with pytest.raises(CommandFailed, match=file):
            fold.ask("a", Work())
        digests.add((fold.machine.digest, fold.machine.state_digest()))
    assert len(digests) == 1


READ = "Path('rates').read_text()"
ACCEPTED = [
    (f"[R for _ in 'a'], {READ}", "R = {}"),
    ("platform.system()", "import platform\nplatform._uname_cache = None"),
    ("print('hello')", ""),
    ("logging.getLogger('app').error('hello', stack_info=True)", ""),
    ("log.error('hello'), to.close()", "log = logging.Logger('')\nlog.addHandler(to := logging.FileHandler('log', delay=True))"),
    ("zoneinfo.ZoneInfo.no_cache('Asia/Tokyo').key", ""),
    ("'ä'.encode('cp858'), re.sub(r'\\N{DIGIT ONE}+', '', '1')", ""),
    ("datetime.datetime.strptime('2020 May', '%Y %b').strftime('%c')", ""),
    ("time.gmtime(5), datetime.datetime.fromtimestamp(5)", ""),
    ("copy.deepcopy(random.Random(1)).random(), uuid.uuid5(uuid.NAMESPACE_DNS, 'a')", ""),
    ("sqlite3.connect(':memory:').close()", ""),
    ("measure()", "@unchecked()\ndef measure(): now()"),
    ("bool(Noting())", "class Noting:\n  def __del__(self): now()"),
    ("rates()", f"@functools.cache\ndef rates(): return {READ}"),
    ("rates()", f"R = None\ndef rates():\n  global R\n  R = R or {READ}"),
    ("rates()", f"R = {{}}\ndef rates():\n  if not R: R[0] = {READ}"),
    ("R.all", f"class Rates:\n  @functools.cached_property\n  def all(self): return {READ}\nR = Rates()"),
]  # fmt: skip


@pytest.mark.parametrize(("body", "more"), ACCEPTED)
def test_logging_and_lazy_initialization_are_accepted(body: str, more: str) -> None:
    fold = folded(body, more)
    assert fold.ask("a", Work()) == fold.ask("a", Work())
    fold.check_replay()


def test_the_first_call_gets_the_same_verdict_as_later_calls(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("tempfile.tempdir", None)
    monkeypatch.setattr("tempfile._name_sequence", None)
    for _ in range(2):
        folded("tempfile.gettempdir()").ask("a", Work())
        with pytest.raises(CommandFailed, match="uses I/O"):
            folded("tempfile.mkdtemp(dir='.')").ask("a", Work())
        Other.work()


@pytest.mark.long
def test_a_clock_mocked_during_the_first_test_is_checked_in_the_next() -> None:
    program = f"""
import runpy, time
globals().update(runpy.run_path({__file__!r}))
real, time.perf_counter = time.perf_counter, [1.0].pop
folded("[0].pop()").ask("a", Work())
time.perf_counter = real
with pytest.raises(CommandFailed, match="uses the clock"):
    folded("now()").ask("a", Work())
"""
    subprocess.run([sys.executable, "-c", program], check=True)


def test_a_module_may_do_anything_while_it_is_imported(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("imported_late.py").write_text("import os, time\nBEGAN = time.time(), os.getenv('N')")
    monkeypatch.syspath_prepend(Path.cwd())
    folded("__import__('imported_late').__name__").ask("a", Work())
    del sys.modules["imported_late"]


def test_an_installed_library_may_only_read_files() -> None:
    file = "/lib/site-packages/helpers.py"
    assert folded(READ, file=file).ask("a", Work()) == Result("7")
    for body in ("now()", "open('new', 'w')"):
        with pytest.raises(CommandFailed, match="A110"):
            folded(body, file=file).ask("a", Work())


def test_tracers_signals_the_collector_and_the_terminal_may_read_the_clock(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class Stamping(io.StringIO):
        def write(self, text: str) -> int:
            return super().write(f"{time.time()} {text}")

    fold = folded("print(len([[] for _ in range(9000)])), signal.raise_signal(signal.SIGUSR1)")
    monkeypatch.setattr(sys, "stdout", Stamping())
    before = signal.signal(signal.SIGUSR1, lambda number, frame: time.time())
    gc.callbacks.append(lambda phase, info: time.time())
    sys.setprofile(lambda frame, event, argument: time.time())
    try:
        fold.ask("a", Work())
    finally:
        sys.setprofile(None)
        gc.callbacks.pop()
        signal.signal(signal.SIGUSR1, before)
    assert gc.isenabled()


def test_other_threads_are_not_checked() -> None:
    more = "began, done = threading.Event(), threading.Event()"
    fold = folded("began.set() or done.wait(30)", more)
    other = threading.Thread(
        target=lambda: (helpers["began"].wait(), time.time(), helpers["done"].set())
    )
    other.start()
    assert fold.ask("a", Work()) == Result("True")
    other.join()


def test_intercepted_functions_are_still_found_in_sets() -> None:
    folded("0")
    assert os.stat in os.supports_fd and os.access in os.supports_dir_fd


def test_a_build_that_predates_the_check_is_exempt_and_the_next_is_not() -> None:
    fold = folded("now() > 0")
    for rules in (CALLS_CHECKED - 1, CALLS_CHECKED):
        fold.apply(EntryKind.UPGRADE, BuildRecord("old", rules).encode())
        assert fold.ask("a", Work()) == Result("True")
    fold.apply(EntryKind.UPGRADE, BuildRecord("new", CALLS_CHECKED).encode())
    with pytest.raises(CommandFailed, match="A110"):
        fold.ask("a", Work())
    fold.apply(EntryKind.UPGRADE, b"")  # Roll back.
    assert fold.ask("a", Work()) == Result("True")
    fold.check_replay()


def test_libm_is_used_under_older_cluster_versions_and_outside_handlers() -> None:
    plain = str([math.gamma(n / 7) for n in range(1, 50)])
    fold = folded("[math.gamma(n / 7) for n in range(1, 50)]")
    assert fold.ask("a", Work()) == fold.ask("a", Peek()) != Result(plain)
    assert str(Other.work()) == plain
    fold.apply(EntryKind.UPGRADE, BuildRecord("", FLOATS_PORTABLE - 1).encode())
    assert fold.ask("a", Work()) == Result(plain)


def test_powers_keep_their_types_and_errors() -> None:
    fold = folded(
        "two**70, two**-2, 1.5**two, (-1.5)**(two+1), type((-two)**0.5), 0.0**(two-2)", "two = 2"
    )
    assert fold.ask("a", Work()) == Result(str(Other.work()))
    for body, error in (("0.0 ** -1", "ZeroDivision"), ("9.0 ** 999", "Overflow")):
        with pytest.raises(CommandFailed, match=error):
            folded(body).ask("a", Work())
