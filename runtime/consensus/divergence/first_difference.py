"""Finds the first command of an entry at which the outputs of two replicas differ.

A command's *ordinal* is its position within its entry. Once it is known which entry differs, the
leader asks for the digest (the running checksum of all outputs) after each ordinal:

    leader ── AskOrdinals ──► the replicas that differ, and one that is right; its own logic too
    leader ◄── OrdinalDigests ── each, in parts, from the outputs that its logic has kept
                                 (runtime/logic/recent_outputs.py)

The leader repeats lost requests. If a replica does not reply within TIMEOUT_TICKS, the verdict
names no ordinal. Nor does it if the digests match at every ordinal, which means that the replicas
diverged before this entry, for example under another leader.

A `Verdict` (outputs.py) says at which entry which replicas differ. *Logic* is the process that
applies the log. The same search also narrows down a difference of states: then the digests are a
table with one for each group of actors, and the ordinal is a row of that table.
"""

from struct import Struct

from attrs import define, evolve, field

from ....actors.snapshot.comparison import GROUPS
from ....raft import Raft
from ...protocol.digests import OrdinalDigests
from .outputs import Mismatch, Verdict, may_answer

TIMEOUT_TICKS = 300
RETRY_TICKS = 50
"""The ticks before a request is repeated. Logic answers only after it has applied everything that
it was given before, which takes a while under full load."""
ORDINALS_MAX = 65_536
"""A limit on an entry's ordinals, which is more than any entry has."""
_VALUE = Struct("<I")


@define
class _Ordinals:
    """The digests that one replica has sent for the entry."""

    digests: bytearray = field(factory=bytearray)
    ended: bool = False
    """Whether the last part has arrived."""
    knows: bool = True
    """Whether the replica still had the entry's outputs, so that its digests mean something."""

    def is_usable(self, verdict: Verdict) -> bool:
        """Return whether these are the digests that were asked for.

        For a difference of states, they must be a table with one digest per group of actors. Logic
        keeps only its newest table. Asked about an older CHECK, it answers as for any entry without
        outputs.
        """
        is_table = len(self.digests) == _VALUE.size * (GROUPS + 1)
        return self.knows and (is_table or not verdict.of_state)

    def at(self, ordinal: int) -> int:
        """Return the digest after this ordinal; beyond the last ordinal with an output, the last
        digest."""
        last = len(self.digests) // _VALUE.size - 1
        position = min(ordinal, last)
        if position < 0:  # There are no digests.
            return 0
        value: int = _VALUE.unpack_from(self.digests, _VALUE.size * position)[0]
        return value


@define(eq=False)
class FirstDifference:
    """Searches one entry at a time for the first difference."""

    raft: Raft
    index: int = field(default=0, init=False)
    to_ask: frozenset[int] = field(default=frozenset(), init=False)
    """The replicas that the leader must ask now for the digests of entry `index`."""
    _received: dict[int, _Ordinals] = field(factory=dict[int, _Ordinals], init=False)
    _ticks: int = field(default=0, init=False)

    def locate(self, verdict: Verdict) -> Verdict | None:
        """Return the verdict with the ordinals that are known, or None while answers are missing.

        It is called once a tick for as long as it returns None.
        """
        is_new = verdict.index != self.index
        if is_new:
            self.forget()
            self.index = verdict.index
        needed = verdict.divergent | {self._reference(verdict)}
        missing = frozenset(
            id for id in needed if id not in self._received or not self._received[id].ended
        )
        if not missing:
            return self._located(verdict)
        if self._ticks >= TIMEOUT_TICKS:
            return verdict
        self.to_ask = missing if is_new or self._ticks % RETRY_TICKS == 0 else frozenset()
        self._ticks += 1
        return None

    def received(self, message: OrdinalDigests) -> None:
        """Take a part of the digests of another replica, or of this one's own logic."""
        if message.index != self.index or len(message.digests) % _VALUE.size:
            return
        ordinals = self._received.setdefault(message.source, _Ordinals())
        if ordinals.ended or _VALUE.size * message.first != len(ordinals.digests):
            return  # This part has arrived before, or an earlier part was lost.
        ordinals.digests += message.digests
        ordinals.knows = message.knows and len(ordinals.digests) <= _VALUE.size * ORDINALS_MAX
        ordinals.ended = message.last or not ordinals.knows

    def forget(self) -> None:
        """Forget all digests, because the role or the entry has changed."""
        self.index = self._ticks = 0
        self._received.clear()

    def _reference(self, verdict: Verdict) -> int:
        """Choose a replica that counts as right: this one if possible, or else one that answers."""
        raft = self.raft
        return min(
            verdict.digests.keys() - verdict.divergent,
            key=lambda id: (id != raft.id, not may_answer(raft, id), id),
        )

    def _located(self, verdict: Verdict) -> Verdict:
        """Return the verdict with each divergent replica's first ordinal that differs from the
        reference."""
        reference = self._received[self._reference(verdict)]
        mismatches: dict[int, Mismatch] = {}
        for id in verdict.divergent:
            theirs = self._received[id]
            if not (theirs.is_usable(verdict) and reference.is_usable(verdict)):
                continue
            longest = max(len(theirs.digests), len(reference.digests)) // _VALUE.size
            for ordinal in range(longest):
                actual, expected = theirs.at(ordinal), reference.at(ordinal)
                if actual != expected:
                    mismatches[id] = Mismatch(ordinal, actual, expected)
                    break
        return evolve(verdict, mismatches=mismatches)
