"""The advice to install a package suits the tool that has installed leftfold."""

import sys

import pytest

from leftfold.runtime.missing_packages import how_to_install


@pytest.mark.parametrize(
    ("files", "advice"),
    [
        ([], "pip install a b"),
        (["pyvenv.cfg"], "uv pip install a b"),
        (["pyvenv.cfg", "../uv.lock"], "uv add a b"),
        (["pyvenv.cfg", "uv-receipt.toml"], "add `--with a --with b`"),
        (["pipx_metadata.json"], "pipx inject leftfold a b"),
    ],
)
def test_each_installer_has_its_advice(tmp_path, monkeypatch, files, advice):
    environment = tmp_path / "leftfold"
    environment.mkdir()
    for name in files:
        (environment / name).write_text("home = /usr/bin\nuv = 0.9.0\n")
    monkeypatch.setattr(sys, "prefix", str(environment))
    assert how_to_install("a", "b").endswith(advice)
