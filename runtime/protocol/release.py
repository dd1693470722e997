"""The number of this release, and how a replica tells others which release and Python it runs.

VERSION is defined only here: pyproject.toml reads it. It is for people. No build's name and no
reply depends on it, and replicas decide nothing by it: for that they have cluster versions
(actors/protocol/rules.py).
"""

import re
import sys

from attrs import frozen

VERSION = "0.7.0"
UNNUMBERED = "0.1.0"
"""What all releases before 0.2.0 call themselves. Their replicas do not report it."""

TEXT = re.compile(r"leftfold (\S{1,32}) on Python (\S{1,32})")


@frozen
class Release:
    """The leftfold and the Python that a replica runs; None for what is not known."""

    release: str | None = None
    python: str | None = None

    @classmethod
    def running(cls) -> "Release":
        """Those of this process."""
        return cls(VERSION, "{}.{}.{}".format(*sys.version_info))

    @classmethod
    def read(cls, text: str) -> "Release":
        """Parse what `str` returns; later releases may append to it. Accepts any text."""
        match = TEXT.match(text)
        return cls(match[1], match[2]) if match else cls()

    def __str__(self) -> str:
        return f"leftfold {self.release}" + (f" on Python {self.python}" if self.python else "")
