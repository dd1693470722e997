"""A case runs in strict mode, mostly in Python. A replica's fast paths must give the same bytes."""

from harnesses.general_paths import general_paths, replayed

from ..findings import expect
from .registry import reader


@reader("a replay with and without the fast paths", in_process=0.5)
def _fast_paths(world):
    scenario = world.scenario
    recorded = [*(entry.egress for entry in scenario.log), scenario.machine.state_digest()]
    live_queries = world.live_answers.pages.requests.values()
    fast = replayed(scenario, live_queries)
    expect("outputs of the fast paths", fast[: len(recorded)], recorded)
    with general_paths():
        expect("outputs of the general paths", replayed(scenario, live_queries), fast)
