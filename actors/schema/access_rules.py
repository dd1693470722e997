"""What an app offers to pages without a rule of access, which `App(deny_by_default=True)` forbids.

Such an App is refused when it is defined, so no replica or web server ever serves those methods. The
exception is the event of a function: its rule may be `to=`, which shows when it is emitted. The web
server gives it to nobody without a rule, and `Folded` warns.
"""

from collections.abc import Collection, Iterable

from ..access import Admits, guard_of
from ..access.private_events import event_guard
from ..errors import DefinitionError
from ..notices.app_warnings import warn
from .routes import ActorType, Route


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


def warn_if_withheld(web: Collection[type], actor: ActorType, event: object) -> None:
    """Tell the author if no page gets this event, which was emitted without `to=`."""
    if not has_rule_for_event(actor, type(event)) and type(event) in web:
        warn(
            "W307",
            f"No page receives a {type(event).__qualname__} that a function emits without `to=`",
            "Name its receivers in `to=`, or in `@event(allow=...)`",
            at=type(event),
        )


def check_all_have_rules(
    web: Collection[type], routes: Iterable[Route], actors: Iterable[ActorType]
) -> None:
    """Raise DefinitionError, with a line for each of the `web` messages that has no rule."""
    problems = [
        f"{route.method.name}: give it{'' if route.actor.is_keyless else ' or its class'} `allow=`"
        for route in routes
        if route.allow is None and route.message in web
    ]
    problems += (
        f"the event {event.__qualname__}: give it or {actor.name} `allow=`"
        for actor in actors
        if not actor.is_keyless
        for event in actor.emits
        if event in web and not has_rule_for_event(actor, event)
    )
    if problems:
        head = (
            "With deny_by_default, all that pages may use needs a rule of access, such as "
            'allow="owner", "users" or "anyone":'
        )
        raise DefinitionError("\n  ".join([head, *problems]))
