"""Loads the app's code within one of a replica's four processes.

The code that the replica was started with is the *build* (one version of the app) that it *offers*
to the cluster. If a process crashes, the supervisor starts all four again, as a new *generation*.

The first logic process tells the supervisor which build that is, and which files it consists of
(started_code.py). The logic process of a later generation loads the same build, or fails.

`started` tells the functions here which of three cases this is:

    None             the first load: import from the app's directory, and report the build
    without a copy   a later one: import from there again, and raise CodeChanged if it differs
    with a copy      the files have changed: import from the supervisor's copy of the old ones
"""

import os
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

from attrs import frozen

from ...actors import App
from ...actors.protocol.build_record import BuildRecord
from ...actors.protocol.rules import NEWEST
from ..builds.build_loader import BuildLoader
from ..builds.data_files import name_within
from ..builds.environment_reads import variables_read
from ..builds.load_app import import_of, load_app, settings_of
from ..builds.source_finder import OWN, pin_sources
from ..builds.source_warnings import refuse_imports_outside
from ..errors import OperatorError
from ..replica.config import ReplicaConfig

Report = Callable[[dict[str, Any]], None]

NO_ENVIRONMENT = (
    "A replica hides the environment from the app, since it may differ between replicas: if a "
    "variable is missing, set it in the app's module, as with "
    'os.environ.setdefault("DJANGO_SETTINGS_MODULE", "mysite.settings").'
)
FROM_A_COPY = (
    "The app has changed on disk, so the replica tried to recover with a copy of the code that it "
    "was started with. Everything acknowledged is safe. Starting it again deploys the code on disk."
)


class CodeChanged(Exception):
    """The app's files have changed since the replica was started, so another generation must load
    the app from a copy."""


@frozen
class StartedBuild:
    """The build that the first generation offered."""

    code: str
    """The name of the build's code, which leaves out the data files."""
    names: str
    sources_hex: str
    """`names` and `sources_hex` are the fields of the `BuildRecord` that was offered: the names
    that identify the whole build, and its packed sources."""
    copy: str | None = None
    """The directory to import it from, if its own files have changed."""


def import_app(config: ReplicaConfig, started: StartedBuild | None) -> App:
    """Import the app that the replica was started with. Raises OperatorError or CodeChanged."""
    directory = Path(config.app_directory)
    if started is None or started.copy is None:
        try:
            return load_app(config.app, directory, config.app_settings, NO_ENVIRONMENT)
        except OperatorError:
            if started is None:
                raise
            # The app could be imported before, so its code must have changed.
            raise CodeChanged from None
    copy = Path(started.copy)

    def kept_file(path: Path) -> Path | None:
        """Return the copy's version of a file in the app's directory, or None if it has none."""
        name = name_within(directory, directory / path)
        return copy / name if name and (copy / name).is_file() else None

    try:
        return load_app(config.app, copy, config.app_settings, substitute=kept_file)
    except OperatorError as error:
        raise OperatorError(f"{error} {FROM_A_COPY}") from None


def load_build(config: ReplicaConfig, started: StartedBuild | None, report: Report) -> BuildLoader:
    """Load the app, check that it is the build that the replica was started with, and return the
    logic process's loader of builds. Raises OperatorError or CodeChanged."""
    app = _checked_app(config, started, report)
    scratch = config.directory / "builds"
    shutil.rmtree(scratch, ignore_errors=True)
    loader = BuildLoader.of(
        app,
        config.app,
        Path(config.app_directory),
        config.limits.entry_bytes_max,
        scratch=scratch,
        tried=started is None or started.copy is None,
        last_trial=config.directory / "tried",
    )
    modules = _module_files(loader)
    if not pin_sources(modules):
        raise CodeChanged
    if started is None:
        refuse_imports_outside(loader.code)
        report({"started": _description(loader, modules)})
    elif started.copy is None:
        if loader.offered.names != started.names:  # For example, a file was added.
            raise CodeChanged
    elif loader.code_name == started.code:
        # The copy has the same code, so offer the very record that the first generation did.
        loader.offered = BuildRecord(started.names, NEWEST, bytes.fromhex(started.sources_hex))
    else:
        raise OperatorError(
            f"Build {started.code} of the app cannot be loaded again, since something that it uses "
            f"has changed, such as a library. {FROM_A_COPY}"
        )
    return loader


