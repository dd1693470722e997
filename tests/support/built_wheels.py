"""What `make wheel` makes of the last commit. That takes minutes, so the tests share one folder."""

import functools
import os
import subprocess
from pathlib import Path

import pytest
from paths import ROOT

shares_wheels = pytest.mark.xdist_group("wheels")
"""Has one worker of `make long` run all the tests that need them."""


@functools.cache
def built_wheels(folders: pytest.TempPathFactory) -> Path:
    """The folder that LEFTFOLD_WHEELS names, or a new one. It is filled unless it exists."""
    clone = folders.mktemp("wheels") / "clone"
    folder = Path(os.environ.get("LEFTFOLD_WHEELS", clone.with_name("dist"))).absolute()
    if not folder.exists():
        subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True)
        subprocess.run(["make", "-C", clone, "wheel", f"DIST={folder}"], check=True)
    return folder
