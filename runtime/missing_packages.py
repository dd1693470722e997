"""Says how to add a package to leftfold's environment, which depends on the tool that made it."""

import sys
from importlib.util import find_spec
from pathlib import Path

from .errors import OperatorError


def how_to_install(*packages: str) -> str:
    """Return a command or an instruction that installs these packages, without a final period."""
    environment, names = Path(sys.prefix), " ".join(packages)
    if (environment / "uv-receipt.toml").exists():
        options = " ".join(f"--with {package}" for package in packages)
        return f"repeat your `uv tool install` command, and add `{options}`"
    if (environment / "pipx_metadata.json").exists():
        return f"pipx inject {environment.name} {names}"
    config = environment / "pyvenv.cfg"
    if config.exists() and b"\nuv = " in config.read_bytes():
        is_project = (environment.parent / "uv.lock").exists()
        return f"uv add {names}" if is_project else f"uv pip install {names}"
    return f"pip install {names}"


def require_package(package: str) -> None:
    """Raise OperatorError unless this package is installed. It is not imported."""
    if find_spec(package.replace("-", "_")) is None:
        raise OperatorError(f"{package} is not installed: {how_to_install(package)}.")
