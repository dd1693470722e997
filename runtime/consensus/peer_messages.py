"""Sends and receives Raft's messages: consensus's side of the gateway's links
(runtime/gateway/peers/links.py).

The *gateway* is the process that owns the replica's sockets. The *journal* is the process that
writes the log to disk. A *link* is the connection to another replica. A *slot* is one message in a
ring, the shared-memory queue between two processes. Besides Raft's messages, replicas exchange some
of leftfold's own, such as clock readings and checksums of their outputs. `_take_message` passes
each to its component.

A message that does not fit its ring is dropped, so that consensus never blocks. Raft sends it
again. Only bulk transfers (snapshots and catch-up entries) have a queue, because they may have more
in flight than the ring holds. An AppendEntries larger than a slot is sent as several. Entries that
are no longer in memory, and snapshot chunks, are requested from the journal, which answers on the
ring `read`, and Raft is given the answer. Whenever the members change, the gateway is told to which
replicas it must connect; that message, the PEERS slot, waits for room and is never
dropped.

The methods come in three groups: the members and their addresses, sending, and receiving.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from attrs import define, evolve, field

from ...raft import (
    AppendEntries,
    AppendEntriesReply,
    Entry,
    Fetch,
    FetchChunk,
    InstallSnapshotReply,
    Message,
    ProtocolViolation,
    Raft,
    Role,
    is_bulk,
)
from ...shm import Consumer, Producer
from ..protocol import raft_messages, slots
from ..protocol.build_offer import BuildOffer
from ..protocol.candidacy import Candidacy
from ..protocol.condition import Condition
from ..protocol.digests import AskOrdinals, Digests, Diverged, OrdinalDigests, StateDigest
from ..protocol.preparation import PreparationMessage
from ..protocol.read_index import ReadIndex
from ..protocol.release import Installation
from ..protocol.replay_verdict import AskSnapshot, SnapshotPart
from ..protocol.transfer_slots import ReadChunk, pack_read_chunk, unpack_chunk
from .divergence.first_difference import FirstDifference
from .divergence.outputs import OutputChecks
from .divergence.state import StateChecks
from .journal_writes import JournalWrites, entry_in
from .leader_commit import LeaderCommit
from .member_clocks import MemberClocks
from .network import Network
from .preparations import Preparations
from .windows import Windows
lazy from .leadership.leader_placement import LeaderPlacement
lazy from .state_repair import StateRepair

FOR_REPAIR = 1 << 63
"""A flag that is added to a peer's id in a request to the journal. It means that the snapshot chunk
is for state_repair.py, not for Raft."""
MESSAGE_FIXED_BYTES = 128
"""The room that a slot reserves for a message's fields other than its entries."""
TAKE_BYTES = 1024 * 1024
UNSENT_BULK_MAX = 64
"""The most bulk messages that may wait. This many messages of the maximum size fill the largest
window."""
REPORT_NS = 1_000_000_000
DECLINE_NS = 20_000_000
"""How often a replica whose disk is full answers entries that it cannot take."""


