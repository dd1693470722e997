"""Imports an application before its replica starts, and finds settings that would have no effect.

A name under `[app]` that the application does not ask for is an error. An environment variable that
its own modules read gets a warning, since the logic process does not inherit it. Reads by
libraries, and later reads by handlers, are not detected.
"""

import os
import sys
import sysconfig
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from ...actors import App
from ...runtime.builds.code_hash import INSTALLED, OWN
from ...runtime.builds.load_app import load_app, settings_of
from ...runtime.errors import OperatorError
from ...runtime.replica.settings_file import SettingsFile, nearest
from ...runtime.supervisor.supervisor import INHERITED


def default_app(command: str) -> str:
    """The app that leftfold.toml names, for a command that was given none. Raises OperatorError."""
    app = SettingsFile.find().table("run").get("app")
    if not isinstance(app, str):
        raise OperatorError(
            f"Name the app, as in `leftfold {command} shop:app`, or set `app` under [run] in "
            "leftfold.toml. `leftfold new NAME` creates a project."
        )
    return app


def configured_app(name: str, file: SettingsFile, *, strict: bool = True) -> tuple[App, list[str]]:
    """Return the App and any warnings about it. Raises OperatorError.

    Unless `strict`, the file may be meant for another app.
    """
    values = file.app_values()
    with _variables_read(name.partition(":")[0].partition(".")[0]) as variables:
        app = load_app(name, settings=values)
    declared = settings_of(app).defaults
    for key in values:
        if key not in declared and (strict or declared):
            raise OperatorError(
                f'{file.place("app", key)}: {name} does not ask for setting("{key}", ...) while '
                f"it is imported. {nearest(key, declared)}"
            )
    return app, [
        f"{location} reads {variable} from the environment, which handlers do not have: replicas "
        "and replays would differ. Put the value under [app] in leftfold.toml, and read it with "
        "leftfold.setting()."
        for variable, location in variables.items()
        if variable not in INHERITED
    ]


@contextmanager
def _variables_read(package: str) -> Generator[dict[str, str]]:
    """Record the environment variables that an app reads in the block, each with its FILE:LINE."""
    reads: dict[str, str] = {}
    environ: Any = type(os.environ)
    original = environ.__getitem__
    standard = ("<", sysconfig.get_path("stdlib"))

    def recording_getitem(self: object, key: str) -> str:
        value = original(self, key)
        frame = sys._getframe(1)  # pyright: ignore[reportPrivateUsage]
        while frame.f_back and frame.f_code.co_qualname in (
            "Mapping.get",
            "Mapping.__contains__",
            "getenv",
        ):
            frame = frame.f_back
        top = frame.f_globals.get("__name__", "").partition(".")[0]
        file = frame.f_code.co_filename
        is_library = file.startswith(standard) or not INSTALLED.isdisjoint(Path(file).parts)
        if top != OWN and (top == package or not is_library):
            reads.setdefault(os.fsdecode(key), f"{file}:{frame.f_lineno}")
        return value

    environ.__getitem__ = recording_getitem
    try:
        yield reads
    finally:
        environ.__getitem__ = original
