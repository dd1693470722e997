"""Only growth that lasts is reported."""

import pytest

from leftfold.runtime.consensus.admission.memory_growth import MemoryGrowth


@pytest.mark.parametrize(
    ("sizes", "expected"),
    [(range(50, 130, 10), 10), ([50] * 3 + [900] * 5, 0), ([50, 900, 900] * 4, 0)],
)
def test_a_jump_is_no_growth(sizes, expected):
    growth = MemoryGrowth()

    assert max(growth.measure(at * 10**9, size) for at, size in enumerate(sizes)) == expected
