"""`leftfold upgrade --check` fails for what would keep a replica from starting."""

import pytest
from processes.command import leftfold
from processes.replica import replica

pytestmark = pytest.mark.campaign

APP = """
import os
from leftfold import Actor, App, command

class Booking(Actor[str]):
    @command
    def hold(self) -> None: ...

app = App(actors=[Booking], strict_releases=True)
"""
NO_TEMPORARY_DIRECTORY = """
import tempfile
tempfile.tempdir, tempfile._candidate_tempdir_list = None, list
"""


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    folder = tmp_path_factory.mktemp("stays")
    (folder / "stays.py").write_text(APP)
    with replica(folder / "data", "stays:app", app_directory=str(folder)) as running:
        running.stop()
    return folder / "data"


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("code", "config", "reason"),
    [
        ("", "[app]\nfee-bps = 500", "has no such setting"),
        ("", "keep-history = 'a while'", "a while"),
        ("", "token-file = 'tokens'", "tokens does not exist"),
        ("", "[web]", "exposes nothing"),
        ("os.environ['DATABASE_URL']", "", "A replica hides the environment"),
        ("os.sys.modules['leftfold.runtime.web.process'] = None", "[web]", "web server needs"),
        (NO_TEMPORARY_DIRECTORY, "", "set TMPDIR"),
    ],
)
def test_it_names_the_obstacle(data, tmp_path, monkeypatch, code, config, reason):
    (tmp_path / "stays.py").write_text(APP + code)
    (tmp_path / "leftfold.toml").write_text(f"[run]\ndir = '{data}'\n{config}")
    monkeypatch.setenv("DATABASE_URL", "only in this shell")
    done = leftfold("upgrade", "--check", "stays:app", cwd=tmp_path)
    assert done.returncode == 1 and reason in done.stderr and "Traceback" not in done.stderr
