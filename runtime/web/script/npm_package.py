"""Packs the JavaScript client as `npm pack` would, without needing npm or a clone of leftfold.

The same files give the same bytes, so a lock file's checksum stays valid.
"""

import gzip
import io
import json
import tarfile
from pathlib import Path

from ...errors import OperatorError

MANIFEST = Path(__file__).with_name("package.json")


def write_package(path: Path) -> None:
    """Write the npm package to this path. Raises OperatorError."""
    patterns: list[str] = json.loads(MANIFEST.read_bytes())["files"]
    files = sorted(file for pattern in patterns for file in MANIFEST.parent.glob(pattern))
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for file in (MANIFEST, *files):
            data, member = file.read_bytes(), tarfile.TarInfo(f"package/{file.name}")
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(gzip.compress(packed.getvalue(), mtime=0))
    except OSError as error:
        raise OperatorError(f"{path} cannot be written: {error.strerror}.") from None
