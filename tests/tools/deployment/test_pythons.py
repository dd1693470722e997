"""Finding the supported Pythons, and what happens when one is missing."""

import sys
from pathlib import Path

import pytest

from leftfold.actors._native import PYTHON_MINOR_MAX, PYTHON_MINOR_MIN
from leftfold.tools.deployment import pythons, wheels


@pytest.fixture
def folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """Two empty folders, which are the whole PATH."""
    folders = [tmp_path / "first", tmp_path / "second"]
    for folder in folders:
        folder.mkdir()
    monkeypatch.setenv("PATH", ":".join(map(str, folders)))
    monkeypatch.setenv("PYENV_ROOT", str(tmp_path))
    return folders


def program(path: Path, script: str) -> Path:
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return path


def test_the_classifiers_name_the_versions_that_the_c_supports() -> None:
    minors = range(PYTHON_MINOR_MIN, PYTHON_MINOR_MAX + 1)

    assert pythons.supported_versions() == [f"3.{minor}" for minor in minors]


def test_an_unusable_python_is_passed_over(folders: list[Path]) -> None:
    program(folders[0] / "python3.13", "exit 127")
    assert pythons.find_python("3.13") is None

    usable = program(folders[1] / "python3.13", f'exec {sys.executable} "$@"')
    assert pythons.find_python("3.13") == usable


@pytest.mark.parametrize("has_micromamba", [False, True])
def test_ci_says_so_if_it_cannot_get_the_newest_python(
    folders: list[Path], capsys: pytest.CaptureFixture[str], has_micromamba: bool
) -> None:
    if has_micromamba:
        program(folders[0] / "micromamba", "exit 1")

    assert pythons.run_on_newest(folders[1], [])
    assert f"NOT TESTED on Python 3.{PYTHON_MINOR_MAX}" in capsys.readouterr().err


def test_make_pythons_fails_if_any_version_fails_or_none_is_found(
    folders: list[Path], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(pythons, "passes", lambda python, folder: python.name == "python3.11")
    assert not pythons.run_on_each()

    program(folders[0] / "python3.11", "exit 0")
    assert pythons.run_on_each()

    program(folders[0] / "python3.13", "exit 0")
    assert not pythons.run_on_each()
    assert "3.11: passed\nPython 3.12: not tested" in capsys.readouterr().out


def test_the_wheels_of_a_backport_are_fetched_only_for_the_pythons_that_need_it() -> None:
    (backport,) = set(wheels.requirements("3.13")) - set(wheels.requirements("3.14"))

    assert backport.startswith("backports.zstd")
