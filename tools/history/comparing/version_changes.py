"""Finds the code that the newest cluster version accepts, but treats differently, for `upgrade --check`.

A replay shows only the cases that recent commands have met, so these are found in the source. To add a
kind, write a function that yields its findings, and list it in FINDERS.
"""

from collections.abc import Callable, Iterable, Iterator

from ....actors import App
from ....actors.checks.mistakes.open_access import functions_run_by
from ....actors.checks.mistakes.random_sources import loops_on_the_clock
from ....actors.checks.notices.app_warnings import Place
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


def _queries_that_wait(app: App, code: AppCode) -> Iterator[Mistake]:
    for route in app.queries.values():
        for function in functions_run_by(route, code):
            for loop in loops_on_the_clock(function):
                yield Mistake(
                    f"{route.method.name} loops until the clock has advanced, but from cluster "
                    "version 17 a query reads log time, which stands still",
                    "Measure a duration with `time.perf_counter`",
                    Place(function.__code__.co_filename, loop.lineno),
                )


FINDERS: tuple[Callable[[App, AppCode], Iterable[Mistake]], ...] = (_queries_that_wait,)
