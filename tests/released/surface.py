"""What leftfold offers to applications, to their clients and on the command line, as plain values to compare.

modules    name → parameters, [name, kind, has a default]; of a class, those of its members too
commands   "log stat" → its options
"""

import importlib
import inspect
import io
import re
from collections.abc import Iterator
from contextlib import redirect_stdout
from functools import cache
from typing import Any

from leftfold.tools.cli import call

MODULES = (
    *("actors", "actors.testing", "actors.exchange", "actors.ledger", "actors.tickets"),
    *("", "actors.game", "actors.webhook", "actors.float_functions"),
    *("actors.cache", "runtime.client", "runtime.blocking_client", "runtime.errors"),
)
"""All that a user may import, below `leftfold`; "" is the package itself."""
BY_PLACE = ("POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD")
OPTION = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]+")
COMMAND = re.compile(r"^│ ([a-z]+) +", re.MULTILINE)

Parameters = list[list[Any]] | None


@cache
def surface() -> dict[str, Any]:
    """The public interface of this leftfold."""
    return {"modules": {name: dict(_names(name)) for name in MODULES}, "commands": _commands()}


def _names(module: str) -> Iterator[tuple[str, dict[str, Any]]]:
    loaded = importlib.import_module(f"leftfold.{module}".rstrip("."))
    listed = getattr(loaded, "__all__", None)
    for name in listed or [name for name in vars(loaded) if not name.startswith("_")]:
        value = getattr(loaded, name)
        own = getattr(value, "__module__", "").partition(".")[0] == "leftfold"
        if inspect.ismodule(value) or not (listed or own):
            continue
        found: dict[str, Any] = {"parameters": _parameters(value)}
        if inspect.isclass(value):
            members = [member for member in dir(value) if not member.startswith("_")]
            found["members"] = {one: _parameters(getattr(value, one)) for one in members}
        yield name, found


def _parameters(value: object) -> Parameters:
    """The parameters; None if it cannot be called, or if Python does not know them."""
    try:
        found = inspect.signature(value).parameters if callable(value) else None
    except (TypeError, ValueError):
        return None
    if found is None:
        return None
    return [[one.name, one.kind.name, one.default is not one.empty] for one in found.values()]


def _commands() -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    waiting = [[name] for name in COMMAND.findall(_help())]
    for words in waiting:
        text = _help(*words)
        found[" ".join(words)] = sorted({*OPTION.findall(text)})
        if "COMMAND" in text.partition("\n")[0]:
            waiting += [[*words, name] for name in COMMAND.findall(text)]
    return found


def _help(*command: str) -> str:
    with redirect_stdout(io.StringIO()) as shown:
        call([*command, "--help"])
    return shown.getvalue()


def missing(before: dict[str, Any], now: dict[str, Any]) -> Iterator[str]:
    """What was in `before` and is missing or incompatible in `now`."""
    for module, names in before["modules"].items():
        for name, its in names.items():
            path = f"leftfold.{module}.{name}".replace("..", ".")
            found = now["modules"].get(module, {}).get(name)
            if found is None:
                yield f"{path} is gone"
                continue
            yield from _changed(path, its["parameters"], found["parameters"])
            for member, taken in its.get("members", {}).items():
                where = f"{path}.{member}"
                if member in found.get("members", {}):
                    yield from _changed(where, taken, found["members"][member])
                else:
                    yield f"{where} is gone"
    for command, options in before["commands"].items():
        if command not in now["commands"]:
            yield f"leftfold {command} is gone"
        for option in {*options} - {*now["commands"].get(command, options)}:
            yield f"leftfold {command} {option} is gone"


def _changed(where: str, before: Parameters, now: Parameters) -> Iterator[str]:
    """Whether old calls still work: parameters stay, positional ones in their places, and new ones
    have defaults."""
    if before is None:
        return
    if now is None:
        yield f"{where} does not say any more what it takes"
        return
    found = {name: default for name, _, default in now}
    for name, _, default in before:
        if name not in found:
            yield f"{where}: argument {name} is gone"
        elif default and not found[name]:
            yield f"{where}: argument {name} has no default any more"
    places = [name for name, kind, _ in before if kind in BY_PLACE]
    if [name for name, kind, _ in now if kind in BY_PLACE][: len(places)] != places:
        yield f"{where}: the order of its arguments is another one"
    known = {name for name, _, _ in before}
    for name, kind, default in now:
        if name not in known and not default and not kind.startswith("VAR_"):
            yield f"{where}: the new argument {name} has no default"
