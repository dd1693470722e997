"""Replicas exchange greetings first. Every byte of a greeting is checked, and each refusal names
its reason.

These tests need no sockets.
"""

import random
import struct

import attrs
import pytest
from harnesses.peer_nodes import hello
from hypothesis import given
from hypothesis import strategies as st

from leftfold.actors.protocol.rules import OLDEST_LIVE
from leftfold.runtime.gateway.peers.handshake import (
    ALIVE,
    BULK_LINK,
    HELLO_BYTES_MAX,
    REFUSAL_BYTES_MAX,
    Hello,
    NotAPeer,
    object_to,
    read_hello,
    refusal,
)
from leftfold.runtime.protocol import slots

OWN = hello(2, "127.0.0.3:7800")
OTHER = hello(1, "127.0.0.2:7800", target=2)
FOUNDER = attrs.evolve(
    OTHER,
    founders="1=127.0.0.2:7800 2=bank-2:7800",
    build="a name\n0123456789abcdef leftfold-0.1.0 python-3.11",
    release="leftfold 0.12.0 on Python 3.15.0",
)
IDS = st.integers(1, 2**64 - 1)
STRINGS = st.text(max_size=60).filter(str.isprintable)


def first_frames(greeting: Hello, count: int) -> bytes:
    data, end = greeting.encode(), 0
    for _ in range(count):
        end += slots.padded(slots.HEADER.unpack_from(data, end)[0])
    return data[:end]


@st.composite
def hellos(draw: st.DrawFn) -> Hello:
    return hello(
        draw(IDS),
        draw(st.sampled_from(("127.0.0.2:7800", "[::1]:1", "bank-2.example:65535"))),
        cluster_id=draw(st.binary(min_size=16, max_size=16)),
        target=draw(IDS),
        instance=draw(st.integers(0, 2**32 - 1)),
        link=draw(st.sampled_from((1, BULK_LINK))),
        serves=draw(STRINGS),
        build=draw(STRINGS),
    )


@pytest.mark.long
@given(hellos(), st.binary(max_size=20))
def test_a_greeting_round_trips_whatever_follows_it(greeting: Hello, trailing: bytes) -> None:
    frame = greeting.encode()

    assert len(frame) % 8 == 0
    assert read_hello(frame + trailing) == (greeting, len(frame))


@pytest.mark.parametrize("greeting", [OTHER, FOUNDER])
def test_an_incomplete_greeting_is_not_decoded_yet(greeting: Hello) -> None:
    frame = greeting.encode()
    for cut in range(len(frame)):
        assert read_hello(frame[:cut]) is None
    assert read_hello(frame + b"trailing") == (greeting, len(frame))


@pytest.mark.parametrize("trailing", [OTHER.encode(), struct.pack("<IHH", 8, slots.PEER, ALIVE)])
def test_a_greeting_without_its_announced_names_is_refused(trailing: bytes) -> None:
    with pytest.raises(NotAPeer, match="malformed handshake"):
        read_hello(first_frames(OTHER, 1) + trailing)


@pytest.mark.parametrize(("rules", "frames_count"), [(0, 2), (6, 2), (8, 3), (OLDEST_LIVE - 1, 4)])
def test_an_older_replica_is_told_how_to_upgrade(rules: int, frames_count: int) -> None:
    older, _ = read_hello(first_frames(attrs.evolve(OTHER, rules=rules), frames_count))

    reason = object_to(OWN, older, None, any_build=True)

    assert "Upgrade every replica to 0.12.0 first" in reason and "stop them all" in reason
    assert objection(rules=OLDEST_LIVE) is None


def test_a_lone_hello_from_another_cluster_learns_the_id_of_this_one() -> None:
    """That is how a restored replica of 0.10.0 finds out that its origin still runs."""
    frame = first_frames(attrs.evolve(OTHER, cluster_id=bytes(16)), 1)
    lone, _ = read_hello(frame[:60] + bytes(4) + frame[64:])

    assert "this one is 00010203" in object_to(OWN, lone, None, any_build=False)


