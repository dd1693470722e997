"""One side of a comparison: replays a log with an app, and writes the result to stdout for
comparison.py to read.

Two such workers run at once, and their parent, the *reader*, compares what they write. To *fold* a
log is to replay it into a state. A command's *answer* is all of its outputs. That includes its
*later work*: the timers and effects that it starts or cancels (later_work.py).

The file has three parts: replaying and comparing answers, comparing states, and the sides of
`leftfold upgrade --check`. The last part runs in forks of check_worker.py. The first two also run
as a program:

    python -P -m leftfold.tools.history.comparing.fold_worker OPERATION DIRECTORY APP SOURCES REACH

DIRECTORY holds the log. APP, which is imported from the directory SOURCES, replays all entries. If
APP is `-`, the builds that the log names replay them instead (builds.py). REACH makes the worker
open the same older files of the log as the reader has (`History.reach`), and may be empty. These
are the operations, each with the numbers that follow REACH, and with what it writes:

outputs FIRST LAST
    a MARK for each entry: what the entry is, and the digest of all outputs up to it
entry INDEX [1]
    a JSON line for each command of one entry, with its outputs, and given 1, its later work; then
    one with `Replay.difference`
answers FIRST LAST
    for each command, and each entry of timers: INDEX ORDINAL, the command as JSON and its outputs
    as JSON, separated by tabs
build
    the names of the app's build, one per line
state DIGEST SINCE INDEX [ORDINAL]
    a JSON line about the state, with its digest if DIGEST is 1; the actors that have changed after
    entry SINCE, unless that is 0; then a line for each actor, sorted by type name and key
state_by_id DIGEST SINCE INDEX [ORDINAL]
    the same, sorted by type id, which a rename does not change
state_with_records DIGEST SINCE INDEX [ORDINAL]
    the same, with a second line that describes the app's record classes (field_alignment.py)
unchanged FIRST LAST
    a line for each entry that could have changed the build, but did not (refused_builds.py)

Each operation is a generator of the bytes to write, and `yield b""` flushes the output (worker.py).
A side always flushes before it waits for the reader, which answers on stdin.

To *describe* an actor is to convert it to JSON, which is slow. So states are compared in three
rounds, of which only the last describes actors:

1. `_exchange_changed`: each side names the actors that it has `changed`, and learns those of both
   sides. These are the *candidates*, since no other actor can differ. In place of either set, None
   means that any actor may differ.
2. `_wanted_actors`: each side writes the candidates' digests, and learns which ones differ.
3. `actors_of`: each side describes the actors that differ.
"""

import json
import struct
import sys
import zlib
from base64 import b64decode, b64encode
from collections.abc import Collection, Generator, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import attrs
import msgspec

from ....actors import ActorsError, App
from ....actors.codec.json_input import type_info
from ....actors.codec.json_values import STATE, to_plain
from ....actors.machine.adoption import adopt_all
from ....actors.machine.failures import Failure
from ....actors.machine.machine import Machine, Outputs
from ....actors.machine.recording.change_log import OBSERVED_MAX
from ....actors.machine_state.jobs import Jobs
from ....actors.machine_state.timers import Timers
from ....actors.protocol.build_record import BuildRecord
from ....actors.protocol.rules import NEWEST, Rules
from ....actors.protocol.slot_layout import EntryKind
from ....actors.releases.converting.build_change import ids_with, rules_of, take_over
from ....actors.releases.inspecting.upcaster_trials import check_upcasters
from ....actors.releases.judges import transfer_for
from ....actors.releases.predicting.constructors import watching_constructors
from ....actors.releases.transfer import Transfer
from ....actors.table import Table
from ....runtime.builds.app_build import build_of
from ....runtime.errors import OperatorError
from ....runtime.protocol.slots import EntryHeader
from ..builds import Builds, builds_of
from ..checked_replay import Replay
from ..decoding import Line, lines_of
from ..fold import advance_to, apply, begin, check_index, entries_between, fold
from ..later_work import LaterWork
from ..log_reader import BUILD_KINDS, History, open_history
from ..outputs import by_ordinal
from .actor_digests import Actor, digest_of_all, digests_of, type_name
from .agreement import Agreement
from .answer_difference import SOURCE
from .field_alignment import records_of
from .member_names import with_member_names
from .outcomes import Outcomes
from .pair_lists import PAIR_PATHS, pair_paths
from .worker import never_freed, serve, take_stdin

