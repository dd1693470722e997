"""Chooses the files of a project that go into its container image, as a .dockerignore.

It is an allowlist: a file is left out unless its name marks it as code, a page or project metadata,
or the app is known to use it. So keys, member lists, backups and data directories stay out,
whatever they are called.
"""

import contextlib
import os
import sys
from collections.abc import Iterable
from pathlib import Path

from ...runtime.builds.load_app import load_app
from ...runtime.builds.source_archive import SourceArchive
from ...runtime.errors import OperatorError

HEADING = "# The image gets only what is listed. If the app needs another file, add a line: !PATH"
CODE = ("py", "pyi", "typed", "lua")
PAGES = ("html", "j2", "jinja", "css", "js", "mjs", "wasm", "svg", "png", "jpg", "ico", "woff2")
PROJECT = (
    "pyproject.toml",
    "setup.cfg",
    "README*",
    "LICENSE*",
    "requirements*",
    "constraints*.txt",
    "*.lock",
    "pylock.toml",
    "schema.json",
)


def included(paths: Iterable[str]) -> str:
    """Return the start of a .dockerignore that admits only code, pages, the project's metadata and
    these paths.
    """
    by_suffix = (f"**/*.{suffix}" for suffix in (*CODE, *PAGES))
    patterns = dict.fromkeys((*by_suffix, *PROJECT, *map(os.path.normpath, paths)))
    return "\n".join((HEADING, "*", *(f"!{pattern}" for pattern in patterns), "", ""))


def data_files_of(app: str) -> list[str]:
    """The files that the app's modules name or read, or none if it cannot be imported here."""
    try:
        with contextlib.redirect_stdout(sys.stderr):
            archive = SourceArchive.of(load_app(app), app)
    except OperatorError:
        return []
    here = Path.cwd()
    paths = (Path(os.path.abspath(path)) for path in archive.local_files.wanted.values())
    return [path.relative_to(here).as_posix() for path in paths if path.is_relative_to(here)]
