"""Takes a simulated cluster through the generator's releases with inverses, and through their rollbacks."""

from unittest import mock

from generated_apps.strict.inverse_histories import InverseHistory

from leftfold.actors.releases.converting import preparation

from ..builds import build_of
from ..checks import require
from ..deployment import Deployment
from .trial import Trial

RELEASES = 4


class Inverses(Trial):
    never_said = ("has stopped preparing",)

    def __init__(self, rng):
        super().__init__(rng)
        self.history = HistoryOnCluster(rng, [])
        self.build = self.history.module

    @mock.patch.object(preparation, "SMALL_ACTORS", 1)  # So that replicas prepare their switches.
    def run(self, cluster, weather):
        weather.keep_changing()
        deployment = Deployment(cluster, weather)
        self.history.run(deployment, RELEASES)
        weather.settle()
        deployment.snapshot()
        cluster.converge(*weather.members)
        self.history.check_state()
        return self.history.told


class HistoryOnCluster(InverseHistory):
    def load(self, source):
        return build_of(source)

    def check_state(self):
        self.scenario.cluster.note(f"the history has done this: {self.told[-1]}")
        self.scenario.pause()
        require(self.scenario.is_active(self.module), "a build has taken effect unasked")
        super().check_state()

    def upgrade(self, module):
        self.scenario.upgrade(module)

    def roll_back(self, module, drop_values):
        self.scenario.activate(module, "back", drop_values=drop_values)

    def activate(self, module, drop_values):
        self.scenario.activate(module, "now", drop_values=drop_values, undo_migrations=True)
