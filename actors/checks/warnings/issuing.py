"""For tests: issues the warnings that a listener has collected as Python warnings.

If a filter turns warnings into errors, only those that point to a bug fail the test. The others,
such as being near a limit, are still only shown.
"""

import warnings
from collections.abc import Container, Generator
from contextlib import contextmanager
from typing import Any

from ...indexes.late_rejections import LATE_REJECTION
from ..notices.app_warnings import AppWarning, Listener
from ..notices.limit_warnings import NEAR_LIMIT
from .missed_runs import MISSED_RUNS
from .unanswered_effects import UNANSWERED

_shown: dict[Any, Any] = {}
"""Where Python notes the warnings that it has shown, so as not to repeat them."""


@contextmanager
def issuing_warnings() -> Generator[None]:
    """Collect the warnings of a block, and issue them after it."""
    with Listener() as listener:
        yield
    issue(listener)


def issue(listener: Listener, ignored_codes: Container[str] = ()) -> None:
    """Issue the listener's new warnings, each at its line in the app."""
    for warning in listener.take():
        if warning.code in ignored_codes:
            continue
        place = warning.file, warning.line
        try:
            warnings.warn_explicit(warning, AppWarning, *place, registry=_shown)
        except AppWarning:
            if warning.code not in (NEAR_LIMIT, LATE_REJECTION, UNANSWERED, MISSED_RUNS):
                raise
            if place not in _shown:  # This kind need not be a bug, so it does not fail the test.
                _shown[place] = True
                warnings.showwarning(warning, AppWarning, *place)
