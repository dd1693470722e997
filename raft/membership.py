"""Cluster membership: the configuration of §6 of the Raft paper as a value, and its valid changes.

                      add            promote, once it has caught up          remove
    (a new id)  ────────────► LEARNER ─────────────► VOTER          LEARNER ────────► (gone)
                              gets entries,          votes           VOTER   ────────► (gone)
                              does not vote

Every change is a log entry. A change of voters goes through a joint configuration (`outgoing` holds
the old voters), during which every decision needs a majority of the old voters *and* of the new.
Any number of voters can therefore be replaced at once.

    {1 2 3}  ── C_old,new: voters {1 2 4}, outgoing {1 2 3} ──►  ── C_new: voters {1 2 4} ──►

A configuration is active from the moment it is *in* a replica's log, committed or not (§6: "a
server always uses the latest configuration in its log"), and is rolled back if it is truncated. The
leader appends C_new automatically once C_old,new is committed.

Guarantees: one change at a time, and never from a joint configuration; a new member starts as a
learner; an id is never reused, because a replica that has lost its data directory has forgotten its
votes. A rejected change returns a message. progress.py decides when a learner has caught up, and
core.py when a change is committed. Addresses are opaque bytes, which only the program around this
package reads.

Encoded, little-endian:
    0  u16 version (1) | u16 members | u32 0 | u64 highest id ever used
   16  for each member, by id:  u64 id | u16 flags | u16 address bytes | u32 0 | address
       flags: 1 voter, 2 outgoing, 4 learner, 8 learner that becomes a voter once it has caught up
"""

from collections.abc import Iterable, Mapping
from struct import Struct

from attrs import evolve, field, frozen

from .errors import ConfigurationUnreadable
from .quorum import Quorum

VERSION = 1
MEMBERS_MAX = 64
ADDRESS_BYTES_MAX = 4096

_HEAD = Struct("<HHIQ")
_MEMBER = Struct("<QHHI")
_VOTER, _OUTGOING, _LEARNER, _JOINING = 1, 2, 4, 8

CHANGE_PENDING = "The previous change, or this term's first entry, is not committed yet."
CHANGE_IN_PROGRESS = "A membership change is in progress; try again when it is done."
TEMPORARY_REFUSALS = CHANGE_PENDING, CHANGE_IN_PROGRESS
"""The refusals after which tools retry. Tools recognize them by their texts, which must not be
reworded."""


def _ids(ids: Iterable[int]) -> frozenset[int]:
    return frozenset(ids)


def _by_id(
    addresses: Mapping[int, bytes] | Iterable[tuple[int, bytes]],
) -> tuple[tuple[int, bytes], ...]:
    return tuple(sorted(dict(addresses).items()))


@frozen
class Refused:
    """A request was rejected; `sentence` tells the operator or client why."""

    sentence: str


@frozen(kw_only=True)
class Change:
    """An operator's request. `add` adds learners; `promote` waits until they have caught up.

    `remove` does not wait. To replace a live voter, add and promote the new one first.
    """

    add: tuple[tuple[int, bytes], ...] = field(default=(), converter=_by_id)
    promote: frozenset[int] = field(default=frozenset(), converter=_ids)
    remove: frozenset[int] = field(default=frozenset(), converter=_ids)
    # Members whose address has changed.
    move: tuple[tuple[int, bytes], ...] = field(default=(), converter=_by_id)


