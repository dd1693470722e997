"""`leftfold config`: the settings that `leftfold run` would use here, and the source of each.

It checks the names, types and ranges in every table of the file as `run` and its servers do, but starts
nothing and never prints a token. It does not check whether addresses and certificates are usable.

A `Setting` is a value with a text that names its source. The output has a table for `run`, one for
the app's own settings, and one for each configured server, such as `web`.
"""

import json as json_module
import os
import sys
from pathlib import Path

import attrs
from cyclopts import App, Argument

from ...runtime.builds import load_app
from ...runtime.protocol.client_frames import TOKEN_VARIABLE
from ...runtime.replica.config import ReplicaConfig
from ...runtime.replica.settings_file import SettingsFile
from ...runtime.replica.start_options import BACKUP_OPTIONS, NEVER, START_NAME, StartOptions
from ..backups.sidecar import backup_arguments
from ..replicas.configured_app import configured_app
from ..replicas.own_routes import OwnRoutes, own_routes
from ..replicas.run_settings import (
    Setting,
    misspelled_variables,
    options_of,
    server_settings_of,
    settings_of,
)
from ..terminal.periods import parse_forget_after, parse_keep_history, parse_period_or_never
from ..terminal.spellings import Directory
from .fix import fix
from .parts.run_backups import DEFAULTS
from .run import run
from .web import web

SERVERS = {"web": web, "fix": fix}
DEFAULT = "default"
OPTION_OF_START_KEY = {"resp_port": "resp", "insecure": "insecure-i-know"}
"""The keys of start.json that differ from their option's name, each with that name. A replica
remembers the options of its last start in that file."""


def config(
    *,
    config: Path | None = None,
    directory: Directory = None,
    json: bool = False,
) -> None:
    """Check and show the settings of `leftfold run`, and where each comes from.

    Parameters
    ----------
    config
        The config file. Default: LEFTFOLD_CONFIG, or leftfold.toml if it exists.
    directory
        The replica's data directory, if the settings do not specify one.
    json
        Print one JSON object.
    """
    file = SettingsFile.find(config)
    options, servers = checked_options(file, directory)
    warnings = list(misspelled_variables(list(options)))
    app_settings = {
        name: Setting(value, file.place("app", name)) for name, value in file.table("app").items()
    }
    if options["app"].value:
        app, app_warnings = configured_app(options["app"].value, file)
        defaults = load_app.settings_of(app).defaults
        app_settings = {
            name: Setting(value, DEFAULT) for name, value in defaults.items()
        } | app_settings
        warnings += app_warnings
    for warning in warnings:
        print(f"leftfold: {warning}", file=sys.stderr)
    tables = {"run": options, "app": app_settings, **servers}
    if json:
        fields = {
            title: {name: attrs.asdict(setting) for name, setting in table.items()}
            for title, table in tables.items()
        }
        print(json_module.dumps({"file": file.path, **fields}, default=str))
        return
    for title, table in tables.items():
        print(f"[{title}]")
        # Settings that have been given come first, and the defaults last.
        for name, setting in sorted(table.items(), key=lambda item: item[1].source == DEFAULT):
            value = json_module.dumps(setting.value, default=str, ensure_ascii=False)
            line = f"# {name} is not set" if setting.value is None else f"{name} = {value}"
            print(f"{line:<44}  # {setting.source}")


def checked_options(
    file: SettingsFile, directory: Path | None
) -> tuple[dict[str, Setting], dict[str, dict[str, Setting]]]:
    """Return the settings of `run`, and of each of its servers. Raises OperatorError."""
    options = _options(file, directory)
    servers = {name: _server_options(name, file) for name in SERVERS if name in file.tables}
    if routes := own_routes(file):
        servers["routes"] = _route_settings(routes, file)
    # The rest is parsed only to raise for an invalid value.
    parse_forget_after(options["forget-after"].value)
    parse_period_or_never(options["keep-before-release"].value)
    parse_keep_history(options["keep-history"].value)
    if options["backup"].value not in (None, "", NEVER):
        suffixes = ("", "-every", "-keep", "-max-age", "-encrypt-to")
        values = [options[f"backup{suffix}"].value for suffix in suffixes]
        backup_arguments(options["dir"].value, *values)
    return options, servers


def _route_settings(routes: OwnRoutes, file: SettingsFile) -> dict[str, Setting]:
    table = file.table("routes")
    return {
        name: Setting(value or None, file.place("routes", name) if name in table else DEFAULT)
        for name, value in attrs.asdict(routes).items()
    }


def _options(file: SettingsFile, directory: Path | None) -> dict[str, Setting]:
    """Return each option of `leftfold run` with its value and source. A value from the config file
    or the environment overrides the one that the replica remembers from its last start, which
    overrides the default."""
    options = options_of(App(default_command=run).assemble_argument_collection())
    explicit = settings_of(options, file)
    if directory is not None:
        explicit["dir"] = Setting(directory, "--dir")
    defaults = _defaults(options)
    # Some defaults are not in the signature of `run`, but in ReplicaConfig and, for backups, in
    # DEFAULTS.
    for name in ("host", "port", "election_ms", "priority"):
        default = attrs.fields_dict(ReplicaConfig)[name].default
        defaults[name.replace("_", "-")] = Setting(default, DEFAULT)
    defaults |= {
        name.replace("_", "-"): Setting(value, DEFAULT) for name, value in DEFAULTS.items()
    }
    data_directory = Path((defaults | explicit)["dir"].value)
    for key, value in attrs.asdict(StartOptions.load(data_directory)).items():
        name = OPTION_OF_START_KEY.get(key, key.replace("_", "-"))
        # Two remembered values also yield to settings of another name: the token file to a token in
        # the environment, and all backup options to an explicit `backup`.
        is_overridden = name == "token-file" and os.environ.get(TOKEN_VARIABLE)
        is_overridden = is_overridden or (key in BACKUP_OPTIONS and "backup" in explicit)
        if value is not None and name in defaults and not is_overridden:
            defaults[name] = Setting(value, str(data_directory / START_NAME))
    return defaults | explicit


def _server_options(name: str, file: SettingsFile) -> dict[str, Setting]:
    options = options_of(App(default_command=SERVERS[name]).assemble_argument_collection())
    return _defaults(options) | server_settings_of(name, options, file)


def _defaults(options: dict[str, Argument]) -> dict[str, Setting]:
    return {
        name: Setting(None if option.required else option.field_info.default, DEFAULT)
        for name, option in options.items()
    }
