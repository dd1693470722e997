"""Durations as text."""

from leftfold.tools.metrics.durations import format_ns


def test_no_duration_has_an_exponent():
    texts = map(format_ns, [411, 1_234, 99_990, 999_600, 4e12])

    assert [*texts] == ["411 ns", "1.23 µs", "100 µs", "1000 µs", "4000 s"]
