"""Executes admin requests (CONTROL): status, snapshot, leadership transfer, membership change,
upgrade and skip.

A *build* is one version of the app's code. A replica *offers* the build that it was started with,
but runs the *active* build, which the log names. A *cluster version* (`rules` in the code) fixes
leftfold's own replicated behavior. CONTROL is the type of the message that carries such a request
from the `leftfold` command.

Requests and replies are JSON. A follower rejects leader-only requests with a message that names the
leader. A membership change is answered as soon as it starts; `members` with `list` shows when it is
complete. The exception is adding a member, which is answered only on commit: a deposed leader may
lose the change, and its successor would then give the same id to another replica.

`execute` dispatches to one method for each request. Every answer carries `feed.fed`, the last entry
that was given to *logic*, the process that applies the log.
"""

import json
from collections.abc import Sequence
from typing import Any

from attrs import asdict, define, field, frozen

from ....actors.protocol.build_record import (
    BuildRecord,
    dropping_actors,
    dropping_values,
    undoing_migrations,
)
from ....raft import Change, Progress, Raft, Refused, Role
from ...errors import OperatorError
from ...protocol import slots
from ...protocol.build_names import Build
from ...protocol.preparation import Goal
from ...protocol.release import Release
from ...replica.config import NS_PER_MS
from ...replica.host_address import host_and_port
from ...replica.identity import Identity
from ...replica.reporting import reporting
from ...replica.start_options import IS_ELECTION_SET
from ..admission.memory_room import MemoryRoom
from ..compaction.forgetting_schedule import ForgettingSchedule
from ..compaction.log_compaction import LogCompaction
from ..compaction.snapshot_schedule import SnapshotSchedule
from ..leadership.election_timeout import ElectionTimeout
from ..leadership.leader_placement import LeaderPlacement
from ..log_clock import LogClock
from ..logic_feed import LogicFeed
from ..network import Network
from ..peer_messages import PeerMessages
from ..preparations import Preparations
from ..standstill import wait_for_batch
from ..upgrades import Upgrades
from ..version_floor import VersionFloor
from .admin_replies import AdminReplies, status
from .skips import Skips


@frozen
class Addition:
    """A new member, and the operator who waits for its id."""

    control: slots.Control
    id: int
    address: bytes
    index: int


