"""What a replica offers: the build that it was started with, and the newest cluster version that it
supports.

A *build* is one version of the app's code. A *cluster version* (`rules` in the code) fixes
leftfold's own replicated behavior.

The first line of the text is "rules N", or "rules N, sources" if the log can keep the build's
sources. The build's names follow, one per line.
"""

import re

from attrs import field, frozen

from .build_names import Build

FIRST_LINE = re.compile(r"rules (\d{1,5})(, sources)?(?:\n|$)")


@frozen
class BuildOffer:
    """An offer, as replicas exchange it."""

    build: Build = field(factory=Build)
    rules: int = 0
    """The newest cluster version that the replica supports (actors/protocol/rules.py). It is 0 if
    the replica is too old to report one."""
    has_sources: bool = False

    @classmethod
    def read(cls, text: str) -> BuildOffer:
        """Parse an offer. Accepts any text."""
        match = FIRST_LINE.match(text)
        if match is None:
            return cls(Build.read(text))
        return cls(Build.read(text[match.end() :]), int(match[1]), match[2] is not None)

    @property
    def text(self) -> str:
        """The text that `read` parses."""
        if not self.rules:
            return self.build.text
        return f"rules {self.rules}{', sources' if self.has_sources else ''}\n{self.build.text}"
