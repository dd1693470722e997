"""Fills in a command's options from LEFTFOLD_* variables and from leftfold.toml.

`leftfold run` reads the variables and the table `[run]`. The servers (`leftfold web`, `fix` and
`mirror`) read only their own tables. `App`, `Argument` and `Token` are those of cyclopts, the
command line parser, to which a setting is handed as if it had been typed.

A flag overrides a variable, and a variable overrides leftfold.toml. Names, types and ranges come
from the command's signature, so every flag is also a setting. An invalid value is reported with its
source, even if a flag overrides it. Options set in none of the three are left to the command, which
uses the member's last start or the default.

`fill_in` and `fill_in_server` complete a command that is being parsed. The functions `configured*`
read the same settings for other commands. Both go through `settings_of` or `server_settings_of`,
which read the sources (`_from_environment`, `_from_file`) and check each value (`_checked`).
"""

import difflib
import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, cast, get_args, get_origin

from attrs import evolve, frozen
from cyclopts import App, Argument, ArgumentCollection, Token

from ...actors.settings import KINDS
from ...runtime.errors import OperatorError
from ...runtime.protocol.client_frames import TOKEN_VARIABLE
from ...runtime.replica.settings_file import SettingsFile, nearest
from ...runtime.replica.start_options import NEVER
from ..terminal.option_ranges import Port
lazy from ...runtime.gateway.local_users import can_tell_users
lazy from .sidecar_code import sidecar_code

PREFIX = "LEFTFOLD_"
CONSENT = "insecure-i-know"
PATHS = (
    "dir",
    "old-sources",
    "tls-certificate",
    "tls-key",
    "tls-authority",
    "token-file",
    "backup",
    "static",
    "members",
    "dictionary",
    "report-to",
)
"""The options whose paths, in a config file, are relative to that file's folder, wherever the
replica is started."""
SHARED = (
    *("backup", "backup-every", "backup-keep", "backup-max-age", "backup-encrypt-to"),
    *("forget-after", "keep-history", "keep-before-release"),
    *("snapshot-log-mib", "snapshot-replay-s", "snapshot-at-stop"),
    *("memory-max-gib", "disk-max-gib"),
    *("slow-ms", "handler-budget-ms", "query-budget-ms", "drain-s", "placement", "election-ms"),
    *("any-build", "follower-logs", "fast-path"),
)
"""The settings that suit every replica of an app, wherever it runs and whichever cluster it is in."""
BOOLEANS = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}


@frozen
class Setting:
    """A value, and where it comes from."""

    value: Any
    source: str


def options_of(arguments: ArgumentCollection) -> dict[str, Argument]:
    """The options that are settings, by their names in the file."""
    named = {option.name.removeprefix("--").lower(): option for option in arguments if option.show}
    return {name: option for name, option in named.items() if name not in ("config", "alone")}


def fill_in(arguments: ArgumentCollection) -> None:
    """Fill in the options that were not given as flags. Raises OperatorError."""
    flags = {option.name: option.tokens[-1].value for option in arguments if option.tokens}
    options = options_of(arguments)
    # --end-with marks a replica that `leftfold up` or another command has started for itself. Such
    # a replica must not join the file's cluster, so it takes no settings.
    if "--end-with" in flags:
        _take_consent(options)
        return
    file = SettingsFile.find(Path(flags["--config"]) if "--config" in flags else None)
    for name, setting in settings_of(options, file).items():
        if "--alone" in flags and name != "app":
            continue
        _set(name, options[name], setting)


def _take_consent(options: dict[str, Argument]) -> None:
    """Take --insecure-i-know, the consent to run without a token, from its variable. This applies
    only where the system cannot tell which local user has opened a connection.
    """
    if _variable(CONSENT) in os.environ and CONSENT in options and not can_tell_users():
        for name, setting in _from_environment({CONSENT: options[CONSENT]}):
            _set(name, options[name], setting)


