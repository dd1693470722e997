"""An order source is repeatable, is validated before anything is sent, and does not cache large
flows.
"""

import tracemalloc
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest

from leftfold.runtime.errors import OperatorError
from leftfold.tools.demo_traffic import order_source
from leftfold.tools.demo_traffic.order_flow import generate, to_command, write_csv
from leftfold.tools.demo_traffic.order_source import generated_orders, orders_of_file
from leftfold.tools.demo_traffic.pitch import parse_pitch


@pytest.mark.parametrize("kept_max", [10, 1000], ids=["read again", "kept"])
def test_a_file_gives_the_same_orders_each_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kept_max: int
) -> None:
    monkeypatch.setattr(order_source, "CACHED_MAX", kept_max)
    path = tmp_path / "flow.csv"
    path.write_text("".join(write_csv(generate(3, 300))))
    orders = [to_command(action) for action in generate(3, 300)]

    every, first = orders_of_file(path), orders_of_file(path, 20)

    assert list(every) == list(every) == orders
    assert list(first) == list(first) == orders[:20]
    assert (len(every), len(first)) == (300, 20)
    assert (every.notes, len(first.notes)) == ([], 1)
    assert every.symbols.total() == 300
    # Appending to the file does not change what is sent.
    with path.open("a") as file:
        file.writelines(islice(write_csv(generate(3, 5)), 1, None))
    assert len(list(every)) == 300


def test_generated_orders_are_the_same_each_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(order_source, "CACHED_MAX", 10)
    orders = generated_orders(5, 50)

    assert list(orders) == list(orders) == [to_command(action) for action in generate(5, 50)]


def test_a_bad_line_is_reported_before_anything_is_sent(tmp_path: Path) -> None:
    path = tmp_path / "flow.csv"
    path.write_text("".join(write_csv(generate(3, 3))) + "x\n")

    with pytest.raises(OperatorError, match=r"flow.csv, line 5, column time_ns: .*\.$"):
        orders_of_file(path)
    with pytest.raises(OperatorError, match=r"Cannot read .*: No such file or directory"):
        orders_of_file(tmp_path / "none.csv")


@pytest.mark.long
def test_parsing_keeps_only_open_orders_in_memory() -> None:
    """Each order is cancelled by the next line, and nothing is left of it."""

    def day() -> Iterator[str]:
        for number in range(15_000):
            yield f"S28800000A{number:012}B000100SH    0000619200Y\n"
            yield f"S28800000X{number:012}000100\n"

    tracemalloc.start()
    try:
        actions = parse_pitch(day())  # It stays suspended at its last action, with all it holds.
        assert sum(1 for _ in islice(actions, 30_000)) == 30_000
        snapshot = tracemalloc.take_snapshot()
    finally:
        tracemalloc.stop()

    # The process's other threads allocate too.
    own = snapshot.filter_traces([tracemalloc.Filter(True, "*/tools/demo_traffic/*")])
    assert 0 < sum(trace.size for trace in own.traces) < 100_000