@pytest.mark.long
def test_any_bytes_are_decoded_or_refused() -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    for _ in range(20_000):
        data = bytearray(
            OTHER.encode() if rng.random() < 0.7 else rng.randbytes(rng.randrange(200))
        )
        for _ in range(rng.randrange(4)):
            if data:
                data[rng.randrange(len(data))] = rng.randrange(256)
        try:
            decoded = read_hello(data)
        except NotAPeer as error:
            assert str(error).startswith("it ") and "\n" not in str(error)
            continue
        if decoded is not None:
            assert decoded[1] <= len(data)
            assert decoded[0].address.isprintable()


def changed(at: int, value: bytes) -> bytes:
    frame = bytearray(OTHER.encode())
    frame[at : at + len(value)] = value
    return bytes(frame)


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"\x16\x03\x01\x02\x00\x01", "speaks TLS, and this replica was started without"),
        (b"GET / HTTP/1.1\r\n", "does not speak the replica protocol"),
        (changed(4, b"\x01\0"), "does not speak the replica protocol"),
        (changed(8, b"leftfold"), "does not speak the replica protocol"),
        (
            changed(16, b"\x02\0"),
            "speaks version 2 of the replicas' protocol, and this replica version 1",
        ),
        (changed(0, struct.pack("<I", HELLO_BYTES_MAX + 1)), "it sent a handshake of"),
        (changed(0, struct.pack("<I", 71)), "it sent a handshake of 71 bytes"),
        (changed(18, b"\x07\0"), "malformed handshake"),
        (changed(40, bytes(8)), "malformed handshake"),
        (changed(64, b"\xff\0"), "malformed handshake"),
        (changed(72, b"?"), "as its address, which is not valid"),
        (
            refusal("Two replicas\nhave \x1b[31mthe id 2."),
            r"it refuses this replica: Two replicas\?have \?\[31mthe",
        ),
    ],
)
def test_each_invalid_field_has_its_own_reason(data: bytes, reason: str) -> None:
    with pytest.raises(NotAPeer, match=reason):
        read_hello(data)


def test_the_length_of_a_refusal_is_limited() -> None:
    assert len(refusal("x" * 100_000)) <= REFUSAL_BYTES_MAX


def objection(
    *,
    expected: int | None = None,
    any_build: bool = False,
    **fields: object,
) -> str | None:
    other = attrs.evolve(OTHER, **fields)
    return object_to(OWN, other, expected, any_build=any_build)


def test_a_valid_peer_is_accepted() -> None:
    assert objection() is None
    assert objection(expected=1) is None
    assert objection(build="build 2", any_build=True) is None
    assert objection(source=77) is None
    assert objection(build="a later name\nbuild 1") is None


def test_each_refusal_names_both_replicas_and_what_to_do() -> None:
    peer = "Replica 1 at 127.0.0.2:7800"
    for message, parts in (
        (
            objection(cluster_id=b"\xaa" * 16),
            (peer, "another cluster", "aaaaaaaa", "00010203", "list of members"),
        ),
        (
            objection(source=2),
            ("Two replicas have the id 2", "127.0.0.3:7800", "127.0.0.2:7800", "Stop one"),
        ),
        (objection(expected=3), (peer, "answers where replica 3 is expected", "list of members")),
        (objection(target=5), (peer, "mistakes this replica, 2, for replica 5", "list of members")),
        (
            objection(build="build 2"),
            (peer, "build 2", "build 1", "same code", "--any-build", "--accept-build"),
        ),
    ):
        assert message is not None and message.endswith(".") and "\n" not in message
        for part in parts:
            assert part in message


def test_a_greeting_that_names_only_the_founders_is_refused() -> None:
    names = slots.HEADER.pack(24, slots.PEER, ALIVE) + b"founders 1=a:780"

    read, _ = read_hello(first_frames(OTHER, 1) + names)

    assert object_to(OWN, read, None, any_build=True)
