"""Finds the application that `module:attribute` names.

The module is searched for in the current directory (or the given one), then among the installed
packages. Every failure becomes one OperatorError that says how to correct it.

The application is imported with its settings (actors/settings.py): the given ones, or those under
`[app]` in leftfold.toml.
"""

import difflib
import importlib
import sys
import sysconfig
import traceback
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from inspect import get_annotations
from pathlib import Path
from types import FrameType
from typing import Any, get_type_hints
from weakref import WeakKeyDictionary

from attrs import frozen

from ...actors import App
from ...actors.app_modules.lazy_imports import import_own_modules
from ...actors.checks.notices.app_warnings import NOT_THE_APP
from ...actors.checks.notices.refusals import Refused, all_at_once
from ...actors.errors import DefinitionError
from ...actors.settings import AppSettings, use_settings
from ..errors import OperatorError
from ..missing_packages import how_to_install
from ..replica.settings_file import SettingsFile
from .data_files import files_read
from .source_finder import without_bytecode

EXAMPLE = "for example leftfold.actors.ledger:app"
_settings: list[tuple[App, AppSettings]] = []
"""The settings of each App that has read any. A module is imported once, so it reads them once."""


def settings_of(app: App) -> AppSettings:
    """The settings that an App asked for when `load_app` imported it."""
    return next((settings for known, settings in _settings if known is app), AppSettings())


@frozen
class Import:
    """What happened while an App was imported."""

    files: tuple[Path, ...] = ()
    """The files that were read."""
    packages: frozenset[str] = frozenset()
    """The top-level modules that were imported for the first time."""


_imports: WeakKeyDictionary[App, Import] = WeakKeyDictionary()


def import_of(app: App) -> Import:
    """What `load_app` saw when it first imported this App."""
    return _imports.get(app, Import())


def load_app(
    name: str,
    directory: Path = Path("."),
    settings: Mapping[str, str] | None = None,
    failure_hint: str = "",
    substitute: Callable[[Path], Path | None] = lambda _: None,
) -> App:
    """Return the App that `module:attribute` names, or raise OperatorError.

    `failure_hint` is added to an error that the app's own code raises, but not to one about its
    syntax or its definitions. `substitute` may redirect the files that the app reads.
    """
    module_name, colon, attribute = name.partition(":")
    if not colon or not module_name or not attribute:
        raise OperatorError(f"{name!r} does not name an app: {_correction(name)}.")
    if settings is None:
        settings = SettingsFile.find(directory=directory).app_values()
    used = AppSettings(settings)
    before = use_settings(used)
    known = set(sys.modules)
    try:
        with files_read(substitute) as files:
            module = load_module(module_name, directory, failure_hint)
    finally:
        use_settings(before)
    app = getattr(module, attribute, None)
    if isinstance(app, App):
        if module_name not in known:  # The module may have set the limit after creating the App.
            app.recursion_limit = sys.getrecursionlimit()
        packages = frozenset(name for name in sys.modules.keys() - known if "." not in name)
        _imports.setdefault(app, Import(tuple(path.absolute() for path in files), packages))
        if used.defaults:
            used.values = {
                name: settings[name] for name in sorted(used.defaults) if name in settings
            }
            _settings.append((app, used))
            use_settings(used)
        return app
    _check_not_shadowed(module_name, module, directory)
    apps = [known for known, value in vars(module).items() if issubclass(type(value), App)]
    remedy = (
        f"write {module_name}:{(difflib.get_close_matches(attribute, apps, 1) or apps)[0]}"
        if apps
        else f"it holds no leftfold.actors.App; add `{attribute} = App(actors=[...])` to it"
    )
    what = "is not an App" if hasattr(module, attribute) else "does not exist"
    raise OperatorError(f"{attribute!r} in module {module_name} {what}: {remedy}.")


def _check_not_shadowed(name: str, module: object, directory: Path) -> None:
    """Refuse the app's file if Python has taken another module of its name, such as `queue`."""
    top = name.partition(".")[0]
    found = getattr(sys.modules.get(top, module), "__file__", None)
    for own in directory / f"{top}.py", directory / top / "__init__.py":
        if own.exists() and (found is None or Path(found).resolve() != own.resolve()):
            owner = "Python's own module" if top in sys.stdlib_module_names else "the module"
            raise OperatorError(
                f"{own} has the name of {owner} {top}, which was imported instead: rename it."
            )


def _correction(name: str) -> str:
    """Suggest how to write a name that is not `module:attribute`."""
    if name.endswith(".py"):
        return f"write {name.removesuffix('.py').replace('/', '.')}:app"
    return f"write module:attribute, {EXAMPLE}"


