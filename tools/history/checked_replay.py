"""A machine that replays a log, and knows whether its results match what clients received.

A replica keeps a *digest*, a checksum of its outputs, and notes it in the log. A replay compares
its own digest with those notes. This is the check that a replica makes when it starts
(runtime/logic/replay_digests.py), and it has the same blind spots.

The digest of an entry is recorded by a later entry, its *witness*, and under load only some entries
have a witness. If a replay stops at an entry without one, a forked process replays on to the next
entry that has one. The caller's machine thus stays at the position that it was asked for.
"""

from __future__ import annotations

import os
import sys
from contextlib import nullcontext, suppress
from typing import Any, ClassVar, NoReturn

from attrs import define

from ...actors.machine.machine import Machine
from ...runtime.builds.build_loader import BuildLoader
from ...runtime.logic.muting import muted
from ...runtime.logic.replay_diagnosis import diagnosed
from ...runtime.logic.replay_digests import ReplayDigests
from ...runtime.protocol.slots import DISTANCE_MAX, EntryHeader, read_outputs_note
from ...runtime.trackers.outlets import muted_outlets
from ...shm import die_with_parent
lazy from .log_reader import History

CONSEQUENCE = (
    "What is shown comes from this replay. To see what clients received, use the code, libraries "
    "and version of Python that the app ran with."
)


@define
class CutEntry(EntryHeader):
    """The header of an entry whose body is cut short, in order to stop the replay at a command
    within it. No recorded digest describes the outputs of such an entry."""


