"""Selects the code that replays a log: for each entry, the build that was active.

A *build* is one version of the app's code. The log names the build that applies its entries, and
keeps its sources (actors/protocol/build_record.py). So an old entry is replayed by the code that
ran it, whatever the current directory holds now. The app in the current directory is the *local*
app, and `BuildLoader` calls its build the *offered* one. It replays the entries whose sources the
log lacks, as in logs of older releases of leftfold. An operator can also name one app that replays
everything.

Builds have modules of the same names, so a process can only run the handlers of the build that it
has loaded last (runtime/builds/build_loader.py).

The log also assigns the ids of plain actors and methods (actors/protocol/assigned_ids.py), and an
App must be *numbered* with them before it can decode entries. An id never changes, so the newest
snapshot's table of ids is valid for all entries before it, and later builds only add to it.

There are two ways to use `Builds`. A replay passes `app` and `load` to its machine, which finds the
changes of the build in the entries that it applies. A tool that only decodes entries calls `at`,
which needs the list of `activations` from `find_activations`.

`builds_of` and `builds_for_replay` create a `Builds`. Most of the other functions read the build
records, without importing any code. A record is in the entry that activates its build, and in each
snapshot that is taken under that build.
"""

import sys
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain
from math import inf
from pathlib import Path
from typing import cast

from attrs import define, field

from ...actors import App, Command, Context, actor, handler, message
from ...actors.errors import DefinitionError
from ...actors.limits import Limits
from ...actors.machine.machine import Machine
from ...actors.protocol.assigned_ids import Claim, assign
from ...actors.protocol.build_parts import is_in_parts, join_build
from ...actors.protocol.build_record import BuildRecord
from ...actors.protocol.rules import code_of_a_log
from ...actors.protocol.slot_layout import EntryKind
from ...actors.snapshot import format as snapshot_format
from ...actors.snapshot.reader import LoadBuild
from ...actors.snapshot.writer import empty
from ...runtime.builds.build_loader import BuildLoader
from ...runtime.builds.load_app import load_app
from ...runtime.errors import OperatorError
from ...runtime.protocol.build_names import Build
from ...runtime.protocol.slots import EntryHeader
from ...runtime.protocol.snapshot_file import read_header
from .log_reader import History, open_history
from .start_point import snapshot_content

NO_BUILD = BuildRecord("", 0)
"""The record that stands for no build at all."""
DECODERS_MAX = 2
"""How many numbered Apps are kept for decoding. Two suffice for a rollback, which returns to the
previous build. Others are imported again if they are needed."""


@message(id=1)
class _Unused(Command[None]):
    """The one message of `_Placeholder`, since an actor class must handle some message."""


@actor(id=1, key=int)
class _Placeholder:
    """The actor of the machine in `named_builds`, which needs an App but runs none of its
    handlers."""

    @handler
    def ignore(self, command: _Unused, context: Context) -> None:
        """Never called."""


