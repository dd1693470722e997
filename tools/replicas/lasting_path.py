"""Paths that a long-running command can still use after its working directory is deleted.

Deployment tools keep the data outside of a release's folder, link it from there, and later delete
the folder, or put another one in its place. The two kinds of path need opposite treatment. A data
directory must stay the same one, so its links are resolved once (`lasting_path`). A token file or a
certificate is renewed by replacing a link, so its links are kept, and followed at each reload
(`renewable_path`).
"""

import os
from contextlib import suppress
from pathlib import Path


def lasting_path(path: Path) -> Path:
    """Return the real path if this one leads through a link or `..`, and otherwise leave it as the
    operator wrote it. A link without a target also stays, since its volume may not be mounted."""
    if any(os.path.islink(part) and not os.path.exists(part) for part in (path, *path.parents)):
        return path
    real = Path(os.path.realpath(path))
    return path if real == path.absolute() else real


def renewable_path(path: str | None) -> str:
    """Return the absolute path of a file that is reloaded, with its links; empty for no file."""
    if not path or os.path.isabs(path):
        return path or ""
    return str(_working_directory() / path)


def _working_directory() -> Path:
    """Return the working directory under the name by which the shell entered it. That name may be a
    link to the current release, which `Path.cwd()` would resolve.
    """
    named = Path(os.environ.get("PWD", ""))
    with suppress(OSError):
        if named.is_absolute() and named.samefile("."):
            return named
    return Path.cwd()