MARK = struct.Struct("<QII")
"""The index, a crc of the entry (kind, log time and body), and a digest of outputs and later work."""
ENTRY_HEADER = struct.Struct("<Hq")
"""An entry's kind and log time, as they go into that crc."""
PROGRESS_ENTRIES = 256
"""While the two sides agree, each reports its progress once in this many entries."""
FROM_LOG = "-"
"""The name that stands for the builds that the log names, in place of an app."""


def main() -> int:
    """Write the result of one operation. On failure, print the error and return 1."""
    return serve(_result(*sys.argv[1:]))


def _result(
    operation: str, directory: str, name: str, sources: str, reach: str, *rest: str
) -> Iterator[bytes]:
    history = open_history(Path(directory), int(reach) if reach else None)
    builds = builds_of(history, None if name == FROM_LOG else name, Path(sources))
    if operation == "build":
        yield build_of(builds.app, name.partition(":")[0]).text.encode()
        return
    operations: dict[str, Any] = {
        "outputs": marks,
        "entry": commands,
        "answers": answers,
        "state": actors,
        "state_by_id": partial(actors, by_id=True),
        "state_with_records": partial(actors, by_id=True, with_records=True),
        "unchanged": unchanged,
    }
    yield from operations[operation](history, builds, *map(int, rest))


# Replaying, and comparing answers


def marks(history: History, builds: Builds, first: int, last: int) -> Iterator[bytes]:
    """Yield a MARK for the state before `first`, and one for each entry from there to `last`."""
    machine = _machine_before(history, builds, first)
    yield MARK.pack(first - 1, 0, machine.digest)
    outputs, later_work, later_digest = Outputs(), LaterWork(machine), 0
    for entry, body in entries_between(history, first, last):
        apply(machine, entry, body, outputs)
        outputs.egress.clear()
        later_digest = later_work.digest(later_digest)
        entry_crc = zlib.crc32(body, zlib.crc32(ENTRY_HEADER.pack(entry.kind, entry.time_ns)))
        yield MARK.pack(entry.index, entry_crc, machine.digest ^ later_digest)


def _machine_before(history: History, builds: Builds, first: int) -> Replay:
    machine = begin(history, builds.app, first - 1, load=builds.load)
    advance_to(machine, history, first - 1)
    return machine


def unchanged(history: History, builds: Builds, first: int, last: int) -> Iterator[bytes]:
    """Yield the index of each entry that could have changed the build, but did not."""
    machine: Machine | None = None
    for entry, _ in history.build_entries():
        if not first <= entry.index <= last:
            continue
        # If a snapshot lies between the machine and this entry, start from there to replay less.
        if machine is None or any(
            machine.state.index < at < entry.index for at in history.snapshots
        ):
            machine = begin(history, builds.app, entry.index - 1, load=builds.load)
        advance_to(machine, history, entry.index - 1)
        build_before = machine.state.build
        advance_to(machine, history, entry.index)
        if machine.state.build == build_before:
            yield b"%d\n" % entry.index


def commands(history: History, builds: Builds, index: int, with_later: int = 0) -> Iterator[bytes]:
    """Yield the commands of one entry with their outputs, and then where the replay differs from
    what clients received."""
    machine = _machine_before(history, builds, index)
    outcomes = Outcomes(machine)
    for entry, body, egress in _applied(machine, history, index, index):
        later_by_ordinal = outcomes.take(with_raw=True) if with_later else {}
        for command, slots in outputs_by_command(
            machine.app, entry, body, egress, later_by_ordinal
        ):
            described = [
                output | {"raw": bytes(slot).hex()}
                for output, slot in zip(outcomes.outputs(command, slots), slots, strict=True)
            ]
            described += later_by_ordinal.get(command["ordinal"], [])
            yield _exact(command | {"outputs": described}) + b"\n"
    yield _line({"difference": machine.difference()})


