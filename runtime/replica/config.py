"""The options of a replica's start, and all limits of its rings, frames and connections (invariant
I10 in ARCHITECTURE.md).

A *ring* is a queue in shared memory between two of the replica's processes. A *frame* is one
message on a socket. topology.py lists the rings. An *entry* is one record of the replicated log,
and *logic* is the process that applies the entries.

The limits are checked against each other. They may differ between starts and between replicas.
Limits that affect the replicated state (windows, retention, timers) must not, and are in
actors/limits.py.

`TransportLimits` sizes the rings and what they carry. `GatewayLimits` is for connections with
clients, and `PeerLimits` for *links*, the connections with other replicas. `ReplicaConfig` has the
options of one start, most of which come from `leftfold run`, whose help describes them.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import attrs
from attrs import field, frozen

from ...actors.protocol.slot_layout import FRAME_BYTES_MAX
from ..errors import OperatorError
from ..protocol.client_frames import KEY_BYTES_MAX, TOKEN_BYTES_MAX
from .host_address import host_and_port
from .token_file import Token, secret_for, unnamed

KIB = 1024
MIB = 1024 * KIB
NS_PER_MS = 1_000_000
NS_PER_S = 1_000_000_000
TOKENS_MAX = 8
ELECTION_MS = 240
"""The election timeout on a fast network."""

SNAPSHOT_LOG_BYTES = 256 * MIB
"""The replica takes a snapshot when the log after the last one has this size
(runtime/consensus/compaction/snapshot_schedule.py).

