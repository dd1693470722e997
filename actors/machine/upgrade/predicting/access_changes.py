"""Names each way in which a release or a rollback admits someone new, or may do so.

Two guard functions cannot be ranked, so every change of one is named. A change that only narrows access
is not. What handlers decide, such as `to=` or `raise Forbidden`, is beyond this comparison.
"""

from collections import defaultdict
from collections.abc import Iterator

from ....access import ANYONE, OWNER, USERS, Guard, class_guard
from ....access.private_events import event_guard
from ....app import App
from ....schema.field_compatibility import Schema
from ....schema.routes import ActorType
from .declared_access import (
    NOBODY,
    UNGUARDED,
    Access,
    Permission,
    access_of,
    calls_of,
    name_of_call,
    name_of_event,
    rule_of,
    saved_access,
    with_access,
)
from .guard_digests import UNKNOWN

WIDENS, MAY_WIDEN = "widens", "may widen"
Change = tuple[str, str]
"""One of those two verbs, and what has changed."""

SOME_USERS = 1
REACH = {NOBODY: 0, OWNER: SOME_USERS, USERS: 2, UNGUARDED: 3, ANYONE: 4}
"""A function admits SOME_USERS. A web server may keep guests from what has no guard."""
AUDIENCES = {
    NOBODY: "no client",
    OWNER: "the owner",
    USERS: "all users",
    UNGUARDED: "anyone, since there is no guard",
    ANYONE: "anyone",
}
CORRECTIONS = "Access widens: operators may now change values and call internal commands."


def widenings_between(old: App, new: App) -> list[str]:
    """As `widenings`, for two Apps that have the ids of one log."""
    return widenings(with_access(old.shared_schema(), old), new)


def widenings(saved: Schema, app: App) -> list[str]:
    """A sentence for each change from a saved schema to an App that has its ids. There is none if that
    schema records no access."""
    if (old := saved_access(saved)) is None:
        return []
    subjects = defaultdict[Change, list[str]](list)
    for name, change in (*_of_calls(saved, old, app), *_of_events(saved, old, app)):
        subjects[change].append(name)
    sentences = [
        f"Access {verb} for {', '.join(sorted(names))}: {what}."
        for (verb, what), names in subjects.items()
    ]
    return [*sorted(sentences), *[CORRECTIONS] * (app.corrections and not old.corrections)]


def _of_calls(saved: Schema, old: Access, app: App) -> Iterator[tuple[str, Change]]:
    has_guards = old.has_guards
    for id, route in calls_of(app).items():
        name = name_of_call(app.shared_schema(), id)
        was, now = old.calls.get(name_of_call(saved, id)), access_of(app).calls[name]
        if was is not None:
            changes = _of_call(was, now)
        elif has_guards and now.allow == UNGUARDED and not now.web:
            changes = [(WIDENS, "it is new, and has no guard")]
        else:
            changes = _of_new(now, route.method.guard, route.actor, app)
        yield from ((name, change) for change in changes)


def _of_new(now: Permission, own: Guard | None, actor: ActorType, app: App) -> Iterator[Change]:
    """A new method or event gives clients nothing unexpected, unless its `own` guard is more open than
    that of its class."""
    yield from _of_ways_in(Permission(NOBODY), now)
    guard = class_guard(actor.cls)
    if now.web or guard is None or own is None:
        return
    if _of_rule(Permission(*rule_of(guard, actor, app)), now):
        yield WIDENS, f"it is new, and admits {_audience(now)}, unlike its class"


def _of_call(was: Permission, now: Permission) -> Iterator[Change]:
    yield from _of_rule(was, now)
    yield from _of_ways_in(was, now)
    if now.allow == NOBODY:
        return
    if was.creates and not now.creates:
        yield WIDENS, "without creates=True, callers can run it on an existing actor"
    if now.leaves and not was.leaves:
        yield WIDENS, "with leaves=True, it runs for a user who has lost access"


def _of_events(saved: Schema, old: Access, app: App) -> Iterator[tuple[str, Change]]:
    for actor in app.actor_types.values():
        for event, id in actor.emits.items():
            name = name_of_event(app.shared_schema(), actor.id, id)
            was = old.events.get(name_of_event(saved, actor.id, id))
            now = access_of(app).events[name]
            changes = _of_event(was, now) if was else _of_new(now, event_guard(event), actor, app)
            yield from ((f"the event {name}", change) for change in changes)


def _of_event(was: Permission, now: Permission) -> Iterator[Change]:
    # NOBODY withholds an event only from pages, so it widens nothing to take it off the web.
    if now.web or was.allow != NOBODY:
        past = ", also for earlier events" if was.current else ""
        yield from ((verb, what + past) for verb, what in _of_rule(was, now))
    yield from _of_ways_in(was, now)
    if was.web and now.web and was.needs_key and not now.needs_key:
        yield WIDENS, "pages can follow it without a key, and so learn the actors' keys"
    if now.current and not was.current and _reach(was) == SOME_USERS:
        yield WIDENS, 'with audience="current", those who get access later can fetch it too'


def _of_rule(was: Permission, now: Permission) -> list[Change]:
    what = f"from {_audience(was)} to {_audience(now)}"
    if (was.allow, now.allow) == (UNGUARDED, ANYONE):
        return [(MAY_WIDEN, 'allow="anyone" admits guests despite `--default-allow users`')]
    if _reach(now) > _reach(was):
        return [(WIDENS, what)]
    if _reach(now) == _reach(was) == SOME_USERS and (was.code != now.code or now.code == UNKNOWN):
        changed = f"`{now.allow}` has changed, or something that it uses"
        return [(MAY_WIDEN, changed if was.allow == now.allow else what)]
    return []


def _of_ways_in(was: Permission, now: Permission) -> Iterator[Change]:
    if now.web and not was.web:
        whom = "those in `to=`" if now.allow == NOBODY else _audience(now)
        yield WIDENS, f"it is now offered to pages, for {whom}"
    if now.redis and not was.redis:
        yield WIDENS, "it is now offered to Redis clients"
    if now.imports and not was.imports:
        yield WIDENS, "streams and other clusters can now send it"


def _reach(permission: Permission) -> int:
    return REACH.get(permission.allow, SOME_USERS)


def _audience(permission: Permission) -> str:
    return AUDIENCES.get(permission.allow, f"those whom `{permission.allow}` names")
