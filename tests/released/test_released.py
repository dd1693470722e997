"""Users of each release in tests/released can upgrade to this leftfold with their code and their
data."""

import json
from pathlib import Path

import pytest
from processes.replica import wait_until
from stores import ENDS, HERE, RELEASES, STORED, serving, unpack
from surface import missing, surface

QUICK = {"piece-killed", "ledger-stopped", "exchange-killed", "tickets-backup"}
"""A sample that covers each app and each way of ending. `make campaign` opens every combination."""
STORES = [
    pytest.param(release, app, end, marks=[] if f"{app}-{end}" in QUICK else pytest.mark.campaign)
    for release in RELEASES
    for app in STORED
    for end in ENDS
]


@pytest.mark.parametrize("release", RELEASES)
def test_everything_that_a_release_offered_is_still_there(release: str) -> None:
    before = json.loads((HERE / release / "surface.json").read_text())

    assert [*missing(before, surface())] == []


@pytest.mark.parametrize(("release", "app", "end"), STORES)
def test_data_that_a_release_stored_opens_intact(
    release: str, app: str, end: str, tmp_path: Path
) -> None:
    """The replica starts without any options."""
    expected = json.loads((HERE / release / "expected.json").read_text())[f"{app}-{end}"]
    unpack(HERE / release, app, end, tmp_path / "replica")
    with serving(app, tmp_path / "replica") as (_, client):
        # A timer that became due since then fires just after the start.
        wait_until(lambda: STORED[app].read(client) == expected, f"{app} has its stored state")
