"""An application's own settings: `setting("limit", 1000)` gives a value of `[app]` in leftfold.toml.

The values that an application reads at import time are part of its build. So the log keeps them
with its sources, a replay sees the values of that time, and new values take effect at one entry on
all replicas. Reading the file is left to runtime/builds/load_app.py, and switching between builds to
runtime/builds/build_loader.py. A program that imports the application itself, such as a client or a
test, gets the defaults.
"""

import json
from collections.abc import Mapping
from typing import Any, TypeVar

from attrs import define, field

from .errors import DefinitionError

T = TypeVar("T")
KINDS: dict[type, str] = {
    bool: "true or false",
    int: "an integer",
    float: "a number",
    str: "a quoted string",
    list: "a list",
    dict: "a table",
}


@define(eq=False)
class AppSettings:
    """The settings of one build."""

    values: Mapping[str, str] = field(factory=dict[str, str])
    """Each value as JSON, by name. Every reader parses its own copy, and gets the same order of
    keys."""
    defaults: dict[str, object] = field(factory=dict[str, object])
    """The default of each setting that the app has asked for."""


_in_use = AppSettings()


def use_settings(settings: AppSettings) -> AppSettings:
    """Make `setting` read from these values. Returns the previous ones."""
    global _in_use
    before, _in_use = _in_use, settings
    return before


def setting(name: str, default: T) -> T:
    """The value of `name` under `[app]` in leftfold.toml, or else `default`. The value must have
    the same type as `default`.

    Call it at the top level of a module. Anyone who can read the log can read the value.

        ORDER_LIMIT = setting("order-limit", 100)
    """
    kind = type(default)
    if kind not in KINDS:
        raise DefinitionError(
            f"The default of the setting {name} is a {kind.__name__}: use bool, int, float, str, list or dict"
        )
    _in_use.defaults[name] = default
    if name not in _in_use.values:
        return default
    value: Any = json.loads(_in_use.values[name])
    if kind is float and type(value) is int:  # Accept `2` for `2.0`.
        value = json.loads(_in_use.values[name], parse_int=float)
    if type(value) is not kind:
        raise DefinitionError(
            f"The setting {name} under [app] is {_in_use.values[name]}: write {KINDS[kind]}"
        )
    return value
