"""The public API and the command line of leftfold, as plain values that can be compared.

modules    name → parameters, [name, kind, has a default]; for a class, also those of its members
commands   "log stat" → its options
"""

import importlib
import inspect
import io
import json
import re
from collections.abc import Iterator
from contextlib import redirect_stdout
from enum import Enum
from functools import cache
from typing import Any

from leftfold.names import SECTIONS, names_of
from leftfold.tools.api_reference import public_members
from leftfold.tools.cli import call

POSITIONAL = ("POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD")
OPTION = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]+")
COMMAND = re.compile(r"^│ ([a-z][a-z-]*) +", re.MULTILINE)

Parameters = list[list[Any]] | None


def surface() -> dict[str, Any]:
    """What a new release records: the public names, and the members that the API page lists. Modules
    are relative to `leftfold`, and "" is the package itself."""
    modules = {}
    for module in SECTIONS:
        loaded = importlib.import_module(module)
        entries = {name: _entry(getattr(loaded, name)) for name in names_of(module)}
        modules[module.partition(".")[2]] = entries
    return {"modules": modules, "commands": _commands()}


def as_json(recorded: dict[str, Any]) -> str:
    """The text of a surface.json, which has one line for each name and each command."""
    modules = {module: _lines(names, json.dumps) for module, names in recorded["modules"].items()}
    parts = {"commands": _lines(recorded["commands"], json.dumps), "modules": _lines(modules)}
    return _lines(parts) + "\n"


def _lines(values: dict[str, Any], write=str) -> str:
    lines = (f"{json.dumps(name)}: {write(values[name])}" for name in sorted(values))
    return "{\n" + ",\n".join(lines) + "\n}"


def _entry(value) -> dict[str, Any]:
    entry: dict[str, Any] = {"parameters": _parameters(value)}
    if inspect.isclass(value) and issubclass(value, Enum):
        entry["is_enum"] = True
    if inspect.isclass(value):
        names = [name for name in public_members(value) if not name.startswith("_")]
        entry["members"] = {name: _parameters(getattr(value, name, None)) for name in names}
    return entry


def _parameters(value: object) -> Parameters:
    """The parameters, or None if the value is not callable or has no signature."""
    try:
        parameters = inspect.signature(value).parameters if callable(value) else None
    except (TypeError, ValueError):
        return None
    if parameters is None:
        return None
    return [
        [parameter.name, parameter.kind.name, parameter.default is not parameter.empty]
        for parameter in parameters.values()
    ]


@cache
def _commands() -> dict[str, list[str]]:
    commands: dict[str, list[str]] = {}
    pending = [[name] for name in COMMAND.findall(_help())]
    for command in pending:
        text = _help(*command)
        commands[" ".join(command)] = sorted({*OPTION.findall(text)})
        if "COMMAND" in text.partition("\n")[0]:
            pending += [[*command, name] for name in COMMAND.findall(text)]
    return commands


def _help(*command: str) -> str:
    with redirect_stdout(io.StringIO()) as output:
        call([*command, "--help"])
    return output.getvalue()


def missing(before: dict[str, Any], now: dict[str, Any]) -> Iterator[str]:
    """What was in `before` and is missing or incompatible in `now`."""
    for module, names in before["modules"].items():
        for name, previous in names.items():
            path = f"leftfold.{module}.{name}".replace("..", ".")
            current = now["modules"].get(module, {}).get(name)
            if current is None:
                yield f"{path} is gone"
                continue
            if not current.get("is_enum"):  # An enum's signature is Python's, and varies with it.
                yield from _changed(path, previous["parameters"], current["parameters"])
            for member, parameters in previous.get("members", {}).items():
                member_path = f"{path}.{member}"
                if member in current.get("members", {}):
                    yield from _changed(member_path, parameters, current["members"][member])
                else:
                    yield f"{member_path} is gone"
    for command, options in before["commands"].items():
        if command not in now["commands"]:
            yield f"leftfold {command} is gone"
        for option in {*options} - {*now["commands"].get(command, options)}:
            yield f"leftfold {command} {option} is gone"


def _changed(path: str, before: Parameters, now: Parameters) -> Iterator[str]:
    """Report what would break old calls: parameters must remain, positional ones must keep their
    order, and new ones must have defaults."""
    if before is None:
        return
    if now is None:
        yield f"{path} no longer has a signature"
        return
    defaults = {name: default for name, _, default in now}
    for name, _, default in before:
        if name not in defaults:
            yield f"{path}: argument {name} is gone"
        elif default and not defaults[name]:
            yield f"{path}: argument {name} no longer has a default"
    positional = [name for name, kind, _ in before if kind in POSITIONAL]
    if [name for name, kind, _ in now if kind in POSITIONAL][: len(positional)] != positional:
        yield f"{path}: the order of its arguments has changed"
    known = {name for name, _, _ in before}
    for name, kind, default in now:
        if name not in known and not default and not kind.startswith("VAR_"):
            yield f"{path}: the new argument {name} has no default"