def answers(history: History, builds: Builds, first: int, last: int) -> Iterator[bytes]:
    """Yield the commands of several entries with their outputs."""
    machine = _machine_before(history, builds, first)
    outcomes = Outcomes(machine)
    for entry, body, egress in _applied(machine, history, first, last):
        yield from _answers(outcomes, entry, body, egress, failures={})


def _compared_answers(
    outcomes: Outcomes, history: History, first: int, last: int, agreement: Agreement
) -> Iterator[bytes]:
    """Yield lines as `answers` does, but only for the entries whose outcome differs on the other
    side. To find that out, the sides exchange a digest after each entry, through `agreement`.

    This must avoid a deadlock. The reader merges both sides by position, so it takes a side's line
    only once it has seen a line of the other side that is at least as far. And the sides wait for
    each other after each entry. So after it has reported an entry, a side writes an empty answer
    for the next entry and flushes it, before it waits again. Otherwise the other side could be
    stuck on a full pipe.
    """
    must_report = True
    for entry, body, egress in _applied(outcomes.machine, history, first, last):
        if must_report or entry.index % PROGRESS_ENTRIES == 0:
            # The empty answer. Its ordinal, -1, sorts before every command of the entry.
            yield b"%d -1\t{}\t[]\n" % entry.index
            yield b""
        # `unanswered` is what the entry has led to besides replies and events, such as later work.
        outcome = egress + outcomes.unanswered(entry.index)
        must_report = not agreement.holds_for(outcome)
        if must_report:
            yield from _answers(outcomes, entry, body, egress, outcomes.failures_in(entry.index))
        else:
            outcomes.forget()


def _answers(
    outcomes: Outcomes,
    entry: EntryHeader,
    body: memoryview,
    egress: bytes,
    failures: Mapping[int, Failure],
) -> Iterator[bytes]:
    """Yield a line for each command of the entry that was applied last.

    A command's reply is followed by the effects and timers that it starts or cancels, and by any of
    these `failures` that no reply shows, such as a timer's.
    """
    later_by_ordinal, app = outcomes.take(), outcomes.machine.app
    for line, slots in outputs_by_command(app, entry, body, egress, {*later_by_ordinal, *failures}):
        outputs = outcomes.outputs(line, slots) + later_by_ordinal.get(line["ordinal"], [])
        failure = failures.get(line["ordinal"])
        if failure and all(output.get("status", "OK") == "OK" for output in outputs):
            outputs.append({"status": "FAILED", "reason": str(failure)})
        if outputs:
            named = outcomes.named(line)
            command = _exact(named | {SOURCE: outcomes.source_of(named, failure)})
            yield b"%d %d\t%b\t%b\n" % (line["index"], line["ordinal"], command, _exact(outputs))


def _applied(
    machine: Machine, history: History, first: int, last: int
) -> Iterator[tuple[EntryHeader, memoryview, bytes]]:
    """Replay these entries. Yield each one's header, body and *egress*: its encoded replies and
    events, one *slot* for each."""
    outputs = Outputs()
    for entry, body in entries_between(history, first, last):
        apply(machine, entry, body, outputs)
        egress = bytes(machine.failures.explain(outputs.egress))
        outputs.egress.clear()
        yield entry, body, egress


