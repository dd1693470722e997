"""Clients wait while the leader screens a build, so that must not take longer with a large state."""

import time

import pytest
from samples.accounts import account, started, upcaster
from samples.releases import release, strict  # noqa: F401 (fixtures)

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.releases.converting.preparation import SMALL_ACTORS
from leftfold.runtime.logic.preparer import Preparer
from leftfold.runtime.protocol.build_names import Build
from leftfold.runtime.replica.running_command import WORDS

# ruff: noqa: F811 (tests take those fixtures)

COUNTING = upcaster("fields['cents'] = len(CALLS); CALLS.append(1)")


@pytest.fixture
def objection_among(strict):
    """The objection to a build that counts in an upcaster and drops a field, and that count."""

    def object_to_it(actors):
        old = strict(account("note: str = ''"))
        fold = started(old, **{str(key): "self.note = 'x'" for key in range(actors)})
        new = strict("CALLS = []\n" + account(body=COUNTING, options=", version=1"))
        fold.machine.load = lambda record: new.app if record.name == "new" else old.app
        offered = BuildRecord(Build(("new",)).with_screening().text, NEWEST)
        preparer = Preparer(offered, memoryview(bytearray(8 * WORDS)).cast("Q"), time.monotonic_ns)
        return preparer.objection(fold.machine), len(new.CALLS)

    return object_to_it


def test_a_small_state_is_searched_for_other_reasons(objection_among):
    objection, _ = objection_among(5)
    assert "keeps state" in objection and "Account.note is gone" in objection


def test_a_large_state_is_left_to_the_check(objection_among):
    objection, upcasts = objection_among(SMALL_ACTORS)
    assert "keeps state" in objection and "upgrade --check" in objection
    assert upcasts < 20
