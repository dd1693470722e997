"""What the generator reports. Findings with one signature are probably one bug."""

import operator
import re
from difflib import SequenceMatcher
from itertools import takewhile

from attrs import frozen

DETAIL_MAX = 1_500
ERROR_LINE = re.compile(r"[\w.]*(Error|Exception): .*")


@frozen
class Finding:
    """The signature names the reader or source and the kind of fault, but no name or value."""

    signature: str
    detail: str


class Wrong(Exception):
    """The product and the model disagree. `what` becomes part of the signature."""

    def __init__(self, what, detail=""):
        super().__init__(what, detail)
        self.what, self.detail = what, str(detail)[-DETAIL_MAX:]


class Refused(Wrong):
    """A valid command was turned away before it reached the log, so the model must not run it."""


def expect(what, shown, expected):
    if shown != expected:
        if isinstance(shown, list) and isinstance(expected, list):
            same = len([*takewhile(bool, map(operator.eq, shown, expected))])
            shown, expected = shown[same : same + 2], expected[same : same + 2]
        raise Wrong(f"wrong {what}", f"{shown!r}, expected {expected!r}")


def gist(error):
    """The last line of an error, without the names and numbers that differ from app to app."""
    line = (error.strip().splitlines() or [""])[-1]
    line = re.sub(r"`[^`]*`|(?<!\w)'[^']*'|\"[^\"]*\"|/\S+", "_", line)
    return re.sub(r"\d+", "0", line)[:80]


def expect_no_traceback(output):
    """A replica's output has a time before each line, and goes on after a traceback."""
    if (start := output.find("Traceback (most recent call last)")) >= 0:
        error = ERROR_LINE.search(output, start)
        text = output[start : error and error.end()]
        raise Wrong(f"traceback: {gist(error[0] if error else text)}", text)


def pair_in_any_order(what, expected, shown, check):
    """Give each expected item a shown one of its own, for which `check` does not raise."""
    expect(f"number of {what}", len(shown), len(expected))
    left = list(shown)
    for item in expected:
        errors = []
        for at, candidate in enumerate(left):
            try:
                check(item, candidate)
            except Wrong as error:
                errors.append(error)
            else:
                del left[at]
                break
        else:
            raise errors[0]


def align(expected, shown):
    """Yield pairs of indexes into two lists of labels; None where one list has no counterpart."""
    matcher = SequenceMatcher(None, expected, shown, autojunk=False)
    for operation, first, end, shown_first, shown_end in matcher.get_opcodes():
        ours, theirs = range(first, end), range(shown_first, shown_end)
        if operation == "equal":
            yield from zip(ours, theirs, strict=True)
        else:
            yield from ((at, None) for at in ours)
            yield from ((None, at) for at in theirs)
