"""What an app offers to pages without a rule of access, which `App(deny_by_default=True)` forbids.

Such an App is refused when it is defined, so no replica or web server ever serves those methods. The
exception is the event of a function: its only possible rule is `to=`, which shows when it is emitted.
The web server gives it to nobody without one, and `Folded` warns.
"""

from collections.abc import Collection, Iterable

from ..access import class_guard
from ..app_warnings import warn
from ..errors import DefinitionError
from .routes import ActorType, Route


def has_rule_for_events(actor: ActorType) -> bool:
    """Whether the class says who may receive its events."""
    return actor.audience is not None or class_guard(actor.cls) is not None


def warn_if_withheld(web: Collection[type], actor: ActorType, event: object) -> None:
    """Tell the author if no page gets this event, which was emitted without `to=`."""
    if not has_rule_for_events(actor) and type(event) in web:
        warn(
            "W307",
            f"No page receives a {type(event).__qualname__} that a function emits without `to=`",
            "Name its receivers, or emit it from an actor whose class has `allow=`",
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
        f"the event {event.__qualname__}: give {actor.name} `allow=` or an @audience method"
        for actor in actors
        if not actor.is_keyless and not has_rule_for_events(actor)
        for event in actor.emits
        if event in web
    )
    if problems:
        head = (
            "With deny_by_default, all that pages may use needs a rule of access, such as "
            'allow="owner", "users" or "anyone":'
        )
        raise DefinitionError("\n  ".join([head, *problems]))
