"""What `make wheel` makes of the last commit. That takes minutes, so the tests share one folder."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from paths import ROOT

shares_wheels = pytest.mark.xdist_group("wheels")
"""Has one worker of `make long` run all the tests that need them."""


def built_wheels(folders: pytest.TempPathFactory) -> Path:
    """The folder that LEFTFOLD_WHEELS names, or this worker's own. It is filled unless it exists."""
    folder = Path(os.environ.get("LEFTFOLD_WHEELS", folders.getbasetemp() / "dist")).absolute()
    if not folder.exists():
        clone = folders.mktemp("wheels") / "clone"
        subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True)
        subprocess.run(["make", "-C", clone, "wheel"], check=True)
        # Only now, or the next test would take what a failed build has left for the whole.
        shutil.move(clone / "dist", folder)
    return folder