@define(eq=False)
class Builds:
    """The code that replays a log: either the builds that the log names, or one app for all
    entries."""

    only: App | None
    """The one app that replays all entries, or None if each entry has its own build."""
    loader: BuildLoader | None = None
    """The importer of the log's builds, or None if `only` is given."""
    missing: str = ""
    """Why the current directory does not have the app; empty if it does."""
    start: BuildRecord = NO_BUILD
    """The build that replays the beginning of the log, up to the first entry that names a build."""
    activations: list[tuple[int, BuildRecord]] = field(factory=list[tuple[int, BuildRecord]])
    """The index of the entry at which each build becomes active, with that build. The list also has
    builds that the replicas refused because they could not read the state, until refused_builds.py
    removes them."""
    stored_ids: tuple[int, dict[str, int]] = field(factory=lambda: (0, dict[str, int]()))
    """The index of the newest snapshot, and its table of ids."""
    is_guessed: bool = field(default=False, init=False)
    """Whether refused_builds.py has failed to find out which of the `activations` took effect."""
    _apps: dict[str, App] = field(factory=dict[str, App], init=False)
    """The Apps for decoding, by their builds' names, oldest first."""
    _unavailable: set[str] = field(factory=set[str], init=False)
    """The names of the builds that could not be imported. Each is reported only once."""

    @property
    def app(self) -> App:
        """The App with which a replay begins."""
        return self.app_of(self.start)

    @property
    def load(self) -> LoadBuild | None:
        """The function that gives a machine the App of each build, or None if one app replays all
        entries."""
        return None if self.loader is None else self.app_of

    @property
    def local_app(self) -> App:
        """The App in the current directory, and not that of any build in the log."""
        return self.app_of(self.local_record)

    @property
    def local_record(self) -> BuildRecord:
        """The build of the app in the current directory."""
        return self.start if self.loader is None else self.loader.offered

    def find_activations(self, history: History) -> None:
        """Fill in `activations` and `stored_ids`. It imports no build."""
        self.activations = named_builds(history)
        index, stored = newest_stored(history)
        self.stored_ids = index, (stored.ids if stored else None) or {}

    def at(self, index: int) -> App | None:
        """Return the App that decodes entry `index`. If it cannot be imported, say so on stderr and
        return None."""
        return self._decoder(self.record_at(index))

    def _decoder(self, record: BuildRecord) -> App | None:
        """Return a build's App, numbered with the log's ids, or None if it cannot be imported."""
        if record.names not in self._apps and record.names not in self._unavailable:
            if len(self._apps) == DECODERS_MAX:
                del self._apps[next(iter(self._apps))]
            try:
                app = self.app_of(record)
                # `app.ids` is empty unless the App has names to which the log assigns ids.
                if app.ids and self.only is None:
                    # The snapshot's table is enough if it has every name. Finding the full table
                    # imports builds.
                    _, table = self.stored_ids
                    if not app.ids.keys() <= table.keys():
                        table = self.ids()
                    # `ids` may have loaded other builds, so load this one again.
                    app = _numbered(self.app_of(record), table)
                self._apps[record.names] = app
            except OperatorError as error:
                self._unavailable.add(record.names)
                print(f"leftfold: showing numbers and hex: {error}", file=sys.stderr)
        return self._apps.get(record.names)

    def ids(self) -> dict[str, int]:
        """Return the table of ids as it is at the end of the log.

        This imports each build since the newest snapshot, which unloads the build that was loaded
        before. A caller that wants to run handlers must therefore load its App after this call.

        Only a replay can tell whether the replicas refused a build, and this replays nothing. So a
        refused build that is still in `activations` gets its ids too.
        """
        # Repeat the assignment of ids for each build in turn. A build's *claims* are the names for
        # which it needs ids. `assign` also takes those of the build before, so the snapshot's own
        # build comes first.
        snapshot_index, table = self.stored_ids
        previous_claims: list[Claim] = []
        records = [record for index, record in self.activations if index > snapshot_index]
        if records and snapshot_index:
            records.insert(0, self.record_at(snapshot_index))
        for record in records:
            with suppress(OperatorError, DefinitionError):  # The replicas could not use it either.
                claims = self.app_of(record).claims
                table, previous_claims = assign(table, claims, previous_claims), claims
        return table

    def record_at(self, index: int) -> BuildRecord:
        """Return the build that is active at entry `index`."""
        activated = bisect_right(self.activations, index, key=lambda activation: activation[0])
        if not activated:
            return self.start
        _, record = self.activations[activated - 1]
        return record

    def apps(self) -> Iterator[App]:
        """Yield the Apps of all builds that the log names, the newest first."""
        for record in self.newest_first():
            app = self._decoder(record)
            if app is not None:
                yield app

    def newest_first(self) -> Iterator[BuildRecord]:
        """Yield all builds that the log names, and the build with which a replay begins."""
        named = {record.names: record for _, record in reversed(self.activations)}
        yield from (named | {self.start.names: self.start}).values()

    def warn_if_not_local(self, record: BuildRecord | None) -> None:
        """Warn on stderr if this build, which replays the log, is not the code in the current
        directory."""
        if self.loader is None or record is None or self.missing:
            return
        local = Build.read(self.loader.offered.names)
        if local.is_same_as(Build.read(record.names)):
            return
        if record.sources:
            message = (
                f"replayed with build {record.name} of the app, which was active at that point of "
                f"the log; the code in this directory is build {local}."
            )
        else:
            message = (
                f"replayed with the code in this directory, build {local} of the app: build "
                f"{record.name} was active at that point of the log, but the log lacks its "
                "sources."
            )
        print(f"leftfold: {message}", file=sys.stderr)

    def app_of(self, record: BuildRecord) -> App:
        """Load the App of a build. Raises OperatorError if it cannot be imported."""
        if self.only is not None:
            return self.only
        assert self.loader is not None
        if self.missing and not record.sources:
            raise OperatorError(self.missing)
        return self.loader.load(record)


