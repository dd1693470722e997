"""`breakpoint()` in a handler stops a Folded, and changes no outcome anywhere else."""

import pdb  # noqa: T100
import sys

import pytest

from leftfold import Actor, App, Folded, command, query
from leftfold.actors.determinism.breakpoints import BREAKPOINTS
from leftfold.actors.machine.machine import Machine
from leftfold.runtime.logic.failure_reports import TRACEBACK_NS, FailureReports
from leftfold.tools.replicas.event_text import breakpoint_text


class Account(Actor[str]):
    cents: int = 0

    @command
    def deposit(self, cents: int) -> int:
        breakpoint(header="here")  # noqa: T100
        self.cents += cents
        return self.cents

    @command
    def debug(self) -> None:
        pdb.Pdb(readrc=False)

    @query
    def balance(self) -> int:
        breakpoint()  # noqa: T100
        return self.cents


app = App(actors=[Account])


@pytest.fixture
def stops(monkeypatch):
    """The function and the arguments of each stop."""
    stops = []

    def stop(**arguments):
        stops.append((sys._getframe(1).f_code.co_name, arguments))

    monkeypatch.setattr(sys, "breakpointhook", stop)
    yield stops
    BREAKPOINTS.skipped.clear()


def replica_of(fold: Folded) -> Machine:
    machine = Machine(app, seed=fold.machine.seed)
    for index, entry in enumerate(fold.log, 1):
        assert machine.apply_entry(index, entry.time_ns, entry.kind, entry.body) == entry.egress
    return machine


@pytest.mark.parametrize("strict", [True, False])
def test_only_a_folded_stops_and_does_so_in_the_handler(stops, strict):
    fold = Folded(app, strict=strict)
    assert fold.at(Account, "ann").deposit(5) == fold.at(Account, "ann").balance() == 5
    replica_of(fold)
    fold.check_replay()

    assert stops == [("deposit", {"header": "here"}), ("balance", {})]


def test_a_replica_refuses_pdb_itself():
    fold = Folded(app)
    replica = replica_of(fold)
    fold.at(Account, "ann").debug()
    entry = fold.log[-1]

    assert b"A110" in replica.apply_entry(3, entry.time_ns, entry.kind, entry.body)
    assert "write breakpoint()" in replica.failures.recent[3, 0].message
    assert __file__ in replica.refused_line(3, 0)


def test_an_older_log_replays_as_it_ran(stops):
    fold = Folded(app, rules=10)
    fold.at(Account, "ann").deposit(5)
    replica_of(fold)

    assert len(stops) == 2


def test_a_replica_says_how_to_stop_there_once_a_minute(stops):
    fold, sent, now_ns = Folded(app), [], 0
    reports = FailureReports(sent.append, lambda: now_ns)
    fold.at(Account, "ann").deposit(5)
    reports.ignore(replica_of(fold))
    assert not reports.is_pending(fold.machine)
    for now_ns in 0, 1, TRACEBACK_NS:  # noqa: B007 (the clock reads it)
        machine = replica_of(fold)
        assert reports.is_pending(machine)
        reports.poll(machine)
    machine.query(fold.slot("ann", Account.balance()), 3)
    reports.poll(machine)

    first, second, of_query = (breakpoint_text(report["breakpoint"], "data") for report in sent)
    assert first == second and f"{__file__}:" in first
    assert first.endswith("leftfold replay data --to 3.0 --pdb")
    assert "run this one in a Folded" in of_query
