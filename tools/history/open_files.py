"""Files of a running replica that are kept open, so that they can still be read if the replica
removes them."""

import os
from pathlib import Path

from attrs import define

from ...runtime.errors import OperatorError
from ...runtime.journal.snapshot_store import list_snapshots

DIRECTORY = "snapshots"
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
    def open(cls, path: Path) -> OpenFile:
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
        """Read up to `size` bytes from `offset`, or by default the rest of the file. Raises
        OperatorError."""
        try:
            wanted = self.size - offset if size is None else size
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


def open_snapshots(directory: Path) -> dict[int, OpenFile]:
    """Open every snapshot of a replica's directory, by index, oldest first."""
    for _ in range(LISTINGS_MAX):
        try:
            listed = list_snapshots(directory / DIRECTORY)
            return {index: OpenFile.open(path) for index, path in listed}
        except FileNotFoundError:
            if not (directory / DIRECTORY).exists():
                return {}
        except OSError as error:
            raise OperatorError(f"Cannot read {error.filename}: {error.strerror}.") from None
    raise OperatorError(
        f"The running replica replaced the snapshots in {directory} while they were being opened: "
        "try again."
    )
