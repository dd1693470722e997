"""leftfold works with the lowest version of each package that it allows. This needs a package index."""

import subprocess
import sys
import sysconfig
import tomllib

import pytest
from packaging.requirements import Requirement
from paths import ROOT

pytestmark = [pytest.mark.long, pytest.mark.timeout(1_800)]

SAMPLE = (
    "tests/actors/test_everyday_types.py",
    "tests/runtime/web/messages/test_declared_values.py",
    "tests/system/test_roles.py",
    "tests/system/web/test_http_api.py",
    "tests/system/web/test_jwt_example.py",
    "tests/system/web/test_tenants_guide.py",
)
EXTRAS = ("fix", "prometheus", "web", "webhooks")
"""The extras whose packages read what strangers send."""


def lowest_requirements() -> list[str]:
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    project = settings["project"]
    extras = [line for name in EXTRAS for line in project["optional-dependencies"][name]]
    of_guide = [line for line in settings["dependency-groups"]["dev"] if line.startswith("pyjwt")]
    pinned = []
    for requirement in map(Requirement, [*project["dependencies"], *extras, *of_guide]):
        (lowest,) = (each.version for each in requirement.specifier if each.operator == ">=")
        requirement.specifier &= f"=={lowest}"
        pinned.append(str(requirement))
    return pinned


def test_the_lowest_versions_pass_a_sample_of_the_suite(tmp_path):
    python = tmp_path / "bin/python"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path], check=True)
    install = [sys.executable, "-m", "pip", "--python", python, "install", "--no-compile"]
    subprocess.run([*install, *lowest_requirements()], check=True)
    # leftfold and the tests' own packages come from this environment, after the lowest versions.
    (packages,) = tmp_path.glob("lib/*/site-packages")
    ours = sysconfig.get_path("purelib")
    (packages / "ours.pth").write_text(f"import site; site.addsitedir({ours!r})\n")

    found = subprocess.check_output(
        [python, "-c", "import attrs; print(attrs.__file__)"], text=True
    )
    assert found.startswith(str(packages))
    tests = [python, "-m", "pytest", "-q", "-m", "", *SAMPLE]
    subprocess.run(tests, cwd=ROOT, check=True)
