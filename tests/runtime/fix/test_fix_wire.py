"""The parser, and what follows it, under arbitrary input."""

import random

import pytest
from campaign_length import rounds
from fix_desk import Member, app
from fix_engines.cases import CASES, DICTIONARY
from fix_engines.peers import FoldedPeer, completed
from hypothesis import given, settings
from hypothesis import strategies as st

from leftfold import Folded
from leftfold.actors.fix.records import BODY_BYTES_MAX
from leftfold.runtime.fix.dictionary import Dictionary
from leftfold.runtime.fix.requests import Translator
from leftfold.runtime.fix.wire import Parser, frame

HEARTBEAT = completed("8=FIX.4.4|35=0|34=2|")
PIECES = [
    *(b"8=FIX.4.4\x01", b"8=FIX", b"9=", b"9=5\x01", b"9=99999\x01", b"35=D\x01", b"10=", b"\x01"),
    *(b"10=000\x01", b"=", b"95=3\x01", b"96=", b"0", b"7", b"\xff", b"x" * 300, HEARTBEAT),
]
TAGS = [0, -1, 7, 11, 16, 34, 35, 36, 38, 43, 44, 49, 52, 54, 55, 60, 95, 96, 98, 108, 112, 115]
TAGS += [122, 123, 141, 448, 452, 453, 554, 10**17]
VALUES = ["", "0", "1", "2", "3", "-1", "Y", "N", "D", "1.5", "1e9", "9" * 18, "9" * 5_000, "²"]
VALUES += ["ÿ" * 14_000, "=", "20231114-22:13:20", "99991231-23:59:60", "00000101-00:00:00"]


def parse(*parts: bytes) -> list:
    parser = Parser()
    return [frame for part in parts for frame in parser.feed(part)]


@pytest.mark.long
@settings(max_examples=150, deadline=None)
@given(st.lists(st.sampled_from(PIECES) | st.binary(max_size=4), max_size=30), st.integers(1, 40))
def test_the_result_does_not_depend_on_the_reads(pieces, size):
    data = b"".join(pieces)

    assert parse(*(data[at : at + size] for at in range(0, len(data), size))) == parse(data)


@settings(max_examples=50, deadline=None)
@given(st.binary(min_size=1) | st.just(HEARTBEAT))
def test_a_data_field_may_hold_anything(data):
    text = data.decode("latin-1")

    (received,) = parse(frame("B", 1, "A", "B", 0, f"95={len(text)}\x0196={text}\x0158=x\x01"))

    assert received.fields[-2:] == [(96, text), (58, "x")]


def test_no_message_with_one_wrong_byte_is_accepted():
    for at in range(len(HEARTBEAT)):
        for byte in {*b"\x00\x01019=x\xff"} - {HEARTBEAT[at]}:
            assert not any(parse(HEARTBEAT[:at] + bytes([byte]) + HEARTBEAT[at + 1 :]))


@pytest.mark.parametrize("start", [b"", b"8=FIX.4.4\x019=20\x01", b"8=FIX.4.4\x019=999999999\x01"])
def test_endless_garbage_is_not_kept_and_the_next_message_is_read(start):
    parser = Parser()
    for data in (start, *[b"x" * 10_000] * 20):
        assert not any(parser.feed(data))
        assert len(parser._unread) < BODY_BYTES_MAX + 100

    assert [frame.fields for frame in parser.feed(HEARTBEAT)] == [[(35, "0"), (34, "2")]]


def fuzz(seed: int, translator: Translator) -> None:
    """Whatever one member sends, nothing raises, the session never fails, and others trade on."""
    rng, fold = random.Random(seed), Folded(app)
    other, peer = FoldedPeer(fold, translator, name="OTHER"), FoldedPeer(fold, translator)
    assert other.log_on() and peer.log_on()
    for _ in range(60):
        if peer.conversation.is_over:
            peer = FoldedPeer(fold, translator)
            assert peer.log_on("141=Y|")[35] == "A"
        fields = [f"{rng.choice(TAGS)}={rng.choice(VALUES)}|" for _ in range(rng.randrange(4))]
        type = rng.choice([*"DDDD012345Aj8*", "", "ÿ" * 5_000])
        valid = {"D": "11=a|", "2": "7=1|16=0|", "4": f"36={peer.number + 1}|123=Y|"}.get(type, "")
        number = rng.choice([None] * 8 + [0, -1, peer.number + 2, 10**17])
        data = bytearray(peer.message(type, valid * rng.randrange(2) + "".join(fields), number))
        if rng.random() < 0.1:
            at = rng.randrange(len(data))
            data[at : at + rng.randrange(3)] = rng.choice(PIECES)
        peer.write(bytes(data))
        while not peer.is_quiet():
            peer.receive()
    other.send("D", "11=a|40=1|54=1|60=20231114-22:13:20|")
    assert other.next(35, 34) == ("8", "2")
    assert set(fold.machine.failures.counts) <= {"Member.order"}, seed


@pytest.mark.long
@pytest.mark.parametrize("count", [5, pytest.param(rounds(400), marks=pytest.mark.campaign)])
def test_bad_input_costs_only_its_sender(count):
    dictionaries = [None, Dictionary.read(DICTIONARY) if CASES else None]
    for seed in range(count):
        fuzz(seed, Translator(Member, "VENUE", dictionaries[seed % 2]))
