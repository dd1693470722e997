"""How long a snapshot pauses the serving thread: batches of commands without a snapshot, alongside
a forked child, and interleaved with slices.

Both candidates run on the same state and commands. *Fork* is what logic does: one call, then
copy-on-write. *Slices* is a prototype that exists only here, and is cheaper than a real one could
be: some items are encoded before each batch, and an actor that the batch is about to change is
encoded early. If that actor has a large dict, the dict is copied, since nothing reports which of
its items change. Slices also skip the child's other work: decoding, re-encoding and comparing every
record, compressing it and writing it.

A batch's time includes the snapshot work that precedes it. Each kind runs in its own process, which
builds the state first, with garbage collection off and all objects frozen, as in logic.
"""

import gc
import json
import os
import time
from collections.abc import Callable, Iterator
from itertools import islice
from random import Random
from typing import Any

from attrs import asdict, define, field, frozen

from ....actors import App
from ....actors.machine.machine import Machine, Outputs
from ....actors.protocol.slot_layout import COMMAND, EntryKind, SlotType, pack_command, padded
from ....actors.schema.routes import encode_body
from ....actors.snapshot import large_fields
from ....actors.snapshot.actor_codec import ActorCodec
from .fork_cost import memory, run_in_fork, write_all

NONE, FORK, SLICES = KINDS = ("none", "fork", "slices")
BATCH_COMMANDS = 50
SLICE_ITEMS = 1_000
SNAPSHOT_AT = 200
"""The batch before which the snapshot begins."""
NICENESS = 10
SESSION = b"stalls of 1 kind"
SEED = 1

Preserved = bytes | list[large_fields.Container]
Keyed = tuple[bytes, object]
"""A command and the key of its actor."""


@frozen(kw_only=True)
class Pauses:
    """The result of one run, in seconds and bytes."""

    kind: str
    batches: int
    p50_s: float
    p99_s: float
    p999_s: float
    max_s: float
    """The longest batch, with what came before it."""
    cpu_p50_s: float
    cpu_p999_s: float
    cpu_max_s: float
    """The same in thread CPU time, page faults included, which no other process can disturb."""
    cpu_begin_s: float
    """Beginning the snapshot: the fork, or what slices need before the first."""
    cpu_snapshot_s: float
    """The thread's total CPU time for the snapshot."""
    cpu_slice_max_s: float
    took_s: float
    """The duration of the snapshot."""
    commands_per_s: float
    more_bytes: int
    """Memory growth during the snapshot, in both processes together; without a snapshot, the
    growth of the run itself.
    """


def measure_pauses(
    build: Callable[[], Machine], commands: Callable[[Random], Keyed], batches: int
) -> list[Pauses]:
    """Measure each kind once, one after the other."""
    return [_measure_in_fork(build, commands, batches, kind) for kind in KINDS]


def _measure_in_fork(
    build: Callable[[], Machine], commands: Callable[[Random], Keyed], batches: int, kind: str
) -> Pauses:
    def measure() -> dict[str, Any]:
        machine = build()
        work = list(batches_of(machine.app, commands, batches))
        machine.apply(1, 0, EntryKind.COMMANDS, opening(), outputs=Outputs())
        gc.collect()
        gc.freeze()
        gc.disable()
        return asdict(_run(machine, work, kind))

    return Pauses(**run_in_fork(measure))


# The commands


@frozen
class Batch:
    """An entry, and the actors that it changes."""

    body: bytes
    actors: tuple[tuple[int, bytes], ...]


def opening() -> bytes:
    """The body of the first entry."""
    return COMMAND.pack(COMMAND.size, SlotType.OPEN, 0, SESSION, 0, 0, 0, 0)


def batches_of(app: App, commands: Callable[[Random], Keyed], count: int) -> Iterator[Batch]:
    """The entries that follow it."""
    rng, request = Random(SEED), 0
    for _ in range(count):
        slots: list[bytes] = []
        actors: list[tuple[int, bytes]] = []
        for _ in range(BATCH_COMMANDS):
            request += 1
            key, message = commands(rng)
            id, body = app.encode(message)
            slots.append(padded(pack_command(id, SESSION, request, min(request, 64), key, body)))
            actors.append((app.route_for(type(message)).actor.id, key))
        yield Batch(b"".join(slots), tuple(actors))


