"""Users of each release in tests/released can upgrade to this leftfold with their code and their
data."""

import json
import re
from itertools import cycle
from pathlib import Path

import pytest
from paths import ROOT
from processes.replica import wait_until
from stored_cases import LATEST, is_long
from stores import ENDS, HERE, RELEASES, STORED, expected_answers, releases_with, serving, unpack
from surface import missing, surface

from leftfold.tools.cli import COMMANDS

QUICK = set(zip(RELEASES, cycle(("piece", "ledger", "exchange", "tickets"))))
"""What `make test` opens: one app of each release, as a kill left it."""
KEPT_WORKING = ("library", "cards", "harbor")
"""The tests in test_released_plain.py and test_released_fix.py compare the same state of these apps
before they use them. That leaves only their backups to this file."""


def marks_of(release: str, app: str, end: str) -> list[pytest.MarkDecorator]:
    if end == "killed" and (release, app) in QUICK:
        return []
    return [pytest.mark.long if is_long(release, end) else pytest.mark.campaign]


STORES = [
    pytest.param(release, app, end, marks=marks_of(release, app, end))
    for app in STORED
    if STORED[app].read
    for release in releases_with(app)
    for end in ENDS
    if app not in KEPT_WORKING or end == "backup"
]


WITHDRAWN: list[str] = []
"""What has changed on purpose since the latest release. The changelog has a step for each."""


def test_whatever_the_latest_release_had_on_its_api_page_is_still_on_it() -> None:
    """A member that drops off the page would become internal, although it still exists."""
    before = json.loads((HERE / LATEST / "surface.json").read_text())

    assert sorted(missing(before, surface())) == sorted(WITHDRAWN)


def test_the_latest_release_is_recorded() -> None:
    table = (ROOT / "docs/reference/compatibility.md").read_text()
    commits = re.findall(r"^\| [\d.]+ \| `(\w{7})` \|", table, re.MULTILINE)

    assert commits[0] == LATEST and LATEST in RELEASES


def test_the_surface_of_a_new_release_has_only_what_is_public() -> None:
    recorded = surface()
    root = recorded["modules"][""]
    assert [*root["App"]["members"]] == ["schema", "schema_json"]
    assert "runtime.client" not in recorded["modules"]

    root["Acount"] = root["App"]["members"]["run"] = None
    assert [*missing(recorded, surface())] == [
        "leftfold.App.run is gone",
        "leftfold.Acount is gone",
    ]


def test_the_surface_has_every_command() -> None:
    """It is read from the help text, where a pattern could miss some."""
    assert {command.split()[0] for command in surface()["commands"]} == dict(COMMANDS).keys()


@pytest.mark.parametrize(("release", "app", "end"), STORES)
def test_data_that_a_release_stored_opens_intact(
    release: str, app: str, end: str, tmp_path: Path
) -> None:
    """The replica starts without any options."""
    expected = expected_answers(release, app, end)
    unpack(HERE / release, app, end, tmp_path / "replica")
    with serving(app, tmp_path / "replica") as (_, client):
        # A timer that became due since then fires just after the start.
        wait_until(lambda: STORED[app].read(client) == expected, f"{app} has its stored state")