def builds_of(
    history: History,
    name: str | None = None,
    sources: Path = Path("."),
    *,
    local_name: str | None = None,
) -> Builds:
    """Select the code that replays this log: the app called `name`, or else the builds that the log
    names.

    The local app is imported from the directory `sources`. It is looked for under the
    `module:attribute` that the replica has recorded, unless `local_name` gives another.

    Raises OperatorError if neither the log nor the directory `sources` has the code.
    """
    if name is not None:
        with code_of_a_log():
            app = load_app(name, sources)
        if app.ids:  # The app needs the log's ids, and only the log's own builds can supply them.
            logged = builds_of(history, None, sources, local_name=name)
            table = logged.ids()
            app = _numbered(logged.local_app, table)
        return Builds(app)
    builds = builds_for_replay(history, sources, local_name=local_name)
    if builds.loader is not None:
        builds.find_activations(history)
    return builds


def builds_for_replay(
    history: History, sources: Path = Path("."), *, local_name: str | None = None
) -> Builds:
    """Select the builds as `builds_of` does, but without `find_activations`. A machine needs no
    more, since it learns of each build from the entry that activates it.

    The work is to choose the build with which the replay starts. Logs of older releases of leftfold
    make that harder: they may name a build (a `Build`) without having a record of it (a
    `BuildRecord`), or have a record without sources.
    """
    # `initial_build` is the build under which the log begins. `first_record` is the oldest record
    # that has sources, or else the oldest record, or None if the log has no records.
    initial_build, _ = _at_log_start(history)
    with_sources = (record for record in _recorded(history) if record.sources)
    first_record = next(chain(with_sources, _recorded(history)), None)
    app_name = local_name or history.identity.app
    # `code_of_a_log` turns off the checks that could refuse code which an older release accepted.
    if first_record is None:
        # Without records, the local app replays everything, unless the log is from leftfold's first
        # release and the loader can reconstruct the sources of its build.
        with code_of_a_log():
            app = load_app(app_name, sources)
            loader = BuildLoader(app, NO_BUILD, sources.resolve(), app_name)
            start = loader.first_record(initial_build)
            return Builds(app) if start is None else Builds(None, loader, start=start)
    missing = ""
    try:
        with code_of_a_log():
            loader = BuildLoader.of(
                load_app(app_name, sources), app_name, sources.resolve(), tried=False
            )
    except OperatorError as error:
        if local_name is not None or not first_record.sources:
            raise
        missing = str(error)
        # The local app is missing. With NO_BUILD as the offered build, no record matches it, so the
        # loader never needs that App.
        loader = BuildLoader(cast(App, None), NO_BUILD, sources.resolve())
    start = first_record
    if (
        initial_build
        and not missing
        and not initial_build.is_same_as(Build.read(first_record.names))
    ):
        # The log begins under another build, whose sources it lacks. They can be reconstructed if
        # leftfold's first release named that build. Otherwise the local app stands in for it.
        start = loader.first_record(initial_build) or loader.offered
    return Builds(None, loader, missing, start)


