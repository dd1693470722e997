"""What a replica offers: the build of the application that it was started with, and the rules of
leftfold that it knows.

As text it is "rules N", or "rules N, sources" if the log can keep the sources of the build, on the
first line, and then all names of the build, one on each line. A replica that is older than this has
the names alone.
"""

import re

from attrs import field, frozen

from .build_names import Build

FIRST_LINE = re.compile(r"rules (\d{1,5})(, sources)?(?:\n|$)")


@frozen
class BuildOffer:
    """An offer, as the replicas tell it to each other."""

    build: Build = field(factory=Build)
    rules: int = 0
    """The newest rules (actors/protocol/rules.py) that the replica knows; 0: it is too old to say."""
    has_sources: bool = False

    @classmethod
    def read(cls, text: str) -> "BuildOffer":
        """Parse an offer. Accepts any text."""
        found = FIRST_LINE.match(text)
        if found is None:
            return cls(Build.read(text))
        return cls(Build.read(text[found.end() :]), int(found[1]), found[2] is not None)

    @property
    def text(self) -> str:
        """The text that `read` parses."""
        if not self.rules:
            return self.build.text
        return f"rules {self.rules}{', sources' if self.has_sources else ''}\n{self.build.text}"
