"""Finds the last step that changed one value of an actor with shared or undeclared objects.

The console uses this to answer "who changed this?". A *step* is one command, timer or result. The
value is given by a path, which may be *anchored* at an object with a lasting number, its *serial*
(object_texts.py). An *address* is an object's `id`.

A step changes the value if it puts another value in its place, or writes inside it. *Inside* means
the value itself and the objects that belong to it alone, as for `leftfold state` with a path.

The undo log says what each step has written. So a step costs the same for an actor of any size, and
the actor is walked only once, at the end.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...actors import App, _native
from ..objects.graph import Writes
from ..objects.values import ABSENT, Values, buffer_contents, labeled
from .object_texts import ObjectTexts
from .object_views import follow, split_at_anchor
from .values import Row

Position = tuple[int, int]


@define(eq=False)
class LastWrite:
    """Follows one value from a checkpoint on. Call `note_step` after each step."""

    read: Callable[[], tuple[App, Any]]
    """Returns the active App, and the actor or None."""
    path: list[str]
    _change: Row = field(factory=dict[str, Any], init=False)
    _written_at: dict[int, Position] = field(factory=dict[int, Position], init=False)
    """The last write to each address."""
    _app: Any = field(default=None, init=False)
    _actor: Any = field(default=None, init=False)
    _texts: ObjectTexts = field(init=False)
    _anchor: Any = field(default=None, init=False)
    """The object at which the path begins: its last anchor, or else the actor. It is None while
    that does not exist yet.
    """
    _value: Any = field(default=ABSENT, init=False)
    _text: str | None = field(default=None, init=False)
    _content: list[Any] = field(init=False)
    """The content of the value's buffers, which the undo log does not name."""
    _holders: set[int] = field(factory=set[int], init=False)
    """The addresses to which a step has to write if it replaces the value."""

    def __attrs_post_init__(self) -> None:
        self._app, self._actor = self.read()
        self._texts = ObjectTexts(Values(self._app))
        self._follow_path()
        self._content = buffer_contents(self._value)

    def note_step(self, position: Position, writes: Writes) -> None:
        """Take the writes of a step that has just ended, and empty `writes`."""
        app, actor = self.read()
        is_replaced = actor is not self._actor
        if not writes and not is_replaced:
            return
        if is_replaced:  # As by a release, after which every object is a new instance.
            self._note_writes_inside()
            self._app, self._actor, self._anchor = app, actor, None
            self._texts = ObjectTexts(Values(app))
        self._written_at.update(dict.fromkeys(writes, position))
        if is_replaced or self._anchor is None or not self._holders.isdisjoint(writes):
            old, was = self._value, self._text
            self._follow_path()
            keeps_identity = not is_replaced and self._texts.values.has_identity(old)
            if self._value is not old and (keeps_identity or not self._equals(old, was)):
                self._change = {"position": position, "was": was, "text": self._text}
        content, self._content = self._content, buffer_contents(self._value)
        if content != self._content and self._change.get("position") != position:
            self._change = {"position": position, "is_inside": True}
        writes.clear()

    def result(self) -> Row:
        """Return the last change with its position, or {} if there was none. A write inside the
        value is reported without the old and the new text.
        """
        self._note_writes_inside()
        return self._change

    def _equals(self, old: Any, was: str | None) -> bool:
        """Compare the value with its predecessor. A text shows only the beginning of a tuple."""
        return was == self._text and (type(old) is not tuple or old == self._value)

    def _follow_path(self) -> None:
        """Find the value that the path leads to now, and the objects on the way that hold it."""
        serial, labels = split_at_anchor(self.path)
        if self._anchor is None and self._actor is not None:
            self._anchor = self._find_object(serial) if serial else self._actor
        trail = follow(self._texts, ABSENT if self._anchor is None else self._anchor, labels)
        self._holders = {address for holder in trail[:-1] for address in self._addresses(holder)}
        self._value, self._text = trail[-1], self._texts.text_or_none(trail[-1])

    def _find_object(self, serial: int) -> Any:
        """Return the actor's object with this serial: None if there has been none yet, and ABSENT
        if it is gone.
        """
        # For an actor, `serial_of` returns the next serial to be given out.
        if serial >= _native.serial_of(self._actor):
            return None
        entries = self._app.actor_type(type(self._actor)).graph_codec.entries_of(self._actor)[1:]
        return next((entry for entry in entries if _native.serial_of(entry) == serial), ABSENT)

    def _addresses(self, value: object) -> list[int]:
        """Return the addresses under which the undo log may name a value: its own, and that of its
        `__dict__`.
        """
        if not self._texts.values.has_identity(value):
            return []
        has_dict = type(value).__dictoffset__ != 0
        return [id(value), id(_native.attributes_of(value))] if has_dict else [id(value)]

    def _note_writes_inside(self) -> None:
        addresses = (address for part in self._own_parts() for address in self._addresses(part))
        last = max(filter(None, map(self._written_at.get, addresses)), default=None)
        if last is not None and last > self._change.get("position", (0, 0)):
            self._change = {"position": last, "is_inside": True}
        self._written_at.clear()

    def _own_parts(self) -> list[Any]:
        """Return the objects and containers of the value, and those that the actor reaches only
        through it.
        """
        values = self._texts.values
        own = [] if self._value is ABSENT else [*values.held_by(self._value)]
        if not own or not self._written_at:
            return []
        graph_codec = self._app.actor_type(type(self._actor)).graph_codec
        rest, seen = graph_codec.census_without(self._actor, self._value), set(map(id, own))
        for holder in own:  # It grows.
            for pair in (*values.attributes(holder).items(), *labeled(values.items(holder))):
                for part in values.held_by(pair):
                    if id(part) not in seen and not rest.has(part):
                        seen.add(id(part))
                        own.append(part)
        return own
