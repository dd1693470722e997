"""What the rules of access for events need of the actors that emit them."""

from ..access import Admits, guard_of
from ..access.private_events import event_guard
from .routes import ActorType


def has_rule_for_event(actor: ActorType, event: type) -> bool:
    """Whether the event, or the class that emits it, says who may receive it."""
    return actor.audience_of(actor.emits[event]).admits is not Admits.UNDECLARED


def check_event_guards(actor: ActorType) -> None:
    """Raise DefinitionError if the guard of an event needs an actor or a key that this class lacks."""
    key = None if actor.is_keyless else tuple if actor.has_text_keys else actor.key
    emitter = "a function" if actor.is_keyless else actor.name
    for event in actor.emits:
        if guard := event_guard(event):
            guard_of(guard.allow, f"{event.__qualname__}, which {emitter} emits", key)
