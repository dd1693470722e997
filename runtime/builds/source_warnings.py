"""Finds the mistakes that only an app's source files show. `leftfold schema --check`, `leftfold
upgrade --check` and a starting replica report them.

There are three checks:

    refuse_imports_outside   the app imports the author's code from a folder outside of its build
    settings_as_defaults     an argument's default is a setting, whose value clients may not share
    unused_functions         a migration or an invariant is defined, but the App does not have it

This module imports none of the files that it reads, and none of its findings is replicated.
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
    outside = code.other_imports.keys() - inside - sys.stdlib_module_names - {OWN, ""}
    try:
        with all_at_once():
            for name in sorted(outside):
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
    while True:
        derived = {name for bound, used in origins if used & names for name in bound}
        if derived <= names:
            return names
        names |= derived


def _defaults_in(body: list[ast.stmt], owner: str = "") -> Iterator[tuple[str, str, ast.expr]]:
    """Yield (owner, name, default) for each argument and field that has a default. The owner is the
    qualified name of its function or class."""
    for statement in body:
        match statement:
            case ast.ClassDef():
                yield from _defaults_in(statement.body, f"{owner}.{statement.name}".lstrip("."))
            case ast.AnnAssign(target=ast.Name(id=name), value=ast.expr() as value):
                yield owner, name, value
            case ast.FunctionDef(args=given):
                arguments = [*given.posonlyargs, *given.args, *given.kwonlyargs]
                defaults = [*given.defaults, *given.kw_defaults]
                # The defaults belong to the last arguments, so pair them from the end.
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
    actor_modules = (sys.modules.get(actor.cls.__module__) for actor in app.actor_types.values())
    # These are the names of the functions that the App picks up, by their decorator's name.
    used = {
        "migration": {*app.migrations, *app.past_migrations},
        "invariant": set(app.namespace).union(*map(dir, actor_modules)),
    }
    reported = " ".join(app.stray_migrations())
    build_files = {source.file for source in code.sources}
    actors = {actor.cls.__name__ for actor in app.actor_types.values() if not actor.is_keyless}
    for file in _files_near(code.sources):
        statements = _statements_if_marked(file)
        names = {name for statement in statements for name in _names_in(statement)}
        # A file outside of the build probably belongs to another app if it names `App`, or names
        # none of this app's actors.
        if file not in build_files and ("App" in names or names.isdisjoint(actors)):
            continue
        for function in statements:
            if not isinstance(function, ast.FunctionDef):
                continue
            is_reported = f".{function.name} " in reported
            for kind in used.keys() & map(_name_of, function.decorator_list):
                if function.name not in used[kind] and not is_reported:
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
    top_level_folders = set[Path]()
    package_folders = set[Path]()
    for source in sources:
        if source.name.partition(".")[0] == OWN:
            continue
        if source.package:
            outermost_package = source.file.parents[len(source.package) - 1]
            package_folders.add(outermost_package)
        elif not source.root.package:  # A lone installed module has only libraries beside it.
            top_level_folders.add(source.file.parent)
    files = [file for folder in top_level_folders for file in folder.glob("*.py")]
    for package in package_folders:
        for folder, subfolders, names in os.walk(package):
            subfolders[:] = filter(_may_be_of_the_app, subfolders)
            files += (Path(folder, name) for name in names if name.endswith(".py"))
    return (file for file in sorted(files) if _may_be_of_the_app(file.stem))


def _may_be_of_the_app(name: str) -> bool:
    return re.fullmatch(r"\w+", name) is not None and not TESTS.fullmatch(name)
