"""The journal's index of terms and positions is the same whether C or Python updates it."""

import random

import attrs
import pytest
from attrs import define, field

from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.journal.log_index import Inconsistent, LogIndex
from leftfold.runtime.protocol import slots

ENTRIES, SKIP, CONFIGURATION = 0, 3, 4


@define
class PythonIndex(LogIndex):
    """An index that only Python updates."""

    def fold_common_case(self, run: memoryview, segment: int, offset: int) -> int | None:
        del run, segment, offset
        return None


@define
class NativeIndex(LogIndex):
    """An index that counts the updates that C makes."""

    taken: int = field(default=0, eq=False)

    def fold_common_case(self, run: memoryview, segment: int, offset: int) -> int | None:
        first = super().fold_common_case(run, segment, offset)
        self.taken += first is not None
        return first


def state_of(log_index: LogIndex) -> dict[str, object]:
    return attrs.asdict(log_index, filter=lambda field, value: field.eq)


def entry(index: int, term: int, kind: int, body: bytes) -> bytes:
    head = slots.pack_entry_header(index, term, 1000 * index + term, kind, len(body))
    return head + body + bytes(-len(body) % 8)


def random_run(rng: random.Random, log_index: LogIndex) -> bytes:
    """Mostly entries that continue the log; sometimes a run that C leaves to Python, or an invalid
    one."""
    run, index, term = b"", log_index.last + 1, max(1, log_index.last_term)
    for _ in range(rng.choice((1, 1, 2, 5))):
        match rng.randrange(40):
            case 0:
                term += 1
            case 1:
                run += entry(index, term, SKIP, slots.pack_skip_body(7, 1))
                index += 1
            case 2:
                run += entry(index, term, CONFIGURATION, rng.randbytes(rng.randrange(40)))
                index += 1
            case 3:
                index = max(1, index - rng.randrange(4))
            case 4:
                run += slots.pack_truncate(max(1, index - 1)) + bytes(0)
                index = max(1, index - 1)
            case 5:
                index += rng.randrange(2)
            case 6:
                run += slots.HEADER.pack(rng.choice((0, 7, 4096)), rng.choice((32, 33)), 0)
            case 7 | 8 | 9 | 10 | 11:
                commit = rng.randrange(max(1, log_index.last + 1))
                run += slots.pack_hard_state(term, rng.randrange(3), max(commit, log_index.commit))
            case _:
                run += entry(index, term, ENTRIES, rng.randbytes(rng.randrange(60)))
                index += 1
    return run


@pytest.mark.campaign
def test_c_and_python_build_the_same_index() -> None:
    seed = random.randrange(1 << 32)
    print("seed", seed)
    rng = random.Random(seed)
    native, python = NativeIndex(), PythonIndex()
    taken = 0
    for _ in range(3000):
        run = random_run(rng, native)
        if not run:
            continue
        segment, offset = rng.choice((1, 1, 1, 1, 2)), rng.randrange(0, 400_000, 8)
        results: list[object] = []
        for log_index in (native, python):
            try:
                first = log_index.fold(memoryview(run), segment, offset)
                log_index.check()
                results.append(first)
            except Inconsistent as error:
                results.append(str(error))
        assert results[0] == results[1]
        assert state_of(native) == state_of(python)
        if isinstance(results[0], str):  # A real journal would stop here. Start over instead.
            taken += native.taken
            native, python = NativeIndex(), PythonIndex()
    assert taken + native.taken > 100


def test_an_unusual_run_is_left_to_python_unchanged() -> None:
    log_index = LogIndex()
    assert log_index.fold(memoryview(entry(1, 1, ENTRIES, b"a")), 1, 4096) == 1
    before = state_of(log_index)
    for run in (
        entry(2, 1, ENTRIES, b"b") + entry(4, 1, ENTRIES, b"c"),
        entry(2, 1, ENTRIES, b"b") + entry(3, 2, ENTRIES, b"c"),
        slots.pack_hard_state(9, 9, 1) + slots.pack_truncate(1),
        entry(2, 1, SKIP, slots.pack_skip_body(1, 0)),
    ):
        assert log_index.fold_common_case(memoryview(run), 1, 8192) is None
        assert state_of(log_index) == before
    assert log_index.fold_common_case(memoryview(slots.pack_hard_state(9, 2, 1)), 1, 8192) == 0
    assert (log_index.term, log_index.voted_for, log_index.commit) == (9, 2, 1)


@pytest.mark.parametrize(
    "slot",
    [
        slots.HEADER.pack(8, slots.ENTRY, 0),
        slots.HEADER.pack(8, slots.HARD_STATE, 0),
        slots.HEADER.pack(8, slots.TRUNCATE, 0),
        slots.pack_entry_header(1, 1, 0, EntryKind.SKIP, 0),
    ],
)
def test_a_slot_that_is_too_short_for_its_type_is_inconsistent(slot: bytes) -> None:
    with pytest.raises(Inconsistent, match=f"{len(slot)} bytes"):
        LogIndex().fold(memoryview(slot), 1, 4096)