def outputs_by_command(
    app: App, entry: EntryHeader, body: memoryview, egress: bytes, timers: Iterable[int] = ()
) -> Iterator[tuple[Line, list[memoryview]]]:
    """Yield each command of an applied entry, with its output slots. A timer is included if it has
    outputs, or if its ordinal is in `timers`."""
    lines = {line.get("ordinal", 0): line for line in lines_of(entry, body, app)}
    slots = by_ordinal(entry, body, egress)
    if entry.kind != EntryKind.COMMANDS:
        # The log has only one line for such an entry, and does not list the timers that ran in it.
        # So that line is repeated for each timer, or appears once if there is none.
        entry_line = lines.pop(0)
        ordinals = sorted({*slots, *timers}) or (0,)
        lines = {ordinal: entry_line | {"ordinal": ordinal} for ordinal in ordinals}
    for ordinal, line in lines.items():
        yield line, slots.get(ordinal, [])


# Comparing states


def actors(
    history: History,
    builds: Builds,
    with_digest: int,
    since: int,
    index: int,
    ordinal: int | None = None,
    by_id: bool = False,
    with_records: bool = False,
) -> Iterator[bytes]:
    """Yield the state at a position: first a summary, and then the actors that the reader asks for,
    sorted by type and key.

    If `since` is not 0, the other side is the same log at that entry. Only the actors that have
    changed after it can then differ.
    """
    check_index(history, index)
    if since and _only_handlers_run(history, since, index):
        machine = fold(history, builds.app, since, load=builds.load)
        changed = None if machine.state.quarantined else _observed(machine)
        advance_to(machine, history, index, ordinal)
    else:
        machine, changed = fold(history, builds.app, index, ordinal, builds.load), None
    state = machine.state
    yield _line(
        {
            "index": index,
            "ordinal": ordinal,
            "time_ns": state.time_ns,
            "state_digest": machine.state_digest().hex() if with_digest else None,
            "outputs_digest": f"{machine.digest:08x}",
            "sessions": len(state.sessions),
            "timers": len(state.timers.by_id),
            "events": len(state.events),
            "difference": machine.difference() or None,
        }
    )
    if with_records:
        yield _line({"records": records_of(machine.app, _as_described)})
    candidates = yield from _exchange_changed(changed)
    yield from _wanted_actors(machine, by_id, candidates)


def _as_described(value: object) -> object:
    """Return a value in the form in which the reader of an actor's line gets it."""
    return json.loads(msgspec.json.encode(to_plain(value, STATE)))


def _only_handlers_run(history: History, since: int, index: int) -> bool:
    """Whether a replay up to `index` passes the entry `since` anyway, and only handlers change
    actors after that. The machine can then tell which actors have changed."""
    if any(since < at <= index for at in history.snapshots):
        return False  # The replay starts from that snapshot.
    return all(
        entry.kind not in (*BUILD_KINDS, EntryKind.QUARANTINE)
        for entry, _ in history.entries(since + 1, index)
    )


def _wanted_actors(
    machine: Machine, by_id: bool = False, candidates: Collection[Actor] | None = None
) -> Iterator[bytes]:
    """Yield the digests of the candidates, and then describe those that the reader asks for."""
    yield _packed(digests_of(machine, by_id=by_id, only=candidates))
    yield b""
    if wanted := take_stdin().read():
        yield from actors_of(machine, msgspec.msgpack.decode(wanted), by_id)


def _compared_actors(
    machine: Machine, candidates: Collection[Actor] | None, agreement: Agreement
) -> Iterator[bytes]:
    """Describe actors as `_wanted_actors` does. If any actor may differ, the sides first compare
    one digest of their whole states, which is cheaper than a digest for each actor."""
    if candidates is None:
        digest = digest_of_all(machine)
        # Call `holds_for` even without a digest, because the other side waits for this exchange.
        sides_agree = agreement.holds_for(digest or b"")
        if sides_agree and digest:
            candidates = ()
    return _wanted_actors(machine, candidates=candidates)


