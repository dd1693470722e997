"""Names each way in which a release or a rollback admits someone new, or may do so.

It compares two records of who may call and receive what (declared_access.py). Keywords can be
ranked: a change from `allow="owner"` to `allow="users"` widens access. Two guard functions cannot
be ranked, so every change to a guard function is reported, as is every change to a handler's check
or to its `to=`. A change that only narrows access is not reported.

`widenings` compares three kinds of subject: the guards of commands and queries (`_of_calls`), the
audiences of events (`_of_events`), and the *decisions* inside handlers, which are their checks of
the caller and their uses of `to=` (`_of_handlers`). `was` and `now` are a subject's records in the
old and the new build. A record's `code` is a digest of the code behind it, or UNKNOWN if that code
cannot be followed.

A *page* is a browser, which reaches the app through its web server, and may use only what the app
offers to pages (`Permission.web`). An event's audience is normally stored with the event when it is
emitted. With `audience="current"` (`Permission.current`), none is stored: the class's guard is
asked whenever someone reads the event, so a change to the guard affects past events too.
"""

from collections import defaultdict
from collections.abc import Iterator

from ...access import ANYONE, OWNER, USERS, Guard, class_guard
from ...access.private_events import event_guard
from ...app import App
from ...machine_state.state import State
from ...schema.field_compatibility import Schema
from ...schema.routes import ActorType
from .declared_access import (
    NOBODY,
    UNGUARDED,
    Access,
    Permission,
    access_of,
    calls_of,
    handlers_of,
    name_of_call,
    name_of_event,
    recorded_events,
    rule_of,
    saved_access,
    with_access,
)
from .guard_digests import UNKNOWN
from .handler_decisions import Decision

WIDENS, MAY_WIDEN = "widens", "may widen"
Change = tuple[str, str]
"""A finding: WIDENS or MAY_WIDEN, and a description of what has changed."""

SOME_USERS = 1
REACH = {NOBODY: 0, OWNER: SOME_USERS, USERS: 2, UNGUARDED: 3, ANYONE: 4}
"""How many callers each rule admits, as a rank. A function admits SOME_USERS. UNGUARDED ranks below
ANYONE, since a web server does not let pages use what has no guard."""
AUDIENCES = {
    NOBODY: "no client",
    OWNER: "the owner",
    USERS: "all users",
    UNGUARDED: "anyone, since there is no guard",
    ANYONE: "anyone",
}
CORRECTIONS = "Access widens: operators may now change values and call internal commands."


def widenings_between(old: App, new: App, state: State, *, is_return: bool = False) -> list[str]:
    """Return the `widenings` between two Apps that have the ids of this state.

    `is_return` is for predicting the second half of a round trip. The cluster runs `new` now, will
    switch to `old`, and then back to `new`. The result describes that switch back. By then, `new`
    may have emitted events that the state does not show yet.
    """
    recorded = state.first_events.actor_types()
    emitting = {id for id, actor in new.actor_types.items() if actor.audience.is_current}

    # Could this actor type have emitted events for its current audience? `recorded` is None if
    # there are too many actors to search, and then any type could have.
    def was_current(actor_type: int, _: int) -> bool:
        return recorded is None or actor_type in recorded or (is_return and actor_type in emitting)

    return widenings(with_access(old.shared_schema(), old, was_current), new)


def widenings(saved: Schema, app: App) -> list[str]:
    """Return a sentence for each widening from a saved schema to an App that has its ids. Return
    none if that schema records no access."""
    if (old := saved_access(saved)) is None:
        return []
    subjects = defaultdict[Change, set[str]](set)
    for changes_of in _of_calls, _of_events, _of_handlers:
        for name, change in changes_of(saved, old, app):
            subjects[change].add(name)
    sentences = [
        f"Access {verb} for {', '.join(sorted(names))}: {what}."
        for (verb, what), names in subjects.items()
    ]
    sentences.sort()
    if app.corrections and not old.corrections:
        sentences.append(CORRECTIONS)
    return sentences


def _of_calls(saved: Schema, old: Access, app: App) -> Iterator[tuple[str, Change]]:
    """Yield the changes to each command and query, each after its name. The other `_of_` functions
    do the same for their subjects."""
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


def _of_new(
    now: Permission, own_guard: Guard | None, actor: ActorType, app: App
) -> Iterator[Change]:
    """Yield the changes for a new method or event. It gives clients nothing unexpected, unless its
    `own_guard` guard is more open than its class's."""
    # Nobody could reach it before, so each way in is new.
    yield from _of_ways_in(Permission(NOBODY), now)
    guard = class_guard(actor.cls)
    if now.web or guard is None or own_guard is None:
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
        for event, id in recorded_events(actor, app).items():
            name = name_of_event(app.shared_schema(), actor.id, id)
            was = old.events.get(name_of_event(saved, actor.id, id))
            now = access_of(app).events[name]
            changes = _of_event(was, now) if was else _of_new(now, event_guard(event), actor, app)
            yield from ((f"the event {name}", change) for change in changes)