def _checked_app(config: ReplicaConfig, started: StartedBuild | None, report: Report) -> App:
    """Import the app, and make the checks that `leftfold run` leaves to the logic process when it
    starts an existing replica."""
    with variables_read(config.app) as variables:
        try:
            app = import_app(config, started)
        finally:
            report({"variables": variables})
    unused = config.app_settings.keys() - settings_of(app).defaults.keys()
    if unused and config.requires_settings:
        raise OperatorError(
            f"The configuration has a setting that the app does not use: {config.app} does not "
            f'ask for setting("{min(unused)}", ...) while it is imported. Correct its name, or '
            "remove it."
        )
    return app


def _module_files(loader: BuildLoader) -> dict[str, Path]:
    """Return the app's modules by name, including the compiled and empty ones that its hash leaves
    out."""
    files = dict(loader.local_files.modules)
    # Add the other imported modules of the app's top-level packages. The modules of further
    # packages that the app's import has loaded count only if they lie in the app's directory. OWN
    # is leftfold's own package, which never counts.
    app_packages = {name.partition(".")[0] for name in (*files, loader.name.partition(":")[0])}
    for name, module in list(sys.modules.items()):
        top_package = name.partition(".")[0]
        if top_package == OWN:
            continue
        if top_package not in app_packages and top_package not in import_of(loader.app).packages:
            continue
        file = Path(getattr(module, "__file__", None) or "")
        if file.is_file():
            # Whether the file is in the app's directory, at the path that its module's name
            # implies.
            is_in_app_directory = name_within(loader.directory, file) == _name_in_copy(name, file)
            if top_package in app_packages or is_in_app_directory:
                files.setdefault(name, file)
    # Add the `__init__.py` of every package above those modules.
    for name, file in list(files.items()):
        packages_above = Path(_name_in_copy(name, file)).parents[:-1]
        for package, folder in zip(packages_above, file.parents, strict=False):
            if (folder / "__init__.py").is_file():
                files.setdefault(".".join(package.parts), folder / "__init__.py")
    return {name: file for name, file in files.items() if name.partition(".")[0] != OWN}


def _name_in_copy(module: str, file: Path) -> str:
    """Return the path, within a copy of the app, from which a module would be imported."""
    folders = module.split(".")
    if not file.name.startswith("__init__."):
        folders.pop()
    return "/".join((*folders, file.name))


def _description(loader: BuildLoader, modules: dict[str, Path]) -> dict[str, Any]:
    """Return the arguments of `StartedCode.keep`. The supervisor keeps the contents of `files`: the
    modules, the build's data files, and any other file that the app's import has read. For the
    remaining files beside them, the `links`, it keeps only the paths."""
    files = {_name_in_copy(name, file): file for name, file in modules.items()}
    files |= loader.local_files.wanted
    neighboring_files = loader.local_files.others
    files |= {
        name: path
        for name, path in neighboring_files.items()
        if path in import_of(loader.app).files
    }
    return {
        "build": {
            "code": loader.code_name,
            "names": loader.offered.names,
            "sources_hex": loader.offered.sources.hex(),
        },
        "files": _path_texts(files),
        "links": _path_texts(neighboring_files),
    }


def _path_texts(files: dict[str, Path]) -> dict[str, str]:
    """Return the names and paths with percent-encoding, since a report cannot hold text that is not
    valid UTF-8."""
    return {
        quote(os.fsencode(name)): quote(os.fsencode(path.absolute()))
        for name, path in files.items()
        if not name.startswith(f"{OWN}/")
    }