# A run


def _run(machine: Machine, work: list[Batch], kind: str) -> Pauses:
    before = memory()["Pss"]
    kinds: dict[str, Callable[[Machine], NoSnapshot | Forked | Sliced]]
    kinds = {NONE: NoSnapshot, FORK: Forked, SLICES: Sliced}
    snapshot = kinds[kind](machine)
    outputs = Outputs()
    batch_s: list[float] = []
    cpu_s: list[float] = []
    snapshot_s: list[float] = []
    clock, cpu = time.perf_counter, time.thread_time
    began_s = took_s = 0.0
    extra_bytes = 0
    for number, batch in enumerate(work):
        started_s, cpu_started_s = clock(), cpu()
        if number == SNAPSHOT_AT:
            snapshot.begin()
            began_s = started_s
            snapshot_s.append(cpu() - cpu_started_s)
        elif number > SNAPSHOT_AT and not took_s:
            snapshot.advance(batch)
            snapshot_s.append(cpu() - cpu_started_s)
        machine.apply(number + 2, 0, EntryKind.COMMANDS, batch.body, outputs=outputs)
        cpu_s.append(cpu() - cpu_started_s)
        batch_s.append(clock() - started_s)
        outputs.egress.clear()
        if number >= SNAPSHOT_AT and not took_s and snapshot.is_done():
            took_s, extra_bytes = clock() - began_s, snapshot.extra_bytes(before)
    if not took_s:
        snapshot.finish()
        took_s, extra_bytes = clock() - began_s, snapshot.extra_bytes(before)
    during, cpu_during = sorted(batch_s[SNAPSHOT_AT:]), sorted(cpu_s[SNAPSHOT_AT:])
    return Pauses(
        kind=kind,
        batches=len(during),
        p50_s=_percentile(during, 0.5),
        p99_s=_percentile(during, 0.99),
        p999_s=_percentile(during, 0.999),
        max_s=during[-1],
        cpu_p50_s=_percentile(cpu_during, 0.5),
        cpu_p999_s=_percentile(cpu_during, 0.999),
        cpu_max_s=cpu_during[-1],
        cpu_begin_s=snapshot_s[0],
        cpu_snapshot_s=sum(snapshot_s),
        cpu_slice_max_s=max(snapshot_s[1:], default=0.0),
        took_s=took_s,
        commands_per_s=len(during) * BATCH_COMMANDS / sum(during),
        more_bytes=extra_bytes,
    )


def _percentile(ordered: list[float], share: float) -> float:
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))]


# The kinds


@define
class NoSnapshot:
    """No snapshot."""

    machine: Machine

    def begin(self) -> None:
        """Nothing to do."""

    def advance(self, batch: Batch) -> None:
        """Nothing to do."""

    def is_done(self) -> bool:
        """It never is."""
        return False

    def finish(self) -> None:
        """Nothing to do."""

    def extra_bytes(self, before: int) -> int:
        """The memory that the run itself took."""
        return max(0, memory()["Pss"] - before)


@define
class Forked:
    """A child writes the whole snapshot, at a low priority as the real one does."""

    machine: Machine
    _pid: int = field(default=0, init=False)
    _done: Any = field(default=None, init=False)
    _child_bytes: int = field(default=0, init=False)

    def begin(self) -> None:
        """Fork."""
        reading, writing = os.pipe()
        self._pid = os.fork()
        if not self._pid:
            status = 1
            try:
                os.nice(NICENESS)
                os.write(writing, json.dumps(write_all(self.machine)).encode())
                status = 0
            finally:
                os._exit(status)
        os.close(writing)
        os.set_blocking(reading, False)
        self._done = reading

    def advance(self, batch: Batch) -> None:
        """Nothing to do: the child works."""

    def is_done(self) -> bool:
        """Whether the child has reported its result."""
        try:
            output = os.read(self._done, 65_536)
        except BlockingIOError:
            return False
        self._child_bytes = json.loads(output)["child_private"]
        return True

    def finish(self) -> None:
        """Wait for the child."""
        os.set_blocking(self._done, True)
        assert self.is_done()

    def extra_bytes(self, before: int) -> int:
        """The child's own pages, and those that the parent copied by writing to them."""
        os.waitpid(self._pid, 0)
        return self._child_bytes + max(0, memory()["Pss"] - before)