def _exchange_changed(changed: set[Actor] | None) -> Generator[bytes, None, set[Actor] | None]:
    """Name the actors that this side has changed. Return the changed actors of both sides, which
    are the only ones that can differ; None if a side does not know."""
    # The machine stops adding to the set at OBSERVED_MAX, so a set of that size may be incomplete.
    yield _packed(None if changed is None or len(changed) >= OBSERVED_MAX else [*changed])
    yield b""
    line = take_stdin().readline()
    if not line:  # The reader has gone.
        raise BrokenPipeError
    return msgspec.msgpack.decode(b64decode(line), type=set[Actor] | None)


def _with_only(machine: Machine, actors: set[Actor]) -> Machine:
    """Return a machine whose state has only these actors, and nothing else that takes long to
    convert."""
    state = machine.state
    tables = {id: Table[bytes, Any]() for id in state.actors}
    for id, key in actors:
        if key in state.actors.get(id, ()):
            tables[id][key] = state.actors[id][key]
    quarantined = {actor: state.quarantined[actor] for actor in actors & state.quarantined.keys()}
    state = attrs.evolve(
        state, actors=tables, quarantined=quarantined, timers=Timers(), jobs=Jobs()
    )
    return Machine(machine.app, machine.limits, machine.seed, state=state)


def _packed(value: object) -> bytes:
    """Encode a value as one line: msgpack in base64."""
    return b64encode(msgspec.msgpack.encode(value)) + b"\n"


def actors_of(
    machine: Machine,
    keys: Mapping[str, Collection[bytes]],
    by_id: bool = False,
    *,
    names_members: bool = False,
) -> Iterator[bytes]:
    """Yield a line for each of these actors that exists, sorted by type and key. A type is given by
    its name, or with `by_id` by its id. With `names_members`, the members of numbered enums are
    shown by name (member_names.py)."""
    actors = machine.state.actors
    for name, id in sorted((type_name(machine, id, by_id), id) for id in actors):
        for encoded in sorted(key for key in keys.get(name, ()) if key in actors[id]):
            described = _described(machine, id, encoded, names_members=names_members)
            yield f"{name}\t{encoded.hex()}\t".encode() + _line(described)


def _described(machine: Machine, id: int, key: bytes, *, names_members: bool) -> Line:
    app = machine.app
    cls = app.actor_types[id].cls
    line = machine.describe(cls, app.decode_key(id, key))
    # JSON shows some dicts as lists of pairs. The reader lacks the app's types, so tell it which.
    if paths := [*pair_paths(line["state"], type_info(cls))]:
        line[PAIR_PATHS] = paths
    if names_members:
        return line | {"state": with_member_names(app, id, line["state"])}
    return line


# The sides of an upgrade check
#
# The *local* app is the new code. Both sides start from the machine `before`, which has the state
# before the entry `first`, and both replay the entries from `first` to `last`:
#
#     baseline   replays with the active build, and then converts and migrates the state
#     upgraded   converts and migrates the state, and then replays with the local app
#
# So both end with a state of the local app's classes, and those two states can be compared.
#
# To *take over* is to continue a state with another app, after converting the state for it. A
# build's `rules` is its cluster version, which fixes leftfold's own behavior. NEWEST is the latest
# version.


def baseline(
    history: History,
    builds: Builds,
    before: Machine,
    first: int,
    last: int,
    active: BuildRecord | None,
    agreement: Agreement,
) -> Iterator[bytes]:
    """Yield the old side of an upgrade check: the answers from `first` on, and the final state.

    The entries are replayed by the build that is `active` at `last`. Its final state is then
    converted and migrated by the new code, so that it can be compared with that of `upgraded`.
    """
    local = None  # The local app with the log's ids, unless it cannot be given them.
    with suppress(ActorsError):  # The other side reports it.
        local = builds.local_app.numbered(before.state.ids)
    record = active or next(builds.newest_first())
    machine = _take_over(before, history, builds.app_of(record))
    # An actor that nothing changes is equal on both sides, if both convert it in the same way. They
    # may not if this side goes through the active build's classes, and the other side does not.
    is_converted_twice = machine.app.schema()["actors"] != before.app.schema()["actors"]
    changed = None if is_converted_twice or record.rules < NEWEST else _observed(machine)
    yield from _continue(machine, record, history, first, last, agreement, local)
    try:
        check_upcasters(machine.app, local or machine.app, may_refuse=True)
    except ActorsError as refused:
        raise OperatorError(f"{refused}.") from None
    judge = transfer_for(machine.app, local or builds.local_app, machine.state).judge
    if judge.pending:  # These are migrations that have yet to run, and they may read any actor.
        machine, transfer = _hand_over(machine, history, builds.local_app)
        machine.observe(changed=changed)
        machine = _migrate(machine, history, transfer)
        candidates = yield from _exchange_changed(changed)
    else:  # Without migrations, only the candidates have to be converted.
        candidates = yield from _exchange_changed(changed)
        if candidates is not None:
            machine = _with_only(machine, candidates)
        machine = _take_over(machine, history, builds.local_app)
    yield from _compared_actors(machine, candidates, agreement)


