"""Batch boundaries depend only on the items, and every batch has a size limit."""

import msgspec
import pytest
from attrs import define
from hypothesis import given, settings
from hypothesis import strategies as st

from leftfold.actors.snapshot import batching as batch
from leftfold.actors.snapshot.batching import BYTES_MAX, COUNT_FIRST, COUNT_MAX, cut


@define
class Run:
    items: list[bytes]
    numbers: list[int]
    payload: bytes


def encode(items: list[bytes], numbers: list[int]) -> Run:
    assert len(items) == len(numbers)
    return Run(items, numbers, msgspec.msgpack.encode(items))


def cut_items(sizes: list[int]) -> list[Run]:
    items = [bytes([number % 251]) * size for number, size in enumerate(sizes)]
    runs = list(cut((items, range(len(items))), encode))
    assert [item for run in runs for item in run.items] == items
    assert [number for run in runs for number in run.numbers] == list(range(len(items)))
    return runs


@settings(deadline=None)
@given(st.lists(st.sampled_from([0, 10, 100, 700, 3_000]), max_size=200))
def test_every_item_appears_once_and_only_a_single_item_batch_may_be_oversized(
    sizes: list[int],
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(batch, "BYTES_TARGET", 250)
        patch.setattr(batch, "BYTES_MAX", 1_000)
        runs = cut_items(sizes)

    for run in runs:
        assert len(run.payload) <= 1_000 or len(run.items) == 1


def test_batches_hold_many_small_items_or_few_large_ones() -> None:
    assert [len(run.items) for run in cut_items([10] * 20_000)][:3] == [
        COUNT_FIRST,
        4 * COUNT_FIRST,
        COUNT_MAX,
    ]
    large = [len(run.items) for run in cut_items([50_000] * 600)]
    assert max(large[16:]) <= 6


def test_many_large_items_after_many_small_ones_are_halved() -> None:
    runs = cut_items([10] * 20_000 + [20_000] * 5_000)

    assert max(len(run.payload) for run in runs) <= BYTES_MAX


@settings(deadline=None)
@given(st.lists(st.sampled_from([0, 10, 100, 700, 3_000]), min_size=1, max_size=COUNT_FIRST))
def test_probing_the_first_batch_moves_no_boundary(sizes: list[int]) -> None:
    columns = [[bytes(size) for size in sizes], list(range(len(sizes)))]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(batch, "BYTES_MAX", 1_000)
        assert list(batch.doubled(columns, encode)) == list(batch.halved(columns, encode))


def test_large_items_are_never_encoded_many_at_once() -> None:
    counts = []
    list(
        cut(
            ([bytes(100_000)] * 600, range(600)),
            lambda *run: counts.append(len(run[0])) or encode(*run),
        )
    )
    assert max(counts) <= 16


def test_no_items_give_no_batches() -> None:
    assert cut_items([]) == []
    assert batch.BYTES_TARGET < BYTES_MAX
