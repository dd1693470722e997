"""The table [routes] gives values that a proxy can use, or says which line is wrong."""

import json

import pytest

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.replica.settings_file import SettingsFile
from leftfold.tools.cli import call
from leftfold.tools.replicas.own_routes import OwnRoutes, own_routes


def read(folder, text):
    (folder / "leftfold.toml").write_text(text)
    return own_routes(SettingsFile.find(folder / "leftfold.toml"))


def test_only_the_paths_are_required(tmp_path):
    assert read(tmp_path, "[web]") is None
    assert read(tmp_path, '[routes]\npaths = ["/a/", "/a/"]') == OwnRoutes(("/a/",), "", 9000)
    text = '[routes]\npaths = ["/api/v1.0/"]\napp = "shop.routes:service"\nport = 81'
    assert read(tmp_path, text) == OwnRoutes(("/api/v1.0/",), "shop.routes:service", 81)


def test_config_shows_the_table(tmp_path, capsys):
    read(tmp_path, '[routes]\npaths = ["/a/"]')

    assert call(["config", "--json", f"--config={tmp_path}/leftfold.toml"]) == 0
    shown = json.loads(capsys.readouterr().out)["routes"]
    assert shown["paths"] == {"value": ["/a/"], "source": f"{tmp_path}/leftfold.toml:2"}
    assert shown["port"] == {"value": 9000, "source": "default"}


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("", ":1: paths must list"),
        ('paths = "/auth/"', ":2: paths must list"),
        ('path = ["/auth/"]', "Did you mean paths"),
        ('paths = ["/auth"]', "no prefix of a path"),
        ('paths = ["/"]', "no prefix of a path"),
        ('paths = ["/a b;/"]', "no prefix of a path"),
        ('paths = ["/events/old/"]', "the web server needs /events/"),
        ('paths = ["/shop/"]\n[web]\nprefix = "/shop"', "the web server needs /shop/ask/"),
        ('paths = ["/a/"]\napp = "routes.py"', ":3: app must name"),
        ('paths = ["/a/"]\nport = true', ":3: port must be"),
    ],
)
def test_a_mistake_is_explained(tmp_path, lines, expected):
    with pytest.raises(OperatorError, match=expected):
        read(tmp_path, f"[routes]\n{lines}")
