"""Makes `[*members]`, `(*members,)` and `f(x, *members)` follow the order of sets (codec/set_order.py).

From Python 3.13 on, their instruction reads a set's table, and calls nothing that could be
intercepted. So each of the application's functions that has this instruction gets a copy of its code
which first passes the operand through `in_reading_order`. Outside of handlers that changes nothing.

The functions are found by following references from the App's classes. That misses installed
libraries, and modules that a handler imports.
"""

import dis
import gc
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import cache, cached_property, partial
from itertools import accumulate, pairwise
from types import CellType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any, cast

from attrs import define

from .._native import Method, in_reading_order

LIST_EXTEND = dis.opmap["LIST_EXTEND"]
HOLDERS = (
    dict, list, tuple, CellType, MethodType, partial, property, cached_property, staticmethod,
    classmethod, type(cache(len)), Method,
)  # fmt: skip
"""Objects of other packages that may hold a function of the application."""
LONG_LOCATION, NO_LOCATION, LOCATION_UNITS_MAX = 14, 15, 8


def sort_unpacked_sets(roots: Iterable[object], is_own: Callable[[ModuleType], bool]) -> None:
    """Replace the code of the functions that the roots lead to, in the modules that `is_own` accepts."""

    @cache
    def is_own_name(name: str | None) -> bool:
        module = sys.modules.get(name or "")
        return module is None or is_own(module)

    seen: dict[int, object] = {}
    waiting = list(roots)
    while waiting:
        value = waiting.pop()
        if id(value) in seen or not gc.is_tracked(value):
            continue
        seen[id(value)] = value
        cls: type = type(value)  # `isinstance` would evaluate a lazy proxy.
        if cls is FunctionType:
            function = cast(FunctionType, value)
            waiting += function.__closure__ or ()
            waiting.append(vars(function))
            if is_own_name(function.__globals__.get("__name__")):
                waiting += function.__globals__, function.__defaults__, function.__kwdefaults__
                if (code := rewritten(function.__code__)) is not function.__code__:
                    function.__code__ = code
        elif issubclass(cls, ModuleType):
            if cls is ModuleType and is_own(cast(ModuleType, value)):
                waiting.append(vars(value))
        elif issubclass(cls, type):
            if is_own_name(cast(type, value).__module__):
                waiting += *vars(value).values(), *cast(type, value).__bases__
        elif issubclass(cls, HOLDERS) or is_own_name(cls.__module__):
            waiting += gc.get_referents(value)


