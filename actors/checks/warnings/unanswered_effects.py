"""Warns a test of an effect that gets `GaveUp` only because time passed while nothing answered
it."""

from itertools import islice

from ...app import App
from ...machine_state.pending_effects import Phase, decode_effect
from ...machine_state.timers import Timers
from ..notices.app_warnings import warn

UNANSWERED = "W209"
CHECKED_MAX = 20
"""Only the oldest effects are checked, since this runs at every deadline."""


def warn_of_unanswered(app: App, timers: Timers, now_ns: int, next_ns: int) -> None:
    """Warn if an effect's retry period ends as time moves from `now_ns` to `next_ns`."""
    for id in islice(timers.effects.by_key.values(), CHECKED_MAX):
        timer = timers.by_id[id]
        if timer.deadline_ns > next_ns:
            continue
        effect = decode_effect(timer.body)
        if effect.phase is Phase.READY and now_ns < effect.give_up_ns <= next_ns:
            name = app.messages[effect.message_id].__qualname__
            warn(
                UNANSWERED,
                f"The effect {name} had no result by the end of its retry period, so it got GaveUp",
                "Before you advance that far, call `finish` with its result or with `GaveUp()`",
                about=name,
            )
