"""Decides which of the app's events each plain actor (a subclass of `Actor`) may emit, including
events that some other code has built.

The app's events are the events that its own modules define. An actor *names* some of them in its
code (mentions.py), and *borrows* all others. A *guard* is an `allow=`, which says who may receive
an event. A message is *for pages* if browsers may use it (`web=True`). Whether an actor may emit an
event depends only on declarations:

- The event's own guard must suit the actor's keys.
- An event for pages needs a guard, and must say whether pages may learn the actors' keys.
- A borrowed event for pages needs a guard of its own, or `to=`: nothing says that the actor's
  guard was meant for it.
- A class that pages know nothing of cannot borrow an event for pages, which would reveal it.

Any other event is *withheld*, and emitting it fails the command. checks/mistakes/emit_calls.py refuses
that at import where the source shows it.
"""

from collections import Counter
from collections.abc import Collection, Iterable

from attrs import frozen

from ..access.private_events import event_guard
from ..actor import Declaration
from ..errors import DefinitionError
from ..fields.annotations import prepare_annotations
from ..fields.text_keys import text_key_of
from ..message import is_event, message_id, message_names
from ..schema.access_rules import check_event_guard, objection_of_pages, objection_to_unaddressed
from ..schema.routes import Objection, SharedEvents
from ..undeclared.naming.names import Names


def defined_events(names: Names, taken: Iterable[type]) -> list[type]:
    """Return the events of these modules, except for the messages in `taken`.

    An incomplete event is left out. So is an event that shares a name or an id with another
    message, since it must belong to another app.
    """
    taken = set(taken)
    events = [cls for _, cls in sorted(names.classes.items()) if is_event(cls) and cls not in taken]
    uses = Counter(label for cls in (*taken, *events) for label in _labels_of(cls))
    distinct = (cls for cls in events if all(uses[label] == 1 for label in _labels_of(cls)))
    return [*filter(_is_complete, distinct)]


def _is_complete(event: type) -> bool:
    """Return whether all of an event's types are defined at run time, and not only for type
    checkers."""
    try:
        prepare_annotations(event)
    except NameError:
        return False
    return True


def _labels_of(message: type) -> set[str | int | None]:
    """Return the names and the id that tell a message from others, in a log and for pages."""
    return {*message_names(message), message_id(message), message.__name__} - {None}


@frozen
class Emitter:
    """A class that emits events: a plain actor class, or the made-up class that hosts the app's
    standalone functions."""

    cls: type
    declared: Declaration
    """The class's declaration, with the events that its code names."""
    listed: tuple[type, ...]
    """The events in the class's `emits=`. They are never withheld: if one is unsuitable, the App's
    checks refuse the whole App."""
    is_keyless: bool
    listed_for_web: Collection[type]

    def share_of(self, events: Iterable[type]) -> tuple[tuple[type, ...], SharedEvents]:
        """Return the events that this class may emit, and a record of which are borrowed and why
        the others are withheld."""
        named = self.declared.emits
        objections = {event: self._objection(event) for event in named if event not in self.listed}
        kept = (event for event in named if not objections.get(event))
        messages = (*kept, *(method.message for method in self.declared.methods))
        # Pages know the class if one of its methods, or an event that it names and may emit, is
        # for pages.
        is_exposed = any(map(self._is_for_pages, messages))
        borrowed = [event for event in events if event not in named]
        objections |= {event: self._objection_to_borrowing(event, is_exposed) for event in borrowed}
        withheld = {event: objection for event, objection in objections.items() if objection}
        emits = tuple(event for event in (*named, *borrowed) if event not in withheld)
        return emits, SharedEvents(frozenset(borrowed), withheld)

    def _is_for_pages(self, message: type) -> bool:
        return bool(vars(message).get("__web__")) or message in self.listed_for_web

    def _objection(self, event: type) -> Objection | None:
        """Return why this class may not emit an event that it names, or None if it may."""
        key = tuple if text_key_of(self.cls) else self.declared.key
        try:
            check_event_guard(event, self.cls.__qualname__, None if self.is_keyless else key)
        except DefinitionError as error:
            return Objection(
                str(error), "Give the event a guard that suits each class that emits it"
            )
        if self.is_keyless or not self._is_for_pages(event):
            return None
        return objection_of_pages(self.cls, event)

    def _objection_to_borrowing(self, event: type, is_exposed: bool) -> Objection | None:
        """Return why this class may not borrow an event, or None if it may. `is_exposed` says
        whether pages already know the class."""
        objection = self._objection(event)
        if not self._is_for_pages(event):
            return objection
        name, actor = event.__qualname__, self.cls.__qualname__
        # An event for pages that has no guard of its own can still be emitted with `to=`.
        if objection and not event_guard(event):
            objection = objection_to_unaddressed(self.cls, event)
        if is_exposed:
            return objection
        remedy = f"Write `class {actor}(Actor[...], emits=[{name}])`"
        if self.is_keyless:
            remedy = f"Name {name} in the function, or emit it from an actor"
        return Objection(f"{name} is for pages, which know nothing of {actor}", remedy)
