"""Installs the project in the current directory into this environment, as the project declares it.

    python -m leftfold.tools.deployment.install_project libraries TOOLS
    python -m leftfold.tools.deployment.install_project code TOOLS

The Containerfile runs both steps. The first reads only the files that declare dependencies, so that
its layer stays cached when the code changes. The second installs the project's own packages as
editable, so that each module exists once. TOOLS is a folder for uv, which stays out of the image.

A requirements.txt overrides the other files, and the project is then not built. The reason is that
the file may have been exported with extras, or for a project that cannot be built without its git
history.
"""

import os
import re
import subprocess
import sys
import sysconfig
import tomllib
from pathlib import Path
from typing import Any

PYPROJECT, UV_LOCK, REQUIREMENTS = Path("pyproject.toml"), Path("uv.lock"), Path("requirements.txt")
OTHER_LOCKS = "poetry.lock", "pdm.lock", "Pipfile.lock", "pylock.toml"
UV = "uv>=0.9,<1"


def obstacle_to_installing() -> str:
    """Say why an image would not get the libraries that the project declares, or return ""."""
    if UV_LOCK.exists() or REQUIREMENTS.exists():
        return ""
    if lock := next(filter(os.path.exists, OTHER_LOCKS), None):
        return f"An image cannot install {lock}: export it to {REQUIREMENTS} before each build."
    try:
        sources = _declared().get("tool", {}).get("uv", {}).get("sources", {})
    except ValueError as error:
        return f"{PYPROJECT} is not valid TOML: {error}."
    # Without a lock file pip does the installing. It ignores these sources, and would fetch other
    # people's packages of the same names.
    if sources.keys() - {"leftfold"}:
        return f"{PYPROJECT} has [tool.uv.sources], but there is no {UV_LOCK}: run `uv lock`."
    return ""


def install_libraries(tools: Path) -> None:
    """Install the libraries that the project depends on. This is the first step."""
    if obstacle := obstacle_to_installing():
        raise SystemExit(obstacle)
    tools.mkdir(exist_ok=True)
    if REQUIREMENTS.exists():
        _pip("--requirement", str(REQUIREMENTS))
    elif UV_LOCK.exists():
        _pip("--target", str(tools), UV)
        _sync(tools, "--no-install-local")
    elif dependencies := _declared().get("project", {}).get("dependencies"):
        _pip(*dependencies)


def install_code(tools: Path) -> None:
    """Install the project's own packages. This is the second step."""
    if not REQUIREMENTS.exists():
        if UV_LOCK.exists():
            _sync(tools)
            _require_current_lock()
        elif "build-system" in _declared():
            _pip("--editable", ".")
    if Path("src").is_dir():  # A project need not be a package to have this layout.
        Path(sysconfig.get_path("purelib"), "project-src.pth").write_text(f"{Path.cwd() / 'src'}\n")


def _require_current_lock() -> None:
    """Fail unless the locked packages satisfy what each member of the workspace declares.

    uv's `--locked` would also need leftfold's source and the developer's settings for indexes, and the
    image has neither.
    """
    overrides = _declared().get("tool", {}).get("uv", {}).get("override-dependencies", [])
    exempt = {"leftfold", *(_name_in(each) for each in overrides if isinstance(each, str))}
    requirements: list[str] = []
    # A package with a folder is a member of the workspace. Its requirements are checked, but a
    # requirement that names another member is not.
    for package in tomllib.loads(UV_LOCK.read_text("utf-8")).get("package", []):
        if folder := package["source"].get("editable") or package["source"].get("virtual"):
            exempt.add(package["name"])
            requirements += _declared(folder / PYPROJECT).get("project", {}).get("dependencies", [])
    # Leave out requirements with a URL, which pip would download even in a dry run.
    wanted = [each for each in requirements if "@" not in each and _name_in(each) not in exempt]
    try:
        if wanted:  # Without an index, this succeeds only if the installed packages suffice.
            _pip("--quiet", "--dry-run", "--no-index", "--no-deps", *wanted)
    except SystemExit:
        raise SystemExit(f"{UV_LOCK} does not match {PYPROJECT}: run `uv lock`.") from None


def _name_in(requirement: str) -> str:
    """The package's name, as a lock file spells it."""
    name = re.split(r"[^\w.-]", requirement.strip())[0]
    return re.sub(r"[-_.]+", "-", name).lower()


def _declared(file: Path = PYPROJECT) -> dict[str, Any]:
    """Return the contents of a pyproject.toml, or {} if there is none or it is leftfold's own."""
    declared = tomllib.loads(file.read_text("utf-8")) if file.exists() else {}
    is_leftfold = declared.get("project", {}).get("name") == "leftfold"
    return {} if is_leftfold else declared


def _pip(*arguments: str) -> None:
    _run(sys.executable, "-P", "-m", "pip", "install", "--no-cache-dir", *arguments)


def _sync(tools: Path, *options: str) -> None:
    """Install the project's dependencies with uv. leftfold and its extras are installed already,
    from the wheels."""
    _run(
        *(str(tools / "bin/uv"), "sync", "--frozen", "--all-packages", "--no-default-groups"),
        *("--inexact", "--no-install-package", "leftfold", "--python", sys.executable),
        *("--no-cache", "--compile-bytecode", *options),
    )


def _run(*command: str) -> None:
    if code := subprocess.call(command, env=os.environ | {"UV_PROJECT_ENVIRONMENT": sys.prefix}):
        raise SystemExit(code)


if __name__ == "__main__":
    step, folder = sys.argv[1:]
    {"libraries": install_libraries, "code": install_code}[step](Path(folder))
