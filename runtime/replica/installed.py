"""Describes the installed software, so that replicas can notice when their installations differ.

All libraries count, since the app's own imports have dependencies of their own. Their versions are
read from the names of `*.dist-info` folders: importlib.metadata would slow down every start.
"""

import os
import sys
from pathlib import Path
from zlib import crc32

from ..protocol.release import Installation, Release


def installation() -> Installation:
    """Return the running release of leftfold, and a checksum of the libraries' names and
    versions."""
    names = {
        folder.stem.lower() for entry in sys.path for folder in Path(entry).glob("*.dist-info")
    }
    checksum = crc32(os.fsencode(" ".join(sorted(names))))
    return Installation(Release.running(), f"{checksum:08x}")
