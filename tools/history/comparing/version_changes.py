"""Finds the code that the newest cluster version accepts, but treats differently, for `upgrade --check`.

A replay shows only the cases that recent commands have met, so these are found in the source. To add a
kind, write a function that yields its findings, and list it in FINDERS.
"""

from collections.abc import Callable, Iterable

from ....actors import App
from ....actors.checks.notices.refusals import Mistake
from ....actors.checks.reading.app_code import AppCode
from ....actors.protocol.rules import NEWEST, OLDEST_LIVE
from ....runtime.protocol.release import OLDEST_LIVE_RELEASE

SKIPPED_RELEASE = (
    f"The cluster has not reached version {OLDEST_LIVE}, and this check does not look for code that "
    f"behaves differently from then on. Run it with leftfold {OLDEST_LIVE_RELEASE} too."
)


def version_changes(app: App, active_version: int) -> list[str]:
    """A warning for each finding, unless the cluster has that version already."""
    if active_version >= NEWEST:
        return []
    code = AppCode(app)
    findings = dict.fromkeys(finding for find in FINDERS for finding in find(app, code))
    warnings = [f"{finding}." for finding in findings]
    return [SKIPPED_RELEASE, *warnings] if active_version < OLDEST_LIVE else warnings


FINDERS: tuple[Callable[[App, AppCode], Iterable[Mistake]], ...] = ()
