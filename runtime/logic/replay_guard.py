"""Checks each entry that is applied before the replica serves, and holds the verdict on the replay.

It combines three checks: that this build may replay the entry (build_check.py), that it can read the
entry's commands (replay_check.py), and that it gives the replies that clients got (replay_digests.py).

A *build* is one version of the app's code. Each entry comes with a `tag` of flags: REPLAY if it was
in the journal when the replica started, and CATCH_UP if the replica does not serve yet.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...actors.machine.machine import Machine
from ...actors.protocol.build_record import BuildRecord
from ...actors.protocol.slot_layout import EntryKind
from ..protocol import slots
from ..protocol.build_names import Build
from ..protocol.replay_verdict import Finding, ReplayVerdict
from ..replica.reporting import reporting
from .build_check import BuildCheck
from .replay_check import check_readable
from .replay_diagnosis import diagnosed
from .replay_digests import ReplayDigests


@define(eq=False)
class ReplayGuard:
    """Call `before` for every entry, and `after` if that returns true."""

    build_check: BuildCheck
    report: Callable[[dict[str, Any]], None]
    digests: ReplayDigests = field(factory=ReplayDigests)
    changes: Callable[[BuildRecord], str] = lambda _: ""
    """Returns a message that names the libraries that have changed since a build first ran."""
    verdict: ReplayVerdict = field(factory=ReplayVerdict, init=False)
    """The last verdict that was sent to consensus."""
    _skips: list[tuple[int, int]] = field(factory=list[tuple[int, int]], init=False)
    """The (index, ordinal) of each skipped command, kept to tell a restored machine again."""

    def before(
        self, machine: Machine, entry: slots.EntryHeader, body: memoryview, tag: int
    ) -> bool:
        """Return whether the entry's outputs must be checked. Raises OperatorError if this build may
        not replay it."""
        if tag & slots.REPLAY:
            self._check_build(machine, entry, body)
        if not tag & (slots.REPLAY | slots.CATCH_UP):
            return False
        if self.build_check.warning:  # With --accept-build, the operator accepts whatever differs.
            return False
        self.digests.before(entry)
        return True

    def after(self, machine: Machine, entry: slots.EntryHeader, body: memoryview) -> None:
        """Check the outputs of the entry that was just applied."""
        self.digests.after(entry, body, machine.digest, machine.app)

    def skip(self, machine: Machine, index: int, ordinal: int) -> None:
        """Leave out this command, as an operator has decided."""
        self._skips.append((index, ordinal))
        machine.skip(index, ordinal)
        self.digests.skip(index, ordinal)

    def restart(self, machine: Machine) -> None:
        """Continue with a machine that was restored from a snapshot."""
        self.digests.restart(machine.state.index)
        for position in self._skips:
            machine.skip(*position)

    def take_new_verdict(self, machine: Machine) -> ReplayVerdict | None:
        """Return the verdict with its diagnosis, if it has changed since the last call."""
        verdict = self.digests.verdict
        if verdict is self.verdict or verdict == self.verdict:
            return None
        self.verdict = verdict
        if verdict.finding is Finding.ACCEPTED:
            self.report({"warning": f"{verdict.message} The difference is accepted."})
        elif verdict.finding is Finding.DIFFERS and machine.build is not None:
            with reporting("The diagnosis of a replay"):
                verdict = diagnosed(self.digests, machine, self.changes(machine.build))
        return verdict

    def _check_build(self, machine: Machine, entry: slots.EntryHeader, body: memoryview) -> None:
        """Refuse entries of another build whose sources the log does not have, unless the operator
        has accepted them, and this code can read them."""
        build = machine.build
        if build is not None and build.sources:  # The entry then runs under its own build's code.
            return
        check = self.build_check
        if entry.kind == EntryKind.TERM_START:
            check.open_term(Build.read(body))
        elif entry.kind in (EntryKind.COMMANDS, EntryKind.TIME) and not check.fits:
            warning = check.judge(entry.index)
            if warning:
                self.report({"warning": warning})
            if entry.kind == EntryKind.COMMANDS:
                app = machine.app
                check_readable(app, entry.index, body, check.build, self._skips)
