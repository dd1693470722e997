"""The table [routes] of leftfold.toml: the paths of a site that a service of the app's own answers.

An example is a login service under /auth/. `leftfold dev` and `leftfold deploy` put that service
and the web server behind one origin. The checks here guarantee that no value needs quoting in a
proxy's configuration or a systemd unit, and that no path hides a path of leftfold's web server.
"""

import re
from typing import Any, cast

from attrs import frozen

from ...runtime.errors import OperatorError
from ...runtime.replica.settings_file import SettingsFile, nearest

CONNECT_VARIABLE = "LEFTFOLD_CONNECT"
"""Tells the service and the caller function where the replicas are."""
TABLE = "routes"
NAMES = ("paths", "app", "port")
DEFAULT_ROUTES_PORT = 9000
PORT_MAX = 65_535
PATH = re.compile(r"(/\w[\w.-]*)+/", re.ASCII)
APP = re.compile(r"\w+(\.\w+)*:\w+(\.\w+)*")
WEB_SERVER_PATHS = ("/ask/", "/query/", "/events/", "/leftfold/", "/healthz/")


@frozen
class OwnRoutes:
    """The service, and the requests that go to it."""

    paths: tuple[str, ...]
    """Prefixes such as /auth/, which the service gets unchanged."""
    app: str = ""
    """An ASGI app as module:attribute. Empty if the author starts the service."""
    port: int = DEFAULT_ROUTES_PORT


def own_routes(file: SettingsFile) -> OwnRoutes | None:
    """The routes that this file declares, if any. Raises OperatorError."""
    if TABLE not in file.tables:
        return None
    table = file.table(TABLE)
    for name in table:
        if name not in NAMES:
            raise _mistake(file, name, f"is not a setting of [routes]. {nearest(name, NAMES)}")
    app, port = table.get("app", ""), table.get("port", DEFAULT_ROUTES_PORT)
    if "app" in table and not (isinstance(app, str) and APP.fullmatch(app)):
        raise _mistake(file, "app", 'must name an ASGI app, as in app = "routes:service".')
    if type(port) is not int or not 0 < port <= PORT_MAX:
        raise _mistake(file, "port", f"must be a number from 1 to {PORT_MAX}.")
    return OwnRoutes(_checked_paths(file, table.get("paths")), app, port)


def _checked_paths(file: SettingsFile, value: object) -> tuple[str, ...]:
    if not (isinstance(value, list) and value):
        raise _mistake(file, "paths", 'must list the service\'s paths, as in paths = ["/auth/"].')
    paths = cast("list[Any]", value)
    prefix = str(file.table("web").get("prefix", "")).rstrip("/")
    for path in paths:
        if not (isinstance(path, str) and PATH.fullmatch(path)):
            advice = 'Write it like "/auth/", with letters and digits between slashes.'
            raise _mistake(file, "paths", f"has {path!r}, which is no prefix of a path. {advice}")
        for taken in (prefix + each for each in WEB_SERVER_PATHS):
            if path.startswith(taken) or taken.startswith(path):
                reason = f"has {path}, but the web server needs {taken}. Choose another path."
                raise _mistake(file, "paths", reason)
    return tuple(dict.fromkeys(paths))


def _mistake(file: SettingsFile, name: str, problem: str) -> OperatorError:
    return OperatorError(f"{file.place(TABLE, name)}: {name} {problem}")
