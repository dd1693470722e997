"""The stand-in for a *closure*: an inner function with variables of its surroundings, or with
defaults.

    def add_discount(self, percent: int) -> None:
        self.rules.append(lambda price: price * (100 - percent) // 100)

Python keeps `percent` in a *cell*. A write to a cell cannot be intercepted, so it could not be
rolled back. The state therefore holds a `Closure`, which has the variables' values, and each
call gets new cells. That is right only if the function never assigns the variables, so one that
uses `nonlocal` cannot be stored.

The code is stored by the name of a *template*, which is the function with empty cells. That name
lists the variables, so a release that changes them lacks the template, and is refused.
"""

import dis
from types import CellType, CodeType, FunctionType
from typing import Any

from ... import _native

TEMPLATE_MARK = "template_has_defaults"
"""The attribute that tells a template from other functions."""
FORWARDED = frozenset(
    ("__name__", "__qualname__", "__code__", "__closure__", "__defaults__", "__kwdefaults__")
)
"""The attributes of a function that a `Closure` has too."""


def new_template(code: CodeType, module: dict[str, Any], *, has_defaults: bool) -> FunctionType:
    """Make the function that stands for a closure's code."""
    template = FunctionType(code, module, closure=tuple(CellType() for _ in code.co_freevars))
    vars(template)[TEMPLATE_MARK] = has_defaults
    _native.keep_bare(template)
    return template


def variables_of(code: CodeType, *, has_defaults: bool) -> str:
    """Return the end of a template's name. Defaults belong to parameters, so those count too."""
    parameters = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    listed = ", ".join(code.co_freevars) + (f"; {', '.join(parameters)}" if has_defaults else "")
    return f" ({listed})"


def assigns_any(code: CodeType, variables: set[str]) -> bool:
    """Tell whether this code, or a function inside of it, assigns or deletes one of these variables."""
    writes = "STORE_DEREF", "DELETE_DEREF"
    if any(
        each.opname in writes and each.argval in variables for each in dis.get_instructions(code)
    ):
        return True
    inner = (each for each in code.co_consts if type(each) is CodeType)
    return any(assigns_any(each, variables & {*each.co_freevars}) for each in inner)


class Closure:
    """A closure in the state. Snapshots hold its attributes, so their names must not change."""

    def __init__(self, original: FunctionType) -> None:
        has_defaults = bool(original.__defaults__ or original.__kwdefaults__)
        self.function = new_template(
            original.__code__, original.__globals__, has_defaults=has_defaults
        )
        try:
            self.variables = tuple(cell.cell_contents for cell in original.__closure__ or ())
        except ValueError:
            raise TypeError(
                f"the function {original.__qualname__} uses a variable that has no value, so it "
                "cannot be stored: give each a value before the command ends"
            ) from None
        self.defaults = original.__defaults__
        self.keyword_defaults = original.__kwdefaults__

    @property
    def __call__(self) -> FunctionType:
        """Return a new function with the stored variables. A method would add a frame to each
        call."""
        template, cells = self.function, tuple(map(CellType, self.variables))
        keywords = self.keyword_defaults and {**self.keyword_defaults}
        return FunctionType(
            template.__code__, template.__globals__, None, self.defaults, cells, keywords
        )

    def __getattr__(self, name: str) -> Any:
        if name not in FORWARDED:
            raise AttributeError(f"'function' object has no attribute '{name}'")
        return getattr(self.__call__, name)

    def __deepcopy__(self, _memo: object) -> Closure:
        return self  # `deepcopy` does not copy a function either.

    def __repr__(self) -> str:
        return f"<function {self.function.__qualname__}>"
