"""Warns of writes that a command makes and that its commit does not keep: those of a query that a
handler calls, and those to an actor that was deleted. Nothing here changes a result.
"""

import gc
from collections import Counter, deque
from collections.abc import Iterable, Sized
from contextlib import suppress
from typing import cast

from attrs import Factory, define, frozen

from ... import _native
from ...codec.records import field_names, is_record
from ...notices.app_warnings import Listener, running_line, warn
from ...schema.routes import ActorType, encode_body
from ...table import Table

CONTAINERS = (list, tuple, dict, set, deque, Table)
DELETIONS_SAMPLE = 251
"""Outside strict mode, this many deletions are checked, and then one in this many."""
SEARCHES_MAX = 20
"""For each call of a query in the app's code, since most of these write only to new objects."""
SEARCHED_MAX = 10_000
"""The objects that one search looks at."""


@define
class QueryWrites:
    """Tells a query's writes to the state from those to objects that it has made."""

    _searches: Counter[object] = Factory(Counter[object])

    def check(self, written: list[object], actors: Iterable[object], is_watched: bool) -> None:
        """`written`: the objects that a query has changed, before they are rolled back."""
        if Listener.current is None:
            return
        place = running_line()
        self._searches[place] += 1
        if (is_watched or self._searches[place] <= SEARCHES_MAX) and holds_any(actors, written):
            warn(
                "W203",
                "The query that is called here changes the state, and that is rolled back when it "
                "returns",
                "Make it a @command, or a method without a decorator",
                at=place,
            )


def holds_any(
    roots: Iterable[object], written: list[object], *, if_too_large: bool = False
) -> bool:
    """Whether the roots lead to one of these objects. It follows references as the garbage collector
    does, since reading a field may be logged, and does not look into very large containers."""
    wanted, found, is_complete = {*map(id, written)}, list(roots), True
    for value in found:  # It grows, breadth first.
        if id(value) in wanted:
            return True
        size = len(cast(Sized, value)) if isinstance(value, CONTAINERS) else 0
        if len(found) + size <= SEARCHED_MAX:
            found += filter(_may_change, gc.get_referents(value))
        else:
            is_complete = False
    return if_too_large and not is_complete


def _may_change(value: object) -> bool:
    return is_record(type(value)) or isinstance(value, CONTAINERS)


@frozen(eq=False)
class Deletion:
    """An actor as it was when it deleted itself."""

    actor: ActorType
    instance: object
    place: object
    is_watched: bool
    before: dict[str, tuple[object, object]]

    @classmethod
    def of(cls, actor: ActorType, instance: object, is_watched: bool) -> "Deletion":
        """Call it from the handler."""
        return cls(actor, instance, running_line(), is_watched, _outline(instance, is_watched))

    def check(self) -> None:
        """Call it before the commit, which may copy and convert what was written."""
        for name, (value, content) in _outline(self.instance, self.is_watched).items():
            if value is not self.before[name][0] or content != self.before[name][1]:
                warn(
                    "W204",
                    f"{self.actor.name}.{name} is changed after the actor was deleted here, so the "
                    "change is lost",
                    "Delete the actor last. To use its key again, get a new actor with `at`",
                    at=self.place,
                    about=name,
                )


def _outline(instance: object, is_watched: bool) -> dict[str, tuple[object, object]]:
    """Each field, with its bytes in strict mode. Otherwise only with its length, which costs the
    same for an actor of any size."""
    outline: dict[str, tuple[object, object]] = {}
    for name in field_names(type(instance)):
        value = _native.unlogged(lambda field: getattr(instance, field, None), name)
        content = None
        with suppress(Exception):  # A handler may store anything until the commit.
            if isinstance(value, Sized):
                content = len(value)
            if is_watched:
                content = _native.unlogged(encode_body, value)
        outline[name] = value, content
    return outline
