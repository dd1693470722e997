"""A snapshot's record of timers: C reads what msgspec does, and its table then acts like a dict."""

from array import array
from contextlib import nullcontext

import msgspec

from fuzzers.sample_app import folded
from leftfold.actors.machine_state.timers import Timer, TimerTable
from leftfold.actors.snapshot.format import Kind, decode_timers, split

ALL = 1 << 20
END_OF_TIME_NS = 2**64 - 1
USUAL_MESSAGES = {1}
OWN_MESSAGE_ID = 4


def seeds():
    records = split(folded().machine.snapshot())
    stored = [bytes(record.payload) for record in records if record.kind == Kind.TIMERS]
    return [*stored, msgspec.msgpack.encode([Timer(1, 2, 3, b"key", 4, b"body", b"cause")])]


def checker():
    return nullcontext(check)


def check(data):
    table = TimerTable()
    if table.load(data, USUAL_MESSAGES) is None:
        assert not table
        return
    table.set_own_ids(array("H", [OWN_MESSAGE_ID]).tobytes())
    # So few timers fit that some make a backlog.
    table.set_entry_room(8, 4, {OWN_MESSAGE_ID: 1}, 3)
    model = {timer.id: timer for timer in decode_timers(data)}
    assert table.page(0, ALL)[0] == list(model.values())
    assert set(table.kinds()) == {(each.message_id, each.actor_type) for each in model.values()}
    for timer in list(model.values())[::3]:
        actor = (timer.actor_type, timer.key)
        expected = {each.id for each in model.values() if (each.actor_type, each.key) == actor}
        assert {each.id for each in table.of_actor(*actor)} == expected
        assert table.take(timer.id) == model.pop(timer.id)
        due_ns, ordered_ns, holding_ns, backlog_ns = table.outlook()
        assert due_ns <= ordered_ns <= min(holding_ns, backlog_ns)
    in_order = sorted(model.values(), key=lambda timer: (timer.deadline_ns, timer.id))
    for _ in range(2):
        assert table.hold_due(END_OF_TIME_NS, ALL) == in_order
        table.wake()
