"""The value with which a `--format` function leaves a message out. It is not None, which a function
also returns if it has no branch for a message."""

from enum import Enum
from typing import Final


class Skip(Enum):
    """The type of SKIP, which is its only member."""

    SKIP = "skip"


SKIP: Final = Skip.SKIP
"""Return this from the `--format` function of `leftfold import` to leave a message out. The importer
counts such messages. One for which the function returns None becomes a dead letter."""
