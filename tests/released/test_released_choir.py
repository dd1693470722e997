"""The builds that a release has accepted or refused get the same verdicts from this one,
under the cluster versions that it knew."""

from contextlib import ExitStack, suppress

import pytest
from choir_builds import BUILDS
from choir_store import SINGERS, imported, serving
from samples.releases import frozen_verdicts  # noqa: F401 (a fixture)
from stores import HERE, expected_answers, releases_with, unpack

from leftfold import Folded
from leftfold.testing import UpgradeRefused

pytestmark = [
    pytest.mark.parametrize("release", releases_with("choir")),
    pytest.mark.filterwarnings("ignore"),  # The choir declares none of its losses.
]


@pytest.mark.campaign
def test_a_log_replays_with_the_verdicts_that_it_got(release, tmp_path):
    *_, expected = expected_answers(release, "choir", "killed")
    directory = tmp_path / "replica"
    unpack(HERE / release, "choir", "killed", directory)
    assert not any(directory.glob("snapshots/*"))

    with imported(0, tmp_path) as choir, serving(directory, len(BUILDS) - 1) as client:
        assert [*client.ask(choir.roll_call())] == expected


@pytest.mark.usefixtures("frozen_verdicts")
def test_the_same_builds_get_the_same_verdicts_under_version_15(release, tmp_path):
    roll_calls = expected_answers(release, "choir", "killed")
    with ExitStack() as stack:
        modules = [stack.enter_context(imported(at, tmp_path)) for at in range(len(BUILDS))]
        active = modules[0]
        fold = Folded(active.app)
        for key in range(SINGERS):
            fold.at(active.Singer, key).join()

        for build, module, expected in zip(BUILDS, modules, roll_calls, strict=True):
            with suppress(UpgradeRefused):
                fold.upgrade(module.app)
                active = module
            assert [*fold.ask(active.roll_call())] == expected, build.name
