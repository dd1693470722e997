"""Sums up the commands that two builds answer differently, for `leftfold upgrade --check`.

A single change in the code can alter the answers to thousands of commands. To keep the report
short, the commands of one method form a group if the same outputs differ in the same fields. A
renamed field is no difference, and neither is a new one that holds its default
(field_alignment.py).

A command and each of its outputs is a `Line`: a dict, decoded from JSON. A *path* names a field
within an output, such as `Shipped.items[3].price`.
"""

import re
from collections.abc import Iterator
from typing import Any

from attrs import Factory, define, evolve

from ..decoding import Line
from ..outputs import command_text
from .answer_difference import Difference
from .field_alignment import FieldAlignment
from .state_difference import ABSENT, field_differences

GROUPS_MAX = 20
"""The number of groups after which further differences are grouped only by method and source line.
Paths can hold the keys of dicts, so there could otherwise be a group for each key."""
EXAMPLES_MAX = 2
LINE_MAX = 280
"""The longest example that shows all outputs in full. Beyond this, it shows only what differs."""
PLACES_MAX = 3
"""The most paths that a shortened example lists."""
TEXT_MAX = 80
ITEM = re.compile(r"\[[^]]*\]")
"""A subscript in a path. Paths that differ only in their subscripts belong to one group."""


@define
class AnswerGroup:
    """The commands of one method that differ in the same way."""

    message: str
    """The name of the method or the message, or else the kind of the entry."""
    places: tuple[str, ...]
    """The paths at which the outputs differ. It is empty for a group that collects the differences
    beyond GROUPS_MAX."""
    source: str | None = None
    """The source line of the new code at which the commands fail, or else the line of their
    handler."""
    count: int = 0
    examples: list[str] = Factory(list[str])


@define
class AnswerGroups:
    """Collects the differences of one check."""

    _alignment: FieldAlignment
    _groups: dict[object, AnswerGroup] = Factory(dict[object, AnswerGroup])

    def add(self, difference: Difference) -> bool:
        """Add a difference to its group, and return True. Returns False if the outputs differ only
        by renamed fields, or by new fields that hold their defaults."""
        new = [*map(_comparable, difference.new)]
        old = self._alignment.aligned([*map(_comparable, difference.old or [])], new)
        if repr(old) == repr(new):
            return False
        differing = [*_differing_paths(old, new)]
        message = difference.command.get("message") or difference.command["kind"]
        paths = tuple(dict.fromkeys(ITEM.sub("[]", path) for path, _, _ in differing))
        key = message, paths, difference.source
        if key not in self._groups and len(self._groups) >= GROUPS_MAX:
            key = message, (), difference.source
        group = self._groups.setdefault(key, AnswerGroup(*key))
        group.count += 1
        if len(group.examples) < EXAMPLES_MAX:
            group.examples.append(_example(evolve(difference, old=old, new=new), differing))
        return True

    def by_size(self) -> list[AnswerGroup]:
        """Return the groups, the largest first."""
        return sorted(self._groups.values(), key=lambda group: -group.count)

    def lines(self) -> Iterator[str]:
        """Yield the report's lines: the examples of each group, and the number of its other
        commands."""
        for group in self.by_size():
            where = f" ({group.source})" if group.source else ""
            yield from (f"  {example}{where}" for example in group.examples)
            if more := group.count - len(group.examples):
                verb = "differs" if more == 1 else "differ"
                how = f" that {verb} in the same way" if group.places else ""
                yield f"  and {more:,} more of {group.message}{how}."


def _comparable(output: Line) -> Line:
    """Return the part of an output that is compared. A post, which is a command that a handler
    sends to another cluster, is compared as a call, and not by its encoding."""
    return {"post": output["post"]} if "post" in output else output


def _name(output: Line) -> str:
    """Return the name of an output's class. A reply without a class is called "reply"."""
    if "post" in output:
        return f"post {output['post']['message']}"
    kinds = (kind for kind in ("event", "effect", "timer", "reply", "status") if kind in output)
    name = output[next(kinds)]
    return "reply" if name == "OK" else name


def _differing_paths(old: list[Line], new: list[Line]) -> Iterator[tuple[str, Any, Any]]:
    """Yield each path that differs, with its two values. If the old and the new outputs are not of
    the same classes, yield one path that lists the classes of both."""
    old_names, new_names = [*map(_name, old)], [*map(_name, new)]
    if old_names != new_names:
        yield f"{', '.join(old_names)} -> {', '.join(new_names)}", old, new
        return
    for name, old_output, new_output in zip(new_names, old, new, strict=True):
        for path, old_value, new_value in field_differences(
            "", old_output.get("post", old_output), new_output.get("post", new_output)
        ):
            yield f"{name}.{path.removeprefix('fields.')}", old_value, new_value


def _example(difference: Difference, found: list[tuple[str, Any, Any]]) -> str:
    """Describe a difference in one line. If that is too long, show only the paths in `found`."""
    whole = difference.summary().strip()
    has_same_classes = [*map(_name, difference.old or [])] == [*map(_name, difference.new)]
    if len(whole) <= LINE_MAX or not has_same_classes:
        return whole
    parts = [
        f"{path} was {_value(old_value)}, would be {_value(new_value)}"
        for path, old_value, new_value in found[:PLACES_MAX]
    ]
    if len(found) > PLACES_MAX:
        parts.append(f"and {len(found) - PLACES_MAX} more")
    command = _shortened(command_text(difference.command))
    return f"{difference.index}.{difference.ordinal}  {command}: {'; '.join(parts)}"


def _value(value: object) -> str:
    return ABSENT if value is ABSENT else _shortened(repr(value))


def _shortened(text: str) -> str:
    """Shorten a text in the middle. The end stays, since the end of a command's text names its
    actor."""
    half = TEXT_MAX // 2
    return text if len(text) <= TEXT_MAX else f"{text[:half]}…{text[-half:]}"
