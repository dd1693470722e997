"""Releases of data files never cost the way back to the previous code."""

import pytest

from leftfold import Actor, App, Folded, command
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST, PREVIOUS_CODE_KEPT
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.logic.upgrade_reports import upgrade_warnings


class Cart(Actor[str]):
    @command
    def price(self) -> None: ...


app = App(actors=[Cart])


def after(steps, rules=NEWEST):
    """Each step is `back`, or a build's code and data, as in `a+1`."""
    fold = Folded(app, rules=rules)
    fold.machine.load = lambda _: app
    for step in steps.split():
        names = f"{step.partition('+')[0]}\n{step}"
        body = b"" if step == "back" else BuildRecord(names, rules, b"sources").encode()
        fold.apply(EntryKind.UPGRADE, body)
    return fold


@pytest.mark.parametrize(
    ("steps", "active"),
    [
        ("a+1 b+2 b+3 back", "b+2"),
        ("a+1 b+2 b+3 back back", "a+1"),
        ("a+1 b+2 b+3 b+4 back", "b+3"),
        ("a+1 b+2 b+3 b+4 back back", "a+1"),
        ("a+1 b+2 b+3 back b+5 back back", "a+1"),
        ("a+1 b+2 b+3 back back back", "a+1"),
        ("a+1 b+2 b+3 c+4 back back", "b+3"),
        ("a+1 b+2 back a+3 back back", "a+1"),
    ],
)
def test_where_rollbacks_lead(steps, active):
    fold = after(steps)
    assert fold.machine.build.data_name == active
    fold.check_replay()


def test_older_entries_replay_as_they_did():
    assert after("a+1 b+2 b+3 back back", PREVIOUS_CODE_KEPT - 1).machine.build.data_name == "b+2"


def test_the_fingerprints_for_that_rollback_are_kept():
    fold = after("a+1 b+2")
    fold.machine.state.fingerprints = {1: 7}
    for body in BuildRecord("b\nb+3", NEWEST, b"sources").encode(), b"":
        fold.apply(EntryKind.UPGRADE, body)
        assert fold.machine.state.fingerprints == {1: 7}


@pytest.mark.parametrize(
    ("steps", "said"),
    [
        ("a+1 b+2 b+3 back", ["run `leftfold upgrade --back` again."]),
        ("a+1 b+2 back a+3 back", ["start all replicas with it."]),
        ("a+1 b+2 b+3 back back", []),
        ("a+1 b+2 b+3", []),
    ],
)
def test_a_rollback_of_only_the_data_says_so(steps, said):
    warnings = upgrade_warnings(app, after(steps).machine)
    assert [warning.partition("previous code, ")[2] for warning in warnings] == said
