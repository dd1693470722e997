"""Finds the last step that changed one value of an actor with shared or undeclared objects.

The console uses this to answer "who changed this?". A *step* is one command, timer or result. The
value is given by a path, which may be *anchored* at an object with a lasting number, its *serial*
(object_texts.py). For example, if `orders[3].price` is anchored at the order, it keeps meaning the
price of that order when the order moves in the list. A path may have an anchor at each object that
it passes. An *address* is an object's `id`.

A step changes the value if it puts another value in its place, or writes inside it. *Inside* means
the value itself and the objects that belong to it alone, as for `leftfold state` with a path.

The undo log says which addresses each step has written. Three kinds of change are looked for, and
the latest wins:

1. The value was replaced. That takes a write to one of its *holders*, the objects along the path,
   so the path is followed again only after such a write.
2. The content of a buffer in the value has changed. The undo log does not name buffers, so their
   content is compared with a copy after each step.
3. An object inside the value was written. Each step only notes its position for the addresses that
   it wrote. Which of those are inside the value is decided at the end (`_note_writes_inside`).

So a step costs the same for an actor of any size. The actor is walked only at the end, and when its
instance is replaced.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...actors import App, _native
from ..objects.graph import Writes
from ..objects.references import with_serial
from ..objects.values import ABSENT, Values, buffer_contents, labeled
from .object_texts import ObjectTexts
from .object_views import follow, split_at_anchor
from .values import Row

Position = tuple[int, int]
"""The index of an entry of the log, and the ordinal of a step in that entry."""


@define(eq=False)
class LastWrite:
    """Follows one value from a checkpoint on. Call `note_step` after each step."""

    read: Callable[[], tuple[App, Any]]
    """Returns the active App, and the actor or None."""
    path: list[str]
    _change: Row = field(factory=dict[str, Any], init=False)
    """The latest change found so far, as `result` returns it."""
    _written_at: dict[int, Position] = field(factory=dict[int, Position], init=False)
    """The last write to each address."""
    _app: Any = field(default=None, init=False)
    _actor: Any = field(default=None, init=False)
    _texts: ObjectTexts = field(init=False)
    _anchor: Any = field(default=None, init=False)
    """The object from which the path is followed: the last of the path's anchors, or the actor
    if the path has none. There are two special values:

    - None: the object does not exist yet, and has to be looked for after each step.
    - ABSENT: the object has existed, and is gone."""
    _value: Any = field(default=ABSENT, init=False)
    """What the path leads to now, or ABSENT. `_text` is its short text, or None if it is ABSENT."""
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
        # Kind 1: follow the path again if it may lead elsewhere now.
        may_differ = is_replaced or self._anchor is None or not self._holders.isdisjoint(writes)
        if may_differ:
            old_value, old_text = self._value, self._text
            self._follow_path()  # This sets `_value` and `_text` to the new ones.
            # A value with an identity, such as a list, has changed if another object is in its
            # place, even an equal one. A number or a string has changed only if it differs. The
            # same goes for every value of a replaced actor, since all of its objects are new.
            identity_counts = not is_replaced and self._texts.values.has_identity(old_value)
            is_other_object = self._value is not old_value
            if is_other_object and (identity_counts or not self._equals(old_value, old_text)):
                self._change = {"position": position, "was": old_text, "text": self._text}
        # Kind 2: compare the buffers with their copy from before the step. If this step has also
        # replaced the value, keep that change, which has the old and the new text.
        if self._content or may_differ:
            old_content = self._content
            self._content = buffer_contents(self._value)
            if old_content != self._content and self._change.get("position") != position:
                self._change = {"position": position, "is_inside": True}
        writes.clear()

    def result(self) -> Row:
        """Return the last change with its position, or {} if there was none. A write inside the
        value is reported without the old and the new text.
        """
        self._note_writes_inside()
        return self._change

    def _equals(self, old_value: Any, old_text: str | None) -> bool:
        """Return whether the value equals its predecessor. Equal texts suffice, except for a tuple:
        its text shows only its first items, so the tuples are compared too.
        """
        if old_text != self._text:
            return False
        return type(old_value) is not tuple or old_value == self._value

    def _follow_path(self) -> None:
        """Find the value that the path leads to now, and the objects on the way that hold it."""
        serial, labels = split_at_anchor(self.path)
        if self._anchor is None and self._actor is not None:
            self._anchor = self._find_object(serial) if serial else self._actor
        # The trail has the anchor, each object on the way, and last the value. An anchor that does
        # not exist yet leads nowhere, just like one that is gone.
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
        graph_codec = self._app.actor_type(type(self._actor)).graph_codec
        return with_serial(graph_codec.entries_of(self._actor), serial)

    def _addresses(self, value: object) -> list[int]:
        """Return the addresses under which the undo log may name a value: its own, and that of its
        `__dict__`.
        """
        if not self._texts.values.has_identity(value):
            return []
        has_dict = type(value).__dictoffset__ != 0
        return [id(value), id(_native.attributes_of(value))] if has_dict else [id(value)]

    def _note_writes_inside(self) -> None:
        """Find the last write to an object inside the value (kind 3), and make it the change if it
        is later than the one found so far. Then forget the noted writes.
        """
        addresses = (address for part in self._own_parts() for address in self._addresses(part))
        positions = (
            self._written_at[address] for address in addresses if address in self._written_at
        )
        latest = max(positions, default=None)
        if latest is not None and latest > self._change.get("position", (0, 0)):
            self._change = {"position": latest, "is_inside": True}
        self._written_at.clear()

    def _own_parts(self) -> list[Any]:
        """Return the objects and containers of the value, and those that the actor reaches only
        through it.
        """
        values = self._texts.values
        # `held_by` yields its argument if that is an object or a container, and otherwise those
        # that it refers to, as a tuple does.
        own = [] if self._value is ABSENT else [*values.held_by(self._value)]
        if not own or not self._written_at:
            return []
        graph_codec = self._app.actor_type(type(self._actor)).graph_codec
        # Find the objects that the actor reaches without passing through the value. Those are
        # shared, and so are not inside the value.
        reached_otherwise = graph_codec.census_without(self._actor, self._value)
        seen = set(map(id, own))
        # Here `holder` is an object inside the value, and not one along the path.
        for holder in own:  # The loop appends to `own`, and so visits the parts of parts too.
            # A pair is a name, key or position with its value. It is searched as a whole, since a
            # key may be an object too.
            for pair in (*values.attributes(holder).items(), *labeled(values.items(holder))):
                for part in values.held_by(pair):
                    if id(part) not in seen and not reached_otherwise.has(part):
                        seen.add(id(part))
                        own.append(part)
        return own
