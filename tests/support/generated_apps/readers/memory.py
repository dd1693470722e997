"""What the product does to keep less: `frees=True` while memory is full, and `--forget-after`."""

import struct
from datetime import date, time
from uuid import UUID

from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import Sweep
from leftfold.actors.schema.routes import key_and_message
from leftfold.actors.system_messages.system_requests import ReleaseHold
from leftfold.runtime.consensus.admission.memory_refusal import sort_out
from leftfold.runtime.logic.active_build import active_build_of

from ..app_source import app_source
from ..findings import expect
from ..formats import parse_json
from ..programs import Program, wait_until
from ..routes import ROUTES
from ..scalars import SCALARS
from ..values import source
from .registry import reader

PERIOD_S = 4
STORED_AS = {
    str: lambda text: bytes([0xA0 + len(text)]) + text.encode(),
    float: lambda number: struct.pack(">d", number),
    UUID: lambda id: str(id).encode(),
    date: lambda day: day.isoformat().encode(),
    time: lambda clock: clock.isoformat().encode(),
}
"""The bytes by which a file gives away a randomly drawn value."""


@reader("commands while memory is full", in_process=0.3)
def _full_memory(world):
    """A real replica's memory cannot be filled to order, so this asks the leader's filter."""
    build = active_build_of(world.scenario.machine)
    for call in world.case.calls:
        key, message = key_and_message(
            *world.request(call), *[None] * ROUTES[call.route].is_function
        )
        taken, _ = sort_out(world.scenario.slot(key, message), build)
        frees = world.model.actors[call.actor].fields[call.field].frees
        expect("verdict", bool(taken.count), frees)


def _scalars(type_, value):
    if type_.kind in SCALARS:
        yield SCALARS[type_.kind], value
    for child in type_.children(value):
        yield from _scalars(*child)


def _failed_jobs(model):
    return [job for job in model.jobs if job[-1]]


def _without_orphans(model, calls):
    return [call for call in calls if not any(call is orphan for orphan in model.orphans)]


def past_values(world):
    """By their bytes, the values that commands have carried, and that the manual does not count as
    live: those are in the state, a timer, an effect, a dropped item of a living actor, a failed job, a
    dead letter or the source."""
    model, case = world.model, world.case
    dead_letters = (call for call in case.calls if call.source.startswith("import"))
    jobs = (call for call, *_ in _failed_jobs(model))
    owed = _without_orphans(model, [*model.dropped, *model.dropped_timers, *model.given_up])
    kept = [call.value for call in (*model.parked, *model.pending, *owed, *dead_letters, *jobs)]
    live = source([model.state, kept, [call.key for call in case.calls]])
    live += "".join(app_source(case, version) for version in range(len(case.versions)))
    return {
        STORED_AS[type(value)](value): value
        for call in case.calls
        for row, value in _scalars(case.actors[call.actor].fields[call.field].type, call.value)
        if type(value) in STORED_AS and source(value) not in source(row.edges) + live
    }


def _left_in(contents, values):
    """Each of the values that is found, after the bytes that precede it."""
    places = (
        (one, one.find(stored), value) for stored, value in values.items() for one in contents
    )
    return [(one[max(0, at - 200) : at], value) for one, at, value in places if at >= 0]


@reader("a snapshot after a sweep", in_process=0.3, is_last=True)
def _sweep(world):
    scenario = world.scenario
    for name in [*scenario.machine.state.streams.holds]:  # The first post has made one.
        scenario.ask_system(ReleaseHold(name))
    for _ in range(2):
        scenario.apply(EntryKind.TIME, Sweep(PERIOD_S * 10**9).encode())
        scenario.advance(seconds=PERIOD_S)
    snapshot = b"".join(scenario.machine.snapshot())
    expect("values that are left", _left_in([snapshot], past_values(world)), [])
    for calls in world.model.dropped, world.model.dropped_timers, world.model.given_up:
        calls[:] = _without_orphans(world.model, calls)
    world.model.jobs = _failed_jobs(world.model)
    scenario.restart()
    world.check_state()


def _contents(directory):
    for path in directory.rglob("*"):
        try:
            yield path.read_bytes() if path.is_file() else b""
        except FileNotFoundError:  # It has just been replaced, so look again.
            yield from _contents(directory)


def _wait_until_forgotten(replica, values, index):
    left = lambda: _left_in([*_contents(replica.directory)], values)
    wait_until("the log is replaced", lambda: replica.counter("log_first_index") > index)
    wait_until("the past is forgotten", lambda: not left(), left)


@reader("--forget-after", replicas=0.25, is_last=True)
def _forget_after(world):
    values = past_values(world)
    for name in parse_json(world.ask_cluster("streams", "--json").stdout)["holds"]:
        world.ask_cluster("streams", "--release", name, "--drop-posts")
    world.stop_services()
    world.stop_replica(Program.stop)
    world.start_replica("--forget-after", f"{PERIOD_S}s")
    for replica in world.replicas:
        _wait_until_forgotten(replica, values, world.indexes[-1])
    world.stop_replica(Program.kill)
    world.start_replica("--forget-after", "never")
    world.check_state()
