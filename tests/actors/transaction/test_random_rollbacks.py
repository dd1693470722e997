"""A failed command leaves the encoded state unchanged, whatever its handlers write and wherever
they fail. Indexes stay equal to a scan."""

import os
from collections import Counter
from random import Random

import pytest
from campaign_length import fresh_seeds, rounds, seeds
from random_writes import KEYS, Peek, Scribble, app
from tiles import DIFFERENCES, TILES, Tile, survey

from leftfold import Folded
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.slot_layout import REPLY, EntryKind, Status
from leftfold.actors.schema.routes import NO_KEY, encode_body
from leftfold.actors.testing import slots_of

# The handlers share objects, reject timers and lose writes on purpose.
pytestmark = pytest.mark.filterwarnings("ignore:W202")


def actors_of(machine):
    state = machine.state
    timers = [*state.timers.by_id.values()], state.timers.next_id
    actors = [[*of_type.items()] for _, of_type in sorted(state.actors.items())]
    return encode_body([actors, state.actors_count, timers])


def restored(machine):
    """A machine that runs every command in Python, from a verified snapshot."""
    return Machine.restore(app, machine.limits, machine.seed, machine.snapshot(), watch=int)


def run_commands(seed, count):
    """The fast-path machine runs throughout. The other is restored periodically, so it has none of
    the shared objects, holes or converted values that the first might have."""
    rng, fold, statuses = Random(seed), Folded(app, strict=False), Counter()
    DIFFERENCES.clear()
    fast, slow = fold.machine, restored(fold.machine)
    for number in range(count):
        before, key = actors_of(fast), rng.choice(KEYS)
        if number % 5 == 0:
            slot = (
                fold.slot(key, Peek(number)) if number % 10 else fold.slot(NO_KEY, survey(number))
            )
            assert fast.query(slot, 0) == slow.query(slot, 0)
            assert actors_of(fast) == before
        command = rng.choice([Scribble, Scribble, Tile.lay])(rng.getrandbits(32))
        key = key if isinstance(command, Scribble) else rng.choice(TILES)
        kind, body = EntryKind.COMMANDS, fold.slot(key, command)
        if number % 200 == 199:
            kind, body, fold.time_ns = EntryKind.TIME, b"", fold.time_ns + 10**12
        else:
            fold._requests[""] += 1
        outputs = fold.apply(kind, body)
        assert slow.apply_entry(fast.state.index, fold.time_ns, kind, body) == outputs, number
        assert not DIFFERENCES, f"command {number}"
        if kind == EntryKind.COMMANDS:
            *events, reply = slots_of(outputs)
            status = Status(REPLY.unpack_from(reply)[7])
            statuses[status] += 1
            assert status == Status.OK or (actors_of(fast) == before and not events), number
        if number % 50 == 0:
            assert actors_of(slow) == actors_of(fast), number
            slow = restored(fast)
    assert not fast.state.quarantined
    assert set(statuses) == {Status.OK, Status.REJECTED, Status.FAILED}
    assert statuses[Status.OK] > count // 2


@pytest.mark.campaign
@pytest.mark.parametrize("seed", seeds(1, 2))
def test_a_failed_command_or_call_leaves_nothing_behind(seed):
    run_commands(seed, int(os.environ.get("LEFTFOLD_COMMANDS", "500")))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_rollbacks_hold_as_the_state_grows(seed):
    run_commands(seed, 1500)


@pytest.mark.long
@pytest.mark.timeout(3_600)
def test_rollbacks_hold_for_a_hundred_thousand_commands():
    """Uses many short histories, because the state keeps growing and is encoded several times per
    command."""
    for seed in fresh_seeds(rounds(200)):
        run_commands(seed, 500)
