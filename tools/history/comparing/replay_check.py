"""Checks whether this Python and its libraries replay a log to the results that clients received.

Two replays under a new Python agree with each other, even if both differ from the past. So this
replay is compared with what the replicas recorded: the digests of their outputs (see
runtime/logic/replay_digests.py), and the actors in the newest snapshot.

A digest covers all outputs so far, so after one difference every later digest would differ too. A
starting replica simply stops there. This check instead *corrects* the machine's digest to the
recorded one and goes on, so that it finds the later differences as well.

Not every entry has a recorded digest, so a difference can only be traced to a *span*: the entries
between two recorded digests. The old outputs themselves are not stored, so the check lists a few
of the span's commands as *suspects*.

The replay needs the replica's hash seed, so it runs in check_worker.py.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from heapq import nsmallest
from itertools import pairwise
from zlib import crc32

from attrs import define, field, frozen

from ....actors import App
from ....actors.machine.machine import Machine
from ....actors.machine.quarantines import QuarantineRecord
from ....actors.protocol.slot_layout import SKIP_BODY, EntryKind
from ....runtime.builds.build_loader import BuildLoader
from ....runtime.protocol.slots import EntryHeader, read_outputs_note
from ..builds import Builds
from ..log_reader import History
from ..outputs import outputs_of
from .actor_digests import differing, digests_of
from .answer_difference import Difference
from .comparison import pairs
from .fold_worker import actors_of, outputs_by_command
from .state_difference import StateDifferences

SPANS_MAX = 1_000
COMMANDS_MAX = 5
KEPT_ENTRIES_MAX = 256
"""How many entries of one span are kept, to find its suspects among them."""

Applied = tuple[EntryHeader, memoryview, bytes, App]
"""An entry, its body, its outputs, and the App that applied it."""


@frozen
class Span:
    """The entries between two recorded digests, at least one of which has other outputs now."""

    first: int
    last: int
    commands: int
    suspects: list[Difference]
    """Some of the span's commands, with their new answers. Refusals come first: they hold text,
    which is the likeliest thing to have changed."""


@define
class ReplayCheck:
    """The result of the check."""

    compared: int = 0
    """How many recorded digests the replay was compared with."""
    different: int = 0
    spans: list[Span] = field(factory=list[Span])
    """The spans of the first digests that differ."""
    snapshot: int | None = None
    """The entry at which the actors were compared with a snapshot."""
    state: StateDifferences = field(factory=StateDifferences)
    changes: str = ""
    """A sentence that names what has changed since the build first ran: Python, or libraries."""

    @property
    def passes(self) -> bool:
        """Whether nothing differs."""
        return not (self.different or self.state.actors)

    def forget_from(self, index: int) -> None:
        """Discard the differences from this entry on, because the replicas have already dealt with
        them."""
        # Only the first SPANS_MAX differences have spans. If the last span is before `index`,
        # nobody knows how many of the others are, so the count is left as it is.
        if not self.spans or self.spans[-1].last >= index:
            self.spans = [span for span in self.spans if span.last < index]
            self.different = len(self.spans)


def compare(
    history: History, builds: Builds, first: int, last: int, begin: Callable[[int], Machine]
) -> ReplayCheck:
    """Replay the entries from about `first` on with the builds that ran them, and check the
    results. `begin` gives a machine at an index, or as close before it as possible."""
    machine = begin(_start(history, builds, first, last))
    return Comparer(history, builds, machine, last, begin).finish()


class Comparer:
    """Advances a machine to the entry `last`, and compares its results with the recorded ones on
    the way. A replay that is needed anyway can thus serve as the check."""

    def __init__(
        self,
        history: History,
        builds: Builds,
        machine: Machine,
        last: int,
        begin: Callable[[int], Machine],
    ) -> None:
        self._history, self._builds, self._machine = history, builds, machine
        self._last, self._begin = last, begin
        self._recorded = _recorded_digests(history, machine.state.index, last)
        """The digests that the replicas have recorded, by the index of the last entry covered."""
        snapshots = (index for index in history.snapshots if index <= last)
        self._newest_snapshot = max(snapshots, default=0)
        self._result = ReplayCheck()
        self._applied: deque[Applied] = deque(maxlen=KEPT_ENTRIES_MAX)
        """The entries with outputs after `_span_start`."""
        self._span_start = machine.state.index
        """The last entry whose digest was compared, after which the current span begins."""
        self._uncorrected = machine.digest
        """The digest that the machine would have if it had never been corrected."""
        self._is_comparable = True
        """False once outputs have come from other code than wrote the log, as happens if the log
        lacks a build's sources. From then on, a difference says nothing about Python or the
        libraries, and is not counted.
        """

    def advance_to(self, index: int) -> None:
        """Apply the entries up to this one."""
        for entry, body in self._history.entries(self._machine.state.index + 1, index):
            self._apply(entry, body)
            if entry.index == self._newest_snapshot and self._is_comparable:
                self._compare_snapshot(entry.index)
            if entry.index in self._recorded:
                self._compare_digest(entry.index)

    def finish(self) -> ReplayCheck:
        """Apply the remaining entries, and return the result."""
        self.advance_to(self._last)
        if self._machine.build is not None:
            self._result.changes = BuildLoader.changes(self._machine.build)
        return self._result

    def _apply(self, entry: EntryHeader, body: memoryview) -> None:
        machine = self._machine
        egress = machine.apply_entry(entry.index, entry.time_ns, entry.kind, body)
        self._uncorrected = crc32(egress, self._uncorrected)
        if egress:
            self._applied.append((entry, body, egress, machine.app))
            self._is_comparable &= _is_original(machine, self._builds)
        if entry.kind == EntryKind.QUARANTINE:
            record = QuarantineRecord.read(bytes(body))
            # Replicas that have diverged *quarantine* the affected actors, and the first such
            # record starts the digest again. They have thereby dealt with that difference.
            if record.is_first:
                quarantine = record.quarantine
                self._result.forget_from(0 if quarantine is None else quarantine.index)
                self._span_start, self._uncorrected = entry.index, machine.digest
                self._applied.clear()

    def _compare_snapshot(self, index: int) -> None:
        """Compare the replayed actors with those in the snapshot of this entry."""
        stored, machine = self._begin(index), self._machine
        if stored.state.index != index:  # That snapshot is damaged.
            return
        self._result.snapshot = index
        self._recorded[index] = stored.digest  # A snapshot records a digest too.
        keys = differing(digests_of(stored), digests_of(machine))
        for actors in pairs(actors_of(stored, keys), actors_of(machine, keys)):
            self._result.state.add(*actors)

    def _compare_digest(self, index: int) -> None:
        """Compare the digest after this entry with the recorded one, and begin the next span."""
        recorded, result, applied = self._recorded[index], self._result, self._applied
        if self._is_comparable:
            result.compared += 1
        # The replicas have arrived at this replay's own digest, so an operator has accepted any
        # difference so far.
        if recorded == self._uncorrected:
            result.forget_from(0)
        elif recorded != self._machine.digest and self._is_comparable:
            result.different += 1
            if len(result.spans) < SPANS_MAX:
                first = self._span_start + 1
                if applied:
                    first_entry, _, _, _ = applied[0]
                    first = first_entry.index
                result.spans.append(_span(first, index, applied))
        self._span_start = index
        self._machine.state.digest = recorded  # The correction.
        applied.clear()


def _start(history: History, builds: Builds, first: int, last: int) -> int:
    """Return the entry after which the comparison begins.

    The entries of an earlier build are left out once a snapshot covers them. No replica will replay
    them again, and the build that followed may have been the remedy for their differences.
    """
    upgrades = [
        index
        for (_, old), (index, new) in pairwise(builds.activations)
        if (old.names, old.rules) != (new.names, new.rules)
    ]
    snapshots = [index for index in history.snapshots if index <= last]
    # The comparison begins at the first snapshot since the last upgrade that any snapshot covers,
    # or just before `first` if that is later.
    newest_snapshot = max(snapshots, default=0)
    last_covered = max((index for index in upgrades if index <= newest_snapshot), default=0)
    earliest = 0
    if last_covered:
        earliest = min(index for index in snapshots if index >= last_covered)
    return max(first - 1, earliest)


def _is_original(machine: Machine, builds: Builds) -> bool:
    """Whether the machine runs the code that wrote the log. It does if the log has the active
    build's sources, or if the local code is that very build."""
    build = machine.build
    return build is not None and (bool(build.sources) or builds.local_record.is_called(build.name))


