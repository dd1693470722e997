"""Paths that a long-running command can still use after its working directory is deleted.

Deployment tools keep the data outside of a release's folder, link it from there, and later delete the
folder. Use this for data, and never for a token file or a certificate: those are renewed by replacing
a link.
"""

import os
from pathlib import Path


def lasting_path(path: Path) -> Path:
    """Return the real path if this one leads through a link or `..`, and otherwise leave it as the
    operator wrote it. A link without a target also stays, since its volume may not be mounted."""
    if any(os.path.islink(part) and not os.path.exists(part) for part in (path, *path.parents)):
        return path
    real = Path(os.path.realpath(path))
    return path if real == path.absolute() else real
