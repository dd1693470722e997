"""A leader's term: the entries that start it, its log time, and its end.

A *build* is one version of the app's code. *Log time* is the leader's clock as the entries record
it, and the only time that handlers see. *Logic* is the process that applies committed log entries
to the actors. A build's *record* names it and holds its sources. To *screen* a build is to examine
its code for mistakes before it is activated. A *skip* leaves out a command at an operator's
request.

A leader that steps down refuses the commands that it has proposed and not seen applied, and the
queries that wait. Clients send them again to the next leader under the same numbers; a command that
was committed after all is applied only once.

A term starts in two steps. `start` writes the first entries at once. `finish_start` writes those
that depend on the applied log: a build that had to be screened, or the entries that raise the
cluster version to the *floor*, the oldest version that may serve.
"""

from collections.abc import Sequence

from attrs import define, field

from ....actors.protocol.slot_layout import EntryKind
from ....raft import Raft, Role
from ...protocol import slots
from ...replica.clock import Clock
from ..lifecycle import Lifecycle
from ..log_clock import LogClock
from ..logic_feed import LogicFeed
from ..queries import Queries
from ..upgrades import Upgrades
from .build_entries import BuildEntries
from .proposer import Proposer
from .time_entries import TimeEntries

TERM_BYTES_MAX = 4096
"""The room that a TERM_START entry needs if it only names a build."""


@define(eq=False)
class Term:
    """The term that this replica leads, or led last."""

    raft: Raft
    lifecycle: Lifecycle
    clock: Clock
    log_clock: LogClock
    proposer: Proposer
    time_entries: TimeEntries
    build_entries: BuildEntries
    upgrades: Upgrades
    feed: LogicFeed
    queries: Queries
    skips: Sequence[tuple[int, int]]
    """The positions that an operator wants skipped, and that the log does not name yet."""
    serve_from: int | None = field(default=None, init=False)
    """The last entry that a leader writes when it starts its term, skips included. It serves
    clients once this entry is applied."""

    def start(self) -> None:
        """Start the log time; then write the term's first entries.

        These are, in order: a TERM_START entry, the build's record if that entry is too small for
        it, new secret keys if they are needed, and the skips.
        """
        assert self.raft.role is Role.LEADER
        self.log_clock.start_term(self.raft.log.last_time_ns)
        log_time, builds = self.log_clock.time, self.build_entries
        assert log_time is not None
        self.time_entries.reschedule()
        now_ns = self.clock.monotonic_ns()
        record = self._build_to_activate()
        parts, _ = self.upgrades.split(record or b"")
        # A term's first entry cannot be a BUILD_PART. If the record needs parts, this entry only
        # names the build, and the record follows.
        body = builds.names() if record is None or parts else record
        last = self.raft.start_term(log_time.at(now_ns), body)
        self.feed.proposed(len(body))
        if record is not None and parts:
            last = builds.follow_up(EntryKind.TERM_START, record, now_ns)
        lacks_record = record is None and not self.upgrades.awaits_screening
        # A record carries fresh entropy for the app's UUIDs. Without one, an entry of its own must.
        # `add_entropy` returns 0 if it writes nothing.
        last = builds.add_entropy(now_ns, for_uuids=lacks_record) or last
        for position in self.skips:
            last = self.proposer.propose(EntryKind.SKIP, slots.pack_skip_body(*position), now_ns)
        self.serve_from = last
        # An earlier leader may have changed the build, so the active build is unknown until this
        # entry is applied.
        self.upgrades.proposed = last
        self.lifecycle.leader = self.queries.leads = True
        self.time_entries.term_started()
        builds.floor.term_started()

    def _build_to_activate(self) -> bytes | None:
        """Return the record of the build to activate at the start of the term, or None.

        A build that the logic process may object to is left for `finish_start`.
        """
        upgrades, lifecycle = self.upgrades, self.lifecycle
        record = None
        # Activate a build here only if no client has to wait for the state's conversion.
        if lifecycle.is_alone or not lifecycle.serving:
            record = upgrades.at_term_start(is_alone=lifecycle.is_alone)
        has_log = self.raft.log.last_time_ns > 0
        # Logic screens a build against the active one, so an empty log needs no screening. After a
        # restore from a backup, logic objects to any code other than the log's.
        needs_screening = self.build_entries.build.needs_screening or upgrades.is_restored
        may_be_objected = needs_screening and has_log
        upgrades.awaits_screening = record is not None and may_be_objected and not lifecycle.serving
        if upgrades.awaits_screening or upgrades.active.objection:
            return None
        return record

    def finish_start(self, now_ns: int) -> bool:
        """Write the entries that had to wait until logic had applied the log, and return whether
        there were any."""
        if self.upgrades.awaits_screening:
            self._activate_screened_build(now_ns)
        else:
            has_proposed = self.build_entries.reach_floor(now_ns)
            if not has_proposed:
                return False
        self.serve_from = self.upgrades.proposed
        return True

    def _activate_screened_build(self, now_ns: int) -> None:
        """Activate the offered build or log its refusal, now that logic has had its chance to
        object."""
        upgrades, builds = self.upgrades, self.build_entries
        upgrades.awaits_screening = False
        record = upgrades.at_term_start(is_alone=self.lifecycle.is_alone)
        last = upgrades.proposed
        lacks_record = True
        if record is not None:
            refusal = upgrades.noting_failure()  # The body of an entry, if logic has objected.
            if refusal:
                last = self.proposer.follow_up(EntryKind.UPGRADE, refusal, now_ns)
            else:
                last = builds.follow_up(EntryKind.TERM_START, record, now_ns)
                lacks_record = False
        upgrades.proposed = builds.add_entropy(now_ns, for_uuids=lacks_record) or last

    def keep_time(self, now_ns: int) -> None:
        """Compare the clocks, and keep a leader's log time in step with the wall clock."""
        self.log_clock.clocks.poll()
        if self.log_clock.time is None or not self.lifecycle.leader:
            return
        # A large forward jump is logged as a TERM_START entry, so that it expires no session. The
        # jump therefore waits until there is room for that entry.
        must_jump = self.log_clock.leap_ns() > 0
        if must_jump and not self.proposer.may_propose(TERM_BYTES_MAX):
            return
        self.log_clock.follow()
        self.time_entries.reschedule()
        if must_jump:
            names = self.build_entries.names()
            self.upgrades.proposed = self.proposer.propose(EntryKind.TERM_START, names, now_ns)

    def end(self) -> None:
        """Stop the log time, and refuse what clients must send to the next leader."""
        self.lifecycle.leader = self.queries.leads = False
        self.log_clock.stop()
        self.time_entries.reschedule()
        self.feed.unfed_bytes = 0
        for body, count in self.proposer.proposals.take_back():
            self.queries.refuse_logged(body, count)
        self.queries.refuse_waiting()