def _recorded_digests(history: History, start: int, last: int) -> dict[int, int]:
    """Return the digests that the replicas recorded for the entries after `start`, by index."""
    recorded: dict[int, int] = {}
    for entry, body in history.entries(start + 1, last):
        # An entry's header may note the digest at an earlier entry, `distance` entries back.
        distance, digest = read_outputs_note(entry.note)
        if distance:
            recorded[entry.index - distance] = digest
        # The newest digest may be in no entry yet, so the replica keeps it in a file of its own.
        if digest := history.acknowledged.digest_of(entry.index):
            recorded[entry.index] = digest
        # The digests since the skipped command include its outputs, which a replay omits.
        if entry.kind == EntryKind.SKIP:
            skipped = SKIP_BODY.unpack_from(body)[0]
            recorded = {index: known for index, known in recorded.items() if index < skipped}
    return recorded


def _span(first: int, last: int, applied: Iterable[Applied]) -> Span:
    answers = list(_answers(applied))
    # False sorts before True, so the commands with a status other than OK come first.
    suspects = nsmallest(
        COMMANDS_MAX,
        answers,
        key=lambda answer: all(output.get("status", "OK") == "OK" for output in answer.new),
    )
    return Span(first, last, len(answers), suspects)


def _answers(applied: Iterable[Applied]) -> Iterator[Difference]:
    for entry, body, egress, app in applied:
        for line, slots in outputs_by_command(app, entry, body, egress):
            if slots and line["kind"] not in ("open", "close"):
                outputs = outputs_of(line, slots, app)
                yield Difference(line["index"], line["ordinal"], line, None, outputs)
