"""Warns when a release adds or changes a method that the web server's caller function calls.

The *caller function* is the app's login: it tells the web server who has sent a request. It is not
part of the build. A replica's web server runs the new one from its restart on, while the old build
stays active until the last replica has restarted. So the two need separate releases.

It reads the function's source, and imports nothing, since a login may need secrets. It follows names
through the project's own modules, so it misses a call whose name is computed. None of this is replicated.
"""

import ast
from collections import defaultdict
from collections.abc import Iterator
from importlib.util import resolve_name
from pathlib import Path

from ...actors.app import App
from ...actors.message import message_id
from ...actors.schema.field_compatibility import Schema
from ...actors.schema.routes import Route
from ..replica.settings_file import SettingsFile
from .code_hash import OWN, AppModule, ImportRoot, roots_of, statements_in

Mentions = dict[str, set[str]]
"""A map from each global name to the names that its definition uses. `def login(): User.find()`
gives {"login": {"User", "find"}}. The globals of all modules share one map."""


def login_warnings(old: Schema, app: App, file: SettingsFile) -> list[str]:
    """The warnings about a release from the `old` schema to this app, which is in the current
    directory."""
    caller = file.table("web").get("caller")
    if not isinstance(caller, str):
        return []
    new = app.shared_schema()
    changes = [
        f"{route.message.__qualname__}, {change}"
        for route in _routes_called_by(caller, app)
        if (change := _change_of(route, old, new))
    ]
    if not changes:
        return []
    return [
        (
            f"The caller function {caller} calls {', and '.join(changes)}. A restarted replica runs "
            "the new caller function before the new build is active, so logins may fail. Make two "
            "releases: first add new methods, and leave alone the caller function and what it calls. "
            "Then let it call the new methods."
        )
    ]


def _change_of(route: Route, old: Schema, new: Schema) -> str:
    """How the method differs for a client; empty if it does not."""
    new_message = new["messages"][str(route.message_id)]
    # A message without a fixed id can only be recognized by its name.
    if message_id(route.message) is None:
        name = new_message["name"]
        old_message = next(
            (each for each in old["messages"].values() if each["name"] == name), None
        )
    else:
        old_message = old["messages"].get(str(route.message_id))
    # "taken" describes the method that handles a message. Clients cannot call an internal one.
    if old_message is None or not old_message.get("taken") or old_message["taken"]["internal"]:
        return "which this release adds"
    if _layout(old_message) != _layout(new_message):
        return "whose arguments this release changes"
    if _reply_layouts(old_message, old) != _reply_layouts(new_message, new):
        return "whose reply this release changes"
    return ""


def _layout(message: Schema) -> tuple[object, object]:
    return message["version"], message["fields"]


def _reply_layouts(message: Schema, schema: Schema) -> list[object]:
    return [_layout(schema["messages"][str(id)]) if id else None for id in message["replies"]]


# What the function calls


def _routes_called_by(caller: str, app: App) -> list[Route]:
    """Return the commands and queries whose names the caller function mentions, directly or through
    the globals that it uses."""
    routes = [each for each in (app.commands | app.queries).values() if not each.method.internal]
    module, _, function = caller.partition(":")
    mentions = _mentions_in(module)
    # Do not follow the calls within a handler, since they stay within one build.
    for route in routes:
        mentions.pop(_name_parts(route)[0], None)
    reached, waiting = set[str](), {function}
    while waiting:
        reached |= waiting
        waiting = {name for each in waiting for name in mentions.get(each, ())} - reached
    return [route for route in routes if reached.issuperset(_name_parts(route))]


def _name_parts(route: Route) -> list[str]:
    """An actor's class and its method; or only the name of a function or of a message class."""
    return route.message.__qualname__.split(".")[-2:]


def _mentions_in(first: str) -> Mentions:
    """Collect the mentions in this module, and in the project's modules that it imports."""
    package = first.partition(".")[0]
    roots = [ImportRoot(Path.cwd()), *roots_of(package)]
    mentions: Mentions = defaultdict(set)
    seen, waiting = set[str](), [first]
    while waiting:
        name = waiting.pop()
        module = None if name in seen else _find(name, roots)
        seen.add(name)
        if module is None:
            continue
        for statement in statements_in(module.file):
            waiting += _imported_by(statement, module)
            _add_mentions(statement, mentions)
    return mentions


def _find(name: str, roots: list[ImportRoot]) -> AppModule | None:
    if name.partition(".")[0] in ("", OWN):
        return None
    found = (AppModule(name, file, root) for root in roots if (file := root.find(name)))
    return next(found, None)


def _imported_by(statement: ast.stmt, module: AppModule) -> Iterator[str]:
    """Yield the modules that a statement may import. A name after `from … import` may be a module
    too."""
    for node in ast.walk(statement):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.level <= len(module.package):
            relative = "." * node.level + (node.module or "")
            source = resolve_name(relative, ".".join(module.package))
            yield source
            yield from (f"{source}.{alias.name}" for alias in node.names)


def _add_mentions(statement: ast.stmt, mentions: Mentions) -> None:
    """Record that each name which the statement defines mentions all names that it uses. The alias
    in `import … as` mentions the original name."""
    used = set[str]()
    for node in ast.walk(statement):
        match node:
            case ast.Name(id=name) | ast.Attribute(attr=name):
                used.add(name)
            case ast.alias(name=name, asname=str(alias)):
                mentions[alias].add(name)
            case _:
                pass
    for name in _defined_by(statement):
        mentions[name] |= used


def _defined_by(node: ast.AST) -> Iterator[str]:
    match node:
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
            yield node.name
        case ast.Name(ctx=ast.Store()):
            yield node.id
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _defined_by(child)
