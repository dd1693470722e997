"""Copies a stored constant that has no heir into the classes of a new build.

A *constant* is an object that a module holds, such as `PRICES["tea"]`. An actor stores only its
name. In a release, the name normally leads to the new build's object, the constant's *heir*. There
is no heir if the name is gone or has other content (../naming/succession.py). The old constant is
then written by its content, and read back with the new build's classes.

A rollback to a build that cannot name this kind of constant keeps the copy. In any other release,
the copy only gives an upcaster the old content. The release is refused if the actor still holds the
copy of a changed constant afterwards, and this file also words that refusal.
"""

import re
from collections.abc import Callable, Iterable

from ... import _native
from ...declared.shapes import Shapes
from ..naming.succession import Succession
from ..serializing.graph_format import Forms, Layout, layouts_of
from .adaptation import Unreadable

NAMES_SHOWN_MAX = 5
TABLES_SHOWN_MAX = 20
TABLE = re.compile(r"[\w.]+")
"""Matches a constant's name up to its first subscript: `shop.PRICES` in `shop.PRICES['tea']`."""


def read_copy(
    name: str, succession: Succession, former: Shapes, reading_of: Callable[[Layout], object]
) -> object:
    """Return a copy of the former build's constant, made by writing and reading its content.

    `reading_of` tells the reader how to build the objects of each layout in the new build.
    """
    # The constant itself comes first, followed by the other constants that are copied with it.
    constants = succession.to_copy_with(succession.constant_named(name))
    # The writer stores a marked object by its name, so remove the marks while it runs.
    _native.mark_named(constants, False)
    try:
        layouts, objects, serialized = _native.write_graph([constants[0]], Forms(former))
    except TypeError as error:
        raise Unreadable(f"the constant {shown_name(name)} cannot be copied: {error}") from error
    finally:
        _native.mark_named(constants)
    readings = tuple(map(reading_of, layouts_of(layouts)))
    return _native.read_graph(memoryview(serialized), len(objects), readings)[0]


def shown_name(name: str) -> str:
    """Write a stored name as `App(follow=...)` takes it."""
    return name.replace(":", ".", 1)


def refusal_of_changed(names: Iterable[str], succession: Succession) -> Unreadable:
    """Make the error for stored constants whose names have other content in the new build."""
    names = sorted(names)
    shown = ", ".join(map(shown_name, names[:NAMES_SHOWN_MAX]))
    others = " and others" if len(names) > NAMES_SHOWN_MAX else ""
    tables = _tables_of(names, succession)
    remedy = (
        "to keep the stored content, leave it under its name and give the new content another name, "
        "or store a `copy.copy` of it in an upcaster"
    )
    if tables:
        listed = _quoted(tables)
        remedy = f"to give stored objects the new content, write App(follow=[{listed}]); {remedy}"
    if any(map(succession.has_position, names)):
        remedy += "; a position in a list never follows, so add new items at the list's end"
    changed = _tables_of(succession.changed_names(), succession)
    if further := [table for table in changed if table not in tables]:
        remedy += f". The same choice is needed for what actors hold of {_quoted(further)}"
    problem = f"it holds the constant {shown}{others}, whose content has changed"
    return Unreadable(f"{problem}: {remedy}", has_remedy=True)


def _tables_of(names: Iterable[str], succession: Succession) -> list[str]:
    """Return the entries of `App(follow=...)` that would cover these names, each once. A name with
    a position in a list, such as `shop.SIZES[2]`, cannot be followed."""
    followable = (shown_name(name) for name in names if not succession.has_position(name))
    matches = (TABLE.match(name) for name in followable)
    return [*dict.fromkeys(match[0] for match in matches if match)]


def _quoted(tables: list[str]) -> str:
    return ", ".join(f'"{table}"' for table in tables[:TABLES_SHOWN_MAX])
