"""`leftfold config`: the settings with which `leftfold run` would start here, and where each is from.

It checks names, types and ranges as a start does, starts nothing, and never prints a token. Whether
addresses and certificates can be used is left to the start.
"""

import json as json_module
import sys
from pathlib import Path
from typing import Annotated

import attrs
from cyclopts import App, Parameter

from ...runtime.logic import load_app
from ...runtime.replica.config import ReplicaConfig
from ...runtime.replica.settings_file import SettingsFile
from ...runtime.replica.start_options import START_NAME, StartOptions
from ..backups.beside import backup_arguments
from ..replicas.configured_app import configured_app
from ..replicas.replica_tokens import HIDDEN
from ..replicas.run_settings import Setting, misspelt_variables, options_of, settings_of
from .run import run

DEFAULT = "default"
LAST_START = {"resp_port": "resp", "insecure": "insecure-i-know"}
"""The options that have another name in start.json."""


def config(
    *,
    config: Path | None = None,
    directory: Annotated[Path | None, Parameter(name=["--dir", "-d"])] = None,
    json: bool = False,
) -> None:
    """Check and show the settings of `leftfold run`, and where each comes from.

    Parameters
    ----------
    config
        The config file. Default: LEFTFOLD_CONFIG, or leftfold.toml if it exists.
    directory
        The replica's data directory, if the settings do not name it.
    json
        Print one JSON object.
    """
    file = SettingsFile.find(config)
    options = _options(file, directory)
    warnings = list(misspelt_variables(list(options)))
    own = {
        name: Setting(value, file.place("app", name)) for name, value in file.table("app").items()
    }
    if options["app"].value:
        app, more = configured_app(options["app"].value, file)
        defaults = load_app.settings_of(app).defaults
        own = {name: Setting(value, DEFAULT) for name, value in defaults.items()} | own
        warnings += more
    if options["backup"].value:
        backup_arguments(
            *(options[name].value for name in ("dir", "backup", "backup-every", "backup-keep"))
        )
    for warning in warnings:
        print(f"leftfold: {warning}", file=sys.stderr)
    tables = {"run": options, "app": own}
    if json:
        facts = {
            title: {name: attrs.asdict(one) for name, one in table.items()}
            for title, table in tables.items()
        }
        print(json_module.dumps({"file": file.path, **facts}, default=str))
        return
    for title, table in tables.items():
        print(f"[{title}]")
        for name, one in sorted(table.items(), key=lambda item: item[1].source == DEFAULT):
            value = json_module.dumps(one.value, default=str, ensure_ascii=False)
            line = f"# {name} is not set" if one.value is None else f"{name} = {value}"
            print(f"{line:<44}  # {one.source}")


def _options(file: SettingsFile, directory: Path | None) -> dict[str, Setting]:
    options = options_of(App(default_command=run).assemble_argument_collection())
    given = settings_of(options, file)
    if directory is not None:
        given["dir"] = Setting(directory, "--dir")
    if "token" in given:
        given["token"] = Setting([HIDDEN for _ in given["token"].value], given["token"].source)
    found = {
        name: Setting(None if one.required else one.field_info.default, DEFAULT)
        for name, one in options.items()
    }
    for name in ("host", "port", "election_ms"):
        default = attrs.fields_dict(ReplicaConfig)[name].default
        found[name.replace("_", "-")] = Setting(default, DEFAULT)
    data = Path((found | given)["dir"].value)
    for key, value in attrs.asdict(StartOptions.load(data)).items():
        name = LAST_START.get(key, key.replace("_", "-"))
        if value is not None and name in found and not (name == "token-file" and "token" in given):
            found[name] = Setting(value, str(data / START_NAME))
    return found | given
