"""Recognizes the libraries whose sources must not become part of a build, although the app inherits
from their classes.

A build keeps only Python sources, and a library's sources often work only with the compiled modules and
the other libraries of their day. So a library in a build would make old data unreadable once it is updated.
actors/plain/defining_packages.py finds the installed packages that belong to the app nevertheless.
"""

from pathlib import Path

INSTALLED = frozenset(("site-packages", "dist-packages"))
PYDANTIC = frozenset(("pydantic", "pydantic_core"))
"""No build has these packages, wherever they are installed. leftfold recognizes models by the classes of
the pydantic that the process has imported, so all builds must share that one."""
PYDANTIC_HELPERS = frozenset(("annotated_types", "typing_extensions", "typing_inspection"))
"""The libraries that pydantic imports. An app's constraints work only if it shares these with pydantic."""


def package_of(module: str) -> str:
    """Return the top-level name of a module."""
    return module.partition(".")[0]


def is_installed_package(package: Path) -> bool:
    """Tell whether pip has installed this top-level folder or file. `pip install --target` puts libraries
    outside of site-packages, but leaves their metadata beside them."""
    return not INSTALLED.isdisjoint(package.parts) or any(package.parent.glob("*.dist-info"))