def upgraded(
    history: History,
    builds: Builds,
    before: Machine,
    first: int,
    last: int,
    active: BuildRecord | None,
    agreement: Agreement,
) -> Iterator[bytes]:
    """Yield the new side of an upgrade check: the answers and the final state of the local app, if
    it takes over at the entry `first`.

    Between the two is a line with the variables that its handlers have changed in its modules.
    """
    modules = builds.local_app.modules
    if modules is not None:
        # A handler that changes a module's variable would fail. This has the change listed instead.
        modules.noted = {}
    machine, transfer = _hand_over(before, history, builds.local_app)
    active = active or builds.record_at(history.last)
    if active.sources and active.rules < NEWEST:
        machine = _under_newest_rules(machine, active, history, first, last)
    if not builds.local_record.is_called(active.name):
        # A new build's handlers will fail if they reach the clock, randomness or I/O, even if those
        # of the active build are exempt.
        machine.check_calls(True)
    changed = _observed(machine)
    machine = _migrate(machine, history, transfer)
    yield from _continue(machine, builds.local_record, history, first, last, agreement)
    yield _line((modules and modules.noted) or {})
    candidates = yield from _exchange_changed(changed)
    yield from _compared_actors(machine, candidates, agreement)


def _observed(machine: Machine) -> set[Actor] | None:
    """Return a set to which the machine adds each actor that it changes from now on. Return None
    under an older cluster version."""
    if machine.rules < NEWEST:
        return None
    changed = set[Actor]()
    machine.observe(changed=changed)
    return changed


def unmigrated(
    history: History, builds: Builds, old: Machine, upcast: list[Actor], migrated: list[Actor]
) -> Iterator[bytes]:
    """Yield two lines for each actor of `upcast`: as it is, and as the local app reads it. Then
    yield an empty line, and the actors of `migrated` as that app's migrations find them.

    The two lists name actors that the release changes, by upcasters and by migrations.
    """
    old = _with_only(old, {*upcast, *migrated})
    new = _take_over(old, history, builds.local_app)

    def by_name_and_key(actor: Actor) -> tuple[str, bytes]:
        type_id, key = actor
        return old.app.actor_types[type_id].name, key

    for type_id, encoded in sorted(upcast, key=by_name_and_key):
        for machine in (old, new):
            yield _line(_described(machine, type_id, encoded, names_members=True))
    yield b"\n"
    yield from listed_actors(new, migrated)


def listed_actors(machine: Machine, actors: Iterable[Actor]) -> Iterator[bytes]:
    """Describe a list of actors that a release changes, as `actors_of` does."""
    keys: dict[str, list[bytes]] = {}
    for id, key in actors:
        keys.setdefault(machine.app.actor_types[id].name, []).append(key)
    return actors_of(machine, keys, names_members=True)


