"""The number of this release, and how a replica tells others what it has installed.

VERSION is defined only here: pyproject.toml reads it. It is for people. No build's name and no
reply depends on it, and replicas decide nothing by it: for that they have cluster versions
(actors/protocol/rules.py).
"""

import re
import sys

from attrs import frozen

VERSION = "0.13.0"
OLDEST_LIVE_RELEASE = "0.12.0"
"""The oldest release whose programs work with this one. Its newest cluster version is
OLDEST_LIVE."""

TEXT = re.compile(r"leftfold (\S{1,32}) on Python (\S{1,32})")
LIBRARIES = re.compile(r" with libraries ([0-9a-f]{8})")


@frozen
class Release:
    """The leftfold and the Python that a replica runs; None for what is not known."""

    release: str | None = None
    python: str | None = None

    @classmethod
    def running(cls) -> Release:
        """Return the versions of leftfold and Python that this process runs."""
        return cls(VERSION, "{}.{}.{}".format(*sys.version_info))

    @classmethod
    def read(cls, text: str) -> Release:
        """Parse what `str` returns; later releases may append to it. Accepts any text."""
        match = TEXT.match(text)
        return cls(match[1], match[2]) if match else cls()

    def __str__(self) -> str:
        return f"leftfold {self.release}" + (f" on Python {self.python}" if self.python else "")


@frozen
class Installation:
    """What a replica's handlers run on, apart from the app's build."""

    release: Release = Release()
    libraries: str | None = None
    """A checksum of the installed libraries and their versions; None if it is not known."""

    @classmethod
    def read(cls, text: str) -> Installation:
        """Parse what `str` returns. Accepts any text."""
        match = LIBRARIES.search(text)
        return cls(Release.read(text), match and match[1])

    def differs_from(self, other: Installation) -> bool:
        """Return whether the two installations are known to differ in their Pythons or
        libraries."""
        pairs = (self.release.python, other.release.python), (self.libraries, other.libraries)
        return any(ours and theirs and ours != theirs for ours, theirs in pairs)

    def __str__(self) -> str:
        return f"{self.release} with libraries {self.libraries}"
