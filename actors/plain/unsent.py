"""Refuses code that looks like a call, and only builds a message that nobody sends.

    Account.deposit(cents)      # `at(key)` is missing
    pay_interest()              # a @command function

A handler with such a statement is refused at import. Wherever else a message is dropped or tested for
truth, the command fails: machine/unsent_messages.c follows each one that is built.
"""

import dis
from collections.abc import Mapping
from itertools import pairwise
from types import CodeType, FunctionType
from typing import Any

from .. import _native
from ..app_modules.opaque_objects import globals_of
from ..checks.notices.app_warnings import Place, line_naming, place_of
from ..errors import ContextMisuse, DefinitionError
from ..protocol.file_paths import file_name


def unsent_error(message: Any, at: Any) -> ContextMisuse:
    """Return the error for a message that was built and never sent. `at` is the file and the line
    that have built the message, or else the running handler."""
    _, name = message.__method__
    file, line = place_of(Place(*at) if type(at) is tuple else line_naming(at, [name]))  # pyright: ignore[reportUnknownArgumentType]
    return ContextMisuse(
        f"{type(message).__qualname__}(...) at {file_name(file)}:{line} builds a message, and "
        f"nothing sends it: write {_call_of(message)}"
    )


def truth_of_message(message: Any) -> bool:
    """Serve as the `__bool__` of a method's messages. In a handler it raises, since
    `if Account.is_open():` was surely meant as a call."""
    if _native.fails_lost_calls():
        raise ContextMisuse(
            f"{type(message).__qualname__}(...) builds a message, which is neither true nor false: "
            f"write {_call_of(message)}, or test for a message with `is not None`"
        )
    return True


def _call_of(message: Any) -> str:
    """Return the code with which a handler would really run this message's method."""
    owner, name = message.__method__
    if owner is not None:
        return f"{owner.__name__}.at(key).{name}(...)"
    return f"context.{'query' if message.__is_query__ else 'ask'}({name}(...))"


def check_messages_are_sent(function: object, where: str) -> None:
    """Raise DefinitionError if a function builds a message and drops it. `where` is used in the
    error message."""
    if isinstance(function, FunctionType):
        _check_code(function.__code__, globals_of(function), where)


def _check_code(code: CodeType, names: Mapping[str, Any], where: str) -> None:
    """Search bytecode, and the code nested in it, for a call that builds a message and whose result
    is discarded (POP_TOP). `names` has the function's globals."""
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            _check_code(constant, names, where)
    # Skip code that names no actor class and no command, since disassembling is slow.
    if not any(_may_build_messages(names.get(name)) for name in code.co_names):
        return
    # Track what each expression has loaded, by the line and column at which it begins. A call
    # begins where the expression for its function does, so it finds its callee here.
    loaded: dict[tuple[int | None, int | None], Any] = {}
    for instruction, following in pairwise(dis.get_instructions(code)):
        if instruction.positions is None or instruction.positions.col_offset is None:
            continue
        start = instruction.positions.lineno, instruction.positions.col_offset
        opname, operand = instruction.opname, instruction.argval
        if opname == "LOAD_GLOBAL" and _may_build_messages(names.get(operand)):
            loaded[start] = names[operand]
        elif opname in ("LOAD_ATTR", "LOAD_METHOD") and start in loaded:
            loaded[start] = getattr(loaded[start], operand, None)
        elif opname in ("CALL", "CALL_KW"):
            called = loaded.pop(start, None)
            if following.opname == "POP_TOP" and (remedy := _remedy(called, operand)):
                raise DefinitionError(
                    f"{where} ({code.co_filename}:{start[0]}): {called!r}(...) builds a message, "
                    f"and nothing sends it; write {remedy}"
                )


def _may_build_messages(thing: object) -> bool:
    is_actor_class = isinstance(thing, type) and issubclass(thing, _native.ActorBase)
    return is_actor_class or isinstance(thing, _native.Method)


def _remedy(called: Any, arguments_count: int) -> str | None:
    """Return the call that the author probably meant, or None if this may already be a call, such
    as `Base.deposit(self, cents)`."""
    if not isinstance(called, _native.Method):
        return None
    if vars(called.message)["__is_keyless__"]:
        return f"context.ask({called!r}(...))"
    function: FunctionType = vars(called)["declared"].function
    required_count = function.__code__.co_argcount - len(function.__defaults__ or ())
    if arguments_count >= required_count:  # There are enough arguments to include `self`.
        return None
    return repr(called).replace(".", ".at(key).") + "(...)"
