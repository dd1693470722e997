"""leftfold.toml: finds the file, reads its tables, and locates the line of each name.

    [run]    options of `leftfold run`; tools/replicas/run_settings.py checks them
    [app]    the application's own settings (actors/settings.py)
    [web]    options of `leftfold web`
    [fix]    options of `leftfold fix`
    [mirror] options of `leftfold mirror`
    [routes] a service beside the web server (tools/replicas/own_routes.py)

Every mistake is an OperatorError with the file and the line.
"""

import difflib
import json
import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any
lazy import tomllib

from attrs import field, frozen

from ..errors import OperatorError

FILE_NAME = "leftfold.toml"
FILE_VARIABLE = "LEFTFOLD_CONFIG"
TABLES = ("run", "app", "web", "fix", "mirror", "routes")
KEY = re.compile(r"""\s*(\[*)([\w\s."'-]+)[=\]]""")
"""Matches a line that begins a table or sets a key. Group 1 has a table's opening brackets, and
group 2 the dotted name."""


@frozen
class SettingsFile:
    """The contents of a config file; empty if there is none."""

    path: Path | None = None
    text: str = ""
    tables: dict[str, Any] = field(factory=dict[str, Any])

    @classmethod
    def find(cls, given_path: Path | None = None, directory: Path = Path(".")) -> SettingsFile:
        """Read the given file, or else the one in LEFTFOLD_CONFIG, or else the one in the
        directory."""
        explicit = given_path or os.environ.get(FILE_VARIABLE)
        path = Path(explicit or directory / FILE_NAME)
        if not explicit and not os.path.lexists(path):
            return cls()
        try:
            text = path.read_text(encoding="utf-8-sig")
            file = cls(path, text, tomllib.loads(text))
        except OSError as error:
            raise OperatorError(
                f"Cannot read the settings in {path}: {error.strerror}. Name a file that this user can read."
            ) from None
        except ValueError as error:
            raise OperatorError(f"{path} is not valid TOML: {error}. Correct it there.") from None
        for name, value in file.tables.items():
            if not isinstance(value, dict):
                raise OperatorError(
                    f"{file.place(name)}: {name} is not in a table. Put it under [run] or [app]."
                )
            if name not in TABLES:
                raise OperatorError(
                    f"{file.place(name)}: there is no table [{name}]. {nearest(name, TABLES)}"
                )
        return file

    def table(self, name: str) -> dict[str, Any]:
        """Return the values of a table by name."""
        return self.tables.get(name, {})

    def app_values(self) -> dict[str, str]:
        """Return the values of [app], each as JSON."""
        values: dict[str, str] = {}
        for name, value in self.table("app").items():
            try:
                values[name] = json.dumps(value, sort_keys=True)
            except TypeError:
                raise OperatorError(
                    f"{self.place('app', name)}: {name} holds a date or a time. Write it in quotes."
                ) from None
        return values

    def place(self, *keys: str) -> str:
        """Return FILE:LINE of a table, or of a name in it. tomllib has no line numbers, so this
        searches the text. If the name is not found, the result is the line of its table, or else
        just the file."""
        table: tuple[str, ...] = ()
        for number, line in enumerate(self.text.split("\n"), 1):
            if match := KEY.match(line):
                opening_brackets, dotted_name = match.groups()
                names = tuple(name.strip(" \t\"'") for name in dotted_name.split("."))
                if opening_brackets:
                    table = names
                    full_name = names
                else:
                    full_name = table + names
                if full_name[: len(keys)] == keys:
                    return f"{self.path}:{number}"
        return self.place(*keys[:-1]) if len(keys) > 1 else str(self.path)


def nearest(name: str, known: Iterable[str]) -> str:
    """Return a message that suggests the closest known name, or lists them all."""
    names = list(known)
    close = difflib.get_close_matches(name, names, 1)
    return f"Did you mean {close[0]}?" if close else f"There are: {', '.join(names) or 'none'}."
