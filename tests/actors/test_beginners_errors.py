"""The mistakes of a first day get errors that name the real cause."""

import time as calendar
from datetime import datetime
from traceback import extract_tb

import pytest
from imported_modules import imports_undone

from leftfold import Actor, App, DefinitionError, Folded, command, event, query
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.errors import OperatorError
from leftfold.testing import CommandFailed


@event
class Paid:
    cents: int


class Wallet(Actor[str]):
    cents: int = 0

    def unmarked(self) -> None: ...

    @command
    def deposit(self, cents: int) -> None:
        self.cents += cents

    @command
    def unannotated(self):
        return self.cents

    @query
    def unannotated_query(self):
        return self.cents

    @command
    def misspell(self) -> None:
        setattr(self, "cent", 1)  # noqa: B010 (the App would refuse an assignment)

    @command
    def ask_the_time(self, name: str) -> None:
        getattr(calendar, name)()

    @command
    def pay_a_throwaway(self) -> None:
        Wallet().deposit(1)

    @command
    def halve(self, cents: int) -> None:
        half = cents / 2
        self.context.emit(Paid(half))


class Cart(Actor[str]):
    def __init__(self):
        setattr(self, "lines", [])  # noqa: B010

    @command
    def open(self) -> None: ...


@pytest.fixture
def fold():
    fold = Folded(App(actors=[Wallet, Cart]))
    fold.at(Wallet, "a").deposit(1)
    return fold


@pytest.mark.parametrize("name", ["queue", "leftfold"])
def test_a_file_with_the_name_of_another_module(tmp_path, name):
    __import__(name)
    (tmp_path / f"{name}.py").write_text("from leftfold import App\napp = App(actors=[])\n")
    with imports_undone(), pytest.raises(OperatorError, match=f"{name}.py has the name.*rename it"):
        load_app(f"{name}:app", tmp_path)


@pytest.mark.parametrize(
    ("name", "advice"),
    [("unmarked", "mark it with @command"), ("deposti", "mean deposit"), ("cents", "add a @query")],
)
def test_a_method_that_clients_do_not_have(fold, name, advice):
    with pytest.raises(AttributeError, match=advice):
        getattr(fold.at(Wallet, "a"), name)


@pytest.mark.parametrize(
    ("call", "advice"),
    [
        (Wallet.unannotated(), "A104 .*returned int, but its return annotation is missing"),
        (Wallet.unannotated_query(), "returned int, but its return annotation is missing"),
        (Wallet.misspell(), "Wallet has no field 'cent': did you mean 'cents'"),
        (Cart.open(), "Cart has no field 'lines': declare it in the class body"),
        (Wallet.ask_the_time("asctime"), "uses the clock.*use context.time_ns"),
    ],
)
def test_a_failure_is_explained_outside_of_the_log(fold, call, advice):
    with pytest.raises(CommandFailed, match=advice):
        fold.ask("a", call)
    assert advice.rpartition(" ")[2].encode() not in fold.log[-1].egress


def test_a_default_of_the_declared_class():
    with pytest.raises(DefinitionError, match=r"Alarm\.at_time: .*with a time zone"):

        class Alarm(Actor[str]):
            at_time: datetime = datetime.min

        App(actors=[Alarm], datetimes="utc")


def test_at_outside_of_a_handler():
    with pytest.raises(RuntimeError, match=r"fold\.at\(Class, key\).*client\.at"):
        Wallet.at("a")


def test_a_class_that_was_defined_again():
    def run_cell():
        class Lamp(Actor[str]):
            @command
            def switch(self) -> None: ...

        return Lamp

    fold = Folded(App(actors=[run_cell()]))
    for use in lambda cls: fold.at(cls, "a").switch(), lambda cls: fold.actor(cls, "a"):
        with pytest.raises(TypeError, match=r"another definition of Lamp.*create the App"):
            use(run_cell())


def test_a_command_on_a_throwaway_object(fold):
    with pytest.raises(CommandFailed, match=r"Wallet\.at\(key\)"):
        fold.at(Wallet, "a").pay_a_throwaway()


def test_a_debugger_opens_in_the_handler(fold):
    with pytest.raises(CommandFailed) as failure:
        fold.at(Wallet, "a").halve(5)

    assert extract_tb(failure.tb)[-1].name == "halve"
    assert failure.traceback[-1].locals["half"] == 2.5