def fill_in_server(table: str, arguments: ArgumentCollection) -> None:
    """Fill in the options of `leftfold web`, `fix` or `mirror`. It reads no variables:
    LEFTFOLD_PORT is the replica's."""
    flags = {argument.name: argument.tokens[-1].value for argument in arguments if argument.tokens}
    options = options_of(arguments)
    file = sidecar_code().settings_file(Path(flags["--config"]) if "--config" in flags else None)
    explicit = {name for name, option in options.items() if option.tokens}
    if "dir" in explicit:
        explicit.add("connect")  # Otherwise the file's addresses would override the flag.
    # --omit adds to the file's list. If it replaced the list, the fields in the file would be
    # published.
    explicit.discard("omit")
    for name, setting in server_settings_of(table, options, file).items():
        if name not in explicit:
            _set(name, options[name], setting)


def configured(run: Callable[..., object], file: SettingsFile) -> dict[str, Any]:
    """The values that `leftfold run` would take from the environment and this file, for a command
    that starts or deploys a replica in its place. Raises OperatorError."""
    options = options_of(App(default_command=run).assemble_argument_collection())
    return {name: setting.value for name, setting in settings_of(options, file).items()}


def check_server_settings(server: Callable[..., object], table: str, file: SettingsFile) -> None:
    """Raise OperatorError if this server's command would refuse a setting in its table."""
    _from_file(options_of(App(default_command=server).assemble_argument_collection()), file, table)


def configured_location(file: SettingsFile) -> dict[str, Setting]:
    """The settings `dir`, `host` and `port`. A mistake in another does not keep an operator from
    reaching the replica. Raises OperatorError."""

    # This stand-in for the command has only the wanted options, so only those are checked.
    def location(*, dir: str = "", host: str = "", port: Port = 0) -> None: ...

    return _only(location, file)


def configured_access(file: SettingsFile) -> dict[str, str]:
    """The file's values of `dir`, `tls-authority` and `token-file`."""

    def access(*, dir: str = "", tls_authority: str = "", token_file: str = "") -> None: ...

    return {name: setting.value for name, setting in _only(access, file).items()}


def _only(command: Callable[..., None], file: SettingsFile) -> dict[str, Setting]:
    """Return the settings of `[run]` and the environment that are parameters of `command`."""
    options = options_of(App(default_command=command).assemble_argument_collection())
    table = {name: value for name, value in file.table("run").items() if name in options}
    return settings_of(options, evolve(file, tables={"run": table}))


def server_settings_of(
    table: str, options: dict[str, Argument], file: SettingsFile
) -> dict[str, Setting]:
    """The settings in the table, whose app defaults to that of `[run]`. Raises OperatorError."""
    settings = _from_file(options, file, table)
    if "app" in options and isinstance(app := file.table("run").get("app"), str):
        settings.setdefault("app", Setting(app, file.place("run", "app")))
    return settings


def configured_backup_keys() -> list[str]:
    """The public keys that a replica started here would encrypt to. Raises OperatorError."""
    name = "backup-encrypt-to"
    if text := os.environ.get(_variable(name)):
        return _items(name, text)
    file = SettingsFile.find()
    return _strings(name, file.table("run").get(name, []), file.place("run", name))


def _set(name: str, option: Argument, setting: Setting) -> None:
    values: list[object] = setting.value if _is_list(option) else [setting.value]
    for value in values:
        option.append(Token(keyword=f"--{name}", value=str(value), source=setting.source))


def settings_of(options: dict[str, Argument], file: SettingsFile) -> dict[str, Setting]:
    """The settings from the environment and the file, unless overridden. Raises OperatorError."""
    given_as_flags = {name for name, option in options.items() if option.tokens}
    from_environment = dict(_from_environment(options))
    from_file = _from_file(options, file)
    if "tls-certificate" not in {*given_as_flags, *from_environment, *from_file}:
        # This replica has no TLS. So LEFTFOLD_TLS_AUTHORITY, if set, is meant for the operator's
        # commands, which read the same variable.
        from_environment.pop("tls-authority", None)
    # LEFTFOLD_TOKEN is no option's variable, but it overrides the config's `token-file` as if it
    # were.
    if os.environ.get(TOKEN_VARIABLE):
        from_file.pop("token-file", None)
    settings: dict[str, Setting] = {}
    # Each layer gives only the names that neither a flag nor an earlier layer has set.
    for layer in (from_environment, from_file):
        for name, setting in layer.items():
            if name not in given_as_flags and name not in settings:
                settings[name] = setting
    return settings


