"""Generated graphs and commands do what they do in plain Python, with failures, failed inner calls,
restarts, releases and rollbacks between them. Values, order and identities are compared after each."""

import importlib.util
import random
import sys

import pytest
from campaign_length import fresh_seeds, rounds
from samples import object_worlds
from samples.object_worlds import new_world, restart, scramble
from samples.world_releases import LAST, has_attributes_of, pictured, source

from leftfold import ActorFailed, Folded, Rejected

pytestmark = pytest.mark.filterwarnings("ignore::leftfold.testing.ReleaseWarning")
STEPS = 60
KINDS = *["step"] * 4, "around", "fail", "mislabel", "restart", "release", "roll back"


@pytest.fixture(scope="module")
def builds(tmp_path_factory):
    modules = []
    with pytest.MonkeyPatch.context() as patch:
        for number in range(LAST + 1):
            path = tmp_path_factory.mktemp("worlds") / "worlds.py"
            path.write_text(source(number))
            spec = importlib.util.spec_from_file_location(path.stem, path)
            modules.append(importlib.util.module_from_spec(spec))
            patch.setitem(sys.modules, path.stem, modules[-1])
            spec.loader.exec_module(modules[-1])
        yield modules


def compare(builds, seed):
    rng, fold, plain = random.Random(seed), Folded(builds[0].app), new_world()
    active, previous = 0, None
    fold.at(builds[0].Holder, "k").begin()
    for _ in range(STEPS):
        holder, number = fold.at(builds[active].Holder, "k"), rng.getrandbits(30)
        match rng.choice(KINDS):
            case "mislabel":
                with pytest.raises(ActorFailed, match="label"):
                    holder.mislabel(number)
            case "fail":
                with pytest.raises(Rejected):
                    holder.step(number, True)
            case "restart":
                restart(fold)
            case "release" if active < LAST:
                previous, active = active, rng.randint(active + 1, min(active + 2, LAST))
                fold.upgrade(builds[active].app)
            case "roll back" if previous is not None and active < LAST:
                fold.roll_back(drop_values=True)
                previous, active = None, previous
            case kind:
                holder.around(number) if kind == "around" else holder.step(number, False)
                scramble(plain, number)
        world = fold.actor(builds[active].Holder, "k").world
        assert pictured(builds[active], world) == pictured(object_worlds, plain)
        assert has_attributes_of(active, world)
        assert not builds[active].shares_tuples(world)
    fold.check_replay(every=10)


@pytest.mark.campaign
@pytest.mark.parametrize("seed", range(4))
def test_a_history_matches_plain_python(builds, seed):
    compare(builds, seed)


@pytest.mark.long
def test_fresh_histories_match_plain_python(builds):
    for seed in fresh_seeds(rounds(500)):
        compare(builds, seed)