def _of_event(was: Permission, now: Permission) -> Iterator[Change]:
    """Yield the changes to who may receive an event that both builds have."""
    # For an event, NOBODY means only that pages are denied it: other clients get it, as they do an
    # unguarded event. So leaving NOBODY admits someone new only if the event is offered to pages.
    stays_hidden_from_pages = was.allow == NOBODY and not now.web
    if not stays_hidden_from_pages:
        past = ", also for earlier events" if was.current else ""
        yield from ((verb, what + past) for verb, what in _of_rule(was, now))
    yield from _of_ways_in(was, now)
    if was.web and now.web and was.needs_key and not now.needs_key:
        yield WIDENS, "pages can follow it without a key, and so learn the actors' keys"
    if now.current and not was.current and _reach(was) == SOME_USERS:
        yield WIDENS, 'with audience="current", those who get access later can fetch it too'
    # Events from a time with `audience="current"` store no audience, so they go to whomever the
    # class's guard function names. If the old build had a broad rule instead of a function, they
    # reached nobody. Changing to a function narrows access to new events, but revives those.
    had_broad_rule = _reach(was) > SOME_USERS
    has_guard_function = _reach(now) == SOME_USERS and now.allow != OWNER
    if was.was_current and had_broad_rule and has_guard_function:
        yield (
            MAY_WIDEN,
            f'its events from when it had audience="current" reach {_audience(now)} again',
        )


def _of_handlers(saved: Schema, old: Access, app: App) -> Iterator[tuple[str, Change]]:
    access = access_of(app)
    names = zip(handlers_of(saved, app), handlers_of(app.shared_schema(), app), strict=True)
    for (former_name, _), (name, _) in names:
        was, now = old.handlers.get(former_name, []), access.handlers.get(name, [])
        descriptions = *_lost_checks(was, now), *_new_receivers(was, now, access)
        yield from ((name, (MAY_WIDEN, description)) for description in descriptions)


def _lost_checks(was: list[Decision], now: list[Decision]) -> Iterator[str]:
    """Describe each check that a handler made in the old build, and that is gone or has changed."""
    kept_digests = {each.code for each in now if each.check} - {UNKNOWN}
    new_texts = {_shown_check(each) for each in now if each.check}
    for decision in was:
        if not decision.check or decision.code in kept_digests:
            continue
        check = _shown_check(decision)
        if check in new_texts:
            yield f"the check {check} has changed, or something that it depends on"
        else:
            yield f"it no longer has the check {check}"


def _shown_check(decision: Decision) -> str:
    text = f"`{decision.check}`"
    if decision.through:
        text += f" of `{decision.through}`"
    return text


def _new_receivers(was: list[Decision], now: list[Decision], access: Access) -> Iterator[str]:
    """Describe each event that a handler may send to new receivers. It widens nothing if an event
    is no longer sent, or if `to=` now narrows an event that all users used to get."""
    still_sent = {each.emits for each in now}
    # An event that is no longer sent may only have been renamed. Its digest then appears again.
    renamed_digests = {each.code for each in was if each.emits and each.emits not in still_sent}
    for sent in now:
        if not sent.emits or sent.code in renamed_digests:
            continue
        earlier = [each for each in was if each.emits == sent.emits]
        former_receivers = [each.to for each in earlier]
        if any(each.code == sent.code for each in earlier):
            continue  # The old handler sent it in the very same way.
        # The handler did not send this event before. That widens nothing if the event goes to its
        # usual audience, or if all users may get it anyway.
        if not former_receivers and (not sent.to or _is_open(sent.emits, access)):
            continue
        receivers = _receivers(sent.to)
        if sent.to in former_receivers:
            yield f"its sending of {sent.emits} to {receivers} depends on something that has changed"
        else:
            former = " or ".join(dict.fromkeys(map(_receivers, former_receivers)))
            description = f"it sends {sent.emits} to {receivers}"
            if former:
                description += f", rather than to {former}"
            yield description


def _receivers(to: str) -> str:
    return f"`{to}`" if to else "the usual audience"


def _is_open(event: str, access: Access) -> bool:
    """Return whether all users get the event of this name, from every class that emits it."""
    prefix = f"{event.rpartition('.')[2]} of "
    reaches = [_reach(each) for name, each in access.events.items() if name.startswith(prefix)]
    return min(reaches, default=SOME_USERS) > SOME_USERS


def _of_rule(was: Permission, now: Permission) -> list[Change]:
    """Compare who is admitted before and after."""
    what = f"from {_audience(was)} to {_audience(now)}"
    if (was.allow, now.allow) == (UNGUARDED, ANYONE):
        # Both admit every other client, so only pages can gain anything.
        return [(WIDENS, 'with allow="anyone", guests can use it')] if was.web and now.web else []
    if _reach(now) > _reach(was):
        return [(WIDENS, what)]
    if _reach(now) == _reach(was) == SOME_USERS and (was.code != now.code or now.code == UNKNOWN):
        changed = f"`{now.allow}` has changed, or something that it uses"
        return [(MAY_WIDEN, changed if was.allow == now.allow else what)]
    return []


def _of_ways_in(was: Permission, now: Permission) -> Iterator[Change]:
    """Yield a change for each new way to reach a method: pages, Redis clients or imports."""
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
