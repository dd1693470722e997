"""Warns when a count that all actors share has passed half of its limit.

The counts are polled between entries of the log, so commands pay nothing. The warning names the
method or the class with the largest share.
"""

from collections import Counter
from itertools import islice

from ...app import App
from ...limits import HOLDS_MAX, KNOWN_SOURCES_MAX, Limits
from ...machine_state.pending_effects import EFFECT, decode_effect
from ...machine_state.state import State
from ...machine_state.wills import OWNERS_MAX
from ..notices import limit_warnings as remedies
from ..notices.app_warnings import UNKNOWN
from ..notices.limit_warnings import near_limit

TIMERS_SAMPLE = 1_000


class SharedCounts:
    """Watches the counts of one machine."""

    def __init__(self) -> None:
        self._timers_max_named = 0
        """The limit on timers that the last warning was about. It saves sampling the timers
        again."""

    def check(self, app: App, state: State, limits: Limits) -> None:
        """Warn about each count that has passed half of its limit. Call this between entries."""
        timers = len(state.timers.by_id)
        if timers > limits.timers_max // 2 and limits.timers_max != self._timers_max_named:
            self._timers_max_named = limits.timers_max
            what, method = "pending timers and effects in all", _usual_timer(app, state)
            near_limit(what, timers, limits.timers_max, remedies.TIMERS_REMEDY, at=method)
        if (actors := state.actors_count) > limits.actors_max // 2:
            largest = app.actor_types[max(state.actors, key=lambda id: len(state.actors[id]))].cls
            near_limit(
                "actors in all", actors, limits.actors_max, remedies.ACTORS_REMEDY, at=largest
            )
        if (sessions := state.sessions.lasting_count) > limits.sessions_max // 2:
            near_limit(
                "sessions", sessions, limits.sessions_max, remedies.SESSIONS_REMEDY, at=UNKNOWN
            )
        if (users := len(state.wills.by_owner)) > OWNERS_MAX // 2:
            what = "users and pages with commands for leaving"
            near_limit(what, users, OWNERS_MAX, remedies.LEAVING_REMEDY, at=UNKNOWN)
        if (holds := len(state.streams.holds)) > HOLDS_MAX // 2:
            what = "exporters and destinations of posts"
            near_limit(what, holds, HOLDS_MAX, remedies.HOLDS_REMEDY, at=UNKNOWN)
        if (sources := len(state.streams.sources)) > KNOWN_SOURCES_MAX // 2:
            what = "sources of imports"
            near_limit(what, sources, KNOWN_SOURCES_MAX, remedies.SOURCES_REMEDY, at=UNKNOWN)


def _usual_timer(app: App, state: State) -> object:
    """Return the method that most of the oldest timers and effects wait for."""
    routes = Counter(
        app.results[timer.actor_type, decode_effect(timer.body).message_id]
        if timer.message_id == EFFECT
        else app.timers[timer.message_id]
        for timer in islice(state.timers.by_id.values(), TIMERS_SAMPLE)
    )
    return routes.most_common(1)[0][0].method.function
