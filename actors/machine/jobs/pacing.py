"""Chooses the next batch of the running jobs: short enough that other clients hardly wait, and with no
visits while an exporter is far behind.

Nothing here is state. The leader writes its choice into the log, so it may depend on a clock.
"""

from collections import Counter
from math import ceil

from attrs import define, field

from ...app import App
from ...machine_state.jobs import BATCH_STEPS_MAX, Batch, StoredJob
from ...machine_state.state import State

BATCH_NS = 2_000_000
BATCH_BYTES = 1 << 20
"""The time that a batch should take, and the size of its events."""
BATCH_JOBS_MAX = 32
FIRST_STEPS = 16
"""A command's pace starts here, and each batch at most doubles it."""
LOAD_MAX = 4
"""A batch that overruns may only have lost its core, so the pace falls by no more than half, unless
the next one would still be this many times too large."""
HOLD_SHARE = 4
"""Jobs wait while 1/N of a hold's limit is used. That leaves the rest to clients' commands."""


def awaited_hold(state: State) -> str | None:
    """The exporter that jobs have to wait for, if any."""
    kept = state.events.kept
    for name, hold in state.streams.holds.items():
        room = hold.bytes_max // HOLD_SHARE
        if not hold.dropped and kept.size_bytes > room and kept.bytes_after(hold.position) > room:
            return name
    return None


def _frees(app: App, job: StoredJob) -> bool:
    ids = (call.message_id for call in job.commands)
    return all((app.commands.get(id) or app.timers[id]).method.frees for id in ids)


@define(eq=False)
class Pacer:
    """Learns how many steps of each command fit into a batch."""

    _paces: dict[int, float] = field(factory=dict[int, float])
    """By message id."""

    def plan(self, app: App, state: State, *, must_free: bool = False) -> Batch:
        """The jobs whose turn it is. `must_free`: only those that may run while memory is full. One
        that has no actors left, as after a cancellation, never waits."""
        batch: Batch = []
        must_wait = awaited_hold(state) is not None
        share, room = 0.0, BATCH_STEPS_MAX
        for job in state.jobs.running.values():
            id = job.command.message_id
            if job.waiting and (must_wait or (must_free and not _frees(app, job))):
                continue
            pace = self._paces.get(id, FIRST_STEPS)
            steps = min(job.steps_left, ceil((1 - share) * pace), room)
            batch.append((job.id, steps))
            share, room = share + steps / pace, room - steps
            if share >= 1 or not room or len(batch) == BATCH_JOBS_MAX:
                break
        return batch

    def learn(self, batch: Batch, state: State, took_ns: int, output_bytes: int) -> None:
        """This batch has been applied. Another replica may have planned it."""
        steps = Counter[int]()
        for id, count in batch:
            if job := state.jobs.find(id):
                steps[job.command.message_id] += count
        paces = {id: self._paces.get(id, FIRST_STEPS) for id in steps}
        share = sum(steps[id] / pace for id, pace in paces.items())
        hold_shares = [hold.bytes_max // HOLD_SHARE for hold in state.streams.holds.values()]
        bytes_max = max(1, min([BATCH_BYTES, *hold_shares]))
        load = max(took_ns / BATCH_NS, output_bytes / bytes_max, 1e-9)
        exact_factor = share / load
        factor_min = min(0.5, LOAD_MAX / load)
        factor_max = 2 if share > 0.5 else 1  # A small batch says little about a full one.
        factor = min(max(exact_factor, factor_min), factor_max)
        for id, pace in paces.items():
            self._paces[id] = min(max(1, factor * pace), BATCH_STEPS_MAX)
