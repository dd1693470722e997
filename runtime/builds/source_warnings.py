"""Finds the mistakes that only an app's source files show. `leftfold schema --check`, `leftfold
upgrade --check` and a starting replica report them.

It imports none of those files, and none of its findings is replicated.
"""

import ast
import os
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from attrs import frozen

from ...actors.app import App
from ...actors.checks.notices.app_warnings import Place
from ...actors.checks.notices.refusals import all_at_once, refuse_new_code
from ...actors.errors import DefinitionError
from ..errors import OperatorError
from .code_hash import OWN, AppModule, Code, code_hash, roots_of, statements_in
from .library_bases import is_installed_package
from .load_app import settings_of

TESTS = re.compile(r"test_.*|.*_test|tests?|conftest")
REMEDIES = {
    "migration": "import it into the App's module, and write App(..., functions=[{}])",
    "invariant": "move it to the module of the App or of an actor",
}


def code_of(app: App, name: str) -> Code:
    """The modules of the App that was loaded by this name, as far as they have sources."""
    code = Code()
    with suppress(OperatorError):
        code_hash(app, name.partition(":")[0], code)
    return code


def refuse_imports_outside(code: Code) -> None:
    """Refuse a build that imports the author's own code from another folder, which no log would keep.
    Raises OperatorError."""
    inside = {source.name.partition(".")[0] for source in code.sources}
    others = code.other_imports.keys() - inside - sys.stdlib_module_names - {OWN, ""}
    try:
        with all_at_once():
            for name in sorted(others):
                _refuse_if_local(name, code.other_imports[name])
    except DefinitionError as error:
        raise OperatorError(f"{error}.") from None


def _refuse_if_local(name: str, at: Place) -> None:
    folders = (root.directory for root in roots_of(name))
    if local := [folder for folder in folders if not is_installed_package(folder)]:
        refuse_new_code(
            f"The app imports {name} from {local[0].parent}, which is outside of its build. After "
            "a change there, old commands would replay differently",
            f'Write App(..., packages=["{name}"])',
            at=at,
        )


# Settings


def settings_as_defaults(app: App, code: Code) -> Iterator[str]:
    """A warning for each argument whose default is a setting."""
    if not settings_of(app).defaults:
        return
    modules = [statements_in(source.file) for source in code.sources]
    settings = _names_of_settings([statement for module in modules for statement in module])
    routes = [each for each in (app.commands | app.queries).values() if not each.method.internal]
    sent = {route.method.function.__qualname__ for route in routes}
    sent |= {route.message.__qualname__ for route in routes}
    for statements in modules:
        for owner, argument, default in _defaults_in(statements):
            if owner in sent and _names_in(default) & settings:
                yield (
                    f"The default of {argument} in {owner} is a setting, but a Python client sends "
                    "the default that it has imported, and not the cluster's value. Make the "
                    "default None, and read the setting in the handler."
                )


def _names_of_settings(statements: list[ast.stmt]) -> set[str]:
    """`setting` itself, and the globals that are computed from it in any module."""
    # Each pair has the names that a statement binds, and the names that their value uses.
    origins: list[tuple[set[str], set[str]]] = []
    for statement in statements:
        match statement:
            case ast.Assign(targets=targets, value=value):
                origins += ((_names_in(target), _names_in(value)) for target in targets)
            case ast.AnnAssign(target=target, value=ast.expr() as value):
                origins.append((_names_in(target), _names_in(value)))
            case ast.ImportFrom(names=aliases):
                origins += (({each.asname}, {each.name}) for each in aliases if each.asname)
            case _:
                pass
    names = {"setting"}
    while more := {name for bound, used in origins if used & names for name in bound} - names:
        names |= more
    return names


def _defaults_in(body: list[ast.stmt], owner: str = "") -> Iterator[tuple[str, str, ast.expr]]:
    """Yield the default of each argument and field, after its owner's name and its own."""
    for statement in body:
        match statement:
            case ast.ClassDef():
                yield from _defaults_in(statement.body, f"{owner}.{statement.name}".lstrip("."))
            case ast.AnnAssign(target=ast.Name(id=name), value=ast.expr() as value):
                yield owner, name, value
            case ast.FunctionDef(args=given):
                arguments = [*given.posonlyargs, *given.args, *given.kwonlyargs]
                defaults = [*given.defaults, *given.kw_defaults]
                for argument, default in zip(arguments[::-1], defaults[::-1], strict=False):
                    if default is not None:
                        yield f"{owner}.{statement.name}".lstrip("."), argument.arg, default
            case _:
                pass


def _names_in(expression: ast.AST) -> set[str]:
    return set(map(_name_of, ast.walk(expression))) - {""}


def _name_of(node: ast.AST) -> str:
    """The last name in `a`, `a.b` or `a.b()`; empty for any other node."""
    node = node.func if isinstance(node, ast.Call) else node
    return getattr(node, "id", getattr(node, "attr", ""))


# Functions that nothing picks up


@frozen
class UnusedFunction:
    """A migration or an invariant that the App does not have."""

    kind: str
    name: str
    file: Path

    def __str__(self) -> str:
        return (
            f"The {self.kind} {self.name} in {self.file} will never run, because the App does not "
            f"include it: {REMEDIES[self.kind].format(self.name)}."
        )


def unused_functions(app: App, code: Code) -> Iterator[UnusedFunction]:
    """The unused functions in the app's packages, and beside its top-level modules. Tests and other
    apps are left out, and so are the migrations that the App itself reports."""
    homes = (sys.modules.get(actor.cls.__module__) for actor in app.actor_types.values())
    used = {
        "migration": {*app.migrations, *app.past_migrations},
        "invariant": set(app.namespace).union(*map(dir, homes)),
    }
    reported = " ".join(app.stray_migrations())
    own = {source.file for source in code.sources}
    actors = {actor.cls.__name__ for actor in app.actor_types.values() if not actor.is_keyless}
    for file in _files_near(code.sources):
        statements = _statements_if_marked(file)
        names = {name for statement in statements for name in _names_in(statement)}
        # A file outside of the build probably belongs to another app if it names `App`, or names
        # none of this app's actors.
        if file not in own and ("App" in names or names.isdisjoint(actors)):
            continue
        for function in (each for each in statements if isinstance(each, ast.FunctionDef)):
            for kind in used.keys() & map(_name_of, function.decorator_list):
                if function.name not in used[kind] and f".{function.name} " not in reported:
                    yield UnusedFunction(kind, function.name, file)


def _statements_if_marked(file: Path) -> list[ast.stmt]:
    """Parse a file only if it may have a migration or an invariant, which most files do not."""
    with suppress(OSError):
        if re.search(rb"@[\w.]*(migration|invariant)", file.read_bytes()):
            return statements_in(file)
    return []


def _files_near(sources: list[AppModule]) -> Iterator[Path]:
    """Return the Python files in the app's packages and beside its top-level modules, except
    tests."""
    sources = [each for each in sources if each.name.partition(".")[0] != OWN]
    flat = {each.file.parent for each in sources if not (each.package or each.root.package)}
    files = [file for folder in flat for file in folder.glob("*.py")]
    for package in {each.file.parents[len(each.package) - 1] for each in sources if each.package}:
        for folder, inner, names in os.walk(package):
            inner[:] = filter(_may_be_of_the_app, inner)
            files += (Path(folder, name) for name in names if name.endswith(".py"))
    return (file for file in sorted(files) if _may_be_of_the_app(file.stem))


def _may_be_of_the_app(name: str) -> bool:
    return re.fullmatch(r"\w+", name) is not None and not TESTS.fullmatch(name)
