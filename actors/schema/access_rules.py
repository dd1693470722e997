"""Checks the rules that say who may receive an actor's events.

A *guard* is the `allow=` of an event or of its actor's class. A *page* is a web client. An actor
*names* an event if its own code mentions the class, and otherwise *borrows* it
(plain/shared_events.py).
"""

from ..access import Admits, guard_of
from ..access.private_events import event_guard, readers_of
from ..message import needs_key
from .routes import ActorType, Objection

GUARDS = '"owner", "users", a function, or "anyone" if it is public'


def has_rule_for_event(actor: ActorType, event: type) -> bool:
    """Return whether the event, or a class that names and emits it, says who may receive it."""
    is_declared = actor.audience_of(actor.emits[event]).admits is not Admits.UNDECLARED
    return is_declared and not actor.needs_receivers(event)


def check_event_guards(actor: ActorType) -> None:
    """Raise DefinitionError if the guard of an event needs an actor or a key that this class lacks."""
    key = None if actor.is_keyless else tuple if actor.has_text_keys else actor.key
    for event in actor.emits:
        check_event_guard(event, actor.name, key)


def check_event_guard(event: type, actor: str, key: type | None) -> None:
    """Check the `allow=` of one event against the key type of what emits it. `key` is None for a
    function."""
    if guard := event_guard(event):
        emitter = "a function" if key is None else actor
        guard_of(guard.allow, f"{event.__qualname__}, which {emitter} emits", key)


def objection_of_pages(actor: type, event: type) -> Objection | None:
    """Return the objection to an event of this actor class, if pages would learn something that no
    guard has offered them. Otherwise return None."""
    name, readers = event.__qualname__, readers_of(actor, event)
    if readers is Admits.UNDECLARED:
        return Objection(
            f"The event {name} has no guard, so every page could receive it",
            f"Give it or {actor.__qualname__} `allow=`: {GUARDS}",
        )
    if not readers.names_callers and needs_key(event) is None:
        return Objection(
            f"A page could follow {name} without a key, and so learn the key of every "
            f"{actor.__qualname__}",
            "Declare `@event(needs_key=True)`, or `needs_key=False` if the keys are no secret",
        )
    return None


def objection_to_unaddressed(actor: type, event: type) -> Objection:
    """Return the objection to a borrowed event for pages (plain/shared_events.py) that has no guard
    of its own."""
    name = event.__qualname__
    return Objection(
        f"{actor.__qualname__} emits {name}, which other code has built, so no guard says which "
        "pages may receive it",
        f"Give {name} its own `allow=`: {GUARDS}",
    )
