"""Reads the paths of source files alike on every system, since replies depend on them."""

import sys

SEPARATOR = "\\" if sys.platform == "win32" else "/"


def is_installed(path: str) -> bool:
    """Return whether this file or folder is in site-packages or dist-packages."""
    return "-packages/" in path.replace(SEPARATOR, "/")


def file_name(path: str) -> str:
    """Return the last part of a path."""
    return path.replace(SEPARATOR, "/").rpartition("/")[2]
