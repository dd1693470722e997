"""Which of the data that the releases stored CI always opens.

It opens every app of every release as a kill left it, and everything that the latest release stored.
The other ways to end are left to `make long`.
"""

import pytest
from stores import ENDS, releases_with

LATEST = "3bea096"


def is_long(release: str, end: str) -> bool:
    return end != "killed" and release != LATEST


def releases_and_ends(app: str) -> pytest.MarkDecorator:
    """Parametrize a test by each `release` that stored this app, and by its `end` without backups."""
    cases = [
        pytest.param(release, end, marks=pytest.mark.long if is_long(release, end) else ())
        for release in releases_with(app)
        for end in ENDS[:2]
    ]
    return pytest.mark.parametrize(("release", "end"), cases)