class Replay(Machine):
    """A machine that checks the entries applied through `replay`. It does not check entries applied
    through `apply_entry`."""

    shows_logs: ClassVar[bool] = False
    """Whether what handlers log or trace is shown again during a replay."""
    _history: History
    _digests: ReplayDigests
    """The check itself. Its `before` compares the digest that an entry records with the replay's
    own, and its `after` remembers the replay's digest after an entry."""
    _checked: int
    """The last entry that `_digests` has seen."""
    _before_cut: str | None
    """The result of `difference` as it was found before a `CutEntry`, or None without one."""

    def apply_entry(self, index: int, time_ns: int, kind: int, body: Any) -> bytes:
        """Apply an entry as `Machine` does, but without repeating what handlers have logged or
        traced."""
        logs = nullcontext() if Replay.shows_logs else muted()
        with logs, muted_outlets(lambda: not Replay.shows_logs):
            return super().apply_entry(index, time_ns, kind, body)

    def follow(self, history: History) -> None:
        """Set the log that continues the machine's state. Call this before the first entry."""
        self._history, self._digests = history, ReplayDigests(history.acknowledged)
        self._checked, self._before_cut = self.state.index, None
        self._digests.restart(self.state.index)
        for position in history.skips:
            self.skip(*position)
            self._digests.skip(*position)

    def extend(self, history: History) -> None:
        """Continue with the same log after it has been opened again, and may have grown."""
        self._history, self._digests.acknowledged = history, history.acknowledged

    def take_check_of(self, other: Replay) -> None:
        """Continue the check of the machine whose state this one has taken over."""
        self._history, self._digests = other._history, other._digests
        self._checked, self._before_cut = other._checked, other._before_cut

    def replay(self, entry: EntryHeader, body: memoryview) -> bytes:
        """Apply the next entry, and return its outputs."""
        if isinstance(entry, CutEntry):
            self._before_cut = self._difference_through(entry.index)
            return self.apply_entry(entry.index, entry.time_ns, entry.kind, body)
        if self._checked != self.state.index:
            self._resume()
        self._digests.before(entry)
        outputs = self.apply_entry(entry.index, entry.time_ns, entry.kind, body)
        self._digests.after(entry, body, self.digest, self.app)
        self._checked = entry.index
        return outputs

    def difference(self) -> str:
        """Say where the results so far differ from what clients received, and which libraries have
        changed. Return "" if no recorded digest contradicts the results."""
        if self._before_cut is not None:
            return self._before_cut
        return self._difference_through(self.state.index)

    def warning(self) -> str:
        """Return the difference with its consequence, for someone who is about to read results, or
        "" if there is none."""
        difference = self.difference()
        return difference and f"{difference} {CONSEQUENCE}"

    def warn(self) -> None:
        """Print the warning on stderr, unless another replay of this `History` has printed one."""
        if not self._history.has_warned and (warning := self.warning()):
            self._history.has_warned = True
            print(f"leftfold: {warning}", file=sys.stderr)

    @property
    def known_difference(self) -> str:
        """The difference that the entries replayed so far have revealed. It replays nothing."""
        verdict = self._digests.verdict
        if not verdict.is_wrong:
            return ""
        changes = "" if self.build is None else BuildLoader.changes(self.build)
        return diagnosed(self._digests, self, changes).message

    def _resume(self) -> None:
        """Resume checking after entries that were applied unchecked, and whose digests are
        unknown."""
        self._checked = self.state.index
        if not self._digests.verdict.is_wrong:
            self._digests.restart(self._checked)

    def _difference_through(self, index: int) -> str:
        """Return the difference that the recorded digests reveal up to the entry `index`, or ""."""
        if self._checked != self.state.index:
            self._resume()
        # No witness is needed if a difference is known already, or if the digests agree that far.
        if self._digests.verdict.is_wrong or self._digests.agreed >= index:
            return self.known_difference
        witness = self._witness_of(index)
        if witness is None:
            return self.known_difference
        witness_entry, witnessed_index = witness
        if witnessed_index > self.state.index:
            return self._difference_in_fork(witnessed_index, witness_entry)
        # This machine has passed the witnessed entry, so its digest can be compared at once.
        self._digests.before(witness_entry)
        return self.known_difference

    def _witness_of(self, index: int) -> tuple[EntryHeader, int] | None:
        """Find the witness with which to check the replay through the entry `index`.

        Return the first entry that records the digest of `index` or of a later entry, and the index
        whose digest it records. If there is no such entry, return the one with the newest digest,
        or None.
        """
        history, witness = self._history, None
        for entry, _ in history.entries(self.state.index + 1, index + DISTANCE_MAX):
            # An entry's note has the digest of the entry that lies `distance` entries before it. A
            # distance of 0 means that the note has no digest.
            distance, _ = read_outputs_note(entry.note)
            if distance:
                witnessed_index = entry.index - distance
                witness = entry, witnessed_index
                if witnessed_index >= index:
                    break
            # The replica has also recorded some digests beside the log. Such an entry is its own
            # witness.
            if history.acknowledged.digest_of(entry.index):
                return entry, entry.index
        return witness

    def _difference_in_fork(self, last: int, witness: EntryHeader) -> str:
        """Replay up to the entry `last` in a forked process, and return the difference that this
        reveals.

        `witness` records the digest of `last`. The entries after `last` are not applied, because
        one of them may be a command in which a replica is stuck.
        """
        reading, writing = os.pipe()
        parent = os.getpid()
        child = os.fork()
        if child == 0:
            self._report_from_fork(parent, last, witness, writing)
        os.close(writing)
        with open(reading, "rb") as pipe:
            difference = pipe.read().decode(errors="replace")
        with suppress(ChildProcessError):  # The caller may leave its children to the kernel.
            os.waitpid(child, 0)
        return difference

    def _report_from_fork(
        self, parent: int, last: int, witness: EntryHeader, pipe: int
    ) -> NoReturn:
        """Do the fork's part of `_difference_in_fork`: replay, write the result, and exit."""
        try:
            die_with_parent(parent)
            sys.settrace(None)
            silence = os.open(os.devnull, os.O_WRONLY)
            for descriptor in (1, 2):  # Handlers may print.
                os.dup2(silence, descriptor)
            # Continue the same state in a new machine, which has no *watch*: a function that is
            # called before each command. The caller's watch is meant for its own replay, and may
            # raise to stop it.
            ahead = Replay(self.app, self.limits, self.seed, state=self.state, load=self.load)
            ahead.take_check_of(self)
            ahead.failures.recent.update(self.failures.recent)
            for position in self._cursor.skips:
                ahead.skip(*position)
            for entry, body in self._history.entries(self.state.index + 1, last):
                ahead.replay(entry, body)
                if ahead.known_difference:
                    break
            ahead._digests.before(witness)
            os.write(pipe, ahead.known_difference.encode(errors="replace"))
        finally:
            os._exit(0)
