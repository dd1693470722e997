"""In a handler, `**` and the `math` functions are correctly rounded on every CPU."""

import math
import os
import subprocess
import sys
from collections.abc import Iterator
from itertools import product
from random import Random

import mpmath
import pytest
from campaign_length import rounds

from leftfold.actors import _native
from leftfold.actors.determinism.handler_calls import FLOAT_FUNCTIONS
from leftfold.actors.determinism.portable_math import call, tables

EDGES = (
    5e-324,
    1e-300,
    1 - 2**-53,
    1.0,
    1 + 2**-52,
    2.0,
    math.pi,
    27.0,
    709.5,
    745.0,
    1e22,
    1.7e308,
)
EXACT = {
    "pow": mpmath.power,
    "exp2": lambda x: 2**x,
    "log2": lambda x: mpmath.log(x, 2),
    "cbrt": lambda x: mpmath.sign(x) * mpmath.cbrt(abs(x)),
    "lgamma": lambda x: mpmath.loggamma(x).real,
    "erfc": lambda x: mpmath.erfc(max(x, -30)),
}


def cases(name: str, count: int) -> Iterator[tuple[float, ...]]:
    rng, width = Random(name), 2 if name in ("pow", "atan2") else 1
    yield from product([sign * edge for edge in EDGES for sign in (1, -1)], repeat=width)
    for _ in range(count):
        yield tuple(rng.uniform(-1, 1) * rng.choice((1e-9, 1, 5, 150)) for _ in range(width))


@pytest.mark.parametrize("count", [40, pytest.param(5_000, marks=pytest.mark.long)])
@pytest.mark.parametrize("name", FLOAT_FUNCTIONS.split())
def test_the_result_is_the_nearest_float(name: str, count: int) -> None:
    original, exact = getattr(math, name), EXACT.get(name) or getattr(mpmath, name)
    for arguments in cases(name, count):
        try:
            plain = original(*arguments)
        except (ValueError, OverflowError) as error:
            with pytest.raises(type(error)):
                call(original, arguments)
            continue
        result = call(original, arguments)
        with mpmath.workprec(200):
            difference = abs(exact(*map(mpmath.mpf, arguments)) - result) if plain else abs(result)
            assert difference / math.ulp(result) < 0.500001, arguments


PROVED = ("pow", "exp", "log", "log2", "log10", "sin", "cos", "tan", "atan", "atan2")


def hard_cases(name: str, count: int) -> Iterator[tuple[float, ...]]:
    """Arguments of all sizes, and those next to a zero, to 1, or to the edge of a table's step."""
    rng, width = Random(name), 2 if name in ("pow", "atan2") else 1

    def near(x):
        return x * (1 + rng.uniform(-1, 1) * 2.0 ** -rng.randrange(8, 56))

    draws = (
        lambda: rng.uniform(-10, 10),
        lambda: rng.uniform(0, 700),
        lambda: rng.uniform(-1, 1) * 2.0 ** rng.randrange(-70, 20),
        lambda: rng.uniform(0, 1) * 2.0 ** rng.randrange(-320, 320),
        lambda: float(rng.randrange(-70, 70)),
        lambda: near(1),
        lambda: near(math.pi / 2 * rng.randrange(1 << rng.randrange(1, 18))),
        lambda: near(math.pi / 512 * rng.randrange(-9, 1100)),
        lambda: near(math.exp(math.log(2) / 512 * rng.randrange(-9, 9))),
        lambda: near(math.log(2) / 512 * rng.randrange(-9, 9)),
        # The series' first two terms put these almost exactly between two floats.
        lambda: rng.randrange(1, 64) * 2.0 ** -rng.choice((26, 27, 52, 53, 54)) + rng.randrange(2),
    )
    for _ in range(count):
        yield tuple(rng.choice(draws)() for _ in range(width))


@pytest.mark.parametrize(
    "count",
    [300, pytest.param(rounds(1_250_000), marks=[pytest.mark.long, pytest.mark.timeout(1800)])],
)
@pytest.mark.parametrize("name", PROVED)
def test_only_the_nearest_float_is_proved_to_be_it(name: str, count: int) -> None:
    _native.set_float_tables(tables())
    original, exact = getattr(math, name), EXACT.get(name) or getattr(mpmath, name)
    compared = proved = 0
    for arguments in hard_cases(name, count):
        try:
            plain = original(*arguments)
        except ValueError, OverflowError:
            continue
        if not (plain and all(arguments)):
            continue
        candidates = math.nextafter(plain, -math.inf), plain, math.nextafter(plain, math.inf)
        accepted = [x for x in candidates if x and _native.proves_nearest(name, x, *arguments)]
        compared, proved = compared + 1, proved + bool(accepted)
        if accepted:
            with mpmath.workprec(120):
                assert accepted == [float(exact(*map(mpmath.mpf, arguments)))], arguments
            if proved % 16 == 0:
                assert accepted == [call(original, arguments)], arguments
    print(f"{name}: {compared} compared, {proved} proved")
    assert proved > compared * 0.7


def test_special_values_match_python() -> None:
    for original, *arguments in (
        *((math.sin, -0.0), (math.atan, math.inf), (math.exp, math.nan), (math.pow, math.nan, 0)),
        *((math.log, 8, 2), (math.log10, 10**400), (math.gamma, 6), (math.atan2, -0.0, -1)),
    ):
        assert repr(call(original, tuple(arguments))) == repr(original(*arguments))


SAVING = """
import math, zlib
from math import exp
from leftfold import App, Command, Context, Folded, actor, handler, message
@message(id=1)
class Grow(Command[None]): ...
@actor(id=1, key=str)
class Saving:
    digest: int = 0
    @handler
    def grow(self, command: Grow, context: Context) -> None:
        for n in range(1, 3000):
            x = n / 151
            results = 1.03**x, pow(x, 1.7), exp(x), math.sin(x), context.rng.expovariate(x)
            self.digest = zlib.crc32(repr(results).encode(), self.digest)
fold = Folded(App(actors=[Saving]), rules=15)
fold.ask("a", Grow())
print(fold.actor(Saving, "a").digest)
"""


@pytest.mark.long
@pytest.mark.parametrize("without", ["", "-AVX2_Usable,-FMA_Usable,-AVX2,-FMA,-FMA4"])
def test_a_cpu_without_fma_reaches_the_same_state(without: str) -> None:
    environment = os.environ | {"GLIBC_TUNABLES": f"glibc.cpu.hwcaps={without}"}
    assert (
        int(subprocess.check_output([sys.executable, "-c", SAVING], env=environment)) == 3175551479
    )