def _migrate(machine: Machine, history: History, transfer: Transfer) -> Machine:
    """Run the pending migrations, and return the machine. A failure is not reported: this may be a
    past state, and only the current one has to suit them."""
    pending = transfer.judge.pending
    if not pending:
        return machine
    if machine.build is not None and not machine.active_rules.transactions:
        # Migrations run as a transaction, which this cluster version lacks. The range of entries is
        # empty, since none has to be skipped.
        machine = _under_newest_rules(
            machine, machine.build, history, history.last + 1, history.last
        )
    machine.migrate(pending, transfer, machine.indexes)
    return machine


def _under_newest_rules(
    machine: Machine, active: BuildRecord, history: History, first: int, last: int
) -> Machine:
    """Return a machine that continues this one under the newest cluster version. It will skip the
    entries from `first` to `last` that name a build, which would bring the older version back."""
    state = machine.state
    state.build = attrs.evolve(active, rules=NEWEST).encode()
    if not Rules(active.rules).calls_checked:
        # As on a cluster, this build's handlers stay exempt from the check of their calls.
        state.unchecked_build = active.name
    adopt_all(machine.app, state)  # Make the actors ready for transactions.
    machine = _take_over(machine, history, machine.app)
    for entry, _ in history.entries(first, last):
        if entry.kind in BUILD_KINDS:
            machine.skip(entry.index, 0)
    return machine


def _continue(
    machine: Machine,
    record: BuildRecord,
    history: History,
    first: int,
    last: int,
    agreement: Agreement,
    renamed: App | None = None,
) -> Iterator[bytes]:
    """Replay the entries, and yield a line about the build, the answers, an empty line, and the
    attributes that constructors have set. Messages and actors get the names that they have in the
    app `renamed`."""
    build = {"build": record.name, "has_sources": bool(record.sources), "rules": record.rules}
    yield _line(build | {"schema": machine.app.schema()})
    with watching_constructors(machine.app) as constructed_attributes:
        yield from _compared_answers(Outcomes(machine, renamed), history, first, last, agreement)
    yield b"\n"
    yield _line({name: sorted(attributes) for name, attributes in constructed_attributes.items()})


def _take_over(machine: Machine, history: History, app: App) -> Machine:
    """Return a machine of this app that continues from another one's state, whichever build the log
    names."""
    return _hand_over(machine, history, app)[0]


def _hand_over(machine: Machine, history: History, app: App) -> tuple[Machine, Transfer]:
    """Return a machine as `_take_over` does, and the `Transfer` that its migrations need. Whatever
    the app cannot hold is dropped from the state.

    The transfer's `judge` compares the two apps. It plans the conversion, and knows which
    migrations are `pending`.
    """
    limits, seed, state = machine.limits, machine.seed, machine.state
    # The indexes are reused, unless `_under_newest_rules` has just changed the cluster version.
    indexes = machine.indexes if rules_of(state.build).version == machine.rules else None
    try:
        numbered = app.numbered(ids_with(app, machine.app, state))
        transfer = transfer_for(machine.app, numbered, state, may_drop=True)
        # `written` is an App as its code defines it, before it gets the log's ids.
        is_other_app = app.written is not machine.app.written
        if is_other_app:
            judge = transfer.judge
            taken = take_over(
                machine.app,
                app,
                transfer.begin(judge.plan()),
                limits,
                seed,
                build=b"",
                old_indexes=indexes,
                prepared={},
                compares_types=judge.compares_types,
            )
            state, indexes = taken.state, taken.indexes
        successor = Machine(app, limits, seed, state=state, indexes=indexes)
    except ActorsError as refused:
        reason = str(refused).removesuffix(".")
        raise OperatorError(f"it cannot load the state of entry {state.index}: {reason}.") from None
    for position in history.skips:
        successor.skip(*position)
    return never_freed(successor), transfer


def _exact(value: object) -> bytes:
    """Encode JSON as the standard library does. Unlike msgspec, it keeps NaN, the infinities and
    None apart."""
    return json.dumps(value).encode()


def _line(line: Line) -> bytes:
    return msgspec.json.encode(line) + b"\n"


if __name__ == "__main__":
    sys.exit(main())
