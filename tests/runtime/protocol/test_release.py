"""The release has one number, and replicas can tell each other what they run."""

import json
import platform

import pytest
from paths import ROOT
from setuptools.config.pyprojecttoml import read_configuration

from leftfold.actors.protocol.rules import NEWEST
from leftfold.runtime.protocol.release import VERSION, Release


@pytest.mark.campaign
@pytest.mark.filterwarnings("ignore:.*is still .experimental.")
def test_the_packages_and_the_manual_have_this_number() -> None:
    assert read_configuration(ROOT / "pyproject.toml")["project"]["version"] == VERSION
    assert json.loads((ROOT / "runtime/web/script/package.json").read_text())["version"] == VERSION
    page = (ROOT / "docs/reference/compatibility.md").read_text()
    (row,) = [line for line in page.splitlines() if line.startswith(f"| {VERSION} |")]
    assert row.endswith(f"| {NEWEST} |")


def test_a_release_is_read_from_its_text() -> None:
    running = Release.running()

    assert running.release == VERSION and platform.python_version().startswith(running.python)
    assert Release.read(str(running)) == Release.read(f"{running} and more") == running
    assert Release.read("leftfold") == Release(None, None)
