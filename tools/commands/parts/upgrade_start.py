"""The part of `leftfold upgrade --check` that asks whether a replica would start with the new code.

It knows the config file and the variables, but not the replica's flags. It binds no port, and opens no
key or token file, since the replica is running and may belong to another user.
"""

import json
import subprocess
from importlib import import_module
from pathlib import Path

from ....actors import App
from ....runtime.builds.import_effects import in_child
from ....runtime.builds.load_app import load_function
from ....runtime.errors import OperatorError
from ....runtime.missing_packages import how_to_install, require_package
from ....runtime.replica.environment import clean_environment
from ....runtime.replica.settings_file import SettingsFile
from ....runtime.web.messages.web_schema import web_schema
from ...history.comparing.worker import command_for
from ...history.log_reader import History
from ...replicas.configured_app import configured_app
from ...replicas.local_cluster import CLUSTER_NAME
from ...replicas.run_settings import Setting
from ..config import checked_options

NEEDED_FILES = ("tls-certificate", "tls-key", "tls-authority", "token-file", "members")
"""The settings whose files must exist. Pages and dictionaries are left out, since they may be
installed together with the code."""


def check_start(name: str, history: History) -> list[str]:
    """Return the warnings about this app. Raises OperatorError if it would not start."""
    file, replica = SettingsFile.find(), history.directory.resolve()
    # The replicas of `leftfold up` do not read the config file.
    reads_file = not (replica.parent / CLUSTER_NAME).exists()
    app, warnings = configured_app(name, file, strict=reads_file)
    _import_as_replica(name, file, history.identity.hash_seed)
    if not reads_file:
        return warnings
    options, servers = checked_options(file, None)
    if options["metrics"].value is not None:
        require_package("prometheus-client")
    if "web" in servers:
        warnings += _check_web_server(app, servers["web"])
    if Path(options["dir"].value).resolve() == replica:  # A copy may be on another machine.
        for table in options, *servers.values():
            _require_files(table)
    return warnings


def _import_as_replica(name: str, file: SettingsFile, hash_seed: int) -> None:
    """Import the app in a new process, with the clean environment and the hash seed of a logic
    process. Raises OperatorError if that fails."""
    done = subprocess.run(
        [*command_for("upgrade_import", "commands.parts"), name],
        input=json.dumps(file.app_values()).encode(),
        env=clean_environment(hash_seed) | {"PYTHONDONTWRITEBYTECODE": "1"},
        capture_output=True,
        check=False,
    )
    if done.returncode:
        reason = (done.stdout or done.stderr).decode(errors="replace").strip()
        reason = reason or f"Importing {name} ends the process, with status {done.returncode}."
        raise OperatorError(f"A replica would not start. {reason}")


def _check_web_server(app: App, settings: dict[str, Setting]) -> list[str]:
    """Raise OperatorError if the web server would not start, since a replica is not ready without
    it. If only the caller function cannot be loaded, return a warning instead, since that function
    may need secrets that this shell lacks."""
    try:
        import_module("leftfold.runtime.web.process")
    except ModuleNotFoundError as error:
        package = str(error.name)
        raise OperatorError(f"The web server needs {package}: {how_to_install(package)}.") from None
    web_schema(app)
    caller = settings["caller"].value
    # Imported here, the caller function's module would count as part of the build.
    if caller and (reason := in_child(lambda: _obstacle_to_loading(caller))):
        return [f"The web server would not start in this environment. {reason}"]
    return []


def _obstacle_to_loading(caller: str) -> str:
    """Return why the caller function cannot be loaded, or "" if it can."""
    try:
        load_function(caller, "--caller")
    except OperatorError as error:
        return str(error)
    return ""


def _require_files(settings: dict[str, Setting]) -> None:
    for name, setting in settings.items():
        if name in NEEDED_FILES and setting.value and _is_missing(Path(setting.value)):
            raise OperatorError(
                f"{setting.source}: {setting.value} does not exist, so the replica would not become "
                f"ready. Provide it, or correct `{name}`."
            )


def _is_missing(path: Path) -> bool:
    """Tell whether a file is missing. One that this user may not look at counts as present, since
    the replica may run as another user."""
    try:
        path.stat()
    except OSError as error:
        return not isinstance(error, PermissionError)
    return False
