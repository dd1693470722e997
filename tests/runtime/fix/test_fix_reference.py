"""FIX's C agrees with its Python, and leaks nothing."""

import gc
import random
import sys
from contextlib import suppress
from datetime import UTC, date, datetime
from decimal import Decimal, localcontext

import pytest
from fix_engines import comparison
from fix_engines.comparison import Blob, Everything, Party, Role, Strict, compare_call
from fuzzers import fix_fields

from leftfold.actors import _native
from leftfold.actors.fix.messages import layout_of
from leftfold.actors.fix.records import BODY_BYTES_MAX
from leftfold.actors.fix.values import Invalid
from leftfold.runtime.fix import wire

NS_PER_DAY = 86_400 * 10**9
PIECES = [b"\x01", b"=", b"-", b".", b"0", b"9", b"60", b"\xfe", b"\x0110=", b"8=FIX", b"448=", b""]
VALUES = [
    *(None, "", "a", "a\x01", "ÿ", "€", "\ud800", "x" * 40_000, b"", b"\x01\xff", True, 1.5),
    *(0, -1, 2**63, 10**5_000, Role.FIRM, "1", date(1, 1, 1), datetime(2026, 1, 1)),
    datetime(2026, 1, 1, 1, 1, 1, 999_999, UTC),
    *map(Decimal, ("0", "-0.00", "1E+6", "1E-7", "0E-9", "NaN", "-Inf", "9" * 41, "9" * 42)),
    *([], (), [None], [Blob(data=b"a")], [Party(id="")]),
    [Party(id="a", blobs=[Blob(data=b"\x01", note="b")] * 2, role=Role.TRADER)] * 2,
]


def mutated(seed: bytes, rng: random.Random) -> bytes:
    data = bytearray(seed)
    for _ in range(rng.randrange(3)):
        at = rng.randrange(len(data) + 1)
        data[at : at + rng.randrange(4)] = rng.choice(PIECES)
    return bytes(data)


@pytest.mark.long
def test_damaged_messages_are_read_as_the_reference_reads_them():
    rng = random.Random(0)
    for seed in fix_fields.seeds():
        for _ in range(60):
            fix_fields.check(mutated(seed, rng))


@pytest.mark.parametrize("length", range(BODY_BYTES_MAX - 1, BODY_BYTES_MAX + 2))
def test_a_message_at_the_size_limit_is_read_as_the_reference_reads_it(length):
    data = fix_fields.framed(b"35=B\x0158=".ljust(length - 1, b"x") + b"\x01")

    (received,) = comparison.compare_stream([data[:-9], *(bytes([byte]) for byte in data[-9:])])

    assert (received.fault is None) == (length <= BODY_BYTES_MAX)


def test_each_day_that_log_time_can_name_is_framed_with_its_date():
    days = [*range(-800, 800), *range(-106_751, 106_751, 97), 11_016, 11_017, 47_540, 47_541]
    for day in days:
        compare_call("frame", "0", 1, "A", "B", day * NS_PER_DAY, "", day * NS_PER_DAY - 1, day % 2)
    compare_call("frame", "0", 2**63 - 1, "", "", 2**63 - 1, "", -(2**63), True)


@pytest.mark.parametrize("name", [each.name for each in layout_of(Everything).written])
@pytest.mark.parametrize("capitals", [0, 1])
def test_any_value_in_any_field_is_written_as_python_writes_it(name, capitals):
    with localcontext(capitals=capitals):
        for value in VALUES:
            message = Everything(**{"text": "a", name: value})
            if name == "parties" and not isinstance(value, list | None):
                assert _native.write_fix_body(layout_of(Everything), message) is None
            else:
                comparison.compare_writing(message)


def test_a_required_group_is_written_without_entries():
    assert _native.write_fix_body(layout_of(Strict), Strict(parties=[])) == "453=0\x01"


def use_all_of_the_c(data: bytes) -> None:
    wire.frame("B", 1, "A", "B", 0, data.decode("latin-1"), 0)
    for received in filter(None, wire.Parser(comparison.DATA_TAGS).feed(data)):
        with suppress(Invalid):
            wire.check_order(received.fields)
        for layout in comparison.LAYOUTS:
            with suppress(Invalid, ValueError):
                layout.write(wire.read_message(layout, received.fields))


def test_the_c_keeps_no_objects():
    def allocated_after(rounds: int) -> int:
        for data in inputs * rounds:
            use_all_of_the_c(data)
        gc.collect()
        return sys.getallocatedblocks()

    rng, rounds = random.Random(1), 200
    inputs = [fix_fields.framed(mutated(seed, rng)) for seed in [*fix_fields.seeds()] * 8]
    before = allocated_after(rounds)

    # Python's caches move the count a little. A leak on any path would add one in each round.
    assert allocated_after(rounds) - before < rounds / 2
