"""Copies of a scenario's machine, which must reach its verdict on a build in two other ways."""

from contextlib import contextmanager
from unittest import mock

from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.releases.converting import preparation
from leftfold.actors.releases.predicting.screening import mistakes_in
from leftfold.tools.history.comparing.check_worker import try_build

from ..findings import expect


@contextmanager
def predicted(scenario, app):
    """The block offers this App. The step of `upgrade --check` that gives the verdict must foresee
    the refusal and the drops from a snapshot, and a replica that prepares must agree."""
    apps = [*scenario.offered, app]
    record = BuildRecord(str(len(apps) - 1), NEWEST)
    checker = _restored(scenario, apps)
    refusal = try_build(checker, record)
    with _prepared(scenario, apps, record.encode()) as failure:
        if failure and not mistakes_in(checker, record):
            expect("failure of the preparation", failure, refusal)
        try:
            yield
        finally:
            expect("predicted refusal", refusal, scenario.machine.refused_build)
            if not refusal:
                expect("predicted drops", checker.release.drops, scenario.machine.release.drops)


def rolled_back(scenario):
    """The block rolls the release back. A replica that prepares must agree."""
    return _prepared(scenario, scenario.offered, scenario.machine.state.previous_build)


@contextmanager
def _prepared(scenario, apps, build):
    twin = _restored(scenario, apps)
    with mock.patch.object(preparation, "SMALL_ACTORS", 0):
        begun = twin.begin_preparing(build)
    while begun and begun.backlog and not begun.failure:
        twin.prepare_slice(2)
    first = len(scenario.log)
    try:
        yield begun and begun.failure
    finally:
        for entry in scenario.log[first:]:
            twin.apply_entry(twin.state.index + 1, entry.time_ns, entry.kind, entry.body)
        machine = scenario.machine
        expect("refusal after a preparation", twin.refused_build, machine.refused_build)
        expect("prepared state", twin.state_digest(), machine.state_digest())


def _restored(scenario, apps):
    machine = scenario.machine
    return Machine.restore(
        apps[0],
        machine.limits,
        machine.seed,
        machine.snapshot(verify=False),
        load=lambda record: apps[int(record.names or 0)],
    )
