"""The rules of a web server whose App differs from the replicas', and lists messages in
`App(web=[...])`.

Such a list is in the web server's own code, so a release of the cluster's app does not update it. A
release that loosens a guard may also have taken the message off the list, and the web server cannot
tell.

In this file, `own` has the rules of the web server's App, and `active` those of the cluster's
active build. A rule is an `Admits`, which says whom the guard of a message admits.

Guarantee: a message that only the list exposes is never opened to all users, to guests, or to
subscriptions without a key, unless the web server's own code does so too.
"""

from attrs import evolve

from ....actors.access import Admits
from ....actors.machine.withdrawn_methods import WHILE_GUARDED
from ....actors.system_messages.access_requests import AccessRules
from ..messages.exposure import Exposure


def with_own_list(
    exposure: Exposure, own: AccessRules, active: AccessRules, withheld: set[tuple[int, int]]
) -> AccessRules:
    """The cluster's rules, extended by the listed messages that are still safe to expose.
    `active` must have a rule for everything in `own`. `withheld` is from `unguarded_emitters`."""
    calls = dict(active.calls)
    event_guards = {actor_type: dict(rules) for actor_type, rules in active.event_guards.items()}
    only_listed = exposure.app.listed_web_ids.difference(active.exposed)
    # These messages have lost their guard in the active build, so they are not exposed.
    unguarded: set[int] = set()
    for id in only_listed & own.calls.keys():
        if _has_lost_guard(own.calls[id], calls[id]):
            unguarded.add(id)
        else:
            calls[id] = _stricter(own.calls[id], calls[id])
    for actor_type, id in exposure.events.values():
        if id not in only_listed:
            continue
        own_rule, active_rule = own.readers(actor_type, id), active.readers(actor_type, id)
        if (actor_type, id) in withheld:
            # Hide the event altogether only if it is this class's own. If the class only sends
            # another class's event, the other classes keep it.
            if id in exposure.app.actor_types[actor_type].named_events.values():
                unguarded.add(id)
        elif id in event_guards.get(actor_type, ()):
            event_guards[actor_type][id] = _stricter(own_rule, active_rule)
        elif (rule := _stricter(own_rule, active_rule)) is not active_rule:
            # Give this event a rule of its own, so that the actor's other events keep theirs.
            event_guards.setdefault(actor_type, {})[id] = rule
    return evolve(
        active,
        calls=calls,
        event_guards=event_guards,
        exposed=[*active.exposed, *(only_listed - unguarded)],
        need_key=[*active.need_key, *only_listed.intersection(own.need_key)],
    )


def unguarded_emitters(
    exposure: Exposure, own: AccessRules, active: AccessRules
) -> set[tuple[int, int]]:
    """The actor type and the id of each event that only the list exposes, where it has lost its guard."""
    only_listed = exposure.app.listed_web_ids.difference(active.exposed)
    return {
        (actor_type, id)
        for actor_type, id in exposure.events.values()
        if id in only_listed
        and _has_lost_guard(own.readers(actor_type, id), active.readers(actor_type, id))
    }


def stamps_for_own_list(exposure: Exposure, own: AccessRules) -> dict[int, int]:
    """Return the stamp of each listed command and query, by id.

    A request's *stamp* tells a replica what the web server has relied on. Usually that is a build
    which exposes the method, but no build has to expose these methods. So the stamp says only that
    the guard must still name particular callers (WHILE_GUARDED), or nothing (0).
    """
    listed = exposure.app.listed_web_ids & own.calls.keys()
    return {id: WHILE_GUARDED if own.calls[id].names_callers else 0 for id in listed}


def _has_lost_guard(own: Admits, active: Admits) -> bool:
    """Return whether the active build declares no guard where the web server's App has one, or no
    longer names particular callers where that App does."""
    if active is Admits.UNDECLARED:
        return own is not Admits.UNDECLARED
    return own.names_callers and not active.names_callers


def _stricter(own: Admits, active: Admits) -> Admits:
    """Return the active build's rule, but limited to users if only that build admits guests."""
    is_opened = active is Admits.ANYONE and own is not Admits.ANYONE
    return Admits.USERS if is_opened else active
