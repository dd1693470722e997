"""Warns when an @on_result method tests its result for truth, and so takes `GaveUp` for a success.

Any other test of a `GaveUp` is correct, such as `if self.failure:` for an optional field. So is that of
an effect without a result, where only a failure is true.
"""

import dis
from inspect import unwrap
from types import CodeType, FrameType, NoneType

from ...app import App
from ...notices.app_warnings import Place, warn, would_warn
from ...schema.routes import reply_types

CODE = "W213"
RESULT_PARAMETER = 2
"""It follows `self` and the effect."""
BETWEEN_LOAD_AND_TEST = ("COPY", "PRECALL", "EXTENDED_ARG")
"""Such instructions come from `result and ...`, and from `bool(result)`."""


def warn_if_result_is_tested(app: App, frame: FrameType) -> None:
    """`frame` is testing a `GaveUp` for truth."""
    code, place = frame.f_code, Place(frame.f_code.co_filename, frame.f_lineno)
    for route in app.results.values():
        if unwrap(route.method.function).__code__ is not code or not would_warn(CODE, at=place):
            continue
        if reply_types(route.message) != (NoneType,) and _tests_only_result(code, frame.f_lasti):
            name = code.co_varnames[RESULT_PARAMETER]
            warn(
                CODE,
                f"{route.method.name} tests `{name}` for truth, and GaveUp is true, although the "
                "effect may not have happened",
                f"Check `isinstance({name}, GaveUp)` first",
                at=place,
            )


def _tests_only_result(code: CodeType, offset: int) -> bool:
    """Whether the instruction at this offset tests the result's own variable, on a line that does not
    also check its class."""
    instructions = list(dis.get_instructions(code))
    *earlier, test = (each for each in instructions if each.offset <= offset)
    load = next(each for each in reversed(earlier) if each.opname not in BETWEEN_LOAD_AND_TEST)
    # From Python 3.13 on, one instruction may load two variables.
    variables = load.argrepr.split(", ")
    is_variable = "LOAD_FAST" in load.opname or load.opname == "LOAD_DEREF"
    if not is_variable or (variables[-1],) != code.co_varnames[RESULT_PARAMETER:][:1]:
        return False
    on_line = (each.argval for each in instructions if _line_of(each) == _line_of(test))
    return "isinstance" not in on_line


def _line_of(instruction: dis.Instruction) -> int | None:
    return instruction.positions.lineno if instruction.positions else None
