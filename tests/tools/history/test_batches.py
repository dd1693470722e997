"""The columns that C fills hold what Python reads from the same slots."""

from samples.arrivals_log import arrivals_log

from leftfold.actors import _native
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.slot_layout import SlotType, parse_event
from leftfold.runtime.protocol.slots import EntryHeader, slots_of
from leftfold.tools.history.batches import Events, StepBatch, by_group, empty
from leftfold.tools.history.steps import Step, Steps, Via


def replayed():
    """Each entry with its body, its outputs, and the `Steps` that follows the machine."""
    fold = arrivals_log()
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
