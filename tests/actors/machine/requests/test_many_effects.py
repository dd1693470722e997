"""No step takes long, even with 100,000 groups and a million effects that wait."""

import gc
import time
from collections import Counter

import pytest
from apps.neighbors import Mail, Team, app

from leftfold import Folded
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages import effect_requests
from leftfold.actors.system_messages import system_requests as requests

GROUPS, EFFECTS_PER_GROUP = 100_000, 10
PAUSE_MAX_MS = 50
SECOND = 10**9


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.filterwarnings("ignore:.*W[25]0")
def test_no_step_takes_long():
    """CPU time includes the stalls of a virtual machine, but those do not hit the same step twice."""
    first = long_steps()
    second = long_steps() if first else {}

    assert {step: (first[step], second[step]) for step in first.keys() & second.keys()} == {}


def long_steps():
    """The milliseconds of each step that takes too long, by its name and number."""

    def timed(name, function, *arguments):
        began_s = time.thread_time()
        result = function(*arguments)
        took_ms = (time.thread_time() - began_s) * 1e3
        counts[name] += 1
        if took_ms >= PAUSE_MAX_MS:
            found_ms[name, counts[name]] = took_ms
        fold.log.clear()
        return result

    def ask(request):
        return timed(type(request).__name__, fold.ask_system, request)

    def look():
        ask(effect_requests.CountEffects())
        ask(requests.ListEffects())
        return ask(requests.ReadyEffects([id], 100, full, with_suspects=True)).groups

    fold, counts, found_ms = Folded(app, strict=False), Counter(), {}
    id, timers = fold.app.id_of(Mail), fold.machine.state.timers
    full = [f"{id}/team={number}" for number in range(400)]
    gc.disable()  # As in the logic process, which collects between entries.
    try:
        mail = Team.mail(EFFECTS_PER_GROUP)
        firsts = [timed("start", fold.ask, str(number), mail)[0] for number in range(GROUPS)]
        assert len(look()) == 100
        for key in firsts:
            ask(requests.LeaseEffect(key))
            ask(requests.FailEffect(key, 1, "429", 999 * SECOND, False, "group", 60 * SECOND))
        assert not look()

        fold.time_ns += 60 * SECOND
        while timers.effects.held[id].effects:
            timed("the end of the pauses", fold.apply, EntryKind.TIME, b"")
        assert len(look()) == 100
        timed("a release", timers.effects.group_by, {id: "region"})
        while timed("regrouping", timers.regroup_effects):
            pass
        assert len(look()) == 1
    finally:
        gc.enable()
    return found_ms
