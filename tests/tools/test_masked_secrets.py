"""No tool shows the value of a SecretStr."""

import json

import pytest
from paths import APPS
from processes.command import leftfold
from processes.console_server import console, save_log
from processes.replica import replica
from secret_logins import Login, Vault, app
from services.external_services import Postgresql
from services.mirror_site import Site

from leftfold import BlockingClient, Folded

pytestmark = pytest.mark.campaign
SECRET, MASK = "hush-hush", "**********"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with (
        Postgresql(tmp_path_factory.mktemp("postgresql")) as server,
        Site(server, tmp_path_factory.mktemp("site")) as site,
        replica(site.directory, "secret_logins:app") as running,
    ):
        with BlockingClient("127.0.0.1", running.port) as client:
            client.at(Vault, "a").join(Login(name="ann", password=SECRET))
        yield site


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "arguments",
    [
        ("state", "Vault", "a"),
        ("sql", "select * from Vault", "--json"),
        ("sql", "select * from commands", "--json"),
        ("sql", "select * from events", "--json"),
        ("call", "Vault", "b", "join", f"login={json.dumps({'name': 'b', 'password': SECRET})}"),
    ],
    ids=" ".join,
)
def test_a_tool_masks_it(site, arguments):
    result = leftfold(*arguments, "--dir", site.directory, cwd=APPS)
    assert result.returncode == 0, result.stderr
    assert MASK in result.stdout
    assert SECRET not in result.stdout + result.stderr


def test_the_log_masks_it(site):
    printed = leftfold("log", site.directory, cwd=APPS).stdout
    assert MASK in printed and SECRET not in printed


@pytest.mark.long
def test_the_mirror_masks_it(site):
    site.start("Vault")
    site.shows("SELECT login->'password'->>'$value' FROM Vault WHERE key = 'a'", (MASK,))
    tables = site.sql("SELECT tablename FROM pg_tables WHERE tablename LIKE 'vault%'")
    rows = [site.sql(f"SELECT * FROM {name}") for (name,) in tables]
    assert SECRET not in repr(rows)


@pytest.mark.long
def test_copy_as_pytest_replaces_it_and_still_runs(tmp_path):
    fold = Folded(app)
    for password in SECRET, f"another {SECRET}":
        fold.at(Vault, "a").join(Login(name="ann", password=password))
    with console(save_log(fold, "secret_logins:app", tmp_path / "data")) as running:
        running.indexed()
        source = running.api("pytest", step=running.api("overview")["steps"])["source"]
    assert SECRET not in source and "does not reproduce" not in source, source
    assert 'SecretStr("secret 2")' in source and "secret 3" not in source
    names = {}
    exec(source, names)  # noqa: S102
    next(test for name, test in names.items() if name.startswith("test_step"))()
