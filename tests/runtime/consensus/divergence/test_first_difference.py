"""When the outputs of replicas differ, they find the first command of the entry for which that is
so."""

import random
from array import array
from zlib import crc32

from raft_samples import raft_with

from leftfold.actors.machine_state.timers import Timer
from leftfold.actors.protocol.slot_layout import EVENT, REPLY, SlotType, Status, padded
from leftfold.runtime.consensus.divergence.first_difference import (
    RETRY_TICKS,
    TIMEOUT_TICKS,
    FirstDifference,
)
from leftfold.runtime.consensus.divergence.outputs import (
    Mismatch,
    Verdict,
    divergence_message,
    notice_for,
)
from leftfold.runtime.logic.recent_outputs import OUTPUTS_BYTES_MAX, RecentOutputs, by_ordinal
from leftfold.runtime.protocol.digests import (
    PART,
    UNKNOWN_ORDINAL,
    OrdinalDigests,
    Source,
    pack_ordinals,
    unpack_ordinals,
)

INDEX = 7


def reply(ordinal: int, text: bytes, index: int = INDEX) -> bytes:
    length = REPLY.size + len(text)
    head = REPLY.pack(length, SlotType.REPLY, 1, bytes(16), 1, index, ordinal, 0, 0)
    return padded(head + text)


def event(ordinal: int, number: int, text: bytes) -> bytes:
    length = EVENT.size + len(text)
    head = EVENT.pack(length, SlotType.EVENT, 1, INDEX, ordinal, number, 1, 0, 0, 0)
    return padded(head + text)


# What logic keeps


def test_the_digests_of_an_entry_are_chained_over_the_outputs_of_its_commands() -> None:
    """Events come before their reply. The second command has no output, and the fourth repeats a
    reply of entry 3."""
    run = (
        reply(0, b"a"),
        event(2, 1, b"b") + reply(2, b"c"),
        reply(1, b"kept", index=3),
        reply(4, b"d"),
    )
    found = by_ordinal(INDEX, b"".join(run))

    chain, wanted = 0, list[int]()
    for piece in run:
        at = 0
        while at < len(piece):
            length = int.from_bytes(piece[at : at + 4], "little")
            chain = crc32(piece[at : at + length], chain)
            at += (length + 7) & ~7
        wanted.append(chain)
    assert list(found) == [wanted[0], wanted[0], *wanted[1:]]
    assert by_ordinal(INDEX, b"") == array("I")


def test_a_repeated_command_in_an_entry_does_not_shift_the_others() -> None:
    """The repeated reply has the position of its first occurrence, before that of the command that
    differs."""
    found, other = (
        by_ordinal(
            INDEX, b"".join(reply(*each) for each in [(0, b"a"), (1, b"b"), (2, text), (0, b"a")])
        )
        for text in (b"right", b"wrong")
    )
    assert next(at for at in range(len(found)) if found[at] != other[at]) == 2


def test_each_digest_says_whose_output_it_is_about() -> None:
    """A refusal is no actor's, and an answer that was sent again may have differed before."""
    refused = bytearray(reply(3, b"no such session"))
    refused[44:46] = int(Status.SESSION_EXPIRED).to_bytes(2, "little")
    recent = RecentOutputs()
    sent = [
        reply(0, b"a"),
        event(1, 1, b"b"),
        reply(1, b"c"),
        reply(0, b"a", index=3),
        bytes(refused),
    ]
    recent.keep(INDEX, b"".join([*sent, reply(4, b"d"), reply(4, b"d"), reply(0, b"a")]))
    plain, found = recent.digests(INDEX), recent.digests(INDEX, with_sources=True)

    assert plain is not None and found is not None
    assert [value >> 8 for value in found] == [value >> 8 for value in plain]
    again, actors = Source.SENT_AGAIN, Source.COMMAND
    assert [value & 255 for value in found] == [
        actors,
        actors,
        again,
        Source.NO_ACTOR,
        actors,
        again,
    ]


def test_timers_that_fired_are_told_apart_by_their_actors() -> None:
    recent = RecentOutputs()
    for number, key in enumerate([b"a", b"b", b"a"]):
        recent.fired.append((INDEX, Timer(number, 0, 1, key, 5, b"")))
    found = recent.digests(INDEX, with_sources=True)

    assert found is not None and len(found) == 3
    assert found[0] == found[2] != found[1] and min(found) >= Source.TIMER


def test_a_limited_number_of_digests_is_kept_and_only_these_are_sent() -> None:
    recent = RecentOutputs()
    run = bytearray(reply(0, bytes(64 * 1024)))
    for index in range(1, 1001):
        if index % 2:
            recent.keep(index, run)

    assert recent.kept_bytes <= OUTPUTS_BYTES_MAX < recent.kept_bytes + 2 * len(run)
    assert recent.digests(recent.first - 1) is None
    assert recent.digests(1000) == array("I"), "it put out nothing"
    assert recent.digests(999) == by_ordinal(999, run)
    recent.restart(1000)
    assert recent.digests(1000) is None and recent.digests(1001) == array("I")