@define
class Sliced:
    """Some items are encoded before each batch, and every actor before it changes."""

    machine: Machine
    _slices: Iterator[int] = field(factory=lambda: iter(()), init=False)
    _done: dict[int, set[bytes]] = field(factory=dict[int, set[bytes]], init=False)
    """By type, the actors that are encoded, or did not exist at the start."""
    _early: dict[int, dict[bytes, Preserved]] = field(
        factory=dict[int, dict[bytes, Preserved]], init=False
    )
    """Actors encoded early: their bytes, or copies of their large containers."""
    _stored: dict[int, ActorCodec] = field(factory=dict[int, ActorCodec], init=False)
    _finished: bool = field(default=False, init=False)

    def begin(self) -> None:
        """Note the keys as they are now: actors that come later are not part of the snapshot."""
        state, app = self.machine.state, self.machine.app
        self._stored = {id: ActorCodec(actor) for id, actor in app.actor_types.items()}
        self._done = {id: set() for id in self._stored}
        self._early = {id: {} for id in self._stored}
        keys = {id: list(instances) for id, instances in state.actors.items() if instances}
        self._slices = self._write(keys)

    def advance(self, batch: Batch) -> None:
        """Encode the actors that the batch changes, and then some more."""
        actors = self.machine.state.actors
        for id, key in batch.actors:
            if key not in self._done[id]:
                self._done[id].add(key)
                instance = actors[id].get(key)
                if instance is not None:
                    self._early[id][key] = self._preserve(id, instance)
        self._finished = next(self._slices, 0) == 0

    def _preserve(self, id: int, instance: Any) -> Preserved:
        return self._copies(id, instance) or encode_body([instance])

    def _copies(self, id: int, instance: Any) -> list[large_fields.Container]:
        """The large containers of an actor as they are now."""
        stored = self._stored[id]
        return (
            [container.copy() for _, container in stored.large(instance)]
            if stored.splittable_fields
            else []
        )

    def _write(self, keys: dict[int, list[bytes]]) -> Iterator[int]:
        """Encode slice by slice; each step returns how many items it encoded."""
        for id, listed in keys.items():
            instances, done = self.machine.state.actors[id], self._done[id]
            for at in range(0, len(listed), SLICE_ITEMS):
                run = listed[at : at + SLICE_ITEMS]
                early = self._early[id]
                preserved = [early.pop(key) for key in early.keys() & run]
                unchanged = [instances[key] for key in run if key not in done]
                done.update(run)
                if self._stored[id].splittable_fields:
                    copies = [self._copies(id, instance) for instance in unchanged]
                    unchanged = [
                        instance
                        for instance, copied in zip(unchanged, copies, strict=True)
                        if not copied
                    ]
                    preserved += copies
                encode_body(unchanged)
                yield len(run)
                for containers in preserved:
                    for container in containers if isinstance(containers, list) else ():
                        yield from self._write_container(container)

    def _write_container(self, container: large_fields.Container) -> Iterator[int]:
        items: Iterator[Any] = iter(container if isinstance(container, list) else container.items())
        while run := list(islice(items, SLICE_ITEMS)):
            encode_body(run)
            yield len(run)

    def is_done(self) -> bool:
        """Whether the last slice is written."""
        return self._finished

    def finish(self) -> None:
        """Encode the rest at once, if the run was too short for it."""
        for _ in self._slices:
            pass

    def extra_bytes(self, before: int) -> int:
        """How much more memory this process has than before."""
        return max(0, memory()["Pss"] - before)
