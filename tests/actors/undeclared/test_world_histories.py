"""Generated graphs and commands do what they do in plain Python, with failures, failed inner calls,
restarts, releases and rollbacks between them. Values, order and identities are compared after each."""

import importlib.util
import random
import sys

import pytest
from campaign_length import fresh_seeds, rounds
from samples import object_worlds
from samples.object_worlds import new_world, restart, scramble
from samples.prepared_releases import prepared_release, whole_conversions
from samples.world_releases import LAST, has_attributes_of, pictured, source

from leftfold import ActorFailed, Folded, Rejected

pytestmark = pytest.mark.filterwarnings("ignore::leftfold.testing.ReleaseWarning")
STEPS = 60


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


def run_step(rng, holder, plain):
    number = rng.getrandbits(30)
    match rng.choice(["step"] * 4 + ["around", "fail", "mislabel"]):
        case "mislabel":
            with pytest.raises(ActorFailed, match="label"):
                holder.mislabel(number)
        case "fail":
            with pytest.raises(Rejected):
                holder.step(number, True)
        case kind:
            holder.around(number) if kind == "around" else holder.step(number, False)
            scramble(plain, number)


def release_between_steps(rng, fold, app, holder, plain):
    """Returns whether the switch has taken the early copy."""
    with whole_conversions() as load, prepared_release(fold, app, rng.choice((1, 4, 64))):
        for _ in range(rng.randrange(12)):
            fold.machine.prepare_slice(rng.choice((1, 8, 64)))
            run_step(rng, holder, plain)
    assert not fold.machine.refused_build
    return not load.called


def compare(builds, seed):
    """Returns how many releases have taken an early copy."""
    rng, fold, plain = random.Random(seed), Folded(builds[0].app), new_world()
    active, previous, early_copies = 0, None, 0
    fold.at(builds[0].Holder, "k").begin()
    for _ in range(STEPS):
        holder = fold.at(builds[active].Holder, "k")
        match rng.choice(["step"] * 7 + ["restart", "release", "roll back"]):
            case "restart":
                restart(fold)
            case "release" if active < LAST:
                previous, active = active, rng.randint(active + 1, min(active + 2, LAST))
                app = builds[active].app
                if rng.random() < 0.3:
                    fold.upgrade(app)
                else:
                    early_copies += release_between_steps(rng, fold, app, holder, plain)
            case "roll back" if previous is not None and active < LAST:
                fold.roll_back(drop_values=True)
                previous, active = None, previous
            case _:
                run_step(rng, holder, plain)
        world = fold.actor(builds[active].Holder, "k").world
        assert pictured(builds[active], world) == pictured(object_worlds, plain)
        assert has_attributes_of(active, world)
        assert not builds[active].shares_tuples(world)
    fold.check_replay(every=10)
    return early_copies


@pytest.mark.campaign
def test_histories_match_plain_python(builds):
    early_copies = [compare(builds, seed) for seed in range(6)]

    assert sum(early_copies) >= 3


@pytest.mark.long
def test_fresh_histories_match_plain_python(builds):
    for seed in fresh_seeds(rounds(500)):
        compare(builds, seed)
