"""Docker with Compose, and a registry at registry.example.

The rig can pull nothing, so Python's two images are stand-ins: Debian's files with the Python of
conda-forge. The larger one has a compiler and a package index only if a test asks for them.
"""

import json
import subprocess
from pathlib import Path

from .downloads import COMPILER, PYTHON, SLIM, TOOLS
from .namespaces import Rig

REGISTRY = "registry.example"


def start_docker(rig: Rig) -> None:
    """Start the engine and the registry, and import the base images."""
    plugins = rig.directory / ".docker/cli-plugins"
    plugins.mkdir(parents=True)
    (plugins / "docker-compose").symlink_to(TOOLS / "bin/docker-compose")
    registry = {
        "version": 0.1,
        "storage": {"filesystem": {"rootdirectory": "registry"}},
        "http": {"addr": "127.0.0.1:80"},
    }
    (rig.directory / "registry.json").write_text(json.dumps(registry))
    (rig.directory / "docker.json").write_text("{}")
    rig.daemon("registry", "docker-registry serve registry.json")
    rig.daemon("docker", "dockerd --config-file docker.json --data-root $PWD/docker")
    root = rig.directory / "image"
    rig.shell(f"""
        cp -a {SLIM} {root}; cd {root}
        cp -a {PYTHON} usr/local
        rm -rf usr/share/{{doc,locale,man}} usr/local/{{conda-meta,man,share}}
        sed -i '1c #!/usr/local/bin/python' usr/local/bin/pip
        mkdir -m 1777 tmp
        echo root:x:0:0::/root:/bin/sh >etc/passwd
    """)
    rig.wait_for("docker version")
    _import(rig, "python:3.15-slim")
    rig.shell("docker tag python:3.15-slim python:3.15")


def add_compiler(rig: Rig, wheels: Path) -> None:
    """Let python:3.15 build leftfold from its sources, with these wheels as its index."""
    root = rig.directory / "image"
    rig.shell(f"cp -a {COMPILER}/. {root}; cp -r {wheels} {root}/wheels")
    rig.shell(f"ln -s gcc {root}/usr/bin/cc")  # Debian makes this link only as it installs gcc.
    download_wheels(root / "wheels", ["setuptools"])
    _import(rig, "python:3.15", "PIP_NO_INDEX=1 PIP_FIND_LINKS=/wheels")


def download_wheels(folder: Path, requirements: list[str]) -> None:
    """Those that the images' Python needs for these requirements."""
    pip = [PYTHON / "bin/python", "-m", "pip", "download", "--quiet"]
    subprocess.run([*pip, "--dest", folder, *requirements], check=True)


def _import(rig: Rig, image: str, variables: str = "") -> None:
    change = f"ENV PATH=/usr/local/bin:/usr/bin:/bin LANG=C.UTF-8 {variables}"
    rig.shell(f"tar -C {rig.directory}/image -c . | docker import --change '{change}' - {image}")
