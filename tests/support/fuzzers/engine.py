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
from contextlib import ExitStack
from hashlib import sha1
from importlib import import_module
from importlib.machinery import SourceFileLoader
from pathlib import Path

import atheris

from fuzzers import INPUTS_PER_CHECKER, TARGETS, Target
from fuzzers.mutations import with_changed_value

OPTIONS = [
    "-timeout=30",
    "-malloc_limit_mb=256",
    "-print_final_stats=1",
    "-keep_seed=1",
    "-detect_leaks=0",
]


def instrument(modules: tuple[str, ...]) -> None:
    """Count the coverage of these modules. atheris's own hook can only choose whole packages."""
    get_code = SourceFileLoader.get_code
    prefixes = tuple(f"leftfold.{module}" for module in modules)

    def get_counting_code(loader, name):
        code = get_code(loader, name)
        return atheris.patch_code(code, True) if name.startswith(prefixes) else code

    SourceFileLoader.get_code = get_counting_code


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
        self._try(data)
        # libFuzzer's changes rarely keep msgpack valid, and it finds no custom mutator if preloaded.
        if variant := with_changed_value(data, self._target.msgpack_at, random.Random(data)):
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
