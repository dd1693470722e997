"""Finds the variables in which an upcaster carries something from one call to the next.

An upcaster converts an object's fields for a new version of its class. Replicas call it for their
actors in different orders, and call it again for an actor that changes while a release is being
prepared. A counter, or a set of the values seen so far, would give each replica other results.

This reads the bytecode instead of watching it run, so that the verdict does not depend on the calls
that a replica has made already. A variable that is only read, or only written, is harmless.

A cache is allowed too: a variable or a dict that the code tests before filling it. Whether its values
follow from their keys is left to the trial in upcaster_caches.py.

`_uses` classifies each mention of a global or a closure's variable as reading, writing, testing or
counting. `_state_and_caches` then combines the mentions by name: a variable that is both written
and read is *state*, and state that is tested and never counted passes for a cache.
"""

import dis
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from inspect import getattr_static
from io import IOBase
from itertools import pairwise
from random import Random
from types import FunctionType
from typing import Any, NamedTuple, cast

from attrs import frozen

from ...app_modules.opaque_objects import inspectable, is_opaque
from .code_reading import (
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
"""The prefixes of the instructions that test a value for truth or for None, on any version of
Python."""


class _Use(NamedTuple):
    """One mention of a variable that outlives the call."""

    name: str
    reads: bool
    writes: bool
    tests: bool = False
    """Whether it could be asking if a cache has been filled."""
    counts: bool = False
    """Whether it is like `total += 1` or `len(seen)`, for which a cache has no need."""


@frozen
class Variable:
    """A variable of a module or a closure that the code assigns."""

    get: Callable[[], object]
    set: Callable[[object], None]


Cache = Variable | dict[Any, Any]


def state_of(upcaster: object) -> list[str]:
    """Name the variables that an upcaster and its helpers both write and read, except caches."""
    state, caches = _state_and_caches(with_helpers([upcaster]))
    return sorted(state - caches)


def caches_of(upcasters: list[Any]) -> list[tuple[str, Cache]]:
    """List what these upcasters and their helpers use like a cache, as (name, cache) pairs. A cache
    may be listed twice.

    A name that the code rebinds is listed as a `Variable`, and any other as the dict that it holds.
    Dicts in attributes of globals and in default arguments are listed too.
    """
    functions = with_helpers(upcasters)
    _, cache_names = _state_and_caches(functions)
    assigned = _assigned_by(functions)
    found: list[tuple[str, object]] = []
    for function in functions:
        for name, variable in _variables_of(function, cache_names):
            found.append((name, variable if name in assigned else variable.get()))
        found += _cached_attributes(function)
        defaults = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
        found += ((f"a default of {function.__name__}", value) for value in defaults)
    inspected = ((name, inspectable(value_or_variable)) for name, value_or_variable in found)
    return [
        (name, cast(Cache, value_or_variable))
        for name, value_or_variable in inspected
        if isinstance(value_or_variable, Variable | dict)
    ]


def _variables_of(function: FunctionType, names: set[str]) -> Iterator[tuple[str, Variable]]:
    code = function.__code__
    module = function.__globals__
    used = {each.argval for each in instructions_in(code) if each.opname.endswith("_GLOBAL")}
    for name in names & used & module.keys():
        yield name, Variable(partial(module.get, name), partial(module.__setitem__, name))
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        if name in names and name in _closure_of(function):
            get_value = partial(getattr, cell, "cell_contents")
            set_value = partial(setattr, cell, "cell_contents")
            yield name, Variable(get_value, set_value)


def _cached_attributes(function: FunctionType) -> Iterator[tuple[str, object]]:
    """Yield each attribute like `Names.known` in which a function both stores and looks up items."""
    instructions = list(instructions_in(function.__code__))
    # In `Names.known[key] = value`, the store starts at the same line and column as `Names`.
    stores = {_start(each) for each in instructions if each.opname in ITEM_STORES}
    written = set[tuple[str, str]]()
    read = set[tuple[str, str]]()
    for owner, attribute in pairwise(instructions):
        if owner.opname == "LOAD_GLOBAL" and attribute.opname in LOADS:
            uses = written if _start(owner) in stores else read
            uses.add((owner.argval, attribute.argval))
    for owner, attribute in written & read:
        value = getattr_static(function.__globals__.get(owner), attribute, None)
        yield f"{owner}.{attribute}", value


def _assigned_by(functions: list[FunctionType]) -> set[str]:
    instructions = (each for function in functions for each in instructions_in(function.__code__))
    return {each.argval for each in instructions if each.opname in VARIABLE_STORES}


def _state_and_caches(functions: list[FunctionType]) -> tuple[set[str], set[str]]:
    """Return the variables that are both written and read, and the subset that look like caches."""
    assigned = _assigned_by(functions)
    uses = [use for function in functions for use in _uses(function, assigned)]
    written = {use.name for use in uses if use.writes}
    read = {use.name for use in uses if use.reads}
    tested = {use.name for use in uses if use.tests}
    counters = {use.name for use in uses if use.counts}
    state = written & read
    return state, (state & tested) - counters


def _closure_of(function: FunctionType) -> dict[str, object]:
    values: dict[str, object] = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # The cell is still empty.
            values[name] = cell.cell_contents
    return values


def _uses(function: FunctionType, assigned: set[str]) -> Iterator[_Use]:
    """Classify each mention of a global or a closure's variable in a function. `assigned` has the
    names of those that the upcaster or a helper rebinds."""
    code = function.__code__
    module: dict[str, object] = function.__globals__
    closure = _closure_of(function)
    instructions = [each for each in instructions_in(code) if each.opname != "COPY"]
    # Instructions are matched by their positions in the source. In `seen[key] = 1` and in
    # `count += 1`, the store starts at the same line and column as the variable's name.
    stores = {
        _start(each): each.opname
        for each in instructions
        if each.opname in (*VARIABLE_STORES, *ITEM_STORES)
    }
    increments = {_start(each) for each in instructions if each.argrepr in ("+=", "-=")}
    in_len = {_start(each) for called, each in pairwise(instructions) if called.argval == "len"}
    for instruction, following in pairwise(instructions):
        name = instruction.argval
        if instruction.opname.endswith("_GLOBAL"):
            value_class = _class_of(module.get(name))
        elif instruction.opname.endswith("DEREF") and name in closure:
            value_class = _class_of(closure[name])
        else:
            continue
        if name in assigned:
            # What it holds now depends on the calls that this replica has made.
            value_class = object
        method = following.argval if following.opname in LOADS else ""
        start = _start(instruction)
        use = _reads_and_writes(name, value_class, stores.get(start, ""), method)
        is_tested = following.opname.startswith(TESTS)
        # A dict may be tested by `if cache`, `key in cache`, `cache.get(key)` or `except KeyError`.
        # Any other variable must be tested itself and be rebound, as in `if table is None: table =
        # load()`.
        if issubclass(value_class, dict):
            looks_up = following.opname == "CONTAINS_OP" or method == "get"
            tests = is_tested or looks_up or "KeyError" in code.co_names
        else:
            tests = is_tested and name in assigned
        yield use._replace(tests=tests, counts=start in increments or start in in_len)


def _class_of(value: object) -> type:
    return object if is_opaque(type(value)) else type(value)


def _reads_and_writes(name: str, kind: type, store: str, method: str) -> _Use:
    """Decide whether one mention reads and whether it writes. `kind` is the class of the variable's
    value, `store` the opcode that stores to it, if any, and `method` the attribute taken of it."""
    is_container = issubclass(kind, CONTAINERS)
    changes_items = is_container and (store in ITEM_STORES or method in WRITING_METHODS)
    if changes_items or store in VARIABLE_STORES:
        return _Use(name, reads=False, writes=True)
    # Merely using an iterator or a random generator changes it.
    advances = issubclass(kind, Iterator | Random) and not issubclass(kind, IOBase)
    exchanges = is_container and method in EXCHANGING_METHODS
    return _Use(name, reads=True, writes=advances or exchanges)


def _start(instruction: dis.Instruction) -> tuple[int | None, int | None]:
    assert instruction.positions is not None
    return instruction.positions.lineno, instruction.positions.col_offset
