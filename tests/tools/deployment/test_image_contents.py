"""An image holds what its app needs, and nothing that merely lies in the same folder."""

import json
import re
import sys
from pathlib import Path

from leftfold.tools.cli import call

APP = """
import json
from pathlib import Path

from leftfold import Actor, App, query

RATES = json.loads(Path(__file__).with_name("rates.json").read_text())

class Price(Actor[str]):
    @query
    def rate(self) -> int:
        return RATES["eur"]

app = App(actors=[Price])
"""
NEEDED = ("priced.py", "rates.json", "schema.json", "requirements.txt", "site/a.pdf", "dist/a.whl")
PRIVATE = (
    "members.toml",
    "key.txt",
    "customers.csv",
    "nightly/backup.json",
    "nightly.tar",
    "data/journal/1.log",
    "site/.env",
    "site/server.key",
    ".venv/lib/a.py",
)


def is_copied(path, dockerignore):
    """The last pattern that matches the path, or a folder above it, decides."""
    verdict = True
    for line in dockerignore.splitlines():
        pattern = re.escape(line.removeprefix("!"))
        pattern = pattern.replace(r"\*\*/", "(.*/)?").replace(r"\*", "[^/]*")
        if line and re.fullmatch(f"{pattern}(/.*)?", path):
            verdict = line.startswith("!")
    return verdict


def test_only_what_the_app_needs_is_copied(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    Path("priced.py").write_text(APP)
    Path("rates.json").write_text('{"eur": 1}')
    Path("leftfold.toml").write_text('[web]\nstatic = "site"\n')
    Path("site").mkdir()

    assert call(["deploy", "--backup=beside-data", "compose", "priced:app", "--web", "--json"]) == 0

    dockerignore = json.loads(capsys.readouterr().out)["files"]["Containerfile.dockerignore"]
    assert {path for path in (*NEEDED, *PRIVATE) if is_copied(path, dockerignore)} == {*NEEDED}
