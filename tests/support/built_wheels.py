"""What `make wheel` makes of the last commit. That takes minutes, so the tests share one folder."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
from paths import ROOT

shares_wheels = pytest.mark.xdist_group("wheels")
"""Has one worker of `make long` run all the tests that need them."""
WHEELS_TIMEOUT_S = 3600
"""For a test that may have to build them. Beside other tests, that takes 40 minutes on two cores."""


def built_wheels(folders: pytest.TempPathFactory) -> Path:
    """The folder that LEFTFOLD_WHEELS names, or this worker's own. It is filled unless it exists."""
    folder = Path(os.environ.get("LEFTFOLD_WHEELS", folders.getbasetemp() / "dist")).absolute()
    if not folder.exists():
        clone = folders.mktemp("wheels") / "clone"
        subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True)
        _make_wheels(clone)
        # Only now, or the next test would take what a failed build has left for the whole.
        shutil.move(clone / "dist", folder)
    return folder


def _make_wheels(clone: Path) -> None:
    """A timeout ends the compilers too, which would otherwise compete with the next tests."""
    with subprocess.Popen(["make", "-C", clone, "wheel"], process_group=0) as make:
        try:
            assert make.wait() == 0
        finally:
            if make.returncode is None:
                os.killpg(make.pid, signal.SIGKILL)
