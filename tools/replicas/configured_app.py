"""Imports an application before its replica starts, and finds settings that would have no effect.

An app reads its settings by calling `setting(NAME, ...)` while it is imported. A name under `[app]`
in leftfold.toml that the app never asks for is an error. If the app's own modules read an
environment variable, that gets a warning, since the logic process, which runs the app, does not
inherit the environment.
"""

from ...actors import App
from ...runtime.builds.environment_reads import variables_read
from ...runtime.builds.load_app import load_app, settings_of
from ...runtime.errors import OperatorError
from ...runtime.replica.environment import environment_warnings
from ...runtime.replica.settings_file import SettingsFile, nearest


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

    With `strict=False`, the file may be meant for another app, so its settings are ignored if this
    app declares none.
    """
    values = file.app_values()
    with variables_read(name) as variables:
        app = load_app(name, settings=values)
    declared = settings_of(app).defaults
    for key in values:
        if key not in declared and (strict or declared):
            raise OperatorError(
                f"{file.place('app', key)}: {name} has no such setting: it does not call "
                f'setting("{key}", ...) while it is imported. {nearest(key, declared)}'
            )
    return app, environment_warnings(variables)