This bounds the size of the log; the price is one encoding of the state for each snapshot. The log
after the older of two snapshots is kept, so it has about twice this size at most.
"""

SNAPSHOT_REPLAY_S = 8.0
"""A replica takes another snapshot once it has spent this long applying entries since the last one.
This bounds the time of a restart."""

MESSAGE_BYTES = 128
"""An upper limit for the size of a Raft message without its entries."""

ENTRY_OVERHEAD_BYTES = 64
"""What an entry adds to its body, as in runtime/protocol/slots.h."""

IN_FLIGHT_ENTRIES_MAX = 32_768
"""The maximum number of entries that a leader may have proposed and not yet passed to logic."""

SLOT_SHARE = 8
"""A ring must be at least this many times as large as its largest slot."""


@frozen(kw_only=True)
class TransportLimits:
    """The sizes of the rings, and the limits of frames, entries and connections. Sizes are
    bytes."""

    frame_bytes_max: int = FRAME_BYTES_MAX
    entry_bytes_max: int = FRAME_BYTES_MAX + 4 * KIB
    """The size limit of an entry, and also of a batch of entries. A peer closes its link at a
    message above 512 KiB."""
    # The capacity of each ring, by its name in topology.py, down to `restore_bytes`.
    ingress_bytes: int = 4 * MIB
    egress_bytes: int = 8 * MIB
    receive_bytes: int = 4 * MIB
    send_bytes: int = 4 * MIB
    bulk_receive_bytes: int = 4 * MIB
    bulk_send_bytes: int = 4 * MIB
    persist_bytes: int = 8 * MIB
    persisted_bytes: int = 64 * KIB
    read_bytes: int = 8 * MIB
    apply_bytes: int = 8 * MIB
    applied_bytes: int = 64 * KIB
    snapshot_bytes: int = 64 * KIB
    restore_bytes: int = 4 * MIB
    connections_max: int = 10_240
    sessions_routed_max: int = 262_144
    """The most sessions for which the gateway remembers which connection they use."""
    connection_output_bytes_max: int = 4 * MIB
    segment_bytes: int = 64 * MIB
    """The size of one file of the log."""
    queries_waiting_bytes_max: int = 1 * MIB + FRAME_BYTES_MAX

    def __attrs_post_init__(self) -> None:
        # A *slot* is one message in a ring. Each ring is listed with the size of its largest slot.
        entry_slot_bytes = self.entry_bytes_max + ENTRY_OVERHEAD_BYTES
        raft_slot_bytes = entry_slot_bytes + MESSAGE_BYTES
        for ring, slot_bytes in (
            ("ingress", self.frame_bytes_max),
            ("egress", self.frame_bytes_max),
            ("persist", entry_slot_bytes),
            ("apply", entry_slot_bytes),
            ("read", entry_slot_bytes),
            ("receive", raft_slot_bytes),
            ("send", raft_slot_bytes),
            ("bulk_receive", raft_slot_bytes),
            ("bulk_send", raft_slot_bytes),
        ):
            capacity: int = getattr(self, f"{ring}_bytes")
            assert capacity & (capacity - 1) == 0, f"{ring}_bytes must be a power of two"
            assert slot_bytes * SLOT_SHARE <= capacity, (
                f"{ring}_bytes must be at least {SLOT_SHARE} x its largest slot ({slot_bytes})"
            )
        # Consensus takes no request unless it has this much room for both commands and queries.
        request_bytes = self.frame_bytes_max + ENTRY_OVERHEAD_BYTES
        assert request_bytes <= self.entry_bytes_max, "an entry must hold any frame"
        assert request_bytes <= self.queries_waiting_bytes_max, "any query must be able to wait"
        assert self.receive_bytes == self.bulk_receive_bytes, (
            "a link's messages must fit either ring"
        )
        assert self.frame_bytes_max * 2 <= self.connection_output_bytes_max
        assert self.segment_bytes >= 4 * self.persist_bytes // 2

    @classmethod
    def smallest(cls) -> TransportLimits:
        """Return the smallest rings that are valid. The tests for deadlocks (I12) use them."""
        return cls(
            frame_bytes_max=1 * KIB,
            entry_bytes_max=2 * KIB,
            ingress_bytes=8 * KIB,
            egress_bytes=8 * KIB,
            receive_bytes=32 * KIB,
            send_bytes=32 * KIB,
            bulk_receive_bytes=32 * KIB,
            bulk_send_bytes=32 * KIB,
            persist_bytes=32 * KIB,
            persisted_bytes=4 * KIB,
            read_bytes=32 * KIB,
            apply_bytes=32 * KIB,
            applied_bytes=4 * KIB,
            snapshot_bytes=4 * KIB,
            restore_bytes=8 * KIB,
            connection_output_bytes_max=64 * KIB,
        )


@frozen(kw_only=True)
class GatewayLimits:
    """The gateway's limits and timeouts for clients (I10)."""

    connections_max: int = 10_240
    sessions_max: int = 262_144
    subscriptions_max: int = 16_384
    frame_bytes_max: int = 64 * 1024
    key_bytes_max: int = KEY_BYTES_MAX
    output_bytes_max: int = 4 * 1024 * 1024
    hello_ns: int = 5 * NS_PER_S
    """The longest time from accepting a client to its greeting."""
    idle_ns: int = 300 * NS_PER_S
    linger_ns: int = 2 * NS_PER_S
    """The longest time from sending a client an error to closing its connection."""
    flush_ns: int = 2 * NS_PER_S
    """How long a gateway that is stopping waits for its clients to read their last output."""

    @classmethod
    def of(cls, limits: TransportLimits) -> GatewayLimits:
        """Take the shared limits from `limits`, and use defaults for the rest."""
        return cls(
            connections_max=limits.connections_max,
            sessions_max=limits.sessions_routed_max,
            frame_bytes_max=limits.frame_bytes_max,
            key_bytes_max=min(KEY_BYTES_MAX, limits.frame_bytes_max // 4),
            output_bytes_max=limits.connection_output_bytes_max,
        )


@frozen(kw_only=True)
class PeerLimits:
    """The timeouts and the buffer limit of a connection to another replica (I10)."""

    queued_bytes_max: int = 10 * MIB
    """The most bytes queued for one link, which exceeds the largest window
    (runtime/consensus/windows.py)."""
    hello_ns: int = 1_500 * NS_PER_MS
    """The longest time from the start of connecting to the other side's HELLO."""
    alive_ns: int = 400 * NS_PER_MS
    """After this long without sending, a link sends an empty frame to show that it is alive."""
    silent_ns: int = 2_000 * NS_PER_MS
    """A link on which nothing has arrived for this long is closed."""
    linger_ns: int = 500 * NS_PER_MS
    """The longest time that a link may take to close."""
    retry_first_ns: int = 50 * NS_PER_MS
    """The pause before dialing again. It doubles with each attempt, up to `retry_max_ns`."""
    retry_max_ns: int = 250 * NS_PER_MS
    call_back_ns: int = 1_000 * NS_PER_MS
    """The longest pause before this replica dials a peer that should have dialed it."""
    refused_ns: int = 3_000 * NS_PER_MS
    """The pause before the next attempt, if the other replica refused the last one with a
    reason."""
    absent_ns: int = 10_000 * NS_PER_MS
    """How long a replica that should connect to this one may stay away before the operator is
    told."""


@frozen(kw_only=True)
class ReplicaConfig:
    """The options of one start of a replica. Everything permanent is in its directory."""

    directory: Path = field(converter=Path)
    app: str
    app_directory: str = "."
    app_settings: Mapping[str, str] = field(factory=dict[str, str])
    """The values of [app] as JSON, as they were at the start (actors/settings.py)."""
    requires_settings: bool = False
    """Whether logic refuses an app that does not read all of `app_settings`."""
    host: str = "127.0.0.1"
    port: int = 7700
    resp_host: str = "127.0.0.1"
    resp_port: int | None = None
    """The port for Redis clients (RESP), or None to disable it."""
    limits: TransportLimits = field(factory=TransportLimits)
    placement: str = ""
    """A profile of placement.py. If empty, the number of cores decides."""
    handler_budget_ms: int = 1_000
    """The supervisor reports the stack of a handler that runs for longer than this."""
    follower_logs: bool = False
    """Whether handlers log and trace on a follower too."""
    query_budget_ms: int = 5_000
    """A query that runs for longer than this is interrupted."""
    slow_ms: int = 100
    """The threshold of the slow log; 0 turns it off."""
    hung_ms: int = 90_000
    """A process that has not run for this long is killed (runtime/supervisor/watchdog.py). It exceeds
    every wait that has a limit of its own."""
    spinning_ms: int = 10_000
    """A gateway that uses this much CPU time without serving is killed. A turn of its loop takes
    milliseconds, even under load."""
    drain_s: float = 10.0
    """How long a stop waits for the commands that were already accepted."""
    skip: tuple[tuple[int, int], ...] = ()
    """The commands to leave out, each as (index of its entry, ordinal within the entry)."""
    retry_parked: bool = False
    """Whether to start although the replica is *parked*: stopped, because a command has crashed
    logic at every start."""
    accept_build: bool = False
    """Whether this code may replay entries that other code has written, whose sources the log
    lacks (runtime/logic/build_check.py)."""
    accept_difference: int = 0
    """The entry at which the replay may differ from what was acknowledged, or 0."""
    idle_digest_ms: int = 2_000
    """A leader whose log has been idle this long records the digest of its last replies
    (runtime/consensus/idle_digest.py); 0: never."""
    snapshot_log_bytes: int = SNAPSHOT_LOG_BYTES
    snapshot_replay_s: float = SNAPSHOT_REPLAY_S
    """See SNAPSHOT_REPLAY_S. With 0, only the size of the log makes a snapshot due."""
    snapshot_at_stop: bool = True
    snapshot_stop_s: float = 600.0
    """How long a stop waits for its last snapshot."""
    forget_after_s: int | None = None
    """The period within which deleted data must be gone. 0 sets no period, and None keeps the one
    that the log records."""
    keep_before_release_s: int = 7 * 86_400
    """How long the state from before a release is kept (journal/kept_states.py); 0: not at all."""
    history_bytes: int | None = None
    """The size up to which the log is kept (journal/kept_history.py); None: twice `snapshot_log_bytes`."""
    history_s: int = 0
    """The age up to which the log is kept, whatever its size."""
    retention_options: Mapping[str, str] = field(factory=dict[str, str])
    """The options for backups and history as they were written, for the next start."""
    objection_to_founding: str = ""
    """Why this replica, which has no log yet, must not start a new cluster; empty if it may."""
    disk_bytes_max: int = 0
    """The maximum combined size of journal and snapshots; 0 means limited only by the disk."""
    disk_reserve_bytes: int | None = None
    """The space that must stay free on the file system of the journal and the snapshots. None
    stands for a fixed share of its size."""
    memory_bytes_max: int = 0
    """The memory that the replica may use (memory_use.py); 0 means that of the machine."""
    peer_address: str = ""
    """The address for connections from other replicas, host:port. If empty, the replica is alone,
    and no other can join it."""
    members: Mapping[int, str] = field(factory=dict[int, str])
    """Where the operator expects other members, by id. The membership is in the log; this helps to
    find members that have moved.
    """
    heartbeat_ms: int = 30
    election_ms: int = 0
    """Raft's election timeout: a follower that hears from no leader starts an election after a
    random time between this and twice this. If it is 0, the replica derives it from the network.
    """
    priority: int = 0
    """Leadership goes to the voter with the highest priority
    (runtime/consensus/leadership/leader_placement.py)."""
    any_build: bool = False
    """Accept replicas that run another build of the app, during an upgrade of the cluster."""
    tls_certificate: str = ""
    tls_key: str = ""
    tls_authority: str = ""
    tokens: tuple[str, ...] = field(default=(), repr=False)
    """The tokens that have every permission. Each client must send one of them, or one of
    `file_tokens`. If both are empty, see `serves_own_user_only`."""
    token_file: str = ""
    file_tokens: tuple[Token, ...] = ()
    """The tokens that `token_file` last held."""
    reloads_tokens: bool = False
    """Whether a gateway has found `token_file` to be a regular file. A pipe can be read only
    once."""
    insecure: bool = False
    """Serve anyone who can connect, without TLS or tokens. The operator must set this."""
    raft_trace: str = ""
    """The file for a trace of Raft's steps, as JSON lines, or empty for none. A relative path
    starts at the replica's directory."""
    fast_path: bool = True
    """Run the common case of consensus in C (runtime/consensus/fast_path/switch.py)."""
    wall_offset_s: float = 0.0
    """Added to every reading of the wall clock, for tests and rehearsals."""
    under_dev: bool = False
    """Whether `leftfold dev` runs this replica. It then shows what handlers log at any level,
    unless the app configures logging, and its workers send webhooks to loopback."""
    lazy_rings: bool = False
    """Allocate each page of a ring when it is first used, instead of reserving all at the start."""

    def __attrs_post_init__(self) -> None:
        if ":" not in self.app:
            raise OperatorError(
                f"{self.app!r} does not name an app: write module:attribute, "
                "for example leftfold.actors.ledger:app."
            )
        if self.snapshot_log_bytes < 1:
            raise OperatorError("The log size that triggers a snapshot must be more than 0 bytes.")
        if not 0 <= self.port <= 65535:
            raise OperatorError(f"Port {self.port} is out of range: choose 0 to 65535.")
        if not 0 <= (self.resp_port or 0) <= 65535:
            raise OperatorError(f"Port {self.resp_port} is out of range: choose 0 to 65535.")
        if self.peer_address:
            host_and_port(self.peer_address)
        for address in self.members.values():
            host_and_port(address)
        require_tokens(self.tokens)
        files = (self.tls_certificate, self.tls_key, self.tls_authority)
        if any(files) and not all(files):
            raise OperatorError(
                "TLS needs three files: give --tls-certificate, --tls-key and --tls-authority."
            )
        if not 0 < 2 * self.heartbeat_ms <= self.first_election_ms:
            raise OperatorError(
                f"An election timeout of {self.first_election_ms} ms must span at least two heartbeats "
                f"of {self.heartbeat_ms} ms: otherwise a single late one would depose the leader."
            )

    @property
    def first_election_ms(self) -> int:
        """The election timeout before anything has been measured."""
        return self.election_ms or ELECTION_MS

    @property
    def all_tokens(self) -> tuple[Token, ...]:
        """The tokens that were given outside a file, and then the file's."""
        return *unnamed(self.tokens), *self.file_tokens

    @property
    def serves_own_user_only(self) -> bool:
        """Whether a client is admitted only by the operating system's user that it runs as, because
        there are no tokens and `insecure` is not set."""
        return not self.all_tokens and not self.insecure

    def token_for(self, role: str) -> str:
        """Return the secret with which this replica acts as a client in this role."""
        return secret_for(role, self.all_tokens)

    def to_json(self) -> str:
        """Encode for a child process."""
        return json.dumps(attrs.asdict(self), default=str)

    @classmethod
    def from_json(cls, text: str) -> ReplicaConfig:
        """Decode what `to_json` encoded."""
        fields: dict[str, Any] = json.loads(text)
        fields["limits"] = TransportLimits(**fields["limits"])
        fields["tokens"] = tuple(fields["tokens"])
        fields["file_tokens"] = tuple(Token(**token) for token in fields["file_tokens"])
        fields["members"] = {int(id): address for id, address in fields["members"].items()}
        fields["skip"] = tuple((index, ordinal) for index, ordinal in fields["skip"])
        return cls(**fields)


def require_tokens(tokens: tuple[str, ...]) -> None:
    """Raise OperatorError if there are too many tokens, or one has an invalid length."""
    sizes = [len(token.encode()) for token in tokens]
    if len(sizes) > TOKENS_MAX or not all(0 < size <= TOKEN_BYTES_MAX for size in sizes):
        raise OperatorError(
            f"At most {TOKENS_MAX} tokens can be given without a file, each of 1 to {TOKEN_BYTES_MAX} bytes."
        )
