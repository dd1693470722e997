"""Takes a simulated cluster through one of the generator's lines of releases, with skipped ones, mistakes
and rollbacks. The generator's model predicts each verdict, and each value after it."""

from generated_apps.strict.histories import StrictHistory

from leftfold.actors.simulation.scenario import pending_timers
from leftfold.actors.system_messages.system_requests import ReleaseHold

from ..builds import build_of
from ..checks import require
from ..deployment import Deployment
from ..loop import SECOND
from .trial import Trial

STEPS = 20
"""A rollout takes seconds here, so a history is shorter than on a `Scenario`."""
YEAR_NS = 365 * 86_400 * SECOND


class Releases(Trial):
    def __init__(self, rng):
        super().__init__(rng)
        self.history = HistoryOnCluster(rng, [])
        self.build = self.history.module
        self.settings["replicated"] = {"session_timeout_ns": YEAR_NS}  # Days will pass.

    def run(self, cluster, weather):
        weather.keep_changing()
        deployment = DeploymentOverDays(cluster, weather)
        self.history.run(deployment, STEPS)
        weather.settle()
        deployment.snapshot()
        self.history.check_state()
        return self.history.told


class HistoryOnCluster(StrictHistory):
    def load(self, source):
        return build_of(source)

    def check_state(self):
        if self.model.backfills:  # They run by themselves here.
            self.finish_backfills()
        self.scenario.cluster.note(f"the history has done this: {self.told[-1]}")
        self.scenario.pause()
        require(self.scenario.is_active(self.module), "a build has taken effect unasked")
        super().check_state()

    def check_predictions(self, module, switch):
        """The tools cannot read a simulated disk."""

    def upgrade(self, module):
        self.scenario.upgrade(module)

    def roll_back(self, module, drop_values):
        self.scenario.activate(module, "back", drop_values=drop_values)


class DeploymentOverDays(Deployment):
    @property
    def timers(self):
        machine = self.machine
        return pending_timers(
            machine.app, machine.state.timers.by_id.values(), machine.state.time_ns
        )

    def advance(self, *, seconds):
        """Set all clocks forward, with enough to spare for those that a fault has set back."""
        cluster = self.cluster
        goal_ns = self.machine.state.time_ns + seconds * SECOND
        cluster.skipped_ns += 2 * seconds * SECOND
        for _ in self.attempts("log time follows the clocks"):
            self.ask_system(ReleaseHold("any entry shows the time"))
            if self.machine.state.time_ns >= goal_ns:
                break
        super().advance(seconds=0)
