"""The ids of timers and jobs fit into a signed 64-bit integer, however long the log has become."""

from datetime import timedelta

import pytest

from leftfold import Actor, App, Effect, Folded, command, effect, timer
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine_state.timers import LATE_INDEX, position_in
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages.job_requests import StartJob
from leftfold.actors.system_messages.system_requests import RetryParked
from leftfold.testing import CommandFailed

INDEXES = [2**32, LATE_INDEX - 2, 2**36, 2**37, 2**45 - 100]


@effect
class Pay(Effect[None]):
    pass


class Payer(Actor[int]):
    ids: list[int] = []  # noqa: RUF012
    is_broken: bool = False

    @command
    def plan_in_c(self, count: int) -> None:
        self.ids += [self.context.set_timer(Payer.due(), after_ns=5) for _ in range(count)]

    @command
    def plan_in_python(self, count: int) -> None:
        self.ids += [self.context.set_timer(Payer.due(), at_ns=5) for _ in range(count)]

    @command
    def subscribe(self) -> None:
        self.is_broken = True
        self.context.schedule(Payer.due(), every=timedelta(seconds=1))

    @command
    def repair_all(self) -> int:
        return self.context.for_each(Payer.repair())

    @command
    def repair(self) -> None:
        self.is_broken = False

    @timer
    def due(self) -> None:
        assert not self.is_broken
        self.context.start(Pay())


app = App(actors=[Payer])


def at_index(index, **options):
    fold = Folded(app, strict=False, **options)
    fold.at(Payer, 1).repair()
    fold.machine.state.index = index
    return fold


@pytest.mark.parametrize("index", INDEXES)
@pytest.mark.parametrize("rules", [8, 9])
def test_c_and_python_give_the_same_rising_ids(index, rules):
    def ids_from(plan):
        fold = at_index(index, rules=rules)
        for _ in range(3):
            slots = []
            for count in 1, 40, 1:
                slots.append(fold.slot(1, plan(count)))
                fold._requests[""] += 1
            fold.apply(EntryKind.COMMANDS, b"".join(slots))
        return fold.actor(Payer, 1).ids

    ids = ids_from(Payer.plan_in_c)
    assert ids == ids_from(Payer.plan_in_python) == sorted(set(ids))
    assert len(ids) == 3 * 42
    if rules == 8:
        assert ids[0] == (index + 1) << 27, "as in release 0.3.0"
    else:
        assert position_in(ids[1]) == (index + 1, 1)


@pytest.mark.parametrize("index", INDEXES)
def test_schedules_jobs_effects_and_snapshots_work(index):
    fold = at_index(index)
    fold.at(Payer, 1).subscribe()
    with pytest.raises(CommandFailed):
        fold.advance(seconds=1)
    (parked,) = fold.machine.state.timers.parked
    job = fold.at(Payer, 1).repair_all()
    assert position_in(job) == (fold.machine.state.index, 0)
    fold.run_jobs()
    fold.ask_system(RetryParked(parked))
    fold.advance()

    machine = fold.machine
    assert fold.effects == [Pay()]
    assert machine.state.timers.next_id < 2**63
    restored = Machine.restore(app, machine.limits, machine.seed, machine.snapshot())
    assert restored.state_digest() == machine.state_digest()


@pytest.mark.parametrize("index", INDEXES)
def test_an_operator_can_start_a_job(index):
    fold = at_index(index)
    message_id, body = fold.app.encode(Payer.repair())

    fold.ask_system(StartJob(message_id, 0, body))

    (job,) = fold.jobs
    assert position_in(job.id) == (fold.machine.state.index, 0)
    assert job.id < 2**63
