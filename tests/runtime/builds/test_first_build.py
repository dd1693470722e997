"""The hash of an app's sources matches the one that the first release computes."""

import shutil
from pathlib import Path

import pytest
from imported_modules import imports_undone
from paths import TESTS
from samples.app_sources import LOOSE, PACKAGE, write

from leftfold.runtime.builds.first_release import rebuild
from leftfold.runtime.builds.first_release.first_build import first_name, imports
from leftfold.runtime.builds.load_app import load_app


@pytest.mark.parametrize(
    ("folder", "files", "name", "expected"),
    [
        ("a", LOOSE, "bank", "420e0668a557c7ef"),
        ("a", PACKAGE, "shop.bank", "8594cedb99fba91b"),
        ("lib/site-packages", PACKAGE, "shop.bank", "65af1a72c5a1ac55"),
    ],
)
def test_the_hash_matches_the_first_release(
    folder: str, files: dict[str, str], name: str, expected: str, tmp_path: Path
) -> None:
    directory = write(tmp_path / folder, files)
    with imports_undone():
        assert first_name(load_app(f"{name}:app", directory), name).startswith(f"{expected} ")


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("import a", ["a"]),
        ("import a.b, c as d", ["a.b", "c"]),
        ("if x: import a\nelse: from b import c", ["a", "b", "b.c"]),
        ("from . import c", ["top.sub", "top.sub.c"]),
        ("from .x import c", ["top.sub.x", "top.sub.x.c"]),
        ("from ..x import (\n  c, # one\n  d as e,\n)", ["top.x", "top.x.c", "top.x.d"]),
        ("from a import \\\n  b", ["a", "a.b"]),
        ("from .. import *", ["top"]),
    ],
)
def test_imports_of_every_form_are_found(source: str, expected: list[str]) -> None:
    assert set(expected) <= set(imports("top.sub.module", source.encode()))
    assert set(expected) <= set(imports("top.sub.__init__", source.encode()))


@pytest.mark.long
def test_the_archives_hold_the_code_of_the_first_release(tmp_path: Path) -> None:
    release = TESTS / "released/c87f290/leftfold.tar.xz"
    for archive in rebuild.HERE.glob("*.xz"):
        shutil.copy(archive, tmp_path)
    assert rebuild.rebuild(release, tmp_path) == []

    actors = tmp_path / "first_actors.json.xz"
    actors.unlink()
    assert rebuild.rebuild(release, tmp_path) == [actors.name]
    assert rebuild.rebuild(release, tmp_path) == []
