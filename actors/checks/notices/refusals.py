"""Collects what is wrong with an app's classes, so that its author learns of all of it at once.

Checks go on after a refusal wherever they can. The outermost `all_at_once` block raises one
DefinitionError with a line for each refusal. That block is the definition of one class, or the
import of a whole app if a tool loads it.

`refuse` is for a class that cannot work. `refuse_new_code` is for a mistake that an earlier version
of leftfold accepted. Such a class is still usable, and must stay so, because a cluster's log may
hold its source, and replays it.
"""

from collections.abc import Generator
from contextlib import contextmanager, suppress
from typing import ClassVar, NamedTuple

from ...errors import DefinitionError
from ...protocol.rules import Definitions
from .app_warnings import UNKNOWN, Place, place_of, running_handler, running_line


class Mistake(NamedTuple):
    """Code that would not do what it says. Both texts are sentences without their final period."""

    problem: str
    remedy: str
    place: Place

    def __str__(self) -> str:
        return f"{self.problem}. {self.remedy} ({self.place})"


class Refusals:
    """The state of the blocks of this file that are open."""

    found: ClassVar[dict[str, Place] | None] = None
    """The text of each refusal in `all_at_once`, with the line to show for it. It is None outside
    of that block."""
    has_invalid_class: ClassVar[bool] = False
    """Whether a refusal has come from `refuse`, so that some class cannot work."""
    subject: ClassVar[object] = None
    """The function, the class or the Place that the innermost `going_on` block is about, if any."""
    tolerated: ClassVar[list[Mistake] | None] = None
    """The list of `listing_mistakes`; None outside of that block."""


class Refused(DefinitionError):
    """A DefinitionError whose text already gives the source location of each refusal."""


def is_for_an_author() -> bool:
    """Return whether a refusal may read the source, and quote its lines. It may not inside a
    handler or for a log's code, where its text may be replicated."""
    return Definitions.are_checked and running_handler() is None


def refuse(problem: str, *, at: object = None) -> None:
    """Refuse a class that cannot work. Within `all_at_once`, this returns, and the error is raised
    when that block ends. Otherwise it raises DefinitionError at once."""
    if Refusals.found is None:
        raise DefinitionError(problem)
    subject = (at or Refusals.subject) if is_for_an_author() else None
    Refusals.found.setdefault(problem, place_of(subject or running_line()))
    Refusals.has_invalid_class = True


def refuse_new_code(problem: str, remedy: str, *, at: object = None) -> None:
    """Refuse a mistake, unless the code comes from a log. This may return, so the caller must go on
    as if the code were accepted.

    `at` is a Place, a function or a class; by default, the app's line that is running.
    """
    if not is_for_an_author():
        return
    mistake = Mistake(problem, remedy, place_of(running_line() if at is None else at))
    if Refusals.tolerated is not None:
        if mistake not in Refusals.tolerated:
            Refusals.tolerated.append(mistake)
    elif Refusals.found is not None:
        Refusals.found[str(mistake)] = UNKNOWN  # The text already ends with its line.
    else:
        raise Refused(str(mistake))


@contextmanager
def listing_mistakes() -> Generator[list[Mistake]]:
    """Accept what `refuse_new_code` would refuse, and add it to the list that this yields."""
    outer, Refusals.tolerated = Refusals.tolerated, []
    try:
        yield Refusals.tolerated
    finally:
        Refusals.tolerated = outer


@contextmanager
def going_on(*, at: object = None) -> Generator[None]:
    """Run a block whose DefinitionError ends only this block, if an outer block collects errors.
    `at` is the function, class or line that the block is about."""
    outer = Refusals.subject
    Refusals.subject = at or outer
    try:
        yield
    except DefinitionError as error:
        if Refusals.found is None:
            raise
        refuse(str(error))
    finally:
        Refusals.subject = outer


@contextmanager
def despite_invalid_classes() -> Generator[None]:
    """Run a check that needs valid classes. Once a class has been refused, the check's errors may
    be mere consequences, so they are suppressed."""
    if not Refusals.has_invalid_class:
        yield
        return
    with suppress(Exception):
        yield


@contextmanager
def on_trial() -> Generator[None]:
    """Run a block in which leftfold tries out whether a type works. A refusal is raised at once,
    and is not counted against the app."""
    outer = Refusals.found, Refusals.has_invalid_class
    Refusals.found, Refusals.has_invalid_class = None, False
    try:
        yield
    finally:
        Refusals.found, Refusals.has_invalid_class = outer


@contextmanager
def all_at_once(*, with_lines: bool = False) -> Generator[None]:
    """Collect the refusals of a block or a decorated function, and raise them together at its end.
    `with_lines` gives the location even of a single refusal, for callers that show no traceback."""
    if Refusals.found is not None:  # An outer block collects the refusals, and will raise them.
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
        if not found:  # After a refusal, the error may well be a consequence.
            raise
    finally:
        Refusals.found, Refusals.has_invalid_class = None, False
    if found:
        # An empty text comes from `stop_if_refused`, and is not shown.
        problems = {problem: place for problem, place in found.items() if problem}
        shows_places = with_lines or (len(problems) > 1 and is_for_an_author())
        lines = (
            f"{problem} ({place})" if shows_places and place != UNKNOWN else problem
            for problem, place in problems.items()
        )
        error_class = Refused if with_lines else DefinitionError
        raise error_class("\n".join(lines))


def stop_if_refused() -> None:
    """End the open block if it has refused a class that cannot work. Call this before code that
    needs valid classes."""
    if Refusals.has_invalid_class:
        raise DefinitionError("")
