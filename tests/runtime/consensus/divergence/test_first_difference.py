"""When the outputs of replicas differ, they find the first command of the entry at which they
do."""

import random
from array import array
from zlib import crc32

from simulated_raft.samples import raft_with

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
    OutputOrigin,
    pack_ordinals,
    unpack_ordinals,
)

INDEX = 7


def reply(ordinal: int, body: bytes, index: int = INDEX) -> bytes:
    length = REPLY.size + len(body)
    head = REPLY.pack(length, SlotType.REPLY, 1, bytes(16), 1, index, ordinal, 0, 0)
    return padded(head + body)


def event(ordinal: int, number: int, body: bytes) -> bytes:
    length = EVENT.size + len(body)
    head = EVENT.pack(length, SlotType.EVENT, 1, INDEX, ordinal, number, 1, 0, 0, 0)
    return padded(head + body)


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
    digests = by_ordinal(INDEX, b"".join(run))

    chain, expected = 0, list[int]()
    for piece in run:
        at = 0
        while at < len(piece):
            length = int.from_bytes(piece[at : at + 4], "little")
            chain = crc32(piece[at : at + length], chain)
            at += (length + 7) & ~7
        expected.append(chain)
    assert list(digests) == [expected[0], expected[0], *expected[1:]]
    assert by_ordinal(INDEX, b"") == array("I")


def test_a_repeated_command_in_an_entry_does_not_shift_the_others() -> None:
    """The repeated reply has the position of its first occurrence, before that of the command that
    differs."""
    digests, other = (
        by_ordinal(
            INDEX,
            b"".join(reply(*fields) for fields in [(0, b"a"), (1, b"b"), (2, body), (0, b"a")]),
        )
        for body in (b"right", b"wrong")
    )
    assert next(at for at in range(len(digests)) if digests[at] != other[at]) == 2


def test_each_digest_identifies_the_source_of_its_output() -> None:
    """A refusal comes from no actor, and a resent answer may reflect an earlier difference."""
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
    plain, digests = recent.digests(INDEX), recent.digests(INDEX, with_sources=True)

    assert plain is not None and digests is not None
    assert [value >> 8 for value in digests] == [value >> 8 for value in plain]
    again, actors = OutputOrigin.SENT_AGAIN, OutputOrigin.COMMAND
    assert [value & 255 for value in digests] == [
        actors,
        actors,
        again,
        OutputOrigin.NO_ACTOR,
        actors,
        again,
    ]


def test_fired_timers_are_distinguished_by_their_actors() -> None:
    recent = RecentOutputs()
    for number, key in enumerate([b"a", b"b", b"a"]):
        recent.fired.append((INDEX, Timer(number, 0, 1, key, 5, b"")))
    digests = recent.digests(INDEX, with_sources=True)

    assert digests is not None and len(digests) == 3
    assert digests[0] == digests[2] != digests[1] and min(digests) >= OutputOrigin.TIMER


def test_a_limited_number_of_digests_is_kept_and_only_these_are_sent() -> None:
    recent = RecentOutputs()
    run = bytearray(reply(0, bytes(64 * 1024)))
    for index in range(1, 1001):
        if index % 2:
            recent.keep(index, run)

    assert recent.kept_bytes <= OUTPUTS_BYTES_MAX < recent.kept_bytes + 2 * len(run)
    assert recent.digests(recent.first - 1) is None
    assert recent.digests(1000) == array("I"), "the entry had no output"
    assert recent.digests(999) == by_ordinal(999, run)
    recent.restart(1000)
    assert recent.digests(1000) is None and recent.digests(1001) == array("I")


def test_digests_of_many_commands_are_sent_in_parts_and_joined() -> None:
    for count in (0, 1, PART, PART + 1, 3 * PART):
        digests = array("I", range(count))
        first_difference = start_search(divergent={1})
        for part in pack_ordinals(INDEX, digests):
            assert len(part) % 8 == 0
            length = int.from_bytes(part[:4], "little")
            message = unpack_ordinals(memoryview(part)[:length], 2, 1, 1)
            assert message.knows and message.index == INDEX
            first_difference.received(message)
        assert message.last
        first_difference.received(digests_from(1, [9] * (count + 1)))
        located = first_difference.locate(verdict({1}))
        assert located is not None and located.mismatches[1].ordinal == 0
    (gone,) = pack_ordinals(INDEX, None)
    assert not unpack_ordinals(memoryview(gone), 2, 1, 1).knows


