"""Effects as operators see them: one row for each effect, or a count for each class.

The counts take a constant time per class, however many effects are pending.

A pending effect is stored in the body of a timer (effects.py). Two kinds of *throttle* may keep a
ready effect from starting: the *rate* of its class, and a *pause* of its class, group or receiver.
"""

from collections import Counter
from collections.abc import Mapping

from attrs import evolve

from ...app import App
from ...effect import is_effect, options_of, patience_ns
from ...limits import SECOND_NS
from ...machine_state.effect_groups import WHOLE_CLASS, scope_of
from ...machine_state.pending_effects import (
    CANCELLED_NS,
    NEVER_NS,
    READY,
    PendingEffect,
    decode_effect,
)
from ...machine_state.state import State
from ...machine_state.timers import Timer
from ...protocol.failure import shortened
from ...snapshot.writer import named
from ...system_messages.effect_requests import EffectCount
from ...system_messages.system_requests import EffectRow
from .effect_offers import first_offer


def class_names(app: App) -> dict[int, str]:
    """The names of the effect classes, by message id. No two are the same."""
    classes = {route.message_id: route.message for route in app.results.values()}
    uses = Counter(cls.__name__ for cls in classes.values())
    return {
        id: cls.__name__ if uses[cls.__name__] == 1 else f"{cls.__name__}#{id}"
        for id, cls in classes.items()
    }


def row_of(app: App, names: Mapping[int, str], timer: Timer) -> EffectRow:
    """Describe an effect for an operator. A later build may have removed the classes of an effect
    that was given up."""
    effect, actor = decode_effect(timer.body), app.actor_types.get(timer.actor_type)
    return EffectRow(
        effect.key,
        _name(names, effect.message_id),
        "a removed actor" if actor is None else shortened(named(actor, timer.key)),
        effect.phase.value,
        effect.started_ns,
        effect.attempts,
        effect.last_error,
    )


def pending_row_of(app: App, state: State, names: Mapping[int, str], timer: Timer) -> EffectRow:
    """Return an effect's row as `row_of` does, with the rate or the pause that the effect waits
    for."""
    held_by, until_ns = _awaited_throttle(app, state, decode_effect(timer.body))
    return evolve(row_of(app, names, timer), held_by=held_by, held_until_ns=until_ns)


def _awaited_throttle(app: App, state: State, effect: PendingEffect) -> tuple[str, int]:
    """Return what keeps a ready effect from being leased, a pause's scope or "rate", and until
    when. Returns ("", 0) if nothing does."""
    if effect.phase is READY:
        throttles, id = state.timers.throttles, effect.message_id
        for pause in throttles.pauses_of(effect, options_of(app.messages[id]).group):
            if not pause.left:  # The pause allows no further attempt for now.
                return scope_of(pause.name), pause.until_ns
        if throttles.blocks(id, state.time_ns):
            return "rate", throttles.not_before_ns[id]
    return "", 0


def count_effects(app: App, state: State) -> list[EffectCount]:
    """A count for each effect class of the app, and for each former one that has effects left."""
    names = class_names(app)
    ids = {id for id in names if is_effect(app.messages[id])} | state.timers.given_up.keys()
    return [_count(app, state, id, _name(names, id)) for id in sorted(ids)]


def backlog_warning(count: EffectCount) -> str:
    """Return the warning for operators that applies if `count.outlasts_period`."""
    return (
        f"{count.pending:,} {count.name} effects take {count.backlog_s:,.0f} s at "
        f"{count.per_second:g} a second, so some will be given up untried after "
        f"{count.period_ns / SECOND_NS:,.0f} s. Raise per_second, or start fewer."
    )


def _name(names: Mapping[int, str], id: int) -> str:
    return names.get(id) or f"message#{id}"


def _count(app: App, state: State, id: int, name: str) -> EffectCount:
    """Count the effects of one class. A class that the build no longer has can only have effects
    that were given up."""
    timers, cls = state.timers, app.messages.get(id)
    given_up = len(timers.given_up.get(id, ()))
    if cls is None or not is_effect(cls):
        return EffectCount(id, name, given_up=given_up)
    index, throttles = timers.effects, timers.throttles
    pending = index.by_class.get(id, ())
    period_ns = patience_ns(cls) or NEVER_NS  # How long after its start an effect is given up.
    oldest_ns = 0
    turn_ns = 0  # When the rate allows the next attempt, if the rate explains the backlog.
    if pending:
        oldest = timers.effect_with(next(iter(pending)))
        oldest_ns = oldest.started_ns
        interval_ns = options_of(cls).interval_ns
        if not oldest.last_error and throttles.is_spent(id, interval_ns, state.time_ns):
            turn_ns = throttles.not_before_ns.get(id, 0)
        # An earlier build may have given the oldest effect a shorter retry period.
        if oldest.give_up_ns not in (CANCELLED_NS, NEVER_NS):
            period_ns = min(period_ns, max(1, oldest.give_up_ns - oldest_ns))
    is_class_paused = index.limit_of(id, WHOLE_CLASS) == 0
    return EffectCount(
        id,
        name,
        pending=len(pending),
        next_ready=first_offer(state, id) or "",
        oldest_ns=oldest_ns,
        period_ns=0 if period_ns == NEVER_NS else period_ns,
        lease_ns=round(options_of(cls).lease_s * SECOND_NS),
        given_up=given_up,
        groups=index.ready[id].count(),
        pauses=len(index.limits.get(id, ())),
        paused=len(pending) if is_class_paused else index.held[id].effects,
        per_second=float(options_of(cls).per_second or 0),
        turn_ns=turn_ns,
    )
