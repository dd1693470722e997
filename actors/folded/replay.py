"""Replays the log of a `Folded`, the test harness for apps, with restarts from snapshots. That
finds results which depend on more than the log."""

from collections.abc import Sequence

from ..app import App
from ..machine.interruptions import LoggedEntry
from ..machine.machine import Machine, Outputs
from ..snapshot.reader import LoadBuild


def check_replay(
    original: Machine, log: Sequence[LoggedEntry], app: App, load: LoadBuild | None, *, every: int
) -> None:
    """Raise AssertionError unless a replay gives the logged outputs and the original's state.

    The replay begins with `app`, and restarts from a snapshot after every `every` entries.
    """
    limits, seed = original.limits, original.seed
    machine = Machine(app, limits, seed, load=load)
    for index, entry in enumerate(log, 1):
        outputs = Outputs()
        machine.apply(index, entry.time_ns, entry.kind, entry.body, outputs=outputs)
        assert bytes(outputs.egress) == entry.egress, f"entry {index} produced different outputs"
        if index % every == 0:
            chunks = list(machine.snapshot())
            machine = Machine.restore(app, limits, seed, chunks, load=load)
    assert machine.state_digest() == original.state_digest(), "the state differs"
