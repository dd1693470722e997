"""A value of another type than its field's leaves an index in agreement with the state."""

import operator
from contextlib import suppress
from decimal import Decimal
from itertools import product
from math import inf
from typing import Annotated

import pytest
from msgspec import Meta, Raw

from leftfold import Actor, ActorFailed, App, Folded, Index, Rejected, command, index, query

VIEWS = {"bytearray": lambda buffer: buffer, "memoryview": memoryview}


class File(Actor[int], indexes=[Index("folder", "digest")]):
    folder: int = 0
    digest: Annotated[bytes, Meta(max_length=3)] = index(b"", ordered=True)

    @command
    def put(self, view: str, steps: list[str]) -> None:
        buffer = bytearray(b"old")
        self.digest = VIEWS[view](buffer)
        for step in steps:
            match step:
                case "find":
                    assert File.count(digest=bytearray(self.digest)) == 1
                case "find and roll back":
                    with suppress(Rejected):
                        self.context.ask(2, File.find_and_reject())
                case "query":
                    assert self.context.query(1, File.indexed()) == [buffer]
                case "change":
                    buffer[:] = b"new"
                case "assign":
                    self.digest = VIEWS[view](buffer)
                case "assign too much":
                    self.digest = VIEWS[view](buffer * 2)
                    File.count(folder=0)
                case "reject":
                    raise Rejected("no")

    @command
    def find_and_reject(self) -> None:
        raise Rejected(str(File.count(digest=b"old")))

    @command
    def put_raw(self) -> None:
        self.digest = Raw(bytearray(b"\xc4\x03old"))

    @query
    def stored(self) -> bytes:
        return self.digest

    @query
    def indexed(self) -> list[bytes]:
        values = b"", b"old", b"new"
        found = [value for value in values if File.count(digest=value)]
        assert found == [value for value in values if File.count(folder=0, digest=value)]
        return found


def new_file(**options):
    file = Folded(App(actors=[File]), strict=False, **options).at(File, 1)
    file.put("bytearray", [])
    return file


@pytest.mark.later_cases_long
@pytest.mark.parametrize("view", VIEWS)
def test_no_use_of_a_buffer_leaves_a_wrong_entry_or_loses_a_write(view):
    file = new_file()
    for steps in product(["find", "find and roll back", "change", "assign", "reject"], repeat=4):
        expected = file.stored()
        try:
            file.put(view, [*steps])
            expected = b"new" if "change" in steps else b"old"
        except Rejected:
            assert "reject" in steps
        except ActorFailed as error:
            assert "assign it when it is complete" in str(error)
            assert "find" in steps and "change" in steps and steps[-1] != "assign"
        assert file.indexed() == [file.stored()] == [expected], steps


def test_a_buffer_that_an_index_has_read_must_still_fit_its_field():
    with pytest.raises(ActorFailed, match="length"):
        new_file().put("bytearray", ["assign too much"])


def test_a_query_whose_lookup_reads_a_buffer_has_written_nothing():
    file = new_file()
    file.put("bytearray", ["query", "change"])

    assert file.indexed() == [b"new"]


def test_a_mutable_item_is_refused_before_the_cluster_version_rises():
    class Folder(Actor[int]):
        digests: tuple[bytes, ...] = index(())

        @command
        def put(self) -> None:
            self.digests = (bytearray(b"old"),)

    with pytest.raises(ActorFailed, match="does not convert a value of type bytearray"):
        Folded(App(actors=[Folder]), strict=False, rules=11).at(Folder, 1).put()


def test_any_other_mutable_value_is_refused():
    with pytest.raises(ActorFailed, match="of type Raw"):
        new_file().put_raw()


def test_an_older_log_keeps_its_result():
    file = new_file(rules=11)
    file.put("bytearray", ["find", "change"])

    assert (file.stored(), file.indexed()) == (b"new", [b"old"])


def test_a_number_in_a_tuple_compares_as_in_a_scan():
    places = [*product("ab", range(3), "xy")]
    tests = {"": operator.eq, "__gt": operator.gt, "__gte": operator.ge, "__lt": operator.lt}
    tests |= {"__lte": operator.le, "__startswith": lambda all, some: all[: len(some)] == some}

    class Seat(Actor[int]):
        place: tuple[str, int, str] = index(("", 0, ""), ordered=True)

        @command
        def compare(self) -> None:
            for key, place in enumerate(places):
                Seat.at(key).place = place
            numbers = 1.0, 1.5, Decimal(2), True, inf, -inf
            for number, rest, name in product(numbers, [(), ("x",), ("y",)], tests):
                if not name and not rest:
                    continue  # No place equals a shorter tuple.
                value = "a", number, *rest
                expected = [place for place in places if tests[name](place, value)]
                assert [seat.place for seat in Seat.find(**{f"place{name}": value})] == expected
                assert Seat.count(**{f"place{name}": value}) == len(expected)

    Folded(App(actors=[Seat]), strict=False).at(Seat, 0).compare()