def load_function(name: str, option: str, directory: Path = Path(".")) -> Any:
    """The function that the value of an option names as `module:function`."""
    module, _, attribute = name.partition(":")
    function = None
    if module and attribute:
        loaded = load_module(module, directory)
        if (function := getattr(loaded, attribute, None)) is None:
            _check_not_shadowed(module, loaded, directory)
    if not callable(function):
        raise OperatorError(f"{option} {name} is not a function: write module:function.")
    return function


def load_module(name: str, directory: Path = Path("."), failure_hint: str = "") -> object:
    """A module of the application; OperatorError if it cannot be imported."""
    where = str(directory.resolve())
    if where not in sys.path:
        sys.path.insert(0, where)
    importlib.invalidate_caches()
    try:
        with without_bytecode(name):
            with all_at_once(with_lines=True):
                module = importlib.import_module(name)
            import_own_modules([vars(module)])
        return module
    except ModuleNotFoundError as error:
        if error.name is None or not (name == error.name or name.startswith(f"{error.name}.")):
            raise OperatorError(_missing_import(name, error, where)) from None
        if loaded := sys.modules.get(name.partition(".")[0]):
            _check_not_shadowed(name, loaded, directory)
        raise OperatorError(
            f"There is no module {error.name} in {where} or among the installed packages: go to "
            "the directory that holds it, or correct its name."
        ) from None
    except Refused as error:
        # Remove the requested module, and each whose file the error names, as if their imports had
        # failed.
        for known, module in list(sys.modules.items()):
            if known == name or f"({getattr(module, '__dict__', {}).get('__file__')}:" in str(
                error
            ):
                del sys.modules[known]
        problems = str(error).replace("\n", "\n  ")
        separator = "\n  " if "\n" in problems else " DefinitionError: "
        raise OperatorError(f"Module {name} cannot be imported:{separator}{problems}.") from None
    except Exception as error:  # noqa: BLE001 - whatever the app's own code raises
        has_own_remedy = isinstance(error, DefinitionError | SyntaxError)
        hint = f" {failure_hint}" if failure_hint and not has_own_remedy else ""
        raise OperatorError(f"Module {name} cannot be imported: {_where(error)}.{hint}") from None


def resolve_annotations(app: App, names: Collection[str]) -> None:
    """Resolve the string annotations of all classes in these modules. Resolving them later would
    look in `sys.modules`, which may hold another build by then."""
    # Functions may have made the classes that the App knows.
    pending: list[object] = [actor.cls for actor in app.actor_types.values()]
    pending += app.messages.values()
    for name in names:
        if name in sys.modules:
            pending += vars(sys.modules[name]).values()
    done: set[type] = set()
    while pending:
        cls = pending.pop()
        if not isinstance(cls, type) or cls.__module__ not in names or cls in done:
            continue
        done.add(cls)
        pending += vars(cls).values()
        # If resolving fails, a name is probably defined only for type checkers, and then no message
        # uses it.
        with suppress(Exception):
            hints = get_type_hints(cls, include_extras=True)
            cls.__annotations__ = {name: hints[name] for name in get_annotations(cls)}


def _missing_import(name: str, error: ModuleNotFoundError, directory: str) -> str:
    """The message for a module that the app imports. It may be a library, or the app's own."""
    if error.name is None:  # A library has raised it, with advice of its own.
        return f"Module {name} cannot be imported: {_where(error)}."
    package = error.name.rpartition(".")[0]
    if package.partition(".")[0] == name.partition(".")[0]:
        return (
            f"Module {name} needs {error.name}, but {package} has no such module: restore its file, "
            f"or correct the import{_line_of_the_app(error)}."
        )
    return (
        f"Module {name} needs {error.name}, which is not installed, and is not in {directory}. If it "
        f"is a library, install its package: {how_to_install('NAME')}. Otherwise restore its file, "
        f"or correct the import{_line_of_the_app(error)}."
    )


def _where(error: Exception) -> str:
    """The error with the innermost line of the app."""
    message = ". ".join([str(error), *getattr(error, "__notes__", ())])
    text = f"{type(error).__name__}: {' '.join(message.split())}".rstrip(".")
    return text if isinstance(error, SyntaxError) else text + _line_of_the_app(error)


def _line_of_the_app(error: Exception) -> str:
    """The innermost line of the app, as " (file:line)"; empty if the traceback has none."""
    # Whether leftfold or the standard library raised it, the line to correct is in the app.
    own = [
        f"{frame.f_code.co_filename}:{line}"
        for frame, line in traceback.walk_tb(error.__traceback__)
        if _is_of_the_app(frame)
    ]
    return f" ({own[-1]})" if own else ""


def _is_of_the_app(frame: FrameType) -> bool:
    file, package = frame.f_code.co_filename, str(frame.f_globals.get("__name__")).partition(".")[0]
    if file.startswith("<"):  # Generated or frozen.
        return False
    if package in sys.stdlib_module_names:  # An app may have the name of a standard module.
        return not file.startswith(sysconfig.get_path("stdlib"))
    return package not in NOT_THE_APP