def misspelled_variables(names: list[str]) -> Iterator[str]:
    """Yield a warning for each variable that nearly matches an option.

    Other variables with the prefix may belong to someone else.
    """
    known = [_variable(name).removeprefix(PREFIX) for name in names]
    for variable in sorted(os.environ):
        name = variable.removeprefix(PREFIX)
        if variable.startswith(PREFIX) and name not in known and variable != TOKEN_VARIABLE:
            for close in difflib.get_close_matches(name, known, n=1, cutoff=0.75):
                yield f"{variable} is not a setting, and is ignored. Did you mean {PREFIX}{close}?"


def _variable(name: str) -> str:
    return PREFIX + name.upper().replace("-", "_")


def _from_environment(options: dict[str, Argument]) -> Iterator[tuple[str, Setting]]:
    for name, option in options.items():
        variable = _variable(name)
        text = os.environ.get(variable, "")
        # Kubernetes sets LEFTFOLD_PORT to a tcp:// address wherever a service is called leftfold.
        if not text or (name == "port" and text.startswith("tcp://")):
            continue
        value: object = text
        if _is_list(option):
            value = _items(name, text)
        else:
            kind = _kind(option)
            try:
                value = BOOLEANS[text.lower()] if kind is bool else kind(text)
            except KeyError, ValueError:
                raise OperatorError(f"{variable} is {text!r}: write {KINDS[kind]}.") from None
        yield name, _checked(name, option, value, variable)


def _items(name: str, text: str) -> list[str]:
    """Split the text of an environment variable into the values of a list option."""
    if name == "backup-encrypt-to":
        # An SSH key has spaces. Text without any key is kept, to be refused rather than ignored.
        return re.findall(r"ssh-[^,\n]+|[^,\s]+", text) or [text]
    return text.replace(",", " ").split()


def _from_file(
    options: dict[str, Argument], file: SettingsFile, table: str = "run"
) -> dict[str, Setting]:
    settings: dict[str, Setting] = {}
    for name, value in file.table(table).items():
        source = file.place(table, name)
        if name not in options:
            raise OperatorError(f"{source}: there is no setting {name}. {nearest(name, options)}")
        settings[name] = _checked(name, options[name], value, source)
        # Make a path relative to the file's folder. `backup` may also be NEVER, or a URL.
        is_path = name in PATHS and (name, value) != ("backup", NEVER)
        if is_path and value and "://" not in value and file.path is not None:
            settings[name] = Setting(str(file.path.parent / os.path.expanduser(value)), source)
    return settings


def _checked(name: str, option: Argument, value: object, source: str) -> Setting:
    if _is_list(option):
        return Setting(_strings(name, value, source), source)
    kind = _kind(option)
    is_int_for_float = kind is float and type(value) is int
    if type(value) is not kind and not is_int_for_float:
        raise OperatorError(f"{source}: {name} must be {KINDS[kind]}.")
    for validator in cast(tuple[Callable[..., None], ...], option.parameter.validator):
        try:
            validator(kind, value)
        except ValueError as error:
            raise OperatorError(f"{source}: {name} cannot be {value}. {error}") from None
    return Setting(value, source)


def _strings(name: str, value: object, source: str) -> list[str]:
    items = cast(list[object], value) if isinstance(value, list) else [value]
    if not all(isinstance(item, str) for item in items):
        raise OperatorError(f"{source}: {name} must be a list of quoted strings.")
    return cast(list[str], items)


def _is_list(option: Argument) -> bool:
    return get_origin(option.hint) is tuple


def _kind(option: Argument) -> type:
    """Return the option's scalar type, wherever it is nested in the hint. The default is str."""
    hints: list[Any] = [option.hint]
    # The loop appends to `hints`, and so visits every level.
    for hint in hints:
        hints += get_args(hint)
    return next((kind for kind in (bool, int, float) if kind in hints), str)
