"""The manual's installation commands work outside the checkout, from a clone, a git URL and wheels.

They install the last commit, not the working tree, and need a package index.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from built_wheels import WHEELS_TIMEOUT_S, built_wheels, shares_wheels
from campaign_length import in_full
from documentation.manual import PAGE, steps_of
from documentation.new_project import assert_project_works
from paths import ROOT

pytestmark = [pytest.mark.long, pytest.mark.timeout(WHEELS_TIMEOUT_S)]


def pip_command(page: str) -> str:
    return next(step.text for step in steps_of(PAGE[page]) if step.text.startswith("pip install"))


@pytest.mark.parametrize(
    "source", [*in_full("clone"), "git", pytest.param("wheels", marks=shares_wheels)]
)
def test_an_installation_runs_the_demo_and_a_new_project(
    source: str, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    clone, home, programs = tmp_path / "clone", tmp_path / "home", tmp_path / "venv/bin"
    home.mkdir()
    subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True)
    subprocess.run([sys.executable, "-m", "venv", programs.parent], check=True)
    environment = os.environ | {"PATH": f"{programs}:{os.environ['PATH']}"}

    def shell(command: str, directory: Path = home) -> str:
        return subprocess.check_output(
            command, shell=True, cwd=directory, env=environment, text=True
        )

    from_clone, from_url = pip_command("README").split("# or ")
    if source == "clone":
        shell(from_clone.replace("path/to/leftfold", str(clone)))
    elif source == "git":
        shell(f"pip install {from_url} pytest".replace("URL", f"file://localhost{clone}"))
    else:
        shutil.copytree(built_wheels(tmp_path_factory), clone / "dist")
        shell(pip_command("deploy"), clone)
        shell("pip install --find-links dist 'leftfold[dev,web]' pytest", clone)
    clone.rename(tmp_path / "out-of-reach")

    assert re.search(r"^same +the whole state", shell("leftfold demo"), re.MULTILINE)
    shell("leftfold new my-app")
    assert_project_works(home / "my-app", programs / "python")
    shell("leftfold new --react my-page")
    shell("python -m pytest -q && npm install && npm run build", home / "my-page")
