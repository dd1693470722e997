"""Which of the data that the releases stored CI always opens.

It opens every app of every release as a kill left it, and everything that the latest release stored.
Of the other ways to end, it opens a sample.
"""

import pytest
from stores import ENDS, releases_with

LATEST = "b93aa00"


def is_sampled(release: str, end: str) -> bool:
    return end != "killed" and release != LATEST


def releases_and_ends(app: str) -> pytest.MarkDecorator:
    """Parametrize a test by each `release` that stored this app, and by its `end` without backups."""
    cases = [
        pytest.param(release, end, marks=pytest.mark.sampled if is_sampled(release, end) else ())
        for release in releases_with(app)
        for end in ENDS[:2]
    ]
    return pytest.mark.parametrize(("release", "end"), cases)
