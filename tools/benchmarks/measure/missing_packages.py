"""Says what to install when a benchmark needs a package that leftfold itself does not."""

import sys
from importlib.util import find_spec
from types import TracebackType

from ....runtime.errors import OperatorError
from ....runtime.missing_packages import how_to_install

PACKAGES = {
    "aiohttp": "aiohttp",
    "annotated_types": "annotated-types",
    "httptools": "httptools",
    "httpx": "httpx",
    "multidict": "multidict",
    "nats": "nats-py",
    "picows": "picows",
    "pydantic": "pydantic",
    "uvloop": "uvloop",
}
"""The packages without which some benchmark cannot measure leftfold, by module. A benchmark that
only lacks a rival runs without it, and says so."""
WEB_SERVER = ("aiohttp", "httptools")


def require_modules(*modules: str) -> None:
    """Raise OperatorError unless the modules are installed, which other processes will import."""
    if missing := _missing(*modules):
        raise OperatorError(f"This benchmark needs more packages: {how_to_install(*missing)}")


def explain_missing_package(
    kind: type[BaseException], error: BaseException, traceback: TracebackType | None
) -> None:
    """Say what to install, if a benchmark has failed to import a package.

    This is a `sys.excepthook`, since a benchmark's imports fail before any of its code runs. Only
    the first failure is known, so the advice covers all benchmarks.
    """
    if isinstance(error, ModuleNotFoundError) and error.name in PACKAGES:
        remedy = how_to_install(*_missing(*PACKAGES))
        print(f"This benchmark needs {error.name}. For all benchmarks: {remedy}", file=sys.stderr)
    else:
        sys.__excepthook__(kind, error, traceback)


def _missing(*modules: str) -> list[str]:
    return [PACKAGES[module] for module in modules if find_spec(module) is None]
