"""The checks name a caller function that needs the release's build, and no other."""

import json
from pathlib import Path

import pytest
from imported_modules import imports_undone

from leftfold.tools.cli import call

APP = """
from leftfold import Actor, App, Command, actor, command, message, query

class Session(Actor[str]):
    @query
    def whose(self) -> str:
        return ""
    # Methods

@message(id=1)
class Lookup(Command[None]):
    name: str

@actor(id=1, key=str)
class Directory:
    @query
    def look_up(self, lookup: Lookup) -> None: ...

# Functions
app = App(actors=[Session, Directory], strict_releases=True)
"""
METHODS = """
    @query
    def active_user(self) -> str:
        return ""
"""
FUNCTIONS = """
@query
def is_open() -> bool:
    return True
"""
ADDED = APP.replace("    # Methods\n", METHODS).replace("# Functions\n", FUNCTIONS)
LOGIN = """
import a_library_that_is_not_installed
{imports}

def another_function():
    return Session.active_user()

async def who(token):
    return await cluster.query(token, {call})
"""
HELPERS = """
from sessions import Session

class Store:
    def load(self):
        return Session.active_user()

store = Store()
"""


@pytest.fixture
def warnings_of(tmp_path, monkeypatch, capsys):
    """Freeze APP, and check another version of it."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.dont_write_bytecode", True)

    def schema(command: str, source: str) -> list[str]:
        Path("sessions.py").write_text(source)
        with imports_undone():
            call(["schema", command, "sessions:app", "--json"])
        findings = json.loads(capsys.readouterr().out)["findings"]
        return [each["sentence"] for each in findings if "caller function" in each["sentence"]]

    def check(source: str, caller: str = "login:who") -> list[str]:
        Path("leftfold.toml").write_text(f'[web]\ncaller = "{caller}"')
        return schema("check", source)

    assert schema("freeze", APP) == []
    return check


@pytest.mark.parametrize(
    ("imports", "message", "named"),
    [
        ("from sessions import Session", "Session.active_user()", "Session.active_user"),
        ("from sessions import Session as S", "S.active_user()", "Session.active_user"),
        ("import sessions", "sessions.is_open()", "is_open"),
        ("from helpers import store", "store.load()", "Session.active_user"),
        ("import helpers", "helpers.store.load()", "Session.active_user"),
    ],
)
def test_a_new_method_is_named_with_the_safe_order(warnings_of, imports, message, named) -> None:
    Path("login.py").write_text(LOGIN.format(imports=imports, call=message))
    Path("helpers.py").write_text(HELPERS)

    (warning,) = warnings_of(ADDED)

    assert warning.startswith(
        f"The caller function login:who calls {named}, which this release add"
    )
    assert "Make two releases: first add new methods" in warning


@pytest.mark.parametrize(
    ("old", "new", "change"),
    [
        ("whose(self)", "whose(self, is_strict: bool = False)", "Session.whose, whose arguments"),
        ("-> str", "-> str | None", "Session.whose, whose reply"),
        ("name: str", "name: str\n    realm: str = ''", "Lookup, whose arguments"),
    ],
)
def test_a_changed_method_is_named(warnings_of, old, new, change) -> None:
    Path("login.py").write_text(LOGIN.format(imports="", call="Session.whose(), Lookup('a')"))

    (warning,) = warnings_of(APP.replace(old, new))

    assert f"calls {change} this release changes." in warning


def test_the_first_of_the_two_releases_gets_no_warning(warnings_of) -> None:
    imports = "from sessions import Session"
    Path("login.py").write_text(LOGIN.format(imports=imports, call="Session.whose()"))

    assert warnings_of(ADDED.replace('return ""', "return self.active_user()", 1)) == []


def test_relative_imports_and_the_apps_own_module_are_read(warnings_of) -> None:
    Path("site_code").mkdir()
    Path("site_code/__init__.py").touch()
    Path("site_code/helpers.py").write_text(HELPERS)
    login = LOGIN.format(imports="from . import helpers\nfrom ... import x", call="helpers.store")
    Path("site_code/login.py").write_text(login)

    assert len(warnings_of(ADDED, "site_code.login:who")) == 1
    assert len(warnings_of(f"{ADDED}def who(token): return is_open()", "sessions:who")) == 1
    assert warnings_of(f"{ADDED}def who(token): return Session.whose()", "sessions:who") == []


@pytest.mark.parametrize("caller", ["missing:who", "login:who", "", ":", ".login:who"])
def test_a_function_that_cannot_be_read_does_not_fail_the_check(warnings_of, caller) -> None:
    Path("login.py").write_text("def who(")

    assert warnings_of(ADDED, caller) == []
