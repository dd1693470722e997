"""No body of a TIME entry is taken for one of another kind."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leftfold.actors.determinism.secure_random import KEY_BYTES
from leftfold.actors.protocol.rules import FIRST, NEWEST, Rules
from leftfold.actors.protocol.time_bodies import (
    KINDS,
    Entropy,
    JobBatch,
    MemoryWait,
    Paced,
    Restored,
    Sweep,
    TimersOnly,
    Unpaced,
    decode,
)

NUMBERS = st.integers(0, 2**16 - 1)
# Fields whose bytes spell the prefixes of other kinds.
WORDS = st.sampled_from([b"wait", b"timers", b"visits", b"forget", b"ahead"]).map(
    lambda word: int.from_bytes(word, "little")
)
TIMES = st.integers(0, 2**63 - 1) | WORDS
PACES = st.dictionaries(NUMBERS, st.integers(1, 2**15), max_size=8)
FIELDS = {
    Paced: (PACES, TIMES),
    TimersOnly: (PACES, st.integers(0, 255), st.booleans(), st.booleans()),
    MemoryWait: (st.none() | PACES,),
    JobBatch: (st.lists(st.tuples(TIMES, NUMBERS), min_size=1, max_size=4),),
    Restored: (st.binary(min_size=16, max_size=16), st.sampled_from([None, "replacement", "copy"])),
    Sweep: (TIMES, TIMES, st.lists(NUMBERS, max_size=5).map(tuple)),
}
"""A kind that is not listed gets what the types of its fields allow."""


def bodies(kind):
    return st.builds(kind, *FIELDS.get(kind, ()))


@pytest.mark.parametrize("kind", KINDS)
@given(st.data())
def test_only_its_own_kind_reads_a_body(kind, data):
    body = data.draw(bodies(kind))
    encoded = body.encode()

    assert [each for each in KINDS if each.read(encoded, Rules(NEWEST)) is not None] == [kind]
    assert decode(encoded) == body
    assert len(encoded) != KEY_BYTES


@given(WORDS, st.binary(min_size=KEY_BYTES, max_size=KEY_BYTES))
def test_entropy_may_begin_like_any_other_kind(word, rest):
    secret = (word.to_bytes(6, "little").rstrip(b"\0") + rest)[:KEY_BYTES]

    assert decode(secret) == Entropy(secret)


@pytest.mark.parametrize(
    ("body", "encoded", "since"),
    [
        (Unpaced(), b"", FIRST),
        (Sweep(1, 2, (3,)), b"forget\1\0\0\0\0\0\0\0\2\0\0\0\0\0\0\0\3\0\0\0", 7),
        (JobBatch([(1, 2)]), b"visits\1\0\0\0\0\0\0\0\2\0\0\0", 8),
        (Paced({2: 4, 1: 3}), b"timers\1\0\3\0\2\0\4\0", 12),
        (Paced({}, 5), b"wait\5\0\0\0\0\0\0\0timers", 13),
        (TimersOnly({1: 3}, 2, True), b"ahead\2\1\1\0\3\0", 15),
        (TimersOnly(skips_backlog=True), b"ahead\1\2", 15),
    ],
)
def test_a_body_keeps_its_bytes_and_is_entropy_before_its_version(body, encoded, since):
    assert body.encode() == encoded
    for version in range(FIRST, NEWEST + 1):
        assert decode(encoded, Rules(version)) == (body if version >= since else Entropy(encoded))
