"""The class that replaces a `random.Random` when an actor stores one. It draws the same numbers.

The original keeps its Mersenne Twister in C, where the undo log sees no change, so a failed command
could not take its draws back. This stand-in keeps the generator in the attributes `words` and
`position`. Most draws change only the position, so they are cheap to log.
"""

from operator import index
from random import Random
from struct import Struct
from typing import Any

from ... import _native
from ...protocol.signatures import signature_of

WORDS = 624
WORD_BITS = 32
ALL_WORDS = Struct(f"<{WORDS}I")


@_native.add_draws
class StoredRandom(Random):
    """A Random in the state. Snapshots hold its attributes, so their names must not change. All
    methods of a Random draw through `random` and `getrandbits`, which random_draws.c adds."""

    __module__ = "leftfold.actors.graphs.stored_random"  # See STORED_MODULE in stand_ins.py.

    def __init__(self, original: Random) -> None:  # pyright: ignore[reportMissingSuperCall]
        vars(self).update(vars(original))
        self._take_state_of(original)

    @property
    def __class__(self) -> type:  # pyright: ignore[reportIncompatibleMethodOverride]
        return Random

    def __repr__(self) -> str:
        return "<Random object>"  # The address differs between replicas.

    def _take_state_of(self, original: Random) -> None:
        _, (*words, position), self.gauss_next = original.getstate()
        self.words = ALL_WORDS.pack(*words)
        self.position: int = position

    def seed(self, a: Any = None, version: int = 2) -> None:
        """Seed the generator, as a Random does."""
        original = Random(0)
        original.seed(a, version)
        self._take_state_of(original)

    def getstate(self) -> tuple[Any, ...]:
        """Return the generator's state, in the format of a Random."""
        return self.VERSION, (*ALL_WORDS.unpack(self.words), self.position), self.gauss_next

    def setstate(self, state: tuple[Any, ...]) -> None:
        """Restore a state that `getstate` has returned."""
        original = Random(0)
        original.setstate(state)
        self._take_state_of(original)

    @signature_of("StoredRandom.random")
    def _random_signature(self) -> None: ...

    @signature_of("StoredRandom.getrandbits")
    def _getrandbits_signature(self, k: int, /) -> None: ...

    def _draw_many_bits(self, k: int, /) -> int:
        """Draw bits for `getrandbits`, which itself handles only requests for one word."""
        if k < 0:
            return Random(0).getrandbits(k)  # It raises.
        bits = 0
        for shift in range(0, k, WORD_BITS):
            bits |= self.getrandbits(min(WORD_BITS, index(k) - shift)) << shift
        return bits
