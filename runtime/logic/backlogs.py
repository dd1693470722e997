"""Tells operators about work that waits: effects for a worker, held events for an exporter, and
dead letters for the operators themselves.

An *effect* is a call to the outside world, which a worker performs, and which is *given up* when
its retries have failed. A *hold* retains events until an exporter has read them. A *dead letter* is
an imported message that could not be applied.

The report goes to `replica.json`, at most once a second and only if it has changed. It holds dates and
not ages, so it stays true while the log is idle. Its cost depends on the number of effect classes,
holds and sources, and not on how much waits. It holds none of the app's values.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...actors.effect import is_effect
from ...actors.limits import SECOND_NS
from ...actors.machine.requests.effect_rows import backlog_warning, count_effects
from ...actors.machine_state.state import State
from ...actors.machine_state.streams import Hold
from ...actors.plain.contents import ignore_result
from ...actors.protocol.slot_layout import EVENT
from ...actors.system_messages.effect_requests import EffectCount
from ..replica.reporting import reporting
lazy from ...actors.machine.machine import Machine

REPORT_NS = SECOND_NS
WARNING_NS = 60 * SECOND_NS
"""The least time between two warnings about the same class of effects."""

Fields = dict[str, Any]


def _nothing() -> Fields:
    return {"effects": {}, "holds": {}, "dead_letters": {}}


@define(eq=False)
class BacklogReports:
    """Collects these reports in the logic process."""

    report: Callable[[Fields], None]
    clock_ns: Callable[[], int]
    _reported: Fields = field(factory=_nothing, init=False)
    """The last report that was sent."""
    _index: int = field(default=-1, init=False)
    """The last entry that was applied when that report was due."""
    _due_ns: int = field(default=0, init=False)
    _given_up: Counter[int] = field(factory=Counter[int], init=False)
    """How many effects were given up since this process started, by message id."""
    _unannounced: Counter[int] = field(factory=Counter[int], init=False)
    """How many of the given-up effects no warning has mentioned yet, by message id."""
    _warning_due_ns: dict[int, int] = field(factory=dict[int, int], init=False)
    """When the next warning about given-up effects may be sent, by message id."""
    _backlog_warning_due_ns: dict[int, int] = field(factory=dict[int, int], init=False)
    """When the next warning about a long backlog of effects may be sent, by message id."""

    def ignore(self, machine: Machine) -> None:
        """Forget the effects that a replay has given up: they were reported when that happened."""
        machine.state.timers.effects.newly_given_up.clear()

    def poll(self, machine: Machine) -> None:
        """Send a report if one is due. Call this between entries."""
        state = machine.state
        if newly_given_up := state.timers.effects.newly_given_up:
            self._given_up += newly_given_up
            self._unannounced += newly_given_up
            newly_given_up.clear()
        if state.index == self._index and not self._unannounced:
            return
        if (now_ns := self.clock_ns()) < self._due_ns:
            return
        self._index, self._due_ns = state.index, now_ns + REPORT_NS
        with reporting("The report of what waits"):
            self._send(machine, now_ns)

    def _send(self, machine: Machine, now_ns: int) -> None:
        state, streams = machine.state, machine.state.streams
        counts = count_effects(machine.app, state)
        summary: Fields = {
            "effects": {count.name: self._effect_fields(count) for count in counts},
            "holds": {name: _hold_fields(state, hold) for name, hold in streams.holds.items()},
            "dead_letters": {
                name: streams.pending_dead_letters(name)
                for name in streams.sources_to_show()
                if streams.tracking_of(name)
            },
        }
        # If the cluster was restored from a backup, show whether an operator has yet said what it
        # is for. That matters only for an app with effects, which a mere copy could repeat.
        if state.restore is not None and any(map(is_effect, machine.app.messages.values())):
            summary["awaits_purpose"] = state.restore.purpose is None
            summary["is_copy"] = bool(state.restore.copy_id)
        if summary != self._reported:
            self._reported = summary
            self.report({"backlogs": summary})
        self._warn_of_backlogs(counts, now_ns)
        # Warn of given-up effects only if no `@on_result` method learns of them. If the last
        # warning is too recent, keep the count for a later one.
        unannounced, self._unannounced = self._unannounced, Counter()
        for count in counts:
            id = count.message_id
            if not unannounced[id] or not _lacks_method(machine, id):
                continue
            if now_ns < self._warning_due_ns.get(id, 0):
                self._unannounced[id] = unannounced[id]
            else:
                self._warning_due_ns[id] = now_ns + WARNING_NS
                self.report({"warning": _given_up_text(count, unannounced[id])})

    def _warn_of_backlogs(self, counts: list[EffectCount], now_ns: int) -> None:
        due_ns = self._backlog_warning_due_ns
        for count in counts:
            if count.outlasts_period and now_ns >= due_ns.get(count.message_id, 0):
                due_ns[count.message_id] = now_ns + WARNING_NS
                self.report({"warning": backlog_warning(count)})

    def _effect_fields(self, count: EffectCount) -> Fields:
        return {
            "pending": count.pending,
            "oldest_s": count.oldest_ns / SECOND_NS if count.pending else None,
            "retry_period_s": count.period_ns / SECOND_NS or None,
            "lease_s": count.lease_ns / SECOND_NS,
            "given_up": self._given_up[count.message_id],
            "kept": count.given_up,
            "groups": count.groups,
            "pauses": count.pauses,
            "paused": count.paused,
            "per_second": count.per_second or None,
            "backlog_s": count.backlog_s,
            "turn_s": count.turn_ns / SECOND_NS or None,
        }


def _hold_fields(state: State, hold: Hold) -> Fields:
    """Describe a *hold*: the events that the cluster retains for one exporter."""
    oldest = state.events.read(hold.position, 1)  # Its header ends with the event's time.
    return {
        "waiting_bytes": state.events.kept.bytes_after(hold.position),
        "bytes_max": hold.limit_bytes,
        "oldest_s": EVENT.unpack_from(oldest)[-1] / SECOND_NS if oldest else None,
        "age_max_s": hold.limit_s,
        "is_dropped": bool(hold.dropped),
    }


def _lacks_method(machine: Machine, id: int) -> bool:
    """Return whether some actor starts effects of this class, but has no `@on_result` method for
    them."""
    routes = (route for route in machine.app.results.values() if route.message_id == id)
    return any(route.method.function is ignore_result for route in routes)


def _given_up_text(count: EffectCount, newly_given_up: int) -> str:
    what = (
        f"1 {count.name} effect was"
        if newly_given_up == 1
        else f"{newly_given_up:,} {count.name} effects were"
    )
    if not count.given_up:
        return f"{what} given up. None is kept for a retry."
    return f"{what} given up. `leftfold effects --given-up` lists {count.given_up:,}."
