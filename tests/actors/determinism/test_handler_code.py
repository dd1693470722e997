"""A handler that uses the clock, randomness or I/O is refused when its class is defined, with the
line and a remedy. Code that merely resembles such a handler is accepted."""

import sys
from types import ModuleType

import pytest

from leftfold.actors import DefinitionError
from leftfold.actors.determinism.handler_code import check_method
from leftfold.actors.protocol.rules import code_of_a_log

MODULE = """
import datetime, os, random, secrets, time, uuid
import datetime as dt, random as aliased
from datetime import date
from random import Random, gauss
from time import perf_counter_ns
import attrs
from leftfold.actors import *

@message(id=1)
class Add(Command[None]):
    n: int
@message(id=2)
class Look(Command[None]): ...
@message(id=3)
class Due: ...
{before}
@actor(id=1, key=str)
class A:
    n: int = 0
    last: object = None if False else 0
    @handler
    def add(self, command: Add, context: Context) -> None:
        {body}
    {methods}
{after}
app = App(actors=[A])
""".replace("    last: object = None if False else 0\n", "")


def make(body: str = "...", before: str = "", methods: str = "", after: str = "") -> ModuleType:
    module = ModuleType("an_application")
    sys.modules[module.__name__] = module
    source = MODULE.format(body=body, before=before, methods=methods, after=after)
    try:
        exec(compile(source, "an_application.py", "exec"), vars(module))  # noqa: S102
    finally:
        del sys.modules[module.__name__]
    return module


@pytest.mark.parametrize(
    ("body", "pattern"),
    [
        ("self.n = random.gauss()", r"\(an_application.py:\d+\) uses random.gauss, .*rng.gauss"),
        ("self.n = aliased.gauss()", "uses random.gauss, .*context.rng"),
        ("self.n = gauss()", "uses random.gauss, .*context.rng"),
        ("import random as r; r.seed(6)", r"uses random.seed, .*random.Random\(seed\)"),
        ("from random import seed; seed(6)", "uses random.seed"),
        ("self.n = [random.gauss() for _ in range(3)]", "uses random.gauss"),
        ("self.n = max((1, 2), key=lambda n: random.gauss())", "uses random.gauss"),
        ("self.n = secrets.token_hex()", "uses secrets.token_hex"),
        ("self.n = int(time.perf_counter())", "uses time.perf_counter, .*context.time_ns"),
        ("self.n = perf_counter_ns()", "uses time.perf_counter_ns, .*context.time_ns"),
        ("self.n = uuid.uuid1().int", r"uses uuid.uuid1, .*context.uuid\(\)"),
        ("self.n = os.urandom(1)[0]", "uses os.urandom"),
        ("self.n = int(os.environ['N'])", "uses os.environ"),
        ("self.n = int(os.environ.get('N', 1))", "uses os.environ"),
        ("self.n = len(open('file').read())", "uses open, .*start an effect"),
        ("import subprocess; subprocess.run(['true'])", "uses subprocess.run"),
        ("from httpx import get; get('address')", "uses httpx.get"),
    ],
)
def test_a_nondeterministic_handler_is_refused_with_line_and_remedy(
    body: str, pattern: str
) -> None:
    with pytest.raises(
        DefinitionError, match=f"A.add {pattern}" if pattern[0] == "\\" else pattern
    ):
        make(body)


@pytest.mark.parametrize(
    ("body", "pattern"),
    [
        ("self.n = id(command)", "uses id, .*compare objects with `is`"),
        ("self.n = sum(id(command) for _ in range(3))", "uses id"),
    ],
)
def test_a_handler_that_calls_id_is_refused(body: str, pattern: str) -> None:
    with pytest.raises(DefinitionError, match=pattern):
        make(body)


def test_functions_and_methods_called_by_a_handler_are_checked() -> None:
    roll = "def roll(): return random.gauss()"
    with pytest.raises(DefinitionError, match=r"A.add .* uses random.gauss"):
        make("self.n = roll()", before=roll)
    with pytest.raises(DefinitionError, match=r"A.add .* uses random.gauss"):
        make("self.n = roll()", after=roll)
    with pytest.raises(DefinitionError, match=r"A.add .* uses time.perf_counter"):
        make("self.n = self.now()", methods="def now(self): return time.perf_counter()")
    with pytest.raises(DefinitionError, match=r"A.add .* uses time.perf_counter"):
        make(
            "self.n = max(1, 2, key=lambda n: self.now())",
            methods="def now(self): time.perf_counter()",
        )
    with pytest.raises(DefinitionError, match=r"A.due .* uses time.perf_counter"):
        make(
            methods="@on_timer\n    def due(self, due: Due, context: Context): time.perf_counter()"
        )


def test_what_a_closure_has_captured_is_checked() -> None:
    before = "def bind(clock): return lambda: sum(clock() for _ in range(3))\nnow = bind(time.perf_counter)"
    with pytest.raises(DefinitionError, match=r"A.add .* uses time.perf_counter"):
        make("self.n = now()", before)


def test_a_nondeterministic_factory_is_refused() -> None:
    with pytest.raises(DefinitionError, match=r"A.at_ns uses time.perf_counter_ns"):
        make(methods="at_ns: int = attrs.field(factory=time.perf_counter_ns)")
    with pytest.raises(DefinitionError, match=r"A.at_ns .*uses random.gauss"):
        make(methods="at_ns: float = attrs.field(factory=lambda: random.gauss())")
    with pytest.raises(DefinitionError, match=r"Part.id uses uuid.uuid1"):
        make(before="@state\nclass Part:\n    id: uuid.UUID = attrs.field(factory=uuid.uuid1)\n")


@pytest.mark.parametrize(
    "body",
    [
        "self.n = Random(command.n).randrange(6)",
        "self.n = random.Random(command.n).randrange(6)",
        "self.n = context.rng.randrange(6) + context.time_ns",
        "self.n = time.gmtime(context.time_ns // 10**9).tm_year",
        "self.n = datetime.date.fromordinal(command.n).year",
        "time = command.n; self.n = time.real",
        "id = command.n; self.n = sum(n == id for n in range(3))",
        "input = randrange = command.n; self.n = max(1, 2, key=lambda n: n * input * randrange)",
        "self.n = uuid.UUID(int=command.n).int",
        "self.n = len(os.path.join('a', 'b'))",
    ],
)
def test_a_deterministic_handler_is_accepted(body: str) -> None:
    make(body)


def test_a_field_access_is_not_mistaken_for_a_call_of_the_same_name() -> None:
    clock = "def n(): return time.time()"
    make("self.n = command.n", before=clock)
    make("self.n = command.look", methods="@query\n    def look(self, query: Look): time.time()")


def test_constants_and_a_local_named_id_are_accepted() -> None:
    make(
        "id = command.n; self.n = id + LIMIT + TABLE[0] + len(NAMES)",
        "LIMIT, TABLE, NAMES = 1, [1], {1}",
    )


def test_queries_may_read_the_clock() -> None:
    make(methods="@query\n    def look(self, query: Look) -> None: time.time()")


def test_code_loaded_from_a_log_is_accepted() -> None:
    with code_of_a_log():
        make("self.n = random.gauss()")
    with pytest.raises(DefinitionError):
        make("self.n = random.gauss()")


def test_a_method_may_contain_an_empty_tuple() -> None:
    def helper(items: tuple[int, ...]) -> None: ...

    def method() -> None:
        helper(())

    check_method(object, method, "method")