@frozen(kw_only=True)
class Membership:
    """One configuration. It is joint while `outgoing` is not empty."""

    voters: frozenset[int] = field(default=frozenset(), converter=_ids)
    # The old voters, while a change of voters is under way.
    outgoing: frozenset[int] = field(default=frozenset(), converter=_ids)
    learners: frozenset[int] = field(default=frozenset(), converter=_ids)
    # Learners that become voters automatically once they have caught up.
    joining: frozenset[int] = field(default=frozenset(), converter=_ids)
    addresses: tuple[tuple[int, bytes], ...] = field(default=(), converter=_by_id)
    # The highest id that any member has ever had. A new member needs a higher one.
    last_id: int = 0

    def __attrs_post_init__(self) -> None:
        assert not self.learners & self.electors and self.joining <= self.learners, self
        highest = max(self.members, default=0)
        if self.last_id < highest:
            object.__setattr__(self, "last_id", highest)

    @property
    def electors(self) -> frozenset[int]:
        """Every member that votes, in either half of a joint configuration."""
        return self.voters | self.outgoing

    @property
    def members(self) -> frozenset[int]:
        """Every member that receives the log."""
        return self.voters | self.outgoing | self.learners

    @property
    def quorum(self) -> Quorum:
        """What a decision needs: a majority of each half (quorum.py)."""
        return (self.voters, self.outgoing) if self.outgoing else (self.voters,)

    def address(self, id: int) -> bytes:
        """A member's address, or empty if none is recorded."""
        return dict(self.addresses).get(id, b"")

    def changed(self, change: Change) -> Membership | Refused:
        """Return the configuration that the change leads to, or the reason to refuse the change.
        The configuration is joint if the voters change."""
        reason = self._rejection_reason(change)
        if reason:
            return Refused(reason)
        voters = self.voters - change.remove
        learners = (self.learners | {id for id, _ in change.add}) - change.remove
        changed = Membership(
            voters=voters,
            outgoing=self.voters if voters != self.voters else (),
            learners=learners,
            joining=(self.joining | change.promote) - change.remove,
            addresses={**dict(self.addresses), **dict(change.add), **dict(change.move)},
            last_id=max(self.last_id, *(id for id, _ in change.add), 0),
        )
        changed = changed._without_stale_addresses()
        return Refused("Nothing would change.") if changed == self else changed

    def promoted(self, ids: frozenset[int]) -> Membership:
        """Return the joint configuration in which these caught-up learners become voters."""
        assert ids and ids <= self.joining and not self.outgoing, (ids, self)
        return evolve(
            self,
            voters=self.voters | ids,
            outgoing=self.voters,
            learners=self.learners - ids,
            joining=self.joining - ids,
        )

    def left(self) -> Membership:
        """Return C_new, which is this joint configuration without the old voters."""
        assert self.outgoing
        return evolve(self, outgoing=frozenset[int]())._without_stale_addresses()

    def encode(self) -> bytes:
        """The body of a CONFIGURATION entry."""
        parts = [_HEAD.pack(VERSION, len(self.members), 0, self.last_id)]
        for id in sorted(self.members):
            flags = 0
            if id in self.voters:
                flags |= _VOTER
            if id in self.outgoing:
                flags |= _OUTGOING
            if id in self.learners:
                flags |= _LEARNER
            if id in self.joining:
                flags |= _JOINING
            address = self.address(id)
            parts += [_MEMBER.pack(id, flags, len(address), 0), address]
        return b"".join(parts)

    @classmethod
    def decode(cls, body: bytes) -> Membership:
        """Decode the body of a CONFIGURATION entry, or raise ConfigurationUnreadable."""
        if len(body) >= 2 and int.from_bytes(body[:2], "little") > VERSION:
            version = int.from_bytes(body[:2], "little")
            raise ConfigurationUnreadable(
                f"The cluster's configuration has version {version}; this program reads up to "
                f"{VERSION}. Start a newer leftfold."
            )
        try:
            membership = cls._decoded(body)
        except AssertionError, ValueError:
            membership = None
        # A configuration has only one encoding. So encoding it again finds all other damage, such
        # as unknown flags or extra bytes.
        if membership is None or membership.encode() != body:
            raise ConfigurationUnreadable(
                f"{len(body)} bytes are not a valid cluster configuration: {body[:24].hex()}…"
            )
        return membership

    @classmethod
    def _decoded(cls, body: bytes) -> Membership | None:
        if len(body) < _HEAD.size:
            return None
        _, count, _, last_id = _HEAD.unpack_from(body)
        flagged: dict[int, int] = {}
        addresses: dict[int, bytes] = {}
        at = _HEAD.size
        for _ in range(count):
            if at + _MEMBER.size > len(body):
                return None
            id, flags, length, _ = _MEMBER.unpack_from(body, at)
            at += _MEMBER.size
            flagged[id] = flags
            if length:
                addresses[id] = body[at : at + length]
            at += length

        def with_flag(flag: int) -> frozenset[int]:
            return frozenset(id for id, flags in flagged.items() if flags & flag)

        return cls(
            voters=with_flag(_VOTER),
            outgoing=with_flag(_OUTGOING),
            learners=with_flag(_LEARNER),
            joining=with_flag(_JOINING),
            addresses=addresses,
            last_id=last_id,
        )

    def _without_stale_addresses(self) -> Membership:
        current = tuple(
            (id, address) for id, address in self.addresses if id in self.members and address
        )
        return evolve(self, addresses=current)

    def _rejection_reason(self, change: Change) -> str:
        """Return the reason to refuse the change, or "" if it is valid."""
        added = frozenset(id for id, _ in change.add)
        moved = frozenset(id for id, _ in change.move)
        reused = sorted(id for id in added if id <= self.last_id)
        must_be_members = (change.promote - added) | change.remove | moved
        unknown = sorted(must_be_members - self.members)
        already_voters = sorted(change.promote & self.voters)
        removed_and_kept = sorted(change.remove & (added | change.promote | moved))
        longest = max((len(address) for _, address in change.add + change.move), default=0)
        if self.outgoing:
            return CHANGE_IN_PROGRESS
        if reused:
            return (
                f"Replica id {reused[0]} has been used before, and ids are never reused: its votes "
                f"and acknowledgements may be lost. The next free id is {self.last_id + 1}."
            )
        if unknown:
            return f"Replica {unknown[0]} is not a member."
        if already_voters:
            return f"Replica {already_voters[0]} is already a voter."
        if removed_and_kept:
            return f"Replica {removed_and_kept[0]} cannot be removed and kept in one change."
        if not self.voters - change.remove:
            return "A cluster needs at least one voter; the last one cannot be removed."
        if len(self.members | added) > MEMBERS_MAX:
            return f"A cluster has at most {MEMBERS_MAX} members."
        if longest > ADDRESS_BYTES_MAX:
            return f"An address of {longest} bytes is longer than {ADDRESS_BYTES_MAX}."
        return ""
