"""Makes sure that a replica's processes recover from a crash with the code that they were started
with.

Only an operator's restart deploys new code. When the supervisor itself starts the four processes
again, as a new *generation*, they must run the code that the first generation ran.

The supervisor keeps the app's files in memory. If they have changed on disk when it starts another
generation, that generation imports the app from a copy (offered_build.py). The log holds the
sources of *builds*, which are versions of the app's code. But those would not do for this, since
the log lacks any build that is not active yet or is too large.

leftfold's own files are not kept. If they have changed, the replica exits.
"""

import os
import shutil
from collections.abc import Generator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import unquote_to_bytes
from zlib import crc32

from attrs import define, field

from ... import actors, raft, runtime, shm
from ..errors import LeftfoldReplaced, OperatorError

COPY_NAME = "started"
KEPT_BYTES_MAX = 64 * 1024 * 1024
"""The memory for keeping the app's files. For files beyond this limit, the copy links to the
current ones."""
APP_REPLACED = (
    "The app has changed on disk. The replica recovers with the code that it was started with; "
    "restart it to deploy the new code."
)
PACKAGES = (actors, raft, runtime, shm)
"""The parts of leftfold that the four processes run."""


def leftfold_checksum() -> int:
    """Return a checksum of the leftfold code that a new process would import.

    It reads the files' contents, because their modification times are unreliable: they change when
    the same release is installed again, and may not change when another one is.
    """
    checksum = 0
    for package in PACKAGES:
        for folder, _, names in os.walk(os.path.dirname(package.__file__ or "")):
            for name in names:
                if name.endswith((".py", ".so")):
                    with suppress(OSError), open(f"{folder}/{name}", "rb") as file:
                        checksum += crc32(file.read())  # A sum does not depend on the order.
    return checksum


@cache
def imported_checksum() -> int:
    """Return the checksum of the code that this process has imported. Call it soon after the
    imports. A fork inherits the result along with that code."""
    return leftfold_checksum()


def _unquoted(path: str) -> str:
    return os.fsdecode(unquote_to_bytes(path))


@define
class StartedCode:
    """What the supervisor remembers of the code with which its replica was started."""

    directory: Path
    """The replica's directory, whose lock is held."""
    is_app_replaced: bool = field(default=False, init=False)
    """Whether the app's files on disk differ from those that the replica was started with."""
    _leftfold: int | None = field(default=None, init=False)
    """The checksum of leftfold's code; None until the first generation has started."""
    _build: dict[str, str] | None = field(default=None, init=False)
    """The first logic process's description of its build, which later ones are given."""
    _paths: dict[str, Path] = field(factory=dict[str, Path], init=False)
    """Where the app's files are, by their names in a copy."""
    _contents: dict[str, bytes] = field(factory=dict[str, bytes], init=False)

    @contextmanager
    def same_leftfold(self) -> Generator[None]:
        """Wrap the start of a generation. Raises LeftfoldReplaced if leftfold differs from that of
        the first generation, before the start or after it."""
        if self._leftfold is None:
            yield
            # Compute the checksum after the start, when it delays none of the four processes.
            self._leftfold = imported_checksum()
            return
        self._require_leftfold()
        try:
            yield
        finally:
            self._require_leftfold()

    def _require_leftfold(self) -> None:
        if leftfold_checksum() != self._leftfold:
            raise LeftfoldReplaced

    def keep(self, build: dict[str, str], files: dict[str, str], links: dict[str, str]) -> None:
        """Read the files of the build that the logic process has loaded. `files` maps their names
        in a copy to their paths. `links` does so for the files beside them, which are not read: a
        copy only links to them."""
        self._build = build
        self.is_app_replaced = False
        self._paths = {
            _unquoted(name): Path(_unquoted(path)) for name, path in (links | files).items()
        }
        room = KEPT_BYTES_MAX
        for name in map(_unquoted, files):
            # If an unreadable file matters, logic will later find that the copy differs.
            with suppress(OSError):
                if self._paths[name].stat().st_size <= room:
                    self._contents[name] = self._paths[name].read_bytes()
                    room -= len(self._contents[name])

    def prepare(self) -> dict[str, Any] | None:
        """Return the fields of a `StartedBuild` for the next generation, or None if it is the first
        to load the app. Raises OperatorError."""
        self.remove_copy()
        if self._build is None:
            return None
        self.is_app_replaced = self.is_app_replaced or not self._is_on_disk()
        if not self.is_app_replaced:
            return self._build
        try:
            return self._build | {"copy": str(self._write_copy())}
        except OSError as error:
            raise OperatorError(
                "The app has changed on disk, and the code that the replica was started with cannot "
                f"be written to {self.directory}: {error.strerror}. Everything acknowledged is "
                "safe. Starting the replica again deploys the code on disk."
            ) from None

    def remove_copy(self) -> None:
        """Remove the copy, which no process may be using."""
        shutil.rmtree(self.directory / COPY_NAME, ignore_errors=True)

    def _is_on_disk(self) -> bool:
        try:
            return all(
                self._paths[name].read_bytes() == kept for name, kept in self._contents.items()
            )
        except OSError:
            return False

    def _write_copy(self) -> Path:
        copy = (self.directory / COPY_NAME).absolute()
        # The copy is private, since it may include a secret that the app reads while it is
        # imported.
        copy.mkdir(mode=0o700)
        for name, original in self._paths.items():
            path = copy / name
            path.parent.mkdir(parents=True, exist_ok=True)
            if name in self._contents:
                path.write_bytes(self._contents[name])
            else:
                path.symlink_to(original)
        return copy
