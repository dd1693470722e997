"""Finds the variables in which an upcaster carries something from one call to the next.

Replicas call an upcaster in different orders, and some call it again for an actor that changes during
the preparation. A counter, or a set of the values seen so far, would give each replica other results.

This reads the code instead of watching it run, so that the verdict does not depend on the calls that
a replica has made already. A variable that is only read, or only written, is harmless.
"""

import dis
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from io import IOBase
from itertools import pairwise
from random import Random
from types import CodeType, FunctionType
from typing import NamedTuple

from .migration_code import EXCHANGING_METHODS, ITEM_STORES, LOADS, WRITING_METHODS, with_helpers

CONTAINERS = (list, dict, set, deque)
VARIABLE_STORES = ("STORE_GLOBAL", "STORE_DEREF")


class _Use(NamedTuple):
    """One mention of a variable that outlives the call."""

    name: str
    reads: bool
    writes: bool


def state_of(upcaster: object) -> list[str]:
    """The names of the variables that an upcaster and its helpers both write and read."""
    uses: list[_Use] = []
    for function in with_helpers([upcaster]):
        uses += _uses(function.__code__, function.__globals__, _closure_of(function))
    written = {use.name for use in uses if use.writes}
    return sorted(written.intersection(use.name for use in uses if use.reads))


def _closure_of(function: FunctionType) -> dict[str, object]:
    values: dict[str, object] = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # The cell is still empty.
            values[name] = cell.cell_contents
    return values


def _uses(code: CodeType, module: dict[str, object], closure: dict[str, object]) -> Iterator[_Use]:
    instructions = [each for each in dis.get_instructions(code) if each.opname != "EXTENDED_ARG"]
    # In `seen[key] = 1` and `count += 1`, the store starts where the variable's name does.
    stores = {
        _start(each): each.opname
        for each in instructions
        if each.opname in (*VARIABLE_STORES, *ITEM_STORES)
    }
    for instruction, following in pairwise(instructions):
        name = instruction.argval
        if instruction.opname.endswith("_GLOBAL"):
            kind = type(module.get(name))
        elif instruction.opname.endswith("DEREF") and name in closure:
            kind = type(closure[name])
        else:
            continue
        method = following.argval if following.opname in LOADS else ""
        yield _use(name, kind, stores.get(_start(instruction), ""), method)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _uses(constant, module, closure)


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
