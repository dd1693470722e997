"""The rules of a web server whose App differs from the replicas', and lists messages in
`App(web=[...])`.

Such a list is in the web server's own code, so a release of the cluster's app does not update it. A
release that loosens a guard may also have taken the message off the list, and the web server cannot
tell.

In this file, `own` has the rules of the web server's App, and `active` those of the cluster's
active build.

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
    added = exposure.app.listed_web_ids.difference(active.exposed)
    unguarded: set[int] = set()
    for id in added & own.calls.keys():
        if _has_lost_guard(own.calls[id], calls[id]):
            unguarded.add(id)
        else:
            calls[id] = _stricter(own.calls[id], calls[id])
    for actor_type, id in exposure.events.values():
        if id not in added:
            continue
        own_rule, active_rule = own.readers(actor_type, id), active.readers(actor_type, id)
        if (actor_type, id) in withheld:
            # If this class only borrows the event, the other classes keep it.
            if id in exposure.app.actor_types[actor_type].named_events.values():
                unguarded.add(id)
        elif id in event_guards.get(actor_type, ()):
            event_guards[actor_type][id] = _stricter(own_rule, active_rule)
        elif (rule := _stricter(own_rule, active_rule)) is not active_rule:
            # The actor's other events stay open.
            event_guards.setdefault(actor_type, {})[id] = rule
    return evolve(
        active,
        calls=calls,
        event_guards=event_guards,
        exposed=[*active.exposed, *(added - unguarded)],
        need_key=[*active.need_key, *added.intersection(own.need_key)],
    )


def unguarded_emitters(
    exposure: Exposure, own: AccessRules, active: AccessRules
) -> set[tuple[int, int]]:
    """The actor type and the id of each event that only the list exposes, where it has lost its guard."""
    added = exposure.app.listed_web_ids.difference(active.exposed)
    return {
        (actor_type, id)
        for actor_type, id in exposure.events.values()
        if id in added
        and _has_lost_guard(own.readers(actor_type, id), active.readers(actor_type, id))
    }


def stamps_for_own_list(exposure: Exposure, own: AccessRules) -> dict[int, int]:
    """The stamps of the listed commands and queries, which no build has to expose."""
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
