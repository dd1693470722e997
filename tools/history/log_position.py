"""A position in the log as people write it: INDEX or INDEX.ORDINAL.

INDEX is that of a log entry. An entry may hold many commands, and ORDINAL counts them from 0.
"""

import re

from ...runtime.errors import OperatorError

POSITION = re.compile(r"(\d{1,19})(?:\.(\d{1,9}))?")


def parse_position(text: str) -> tuple[int, int | None]:
    """Return (index, ordinal). The ordinal is None if only an index was given."""
    matched = POSITION.fullmatch(text)
    if matched is None or int(matched[1]) == 0:
        raise OperatorError(
            f"{text!r} is not a position in the log: write INDEX or INDEX.ORDINAL, for example "
            "1042.3."
        )
    index, ordinal = matched.groups()
    return int(index), None if ordinal is None else int(ordinal)


def parse_command(text: str) -> tuple[int, int]:
    """Return (index, ordinal) of one command. The text must give both."""
    index, ordinal = parse_position(text)
    if ordinal is None:
        raise OperatorError(
            f"{text!r} names a whole entry: write INDEX.ORDINAL, for example {index}.0."
        )
    return index, ordinal
