"""Summarizes an app's rules of access for web servers (runtime/web/access/policy.py)."""

from functools import lru_cache
from zlib import crc32

from ...access import Admits, admitted_by
from ...app import App
from ...message import needs_key
from ...schema.routes import ActorType
from ...system_messages.access_requests import AccessRules

build_checksum = lru_cache(1)(crc32)
"""Every poll asks for that of the active build, whose record may have megabytes."""
WIDEST_FIRST = (
    Admits.ANYONE,
    Admits.UNDECLARED,
    Admits.USERS,
    Admits.OWNER,
    Admits.LISTED,
    Admits.CURRENT,
)
"""For the last two, a web server asks a replica about each reader."""


def access_rules(app: App, stamp: int = 0, build: int = 0) -> AccessRules:
    """Whom each command, query and class of events admits."""
    routes = app.commands | app.queries
    event_guards = {
        actor.id: {id: rule.admits for id, rule in actor.event_audiences.items()}
        for actor in app.actor_types.values()
        if actor.event_audiences
    }
    guarded = {id for rules in event_guards.values() for id in rules}
    return AccessRules(
        calls={id: admitted_by(route.allow) for id, route in routes.items()},
        events={id: narrowest_rule(actor, app) for id, actor in app.actor_types.items()},
        exposed=sorted(app.web_ids - guarded),
        need_key=[id for id, cls in app.messages.items() if needs_key(cls)],
        leaving=[id for id, route in app.commands.items() if route.method.leaves],
        deny_by_default=app.deny_by_default,
        stamp=stamp,
        build=build,
        event_guards=event_guards,
        exposed_with_guards=tuple(sorted(app.web_ids & guarded)),
        class_guards={id: app.actor_types[id].audience.admits for id in event_guards},
    )


def narrowest_rule(actor: ActorType, app: App) -> Admits:
    """The rule for all events of a class, at a web server that cannot tell them apart."""
    of_class = actor.audience.admits
    if of_class is Admits.UNDECLARED and app.deny_by_default:  # That admits nobody.
        return of_class
    of_events = (rule.admits for rule in actor.event_audiences.values())
    return max((of_class, *of_events), key=WIDEST_FIRST.index)
