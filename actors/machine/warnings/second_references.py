"""Warns of a mutable object that a command has left in two places, where it has become two objects.

A commit copies whatever has a second reference, and notes the copies whose original is still in use
(transaction/adopt_value.c). That reference may be harmless, as from a constant or from the command's
message. So the actors that the command touched are searched, and only what is found twice is reported.

A replica searches the ends of large containers only, and less and less often for each handler.
"""

from collections import Counter, deque
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Any, NamedTuple

from ...codec.message_codec import KINDS
from ...codec.records import field_names, is_record
from ...notices.app_warnings import line_naming, warn
from ...protocol.plain_text import shown
from ...snapshot.round_trip import class_of, is_mutable
from ...table import Table

END_ITEMS = 256
VALUES_MAX = 20_000


class Path(NamedTuple):
    """How a value is reached: from its holder by the name of a field, or by a key."""

    holder: "Path | None"
    step: Any
    is_field: bool

    def steps(self) -> list["Path"]:
        """The paths that lead here, from the actor on."""
        steps: list[Path] = [self]
        while (holder := steps[-1].holder) is not None:
            steps.append(holder)
        return steps[::-1]

    def __str__(self) -> str:
        actor, *rest = self.steps()
        return actor.step + "".join(
            f".{path.step}" if path.is_field else f"[{shown(path.step)}]" for path in rest
        )


class SecondReferences:
    """The searches of one machine."""

    def __init__(self, is_thorough: bool) -> None:
        self._is_thorough = is_thorough
        self._suspicions = Counter[object]()

    def report(self, handler: object, copies: list[Any], actors: Iterable[tuple[str, Any]]) -> None:
        """`copies` holds originals, each followed by its copy; `actors`, names and instances."""
        suspicion = handler, frozenset(map(type, copies))
        count = self._suspicions[suspicion] = self._suspicions[suspicion] + 1
        if not self._is_thorough and count & (count - 1):
            return
        originals: dict[int, int] = {}
        for original, copy in zip(copies[::2], copies[1::2], strict=True):
            if is_mutable(class_of(original)):
                originals[id(copy)] = originals.setdefault(id(original), id(original))
        places: dict[int, Path] = {}
        values = self._values(actors) if originals else ()
        for value, path in values if self._is_thorough else islice(values, VALUES_MAX):
            if id(value) in originals:
                first = places.setdefault(originals[id(value)], path)
                if first is not path:
                    return _warn(handler, class_of(value), first, path)

    def _values(self, actors: Iterable[tuple[str, Any]]) -> Iterator[tuple[Any, Path]]:
        """Everything in these actors but scalars, outermost first."""
        unique = {id(actor): (actor, Path(None, name, True)) for name, actor in actors}
        waiting = deque(unique.values())
        while waiting:
            value, path = waiting.popleft()
            is_field = is_record(class_of(value))
            for step, part in self._parts(value, is_field):
                if type(part) not in KINDS:
                    waiting.append((part, Path(path, step, is_field)))
                    yield waiting[-1]

    def _parts(self, value: Any, has_fields: bool) -> Iterable[tuple[Any, Any]]:
        if has_fields:
            return [(name, getattr(value, name, None)) for name in field_names(class_of(value))]
        untyped: Any = value
        is_mapping = isinstance(value, dict | Table)
        if not is_mapping and not isinstance(value, list | tuple | deque):
            return ()
        size = len(untyped)
        first = untyped.items() if is_mapping else enumerate(untyped)
        if self._is_thorough or size <= 2 * END_ITEMS:
            return first
        last = (
            ((key, untyped[key]) for key in reversed(untyped))
            if is_mapping
            else zip(range(size - 1, -1, -1), reversed(untyped), strict=True)
        )
        return chain(islice(first, END_ITEMS), islice(last, END_ITEMS))


def _warn(handler: object, cls: type, first: Path, second: Path) -> None:
    fields = [[at.step for at in path.steps()[1:] if at.is_field] for path in (first, second)]
    warn(
        "W101",
        f"{first} and {second} were one {cls.__name__}, and are now two: a change to one will not "
        "show in the other",
        "Keep it in one place and its key in the other, or store a copy",
        at=line_naming(handler, {*fields[0], *fields[1]}),
        about=tuple(map(tuple, fields)),
    )
