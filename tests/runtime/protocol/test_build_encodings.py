"""The encodings of builds for the log, for peers and between processes: every value round-trips,
and any bytes can be read."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from leftfold.actors.protocol.build_record import BuildRecord, dropping_values, entropy_bytes_under
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.build_names import Build
from leftfold.runtime.protocol.build_offer import BuildOffer
from leftfold.runtime.protocol.build_slots import (
    BUILD_ACTIVE,
    BUILD_OFFERED,
    BUILD_PART,
    ActiveBuild,
    pack_active_build,
    pack_record,
    unpack_active_build,
)

NAMES = st.lists(
    st.text(st.characters(exclude_categories=["C", "Z"]), min_size=1, max_size=60), max_size=3
)


@pytest.mark.long
@given(NAMES, st.integers(0, 16_383), st.binary(max_size=300), st.sampled_from([b"", b"12345678"]))
def test_a_record_round_trips(names: list[str], rules: int, sources: bytes, id: bytes) -> None:
    entropy = b"e" * entropy_bytes_under(rules) if id else b""
    record = BuildRecord("\n".join(names), rules, sources, history_id=id, entropy=entropy)
    encoded = record.encode()

    assert BuildRecord.read(encoded) == BuildRecord.read(dropping_values(encoded)) == record
    assert BuildRecord.read(dropping_values(encoded)).entropy == entropy
    assert Build.read(encoded).names == tuple(names), "the names can be read on their own"
    assert record.name == (names[0] if names else "")


@given(st.binary())
@example(b"\0")
@example(b"a name\0\1")
@example(b"\xff\0\1\0")
def test_any_entry_body_reads_as_a_record_or_as_none(body: bytes) -> None:
    record = BuildRecord.read(body)

    assert (record is None) == (b"\0" not in body or len(body.partition(b"\0")[2]) < 2)
    Build.read(body)


def test_bodies_from_earlier_releases_are_not_records() -> None:
    for body in (b"", b"0123456789abcdef leftfold-0.1.0 python-3.11", b"new\nold"):
        assert BuildRecord.read(body) is None


@pytest.mark.campaign
@given(NAMES, st.integers(0, 99_999), st.booleans())
def test_an_offer_round_trips(names: list[str], rules: int, has_sources: bool) -> None:
    offer = BuildOffer(Build(tuple(names)), rules, has_sources and rules > 0)

    assert BuildOffer.read(offer.text) == offer


@pytest.mark.campaign
@given(st.text())
@example("rules 2")
@example("rules 2, sources\n")
@example("rules ٣\nname")
@example("rules 123456\nname")
def test_any_string_reads_as_an_offer(text: str) -> None:
    offer = BuildOffer.read(text)

    assert BuildOffer.read(offer.text) == offer


def test_an_old_replica_offers_only_its_names() -> None:
    assert BuildOffer.read("new\nold") == BuildOffer(Build(("new", "old")))
    assert BuildOffer.read("") == BuildOffer()
    assert BuildOffer.read("rules of my app") == BuildOffer(Build(("rules of my app",)))


def test_a_long_record_goes_to_consensus_in_parts() -> None:
    for size in (0, 91, 92, 93, 1_000):
        record = BuildRecord("one", 2, bytes(size)).encode()
        parts = pack_record(record, 104)
        decoded = [next(slots.slots_of(memoryview(part))) for part in parts]

        assert b"".join(bytes(slot[slots.HEADER_BYTES :]) for _, _, slot in decoded) == record
        assert [tag for _, tag, _ in decoded] == [BUILD_PART] * (len(parts) - 1) + [BUILD_OFFERED]
        assert all(len(slot) <= 104 and kind == slots.BUILD for kind, _, slot in decoded)


def test_the_active_build_round_trips() -> None:
    for build in (ActiveBuild(), ActiveBuild("ä\nb", 2, True, "c", "d", "It lacks an actor.")):
        ((kind, tag, slot),) = slots.slots_of(memoryview(pack_active_build(build)))
        assert (kind, tag) == (slots.BUILD, BUILD_ACTIVE)
        assert unpack_active_build(slot) == build


def test_the_first_releases_name_does_not_make_two_builds_the_same() -> None:
    """That name is the same for apps that differ only in a Django settings module."""
    first = "0123456789abcdef leftfold-0.1.0 python-3.11"
    build, other = Build(("one", first)), Build(("other", first))

    assert not build.strictly_matches(other)
    assert build.strictly_matches(Build((first,))) and Build((first,)).strictly_matches(other)
    assert build.with_data("a").is_same_as(build.with_data("b"))
    assert not build.with_data("a").can_run(build.with_data("b"))
