"""Downloads what the rig runs, from Debian and conda-forge. No other part needs a network.

Nothing is installed on the machine, so no service starts there, and no other test finds a new
program. Each folder appears only once it is complete, and later runs reuse it.
"""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
from paths import ROOT

CACHE = Path(os.environ.get("LEFTFOLD_RIG", ROOT / "build/container-rig"))
ENGINES, SLIM, COMPILER = CACHE / "engines", CACHE / "slim", CACHE / "compiler"
TOOLS, PYTHON = CACHE / "tools", CACHE / "python"
WITH_ALL_DEPENDENCIES = "-o Dir::State::status=/dev/null"
DEBIAN = {
    ENGINES: "docker.io docker-registry containerd runc iptables etcd-server conntrack iproute2 "
    "containernetworking-plugins tini",
    SLIM: f"{WITH_ALL_DEPENDENCIES} dash coreutils libc-bin netbase tzdata libstdc++6",
    COMPILER: f"{WITH_ALL_DEPENDENCIES} gcc libc6-dev",
}
CONDA_FORGE = {
    # Later versions of Compose need buildx, which Debian 12 lacks.
    TOOLS: "kubernetes-server=1.34 kubernetes-client=1.34 coredns docker-compose=2.33",
    PYTHON: "python=3.15 pip",
}


def download() -> None:
    """Fetch whatever is missing, or skip the test."""
    for program in ("apt-get", "micromamba"):
        if shutil.which(program) is None:
            pytest.skip(f"the container rig needs {program}")
    CACHE.mkdir(parents=True, exist_ok=True)
    for folder, packages in (DEBIAN | CONDA_FORGE).items():
        if not folder.exists():
            unpack = _from_debian if folder in DEBIAN else _from_conda_forge
            with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
                unpack(packages.split(), Path(scratch, "files"))
                Path(scratch, "files").rename(folder)


def _from_debian(packages: list[str], folder: Path) -> None:
    command = ["apt-get", "install", "-qq", "--download-only", "--no-install-recommends"]
    options = ["-o", "Debug::NoLocking=1", "-o", f"Dir::Cache::archives={folder.parent}"]
    subprocess.run([*command, "--reinstall", *options, *packages], check=True)
    for archive in folder.parent.glob("*.deb"):
        subprocess.run(["dpkg-deb", "--extract", archive, folder], check=True)


def _from_conda_forge(packages: list[str], folder: Path) -> None:
    command = ["micromamba", "create", "--yes", "--quiet", "--channel", "conda-forge"]
    subprocess.run([*command, "--prefix", folder, *packages], check=True)
