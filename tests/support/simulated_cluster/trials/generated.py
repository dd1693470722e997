"""Runs a case of the generator on a simulated cluster: any types, indexes, guards, deletion, timers,
jobs, effects and posts, and an upgrade with upcasters and migrations. The generator's model judges every
reply, and the whole state after each step."""

import warnings

from attrs import evolve
from generated_apps.app_source import app_source
from generated_apps.cases import Call
from generated_apps.drawing import draw_case
from generated_apps.in_process import InProcess
from generated_apps.running import run_history

from leftfold import Folded
from leftfold.actors.invariants import Invariants
from leftfold.actors.post import POST, decode_post
from leftfold.actors.protocol.slot_layout import parse_event
from leftfold.actors.system_messages import system_requests as requests
from leftfold.actors.testing import slots_of

from ..builds import build_of
from ..checks import Violation
from ..deployment import Deployment
from .trial import Trial

EVERY_WRITE = "def finish(self, written, ending, refusal):\n"
WITH_COST = f"""from simulated_cluster.costs import work

{EVERY_WRITE}    work(refusal.__name__, getattr(self, "key", None))
"""


class GeneratedApp(Trial):
    def __init__(self, rng):
        super().__init__(rng)
        case = draw_case(rng.getrandbits(32), "in-process")
        steps = [*map(_sent_by_a_client, case.steps)]
        if "upgrade" not in steps:
            steps.insert(rng.randint(1, len(steps)), "upgrade")
        self.case = evolve(case, steps=tuple(steps), readers=())
        self.build = _build(self.case, 0)

    def run(self, cluster, weather):
        weather.keep_changing()
        with OnCluster(self.case, ClusterScenario(cluster, weather)) as world:
            run_history(world)
        for finding in world.findings:
            raise Violation(f"{finding.signature}: {finding.detail}")
        return world.indexes


def _sent_by_a_client(step):
    """`leftfold call` cannot reach a simulated cluster."""
    if isinstance(step, Call) and step.source == "leftfold call":
        return evolve(step, source="blocking client for a caller")
    return step


def _build(case, version):
    source = app_source(case, version)
    assert EVERY_WRITE in source
    return build_of(source.replace(EVERY_WRITE, WITH_COST))


class ClusterScenario(Deployment):
    """The further parts of a `Scenario` that a case uses."""

    jobs = Folded.jobs
    dropped = Folded.dropped
    effects = Folded.effects
    _effects = Folded._effects

    def __init__(self, cluster, weather):
        super().__init__(cluster, weather)
        self._posts = []
        self._read_up_to = 0, 0, 0

    @property
    def app(self):
        return self.machine.app

    @property
    def is_sound(self):
        machine = self.machine
        return not any(Invariants(machine.app, ()).broken(machine.state, machine.read))

    @property
    def posts(self):
        while run := self.ask_system(requests.ReadEvents(self._read_up_to, private=True)).run:
            for slot in slots_of(run):
                self._read_up_to, _, _, _, tag, _, body, _ = parse_event(slot)
                if tag == POST:
                    self._posts.append(decode_post(body))
        return self._posts

    def finish(self, effect, result):
        key = next(pending.key for pending, other in self._effects() if repr(other) == repr(effect))
        self.ask_system(requests.FinishEffect(key, self.app.encode_result(effect, result)))


class OnCluster(InProcess):
    def __init__(self, case, scenario):
        super().__init__(case, servers={})
        self.scenario = self.blocking = scenario
        self.far = None
        self.modules.append(_build(case, 0).module)
        self.enter_context(warnings.catch_warnings())
        warnings.simplefilter("ignore")  # Of the `Folded` that stands for the other cluster.

    def index(self):
        return self.scenario.machine.state.index

    def check_state(self):
        super().check_state()
        self.scenario.pause()

    def check_live_answers(self):
        """The stand-in for pages follows one machine, and a simulated cluster has no web server."""

    def upgrade(self):
        build = _build(self.case, len(self.modules))
        self.modules.append(build.module)
        self.scenario.upgrade(build)
        self.far = None
        self.advance()

    def end_history(self):
        self.check_queries(self.python_query(self.scenario.query))
        self.scenario.weather.settle()
        self.scenario.snapshot()
