"""The sentence that says where the time goes, for each planted cause."""

from array import array

import pytest

from leftfold.actors.machine.recording.activities import TimeRow
from leftfold.runtime.metrics.definitions import schema
from leftfold.shm import Counters
from leftfold.tools.metrics.diagnosis import diagnosis
from leftfold.tools.metrics.sample import Reading, Window

MS = 1_000_000
STATUS = {"handlers": {"1": [["Cart.checkout", "Cart", "Cart.checkout", True]]}}
SLOW_CALL = TimeRow(1, 1, 300 * MS)


@pytest.mark.parametrize(
    ("slow", "row", "core_wait_ms", "expected"),
    [
        (["logic apply_service"], SLOW_CALL, 0, "logic was 30 % busy, 30 % in Cart.checkout"),
        (["logic apply_wait"], SLOW_CALL, 900, "logic waited for a core 90 % of the time"),
        (["journal fsync", "journal persist_wait"], SLOW_CALL, 0, "the disk took up to 300 ms"),
        (["consensus ingress_wait"], TimeRow(), 0, "consensus held them for up to 300 ms"),
        ([], TimeRow(), 0, "waiting for admission or for other replicas"),
        ([], TimeRow(1, 1, running_since_ns=100 * MS), 0, "90 % in Cart.checkout"),
    ],
)
def test_it_names_the_cause(tmp_path, slow, row, core_wait_ms, expected):
    path = tmp_path / "counters"
    Counters.create(path, schema())
    before = Reading(tmp_path, 0, STATUS, Counters.read(path), {"logic": 0}, {"logic": 0})
    for process, name in map(str.split, ["gateway latency", *slow]):
        Counters.attach(path, process).histograms[f"{name}_ns"].record(300 * MS)
    Counters.attach(path, "logic").words["times"][: len(row)] = array("Q", row)
    waits = {"logic": core_wait_ms * MS}
    after = Reading(tmp_path, 1000 * MS, STATUS, Counters.read(path), {"logic": 50 * MS}, waits)

    assert expected in diagnosis(Window(before, after))