def test_digests_of_many_commands_are_sent_in_parts_and_joined() -> None:
    for count in (0, 1, PART, PART + 1, 3 * PART):
        digests = array("I", range(count))
        first_difference = asking(odd={1})
        for part in pack_ordinals(INDEX, digests):
            assert len(part) % 8 == 0
            length = int.from_bytes(part[:4], "little")
            message = unpack_ordinals(memoryview(part)[:length], 2, 1, 1)
            assert message.knows and message.index == INDEX
            first_difference.received(message)
        assert message.last
        first_difference.received(said(1, [9] * (count + 1)))
        placed = first_difference.locate(verdict({1}))
        assert placed is not None and placed.mismatches[1].ordinal == 0
    (gone,) = pack_ordinals(INDEX, None)
    assert not unpack_ordinals(memoryview(gone), 2, 1, 1).knows


# What the leader makes of it: replica 1 of 3


def verdict(odd: set[int], *, majority: bool = True) -> Verdict:
    found = {id: 100 + id if id in odd else 100 for id in (1, 2, 3)}
    return Verdict(INDEX, found, 100 if majority else None, frozenset(odd))


def said(source: int, digests: list[int], first: int = 0, *, last: bool = True) -> OrdinalDigests:
    run = array("I", digests).tobytes()
    return OrdinalDigests(source, 1, 1, INDEX, first, last, True, run)


def asking(odd: set[int], *, majority: bool = True) -> FirstDifference:
    first_difference = FirstDifference(raft_with([]))
    assert first_difference.locate(verdict(odd, majority=majority)) is None
    return first_difference


def test_the_leader_compares_the_differing_replicas_with_one_of_the_majority() -> None:
    for odd, right in ((2, 1), (1, 2)):
        first_difference = asking({odd})
        assert first_difference.to_ask == {odd, right}
        first_difference.received(said(right, [1, 2, 3, 4]))
        assert first_difference.locate(verdict({odd})) is None
        first_difference.received(said(odd, [1, 2, 33, 44]))
        placed = first_difference.locate(verdict({odd}))

        assert placed is not None and placed.mismatches == {odd: Mismatch(2, 33, 3)}
        told = notice_for(first_difference.raft, placed, odd)
        why = divergence_message(told, "a turn")
        assert (
            f"Replica {odd} has produced different output from the majority at index 7, ord" in why
        )
        assert "ordinal 2, a turn: its digest there is 00000021, theirs 00000003." in why


def test_a_replica_without_further_outputs_differs_at_the_next_output_of_the_other() -> None:
    first_difference = asking({2})
    first_difference.received(said(1, [1, 2, 2, 5]))
    first_difference.received(said(2, [1, 2]))
    placed = first_difference.locate(verdict({2}))

    assert placed is not None and placed.mismatches == {2: Mismatch(3, 2, 5)}


def test_without_a_majority_every_replica_is_told_the_first_command_that_differs() -> None:
    first_difference = asking({1, 2, 3}, majority=False)
    assert first_difference.to_ask == {1, 2, 3}
    for id in (1, 2, 3):
        first_difference.received(said(id, [5, 5 + (id == 3), 9 + id]))
    placed = first_difference.locate(verdict({1, 2, 3}, majority=False))

    assert placed is not None
    assert placed.mismatches == {1: Mismatch(1, 5, 5), 2: Mismatch(1, 5, 5), 3: Mismatch(1, 6, 6)}
    assert (
        "have produced different outputs at index 7, ordinal 1 (here the digest is 00000006)"
        in divergence_message(notice_for(first_difference.raft, placed, 3))
    )


def test_answers_may_arrive_in_any_order_and_repeatedly() -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    for _ in range(50):
        count = rng.randrange(1, 60)
        wanted = rng.randrange(count)
        right = [rng.randrange(100) for _ in range(count)]
        odd = [*right[:wanted], 1000, *right[wanted + 1 :]]
        first_difference = asking({2})
        parts = [
            said(id, values[at : at + 5], at, last=at + 5 >= count)
            for id, values in ((1, right), (2, odd))
            for at in range(0, count, 5)
        ]
        for _ in range(30):
            first_difference.received(rng.choice(parts))
        for part in parts:
            first_difference.received(part)
        placed = first_difference.locate(verdict({2}))
        assert placed is not None and placed.mismatches == {
            2: Mismatch(wanted, 1000, right[wanted])
        }


def test_a_replica_that_does_not_answer_is_asked_again_for_a_limited_time() -> None:
    first_difference = asking({2})
    first_difference.received(said(1, [1]))
    asked = 0
    for _ in range(TIMEOUT_TICKS - 1):
        assert first_difference.locate(verdict({2})) is None
        asked += first_difference.to_ask == {2}
    assert asked == TIMEOUT_TICKS // RETRY_TICKS - 1
    given_up = first_difference.locate(verdict({2}))

    assert given_up is not None and not given_up.mismatches
    told = notice_for(first_difference.raft, given_up, 2)
    assert (told.ordinal, told.actual, told.expected) == (UNKNOWN_ORDINAL, 102, 100)


def test_only_the_entry_is_named_if_no_differing_command_can_be_found() -> None:
    gone = OrdinalDigests(2, 1, 1, INDEX, 0, last=True, knows=False, digests=b"")
    for answer in (gone, said(2, [1, 2])):
        first_difference = asking({2})
        first_difference.received(said(1, [1, 2]))
        first_difference.received(answer)
        placed = first_difference.locate(verdict({2}))

        assert placed is not None and not placed.mismatches
