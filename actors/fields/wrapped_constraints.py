"""Finds the constraints inside a NewType, which annotations.py does not unwrap, and adds the
`Annotated` notes that make constraints.py check them.

    Cents = NewType("Cents", Annotated[int, Ge(0)])

A *note* is an item of metadata in `Annotated`. The builds in existing logs rely on how msgspec
reads such a type, so this file keeps the wrapper, and rebuilds the type with one more note beside
each constraint. Those are *nested* notes, which are checked only from cluster version 12 on
(constraints.py).
"""

from collections.abc import Callable
from typing import Annotated, Any, Final, Literal, NewType, cast, get_args, get_origin

import msgspec
from attrs import Factory, define

from ..table import dict_hint
from .aliases import alias_in, subscripted
from .constraints import annotated, nested_note_for


@define
class WrappedConstraints:
    """Adds the notes throughout one type."""

    rewrite_fields: Callable[[Any, Callable[[Any], Any]], None]
    """Applies a function to the annotations of a class, if it has fields."""
    _visited: list[object] = Factory(list[object])
    """The classes met so far, and the aliases that are being expanded. They are skipped, since
    either may hold itself."""

    def noted(self, hint: Any) -> Any:
        """Return the type with notes of its constraints, or the same object if it needs none."""
        origin, arguments = get_origin(hint), get_args(hint)
        if origin is None and hasattr(hint, "__supertype__"):  # It is a NewType.
            inner = self.noted(hint.__supertype__)
            return hint if inner is hint.__supertype__ else cast(Any, NewType)(hint.__name__, inner)
        if alias_in(hint) is not None:
            return self._in_alias(hint)
        if origin is Annotated:
            return self._in_annotated(hint)
        if origin is None and hint not in self._visited:
            self._visited.append(hint)
            self.rewrite_fields(hint, self.noted)
        parts = arguments if origin is Literal else tuple(map(self.noted, arguments))
        is_same = all(part is argument for part, argument in zip(parts, arguments, strict=True))
        if is_same:
            return hint
        return cast(Any, Final)[parts[0]] if origin is Final else subscripted(origin, parts)

    def _in_alias(self, hint: Any) -> Any:
        """Add the notes to a type alias's value and to its type arguments. An alias cannot be
        changed, so one whose value gains a note is replaced by a new alias of the same name."""
        alias = alias_in(hint)
        if alias in self._visited:
            return hint
        noted_arguments = tuple(map(self.noted, get_args(hint)))
        self._visited.append(alias)
        inner = self.noted(alias.__value__)
        self._visited.remove(alias)
        if inner is not alias.__value__:
            alias = alias.__class__(alias.__name__, inner, type_params=alias.__type_params__)
        elif noted_arguments == get_args(hint):
            return hint
        return alias[noted_arguments] if noted_arguments else alias

    def _in_annotated(self, hint: Any) -> Any:
        written, *notes = get_args(hint)
        inner, note = self.noted(written), nested_note_for(tuple(notes))
        if inner is written and note is None:
            return hint
        if inner is not written and dict_hint(inner):
            # The type is a rebuilt Table. It has a new note of its parameters, so drop the old one.
            notes = [each for each in notes if not _describes_table(each)]
        return annotated(inner, [*notes, note] if note else notes)


def _describes_table(note: object) -> bool:
    return isinstance(note, msgspec.Meta) and "table" in (note.extra or ())
