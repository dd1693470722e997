"""Finds the variables in which an upcaster carries something from one call to the next.

Replicas call an upcaster in different orders, and some call it again for an actor that changes during
the preparation. A counter, or a set of the values seen so far, would give each replica other results.

This reads the code instead of watching it run, so that the verdict does not depend on the calls that
a replica has made already. A variable that is only read, or only written, is harmless.

A cache is allowed too: a variable or a dict that the code tests before filling it. Whether its values
follow from their keys is left to the trial in upgrade_checks.py.
"""

import dis
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from io import IOBase
from itertools import pairwise
from random import Random
from types import FunctionType
from typing import NamedTuple

from .migration_code import (
    EXCHANGING_METHODS,
    ITEM_STORES,
    LOADS,
    WRITING_METHODS,
    instructions_in,
    with_helpers,
)

CONTAINERS = (list, dict, set, deque)
VARIABLE_STORES = ("STORE_GLOBAL", "STORE_DEREF")
TESTS = ("POP_JUMP", "JUMP_IF", "TO_BOOL", "UNARY_NOT")
"""How the instructions begin that test a value for truth or for None, on any version of Python."""


class _Use(NamedTuple):
    """One mention of a variable that outlives the call."""

    name: str
    reads: bool
    writes: bool
    tests: bool = False
    """Whether it could be asking if a cache has been filled."""
    counts: bool = False
    """Whether it is like `total += 1` or `len(seen)`, for which a cache has no need."""


def state_of(upcaster: object) -> list[str]:
    """The names of the variables that an upcaster and its helpers write and read, except caches."""
    functions = with_helpers([upcaster])
    instructions = (each for function in functions for each in instructions_in(function.__code__))
    assigned = {each.argval for each in instructions if each.opname in VARIABLE_STORES}
    uses = [use for function in functions for use in _uses(function, assigned)]
    written = {use.name for use in uses if use.writes}
    read = {use.name for use in uses if use.reads}
    tested = {use.name for use in uses if use.tests}
    caches = tested - {use.name for use in uses if use.counts}
    return sorted((written & read) - caches)


def _closure_of(function: FunctionType) -> dict[str, object]:
    values: dict[str, object] = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # The cell is still empty.
            values[name] = cell.cell_contents
    return values


def _uses(function: FunctionType, assigned: set[str]) -> Iterator[_Use]:
    code = function.__code__
    module: dict[str, object] = function.__globals__
    closure = _closure_of(function)
    instructions = [each for each in instructions_in(code) if each.opname != "COPY"]
    # In `seen[key] = 1` and `count += 1`, the store starts where the variable's name does.
    stores = {
        _start(each): each.opname
        for each in instructions
        if each.opname in (*VARIABLE_STORES, *ITEM_STORES)
    }
    increments = {_start(each) for each in instructions if each.argrepr in ("+=", "-=")}
    measured = {_start(each) for called, each in pairwise(instructions) if called.argval == "len"}
    for instruction, following in pairwise(instructions):
        name = instruction.argval
        if instruction.opname.endswith("_GLOBAL"):
            kind = type(module.get(name))
        elif instruction.opname.endswith("DEREF") and name in closure:
            kind = type(closure[name])
        else:
            continue
        if name in assigned:
            kind = object  # What it holds now depends on the calls that this replica has made.
        method = following.argval if following.opname in LOADS else ""
        start = _start(instruction)
        use = _use(name, kind, stores.get(start, ""), method)
        is_tested = following.opname.startswith(TESTS)
        if issubclass(kind, dict):
            looks_up = following.opname == "CONTAINS_OP" or method == "get"
            tests = is_tested or looks_up or "KeyError" in code.co_names
        else:
            tests = is_tested and name in assigned
        yield use._replace(tests=tests, counts=start in increments or start in measured)


def _use(name: str, kind: type, store: str, method: str) -> _Use:
    is_container = issubclass(kind, CONTAINERS)
    changes_items = is_container and (store in ITEM_STORES or method in WRITING_METHODS)
    if changes_items or store in VARIABLE_STORES:
        return _Use(name, reads=False, writes=True)
    advances = issubclass(kind, Iterator | Random) and not issubclass(kind, IOBase)
    exchanges = is_container and method in EXCHANGING_METHODS
    return _Use(name, reads=True, writes=advances or exchanges)


def _start(instruction: dis.Instruction) -> tuple[int | None, int | None]:
    assert instruction.positions is not None
    return instruction.positions.lineno, instruction.positions.col_offset
