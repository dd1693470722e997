"""Runs one target under libFuzzer, through atheris: `python -m fuzzers.engine NAME FOLDER SECONDS`.

The search continues after an exception, and saves one input for each place that has raised one.
A crash, a hang or a huge allocation ends it, and libFuzzer saves that input.
"""

import os
import random
import signal
import sys
import time
import traceback
import warnings
from collections.abc import Callable
from contextlib import ExitStack, suppress
from hashlib import sha1
from importlib import import_module
from importlib.machinery import SourceFileLoader
from pathlib import Path

import atheris
import msgspec

from fuzzers import TARGETS, Target

INPUTS_PER_CHECKER = 500
"""A gateway or a machine takes too long to make for each input, and would grow if it were kept."""
OPTIONS = [
    "-timeout=30",
    "-malloc_limit_mb=256",
    "-print_final_stats=1",
    "-keep_seed=1",
    "-detect_leaks=0",
]
ODD_VALUES = [
    *(None, True, 0, 1, -1, 255, 65535, 65536, 2**31, 2**32, 2**63 - 1, -(2**63), 2**64 - 1),
    *(0.5, float("nan"), "", "a" * 300, "\0", "é", "1E+999999999", "-0", "NaN"),
    *(b"", b"\xff" * 9, [], {}, [[]]),
]


def instrument(modules: tuple[str, ...]) -> None:
    """Count the coverage of these modules. atheris's own hook can only choose whole packages."""
    get_code = SourceFileLoader.get_code
    prefixes = tuple(f"leftfold.{module}" for module in modules)

    def get_counting_code(loader, name):
        code = get_code(loader, name)
        return atheris.patch_code(code, True) if name.startswith(prefixes) else code

    SourceFileLoader.get_code = get_counting_code


def changed(value, rng: random.Random):
    """The value, with one part of it replaced, removed or repeated."""
    if type(value) is int and rng.random() < 0.4:
        return value + rng.choice((-1, 1))
    if not isinstance(value, list | dict) or not value or rng.random() < 0.1:
        return rng.choice(ODD_VALUES)
    at = rng.choice(list(value) if isinstance(value, dict) else range(len(value)))
    if rng.random() < 0.1:
        del value[at]
    elif rng.random() < 0.1 and isinstance(value, list):
        value.append(value[at])
    else:
        value[at] = changed(value[at], rng)
    return value


def variants(data: bytes, msgpack_at: int | None) -> list[bytes]:
    """The input, and if it has valid msgpack, a change of it that keeps that valid.

    libFuzzer's own changes rarely do, and it finds no custom mutator when it is preloaded.
    """
    if msgpack_at is not None:
        with suppress(msgspec.MsgspecError, ValueError, TypeError, OverflowError, RecursionError):
            # Only a raw value is checked without allocating what its lengths claim.
            packed = msgspec.msgpack.decode(data[msgpack_at:], type=msgspec.Raw)
            value = changed(msgspec.msgpack.decode(packed), random.Random(data))
            return [data, data[:msgpack_at] + msgspec.msgpack.encode(value)]
    return [data]


class Search:
    """Checks the inputs that libFuzzer draws, until it has used its CPU time."""

    def __init__(self, target: Target, checker: Callable, findings: Path, seconds: float) -> None:
        self._target = target
        self._checker = checker
        self._findings = findings
        self._end_s = time.process_time() + seconds
        self._stack = ExitStack()
        self._inputs_left = 0
        self._places = set()

    def try_input(self, data: bytes) -> None:
        if time.process_time() > self._end_s:
            os.kill(os.getpid(), signal.SIGUSR1)  # libFuzzer prints its totals, and exits.
        for variant in variants(data, self._target.msgpack_at):
            self._try(variant)

    def _try(self, data: bytes) -> None:
        if not self._inputs_left:
            self._stack.close()
            self._check = self._stack.enter_context(self._checker())
            self._inputs_left = INPUTS_PER_CHECKER
        self._inputs_left -= 1
        try:
            self._check(data)
        except Exception as error:  # noqa: BLE001 - any exception is a finding
            self._inputs_left = 0
            self._save(data, error)

    def _save(self, data: bytes, error: Exception) -> None:
        *_, (frame, line) = traceback.walk_tb(error.__traceback__)
        place = (type(error), frame.f_code, line)
        if place not in self._places:
            self._places.add(place)
            path = self._findings / f"raised-{sha1(data).hexdigest()}"
            path.write_bytes(data)
            print(f"{path}:", file=sys.stderr)
            traceback.print_exception(error)


def main(name: str, folder: Path, seconds: float) -> None:
    warnings.simplefilter("ignore")
    target = TARGETS[name]
    instrument(target.modules)
    module = import_module(f"fuzzers.{name}")
    for seed in module.seeds():
        (folder / "corpus" / sha1(seed).hexdigest()).write_bytes(seed)
    arguments = [name, f"{folder}/corpus", f"-artifact_prefix={folder}/findings/", *OPTIONS]
    search = Search(target, module.checker, folder / "findings", seconds)
    atheris.Setup(arguments, search.try_input)
    atheris.Fuzz()


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]), float(sys.argv[3]))