@define
class _Instruction:
    opcode: int
    argument: int
    caches: int
    """How many code units follow it, for the interpreter's own use."""
    positions: dis.Positions
    target: int | None = None
    """Where it jumps to, as an offset in the original code."""

    def encode(self) -> bytes:
        """With its prefixes and its caches."""
        *high, low = self.argument.to_bytes(max(1, (self.argument.bit_length() + 7) // 8))
        prefixes = b"".join(bytes((dis.EXTENDED_ARG, part)) for part in high)
        return prefixes + bytes((self.opcode, low)) + bytes(2 * self.caches)


def rewritten(code: CodeType) -> CodeType:
    """The code with a call before each unpacking, also in nested code; itself if there is none."""
    if any(constant is in_reading_order for constant in code.co_consts):
        return code
    constants = [rewritten(each) if isinstance(each, CodeType) else each for each in code.co_consts]
    if any(new is not old for new, old in zip(constants, code.co_consts, strict=True)):
        code = code.replace(co_consts=tuple(constants))
    if LIST_EXTEND not in code.co_code[::2]:
        return code
    instructions: list[_Instruction] = []
    moved: dict[int, int] = {}  # From an offset in the original code to an index in `instructions`.
    for offset, instruction, unpacks in _decode(code):
        moved[offset] = len(instructions)
        if unpacks:
            instructions += _call(len(constants), instruction.positions)
        instructions.append(instruction)
    if len(moved) == len(instructions):
        return code
    moved[len(code.co_code)] = len(instructions)
    starts = _lay_out(instructions, moved)
    return code.replace(
        co_code=b"".join(instruction.encode() for instruction in instructions),
        co_consts=(*constants, in_reading_order),
        co_stacksize=code.co_stacksize + 1,
        co_linetable=bytes(_locations(instructions, code.co_firstlineno)),
        co_exceptiontable=bytes(_handlers(code, {old: starts[at] for old, at in moved.items()})),
    )


def _decode(code: CodeType) -> Iterator[tuple[int, _Instruction, bool]]:
    """Each instruction, with the offset of its first prefix, and whether it may unpack a set."""
    listed = list(dis.get_instructions(code))
    ends = [each.offset for each in listed[1:]] + [len(code.co_code)]
    start, follows_tuple = 0, False
    for each, end in zip(listed, ends, strict=True):
        if each.opcode == dis.EXTENDED_ARG:
            continue
        instruction = _Instruction(
            each.opcode,
            code.co_code[each.offset + 1] if each.arg is None else each.arg,
            (end - each.offset) // 2 - 1,
            each.positions or dis.Positions(),
            each.argval if each.opcode in dis.hasjrel else None,
        )
        is_literal = follows_tuple and not each.is_jump_target  # Such as [1, 2, 3].
        yield start, instruction, each.opcode == LIST_EXTEND and not is_literal
        start, follows_tuple = end, each.opname == "LOAD_CONST" and isinstance(each.argval, tuple)


def _call(constant: int, positions: dis.Positions) -> list[_Instruction]:
    """Replaces the top of the stack by `constant(top)`, which is called like a method."""
    sample = (each for _, each, _ in _decode(compile("f()", "", "eval")))
    calls = [each for each in sample if dis.opname[each.opcode] in ("PRECALL", "CALL")]
    return [
        _Instruction(dis.opmap["LOAD_CONST"], constant, 0, positions),
        _Instruction(dis.opmap["SWAP"], 2, 0, positions),
        *(_Instruction(each.opcode, 0, each.caches, positions) for each in calls),
    ]


def _lay_out(instructions: list[_Instruction], moved: dict[int, int]) -> list[int]:
    """Set the distances of jumps, and return the code unit at which each instruction starts. A longer
    distance may need another prefix, which lengthens other jumps."""
    before: list[int] = []
    while (starts := [0, *accumulate(len(each.encode()) // 2 for each in instructions)]) != before:
        for instruction, (_, end) in zip(instructions, pairwise(starts), strict=True):
            if instruction.target is not None:
                instruction.argument = abs(starts[moved[instruction.target]] - end)
        before = starts
    return starts


def _digits(number: int) -> list[int]:
    """In base 64, the lowest first."""
    return [number >> shift & 63 for shift in range(0, max(1, number.bit_length()), 6)]


def _continued(digits: list[int]) -> list[int]:
    return [digit | 64 for digit in digits[:-1]] + digits[-1:]


def _locations(instructions: list[_Instruction], line: int) -> Iterator[int]:
    """`co_linetable`, as CPython's InternalDocs/code_objects.md describes it."""
    for instruction in instructions:
        first, last, *columns = instruction.positions
        for units in range(len(instruction.encode()) // 2, 0, -LOCATION_UNITS_MAX):
            kind = NO_LOCATION if first is None else LONG_LOCATION
            yield 128 | kind << 3 | min(units, LOCATION_UNITS_MAX) - 1
            if first is not None:
                step, line = abs(first - line) << 1 | (first < line), first
                numbers = (
                    step,
                    (last or first) - first,
                    *(0 if c is None else c + 1 for c in columns),
                )
                for number in numbers:
                    yield from _continued(_digits(number))


def _handlers(code: CodeType, units: dict[int, int]) -> Iterator[int]:
    """`co_exceptiontable`, as InternalDocs/exception_handling.md describes it."""
    for entry in cast(Any, dis.Bytecode(code)).exception_entries:
        start = units[entry.start]
        numbers = (
            start,
            units[entry.end] - start,
            units[entry.target],
            entry.depth << 1 | entry.lasti,
        )
        first, *rest = (byte for number in numbers for byte in _continued(_digits(number)[::-1]))
        yield from (128 | first, *rest)
