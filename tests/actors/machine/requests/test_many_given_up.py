"""No step takes long, even with a million effects that were given up, or timers that were rejected."""

import gc
import time
from collections import Counter
from datetime import timedelta

import pytest

from leftfold import Actor, App, Effect, Folded, Rejected, Retry, command, effect, timer
from leftfold.actors.machine import sweeps
from leftfold.actors.machine.quarantines import QuarantineRecord
from leftfold.actors.machine_state.pending_effects import EFFECT
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.protocol.failure import Code
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import Paced, Sweep
from leftfold.actors.system_messages import effect_requests
from leftfold.actors.system_messages import system_requests as requests

USERS, ITEMS_PER_USER, RETRIED = 10_000, 100, 100
PAUSE_MAX_MS = 50
PACE = 512
"""About as many as a leader puts into an entry of 20 ms."""
SECOND_NS = 10**9


def build():
    @effect(retry=Retry(give_up_after_s=60))
    class Mail(Effect[None]):
        number: int

    class User(Actor[str]):
        @command
        def mail(self, count: int) -> None:
            for number in range(count):
                self.context.start(Mail(number))

        @command
        def remind(self, count: int) -> None:
            for _ in range(count):
                self.context.set_timer(User.refuse(), after=timedelta(seconds=60))

        @timer
        def refuse(self) -> None:
            raise Rejected("not now")

        @command
        def leave(self) -> None:
            self.context.delete()

    return App(actors=[User]), User, Mail


class Steps:
    """Times each step of one run."""

    def __init__(self):
        app, self.user, self.mail = build()
        self.fold, self._counts = Folded(app, strict=False), Counter()
        self.took_ms = {}
        """By the name and number of the step."""

    @property
    def timers(self):
        return self.fold.machine.state.timers

    def timed(self, name, function, *arguments):
        began_s = time.thread_time()
        result = function(*arguments)
        self._counts[name] += 1
        self.took_ms[name, self._counts[name]] = (time.thread_time() - began_s) * 1e3
        self.fold.log.clear()
        return result

    def ask(self, request):
        return self.timed(type(request).__name__, self.fold.ask_system, request)

    def fill(self, message):
        for number in range(USERS):
            self.timed("start", self.fold.ask, str(number), message)
        self.fold.time_ns += 61 * SECOND_NS
        body = Paced(dict.fromkeys([EFFECT, *self.fold.app.timers], PACE)).encode()
        while self.timers.by_id:
            self.timed("shelving", self.fold.apply, EntryKind.TIME, body)
        assert self.timers.owed_count == USERS * ITEMS_PER_USER

    def disturb(self):
        """Delete an actor, quarantine two, release a build, and let what deleted actors have left expire."""
        fold = self.fold
        self.timed("deletion", fold.ask, "1", self.user.leave())
        (actor_type,) = fold.app.actor_types
        for key in b"1", b"2":
            quarantine = Quarantine(1, 0, str(Code.DIFFERENT_STATES), "User.mail", "it differs")
            record = QuarantineRecord(actor_type, key, quarantine).encode()
            self.timed("quarantine", fold.apply, EntryKind.QUARANTINE, record)
        self.ask(requests.ReleaseActor(actor_type, b"2", 1, True))
        for number in range(3, 13):
            self.timed("deletion", fold.ask, str(number), self.user.leave())
        self.timed("release", fold.upgrade, build()[0])
        assert self.timers.owed_count > (USERS - 20) * ITEMS_PER_USER

        fold.time_ns += 600 * SECOND_NS
        self.timed("sweep", fold.apply, EntryKind.TIME, Sweep(600 * SECOND_NS).encode())
        while sweeps.is_unfinished(fold.machine.state):
            self.timed("expiry", fold.apply, EntryKind.TIME, b"")


def with_effects(steps):
    steps.fill(steps.user.mail(ITEMS_PER_USER))
    steps.ask(effect_requests.CountEffects())
    page = effect_requests.ListGivenUp(steps.fold.app.id_of(steps.mail), USERS * 50, RETRIED)
    for request in effect_requests.RetryGivenUp, effect_requests.DiscardGivenUp:
        keys = [row.key for row in steps.ask(page).rows]
        assert steps.ask(request(keys)).count == RETRIED


def with_timers(steps):
    steps.fill(steps.user.remind(ITEMS_PER_USER))
    assert steps.ask(requests.ListDroppedTimers(USERS * 50)).rows
    assert steps.ask(requests.DiscardDroppedTimers(None)).count == requests.DROPPED_PER_REQUEST


def long_steps(scenario):
    steps = Steps()
    gc.disable()  # As in the logic process, which collects between entries.
    try:
        scenario(steps)
        steps.disturb()
    finally:
        gc.enable()
    longest_ms = Counter()
    for (name, _), took_ms in steps.took_ms.items():
        longest_ms[name] = max(longest_ms[name], round(took_ms, 1))
    print(dict(longest_ms))
    return {step: took_ms for step, took_ms in steps.took_ms.items() if took_ms >= PAUSE_MAX_MS}


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.filterwarnings("ignore:.*W[25]0")
@pytest.mark.parametrize("scenario", [with_effects, with_timers])
def test_no_step_takes_long(scenario):
    """CPU time includes the stalls of a virtual machine, but those do not hit the same step twice."""
    first = long_steps(scenario)
    second = long_steps(scenario) if first else {}

    assert {step: (first[step], second[step]) for step in first.keys() & second.keys()} == {}