def recorded_builds(history: History) -> list[BuildRecord]:
    """List the builds that the retained log names, oldest first. None of them is imported."""
    return list(_recorded(history))


def _recorded(history: History) -> Iterator[BuildRecord]:
    _, in_snapshot = _at_log_start(history)
    in_entries = (body for _, body in _whole_build_entries(history))
    for body in chain([in_snapshot.active], in_entries):
        if (record := BuildRecord.read(body)) is not None:
            yield record


def _whole_build_entries(history: History) -> Iterator[tuple[EntryHeader, bytes]]:
    """Yield the entries that may activate a build, each with the build's complete sources.

    Large sources are split into *parts*, which are in the entries just before. If the first parts
    are no longer retained, the entry is left out. No replay needs it, because every replay then
    starts from a later snapshot, which has the build.
    """
    for entry, stored in history.build_entries():
        body = bytes(stored)
        parts = _parts_before(history, entry.index) if is_in_parts(body) else b""
        if parts is not None:
            yield entry, join_build(parts, body)


def _parts_before(history: History, index: int) -> bytes | None:
    """Return the parts of a build's sources that precede the entry `index`, joined. Return None if
    neither the log nor a snapshot has all of them."""
    parts = b""
    before_log = history.first - 1  # That entry is gone, but its snapshot may exist.
    # Collect parts backwards, until an entry of another kind shows that they are complete, or a
    # snapshot supplies the earlier ones.
    for at in reversed(range(before_log, index)):
        entry, body = next(history.entries(at, at), (None, b""))
        if entry is not None and entry.kind != EntryKind.BUILD_PART:
            return parts
        if (stored := _parts_in_snapshot(history, at)) is not None:
            return stored + parts
        parts = bytes(body) + parts
    return None


def _parts_in_snapshot(history: History, index: int) -> bytes | None:
    """Return the parts of a build's sources in this entry's snapshot, or None if there is no intact
    snapshot."""
    if index not in history.snapshots:
        return None
    with suppress(OperatorError):
        content = snapshot_content(history.snapshots[index], history.identity, index)
        records = snapshot_format.split(content)
        return b"".join(
            bytes(payload)
            for kind, _, payload in records
            if kind == snapshot_format.Kind.BUILD_PARTS
        )
    return None


def _numbered(app: App, table: dict[str, int]) -> App:
    """Return the App with the ids of the log's table. Raises OperatorError if it cannot have
    them."""
    with suppress(DefinitionError):
        return app.numbered(table)
    # The table may have ids from later builds that clash with this one. For example, a later build
    # may have turned a message class into a method, which took over the class's id. So try again
    # with only the names that this build has.
    names = {name for claim in app.claims for name in claim.names}
    try:
        return app.numbered({name: id for name, id in table.items() if name in names})
    except DefinitionError as error:
        raise OperatorError(f"The app does not fit this log: {error}.") from None


def newest_stored_build(history: History) -> BuildRecord | None:
    """Return the active build of the newest intact snapshot, if there is one."""
    _, stored = newest_stored(history)
    return None if stored is None else BuildRecord.read(stored.active)


def newest_stored(
    history: History, up_to: float = inf
) -> tuple[int, snapshot_format.Builds | None]:
    """Return the index of the newest intact snapshot up to the entry `up_to`, and what it says
    about builds. Without such a snapshot, return (0, None)."""
    for index, file in sorted(history.snapshots.items(), reverse=True):
        if index > up_to:
            continue
        with suppress(OperatorError):
            content = snapshot_content(file, history.identity, index)
            # If a snapshot says anything about builds, that comes first.
            kind, _, payload = next(snapshot_format.split(content))
            if kind != snapshot_format.Kind.BUILD:
                return index, None
            return index, snapshot_format.decode_builds(payload)
    return 0, None