# How the leader, replica 1 of 3, uses the digests


def verdict(divergent: set[int]) -> Verdict:
    digests = {id: 100 + id if id in divergent else 100 for id in (1, 2, 3)}
    return Verdict(INDEX, digests, 100, frozenset(divergent))


def digests_from(
    source: int, digests: list[int], first: int = 0, *, last: bool = True
) -> OrdinalDigests:
    run = array("I", digests).tobytes()
    return OrdinalDigests(source, 1, 1, INDEX, first, last, True, run)


def start_search(divergent: set[int]) -> FirstDifference:
    first_difference = FirstDifference(raft_with([]))
    assert first_difference.locate(verdict(divergent)) is None
    return first_difference


def test_the_leader_compares_a_divergent_replica_with_a_member_of_the_majority() -> None:
    for divergent, right in ((2, 1), (1, 2)):
        first_difference = start_search({divergent})
        assert first_difference.to_ask == {divergent, right}
        first_difference.received(digests_from(right, [1, 2, 3, 4]))
        assert first_difference.locate(verdict({divergent})) is None
        first_difference.received(digests_from(divergent, [1, 2, 33, 44]))
        located = first_difference.locate(verdict({divergent}))

        assert located is not None and located.mismatches == {divergent: Mismatch(2, 33, 3)}
        notice = notice_for(first_difference.raft, located, divergent)
        message = divergence_message(notice, "a command")
        assert (
            f"Replica {divergent} has produced output that differs from that of the majority at index 7, ord"
            in message
        )
        assert "ordinal 2, a command: its digest there is 00000021, theirs 00000003." in message


def test_a_replica_without_further_outputs_differs_at_the_next_output_of_the_other() -> None:
    first_difference = start_search({2})
    first_difference.received(digests_from(1, [1, 2, 2, 5]))
    first_difference.received(digests_from(2, [1, 2]))
    located = first_difference.locate(verdict({2}))

    assert located is not None and located.mismatches == {2: Mismatch(3, 2, 5)}


def test_answers_may_arrive_in_any_order_and_repeatedly() -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    for _ in range(50):
        count = rng.randrange(1, 60)
        ordinal = rng.randrange(count)
        right = [rng.randrange(100) for _ in range(count)]
        wrong = [*right[:ordinal], 1000, *right[ordinal + 1 :]]
        first_difference = start_search({2})
        parts = [
            digests_from(id, values[at : at + 5], at, last=at + 5 >= count)
            for id, values in ((1, right), (2, wrong))
            for at in range(0, count, 5)
        ]
        for _ in range(30):
            first_difference.received(rng.choice(parts))
        for part in parts:
            first_difference.received(part)
        located = first_difference.locate(verdict({2}))
        assert located is not None and located.mismatches == {
            2: Mismatch(ordinal, 1000, right[ordinal])
        }


def test_a_replica_that_does_not_answer_is_asked_again_for_a_limited_time() -> None:
    first_difference = start_search({2})
    first_difference.received(digests_from(1, [1]))
    asked = 0
    for _ in range(TIMEOUT_TICKS - 1):
        assert first_difference.locate(verdict({2})) is None
        asked += first_difference.to_ask == {2}
    assert asked == TIMEOUT_TICKS // RETRY_TICKS - 1
    timed_out = first_difference.locate(verdict({2}))

    assert timed_out is not None and not timed_out.mismatches
    notice = notice_for(first_difference.raft, timed_out, 2)
    assert (notice.ordinal, notice.actual, notice.expected) == (UNKNOWN_ORDINAL, 102, 100)


def test_only_the_entry_is_named_if_no_differing_command_can_be_found() -> None:
    gone = OrdinalDigests(2, 1, 1, INDEX, 0, last=True, knows=False, digests=b"")
    for answer in (gone, digests_from(2, [1, 2])):
        first_difference = start_search({2})
        first_difference.received(digests_from(1, [1, 2]))
        first_difference.received(answer)
        located = first_difference.locate(verdict({2}))

        assert located is not None and not located.mismatches
