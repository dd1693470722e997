"""Collects what is wrong with an app's classes, so that its author learns of all of it at once.

Checks go on after a refusal wherever they can. The outermost `all_at_once` block raises one
DefinitionError with a line for each: that is the definition of one class, or the import of a whole
app if a tool loads it.
"""

from collections.abc import Generator
from contextlib import contextmanager
from typing import ClassVar

from ..errors import DefinitionError
from ..notices.app_warnings import UNKNOWN, Place, place_of, running_line


class Refusals:
    """The refusals of the open block, each with its class statement; None outside of a block."""

    found: ClassVar[dict[str, Place] | None] = None


class Refused(DefinitionError):
    """Its text says where each class is."""


def refuse(problem: str) -> None:
    """Raise DefinitionError, at the end of the open block if there is one."""
    if Refusals.found is None:
        raise DefinitionError(problem)
    Refusals.found.setdefault(problem, place_of(running_line()))


@contextmanager
def going_on() -> Generator[None]:
    """A DefinitionError ends only this block, if an outer one collects it."""
    try:
        yield
    except DefinitionError as error:
        if Refusals.found is None:
            raise
        refuse(str(error))


@contextmanager
def all_at_once(*, with_lines: bool = False) -> Generator[None]:
    """Also a decorator. `with_lines`: say where each class is, since no traceback will."""
    if Refusals.found is not None:
        yield
        return
    found = Refusals.found = {}
    try:
        yield
    except DefinitionError as error:
        if not found:
            raise
        found.setdefault(str(error), UNKNOWN)
    except Exception:
        if not found:  # Otherwise it may well be a consequence.
            raise
    finally:
        Refusals.found = None
    if found:
        lines = (
            f"{problem} ({place})" if with_lines and place != UNKNOWN else problem
            for problem, place in found.items()
            if problem
        )
        raise (Refused if with_lines else DefinitionError)("\n".join(lines))


def stop_if_refused() -> None:
    """End the open block if it has a refusal: what follows needs valid classes."""
    if Refusals.found:
        raise DefinitionError("")
