"""Summarizes an app's rules of access for web servers (runtime/web/access/policy.py)."""

from functools import lru_cache
from zlib import crc32

from ...access import admitted_by
from ...app import App
from ...message import needs_key
from ...system_messages.access_requests import AccessRules

build_checksum = lru_cache(1)(crc32)
"""The cached checksum of the active build's record. Every poll asks for it, and the record may have
megabytes."""


def access_rules(app: App, stamp: int = 0, build: int = 0) -> AccessRules:
    """Whom each command, query and class of events admits."""
    routes = app.commands | app.queries
    event_guards = {
        actor.id: {id: rule.admits for id, rule in actor.event_audiences.items()}
        for actor in app.actor_types.values()
        if actor.event_audiences
    }
    return AccessRules(
        calls={id: admitted_by(route.allow) for id, route in routes.items()},
        events={id: actor.audience.admits for id, actor in app.actor_types.items()},
        exposed=sorted(app.web_ids),
        need_key=[id for id, cls in app.messages.items() if needs_key(cls)],
        leaving=[id for id, route in app.commands.items() if route.method.leaves],
        deny_by_default=app.deny_by_default,
        stamp=stamp,
        build=build,
        event_guards=event_guards,
    )
