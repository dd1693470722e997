"""Files of a running replica that are kept open, so that the replica cannot remove them while they
are read.
"""

import os
from pathlib import Path

from attrs import define

from ...runtime.errors import OperatorError

LISTINGS_MAX = 5
"""How often to list the files again: a running replica may remove one before it is
opened.
"""


@define
class OpenFile:
    """A file that can be read for as long as this object lives, even if its name is removed."""

    path: Path
    descriptor: int

    @classmethod
    def open(cls, path: Path) -> "OpenFile":
        """Open for reading. Raises OSError."""
        return cls(path, os.open(path, os.O_RDONLY | os.O_CLOEXEC))

    @property
    def stable_path(self) -> Path:
        """A path to the open file that works whatever happened to its name."""
        return Path(f"/proc/self/fd/{self.descriptor}")

    @property
    def size(self) -> int:
        """The file's current length."""
        return os.fstat(self.descriptor).st_size

    def read(self, size: int | None = None, offset: int = 0) -> bytes:
        """Up to `size` bytes from `offset`; all of them by default. Raises OperatorError."""
        try:
            wanted = (self.size if size is None else size + offset) - offset
            chunks: list[bytes] = []
            while wanted > 0:
                chunk = os.pread(self.descriptor, wanted, offset)
                if not chunk:
                    break
                chunks.append(chunk)
                offset, wanted = offset + len(chunk), wanted - len(chunk)
        except OSError as error:
            raise OperatorError(f"Cannot read {self.path}: {error.strerror}.") from None
        return b"".join(chunks)

    def __del__(self) -> None:
        os.close(self.descriptor)