@define(eq=False)
class AdminRequests:
    """Executes or refuses an operator's requests to this replica."""

    identity: Identity
    raft: Raft
    snapshots: SnapshotSchedule
    feed: LogicFeed
    peers: PeerMessages
    compaction: LogCompaction
    upgrades: Upgrades
    floor: VersionFloor
    preparations: Preparations
    admin_replies: AdminReplies
    log_clock: LogClock
    skips: Skips | None = None
    placement: LeaderPlacement | None = None
    memory: MemoryRoom | None = None
    forgetting: ForgettingSchedule | None = None
    election_timeout: ElectionTimeout | None = None
    network: Network | None = None
    kept_indexes: Sequence[int] = field(default=(), kw_only=True)
    """The journal's counters that list the states which it keeps from before releases. Each holds
    the index of a release's entry, or 0."""
    added: Addition | None = field(default=None, init=False)
    """The addition that is not committed yet. Until it is, Raft rejects other changes."""

    def execute(self, control: slots.Control, digest: int, now_ns: int) -> bytes | None:
        """Execute a request and answer it, or refuse it with the reason.

        Returns the body of an UPGRADE entry that the leader must propose, or None.
        """
        match control.operation:
            case slots.CONTROL_UPGRADE if "prepare" in self._body(control):
                self.prepare(control, now_ns)
            case slots.CONTROL_UPGRADE:
                return self.upgrade(control)
            case slots.CONTROL_SNAPSHOT:
                self.snapshot(control)
            case slots.CONTROL_TRANSFER:
                self.transfer(control)
            case slots.CONTROL_MEMBERS:
                self.members(control)
            case slots.CONTROL_SKIP if self.skips is not None:
                self.skips.take(control, self._body(control))
            case slots.CONTROL_STATUS:
                with reporting("The status", lambda sentence: self._refuse(control, sentence)):
                    self.admin_replies.answer(control, self.feed.fed, self._status(digest))
            case _:
                self._refuse(control, f"This replica does not support control {control.operation}.")
        return None

    def _status(self, digest: int) -> dict[str, Any]:
        disk_refusal, active = self.compaction.refusal, self.upgrades.active
        # The first reason why commands are refused: the disk, memory, or the cluster version.
        refusing = "" if disk_refusal is None else disk_refusal.text.decode(errors="replace")
        if not refusing and self.memory is not None:
            refusing = self.memory.refusal
        if not refusing:
            refusing = self.floor.obstacle
        offered = Build.read(self.upgrades.offered.names)
        return status(self.raft, self.snapshots, refusing) | {
            "id": self.identity.replica_id,
            "leader": self.raft.leader_id,
            "build": str(Build.read(active.names) or offered),
            "digest": digest,
            "offers": self._name_of(offered),
            "build_refusal": active.refusal,
            "build_dropped": active.dropped,
            "build_warnings": active.warnings,
            "rules": active.rules,
            "needs_earlier_build": active.since > self.snapshots.taken,
            "clock": self.log_clock.status(),
            "kept": [index for index in self.kept_indexes if index],
            "forgetting": self.forgetting and self.forgetting.status(),
        }

    def upgrade(self, control: slots.Control) -> bytes | None:
        """Activate the previous build (`back`), or the one that all voters offer (`now`).

        Returns the body of the UPGRADE entry, or None after a refusal. The body names no build for
        `back`. It also records what the operator allows the change to drop or undo.
        """
        if self.raft.role is not Role.LEADER:
            self._refuse(control, self._not_leader())
            return None
        request = self._body(control)
        operation = request.get("operation")
        if operation not in ("back", "now"):
            self._refuse(control, f"{operation!r} is neither back nor now.")
            return None
        back = operation == "back"
        body = b"" if back else self.upgrades.now()
        if request.get("drop_values") is True:
            body = dropping_values(body)
        if request.get("undo_migrations") is True and not back:
            body = undoing_migrations(body)
        if classes := request.get("drop_actors"):
            if reason := self.upgrades.refusal_to_drop(classes, back=back):
                self._refuse(control, reason)
                return None
            body = dropping_actors(body, classes)
        refused = self.raft.refusal(len(body))
        reason = refused.sentence if refused else self.upgrades.refusal(back=back)
        if reason:
            self._refuse(control, reason)
            return None
        parts, _ = self.upgrades.split(body)
        # The caller has yet to propose the entries: first the parts of the build, and then the
        # UPGRADE entry, whose index this is.
        fields = {"index": self.raft.log.last + len(parts) + 1}
        self.admin_replies.answer(control, self.feed.fed, fields)
        return body

    def prepare(self, control: slots.Control, now_ns: int) -> None:
        """Have the replicas prepare their state for `leftfold upgrade --back` or `--now`, and
        report how far they are."""
        goal = Goal.BACK if self._body(control)["prepare"] == "back" else Goal.NOW
        if self.raft.role is not Role.LEADER:
            self._refuse(control, self._not_leader())
        elif reason := self.upgrades.refusal(back=goal is Goal.BACK):
            self._refuse(control, reason)
        else:
            rules = self.upgrades.common_version() or self.upgrades.offered.rules
            forecast = self.preparations.take_forecast(goal)
            is_over, refusal = self.preparations.for_operator(rules, now_ns, goal)
            fields = self.list() | {"is_over": is_over, "refusal": refusal, "forecast": forecast}
            self.admin_replies.answer(control, self.feed.fed, fields)

    def snapshot(self, control: slots.Control) -> None:
        """Request a snapshot now."""
        snapshots, fed = self.snapshots, self.feed.fed
        if snapshots.running is not None and snapshots.running.reason == slots.INTERIM:
            # An interim snapshot only shortens a restart, and is no substitute. Keep the next one
            # from beginning, so that the operator's retry gets through.
            snapshots.hold_interim(self.compaction.clock.monotonic_ns())
            self.admin_replies.refuse(control, fed, slots.AFTER_INTERIM)
        elif snapshots.busy:
            self.admin_replies.refuse(control, fed, "A snapshot is already being written.")
        # The newest snapshot already covers every entry that logic has been given.
        elif fed == snapshots.taken and not snapshots.is_interim:
            self.admin_replies.answer(control, fed, {"index": snapshots.taken, "new": False})
        else:
            # The operator is answered when logic is told to write the snapshot.
            snapshots.want(slots.BY_COMMAND)
            self.compaction.requester = control

    def transfer(self, control: slots.Control) -> None:
        """Transfer leadership to the named replica, or to the one that is best placed."""
        target = self._number(control, "to")
        if self.raft.role is not Role.LEADER:
            self._refuse(control, self._not_leader())
            return
        assert self.placement is not None
        target = target or self.placement.successor()
        if target == self.raft.id:
            self._refuse(control, f"Replica {target} is already the leader.")
        elif not target:
            self._refuse(control, "There is no other voter that could take over now.")
        elif not self.raft.transfer(target):
            reason = "it is not a voter, or is being repaired"
            self._refuse(control, f"Replica {target} cannot take over now: {reason}.")
        else:
            self.placement.operator_chose(target)
            fields = {"from": self.raft.id, "to": target, "term": self.raft.term}
            self.admin_replies.answer(control, self.feed.fed, fields)

    def members(self, control: slots.Control) -> None:
        """List the members, or begin a change."""
        request = self._body(control)
        operation = request.get("operation", "list")
        if operation == "list":
            self.admin_replies.answer(control, self.feed.fed, self.list())
            return
        if self.raft.role is not Role.LEADER:
            self._refuse(control, self._not_leader())
            return
        try:
            change = self._change(operation, request)
        except (OperatorError, ValueError, TypeError, KeyError) as error:
            reason = str(error).removesuffix(".")
            self._refuse(control, f"Invalid membership change: {reason}.")
            return
        # Answer for an earlier addition first, since a new one would replace `added`.
        self.answer_added()
        index = self.raft.change(change)
        if isinstance(index, Refused):
            self._refuse(control, index.sentence)
        elif change.add:
            [(id, address)] = change.add
            self.added = Addition(control, id, address, index)
        else:
            fields = {"index": index, "id": request.get("id", 0)}
            self.admin_replies.answer(control, self.feed.fed, fields)

    def answer_added(self) -> None:
        """Report a new member's id once it is committed, or report that the addition was lost."""
        added, raft = self.added, self.raft
        if added is None:
            return
        # If the membership no longer has the new member, another leader has overwritten the entry.
        if raft.membership.address(added.id) != added.address:
            self._refuse(
                added.control,
                f"Replica {added.id} was not added: another replica became the leader before that "
                "was committed. Try again.",
            )
        elif raft.commit >= raft.membership_index:
            fields = {"index": added.index, "id": added.id}
            self.admin_replies.answer(added.control, self.feed.fed, fields)
        else:
            return
        self.added = None

    def list(self) -> dict[str, Any]:
        """Return the members of the cluster, as far as this replica knows them."""
        assert self.election_timeout is not None
        raft, membership = self.raft, self.raft.membership
        addresses = self.peers.addresses()
        offers, active = self.upgrades.offers_of_voters(), self.upgrades.active
        releases = {id: theirs.release for id, theirs in self.peers.installations.items()}
        releases[raft.id] = Release.running()
        applied = {**self.peers.output_checks.peers_applied, raft.id: raft.applied_index}
        listed: list[dict[str, Any]] = []
        for id in sorted(membership.members):
            progress = raft.progress.get(id)
            # The last entry that the member is known to have. Only a leader knows that of others.
            if id == raft.id:
                match = raft.log.last
            else:
                match = progress.match if progress else None
            is_responsive = id == raft.id or (
                progress is not None and progress.is_heard(raft.config.election_ticks)
            )
            listed.append(
                {
                    "id": id,
                    "kind": self._kind(id),
                    "address": addresses.get(id, ""),
                    "serves": self.peers.serves.get(id, ""),
                    "linked": id == raft.id or id in self.peers.serves,
                    "heard": is_responsive,
                    "match": match,
                    "applied": applied.get(id),
                    "state": self._state(progress),
                    "offers": self._name_of(offers[id].build) if id in offers else "",
                    "preparation": self.preparations.status(id),
                    **asdict(releases.get(id, Release())),
                    **self._measurements(id),
                }
            )
        return {
            "id": raft.id,
            "leader": raft.leader_id,
            "leader_serves": self.peers.leader_serves,
            "term": raft.term,
            "commit": raft.commit,
            "last": raft.log.last,
            "last_term": raft.log.last_term,
            "damaged_batch": wait_for_batch(raft, self.peers.serves),
            "settled": not membership.outgoing
            and not membership.joining
            and raft.commit >= raft.membership_index,
            "members": listed,
            "preparation_failure": self.preparations.failure,
            "is_switching": self.upgrades.proposed > raft.applied_index,
            "cluster": self.identity.cluster_id.hex(),
            "hash_seed": self.identity.hash_seed,
            "limits": dict(self.identity.limits),
            "app": self.identity.app,
            "election_ms": self.election_timeout.current_ms,
            IS_ELECTION_SET: not self.election_timeout.is_derived,
            "next_id": membership.last_id + 1,
            "build": str(Build.read(active.names)),
            "build_data": Build.read(active.names).data,
            "withdrawn_build": active.withdrawn,
            "refused_build": active.refused,
            "rules": active.rules,
        }

    def _name_of(self, offered: Build) -> str:
        """Return the name of an offered build, for the operator.

        If only its data files were rolled back or refused, its usual name would equal the active
        build's. The name then identifies the data files too.
        """
        active = self.upgrades.active
        name = BuildRecord(offered.text, active.rules).data_name
        return name if name in (active.withdrawn, active.refused) else str(offered)

    def _measurements(self, id: int) -> dict[str, Any]:
        """Return a member's link, disk and priority. Each value is None while it is unknown."""
        assert self.network is not None and self.placement is not None
        progress = self.raft.progress.get(id)
        outgoing = progress and progress.outgoing  # The snapshot that is being sent to it, if any.
        return {
            "round_trip_ms": self.network.round_trip_ns(id) / NS_PER_MS or None,
            "sync_ms": self.network.sync_ns(id) / NS_PER_MS or None,
            "priority": self.placement.priority_of(id),
            "snapshot_percent": outgoing and 100 * outgoing.acknowledged // outgoing.snapshot.size,
        }

    @staticmethod
    def _state(progress: Progress | None) -> str:
        """Return the state of replication to this peer; "under repair" if it has lost its log."""
        if progress is None:
            return ""
        return "under repair" if progress.repairing else progress.state.value

    def _kind(self, id: int) -> str:
        membership = self.raft.membership
        if id in membership.joining:
            return "joining"
        if id in membership.learners:
            return "learner"
        return "voter" if id in membership.voters else "leaving"

    def _change(self, operation: str, request: dict[str, Any]) -> Change:
        """Turn an operator's request into a Change for Raft. Raises an error if it is malformed."""
        membership, known = self.raft.membership, self.peers.addresses()
        # The first change records the initial members' addresses in the log, for joining replicas.
        unrecorded = {
            id: known[id].encode()
            for id in membership.members
            if id in known and not membership.address(id)
        }
        if operation == "add":
            id = int(request.get("id") or membership.last_id + 1)
            address = str(request["address"])
            host_and_port(address)  # This raises if the address is malformed.
            promote = {id} if request.get("promote", True) else set[int]()
            return Change(add={id: address.encode()}, promote=promote, move=unrecorded)
        id = int(request["id"])
        unrecorded.pop(id, None)
        if operation == "promote":
            return Change(promote={id}, move=unrecorded)
        if operation == "remove":
            return Change(remove={id}, move=unrecorded)
        raise ValueError(f"{operation!r} is neither add, promote nor remove")

    def _not_leader(self) -> str:
        leader, serves = self.raft.leader_id, self.peers.leader_serves
        if not leader:
            return (
                f"Replica {self.raft.id} is not the leader, and no leader is known yet: try again."
            )
        where = f" at {serves}" if serves else ""
        return f"Replica {self.raft.id} is not the leader: ask replica {leader}{where}."

    def _body(self, control: slots.Control) -> dict[str, Any]:
        """Return a request's JSON object, or an empty dict if it has none that is valid."""
        try:
            request: Any = json.loads(control.body or b"{}")
        except ValueError:
            return {}
        return request if isinstance(request, dict) else {}  # pyright: ignore[reportUnknownVariableType]

    def _number(self, control: slots.Control, name: str) -> int:
        value = self._body(control).get(name)
        return value if isinstance(value, int) and not isinstance(value, bool) else 0

    def _refuse(self, control: slots.Control, reason: str) -> None:
        self.admin_replies.refuse(control, self.feed.fed, reason)
