"""Patches of live answers: exact for any change, short for a small one, and sent only on request."""

import random

import msgspec
import pytest

from leftfold.actors.protocol.slot_layout import REPLY
from leftfold.actors.system_messages.web_requests import Outcome
from leftfold.runtime.web.live.live_answers import LiveAnswers, RecentPatches
from leftfold.runtime.web.live.patches import STEP, patch_between
from leftfold.runtime.web.wire.browser_protocol import LIVE, PATCHED

encode = msgspec.msgpack.encode


def applied(old, patch):
    new, at = b"", 0
    while at < len(patch):
        added, start, copied = STEP.unpack_from(patch, at)
        at += STEP.size + added
        new += patch[at - added : at] + old[start : start + copied]
    return new


def cards(count, text=""):
    return [{"id": id, "title": f"Card {id}", "text": text, "done": False} for id in range(count)]


def test_random_edits_are_reproduced_exactly():
    rng, patched = random.Random(1), 0
    for _ in range(1_000):
        alphabet = rng.choice([b"a", b"ab", bytes(range(256))])
        old = new = bytes(rng.choices(alphabet, k=rng.choice([0, 1, 40, 600, 3_000])))
        for _ in range(rng.randrange(5)):
            at, other = rng.randint(0, len(new)), rng.randint(0, len(old))
            put = rng.choice([b"", rng.randbytes(rng.randrange(80)), old[other : other + 200]])
            new = new[:at] + put + new[at + rng.choice([0, 1, 90]) :]
        if (patch := patch_between(old, new)) is not None:
            assert applied(old, patch) == new
            patched += 1

    assert patched > 300


@pytest.mark.parametrize("text", ["", "The same long description on every card. " * 5])
def test_a_change_to_one_of_many_items_takes_few_bytes(text):
    rng, items = random.Random(2), cards(10_000, text)
    for _ in range(10):
        old = encode(items)
        moved = items.pop(rng.randrange(len(items))) | {"done": True}
        items.insert(rng.randrange(len(items)), moved)
        patch = patch_between(old, encode(items))

        assert len(patch) < 500
        assert applied(old, patch) == encode(items)


def test_an_unrelated_answer_is_sent_whole():
    rng = random.Random(3)

    assert patch_between(rng.randbytes(1 << 20), rng.randbytes(1 << 20)) is None


def test_a_patch_refers_to_what_the_page_was_sent_last():
    answers = LiveAnswers(RecentPatches())
    small, large, larger = (encode(cards(count)) for count in (100, 101, 110))

    def sent(number, *bodies):
        for body in bodies:
            answers.add(number, b"error" if body is None else (7, Outcome(0, 1, 0, body)))
        frame = answers.take()
        if frame == b"error":
            return None
        _, kind, _, _, _, _, base, _, _ = REPLY.unpack_from(frame)
        return kind, base, frame[REPLY.size :]

    answers.use_patches(1, 0)
    answers.use_patches(2, 1)
    assert sent(1, small) == (LIVE, 0, small)
    assert sent(1, larger, large) == (PATCHED, 1, patch_between(small, large))
    assert sent(2, larger) == (PATCHED, 1, patch_between(large, larger))
    assert sent(2, large) == (PATCHED, 2, patch_between(larger, large))
    assert [sent(1, None), sent(1, large)] == [None, (LIVE, 0, large)]
    # An older script has not asked for patches.
    assert [sent(3, small), sent(3, large)] == [(LIVE, 0, small), (LIVE, 0, large)]
