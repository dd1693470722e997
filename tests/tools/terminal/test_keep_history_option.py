"""--keep-history takes an age, a size or `never`."""

import pytest

from leftfold.runtime.errors import OperatorError
from leftfold.tools.terminal.periods import HistoryOption, parse_keep_history


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (None, HistoryOption()),
        ("never", HistoryOption(size_bytes=0)),
        ("90d", HistoryOption(age_s=90 * 86_400)),
        ("5m", HistoryOption(age_s=300)),
        ("1.5GiB", HistoryOption(size_bytes=3 << 29)),
        ("500 MB", HistoryOption(size_bytes=500_000_000)),
    ],
)
def test_each_form(text, expected):
    assert parse_keep_history(text) == expected


@pytest.mark.parametrize("text", ["", "20", "20G", "-1GiB", "always"])
def test_a_mistake_names_the_forms(text):
    with pytest.raises(OperatorError, match="an age such as 90d, a size such as 20GiB, or never"):
        parse_keep_history(text)
