"""The columns that C fills hold what Python reads from the same slots."""

from datetime import timedelta

import pytest
from samples.arrivals_log import arrivals_log

from leftfold import Actor, App, Folded, Rejected, command, timer
from leftfold.actors import _native
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.slot_layout import SlotType, parse_event
from leftfold.runtime.protocol.slots import EntryHeader, slots_of
from leftfold.tools.history.batches import Events, StepBatch, by_group, empty
from leftfold.tools.history.steps import Step, Steps, Via


def replayed(fold=None):
    """Each entry with its body, its outputs, and the `Steps` that follows the machine."""
    fold = fold or arrivals_log()
    machine = Machine(fold.machine.app.written, fold.machine.limits, fold.machine.seed)
    steps = Steps(machine)
    for index, logged in enumerate(fold.log, 1):
        egress = machine.apply_entry(index, logged.time_ns, logged.kind, logged.body)
        entry = EntryHeader(index, 1, logged.time_ns, logged.kind)
        yield entry, memoryview(logged.body), egress, steps


def test_a_batch_has_the_same_steps():
    expected = [
        (entry.index, entry.time_ns, step)
        for entry, body, egress, steps in replayed()
        for step in steps.of(entry, body, egress)
    ]
    batch = StepBatch()
    for entry, body, egress, steps in replayed():
        steps.collect(batch, entry, body, egress)
    routes = steps.machine.app.commands

    def row(index, time_ns, ordinal, id, key, body, reply_id, reply, session, request, caller):
        step = Step(Via.CLIENT, routes[id], routes[id].message.__name__, id, 0, key, body)
        step.reply, step.ordinal = (reply_id, reply, 0), ordinal
        step.session, step.request, step.caller = session, request, caller
        return index, time_ns, step

    others = [(entry.index, entry.time_ns, step) for _, entry, step in batch.others]
    merged = batch.merged(map(row, *batch.commands), others)
    assert len(batch.commands.kind) > 10
    assert repr(merged) == repr(expected)


@pytest.mark.filterwarnings("ignore::leftfold.testing.AppWarning")
def test_a_timer_is_shown_although_no_client_could_get_its_error():
    class Short(Rejected):
        missing: int = 0

    class Bill(Actor[str]):
        @command
        def open(self) -> None:
            self.context.set_timer(Bill.collect(), after=timedelta(seconds=1))

        @timer
        def collect(self) -> None:
            raise Short("no money", missing=2.5)

    fold = Folded(App(actors=[Bill]))
    fold.at(Bill, "a").open()
    fold.advance(timedelta(seconds=2))

    *_, last = (step for *applied, steps in replayed(fold) for step in steps.of(*applied))
    assert (last.via, last.status, last.reason) == (Via.TIMER, "REJECTED", "no money")


def test_the_columns_of_events():
    events, expected = empty(Events), []
    for entry, _, egress, _ in replayed():
        _native.take_events(events, entry.index, entry.time_ns, egress)
        slots = (slot for kind, _, slot in slots_of(memoryview(egress)) if kind == SlotType.EVENT)
        for slot in slots:
            (index, *place), time_ns, actor_type, key, id, _, *rest = parse_event(bytes(slot))
            expected.append((index, time_ns, *place, actor_type, key, id, *rest))

    assert list(zip(*events, strict=True)) == expected != []


def test_groups_are_converted_together_and_keep_their_order():
    def convert(group, values):
        return [f"{value} of {len(values)} in {group}" for value in values]

    assert by_group([1, 2, 1], ["a", "b", "c"], convert) == [
        *("a of 2 in 1", "b of 1 in 2", "c of 2 in 1")
    ]
