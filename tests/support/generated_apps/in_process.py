"""Runs a case on a `Scenario`, and saves its log as a data directory for the tools."""

import warnings
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from unittest import mock

from leftfold import ActorFailed, Folded, Rejected
from leftfold.actors.machine.machine import Machine
from leftfold.actors.releases.converting import preparation
from leftfold.actors.system_messages import system_requests as requests
from leftfold.actors.system_messages.effect_requests import RetryGivenUp
from leftfold.testing import BrokenInvariant, Scenario, carry
from leftfold.tools.simulation.replay_worker import save
from leftfold.tools.simulation.replayers import log_of

from .cases import CONFIDANT
from .findings import expect
from .live_answers import LiveAnswers
from .routes import ROUTES, later_type, reply_of
from .values import source
from .worlds import World

LIVE_SEEDS_STEP = 3
"""Only every third seed checks live answers, since that asks each query after each step."""


class Tolerant(Scenario):
    """Goes on after an invariant is broken, as a replica does."""

    is_sound = True

    def check_invariants(self):
        try:
            super().check_invariants()
            self.is_sound = True
        except BrokenInvariant:
            self.is_sound = False


class InProcess(World):
    def start(self):
        self.enter_context(warnings.catch_warnings())
        warnings.filterwarnings("ignore", "W202")  # The model knows what is dropped.
        warnings.filterwarnings("ignore", "W201")  # And what a rejection cannot carry.
        warnings.filterwarnings("ignore", "W209")  # One route has no method for its result.
        self.load_next_version()
        self.scenario, self.far = Tolerant(self.modules[0].app), None
        self.live_answers = LiveAnswers(self)

    @cached_property
    def given_up_keys(self):
        """Those of `model.given_up`."""
        return []

    def ask(self, *request):
        return self.scenario.ask(*request, caller=CONFIDANT)

    def far_cluster(self):
        self.far = self.far or Folded(self.modules[-1].app)
        return self.far

    def carry(self):
        carry({"near": self.scenario, self.modules[-1].FAR: self.far_cluster()})

    def settle(self, call):
        """Run what the call's command has left for later."""
        later = ROUTES[call.route].later
        if later == "returned":
            self.carry()
        elif later == "effect":
            self._lease_newest()
            self._finish(call)
        elif later == "given up":
            self.given_up_keys.append(key := self._lease_newest())
            self.scenario.ask_system(requests.FailEffect(key, 1, "not today", permanent=True))
            self.advance()
        elif later == "attempt":
            self._cancel_attempt(call)
        elif later in ("timer", "schedule", "cancelled", "job", "roll_call"):
            self.advance()

    def _lease_newest(self):
        *_, key = self.scenario.machine.state.timers.effects.by_key
        self.scenario.ask_system(requests.LeaseEffect(key))
        return key

    def _finish(self, call):
        actor = self.model.actors[call.actor]
        result = self.evaluate(source(reply_of(actor, actor.fields[call.field], call.value)))
        with suppress(ActorFailed):
            self.scenario.finish(self.scenario.effects[-1], result)

    def _cancel_attempt(self, call):
        """Make a worker's requests."""
        ask = self.scenario.ask_system
        key = self._lease_newest()
        expect("cancelled effects", ask(requests.FindCancelled([key])).keys, [])
        self.cancel_attempt(call, key)
        self.advance()
        expect("cancelled effects", ask(requests.FindCancelled([key])).keys, [key])
        if ROUTES[call.route].attempts is None:
            self._finish(call)
        else:
            ask(requests.FailEffect(key, 1, "cancelled", permanent=call.route == "abandon"))
            self.advance()

    def advance(self):
        """Time stops at each timer that fails, and all parked ones may run again."""
        for _ in range(len(self.model.parked) + 1):
            with suppress(ActorFailed):
                return self.scenario.advance(seconds=1)

    def retry_dropped(self, number):
        id = [*self.scenario.machine.state.timers.dropped][number]
        expect("retried", self.scenario.ask_system(requests.RetryDropped(id)).count, 1)
        self.advance()

    def retry_dropped_timer(self, number):
        id = [*self.scenario.machine.state.timers.dropped_timers][number]
        expect("retried", self.scenario.ask_system(requests.RetryDroppedTimers(id)).count, 1)
        self.advance()

    def retry_given_up(self, number, call, *, can_run):
        """A worker gets it with its key and its value, whatever has happened since."""
        ask, key, count = self.scenario.ask_system, self.given_up_keys[number], 0
        with suppress(Rejected):
            count = ask(RetryGivenUp([key])).count
        expect("retried", count, int(can_run))
        if can_run:
            del self.given_up_keys[number]
            leased, actor = ask(requests.LeaseEffect(key)).effect, self.model.actors[call.actor]
            app = self.scenario.machine.app
            effect = app.decode_whole(leased.message_id, leased.body, leased.version)
            type_ = later_type(actor, actor.fields[call.field], call.route)
            expect("retried effect", source(effect), source(type_.of(call.value, call.ending)))
            result = app.encode_result(effect, self.evaluate(source(call.value)))
            expect("result", ask(requests.FinishEffect(key, result)).changed, True)

    def index(self):
        return len(self.scenario.log)

    def check_state(self):
        model = self.model
        for (number, key), values in model.state.items():
            type_ = model.actors[number]
            actor = self.scenario.actor(self.evaluate(type_.name), self.python_key(type_, key))
            expect("state", source(actor), source(model.record(number, values)[1]))
        self.check_searches(self.python_query(self.scenario.query))
        self.check_live_answers()
        counts = [(job.done, job.rejected, job.failed) for job in self.scenario.jobs]
        expect("counts of the jobs", counts, [job[1:] for job in model.jobs])
        expect("dropped results", len(self.scenario.dropped), len(model.dropped))
        timers = self.scenario.machine.state.timers.dropped_timers
        expect("dropped timers", len(timers), len(model.dropped_timers))
        kept = self.scenario.machine.state.timers.given_up.values()
        expect("given-up effects", sum(map(len, kept)), len(model.given_up))
        expect("verdict of the invariant", self.scenario.is_sound, model.is_sound(model.state))

    def check_live_answers(self):
        if self.case.seed % LIVE_SEEDS_STEP == 1:
            self.live_answers.check()

    def upgrade(self):
        self.load_next_version()
        scenario = self.scenario
        chunks, first = list(scenario.machine.snapshot(verify=False)), len(scenario.log)
        scenario.upgrade(self.modules[-1].app)
        self.check_prepared(chunks, scenario.log[first:])
        self.far = None
        self.live_answers = LiveAnswers(self)
        self.advance()

    def check_prepared(self, chunks, entries):
        """A replica that has prepared its state in slices reaches the same one."""
        machine, load = self.scenario.machine, self.scenario.app_of
        twin = Machine.restore(
            self.modules[-2].app, machine.limits, machine.seed, chunks, load=load
        )
        with mock.patch.object(preparation, "SMALL_ACTORS", 0):
            prepared = twin.begin_preparing(entries[0].body)
        while prepared and prepared.backlog:
            twin.prepare_slice(2)
            expect("failure of the preparation", prepared.failure, "")
        for entry in entries:
            twin.apply_entry(twin.state.index + 1, entry.time_ns, entry.kind, entry.body)
        expect("prepared state", list(twin.snapshot()), list(machine.snapshot()))

    @cached_property
    def directory(self):
        return save_log(self.scenario, Path("data"))


def save_log(scenario, directory):
    """Write a data directory, as `simulate` does for a failure. There is no public function for it."""
    directory.mkdir()
    save(log_of(scenario), directory)
    return directory
