"""Starts the journal process: recovers the snapshots and the log, and tells the operator about any
damage.

If the replica once had a log and that log is gone, the process refuses to start.
"""

import socket

from ...raft import Membership
from ..errors import OperatorError
from ..replica.acknowledged import Acknowledged
from ..replica.config import NS_PER_S
from ..replica.identity import Identity, mark_begun, refuse_lost_journal
from ..replica.wiring import Wiring
from .disk_space import DiskLimits
from .journal import Journal
from .kept_files import read_kept
from .kept_history import HistoryLimits, KeptHistory
from .kept_states import KeptStates
from .process import JournalProcess
from .segments import Disk, list_segments
from .snapshot_store import SNAPSHOTS_KEPT, SnapshotStore


def start_journal(
    wiring: Wiring, packets: socket.socket, disk: Disk, *, threaded: bool = True
) -> JournalProcess:
    """Open the replica's files. `packets` is the socket on which the logic process's children send
    snapshots. Unless `threaded`, the caller must step the snapshot writer."""
    config, identity, report = wiring.config, wiring.identity, wiring.report
    if read_kept(config.directory):
        raise OperatorError(
            f"{config.directory} is a kept state, and no replica can run in it: its files may be "
            "part of another replica's log. Read it with `leftfold sql`, `state` or `console`."
        )
    store = SnapshotStore.open(config.directory / "snapshots", identity, disk=disk)
    for warning in store.warnings:
        report({"warning": warning})
    if store.newest is None:  # If there is a snapshot, Journal.open notices what is lost.
        refuse_lost_journal(config.directory, len(list_segments(config.directory / "journal")))
    journal = Journal.open(
        config.directory / "journal",
        identity,
        segment_bytes=config.limits.segment_bytes,
        covered=store.newest,
        disk=disk,
        has_peers=lambda members: _has_peers(identity, members),
        founding=not identity.joining and _has_peers(identity, b""),
        acknowledged=Acknowledged.read(config.directory),
    )
    mark_begun(config.directory)
    note = journal.note
    if note is not None and note.last_term:
        warning = (
            f"The journal was damaged at {note.file}, offset {note.offset}. Its entries "
            f"up to {note.last} are being fetched from the other replicas; until then "
            "this one neither votes nor acknowledges."
        )
        report({"warning": warning})
    if (bypassed := journal.bypassed) is not None:
        warning = (
            f"The journal was damaged at {bypassed.file}, offset {bypassed.offset}. The state is "
            "intact, but this replica's history now begins at its last snapshot. Check its disk."
        )
        report({"warning": warning})
    if journal.torn is not None:
        report({"warning": f"The end of the journal was torn: {journal.torn}."})
    kept_states = _kept_states(wiring)
    store.before_removal = kept_states.add_to_history
    return JournalProcess(
        journal,
        store,
        wiring.consumers["persist"],
        wiring.producers["persisted"],
        wiring.producers["read"],
        wiring.consumers["snapshot"],
        wiring.producers["restore"],
        packets,
        wiring.clock,
        DiskLimits(config.disk_bytes_max, config.disk_reserve_bytes),
        wiring.counters,
        threaded,
        repeats_votes=bool(config.peer_address),
        kept_states=kept_states,
    )


def _kept_states(wiring: Wiring) -> KeptStates:
    config = wiring.config
    # By default, allow the size that the journal itself reaches under load, just before each
    # snapshot.
    default_bytes = SNAPSHOTS_KEPT * config.snapshot_log_bytes
    limits = HistoryLimits(
        allowance_bytes=default_bytes if config.history_bytes is None else config.history_bytes,
        age_ns=config.history_s * NS_PER_S,
        close_bytes=config.snapshot_log_bytes // 2,
    )
    return KeptStates(
        config.directory,
        config.keep_before_release_s * NS_PER_S,
        (config.forget_after_s or 0) * NS_PER_S,
        KeptHistory(config.directory, wiring.identity, limits),
        wiring.clock,
        wiring.counters,
        wiring.report,
    )


def _has_peers(identity: Identity, members: bytes) -> bool:
    """Return whether the cluster has another voting member, by the newest membership on disk."""
    electors = Membership.decode(members).electors if members else frozenset(identity.founders)
    return bool(electors - {identity.replica_id})