def with_repeated_upgrades(
    directory: Path, skips: tuple[tuple[int, int], ...], *, is_alone: bool
) -> tuple[tuple[int, int], ...]:
    """Add to an operator's `--skip` positions the entries that repeat a skipped change of the
    build.

    An operator skips an entry at which the replica crashes. If that entry activates a build, the
    replica has written another such entry at each restart and in each new term, until it gave up.
    All of them must be skipped. A skip is (index, ordinal), and a change of the build has the
    ordinal 0.

    Unless the replica `is_alone`, its uncommitted entries are not added: another leader may
    overwrite them with commands, which would then be skipped.
    """
    try:
        history = open_history(directory)
    except OperatorError:  # The replica will report the problem itself.
        return skips
    last_safe_index = history.last if is_alone else history.log_index.commit
    new_skips = set(skips) - set(history.skips)
    skipped_builds: set[str] = set()
    all_skips = dict.fromkeys(skips)
    for entry, body in history.build_entries():
        record = BuildRecord.read(bytes(body))
        if record is None:
            continue
        if (entry.index, 0) in new_skips:
            skipped_builds.add(record.names)
        elif record.names in skipped_builds and entry.index <= last_safe_index:
            all_skips[entry.index, 0] = None
    return tuple(all_skips)


def _at_log_start(history: History) -> tuple[Build, snapshot_format.Builds]:
    """Return the build under which the retained log begins, and the build records in the snapshot
    that precedes the log. The build is empty if the log does not name it."""
    no_builds = snapshot_format.Builds(b"", b"", "")
    is_trimmed = history.first > 1
    snapshots = history.snapshots if is_trimmed else {}
    for index, file in snapshots.items():
        try:
            content = snapshot_content(file, history.identity, index)
            kind, _, payload = next(snapshot_format.split(content))
            build = Build.read(read_header(file.stable_path).build)
        except OperatorError:  # The snapshot is damaged, so a replay uses the next one.
            continue
        if kind != snapshot_format.Kind.BUILD:
            return build, no_builds
        return build, snapshot_format.decode_builds(payload)
    # No snapshot precedes the log, so the first entry that names a build is taken instead.
    _, body = next(history.build_entries(), (None, b""))
    return Build.read(body), no_builds


def named_builds(
    history: History,
    ignored: Iterable[int] = (),
    snapshot: tuple[int, snapshot_format.Builds] | None = None,
) -> list[tuple[int, BuildRecord]]:
    """Return the index of the entry at which each build in the log becomes active, with that build.

    The entries that name builds are applied to a machine without actors, which follows the same
    rules as a replica but imports no code. So it cannot tell that a build was refused. The entries
    in `ignored` are passed over. If the index and the builds of a `snapshot` are given, the list
    begins there.
    """
    state = empty(Limits())
    start, stored = snapshot or (0, _at_log_start(history)[1])
    state.build, state.previous_build = stored.active, stored.previous
    state.withdrawn_build = stored.withdrawn
    state.previous_code = stored.previous_code
    machine = Machine(App(actors=[_Placeholder]), state=state)
    ignored_indexes = set(ignored)
    for position in history.skips:
        machine.skip(*position)
    activations: list[tuple[int, BuildRecord]] = []
    if machine.build is not None:
        activations.append((start or history.first, machine.build))
    for entry, body in _whole_build_entries(history):
        if entry.index <= start or entry.index in ignored_indexes:
            continue
        state.index = entry.index - 1  # Pretend that the entries in between have been applied.
        machine.apply_entry(entry.index, entry.time_ns, entry.kind, body)
        if machine.build is not None and (not activations or activations[-1][1] != machine.build):
            activations.append((entry.index, machine.build))
    return activations
