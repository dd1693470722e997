"""Whether a replica is serving and is the leader, for scripts, probes and `status`.

A running replica does not count as *serving* if it knows no leader, if its logic process or its
disk has stalled, if its gateway spins without doing work, or if it is a follower that is far
behind. For probes and `status`, an expired certificate also means that it is not serving. The
information comes from the files in the replica's directory, so asking costs the replica nothing.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from attrs import frozen

from ...raft import Role
from ...runtime.replica.memory_use import usage_text
from ...runtime.replica.topology import CONSENSUS, GATEWAY
from ...runtime.supervisor.stalls import position_name
from ...runtime.supervisor.status_record import read_status
from ..terminal.plurals import counted
from .status_file import FINAL_STATES, is_leftfold, take_sample

LEADER = list(Role).index(Role.LEADER)
"""The value of consensus's `role` counter on a leader."""
# The lags of the logic process at which `status` mentions the lag, and at which a follower stops
# counting as serving.
NOTICED_MS, FAR_BEHIND_MS = 1_000, 10_000
DISK_STALLED = "its disk has stopped storing the log"


@frozen
class Health:
    """Whether a replica is running, is serving and is the leader, with a description."""

    is_running: bool
    is_serving: bool
    is_leader: bool
    description: str
    declines_entries: bool = False
    """Whether the replica is a follower with a full disk, whose log stands still while the cluster
    goes on."""


def health_of(directory: Path) -> Health:
    """The health of a directory's replica. Raises OperatorError if there is none."""
    record = read_status(directory)
    state: str = record["state"]
    if not is_leftfold(record["pids"]["supervisor"]):
        return Health(
            False, False, False, state if state in FINAL_STATES else f"dead (it was {state})"
        )
    return health_while_running(directory, record)


def health_while_running(directory: Path, record: Mapping[str, Any]) -> Health:
    """The health of a replica with this status, for a caller who knows that its processes run."""
    state: str = record["state"]
    if record.get("stuck") and state not in FINAL_STATES:
        stuck = record["stuck"]  # Omit its message, which contains a path: probes need no token.
        return Health(True, False, False, f"stuck in {position_name(stuck)}")
    if state == "draining":  # A draining replica keeps the lead until its servers have stopped.
        return Health(True, False, _health_after_start(directory, record).is_leader, state)
    if state != "ready":
        return Health(state not in FINAL_STATES, False, False, state)
    return _health_after_start(directory, record)


def _health_after_start(directory: Path, record: Mapping[str, Any]) -> Health:
    if record.get("gateway_spins"):
        return Health(True, False, False, "the gateway runs without serving")
    consensus = take_sample(directory).roles.get(CONSENSUS)
    if consensus is not None and consensus.counters.get("disk_stalled"):
        return Health(True, False, False, DISK_STALLED)
    leader = 0 if consensus is None else consensus.counters.get("leader", 0)
    if consensus is None or not leader:
        return Health(True, False, False, "no leader is known")
    is_leader = consensus.counters.get("role") == LEADER
    description = "leads" if is_leader else f"follows replica {leader}"
    if lag := lag_line(consensus.counters):
        description += f"; {lag}"
    # A slow leader is still the only replica that answers.
    is_far_behind = not is_leader and consensus.counters.get("logic_lag_ms", 0) >= FAR_BEHIND_MS
    is_serving = not is_far_behind and not consensus.counters.get("logic_stalled")
    declines_entries = not is_leader and bool(consensus.counters.get("disk_full"))
    return Health(True, is_serving, is_leader and is_serving, description, declines_entries)


def health_for_clients(directory: Path) -> Health:
    """Return the replica's health for a client that has yet to connect, and so needs the replica's
    certificate to be valid. Backups do not need that, and use `health_of`.
    """
    health = health_of(directory)
    gateway = take_sample(directory).roles.get(GATEWAY) if health.is_running else None
    if gateway is not None and gateway.counters.get("certificate_expired"):
        return Health(True, False, False, f"{health.description}; its certificate has expired")
    return health


def memory_line(consensus: Mapping[str, int]) -> str:
    """Describe the memory in use and its limit, from the counters of the consensus process. Return
    "" if it has not measured them.
    """
    limit = consensus.get("memory_limit_bytes")
    if not limit:
        return ""
    full = ", full" if consensus["memory_full"] else ""
    return f"memory: {usage_text(consensus['memory_in_use_bytes'], limit)}{full}"


def overload_line(consensus: Mapping[str, int]) -> str:
    """Say how long the leader has been overloaded, or return "" if it is not."""
    if not (seconds := consensus.get("overloaded_s")):
        return ""
    line = f"overloaded for {seconds:,} s: logic is not keeping up"
    if queued := consensus["requests_queued"]:
        line += f", with {counted(queued, 'request')} waiting here and perhaps more in the clients"
    return line


def lag_line(consensus: Mapping[str, int]) -> str:
    """Say how far the logic process is behind, or return "" if clients would not notice."""
    lag_ms = consensus.get("logic_lag_ms", 0)
    if lag_ms < NOTICED_MS:
        return ""
    entries = max(0, consensus["commit_index"] - consensus["applied_index"])
    stalled = " and makes no progress" if consensus["logic_stalled"] else ""
    return f"logic is {counted(entries, 'entry', 'entries')} ({lag_ms // 1000} s) behind{stalled}"
