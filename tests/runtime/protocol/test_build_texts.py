"""How builds are written for the log, for other replicas and between processes: any bytes are read,
and what was written is read back."""

from hypothesis import example, given
from hypothesis import strategies as st

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.build_names import Build
from leftfold.runtime.protocol.build_offer import BuildOffer
from leftfold.runtime.protocol.build_slots import (
    BUILD_ACTIVE,
    BUILD_OFFERED,
    BUILD_PART,
    ActiveBuild,
    pack_active_build,
    pack_offered_build,
    unpack_active_build,
)

NAMES = st.lists(
    st.text(st.characters(exclude_categories=["C", "Z"]), min_size=1, max_size=60), max_size=3
)


@given(NAMES, st.integers(0, 65_535), st.binary(max_size=300))
def test_a_record_is_read_as_it_was_written(names: list[str], rules: int, sources: bytes) -> None:
    record = BuildRecord("\n".join(names), rules, sources)
    encoded = record.encode()

    assert BuildRecord.read(encoded) == record
    assert Build.read(encoded).names == tuple(names), "who wants the names alone finds them"
    assert record.name == (names[0] if names else "")


@given(st.binary())
@example(b"\0")
@example(b"a name\0\1")
@example(b"\xff\0\1\0")
def test_any_body_of_an_entry_is_a_record_or_none(body: bytes) -> None:
    found = BuildRecord.read(body)

    assert (found is None) == (b"\0" not in body or len(body.partition(b"\0")[2]) < 2)
    Build.read(body)


def test_the_bodies_of_earlier_releases_are_no_records() -> None:
    for body in (b"", b"0123456789abcdef leftfold-0.1.0 python-3.11", b"new\nold"):
        assert BuildRecord.read(body) is None


@given(NAMES, st.integers(0, 99_999), st.booleans())
def test_an_offer_is_read_as_it_was_written(names: list[str], rules: int, has: bool) -> None:
    offer = BuildOffer(Build(tuple(names)), rules, has and rules > 0)

    assert BuildOffer.read(offer.text) == offer


@given(st.text())
@example("rules 2")
@example("rules 2, sources\n")
@example("rules ٣\nname")
@example("rules 123456\nname")
def test_any_text_is_an_offer(text: str) -> None:
    found = BuildOffer.read(text)

    assert BuildOffer.read(found.text) == found


def test_a_replica_that_is_too_old_to_say_offers_its_names_alone() -> None:
    assert BuildOffer.read("new\nold") == BuildOffer(Build(("new", "old")))
    assert BuildOffer.read("") == BuildOffer()
    assert BuildOffer.read("rules of my app") == BuildOffer(Build(("rules of my app",)))


def test_a_long_record_goes_to_consensus_in_parts() -> None:
    for size in (0, 91, 92, 93, 1_000):
        record = BuildRecord("one", 2, bytes(size)).encode()
        parts = pack_offered_build(record, 104)
        found = [next(slots.slots_of(memoryview(part))) for part in parts]

        assert b"".join(bytes(slot[slots.HEADER_BYTES :]) for _, _, slot in found) == record
        assert [tag for _, tag, _ in found] == [BUILD_PART] * (len(parts) - 1) + [BUILD_OFFERED]
        assert all(len(slot) <= 104 and kind == slots.BUILD for kind, _, slot in found)


def test_which_build_is_in_force_reads_back_as_written() -> None:
    for build in (ActiveBuild(), ActiveBuild("ä\nb", 2, True, "c", "d", "It lacks an actor.")):
        ((kind, tag, slot),) = slots.slots_of(memoryview(pack_active_build(build)))
        assert (kind, tag) == (slots.BUILD, BUILD_ACTIVE)
        assert unpack_active_build(slot) == build


def test_the_first_releases_name_does_not_make_two_builds_the_same() -> None:
    """It is the same for apps that differ only in a module of Django settings."""
    first = "0123456789abcdef leftfold-0.1.0 python-3.11"
    one, other = Build(("one", first)), Build(("other", first))

    assert not one.strictly_matches(other)
    assert one.strictly_matches(Build((first,))) and Build((first,)).strictly_matches(other)
    assert one.with_data("a").is_same_as(one.with_data("b"))
    assert not one.with_data("a").can_run(one.with_data("b"))
