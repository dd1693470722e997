"""The stand-in for a `random.Random`, which draws the same numbers.

The original keeps its Mersenne Twister where no watcher sees it. Here that is two attributes, of which
most draws change only the position.
"""

from random import Random
from struct import Struct
from typing import Any

WORDS, MIDDLE = 624, 397
WORD_BITS = 32
ALL_WORDS, ONE_WORD = Struct(f"<{WORDS}I"), Struct("<I")


class StoredRandom(Random):
    """Its attributes are stored data. All other methods of a Random draw through these."""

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
        """As in a Random."""
        original = Random(0)
        original.seed(a, version)
        self._take_state_of(original)

    def getstate(self) -> tuple[Any, ...]:
        """As in a Random."""
        return self.VERSION, (*ALL_WORDS.unpack(self.words), self.position), self.gauss_next

    def setstate(self, state: tuple[Any, ...]) -> None:
        """As in a Random."""
        original = Random(0)
        original.setstate(state)
        self._take_state_of(original)

    def random(self) -> float:
        """As in a Random."""
        high, low = self._next_word() >> 5, self._next_word() >> 6
        return (high << 26 | low) / (1 << 53)

    def getrandbits(self, k: int, /) -> int:
        """As in a Random."""
        if k < 0:
            return Random(0).getrandbits(k)  # It raises.
        bits = 0
        for shift in range(0, k, WORD_BITS):
            surplus = max(0, shift + WORD_BITS - k)
            bits |= self._next_word() >> surplus << shift
        return bits

    def _next_word(self) -> int:
        if self.position == WORDS:
            self.words, self.position = _twisted(self.words), 0
        (word,) = ONE_WORD.unpack_from(self.words, self.position * ONE_WORD.size)
        self.position += 1
        return _tempered(word)


def _twisted(packed: bytes) -> bytes:
    words = [*ALL_WORDS.unpack(packed)]
    for at in range(WORDS):
        joined = words[at] & 0x80000000 | words[(at + 1) % WORDS] & 0x7FFFFFFF
        twist = 0x9908B0DF if joined & 1 else 0
        words[at] = words[(at + MIDDLE) % WORDS] ^ joined >> 1 ^ twist
    return ALL_WORDS.pack(*words)


def _tempered(word: int) -> int:
    word ^= word >> 11
    word ^= word << 7 & 0x9D2C5680
    word ^= word << 15 & 0xEFC60000
    return word ^ word >> 18