@define(eq=False)
class PeerMessages:
    """Sends messages to the other replicas, and dispatches theirs."""

    raft: Raft
    send: Producer
    bulk_send: Producer
    journal: JournalWrites
    initial_members: Mapping[int, str]
    """The peer address of each member that the cluster started with, by id."""
    any_build: bool
    """Whether to link to peers even if they run different code of the app."""
    report: Callable[[dict[str, Any]], None]
    output_checks: OutputChecks
    state_checks: StateChecks
    first_difference: FirstDifference
    clocks: MemberClocks = field(init=False)
    """The members' clocks. Startup sets this field, since MemberClocks sends through this
    object."""
    repair: StateRepair = field(init=False)
    network: Network = field(init=False)
    windows: Windows = field(init=False)
    placement: LeaderPlacement = field(init=False)
    preparations: Preparations = field(init=False)
    """The preparations for a new build. Startup sets this field and `placement`."""
    leader_commit: LeaderCommit = field(init=False)
    divergence_notice: Diverged | None = field(default=None, init=False)
    """The leader's message that this replica differs from the others."""
    ordinals_wanted: int = field(default=0, init=False)
    """The entry for which the leader has asked for the checksum of the outputs after each command,
    or 0. The leader uses these to find the first command on which two replicas differ."""
    disk_low: bool = field(default=False, init=False)
    """Whether the disk has no room. Then entries are dropped, and the leader sends them again."""
    serves: dict[int, str] = field(factory=dict[int, str], init=False)
    """The addresses at which linked replicas serve clients."""
    listens: dict[int, str] = field(factory=dict[int, str], init=False)
    """The addresses at which linked replicas listen for peers, as they report them."""
    dropped: int = field(default=0, init=False)
    """The number of messages that were dropped for lack of room."""
    announced: slots.Peers | None = field(default=None, init=False)
    """The peers that the gateway was last told to connect to."""
    unsent_peers: bytes = field(default=b"", init=False)
    """The PEERS slot, while it waits for room in `send`."""
    unsent_bulk: deque[bytes] = field(factory=deque[bytes], init=False)
    """The messages that wait for room in `bulk_send`."""
    offers: dict[int, BuildOffer] = field(factory=dict[int, BuildOffer], init=False)
    """The build that each linked replica offers (upgrades.py)."""
    installations: dict[int, Installation] = field(factory=dict[int, Installation], init=False)
    """The leftfold, the Python and the libraries of each linked replica."""
    _had_link: bool = field(default=False, init=False)
    offer: BuildOffer = field(factory=BuildOffer, init=False)
    """The build that this replica offers."""
    _fetches: dict[int, Fetch] = field(factory=dict[int, Fetch], init=False)
    """Raft's requests for entries that the journal is reading, by the tag that the answer will
    carry."""
    _fetched: list[Entry] = field(factory=list[Entry], init=False)
    """The entries that have arrived so far for the request that the journal is answering."""
    _next_tag: int = field(default=slots.SINGLE_BATCH_TAG_MIN, init=False)
    _report_again_ns: int = field(default=0, init=False)
    _decline_again_ns: int = field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        self.leader_commit = LeaderCommit(self.raft, self.offers, self.send_own)

    # Members

    def addresses(self) -> dict[int, str]:
        """Return the addresses at which the members listen for replicas.

        An address in the log replaces the one that the cluster started with. A replica that is not
        a member itself keeps all initial addresses, to have somebody to connect to.
        """
        membership = self.raft.membership
        recorded = {id: address.decode() for id, address in membership.addresses}
        initial = {
            id: address
            for id, address in self.initial_members.items()
            if id in membership.members or not self.raft.is_member
        }
        return initial | {id: address for id, address in recorded.items() if address}

    def announce_members(self, offer: BuildOffer | None = None) -> None:
        """Tell the gateway which replicas to connect to and what this one offers, if changed.

        A replica that is catching up keeps its initial list: the memberships it passes in the log
        are outdated, and their addresses may have been reassigned.
        """
        offer = self.offer = offer or self.offer
        if not offer.build:
            return
        raft, announced = self.raft, self.announced
        addresses = self.addresses()
        # Before the cluster has begun, replicas compare their lists of initial members. Later,
        # `last_id`, the highest id that a member has had, lets the gateway recognize removed
        # members. So it is sent only for a committed membership.
        founders = ""
        last_id = 0
        if not raft.log.last and raft.is_member:
            founders = slots.founders_text(self.initial_members)
        elif raft.commit >= raft.membership_index:
            last_id = raft.membership.last_id
        if announced is not None and raft.is_catching_up:
            addresses, last_id = announced.addresses, announced.last_id
        peers = slots.Peers(
            offer.build.text,
            self.any_build,
            addresses,
            offer.rules,
            offer.has_sources,
            last_id,
            founders,
        )
        if peers != announced:
            self.announced = peers
            self.unsent_peers = slots.pack_peers(peers)
            self.flush()

    def flush(self) -> int:
        """Send the PEERS slot, if it still waits for room."""
        if self.unsent_peers and self.send.write(self.unsent_peers):
            self.unsent_peers = b""
            return 1
        return 0

    @property
    def is_asked(self) -> bool:
        """Whether the leader has found that this replica's results differ, and waits for it to
        respond."""
        return self.divergence_notice is not None or self.ordinals_wanted != 0

    @property
    def leader_serves(self) -> str:
        """The address at which the leader serves clients, if it is known."""
        return self.serves.get(self.raft.leader_id, "")

    # Sending

    def send_all(self, messages: tuple[Message, ...]) -> None:
        """Send messages; those that find no room are dropped."""
        for message in messages:
            ring = self.bulk_send if is_bulk(message) else self.send
            for piece in self._pieces(message, ring.slot_bytes_max):
                if ring is self.bulk_send:
                    self.send_bulk(piece)
                elif not ring.write(piece):
                    self.dropped += 1

    def send_bulk(self, slot: bytes) -> None:
        """Send an encoded message on the bulk flow, after those that wait."""
        if len(self.unsent_bulk) < UNSENT_BULK_MAX:
            self.unsent_bulk.append(slot)
        else:
            self.dropped += 1
        self.flush_bulk()

    def flush_bulk(self) -> None:
        """Send as many of the waiting bulk messages as there is room for."""
        while self.unsent_bulk and self.bulk_send.write(self.unsent_bulk[0]):
            self.unsent_bulk.popleft()

    @staticmethod
    def _pieces(message: Message, slot_bytes_max: int) -> Iterator[bytes]:
        """Encode a message, as several slots if it is an AppendEntries that is too large for
        one."""
        if not isinstance(message, AppendEntries) or not message.entries:
            yield raft_messages.encode(message)
            return
        room = slot_bytes_max - MESSAGE_FIXED_BYTES
        piece_slots: list[bytes] = []
        piece_bytes = 0
        # Each piece is a complete AppendEntries, and so must name the entry before its first one.
        # Both of these are (index, term).
        before_piece = (message.prev_index, message.prev_term)
        last_added = before_piece
        for entry in message.entries:
            slot = raft_messages.entry_slot(entry)
            if piece_slots and piece_bytes + len(slot) > room:
                yield _encode_piece(message, before_piece, piece_slots)
                piece_slots = []
                piece_bytes = 0
                before_piece = last_added
            piece_slots.append(slot)
            piece_bytes += len(slot)
            last_added = (entry.index, entry.term)
        yield _encode_piece(message, before_piece, piece_slots)

    def send_own(self, message: raft_messages.PeerMessage) -> None:
        """Send one of leftfold's own messages to a peer. Like Raft's, it is dropped if there is no
        room."""
        if not self.send.write(raft_messages.encode(message)):
            self.dropped += 1

    def ask_journal(self, fetches: tuple[Fetch, ...], chunks: tuple[FetchChunk, ...]) -> None:
        """Request entries and snapshot chunks from the journal, for peers that are behind."""
        for fetch in fetches:
            # Each request gets a tag of its own, from the range that is reserved for peers. A tag
            # has 16 bits, so the numbers wrap around.
            tag = self._next_tag
            self._next_tag += 1
            if self._next_tag > 0xFFFF:
                self._next_tag = slots.SINGLE_BATCH_TAG_MIN
            self._fetches[tag] = fetch
            request = slots.pack_read(fetch.first, fetch.last, fetch.bytes_max, tag)
            self.journal.write(request)
        for chunk in chunks:
            read = ReadChunk(chunk.peer, chunk.index, chunk.offset, chunk.bytes_max)
            self.journal.write(pack_read_chunk(read))

    def take_read(self, run: memoryview) -> int:
        """Take what the journal has read for peers. Returns the number of bytes consumed."""
        done = 0
        for kind, tag, slot in slots.slots_of(run):
            if kind == slots.ENTRY:
                # Entries with lower tags were read for the logic process (logic_feed.py).
                if tag < slots.SINGLE_BATCH_TAG_MIN:
                    break
                self._fetched.append(entry_in(slot))
            elif kind == slots.READ_DONE:
                fetch = self._fetches.pop(tag)
                self.raft.fetched(fetch.peer, tuple(self._fetched))
                self._fetched.clear()
            else:
                assert kind == slots.CHUNK, f"read carried a slot of type {kind}"
                peer, index, offset, chunk = unpack_chunk(slot)
                if peer & FOR_REPAIR:
                    self.repair.part_read(peer - FOR_REPAIR, index, offset, chunk)
                else:
                    self.raft.fetched_chunk(peer, index, offset, chunk)
            done += slots.padded(len(slot))
        return done

    # Receiving

    def take(self, ring: Consumer, now_ns: int) -> int:
        """Take the peers' messages, and the gateway's notices of links that have opened or closed.
        Returns 1 if there were any."""
        run = ring.peek(TAKE_BYTES)
        if not run:
            return 0
        for kind, tag, slot in slots.slots_of(run):
            if kind == slots.LINK:
                replica, serves, listens, offer, installation = slots.unpack_link(slot)
                if tag == slots.LINK_UP:
                    self.serves[replica] = serves
                    self.listens[replica] = listens
                    self.offers[replica] = BuildOffer.read(offer)
                    self.installations[replica] = Installation.read(installation)
                    self.network.link_opened(replica)
                    self.placement.forget(replica)
                    self._gain_link()
                else:
                    self.serves.pop(replica, None)
                    self.listens.pop(replica, None)
                    self.installations.pop(replica, None)
                    self.output_checks.peers_applied.pop(replica, None)
                    self._lose_link(replica)
            else:
                assert kind == slots.RAFT_MESSAGE, f"a link carried a slot of type {kind}"
                self._take_message(raft_messages.decode(slot), now_ns)
        ring.release(len(run))
        # A closed link does not remove its offer above: `_forget_offers` says why. `serves` has
        # exactly the linked replicas, so any further offer is from a replica that is not linked.
        if len(self.offers) > len(self.serves):
            self._forget_offers()
        return 1

    def _forget_offers(self) -> None:
        """Forget the builds that unlinked replicas have offered, unless the log is still empty.

        A new cluster's first entry activates the build that all replicas offer, and must do so even
        if one of them has just failed.
        """
        if self.raft.log.last:
            for replica in self.offers.keys() - self.serves.keys():
                del self.offers[replica]

    def _take_message(self, message: raft_messages.PeerMessage, now_ns: int) -> None:
        """Pass one of leftfold's own messages to its component, and any other to Raft."""
        match message:
            # A Condition asks for a peer's clock and the health of its disk, or answers with them.
            case Condition(answers=True):
                self.clocks.received(message)
                self.network.answered(message, self.clocks.clock.monotonic_ns())
            case Condition():
                self.clocks.received(message)
                self.placement.tell(message.source)
            case Candidacy():
                self.placement.received(message)
            case PreparationMessage():
                self.preparations.received(message, now_ns)
            case AskSnapshot() | SnapshotPart():
                self.repair.received(message, now_ns)
            case ReadIndex():
                self.leader_commit.received(message)
            case Digests():
                self.output_checks.received(message)
            case StateDigest():
                self.state_checks.received(message)
            case Diverged():
                if self._is_from_leader(message):
                    self.divergence_notice = message
            case AskOrdinals():
                if self._is_from_leader(message):
                    self.ordinals_wanted = message.index
            case OrdinalDigests():
                if self.raft.role is Role.LEADER and message.term == self.raft.term:
                    self.first_difference.received(message)
            case _:
                self._step(message, now_ns)

    def _is_from_leader(self, message: Diverged | AskOrdinals) -> bool:
        return message.source == self.raft.leader_id and message.term == self.raft.term

    def _lose_link(self, replica: int) -> None:
        """Handle the loss of the link to a replica. If that is the leader, it has most likely
        failed."""
        self.network.link_closed(replica)
        self.placement.forget(replica)
        if replica == self.raft.leader_id:
            self.raft.suspect_leader()

    def _gain_link(self) -> None:
        """Shorten the election timeout to its random part, at the first link after a restart. All
        replicas may have been restarted, and then there is no leader to wait for."""
        if not self._had_link and self.raft.log.last and not self.raft.leader_id:
            for _ in range(self.raft.config.election_ticks):
                if self.raft.role is Role.FOLLOWER:
                    self.raft.tick()
        self._had_link = True

    def _step(self, message: Message, now_ns: int) -> None:
        """Give Raft a message, without its entries if the journal cannot take them."""
        if (
            isinstance(message, AppendEntries)
            and message.entries
            and (self.disk_low or self.journal.full)
        ):
            if self.disk_low:
                if now_ns < self._decline_again_ns:
                    # Answer only rarely, since each answer makes the leader resend all that is
                    # missing.
                    return
                self._decline_again_ns = now_ns + DECLINE_NS
            # Drop the entries, and mark the message as `bulk`. Otherwise Raft would take a message
            # without entries to mean that the leader's log ends here.
            message = evolve(message, entries=(), bulk=True)
        # To size the window of a bulk transfer, measure how many bytes this message acknowledges.
        bytes_before = self.windows.bulk_bytes_in_flight(message.source)
        try:
            self.raft.step(message)
        except ProtocolViolation as violation:
            if now_ns >= self._report_again_ns:
                self._report_again_ns = now_ns + REPORT_NS
                self.report({"warning": f"{violation} The message was ignored."})
        if bytes_before and _is_acknowledgement(message):
            self.windows.acknowledged(message.source, bytes_before, now_ns)


def _is_acknowledgement(message: Message) -> bool:
    if isinstance(message, AppendEntriesReply):
        return message.success
    return isinstance(message, InstallSnapshotReply) and not message.refused


def _encode_piece(message: AppendEntries, previous: tuple[int, int], run: list[bytes]) -> bytes:
    """Encode `message` with only the entry slots in `run`, which follow the entry `previous`."""
    index, term = previous
    piece = evolve(message, prev_index=index, prev_term=term, entries=())
    return raft_messages.encode_entries(piece, b"".join(run))
