"""An App can be created, run, released and simulated, whatever objects its code names.

Libraries have proxies that raise outside of a request, arrays without a truth value, and mocks that have
every attribute. No handler here touches one, so plain Python would run all of these apps.
"""

import importlib.util
import itertools
import sys
import types
import typing
from unittest import mock

import pytest

from leftfold import DefinitionError, Folded, Table
from leftfold.testing import simulate


def refuse(*_arguments):
    raise RuntimeError("working outside of a request")


def instance_with(*bases, **members):
    return type("Unruly", bases, {"__module__": "unruly_library", **members})()


def class_with(**members):
    return type("UnrulyClass", (type,), members)("Unruly", (), {"__module__": "unruly_library"})


def lazy_module():
    module = types.ModuleType("unruly_library")
    module.__getattr__ = refuse
    return module


OPERATORS = [
    "eq",
    "ne",
    "hash",
    "bool",
    "len",
    "iter",
    "contains",
    "getitem",
    "repr",
    "str",
    "format",
    "lt",
    "call",
]
RAISING_OPERATORS = {f"__{name}__": refuse for name in OPERATORS}
UNRULY = {
    "proxy": lambda: instance_with(__getattr__=refuse),
    "lazy settings": lambda: instance_with(__class__=property(refuse)),
    "sealed": lambda: instance_with(__getattribute__=refuse),
    "array": lambda: instance_with(**RAISING_OPERATORS),
    "endless": lambda: instance_with(__getattr__=lambda self, _: type(self)()),
    "mock": mock.Mock,
    "poses as a function": lambda: instance_with(__class__=types.FunctionType),
    "poses as a class": lambda: instance_with(__class__=type),
    "poses as a module": lambda: instance_with(__class__=types.ModuleType, __slots__=()),
    "poses as a dict": lambda: instance_with(__class__=dict),
    "lazy dict": lambda: instance_with(dict, items=refuse, values=refuse, **RAISING_OPERATORS),
    "lazy list": lambda: instance_with(list, **RAISING_OPERATORS),
    "lazy text": lambda: instance_with(str, **RAISING_OPERATORS),
    "odd module name": lambda: instance_with(__module__=[]),
    "class with a proxy": lambda: class_with(__getattr__=refuse),
    "class with operators": lambda: class_with(**RAISING_OPERATORS),
    "unhashable class": lambda: class_with(__eq__=lambda *_: False),
    "instance of that": lambda: class_with(__eq__=lambda *_: False)(),
    "instance of a class with a proxy": lambda: class_with(__getattr__=refuse)(),
    "lazy module": lazy_module,
}
USES = {
    "unused": "",
    "named": "THING",
    "called": "THING(self.count)",
    "attribute": "THING.debug.level",
    "method": "THING.append(THING.get('key'))",
    "compared": "self.count is THING or self.count == THING",
    "stored": "self.count = THING",
    "in tables": "TABLE['thing'][0]",
    "in a class": "Settings.thing.debug; self.thing",
    "in an object": "SETTINGS.own.debug; SETTINGS.read()",
    "in helpers": "with_default(); closure()",
}
SOURCE = """
from typing import ClassVar

from leftfold import Actor, App, Context, command, migration, upcast

from test_unruly_objects import UNRULY

THING = UNRULY[{kind!r}]()
TABLE = dict(thing=[THING], pair=(THING, 1))


class Settings:
    thing = None

    def __init__(self):
        self.own = THING

    def read(self):
        return self.own


def with_default(thing=THING):
    return thing


def enclose(thing):
    return lambda: thing


Settings.thing = THING
SETTINGS, closure = Settings(), enclose(THING)


def guard(tally):
    if tally.count < 0:
        {guard_use}
    return "ann"


class Tally(Actor[str], allow=guard):
    thing: ClassVar[object] = None
    count: int = 0

    @command(web=True)
    def add(self) -> int:
        if self.count < 0:
            {use}
        self.count += 1
        return self.count


if {is_in_class}:
    type.__setattr__(Tally, "thing", THING)
app = App(actors=[Tally])
"""
NAMES = (f"unruly_{number}" for number in itertools.count())
RELEASED = """

class Tally(Actor[str], version=1):
    count: int = 0

    @upcast(from_version=0, types={"count": int})
    @staticmethod
    def double(fields):
        if fields["count"] < 0:
            THING.log(Settings.thing, with_default(), closure())
        return {"count": fields["count"] * 2}

    @command
    def add(self) -> int:
        self.count += 1
        return self.count


@migration
def look_around(context: Context) -> None:
    if context.time_ns < 0:
        THING.log(TABLE, SETTINGS.read())


app = App(actors=[Tally])
"""


@pytest.fixture
def load(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(sys.modules, "test_unruly_objects", sys.modules[__name__])

    def load(kind, use, ending=""):
        statement, name = USES[use] or "pass", next(NAMES)
        guard_use = "pass" if "self" in statement else statement
        source = SOURCE.format(
            kind=kind, use=statement, guard_use=guard_use, is_in_class=use == "in a class"
        )
        path = tmp_path / f"{name}.py"
        path.write_text(source.partition("class Tally")[0] + ending if ending else source)
        spec = importlib.util.spec_from_file_location(name, path)
        monkeypatch.setitem(sys.modules, name, importlib.util.module_from_spec(spec))
        spec.loader.exec_module(sys.modules[name])
        return sys.modules[name]

    return load


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("kind", UNRULY)
def test_an_app_runs_whatever_its_code_names(load, kind):
    for use in USES:
        try:
            module = load(kind, use)
        except DefinitionError:
            assert use in ("stored", "compared")  # That is a mistake with any container or text.
        else:
            assert Folded(module.app).at(module.Tally, "a", caller="ann").add() == 1


@pytest.mark.parametrize("kind", UNRULY)
def test_it_can_be_released(load, kind):
    old, new = load(kind, "unused"), load(kind, "unused", RELEASED)
    fold = Folded(old.app)
    fold.at(old.Tally, "a", caller="ann").add()

    fold.upgrade(new.app)

    assert fold.at(new.Tally, "a").add() == 3


@pytest.mark.long
@pytest.mark.parametrize("kind", UNRULY)
def test_it_can_be_simulated(load, kind):
    for use in ("attribute", "in a class"):
        simulate(load(kind, use).app, histories=1, steps_max=2)


def test_a_library_may_take_the_origin_of_a_called_alias_for_a_class(monkeypatch):
    alias_class = type(typing.SupportsAbs[int])
    call = alias_class.__call__

    def wrapped(alias, *arguments):
        return call(alias, *arguments) if dict not in alias.__origin__.__bases__ else None

    monkeypatch.setattr(alias_class, "__call__", wrapped)
    assert Table[str, int]({"a": 1}) == {"a": 1}
