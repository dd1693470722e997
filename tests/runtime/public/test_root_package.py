"""`from leftfold import ...` offers everything that applications and clients need, and imports only
what is used."""

import pickle
import pkgutil
import subprocess
import sys
import traceback
from importlib import import_module

import pytest

import leftfold
from leftfold import actors
from leftfold.names import SECTIONS, names_of
from leftfold.runtime import client
from leftfold.runtime.client.errors import ClientError
from leftfold.runtime.protocol.release import VERSION
from leftfold.testing import CommandFailed, Scenario
from leftfold.tools.api_reference import public_members


def test_the_root_package_has_what_applications_and_clients_need() -> None:
    errors = {
        name
        for name, value in vars(client).items()
        if isinstance(value, type) and issubclass(value, ClientError)
    }

    assert {*actors.__all__, *errors, "Client", "BlockingClient"} <= set(leftfold.__all__)
    for name in leftfold.__all__:
        assert name in dir(leftfold)
        module = actors if name in actors.__all__ else client
        assert getattr(leftfold, name) is getattr(module, name, None) or name == "Folded"


def test_an_unknown_name_raises_a_plain_import_error() -> None:
    with pytest.raises(ImportError, match="cannot import name 'Actress' from 'leftfold'"):
        from leftfold import Actress  # noqa: F401  # type: ignore[attr-defined]


@pytest.mark.long
def test_importing_the_root_package_imports_nothing_but_its_table_of_names() -> None:
    program = (
        "import sys, leftfold; print(*sorted(n for n in sys.modules if n.startswith('leftfold')));"
        "from leftfold import App; print('leftfold.runtime' in sys.modules)"
    )
    result = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    )

    assert result.stdout == "leftfold leftfold.names\nFalse\n"


@pytest.mark.parametrize("name", SECTIONS)
def test_a_module_exports_the_listed_names_and_its_errors_have_one_base(name):
    module = import_module(name)
    raised_by_apps = leftfold.Rejected, leftfold.PermanentError, leftfold.RetryAfter

    assert sorted(getattr(module, "__all__", names_of(name))) == sorted(names_of(name))
    for value in (getattr(module, each) for each in names_of(name)):
        if isinstance(value, type) and issubclass(value, Exception):
            is_error = not issubclass(value, (Warning, *raised_by_apps))
            assert issubclass(value, leftfold.LeftfoldError) == is_error
            assert pkgutil.resolve_name(f"{value.__module__}.{value.__name__}") is value


def test_the_errors_that_handlers_catch_keep_their_module():
    """A handler may put a traceback or `repr(type(error))` into a reply, which a replay must repeat."""
    for cls in leftfold.Rejected, leftfold.EffectPending, leftfold.TargetQuarantined:
        assert cls.__module__ == "leftfold.actors.errors"


@pytest.mark.parametrize(
    "name", ["Actor.count", "Rejected.reason", "Unknown.request", "EventsLost.floor"]
)
def test_a_member_that_is_defined_outside_its_class_body_is_public(name):
    cls, member = name.split(".")
    assert member in public_members(getattr(leftfold, cls))


def test_the_package_has_a_version():
    assert leftfold.__version__ == VERSION


@leftfold.event
class Rang:
    by: str | None


class Bell(leftfold.Actor[str]):
    @leftfold.command
    def ring(self) -> None:
        self.context.emit(Rang(self.context.caller))

    @leftfold.query
    def look(self) -> None: ...


@pytest.mark.parametrize("cls", [leftfold.Folded, Scenario])
def test_a_fold_has_the_errors_callers_and_events_of_a_client(cls):
    fold = cls(leftfold.App(actors=[Bell]))
    with pytest.raises(CommandFailed) as raised:
        fold.query("door", Bell.look(), caller=None)
    for error in raised.value, pickle.loads(pickle.dumps(raised.value)), leftfold.NoSuchActor("no"):
        assert traceback.format_exception_only(error)[0].startswith("leftfold.NoSuchActor: ")
        assert isinstance(error, leftfold.NoSuchActor)

    fold.at(Bell, "door", caller=None).ring()
    fold.at(Bell, "door").ring()
    first, second = fold.events
    assert isinstance(first, leftfold.Event) and first.message == second.message
    assert leftfold.ClusterPosition.parse(first.position.text) == first.position
