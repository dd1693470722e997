"""Replays single steps of the log, to answer what the console's index cannot.

A *checkpoint* is a process that keeps the state machine at one position (checkpoints.py), and these
are the requests that it serves. A *step* is one command, timer or result, at the position (entry,
ordinal). A request names an actor as [type, key], and a value in it by a path of field names and
keys.

Each request runs in its own fork, replays up to the position that it names, and exits. So nothing
here has to leave the machine usable.

Most requests look at the state just before and just after one step. `_advance` replays up to the
step's entry, and `_run` applies that entry with a *watch*: a function that the machine calls with
the ordinal of each step that it starts. The start of a later step, or the end of the entry, marks
the end of the wanted step. A request that has to run the step twice makes its trial in a further
fork (`in_fork`), since a step cannot be undone.

There are two kinds of trial. `_used_actors` finds the actors that a step reads or changes. A
*rehearsal* (`_rehearse`) finds the objects that it writes in an actor with shared or undeclared
objects, so that the real run has to copy and compare only those. A value's *fingerprint* is its
encoding as msgpack (values.py).
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from attrs import define, field

from ...actors import App
from ...actors.machine.machine import Machine
from ...actors.machine.recording.observers import Watch
from ...actors.machine_state.pending_effects import EFFECT, decode_effect
from ...actors.machine_state.timers import Timer
from ...actors.protocol.slot_layout import EntryKind
from ...actors.snapshot.reader import LoadBuild
from ...runtime.builds.source_archive import SourceArchive
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import EntryHeader
from ..history.batches import RUN_KINDS
from ..history.fold import cut, with_watch
from ..history.outputs import by_ordinal, describe, output_text
from ..history.steps import Step, Steps
from ..objects.graph import noting_writes
from ..objects.references import References
from ..objects.values import Values
from . import values
from .checkpoints import in_fork
from .index_files import Entry, entries_from
from .last_write import LastWrite
from .object_views import ObjectView
from .reproduction import NOT_REPRODUCED, Actor, Reproduction, timers_of
from .step_changes import Rehearsal, Written
from .tracing import Tracer
from .values import ABSENT, Row

Position = tuple[int, int]


class Run(NamedTuple):
    """A step that was replayed, with what was captured on either side of it."""

    before: Any
    after: Any
    outputs: list[memoryview]
    step: Step | None
    """The step that ran, or None for an upgrade or a quarantine."""


@define(eq=False)
class TimeTravel:
    """The machine after a whole entry, and where to find the entries that follow."""

    machine: Machine
    position: memoryview
    """Where `machine` notes the index and the ordinal of the running step."""
    work: Path
    offset: int
    """Where the next entry begins in the copy of the log that the indexer keeps in `work`."""
    skips: list[Position]
    """The commands that an operator has skipped."""
    load: LoadBuild | None
    app_name: str = ""
    _strict: bool = field(default=False, init=False)
    """Whether to replay in strict mode, in which the machine also reports the actors that a command
    only reads. `_used_actors` needs that."""
    _entries: Iterator[Entry] = field(init=False)

    def answer(self, request: dict[str, Any]) -> Row:
        """Call the method that the request names."""
        self._entries = entries_from(self.work, self.offset)
        methods: dict[str, Callable[..., Row]] = {
            "view": self.view,
            "view_objects": self.view_objects,
            "last_write": self.last_write,
            "peek": self.peek,
            "last_change": self.last_change,
            "explain": self.explain,
            "pytest": self.pytest,
        }
        return methods[request.pop("ask")](**request)

    def view(self, position: Position | None, actor: list[str], path: list[str], find: str) -> Row:
        """Return the children of a value after a step, and mark the ones that the step changed."""

        def capture() -> tuple[Any, int, bool]:
            value = self._reader(actor, path)()
            return values.listing(value, find), values.size_of(value), value is not ABSENT

        before, after, *_ = self._around(position, capture, capture)
        old_listing, _, _ = before
        new_listing, size, exists = after
        return {"rows": values.rows_of(old_listing, new_listing), "size": size, "exists": exists}

    def view_objects(
        self, position: Position | None, actor: list[str], path: list[str], find: str
    ) -> Row:
        """Return the children of a value after a step, and mark those that the step changed.
        This is `view` for an actor with shared or undeclared objects."""
        captured: list[tuple[ObjectView, dict[str, Row]]] = []

        def before(written: Written) -> None:
            view = ObjectView(*self._instance(actor), written)
            captured.append((view, view.listing(path, find)))

        def after() -> Row:
            view, listing = captured[0]
            view.finish(*self._instance(actor))
            return view.describe(path, find, listing)

        if position is None:  # No step runs, so nothing is written.
            before([])
            return after()
        index, ordinal = position
        entry = self._advance(index)
        (written,) = self._rehearse(entry, ordinal, [actor])
        return self._run(entry, ordinal, partial(before, written), after).after

    def last_write(self, position: Position, actor: list[str], path: list[str]) -> Row:
        """Find the last step up to a position that changed a value. This is `last_change` for an
        actor with shared or undeclared objects."""
        app, stored = self.machine.app, self._stored_name(actor)

        def read() -> tuple[App, Any]:
            """Do what `_instance` does, without looking the name up at each step."""
            nonlocal app, stored
            if self.machine.app is not app:
                app, stored = self.machine.app, self._stored_name(actor)
            if stored is None:
                return app, None
            type_id, key = stored
            return app, self.machine.state.actors[type_id].get(key)

        search, results = LastWrite(read, path), list[Row]()

        def finished(running: Position) -> None:
            search.note_step(running, writes)
            if running == tuple(position):  # Later steps of its entry may still change the value.
                results.append(search.result())

        with noting_writes() as writes:
            self._replay_steps(position, finished)
        return results[-1] if results else search.result()

    def peek(self, actor: list[str], path: list[str]) -> Row:
        """Return a hash of a value at this checkpoint. All checkpoints have the same hash seed, so
        their hashes can be compared.
        """
        return {"hash": hash(values.fingerprint(self._reader(actor, path)()))}

    def last_change(self, position: Position, actor: list[str], path: list[str]) -> Row:
        """The last step from here up to a position that changed a value."""
        read, state = self._reader(actor, path), self.machine.state
        last_body = values.fingerprint(read())
        change: Row = {}

        def finished(running: Position) -> None:
            nonlocal read, state, last_body, change
            if self.machine.state is not state:  # An upgrade has replaced the state.
                read, state = self._reader(actor, path), self.machine.state
            body = values.fingerprint(read())
            if body != last_body:
                change = {"position": running, "bodies": (last_body, body)}
                last_body = body

        self._replay_steps(position, finished)
        if change:
            change["was"], change["text"] = map(_text_of_body, change.pop("bodies"))
        return change

    def explain(
        self,
        position: Position,
        large: list[list[str]],
        graphs: list[list[str]],
        owners: list[list[str]] | None,
        finds_owners: bool = False,
    ) -> Row:
        """Return the trace, the outputs and the changes of a step.

        The index has most changes. This adds those of the `large` fields, each [actor, key, field],
        and those of the actors with objects in `graphs`. `owners` are the [actor, key] whose timers
        the step may have changed, or None for all actors. With `finds_owners`, the actors that the
        step has used count as owners too.
        """
        index, ordinal = position
        entry = self._advance(index)
        used = self._used_actors(entry, ordinal) if finds_owners else []
        written = self._rehearse(entry, ordinal, graphs)
        # `before` and `after` fill these lists. `tracers` gets exactly one item.
        tracers, views, changes = list[Tracer](), list[ObjectView](), list[Row]()

        def capture() -> tuple[dict[int, Timer], list[bytes]]:
            """Return the owners' timers by id, and the fingerprint of each large field."""
            bodies = [
                values.fingerprint(self._reader([actor, key], [name])())
                for actor, key, name in large
            ]
            if owners is None:
                return dict(self.machine.state.timers.by_id), bodies
            named = [*filter(None, map(self._stored_name, owners)), *used]
            return {timer.id: timer for timer in timers_of(self.machine, named)}, bodies

        def before() -> Any:
            captured = capture()
            for actor, ranks in zip(graphs, written, strict=True):
                views.append(ObjectView(*self._instance(actor), ranks))
            tracers.append(Tracer(self.machine.app, self._sources()))
            tracers[0].start()
            return captured

        def after() -> Any:
            tracers[0].stop()
            for actor, view in zip(graphs, views, strict=True):
                view.finish(*self._instance(actor))
                rows = view.change_rows(values.DIFFERENCES_MAX)
                changes.extend({"actor": actor[0], "key": actor[1]} | row for row in rows)
            return capture()

        run = self._run(entry, ordinal, before, after)
        (old_timers, old_bodies), (new_timers, new_bodies), outputs, _ = run
        described = [describe(slot, self.machine.app) for slot in outputs]
        has_more = any(len(view.changes) > values.DIFFERENCES_MAX for view in views)
        for (actor, key, name), was, now in zip(large, old_bodies, new_bodies, strict=True):
            rows = _field_differences(name, was, now)
            shown = islice(rows, values.DIFFERENCES_MAX)
            changes += [{"actor": actor, "key": key} | row for row in shown]
            has_more |= next(rows, None) is not None
        timers = [
            *(("removed", timer) for id, timer in old_timers.items() if id not in new_timers),
            *(("added", timer) for id, timer in new_timers.items() if id not in old_timers),
        ]
        return {
            "calls": tracers[0].report(),
            "truncated": tracers[0].is_truncated,
            "changes": changes,
            "more_changes": has_more,
            "events": [_event_row(output) for output in described if "event" in output],
            "timers": [self._timer(*change) for change in timers[: values.ROWS_MAX]],
        }

    def pytest(self, position: Position) -> Row:
        """A test that sets up the actors that a step uses, and takes that step."""
        entry = self._advance(position[0])
        used = self._used_actors(entry, position[1])
        build = self.machine.build
        archive = SourceArchive.unpack(build.sources) if build and self._sources() else None

        def write(*, saves_objects: bool) -> Row:
            step = entry, position[1]
            test = Reproduction(self.machine, self.app_name, *step, used, archive, saves_objects)

            def before() -> None:
                test.machine = self.machine  # `_run` has replaced the machine, to add its watch.
                test.before()

            run = self._run(*step, before, test.after)
            return {"source": test.source(run.step, run.outputs)}

        # Objects can be set up by statements, or saved as a block of text. Statements are easier to
        # read and to edit, so they are tried first. The block is used if there can be no such
        # statements, or if only the block reproduces the step.
        try:
            spelled_out = in_fork(partial(write, saves_objects=False))
        except OperatorError:
            return write(saves_objects=True)
        if spelled_out["source"].startswith(NOT_REPRODUCED):
            with suppress(OperatorError):
                saved = write(saves_objects=True)
                return spelled_out if saved["source"].startswith(NOT_REPRODUCED) else saved
        return spelled_out

    def _replay_steps(self, last: Position, finished: Callable[[Position], None]) -> None:
        """Replay up to a position, and call `finished` at least once after each step up to there
        that has reached an actor. This uses no watch, which would take commands off the fast path.
        """
        changed = set[Any]()
        last = last[0], last[1]  # A position arrives as a JSON list, and is compared with tuples.

        def finish_step() -> None:
            changed.clear()
            if entry.kind in RUN_KINDS and (step := (entry.index, self.position[1])) <= last:
                finished(step)

        self.machine.follow_changes(changed, finish_step)
        while self.machine.state.index < last[0]:
            entry = next(self._entries)
            self.machine.apply_entry(*entry)
            finish_step()
            if entry.kind not in RUN_KINDS:  # The whole entry is one step, such as an upgrade.
                finished((entry.index, 0))

    def _used_actors(self, entry: Entry, ordinal: int) -> list[Actor]:
        """Return the actors that a step of the next entry reads or changes. The step runs in a
        fork, so the machine here stays before the entry.
        """

        def run() -> Row:
            used, self._strict = set[Any](), True
            before = lambda: self.machine.observe(reads=used, changed=used)
            step = self._run(entry, ordinal, before, lambda: self.machine.observe()).step
            if step is not None and step.route is not None:
                used.add((step.route.actor.id, step.key))  # A guard reads it without touching it.
            types = self.machine.app.actor_types
            keyed = ((id, key) for id, key in used if key is not None and not types[id].is_keyless)
            return {"actors": [(id, key.hex()) for id, key in sorted(keyed)]}

        return [(id, bytes.fromhex(key)) for id, key in in_fork(run)["actors"]]

    def _rehearse(self, entry: Entry, ordinal: int, actors: list[list[str]]) -> list[Written]:
        """Return which objects of each actor a step of the next entry writes. The step runs in a
        fork, so the machine here stays before the entry. None means that any object may be new, as
        after an upgrade, which is not among the RUN_KINDS: the entries that run handlers.
        """
        if not actors or entry.kind not in RUN_KINDS:
            return [None for _ in actors]

        def run() -> Row:
            rehearsals: list[Rehearsal | None] = []

            def before() -> None:
                for app, instance in map(self._instance, actors):
                    if instance is None:
                        rehearsals.append(None)
                    else:
                        rehearsals.append(Rehearsal(References(app, Values(app), instance)))
                writes.clear()

            def after() -> list[Written]:
                return [
                    rehearsal and rehearsal.written(self._instance(actor)[1], writes)
                    for rehearsal, actor in zip(rehearsals, actors, strict=True)
                ]

            with noting_writes() as writes:
                return {"written": self._run(entry, ordinal, before, after).after}

        return in_fork(run)["written"]

    def _around(
        self, position: Position | None, before: Callable[[], Any], after: Callable[[], Any]
    ) -> Run:
        """Call two functions just before and just after a step; without a position, both at this
        checkpoint."""
        if position is None:
            return Run(before(), after(), [], None)
        return self._run(self._advance(position[0]), position[1], before, after)

    def _advance(self, index: int) -> Entry:
        """Replay at full speed up to an entry, and return that one."""
        self._watch(None)
        while (entry := next(self._entries)).index < index:
            self.machine.apply_entry(*entry)
        return entry

    def _run(
        self, entry: Entry, ordinal: int, before: Callable[[], Any], after: Callable[[], Any]
    ) -> Run:
        """Apply an entry, and call `before` just before the step with this ordinal and `after` just
        after it.
        """
        # It is empty before the step, has one item during the step, and two after it.
        captured: list[Any] = []

        def watch(starting: int) -> None:
            if starting == ordinal and not captured:
                captured.append(before())
            elif starting > ordinal and len(captured) == 1:
                captured.append(after())

        self._watch(watch)
        steps, body = Steps(self.machine), memoryview(entry.body)
        if entry.kind == EntryKind.COMMANDS:
            body = cut(body, ordinal)  # Leave out the commands after the wanted one.
        elif entry.kind != EntryKind.TIME:  # The whole entry is one step, such as an upgrade.
            watch(ordinal)
        egress = self.machine.apply_entry(entry.index, entry.time_ns, entry.kind, body)
        # Make up for the calls that the machine has not made. `before` is still missing if the
        # command reached no handler, and `after` if no later step has started.
        watch(ordinal)
        watch(ordinal + 1)
        header = EntryHeader(entry.index, 0, entry.time_ns, entry.kind)
        step = next(
            (step for step in steps.of(header, body, egress) if step.ordinal == ordinal), None
        )
        return Run(
            captured[0], captured[1], by_ordinal(header, body, egress).get(ordinal, []), step
        )

    def _watch(self, watch: Watch | None) -> None:
        """Have the machine call `watch` with the ordinal of each step that it starts, or stop that
        for None.
        """
        self.machine = with_watch(self.machine, watch, self.skips, self.load, self._strict)

    def _reader(self, actor: list[str], path: list[str]) -> Callable[[], Any]:
        """A function that returns the value at a path of the actor [type, key]."""
        stored = self._stored_name(actor)
        if stored is None:
            return lambda: ABSENT
        type_id, key = stored
        instances = self.machine.state.actors[type_id]
        return lambda: values.value_at(instances.get(key, ABSENT), path)

    def _instance(self, actor: list[str]) -> tuple[App, Any]:
        """Return the active App, and the actor [type, key] or None."""
        stored = self._stored_name(actor)
        if stored is None:
            return self.machine.app, None
        type_id, key = stored
        return self.machine.app, self.machine.state.actors[type_id].get(key)

    def _stored_name(self, actor: list[str]) -> tuple[int, bytes] | None:
        """The type's id and the key's bytes for [type, key]; None if the build has no such type."""
        app, (name, label) = self.machine.app, actor
        for type_ in app.actor_types.values():
            if type_.name == name:
                parse: Any = bytes.fromhex if type_.key is bytes else type_.key
                return type_.id, app.encode_key(type_.cls, parse(label))
        return None

    def _sources(self) -> dict[str, str]:
        """Return the source of each module of the active build, by name, or {} if the replay does
        not use the log's sources.
        """
        build = self.machine.build
        if self.load is None or build is None or not build.sources:
            return {}
        return {
            name: module.text
            for name, module in SourceArchive.unpack(build.sources).modules.items()
        }

    def _timer(self, change: str, timer: Timer) -> Row:
        """Describe an added or removed timer. A pending effect is stored as a timer too."""
        app, kind, id, body = self.machine.app, "timer", timer.message_id, timer.body
        if id == EFFECT:
            effect = decode_effect(body)
            kind, id, body = "effect", effect.message_id, effect.body
        return {
            "kind": kind,
            "change": change,
            "actor": app.actor_types[timer.actor_type].name,
            "key": values.label_of(app.decode_key(timer.actor_type, timer.key)),
            "text": values.call_text(app.messages[id].__name__, body),
            "due_ms": timer.deadline_ns // 1_000_000,
        }


def _event_row(output: Row) -> Row:
    return {
        "actor": output["actor"],
        "key": str(output["key"]),
        # The text begins with the word "event" and a space.
        "text": output_text(output)[6:],
        "audience": output.get("to"),
    }


def _field_differences(name: str, was: bytes, now: bytes) -> Iterator[Row]:
    if was == now:
        return iter(())
    if len(was) + len(now) > 2 * values.COMPARED_BYTES_MAX:
        return iter([{"path": [name], "was": "…", "text": "(changed)"}])
    return values.differences(values.decoded(was), values.decoded(now), (name,))


def _text_of_body(body: bytes) -> str | None:
    return values.text_of(values.decoded(body))
